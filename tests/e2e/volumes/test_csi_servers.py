# SPDX-License-Identifier: Apache-2.0
"""How servers manage CSI volumes: requests to the controller, claims of allocations, and release after a node is lost or removed.
wire_node.py imitates the nodes, so that a test can choose each answer of a plugin."""
import http.client
import json
import os
import pathlib
import re
import socket
import subprocess
import threading

import pytest

from lib import PROGRAM, Agent, Failure, check_contains, check_equal
from lib.real_nomad import RealNomad
from lib.wire_node import Node

MODE = {'AccessMode': 'single-node-writer', 'AttachmentMode': 'file-system'}
ABLE = {f'Supports{x}': True for x in ('CreateDelete', 'AttachDetach', 'ListVolumes', 'CreateDeleteSnapshot', 'ListSnapshots',
                                       'Clone', 'Expand')}


def server_start():
    return Agent(jobs=False, config='server {\n heartbeat_grace = "10m"\n csi_controller_node_pools = ["default"]\n}').start(node=False)


def node_register(server, name, **more):
    """Registers a node that runs the plugin "disks" as controller and node plugin."""
    n = Node(server, name)
    n.register_plugin('disks', node={'ID': f'at-{name}', 'MaxVolumes': 9, 'AccessibleTopology': None, 'RequiresNodeStageVolume': True,
                                     'SupportsStats': False, 'SupportsExpand': True, 'SupportsCondition': False},
             controller=ABLE, **more)
    return n


def volume_request(id_, **more):
    return {'Volumes': [{'ID': id_, 'Name': id_, 'PluginID': 'disks', 'RequestedCapabilities': [MODE], **more}]}


def job_submit(server, id_, source):
    """Submits a job that writes to the volume."""
    server.put('/v1/jobs', {'Job': {
        'ID': id_, 'Name': id_, 'Type': 'service', 'TaskGroups': [{
            'Name': 'g', 'Count': 1, 'Volumes': {'v': {'Name': 'v', 'Type': 'csi', 'Source': source, **MODE}},
            'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/true'},
                       'Resources': {'CPU': 10, 'MemoryMB': 10}}]}]}})


def alloc_wait(server, job):
    return server.until(lambda: server.allocs(job), f'an allocation of {job}')[0]


def controller_place(server, owner):
    server.put('/v1/jobs', {'Job': {
        'ID': 'controller', 'Constraints': [{'LTarget': '${node.unique.id}', 'Operand': '=', 'RTarget': owner.id}], 'TaskGroups': [{
            'Name': 'g', 'Tasks': [{'Name': 't', 'Driver': 'docker', 'Config': {'image': 'disks'},
                                    'CSIPluginConfig': {'ID': 'disks', 'Type': 'controller'}}]}]}})
    alloc_wait(server, 'controller')


def error_of(f, *args, **more):
    """Calls a function that must fail, and returns its error."""
    try:
        f(*args, **more)
    except (Failure, RuntimeError) as e:
        return str(e)
    raise Failure(f'the request succeeds: {args}')


def claim_volume(n, alloc, source, **more):
    """Requests the volume for an allocation, as a client does before it starts the task."""
    return n.call('CSIVolume.Claim', **{
        'VolumeID': source, 'AllocationID': alloc['ID'], 'NodeID': n.id, 'ExternalNodeID': f'at-{n.node["Name"]}', 'Claim': 1,
        'State': 0, 'Namespace': 'default', **MODE, **more})


def methods_called(n):
    return [m.split('.')[1] for m, _ in n.asked]


def test_controller_requests():
    """The controller creates, expands, copies, lists and deletes volumes."""
    server = server_start()
    n = node_register(server, 'n1')
    controller_place(server, n)
    n.replies |= {
        'CSI.ControllerCreateVolume': {'ExternalVolumeID': 'disk-1', 'CapacityBytes': 1000, 'VolumeContext': {'a': 'b'},
                                       'Topologies': None},
        'CSI.ControllerExpandVolume': {'CapacityBytes': 5000, 'NodeExpansionRequired': False},
        'CSI.ControllerCreateSnapshot': {'ID': 'snap-1', 'ExternalSourceVolumeID': 'disk-1', 'SizeBytes': 5000,
                                         'CreateTime': 1700000000, 'IsReady': True},
        'CSI.ControllerListVolumes': {'Entries': [{'ExternalID': 'disk-1', 'CapacityBytes': 5000}], 'NextToken': ''},
    }
    secret = {'password': 'swordfish'}
    server.put('/v1/volume/csi/db/create', volume_request('db', RequestedCapacityMin=1000, Secrets=secret))
    server.put('/v1/volume/csi/db/create', volume_request('db', RequestedCapacityMin=4000, Secrets=secret))
    # Policies see the volume after the update, before the controller gets a request.
    server.put('/v1/sentinel/policy/size', {'Name': 'size', 'Scope': 'submit-csi-volume', 'EnforcementLevel': 'hard-mandatory',
                                            'Policy': 'main = rule { volume.external_id is not "disk-1" or volume.requested_capacity_min < 9000 }'})
    assert 'size : Result: false' in error_of(server.put, '/v1/volume/csi/db/create', volume_request('db', RequestedCapacityMin=9000))
    server.put('/v1/sentinel/policy/spy', {'Name': 'spy', 'Scope': 'submit-csi-volume', 'EnforcementLevel': 'hard-mandatory',
                                           'Policy': 'print(existing_volume.secrets, volume.secrets)\nmain = false'})
    printed = error_of(server.put, '/v1/volume/csi/db/create', volume_request('db', RequestedCapacityMin=4000))
    assert 'password' in printed and 'swordfish' not in printed
    server.call('DELETE', '/v1/sentinel/policy/spy')
    v = server.get('/v1/volume/csi/db')
    check_equal((v['ExternalID'], v['Capacity'], v['Schedulable']), ('disk-1', 5000, True))
    if 'swordfish' in json.dumps(v):
        raise Failure('the API returns a secret')
    check_equal(server.put('/v1/volumes/snapshot', {'Snapshots': [{'SourceVolumeID': 'db'}]})['Snapshots'][0]['ID'], 'snap-1')
    check_equal([x['ExternalID'] for x in server.get('/v1/volumes/external?plugin_id=disks')['Volumes']], ['disk-1'])
    server.call('DELETE', '/v1/volumes/snapshot?plugin_id=disks&snapshot_id=snap-1')
    n.replies['CSI.ControllerDeleteVolume'] = RuntimeError('the array is on fire')
    if 'the array is on fire' not in error_of(server.call, 'DELETE', '/v1/volume/csi/db/delete'):
        raise Failure('the error does not contain the reason')
    n.replies['CSI.ControllerDeleteVolume'] = {}
    server.call('DELETE', '/v1/volume/csi/db/delete')
    check_equal(server.get('/v1/volumes?type=csi'), [])
    check_equal(methods_called(n), ['ControllerCreateVolume', 'ControllerExpandVolume', 'ControllerCreateSnapshot', 'ControllerListVolumes',
                       'ControllerDeleteSnapshot', 'ControllerDeleteVolume', 'ControllerDeleteVolume'])
    check_equal({q['Secrets'].get('password') for m, q in n.asked if m != 'CSI.ControllerListVolumes'
           and 'Snapshot' not in m}, {'swordfish'})
    n.close()
    server.stop()


@pytest.mark.quick
def test_one_writer_at_a_time():
    """A second job waits until the first one has released the volume, also if the server restarts meanwhile. The event stream
    contains the claims."""
    server = server_start()
    n = node_register(server, 'n1')
    topics = set()

    def follow_events():
        try:
            with server.open('/v1/event/stream?topic=CSIVolume&topic=CSIPlugin&index=1', timeout=None) as r:
                for line in r:
                    topics.update(e['Type'] for e in json.loads(line).get('Events') or [])
        except (OSError, http.client.HTTPException):
            pass  # the agent has ended

    threading.Thread(target=follow_events, daemon=True).start()
    server.put('/v1/volume/csi/db', volume_request('db', ExternalID='disk-1'))
    job_submit(server, 'first', 'db')
    first = alloc_wait(server, 'first')
    check_equal(claim_volume(n, first, 'db')['PublishContext'], None)
    job_submit(server, 'second', 'db')
    server.until(lambda: any(e['Status'] == 'blocked' for e in server.get('/v1/job/second/evaluations')), 'a blocked evaluation of the second job')
    if 'in use' not in error_of(server.call, 'DELETE', '/v1/volume/csi/db'):
        raise Failure('a volume in use can be removed')
    server.until(lambda: 'CSIVolumeClaim' in topics and 'CSIVolumeRegistered' in topics, 'events of the volume and its claim')
    n.close()
    server.kill()
    server.start(node=False)
    check_equal(list(server.get('/v1/volume/csi/db')['WriteAllocs']), [first['ID']])
    n.connect_server(server)
    server.call('DELETE', '/v1/job/first')
    n.update_allocation(first, 'complete')
    n.call('CSIVolume.Unpublish', VolumeID='db', Namespace='default', Claim={
        'AllocationID': first['ID'], 'NodeID': n.id, 'Mode': 1, 'State': 1})
    claim_volume(n, alloc_wait(server, 'second'), 'db')
    check_equal(methods_called(n)[-2:], ['ControllerDetachVolume', 'ControllerAttachVolume'])
    n.close()
    server.stop()


@pytest.mark.full
def test_claims_move_from_and_to_nomad():
    """Each program takes over the claim that the other one has stored, and releases it when the allocation ends."""
    server = RealNomad('server {\n enabled = true\n bootstrap_expect = 1\n heartbeat_grace = "10m"\n}')
    server.config.write_text(server.config.read_text().replace('enabled           = true', 'enabled = false'))
    address, nomad = (server.ip, server.rpc), server.bin
    server.start(node=False)
    node = node_register(address, 'n1')
    node.node['Attributes']['nomad.revision'] = '8f9047b'  # as in a client of Nomad
    node.register_node()
    server.put('/v1/volume/csi/db', volume_request('db', ExternalID='disk-1'))
    for job, program in ('first', PROGRAM), ('second', nomad):
        job_submit(server, job, 'db')
        alloc = alloc_wait(server, job)
        claim_volume(node, alloc, 'db')
        server.cli('operator', 'snapshot', 'save', f'{job}.snap')
        if program == nomad:
            server.cli('operator', 'snapshot', 'export', f'{job}.snap', 'exported.snap')
            (server.dir / 'exported.snap').replace(server.dir / f'{job}.snap')
        node.close()
        server.stop()
        (server.dir / 'data/server').rename(server.dir / job)
        server.bin = program
        server.spawn().until(lambda: server.get('/.well-known/jwks.json')['keys'], 'the first key')
        server.cli('operator', 'snapshot', 'restore', f'{job}.snap')
        node.connect_server(address)
        volume = server.get('/v1/volume/csi/db')
        check_equal((list(volume['WriteAllocs']), volume['NodesHealthy'], volume['ControllersHealthy']), ([alloc['ID']], 1, 1))
        node.asked.clear()
        server.call('DELETE', f'/v1/job/{job}')
        server.until(lambda: server.get(f'/v1/allocation/{alloc["ID"]}')['DesiredStatus'] == 'stop', 'the allocation must stop')
        node.update_allocation(alloc, 'complete')
        node.call('CSIVolume.Unpublish', VolumeID='db', Namespace='default', Claim={
            'AllocationID': alloc['ID'], 'NodeID': node.id, 'Mode': 1, 'State': 1})
        server.until(lambda: not server.get('/v1/volume/csi/db')['WriteAllocs'] and 'ControllerDetachVolume' in methods_called(node),
                     'the volume is free')


def test_servers_release_claims():
    """The servers release a volume if the client does not: after the allocation has ended, and after its node was removed."""
    server = server_start()
    n1, n2 = node_register(server, 'n1'), node_register(server, 'n2')
    both = {n.id: n for n in (n1, n2)}
    for v in 'db', 'web':
        server.put(f'/v1/volume/csi/{v}', volume_request(v))
        job_submit(server, v, v)
        alloc = alloc_wait(server, v)
        claim_volume(both[alloc['NodeID']], alloc, v)
    # The allocation has ended, but the client does not release the volume. The first request to the controller fails.
    alloc = server.allocs('db')[0]
    n = both[alloc['NodeID']]
    failures = [RuntimeError('busy')]
    for x in n1, n2:
        x.asked.clear()
        x.replies['CSI.ControllerDetachVolume'] = lambda _: failures.pop() if failures else {}
    server.call('DELETE', '/v1/job/db')
    n.update_allocation(alloc, 'complete')
    server.until(lambda: not server.get('/v1/volume/csi/db')['WriteAllocs'], 'a volume without claims', 120)
    check_equal(methods_called(n).count('NodeDetachVolume'), 1)
    check_equal((methods_called(n1) + methods_called(n2)).count('ControllerDetachVolume'), 2)
    # The node is removed.
    alloc = server.allocs('web')[0]
    n = both[alloc['NodeID']]
    n.close()
    server.put(f'/v1/node/{n.id}/purge')
    server.until(lambda: alloc['ID'] not in server.get('/v1/volume/csi/web')['WriteAllocs'], 'a volume without the claim of the removed node')
    for x in n1, n2:
        if x.lives:
            x.close()
    server.stop()


def test_commands_for_lost_node():
    """A drain does not call lost allocations stopped. Commands for volumes explain that the node is down, and -force removes a volume."""
    server = server_start()
    n = Node(server, 'n1', heartbeats=False)
    n.register_plugin('disks', node={'ID': 'at-n1', 'MaxVolumes': 9}, controller=ABLE)
    server.put('/v1/volume/csi/db', volume_request('db'))
    server.put('/v1/volume/host/register', {'Volume': {'Name': 'data', 'NodeID': n.id, 'HostPath': '/srv/data'}})
    job_submit(server, 'db', 'db')
    alloc_wait(server, 'db')

    def cli(*args, code=0):
        return server.cli(*args, code=code, NOMAD_CLI_SHOW_HINTS='')

    assert 'until the node is ready' not in cli('volume', 'status')
    for command in ('plugin', 'status'), ('volume', 'status', 'db'), ('node', 'status', '-short', n.id):
        assert not re.search('counts as healthy|last report', cli(*command))
    assert 'CSI Volumes = v ' in ' '.join(server.cli('node', 'status', '-short', n.id).split())
    drain = subprocess.Popen([server.bin, 'node', 'drain', '-enable', '-yes', '-force', n.id], env=os.environ | server.cli_env,
                             stdout=subprocess.PIPE, text=True)
    next(line for line in drain.stdout if 'Drain complete' in line)
    n.update_status('down')
    n.close()
    check_contains(drain.stdout.read(), '1 allocation can still run')
    check_equal(drain.wait(), 0)
    check_contains(cli('node', 'drain', '-monitor', n.id), '1 allocation can still run')
    assert 'CSI Volumes = <none>' in ' '.join(server.cli('node', 'status', '-short', n.id).split())
    for args in [], ['data']:
        check_contains(cli('volume', 'status', *args), f'Node "n1" ({n.id[:8]}) is down')
    for command in ('plugin', 'status'), ('plugin', 'status', 'disks'), ('volume', 'status'), ('volume', 'status', '-type', 'csi', 'db'):
        check_contains(cli(*command), 'counts as healthy on node "n1", but this node is down')
    check_contains(cli('node', 'status', '-short', n.id), 'are its last report')
    server.until(lambda: server.allocs('db', 'lost'), 'the lost allocation')
    for args in [], ['-short']:
        check_contains(cli('alloc', 'status', *args, server.allocs('db', 'lost')[0]['ID']), 'are the last report of node "n1"')
    server.until(lambda: 'add -force' in cli('volume', 'delete', '-type', 'host', 'data', code=1), 'the end of the connection')
    check_contains(cli('volume', 'delete', '-type', 'host', 'data', code=1), 'not connected to a server')
    check_contains(cli('volume', 'delete', '-type', 'host', '-force', 'data'), 'data can still exist')
    check_equal(server.get('/v1/volumes?type=host'), [])
    server.stop()


def test_node_removed_during_detach():
    """A node is removed while it handles the request to detach a volume, and returns an error: the claim is released."""
    server = server_start()
    n1, n2 = node_register(server, 'n1'), node_register(server, 'n2')
    server.put('/v1/volume/csi/db', volume_request('db'))
    job_submit(server, 'db', 'db')
    alloc = alloc_wait(server, 'db')
    n = {n.id: n for n in (n1, n2)}[alloc['NodeID']]
    claim_volume(n, alloc, 'db')
    check_contains(server.cli('volume', 'detach', 'db', n.id, code=1, NOMAD_CLI_SHOW_HINTS=''), 'Stop its allocations first')

    def last_word(_):
        server.put(f'/v1/node/{n.id}/purge')
        raise RuntimeError('shutting down')

    n.replies['CSI.NodeDetachVolume'] = last_word
    server.call('DELETE', '/v1/job/db')
    n.update_allocation(alloc, 'complete')
    server.call('DELETE', f'/v1/volume/csi/db/detach?node={n.id}')
    check_equal(methods_called(n).count('NodeDetachVolume'), 1)
    for x in n1, n2:
        x.close()
    server.stop()


def test_false_controller_gets_no_secrets():
    """A node claims to run a controller that no job runs, or that a job runs on another node."""
    server = server_start()
    thief, owner = node_register(server, 'thief'), node_register(server, 'owner')
    request = volume_request('db', ExternalID='disk-1', Secrets={'password': 'swordfish'})
    assert 'cannot receive secrets' in error_of(server.put, '/v1/volume/csi/db', request)
    controller_place(server, owner)
    server.put('/v1/volume/csi/db', request)
    check_equal((methods_called(thief), methods_called(owner)), ([], ['ControllerValidateVolume']))
    owner.register_plugin('disks', controller=ABLE, healthy=False)
    assert 'failed to find clients' in error_of(server.put, '/v1/volume/csi/db', request)
    check_equal(methods_called(thief), [])


def test_owner_of_snapshot_is_on_later_page():
    server = server_start()
    node = node_register(server, 'n1')
    server.cli('namespace', 'apply', 'team')
    server.put('/v1/acl/policy/team', {'Name': 'team', 'Rules': 'namespace "team" { policy = "write" }\nplugin { policy = "read" }'})
    token = server.put('/v1/acl/token', {'Type': 'client', 'Policies': ['team']})['SecretID']
    for name in 'default', 'team':
        server.put(f'/v1/volume/csi/{name}?namespace={name}', volume_request(name))
    pages = {'': {'Entries': [{'ID': 'foreign', 'ExternalSourceVolumeID': 'default'}], 'NextToken': 'next'},
             'next': {'Entries': [{'ID': 'own', 'ExternalSourceVolumeID': 'team'}], 'NextToken': ''}}
    node.replies['CSI.ControllerListSnapshots'] = lambda request: pages[request['StartingToken']]
    for snapshot, code in ('foreign', 1), ('unknown', 1), ('own', 0):
        server.cli('volume', 'snapshot', 'delete', 'disks', snapshot, code=code, NOMAD_TOKEN=token, NOMAD_NAMESPACE='team')
    check_equal([request['ID'] for method, request in node.asked if method == 'CSI.ControllerDeleteSnapshot'], ['own'])


def test_repeated_entries_do_not_multiply_a_volume():
    server = server_start()
    node = node_register(server, 'n1')
    controller_place(server, node)
    server.put('/v1/volume/csi/db', volume_request('db', ExternalID='disk-1', Secrets={'password': 'x' * 50_000}))
    requests = {'CreateSnapshot': {'Snapshots': [{'SourceVolumeID': 'db'}] * 800},
                'Register': {'Volumes': volume_request('db', ExternalID='disk-1', Name='')['Volumes'] * 800},
                'Delete': {'VolumeIDs': ['db'] * 800}}
    process, grown_mib = pathlib.Path(f'/proc/{server.proc.pid}'), {}

    def peak_mib():
        return int(re.search(r'VmHWM:\s*(\d+)', (process / 'status').read_text())[1]) >> 10

    node.session.sock.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    for method, request in requests.items():
        (process / 'clear_refs').write_text('5')  # resets VmHWM
        before = peak_mib()
        try:
            node.call(f'CSIVolume.{method}', AuthToken=server.token, **request)
        except RuntimeError as error:
            assert 'more than once' in str(error)
        grown_mib[method] = peak_mib() - before
        node.asked.clear()
    assert max(grown_mib.values()) < 25, grown_mib
