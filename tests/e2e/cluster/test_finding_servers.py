# SPDX-License-Identifier: Apache-2.0
"""Servers without a client use plugins: they send metrics, and find each other through Azure, Consul or Kubernetes."""
import contextlib
import os
import signal
import socket

import pytest

from lib import Agent, fail_unless, process_find_children, process_is_alive, wait_until
from lib.azure import Azure
from lib.azure_specification import specification_check
from lib.consul import Consul
from lib.kube import Kube

JOIN = '''
  server_join {
    retry_join     = ["%s"]
    retry_interval = "1s"
  }
'''

PORTS = 4646, 4647, 4648  # A search returns addresses without ports.


def plugin_workers(agent):
    """Returns the worker processes of plugins."""
    return [p for launcher in process_find_children(agent.proc.pid, 'nomad-launcher')
            for p in process_find_children(launcher, 'nomad-plugin-worker')]


def test_metrics_of_servers():
    """A server sends metrics to statsd and returns them for Prometheus, also after its plugins were killed. The workers of plugins end with
    the server."""
    statsd = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    statsd.bind(('127.0.0.1', 0))
    statsd.settimeout(40)
    a = Agent(jobs=False, config=f'''
telemetry {{
  statsd_address      = "127.0.0.1:{statsd.getsockname()[1]}"
  prometheus_metrics  = true
  collection_interval = "1s"
}}
''').start(node=False)
    while b'nomad.raft' not in statsd.recv(65536):
        pass
    a.until(lambda: 'nomad_raft' in a.get('/v1/metrics?format=prometheus'), 'metrics for Prometheus')
    before, = a.plugin_workers('statsd')
    for pid in plugin_workers(a):
        with contextlib.suppress(ProcessLookupError):  # The agent ends idle workers.
            os.kill(pid, signal.SIGKILL)
    a.until(lambda: set(a.plugin_workers('statsd')) - {before}, 'a new worker process')
    a.until(lambda: 'nomad_raft' in a.get('/v1/metrics?format=prometheus'), 'metrics for Prometheus again')
    fail_unless(not (a.data / 'alloc').exists(), 'a server without a client has a folder for allocations')
    pids = plugin_workers(a)
    a.stop()
    wait_until(lambda: not any(map(process_is_alive, pids)), 'the end of the worker processes')


def cluster_spawn(join, config, clients=0):
    """Starts three servers, and clients, whose configuration contains no addresses of servers, only a way to find them."""
    server_config, servers = f'server {{\n{join}\n}}\n{config}', []
    for i in range(3):
        role = {'join': servers[0], 'server': True} if servers else {'servers': 3, 'jobs': False}
        servers.append(Agent(name=f's{i + 1}', ip=f'127.0.0.{11 + i}', ports=PORTS, config=server_config, **role))
    nodes = [Agent(name=f'c{i + 1}', ip=f'127.0.0.{21 + i}', ports=PORTS, config=f'client {{\n{join}\n}}\n{config}', join=servers[0])
             for i in range(clients)]
    for agent in servers + nodes:
        agent.servers = []
        agent.spawn()
    return servers, nodes


def wait_for_cluster(servers, nodes):
    for s in servers:
        s.until(lambda s=s: len(s.get('/v1/status/peers')) == len(servers) and s.get('/v1/status/leader'),
                'a cluster of all servers')
    servers[0].until(lambda: sorted(n['Name'] for n in servers[0].get('/v1/nodes') if n['Status'] == 'ready') ==
                     [n.name for n in nodes], 'a ready node for each client')


@pytest.mark.full
def test_found_in_azure():
    """Servers are found by the tags of their network interfaces, also one that is created later. A client finds the servers that replace
    lost ones."""
    azure = Azure()
    azure.manager.cards = [('127.0.0.99', {'role': 'database'}, None), ('127.0.0.11', {'role': 'nomad'}, None),
                           ('127.0.0.12', {'role': 'nomad'}, None), ('127.0.0.98', None, None)]
    servers, nodes = cluster_spawn(JOIN % 'provider=azure tag_name=role tag_value=nomad subscription_id=sub', f'''
plugin "azure" {{
  config {{
    endpoint      = "{azure.manager.endpoint}"
    metadata_host = "http://127.0.0.1:{azure.http}"
    ca_file       = "{azure.ca}"
  }}
}}
''', clients=1)
    azure.manager.cards.append(('127.0.0.13', {'role': 'nomad'}, None))
    wait_for_cluster(servers, nodes)
    for s in servers:
        s.kill()
    other = Agent(name='other', ip='127.0.0.31', ports=PORTS, join=servers[0], server=True)
    with other.cluster_config() as config:
        config['server']['bootstrap_expect'] = 1
    other.servers = []
    other.spawn()
    azure.manager.cards = [('127.0.0.31', {'role': 'nomad'}, None)]
    wait_for_cluster([other], nodes)
    specification_check(azure)


def test_found_in_scale_set():
    """Servers are found in a scale set, with credentials in the format of go-discover. While the login fails, it is repeated, and the log
    reports it once."""
    azure = Azure()
    azure.manager.cards = [(f'127.0.0.{n}', None, 'servers') for n in (11, 12, 13)] + [('127.0.0.97', None, 'others')]
    azure.application = ('tenant', 'client', 'later')
    words = r'provider=azure tenant_id=tenant client_id=client secret_access_key=\"a secret=\" ' \
            'subscription_id=sub resource_group=group vm_scale_set=servers'
    servers, _ = cluster_spawn(JOIN % words, f'''
plugin "azure" {{
  config {{
    endpoint       = "{azure.manager.endpoint}"
    authority_host = "https://localhost:{azure.https}"
    ca_file        = "{azure.ca}"
  }}
}}
''')
    servers[0].until(lambda: 'Invalid client secret' in servers[0].log.read_text(), 'the failed login in the log')
    servers[0].until(lambda: sum(at == '/tenant/oauth2/v2.0/token' for _, at in azure.log) > 8, 'further attempts to log in')
    fail_unless(servers[0].log.read_text().count('Invalid client secret') == 1, 'the log reports the failed login more than once')
    fail_unless('a secret' not in servers[0].log.read_text(), 'the log contains the secret')
    azure.application = ('tenant', 'client', 'a secret=')
    wait_for_cluster(servers, [])
    specification_check(azure)


MASTER = 'b3c0ffee-0000-4000-8000-000000000001'


def consul_start():
    """Starts a Consul that denies access by default, and returns it with a token for agents."""
    consul = Consul(f'''acl {{
  enabled        = true
  default_policy = "deny"
  tokens {{
    master = "{MASTER}"
    agent  = "{MASTER}"
  }}
}}''')
    consul.token = MASTER
    consul.start()
    consul.until(lambda: consul.call('GET', 'acl/tokens'), 'the access control of Consul')
    consul.call('PUT', 'acl/policy', {'Name': 'agents', 'Rules': '''
agent_prefix ""   { policy = "read" }
node_prefix ""    { policy = "read" }
service_prefix "" { policy = "write" }
'''})
    return consul, consul.call('PUT', 'acl/token', {'Policies': [{'Name': 'agents'}]})['SecretID']


@pytest.mark.full
def test_found_in_consul():
    """Three servers and a client find each other through Consul, which also has their health and is informed when they stop."""
    consul, token = consul_start()
    servers, nodes = cluster_spawn('', f'''
consul {{
  address = "{consul.addr}"
  token   = "{token}"
  tags    = ["blue"]
}}
''', clients=1)
    wait_for_cluster(servers, nodes)
    consul.until(lambda: len(consul.service_health('nomad')) == 9 and len(consul.service_health('nomad-client')) == 1 and all(
        list(checks.values()) == ['passing'] for _, checks in consul.service_health('nomad') + consul.service_health('nomad-client')),
        'passing checks of all agents')
    tags = sorted(t for s, _ in consul.service_health('nomad') for t in s['Tags'])
    fail_unless(tags == ['blue'] * 9 + ['http'] * 3 + ['rpc'] * 3 + ['serf'] * 3, f'tags: {tags}')
    names = {name for _, checks in consul.service_health('nomad') for name in checks}
    fail_unless(names == {f'Nomad Server {x} Check' for x in ('HTTP', 'RPC', 'Serf')}, f'checks: {names}')
    one = next(s['ID'] for s, _ in consul.service_health('nomad-client'))
    consul.call('PUT', f'agent/service/deregister/{one}')
    consul.until(lambda: consul.service_health('nomad-client'), 'a client that is registered again after its service was lost')
    nodes[0].stop()
    consul.until(lambda: not consul.service_health('nomad-client'), 'the removal of the stopped client')
    servers[0].kill()
    consul.until(lambda: sum('critical' in c.values() for _, c in consul.service_health('nomad')) == 3, 'failed checks of the killed server')
    servers[0].spawn()
    consul.until(lambda: all('critical' not in c.values() for _, c in consul.service_health('nomad')), 'passing checks of the restarted server')
    fail_unless(len(consul.service_health('nomad')) == 9, 'the restarted server is registered twice')


def test_found_in_kubernetes():
    """Servers are found by the labels of their pods, also if these are not ready: pods can be waiting for the cluster to form."""
    kube = Kube()
    for i, (app, phase, ready) in enumerate((('nomad', 'Running', 'True'), ('nomad', 'Running', 'False'),
                                             ('nomad', 'Running', 'False'), ('nomad', 'Failed', 'True'),
                                             ('web', 'Running', 'True'))):
        kube.create_object('pods', 'jobs', f'p{i}', {
            'kind': 'Pod', 'apiVersion': 'v1', 'metadata': {'labels': {'app': app}}, 'spec': {'containers': []},
            'status': {'phase': phase, 'podIP': f'127.0.0.{11 + i}',
                       'conditions': [{'type': 'Ready', 'status': ready}]}})
    servers, _ = cluster_spawn(JOIN % 'provider=k8s label_selector=\\"app=nomad\\"', f'''
plugin "kubernetes" {{
  config {{
    kubeconfig = "{kube.write_kubeconfig()}"
  }}
}}
''')
    wait_for_cluster(servers, [])
    fail_unless('127.0.0.14' not in servers[0].log.read_text() + servers[2].log.read_text(), 'the address of a pod that has ended was used')


@pytest.mark.parametrize('words, reason', [('provider=azure tag_name', 'does not have the form key=value'),
                                           ('provider=azure a=1 a=2', 'a is set twice'),
                                           ('provider= a=1', 'provider= must have a value')])
def test_wrong_join_addresses(words, reason):
    """The agent does not start with an invalid text for a provider."""
    a = Agent(jobs=False, config=f'server {{{JOIN % words}}}')
    a.cli('config', 'validate', str(a.etc), code=1)
    assert a.spawn().proc.wait(60) == 1
    assert reason in a.tail()


def test_missing_plugin_is_named():
    a = Agent(jobs=False, config=f'server {{{JOIN % "provider=aws tag_key=role tag_value=nomad"}}}')
    a.servers = []
    a.spawn()
    a.until(lambda: "the plugin 'aws' of kind discovery is not installed" in a.tail(), 'the missing plugin in the log')


def test_consul_needs_no_client_certificate():
    """The checks of an agent pass although its HTTP port requires a certificate."""
    consul = Consul().start()
    agent = Agent(config=f'consul {{\n  address = "{consul.addr}"\n}}\ntls {{\n  verify_https_client = true\n}}').spawn()
    agent.until(lambda: [list(checks.values()) for _, checks in consul.service_health('nomad-client')] == [['passing']], 'a passing check')
