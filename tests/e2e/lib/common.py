# SPDX-License-Identifier: Apache-2.0
"""Folders, ports, peer programs, checks, and functions that wait for a state."""
import contextlib
import fcntl
import functools
import itertools
import os
import pathlib
import re
import random
import shutil
import socket
import subprocess
import sys
import time
import unittest

from lib.sandbox import machine_network

ROOT = pathlib.Path(__file__).resolve().parents[3]
BUILD = pathlib.Path(os.environ.get('NOMAD_E2E_BUILD', ROOT / 'build/dev'))  # the build folder, with the plugins and programs for tests
# The folder with the Debian packages, or None if the tests use the programs of the build folder.
PACKAGE = pathlib.Path(os.environ['NOMAD_E2E_PACKAGE']) if 'NOMAD_E2E_PACKAGE' in os.environ else None
PROGRAM = '/usr/bin/nomad' if PACKAGE else str(BUILD / 'bin/nomad')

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
    gives to outgoing connections, nor TASK_PORTS, nor the fixed ports of Kubernetes and of tests. Browsers refuse 10080."""
    low, high = map(int, pathlib.Path('/proc/sys/net/ipv4/ip_local_port_range').read_text().split())
    candidates = range(10300, 14000)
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
    program wait meanwhile. Inside the block, the test has the network of the machine."""
    folder = ROOT / 'build' / 'peers' / name
    folder.parent.mkdir(parents=True, exist_ok=True)
    with open(folder.with_name(f'{name}.lock'), 'w') as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with machine_network():
            yield folder


def conda_install(*packages):
    """Installs packages of conda-forge once, such as 'vault=2.0', and returns the folder with their programs."""
    with installation_folder(packages[0].replace('=', '-')) as folder:
        complete = folder / 'installed'
        if not complete.exists() or complete.read_text().split() != list(packages):
            if not shutil.which('micromamba'):
                raise Unavailable(f'{packages[0]} is missing: install micromamba, which gets it from conda-forge')
            shutil.rmtree(folder, ignore_errors=True)
            with installation_folder('micromamba'):  # It rewrites its cached index in place, while another process can read it.
                subprocess.run(['micromamba', 'create', '-q', '-y', '-p', folder, '-c', 'conda-forge', *packages], check=True)
            complete.write_text(' '.join(packages))
        return folder / 'bin'


def pip_install(*packages):
    """Installs packages of PyPI once, such as 'python-nomad==2.1.0', and returns the path of a Python that has them."""
    with installation_folder(packages[0].replace('==', '-')) as folder:
        complete, python = folder / 'installed', folder / 'bin/python'
        if not complete.exists() or complete.read_text().split() != list(packages):
            subprocess.run([sys.executable, '-m', 'venv', '--clear', folder], check=True)
            subprocess.run([python, '-m', 'pip', 'install', '-q', '--disable-pip-version-check', *packages], check=True)
            complete.write_text(' '.join(packages))
        return python


def npm_install(package):
    """Installs a package of npm once, such as 'azurite@3.38.0', and returns the folder that contains node_modules."""
    with installation_folder(package.lstrip('@').replace('/', '-').replace('@', '-')) as folder:
        complete = folder / 'installed'
        if not complete.exists():
            if not shutil.which('npm'):
                raise Unavailable(f'{package} is missing: install npm, which gets it')
            folder.mkdir(exist_ok=True)
            subprocess.run(['npm', 'install', '--silent', '--prefix', folder, package], check=True)
            complete.touch()
        return folder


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


def libraries_list(*programs):
    """Returns the shared libraries of programs, from the folder that the loader also searches in an image without its cache."""
    env = os.environ | {'LD_LIBRARY_PATH': f'/lib/{os.uname().machine}-linux-gnu'}
    output = subprocess.run(['ldd', *programs], env=env, capture_output=True, text=True).stdout
    return set(re.findall(r'(/\S+) \(0x', output))


def files_read(*folders):
    """Yields the path and the content of each file below these folders. An agent can remove files meanwhile."""
    for parent, _, names in itertools.chain(*map(os.walk, folders)):
        for path in (pathlib.Path(parent, name) for name in names):
            with contextlib.suppress(FileNotFoundError):
                if path.is_file():
                    yield path, path.read_bytes()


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


class Unavailable(unittest.SkipTest):
    """A test needs something that this machine lacks. The test is skipped, with this reason."""


def fail_unless(condition, message):
    """Raises a Failure with this message if the condition is false."""
    if not condition:
        raise Failure(message)


def wait_until(done, what, timeout=60, poll=0.05, stop=lambda: None):
    """Calls done() until it returns a true value, and returns this value. It fails after the timeout, or when stop() returns a reason.
    `what` is the expected state. Failed requests, and objects without the expected parts, count as false."""
    began, error = time.monotonic(), None
    while (waited := time.monotonic() - began) < timeout:
        if reason := stop():
            raise Failure(f'{reason} while the test waited for: {what}')
        try:
            if value := done():
                return value
        except (Failure, OSError, LookupError, TypeError, ValueError, StopIteration) as e:
            error = e
        time.sleep(max(poll, min(waited / 10, 0.5)))  # A long wait leaves the processors to other tests.
    raise Failure(f'not seen in {timeout} s: {what} (last error: {error!r})')


def check_equal(seen, expected):
    if seen != expected:
        raise Failure(f'expected {expected!r}, got {seen!r}')


def check_contains(text, *parts):
    for part in parts:
        if part not in text:
            raise Failure(f'{part!r} is missing in {text!r}')
