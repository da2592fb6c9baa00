# SPDX-License-Identifier: Apache-2.0
"""A client keeps its tasks and their data while its servers are empty or have an older state. The tests follow "Failures" in docs/guide/cluster/clusters.md."""
import json
import re
import shutil
import subprocess

import pytest

from lib import BUILD, Agent, PlainAgent, check_equal, cluster_start, fail_unless
from lib.installed import regions_start
from lib.live_task import Task
from lib.pace import FAST, SLOW, both_paces
from lib.real_nomad import RealNomad
from lib.runbook import Passage
from lib.script_jobs import QUICK_UPDATE, job_submit
from lib.servers import Cluster, server_give_clients_time

MOST_LOST = Passage.read('guide/cluster/clusters.md', '# More than half of the servers are lost')
ALL_LOST = Passage.read('guide/cluster/clusters.md', '**If no server is left**')
CLIENT_WAITS = Passage.read('guide/cluster/clusters.md', '# A client waits for its cluster')
REGION_WAITS = Passage.read('guide/cluster/clusters.md', '# A region waits for the authoritative region')


def client_wait_for_rejection(client, reason, count=1):
    """Waits until `count` runs of the agent have reported the reason."""
    client.until(lambda: sum('waits for its cluster' in line and reason in line for line in client.log.read_text().splitlines()) >= count,
                 f'the client reports "{reason}"', 120)


def client_restart(client):
    client.stop()
    client.spawn()


def server_read_index(server):
    return int(server.get('/v1/agent/self')['stats']['raft']['applied_index'])


def server_lose(server):
    server.kill()
    shutil.rmtree(server.data / 'server')


def server_start_new_cluster(server):
    """Does step 1 of "If no server is left"."""
    with server.cluster_config() as config:
        config['server']['bootstrap_expect'] = 1
    server.token = ''
    server.spawn().until(lambda: server.get('/v1/status/leader'), 'a leader')


def server_bootstrap_access(server):
    server.token = re.search(r'Secret ID *= (\S+)', ALL_LOST.step(2).run(server))[1]


def servers_write_peers(servers):
    example, = json.loads(MOST_LOST.step(3).block())
    peers = [example | {'id': MOST_LOST.step(2).path(server).read_text(), 'address': f'{server.ip}:{server.rpc}'} for server in servers]
    check_equal(peers[0].keys(), example.keys())
    for server in servers:
        MOST_LOST.step(3).path(server).write_text(json.dumps(peers))


def aged_cluster_start():
    cluster = Cluster(clients=1, server_config=SLOW.config).start()
    cluster.servers[0].age()
    return cluster


def step_finish(server, task, pace=SLOW):
    """Pauses, collects garbage, and compares the process and the data of the task."""
    pace.pause()
    server.until(lambda: server.cli('system', 'gc') is not None, 'a garbage collection')
    task.check_untouched()


def recovery_check(cluster, task):
    """Checks that three known servers vote, and that the task is still the only one of its job."""
    cluster.until(lambda: cluster.list_voters() == {f'{server.name}.global' for server in cluster.servers}, 'three voters', 120)
    for server in cluster.servers:
        server.until(lambda: server.get('/v1/var/nomad/jobs/db?stale'), 'the state of the cluster')
    task.wait_until_reachable()
    step_finish(task.server, task, FAST)
    cluster.until(lambda: [(alloc['ID'], alloc['ClientStatus']) for alloc in task.server.allocs('db')] == [(task.alloc_id, 'running')],
                  'the same allocation')


@both_paces
def test_snapshot_of_another_cluster(pace):
    """The operator restores the wrong file while the client is connected, and then the right one."""
    (server,), (client,) = cluster_start(clients=1, server_config=pace.config)
    server.age()
    task = Task(server, client)
    other = Agent(jobs=False).start(node=False)
    other.until(lambda: other.get('/.well-known/jwks.json')['keys'], 'the first key')
    other.cli('operator', 'snapshot', 'save', server.dir / 'other.snap')
    other.kill()
    server.cli('operator', 'snapshot', 'save', 'last.snap')
    denials = client.log.read_text().count('Permission denied')
    server.cli('operator', 'snapshot', 'restore', 'other.snap')
    server.token = other.token
    client.until(lambda: 'another cluster' in client.log.read_text() or not task.process.exists(), 'a reaction of the client', 120)
    step_finish(server, task, pace)
    check_equal(server.get('/v1/nodes'), [])
    fail_unless(client.log.read_text().count('Permission denied') == denials, 'the other state has answered a query of the client')
    CLIENT_WAITS.row('Continue with a backup of the cluster').run(server)
    server.token = server.management_token
    task.wait_until_reachable()
    step_finish(server, task, pace)


@pytest.mark.full
def test_one_server_loses_its_disk():
    cluster = aged_cluster_start()
    first, second, third = cluster.servers
    task = Task(first, cluster.clients[0])

    print('# an older disk')
    second.kill()
    subprocess.run(['cp', '--archive', second.data / 'server', second.data / 'copy'], check=True)
    second.spawn()
    recovery_check(cluster, task)
    server_lose(second)
    (second.data / 'copy').rename(second.data / 'server')
    step_finish(first, task)
    (second.data / 'server/log').rename(second.data / 'old-log')
    second.spawn()
    recovery_check(cluster, task)

    print('# an empty disk and bootstrap_expect = 1, while the other servers are down')
    cluster.until(lambda: cluster.read_health()['FailureTolerance'] == 1, 'three healthy voters')
    first.kill()
    second.kill()
    server_lose(third)
    with third.cluster_config() as config:
        config['server']['bootstrap_expect'] = 1
    third.spawn().until(lambda: 'remove server_join' in third.log.read_text(), 'the server reports why it waits')
    first.spawn()
    second.spawn()
    recovery_check(cluster, task)


@pytest.mark.full
@pytest.mark.parametrize('loses_changes', [False, True])
def test_most_servers_are_lost(loses_changes):
    cluster = aged_cluster_start()
    (last, *lost), (client,) = cluster.servers, cluster.clients
    task = Task(last, client)
    recovery_check(cluster, task)
    last.until(lambda: last.get(f'/v1/allocation/{task.alloc_id}?stale'), 'the allocation on the remaining server')
    last.stop()
    if loses_changes:
        for number in range(20):
            cluster.until(lambda: lost[0].put('/v1/var/lost', {'Items': {'number': str(number)}}), 'a write')
        client.stop()
        client.start()  # The client saves the index of the servers.
    for server in lost:
        server_lose(server)

    servers_write_peers([last])
    recovery_file = server_give_clients_time(last)
    SLOW.pause()  # No server runs during steps 1 to 3.
    last.spawn()
    step_finish(last, task)
    check_equal(MOST_LOST.step(5).run(last).count('.global'), 1)
    if loses_changes:
        client_wait_for_rejection(client, 'an older state')
    for position in range(2):
        CLIENT_WAITS.row('Let all clients accept the older state').run(last, position)
        step_finish(last, task)
    task.wait_until_reachable()
    recovery_file.unlink()
    last.stop()
    last.spawn()
    for server in lost:
        step_finish(last, task)
        server.spawn()
    recovery_check(cluster, task)


@pytest.mark.full
@pytest.mark.timeout(400)
def test_all_three_servers_are_lost():
    """The snapshot lacks the key that has signed the present identity of the node."""
    cluster = aged_cluster_start()
    (first, *others), (client,) = cluster.servers, cluster.clients
    task = Task(first, client)
    first.cli('operator', 'snapshot', 'save', 'last.snap')
    first.cli('operator', 'root', 'keyring', 'rotate', '-now')
    node_id = first.get('/v1/nodes')[0]['ID']
    identity = first.cli('node', 'identity', 'get', node_id)
    first.cli('node', 'identity', 'renew', node_id)
    first.until(lambda: first.cli('node', 'identity', 'get', node_id) != identity, 'a new identity')
    client.stop()
    client.start()
    for server in cluster.servers:
        server_lose(server)

    first.servers = []
    server_start_new_cluster(first)
    client_wait_for_rejection(client, 'another cluster')
    SLOW.pause()
    server_bootstrap_access(first)
    step_finish(first, task)
    ALL_LOST.step(3).run(first)
    first.token = first.management_token
    task.wait_until_reachable()
    step_finish(first, task)
    first.stop()
    first.servers = cluster.servers
    for server in first, *others:
        with server.cluster_config() as config:
            del config['server']['bootstrap_expect']
        server.spawn()
        step_finish(first, task)
    recovery_check(cluster, task)
    first.cli('var', 'put', '-force', 'nomad/jobs/db', 'word=second')
    first.until(lambda: (task.folder / 't/local/word').read_text() == 'second', 'the template follows the restored cluster', 120)


@pytest.mark.full
def test_no_server_is_left_in_a_further_region():
    ((west,), _), ((east,), _) = regions_start(['west', 'east'], clients=0, server_config=SLOW.config)
    east.age()
    task = Task(east, east)
    east.cli('operator', 'snapshot', 'save', 'last.snap')
    server_lose(east)
    east.spawn()
    client_wait_for_rejection(east, 'another cluster')
    SLOW.pause()
    ALL_LOST.step(2).run(east, code=1)
    ALL_LOST.step(2).run(west, 1, ADDRESS=f'{east.ip}:{east.serf}')
    step_finish(east, task)
    ALL_LOST.step(3).run(east)
    task.wait_until_reachable()
    step_finish(east, task)


SHARED_OBJECTS = {'/v1/namespace/apps': {'Name': 'apps'}, '/v1/node/pool/gpu': {'Name': 'gpu'},
                  '/v1/acl/policy/reads': {'Name': 'reads', 'Rules': 'node { policy = "read" }'}}


def shared_objects_list(server):
    return {row['Name'] for kind in ('namespaces', 'node/pools', 'acl/policies', 'acl/tokens') for row in server.get(f'/v1/{kind}')}


def shared_objects_create(authoritative, other):
    """Returns the names of all shared objects when the other region has them."""
    for path, body in SHARED_OBJECTS.items():
        authoritative.put(path, body)
    authoritative.put('/v1/acl/token', {'Name': 'reader', 'Type': 'client', 'Policies': ['reads'], 'Global': True})
    names = shared_objects_list(authoritative)
    other.until(lambda: shared_objects_list(other) == names, 'the copies')
    return names


def aged_regions_start(pace):
    """Returns the authoritative server, the server of another region, and a task in that region."""
    ((west,), _), ((east,), _) = regions_start(['west', 'east'], clients=0, server_config=pace.config)
    for server in west, east:
        server.age()
    return west, east, Task(east, east)


def region_check_rejection(authoritative, other, reason, names, pace=SLOW):
    """Starts the stopped server `other`, and checks that it reports the reason and keeps its objects."""
    reported = other.log.read_text().count(reason)
    other.start(node=False)
    authoritative.until(lambda: authoritative.cli('server', 'join', f'{other.ip}:{other.serf}'), 'connected regions')
    other.until(lambda: other.log.read_text().count(reason) > reported or shared_objects_list(other) != names, 'a reaction', 120)
    pace.pause()
    for server in authoritative, other:
        server.until(lambda: server.cli('system', 'gc') is not None, 'a garbage collection')
    check_equal(shared_objects_list(other), names)


@both_paces
def test_no_server_is_left_in_the_authoritative_region(pace):
    """The operator gives the empty server the same first token, so it answers the other region."""
    west, east, task = aged_regions_start(pace)
    names = shared_objects_create(west, east)
    west.cli('operator', 'snapshot', 'save', 'last.snap')
    east.stop()
    (east.data / 'server/accept-region').touch()  # left over from an earlier incident
    server_lose(west)
    server_start_new_cluster(west)
    west.put('/v1/acl/bootstrap', {'BootstrapSecret': west.management_token})
    west.token = west.management_token
    region_check_rejection(west, east, 'region is empty or belongs to another cluster', names, pace)
    ALL_LOST.step(3).run(west)
    west.call('DELETE', '/v1/acl/policy/reads')
    east.until(lambda: shared_objects_list(east) == names - {'reads'}, 'a deletion after the restore', 120)
    task.wait_until_reachable()
    task.check_untouched()


@pytest.mark.full
@pytest.mark.parametrize('remedy', ['accept', 'restore'])
def test_older_disk_in_the_authoritative_region(remedy):
    west, east, task = aged_regions_start(SLOW)
    west.stop()
    subprocess.run(['cp', '--archive', west.data / 'server', west.data / 'copy'], check=True)
    west.start(node=False)
    names = shared_objects_create(west, east)
    index = server_read_index(west)
    east.stop()
    server_lose(west)
    (west.data / 'copy').rename(west.data / 'server')
    west.start(node=False)
    region_check_rejection(west, east, 'an older state than this region', names)

    print('# the region still waits when the index has overtaken the lost one')
    east.put('/v1/var/barrier', {'Items': {'follows': 'the entry that records the loss'}})
    east.stop()
    for number in range(max(index - server_read_index(west), 0) + 10):
        west.put('/v1/var/filler', {'Items': {'number': str(number)}})
    west.stop()
    west.start(node=False)
    region_check_rejection(west, east, 'an older state than this region', names)
    if remedy == 'accept':
        REGION_WAITS.path(east).touch()
    else:
        for position in range(2):
            REGION_WAITS.row('Let all regions accept the older state').run(west, position)
            SLOW.pause()
    east.until(lambda: shared_objects_list(east) == shared_objects_list(west), 'the objects of the older state', 120)
    task.wait_until_reachable()
    task.check_untouched()


@both_paces
def test_no_server_is_left(pace):
    """Follows "If no server is left" in docs/guide/cluster/clusters.md, with a restart of the client and a garbage collection between the steps."""
    (server,), (client,) = cluster_start(clients=1, server_config=pace.config)
    server.age()
    task = Task(server, client)
    server.cli('operator', 'snapshot', 'save', 'last.snap')
    (client.data / 'client/accept-servers').touch()  # left over from an earlier incident
    server.kill()
    shutil.rmtree(server.data / 'server')
    server_start_new_cluster(server)
    client_wait_for_rejection(client, 'the servers')
    client_restart(client)
    client_wait_for_rejection(client, 'the servers', 2)
    pace.pause()
    server_bootstrap_access(server)
    step_finish(server, task, pace)
    check_equal(server.get('/v1/nodes'), [])

    ALL_LOST.step(3).run(server)
    server.token = server.management_token
    task.wait_until_reachable()
    step_finish(server, task, pace)
    server.cli('var', 'put', '-force', 'nomad/jobs/db', 'word=second')
    server.until(lambda: (task.folder / 't/local/word').read_text() == 'second', 'the template follows the restored cluster', 120)


@pytest.mark.parametrize('remedy, pace', [('accept', FAST), pytest.param('restore', SLOW, marks=pytest.mark.full)], ids=['accept', 'restore'])
def test_older_disk_of_only_server(remedy, pace):
    (server,), (client,) = cluster_start(clients=1, server_config=pace.config)
    server.age()
    server.stop()
    subprocess.run(['cp', '--archive', server.data / 'server', server.data / 'copy'], check=True)
    server.start()
    task = Task(server, client)
    volume = server.put('/v1/volume/host/create', {'Volume': {'Name': 'files', 'PluginID': 'mkdir'}})['Volume']
    server.cli('operator', 'snapshot', 'save', 'last.snap')
    index = server_read_index(server)
    client_restart(client)
    client.until(client.node_is_ready, 'the client accepts the same server')
    server.kill()
    shutil.rmtree(server.data / 'server')
    (server.data / 'copy').rename(server.data / 'server')
    server.start(node=False)
    client_wait_for_rejection(client, 'an older state')

    print('# the client still waits when the index of the server has overtaken the lost one')
    client.stop()
    for number in range(max(index - server_read_index(server), 0) + 10):
        server.put('/v1/var/filler', {'Items': {'number': str(number)}})
    server.stop()
    server.start(node=False)
    reported = client.log.read_text().count('waits for its cluster')
    client.spawn()
    client_wait_for_rejection(client, 'an older state', reported + 1)
    step_finish(server, task, pace)
    if remedy == 'restore':
        CLIENT_WAITS.row('Continue with a backup of the cluster').run(server)
        task.wait_until_reachable()
        step_finish(server, task, pace)
        return

    CLIENT_WAITS.row('Let one client accept its present servers').path(client).touch()
    task.wait_until_deleted()
    fail_unless(not (client.data / 'client/accept-servers').exists(), 'the file would also accept the next servers')
    request = {'Volume': {name: volume[name] for name in ('Name', 'NodeID', 'HostPath')}}
    check_equal(server.put('/v1/volume/host/register', request)['Volume']['ID'], volume['ID'])
    check_equal(server.get(f'/v1/volume/host/{volume["ID"]}')['State'], 'ready')


def nomad_cluster_start():
    """The client is a plain agent, because Nomad's server has no TLS here."""
    server = RealNomad('server {\n  enabled = true\n  bootstrap_expect = 1\n}')
    server.config.write_text(server.config.read_text().replace('enabled           = true', 'enabled = false'))
    client = PlainAgent(BUILD, dev=False, config='''
advertise { http = "127.0.0.1" }
client { network_interface = "lo" }
plugin "raw_exec" {
  config { enabled = true }
}''')
    client.args = ['-client', f'-data-dir={client.dir}/data', f'-servers={server.ip}:{server.rpc}']
    server.start(node=False)
    server.until(lambda: server.get('/.well-known/jwks.json')['keys'], 'the first key')
    return server, client.start()


@pytest.mark.full
def test_restored_servers_of_nomad_collect_newest_allocation():
    server, client = nomad_cluster_start()
    task = Task(server, client)
    server.put('/v1/jobs', {'Job': {'ID': 'once', 'Type': 'batch', 'TaskGroups': [
        {'Name': 'g', 'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/true'}}]}]}})
    server.wait_for_alloc('once', 'complete')
    server.cli('operator', 'snapshot', 'save', server.dir / 'last.snap')
    server.kill()
    shutil.rmtree(server.dir / 'data/server')
    server.start(node=False)
    client_wait_for_rejection(client, 'lack an allocation')
    client.stop()
    server.cli('operator', 'snapshot', 'restore', server.dir / 'last.snap')
    server.until(lambda: server.cli('system', 'gc') is not None and not server.allocs('once'), 'the garbage collection')
    client.spawn()
    task.wait_until_reachable()
    task.check_untouched()


@pytest.mark.full
@pytest.mark.parametrize('remedy', ['restore', 'accept'])
@pytest.mark.parametrize('state', ['empty', 'older'])
def test_servers_of_nomad(state, remedy):
    server, client = nomad_cluster_start()
    server.kill()
    shutil.copytree(server.dir / 'data/server', server.dir / 'older')
    server.start(node=False)
    task = Task(server, client)
    server.cli('operator', 'snapshot', 'save', server.dir / 'last.snap')
    server.kill()
    shutil.rmtree(server.dir / 'data/server')
    if state == 'older':
        (server.dir / 'older').rename(server.dir / 'data/server')
    server.start(node=False)
    client.until(lambda: 'waits for its cluster' in client.log.read_text() or not task.process.exists(), 'a reaction of the client', 120)
    task.check_untouched()
    client_restart(client)
    client_wait_for_rejection(client, 'lack an allocation', 2)
    task.check_untouched()
    if remedy == 'accept':
        (client.dir / 'data/client/accept-servers').touch()
        task.wait_until_deleted()
        return
    server.cli('operator', 'snapshot', 'restore', server.dir / 'last.snap')
    task.wait_until_reachable()
    task.check_untouched()

    print('# the servers delete the allocation and the node while the agent is down')
    client.stop()
    server.cli('job', 'stop', '-detach', '-purge', 'db')
    server.put(f'/v1/node/{server.get("/v1/nodes")[0]["ID"]}/purge')
    server.until(lambda: server.cli('system', 'gc') is not None and not server.get('/v1/allocations'), 'the garbage collection')
    client.spawn()
    task.wait_until_deleted()


@pytest.mark.full
def test_three_servers_with_different_logs_remain():
    cluster = Cluster(clients=1).start()
    newest, *older = cluster.servers
    task = Task(newest, cluster.clients[0])
    for server in older:
        server.kill()
        subprocess.run(['cp', '--archive', server.data / 'server', server.data / 'copy'], check=True)
    for server in older:
        server.spawn()
    newest.until(lambda: newest.put('/v1/var/late', {'Items': {'n': '1'}}), 'a write')
    newest.until(lambda: newest.get('/v1/var/late?stale'), 'the write on this server')
    newest.kill()
    for server in older:
        server_lose(server)
        (server.data / 'copy').rename(server.data / 'server')

    servers_write_peers(cluster.servers)
    for server in older:
        server.spawn()
    cluster.until(lambda: any('the recovery waits for a server' in server.log.read_text() for server in older), 'the older servers wait')
    newest.spawn()
    for server in cluster.servers:
        server.until(lambda: server.get('/v1/var/late?stale'), 'the newest state')
    recovery_check(cluster, task)


def test_new_server_waits_for_an_instance_that_has_moved():
    (server,), clients = cluster_start(clients=2, server_config=SLOW.config)
    events = server.dir / 'events'
    events.touch()
    events.chmod(0o666)
    for release, client in zip(('old', 'new'), clients):
        constraint = '\nconstraint {\nattribute = "${node.unique.name}"\nvalue = "%s"\n}' % client.name
        job_submit(server, 'web', f'trap "sleep 2; echo stop >> {events}; exit" INT; echo {release} >> {events}; sleep 600 & wait',
                   group=QUICK_UPDATE + constraint, task='kill_timeout = "30s"')
        server.until(lambda: release in events.read_text(), f'the start of the {release} release')
        if release == 'old':
            server.cli('operator', 'snapshot', 'save', 'last.snap')
    clients[1].stop()
    server_lose(server)
    server_start_new_cluster(server)
    server_bootstrap_access(server)
    ALL_LOST.step(3).run(server)
    server.token = server.management_token
    server.until(lambda: 'has not reported since the snapshot restore' in json.dumps(server.allocs('web')), 'the wait for the node', 120)
    clients[1].start()
    server.until(lambda: events.read_text().count('old') == 2, 'the restored release', 120)
    check_equal(events.read_text().split(), ['old', 'stop', 'new', 'stop', 'old'])
