# SPDX-License-Identifier: Apache-2.0
"""Machines of a secure cluster on this one: each is a network namespace with its own address, and has its own folders."""
import os
import signal
import subprocess

from lib import Failure


def ip_run(*args, check=True):
    subprocess.run(['ip', *args], check=check, capture_output=True)


class Machine:
    """A network namespace, and folders for the configuration and the data of an agent."""

    def __init__(self, binary, top, i, prefix='nomad-cc', net='10.199.78'):
        """The bridge PREFIX0 connects the machines PREFIX1, PREFIX2 and so on."""
        self.bin, self.ns, self.ip, self.dir = binary, f'{prefix}{i}', f'{net}.{10 + i}', top / f'm{i}'
        self.bridge = f'{prefix}0'
        self.folders = [f'-config={self.dir}/etc', f'-data-dir={self.dir}/data']
        self.agent, self.name = None, self.ns
        self.dir.mkdir(mode=0o755)

    def connect_network(self):
        ip_run('netns', 'add', self.ns)
        ip_run('link', 'add', f'{self.ns}-h', 'type', 'veth', 'peer', 'name', 'eth0', 'netns', self.ns)
        ip_run('link', 'set', f'{self.ns}-h', 'master', self.bridge, 'up')
        for args in (('addr', 'add', f'{self.ip}/24', 'dev', 'eth0'), ('link', 'set', 'eth0', 'up'),
                     ('link', 'set', 'lo', 'up')):
            ip_run('-n', self.ns, *args)

    def command_line(self, *args):
        """Returns a command line that runs nomad on this machine, with the host name of the machine."""
        return ['nsenter', f'--net=/run/netns/{self.ns}', 'unshare', '--uts', 'sh', '-c', 'hostname "$0"; exec "$@"',
                self.name, self.bin, *args]

    def cli(self, *args, code=0, text=None, env=None):
        env = {'PATH': os.environ['PATH'], 'HOME': str(self.dir), **(env or {})}
        res = subprocess.run(self.command_line(*args), input=text, env=env, capture_output=True, text=True, timeout=120)
        if code is not None and res.returncode != code:
            raise Failure(f'nomad {" ".join(args)}: exit {res.returncode}, not {code}\n{res.stdout}{res.stderr}')
        return res.stdout + res.stderr

    def join(self, line, *options, code=0):
        return self.cli('cluster', 'join', *self.folders, *options, line, code=code)

    def start(self, *options, **env):
        with open(self.dir / 'log', 'ab') as log:
            self.agent = subprocess.Popen(self.command_line('agent', '-config', f'{self.dir}/etc', *options), stdout=log, stderr=log,
                                          stdin=subprocess.DEVNULL, start_new_session=True, env=dict(os.environ, **env))

    def close(self):
        if self.agent and self.agent.poll() is None:
            self.agent.send_signal(signal.SIGINT)
            try:
                self.agent.wait(20)
            except subprocess.TimeoutExpired:
                self.agent.kill()
                self.agent.wait()
        ip_run('link', 'del', f'{self.ns}-h', check=False)  # first, because processes can hold the namespace for longer
        ip_run('netns', 'del', self.ns, check=False)
