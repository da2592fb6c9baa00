# SPDX-License-Identifier: Apache-2.0
"""The cleanup after lost nodes (include/nomad/external.h), with a client's plugin whose external objects are files."""
import pathlib
import subprocess
import time
import uuid

from lib import ROOT, Agent
from lib.wire_node import Node

FOLDER = pathlib.Path('/var/tmp/external')
CONFIG = '''
server {
  min_heartbeat_ttl = "1s"
  heartbeat_grace   = "10m"

  failover_heartbeat_ttl = "1s"
}
plugin "external" {
  config {
    inherit_environment = []
  }
}
'''


def test_only_abandoned_objects_are_removed():
    """The cleanup is repeated after a failure and after a restart, and also finds nodes that were purged meanwhile."""
    agent = Agent(config=CONFIG)
    subprocess.run(['cc', '-shared', '-fPIC', '-I', ROOT / 'include', ROOT / 'tests/plugins/src/external.c',
                    '-o', agent.etc / 'plugins/logs-external.so'], check=True)
    agent.start()
    nodes, objects = {}, {'other cluster': f'{uuid.uuid4()}_{uuid.uuid4()}'}
    for name in 'ready', 'down', 'disconnected', 'purged', 'purged-later':
        node = nodes[name] = Node(agent, name, heartbeats=False, Datacenter=name)
        agent.put('/v1/jobs', {'Job': {'ID': name, 'Datacenters': [name], 'TaskGroups': [{
            'Name': 'g', 'Disconnect': {'LostAfter': 3600 * 10 ** 9} if name == 'disconnected' else None,
            'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/true'}}]}]}})
        alloc = agent.until(node.list_allocations, 'an allocation')[0]
        node.update_allocation(alloc, 'running')
        objects[name] = f'{node.id}_{alloc["ID"]}'
    objects['left on a ready node'] = f'{nodes["ready"].id}_{uuid.uuid4()}'
    objects |= {number: f'{nodes["down"].id}_{uuid.uuid4()}' for number in range(1500)}  # more than one batch
    for status in 'down', 'disconnected':
        nodes[status].update_status(status)
    agent.until(lambda: 'the folder of the objects is missing' in agent.log.read_text(), 'a failed cleanup')
    for name in 'purged', 'purged-later':
        agent.put(f'/v1/node/{nodes[name].id}/purge', {})
        agent.call('DELETE', f'/v1/job/{name}?purge=true')
        agent.put('/v1/system/gc', {})
    prepared = FOLDER.with_suffix('.new')  # A cleanup that sees only some files succeeds, and the next one is five minutes later.
    prepared.mkdir()
    prepared.chmod(0o777)
    for file in objects.values():
        (prepared / file).touch()
    prepared.rename(FOLDER)

    def wait_for_rest(*names):
        wanted = {objects[name] for name in ('other cluster', *names)}
        agent.until(lambda: {file.name for file in FOLDER.iterdir()} == wanted, 'the removal of exactly the abandoned objects', 180)

    wait_for_rest('disconnected', 'ready', 'left on a ready node')
    nodes['ready'].update_status('down')
    agent.stop()
    (FOLDER / objects['down']).touch()
    agent.start()
    wait_for_rest('disconnected')
    agent.call('DELETE', '/v1/job/disconnected')
    wait_for_rest()


def test_long_and_incomplete_list_is_used():
    """Tasks can create objects themselves, such as tokens, with any number and any owner."""
    agent = Agent(config=CONFIG)
    subprocess.run(['cc', '-shared', '-fPIC', '-I', ROOT / 'include', ROOT / 'tests/plugins/src/external_flood.c',
                    '-o', agent.etc / 'plugins/logs-external.so'], check=True)
    agent.start()
    node = Node(agent, 'lost', heartbeats=False)
    FOLDER.mkdir()
    FOLDER.chmod(0o777)
    (FOLDER / f'{node.id}_{uuid.uuid4()}').touch()
    node.update_status('down')
    agent.until(lambda: not list(FOLDER.iterdir()), 'the removal of the object')
    agent.until(lambda: 'the rest is unreadable' in agent.log.read_text(), 'the report of the failure')


def find_abandoned(caller, owner):
    """Returns whether the leader gives up the owner's objects of an unknown allocation, and those of an unknown job."""
    answers = [caller.call('Node.FindAbandoned', NodeIDs=[owner.id], AllocIDs=[str(uuid.uuid4())], **job)['Abandoned']
               for job in ({}, {'Namespaces': ['default'], 'JobIDs': ['unknown']})]
    return [bool(ord(answer)) for answer in answers]


def server_start(failover):
    server = Agent(jobs=False, config='server {\n heartbeat_grace = "10m"\n raft_snapshot_threshold = 10\n}')
    (server.etc / 'failover.hcl').write_text(f'server {{ failover_heartbeat_ttl = "{failover}" }}')
    return server.start(node=False)


def lost_node_create(server, name):
    node = Node(server, name, heartbeats=False)
    node.update_status('down')
    return node


def test_restored_servers_keep_the_objects_of_the_original():
    """For restored servers, nodes are down although they run, and newer jobs are missing."""
    server = server_start('1s')
    returning, down, purged, purged_later = nodes = [lost_node_create(server, f'old-{number}') for number in range(4)]
    server.cli('operator', 'snapshot', 'save', 'drill.snap')
    server.cli('operator', 'snapshot', 'restore', 'drill.snap')
    for eligibility in ('ineligible', 'eligible') * 6:  # These events replace those of the snapshot.
        server.put(f'/v1/node/{down.id}/eligibility', {'NodeID': down.id, 'Eligibility': eligibility})
    own = lost_node_create(server, 'own')
    index = server.put(f'/v1/node/{purged.id}/purge', {})['NodeModifyIndex']
    server.until(lambda: int(server.get('/v1/agent/self')['stats']['raft']['last_snapshot_index']) >= index or
                 server.put('/v1/var/filler', {'Items': {'time': str(time.time())}}) and False, 'a snapshot that replaces the purge in the log')
    server.stop()
    server.start(node=False)
    new = Node(server, 'new', heartbeats=False)
    server.until(lambda: find_abandoned(new, own) == [True, True], 'the cleanup after a node of the copy')
    assert [find_abandoned(new, node) for node in nodes] == [[False, False]] * 4
    server.put(f'/v1/node/{purged_later.id}/purge', {})
    assert find_abandoned(new, purged_later) == [False, False]
    returning.node['Status'] = 'initializing'
    returning.connect_server(server)
    assert [find_abandoned(new, node) for node in (returning, down, purged_later)] == [[False, True], [True, True], [True, True]]


def test_nodes_that_reject_the_servers_keep_their_objects():
    """A node that is newer than the servers sends only Status.History, also after the operator has purged it."""
    server = server_start('1s')
    lost, *rejecting = [lost_node_create(server, f'old-{number}') for number in range(4)]
    server.stop()
    server.start(node=False)
    new = Node(server, 'new', heartbeats=False)
    server.put(f'/v1/node/{rejecting[0].id}/purge', {})
    for node in rejecting:
        new.call('Status.History', NodeID=node.id)
    server.put(f'/v1/node/{rejecting[1].id}/purge', {})
    server.until(lambda: find_abandoned(new, lost) == [True, True], 'the cleanup after a silent node')
    assert [find_abandoned(new, node) for node in rejecting] == [[False, False]] * 3


def test_new_leader_gives_nodes_time_to_reject_it():
    server = server_start('10m')
    node = lost_node_create(server, 'old')
    server.stop()
    server.start(node=False)
    assert find_abandoned(Node(server, 'new', heartbeats=False), node) == [False, False]
