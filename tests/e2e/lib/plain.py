# SPDX-License-Identifier: Apache-2.0
"""An agent process, its HTTP API and its command line. Benchmarks and API tests use this module outside of a sandbox, so it also removes
what the agent leaves on the machine."""
import atexit
import contextlib
import http.client
import json
import os
import pathlib
import random
import re
import shlex
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import urllib.error
import urllib.parse
import urllib.request

from lib.common import Failure, free_ports, process_find_children, task_ports, wait_until

DELAYS = 'NOMAD_E2E_DELAYS' in os.environ  # the option --delays
SANITIZER_REPORT = re.compile(r'ERROR: (Address|Leak)Sanitizer|: runtime error: ')


def firewall_remove_chains(bridge, tool='iptables'):
    """Removes the firewall chains of a bridge, and the rules that jump to them."""
    chains, table = [], None
    for line in subprocess.run([f'{tool}-save'], check=False, capture_output=True, text=True).stdout.splitlines():
        if line[0] == '*':
            table = line[1:]
        elif line.startswith(f':NMD-{bridge}-'):
            chains.append((table, line.split()[0][1:]))
        elif f'-j NMD-{bridge}-' in line:
            subprocess.run([tool, '-w', '-t', table, '-D', *shlex.split(line)[1:]], check=False)
    shutil.rmtree(f'/run/nomad/{bridge}', ignore_errors=True)
    for what in '-F', '-X':
        for table, chain in chains:
            subprocess.run([tool, '-w', '-t', table, what, chain], check=False)


class PlainAgent:
    """An agent of a build folder that runs as the calling user, without TLS and access control, and by default with -dev.
    It has its own ports and folder, and runs from start() or spawn() until stop(), kill() or close()."""

    all = []  # agents that are not closed yet
    processes = []  # the names and processes of all agents that were started
    logs = None  # in a test: the names and open logs of all agents, also of closed ones
    token = ''  # the ACL token of requests
    timeout = 330  # of a request, in seconds
    poll = 0.05  # seconds between two calls of until()
    reserve_task_ports = True  # tests that compare the recorded range of ports set it to False

    def __init__(self, build, *, name='e2e', ip='127.0.0.1', ports=None, config='', dev=True, args=(), port_share=(0, 1)):
        """With port_share=(i, n), tasks get the i-th of n parts of the program's ports. Clients on one machine need this if their
        tasks listen: the scheduler can assign the same port on two nodes."""
        self.bin = str(pathlib.Path(build).resolve() / 'bin' / 'nomad')
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix='nomad-e2e-'))
        self.dir.chmod(0o755)  # tasks of other users have their folders in it
        self.name, self.ip, self.port_share = name, ip, port_share
        self.http, self.rpc, self.serf = ports or free_ports(3)
        self.config = self.dir / 'agent.hcl'
        self.config.write_text(f'''
name = "{name}"
ports {{
  http = {self.http}
  rpc  = {self.rpc}
  serf = {self.serf}
}}
bind_addr = "{ip}"
{self.client_ports()}
{config}
''')
        self.dev, self.args, self.proc, self.log = dev, list(args), None, self.dir / 'agent.log'
        self.env = dict(os.environ, TMPDIR=str(self.dir))
        self.prefix = []  # a command that starts the agent
        PlainAgent.all.append(self)
        if PlainAgent.logs is not None:
            PlainAgent.logs.append((name, open(self.log, 'a+', errors='replace')))

    def client_ports(self):
        """Returns the block of the configuration that keeps the ports of tasks apart from those of other tests."""
        if not self.reserve_task_ports:
            return ''
        index, count = self.port_share
        size = len(task_ports()) // count
        first = task_ports().start + index * size
        return f'client {{\n  min_dynamic_port = {first}\n  max_dynamic_port = {first + size - 1}\n}}'

    @property
    def addr(self):
        return f'http://{self.ip}:{self.http}'

    @property
    def headers(self):
        """The headers that authorize a request."""
        return {'X-Nomad-Token': self.token} if self.token else {}

    @property
    def cli_env(self):
        """The environment variables with which commands reach this agent."""
        return {'NOMAD_ADDR': self.addr}

    def command_line(self):
        return [self.bin, 'agent', *['-dev'] * self.dev, '-config', str(self.config), *self.args]

    def spawn(self):
        """Starts the agent without waiting for it."""
        with open(self.log, 'ab') as log:
            self.proc = subprocess.Popen(self.prefix + self.command_line(), stdout=log, stderr=log, stdin=subprocess.DEVNULL,
                                         env=self.env, start_new_session=True)
        PlainAgent.processes.append((self.name, self.proc))
        return self

    def start(self, node=True):
        """Starts the agent, and waits until it has a leader. With `node`, it also waits for node_is_ready()."""
        self.spawn()
        self.until(lambda: self.get('/v1/status/leader') and (not node or self.node_is_ready()), 'a leader and a ready node')
        return self

    def node_is_ready(self):
        """Returns whether the node of this agent has become ready since the agent's start. Without a client, any ready node counts.
        The servers remember a node as ready until it registers again, so the registration is checked first."""
        client = self.get('/v1/agent/self')['stats'].get('client')
        if client and client['last_heartbeat'] == '0s':
            return False
        return any(node['Status'] == 'ready' and (not client or node['ID'] == client['node_id']) for node in self.get('/v1/nodes'))

    def stop(self, sig=signal.SIGINT, timeout=30):
        if self.proc and self.proc.poll() is None:
            self.proc.send_signal(sig)
            try:
                self.proc.wait(timeout)
            except subprocess.TimeoutExpired:
                self.proc.kill()
                self.proc.wait()
                raise Failure(f'the agent does not stop within {timeout} s after signal {sig}:\n{self.tail()}') from None
        return self.proc.returncode if self.proc else 0

    def kill(self):
        self.proc.kill()
        self.proc.wait()

    def stop_for_shutdown(self, plugin):
        """Stops the agent as a shutdown of the machine does, and waits until the plugin has recorded the shutdown."""
        systemctl = self.dir / 'bin' / 'systemctl'
        systemctl.write_text('#!/bin/sh\necho stopping\n')
        systemctl.chmod(0o755)
        self.stop()
        record = self.dir / 'data' / 'plugins' / plugin / 'shutdown'
        wait_until(record.exists, f'{record}')  # the worker of the plugin ends after the agent
        systemctl.unlink()

    def change_boot_id(self):
        """Lets the agent's next start see another boot ID, as after a restart of the machine. Needs root."""
        boot_id = self.dir / 'boot_id'
        boot_id.write_text('00000000-0000-4000-8000-000000000001\n')
        self.prefix = ['unshare', '--mount', '--propagation', 'unchanged', 'sh', '-c', 'mount --make-private /proc && '
                       f'mount --bind {boot_id} /proc/sys/kernel/random/boot_id && exec "$@"', 'sh']

    def request_send(self, method, path, body):
        """Returns the response to a request on a new connection."""
        data = None if body is None else json.dumps(body).encode()
        try:
            return urllib.request.urlopen(urllib.request.Request(self.addr + path, data, self.headers, method=method), timeout=self.timeout)
        except urllib.error.HTTPError as response:
            return response

    def call(self, method, path, body=None):
        if DELAYS and random.random() < 0.1:
            time.sleep(random.uniform(0, 0.3))
        with self.request_send(method, path, body) as res:
            try:
                text = res.read()
            except http.client.HTTPException as e:
                raise Failure(f'{method} {path}: the answer is incomplete: {e}') from None
            if res.status >= 300:
                raise Failure(f'{method} {path}: {res.status} {text.decode(errors="replace")}')
            self.index = int(res.headers.get('X-Nomad-Index') or 0)
        with contextlib.suppress(ValueError):
            return json.loads(text)
        return text.decode(errors='replace')

    def open(self, path, timeout=60):
        """Sends a GET request, and returns the response of urllib before its body has arrived."""
        return urllib.request.urlopen(urllib.request.Request(self.addr + path, headers=self.headers), timeout=timeout)

    def connect(self, timeout=60):
        """Returns a socket that is connected to the HTTP API."""
        return socket.create_connection((self.ip, self.http), timeout)

    def connection(self, timeout=60):
        """Returns an open connection of http.client to the HTTP API."""
        connection = http.client.HTTPConnection(self.ip, self.http, timeout=timeout)
        connection.sock = self.connect(timeout)
        return connection

    def get(self, path):
        return self.call('GET', path)

    def put(self, path, body=None):
        return self.call('PUT', path, body if body is not None else {})

    def until(self, done, what, timeout=60):
        """Does the same as wait_until(), and fails when the agent ends."""
        def has_ended():
            return self.proc.poll() is not None and f'the agent has ended with {self.proc.returncode}'
        try:
            return wait_until(done, what, timeout, poll=self.poll, stop=has_ended)
        except Failure as e:
            raise Failure(f'{e}\n{self.tail()}') from None

    def wait_for_alloc(self, job, status='running'):
        """Waits for an allocation of the job with this client status, and returns it."""
        return self.until(lambda: self.allocs(job, status), f'an allocation of "{job}" with status {status}')[0]

    def wait_for_log(self, alloc_id, text, *args):
        """Waits until the output of a task contains a text, and returns the output. A status such as "running" says nothing
        about what the task has written yet. `args` are further arguments of 'nomad alloc logs'."""
        def find_text():
            output = self.cli('alloc', 'logs', *args, alloc_id)
            return text in output and output
        return self.until(find_text, f'{text!r} in the output of allocation {alloc_id}')

    def plugin_workers(self, *names):
        """Returns the worker processes of the plugins with these names, or of all. The workers of idle plugins start and end at any time."""
        found = []
        for launcher in process_find_children(self.proc.pid, 'nomad-launcher'):
            for pid in process_find_children(launcher, 'nomad-plugin-worker'):
                with contextlib.suppress(OSError, IndexError):
                    if pathlib.Path(f'/proc/{pid}/cmdline').read_text().split('\0')[1] in names or not names:
                        found.append(pid)
        return found

    def read_gauge(self, name):
        """Returns the value of a gauge, or None if the agent does not report it."""
        return next((gauge['Value'] for gauge in self.get('/v1/metrics')['Gauges'] if gauge['Name'] == name), None)

    def tail(self, n=40):
        return '\n'.join(self.log.read_text(errors='replace').splitlines()[-n:]) if self.log.exists() else ''

    def cli(self, *args, code=0, stdin=None, **env):
        env = dict(os.environ, NOMAD_CLI_NO_COLOR='1', NOMAD_CLI_SHOW_HINTS='0') | self.cli_env | env
        res = subprocess.run([self.bin, *args], env=env, input=stdin, capture_output=True, text=True,
                             timeout=180, cwd=self.dir)
        if code not in (None, res.returncode) or SANITIZER_REPORT.search(res.stderr):
            raise Failure(f'nomad {" ".join(args)}: exit {res.returncode}, wanted {code}\n'
                          f'{res.stdout}\n{res.stderr}\n{self.tail()}')
        return res.stdout + res.stderr

    def cli_start(self, *args):
        """Starts a command with an open input, and returns its process."""
        return subprocess.Popen([self.bin, *args], env=os.environ | self.cli_env, stdin=subprocess.PIPE, cwd=self.dir)

    def job_file(self, text):
        path = self.dir / f'job-{time.monotonic_ns()}.nomad.hcl'
        path.write_text(text)
        return str(path)

    def allocs(self, job, status=None):
        return [a for a in self.get(f'/v1/job/{job}/allocations') if status in (None, a['ClientStatus'])]

    def close(self):
        """Purges all jobs and stops the agent, then removes everything that is left of them. The agent can stop before it has ended the
        tasks. A test that checks the effect of a stop must stop the job itself, and wait for the effect."""
        try:
            if self.proc and self.proc.poll() is None:
                for job in self.get('/v1/jobs'):
                    self.call('DELETE', f'/v1/job/{urllib.parse.quote(job["ID"])}?purge=true')
                self.stop()
        finally:
            self.abandon()

    def folders(self):
        """Returns the folders that contain the files of this agent."""
        return [self.dir]

    def kill_processes(self):
        """Kills the agent and the executors and plugins that it has left. A task ends with its executor."""
        if self.proc and self.proc.poll() is None:
            self.kill()
        own = tuple(f'{folder}/'.encode() for folder in self.folders())
        for p in pathlib.Path('/proc').glob('[0-9]*'):
            with contextlib.suppress(OSError):
                program, _, rest = (p / 'cmdline').read_bytes().partition(b'\0')
                if program.startswith(own) or program.endswith(b'nomad-executor') and rest.startswith(own):
                    os.kill(int(p.name), signal.SIGKILL)
                elif (cwd := os.readlink(bytes(p / 'cwd'))).startswith(own) and b'/alloc/' in cwd:
                    os.kill(int(p.name), signal.SIGKILL)  # the children of a task do not end with its executor

    def abandon(self):
        """Kills the agent and its tasks, and removes its folder, mounts and networks."""
        self.kill_processes()
        self.unmount()
        self.remove_networks()
        shutil.rmtree(self.dir, ignore_errors=True)
        if self in PlainAgent.all:
            PlainAgent.all.remove(self)

    def remove_networks(self):
        """Removes the networks of groups that the agent has left, and their bridge."""
        for record in self.dir.glob('*/networks/*'):
            kind = ['link', 'del', record.name[1:]] if record.name[0] == '+' else ['netns', 'del', record.name]
            subprocess.run(['ip', *kind], check=False, capture_output=True)
            if record.name[0] == '+':
                firewall_remove_chains(record.name[1:])
                firewall_remove_chains(record.name[1:], 'ip6tables')

    def unmount(self):
        """Unmounts the secrets of allocations that the agent has left."""
        for line in reversed(pathlib.Path('/proc/mounts').read_text().splitlines()):
            at = line.split()[1]
            if at.startswith(tuple(f'{folder}/' for folder in self.folders())):
                subprocess.run(['umount', '-l', at], check=False)


@atexit.register
def _end_agents():
    """Ends the agents of a test program that was stopped by a signal."""
    for agent in list(PlainAgent.all):
        with contextlib.suppress(Exception):
            agent.abandon()


# A worker of pytest-xdist sometimes runs in another thread, which cannot set a handler.
if threading.current_thread() is threading.main_thread():
    signal.signal(signal.SIGTERM, signal.default_int_handler)
