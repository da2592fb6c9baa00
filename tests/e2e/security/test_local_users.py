# SPDX-License-Identifier: Apache-2.0
"""Other users of a node cannot reach the secrets of a task, although the table of mounts shows their paths."""
import pathlib
import subprocess

import pytest

from lib import check_contains, check_equal, launcher_allow
from lib.installed import machine_restart
from lib.podman import Podman
from test_hostile_paths import IMAGE, agent_create, engine_start, failure_read, job_submit, mounts_list, task_text

SECRET = 'template {\n data = "word"\n destination = "secrets/password"\n}\n'
USE = 'cat $NOMAD_SECRETS_DIR/password && echo > $NOMAD_SECRETS_DIR/new && echo " used"; exec sleep 600'


def victim_start(agent, *tasks):
    """Starts a task for each driver, user and config, and returns all paths of their secrets."""
    job_submit(agent, 'victim', *(task_text(f't{i}', driver, USE, config, f'{SECRET} user = "{user}"') for i, (driver, user, config) in enumerate(tasks)))
    alloc = agent.wait_for_alloc('victim')['ID']
    for i in range(len(tasks)):
        agent.until(lambda: 'word used' in agent.cli('alloc', 'logs', alloc, f't{i}'), f'the output of t{i}')
    paths = [path for path in mounts_list(agent.data / 'alloc') if pathlib.Path(path, 'password').exists()]
    assert len(paths) >= len(tasks)
    return paths


def readable_list(paths, user):
    return [path for path in paths if subprocess.run(['cat', f'{path}/password'], user=user, group=4242, extra_groups=[]).returncode == 0]


@pytest.mark.parametrize('as_root', [False, True], ids=['packaged', 'root'])
def test_only_users_of_own_tasks_enter(as_root):
    launcher_allow(users='daemon bin sys', programs='/bin/sh')
    agent = agent_create(as_root).start()
    paths = victim_start(agent, ('exec', '', ''), *(('raw_exec', user, '') for user in ('', 'daemon', 'bin')))
    check_equal(readable_list(paths, 4242) + readable_list(paths, 'nobody'), [])
    check_equal(readable_list(paths, 'daemon') + readable_list(paths, 'bin'), paths * 2)
    job_submit(agent, 'thief', task_text('t', 'raw_exec', f'echo > {paths[0]}/planted || exit 7', settings='user = "sys"'))
    check_contains(failure_read(agent, 'thief'), 'Exit Code: 7')


@pytest.mark.parametrize('driver', ['docker', 'podman'])
def test_mount_points_of_containers_are_closed(driver):
    engine_start(driver)
    check_equal(readable_list(victim_start(agent_create(False).start(), (driver, '1234', IMAGE)), 4242), [])


def test_operator_opens_the_folders():
    paths = victim_start(agent_create(False, 'client {\n options = { "alloc_dir.open" = "true" }\n}').start(), ('exec', '', ''))
    check_equal(readable_list(paths, 4242), paths)


def test_lost_folder_is_closed_again():
    """A restart of the machine empties an alloc_dir in memory or on a temporary disk."""
    podman = Podman().start()
    podman.create_image('localhost/busybox:1')
    agent = agent_create(False).start()
    secrets = pathlib.Path(victim_start(agent, ('podman', '', IMAGE))[0])
    agent.kill_processes()
    podman.cut_power()
    secrets.parents[1].rename(agent.data / 'alloc/lost')
    machine_restart(agent)
    agent.until((secrets / 'password').exists, 'the new secret')
    check_equal(readable_list([secrets], 4242), [])
