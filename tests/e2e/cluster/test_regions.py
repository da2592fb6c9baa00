# SPDX-License-Identifier: Apache-2.0
"""Clusters of two regions work together: requests, access control, and jobs of several regions."""
import contextlib
import json
import re
import select
import signal
import subprocess
import time

import pytest

from lib import BUILD, Failure, PlainAgent, check_contains
from lib.installed import (cluster_wait_until_ready, regions_connect, regions_create,
                           regions_start)
from lib.wire_node import Node

THREE_SERVERS = pytest.param(3, marks=pytest.mark.full)
each_size = pytest.mark.parametrize('server_count', [1, THREE_SERVERS])


class Region:
    """The servers and the client of a region."""

    def __init__(self, servers, clients):
        self.name, self.servers, (self.client,) = servers[0].region, servers, clients
        for agent in servers + clients:
            agent.spawn()

    @property
    def server(self):
        """Returns a running server."""
        return next(s for s in self.servers if s.proc.poll() is None)


class World:
    """Two regions, of which west is the authoritative one. They know each other after join_regions()."""

    def __init__(self, server_count):
        self.regions = regions_create(['west', 'east'], server_count)
        self.west, self.east = self.both = [Region(*region) for region in self.regions]

    def join_regions(self):
        regions_connect(self.regions)
        return self


JOB = '''
job "%(name)s" {
  %(more)s
  group "g" {
    %(group)s
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo here is $NOMAD_REGION; exec sleep 3600"]
      }
      resources {
        cpu    = 10
        memory = 10
      }
    }
  }
}
'''


def expect_refusal(request, *messages):
    """Fails if a request succeeds, or fails with another message."""
    try:
        request()
    except Failure as e:
        assert any(m in str(e) for m in messages), f'{e}\nexpected: {" or ".join(messages)}'
    else:
        raise Failure(f'a request did not fail with the message {" or ".join(messages)}')


def wait_for_line(stream, text):
    """Reads an event stream until a line contains the text. The server sends an empty line every 30 seconds."""
    end = time.monotonic() + 60
    while text not in (line := stream.readline()):
        if not line or time.monotonic() > end:
            raise Failure(f'{text} is not in the event stream')


@pytest.mark.parametrize('server_count', [pytest.param(1, marks=pytest.mark.quick), THREE_SERVERS])
def test_any_server_answers_for_both(server_count):
    """Agents forward requests to the other region: jobs, logs, commands, blocking queries, events and log messages."""
    w = World(server_count)
    west, east = w.west.server, w.east.server
    cluster_wait_until_ready(*w.regions[0])
    expect_refusal(lambda: west.get('/v1/jobs?region=east'), '500 No path to region')
    w.join_regions()
    members = {m['Name']: m['Tags']['region'] for m in west.get('/v1/agent/members')['Members']}
    assert len(members) == 2 * server_count and members['server1.east'] == 'east', members
    out = west.cli('server', 'members')
    assert 'server1.east' in out and 'server1.west' in out and out.count('true') == 2, out

    # A job of the other region, by a server of this region, then by its client.
    job = west.job_file(JOB % {'name': 'far', 'more': 'region = "east"', 'group': ''})
    west.cli('job', 'run', job)
    assert [j['ID'] for j in east.get('/v1/jobs')] == ['far'] and west.get('/v1/jobs') == []
    for a in west, w.west.client:
        alloc = a.get('/v1/job/far/allocations?region=east')[0]['ID']
        assert a.cli('alloc', 'logs', '-region=east', alloc) == 'here is east\n'
        assert a.cli('alloc', 'exec', '-region=east', alloc, '/bin/echo', 'hello') == 'hello\n'
        assert a.get(f'/v1/client/allocation/{alloc}/stats?region=east')['ResourceUsage']
        expect_refusal(lambda a=a: a.get('/v1/jobs?region=north'), '500 No path to region')
    expect_refusal(lambda: west.get(f'/v1/allocation/{alloc}'), 'alloc not found')

    # Blocking queries and event streams report changes in the other region.
    assert not west.get('/v1/job/far?region=east')['Stop']
    with west.open('/v1/event/stream?region=east&topic=Job') as events:
        assert events.readline() == b'{}\n'  # The subscription exists.
        east.cli('job', 'stop', '-detach', 'far')
        west.until(lambda: west.get(f'/v1/job/far?region=east&index={west.index}&wait=60s')['Stop'], 'a blocking query returns the stopped job')
        wait_for_line(events, b'"JobDeregistered"')
    monitor = subprocess.Popen([west.bin, 'monitor', '-region=east', '-server-id=leader', '-log-level=debug'], env=west.cli_env,
                               stdout=subprocess.PIPE, text=True)
    east.until(lambda: [server.get('/v1/jobs') for server in w.regions[1][0]] and  # One of them is the leader.
               select.select([monitor.stdout], [], [], 0.1)[0], 'a log message of the other region')
    assert monitor.poll() is None, monitor.stdout.read()


def open_agent_spawn(region, ip, role):
    agent = PlainAgent(BUILD, name=ip.replace('.', '-'), ip=ip, ports=(4646, 4647, 4648), dev=False)
    advertise = ''.join(f'  {kind} = "{ip}"\n' for kind in ('http', 'rpc', 'serf'))
    agent.config.write_text(f'{agent.config.read_text()}region = "{region}"\ndata_dir = "{agent.dir}/data"\n'
                            f'advertise {{\n{advertise}}}\n{role}')
    return agent.spawn()


OPEN_SERVER = '''
server {
  enabled              = true
  bootstrap_expect     = %d
  authoritative_region = "west"
  server_join {
    retry_join     = ["%s.1"]
    retry_interval = "2s"
  }
}
'''
OPEN_CLIENT = 'client {\n  enabled = true\n  servers = ["%s.1"]\n}\n'


@each_size
def test_in_the_open(server_count):
    """Regions without a gossip key and without certificates trust each other's servers. Their configuration is written by hand."""
    servers, clients = {}, {}
    for region, net in ('west', '127.0.31'), ('east', '127.0.32'):
        servers[region], *_ = [open_agent_spawn(region, f'{net}.{i + 1}', OPEN_SERVER % (server_count, net)) for i in range(server_count)]
        clients[region] = open_agent_spawn(region, f'{net}.101', OPEN_CLIENT % net)
    for server in servers.values():
        server.until(lambda: server.get('/v1/nodes')[0]['Status'] == 'ready', 'a ready node')
    west, east = servers.values()
    west.cli('server', 'join', f'{east.ip}:{east.serf}')
    for server, other in (west, 'east'), (east, 'west'):
        server.until(lambda: len(server.get('/v1/agent/members')['Members']) == 2 * server_count, 'each server knows all servers')
        server.until(lambda: server.get(f'/v1/nodes?region={other}')[0]['Name'] == clients[other].name, f'an answer of the region {other}')
    lost = open_agent_spawn('wset', '127.0.31.102', OPEN_CLIENT % '127.0.31')
    west.until(lambda: 'reason="No path to region" region=wset' in lost.log.read_text(), 'the misspelled region in the log of the client')


def test_forwarded_writes_reach_only_their_region():
    """Each region names the other as authoritative. A job lists only one of them."""
    west = open_agent_spawn('west', '127.0.35.1',
                            (OPEN_SERVER % (1, '127.0.35')).replace('"west"', '"east"'))
    east = open_agent_spawn('east', '127.0.36.1', OPEN_SERVER % (1, '127.0.36'))
    west.until(lambda: west.cli('server', 'join', f'{east.ip}:{east.serf}'), 'the join')
    west.until(lambda: west.get('/v1/namespaces?region=east'), 'a path to east')
    east.until(lambda: east.get('/v1/namespaces?region=west'), 'a path to west')
    expect_refusal(lambda: west.put('/v1/namespace/a', {'Name': 'a'}),
                   'set the same authoritative_region')
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/true'}}
    job = {'ID': 'a', 'Multiregion': {'Regions': [{'Name': 'west'}]},
           'TaskGroups': [{'Name': 'g', 'Tasks': [task]}]}
    west.put('/v1/jobs?region=east', {'Job': job})
    assert west.get('/v1/jobs') and not east.get('/v1/jobs')


def test_joining_region_keeps_what_it_uses():
    """A node pool with only a job, and a namespace with only a CSI volume, are in use."""
    west = open_agent_spawn('west', '127.0.33.1', OPEN_SERVER % (1, '127.0.33'))
    alone = (OPEN_SERVER % (1, '127.0.34')).replace('"west"', '"east"')
    east = open_agent_spawn('east', '127.0.34.1', alone)
    for server in west, east:
        server.until(lambda: server.get('/v1/namespaces'), 'a leader')
    for name in 'used', 'unused':
        east.put(f'/v1/namespace/{name}', {'Name': name})
        east.put(f'/v1/node/pool/{name}', {'Name': name})
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/true'},
            'CSIPluginConfig': {'ID': 'disks', 'Type': 'node', 'MountDir': '/csi'}}
    east.put('/v1/jobs', {'Job': {'ID': 'plugin', 'NodePool': 'used',
                                  'TaskGroups': [{'Name': 'g', 'Tasks': [task]}]}})
    modes = {'AccessMode': 'single-node-writer', 'AttachmentMode': 'file-system'}
    volume = {'ID': 'data', 'PluginID': 'disks', 'RequestedCapabilities': [modes]}
    east.put('/v1/volume/csi/data?namespace=used', {'Volumes': [volume]})
    east.kill()
    east.config.write_text(east.config.read_text().replace('_region = "east"',
                                                           '_region = "west"'))
    east.spawn()
    west.until(lambda: west.cli('server', 'join', f'{east.ip}:{east.serf}'), 'the join')
    for path in '/v1/namespaces', '/v1/node/pools':
        east.until(lambda: 'unused' not in str(east.get(path)), 'the replication')
        assert 'used' in [row['Name'] for row in east.get(path)]


@each_size
def test_with_certificates(server_count):
    """Each region has certificates with its own names, from the same authority. Requests go to the servers that answer."""
    w = World(server_count).join_regions()
    west = w.west.server
    assert west.get('/v1/nodes?region=east')[0]['Datacenter'] == 'east-1'
    for s in w.east.servers[:server_count // 2]:
        s.kill()
        west.until(lambda: west.get('/v1/nodes?region=east'), 'the answer of another server')
    for s in w.east.servers[server_count // 2:]:
        s.kill()
    expect_refusal(lambda: west.get('/v1/nodes?region=east'), '500 rpc error: ', '500 No path to region')
    for s in w.east.servers:
        s.spawn()
    west.until(lambda: west.get('/v1/nodes?region=east'), 'the region answers again')


def test_tokens_of_another_region():
    """A local token works through other regions, but the identity of a node does not."""
    ((first,), (client,)), ((east,), _) = regions_start(['global', 'east'])
    client.token = east.put('/v1/acl/token', {'Type': 'management'})['SecretID']
    large = {'Path': 'large', 'Items': {'text': 'x' * 65500}}
    expect_refusal(lambda: client.put('/v1/var/large', large), 'Permission denied')
    client.put('/v1/var/large?region=east', large)

    node = Node(first)
    node.close()
    path = f'/v1/node/{node.id}?region=global'
    first.token = east.token = node.token
    assert first.get(path)
    expect_refusal(lambda: east.get(path), 'a node must call its own region')


def test_region_becomes_authoritative():
    """The region has copies of the tokens, but no record of the bootstrap."""
    east = World(1).join_regions().east.server
    east.kill()
    with east.cluster_config() as config:
        config['server']['authoritative_region'] = 'east'
    east.spawn()
    east.until(lambda: east.get('/v1/acl/tokens'), 'a leader')
    with pytest.raises(Failure, match=r'already done \(reset index: 1\)'):
        east.put('/v1/acl/bootstrap')
    (east.data / 'server/acl-bootstrap-reset').write_text('1')
    assert east.put('/v1/acl/bootstrap')['Type'] == 'management'
    expect_refusal(lambda: east.put('/v1/acl/bootstrap'), 'ACL bootstrap already done')


@each_size
@pytest.mark.full
def test_what_all_share_is_written_in_one(server_count):
    """Policies, roles, global tokens, login methods, quotas, namespaces and node pools are written in the authoritative region,
    and replicated to the others."""
    w = World(server_count)
    west, east = w.west.server, w.east.server

    def bootstrap_needs_west():
        expect_refusal(lambda: east.put('/v1/acl/bootstrap'), 'No path to region')
        return True
    east.until(bootstrap_needs_west, 'the other region cannot create the first token')
    w.join_regions()
    expect_refusal(lambda: east.put('/v1/acl/bootstrap'), 'ACL bootstrap already done')
    with pytest.raises(Failure, match='ACL bootstrap already done'):
        west.put('/v1/acl/bootstrap?region=east')

    def wait_for_objects(path, names, key='Name', at=w.both):
        """Waits until the regions have exactly these objects."""
        for r in at:
            r.server.until(lambda r=r: {x[key] for x in r.server.get(path)} == names, f'{path} of {r.name} is {names}')
    east.put('/v1/acl/policy/reads', {'Name': 'reads', 'Rules': 'namespace "*" { policy = "read" }'})
    wait_for_objects('/v1/acl/policies', {'reads'})
    east.put('/v1/acl/role', {'Name': 'readers', 'Policies': [{'Name': 'reads'}]})
    wait_for_objects('/v1/acl/roles', {'readers'})
    far = east.put('/v1/acl/token', {'Name': 'far', 'Type': 'client', 'Policies': ['reads'], 'Global': True})
    east.put('/v1/acl/token', {'Name': 'near', 'Type': 'client', 'Policies': ['reads']})
    wait_for_objects('/v1/acl/tokens', {'Bootstrap Token', 'far'}, at=[w.west])
    ended = west.put('/v1/acl/token', {'Type': 'management', 'Global': True})
    path = f'/v1/acl/token/{ended["AccessorID"]}'
    east.until(lambda: east.get(path), 'the copy of the token')
    west.call('DELETE', f'{path}?region=east')
    expect_refusal(lambda: west.get(path), 'ACL token not found')
    wait_for_objects('/v1/acl/tokens', {'Bootstrap Token', 'far', 'near'}, at=[w.east])
    east.put('/v1/acl/auth-method', {'Name': 'sso', 'Type': 'JWT', 'TokenLocality': 'local', 'MaxTokenTTL': '1h',
                                     'Config': {'JWTValidationPubKeys': ['x'], 'JWTSupportedAlgs': ['RS256']}})
    wait_for_objects('/v1/acl/auth-methods', {'sso'})
    east.put('/v1/acl/binding-rule', {'AuthMethod': 'sso', 'BindType': 'policy', 'BindName': 'reads'})
    wait_for_objects('/v1/acl/binding-rules', {'sso'}, 'AuthMethod')
    east.put('/v1/quota', {'Name': 'some', 'Limits': [{'Region': r, 'RegionLimit': {'CPU': 1000}}
                                                      for r in ('east', 'west')]})
    east.put('/v1/namespace/apps', {'Name': 'apps', 'Quota': 'some'})
    wait_for_objects('/v1/quotas', {'some'})
    wait_for_objects('/v1/namespaces', {'default', 'apps'})
    east.put('/v1/node/pool/gpu', {'Name': 'gpu'})
    wait_for_objects('/v1/node/pools', {'all', 'default', 'gpu'})

    # Each change of an existing object is replicated, too.
    west.put('/v1/sentinel/policy/all', {'Name': 'all', 'Scope': 'submit-job', 'EnforcementLevel': 'advisory', 'Policy': 'main = rule { true }'})
    east.until(lambda: east.get('/v1/sentinel/policies'), 'the Sentinel policy in east')
    role, = west.get('/v1/acl/roles')
    rule, = west.get('/v1/acl/binding-rules')
    for path, changes in {
            '/v1/acl/policy/reads': {'Description': 'new', 'Rules': 'namespace "*" { policy = "read" }\nnode { policy = "read" }'},
            f'/v1/acl/role/{role["ID"]}': {'Description': 'new', 'Name': 'viewers'},
            f'/v1/acl/token/{far["AccessorID"]}': {'Roles': [{'ID': role['ID'], 'Name': 'viewers'}]},
            '/v1/acl/auth-method/sso': {'MaxTokenTTL': '2h0m0s', 'TokenLocality': 'global'},
            f'/v1/acl/binding-rule/{rule["ID"]}': {'Selector': 'value.team == ops', 'BindName': 'other'},
            '/v1/quota/some': {'Description': 'new'},
            '/v1/namespace/apps': {'Description': 'new', 'Meta': {'team': 'ops'}},
            '/v1/node/pool/gpu': {'Description': 'new', 'Meta': {'team': 'ops'}},
            '/v1/sentinel/policy/all': {'EnforcementLevel': 'hard-mandatory', 'Policy': 'main = rule { 1 < 2 }'}}.items():
        for member, value in changes.items():
            west.put(path, west.get(path) | {member: value})
            east.until(lambda: east.get(path)[member] == value, f'the new {member} of {path} in east')

    # These changes keep the Hash.
    for path, member, values in [
            ('/v1/namespace/apps', 'Meta', [{'a': 'bc'}, {'ab': 'c'}]),
            ('/v1/node/pool/gpu', 'Meta', [{'a': 'bc'}, {'ab': 'c'}]),
            (f'/v1/acl/token/{far["AccessorID"]}', 'Policies', [['re', 'ads'], ['reads']])
    ]:
        for value in values:
            west.put(path, west.get(path) | {member: value})
            east.until(lambda: east.get(path)[member] == value, f'{value} in {path}')

    # A global token is valid in both regions. Objects that one region uses cannot be deleted in the other.
    job = {'ID': 'a', 'Namespace': 'apps', 'Region': 'east', 'Datacenters': ['*'], 'Type': 'batch',
           'TaskGroups': [{'Name': 'g', 'Tasks': [{'Name': 't', 'Driver': 'raw_exec',
                                                   'Config': {'command': '/bin/sleep', 'args': ['999']}}]}]}
    west.put('/v1/jobs?namespace=apps', {'Job': job})
    expect_refusal(lambda: west.call('DELETE', '/v1/namespace/apps'),
            'namespace "apps" has non-terminal jobs in regions: [east]')
    west.token = far['SecretID']
    assert [j['ID'] for j in west.get('/v1/jobs?region=east&namespace=apps')] == ['a']

    def region_usage(region):
        usage = west.get(f'/v1/quota/usage/some?region={region}')
        return [u['RegionLimit']['CPU'] for u in usage['Used'].values()]
    west.until(lambda: [region_usage('east'), region_usage('west')] == [[100], [0]], 'each region has its own part of a quota')
    expect_refusal(lambda: west.call('DELETE', '/v1/job/a?region=east&namespace=apps'), 'Permission denied')
    west.token = west.management_token
    west.call('DELETE', '/v1/job/a?region=east&namespace=apps')
    west.until(lambda: region_usage('east') == [0], 'the end of the stopped allocation')
    west.call('DELETE', '/v1/job/a?region=east&namespace=apps&purge=true')

    # A job of both regions is checked in both with the caller's token. Then the servers register it.
    text = BOTH % {'word': 'x', 'how': '', 'fails': 'none'}
    both = {'Job': west.put('/v1/jobs/parse', {'JobHCL': text, 'Canonicalize': True})}
    west.token = far['SecretID']
    expect_refusal(lambda: west.put('/v1/jobs', both), 'Permission denied')
    west.token = west.management_token
    west.put('/v1/jobs', both)
    Both(w).wait_for_deployments('successful', 'successful')
    assert west.get('/v1/job/both?region=east')['Version'] == 0
    west.call('DELETE', '/v1/job/both?global=true&purge=true')
    wait_for_objects('/v1/jobs', set(), 'ID')

    # A region that did not run gets all changes, and also deletions, when it runs again.
    for s in w.east.servers:
        s.kill()
    west.call('DELETE', '/v1/acl/policy/reads')
    west.call('DELETE', f'/v1/acl/token/{far["AccessorID"]}')
    for i in range(600):
        west.put(f'/v1/node/pool/p{i}', {'Name': f'p{i}'})
    for s in w.east.servers:
        s.spawn()
    wait_for_objects('/v1/acl/policies', set())
    wait_for_objects('/v1/acl/tokens', {'Bootstrap Token', 'near'}, at=[w.east])
    wait_for_objects('/v1/node/pools', {'all', 'default', 'gpu'} | {f'p{i}' for i in range(600)}, at=[w.east])
    west.until(lambda: not [j for r in w.both for j in west.get(f'/v1/jobs?namespace=apps&region={r.name}')], 'no region has a job there')
    expect_refusal(lambda: west.call('DELETE', '/v1/namespace/apps'), 'has the quota "some"')
    west.put('/v1/namespace/apps', {'Name': 'apps'})
    west.call('DELETE', '/v1/namespace/apps')
    wait_for_objects('/v1/namespaces', {'default'})
    west.call('DELETE', '/v1/quota/some')
    wait_for_objects('/v1/quotas', set())


BOTH = '''
job "both" {
  multiregion {
    strategy {
      max_parallel = 1
      on_failure   = "%(how)s"
    }
    region "west" {
      count       = 2
      datacenters = ["west-1"]
    }
    region "east" {
      count = 1
      meta {
        side  = "right"
        shell = "%(fails)s" == "east" ? "local/missing" : "/bin/sh" # A program that starts could become healthy before it ends.
      }
    }
  }
  meta {
    side  = "none"
    shell = "/bin/sh"
  }
  update {
    min_healthy_time  = "500ms"
    healthy_deadline  = "20s"
    progress_deadline = "30s"
    auto_revert       = true
  }
  group "g" {
    count = 0
    restart {
      attempts = 0
      mode     = "fail"
    }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "${NOMAD_META_shell}"
        args    = ["-c", "echo %(word)s $NOMAD_META_side; exec sleep 3600"]
      }
      resources {
        cpu    = 10
        memory = 10
      }
    }
  }
}
'''


class Both:
    """The job "both" in each region."""

    def __init__(self, w):
        self.w = w

    def run(self, at, word, how='', fails='none', code=0):
        return at.cli('job', 'run', at.job_file(BOTH % {'word': word, 'how': how, 'fails': fails}), code=code)

    def deployment_states(self, version=None):
        """Returns the status of the version's deployment in each region. The default is the newest version."""
        found = {}
        for r in self.w.both:
            all_ = r.server.get('/v1/job/both/deployments')
            found[r.name] = next((d['Status'] for d in all_ if version in (None, d['JobVersion'])), '')
        return found

    def job_versions(self):
        return {r.server.get('/v1/job/both')['Version'] for r in self.w.both}

    def wait_for_deployments(self, west, east, version=None):
        """Waits until the deployments of the two regions have these statuses."""
        expected = {'west': west, 'east': east}
        try:
            self.w.west.server.until(lambda: self.deployment_states(version) == expected, f'deployments {expected}', 120)
        except Failure as e:
            logs = '\n'.join(a.tail(8) for r in self.w.both for a in r.servers)
            raise Failure(f'{e}\nthey are {self.deployment_states(version)}\n{logs}') from None

    def promote(self, version):
        """Promotes the canary of each region when it is healthy."""
        for r in self.w.west, self.w.east:
            r.server.until(lambda r=r: (d := r.server.get('/v1/job/both/deployment'))['JobVersion'] == version and d['TaskGroups']['g']['HealthyAllocs'],
                           f'a healthy canary in {r.name}')
            r.server.cli('job', 'promote', '-detach', 'both')

    def wait_for_output(self, word):
        """Waits until each region runs its number of allocations, and each task has printed the word."""
        for r, n, side in (self.w.west, 2, 'none'), (self.w.east, 1, 'right'):
            r.server.until(lambda r=r, n=n: len(r.server.allocs('both', 'running')) == n, f'{n} running allocations in {r.name}')
            for a in r.server.allocs('both', 'running'):
                r.server.until(lambda r=r, a=a, side=side: r.server.cli('alloc', 'logs', a['ID']) == f'{word} {side}\n',
                            f'the output {word} in {r.name}')


def test_failed_revert_is_repeated_in_both():
    """The revert fails only in east, and is repeated in west."""
    w = World(1).join_regions()
    west, east, job = w.west.server, w.east.server, Both(w)
    text = BOTH.replace('auto_revert       = true', 'canary = 1')
    for version, word in enumerate(['one', 'two']):
        west.cli('job', 'run', '-detach', west.job_file(text % {'word': word, 'how': 'fail_local', 'fails': ''}))
        if version:
            job.promote(version)
        job.wait_for_deployments('successful', 'successful', version)
    west.cli('job', 'revert', '-detach', 'both', '0')  # No region finishes without a promotion.
    east.until(lambda: job.deployment_states(2)['east'], 'the revert in east')
    east.cli('deployment', 'fail', '-detach', east.get('/v1/job/both/deployment')['ID'])
    west.cli('job', 'revert', '-detach', 'both', '0')
    job.promote(3)
    job.wait_for_deployments('successful', 'successful', 3)
    job.wait_for_output('one')


@each_size
@pytest.mark.timeout(400)
def test_one_job_in_both(server_count):
    """A job of two regions is deployed in one region after the other, reverted, stopped and purged."""
    w = World(server_count).join_regions()
    west, east, job = w.west.server, w.east.server, Both(w)
    plan = west.cli('job', 'plan', west.job_file(BOTH % {'word': 'a', 'how': '', 'fails': ''}), code=1)
    assert 'Region: "west"' in plan and '(2 create)' in plan and '(1 create)' in plan, plan
    assert 'Job registration successful' in job.run(east, 'one')
    job.wait_for_deployments('successful', 'successful')
    job.wait_for_output('one')
    status = east.cli('job', 'status', 'both')
    assert 'Multiregion Deployment' in status and status.count('successful\n') == 3, status

    job.run(west, 'two', 'fail_local', 'east')  # Only the deployment in east fails, and is reverted.
    job.wait_for_deployments('blocked', 'failed', 1)
    expect_refusal(lambda: job.run(west, 'two', 'explode'), 'on_failure')
    d = west.get('/v1/job/both/deployments')[0]['ID']
    assert 'another region has failed' in west.cli('deployment', 'status', '-monitor', d, code=1, NOMAD_CLI_SHOW_HINTS='1')
    assert 'unblocked' in west.cli('deployment', 'unblock', d)
    job.wait_for_deployments('successful', 'failed', 1)

    job.run(west, 'three', 'fail_all', 'east')  # Both regions revert to their last stable version.
    job.wait_for_deployments('failed', 'failed', 3)  # Version 2 only exists in east.
    job.run(east, 'four')
    job.wait_for_deployments('successful', 'successful')
    job.wait_for_output('four')
    assert job.job_versions() == {5}, job.job_versions()

    west.cli('job', 'revert', 'both', '0')  # West is blocked until east has finished.
    west.until(lambda: job.job_versions() == {6}, 'the same version in both')
    job.wait_for_deployments('successful', 'successful', 6)
    job.wait_for_output('one')
    west.cli('job', 'stop', '-global', '-detach', 'both')
    assert all(r.server.get('/v1/job/both')['Stop'] for r in w.both)

    # The versions of a purged job begin with 0 again, also if it had one region meanwhile.
    west.cli('job', 'stop', '-global', '-purge', '-detach', 'both')
    alone = re.sub(r'    region "east".*?\n    }\n', '', BOTH % {'word': 'five', 'how': '', 'fails': ''}, flags=re.S)
    assert 'east' not in alone
    west.cli('job', 'run', '-detach', west.job_file(alone))
    west.cli('job', 'stop', '-purge', '-detach', 'both')
    job.run(west, 'six')
    job.wait_for_deployments('successful', 'successful')
    job.wait_for_output('six')
    assert job.job_versions() == {0}, job.job_versions()


@each_size
def test_it_settles_whatever_ends(server_count):
    """A deployment continues after all servers were killed. A job needs all of its regions. Of two registrations at the same time,
    one wins in both regions."""
    w = World(server_count).join_regions()
    west, job = w.west.server, Both(w)
    job.run(west, 'one')
    for r in w.both:
        for s in r.servers:
            s.kill()
        for s in r.servers:
            s.spawn()
    job.wait_for_deployments('successful', 'successful')
    assert job.job_versions() == {0}

    for s in w.east.servers:
        s.kill()
    expect_refusal(lambda: job.run(west, 'two'), 'east')
    assert west.get('/v1/job/both')['Version'] == 0
    for s in w.east.servers:
        s.spawn()
    west.until(lambda: west.get('/v1/jobs?region=east'), 'the region answers again')

    # Two registrations at the same time
    jobs = [r.server.job_file(BOTH % {'word': r.name, 'how': '', 'fails': ''}) for r in w.both]
    racing = [subprocess.Popen([r.server.bin, 'job', 'run', j], env=r.server.cli_env,
                               stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
              for r, j in zip(w.both, jobs)]
    output = [p.communicate(timeout=300)[0] for p in racing]
    assert any('successful' in s for s in output), output

    def common_version():
        """Returns the name of the region whose registration both regions have."""
        scripts = [json.dumps(r.server.get('/v1/job/both')['TaskGroups'][0]['Tasks'][0]['Config']) for r in w.both]
        return next((r.name for r in w.both if all(f'echo {r.name} ' in s for s in scripts)), None)
    west.until(lambda: len(job.job_versions()) == 1 and common_version(), 'the same job in both regions')
    job.wait_for_deployments('successful', 'successful')
    job.wait_for_output(common_version())


@pytest.mark.full
@pytest.mark.timeout(2400)
def test_under_trouble(chance):
    """Jobs are registered in either region while servers are killed and paused. Afterwards the regions agree."""
    w = World(3).join_regions()
    job = Both(w)
    servers = [s for r in w.both for s in r.servers]
    for i in range(20):
        s, silent = chance.choice(servers), chance.choice((True, False))
        if silent:
            s.proc.send_signal(signal.SIGSTOP)
        else:
            s.kill()
        at = chance.choice([x for x in servers if x is not s])
        with contextlib.suppress(Failure, subprocess.TimeoutExpired):
            job.run(at, f'try{i}')
        time.sleep(chance.uniform(0, 3))
        if silent:
            s.proc.send_signal(signal.SIGCONT)
        else:
            s.spawn()
    west = w.west.server
    west.until(lambda: 'successful' in job.run(west, 'calm', code=None), 'the registration of the job')
    job.wait_for_deployments('successful', 'successful')
    assert len(job.job_versions()) == 1, job.job_versions()
    job.wait_for_output('calm')


def test_validation_asks_each_region():
    w = World(1).join_regions()
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/sleep', 'args': ['600']}}
    group = {'Name': 'g', 'Count': 0, 'Tasks': [task]}
    regions = [{'Name': 'west', 'Count': 0}, {'Name': 'east', 'Count': 1}]
    job = {'Job': {'ID': 'j', 'Multiregion': {'Regions': regions}, 'TaskGroups': [group]}}

    def validate(code, *options):
        return w.west.server.cli('job', 'validate', *options, '-json', '-', stdin=json.dumps(job), code=code)

    w.west.server.put('/v1/jobs', job)
    w.east.server.until(lambda: w.east.server.get('/v1/job/j/summary')['Summary']['g']['Running'], 'the allocation in the east')
    group['Name'] = 'h'
    validate(0)
    task['User'] = 'missing'
    check_contains(validate(1), 'Region "east" refuses', 'would stop running')
    del job['Job']['Multiregion']
    check_contains(validate(0, '-region=north'), 'The agent has returned an error')
