# SPDX-License-Identifier: Apache-2.0
"""An emulated arm64 machine with Debian 12: its kernel, systemd, and a Docker Engine that has the images of the shop.

Debian's packages are only unpacked, because their scripts are slow on an emulated processor. SETUP does the necessary part of their work."""
import hashlib
import pathlib
import shutil
import subprocess
import tempfile

from lib import guest, installation_folder, machine, traefik, wait_until
from lib.container import run_command

PACKAGES = 'apt,mawk,linux-image-cloud-arm64,redis-server,python3'
SHELL_PORT = 2323

# Runs on this machine, in the root folder of the new one.
SETUP = r'''
for deb in var/cache/apt/archives/*.deb; do
  dpkg-deb -f $deb Package Version Architecture Maintainer Description
  printf 'Status: install ok installed\n\n'
done >var/lib/dpkg/status
for name in $(sed -n 's/^Package: //p' var/lib/dpkg/status); do touch var/lib/dpkg/info/$name.list; done
rm -r var/cache/apt/archives/*.deb etc/init.d
for name in passwd group; do cp usr/share/base-passwd/$name.master etc/$name; done
cp usr/share/libc-bin/nsswitch.conf etc; mkdir -p opt usr/local/bin
ln -s mawk usr/bin/awk; rm -rf var/run; ln -s ../run var/run
systemctl -q --root=. enable shell.socket
systemctl -q --root=. mask serial-getty@ getty-static systemd-udev-trigger systemd-binfmt
'''

# Debian has no Traefik. This stand-in answers the agent's markers, and forwards requests to the first instance in the agent's routes.
PROXY = r'''
import glob, http.server, re, socket, threading
class Proxy(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        routes, host = ''.join(open(path).read() for path in glob.glob('/secrets/ingress/*.yml')), self.headers['Host']
        service = re.search(rf'Host.`{host}`.*?service: (\S+)', routes, re.S)
        if not service or service[1] == 'noop@internal':
            return self.send_error(418 if service else 404)
        with socket.create_connection(re.search(f'{service[1]}:.*?"http://(.*?):(.*?)"', routes, re.S).groups()) as instance:
            instance.sendall(f'{self.requestline}\n\n'.encode())
            self.wfile.write(instance.makefile('rb').read())
    do_HEAD = do_POST = do_GET
for port in 8080, 8443:
    threading.Thread(target=http.server.ThreadingHTTPServer(('', port), Proxy).serve_forever).start()
'''

# Runs in the first boot.
IMAGES = rf'''
depmod; groupadd -fr docker; systemctl start docker
programs='/usr/bin/redis-server /usr/bin/python3'
python3 -c 'import glob, http.server, signal, urllib.request, encodings.idna' # compiles these modules
tar -ch /proxy.py $programs /usr/lib/python3.* $(ldd $programs | grep -o '/lib\S*' | sort -u) | docker import - redis:7
docker tag redis:7 python:3.12-slim
docker commit -c 'ENTRYPOINT ["python3", "/proxy.py"]' $(docker create --name base redis:7 none) traefik:v{traefik.VERSION}; docker rm base
systemctl stop docker containerd; sync
'''


class Machine:
    """Boots the disk in the folder `system` for a `with` block. The calls are those of container.Machine."""

    def __init__(self, system, files=(), keep_changes=False):
        """The machine has the `files` in /root/dist."""
        top = pathlib.Path(tempfile.mkdtemp())
        self.console = top / 'console'
        run_command('tar', '-cPf', top / 'files', '--transform=s#.*/#dist/#', '-T/dev/null', *files)
        self.qemu = subprocess.Popen([
            'qemu-system-aarch64', '-M', 'virt', '-cpu', 'cortex-a72', '-m', '2048', '-display', 'none', '-no-reboot',
            '-icount', 'shift=1',  # The clock counts instructions, so the time limits of the agent hold on a busy machine.
            '-serial', f'file:{self.console}', '-kernel', system / 'kernel', '-initrd', system / 'initrd',
            '-append', 'quiet panic=-1 mitigations=off init_on_alloc=0 audit=0 apparmor=0 nokaslr',
            '-drive', f'file={system}/disk,format=raw,if=virtio,cache=unsafe,snapshot={"off" if keep_changes else "on"}',
            '-drive', f'file={top}/files,format=raw,if=virtio',
            '-nic', f'user,model=virtio-net-pci,hostfwd=tcp:127.0.0.1:{SHELL_PORT}-:{SHELL_PORT}'], stdin=subprocess.DEVNULL)

    def __enter__(self):
        try:
            wait_until(lambda: self('uname -m', timeout=30) == 'aarch64', 'a shell', timeout=600,
                       stop=lambda: self.qemu.poll() is not None and 'QEMU has ended')
        finally:
            print(self.console.read_text(errors='replace'))
        self('tar -xf /dev/vdb')
        return self

    def __call__(self, script, code=0, timeout=900):
        return machine.shell_run(SHELL_PORT, f'cd /root; [ ! -e /etc/nomad/env ] || . /etc/nomad/env; {script}', code, timeout)

    def wait_until(self, command):
        self(f"timeout 300 sh -c 'until {command}; do sleep 1; done'")

    def __exit__(self, error, *_):
        if error:
            print(self('journalctl -n 60 -u nomad -u docker; for c in $(docker ps -aq); do docker logs -n 20 $c; done', code=None))
        self.qemu.terminate()
        self.qemu.wait()


def system_create(folder, packages):
    """Creates kernel, initrd and disk in the folder."""
    root = folder / 'root'
    machine.merge_usr(root)
    run_command('mmdebstrap', '--quiet', '--architectures=arm64', '--variant=extract', '--skip=check/empty,cleanup/apt/cache',
                '--include=?essential', f'--include={packages}', 'bookworm', root)
    shutil.copy(*root.glob('boot/vmlinuz-*'), folder / 'kernel')
    guest.initrd_create(folder, machine.INIT, machine.MODULES, root, root / 'bin/busybox')
    machine.write_files(root, machine.FILES | {'proxy.py': PROXY})
    subprocess.run(['sh', '-ec', SETUP], cwd=root, check=True)
    run_command('mke2fs', '-q', '-t', 'ext4', '-d', root, folder / 'disk', '4G')
    shutil.rmtree(root)


def system_find(packages):
    """Returns the folder of a system with these further packages. It is created again after a change of the code that creates it.
    The test needs the marker exclusive('arm64')."""
    source = b''.join(pathlib.Path(file).read_bytes() for file in (__file__, guest.__file__, machine.__file__))
    with installation_folder('system-arm64') as home:
        folder = home / hashlib.sha256(source + (packages + IMAGES).encode()).hexdigest()[:16]
        if not folder.exists():
            shutil.rmtree(home, ignore_errors=True)
            system_create(home / 'part', f'{packages},{PACKAGES}'.replace('busybox', 'busybox-static'))  # for the initrd
            (home / 'part').rename(folder)
    if not (folder / 'ready').exists():  # The machine has a shell without a password, so it boots only in the network of the test.
        with Machine(folder, keep_changes=True) as first:
            first(IMAGES)
        (folder / 'ready').touch()
    return folder
