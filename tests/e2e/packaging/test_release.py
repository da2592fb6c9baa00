# SPDX-License-Identifier: Apache-2.0
"""The files that contrib/release has written to build/dist are complete, and need no library of the distribution. install.sh installs
each package on each system, which boots systemd and runs the shop with its own Docker Engine.

To test a further system, put its root file system into the folder build/systems. It needs the equivalents of SYSTEM_PACKAGES.
The tests do not change it, and skip a package whose installer is missing there. docs/reference/requirements.md lists the results."""
import contextlib
import hashlib
import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess

import pytest

from lib import ROOT, Failure, Unavailable, arm64, check_contains, check_equal, fail_unless, installation_folder, shop, wait_until
from lib.container import Machine, package_find, package_find_previous, package_with_version, run_command
from lib.engine import Engine
from lib.network import ethernet_create

pytestmark = [pytest.mark.full, pytest.mark.timeout(1200)]

TOP = pathlib.Path('/tmp')  # of the sandbox
DIST = ROOT / 'build/dist'
MACHINES = {'amd64': 'x86_64', 'arm64': 'aarch64'}
NATIVE = 'arm64' if os.uname().machine == 'aarch64' else 'amd64'
FILES = {'archive': 'nomad-*-linux-{arch}.tar.gz', 'deb': 'nomad-*.{arch}.deb', 'rpm': 'nomad-*.{machine}.rpm', 'image': 'nomad-*-image-{arch}.tar.gz'}
UNPACK = {'archive': 'tar -xzf "$0"', 'deb': 'dpkg-deb -x "$0" .', 'rpm': 'rpm2cpio "$0" | busybox cpio -id', 'image': 'tar -xzOf "$0" layer.tar | tar -x'}
INSTALLERS = {'archive': 'tar', 'deb': 'apt-get', 'rpm': 'rpm'}
SUITES = {'debian-11': 'bullseye', 'debian-12': 'bookworm', 'debian-13': 'trixie'}
# With these variables, the loader resolves all libraries, symbols and versions of a file, and does not run it.
TRACE = {'LD_TRACE_LOADED_OBJECTS': '1', 'LD_WARN': '1', 'LD_BIND_NOW': '1'}
SYSTEM_PACKAGES = 'ca-certificates,passwd,systemd,systemd-sysv,dbus,rpm,busybox,curl,procps,iproute2,nftables,docker.io'
JOB = 'job "hello" {\n  task "t" {\n    driver = "exec"\n  }\n}\n'


def read_output(*argv, **options):
    return subprocess.run(argv, check=True, capture_output=True, text=True, **options).stdout


def run_in_root(root, arch, *argv, env=None):
    """Runs a program with this root folder, with QEMU if necessary. Returns its exit code and its output."""
    def enter_root():
        os.chroot(root)
        os.chdir('/')
    if arch != NATIVE:
        if not (root / 'qemu').exists():
            shutil.copy(f'/usr/bin/qemu-{MACHINES[arch]}-static', root / 'qemu')
        argv = '/qemu', *argv
    run = subprocess.run(argv, preexec_fn=enter_root, env=env or {}, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                         stderr=subprocess.STDOUT, text=True, check=False)
    return run.returncode, run.stdout


def artifact_find(kind, arch=NATIVE):
    return package_find(FILES[kind].format(arch=arch, machine=MACHINES[arch]), 'contrib/release', DIST)


def artifact_unpack(kind, arch):
    root = TOP / kind
    root.mkdir()
    read_output('sh', '-ec', UNPACK[kind], artifact_find(kind, arch), cwd=root)
    return root


def list_dynamic_files(root):
    """Yields the programs, plugins and libraries that need a library, each with the description of readelf."""
    for path in sorted(root.rglob('*')):
        if path.is_file() and not path.is_symlink() and path.read_bytes()[:4] == b'\x7fELF':
            description = read_output('readelf', '--dynamic', '--segments', path, env=dict(os.environ, LC_ALL='C'))
            if '(NEEDED)' in description:
                yield pathlib.Path('/', path.relative_to(root)), description


def check_self_contained(root, arch):
    """Checks that the loader of the package finds all that its programs and plugins need, and that `nomad` runs."""
    loader = pathlib.Path('/', next(root.rglob('libraries/ld-linux*')).relative_to(root))
    own = [(path, description) for path, description in list_dynamic_files(root) if path.parent != loader.parent]
    check_contains([path.name for path, _ in own], 'nomad', 'nomad-agent', 'nomad-launcher', 'nomad-plugin-worker', 'driver-docker.so')
    for path, description in own:
        for interpreter in re.findall(r'program interpreter: (.*)\]', description):
            check_equal(interpreter, str(loader))
        code, output = run_in_root(root, arch, loader, path, env=TRACE)
        fail_unless(code == 0 and 'libc.so.6 =>' in output and not re.search('not found|undefined symbol', output),
                   f'{path} needs something that the package does not contain:\n{output}')
    (root / 'hello.nomad.hcl').write_text(JOB)
    program = next(path for path, _ in own if path.name == 'nomad')
    code, output = run_in_root(root, arch, program, 'job', 'run', '-output', '/hello.nomad.hcl')
    fail_unless(code == 0 and '"ID": "hello"' in output, f'{program} does not convert a job file:\n{output}')


def check_bill_of_materials(root):
    """Checks that the bill has the checksum of each program and library, and that the package has the notices of libraries."""
    path, = root.rglob('nomad.spdx.json')
    bill = json.loads(path.read_text())
    listed = {entry['fileName']: entry['checksums'][1]['checksumValue'] for entry in bill['files']}
    for file, _ in list_dynamic_files(root):
        check_equal(listed[f'.{file}'], hashlib.sha256((root / f'.{file}').read_bytes()).hexdigest())
    for names in [entry['name'] for entry in bill['packages']], os.listdir(path.with_name('licenses')):
        check_contains(names, 'libc6', 'libgcc-s1', 'libseccomp2', 'zlib1g')


@pytest.mark.parametrize('arch', MACHINES)
@pytest.mark.parametrize('kind', FILES)
def test_artifact_is_complete(kind, arch):
    package, root = artifact_find(kind, arch), artifact_unpack(kind, arch)
    check_contains((DIST / 'SHA256SUMS').read_text(), read_output('sha256sum', package.name, cwd=DIST))
    check_bill_of_materials(root)
    check_self_contained(root, arch)
    if kind == 'deb':
        check_equal(read_output('dpkg-deb', '-f', package, 'Architecture', 'Depends'), f'Architecture: {arch}\nDepends: ca-certificates, passwd, nftables\n')
    if kind == 'rpm':
        required = read_output('rpm', '--dbpath', TOP / 'rpmdb', '-qp', '--requires', package)
        fail_unless('.so' not in required, f'the RPM package requires a library:\n{required}')
    if kind == 'image':
        check_equal(next(DIST.glob(f'nomad-*-{arch}.spdx.json')).read_text(), next(root.rglob('nomad.spdx.json')).read_text())
        return
    for name in 'nomad.service', 'nomad-join.service':
        unit, = root.rglob(name)
        for program in re.findall(r'^ExecStart\w*=-?/(\S+)', unit.read_text(), re.M):
            fail_unless((root / program).exists(), f'{name} starts /{program}, which is not in the package')


def system_find(name):
    """Returns the root folder of a system."""
    if name not in SUITES:
        return ROOT / 'build/systems' / name
    with installation_folder(f'system-{name}-{hashlib.sha256(SYSTEM_PACKAGES.encode()).hexdigest()[:8]}') as root:
        if not root.exists():
            partial = f'{root}.part'
            run_command('rm', '-rf', '--one-file-system', partial)
            run_command('mmdebstrap', '--quiet', '--variant=apt', '--dpkgopt=force-unsafe-io', f'--include={SYSTEM_PACKAGES}', SUITES[name], partial)
            os.rename(partial, root)
        return root


def rpm_register_system(machine):
    """Enters the programs that dpkg has installed into the empty database of rpm."""
    spec = 'Name: system\nVersion: 1\nRelease: 1\nSummary: x\nLicense: x\nProvides: /bin/sh, /usr/sbin/useradd, ca-certificates\n%description\n%files'
    machine(f'echo "{spec}" >system.spec; rpmbuild -bb system.spec && rpm --install rpmbuild/RPMS/*/system-*.rpm')


@contextlib.contextmanager
def system_boot(name, kind):
    """Yields a machine with a copy of the system, which has the images of the shop, and the release in /root/dist."""
    files = artifact_find(kind), DIST / 'install.sh', DIST / 'SHA256SUMS'
    engine = Engine()  # only as a client
    (engine.dir / 'data').mkdir()
    with Machine(system=system_find(name)) as machine:
        run_command('install', '-D', '-t', machine.root / 'root/dist', *files)
        machine.start(engine.dir / 'data')
        if not machine(f'command -v {INSTALLERS[kind]}', code=None):
            raise Unavailable(f'{name} has no {INSTALLERS[kind]}')
        if kind == 'rpm' and (machine.root / 'var/lib/dpkg/status').exists():
            rpm_register_system(machine)
        machine('systemctl start docker || { journalctl -u docker | tail -20; false; }')
        engine.sock.symlink_to(f'/proc/{machine.init}/root/run/docker.sock')
        shop.create_images(engine)
        yield machine


def release_install(machine, kind, folder):
    """Runs install.sh, and returns the folder that corresponds to /usr."""
    output = machine(f'NOMAD_RELEASE_URL={folder} sh dist/install.sh --{kind}')
    fail_unless('scriptlet failed' not in output, output)  # Some versions of rpm only print a warning.
    return machine('realpath "$(command -v nomad)"').strip().removesuffix('/bin/nomad')


def check_agent_is_installed_one(machine, prefix):
    agent = '/proc/' + machine('systemctl show -P MainPID nomad').strip()
    check_equal(machine(f'stat -c %U {agent}; readlink {agent}/exe').split(), ['nomad', f'{prefix}/bin/nomad-agent'])
    check_contains(machine(f'cat {agent}/maps'), f'{prefix}/lib/nomad/libraries/libc.so.6\n')


def jobs_start(machine, prefix):
    """Creates a cluster, and starts the shop and a job of the driver exec."""
    machine('nomad cluster create -servers 1 -start')
    check_agent_is_installed_one(machine, prefix)
    shop.start(machine, prefix)
    machine(f'nomad job run {prefix}/share/doc/nomad/examples/hello.nomad.hcl')
    machine.wait_until('busybox wget -qO- "http://$(nomad alloc logs -job hello | sed -n "s/^serving on //p")" | grep "hello from"')


def task_processes(machine):
    """Returns the process IDs of the tasks. The server of hello has a child process during each request."""
    found = dict(re.findall(r'^ *(\d+) +(\d+) (?:/traefik|redis-server|python3 /local/shop.py serve|busybox httpd)', machine('ps -ewwo pid,ppid,args'), re.M))
    return {pid for pid, parent in found.items() if parent not in found}


def jobs_stop(machine):
    machine('nomad job stop -purge -yes -detach hello shop-report shop ingress')
    wait_until(lambda: not task_processes(machine), 'the end of all tasks', timeout=180)
    machine.wait_until('nomad system gc && ! grep /nomad/alloc/ /proc/mounts')


@pytest.mark.exclusive('systemd')
@pytest.mark.parametrize('system', [*SUITES, *sorted(path.name for path in ROOT.glob('build/systems/*'))])
@pytest.mark.parametrize('kind', INSTALLERS)
def test_package_runs_shop(kind, system):
    with system_boot(system, kind) as machine:
        jobs_start(machine, release_install(machine, kind, 'dist'))
        shop.check_report(machine)
        jobs_stop(machine)
        if kind != 'archive':
            machine('apt-get purge -y nomad' if kind == 'deb' else 'rpm --erase nomad')
            machine('test ! -e /usr/bin/nomad && test ! -e /usr/lib/nomad && test ! -L /etc/systemd/system/multi-user.target.wants/nomad.service')
            check_equal(machine('systemctl show -P MainPID nomad').strip(), '0')


@pytest.mark.exclusive('systemd')
@pytest.mark.timeout(2400)
@pytest.mark.parametrize('kind', INSTALLERS)
def test_upgrade_and_back(kind, pytestconfig):
    """An upgrade from the package of the previous commit, and the downgrade to it, restart the agent and no task."""
    package_with_version(package_find_previous(pytestconfig), TOP / 'old.deb', '1:0.0.1')
    run_command(ROOT / 'contrib/bundle', TOP / 'old.deb', TOP / 'old', kind)
    read_output('sh', '-c', 'sha256sum nomad-* >SHA256SUMS', cwd=TOP / 'old')
    with system_boot('debian-12', kind) as machine:
        shutil.copytree(TOP / 'old', machine.root / 'root/old')
        jobs_start(machine, release_install(machine, kind, 'old'))
        before = task_processes(machine)
        check_equal(len(before), 6)
        for folder in 'dist', 'old':
            agent = machine('systemctl show -P MainPID nomad')
            check_agent_is_installed_one(machine, release_install(machine, kind, folder))
            fail_unless(machine('systemctl show -P MainPID nomad') != agent, 'the agent has not restarted')
            for job, command in ('hello', '/bin/true'), ('ingress', '/traefik version'), ('-group db shop', 'redis-server -v'), ('-group web shop', 'python3 -V'):
                machine.wait_until(f'nomad alloc exec -i=false -job {job} {command}')
            shop.wait_for_text(machine, 'Orders: 1')
            check_equal(task_processes(machine), before)
        shop.check_report(machine)
        check_equal(task_processes(machine), before)
        jobs_stop(machine)


def container_read_script():
    """Returns a script that starts the agent with the configuration and the command of docs/guide/cluster/container.md."""
    page = (ROOT / 'docs/guide/cluster/container.md').read_text()
    config, command = re.search(r'```hcl\n(.*?)```.*?\n(docker run .*?[^\\]\n)', page, re.S).groups()
    return f'printf %s {shlex.quote(config)} >agent.hcl\n{command}'


def test_image_runs_shop():
    image = artifact_find('image')
    ethernet_create()
    engine = Engine().start()
    engine.run_client('load', '-i', image)
    shop.create_images(engine)
    os.chown('/var/lib/nomad', 0, 0)  # as on a machine without the package
    read_output('sh', '-c', container_read_script().replace('-v /var/run/docker.sock', f'-v {engine.sock}'), cwd=TOP, env=engine.env)

    def run(script):
        try:
            return engine.run_client('exec', 'nomad', 'sh', '-ec', script)
        except subprocess.CalledProcessError as error:
            raise Failure(f'{script}\n{error.stdout}{error.stderr}') from None
    shop.start(run)
    shop.check_report(run)


@pytest.mark.exclusive('arm64')
@pytest.mark.timeout(2400)
@pytest.mark.parametrize('kind', FILES)
def test_emulated_arm64_runs_shop(kind, monkeypatch):
    monkeypatch.setattr(shop, 'TIMEOUT_S', 600)  # An emulated machine is slow.
    if NATIVE != 'amd64':
        raise Unavailable('the emulated machine needs an amd64 machine')
    files = artifact_find(kind, 'arm64'), DIST / 'install.sh', DIST / 'SHA256SUMS'
    with arm64.Machine(arm64.system_find(SYSTEM_PACKAGES), files) as machine:
        machine('systemctl start docker')
        if kind == 'image':
            machine(f'docker load -i dist/{files[0].name}\n{container_read_script()}')

            def run(script):
                return machine(f'docker exec nomad sh -ec {shlex.quote(script)}')
            shop.start(run)
            shop.check_report(run)
        else:
            if kind == 'rpm':
                rpm_register_system(machine)
            jobs_start(machine, release_install(machine, kind, 'dist'))
            shop.check_report(machine)
