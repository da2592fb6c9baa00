# SPDX-License-Identifier: Apache-2.0
"""Credentials stop working when the operator ends them: root keys, the certificates and tokens of a banned machine, and gossip keys."""
import base64
import concurrent.futures
import contextlib
import hashlib
import http.client
import http.server
import json
import os
import re
import signal
import ssl
import subprocess
import threading
import time
import urllib.error
import urllib.request
import uuid

import pytest

from lib import Agent, Failure, check_contains, check_equal, cluster_start, fail_unless
from lib.hostile import job_submit, shell
from lib.installed import cluster_wait_until_ready, regions_start, tls_context
from lib.oidc import Key
from lib.wire_node import Node, Session

JOB = '''
job "reader" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["3600"]
      }
      identity {
        file = true
      }
      template {
        data        = "{{ with nomadVar \\"nomad/jobs/reader\\" }}{{ .word }}{{ end }}"
        destination = "local/word"
        change_mode = "noop"
      }
    }
  }
}
'''
IDENTITIES = '''
      identity {
        name = "other"
        aud  = ["other"]
      }
      identity {
        name        = "tls"
        certificate = true
      }
'''
PROXY = '''
    network {
      port "http" {}
      port "https" {}
    }
    dynamic "service" {
      for_each = ["http", "https"]
      content {
        name     = service.value
        port     = service.value
        provider = "nomad"
      }
    }
    volume "data" {
      type            = "csi"
      source          = "data"
      access_mode     = "single-node-writer"
      attachment_mode = "file-system"
    }
    task "t" {
      user = "65532:65532"
      ingress_plugin {
        type = "traefik"
      }
'''
VARIABLE = '/v1/var/nomad/jobs/reader'


def status_with(server, token, path):
    try:
        with urllib.request.urlopen(urllib.request.Request(server.addr + path, headers={'X-Nomad-Token': token}), timeout=60) as answer:
            return answer.status
    except urllib.error.HTTPError as error:
        return error.code


def openssl(*args, stdin=None):
    return subprocess.run(['openssl', *args], input=stdin, capture_output=True, check=True).stdout


def key_create(folder):
    """Returns the file of a new private key, and its public half."""
    path = folder / f'{uuid.uuid4()}.key'
    openssl('ecparam', '-name', 'prime256v1', '-genkey', '-noout', '-out', path)
    return path, openssl('pkey', '-in', path, '-pubout').decode()


class Certificate:
    """A certificate and its key in the hands of an attacker."""

    def __init__(self, server, text, key):
        self.text, self.key, path = text, key, server.dir / f'{uuid.uuid4()}.pem'
        path.write_text(text)
        self.context = ssl.create_default_context(cafile=server.founder.etc / 'tls/ca.pem')
        self.context.load_cert_chain(path, key)

    def call(self, server, method, **request):
        """Sends one request over a new connection."""
        session = Session(server, None, self.context)
        return session.call(method, {'Region': server.region, **request})

    def register(self, server, **members):
        """Registers a node with a new ID."""
        node = {'ID': str(uuid.uuid4()), 'SecretID': str(uuid.uuid4()), 'Datacenter': 'dc1', 'Name': 'new', 'Attributes': {'a': 'b'}, **members}
        self.call(server, 'Node.Register', Node=node, CreateNodePool=True)
        return node['ID']

    def renew(self, server, over=None):
        """Returns the renewed certificate. The connection has the certificate `over`, or this one."""
        key, public = key_create(server.dir)
        proof = base64.b64encode(openssl('dgst', '-sha256', '-sign', self.key, stdin=public.encode())).decode()
        return Certificate(server, (over or self).call(server, 'Cluster.Renew', Cert=self.text, Key=public, Proof=proof)['Cert'], key)


def secret_create(server, *options):
    """Returns the token in a new join secret."""
    text = re.search(r'^nomad-join-(\S+)', server.cli('cluster', 'secret', '-for=1h', *options), re.M)[1]
    return json.loads(base64.urlsafe_b64decode(text + '==='))['Token']


def machine_join(server, token, route='client'):
    """Returns the certificate of a new machine, or the status of the refusal."""
    key, public = key_create(server.dir)
    connection = http.client.HTTPSConnection(server.ip, server.http, context=tls_context(), source_address=('127.0.0.9', 0))
    connection.request('PUT', f'/v1/cluster/join/{route}', json.dumps({'Name': 'new', 'Address': '127.0.0.9', 'PublicKey': public}),
                       {'X-Nomad-Token': token})
    answer = connection.getresponse()
    return Certificate(server, json.load(answer)['Cert'], key) if answer.status == 200 else answer.status


def node_ids(server):
    return {node['ID'] for node in server.get('/v1/nodes')}


def test_removed_root_key():
    """An identity ends with its key, also in a query that is already waiting. The node and its task get new identities."""
    agent = Agent(config='server {\n  min_heartbeat_ttl = "1s"\n}').start()
    agent.cli('var', 'put', 'nomad/jobs/reader', 'word=first')
    agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    alloc = agent.wait_for_alloc('reader')['ID']
    folder = agent.data / 'alloc' / alloc / 't'
    stolen = (folder / 'secrets/nomad_token').read_text()
    check_equal(status_with(agent, stolen, VARIABLE), 200)
    (old_key,) = agent.get('/v1/operator/keyring/keys')
    agent.cli('operator', 'root', 'keyring', 'rotate', '-now', '-full')
    agent.until(lambda: 'rekeying' not in agent.cli('operator', 'root', 'keyring', 'list'), 'the variable has the new key')
    waiting = agent.connection()
    waiting.request('GET', f'{VARIABLE}?index={agent.get(VARIABLE)["ModifyIndex"]}', headers={'X-Nomad-Token': stolen})
    check_equal(status_with(agent, stolen, VARIABLE), 200)

    agent.cli('operator', 'root', 'keyring', 'remove', old_key['KeyID'])
    check_equal(status_with(agent, stolen, VARIABLE), 403)
    agent.cli('var', 'put', '-force', 'nomad/jobs/reader', 'word=second')
    check_equal(waiting.getresponse().status, 403)
    agent.until(lambda: status_with(agent, (folder / 'secrets/nomad_token').read_text(), VARIABLE) == 200, 'a new identity in the task')
    agent.until(lambda: (folder / 'local/word').read_text() == 'second', 'the new value in the template')
    check_equal([(each['ID'], each['ClientStatus']) for each in agent.allocs('reader')], [(alloc, 'running')])


def test_dump_of_the_log_has_no_token_of_a_caller():
    server = Agent(jobs=False).start(node=False)
    deleted = server.put('/v1/acl/token', {'Type': 'management'})
    server.cli('acl', 'token', 'delete', deleted['AccessorID'])
    server.stop()
    dump = server.cli('operator', 'raft', 'logs', str(server.data))
    assert deleted['AccessorID'] in dump and deleted['SecretID'] not in dump and server.token not in dump


def test_log_has_no_token_of_a_caller():
    """The log contains a token once, in the entry that creates it."""
    server = Agent(jobs=False).start(node=False)
    secret = server.put('/v1/acl/token', {'Type': 'management'})['SecretID']
    for path, body in (('/v1/namespace/team', {'Name': 'team'}), ('/v1/acl/policy/reader', {'Name': 'reader', 'Rules': 'node { policy = "read" }'}),
                       ('/v1/node/pool/edge', {'Name': 'edge'}), ('/v1/operator/scheduler/configuration', {'SchedulerAlgorithm': 'spread'})):
        with contextlib.closing(server.connection(30)) as connection:
            connection.request('PUT', path, json.dumps(body), {'X-Nomad-Token': secret})
            check_equal(connection.getresponse().status, 200)
    server.stop()
    log = b''.join(path.read_bytes() for path in (server.data / 'server').rglob('*') if path.is_file())
    check_equal(log.count(secret.encode()) + log.count(uuid.UUID(secret).bytes), 1)


def leader_and_follower_start():
    servers, _ = cluster_start(servers=3, clients=0, jobs=False)
    leader = next(server for server in servers if server.get('/v1/status/leader').endswith(f':{server.rpc}'))
    return leader, next(server for server in servers if server is not leader)


def check_refused_during_start(server, attempt, refusal, start=None):
    """Starts a stopped server, or calls start(), and repeats attempt() without a pause until the server is up to date. Each attempt must fail."""
    is_current = threading.Event()

    def repeat():
        while True:
            is_last = is_current.is_set()
            try:
                return f'accepted: {attempt()}'
            except (OSError, RuntimeError, http.client.HTTPException) as error:
                if is_last:
                    return str(error)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        results = [pool.submit(repeat) for _ in range(3)]
        try:
            (start or server.spawn)()
            server.until(lambda: server.put('/v1/var/mark', {'Items': {'a': 'b'}}), 'a write')
            server.until(lambda: server.get('/v1/var/mark?stale'), 'the write on this server')
            # The leader can have answered that read. Only a server that has caught up opens a stream.
            server.until(lambda: server.open('/v1/event/stream', timeout=30), 'an event stream').close()
        finally:
            is_current.set()
        for result in results:
            check_contains(result.result(), refusal)


def test_starting_server_admits_no_ended_certificate():
    """A follower listens before it has the state with the ban."""
    leader, follower = leader_and_follower_start()
    secret = secret_create(leader)
    first, spare = machine_join(leader, secret), machine_join(leader, secret)
    node_id = first.register(leader)
    secret_revoke(leader, secret)
    leader.cli('node', 'purge', '-ban', node_id)
    follower.stop()
    check_refused_during_start(follower, lambda: spare.register(follower), 'a ban has ended')
    check_equal(leader.get('/v1/nodes'), [])


def test_starting_server_keeps_node_pools_apart():
    """A machine has stolen the token of a node in another pool."""
    leader, follower = leader_and_follower_start()
    leader.put('/v1/node/pool/dmz', {'Name': 'dmz'})
    victim = Node(leader, context=machine_join(leader, secret_create(leader)).context)
    thief = machine_join(leader, secret_create(leader, '-node-pool=dmz'), 'client?node_pool=dmz')
    follower.stop()
    check_refused_during_start(follower, lambda: thief.call(follower, 'Node.GetClientAllocs', AuthToken=victim.token, NodeID=victim.id,
                                                            SecretID=victim.node['SecretID']), 'not in the node pool')


@pytest.mark.parametrize('path', ['/v1/acl/tokens?stale', '/v1/event/stream'])
@pytest.mark.parametrize('absence', ['stopped', 'paused', 'paused leader'])
def test_returning_server_accepts_no_deleted_token(absence, path):
    """The log of the absent server ends long before the deletion. After a pause, old messages wait in its connections."""
    present, absent = leader_and_follower_start()
    token = present.put('/v1/acl/token', {'Type': 'management'})
    absent.until(lambda: absent.get(f'/v1/acl/token/{token["AccessorID"]}?stale'), 'the token on the follower')
    if absence == 'paused leader':
        present, absent = absent, present
    if absence == 'stopped':
        absent.stop()
    else:
        os.kill(absent.proc.pid, signal.SIGSTOP)
    paused_at = time.monotonic()
    present.until(lambda: present.get('/v1/status/leader') not in ('', f'127.0.0.1:{absent.rpc}'), 'a leader')
    number = 0
    while number < 200 or time.monotonic() < paused_at + 5:  # A shorter pause is a normal delay of replication.
        present.put_as_operator(f'/v1/var/filler/{number % 200}', b'{"Items":{"a":"%s"}}' % (b'x' * 50000), 30)
        number += 1
    present.cli('acl', 'token', 'delete', token['AccessorID'])

    def attempt():
        with contextlib.closing(absent.connection(30)) as connection:
            connection.request('GET', path, headers={'X-Nomad-Token': token['SecretID']})
            if (status := connection.getresponse().status) != 200:
                raise RuntimeError(f'status {status}')
    check_refused_during_start(absent, attempt, 'status 403', None if absence == 'stopped' else lambda: os.kill(absent.proc.pid, signal.SIGCONT))


def test_region_notices_a_reused_namespace_name():
    """The deletion and the next creation reach the second region as one change. Its task outlives the namespace."""
    ((first,), _), ((second,), _) = regions_start(['west', 'global'], clients=0)
    node = Node(second)
    variable = f'{VARIABLE}?namespace=team'

    def describe(text):
        first.put('/v1/namespace/team', {'Name': 'team', 'Description': text})
        second.until(lambda: second.get('/v1/namespace/team')['Description'] == text, 'the copy of the namespace')
        second.put(variable, {'Items': {'owner': text}})
    first.put('/v1/namespace/team', {'Name': 'team'})
    second.until(lambda: second.get('/v1/namespace/team'), 'the namespace')
    second.cli('job', 'run', '-detach', second.job_file(JOB.replace('  group', '  namespace = "team"\n  group')))
    (alloc,) = second.until(node.list_allocations, 'an allocation on the node')
    node.update_allocation(alloc, 'running')
    second.cli('job', 'stop', '-detach', '-namespace=team', 'reader')
    second.until(lambda: second.get('/v1/job/reader?namespace=team')['Status'] == 'dead', 'a dead job')
    describe('changed')
    check_equal(status_with(second, alloc['SignedIdentities']['t'], variable), 200)
    second.cli('var', 'purge', '-namespace=team', VARIABLE.removeprefix('/v1/var/'))
    # The copy pauses after each change, so that the next two arrive as one.
    connection = first.connection(30)
    for method, description in ('PUT', 'leaving'), ('DELETE', ''), ('PUT', 'next'):
        connection.request(method, '/v1/namespace/team', json.dumps({'Name': 'team', 'Description': description}), {'X-Nomad-Token': first.token})
        response = connection.getresponse()
        assert response.status == 200, response.read()
        response.read()
    describe('next')
    check_equal(status_with(second, alloc['SignedIdentities']['t'], variable), 403)


def test_dead_job_does_not_start_in_the_next_namespace():
    """The job is dead because its node is down. The node returns after another team has got the name of the namespace."""
    server = Agent(jobs=False).start(node=False)
    node = Node(server)
    server.put('/v1/namespace/team', {'Name': 'team'})
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/true'}}
    server.put('/v1/jobs', {'Job': {'ID': 'old', 'Type': 'sysbatch', 'Namespace': 'team', 'TaskGroups': [
        {'Name': 'g', 'Tasks': [task]}]}})
    server.put('/v1/jobs', {'Job': {'ID': 'scaled', 'Type': 'batch', 'Namespace': 'team', 'TaskGroups': [
        {'Name': 'g', 'Count': 0, 'Scaling': {'Max': 1, 'Enabled': True}, 'Tasks': [task]}]}})
    (alloc,) = server.until(node.list_allocations, 'an allocation on the node')
    node.update_allocation(alloc, 'running')
    node.heartbeats = node.lives = False
    node.update_status('down')
    server.until(lambda: {job['Status'] for job in server.get('/v1/jobs?namespace=team')} == {'dead'}, 'dead jobs')
    server.cli('namespace', 'delete', 'team')
    server.put('/v1/namespace/team', {'Name': 'team'})
    other = Node(server, name='other')
    node.update_status('ready')
    node.update_allocation(alloc, 'failed')
    node.update_status('ready')
    server.until(lambda: 'pending' not in [each['Status'] for each in server.get('/v1/job/old/evaluations?namespace=team')], 'the evaluations')
    check_equal(other.list_allocations(), [])
    check_equal([server.get('/v1/job/old?namespace=team')['Stop'], server.get('/v1/scaling/policies?namespace=team')], [True, []])


def test_dead_job_stays_dead_in_the_next_namespace():
    server = Agent(jobs=False).start(node=False)
    server.put('/v1/namespace/team', {'Name': 'team'})
    server.put('/v1/jobs', {'Job': {'ID': 'idle', 'Namespace': 'team', 'TaskGroups': [
        {'Name': 'g', 'Count': 0, 'Tasks': [{'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/true'}}]}]}})
    server.until(lambda: server.cli('system', 'gc') is not None and not server.get('/v1/job/idle/evaluations?namespace=team'), 'no evaluations')
    server.cli('namespace', 'delete', 'team')
    check_equal([(job['Status'], job['Stop']) for job in server.get('/v1/jobs?namespace=*')], [('dead', False)])
    server.put('/v1/namespace/team', {'Name': 'team'})
    check_equal([(job['Status'], job['Stop']) for job in server.get('/v1/jobs?namespace=*')], [('dead', True)])


def test_identity_ends_with_its_namespace():
    """The task of a stopped job runs on, as with a long shutdown_delay. It gets nothing from the next owner of the namespace's name."""
    server = Agent(jobs=False).start(node=False)
    node = Node(server, context=machine_join(server, secret_create(server)).context)
    variable = f'{VARIABLE}?namespace=team'
    job = JOB.replace('  group', '  namespace = "team"\n  group').replace('      identity {', IDENTITIES + '      identity {')
    job = job.replace('    task "t" {', PROXY)
    modes = {'AccessMode': 'single-node-writer', 'AttachmentMode': 'file-system'}
    node.node['Attributes'].update({'mesh.certificates': 'true', 'ingress.version': '2', 'ingress.plugin.traefik': 'true',
                                    'nomad.service_discovery': 'true'})
    node.node['NodeResources']['NodeNetworks'] = [{'Mode': 'host', 'Addresses': [{'Alias': 'default', 'Address': '127.0.0.1'}]}]
    node.register_plugin('disks', node={'ID': 'wire', 'MaxVolumes': 9})

    def start():
        server.put('/v1/namespace/team', {'Name': 'team'})
        server.put('/v1/volume/csi/data?namespace=team', {'Volumes': [{
            'ID': 'data', 'Namespace': 'team', 'ExternalID': 'disk', 'PluginID': 'disks', 'RequestedCapabilities': [modes]}]})
        server.cli('job', 'run', '-detach', server.job_file(job))
        (alloc,) = server.until(lambda: [each for each in node.list_allocations() if each['DesiredStatus'] == 'run'], 'an allocation on the node')
        node.update_allocation(alloc, 'running')
        return alloc

    def count_credentials(alloc):
        """Returns how many of these succeed: a request with the identity, a new identity, and a new certificate."""
        wanted = {'AllocID': alloc['ID'], 'WorkloadIdentifier': 't', 'IdentityName': 'other'}
        count = len(node.call('Alloc.SignIdentities', Identities=[wanted])['SignedIdentities'] or [])
        with contextlib.suppress(RuntimeError):
            count += bool(node.call('Authority.Sign', AllocID=alloc['ID'], Task='t', Identity='tls', PublicKey=key_create(server.dir)[1])['Chain'])
        return count + (status_with(server, alloc['SignedIdentities']['t'], variable) != 403)

    def list_instances():
        return [each['AllocID'] for each in server.get('/v1/service/http?namespace=team')]

    def list_grants(alloc):
        """Returns the requests that the node can make for the allocation. The view of a proxy contains private keys."""
        node.call('ServiceRegistration.Upsert', Services=[{
            'ID': alloc['ID'], 'ServiceName': 'http', 'Namespace': 'team', 'NodeID': node.id, 'JobID': 'reader', 'AllocID': alloc['ID']}])
        grants = ['service'] if alloc['ID'] in list_instances() else []
        for method, request in (('Ingress.View', {'AllocID': alloc['ID'], 'Task': 't'}), ('Mesh.View', {'AllocID': alloc['ID']})):
            with contextlib.suppress(RuntimeError):
                node.call(method, **request)
                grants.append(method)
        return grants

    def claim_volume(alloc):
        node.call('CSIVolume.Claim', Namespace='team', VolumeID='data', AllocationID=alloc['ID'], NodeID=node.id, Claim=1, **modes)

    all_grants = ['service', 'Ingress.View', 'Mesh.View']
    old = start()
    server.cli('job', 'stop', '-detach', '-namespace=team', 'reader')
    server.until(lambda: server.get('/v1/job/reader?namespace=team')['Status'] == 'dead', 'a dead job')
    server.put('/v1/namespace/team', {'Name': 'team', 'Description': 'changed'})
    check_equal(count_credentials(old), 3)
    check_equal(list_grants(old), all_grants)
    server.cli('volume', 'deregister', '-namespace=team', 'data')
    server.cli('namespace', 'delete', 'team')
    check_equal(count_credentials(old), 0)
    new = start()
    check_equal([count_credentials(old), count_credentials(new)], [0, 3])
    check_equal(list_instances(), [])
    check_equal([list_grants(old), list_grants(new)], [[], all_grants])
    with pytest.raises(RuntimeError, match='Permission denied'):
        claim_volume(old)
    claim_volume(new)


def check_excluded(servers, certificates, tokens, other):
    """Fails unless each server refuses all credentials of the banned machine, and still accepts the certificate `other`."""
    for server in servers:
        server.until(lambda s=server: all(status_with(s, token, f'{path}?stale') == 403 for token, path in tokens), 'all tokens are refused')
        for certificate in certificates:
            with pytest.raises(RuntimeError, match='has banned this machine'):
                certificate.register(server)
            with pytest.raises(RuntimeError, match='has banned this machine'):
                certificate.renew(server)
            with pytest.raises(RuntimeError, match='its machine is banned'):
                certificate.renew(server, over=other)
        other.call(server, 'Status.Ping')


def test_banned_machine():
    """A banned machine loses its connections, its certificates and its tokens on all servers, also after a restore and a restart."""
    servers, _ = cluster_start(servers=3, clients=0, jobs=False)
    leader = next(server for server in servers if server.get('/v1/status/leader').endswith(f':{server.rpc}'))
    follower = next(server for server in servers if server is not leader)
    secret = secret_create(leader)
    first, other = machine_join(leader, secret), machine_join(leader, secret)
    with pytest.raises(RuntimeError, match='no registered node'):
        first.renew(leader)
    # The node claims to be another machine, and reaches the leader through a server that forwards its requests.
    node = Node(follower, context=first.context, MachineID='0' * 32)
    renewed = first.renew(leader).renew(leader)
    leader.cli('var', 'put', 'nomad/jobs/reader', 'word=first')
    leader.cli('job', 'run', '-detach', leader.job_file(JOB))
    (alloc,) = leader.until(node.list_allocations, 'an allocation on the node')
    node.update_allocation(alloc, 'running')
    tokens = [(node.token, f'/v1/node/{node.id}'), (node.node['SecretID'], f'/v1/node/{node.id}'), (alloc['SignedIdentities']['t'], VARIABLE)]
    check_equal([status_with(leader, token, path) for token, path in tokens], [200] * 3)
    leader.cli('operator', 'snapshot', 'save', 'before.snap')

    second_node = renewed.register(follower, Status='initializing')
    check_contains(leader.cli('node', 'purge', '-ban', node.id, code=1), 'other nodes use the same certificate (1)')
    check_equal(node_ids(leader), {node.id, second_node})
    idle = Session(follower, None, renewed.context)
    idle.call('Status.Ping', {})
    with concurrent.futures.ThreadPoolExecutor() as pool:
        query = pool.submit(idle.call, 'Keyring.ListPublic', {'Region': 'global', 'MinQueryIndex': 1 << 40, 'MaxQueryTime': 60 * 10**9})
        leader.cli('node', 'purge', '-ban', '-force', node.id)
        fail_unless(isinstance(query.exception(), OSError) or 'banned' in str(query.exception()), 'an open connection outlives the ban')
    check_equal(node_ids(leader), set())
    check_excluded(servers, [first, renewed], tokens, other)

    leader.cli('operator', 'snapshot', 'restore', 'before.snap')
    for server in servers:
        server.until(lambda s=server: s.get(f'/v1/node/{node.id}?stale'), 'the node of the snapshot')
    check_excluded(servers, [first, renewed], tokens, other)

    for server in servers:
        server.kill()
    for server in servers:
        server.spawn()
    for server in servers:
        server.until(lambda s=server: s.get(f'/v1/node/{node.id}?stale'), 'the state after the restart')
    check_excluded(servers, [renewed], tokens, other)


def test_ban_survives_the_loss_of_all_servers():
    """A snapshot contains the ban. A ban applies to the current and the former certificates of the node, and never to a server."""
    server = Agent().start()
    check_contains(server.cli('node', 'purge', '-ban', '-self', code=1), 'the node is a server')
    secret = secret_create(server)
    former, replacement = machine_join(server, secret), machine_join(server, secret)
    node = Node(server, context=former.context)
    node.close()
    replacement.call(server, 'Node.UpdateStatus', NodeID=node.id, Status='ready', AuthToken=node.token)
    server.cli('node', 'purge', '-ban', node.id)
    server.cli('operator', 'snapshot', 'save', 'after.snap')
    server.stop()
    subprocess.run(['find', server.data / 'server', '-mindepth', '1', '!', '-name', 'acl-bootstrap-token', '!', '-name', 'create-cluster',
                    '-delete'], check=True)
    server.start(node=False)
    replacement.call(server, 'Status.Ping')
    server.cli('operator', 'snapshot', 'restore', 'after.snap')
    for certificate in former, replacement:
        with pytest.raises(RuntimeError, match='has banned this machine'):
            certificate.register(server)


def test_deleted_replication_token_ends_in_other_regions():
    """The region still learns of deletions and of new rules, but gets no further secret."""
    ((west,), _), ((east,), _) = regions_start(['west', 'east'], 1, 0)
    replication = west.get('/v1/acl/token/self')
    kept, later = (west.put('/v1/acl/token', {'Type': 'management', 'Global': True}) for _ in range(2))
    west.token = east.token = kept['SecretID']

    def list_tokens():
        return {token['AccessorID'] for token in east.get('/v1/acl/tokens')}

    east.until(lambda: later['AccessorID'] in list_tokens(), 'the copies')
    west.call('DELETE', '/v1/acl/token/' + replication['AccessorID'])
    east.until(lambda: replication['AccessorID'] not in list_tokens(), 'the end of the replication token')
    west.put('/v1/acl/token', {'Type': 'management', 'Global': True})
    west.call('DELETE', '/v1/acl/token/' + later['AccessorID'])
    west.put('/v1/acl/policy/reader', {'Name': 'reader', 'Rules': 'node { policy = "read" }'})
    east.until(lambda: later['AccessorID'] not in list_tokens() and east.get('/v1/acl/policies'), 'the later changes', 90)
    check_equal(list_tokens(), {kept['AccessorID']})
    assert 'are replicated again' not in east.log.read_text().rpartition('cannot be replicated')[2]


def test_restore_revives_no_bootstrap_reset():
    """The operator has replaced the admin token, and a copy of the reset file is left. Then an older snapshot is restored."""
    server = Agent(jobs=False).start(node=False)
    server.cli('operator', 'snapshot', 'save', 'before.snap')
    index = re.search(r'reset index: (\d+)', server.cli('acl', 'bootstrap', code=1))[1]
    file = server.data / 'server/acl-bootstrap-reset'
    file.write_text(index)
    server.cli('acl', 'bootstrap')
    assert not file.exists()
    file.write_text(index)
    server.cli('operator', 'snapshot', 'restore', 'before.snap')
    check_contains(server.cli('acl', 'bootstrap', code=1), 'already done')
    server.stop()
    server.start(node=False)
    file.write_text(re.search(r'reset index: (\d+)', server.cli('acl', 'bootstrap', code=1))[1])
    check_contains(server.cli('acl', 'bootstrap'), 'management')


def test_restore_after_ban_of_shared_certificate():
    """Two nodes have shared a certificate. After the ban of one and a restore, the other returns with its new certificate."""
    server = Agent(name='server', jobs=False, config='server {\n  min_heartbeat_ttl = "1s"\n}').start(node=False)
    client = Agent(name='client', join=server)
    shared, own = (machine_join(server, secret_create(server)) for _ in range(2))

    def certificate_install(certificate):
        (client.etc / 'tls/agent.pem').write_text(certificate.text)
        (client.etc / 'tls/agent-key.pem').write_text(certificate.key.read_text())

    def is_renewed():
        with contextlib.suppress(RuntimeError):
            return own.renew(server)

    certificate_install(shared)
    cluster_wait_until_ready([server], [client.spawn()])
    thief = shared.register(server)
    server.cli('operator', 'snapshot', 'save', 'shared.snap')
    certificate_install(own)
    client.proc.send_signal(signal.SIGHUP)
    server.until(is_renewed, 'the node uses its own certificate')
    server.cli('node', 'purge', '-ban', thief)
    server.cli('operator', 'snapshot', 'restore', 'shared.snap')
    server.until(lambda: thief in node_ids(server), 'the restored nodes')
    server.until(is_renewed, 'the node uses its own certificate again')


def test_replaced_certificate():
    """A client uses a reloaded certificate at once, so the servers renew and ban that certificate."""
    server = Agent(name='server', jobs=False, config='server {\n  min_heartbeat_ttl = "1s"\n}').start(node=False)
    client = Agent(name='client', join=server).spawn()
    cluster_wait_until_ready([server], [client])
    (node_id,) = node_ids(server)
    new = machine_join(server, secret_create(server))
    (client.etc / 'tls/agent.pem').write_text(new.text)
    (client.etc / 'tls/agent-key.pem').write_text(new.key.read_text())
    client.proc.send_signal(signal.SIGHUP)

    def renew():
        with contextlib.suppress(RuntimeError):
            return new.renew(server)
    server.until(renew, 'the node uses the new certificate')
    server.cli('node', 'purge', '-ban', node_id)
    with pytest.raises(RuntimeError, match='has banned this machine'):
        new.register(server)


def secret_revoke(server, secret):
    (token,) = (each for each in server.get('/v1/acl/tokens') if server.get(f'/v1/acl/token/{each["AccessorID"]}')['SecretID'] == secret)
    server.cli('acl', 'token', 'delete', token['AccessorID'])


def check_unused_is_refused(server, certificate):
    for attempt in certificate.register, certificate.renew, lambda _: certificate.call(server, 'Status.Ping'):
        with pytest.raises(RuntimeError, match="was revoked. Run 'nomad cluster renew'"):
            attempt(server)


def test_ban_leaves_no_spare_certificates():
    """An attacker stores certificates: unused ones, and as many former ones as it can. Other machines of the secret stay."""
    server = Agent(jobs=False).start(node=False)
    secret = secret_create(server)
    first, spare, absent = (machine_join(server, secret) for _ in range(3))
    waiting = machine_join(server, secret_create(server))
    absent_id = absent.register(server)
    absent = absent.renew(server)
    server.cli('node', 'purge', absent_id)
    server.cli('operator', 'snapshot', 'save', 'before.snap')
    node = Node(server, context=first.context, heartbeats=False)
    node.close()
    hidden = first.renew(server)
    server.cli('operator', 'snapshot', 'save', 'with_node.snap')

    def change_certificate():
        machine_join(server, secret).call(server, 'Node.UpdateStatus', NodeID=node.id, Status='ready', AuthToken=node.token)
    for _ in range(8):
        change_certificate()
    with pytest.raises(RuntimeError, match='too often'):
        change_certificate()

    server.cli('node', 'purge', '-ban', node.id)
    late = machine_join(server, secret)
    secret_revoke(server, secret)
    for event in 'none', 'restart', 'reuse', 'with_node.snap', 'before.snap':
        if event == 'restart':
            server.kill()
            server.start(node=False)
        elif event == 'reuse':
            server.cli('node', 'purge', machine_join(server, secret_create(server)).register(server, ID=node.id))
        elif event != 'none':
            server.cli('operator', 'snapshot', 'restore', event)
            secret_revoke(server, secret)
        check_unused_is_refused(server, spare)
        check_unused_is_refused(server, late)
        with pytest.raises(RuntimeError, match='no registered node'):
            spare.renew(server, over=absent)
        for certificate in first, hidden:
            with pytest.raises(RuntimeError, match='has banned this machine'):
                certificate.register(server)
        with pytest.raises(RuntimeError, match='has banned this node'):
            machine_join(server, secret_create(server)).register(server, ID=node.id, SecretID=node.node['SecretID'])
    check_equal(node_ids(server), set())
    check_equal({absent.register(server), waiting.register(server)}, node_ids(server))


def test_concurrent_registrations_keep_one_secret_id_and_all_certificates():
    server = Agent(jobs=False).start(node=False)
    secret = secret_create(server)
    certificates = [machine_join(server, secret) for _ in range(20)]
    for secret_ids, expected_count in ([str(uuid.uuid4()) for _ in certificates], 1), ([str(uuid.uuid4())] * 20, 9):
        node_id = str(uuid.uuid4())
        with concurrent.futures.ThreadPoolExecutor(20) as pool:
            calls = [pool.submit(certificate.register, server, ID=node_id, SecretID=secret_id)
                     for certificate, secret_id in zip(certificates, secret_ids)]
        check_equal(sum(not call.exception() for call in calls), expected_count)


def test_numbers_of_a_node_do_not_prevent_its_ban():
    server = Agent(jobs=False).start(node=False)
    cores = [{'MaxSpeed': 2**63}, {'ID': 1, 'MaxSpeed': 2**64 - 1}]
    node_id = machine_join(server, secret_create(server)).register(
        server, Name='" 18446744073709551615 \\', NodeResources={'Processors': {'Topology': {'Cores': cores}}})
    check_contains(server.cli('node', 'status', '-json', node_id), ' 18446744073709551615 ')
    server.cli('node', 'purge', '-ban', node_id)
    check_equal(node_ids(server), set())


def test_ban_while_a_server_is_missing():
    """After a restart, the gossip does not know the version of that server."""
    servers, _ = cluster_start(servers=3, clients=0, jobs=False)
    leader = next(server for server in servers if server.get('/v1/status/leader').endswith(f':{server.rpc}'))
    secret = secret_create(leader)
    first, second = (machine_join(leader, secret) for _ in range(2))
    first_id = first.register(leader)
    for server in servers:
        server.until((server.data / 'server/cluster-version').exists, 'the stored version of the cluster')
    for server in servers:
        server.kill()
    for server in servers[:2]:
        server.spawn()
    for server in servers[:2]:
        server.until(lambda s=server: s.get(f'/v1/node/{first_id}') and s.get(f'/v1/node/{first_id}?stale'), 'the state after the restart')
    for node_id in second.register(servers[0]), first_id:
        servers[0].cli('node', 'purge', '-ban', node_id)


def test_ban_covers_the_former_certificates_of_nodes_that_are_down():
    server = Agent(jobs=False).start(node=False)
    secret = secret_create(server)
    former, current = machine_join(server, secret), machine_join(server, secret)
    node = Node(server, context=former.context, heartbeats=False)
    node.close()
    current.call(server, 'Node.UpdateStatus', NodeID=node.id, Status='down', AuthToken=node.token)
    decoy = current.register(server)
    check_contains(server.cli('node', 'purge', '-ban', decoy, code=1), 'other nodes use the same certificate (1)')
    server.cli('node', 'purge', '-ban', '-force', decoy)
    with pytest.raises(RuntimeError, match='has banned this machine'):
        former.register(server)


def test_ban_spares_other_machines_with_the_node_id():
    server = Agent(jobs=False).start(node=False)
    secret = secret_create(server)
    earlier, attacker, later = (machine_join(server, secret) for _ in range(3))
    server.cli('operator', 'snapshot', 'save', 'empty.snap')
    node_id = earlier.register(server)
    earlier = earlier.renew(server)
    server.cli('node', 'purge', node_id)
    server.cli('node', 'purge', '-ban', attacker.register(server, ID=node_id))
    later.register(server, ID=node_id)
    later = later.renew(server)
    server.cli('operator', 'snapshot', 'restore', 'empty.snap')
    check_equal({earlier.register(server), later.register(server)}, node_ids(server))


def test_unused_certificate_outlives_its_secret_until_a_ban():
    """A machine can start after the end of its secret. It then no longer depends on the secret, the node, or a snapshot."""
    config = 'acl {\n  token_min_expiration_ttl = "1s"\n}\nserver {\n  min_heartbeat_ttl = "1s"\n}'
    server = Agent(name='server', jobs=False, config=config).start(node=False)
    client = Agent(name='client', join=server)
    secret = secret_create(server)
    honest, spare = machine_join(server, secret), machine_join(server, secret)
    short = server.put('/v1/acl/token', {'Type': 'client', 'Policies': ['join-client'], 'ExpirationTTL': '5s'})['SecretID']
    expiring = machine_join(server, short)
    secret_revoke(server, secret)
    server.cli('operator', 'snapshot', 'save', 'empty.snap')

    (client.etc / 'tls/agent.pem').write_text(honest.text)
    (client.etc / 'tls/agent-key.pem').write_text(honest.key.read_text())
    cluster_wait_until_ready([server], [client.spawn()])
    (node_id,) = node_ids(server)
    client.until(lambda: 'the certificate was renewed' in client.log.read_text(), 'the renewal')
    server.until(lambda: not isinstance(machine_join(server, short), Certificate), 'the expiry of the secret')
    for certificate in spare, expiring:
        certificate.call(server, 'Status.Ping')

    server.cli('node', 'purge', '-ban', machine_join(server, secret_create(server)).register(server))
    for certificate in spare, expiring:
        check_unused_is_refused(server, certificate)
    server.cli('node', 'purge', node_id)
    server.until(lambda: node_id in node_ids(server), 'the return of the running client')
    client.stop()
    server.cli('operator', 'snapshot', 'restore', 'empty.snap')
    check_unused_is_refused(server, honest)
    cluster_wait_until_ready([server], [client.spawn()])
    fail_unless('was not renewed' not in client.log.read_text() + server.log.read_text(), 'the first renewal causes a warning')


def test_nodes_of_a_certificate_are_limited():
    server = Agent(jobs=False).start(node=False)
    token = secret_create(server)
    attacker, secret = machine_join(server, token), str(uuid.uuid4())
    first = attacker.register(server, SecretID=secret)
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        errors = [call.exception() for call in [pool.submit(attacker.register, server) for _ in range(40)]]
    for error in filter(None, errors):
        check_contains(str(error), 'limit of 32 nodes')
    for _ in range(32 - len(node_ids(server))):  # A node counts twice between its storage and the answer.
        attacker.register(server)
    with pytest.raises(RuntimeError, match='limit of 32 nodes'):
        attacker.register(server)
    check_equal(len(node_ids(server)), 32)
    attacker.register(server, ID=first, SecretID=secret)
    machine_join(server, token).register(server)
    server.put(f'/v1/node/{first}/purge', {})
    attacker.register(server)


def test_node_id_stays_with_its_machine():
    """Another machine gets neither the allocations nor the identity of a node by using its ID. The node itself can return."""
    server = Agent(jobs=False).start(node=False)
    secret = secret_create(server, '-node-pool=pci')
    own, neighbor = (machine_join(server, secret, 'client?node_pool=pci') for _ in range(2))
    outsider = machine_join(server, secret_create(server))
    for node_id in '..', 'evil', 'x/y?z':
        with pytest.raises(RuntimeError, match='must be a UUID'):
            outsider.register(server, ID=node_id)
    server.put('/v1/node/pool/pci', {'Name': 'pci'})
    node = Node(server, context=own.context, NodePool='pci')
    server.cli('job', 'run', '-detach', server.job_file(JOB.replace('group "g"', 'node_pool = "pci"\n  group "g"')))
    (alloc,) = server.until(node.list_allocations, 'an allocation on the node')
    node.update_allocation(alloc, 'running')
    node.close()
    path, same_secret = f'/v1/node/{node.id}', {'ID': node.id, 'SecretID': node.node['SecretID']}

    for method, request in ('Node.UpdateStatus', {'NodeID': node.id, 'Status': 'ready'}), ('Alloc.GetAllocs', {'AllocIDs': [alloc['ID']]}):
        with pytest.raises(RuntimeError, match='not in the node pool "default"'):
            outsider.call(server, method, AuthToken=node.token, **request)
    with pytest.raises(RuntimeError, match='in another node pool'):
        outsider.register(server, **same_secret)

    server.cli('node', 'purge', node.id)
    with pytest.raises(RuntimeError, match='in another node pool'):
        outsider.register(server, ID=node.id)
    with pytest.raises(RuntimeError, match='belongs to another machine'):
        neighbor.register(server, ID=node.id, NodePool='pci')
    own.call(server, 'Node.Register', Node=node.node, AuthToken=node.token)
    check_equal(status_with(server, node.token, path), 200)

    # The machine has lost its data directory, and with it the secret ID.
    server.cli('node', 'purge', node.id)
    wiped = Node(server, context=own.context, NodePool='pci', ID=node.id)
    wiped.close()
    check_equal([status_with(server, token, path) for token in (node.token, wiped.token)], [403, 200])

    server.cli('node', 'purge', '-ban', node.id)
    with pytest.raises(RuntimeError, match='has banned this node'):
        neighbor.register(server, ID=node.id, SecretID=wiped.node['SecretID'], NodePool='pci')


def test_machines_stay_in_their_node_pool():
    """The join token or the join secret decides the node pool, not the machine."""
    server = Agent(name='server', jobs=False).start(node=False)
    client = Agent(name='client', join=server, node_pool='pci').spawn()
    cluster_wait_until_ready([server], [client])
    check_equal([node['NodePool'] for node in server.get('/v1/nodes')], ['pci'])

    plain, web = secret_create(server), secret_create(server, '-node-pool=web_1')
    for token, route in ((plain, 'client?node_pool=pci'), (web, 'client?node_pool=pci'), (web, 'client?node_pool=web-1'), (web, 'client'),
                         (web, 'client?node_pool=default'), (web, 'server?node_pool=web_1')):
        check_equal((route, machine_join(server, token, route)), (route, 403))
    for certificate, own in (machine_join(server, plain), 'default'), (machine_join(server, web, 'client?node_pool=web_1'), 'web_1'):
        node = Node(server, context=certificate.context, NodePool=own)
        node.node['NodePool'] = 'pci'
        for attempt in node.register_node, lambda c=certificate: c.register(server, NodePool='pci'), \
                lambda c=certificate: c.renew(server).register(server, NodePool='pci'):
            with pytest.raises(RuntimeError, match=f'has joined the node pool "{own}"'):
                attempt()
    operator = Certificate(server, (server.etc / 'tls/cli.pem').read_text(), server.etc / 'tls/cli-key.pem')
    with pytest.raises(RuntimeError, match='needs a certificate for client.global.nomad'):
        operator.register(server, NodePool='pci')
    check_equal([node['Name'] for node in server.get('/v1/node/pool/pci/nodes')], ['client'])


def test_introduced_node_stays_in_its_node_pool():
    server = Agent(jobs=False, config='server {\n  client_introduction {\n    enforcement = "strict"\n  }\n}').start(node=False)
    files = server.tls_create('client', server.dir / 'any-pool')
    with open(files['cert_file']) as text:
        certificate = Certificate(server, text.read(), files['key_file'])
    node = {'ID': str(uuid.uuid4()), 'SecretID': str(uuid.uuid4()), 'Datacenter': 'dc1', 'Name': 'new', 'Attributes': {'a': 'b'}}

    def register(node_pool, token):
        return certificate.call(server, 'Node.Register', Node=node | {'NodePool': node_pool}, AuthToken=token)['SignedIdentity']

    def introduce(node_pool):
        return server.until(lambda: server.put('/v1/acl/identity/client-introduction-token', {'NodePool': node_pool})['JWT'], 'a token')
    identity = register('web', introduce('web'))
    for token in identity, node['SecretID'], '', introduce('web'):
        with pytest.raises(RuntimeError, match='needs an introduction token'):
            register('pci', token)
    register('pci', introduce('pci'))
    for node_pool, reason in ('all', 'not allowed to register in node pool "all"'), ('a/b', 'invalid node pool'), ('a' * 129, 'invalid node pool'):
        with pytest.raises(RuntimeError, match=reason):
            register(node_pool, introduce(''))


def test_regions():
    """Credentials of one region do not control the agents of another one, and a change of the gossip keys does not exclude a region."""
    ((west,), _), ((east,), _) = regions_start(['west', 'east'], clients=0, jobs=False)
    with pytest.raises(RuntimeError, match='needs a certificate for client.east.nomad'):
        machine_join(west, secret_create(west)).register(east)
    east.until(lambda: east.get('/v1/acl/policy/join-client'), 'the policy of join secrets in the other region')
    check_equal(machine_join(west, secret_create(east), 'client?region=east'), 403)
    local = {'X-Nomad-Token': east.put('/v1/acl/token', {'Type': 'management'})['SecretID']}

    def status(method, path):
        with contextlib.closing(http.client.HTTPSConnection(west.ip, west.http, context=tls_context())) as connection:
            connection.request(method, f'/v1/{path}region=east', headers=local)
            return connection.getresponse().status
    for path in 'agent/reload?', 'agent/force-leave?node=x&', 'agent/servers?address=127.0.0.9&', 'agent/schedulers/config?':
        check_equal((path, status('PUT', path)), (path, 403))
    for path in 'agent/self?', 'agent/host?', 'agent/keyring/list?', 'operator/upgrade-check/vault-workload-identity?':
        check_equal((path, status('GET', path)), (path, 403))
    for route in 'host', 'pprof/cmdline':
        check_equal(status('GET', f'agent/{route}?server_id=leader&'), 200)
        assert status('GET', f'agent/{route}?server_id={west.name}.west&') != 200

    keyring = 'operator', 'gossip', 'keyring'
    (old,), new = west.get('/v1/agent/keyring/list')['Keys'], west.cli(*keyring, 'generate').strip()
    check_contains(west.cli(*keyring, 'install', '-region=east', new, code=1), 'only the gossip keys of its own region')
    west.cli(*keyring, 'install', new)
    check_contains(west.cli(*keyring, 'use', new, code=1), 'the region east does not have the key')
    check_equal(json.loads((west.data / 'server/serf.keyring').read_text()), [old, new])
    east.cli(*keyring, 'install', new)
    west.cli(*keyring, 'use', new)
    check_contains(west.cli(*keyring, 'remove', old, code=1), 'the region east still uses the key')
    check_equal(json.loads((west.data / 'server/serf.keyring').read_text()), [new, old])
    east.cli(*keyring, 'use', new)
    for server in west, east:
        server.cli(*keyring, 'remove', old)
    for _ in range(15):
        east.cli(*keyring, 'install', east.cli(*keyring, 'generate').strip())
    check_contains(east.cli(*keyring, 'install', old, code=1), 'at most 16 gossip keys')
    east.cli(*keyring, 'install', new)
    east.kill()
    east.start(node=False)
    west.until(lambda: west.get('/v1/namespaces?region=east'), 'a new connection between the regions')


def test_node_registers_only_services_of_its_jobs():
    agent = Agent().start()
    attributes = agent.get(f'/v1/node/{agent.get("/v1/nodes")[0]["ID"]}')['Attributes']
    node = Node(agent, Datacenter='edge', Attributes=attributes)
    node.node['NodeResources']['NodeNetworks'] = [{'Mode': 'host', 'Addresses': [{'Alias': 'default', 'Address': '127.0.0.1'}]}]
    node.call('Node.Register', Node=node.node)
    rule = {'Hosts': ['logs.example.com']}
    agent.put('/v1/jobs', {'Job': {'ID': 'logs', 'Datacenters': ['edge'], 'TaskGroups': [{
        'Name': 'g', 'Networks': [{'DynamicPorts': [{'Label': 'p'}]}], 'Tasks': [{'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/true'}}],
        'Services': [{'Name': 'logs-${node.datacenter}', 'Provider': 'nomad', 'PortLabel': 'p', 'Ingress': [rule]}]}]}})
    alloc = agent.until(lambda: agent.allocs('logs'), 'the allocation')[0]['ID']
    rule, = agent.get('/v1/job/logs')['TaskGroups'][0]['Services'][0]['Ingress']

    def register(name='logs-edge', role='backend', rule=rule, **members):
        node.call('ServiceRegistration.Upsert', Services=[{
            'ID': alloc, 'ServiceName': name, 'Namespace': 'default', 'NodeID': node.id, 'JobID': 'logs', 'AllocID': alloc,
            'Address': '10.6.6.6', 'Port': 80, 'IngressRole': role, 'Ingress': {'Health': 'passing', 'Rules': [rule]}, **members}])

    for forgery in ({'name': 'bank'}, {'role': 'https'}, {'rule': rule | {'Hosts': ['bank.example.com']}},
                    {'rule': rule | {'TLS': 'own', 'Certificate': 'pay'}}, {'Proxy': {'Port': 1}}):
        with pytest.raises(RuntimeError, match='no such service'):
            register(**forgery)
    # After an error, Nomad's client would stop the allocation.
    node.call('Node.Register', Node=node.node | {'Attributes': {'nomad.version': '1.11.3', 'nomad.service_discovery': 'true'}})
    register(name='bank')
    check_equal(agent.get('/v1/services'), [])
    register()
    check_equal([item['AllocID'] for item in agent.get('/v1/service/logs-edge')], [alloc])


def test_gossip_key_has_one_form():
    agent = Agent().start(node=False)
    keyring = 'operator', 'gossip', 'keyring'
    (old,), new = agent.get('/v1/agent/keyring/list')['Keys'], agent.cli(*keyring, 'generate').strip()
    agent.cli(*keyring, 'install', new + '\r')
    agent.cli(*keyring, 'use', new[:8] + '\n' + new[8:])
    agent.cli(*keyring, 'remove', old + '\r\n')
    agent.kill()
    agent.start(node=False)
    check_equal(agent.get('/v1/agent/keyring/list')['Keys'], {new: 1})


def test_restart_forgets_no_holder_of_the_gossip_key():
    servers, _ = cluster_start(3, 0)
    keyring = 'operator', 'gossip', 'keyring'
    new = servers[0].cli(*keyring, 'generate').strip()
    for server in servers:
        server.kill()
    for server in servers[:2]:
        server.spawn()
    servers[0].until(lambda: servers[0].get('/v1/jobs') == [], 'a leader')
    check_contains(servers[0].cli(*keyring, 'install', new, code=1), 'would be excluded')
    assert new not in (servers[0].data / 'server/serf.keyring').read_text()


def test_restart_forgets_no_region_with_the_gossip_key():
    ((west,), _), ((east,), _) = regions_start(['west', 'east'], clients=0)
    keyring = 'operator', 'gossip', 'keyring'
    new = west.cli(*keyring, 'generate').strip()
    east.kill()
    west.kill()
    west.start(node=False)
    check_contains(west.cli(*keyring, 'install', new, code=1), 'the region east is absent', 'force-leave any.east')
    west.cli('server', 'force-leave', 'any.east')
    for step in 'install', 'use':
        west.cli(*keyring, step, new)


def test_update_does_not_bring_back_a_deleted_token():
    agent = Agent().start(node=False)
    session = Session(agent, None)

    def update(token):
        with contextlib.suppress(RuntimeError):
            for _ in range(20):
                session.call('ACL.UpsertTokens', {'Region': 'global', 'AuthToken': token['SecretID'],
                                                  'Tokens': [{'AccessorID': token['AccessorID'], 'Type': 'management'}]})

    for _ in range(5):
        token = agent.put('/v1/acl/token', {'Type': 'management'})
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            updates = pool.map(update, [token] * 8)
            session.call('ACL.DeleteTokens', {'Region': 'global', 'AuthToken': agent.token, 'AccessorIDs': [token['AccessorID']]})
            list(updates)
        check_equal(agent.get(f'/v1/acl/tokens?prefix={token["AccessorID"]}'), [])


def json_server_start(answer):
    """Answers each request with answer(path, body), and returns the URL of the server."""
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            body = json.dumps(answer(self.path, self.rfile.read(int(self.headers['Content-Length'] or 0)))).encode()
            self.send_response(200)
            self.send_header('Content-Length', str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_PUT = do_GET

    server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f'http://127.0.0.1:{server.server_port}'


def test_update_command_does_not_import_a_deleted_token():
    agent = Agent().start(node=False)
    token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['any']})
    updates = []

    def answer(_, body):
        updates.append(body)
        return token

    agent.cli('acl', 'token', 'update', '-name=new', token['AccessorID'], NOMAD_ADDR=json_server_start(answer))
    path, update = f'/v1/acl/token/{token["AccessorID"]}', json.loads(max(updates))
    check_equal(agent.put(path, update)['SecretID'], token['SecretID'])
    agent.cli('acl', 'token', 'delete', token['AccessorID'])
    with pytest.raises(Failure, match='cannot find token'):
        agent.put(path, update)


def test_login_ends_with_its_method():
    agent, key = Agent().start(node=False), Key('first')

    def answer(*_):
        agent.call('DELETE', '/v1/acl/auth-method/keys')
        return {'keys': [key.public_jwk()]}

    agent.put('/v1/acl/auth-method', {'Name': 'keys', 'Type': 'JWT', 'TokenLocality': 'local', 'MaxTokenTTL': '1h',
                                      'Config': {'JWKSURL': json_server_start(answer)}})
    agent.put('/v1/acl/binding-rule', {'AuthMethod': 'keys', 'BindType': 'management'})
    credential = key.sign_token({'iat': int(time.time()), 'exp': int(time.time()) + 3600})
    with pytest.raises(Failure, match='has changed during the login'):
        agent.put('/v1/acl/login', {'AuthMethodName': 'keys', 'LoginToken': credential})


def test_migration_token_ends():
    """A machine gets the token for a disk while the node with this disk is disconnected. The disk later goes to another node."""
    (server,), (old,) = cluster_start(1, 1, server_config='server {\n min_heartbeat_ttl = "6s"\n heartbeat_grace = "2s"\n}')
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/sh', 'args': ['-c', 'head -c 80M /dev/urandom >/alloc/data/file; exec sleep 999']}}
    server.put('/v1/jobs', {'Job': {'ID': 'db', 'TaskGroups': [{
        'Name': 'g', 'Tasks': [task], 'EphemeralDisk': {'Migrate': True, 'Sticky': True}, 'Disconnect': {'LostAfter': 3600 * 10**9, 'Replace': True}}]}})
    alloc = server.wait_for_alloc('db')
    secret = secret_create(server)
    machine = machine_join(server, secret)
    hostile = Node(server, context=machine.context)
    old.proc.send_signal(signal.SIGSTOP)
    server.until(hostile.list_allocations, 'the replacement', 90)
    token, = hostile.call('Node.GetClientAllocs', NodeID=hostile.id, SecretID=hostile.node['SecretID'], MinQueryIndex=0)['MigrateTokens'].values()
    old.proc.send_signal(signal.SIGCONT)
    server.until(lambda: server.get(f'/v1/allocation/{alloc["ID"]}')['ClientStatus'] == 'running', 'the return of the node')

    def request_disk(query=''):
        with contextlib.closing(http.client.HTTPSConnection(old.ip, old.http, context=machine.context)) as connection:
            connection.request('GET', f'/v1/client/allocation/{alloc["ID"]}/snapshot{query}', headers={'X-Nomad-Token': token})
            return connection.getresponse().status

    def proof_compute(node):
        digest = hashlib.blake2b(f'proof/{alloc["ID"]}'.encode(), key=node.node['SecretID'].encode()).digest()
        return f'?proof={base64.urlsafe_b64encode(digest).decode()}'

    for _ in range(20):  # The receiver leaves while the old node asks the servers.
        with contextlib.closing(http.client.HTTPSConnection(old.ip, old.http, context=machine.context)) as connection:
            connection.request('GET', f'/v1/client/allocation/{alloc["ID"]}/snapshot', headers={'X-Nomad-Token': token})
    check_equal(request_disk(), 403)
    server.cli('node', 'purge', '-ban', hostile.id)
    new = Node(server, 'new', context=machine_join(server, secret_create(server)).context)
    new.node['Attributes']['nomad.migration.proof'] = 'true'
    new.register_node()
    server.cli('node', 'drain', '-enable', '-detach', '-yes', alloc['NodeID'])
    server.until(lambda: new.list_allocations() and server.get(f'/v1/allocation/{alloc["ID"]}')['ClientStatus'] == 'complete', 'the successor')
    check_equal([request_disk(), request_disk(proof_compute(hostile)), request_disk(proof_compute(new))], [403, 403, 200])

    with contextlib.closing(http.client.HTTPSConnection(old.ip, old.http, context=machine.context)) as connection:
        connection.request('GET', f'/v1/client/allocation/{alloc["ID"]}/snapshot{proof_compute(new)}', headers={'X-Nomad-Token': token})
        response, pieces = connection.getresponse(), []
        server.cli('node', 'purge', '-ban', new.id)
        server.until(lambda: pieces.append(response.read(1 << 18)) or not pieces[-1], 'the end of the slow download', 120)
    assert sum(map(len, pieces)) < 80 << 20


def test_shell_ends_if_no_server_confirms_its_token():
    (server,), (client,) = cluster_start(1, 1)
    job_submit(server, 'web', shell('sleep 3600'), kind='service')
    command = [client.bin, 'alloc', 'exec', '-t=false', server.wait_for_alloc('web')['ID'], '/bin/sh', '-c', 'echo open; exec sleep 3600']
    with subprocess.Popen(command, env=os.environ | client.cli_env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as session:
        try:
            check_contains(session.stdout.readline(), 'open')
            server.proc.send_signal(signal.SIGSTOP)
            session.wait(120)
        finally:
            server.proc.send_signal(signal.SIGCONT)
            session.kill()
        check_contains(session.stdout.read(), 'have not confirmed the token')


def test_isolated_server_gives_out_no_keys():
    """The server still has the token that the leader has deleted."""
    servers, _ = cluster_start(servers=3, clients=0)
    leader = next(server for server in servers if f'{server.ip}:{server.rpc}' == servers[0].get('/v1/status/leader'))
    follower = next(server for server in servers if server is not leader)
    token = leader.put('/v1/acl/token', {'Type': 'management'})
    follower.until(lambda: follower.get(f'/v1/acl/token/{token["AccessorID"]}?stale'), 'the token on the follower')
    assert isinstance(machine_join(follower, token['SecretID']), Certificate)
    subprocess.run(['nft', f'add table inet t; add chain inet t i {{ type filter hook input priority 0; }}; '
                    f'add rule inet t i tcp dport {follower.rpc} drop; add rule inet t i tcp sport {follower.rpc} drop'], check=True)
    leader.cli('acl', 'token', 'delete', token['AccessorID'])
    with concurrent.futures.ThreadPoolExecutor() as pool:
        answers = [pool.submit(machine_join, follower, token['SecretID'], route) for route in ('client', 'server')]
        answers.append(pool.submit(status_with, follower, token['SecretID'], '/v1/agent/keyring/list'))
    assert all(answer.result() in (403, 500) for answer in answers), [answer.result() for answer in answers]


def test_certificates_name_their_secret_until_its_revocation():
    agent = Agent(jobs=False).start(node=False)
    _, public = key_create(agent.dir)

    def join_until_refused(secret, certificates):
        connection = http.client.HTTPSConnection(agent.ip, agent.http, context=tls_context(), source_address=('127.0.0.9', 0))
        while True:
            connection.request('PUT', '/v1/cluster/join/client', json.dumps({'Name': 'new', 'Address': '127.0.0.9', 'PublicKey': public}).encode(),
                               {'X-Nomad-Token': secret})
            answer = connection.getresponse()
            if answer.status != 200:
                return certificates[-1:]
            certificates.append(json.load(answer)['Cert'])

    for _ in range(4):
        token, lists = agent.put('/v1/acl/token', {'Type': 'management'}), [[] for _ in range(8)]
        with concurrent.futures.ThreadPoolExecutor(len(lists)) as pool:
            lasts = pool.map(lambda own: join_until_refused(token['SecretID'], own), lists)
            try:
                agent.until(lambda: all(lists), 'a certificate for each connection')
            finally:
                agent.call('DELETE', f'/v1/acl/token/{token["AccessorID"]}')
        subjects = {openssl('x509', '-noout', '-subject', stdin=text.encode()) for (text,) in lasts}
        assert all(token['AccessorID'].encode() in subject for subject in subjects), subjects
