# SPDX-License-Identifier: Apache-2.0
"""Jobs in Consul's service mesh: proxies, gateways, and tasks that use the mesh themselves.

Consul 1.8.7 registers the services. It cannot talk to current versions of Envoy, so a program takes the place of Envoy, which checks the
configuration with the real one (envoy.py). The tests test_real_peers* send requests through real proxies, with a newer Consul."""
import contextlib
import http.client
import http.server
import json
import os
import pathlib
import signal
import socket
import ssl
import subprocess
import tempfile
import threading
import types
import urllib.request

import pytest

from lib import consul as consul_module
from lib import envoy
from lib import Agent, Failure, check_contains, check_equal, fail_unless, free_ports, wait_until
from lib.consul import Consul
from lib.network import CLIENT_CONFIG, ethernet_create

CONFIG = CLIENT_CONFIG + '''
client {
  memory_total_mb   = 100000
  cpu_total_compute = 100000
  meta {
    "connect.proxy_driver"  = "raw_exec"
    "connect.proxy_command" = "%(envoy)s"
    "connect.log_level"     = "warning"
  }
}
consul {
  address = "%(consul)s"
  %(more)s
}
plugin "consul" {
  config {
    cluster "default" {
      gateway_namespaces = ["default"]
    }
  }
}
'''

# Two services: "api" answers with its name, "web" forwards requests to it through the mesh.
API = '''
  group "api" {
    network {
      mode = "bridge"
    }
    service {
      name = "api"
      port = "9001"
      connect {
        sidecar_service {}
      }
      check {
        expose   = true
        type     = "http"
        path     = "/"
        interval = "1s"
        timeout  = "2s"
      }
    }
    task "api" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo here is the api > $NOMAD_TASK_DIR/index.html; cd $NOMAD_TASK_DIR; exec busybox httpd -f -p 127.0.0.1:9001"]
      }
    }
  }
'''

WEB = '''
  group "web" {
    network {
      mode = "bridge"
      port "http" {
        to = 8000
      }
    }
    service {
      name = "web"
      port = "http"
      connect {
        sidecar_service {
          tags = ["proxy"]
          meta {
            team = "${NOMAD_GROUP_NAME}"
          }
          proxy {
            config {
              protocol                   = "tcp"
              envoy_prometheus_bind_addr = "0.0.0.0:9102"
            }
            upstreams {
              destination_name = "api"
              local_bind_port  = 8080
              datacenter       = "dc1"
              mesh_gateway {
                mode = "local"
              }
            }
          }
        }
      }
    }
    task "web" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", <<EOT
ls $NOMAD_ALLOC_DIR/tmp
env | grep -E 'UPSTREAM|ENVOY'
exec busybox nc -ll -p 8000 -e busybox nc 127.0.0.1 8080
EOT
        ]
      }
    }
  }
'''


def agent_start(consul, program=None, more=''):
    """Starts an agent whose proxies run this program. Without one, they only check their configuration."""
    ethernet_create()
    agent = Agent()
    agent.config.write_text(CONFIG % {'envoy': program or envoy.checker(agent.dir), 'consul': consul.addr, 'more': more})
    agent.start()
    agent.until(lambda: node_attributes(agent).get('consul.grpc') == str(consul.grpc), 'the port for proxies in the attributes of the node')
    return agent


def node_attributes(agent):
    return agent.get('/v1/node/' + agent.get('/v1/nodes')[0]['ID'])['Attributes']


def job_run(agent, name, *groups):
    agent.cli('job', 'run', '-detach', agent.job_file(f'job "{name}" {{\n{"".join(groups)}}}'))


def alloc_of(agent, job, group):
    """Waits until the group of the job runs, and returns its allocation."""
    def find():
        found = [a for a in agent.allocs(job, 'running') if a['TaskGroup'] == group]
        return found and agent.get(f'/v1/allocation/{found[0]["ID"]}')
    return agent.until(find, f'a running allocation of {job}.{group}')


def checker_start():
    """Starts Consul and an agent whose proxies only check their configuration."""
    consul = Consul(mesh=True).start()
    return consul, agent_start(consul)


def bootstrap_read(agent, alloc, task):
    path, = agent.data.glob(f'*/{alloc["ID"]}/{task}/secrets/envoy_bootstrap.json')
    return json.loads(path.read_text())


def admin_check_closed(agent, alloc, task, name, path):
    """Runs Envoy with one listener of a proxy, which serves metrics at the path. It must not lead to the other pages of the admin interface."""
    def request(path):
        with contextlib.closing(http.client.HTTPConnection(address['address'], address['port_value'], timeout=30)) as connection:
            connection.request('GET', path)
            return connection.getresponse().status
    start = bootstrap_read(agent, alloc, task)
    resources = start['static_resources']
    resources['listeners'] = [listener for listener in resources['listeners'] if listener['name'] == name]
    address = resources['listeners'][0]['address']['socket_address']
    config = json.dumps({'admin': start['admin'], 'static_resources': resources})
    proxy = subprocess.Popen([envoy.program(), '--config-yaml', config, '--disable-hot-restart', '--concurrency', '1', '-l', 'error'])
    agent.until(lambda: request(path) == 200, 'the metrics of Envoy')
    check_equal([request(path + rest) for rest in ('?usedonly', '/../../config_dump', '/%2e%2e/%2e%2e/config_dump')], [200, 404, 404])
    check_equal(request('/config_dump'), 404)
    proxy.kill()
    proxy.wait()


def test_sidecars():
    """Services are registered with their proxies. Envoy accepts the configuration, and reaches Consul. The task starts when its proxy is
    ready, and finds its upstreams in variables."""
    consul, agent = checker_start()
    job_run(agent, 'mesh', API, WEB)
    web, api = alloc_of(agent, 'mesh', 'web'), alloc_of(agent, 'mesh', 'api')
    log = agent.wait_for_log(web['ID'], 'NOMAD_UPSTREAM_ADDR_api=127.0.0.1:8080', '-task', 'web')
    check_contains(log, 'proxy_ready-1.sock', 'NOMAD_ENVOY_ADMIN_ADDR_web=127.0.0.2:19001', 'NOMAD_ENVOY_READY_ADDR_web=127.0.0.1:19101')
    log = agent.wait_for_log(web['ID'], 'proxy is ready', '-task', 'connect-proxy-web')
    check_contains(log, 'OK', 'consul answers with a frame of type 4', f'proxy starts {web["ID"]}', '-l warning --concurrency 1')

    def start_times():
        states = agent.get(f'/v1/allocation/{web["ID"]}')['TaskStates']
        return [states[name]['StartedAt'] for name in ('connect-proxy-web', 'web') if states[name]['StartedAt']]
    times = agent.until(lambda: len(start_times()) == 2 and start_times(), 'the start of both tasks')
    fail_unless(times[0] < times[1], f'the task did not wait for its proxy: {times}')

    service = consul.until(lambda: consul.call('GET', 'health/connect/web')[0]['Service'], 'the proxy of web')
    port = next(p for p in web['AllocatedResources']['Shared']['Ports'] if p['Label'] == 'connect-proxy-web')
    check_equal((service['Kind'], service['Port'], service['Address'], service['Tags']),
                ('connect-proxy', port['Value'], port['HostIP'], ['proxy']))
    check_equal(service['Meta'], {'team': 'web', 'external-source': 'nomad', 'nomad-node': web['NodeID']})
    proxy = service['Proxy']
    check_equal((proxy['DestinationServiceName'], proxy['LocalServicePort'], proxy['Config']['bind_port']), ('web', 8000, port['To']))
    check_equal([(u['DestinationName'], u['LocalBindPort'], u['Datacenter'], u['MeshGateway']) for u in proxy['Upstreams']],
                [('api', 8080, 'dc1', {'Mode': 'local'})])
    exposed = next(p for p in api['AllocatedResources']['Shared']['Ports'] if p['Label'].startswith('svc_api_ck_'))
    proxy = consul.until(lambda: consul.call('GET', 'health/connect/api')[0]['Service']['Proxy'], 'the proxy of api')
    check_equal([(p['Path'], p['LocalPathPort'], p['ListenerPort']) for p in proxy['Expose']['Paths']], [('/', 9001, exposed['To'])])
    admin_check_closed(agent, web, 'connect-proxy-web', 'envoy_prometheus', '/metrics')
    fail_unless('socket_address' in bootstrap_read(agent, web, 'connect-proxy-web')['admin']['address'], 'the sidecar has no admin port')

    agent.cli('job', 'stop', '-detach', 'mesh')
    consul.until(lambda: not consul.call('GET', 'health/connect/web') and not consul.service_health('web'), 'the removal of web and its proxy')
    agent.close()


def test_huge_number_blocks_no_other_service():
    """Consul rounds the number up, so its lists contain an integer that does not fit into 64 bits."""
    consul = Consul(mesh=True).start()
    agent = agent_start(consul, '/bin/false')
    group = '''group "g" {
      update { min_healthy_time = "0s" }
      restart { delay = "10m" }
      network { mode = "bridge" }
      service {
        name = "%s"
        port = "%d"
        %s
      }
      task "t" {
        driver = "raw_exec"
        config {
          command = "/bin/sleep"
          args    = ["600"]
        }
      }
    }\n'''
    job_run(agent, 'huge', group % ('huge', 80, 'connect {\nsidecar_service {\nproxy {\nconfig { a = %d }\n}\n}\n}' % (2**63 - 1)))
    proxy = consul.until(lambda: consul.call('GET', 'health/connect/huge')[0]['Service']['Proxy'], 'the proxy')
    assert proxy['Config']['a'] >= 2**63
    # The client learns the result of this check only from a list.
    check = 'address = "127.0.0.1"\ncheck {\ntype = "tcp"\ninterval = "1s"\ntimeout = "30s"\n}'
    job_run(agent, 'other', group.replace('bridge', 'host') % ('other', consul.port, check))
    agent.until(lambda: agent.get('/v1/job/other/deployment')['Status'] == 'successful', 'the deployment of the other job')
    agent.close()


@pytest.mark.full
def test_health_follows_the_proxy():
    """The proxy runs, but does not listen on its port, so Consul gives it no connections."""
    consul, agent = checker_start()
    job_run(agent, 'mesh', WEB)
    health = agent.until(lambda: [h for h in agent.get('/v1/jobs/health') if h['State'] != 'progressing'], 'the end of the start')
    check_equal(health[0]['State'], 'down')
    check_contains(health[0]['Reason'], 'a failing check of its proxy')
    check_equal(consul.call('GET', 'health/connect/web?passing'), [])
    # A slow recovery is no new start of the proxy.
    plugin, = pathlib.Path('/usr').glob('lib*/nomad/**/driver-raw_exec.so')
    agent.stop()
    hidden = plugin.rename(plugin.with_suffix('.hidden'))
    agent.start()
    stream = agent.open(f'/v1/event/stream?topic=JobHealth&index={health[0]["ModifyIndex"]}', timeout=60)
    agent.until(lambda: 'without its driver' in str(agent.allocs('mesh')), 'the first report')
    hidden.rename(plugin)
    agent.proc.send_signal(signal.SIGHUP)
    agent.until(lambda: agent.log.read_text().count('a running task was recovered') == 2, 'the recovery')
    job_run(agent, 'later', 'update { min_healthy_time = "1s" }\ngroup "g" {\ntask "t" {\ndriver = "raw_exec"\nconfig {\ncommand = "/bin/sleep"\nargs = ["600"]\n}\n}\n}\n')
    for health in (event['Payload']['JobHealth'] for line in stream for event in json.loads(line).get('Events', [])):
        if (health['JobID'], health['State']) == ('later', 'healthy'):
            break
        fail_unless(health['JobID'] == 'later' or 'is starting' not in health['Reason'], str(health))
    check_contains(agent.get('/v1/jobs/health?job=mesh')[0]['Reason'], 'a failing check of its proxy')
    agent.close()


@pytest.mark.full
def test_update_waits_for_the_check_of_the_proxy():
    """No proxy listens on its port. The first version disables the check of that port, the second needs a canary, and the third does not."""
    consul, agent = checker_start()
    update = 'update {\n canary = 1\n auto_promote = true\n min_healthy_time = "0s"\n progress_deadline = "0s"\n healthy_deadline = "%ds"\n }\n'

    def wait_for_deployment(version):
        def read():
            deployment = agent.get('/v1/job/mesh/deployment')
            return deployment['JobVersion'] == version and deployment['Status'] != 'running' and deployment['Status']
        return agent.until(read, 'the end of the deployment')

    job_run(agent, 'mesh', update % 120, WEB.replace('tags = ["proxy"]', 'disable_default_tcp_check = true'))
    check_equal(wait_for_deployment(0), 'successful')
    old = consul.until(lambda: consul.call('GET', 'health/connect/web?passing'), 'the first proxy')[0]['Service']['ID']
    job_run(agent, 'mesh', update % 10, WEB.replace('ls $NOMAD', 'ls -l $NOMAD'))
    check_equal(wait_for_deployment(1), 'failed')
    check_equal([proxy['Service']['ID'] for proxy in consul.call('GET', 'health/connect/web?passing')], [old])
    job_run(agent, 'mesh', update % 10, WEB)
    check_equal(wait_for_deployment(2), 'failed')
    agent.close()


@pytest.mark.full
def test_update_does_not_wait_for_a_paused_proxy():
    consul, agent = checker_start()
    job_run(agent, 'mesh', 'update { max_parallel = 0 }\n', WEB)
    agent.cli('alloc', 'pause', '-state=pause', alloc_of(agent, 'mesh', 'web')['ID'], 'connect-proxy-web')
    agent.until(lambda: agent.allocs('mesh')[0]['TaskStates']['connect-proxy-web']['State'] == 'pending', 'the pause')
    job_run(agent, 'mesh', 'update { min_healthy_time = "0s" }\n', WEB)
    agent.until(lambda: agent.get('/v1/job/mesh/deployment')['Status'] == 'successful', 'the deployment')
    agent.close()


@pytest.mark.full
@pytest.mark.parametrize('fault', ['a failing check of its proxy', 'runs, but does not answer'])
def test_allocation_needs_a_working_proxy(fault):
    """The proxy breaks after the allocation has become healthy. Dependencies, updates and drains use the same report."""
    consul, agent = checker_start()
    job_run(agent, 'mesh', 'update { min_healthy_time = "0s" }\n', WEB.replace('tags = ["proxy"]', 'disable_default_tcp_check = true'))
    agent.until(lambda: agent.get('/v1/job/mesh/deployment')['Status'] == 'successful', 'the deployment')
    proxy, = [name for name in consul.call('GET', 'agent/services') if name.endswith('sidecar-proxy')]
    processes = subprocess.check_output(['pgrep', '-f', f'{agent.allocs("mesh")[0]["ID"]}/connect-proxy-web/secrets'], text=True).split()
    if 'check' in fault:
        consul.call('PUT', 'agent/check/register', {'Name': 'broken', 'ServiceID': proxy, 'TTL': '1h'})
    else:
        subprocess.run(['kill', '-STOP', *processes], check=True)
    agent.until(lambda: fault in agent.get('/v1/jobs/health')[0]['Reason'], 'the fault')
    job_run(agent, 'next', 'depends_on { job = "mesh" }\ngroup "g" {\ntask "t" {\ndriver = "raw_exec"\nconfig {\ncommand = "/bin/sleep"\nargs = ["600"]\n}\n}\n}\n')
    agent.until(lambda: agent.allocs('next') or 'job mesh is not healthy' in agent.get('/v1/jobs/health?job=next')[0]['Reason'], 'the decision')
    check_equal(agent.allocs('next'), [])
    if 'check' in fault:
        consul.call('PUT', 'agent/check/pass/broken')
    else:
        subprocess.run(['kill', '-CONT', *processes], check=True)
    agent.wait_for_alloc('next')
    agent.close()


@pytest.mark.full
def test_update_does_not_wait_for_an_unlisted_service():
    """Consul lists only the services of the client's own Consul namespace."""
    consul = Consul(mesh=True).start()

    class Filter(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            with contextlib.closing(http.client.HTTPConnection('127.0.0.1', consul.port, timeout=30)) as connection:
                connection.request(self.command, self.path, self.rfile.read(int(self.headers.get('Content-Length', 0))))
                answer = connection.getresponse()
                body = b'{}' if self.path == '/v1/agent/services' else answer.read()
            self.send_response(answer.status)
            self.send_header('Content-Length', str(len(body)))
            self.end_headers()
            self.wfile.write(body)
        do_PUT = do_GET

    server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Filter)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    agent = agent_start(types.SimpleNamespace(addr=f'127.0.0.1:{server.server_port}', grpc=consul.grpc))
    job_run(agent, 'mesh', 'update { min_healthy_time = "0s" }\n', WEB.replace('tags = ["proxy"]', 'disable_default_tcp_check = true'))
    consul.until(lambda: len(consul.call('GET', 'health/connect/web?passing')) == 1, 'the proxy')
    agent.until(lambda: agent.get('/v1/job/mesh/deployment')['Status'] == 'successful', 'the deployment')
    agent.close()


@pytest.mark.full
def test_deregistered_proxy_is_noticed():
    consul = Consul('acl { enabled = true, default_policy = "deny", tokens { master = "root", agent = "root" } }', mesh=True)
    consul.token = 'root'
    consul.start().until(lambda: consul.call('GET', 'acl/token/self'), 'the access control of Consul')
    policy = consul.call('PUT', 'acl/policy', {'Name': 'nomad'})

    def set_right(right):
        rules = 'agent_prefix "" { policy = "read" }\nservice_prefix "" { policy = "write" }\nservice "web-sidecar-proxy" { policy = "%s" }'
        consul.call('PUT', f'acl/policy/{policy["ID"]}', {'Name': 'nomad', 'Rules': rules % right})

    def wait_for_state(state):
        agent.until(lambda: check_equal(agent.get('/v1/jobs/health')[0]['State'], state) or True, state)

    set_right('write')
    token = consul.call('PUT', 'acl/token', {'Policies': [{'Name': 'nomad'}]})['SecretID']
    agent = agent_start(consul, more=f'token = "{token}"\n}}\nclient {{\noptions = {{ "consul.token.namespaces" = "default" }}')
    job_run(agent, 'mesh', WEB.replace('tags = ["proxy"]', 'disable_default_tcp_check = true'))
    wait_for_state('healthy')
    (proxy, _), = consul.until(lambda: consul.service_health('web-sidecar-proxy'), 'the proxy')
    set_right('deny')
    consul.call('PUT', f'agent/service/deregister/{proxy["ID"]}')
    wait_for_state('down')
    set_right('write')
    consul.until(lambda: consul.call('GET', 'health/connect/web?passing'), 'the new registration')
    wait_for_state('healthy')
    # A proxy that the token cannot read is no fault. The end of the maintenance proves a new list.
    set_right('deny')
    for enable, state in ('true', 'down'), ('false', 'healthy'):
        consul.call('PUT', f'agent/service/maintenance/{proxy["Proxy"]["DestinationServiceID"]}?enable={enable}')
        wait_for_state(state)
    agent.close()


@pytest.mark.full
def test_crashing_helper_hides_no_failing_proxy():
    consul, agent = checker_start()
    helper = '''task "helper" {
      driver = "raw_exec"
      lifecycle {
        hook    = "poststart"
        sidecar = true
      }
      restart {
        attempts = 100
        delay    = "2s"
      }
      config {
        command = "/bin/false"
      }
    }
    task "web" {'''
    agent.cli('job', 'run', '-detach', '-', stdin='job "mesh" {%s}' % WEB.replace('task "web" {', helper))
    agent.until(lambda: any((alloc['TaskStates'] or {}).get('helper', {}).get('Restarts', 0) > 2 for alloc in agent.allocs('mesh')), 'the crash loop')
    check_equal(consul.call('GET', 'health/connect/web?passing'), [])
    agent.until(lambda: check_equal(agent.get('/v1/jobs/health')[0]['State'], 'down') or True, 'the outage')
    agent.close()


def test_restarts():
    """After a restart of the agent, proxies reach Consul again, and the services stay registered."""
    consul, agent = checker_start()
    job_run(agent, 'mesh', API)
    alloc = alloc_of(agent, 'mesh', 'api')
    path = agent.data / 'alloc' / alloc['ID'] / 'alloc' / 'tmp' / 'consul_grpc-1.sock'

    def consul_answers():
        with socket.socket(socket.AF_UNIX) as s:
            s.settimeout(5)
            s.connect(str(path))
            s.sendall(b'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n' + bytes(3) + b'\x04' + bytes(5))
            return s.recv(9)[3:4] == b'\x04'
    agent.wait_for_log(alloc['ID'], 'proxy is ready', '-task', 'connect-proxy-api')
    agent.kill()
    agent.start()
    agent.until(consul_answers, 'an answer of Consul after the restart')
    check_equal(len(consul.call('GET', 'health/connect/api')), 1)
    state = alloc_of(agent, 'mesh', 'api')['TaskStates']['connect-proxy-api']
    fail_unless(state['Restarts'] == 0, f'the proxy was restarted: {[(e["Type"], e["DisplayMessage"]) for e in state["Events"]]}')
    agent.close()


GATEWAYS = '''
  group "gateways" {
    network {
      mode = "bridge"
      port "inbound" {
        to = 8000
      }
    }
    service {
      name = "entrance"
      port = "inbound"
      connect {
        gateway {
          ingress {
            listener {
              port     = 8000
              protocol = "tcp"
              service {
                name = "web"
              }
            }
          }
        }
      }
    }
    service {
      name = "exit"
      connect {
        gateway {
          proxy {
            connect_timeout = "3s"
          }
          terminating {
            service {
              name    = "legacy"
              ca_file = "/etc/ssl/certs/ca-certificates.crt"
              sni     = "legacy.example.com"
            }
          }
        }
      }
    }
  }
'''


def test_gateways():
    """Gateways are registered with their addresses. The servers write the configuration that they share."""
    consul, agent = checker_start()
    job_run(agent, 'mesh', GATEWAYS)
    alloc = alloc_of(agent, 'mesh', 'gateways')
    entry = consul.call('GET', 'config/ingress-gateway/entrance')
    check_equal([(x['Port'], x['Protocol'], [s['Name'] for s in x['Services']]) for x in entry['Listeners']], [(8000, 'tcp', ['web'])])
    entry = consul.call('GET', 'config/terminating-gateway/exit')
    check_equal([(s['Name'], s['SNI']) for s in entry['Services']], [('legacy', 'legacy.example.com')])
    ports = {p['Label']: p for p in alloc['AllocatedResources']['Shared']['Ports']}
    service = consul.until(lambda: consul.service_health('entrance')[0][0], 'the ingress gateway')
    check_equal((service['Kind'], service['Port']), ('ingress-gateway', ports['inbound']['Value']))
    check_equal(service['Proxy']['Config']['envoy_gateway_bind_addresses'], {'web': {'address': '0.0.0.0', 'port': 8000}})
    service = consul.until(lambda: consul.service_health('exit')[0][0], 'the terminating gateway')
    label = 'connect-terminating-exit'
    check_equal((service['Kind'], service['Port'], service['Proxy']['Config']), ('terminating-gateway', ports[label]['Value'], {
        'connect_timeout_ms': 3000, 'envoy_gateway_no_default_bind': True,
        'envoy_gateway_bind_addresses': {'default': {'address': '0.0.0.0', 'port': ports[label]['To']}}}))
    for name in 'connect-ingress-entrance', 'connect-terminating-exit':
        agent.wait_for_log(alloc['ID'], 'consul answers with a frame of type 4', '-task', name)
        # The terminating gateway connects to any registered address, also to the loopback interface of its group.
        admin_check_closed(agent, alloc, name, 'admin_stats', '/stats')
    agent.close()


NATIVE = '''
  group "native" {
    network {
      mode = "bridge"
      port "http" {}
    }
    service {
      name = "native"
      port = "http"
      connect {
        native = true
      }
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "%(python)s"
        args    = ["-uc", <<EOT
import os, socket, time
address = os.environ['CONSUL_HTTP_ADDR']
s = socket.socket(socket.AF_UNIX)
s.connect(address.removeprefix('unix://'))
s.sendall(b'GET /v1/agent/connect/ca/leaf/native HTTP/1.0\\r\\n\\r\\n')
print(s.makefile().read())
time.sleep(600)
EOT
        ]
      }
    }
  }
'''


def test_native_tasks():
    """A task that implements the protocol of the mesh itself finds Consul, and gets its certificate there."""
    consul, agent = checker_start()
    job_run(agent, 'mesh', NATIVE % {'python': '/usr/bin/python3'})
    alloc = alloc_of(agent, 'mesh', 'native')
    agent.wait_for_log(alloc['ID'], 'BEGIN CERTIFICATE', '-task', 't')
    check_equal(len(consul.until(lambda: consul.call('GET', 'health/connect/native'), 'the service')), 1)
    agent.close()


def test_transparent_proxy_needs_dns():
    """A group with a transparent proxy is placed. It fails with the remedy if it cannot reach the name server of Consul. test_mesh_cluster.py sends
    requests through such proxies."""
    consul, agent = checker_start()
    job_run(agent, 'mesh', API.replace('sidecar_service {}', 'sidecar_service {\n proxy {\n transparent_proxy {}\n}\n}'))
    alloc = agent.wait_for_alloc('mesh', 'failed')
    agent.until(lambda: 'no_dns = true' in str(agent.get(f'/v1/allocation/{alloc["ID"]}')['TaskStates']), 'the remedy in an event')
    agent.close()


# ---- with real proxies ---------------------------------------------------------------------------------
def ports_of(agent, *groups):
    """Returns address and port of each port of these groups, by label."""
    return {p['Label']: (p['HostIP'], p['Value']) for group in groups
            for p in alloc_of(agent, 'mesh', group)['AllocatedResources']['Shared']['Ports']}


def page_get(address):
    with urllib.request.urlopen(f'http://{address[0]}:{address[1]}/', timeout=5) as r:
        return r.read().decode()


@pytest.mark.full
@pytest.mark.timeout(1800)
def test_real_peers():
    """Requests pass through two proxies and are encrypted between them. An intention that denies the connection blocks them."""
    consul = Consul('ports { grpc_tls = -1 }', program=consul_module.program_of_mesh(), mesh=True).start()
    agent = agent_start(consul, envoy.program())
    job_run(agent, 'mesh', API, WEB)
    ports = ports_of(agent, 'web', 'api')

    def page():
        return page_get(ports['http'])
    check_equal(agent.until(page, 'a page through the mesh'), 'here is the api\n')
    with contextlib.suppress(OSError):
        page_get(ports['connect-proxy-api'])
        raise Failure('the proxy answers without TLS')
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with socket.create_connection(ports['connect-proxy-api'], timeout=5) as s, context.wrap_socket(s) as tls:
        fail_unless(b'/svc/api' in tls.getpeercert(binary_form=True), 'the certificate of the proxy is not that of the service')
    agent.until(lambda: all(status == 'passing' for _, checks in consul.service_health('api') for status in checks.values()),
                'a check that passes through the exposed path')

    consul.call('PUT', 'config', {'Kind': 'service-intentions', 'Name': 'api', 'Sources': [{'Name': 'web', 'Action': 'deny'}]})

    def is_blocked():
        try:
            return page() == ''
        except (OSError, http.client.HTTPException):
            return True
    wait_until(is_blocked, 'a blocked connection')
    consul.call('DELETE', 'config/service-intentions/api')
    check_equal(agent.until(page, 'a page through the mesh'), 'here is the api\n')
    agent.close()


@pytest.mark.full
@pytest.mark.timeout(1800)
def test_real_peers_rights():
    """With access control and TLS for proxies, each proxy uses the token of its own service. Without a rule, no connection is allowed."""
    program = consul_module.program_of_mesh()
    certificates = tempfile.TemporaryDirectory(prefix='nomad-e2e-mesh-')
    os.chmod(certificates.name, 0o755)  # The agent's user reads the authority.
    for command in ['ca', 'create'], ['cert', 'create', '-server', '-dc', 'dc1']:
        subprocess.run([program, 'tls', *command], cwd=certificates.name, check=True, capture_output=True)
    tls, = free_ports(1)
    consul = Consul(program=program, mesh=True, config=f'''
      acl   {{ enabled = true, default_policy = "deny", tokens {{ initial_management = "root", agent = "root" }} }}
      ports {{ grpc_tls = {tls} }}
      tls   {{ grpc {{
        ca_file   = "{certificates.name}/consul-agent-ca.pem"
        cert_file = "{certificates.name}/dc1-server-consul-0.pem"
        key_file  = "{certificates.name}/dc1-server-consul-0-key.pem"
      }} }}''')
    consul.token = 'root'
    consul.start()
    consul.until(lambda: consul.call('GET', 'acl/token/self'), 'the access control of Consul')
    consul.grpc = tls
    agent = agent_start(consul, envoy.program(), f'''
  token        = "root"
  grpc_ca_file = "{certificates.name}/consul-agent-ca.pem"
  service_identity {{
    aud = ["consul.io"]
    ttl = "1h"
  }}''')
    agent.cli('setup', 'consul', '-y', f'-jwks-url={agent.addr}/.well-known/jwks.json', f'-jwks-ca-file={agent.etc}/tls/ca.pem',
              CONSUL_HTTP_ADDR=f'http://{consul.addr}', CONSUL_HTTP_TOKEN='root')
    job_run(agent, 'mesh', API, WEB)
    ports = ports_of(agent, 'web', 'api')
    log = agent.wait_for_log(alloc_of(agent, 'mesh', 'web')['ID'], 'UPSTREAM', '-task', 'web')
    check_contains(log, 'proxy_ready-1.sock')
    with contextlib.suppress(OSError, http.client.HTTPException):
        check_equal(page_get(ports['http']), '')
    consul.call('PUT', 'config', {'Kind': 'service-intentions', 'Name': 'api', 'Sources': [{'Name': 'web', 'Action': 'allow'}]})
    check_equal(agent.until(lambda: page_get(ports['http']), 'a page through the mesh'), 'here is the api\n')
    for path in (agent.data / 'alloc').glob('*/*/secrets/envoy_bootstrap.json'):
        fail_unless('"root"' not in path.read_text() and 'x-consul-token' in path.read_text(), 'the proxy does not use a token of its own')
    agent.close()
