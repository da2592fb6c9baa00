# SPDX-License-Identifier: Apache-2.0
"""Runs a function in new namespaces for the network, mounts, processes and the host name.

The function sees a machine of its own: only the loopback interface, no other processes, and an empty /tmp. With root, /run is empty, too,
and changes of /etc, /opt, /srv, /usr and /var stay in the sandbox. When the function returns, the kernel ends all its processes, and removes its mounts
and networks. Control groups are the only shared resource.

    caller ── keeper (creates the namespaces) ── init (process 1) ── the function
"""
import contextlib
import ctypes
import fcntl
import os
import pathlib
import pickle
import resource
import select
import shutil
import signal
import socket
import struct
import tempfile
import time
import traceback

# From <sched.h>, <sys/mount.h>, <sys/prctl.h> and netdevice(7).
CLONE_NEWNS, CLONE_NEWUTS, CLONE_NEWUSER, CLONE_NEWPID, CLONE_NEWNET = 0x20000, 0x4000000, 0x10000000, 0x20000000, 0x40000000
MS_NOSUID, MS_NODEV, MS_REMOUNT, MS_BIND, MS_REC, MS_PRIVATE, MS_SHARED = 0x2, 0x4, 0x20, 0x1000, 0x4000, 0x40000, 0x100000
PR_SET_PDEATHSIG = 1
SIOCSIFFLAGS, IFF_UP = 0x8914, 1

SYSTEM_FOLDERS = 'etc', 'opt', 'srv', 'usr', 'var'
# Control groups that contain those of tasks.
GROUP_PARENTS = 'nomad', 'nomad.slice', 'nomad_no_metadata', 'nomad_no_metadata.slice', 'docker', 'libpod_parent', 'k8s.io'
_libc = ctypes.CDLL(None, use_errno=True)
_outer_network = None  # inside a sandbox: a descriptor of the machine's network namespace


class Unsupported(Exception):
    """The kernel does not let this user create namespaces."""


def _libc_call(name, *args):
    if getattr(_libc, name)(*args):
        error = ctypes.get_errno()
        raise OSError(error, f'{name}{args}: {os.strerror(error)}')


def mount(source, target, kind='', flags=0, options=''):
    _libc_call('mount', os.fsencode(source), os.fsencode(target), kind.encode(), ctypes.c_ulong(flags), options.encode())


@contextlib.contextmanager
def machine_network():
    """Lets the calling thread and its new child processes use the network of the machine, to install a program."""
    if _outer_network is None:
        yield
        return
    with open('/proc/thread-self/ns/net') as own:
        _libc_call('setns', _outer_network, CLONE_NEWNET)
        try:
            yield
        finally:
            _libc_call('setns', own.fileno(), CLONE_NEWNET)


def _namespaces_create():
    user, group = os.geteuid(), os.getegid()
    try:
        _libc_call('unshare', CLONE_NEWNS | CLONE_NEWUTS | CLONE_NEWPID | CLONE_NEWNET | (CLONE_NEWUSER if user else 0))
        if user:  # The user keeps its ID, so the programs that it starts have no privileges.
            for name, text in ('setgroups', 'deny'), ('uid_map', f'{user} {user} 1'), ('gid_map', f'{group} {group} 1'):
                pathlib.Path('/proc/self', name).write_text(text)
        mount('none', '/', flags=MS_REC | MS_PRIVATE)
    except OSError as error:
        raise Unsupported(f'this user cannot create namespaces ({error}): enable user namespaces, or run the test as root') from None


def _system_cover(changes, layer):
    """Covers the system folders with overlays that show `layer`, and store all changes in the folder `changes`."""
    # In a container, or with systemd-resolved, these files are mounts or links that the overlay would not show.
    names = {path: path.read_bytes() for path in map(pathlib.Path, ('/etc/resolv.conf', '/etc/hosts')) if path.exists()}
    for name in SYSTEM_FOLDERS:
        upper, work = changes / name, changes / f'{name}.work'
        upper.mkdir()
        work.mkdir()
        lower = f'{layer / name}:/{name}' if layer else f'/{name}'
        mount('overlay', f'/{name}', 'overlay', options=f'lowerdir={lower},upperdir={upper},workdir={work}')
    mount('run', '/run', 'tmpfs', options='mode=755')
    os.mkdir('/run/lock')
    for path, content in names.items():
        path.unlink(missing_ok=True)
        path.write_bytes(content)


def _interfaces_show(folder):
    """Lets /sys show the network interfaces of the sandbox instead of those of the machine."""
    folder.mkdir()
    mount('sysfs', folder, 'sysfs')
    for part in 'class/net', 'devices/virtual/net':
        mount(folder / part, f'/sys/{part}', flags=MS_BIND)


def _machine_prepare(scratch, layer, changes, visible):
    """Sets up the mounts and the network of a new sandbox. Process 1 calls this function."""
    os.umask(0o022)
    files = min(resource.getrlimit(resource.RLIMIT_NOFILE)[1], 65536)  # LimitNOFILE of the package's unit
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    mount('proc', '/proc', 'proc')
    kept = {path: os.open(path, os.O_PATH) for path in visible if path.parts[1] in (*SYSTEM_FOLDERS, 'run', 'tmp') and path.exists()}
    if os.geteuid() == 0:
        if not changes:  # In memory, because the kernel syncs the whole file system of an overlay when it unmounts the overlay.
            changes = scratch / 'changes'
            changes.mkdir()
            mount('changes', changes, 'tmpfs')
        _system_cover(changes, layer)
        _interfaces_show(scratch / 'sys')
    (scratch / 'tmp').mkdir()
    (scratch / 'tmp').chmod(0o1777)
    mount(scratch / 'tmp', '/tmp', flags=MS_BIND)
    os.environ.pop('TMPDIR', None)
    tempfile.tempdir = '/tmp'
    for path, descriptor in kept.items():
        path.mkdir(parents=True, exist_ok=True)
        mount(f'/proc/self/fd/{descriptor}', path, flags=MS_BIND | MS_REC)
    mount('none', '/', flags=MS_REC | MS_SHARED)  # as systemd does; the mounts are no longer connected to those of the machine
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack('16sH22x', b'lo', IFF_UP))


def _control_groups_list():
    """Returns the folders of the control groups of the tasks that still run."""
    folders = set()
    for path in pathlib.Path('/proc').glob('[0-9]*/cgroup'):
        with contextlib.suppress(OSError):
            for _, controllers, group in (line.split(':', 2) for line in path.read_text().splitlines()):
                if group.startswith(tuple(f'/{name}/' for name in GROUP_PARENTS)):
                    folders.add(f'/sys/fs/cgroup/{controllers}{group}')
    return folders


def control_groups_find():
    """Returns the folders of the control groups of all tasks and containers of the machine, also of empty ones."""
    parents = [parent for name in GROUP_PARENTS for pattern in (name, f'*/{name}') for parent in pathlib.Path('/sys/fs/cgroup').glob(pattern)]
    return {pathlib.Path(folder, name) for parent in parents for folder, names, _ in os.walk(parent) for name in names}


def _processes_end():
    """Kills all other processes of the sandbox, and removes the control groups of tasks."""
    groups = _control_groups_list()
    with contextlib.suppress(ProcessLookupError, ChildProcessError):
        os.kill(-1, signal.SIGKILL)
        while True:
            os.wait()
    for folder in sorted(groups, reverse=True):
        with contextlib.suppress(OSError):
            os.rmdir(folder)


def _process_start(body, pipe):
    """Calls body() in a child process that ends with its parent. If body() fails, the process writes the exception to the pipe."""
    pid = os.fork()
    if pid:
        return pid
    try:
        _libc_call('prctl', PR_SET_PDEATHSIG, signal.SIGKILL)
        body()
    except Unsupported as error:
        _result_write(pipe, error)
    except BaseException:  # noqa: BLE001 - the child must never return into the code of its parent
        _result_write(pipe, RuntimeError(traceback.format_exc()))
    finally:
        os._exit(0)


def _result_write(pipe, result):
    with open(pipe, 'wb', closefd=False) as out:
        pickle.dump(result, out)


def _result_read(pipe, timeout_s):
    """Returns what the sandbox has written when all its processes have ended."""
    data, deadline = b'', time.monotonic() + timeout_s
    while select.select([pipe], [], [], max(0, deadline - time.monotonic()))[0]:
        if not (more := os.read(pipe, 1 << 20)):
            return pickle.loads(data) if data else RuntimeError('the process in the sandbox has ended without a result')
        data += more
    return RuntimeError(f'the sandbox was killed after {timeout_s} s')


def _folder_remove(folder):
    if os.geteuid():  # A user cannot remove files from a folder that is not writable.
        for parent, names, _ in os.walk(folder):
            for path in (pathlib.Path(parent, name) for name in names):
                if not path.is_symlink():
                    path.chmod(0o700)
    shutil.rmtree(folder, ignore_errors=True)


def sandbox_call(function, timeout_s, *, layer=None, changes=None, visible=()):
    """Calls function() in a sandbox, and returns its result. Raises Unsupported, or a RuntimeError if the function fails.

    The changes of the system folders are kept in the empty folder `changes`, if it is set. A later call shows them if it gets this folder
    as `layer`. The folders in `visible` stay visible and writable, even if they are below /tmp or a system folder."""
    scratch = pathlib.Path(tempfile.mkdtemp(prefix='nomad-test-'))
    reader, writer = os.pipe()

    def run_init():
        _machine_prepare(scratch, layer, changes, visible)
        child = _process_start(lambda: _result_write(writer, function()), writer)
        while os.wait()[0] != child:
            pass
        _processes_end()

    def run_keeper():
        global _outer_network
        if os.geteuid() == 0:
            _outer_network = os.open('/proc/self/ns/net', os.O_RDONLY)
        _namespaces_create()
        os.waitpid(_process_start(run_init, writer), 0)

    keeper = _process_start(run_keeper, writer)
    os.close(writer)
    try:
        result = _result_read(reader, timeout_s)
    finally:
        os.close(reader)
        os.kill(keeper, signal.SIGKILL)
        os.waitpid(keeper, 0)
        _folder_remove(scratch)
    if isinstance(result, Exception):
        raise result
    return result
