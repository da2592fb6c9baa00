# SPDX-License-Identifier: Apache-2.0
"""A job fills the disk that also holds the log of the server and the state of the client."""
import os
import pathlib
import shutil
import subprocess
import tempfile

import pytest

from lib import Agent, check_contains, check_equal
from lib.hostile import agent_create, job_events, job_submit, shell
from lib.installed import STATE_DIR

SMALL_SEGMENTS = 'server {\n raft_logstore {\n wal {\n segment_size_mb = 2\n}\n}\n}\n'
DISK_SIZE = 'client {\n disk_total_mb = 1000\n disk_free_mb = 1000\n}'


def small_disk_mount(data):
    subprocess.run(f'cp -a {data} /tmp/data && mount -t tmpfs -o size=100m small {data} && cp -aT /tmp/data {data}', shell=True, check=True)


def test_job_that_fills_the_disk_can_be_stopped():
    agent = agent_create(False, SMALL_SEGMENTS + DISK_SIZE)
    data = agent.data
    small_disk_mount(data)
    agent.start()
    job_submit(agent, 'filler', shell('while :; do cat /dev/zero >> /local/file 2> /dev/null; sleep 0.05; done'), memory=256)
    agent.wait_for_alloc('filler')
    agent.until(lambda: shutil.disk_usage(data).free == 0, 'a full disk')
    while 'its last reserved space' not in agent.log.read_text():
        agent.put('/v1/var/large', {'Items': {'x': 'y' * 60000}})
    agent.kill()
    agent.start()
    agent.cli('job', 'stop', '-purge', '-detach', 'filler')
    agent.until(lambda: agent.put('/v1/system/gc', {}) or shutil.disk_usage(data).free > 50 << 20, 'free space')
    job_submit(agent, 'next', shell('true'))
    agent.wait_for_alloc('next', 'complete')


@pytest.mark.parametrize('as_root', [False, True], ids=['package', 'root'])
@pytest.mark.full_cases('root')
def test_enforced_disk_keeps_writes_on_a_full_node(as_root):
    """The node has space for one such disk. An update needs the space of its predecessor."""
    agent = agent_create(as_root, DISK_SIZE)
    small = agent.data / 'alloc' if as_root else STATE_DIR
    small.mkdir(exist_ok=True)
    subprocess.run(['mount', '-t', 'tmpfs', '-o', 'size=100m,mode=711', 'small', small], check=True)
    agent.start()
    blocks = {'group': 'ephemeral_disk {\n size = 60\n enforce = true\n sticky = true\n}', 'task': 'logs {\n max_files = 1\n}'}
    job_submit(agent, 'db', shell('exec sleep 600'), kind='service', **blocks)
    first = agent.wait_for_alloc('db')['ID']
    job_submit(agent, 'second', shell('true'), **blocks)
    agent.wait_for_alloc('second', 'complete')
    check_contains(job_events(agent, 'second'), 'can lose writes', 'MB more, but the node can reserve only')

    def disk_fill():
        subprocess.run(f'cat /dev/zero >> {small}/fill', shell=True, stderr=subprocess.DEVNULL)

    # Databases preallocate their files, and then write single blocks.
    file = agent.data / 'alloc' / first / 'alloc/data/file'
    disk_fill()
    subprocess.run(f'fallocate -l 24K {file} && echo x | dd of={file} bs=4K seek=2 conv=notrunc,fsync status=none', shell=True, check=True)
    disk_fill()
    subprocess.run(f'dd if=/dev/urandom of={file} bs=1M count=10 conv=notrunc,fsync status=none', shell=True, check=True)
    content = file.read_bytes()
    (small / 'fill').unlink()

    job_submit(agent, 'db', shell('exec sleep 601'), kind='service', **blocks)
    second = agent.until(lambda: [alloc['ID'] for alloc in agent.allocs('db') if alloc['ID'] != first and alloc['ClientStatus'] == 'running'],
                         'the update')[0]
    assert (agent.data / 'alloc' / second / 'alloc/data/file').read_bytes() == content
    assert 'Disk Not Reserved' not in str(agent.get(f'/v1/allocation/{second}')['TaskStates'])
    agent.cli('job', 'stop', '-detach', 'db')
    agent.until(lambda: shutil.disk_usage(small).free > 50 << 20, 'the release of the space')


@pytest.mark.parametrize('target, free_mb', [('second', 10), ('second', 70), ('first', 10)], ids=['download', 'fits', 'copy'])
def test_data_for_an_enforced_disk_is_stored_or_stays(target, free_mb):
    """The new disk accepts all writes, although its node can lack the space for them."""
    server = Agent(jobs=False).start(node=False)
    clients = {name: Agent(name=name, join=server, config=DISK_SIZE).start() for name in {'first', target}}
    subprocess.run(f'mkdir -p {STATE_DIR} && mount -t tmpfs -o size=200m,mode=711 small {STATE_DIR}', shell=True, check=True)

    def alloc_start(client, enforce, version):
        job_submit(server, 'db', shell(f'exec sleep 60{version}'), kind='service', task='logs {\n max_files = 1\n}',
                   group=f'ephemeral_disk {{\n size = 60\n migrate = true\n enforce = {enforce}\n}}\n'
                         f'constraint {{\n attribute = "${{node.unique.name}}"\n value = "{client.name}"\n}}')
        alloc = server.until(lambda: [alloc for alloc in server.allocs('db') if alloc['JobVersion'] == version
                                      and alloc['ClientStatus'] != 'pending'], 'the allocation')[0]
        return client.data / 'alloc' / alloc['ID'] / 'alloc/data/file', str(alloc['TaskStates'])

    old, _ = alloc_start(clients['first'], 'false', 0)
    content = os.urandom(30 << 20)
    old.write_bytes(content)
    subprocess.run(['fallocate', '-l', f'{200 - free_mb}M', STATE_DIR / 'fill'], check=True)
    new, events = alloc_start(clients[target], 'true', 1)
    if free_mb << 20 > len(content):
        subprocess.run(f'sync {new} && dd if={new} iflag=nocache count=0 status=none', shell=True, check=True)
        assert new.read_bytes() == content
        assert 'Disk Not Migrated' not in events
    else:
        check_contains(events, 'Disk Not Migrated' if target == 'second' else 'cannot copy')
        assert target == 'first' or not new.exists()
        clients['first'].get('/v1/client/gc')
        assert old.read_bytes() == content


def test_new_work_waits_for_a_full_disk():
    server = Agent(jobs=False).start(node=False)
    client = Agent(name='client', join=server, config=DISK_SIZE + '\nclient { gc_interval = "200ms" }')
    small_disk_mount(client.data)
    client.start()
    job_submit(server, 'old', shell('exec sleep 600'))
    old = server.wait_for_alloc('old')
    subprocess.run(f'cat /dev/zero >> {client.data}/fill', shell=True, stderr=subprocess.DEVNULL)
    server.until(lambda: 'nomad.storage.full' in server.get(f'/v1/node/{old["NodeID"]}')['Attributes'], 'the report')
    server.until(lambda: 'The disk is full' in server.cli('node', 'status', old['NodeID']), 'the event')
    job_submit(server, 'next', shell('true'))
    server.until(lambda: 'the disk of the node is full' in server.cli('job', 'status', 'next'), 'the reason')

    job = server.get('/v1/job/next')
    for kind, disk, is_refused in (('batch', {}, True), ('batch', {'Sticky': True}, False), ('batch', {'Migrate': True}, False),
                                   ('sysbatch', {}, False)):
        group = {'Name': 'g', 'Tasks': job['TaskGroups'][0]['Tasks'], 'EphemeralDisk': disk}
        plan = server.put('/v1/job/new/plan', {'Job': {'ID': 'new', 'Type': kind, 'TaskGroups': [group]}})
        check_equal(bool(plan['FailedTGAllocs']), is_refused)

    (client.data / 'fill').unlink()
    server.wait_for_alloc('next', 'complete')
    check_equal([alloc['ClientStatus'] for name in ('old', 'next') for alloc in server.allocs(name)], ['running', 'complete'])


def test_work_that_ends_on_a_full_disk_runs_once():
    """One job ends before its agent is killed, and one afterward. The agent can save neither result."""
    server = Agent(jobs=False).start(node=False)
    client = Agent(name='client', join=server, config=DISK_SIZE)
    small_disk_mount(client.data)
    client.start()
    marks = pathlib.Path(tempfile.mkdtemp())
    marks.chmod(0o777)
    for name in 'early', 'late':
        job_submit(server, name, shell(f'until [ -e {marks}/{name} ]; do sleep 0.1; done; echo {name} >> {marks}/runs'), driver='raw_exec')
        server.wait_for_alloc(name)

    def disk_fill():
        subprocess.run(f'cat /dev/zero >> {client.data}/fill', shell=True, stderr=subprocess.DEVNULL)

    disk_fill()
    client.call('POST', '/v1/client/metadata', {'Meta': {'large': 'x' * 400000}})  # exceeds the reserve of the journal
    client.until(lambda: 'cannot save the state' in client.log.read_text(), 'a failed write')
    (marks / 'early').touch()
    server.wait_for_alloc('early', 'complete')
    client.kill()
    disk_fill()
    (marks / 'late').touch()
    server.until(lambda: subprocess.run(['pgrep', '-f', f'{client.data}/executor/'], stdout=subprocess.DEVNULL).returncode, 'the end of the supervisors')
    (client.data / 'fill').unlink()
    client.start()
    server.wait_for_alloc('late', 'complete')
    job_submit(server, 'next', shell('true'), driver='raw_exec')  # Its report follows those of the recovery.
    server.wait_for_alloc('next', 'complete')
    check_equal((marks / 'runs').read_text().split(), ['early', 'late'])
    check_equal([alloc['ClientStatus'] for alloc in server.allocs('early')], ['complete'])


def test_server_runs_only_listed_namespaces():
    server = Agent(all_namespaces=False).start()
    server_id = server.get('/v1/nodes')[0]['ID']
    server.cli('namespace', 'apply', 'team')

    def job_file(kind):
        return server.job_file(f'job "{kind}" {{\n type = "{kind}"\n namespace = "team"\n node_pool = "all"\n'
                               f'task "t" {{\n driver = "exec"\n config {{\n{shell("exec sleep 600")}\n}}\n}}\n}}')

    def running_nodes(job):
        return {alloc['NodeID'] for alloc in server.get(f'/v1/job/{job}/allocations?namespace=team') if alloc['ClientStatus'] == 'running'}

    check_contains(server.cli('job', 'run', job_file('batch'), code=2, NOMAD_CLI_SHOW_HINTS='1'),
                   'do not accept the namespace "team"', 'nomad.namespaces=default,NAME')
    server.cli('job', 'run', '-detach', job_file('system'))
    server.until(lambda: 'nomad.namespaces' in server.cli('job', 'status', '-namespace=team', 'system', NOMAD_CLI_SHOW_HINTS='1'), 'the reason')
    volume = 'type = "host"\nname = "data"\nnamespace = "team"\nplugin_id = "mkdir"\n'
    check_contains(server.cli('volume', 'create', '-', stdin=volume, code=1), 'nomad.namespaces')

    Agent(name='client', join=server, all_namespaces=False).start()
    clients = server.until(lambda: running_nodes('batch'), 'the job on the client')
    server.until(lambda: running_nodes('system') == clients, 'the system job on the client')
    check_equal(server.get(f'/v1/node/{server_id}/allocations'), [])

    server.cli('node', 'meta', 'apply', '-node-id', server_id, 'nomad.namespaces=default,team')
    server.until(lambda: server_id in running_nodes('system'), 'the system job on the server')


def test_team_fills_only_the_disks_of_its_pool():
    """The operator follows "Teams that do not trust each other" in hardening.md."""
    server = Agent(all_namespaces=False).start()
    clients, tokens = {}, {}
    for team in 'red', 'blue':
        server.cli('namespace', 'apply', '-', stdin=f'name = "{team}"\nnode_pool_config {{\n default = "{team}"\n allowed = ["{team}"]\n}}\n')
        server.put(f'/v1/acl/policy/{team}', {'Name': team, 'Rules': f'namespace "{team}" {{\n policy = "write"\n}}'})
        tokens[team] = server.put('/v1/acl/token', {'Type': 'client', 'Policies': [team]})['SecretID']
        clients[team] = Agent(name=team, join=server, node_pool=team, config=DISK_SIZE, all_namespaces=False)
        small_disk_mount(clients[team].data)
        clients[team].start()
    nodes = {node['NodePool']: node['ID'] for node in server.get('/v1/nodes')}

    def job_run(team, script, settings, code=0):
        task = f'task "t" {{\n driver = "exec"\n config {{\n{shell(script)}\n}}\n}}'
        return server.cli('job', 'run', '-detach', server.job_file(f'job "j" {{\n namespace = "{team}"\n{settings}\n{task}\n}}'),
                          NOMAD_TOKEN=tokens[team], code=code)

    fill = 'while :; do cat /dev/zero >> /local/file 2> /dev/null; sleep 0.05; done'
    for pool in 'blue', 'default', 'all':
        for settings in f'node_pool = "{pool}"', f'multiregion {{\n region "global" {{\n node_pool = "{pool}"\n}}\n}}':
            check_contains(job_run('red', fill, settings, code=1), f'node pool "{pool}"', 'not allowed')
    volume = f'type = "host"\nname = "v"\nnamespace = "red"\nplugin_id = "mkdir"\nnode_id = "{nodes["blue"]}"\n'
    check_contains(server.cli('volume', 'create', '-', stdin=volume, NOMAD_TOKEN=tokens['red'], code=1), 'does not allow the node pool "blue"')
    job_run('red', fill, 'type = "system"')
    server.until(lambda: shutil.disk_usage(clients['red'].data).free == 0, 'a full disk')

    job_run('blue', 'head -c 20M /dev/zero > /local/file', 'type = "batch"')
    server.until(lambda: [file for file in clients['blue'].data.glob('alloc/*/t/local/file') if file.stat().st_size == 20 << 20], 'the file')
    check_equal({(alloc['Namespace'], alloc['NodeID']) for alloc in server.get('/v1/allocations?namespace=*')},
                {(team, nodes[team]) for team in clients})


def test_joining_server_changes_no_namespaces_of_the_first():
    def meta(server):
        with server.cluster_config() as config:
            return config['client'].get('meta')

    first = Agent(servers=3)
    second = Agent(name='second', join=first, server=True)
    check_equal([meta(first), meta(second)], 2 * [{'nomad.namespaces': 'default'}])
    with first.cluster_config() as config:
        del config['client']['meta']  # as an earlier build has written the file
    Agent(name='third', join=first, server=True)
    check_equal(meta(first), None)
