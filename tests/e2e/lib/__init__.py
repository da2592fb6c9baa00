# SPDX-License-Identifier: Apache-2.0
"""Common code of the end-to-end tests: an agent on free ports, its HTTP API, and functions that wait for a state.

Agents, drivers and peers work asynchronously. After each step a test waits for the expected state with Agent.until();
it never reads a state once, and never sleeps to let something happen."""
import atexit
import contextlib
import fcntl
import functools
import http.client
import itertools
import json
import os
import pathlib
import random
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request

ROOT = pathlib.Path(__file__).resolve().parents[3]
ONLY_NFT = bool(os.environ.get('ONLY_NFT'))  # use_own_network() then imitates a node that has nft, and no iptables


# Ports for tasks that each test program reserves. Their schedulers do not know each other, and would assign a port twice.
TASK_PORTS = [range(first, first + 500) for first in range(20000, 32000, 500)]

_reservations = {}  # name of a reservation to the socket that holds it until this program ends


def _reserve_name(name):
    """Reserves a name for this program among all test programs. Returns false if it is taken."""
    if name in _reservations:
        return False
    holder = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    try:
        holder.bind(f'\0nomad-e2e-{name}')
    except OSError:
        holder.close()
        return False
    _reservations[name] = holder
    return True


def _reserve_port(port):
    """Reserves a port of 127.0.0.1. Returns false if another program uses it."""
    if not _reserve_name(f'port-{port}'):
        return False
    try:
        for kind in socket.SOCK_STREAM, socket.SOCK_DGRAM:
            with socket.socket(socket.AF_INET, kind) as s:
                s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
                s.bind(('127.0.0.1', port))
    except OSError:
        _reservations.pop(f'port-{port}').close()
        return False
    return True


def free_ports(count):
    """Returns ports that no other test program gets while this one runs.

    An agent that is killed and restarted must find its ports free. Therefore they are neither ports that the kernel
    gives to outgoing connections, nor TASK_PORTS."""
    low, high = map(int, pathlib.Path('/proc/sys/net/ipv4/ip_local_port_range').read_text().split())
    candidates = range(10000, 20000)
    ports = [p for p in candidates if not low <= p <= high] or list(candidates)
    random.shuffle(ports)
    found = list(itertools.islice(filter(_reserve_port, ports), count))
    if len(found) < count:
        raise Failure(f'fewer than {count} ports are free from {candidates.start} to {candidates.stop - 1}')
    return found


def free_port_pair():
    """Returns a port for a program that also listens on the next port. Both are reserved."""
    while True:
        port, = free_ports(1)
        if port + 1 < TASK_PORTS[0].start and _reserve_port(port + 1):
            return port


@contextlib.contextmanager
def installation_folder(name):
    """Yields the folder build/peers/NAME, in which a test installs a program that the machine lacks. Other tests that need the same
    program wait meanwhile."""
    folder = ROOT / 'build' / 'peers' / name
    folder.parent.mkdir(parents=True, exist_ok=True)
    with open(folder.with_name(f'{name}.lock'), 'w') as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield folder


@functools.cache
def task_ports():
    """Returns the range of ports for tasks of this program's agents."""
    found = next((ports for ports in TASK_PORTS if _reserve_name(f'task-ports-{ports.start}')), None)
    if not found:
        raise Failure(f'{len(TASK_PORTS)} other test programs run at the same time: no ports are left for tasks')
    return found


def process_is_alive(pid):
    """Returns whether a process runs. A zombie does not."""
    try:
        return pathlib.Path(f'/proc/{pid}/stat').read_text().rsplit(')', 1)[1].split()[0] not in 'ZX'
    except (FileNotFoundError, ProcessLookupError):
        return False


def process_find_children(pid, program):
    """Returns the child processes of pid whose program has this name."""
    found = []
    for p in pathlib.Path('/proc').glob('[0-9]*'):
        with contextlib.suppress(OSError, IndexError):
            if int((p / 'stat').read_text().rsplit(')', 1)[1].split()[1]) == pid and \
                    (p / 'cmdline').read_bytes().split(b'\0')[0].endswith(program.encode()):
                found.append(int(p.name))
    return found


class Failure(Exception):
    """An expected state or result is missing."""


class Unavailable(Exception):
    """A test needs a program that Debian does not package, and this machine lacks. The test neither passes nor fails."""


def fail_unless(condition, message):
    """Raises a Failure with this message if the condition is false."""
    if not condition:
        raise Failure(message)


def wait_until(done, what, timeout=60, poll=0.05, stop=lambda: None):
    """Calls done() until it returns a true value, and returns this value. It fails after the timeout, or when stop() returns a reason.
    `what` is the expected state. Failed requests, and objects without the expected parts, count as false."""
    end, error = time.monotonic() + timeout, None
    while time.monotonic() < end:
        if reason := stop():
            raise Failure(f'{reason} while the test waited for: {what}')
        try:
            if value := done():
                return value
        except (Failure, OSError, LookupError, TypeError, ValueError, StopIteration) as e:
            error = e
        time.sleep(poll)
    raise Failure(f'not seen in {timeout} s: {what} (last error: {error!r})')


def check_that(condition, message):
    """Fails with the message unless the condition is true."""
    if not condition:
        raise Failure(message)


def check_equal(seen, expected):
    if seen != expected:
        raise Failure(f'expected {expected!r}, got {seen!r}')


def check_contains(text, *parts):
    for part in parts:
        if part not in text:
            raise Failure(f'{part!r} is missing in {text!r}')


def firewall_remove_chains(bridge, tool='iptables'):
    """Removes the firewall chains of a bridge, and the rules that jump to them."""
    chains, table = [], None
    # The tables of ONLY_NFT are removed with the network namespace of the test.
    for line in [] if ONLY_NFT else subprocess.run([f'{tool}-save'], check=True, capture_output=True, text=True).stdout.splitlines():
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


class Agent:
    """An agent with its own ports and folder. It runs from start() or spawn() until stop(), kill() or close()."""

    all = []  # agents that are not closed yet; run_tests() ends those of a failed test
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
        self.ip, self.port_share = ip, port_share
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
        Agent.all.append(self)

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

    def spawn(self):
        """Starts the agent without waiting for it."""
        argv = [self.bin, 'agent', '-config', str(self.config)] + self.args
        if self.dev:
            argv.insert(2, '-dev')
        user = os.environ.get('NOMAD_E2E_USER')  # tests/e2e/security/unprivileged
        if user:
            for p in self.dir, *self.dir.iterdir():
                shutil.chown(p, user, user)
            argv = ['setpriv', '--reuid', user, '--regid', user, '--init-groups', *argv]
        argv = self.prefix + argv
        with open(self.log, 'ab') as log:
            self.proc = subprocess.Popen(argv, stdout=log, stderr=log, stdin=subprocess.DEVNULL,
                                         env=self.env, start_new_session=True)
        return self

    def start(self, node=True):
        """Starts the agent, and waits until it has a leader. With `node` there must be a ready node, and if the agent is a
        client, it must have registered since this start: the servers remember a node as ready."""
        self.spawn()
        self.until(lambda: self.get('/v1/status/leader') and
                   (not node or any(n['Status'] == 'ready' for n in self.get('/v1/nodes')) and self.is_registered()),
                   'a leader and a ready node')
        return self

    def is_registered(self):
        """Returns whether the servers have answered the client of this agent. True if it has no client."""
        client = self.get('/v1/agent/self')['stats'].get('client')
        return not client or client['last_heartbeat'] != '0s'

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

    def call(self, method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        req = urllib.request.Request(self.addr + path, data=data, method=method,
                                     headers={'X-Nomad-Token': self.token} if self.token else {})
        try:
            with urllib.request.urlopen(req, timeout=self.timeout) as res:
                try:
                    text = res.read()
                except http.client.HTTPException as e:
                    raise Failure(f'{method} {path}: the answer is incomplete: {e}') from None
                self.index = int(res.headers.get('X-Nomad-Index') or 0)
        except urllib.error.HTTPError as e:
            raise Failure(f'{method} {path}: {e.code} {e.read().decode(errors="replace")}') from None
        with contextlib.suppress(ValueError):
            return json.loads(text)
        return text.decode(errors='replace')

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

    def tail(self, n=40):
        return '\n'.join(self.log.read_text(errors='replace').splitlines()[-n:]) if self.log.exists() else ''

    def cli(self, *args, code=0, stdin=None, **env):
        env = dict(os.environ, NOMAD_ADDR=self.addr, NOMAD_CLI_NO_COLOR='1', NOMAD_CLI_SHOW_HINTS='0') | env
        res = subprocess.run([self.bin, *args], env=env, input=stdin, capture_output=True, text=True,
                             timeout=180, cwd=self.dir)
        if code is not None and res.returncode != code:
            raise Failure(f'nomad {" ".join(args)}: exit {res.returncode}, wanted {code}\n'
                          f'{res.stdout}\n{res.stderr}\n{self.tail()}')
        return res.stdout + res.stderr

    def job_file(self, text):
        path = self.dir / f'job-{time.monotonic_ns()}.nomad.hcl'
        path.write_text(text)
        return str(path)

    def allocs(self, job, status=None):
        return [a for a in self.get(f'/v1/job/{job}/allocations') if status in (None, a['ClientStatus'])]

    def close(self):
        """Stops all jobs and the agent, then removes everything that is left of them."""
        try:
            if self.proc and self.proc.poll() is None:
                for job in self.get('/v1/jobs'):
                    self.call('DELETE', f'/v1/job/{job["ID"]}?purge=true')
                self.until(lambda: not any(a['ClientStatus'] in ('running', 'pending')
                                           for a in self.get('/v1/allocations')), 'the end of all tasks')
                self.stop()
        finally:
            self.abandon()

    def abandon(self):
        """Kills the agent and the executors and plugins that it has left, and removes its folder. A task ends with its executor."""
        if self.proc and self.proc.poll() is None:
            self.kill()
        for p in pathlib.Path('/proc').glob('[0-9]*'):
            with contextlib.suppress(OSError):
                program, _, rest = (p / 'cmdline').read_bytes().partition(b'\0')
                own = f'{self.dir}/'.encode()
                if program.startswith(own) or program.endswith(b'nomad-executor') and rest.startswith(own):
                    os.kill(int(p.name), signal.SIGKILL)
                elif (cwd := os.readlink(p / 'cwd')).startswith(f'{self.dir}/') and '/alloc/' in cwd:
                    os.kill(int(p.name), signal.SIGKILL)  # the children of a task do not end with its executor
        self.unmount()
        self.remove_networks()
        shutil.rmtree(self.dir, ignore_errors=True)
        if self in Agent.all:
            Agent.all.remove(self)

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
            if f'{at}/'.startswith(f'{self.dir}/'):
                subprocess.run(['umount', '-l', at], check=False)

    def share_mounts(self):
        """Lets a container engine that starts after this call see the mounts of this agent, such as secrets/ of tasks."""
        subprocess.run(['mount', '--bind', self.dir, self.dir], check=True)
        subprocess.run(['mount', '--make-shared', self.dir], check=True)


@atexit.register
def _end_agents():
    """Ends the agents of a test program that was stopped by a signal."""
    for agent in list(Agent.all):
        with contextlib.suppress(Exception):
            agent.abandon()


signal.signal(signal.SIGTERM, lambda *_: sys.exit('stopped by a signal'))


def use_own_network():
    """Restarts this program in a new network namespace, if it is not in one yet. It has only the loopback interface, all ports
    are free, and other tests do not change its interfaces. With ONLY_NFT, its processes cannot run iptables. Needs root."""
    if os.environ.get('NOMAD_E2E_NETWORK') != 'own':
        os.environ['NOMAD_E2E_NETWORK'] = 'own'
        hide = ['--mount', 'sh', '-c', 'mount --bind /dev/null /usr/sbin/iptables-restore && exec "$@"', 'sh'] if ONLY_NFT else []
        os.execvp('unshare', ['unshare', '--net', *hide, sys.executable, *sys.argv])
    subprocess.run(['ip', 'link', 'set', 'lo', 'up'], check=True)


def run_tests(*tests):
    """Runs test functions, or those that the command line names, and prints a line for each. Ends this program."""
    build = sys.argv[1] if len(sys.argv) > 1 else ROOT / 'build' / 'dev'
    only = sys.argv[2:]
    passed = failed = unchecked = 0
    for test in tests:
        if only and test.__name__ not in only:
            continue
        began = time.monotonic()
        try:
            test(build)
            passed += 1
            print(f'ok      {test.__name__} ({time.monotonic() - began:.1f} s)', flush=True)
        except Unavailable as e:
            unchecked += 1
            print(f'NOT CHECKED  {test.__name__}: {e}', flush=True)
        except Exception as e:  # noqa: BLE001 - a test may fail in any way
            failed += 1
            print(f'FAILED  {test.__name__}: {e}', flush=True)
        finally:
            for agent in list(Agent.all):
                agent.abandon()
    print(f'{passed} passed, {failed} failed' + f', {unchecked} not checked' * bool(unchecked))
    sys.exit(1 if failed or not passed + unchecked else 0)
