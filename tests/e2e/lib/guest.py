# SPDX-License-Identifier: Apache-2.0
"""Creates a small Linux guest for tests, from Debian's cloud kernel and busybox. Needs amd64, QEMU and busybox-static.
The package of the kernel is downloaded and unpacked once, and is not installed."""
import re
import shutil
import subprocess

from lib import Unavailable, installation_folder

MODULES = 'virtio_pci', 'virtio_net', 'virtio_blk', 'virtio_console', 'evdev', 'button'

# The guest prints the first line of its disk, serves a page, answers lines from the guest agent's port, and powers off when its
# power button is pressed.
INIT = r'''#!/bin/busybox sh
/bin/busybox mkdir -p /proc /sys /dev /www
/bin/busybox --install -s /bin
export PATH=/bin
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t devtmpfs dev /dev
for m in $(cat /modules); do insmod /lib/$m.ko; done
echo "guest: the disk says $(head -n 1 /dev/vda)"
if [ -e /sys/class/net/eth0 ]; then
  ip addr add 10.0.2.15/24 dev eth0; ip link set eth0 up; ip route add default via 10.0.2.2
  echo "served by the guest" > /www/index.html; httpd -h /www
fi
for port in /dev/vport*; do
  [ -e $port ] || continue
  (exec 3<>$port; while :; do read -r line <&3 && echo "the guest heard $line" >&3 || sleep 0.2; done) &
done
for e in /dev/input/event*; do
  (head -c 24 $e > /dev/null; echo "guest: the power button"; poweroff -f) &
done
echo "guest: up"
(while :; do sleep 1; echo "guest: $(cut -d. -f1 /proc/uptime)"; done) &
while read -r line; do case $line in end*) poweroff -f;; esac; done
wait
'''


def kernel_install(home):
    """Returns the path of Debian's kernel for clouds, which is unpacked once into the folder home."""
    found = list(home.glob('boot/vmlinuz-*'))
    if found:
        return found[0]
    depends = subprocess.run(['apt-cache', 'depends', 'linux-image-cloud-amd64'], capture_output=True, text=True)
    name = re.search(r'Depends: (linux-image-\S+)', depends.stdout)
    if not name:
        raise Unavailable('apt knows no package linux-image-cloud-amd64: run apt-get update')
    print(f'# fetching the package {name[1]} into {home}', flush=True)
    part = home.with_suffix('.part')
    shutil.rmtree(part, ignore_errors=True)
    part.mkdir(parents=True)
    subprocess.run(['apt-get', '-qq', 'download', name[1]], cwd=part, check=True, stderr=subprocess.DEVNULL)
    subprocess.run(['dpkg', '-x', next(part.glob('*.deb')), part], check=True)
    shutil.rmtree(home, ignore_errors=True)
    part.rename(home)
    return next(home.glob('boot/vmlinuz-*'))


def with_needed(modules, names):
    """Returns the named modules and those that they need, in the order in which they must be loaded."""
    order = []

    def add_module(name):
        if name not in modules or name in order:
            return
        needs = re.search(rb'\0depends=([^\0]*)\0', b'\0' + modules[name].read_bytes())
        for other in needs[1].decode().split(',') if needs else []:
            add_module(other)
        order.append(name)
    for name in names:
        add_module(name)
    return order


def make_boot(folder, init, names):
    """Creates kernel and initrd in folder."""
    for program in 'qemu-system-x86_64', 'qemu-img', 'busybox':
        if not shutil.which(program):
            raise Unavailable(f'{program} is missing: contrib/check --system installs it')
    with installation_folder('linux') as home:
        shutil.copy(kernel_install(home), folder / 'kernel')
    initrd_create(folder, init, names, home, shutil.which('busybox'))


def initrd_create(folder, init, names, home, busybox):
    """Creates initrd in folder: it has busybox, the named modules of the kernel in home with those that they need
    (/modules lists them in the order in which they are loaded), and the script init."""
    modules = {p.stem.replace('-', '_'): p for p in home.glob('lib/modules/*/kernel/**/*.ko')}
    root = folder / 'initrd.d'
    for d in 'lib', 'bin', 'dev', 'proc', 'sys', 'new':
        (root / d).mkdir(parents=True)
    shutil.copy(busybox, root / 'bin' / 'busybox')
    order = with_needed(modules, names)
    for name in order:
        shutil.copy(modules[name], root / 'lib' / f'{name}.ko')
    (root / 'modules').write_text('\n'.join(order))
    (root / 'init').write_text(init)
    (root / 'init').chmod(0o755)
    with open(folder / 'initrd', 'wb') as out:
        paths = '\n'.join(str(p.relative_to(root)) for p in sorted(root.rglob('*')))
        subprocess.run(['busybox', 'cpio', '-o', '-H', 'newc'], cwd=root, input=paths.encode(), stdout=out, check=True,
                       stderr=subprocess.DEVNULL)
    shutil.rmtree(root)


def guest_create(folder):
    """Creates kernel, initrd and disk.img in folder. The user of a hardened QEMU can write to the disk."""
    make_boot(folder, INIT, MODULES)
    with open(folder / 'disk.img', 'wb') as disk:
        disk.write(b'hello from the image\n')
        disk.truncate(1 << 20)
    shutil.chown(folder / 'disk.img', 'nobody')
