# SPDX-License-Identifier: Apache-2.0
"""A task cannot use up the processes of its node."""
import pathlib
import subprocess

import pytest

from lib import check_equal, fail_unless
from lib.consul import Consul
from lib.engine import Engine
from lib.hostile import agent_create, job_submit, shell
from lib.podman import Podman

IMAGE = 'localhost/probe:1'
# The inner shell exits when it cannot create a process.
FORKS = """sh -c 'for i in $(busybox seq 100); do busybox sleep 600 & echo forked; done'; echo the end; exec busybox sleep 600"""


def task_find_limits(alloc):
    groups = f'pids/nomad/{alloc}.t', f'nomad.slice/share.slice/{alloc}.t.scope'
    return [file for group in groups if (file := pathlib.Path('/sys/fs/cgroup', group, 'pids.max')).exists()]


def test_forks_stop_at_the_limit():
    Engine().start().create_image(IMAGE)
    Podman().start().create_image(IMAGE)
    agent = agent_create(False, 'client {\n task_pids_limit = 40\n}').start()
    container = f'image = "{IMAGE}"\n network_mode = "none"\n'
    jobs = {'exec': '', 'docker': container, 'docker-more': container + 'pids_limit = -1\n', 'podman-more': container + 'pids_limit = 1000\n'}
    for name, config in jobs.items():
        job_submit(agent, name, config + shell(FORKS), driver=name.split('-')[0])
    for name in jobs:
        alloc = agent.wait_for_alloc(name)['ID']
        count = agent.wait_for_log(alloc, 'the end').count('forked')
        fail_unless(20 < count < 40, f'the task {name} has created {count} processes')
        if name.endswith('-more'):
            agent.until(lambda: 'client.task_pids_limit' in agent.cli('alloc', 'status', alloc), 'the event that names the setting')


def test_script_check_fails_at_the_limit():
    consul = Consul().start()
    agent = agent_create(False, f'client {{\n task_pids_limit = 40\n}}\nconsul {{\n address = "{consul.addr}"\n}}').start()
    service = 'service {\n name = "web"\n check {\n name = "c"\n type = "script"\n command = "/bin/true"\n interval = "1s"\n timeout = "30s"\n}\n}'
    job_submit(agent, 'j', shell('exec sleep 600'), kind='service', task=service, group='update { max_parallel = 0 }')
    alloc = agent.wait_for_alloc('j')['ID']

    def check_wait(status):
        agent.until(lambda: [entry[1] for entry in consul.service_health('web')] == [{'c': status}], status, timeout=30)

    check_wait('passing')
    limit, = task_find_limits(alloc)
    limit.write_text('1')
    check_wait('critical')


@pytest.mark.parametrize('kernel_limit, large_limit', [(32768, 8192), (1 << 22, 1 << 18)])
def test_default_limit(kernel_limit, large_limit):
    agent = agent_create(False, 'client {\n memory_total_mb = 1000000\n}')
    value = agent.dir / 'kernel_limit'
    value.write_text(f'{kernel_limit}\n')
    for name in 'pid_max', 'threads-max':
        subprocess.run(['mount', '--bind', value, f'/proc/sys/kernel/{name}'], check=True)
    agent.start()
    for name, memory, limit in ('small', 128, 4096), ('large', 500000, large_limit):
        job_submit(agent, name, shell('exec sleep 600'), memory=memory)
        alloc = agent.wait_for_alloc(name)['ID']
        check_equal([int(file.read_text()) for file in task_find_limits(alloc)], [limit])
