# SPDX-License-Identifier: Apache-2.0
"""A job moves mounts, creates its own, or uses those that an engine does not protect."""
import itertools
import os
import pathlib
import subprocess

import pytest

from lib import check_contains, check_equal, launcher_allow
from lib.engine import Engine
from test_hostile_paths import IMAGE, NODE, agent_create, engine_start, failure_read, job_submit, mounts_list, program_wrap, task_text

pytestmark = pytest.mark.engines('current')
# Moves the folder a/ to a path that has 80 KB in the mount table.
BURY = f'for i in $(busybox seq 80); do mkdir n; busybox mv a "n/{" " * 250}"; busybox mv n a; done'
BURY_IN_PYTHON = 'from os import *; [(mkdir("n"), rename("a", "n/" + " " * 250), rename("n", "a")) for _ in range(80)]'
# Prints the results of both ways to mount a control group in new namespaces.
MOUNTER = b'''#define _GNU_SOURCE
#include <sched.h>
#include <stdio.h>
#include <sys/mount.h>
int main(void) {
    unshare(CLONE_NEWUSER | CLONE_NEWNS | CLONE_NEWCGROUP);
    printf("%d %d end\\n", fsopen("cgroup2", 0), mount("none", "/alloc", "cgroup2", 0, NULL));
}'''


def mount_table_width():
    return max(map(len, pathlib.Path('/proc/self/mountinfo').read_text().splitlines()))


@pytest.mark.parametrize('driver', ['docker', 'podman'])
def test_moved_source_stops_no_other_container(driver):
    engine_start(driver)
    agent = agent_create(False).start()
    job_submit(agent, 'victim', task_text('t', driver, 'test -e /local/go && echo again && exec sleep 600; '
                                          'until test -e /local/go; do sleep 0.1; done; exit 1', IMAGE), restarts=1)
    victim = agent.wait_for_alloc('victim')['ID']
    job_submit(agent, 'deep', task_text('t', driver, f'cd /local; {BURY}; echo end; until test -e go; do sleep 0.1; done; exit 1',
                                        IMAGE + 'volumes = ["local/a:/a"]'), restarts=1)
    deep = agent.wait_for_alloc('deep')['ID']
    agent.wait_for_log(deep, 'end')
    assert mount_table_width() > 65536
    (agent.data / 'alloc' / victim / 't/local/go').touch()
    agent.wait_for_log(victim, 'again')
    assert mount_table_width() < 65536
    (agent.data / 'alloc' / deep / 't/local/go').touch()
    check_contains(failure_read(agent, 'deep'), 'has become too long')
    agent.cli('job', 'stop', '-detach', 'deep')
    agent.until(lambda: agent.cli('system', 'gc') is not None and not list(agent.data.glob(f'alloc/{deep}*')), 'the removal of all folders')


@pytest.mark.parametrize('name, depth', [('a', 50), (' ' * 250, 2)], ids=['deep', 'wide'])
def test_long_paths_do_not_stay_in_the_mount_table(name, depth):
    """runc can read such lines, but thousands of them delay each start."""
    engine_start('docker')
    agent = agent_create(False).start()
    path = 'local/' + f'{name}/' * depth + 'end'
    job_submit(agent, 'moved', task_text('t', 'docker', f'mkdir -p "/{path}"; busybox mv /local/s "/{path}"; echo end; exec sleep 600',
                                         IMAGE + 'volumes = ["local/s:/s"]'))
    moved = agent.wait_for_alloc('moved')['ID']
    agent.wait_for_log(moved, 'end')
    job_submit(agent, 'named', task_text('t', 'docker', 'exit 7', IMAGE + f'volumes = ["{path}:/s"]'))
    check_contains(failure_read(agent, 'named'), 'has become too long')
    check_equal(mounts_list(agent.data / f'alloc/{moved}.mounts'), [])


@pytest.mark.parametrize('driver', ['docker', 'podman'])
def test_source_that_evades_the_search_stops_no_container(driver):
    """The source has a long path only while runc creates a container."""
    agent = agent_create(False)
    program_wrap('runc', f'''case " $* " in *" create "*) for own in {agent.data}/alloc/*/mover/local; do
        test -e $own/ready || continue
        top=$(mktemp -dp $own); mkdir $top/a; exec 9<$top/a; (cd $top; /usr/bin/python3 -Sc '{BURY_IN_PYTHON}')
        mv $own/source /proc/self/fd/9/
        "$(realpath $0).real" "$@" 9<&-; status=$?
        mv /proc/self/fd/9/source $own/; exit $status
        done;; esac''')
    engine_start(driver)
    agent.start()
    job_submit(agent, 'deep', task_text('mover', driver, 'echo > /local/ready; echo end; exec sleep 600', IMAGE + 'volumes = ["local/source:/a"]'))
    deep = agent.wait_for_alloc('deep')['ID']
    agent.wait_for_log(deep, 'end')
    job_submit(agent, 'victim', task_text('t', driver, 'echo once; exit 7', IMAGE))
    check_contains(failure_read(agent, 'victim'), 'Exit Code: 7')
    check_equal(agent.wait_for_log(agent.allocs('victim')[0]['ID'], 'once'), 'once\n')
    check_equal(mounts_list(agent.data / f'alloc/{deep}.mounts'), [])
    agent.cli('alloc', 'exec', '-i=false', '-t=false', deep, '/bin/sh', '-c', 'echo kept > /a/file')
    check_equal((agent.data / 'alloc' / deep / 'mover/local/source/file').read_text(), 'kept\n')


@pytest.mark.parametrize('returns', [False, True], ids=['keeps_moving', 'returns'])
def test_moved_secrets_are_unmounted(returns):
    """A task can rename the mount of another task, from which it receives a descriptor."""
    agent = agent_create(False).start()
    python = "/usr/bin/python3 -Sc 'import os, socket; s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM); %s'"
    send = python % 's.connect("/alloc/s"); socket.send_fds(s, [b"x"], [os.open("/", 0)])'
    if returns:
        evade = 'os.rename("a/s", "secrets"); os.mkdir("moved")'
    else:
        evade = f'{BURY_IN_PYTHON}; rename("a", "0"); mkdir("moved"); any(rename(str(i), str(i + 1)) for i in range(1 << 40))'
    move = python % f's.bind("/alloc/s"); os.fchdir(socket.recv_fds(s, 1, 1)[1][0]); os.mkdir("a"); os.rename("secrets", "a/s"); {evade}'
    job_submit(agent, 'deep', task_text('mover', 'exec', f'{move}; exec sleep 600'),
               task_text('t', 'exec', f'until test -e /alloc/s; do sleep 0.1; done; {send}; exec sleep 600'))
    folder = agent.data / 'alloc' / agent.wait_for_alloc('deep')['ID'] / 't'
    agent.until((folder / 'moved').exists, 'the move')
    assert returns or mount_table_width() > 65536
    numbers = itertools.count()

    def next_job_cleans():
        name = f'next-{next(numbers)}'
        job_submit(agent, name, task_text('t', 'exec', 'exit 1'))
        agent.wait_for_alloc(name, 'failed')
        return mounts_list(folder) == [f'{folder}/private']
    agent.until(next_job_cleans, 'the removal of only the moved mount')


def test_huge_mount_table_harms_neither_agent_nor_task():
    """The launcher cannot remove this mount, as if a task moved it back in time."""
    agent = agent_create(False).start()
    agent.put('/v1/jobs', {'Job': {'ID': 'small', 'TaskGroups': [{'Name': 'g', 'Tasks': [{
        'Name': 't', 'Driver': 'exec', 'Resources': {'MemoryMB': 32}, 'KillTimeout': 10**8,
        'Config': {'command': '/bin/sh', 'args': ['-c', 'echo >> local/starts; exec sleep 600']}}]}]}})
    alloc = agent.wait_for_alloc('small')['ID']
    starts = agent.data / 'alloc' / alloc / 't/local/starts'
    agent.until(starts.exists, 'the first start')
    subprocess.run('mkdir /tmp/deep && mount -t tmpfs none /tmp/deep && mkdir -p /tmp/deep/a/m && mount -t tmpfs none /tmp/deep/a/m',
                   shell=True, check=True)
    os.chdir('/tmp/deep')
    for _ in range(40000):
        os.mkdir(' ' * 255)
        os.chdir(' ' * 255)
    os.rename('/tmp/deep/a', 'a')
    os.chdir('/')

    def count_read_bytes():  # of the event loop
        return int(pathlib.Path(f'/proc/{agent.proc.pid}/task/{agent.proc.pid}/io').read_text().split()[1])
    before = count_read_bytes()
    assert agent.get('/v1/client/stats')['AllocDirStats']
    agent.cli('alloc', 'restart', alloc)
    agent.until(lambda: starts.read_text() == '\n\n', 'the second start')
    assert count_read_bytes() - before < 10 << 20


def test_many_mounts_do_not_delay_each_request():
    agent = agent_create(False).start()
    pathlib.Path('/tmp/many').mkdir()
    subprocess.run(['mount', '--make-private', '-t', 'tmpfs', 'none', '/tmp/many'], check=True)
    for i in range(12):  # Each step doubles the number of mounts.
        target = pathlib.Path(f'/tmp/many/{i}{" " * 60}')
        target.mkdir()
        subprocess.run(['mount', '--rbind', '/tmp/many', target], check=True)

    def count_read_bytes():
        return int(pathlib.Path(f'/proc/{agent.proc.pid}/io').read_text().split()[1])
    before = count_read_bytes()
    for _ in range(50):
        agent.get('/v1/client/stats')
    assert count_read_bytes() - before < 20 * len(pathlib.Path('/proc/self/mountinfo').read_bytes())


@pytest.mark.full
def test_namespace_keeps_its_mount_points():
    engine_start('docker')
    agent = agent_create(False).start()
    agent.put('/v1/namespace/greedy', {'Name': 'greedy'})

    def submit(namespace, count):
        config = {'image': 'localhost/busybox:1', 'network_mode': 'none', 'command': '/bin/sh', 'args': ['-c', 'exec sleep 600'],
                  'volumes': [f'local:/m/{i}' for i in range(253)]}
        tasks = [{'Name': f't{i}', 'Driver': 'docker', 'Config': config, 'Resources': {'CPU': 20, 'MemoryMB': 32},
                  'LogConfig': {'MaxFiles': 1, 'MaxFileSizeMB': 1}} for i in range(count)]
        agent.put('/v1/jobs', {'Job': {'ID': 'j', 'Namespace': namespace, 'TaskGroups': [{'Name': 'g', 'Tasks': tasks}]}})

        def list_states():
            allocs = agent.get(f'/v1/job/j/allocations?namespace={namespace}')
            return [task['State'] for alloc in allocs for task in (alloc['TaskStates'] or {}).values()]
        agent.until(lambda: list_states() == ['running'] * count, f'the tasks of {namespace}', 240)
    submit('greedy', 32)
    submit('default', 1)


@pytest.mark.parametrize('driver', ['docker', 'podman'])
def test_mounts_below_read_only_volume(driver):
    engine_start(driver)
    agent = agent_create(False, f'client {{\n host_volume "v" {{\n path = "{NODE}"\n read_only = true\n}}\n}}').start()
    disk = NODE / 'a disk'
    disk.mkdir()
    subprocess.run(['mount', '-t', 'tmpfs', 'none', disk], check=True)
    parts = ('volume "v" {\n type = "host"\n source = "v"\n read_only = true\n}\n',
             task_text('t', driver, 'echo > "/v/a disk/file"; exit 7', IMAGE, 'volume_mount {\n volume = "v"\n destination = "/v"\n}'))
    job_submit(agent, 'writable', *parts)
    events = failure_read(agent, 'writable')
    check_equal(os.listdir(disk), [])
    assert 'volumes { enabled }' in events or 'Exit Code: 7' in events, events  # Docker 25 protects the mount.
    subprocess.run(['mount', '-o', 'remount,ro', disk], check=True)
    job_submit(agent, 'protected', *parts)
    check_contains(failure_read(agent, 'protected'), 'Exit Code: 7')


@pytest.mark.parametrize('is_allowed', [False, True], ids=['refused', 'allowed'])
def test_later_mounts_below_read_only_volume(is_allowed):
    """The client decides this for all drivers."""
    volume = pathlib.Path('/run/volume')
    (volume / 'later').mkdir(parents=True)
    launcher_allow(folders=volume, propagation='host-to-task')
    agent = agent_create(False, f'client {{\n options = {{ "propagation.namespaces" = "{"default" if is_allowed else "other"}" }}\n'
                                f'host_volume "v" {{\n path = "{volume}"\n}}\n}}').start()
    job_submit(agent, 'later', 'volume "v" {\n type = "host"\n source = "v"\n read_only = true\n}\n',
               task_text('t', 'exec', 'until touch /v/later/file; do sleep 0.1; done; exit 7',
                         settings='volume_mount {\n volume = "v"\n destination = "/v"\n propagation_mode = "host-to-task"\n}'))
    agent.until(lambda: agent.allocs('later', 'running') or agent.allocs('later', 'failed'), 'the result of the start')
    subprocess.run(['mount', '-t', 'tmpfs', 'none', volume / 'later'], check=True)
    events = failure_read(agent, 'later')
    check_equal((volume / 'later/file').exists(), is_allowed)
    check_contains(events, 'Exit Code: 7' if is_allowed else 'propagation.namespaces')


def test_read_only_volume_gets_no_label():
    """An engine changes the labels on the node. A job that can write the volume keeps this option."""
    engine_start('docker')
    agent = agent_create(False, f'client {{\n host_volume "v" {{\n path = "{NODE}"\n}}\n}}').start()
    mount = 'volume_mount {\n volume = "v"\n destination = "/v"\n read_only = true\n selinux_label = "Z"\n}'
    for read_only, event in ('true', 'remove selinux_label'), ('false', 'Exit Code: 7'):
        job_submit(agent, read_only, f'volume "v" {{\n type = "host"\n source = "v"\n read_only = {read_only}\n}}\n',
                   task_text('t', 'docker', 'exit 7', IMAGE, mount))
        check_contains(failure_read(agent, read_only), event)


def test_docker_adds_no_propagation():
    """Docker's default for its own folders would show the roots of later containers."""
    engine = Engine()
    engine.start().create_image('localhost/busybox:1')
    agent = agent_create(False, f'client {{\n host_volume "v" {{\n path = "{engine.dir}/data/tmp"\n}}\n}}').start()
    job_submit(agent, 'roots', 'volume "v" {\n type = "host"\n source = "v"\n read_only = true\n}\n',
               task_text('t', 'docker', 'exit 7', IMAGE, 'volume_mount {\n volume = "v"\n destination = "/v"\n}'))
    check_contains(failure_read(agent, 'roots'), "overlaps the engine's own folder")


def test_podman_container_mounts_no_control_group():
    """With such a mount, root in a container removes its own limits, unless the kernel protects them."""
    engine_start('podman')
    agent = agent_create(False).start()
    job_submit(agent, 'mount', task_text('t', 'podman', 'until test -e /local/go; do sleep 0.1; done; /local/mounter; exec sleep 600', IMAGE))
    alloc = agent.wait_for_alloc('mount')['ID']
    local = agent.data / 'alloc' / alloc / 't/local'
    subprocess.run(['cc', '-static', '-xc', '-', '-o', local / 'mounter'], input=MOUNTER, check=True)
    (local / 'go').touch()
    options = subprocess.check_output(['findmnt', '-no', 'OPTIONS', '/sys/fs/cgroup'], text=True)
    assert agent.wait_for_log(alloc, 'end') == '-1 -1 end\n' or 'nsdelegate' in options


def test_podman_refuses_a_mount_at_etc():
    engine_start('podman')
    agent = agent_create(False).start()
    job_submit(agent, 'etc', task_text('t', 'podman', 'exit 1', IMAGE + 'volumes = ["../alloc/data:/etc"]', 'user = "root"'))
    check_contains(failure_read(agent, 'etc'), 'a mount at /etc')


def test_podman_copies_nothing_into_a_tmpfs():
    """The runtime must not read folders that tasks write. Podman has other rules for the options of /dev."""
    engine_start('podman')
    agent = agent_create(False).start()
    prepare = task_text('prepare', 'exec', 'touch /alloc/data/file', settings='lifecycle {\n hook = "prestart"\n}')
    script = 'test -e /alloc/data/file && exit 8; echo > /alloc/data/own && exit 7'
    job_submit(agent, 'copy', prepare, task_text('t', 'podman', script, IMAGE + 'tmpfs = ["/alloc/data", "/dev/"]'))
    check_contains(failure_read(agent, 'copy'), 'Exit Code: 7')


def test_podman_creates_the_user_namespace():
    for name in 'subuid', 'subgid':
        pathlib.Path('/etc', name).write_text('containers:500000:100000\n')
    engine_start('podman')
    agent = agent_create(False).start()
    for name, mode in ('auto', 'auto'), ('options', 'auto:size=100000'):
        job_submit(agent, name, task_text('t', 'podman', 'echo > /local/file; exit 7', IMAGE + f'userns = "{mode}"'))
    check_contains(failure_read(agent, 'auto'), 'Exit Code: 7')
    check_equal((agent.data / 'alloc' / agent.allocs('auto')[0]['ID'] / 't/local/file').stat().st_uid, 500000)
    check_contains(failure_read(agent, 'options'), 'not supported')


def test_storage_plugin_needs_a_privileged_namespace():
    """A controller runs in each namespace, but without the node's /dev."""
    engine_start('docker')
    agent = agent_create(False, 'plugin "docker" {\n config {\n privileged_namespaces = ["other", "storage"]\n allow_unconfined = true\n}\n}').start()
    agent.cli('namespace', 'apply', 'storage')
    for namespace, kind, result in (('default', 'node', 'privileged_namespaces'), ('default', 'monolith', 'privileged_namespaces'),
                                    ('default', 'controller', 'Exit Code: 7'), ('storage', 'node', 'Exit Code: 8')):
        name = f'{namespace}-{kind}'
        task = task_text('t', 'docker', f'test $(busybox stat -c %d /dev) = {os.stat("/dev").st_dev} && exit 8; exit 7', IMAGE,
                         f'csi_plugin {{\n id = "{name}"\n type = "{kind}"\n mount_dir = "/csi"\n}}')
        agent.cli('job', 'run', '-detach', f'-namespace={namespace}', agent.job_file(
            f'job "{name}" {{\n group "g" {{\n restart {{\n attempts = 0\n mode = "fail"\n}}\n{task}}}\n}}'))
        path = f'/v1/job/{name}/allocations?namespace={namespace}'
        failed = agent.until(lambda: [alloc for alloc in agent.get(path) if alloc['ClientStatus'] == 'failed'], f'the end of {name}')
        check_contains(str(failed[0]['TaskStates']), result)


def test_empty_list_of_privileged_namespaces():
    """Only a missing list grants the right to the namespace default."""
    engine_start('docker')
    agent = agent_create(False, 'plugin "docker" {\n config {\n privileged_namespaces = []\n}\n}').start()
    task = task_text('t', 'docker', 'exit 7', IMAGE, 'csi_plugin {\n id = "a"\n type = "node"\n mount_dir = "/csi"\n}')
    agent.cli('job', 'run', '-detach', agent.job_file(
        f'job "a" {{\n group "g" {{\n restart {{\n attempts = 0\n mode = "fail"\n}}\n{task}}}\n}}'))
    failed = agent.until(lambda: [alloc for alloc in agent.get('/v1/job/a/allocations') if alloc['ClientStatus'] == 'failed'], 'the end')
    check_contains(str(failed[0]['TaskStates']), 'privileged_namespaces')


def test_namespace_with_host_volume_is_not_deleted():
    """Otherwise its poststop tasks could mount the volume after another team has got the name."""
    agent = agent_create(False).start()
    agent.cli('namespace', 'apply', 'team')
    agent.cli('volume', 'create', agent.job_file('type = "host"\n name = "data"\n namespace = "team"\n plugin_id = "mkdir"\n'))
    check_contains(agent.cli('namespace', 'delete', 'team', code=1), 'has host volumes')
    (volume,) = agent.get('/v1/volumes?type=host&namespace=team')
    agent.cli('volume', 'delete', '-type=host', '-namespace=team', volume['ID'])
    agent.cli('namespace', 'delete', 'team')
