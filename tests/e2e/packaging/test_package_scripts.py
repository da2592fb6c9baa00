# SPDX-License-Identifier: Apache-2.0
"""The scripts of the package keep the choices of the operator."""
import grp
import os
import pathlib
import subprocess

from lib.installed import USER
from lib.sandbox import mount


def script_run(name, *args):
    subprocess.run([f'/var/lib/dpkg/info/nomad.{name}', *args], check=True)


def file_create(name):
    path = pathlib.Path(name)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch()
    return path


def test_purge_keeps_disks_of_other_data_directory():
    own, other = (file_create(f'/var/lib/nomad-launcher/disks{data}/alloc/image') for data in ('/var/lib/nomad', '/srv/nomad'))
    script_run('postrm', 'purge')
    assert other.exists() and not own.exists()
    other.unlink()
    script_run('postrm', 'purge')
    assert not os.path.exists('/var/lib/nomad-launcher')


def test_purge_empties_separate_disk():
    mount('disk', '/var/lib/nomad', 'tmpfs')
    files = [file_create(name) for name in ('/var/lib/nomad/server/state', '/etc/nomad/env')]
    script_run('postrm', 'purge')
    assert not any(path.exists() for path in files)


def test_upgrade_grants_no_removed_group():
    subprocess.run(['groupadd', '--force', 'docker'], check=True)
    script_run('postinst', 'configure', '')
    subprocess.run(['gpasswd', '--delete', USER, 'docker'], check=True)
    script_run('postinst', 'configure', '0.0.1')
    assert USER not in grp.getgrnam('docker').gr_mem


def test_only_purge_disables_services():
    units = 'nomad.service', 'nomad-join.service'
    subprocess.run(['systemctl', '--root=/', 'enable', *units], check=True)
    os.makedirs('/run/systemd/system')
    os.environ['SYSTEMD_OFFLINE'] = '1'
    for script, action, enabled in ('prerm', 'remove', True), ('postrm', 'remove', True), ('postrm', 'purge', False):
        script_run(script, action)
        assert [os.path.islink(f'/etc/systemd/system/multi-user.target.wants/{unit}') for unit in units] == [enabled] * 2
