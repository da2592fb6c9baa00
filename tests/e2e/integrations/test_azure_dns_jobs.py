# SPDX-License-Identifier: Apache-2.0
"""Services of jobs as records of a private DNS zone in Azure, which azure.py imitates."""
import json
import os
import signal
import subprocess

import pytest

from lib import BUILD, Agent, check_contains, fail_unless, pip_install
from lib.azure import Azure
from lib.azure_specification import specification_check
from lib.installed import cluster_start

JOB = '''
job "web" {
  group "g" {
    count = %(count)d
    network {
      port "http" {}
    }
    service {
      name     = "web"
      port     = "http"
      provider = "%(provider)s"
      check {
        type     = "http"
        path     = "/"
        interval = "1s"
        timeout  = "30s"
      }
    }
    task "t" {
      driver       = "raw_exec"
      kill_timeout = "2s"
      config {
        command = "/usr/bin/python3"
        args    = ["-m", "http.server", "-b", "127.0.0.1", "-d", "${NOMAD_TASK_DIR}", "${NOMAD_PORT_http}"]
      }
      resources {
        cpu    = 20
        memory = 64
      }
    }
  }
}
'''

OTHER = {'value': ['nomad of-another-node', 'its-id', '10.0.0.9 80 1']}


def agent_start(azure, **settings):
    agent = Agent(config=azure.dns_block(**settings)).start()
    nodes_wait_for_plugin(agent)
    return agent


def nodes_wait_for_plugin(agent):
    agent.until(lambda: all('plugins.discovery.azure_dns.version' in agent.get(f'/v1/node/{node["ID"]}')['Attributes']
                            for node in agent.get('/v1/nodes')), 'the plugin in the attributes of the nodes')


def job_submit(agent, provider='azure_dns', count=1):
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % {'provider': provider, 'count': count}))


def job_ports(agent):
    return sorted(agent.get(f'/v1/allocation/{a["ID"]}')['AllocatedResources']['Shared']['Ports'][0]['Value']
                  for a in agent.allocs('web', 'running'))


def zone_ports(zone):
    return sorted(record['port'] for record in zone.names().get(('SRV', '_web._tcp'), []))


@pytest.mark.quick
def test_records_of_services():
    """The zone gets records for two allocations. Records of another node, which writes at the same time, do not change."""
    azure = Azure()
    zone = azure.manager
    zone.put(('A', 'mail'), {'ttl': 60, 'aRecords': [{'ipv4Address': '10.9.9.9'}]})

    def write_of_other_node():
        zone.put(('TXT', 'web'), {'ttl': 10, 'txtRecords': [OTHER]})

    zone.before_put = write_of_other_node
    agent = agent_start(azure)
    job_submit(agent, count=2)
    agent.until(lambda: [r['port'] for r in zone.names()[('SRV', '_web._tcp')]].count(80) == 1 and
                len(zone.names()[('SRV', '_web._tcp')]) == 3, 'SRV records of all three instances')
    srv = {r['port']: r['target'] for r in zone.names()[('SRV', '_web._tcp')]}
    agent.until(lambda: sorted(srv) == sorted([80, *job_ports(agent)]), f'allocations with the ports of {srv}')
    fail_unless(srv[80] == f'ip-10-0-0-9.web.{zone.zone}', f'the ports and targets are {srv}')
    for port, target in srv.items():  # the plugin writes one record set after the other
        address = [{'ipv4Address': '10.0.0.9' if port == 80 else '127.0.0.1'}]
        agent.until(lambda t=target, a=address: zone.names()[('A', t[:-len(zone.zone) - 1])] == a, f'the address {address} of {target}')
    agent.until(lambda: sorted(r['ipv4Address'] for r in zone.names()[('A', 'web')]) == ['10.0.0.9', '127.0.0.1'],
                'each address of the service once')
    agent.cli('job', 'stop', '-detach', 'web')
    agent.until(lambda: zone.names() == {
        ('A', 'mail'): [{'ipv4Address': '10.9.9.9'}], ('A', 'web'): [{'ipv4Address': '10.0.0.9'}],
        ('A', 'ip-10-0-0-9.web'): [{'ipv4Address': '10.0.0.9'}], ('TXT', 'web'): [OTHER],
        ('SRV', '_web._tcp'): [{'priority': 1, 'weight': 1, 'port': 80, 'target': srv[80]}]}, 'the records of the other node only')
    agent.close()


def register(agent, namespace, **addresses):
    agent.put(f'/v1/namespace/{namespace}', {'Name': namespace})
    agent.put('/v1/jobs', {'Job': {'ID': 'j', 'Namespace': namespace, 'TaskGroups': [{
        'Name': 'g', 'Networks': [{'DynamicPorts': [{'Label': 'p'}]}],
        'Services': [{'Name': name, 'Provider': 'azure_dns', 'Address': address, 'PortLabel': 'p'} for name, address in addresses.items()],
        'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Resources': {'CPU': 1, 'MemoryMB': 16}, 'Config': {'command': '/bin/sleep', 'args': ['600']}}]}]}})


def test_namespaces_share_the_limits(monkeypatch):
    """A namespace can use up neither the updates of a minute nor the size of the zone."""
    monkeypatch.setattr('lib.azure.WRITE_SECONDS', 0)
    azure = Azure()
    zone = azure.manager
    records = [{'value': ['nomad elsewhere', f'id{port}', f'host {port} 1', 'big']} for port in range(20)]
    for number in range(160):
        zone.put(('TXT', f'big{number}'), {'ttl': 10, 'txtRecords': records})
    agent = agent_start(azure, namespaces=['*'], owners={'big*': 'big', 'busy*': 'busy'})
    register(agent, 'big', bigger='10.6.6.6')
    register(agent, 'busy', **{f'busy{number}': '10.6.6.6' for number in range(100)})
    agent.until(lambda: zone.counts['PUT'] >= 40, 'the flood of updates')
    register(agent, 'default', db='10.0.0.1')
    agent.until(lambda: ('SRV', '_db._tcp') in zone.names(), 'the name of another namespace')
    assert len(zone.times['PUT']) < 60
    agent.until(lambda: "share of the zone's" in agent.log.read_text(), 'the refusal for the large namespace')
    assert ('TXT', 'bigger') not in zone.names()


def test_names_belong_to_namespaces():
    """A job cannot add its address to the name of another namespace or of the operator. Only listed namespaces can register names."""
    azure = Azure()
    zone = azure.manager
    agent = agent_start(azure, owners={'al*': 'second', 'ALL*': 'default', 'also': 'default', 'mail': 'second', 'www': 'second', 'proof': 'second'})

    zone.put(('A', 'mail'), {'ttl': 60, 'aRecords': [{'ipv4Address': '10.9.9.9'}]})
    zone.put(('CNAME', 'www'), {'ttl': 60, 'cnameRecord': {'cname': 'example.com'}})
    zone.put(('TXT', 'proof'), {'ttl': 60, 'txtRecords': [{'value': ['of the operator']}]})
    register(agent, 'default', db='10.0.0.1')
    agent.until(lambda: ('SRV', '_db._tcp') in zone.names(), 'the name of the first namespace')
    before = zone.names()
    register(agent, 'unlisted', free='10.6.6.6')
    foreign = ['db', 'idle', 'Allow', 'also']  # only db has an instance
    register(agent, 'second', **dict.fromkeys(foreign, '10.6.6.6'), alias=f'ip-10-0-0-1.db.{zone.zone}')
    for refusal in 'cannot use the credentials of this node', *(f'{name.lower()}" belongs to another namespace' for name in foreign):
        agent.until(lambda text=refusal: text in agent.log.read_text().replace('\\', ''), f'the refusal "{refusal}"')
    agent.until(lambda: ('SRV', '_alias._tcp') in zone.names(), 'the free name of the second namespace')
    fail_unless('10.6.6.6' not in str(zone.names()), f'the zone has the address of the attacker: {zone.names()}')
    agent.call('DELETE', '/v1/job/j?namespace=second')  # must not remove the target of `alias`, which belongs to `db`
    agent.until(lambda: zone.names() == before, 'the records of the first namespace only')
    register(agent, 'second', mail='fd00::666', www='10.6.6.6', proof='10.6.6.6')
    agent.until(lambda: 'TXT/proof exists' in agent.log.read_text() or ('A', 'proof') in zone.names(), 'the result for the text of the operator')
    agent.until(lambda: 'CNAME/www exists' in agent.log.read_text(), 'the refusal for the alias of the operator')
    agent.until(lambda: 'A/mail exists' in agent.log.read_text() or ('AAAA', 'mail') in zone.names(), 'the result for the name of the operator')
    fail_unless(zone.names() == before, f'the job has added records to the name of the operator: {zone.names()}')
    agent.close()


@pytest.mark.full
def test_lost_node():
    """The leader writes for clients that have no identity in Azure, and removes the records of a client that is lost."""
    azure = Azure()
    zone = azure.manager
    zone.page_size = 3
    (server,), clients = cluster_start(1, 2, server_config=azure.dns_block(), client_config=azure.dns_block(has_identity=False))
    nodes_wait_for_plugin(server)
    job = JOB.replace('group "g" {', 'group "g" {\n constraint {\n distinct_hosts = true\n }')
    server.cli('job', 'run', '-detach', server.job_file(job % {'provider': 'azure_dns', 'count': 2}))

    def has_instances(count):
        ports = sorted(record['port'] for record in zone.names()['SRV', '_web._tcp'])
        return len(ports) == count and ports == job_ports(server)

    server.until(lambda: has_instances(2), 'two instances')
    clients[0].abandon()
    server.until(lambda: has_instances(1), 'the instance of the other node only', timeout=120)
    clients[1].abandon()
    for node in server.get('/v1/nodes'):
        server.put(f'/v1/node/{node["ID"]}/purge', {})
    server.cli('job', 'stop', '-purge', '-detach', 'web')
    server.cli('system', 'gc')
    server.until(lambda: not zone.names(), 'an empty zone')
    specification_check(azure)


@pytest.mark.parametrize('end', ['stop', 'purge'])
@pytest.mark.full_cases('purge')
def test_disconnected_node(end):
    """The zone keeps an instance that can still work, until its job stops or its node is purged."""
    azure = Azure()
    zone = azure.manager
    heartbeats = 'server {\n min_heartbeat_ttl = "1s"\n heartbeat_grace = "5s"\n}\n'
    (server,), (client,) = cluster_start(1, 1, server_config=heartbeats + azure.dns_block(), client_config=azure.dns_block(has_identity=False))
    nodes_wait_for_plugin(server)
    job = JOB.replace('group "g" {', 'group "g" {\n disconnect {\n lost_after = "1h"\n }')
    server.cli('job', 'run', '-detach', server.job_file(job % {'provider': 'azure_dns', 'count': 1}))
    server.until(lambda: len(zone.names()) == 4, 'all records of the instance')
    before = zone.names()
    register(server, 'default', without='10.0.0.1')
    server.until(lambda: len(zone.names()) == 8 and server.allocs('web', 'running'), 'the records of a job without a disconnect block')
    client.kill()
    alloc = server.wait_for_alloc('web', 'unknown')
    server.until(lambda: zone.names() == before, 'the removal of only the lost instance')
    if end == 'stop':
        server.cli('job', 'stop', '-detach', 'web')
    else:
        check_contains(server.cli('alloc', 'stop', '-detach', alloc['ID'], NOMAD_CLI_SHOW_HINTS='1'), f'nomad node purge {alloc["NodeID"]}')
        server.cli('node', 'purge', alloc['NodeID'])
    server.until(lambda: not zone.names(), 'an empty zone')


@pytest.mark.full
def test_disconnected_node_is_replaced():
    """The zone omits a disconnected instance when its replacement works, and has it again when the node returns."""
    azure = Azure()
    zone = azure.manager
    heartbeats = 'server {\n min_heartbeat_ttl = "1s"\n heartbeat_grace = "5s"\n}\n'
    (server,), clients = cluster_start(1, 2, server_config=heartbeats + azure.dns_block(), client_config=azure.dns_block(has_identity=False))
    nodes_wait_for_plugin(server)
    job = JOB.replace('group "g" {', 'group "g" {\n disconnect {\n lost_after = "1h"\n reconcile = "keep_original"\n }')
    job = job.replace('group "g" {', 'update {\n min_healthy_time = "1s"\n }\n group "g" {')
    server.cli('job', 'run', server.job_file(job % {'provider': 'azure_dns', 'count': 1}))
    original = job_ports(server)
    server.until(lambda: zone_ports(zone) == original, 'the record of the instance')
    node_id = server.wait_for_alloc('web')['NodeID']
    client, = (client for client in clients if client.get('/v1/agent/self')['stats']['client']['node_id'] == node_id)
    client.proc.send_signal(signal.SIGSTOP)
    try:
        server.wait_for_alloc('web', 'unknown')
        server.until(lambda: zone_ports(zone) == job_ports(server) != [], 'only the record of the replacement', timeout=60)
    finally:
        client.proc.send_signal(signal.SIGCONT)
    server.until(lambda: zone_ports(zone) == original, 'only the record of the original', timeout=60)


def test_new_leader_continues():
    azure = Azure()
    zone = azure.manager
    servers, _ = cluster_start(3, 1, server_config=azure.dns_block(), client_config=azure.dns_block(has_identity=False))
    nodes_wait_for_plugin(servers[0])
    job_submit(servers[0])
    servers[0].until(lambda: ('SRV', '_web._tcp') in zone.names(), 'the service in the zone')
    address = servers[0].until(lambda: servers[0].get('/v1/status/leader'), 'a leader')
    other, _, leader = sorted(servers, key=lambda server: address.endswith(f':{server.rpc}'))
    leader.kill()
    other.until(lambda: other.call('DELETE', '/v1/job/web'), 'a new leader that stops the job')
    other.until(lambda: not zone.names(), 'an empty zone', timeout=120)


def test_servers_without_the_plugin():
    """The client writes to the zone itself, and warns. A job with more instances than a name can have gets a warning, too."""
    azure = Azure()
    (server,), (client,) = cluster_start(1, 1, client_config=azure.dns_block())
    nodes_wait_for_plugin(server)
    job_submit(server)
    server.until(lambda: ('SRV', '_web._tcp') in azure.manager.names(), 'the service in the zone')
    client.until(lambda: 'configure the plugin on the servers' in client.log.read_text(), 'the warning')
    job = server.get('/v1/job/web') | {'Datacenters': ['nowhere']}
    for count in 20, 21:
        job['TaskGroups'][0]['Count'] = count
        assert ('registers at most 20' in server.put('/v1/jobs', {'Job': job})['Warnings']) == (count == 21)
    job['TaskGroups'][0]['Count'] = 11
    job['Multiregion'] = {'Failover': {'After': 10**9}, 'Regions': [{'Name': job['Region']}, {'Name': 'other'}]}
    assert 'can have 22 instances' in server.put('/v1/job/web/plan', {'Job': job})['Warnings']


def test_service_changes_provider():
    """The `provider` of a service changes while the job runs. The plugin waits as long as Azure requests it."""
    azure = Azure()
    zone = azure.manager
    agent = agent_start(azure)
    job_submit(agent, provider='nomad')
    agent.until(lambda: agent.get('/v1/service/web'), 'the service at the provider nomad')
    alloc = agent.allocs('web')[0]['ID']
    azure.faults += [429]
    job_submit(agent)
    agent.until(lambda: ('A', 'web') in zone.names(), 'the service in the zone')
    agent.until(lambda: not agent.get('/v1/service/web'), 'the removal of the service from the provider nomad')
    fail_unless(len(agent.allocs('web')) == 1 and agent.allocs('web')[0]['ID'] == alloc, 'the task was replaced')
    fail_unless(zone.early == 0, f'{zone.early} requests came before the time of Retry-After')
    fail_unless(not azure.faults, 'no request was rejected')
    agent.close()


@pytest.mark.full
def test_restart_during_an_outage():
    """Only the service without records has a fault, although the last run of the agent had not noticed the outage."""
    def health(namespace):
        return agent.get(f'/v1/jobs/health?namespace={namespace}')[0]

    azure = Azure()
    agent = agent_start(azure)
    register(agent, 'default', old='10.0.0.1')
    agent.until(lambda: ('A', 'old') in azure.manager.names() and health('default')['State'] == 'healthy', 'the first service')
    agent.until(lambda: agent.allocs('j')[0]['DeploymentStatus'], 'the confirmed registration')
    before = health('default')
    azure.faults += [403] * 1000
    register(agent, 'second', new='10.0.0.2')
    agent.until(lambda: agent.get('/v1/allocations?namespace=second')[0]['ClientStatus'] == 'running', 'the second task')
    agent.stop()
    agent.start()
    agent.until(lambda: 'service "new"' in health('second')['Reason'], 'the fault of the second service')
    assert health('default') == before
    agent.stop()
    agent.config.write_text(azure.dns_block(zone='other.test.internal'))
    agent.start()
    agent.until(lambda: 'service "old"' in health('default')['Reason'], 'the fault of a service that only the previous zone has')
    azure.faults.clear()
    for settings, state in ({}, 'healthy'), ({'zone': 'other.test.internal'}, 'down'):
        agent.config.write_text(azure.dns_block(**settings))
        agent.proc.send_signal(signal.SIGHUP)
        agent.until(lambda: health('default')['State'] == state, f'the state {state} after a reload')
    agent.kill()


def test_plugin_passes_conformance():
    """The plugin passes the conformance test, and leaves no records."""
    azure = Azure()
    zone = azure.manager
    settings = {'subscription': 'sub', 'resource_group': 'group', 'zone': zone.zone, 'endpoint': zone.endpoint,
                'metadata_host': f'http://127.0.0.1:{azure.http}', 'ca_file': azure.ca}
    done = subprocess.run([BUILD / 'bin/nomad-plugin-check', BUILD / 'plugins/discovery-azure_dns.so',
                           '--config', json.dumps(settings)], capture_output=True, text=True, timeout=120)
    fail_unless(done.returncode == 0, done.stdout + done.stderr)
    fail_unless(not zone.names(), f'records that were not removed: {zone.names()}')


@pytest.mark.full
def test_real_peers():
    """Microsoft's client library writes and reads records, to check that azure.py behaves like Azure."""
    azure = Azure()
    zone = azure.manager
    zone.page_size = 3
    python = pip_install('azure-mgmt-privatedns==1.1.0', 'azure-identity')
    code = f'''
from azure.core.exceptions import HttpResponseError
from azure.identity import ManagedIdentityCredential
from azure.mgmt.privatedns import PrivateDnsManagementClient
c = PrivateDnsManagementClient(ManagedIdentityCredential(), "sub", base_url="{zone.endpoint}",
                               credential_scopes=["{zone.endpoint}/.default"]).record_sets
at = "group", "{zone.zone}"
for i in range(5):
    c.create_or_update(*at, "A", f"a{{i}}", {{"ttl": 10, "metadata": {{"nomad": "x"}}, "a_records": [{{"ipv4_address": "10.0.0.1"}}]}})
srv = c.create_or_update(*at, "SRV", "_x._tcp", {{"ttl": 10, "srv_records": [
    {{"priority": 1, "weight": 1, "port": 80, "target": "a"}}]}}, if_none_match="*")
txt = c.create_or_update(*at, "TXT", "x", {{"ttl": 10, "txt_records": [{{"value": ["one", "two"]}}]}})
try:
    c.delete(*at, "SRV", "_x._tcp", if_match="another")
    raise SystemExit("a wrong version was deleted")
except HttpResponseError as e:
    assert e.status_code == 412, e
c.delete(*at, "SRV", "_x._tcp", if_match=srv.etag)
assert c.get(*at, "TXT", "x").txt_records[0].value == ["one", "two"]
assert sorted(r.name for r in c.list(*at)) == ["a0", "a1", "a2", "a3", "a4", "x"]
'''
    subprocess.run([python, '-c', code], check=True, env=dict(
        os.environ, AZURE_POD_IDENTITY_AUTHORITY_HOST=f'http://127.0.0.1:{azure.http}', REQUESTS_CA_BUNDLE=azure.ca,
        SSL_CERT_FILE=azure.ca))
