# SPDX-License-Identifier: Apache-2.0
"""Drivers start the launcher as a connector, to reach sockets of root and of tasks (host/launcher/connector). An attacker who controls
the agent gets no other connection from it."""
import os
import pathlib
import pwd
import shutil
import socket
import struct
import subprocess
import time

from launcher_client import LAUNCHER
from lib import Unavailable, check_contains
from lib.installed import USER

CONTAINER = 'decade'  # not that of the driver's unit test, which sees the processes of this test
SHIM = '/var/lib/nomad/containerd-shim'


def connector_start(connection, *args):
    return subprocess.Popen(['setpriv', f'--reuid={USER}', f'--regid={USER}', '--init-groups',
                             '/bin/bash', '-c', f'exec "$0" "$@" 3<&{connection.fileno()}', LAUNCHER, *args],
                            pass_fds=[connection.fileno()], stderr=subprocess.PIPE, text=True)


def listener_create(path, owner):
    """Returns a listening socket to which only its owner and root can connect."""
    path.parent.mkdir(exist_ok=True)
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(path))
    shutil.chown(path, owner)
    path.chmod(0o600)
    listener.listen()
    listener.setblocking(False)
    return listener


def listener_get_caller(listener):
    """Returns the user who has connected to a listener, or None."""
    try:
        connection, _ = listener.accept()
    except BlockingIOError:
        return None
    _, uid, _ = struct.unpack('3i', connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    return pwd.getpwuid(uid).pw_name


def shim_request(folder, prefix=(), container=CONTAINER, shell=SHIM):
    """Starts a process that calls itself a shim, behind the command `prefix`. Returns the descriptors that a new connector sends for it."""
    script = f'exec -a containerd-shim {shell} -p -c "echo; read end" -id {CONTAINER}'
    with subprocess.Popen([*prefix, '/bin/bash', '-p', '-c', script], cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as shim:
        assert shim.stdout.readline()
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        connector = connector_start(theirs, '--connect-shims')
        theirs.close()
        ours.send(f'{time.monotonic_ns()} shim {container}'.encode())
        answer, descriptors, _, _ = socket.recv_fds(ours, 64, 1)
        ours.close()
        assert answer and connector.wait(60) == 0
        return descriptors


def test_only_the_group_docker_reaches_shims():
    """The connector also ignores tasks that call themselves a shim, because they could name any socket or invent exit codes."""
    if not shutil.which('dockerd'):
        raise Unavailable('dockerd is missing: contrib/check --system installs it')
    folder = pathlib.Path('/run', CONTAINER)
    listener = listener_create(folder / 'socket', 'root')
    (folder / 'address').write_text(f'unix://{folder}/socket')
    shutil.copy('/bin/sh', SHIM)
    assert not shim_request(folder, shell='/bin/sh')  # Only the executable file identifies a supervisor.
    assert shim_request(folder) and listener_get_caller(listener) == 'root'

    for prefix in (['setpriv', '--reuid=nobody'], ['setpriv', '--bounding-set=-sys_admin', '--inh-caps=-all'],
                   ['unshare', '--map-root-user'], ['setpriv', '--ruid=nobody']):
        assert not shim_request(folder, prefix), prefix
    shell = pathlib.Path(shutil.copy('/bin/sh', f'{SHIM}-set-user-id'))
    shell.chmod(0o4700)
    assert not shim_request(folder, shell=shell)
    assert not shim_request(folder, container=f'{CONTAINER}/.')
    subprocess.run(['gpasswd', '--delete', USER, 'docker'], check=True)
    assert not shim_request(folder)
    assert not listener_get_caller(listener)


def test_only_sockets_of_tasks_are_connected():
    def connect(path):
        with socket.socket(socket.AF_UNIX) as connection:
            return connector_start(connection, '--connect-task', path).communicate()[1]

    data, outside = pathlib.Path('/var/lib/nomad/task'), pathlib.Path('/run/service/socket')
    listeners = [listener_create(data / 'nobody', 'nobody'), listener_create(data / 'root', 'root'), listener_create(outside, 'nobody')]
    assert connect(data / 'nobody') == '' and listener_get_caller(listeners[0]) == 'nobody'

    (data / 'link').symlink_to(outside)
    (data / 'folder').symlink_to(outside.parent)
    os.link(data / 'nobody', data / 'second')
    for path, reason in ((data / 'root', "not allowed by 'users'"), (outside, "not allowed by 'data_dirs'"),
                         (f'{data}/../../../..{outside}', "not allowed by 'data_dirs'"), (data / 'link', 'cannot open'),
                         (data / 'folder/socket', 'cannot open'), (data / 'second', 'one hard link')):
        check_contains(connect(path), reason)
    assert not any(map(listener_get_caller, listeners))
