# SPDX-License-Identifier: Apache-2.0
"""A container misuses what it shares with others in the kernel: user IDs and the bridge."""
import pwd
import subprocess

import pytest

from lib import check_contains
from lib.installed import USER
from test_hostile_paths import IMAGE, agent_create, engine_start, failure_read, job_submit, task_text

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


@pytest.mark.alone  # The agents of all tests have the same user ID.
def test_descriptors_in_transit_do_not_block_the_launcher():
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
    agent.until(lambda: 'descriptors in transit' in agent.log.read_text(errors='replace'), 'the failed start of a plugin')
    job_submit(agent, 'victim', task_text('t', 'docker', 'exit 7', IMAGE))
    check_contains(failure_read(agent, 'victim'), 'Exit Code: 7')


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
