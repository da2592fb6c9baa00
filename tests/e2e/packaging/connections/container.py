# SPDX-License-Identifier: Apache-2.0
"""Connects Ansible to a container of tests/e2e/lib/container.py.  The variable ansible_container_pid is its first process."""
import shutil
import subprocess

from ansible.errors import AnsibleError
from ansible.plugins.connection import ConnectionBase

DOCUMENTATION = '''
name: container
short_description: Run tasks in the namespaces of a process
description: Run tasks in the namespaces of a process.
options:
  pid:
    description: Process whose namespaces are used.
    vars: [{name: ansible_container_pid}]
'''
ENVIRONMENT = 'HOME=/root', 'LC_ALL=C.UTF-8', 'PATH=/usr/sbin:/usr/bin:/sbin:/bin', 'DEBIAN_FRONTEND=noninteractive'


class Connection(ConnectionBase):
    transport = 'container'
    has_pipelining = True

    def _connect(self):
        self._connected = True
        return self

    def exec_command(self, cmd, in_data=None, sudoable=True):
        super().exec_command(cmd, in_data=in_data, sudoable=sudoable)
        res = subprocess.run(['nsenter', '-t', str(self.get_option('pid')), '-a', '/usr/bin/env', '-i', *ENVIRONMENT,
                              'sh', '-c', f'cd /root; {cmd}'], input=in_data or b'', capture_output=True, check=False)
        return res.returncode, res.stdout, res.stderr

    def _path(self, path):
        return f'/proc/{self.get_option("pid")}/root{path}'

    def put_file(self, in_path, out_path):
        super().put_file(in_path, out_path)
        self._copy(in_path, self._path(out_path))

    def fetch_file(self, in_path, out_path):
        super().fetch_file(in_path, out_path)
        self._copy(self._path(in_path), out_path)

    @staticmethod
    def _copy(source, target):
        try:
            shutil.copyfile(source, target)
        except OSError as e:
            raise AnsibleError(f'cannot copy {source} to {target}: {e}') from e

    def close(self):
        self._connected = False
