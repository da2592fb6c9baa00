# SPDX-License-Identifier: Apache-2.0
"""A task cannot use up the processes of its node."""
import pathlib
import subprocess

import pytest

from lib import check_equal, fail_unless
from lib.engine import Engine
from lib.hostile import agent_create, job_submit, shell
from lib.podman import Podman

IMAGE = 'localhost/probe:1'
# The inner shell exits when it cannot create a process.
FORKS = """sh -c 'for i in $(busybox seq 100); do busybox sleep 600 & echo forked; done'; echo the end; exec busybox sleep 600"""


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
        groups = f'pids/nomad/{alloc}.t', f'nomad.slice/share.slice/{alloc}.t.scope'
        files = [pathlib.Path('/sys/fs/cgroup', group, 'pids.max') for group in groups]
        check_equal([int(file.read_text()) for file in files if file.exists()], [limit])
