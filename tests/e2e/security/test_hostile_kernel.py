# SPDX-License-Identifier: Apache-2.0
"""A container misuses what it shares with others in the kernel: user IDs and the bridge."""
import json
import os
import pathlib
import pwd
import re
import shutil
import socket
import struct
import subprocess

import pytest

from launcher_client import LAUNCHER
from lib import check_contains, check_equal, launcher_allow
from lib.installed import UNIT, USER
from test_hostile_paths import IMAGE, agent_create, engine_start, failure_read, job_submit, task_text

pytestmark = pytest.mark.engines('current')
# Sends 500 descriptors that no process receives.
HOARDER = b'''#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>
int main(void) {
    struct { struct cmsghdr head; int fds[250]; } rights = { { sizeof rights, SOL_SOCKET, SCM_RIGHTS } };
    struct msghdr message = { .msg_iov = &(struct iovec){ "x", 1 }, .msg_iovlen = 1, .msg_control = &rights, .msg_controllen = sizeof rights };
    int pair[2];
    socketpair(AF_UNIX, SOCK_STREAM, 0, pair);
    for (int i = 0; i < 2; i++)
        sendmsg(pair[0], &message, MSG_DONTWAIT);
    dprintf(1, "end\\n");
    pause();
}'''

# With an argument, this program holds a secret and listens on an abstract socket. Without one, it attacks the peer of that socket.
NEIGHBOR = b'''#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/keyctl.h>
#include <sched.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <unistd.h>
enum { PEER_PIDFD = 77, SECRET = 9, LOG_SIZE = 10 };
int main(int argc, char **argv) {
    struct sockaddr_un address = { AF_UNIX, "\\0neighbor" };
    int stream = socket(AF_UNIX, SOCK_STREAM, 0), peer = -1;
    if (argc > 1) {
        if (dup2(open("/secrets", O_RDONLY), SECRET) < 0 || bind(stream, &address, sizeof address) || listen(stream, 8))
            return 1;
    } else {
        if (connect(stream, &address, sizeof address))
            return 1;
        getsockopt(stream, SOL_SOCKET, PEER_PIDFD, &peer, &(socklen_t){ sizeof peer });
        if (openat(syscall(SYS_pidfd_getfd, peer, SECRET, 0), "mark", O_RDONLY) >= 0)
            dprintf(1, "secret ");
        if (syscall(SYS_keyctl, KEYCTL_GET_KEYRING_ID, KEY_SPEC_USER_KEYRING, 0) >= 0)
            dprintf(1, "keyring ");
        if (socket(AF_VSOCK, SOCK_STREAM, 0) >= 0 || syscall(SYS_socket, 1L << 32 | AF_VSOCK, SOCK_STREAM, 0) >= 0)
            dprintf(1, "vsock ");
        if (socket(AF_INET, SOCK_STREAM, 0) < 0 || socket(AF_NETLINK, SOCK_RAW, 0) < 0)
            dprintf(1, "socket: %m ");
        if (syscall(SYS_syslog, LOG_SIZE, NULL, 0) >= 0)
            dprintf(1, "syslog ");
        setns(-1, 0);
        dprintf(1, "setns: %m ");
    }
    dprintf(1, "end\\n");
    pause();
}'''

RING = b'''#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>
int main(void) {
    syscall(SYS_io_uring_setup, 1, NULL);
    dprintf(1, "%m end\\n");
    pause();
}'''

# Stops each new process of its task as early as possible, and prints its status.
TRACER = b'''#include <fcntl.h>
#include <stdio.h>
#include <sys/ptrace.h>
#include <sys/wait.h>
#include <unistd.h>
int main(void) {
    char path[64], status[8192];
    int last = fork();
    if (!last)
        return 0;
    dprintf(1, "ready\\n");
    for (int pid = last + 1;; pid++) {
        while (ptrace(PTRACE_SEIZE, pid, 0, 0))
            usleep(200);
        ptrace(PTRACE_INTERRUPT, pid, 0, 0);
        waitpid(pid, NULL, __WALL);
        sprintf(path, "/proc/%d/status", pid);
        dprintf(1, "%.*s\\nend %d\\n", (int)read(open(path, O_RDONLY), status, sizeof status), status, pid - last);
        ptrace(PTRACE_DETACH, pid, 0, 0);
        sprintf(path, "/local/seen%d", pid);
        creat(path, 0644);
    }
}'''


def test_same_user_opens_no_other_task():
    engine_start('podman')
    agent = agent_create(False).start()
    subprocess.run(['cc', '-static', '-xc', '-', '-o', '/tmp/neighbor'], input=NEIGHBOR, check=True)
    script = 'until test -e /local/go; do sleep 0.1; done; exec /local/neighbor'
    tasks = {'victim': task_text('t', 'exec', f'echo >/secrets/mark; {script} listen', 'cap_drop = ["all"]'),
             'exec': task_text('t', 'exec', script),
             'podman': task_text('t', 'podman', script, 'image = "localhost/busybox:1"\n network_mode = "host"', 'user = "65534:65534"')}
    outputs = []
    for name, task in tasks.items():
        job_submit(agent, name, task)
        alloc = agent.wait_for_alloc(name)['ID']
        local = agent.data / 'alloc' / alloc / 't/local'
        shutil.copy('/tmp/neighbor', local)
        (local / 'go').touch()
        outputs.append(agent.wait_for_log(alloc, 'end'))
    check_equal(outputs[1:], ['setns: Operation not permitted end\n'] * 2)
    # With kernel.dmesg_restrict, the task cannot tell who refuses syslog(2).
    rules = json.loads(next(agent.data.glob('plugin*/**/seccomp.json')).read_text())['syscalls']
    check_equal([rule['action'] for rule in rules if 'syslog' in rule['names']], ['SCMP_ACT_ERRNO'])


def test_ring_does_not_avoid_the_filter_under_root():
    agent = agent_create(True).start()
    job_submit(agent, 'ring', task_text('t', 'exec', 'until test -e /local/go; do sleep 0.1; done; exec /local/ring'))
    alloc = agent.wait_for_alloc('ring')['ID']
    local = agent.data / 'alloc' / alloc / 't/local'
    subprocess.run(['cc', '-static', '-xc', '-', '-o', local / 'ring'], input=RING, check=True)
    (local / 'go').touch()
    check_equal(agent.wait_for_log(alloc, 'end'), 'Function not implemented end\n')


@pytest.mark.alone  # The agents of all tests have the same user ID.
def test_descriptors_in_transit_do_not_harm_the_agent():
    engine_start('docker')
    agent = agent_create(False).start()
    job_submit(agent, 'hoarder', task_text('t', 'docker', 'until test -e /local/go; do sleep 0.1; done; exec /local/hoarder', IMAGE,
                                           f'user = "{pwd.getpwnam(USER).pw_uid}"'))
    alloc = agent.wait_for_alloc('hoarder')['ID']
    local = agent.data / 'alloc' / alloc / 't/local'
    subprocess.run(['cc', '-static', '-xc', '-', '-o', local / 'hoarder'], input=HOARDER, check=True)
    (local / 'go').touch()
    agent.wait_for_log(alloc, 'end')
    subprocess.run(['prlimit', f'--pid={agent.proc.pid}', '--nofile=480:'], user=USER, group=USER, check=True)
    job_submit(agent, 'download', task_text('t', 'docker', 'exit 7', IMAGE, 'artifact {\n source = "http://127.0.0.1:1/file"\n}'))
    check_contains(failure_read(agent, 'download'), 'port 1')  # The plugin has started, and tried to connect.
    job_submit(agent, 'shell', task_text('t', 'raw_exec', 'exec sleep 600'))
    check_contains(agent.cli('alloc', 'exec', '-i=false', agent.wait_for_alloc('shell')['ID'], '/bin/echo', 'answer'), 'answer')
    job_submit(agent, 'victim', task_text('t', 'docker', 'exit 7', IMAGE))
    check_contains(failure_read(agent, 'victim'), 'Exit Code: 7')


def relay_run(connection, descriptor_count=1):
    """Sends one byte through the launcher as the agent's user, and returns the exit status."""
    file = os.open('/tmp', os.O_TMPFILE | os.O_RDWR)
    os.write(file, struct.pack('19i', 0, connection.fileno(), descriptor_count, *[file] * 16) + b'x')
    return subprocess.run([LAUNCHER, '--relay', str(file)], pass_fds=[file, connection.fileno()], user=USER, group=USER).returncode


def test_relay_lends_no_privileges():
    sender, receiver = socket.socketpair()
    receiver.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
    check_equal(relay_run(sender), 0)
    received = {kind: data for _, kind, data in receiver.recvmsg(1, 256, socket.MSG_DONTWAIT)[1]}
    check_equal(struct.unpack('3i', received[socket.SCM_CREDENTIALS])[1], pwd.getpwnam(USER).pw_uid)
    check_equal(relay_run(sender, 17), 1)
    check_equal(relay_run(socket.socket(socket.AF_NETLINK, socket.SOCK_RAW), 0), 1)


def test_service_lifts_only_the_limits_of_epoll_and_processes():
    """These limits belong to the whole machine, so the test replaces their folders."""
    limit = pathlib.Path('/proc/sys/fs/epoll/max_user_watches')
    assert limit.exists()
    for folder in 'fs/epoll', 'fs/inotify', 'kernel':
        subprocess.run(['mount', '-t', 'tmpfs', 'none', f'/proc/sys/{folder}'], check=True)
    for command in re.findall(r'^ExecStartPre=-\+(.*)', UNIT.read_text(), re.M):
        subprocess.run(command, shell=True, check=True)
    assert int(limit.read_text()) > 10 ** 9
    for name in 'pid_max', 'threads-max':
        check_equal(int(pathlib.Path('/proc/sys/kernel', name).read_text()), 1 << 22)
    check_equal(os.listdir('/proc/sys/fs/inotify'), [])  # Most memory of these watches counts toward no task.


@pytest.mark.parametrize('driver', ['docker', 'podman'])
def test_container_answers_for_no_other_address(driver):
    """With proxy ARP, the node would send the packets for all other tasks of the bridge to this container."""
    engine_start(driver)
    agent = agent_create(False).start()
    for name, setting, event in (('own', '"net.ipv4.ip_forward" = "1"', 'Exit Code: 7'),
                                 ('proxy', '"net.ipv4.conf.all.proxy_arp_pvlan" = "1"', 'allow_sysctls'),
                                 ('list', '"net.ipv4.conf.eth0.forwarding" = "1,net.ipv4.conf.IFNAME.proxy_arp=1"', 'allow_privileged')):
        job_submit(agent, name, 'network {\n mode = "bridge"\n}\n',
                   task_text('t', driver, 'exit 7', f'image = "localhost/busybox:1"\n sysctl = {{ {setting} }}'))
        check_contains(failure_read(agent, name), event)


@pytest.mark.parametrize('as_root', [False, True], ids=['packaged', 'root'])
def test_tracer_meets_no_privileged_command(as_root):
    """A task with sys_ptrace attaches to each new process. Script checks start in the same way as these commands."""
    launcher_allow(capabilities='sys_ptrace')
    agent = agent_create(as_root, 'plugin "exec" {\n config {\n allow_caps = ["sys_ptrace"]\n}\n}').start()
    subprocess.run(['cc', '-static', '-xc', '-', '-o', '/usr/bin/tracer'], input=TRACER, check=True)
    slow_search = f'env {{\n PATH = "{"/x:" * 5000}/bin"\n}}'  # gives the tracer more time
    job_submit(agent, 'tracer', task_text('t', 'exec', 'exec tracer', 'cap_add = ["sys_ptrace"]', slow_search))
    alloc = agent.wait_for_alloc('tracer')['ID']
    agent.wait_for_log(alloc, 'ready')
    for _ in range(2):
        check_contains(agent.cli('alloc', 'exec', '-i=false', '-t=false', alloc, 'sh', '-c', 'until test -e /local/seen$$; do :; done; echo ran'), 'ran')
    states = re.findall(r'^(?:Uid|CapPrm|Seccomp):\t(\w+)', agent.wait_for_log(alloc, 'end 2'), re.M)
    check_equal(states, ['65534', f'{1 << 19:016x}', '2'] * 2)
    check_contains(agent.cli('alloc', 'exec', '-i=false', '-t=false', alloc, 'missing', code=1), 'not found in $PATH')
