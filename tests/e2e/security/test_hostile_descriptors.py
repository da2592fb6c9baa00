# SPDX-License-Identifier: Apache-2.0
"""A task cannot block the process at the other end of its sockets and standard streams."""
import ctypes
import errno
import json
import os
import pathlib
import platform
import signal
import socket
import struct
import subprocess

import pytest
from lib import Agent, check_equal
from lib.hostile import agent_create, job_submit, shell
from test_hostile_checks import checks_get
from test_hostile_paths import IMAGE, engine_start, task_text

SO_PASSRIGHTS = 83

PRELUDE = '''
import contextlib, fcntl, os, signal, socket, struct, termios, time

def lock_output():
    idle = socket.socketpair()
    fcntl.fcntl(1, fcntl.F_SETPIPE_SZ, 1 << 20)
    while fcntl.ioctl(1, termios.FIONREAD, bytes(4)) == bytes(4):  # until the reader has more to read
        os.write(1, b' ' * 500000)
    open('/local/locking', 'w')
    os.splice(idle[0].fileno(), 1, 1)

def attack(connection):
    sent = lingering_socket()
    open('/local/ready', 'w')
    while not os.path.exists('/local/stopped'):
        time.sleep(0.01)
    socket.send_fds(connection, [b'H'], [sent.fileno()])
    sent.close()
    open('/local/sent', 'w')

def lingering_socket(peers=[]):
    peers.append(socket.create_server(('127.0.0.1', 0)))
    sent = socket.create_connection(peers[-1].getsockname())
    with contextlib.suppress(BlockingIOError):
        while True:
            sent.send(bytes(65536), socket.MSG_DONTWAIT)
    sent.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack('ii', 1, 3600))
    return sent
'''


def python(script):
    return f'command = "/usr/bin/python3"\n args = ["-uc", {json.dumps(PRELUDE + script)}]'


def check_run(agent, script):
    """Returns the output of a check that must pass."""
    check = f'check {{\n type = "command"\n{python(script)}\n interval = "1h"\n timeout = "1m"\n}}'
    job_submit(agent, 'checked', python('signal.pause()'), kind='service', task=f'service {{\n provider = "nomad"\n{check}\n}}')
    return agent.until(lambda: [check['Output'] for check in checks_get(agent, 'checked') if check['Status'] == 'success'], 'the check')[0]


def local_folder(agent, job):
    return agent.data / 'alloc' / agent.until(lambda: agent.allocs(job), 'the allocation')[0]['ID'] / 't/local'


def job_stop(agent, job):
    agent.cli('job', 'stop', '-detach', job)
    agent.wait_for_alloc(job, 'complete')


def output_wait(agent):
    """Returns the output of each task `t` that has printed `the end`."""
    return agent.until(lambda: [text for path in agent.data.glob('alloc/*/alloc/logs/t.stdout.0') if 'the end' in (text := path.read_text())],
                       'the output')


def test_output_of_check_does_not_block_the_agent():
    agent = Agent().start()
    check_run(agent, 'os.fork() or lock_output()\nwhile not os.path.exists("/local/locking"): time.sleep(0.01)')
    agent.stop()
    job_stop(agent.start(), 'checked')


def test_output_of_task_does_not_block_its_supervisor():
    agent = Agent().start()
    job_submit(agent, 'locker', python('lock_output()'), kind='service', task='kill_timeout = "1s"')
    agent.until((local_folder(agent, 'locker') / 'locking').exists, 'the lock')
    check_equal(agent.cli('alloc', 'exec', '-t=false', agent.wait_for_alloc('locker')['ID'], 'echo', 'alive', stdin='').strip(), 'alive')
    job_stop(agent, 'locker')


def test_leased_program_does_not_block_the_supervisor():
    agent = Agent().start()
    script = '''
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
fcntl.fcntl(os.open('/local/new', os.O_CREAT, 0o755), fcntl.F_SETLEASE, fcntl.F_WRLCK)
os.rename('/local/new', '/local/program')
signal.sigwait([signal.SIGIO])
print('a check waits')
signal.pause()
'''
    check = 'check {\n type = "command"\n command = "/local/program"\n interval = "1s"\n timeout = "1m"\n}'
    job_submit(agent, 'holder', python(script), kind='service', task=f'kill_timeout = "1s"\n service {{\n provider = "nomad"\n{check}\n}}')
    alloc = agent.wait_for_alloc('holder')['ID']
    agent.wait_for_log(alloc, 'a check waits')
    assert ' -> LEASE' in agent.cli('alloc', 'exec', '-t=false', alloc, 'cat', '/proc/locks', stdin='')
    job_stop(agent, 'holder')


@pytest.mark.parametrize('as_root', [False, True])
def test_streams_can_be_opened_and_lose_nothing(as_root):
    agent = agent_create(as_root).start()
    numbers = ''.join(f'{number}\n' for number in range(1, 300001))
    job_submit(agent, 'writer', shell('until test -e /local/go; do sleep 0.1; done; seq 300000 >/dev/stdout; seq 300000 >/dev/stderr'))
    alloc = agent.wait_for_alloc('writer')['ID']
    assert agent.cli('alloc', 'exec', '-t=false', alloc, 'sh', '-c', 'cat /dev/stdin >/dev/stdout', stdin=numbers).strip() == numbers.strip()
    (local_folder(agent, 'writer') / 'go').touch()
    agent.wait_for_alloc('writer', 'complete')
    for name in 'stdout', 'stderr':
        assert (agent.data / 'alloc' / alloc / f'alloc/logs/t.{name}.0').read_text() == numbers


def passrights_remove():
    """Lets SO_PASSRIGHTS fail in this process and its children, as it does before Linux 6.16."""
    load, jump_if_equal, result = 0x20, 0x15, 0x06
    setsockopt = {'x86_64': 54, 'aarch64': 208}[platform.machine()]
    rules = [(load, 0, 0, 0), (jump_if_equal, 0, 5, setsockopt), (load, 0, 0, 24), (jump_if_equal, 0, 3, socket.SOL_SOCKET),
             (load, 0, 0, 32), (jump_if_equal, 0, 1, SO_PASSRIGHTS), (result, 0, 0, 0x50000 | errno.ENOPROTOOPT), (result, 0, 0, 0x7fff0000)]
    code = ctypes.create_string_buffer(b''.join(struct.pack('HBBI', *rule) for rule in rules))
    pr_set_seccomp, mode_filter = 22, 2
    check_equal(ctypes.CDLL(None).prctl(pr_set_seccomp, mode_filter, struct.pack('HP', len(rules), ctypes.addressof(code))), 0)


def attack_run(agent, job):
    """Stops the agent during attack(), so that the agent gets the last reference to the socket."""
    local = local_folder(agent, job)
    agent.until((local / 'ready').exists, 'the connection')
    agent.proc.send_signal(signal.SIGSTOP)
    (local / 'stopped').touch()
    agent.until((local / 'sent').exists, 'the descriptor')
    agent.proc.send_signal(signal.SIGCONT)


def test_sent_descriptors_do_not_block_the_agent():
    passrights_remove()
    agent = Agent().start()
    script = '''
def connect():
    api = socket.socket(socket.AF_UNIX)
    api.connect('/secrets/api.sock')
    return api

api = connect()
attack(api)
other = connect()
other.sendall(b'GET /v1/jobs HTTP/1.1\\r\\nHost: agent\\r\\n\\r\\n')
print(other.recv(8))
signal.pause()
'''
    job_submit(agent, 'sender', python(script), kind='service')
    attack_run(agent, 'sender')
    agent.wait_for_log(agent.wait_for_alloc('sender')['ID'], 'HTTP/1.1')
    job_stop(agent, 'sender')


RECEIVER = r"""
#define _GNU_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>
int main(int count, char **arguments) {
    struct sockaddr_un address = { AF_UNIX, "/alloc/data/socket" };
    char byte, control[64];
    struct msghdr message = { .msg_iov = &(struct iovec){ &byte, 1 }, .msg_iovlen = 1, .msg_control = control, .msg_controllen = 64 };
    int listener = socket(AF_UNIX, SOCK_DGRAM, 0), folder;
    umask(0);
    if (bind(listener, (void *)&address, sizeof address) || recvmsg(listener, &message, 0) < 0) return 1;
    memcpy(&folder, CMSG_DATA(CMSG_FIRSTHDR(&message)), sizeof folder);
    if (fchdir(folder)) return 1;
    signal(SIGIO, SIG_IGN);
    if (fcntl(open("etc/leased", O_RDONLY), F_SETLEASE, F_WRLCK)) return 1;
    return execv(arguments[1], arguments + 1);
}"""
SENDER = """
import os, socket, time
os.system('cp /usr/local/bin/receive /alloc/data/copy && mv /alloc/data/copy /alloc/data/receive')
sender = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
while sender.connect_ex('/alloc/data/socket'): time.sleep(0.1)
socket.send_fds(sender, [b'x'], [os.open('/', os.O_RDONLY)])
time.sleep(600)
"""


@pytest.mark.engines('current')
@pytest.mark.parametrize('as_root', [False, True], ids=['packaged', 'root'])
@pytest.mark.parametrize('layout', ['plain', 'own file', 'inner mount'])
def test_container_gains_nothing_from_the_root_of_a_task(as_root, layout):
    """Except with the plain layout, the executor mounts the entries of /etc one by one."""
    subprocess.run(['gcc', '-static', '-xc', '-', '-o', '/usr/local/bin/receive'], input=RECEIVER.encode(), check=True)
    os.mkdir('/etc/inner')
    if layout == 'inner mount':
        subprocess.run(['mount', '-t', 'tmpfs', '-o', 'mode=755', 'none', '/etc/inner'], check=True)
    marks = ['etc/closed/mark', 'etc/mark', 'etc/inner/mark', 'usr/local/mark']
    os.mkdir('/etc/closed', 0o700)
    for path in marks:
        pathlib.Path('/', path).write_text('secret-mark')
        os.chmod(f'/{path}', 0o644 if 'closed' in path else 0o600)
    pathlib.Path('/etc/inner/open').write_text('public-mark')
    pathlib.Path('/etc/leased').write_text('text')
    mode = os.stat('/proc/self/net/dev').st_mode
    engine_start('docker')
    agent = agent_create(as_root).start()
    agent.put('/v1/namespace/team', {'Name': 'team'})
    probe = f'id -u; cat etc/inner/open {" ".join(marks)}; busybox chmod 400 proc/1/net/dev; echo the end; sleep 600'
    template = 'template {\n data = "a"\n destination = "etc/own"\n}\n' * (layout == 'own file')
    sender = f'task "s" {{\n driver = "exec"\n config {{\n command = "/usr/bin/python3"\n args = ["-c", {json.dumps(SENDER)}]\n}}\n{template}}}\n'
    receiver = task_text('t', 'docker', 'until test -e /alloc/data/receive; do sleep 0.1; done; /alloc/data/receive /bin/sh -c "$PROBE"; sleep 600',
                         IMAGE, f'env {{\n PROBE = "{probe}"\n}}')
    agent.cli('job', 'run', '-detach', '-', stdin=f'job "pair" {{\n namespace = "team"\n group "g" {{\n{sender}{receiver}}}\n}}\n')
    assert output_wait(agent) == ['0\npublic-markthe end\n']
    assert os.stat('/proc/self/net/dev').st_mode == mode
    os.close(os.open('/etc/leased', os.O_RDONLY | os.O_NONBLOCK))  # This fails if the lease is on the node's own file.


@pytest.mark.parametrize('as_root', [False, True], ids=['packaged', 'root'])
def test_partly_closed_folders_stop_no_task(as_root):
    """The executor hides a file in the first folder, and the others have a mount that covers a file."""
    for path in '/etc/containers/networks', '/usr/local/outer/inner', '/usr/local/shared/inner':
        os.makedirs(path, exist_ok=True)
        pathlib.Path(path, 'file').write_text('covered' if 'inner' in path else 'visible')
    pathlib.Path('/etc/containers/networks/netavark.lock').write_text('hidden')
    for name in 'outer', 'shared':
        subprocess.run(f'cd /usr/local/{name} && mount -t tmpfs -o mode=755 none inner && printf {name} > inner/file', shell=True, check=True)
    for path in '/etc/containers', '/etc/containers/networks', '/usr/local/outer':
        os.chmod(path, 0o711)
    os.chown('/usr/local/shared', 0, 65534)
    os.chmod('/usr/local/shared', 0o750)
    agent = agent_create(as_root).start()
    script = 'cd /etc/containers/networks; cat file netavark.lock /usr/local/outer/inner/file /usr/local/shared/inner/file; echo the end; sleep 600'
    agent.cli('job', 'run', '-detach', '-', stdin=f'job "j" {{\n{task_text("t", "exec", script)}}}\n')
    assert output_wait(agent) == ['sharedthe end\n']


def test_names_of_mounted_folders_forge_no_mount_point():
    """Jobs choose these names. A forged mount below /usr/share would make the executor mount each of its entries."""
    for name in 'a\v/usr/share/x', 'b\r/usr/share/x', 'c\f/usr/share/x':
        os.makedirs(f'/srv/{name}')
        os.makedirs(f'/srv/to-{name[0]}')
        subprocess.run(['mount', '--bind', f'/srv/{name}', f'/srv/to-{name[0]}'], check=True)
    os.makedirs('/etc/a b/inner')
    pathlib.Path('/etc/a b/inner/file').write_text('covered')
    subprocess.run(['mount', '-t', 'tmpfs', '-o', 'mode=755', 'none', '/etc/a b/inner'], check=True)
    pathlib.Path('/etc/a b/inner/file').write_text('mounted ')
    agent = agent_create(False).start()
    script = "cat '/etc/a b/inner/file'; grep -c ' /usr/share/' /proc/mounts; echo the end; sleep 600"
    agent.cli('job', 'run', '-detach', '-', stdin=f'job "j" {{\n{task_text("t", "exec", script)}}}\n')
    assert output_wait(agent) == ['mounted 0\nthe end\n']


@pytest.mark.parametrize('as_root', [False, True], ids=['packaged', 'root'])
def test_restart_shows_the_present_links_beside_a_mount(as_root):
    subprocess.run('mkdir -p /usr/local/app/inner && cd /usr/local/app && mount -t tmpfs none inner && echo one > one && ln -s one tool',
                   shell=True, check=True)
    agent = agent_create(as_root).start()
    agent.cli('job', 'run', '-detach', '-', stdin=f'job "j" {{\n{task_text("t", "exec", "cat /usr/local/app/tool; sleep 600")}}}\n')
    alloc = agent.wait_for_alloc('j')['ID']
    agent.wait_for_log(alloc, 'one')
    subprocess.run('cd /usr/local/app && rm one tool && echo two > two && ln -s two tool', shell=True, check=True)
    agent.cli('alloc', 'restart', alloc)
    agent.wait_for_log(alloc, 'two')
