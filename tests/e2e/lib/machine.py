# SPDX-License-Identifier: Apache-2.0
"""A virtual machine like those of users: Debian with systemd, control groups v2, the Docker Engine, Java and the Debian
package.  It keeps its disk when it restarts or loses its power.

The root file system consists of files of this machine: those of the packages below and of the packages that they need.
The console of the machine is in the file that Machine.tail() prints."""
import hashlib
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys

from lib import BUILD, PACKAGE, PROGRAM, ROOT, Failure, PlainAgent, Unavailable, guest, installation_folder
from lib.common import libraries_list
from lib.installed import tls_context

PACKAGES = ('systemd-sysv', 'dbus', 'docker.io', 'iptables', 'nftables', 'iproute2', 'procps', 'passwd', 'busybox-static')
# Packages that no program of the machine needs at run time, and folders that nothing reads.
OMITTED = {'perl-base', 'debconf', 'openssl', 'ca-certificates', 'adduser'}
# All other plugins serve programs that the machine does not have.  Each would be a process for the emulated processors.
PLUGINS = 'driver-exec', 'driver-raw_exec', 'driver-java', 'driver-docker'
OMITTED_FOLDERS = ('/etc/init.d/', '/usr/lib/systemd/system-generators/', '/lib/systemd/system-generators/', '/usr/share/doc/',
                   '/usr/share/man/', '/usr/share/locale/', '/usr/share/info/', '/usr/share/zoneinfo/')

# The initial RAM disk loads the drivers of the disk and the network card, and hands over to systemd.
MODULES = 'virtio_pci', 'virtio_net', 'virtio_blk', 'ext4'
INIT = '''#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t devtmpfs dev /dev; mount -t proc proc /proc; mount -t sysfs sys /sys
for m in $(cat /modules); do insmod /lib/$m.ko; done
ip link set lo up
ip addr add 10.0.2.15/24 dev eth0; ip link set eth0 up; ip route add default via 10.0.2.2
until [ -e /dev/vda ]; do :; done
mount -t ext4 /dev/vda /new || poweroff -f
umount /sys /proc; mount --move /dev /new/dev; exec switch_root /new /sbin/init
'''

# shell_run() connects to this socket.  It sends the length of a script, then the script.
SHELL_SOCKET = '''[Socket]
ListenStream=2323
Accept=yes
[Install]
WantedBy=sockets.target
'''
SHELL = '''[Service]
ExecStart=/bin/sh -c 'read -r n; script=$$(head -c "$$n"); sh -ec "$$script" </dev/null 2>&1; printf "\\nexit %%s" $$?'
StandardInput=socket
Environment=HOME=/root
'''

FILES = {
    'etc/systemd/system/shell.socket': SHELL_SOCKET,
    'etc/systemd/system/shell@.service': SHELL,
    'etc/hostname': 'machine\n',
    'etc/hosts': '127.0.0.1 localhost machine\n',
    'etc/resolv.conf': 'nameserver 10.0.2.3\n',
    'etc/machine-id': 'a' * 32 + '\n',
    'etc/docker/daemon.json': '{"iptables": false}'}

# Installs or upgrades the package from the archive of pack_package().  dpkg does not know the other packages of the machine.
INSTALL = f'''#!/bin/sh -e
export PATH=/usr/sbin:/usr/bin
tar -C / -xf /dev/vdb --no-overwrite-dir
dpkg --install --force-depends --force-unsafe-io --path-exclude='/usr/share/doc/*' --path-exclude='/usr/lib/nomad/plugins/*' \\
  {' '.join(f'--path-include=/usr/lib/nomad/plugins/{name}.so' for name in PLUGINS)} /nomad.deb
[ -e /etc/nomad/cluster.json ] || nomad cluster create -servers 1 -address 10.0.2.15 -start
'''

# The console has a shell of root if the machine was booted for that.
LOGIN = '''[Unit]
ConditionKernelCommandLine=login
[Service]
ExecStart=/bin/bash -l
StandardInput=tty-force
StandardOutput=inherit
TTYPath=/dev/ttyS0
Environment=HOME=/root TERM=linux
WorkingDirectory=/root
[Install]
WantedBy=multi-user.target
'''

AGENT = '''
server {
  # The processors of the machine can be slow.  No allocation is replaced because of that.
  heartbeat_grace = "1h"
}
client {
  cpu_total_compute = 4000
}
plugin "docker" {
  config {
    allow_devices = ["/dev/vda"]
  }
}
plugin "raw_exec" {
  config {
    enabled = true
  }
}
'''


def find_package_files(names):
    """Returns the paths of the files of packages and of all packages on which they depend."""
    listing = subprocess.run(['dpkg-query', '-W', '-f', '${Package}\t${Essential}\t${Provides}\t${Pre-Depends}, ${Depends}\n'],
                             capture_output=True, text=True, check=True).stdout
    needs, providers, wanted = {}, {}, list(names)
    for line in listing.splitlines():
        name, essential, provides, depends = line.split('\t')
        needs[name] = [[re.match(r'\s*([^\s:(]*)', x)[1] for x in group.split('|')] for group in depends.split(',')]
        for other in re.findall(r'([a-z0-9][a-z0-9+.-]+)(?: \([^)]*\))?', provides):
            providers.setdefault(other, name)
        if essential == 'yes':
            wanted.append(name)
    chosen = set()
    while wanted:
        name = wanted.pop()
        name = name if name in needs else providers.get(name)
        if name and name not in chosen | OMITTED:
            chosen.add(name)
            for group in needs[name]:
                wanted += [x for x in group if x in needs or x in providers][:1]
    missing = [x for x in names if x not in chosen]
    if missing:
        raise Unavailable(f'packages are missing: {", ".join(missing)} (contrib/check --system installs them)')
    files = subprocess.run(['dpkg', '-L', *sorted(chosen)], capture_output=True, text=True, check=True).stdout.splitlines()
    return sorted({f for f in files if f.startswith('/') and f != '/.' and not f.startswith(OMITTED_FOLDERS) and os.path.lexists(f)})


def find_java_files():
    """Returns the paths of the Java runtime of this machine, without what only a compiler needs."""
    program = shutil.which('java')
    if not program:
        raise Unavailable('java is missing: contrib/check --system installs default-jdk-headless')
    home = pathlib.Path(program).resolve().parents[1]
    found = [home / 'bin' / 'java', home / 'release']
    for top in home / 'lib', home / 'conf':
        found += [p for p in top.rglob('*') if not p.is_dir() and p.name not in ('ct.sym', 'src.zip')]
    found += [p.resolve() for p in found if p.is_symlink()]  # Debian keeps settings in /etc
    return [str(p) for p in found if p.exists()], home


def find_libraries(build):
    """Returns the paths of the shared libraries that the program and its plugins load."""
    programs = [p for p in pathlib.Path(build, 'bin').glob('nomad*')] + list(pathlib.Path(build).glob('plugins/**/*.so'))
    found = {path for path in libraries_list(*programs) if '/ld-linux' not in path}
    return sorted(found | {os.path.realpath(x) for x in found})


def copy_files(files, root):
    """Copies files with their owners and modes to the same paths below root."""
    with subprocess.Popen(['tar', '-C', '/', '--no-recursion', '--null', '-T-', '-cf-'], stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE) as pack, \
            subprocess.Popen(['tar', '-C', root, '--keep-directory-symlink', '-xpf-'], stdin=pack.stdout) as unpack:
        pack.stdin.write(b'\0'.join(f[1:].encode() for f in files))
        pack.stdin.close()
    if pack.returncode or unpack.returncode:
        raise Failure('the files of the machine cannot be copied')


def write_files(root, texts):
    for path, text in texts.items():
        file = root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)


def merge_usr(root):
    for d in 'bin', 'sbin', 'lib', 'lib64':
        (root / 'usr' / d).mkdir(parents=True)
        (root / d).symlink_to(f'usr/{d}')


def run_in_root(root, script):
    """Runs a script of root with the files of the machine."""
    done = subprocess.run(['chroot', root, '/bin/sh', '-ec', script], stdin=subprocess.DEVNULL, capture_output=True, text=True,
                          env={'PATH': '/usr/sbin:/usr/bin:/sbin:/bin'})
    if done.returncode:
        raise Failure(f'{script}: {done.stdout}{done.stderr}')


def build_base(folder, files):
    """Creates kernel, initrd and disk.img in folder: the machine with the packages, Java and files of this machine."""
    guest.make_boot(folder, INIT, MODULES)
    root = folder / 'root'
    (root / 'tmp').mkdir(parents=True)
    merge_usr(root)
    java, home = find_java_files()
    copy_files(sorted({*find_package_files(PACKAGES), *java, *files}), root)
    kernel = next((ROOT / 'build/peers/linux/lib/modules').iterdir())
    modules = root / 'lib/modules' / kernel.name
    for part in 'kernel/net', 'kernel/drivers/net', 'kernel/fs', 'kernel/lib', 'kernel/crypto':
        shutil.copytree(kernel / part, modules / part)
    for name in 'modules.order', 'modules.builtin', 'modules.builtin.modinfo':
        shutil.copy(kernel / name, modules)
    subprocess.run(['busybox', 'depmod', '-b', root, kernel.name], check=True, stderr=subprocess.DEVNULL)
    write_files(root, FILES | {'etc/systemd/system/login.service': LOGIN, 'usr/sbin/install-nomad': INSTALL})
    programs = ' '.join(f'{v}tables{x}' for v in ('ip', 'ip6') for x in ('', '-save', '-restore'))
    run_in_root(root, f'''
        cp /usr/share/base-passwd/passwd.master /etc/passwd; cp /usr/share/base-passwd/group.master /etc/group
        cp /usr/share/libc-bin/nsswitch.conf /etc
        for p in {programs}; do ln -sf xtables-nft-multi /usr/sbin/$p; done
        ln -sf /bin/busybox /usr/sbin/modprobe; ln -sf {home}/bin/java /usr/bin/java; ldconfig
        chmod 755 /usr/sbin/install-nomad; useradd -r messagebus; groupadd -r docker
        systemctl enable shell.socket login
        systemctl disable docker containerd docker.socket
        cd /usr/lib/systemd/system; rm -f multi-user.target.wants/* graphical.target.wants/*
        find sysinit.target.wants ! -name 'systemd-journald*' -type l -delete
        ln -s /run /var/run; mkdir -p /var/lib/dpkg/info /var/lib/dpkg/updates /var/log; touch /var/lib/dpkg/status
        systemctl set-default multi-user.target; systemctl mask getty@tty1''')
    with open(folder / 'disk.img', 'wb') as disk:
        disk.truncate(4 << 30)
    subprocess.run(['mke2fs', '-q', '-t', 'ext4', '-d', root, folder / 'disk.img'], check=True)
    shutil.rmtree(root)


def create_base(build):
    """Returns the folder of a machine that can run the program, and does not have it yet.  It is created once, and again
    after a change of the packages or of the programs that create it."""
    needed = find_libraries(build)
    packages = repr([(path, os.lstat(path).st_size) for path in find_package_files(PACKAGES) if not os.path.isdir(path)]).encode()
    source = b''.join(pathlib.Path(m.__file__).read_bytes() for m in (guest, sys.modules[__name__]))
    with installation_folder('machine') as home:
        folder = home / hashlib.sha256(packages + source + repr(needed).encode()).hexdigest()[:16]
        if not folder.exists():
            print(f'# creating the machine in {folder}', flush=True)
            shutil.rmtree(home, ignore_errors=True)
            part = home / 'part'
            part.mkdir(parents=True)
            build_base(part, needed)
            part.rename(folder)
        return folder


def pack_package(packages, folder):
    """Writes the archive package.tar, which contains the Debian package and AGENT."""
    package, = packages.glob('nomad_*.deb')
    shutil.copy(package, folder / 'nomad.deb')
    write_files(folder, {'etc/nomad/test.hcl': AGENT})
    subprocess.run(['tar', '-cf', 'package.tar', 'nomad.deb', 'etc/nomad/test.hcl'], cwd=folder, check=True)


def shell_run(port, script, code, timeout):
    text = script.encode()
    with socket.create_connection(('127.0.0.1', port), timeout) as s:
        s.sendall(b'%d\n%s' % (len(text), text))
        out = s.makefile('rb').read().decode(errors='replace')
    out, _, status = out.rpartition('\nexit ')
    if code is not None and status != str(code):
        raise Failure(f'{script}: exit {status or "missing"}, wanted {code}\n{out}')
    return out.strip()


class Machine(PlainAgent):
    """The installed agent of such a machine, of which PlainAgent sends the requests.  start() boots it, kill() cuts its power."""
    poll = 0.5  # seconds: each request uses time of the emulated processors

    def __init__(self, build=BUILD, packages=PACKAGE):
        super().__init__(build)
        self.bin = PROGRAM
        self.shell, self.web = self.rpc, self.serf  # ports here, of the shell and of port 8080 of the machine
        self.base = create_base(build)
        pack_package(packages, self.dir)
        subprocess.run(['cp', '--sparse=always', '--reflink=auto', self.base / 'disk.img', self.dir], check=True)

    @property
    def addr(self):
        return f'https://{self.ip}:{self.http}'

    @property
    def cli_env(self):
        return {'NOMAD_ADDR': self.addr, 'NOMAD_TOKEN': self.token, 'NOMAD_CACERT': str(self.dir / 'ca.pem')}

    def install(self):
        """Installs the package, creates a cluster, and waits until its node is ready."""
        self.sh('install-nomad', timeout=900)
        self.token = self.sh('. /etc/nomad/env; echo $NOMAD_TOKEN')
        (self.dir / 'ca.pem').write_text(self.sh('cat /etc/nomad/tls/ca.pem') + '\n')
        tls_context().load_verify_locations(self.dir / 'ca.pem')
        self.wait_for_node()

    def boot_command(self, *more):
        """Returns the command line that boots the machine, with more options of its kernel."""
        ports = {self.http: 4646, self.shell: 2323, self.web: 8080}
        forwards = ','.join(f'hostfwd=tcp:127.0.0.1:{here}-:{there}' for here, there in ports.items())
        # The kernel measures the speed of other clocks wrongly while the real processors are busy.
        options = 'console=ttyS0 quiet panic=-1 rw mitigations=off init_on_alloc=0 clocksource=hpet audit=0 apparmor=0 nokaslr'
        return ['qemu-system-x86_64', '-accel', 'tcg,thread=multi', '-cpu', 'max', '-smp', '2', '-m', '1536', '-nographic', '-no-reboot',
                '-kernel', self.base / 'kernel', '-initrd', self.base / 'initrd', '-append', ' '.join([options, *more]),
                '-drive', f'file={self.dir}/disk.img,format=raw,if=virtio,cache=unsafe',
                '-drive', f'file={self.dir}/package.tar,format=raw,if=virtio,readonly=on',
                '-netdev', f'user,id=n,{forwards}', '-device', 'virtio-net-pci,netdev=n']

    def spawn(self):
        with open(self.log, 'ab') as log:
            self.proc = subprocess.Popen(self.boot_command(), stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        return self

    def boot_machine(self):
        """Boots the machine and waits until it runs scripts."""
        self.spawn()
        self.until(lambda: self.sh('true') == '', 'a shell', timeout=300)
        return self

    def start(self, node=True):
        """Boots the machine and waits until its agent has a leader and a ready node."""
        self.spawn()
        self.wait_for_node()
        return self

    def wait_for_node(self):
        self.until(lambda: self.get('/v1/status/leader') and self.get('/v1/nodes')[0]['Status'] == 'ready', 'a ready node', timeout=300)

    def sh(self, script, code=0, timeout=300):
        """Runs a shell script as root in the machine and returns its output."""
        return shell_run(self.shell, script, code, timeout)

    def close(self):
        self.abandon()


if __name__ == '__main__':
    machine = Machine(ROOT / 'build/package-build', ROOT / 'build/package')
    print('# Run "install-nomad" in the machine to install the package and create a cluster, "poweroff" to end.', flush=True)
    subprocess.run(machine.boot_command('login'))
    machine.close()
