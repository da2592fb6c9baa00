# SPDX-License-Identifier: Apache-2.0
"""The Debian packages are installed, upgraded and removed on a copy of this machine in memory, which boots systemd.  Tasks
continue during an upgrade, and the package can replace that of HashiCorp."""
import json
import pathlib
import shutil
import tempfile
import time

import pytest

from lib import Failure, check_contains, check_equal
from lib.container import Machine, package_find, package_with_newer_version, run_command

ET_DYN = 3


def task_processes(m):
    """Returns the process IDs of the job's tasks."""
    return m('pgrep -f "^busybox httpd" | sort').split()


OTHER_UNIT = """[Service]
EnvironmentFile=-/etc/nomad.d/nomad.env
ExecStart=/usr/bin/nomad agent -config /etc/nomad.d
"""
OTHER_CONFIG = """data_dir  = "/opt/nomad/data"
bind_addr = "127.0.0.1"
advertise {
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}
server {
  enabled          = true
  bootstrap_expect = 1
}
client {
  enabled = true
}
"""


def package_like_hashicorps(to):
    """Creates a package with the name, version, unit, configuration and data directory of HashiCorp's. Its agent only sleeps."""
    with tempfile.TemporaryDirectory() as d:
        for path, text in (('DEBIAN/control', 'Package: nomad\nVersion: 2.0.5-1\nArchitecture: all\nMaintainer: x <x@x>\n'
                                              'Description: stand-in\n'),
                           ('DEBIAN/conffiles', '/etc/nomad.d/nomad.hcl\n'),
                           ('usr/bin/nomad', '#!/bin/sh\nexec sleep infinity\n'),
                           ('lib/systemd/system/nomad.service', OTHER_UNIT),
                           ('etc/nomad.d/nomad.hcl', OTHER_CONFIG)):
            file = pathlib.Path(d, 'x', path)
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
        pathlib.Path(d, 'x/usr/bin/nomad').chmod(0o755)
        pathlib.Path(d, 'x/opt/nomad/data').mkdir(parents=True)
        run_command('dpkg-deb', '--root-owner-group', '-Zgzip', '-z1', '-b', f'{d}/x', to)


@pytest.mark.exclusive('systemd')
@pytest.mark.timeout(600)
@pytest.mark.full
def test_over_nomads_package():
    """The package replaces that of HashiCorp, and uses its configuration. An upgrade does not restart the agent if the new one
    cannot start."""
    program = package_find()
    with Machine() as m:
        shutil.copy(program, m.root / 'root')
        package_with_newer_version(program, m.root / 'root/tomorrow.deb')
        package_like_hashicorps(m.root / 'root/other.deb')
        m.start()
        m('dpkg -i other.deb && systemctl daemon-reload && systemctl start nomad')
        output = m(f'dpkg -i ./{program.name}')
        if 'keeps its configuration in /etc/nomad.d' not in output:
            raise Failure(f'the installation does not mention the existing configuration:\n{output}')
        m.wait_until('nomad node status | grep -q ready')
        m('test -d /opt/nomad/data/client && test -d /opt/nomad/data/server')

        agent = m('systemctl show -P MainPID nomad')
        m('echo "client {" >/etc/nomad.d/broken.hcl')
        output = m('dpkg -i ./tomorrow.deb')
        if 'NOT restarted' not in output or 'broken.hcl' not in output:
            raise Failure(f'the installation does not print why it did not restart the agent:\n{output}')
        if m('systemctl show -P MainPID nomad') != agent:
            raise Failure('the agent was restarted with an invalid configuration')
        m('rm /etc/nomad.d/broken.hcl && dpkg-reconfigure nomad')
        if m('systemctl show -P MainPID nomad') == agent:
            raise Failure('the old agent still runs after the upgrade')
        m.wait_until('nomad node status | grep -q ready')


@pytest.mark.exclusive('systemd')
@pytest.mark.timeout(600)
def test_package_life_cycle():
    """Installation, a job, an upgrade, a restart, a plugin that is built with the SDK, and removal."""
    program, sdk = package_find(), package_find('nomad-sdk_*.deb')
    with Machine() as m:
        for deb in program, sdk:
            shutil.copy(deb, m.root / 'root')
        package_with_newer_version(program, m.root / 'root/tomorrow.deb')
        m.start()
        began = time.monotonic()
        m(f'apt-get install -y ./{program.name}')
        m('nomad cluster create -servers 1 -start')
        m('nomad job run /usr/share/doc/nomad/examples/hello.nomad.hcl')
        m('curl -sf --cacert $NOMAD_CACERT $NOMAD_ADDR/ui/jobs/hello@default | grep "<script"')
        print(f'   {time.monotonic() - began:.1f} s from the package to a healthy job and its page')
        m.wait_until('nomad alloc logs -job hello | grep -q "serving on"')
        if 'enabled' not in m('systemctl is-enabled nomad'):
            raise Failure('the agent does not start when the machine boots')

        if m('ps -o user= -p $(systemctl show -P MainPID nomad)').strip() != 'nomad':
            raise Failure('the user of the agent is not "nomad"')

        before, agent = task_processes(m), m('systemctl show -p MainPID nomad')
        m('apt-get install -y ./tomorrow.deb')
        if m('systemctl show -p MainPID nomad') == agent:
            raise Failure('the old agent still runs after the upgrade')
        m.wait_until('nomad node status | grep -q ready')
        if len(before) != 2 or task_processes(m) != before:
            raise Failure(f'the processes of the tasks were {before} before the upgrade, and are {task_processes(m)}')
        m('systemctl restart nomad')
        m.wait_until('nomad job status hello')
        if task_processes(m) != before:
            raise Failure('the tasks restarted with the service')

        m(f'apt-get install -y ./{sdk.name}')
        m('PATH=/usr/local/bin:$PATH && cmake -S /usr/share/nomad/sdk/template-driver -B mine && cmake --build mine && ctest --test-dir mine')
        m('test "$(COMP_LINE="nomad job stat" nomad)" = status && man -P cat nomad | grep -q "job run"')

        m('cd /usr/share/nomad/monitoring && test -s prometheus.yml && test -s alerts.yml && test -s grafana.json')

        m('nomad job stop -purge hello')
        m.wait_until('! pgrep busybox && ! grep /nomad/alloc/ /proc/mounts')
        m('apt-get purge -y nomad nomad-sdk')
        left = m('find /etc /usr /var/lib /run -xdev -name "*nomad*" -newer /root/tomorrow.deb | grep -v "^/var/lib/[ad]p"',
                 code=None)
        if 'nomad' in left:
            raise Failure(f'these files remain after the removal of the packages:\n{left}')


def test_bill_of_materials():
    """The package contains its software bill of materials, which names shared and static libraries, and each program and plugin."""
    with tempfile.TemporaryDirectory() as folder:
        run_command('dpkg-deb', '-x', package_find(), folder)
        document = json.loads(pathlib.Path(folder, 'usr/share/doc/nomad/nomad.spdx.json').read_text())
        programs = {p.name for p in pathlib.Path(folder).rglob('*') if p.is_file() and p.read_bytes()[:4] == b'\x7fELF'}
    check_equal(document['spdxVersion'], 'SPDX-2.3')
    check_contains(' '.join(p['name'] for p in document['packages']), 'libuv1', 'libssl3', 'libmnl0', 'libb2-dev', 'libraft-dev', 'libc6-dev',
                   'libjs-codemirror', 'libjs-dygraphs', 'libjs-xterm')
    check_contains(programs, 'nomad', 'nomad-executor')
    check_equal(programs - {pathlib.Path(f['fileName']).name for f in document['files']}, set())


def test_programs_load_at_random_addresses():
    """The kernel randomizes the address of a program only if it is position-independent (elf(5), ET_DYN)."""
    with tempfile.TemporaryDirectory() as folder:
        run_command('dpkg-deb', '-x', package_find(), folder)
        headers = {str(path.relative_to(folder)): path.read_bytes()[:18] for path in pathlib.Path(folder).rglob('*') if path.is_file()}
    types = {name: int.from_bytes(header[16:], 'little') for name, header in headers.items() if header.startswith(b'\x7fELF')}
    check_contains(types, 'usr/bin/nomad', 'usr/libexec/nomad/nomad-executor')
    check_equal([name for name, kind in types.items() if kind != ET_DYN], [])
