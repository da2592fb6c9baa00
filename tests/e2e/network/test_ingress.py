# SPDX-License-Identifier: Apache-2.0
"""Public addresses of services, with contrib/examples/ingress.nomad.hcl, the real Traefik, and Pebble as the ACME server.

The steps share one agent, because the start of a Docker Engine and of the proxy takes longer than most steps."""
import contextlib
import http.server
import itertools
import json
import os
import pathlib
import re
import socket
import ssl
import subprocess
import threading
import urllib.request

import pytest

from lib import ROOT, Agent, Failure, check_contains, check_equal, fail_unless, launcher_allow, traefik
from lib.engine import Engine
from lib.network import has_iptables, iptables_remove
from lib.traefik import Visitor, request

WAIT_S = 180
PROXY_USER = 65532
AGENT = '''
server {
  heartbeat_grace = "10m"
}
client {
  memory_total_mb   = 100000
  cpu_total_compute = 100000
}
plugin "docker" {
  config {
    old_runtime_namespaces = ["*"]
    gc {
      image = false
    }
  }
}
'''
JOB = '''
job "%(name)s" {
  namespace = "%(namespace)s"
  group "web" {
    count = %(count)d
    update {
      min_healthy_time = "0s"
      %(update)s
    }
    network {
      port "http" {}
    }
    service {
      name     = "%(name)s"
      provider = "nomad"
      port     = "http"
      %(ingress)s
      check {
        type     = "http"
        path     = "/health"
        interval = "1s"
        timeout  = "30s"
      }
    }
    shutdown_delay = "%(delay)s"
    task "web" {
      driver       = "docker"
      kill_timeout = "100ms"
      config {
        image        = "%(image)s"
        network_mode = "host"
        command      = "/bin/sh"
        args = ["-c", "mkdir /www; cd /www; for f in index.html apiary health; do echo %(name)s %(image)s >$f; done; exec httpd -f -p $NOMAD_PORT_http"]
      }
      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
'''


def ingress(host, **fields):
    return 'ingress {\n' + ''.join(f'{k} = {json.dumps(v)}\n' for k, v in {'hosts': [host], **fields}.items()) + '}\n'


API = ingress('shop.test', paths=['/api'], strip_path=True) + ingress('api.internal.test', tls='cluster')


class World:
    """An agent, a Docker Engine, and an ACME server for which each host name means 127.0.0.1."""

    def __init__(self):
        self.agent = agent = Agent(config=AGENT, raw_exec=False)
        self.engine = Engine().start()
        self.acme_start()
        traefik.create_image(self.engine, self.acme_certificate)
        self.engine.create_image('web:1')
        self.engine.build_image('web:2', 'ENV RELEASE=2')
        agent.start()
        self.until(lambda: agent.get(f'/v1/node/{agent.get("/v1/nodes")[0]["ID"]}')['Drivers']['docker']['Healthy'], 'a healthy driver docker')
        self.acme_tls = ssl.create_default_context(cadata=self.until(self.acme_root, 'the root of the ACME server'))

    def acme_start(self):
        folder = self.agent.dir
        self.acme_certificate = folder / 'acme.crt'
        subprocess.run(['openssl', 'req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-subj', '/CN=pebble',
                        '-addext', 'subjectAltName=IP:127.0.0.1', '-keyout', folder / 'acme.key', '-out', self.acme_certificate],
                       check=True, capture_output=True)
        (folder / 'pebble.json').write_text(json.dumps({'pebble': {
            'listenAddress': '127.0.0.1:14000', 'managementListenAddress': '127.0.0.1:15000', 'httpPort': 80, 'tlsPort': 443,
            'certificate': str(self.acme_certificate), 'privateKey': str(folder / 'acme.key')}}))
        env = os.environ | {'PEBBLE_VA_NOSLEEP': '1', 'PEBBLE_WFE_NONCEREJECT': '0'}
        for command in (['pebble-challtestsrv', '-http01=', '-https01=', '-tlsalpn01=', '-defaultIPv6='],
                        ['pebble', '-config', folder / 'pebble.json', '-dnsserver', '127.0.0.1:8053']):
            subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def acme_root(self):
        context = ssl.create_default_context(cafile=self.acme_certificate)
        with urllib.request.urlopen('https://127.0.0.1:15000/roots/0', context=context, timeout=60) as response:
            return response.read().decode()

    def until(self, done, what):
        return self.agent.until(done, what, WAIT_S)

    def cli(self, *args, code=0, **env):
        return self.agent.cli(*map(str, args), code=code, **env)

    def job_file(self, name, blocks, namespace='default', count=1, image='web:1', update='', delay='3s'):
        return self.agent.job_file(JOB % {'name': name, 'ingress': blocks, 'namespace': namespace, 'count': count, 'image': image, 'update': update,
                                          'delay': delay})

    def run(self, *args, **options):
        return self.cli('job', 'run', '-detach', self.job_file(*args, **options))

    def namespace_apply(self, name, *hosts, proxy='edge', code=0, ports=()):
        text = f'name = "{name}"\ningress {{\nhosts = {json.dumps(hosts)}\ntcp_ports = {json.dumps(ports)}\nproxy_namespace = "{proxy}"\n}}\n'
        return self.cli('namespace', 'apply', self.agent.job_file(text), code=code)

    def routes(self, job, namespace='default'):
        return [(r['URL'], r['Status'], len(r['Endpoints'])) for r in self.agent.get(f'/v1/ingress/routes?job={job}&namespace={namespace}')]

    def until_answer(self, expected, *args, **options):
        self.until(lambda: check_equal(request(*args, **options), expected) is None, f'the answer {expected} to {args}')

    def until_status(self, status, *args):
        self.until(lambda: check_equal(request(*args)[0], status) is None, f'the status {status} for {args}')

    def until_deployed(self, job, version, count):
        """Waits until the deployment of this version has ended, and the previous allocations have stopped."""
        def is_deployed():
            deployment, running = self.agent.get(f'/v1/job/{job}/deployment'), self.agent.allocs(job, 'running')
            return (deployment['JobVersion'], deployment['Status']) == (version, 'successful') and [a['JobVersion'] for a in running] == [version] * count
        self.until(is_deployed, f'version {version} of {job}')

    def proxy_container(self):
        return self.engine.run_client('ps', '-q', '--filter', 'name=traefik')

    def proxy_id(self):
        return self.until(lambda: next(a['ID'] for a in self.agent.get('/v1/job/ingress/allocations?namespace=edge')
                                       if (a['ClientStatus'], a['DesiredStatus']) == ('running', 'run')), 'a running proxy')


def proxy_starts(w):
    """A route waits for a proxy. The proxy runs without root, at the ports 80 and 443, as the guide describes it."""
    w.cli('namespace', 'apply', 'edge')
    w.namespace_apply('default', '*.internal.test')
    w.run('web', ingress('shop.test'), count=2)
    w.until(lambda: w.routes('web') == [('http://shop.test/', 'no proxy', 2)], 'a route without a proxy')
    check_contains(w.cli('job', 'status', 'web'), 'http://shop.test/', 'ingress.nomad.hcl')

    pathlib.Path('/proc/sys/net/ipv4/ip_unprivileged_port_start').write_text('80')
    volume = (ROOT / 'docs/guide/network/ingress.md').read_text().split('File `acme.volume.hcl`:\n\n```hcl\n')[1].split('```')[0]
    w.cli('volume', 'create', '-namespace=edge', w.agent.job_file(volume))
    w.cli('job', 'run', '-detach', '-namespace=edge', '-var=http_port=80', '-var=https_port=443', '-var=acme_volume=acme',
          '-var=acme_server=https://127.0.0.1:14000/dir', '-var=tcp_ports=[5432]', ROOT / 'contrib/examples/ingress.nomad.hcl')
    w.until_answer((200, 'web web:1'), 80, 'shop.test')
    w.until(lambda: w.routes('web') == [('http://shop.test/', 'ready', 2)], 'a ready route')
    check_equal(w.engine.run_client('inspect', '-f', '{{.Config.User}}', w.proxy_container()), f'{PROXY_USER}:{PROXY_USER}')
    folder = os.statvfs(w.agent.data / 'alloc' / w.proxy_id() / 'traefik/secrets')
    check_equal(folder.f_blocks * folder.f_frsize, 64 << 20)


def hung_proxy_is_a_fault(w):
    """The kernel still accepts connections for the proxy."""
    def until_health(state, reason):
        w.until(lambda: check_equal([(h['State'], h['Reason']) for h in w.agent.get('/v1/jobs/health?job=web')], [(state, reason)]) is None, state)

    until_health('healthy', '')
    w.engine.run_client('pause', w.proxy_container())
    until_health('down', 'Route http://shop.test/ is not ready: no proxy')
    w.engine.run_client('unpause', w.proxy_container())
    until_health('healthy', '')


def hosts_and_paths_select_services(w):
    w.run('api', API, delay='8s')  # the proxy has no second instance to try
    w.run('public', ingress('www.public.test', tls='acme'))
    w.until_answer((200, 'api web:1'), 80, 'shop.test', '/api/health')
    check_equal(request(80, 'shop.test', '/api'), (200, 'api web:1'))
    check_equal(request(80, 'shop.test', '/apiary'), (200, 'web web:1'))
    check_equal(request(80, 'other.test')[0], 404)
    traefik.check_ambiguous_paths(80, 'shop.test', '/api')


def namespaces_share_no_connections(w):
    """A job can keep a connection until another namespace gets its port. This test answers in place of the task."""
    connections = set()

    class Service(http.server.BaseHTTPRequestHandler):
        protocol_version = 'HTTP/1.1'

        def do_GET(self):
            connections.add(self.connection)
            self.hosts = getattr(self, 'hosts', set()) | {self.headers['Host']}  # of this connection
            text = ' '.join(sorted(self.hosts)).encode()
            self.wfile.write(b'HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s' % (len(text), text))

    hosts = 'a.pool.test', 'b.pool.test'
    path = pathlib.Path(w.job_file('pool', ingress('', hosts=hosts), delay='0s'))
    path.write_text(path.read_text().replace('httpd -f -p $NOMAD_PORT_http', 'busybox sleep 1000'))
    w.cli('job', 'run', '-detach', path)
    instance = w.until(lambda: w.agent.get('/v1/service/pool'), 'the registration')[0]
    # A further route has the transport of another namespace, and the same port.
    w.namespace_apply('next', 'next.pool.test')
    w.run('next', ingress('next.pool.test'), 'next', count=0)
    folder = w.agent.data / 'alloc' / w.proxy_id() / 'traefik/secrets/ingress'
    transport = w.until(lambda: re.search(r'(?s)to-next_pool_test__0:.*?serversTransport: (\S+)', (folder / 'routes.yml').read_text()), 'the route')[1]
    url = f'http://[::ffff:{instance["Address"]}%25ns.default]:{instance["Port"]}'  # equal to that of "pool", so that only the transports differ
    balancer = {'serversTransport': transport, 'servers': [{'url': url}]}
    (folder / 'next.new').write_text(json.dumps({'http': {'routers': {'next': {'rule': 'Host(`c.pool.test`)', 'service': 'next'}},
                                                          'services': {'next': {'loadBalancer': balancer}}}}))
    (folder / 'next.new').chmod(0o644)
    (folder / 'next.new').rename(folder / 'next.yml')
    with http.server.ThreadingHTTPServer(('', instance['Port']), Service) as service:
        threading.Thread(target=service.serve_forever, daemon=True).start()
        for host in (*hosts, 'c.pool.test') * 5:
            w.until_status(200, 80, host)
        w.until(lambda: (200, ' '.join(hosts)) in [request(80, host) for host in hosts], 'one connection for the hosts of a namespace')
        check_contains((folder / 'routes.yml').read_text(), url)
        answers = {request(80, host) for host in (*hosts, 'c.pool.test') * 5}
        service.shutdown()
    for connection in list(connections):  # A later job of this namespace can get the same port.
        with contextlib.suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)
    check_equal({text for status, text in answers if status == 200 and 'c.pool.test' in text}, {'c.pool.test'})
    (folder / 'next.yml').unlink()
    w.cli('job', 'stop', '-detach', '-yes', 'pool')
    w.cli('job', 'stop', '-detach', '-yes', '-purge', '-namespace=next', 'next')


def check_proxy_owns(path):
    check_equal((path.stat().st_uid, path.stat().st_mode & 0o777), (PROXY_USER, 0o600))


def cluster_signs_certificates(w):
    w.cluster_tls = w.until(lambda: ssl.create_default_context(cadata=w.cli('operator', 'authority', 'show', '-pem') or 'none'), 'the authority')
    w.until_answer((200, 'api web:1'), 443, 'api.internal.test', tls=w.cluster_tls)
    check_equal(request(80, 'api.internal.test', '/health'), (302, 'https://api.internal.test/health'))
    keys = 'traefik/secrets/ingress/certificates.yml'
    check_proxy_owns(w.agent.data / 'alloc' / w.proxy_id() / keys)
    fail_unless('PRIVATE KEY' not in w.cli('alloc', 'fs', '-namespace=edge', w.proxy_id(), keys, code=1), 'the API returns the keys')


def own_certificate_store(w, *names, variable='site', serial=1):
    """Stores a new certificate, between texts that would break the proxy's file. Returns a context that trusts only this certificate."""
    chain, key = w.agent.dir / 'own.crt', w.agent.dir / 'own.key'
    subprocess.run(['openssl', 'req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-subj', '/CN=Own Site', '-addext',
                    'subjectAltName=' + ','.join(f'DNS:{name}' for name in names), '-set_serial', str(serial), '-keyout', key, '-out', chain],
                   check=True, capture_output=True)
    context = ssl.create_default_context(cafile=chain)
    for path in chain, key:
        path.write_text('{{ fail "injected" }}\n' + path.read_text() + '{{\n')
    w.cli('var', 'put', '-force', '-namespace=tenant', f'ingress-certificates/{variable}', f'chain=@{chain}', f'key=@{key}')
    return context


def tenant_has_wildcard_certificate_and_port(w):
    def until_routes(*statuses):
        w.until(lambda: check_equal([r[1] for r in w.routes('any', 'tenant')], list(statuses)) is None, f'routes that are {statuses}')

    def port_closes_connections():
        with socket.create_connection(('127.0.0.1', 5432), 5) as connection:
            return connection.recv(1) == b''

    w.namespace_apply('tenant', '*.tenant.test', ports=[5432, 5433])
    check_contains(w.cli('namespace', 'status', 'tenant'), '5432,5433')
    own = {'tls': 'own', 'certificate': 'site'}
    w.run('any', ingress('*.tenant.test', paths=['/', '/health'], **own) + 'ingress { tcp_port = 5432 }\ningress { tcp_port = 5433 }', 'tenant')
    own_certificate_store(w, 'odd.tenant.test', variable='odd', serial=-1)  # Traefik rejects it, and must load the others
    w.run('exact', ingress('www.tenant.test', **own) + ingress('odd.tenant.test', tls='own', certificate='odd'), 'tenant')
    until_routes('certificate missing', 'certificate missing', 'ready', 'no proxy')
    w.until_answer((200, 'any web:1'), 5432, 'shop.test')

    tls = own_certificate_store(w, '*.tenant.test')
    w.until_answer((200, 'any web:1'), 443, 'a.tenant.test', tls=tls)
    w.until_answer((200, 'exact web:1'), 443, 'www.tenant.test', '/health', tls=tls)
    traefik.check_ambiguous_paths(443, 'a.tenant.test', '/health', tls=tls)
    for host in 'tenant.test', 'a.b.tenant.test', 'a.tenant-test', 'a.tenant.test.other':
        check_equal(request(80, host)[0], 404)

    own_certificate_store(w, '*.tenant.test', 'api.internal.test')
    until_routes('certificate denied', 'certificate denied', 'ready', 'no proxy')
    w.until_answer((200, 'any web:1'), 443, 'a.tenant.test', tls=own_certificate_store(w, '*.tenant.test'))

    alloc = w.until(lambda: next(a['ID'] for a in w.agent.get('/v1/job/any/allocations?namespace=tenant')), 'the instance')
    w.cli('alloc', 'exec', '-namespace=tenant', alloc, '/bin/busybox', 'rm', '/www/health')
    w.until(port_closes_connections, 'a TCP route without an instance')
    w.cli('job', 'stop', '-detach', '-yes', '-namespace=tenant', 'any', 'exact')
    w.until_status(404, 80, 'www.tenant.test')


def acme_server_signs_certificates(w):
    w.until_answer((200, 'public web:1'), 443, 'www.public.test', tls=w.acme_tls)
    check_proxy_owns(next(w.agent.data.glob('alloc/host_volumes/*/data/acme.json')))


def dns_set_broken(host, is_broken):
    """Changes the answers that the ACME server gets."""
    urllib.request.urlopen(f'http://127.0.0.1:8055/{"set" if is_broken else "clear"}-servfail', json.dumps({'host': host}).encode(), 60).close()


def host_gets_no_certificate(w):
    """The next steps run during the time that the authority gets."""
    dns_set_broken('www.typo.test', True)
    w.run('typo', ingress('www.typo.test', tls='acme'), delay='0s')


def check_fault_survives_the_agent(w):
    def serves_new_route():
        statuses.update(status for url, status, _ in w.routes('typo') if url == 'https://www.typo.test/')
        return request(80, 'restart.typo.test')[0] == 200

    statuses = set()
    w.agent.kill()
    w.agent.start()
    w.run('typo', ingress('www.typo.test', tls='acme') + ingress('restart.typo.test'), delay='0s')
    w.until(serves_new_route, 'a route of the new agent')
    fail_unless('ready' not in statuses, 'the route was ready without a certificate')


def missing_certificate_is_a_fault(w):
    def until_health(job, state, reason='', namespace='default'):
        w.until(lambda: check_equal([(h['State'], h['Reason']) for h in w.agent.get(f'/v1/jobs/health?job={job}&namespace={namespace}')],
                                    [(state, reason)]) is None, f'a job {job} that is {state}')

    def change_routes_and_request():
        """Traefik tries again after a change, but not if its previous attempt is still running."""
        host = f'plain-{next(changes)}.typo.test'
        w.run('typo', ingress('www.typo.test', tls='acme') + ingress(host), delay='0s')
        w.until_status(200, 80, host)
        return check_equal(request(443, 'www.typo.test', tls=w.acme_tls), (200, 'typo web:1')) is None

    changes = itertools.count()
    until_health('typo', 'down', 'Route https://www.typo.test/ is not ready: no certificate')
    w.until(lambda: 'Check the DNS record' in w.cli('job', 'status', 'typo'), 'the remedy')
    check_fault_survives_the_agent(w)
    until_health('public', 'healthy')
    until_health('ingress', 'healthy', namespace='edge')
    dns_set_broken('www.typo.test', False)
    w.until(change_routes_and_request, 'an answer with the certificate')
    until_health('typo', 'healthy')
    w.cli('job', 'stop', '-detach', '-yes', 'typo')


def updates_lose_no_request(w):
    """Instances and their image are replaced, one after another and with a canary. Then the configuration of the proxy changes."""
    for job, count in ('web', 2), ('api', 1):
        w.until_deployed(job, 0, count)
    with Visitor(80, 'shop.test') as web, Visitor(443, 'api.internal.test', tls=w.cluster_tls) as canary:
        w.until(lambda: web.answers and canary.answers, 'answers before the update')
        w.run('web', ingress('shop.test'), count=2, image='web:2')
        w.run('api', API + ingress('canary.test'), image='web:2', update='canary = 1')
        w.until(lambda: [s['Ingress']['Health'] for s in w.agent.get('/v1/service/api')] == ['passing'] * 2, 'a canary that is ready')
        w.until(lambda: w.agent.get('/v1/job/api/deployment')['TaskGroups']['web']['HealthyAllocs'], 'a healthy canary')
        seen = canary.answers['api web:1']
        w.until(lambda: canary.answers['api web:1'] > seen + 30, 'further answers of the old instance')
        check_equal(canary.answers['api web:2'], 0)
        check_equal(request(80, 'canary.test')[0], 404)
        w.cli('job', 'promote', '-detach', 'api')
        w.until_answer((200, 'api web:2'), 80, 'canary.test')
        w.until_deployed('web', 1, 2)

        before = {a['ID'] for a in w.agent.allocs('web', 'running')} | {w.proxy_id()}
        changed = w.job_file('web', ingress('shop.test') + ingress('new.internal.test', tls='cluster'), count=2, image='web:2')
        check_contains(w.cli('job', 'plan', changed, code=None), 'in-place update', '+ Ingress {', '"new.internal.test"')
        w.cli('job', 'run', '-detach', changed)
        w.until_answer((200, 'web web:2'), 443, 'new.internal.test', tls=w.cluster_tls)
        w.until_deployed('web', 2, 2)
        w.until_deployed('api', 1, 1)
        check_equal({a['ID'] for a in w.agent.allocs('web', 'running')} | {w.proxy_id()}, before)
        w.until(lambda: web.answers['web web:2'] and canary.answers['api web:2'], 'answers of the new image')


def route_without_instance_keeps_its_requests(w):
    """The only instance of /apiary ends, and another one starts later. The service of / has this file too, and must never answer."""
    blocks = ingress('shop.test', paths=['/apiary'])
    w.run('login', blocks, delay='0s')
    w.until_answer((200, 'login web:1'), 80, 'shop.test', '/apiary')
    for path in '/%61piary', '//apiary', '/./apiary', '/a/../apiary', '/../apiary', '/a/%2e%2E/apiary':
        check_equal((path, request(80, 'shop.test', path)), (path, (200, 'login web:1')))
    with Visitor(80, 'shop.test', '/apiary') as visitor:
        w.until(lambda: visitor.answers, 'answers before the update')
        w.run('login', blocks, count=0, delay='0s')
        w.until(lambda: w.agent.allocs('login', 'complete'), 'the end of the instance')
        w.until_status(503, 80, 'shop.test', '/apiary')
        check_equal(w.routes('login'), [('http://shop.test/apiary', 'no instance', 0)])
        w.run('login', blocks, image='web:2', delay='0s')
        w.until(lambda: visitor.answers['login web:2'], 'answers of the next instance')
        visitor.stop.set()
        visitor.thread.join()
        visitor.failures.clear()  # only the sources of the answers matter
    check_equal(sorted(visitor.answers), ['login web:1', 'login web:2'])
    w.cli('job', 'stop', '-detach', '-yes', 'login')
    w.until_answer((200, 'web web:2'), 80, 'shop.test', '/apiary')


def instance_waits_for_a_slow_proxy(w):
    """The instance without routes is stopped later and has the longer delay, but ends first."""
    w.run('routed', ingress('routed.test'), delay='100ms')
    w.run('plain', '', delay='1s')
    w.until_answer((200, 'routed web:1'), 80, 'routed.test')
    w.until(lambda: w.agent.allocs('plain', 'running'), 'a running instance')
    w.engine.run_client('pause', w.proxy_container())
    w.cli('job', 'stop', '-detach', '-yes', 'routed', 'plain')
    w.until(lambda: w.agent.allocs('plain', 'complete'), 'the end of the instance without routes')
    routed = w.agent.get(f'/v1/allocation/{w.agent.allocs("routed")[0]["ID"]}')
    events = [e['DisplayMessage'] for e in routed['TaskStates']['web']['Events']]
    fail_unless(events[-1] == 'Task started by client' or any('have not confirmed' in e for e in events), events)
    w.engine.run_client('unpause', w.proxy_container())
    w.until(lambda: w.agent.allocs('routed', 'complete'), 'the end of the instance with routes')
    w.until_status(404, 80, 'routed.test')


def routes_survive_the_agent(w):
    proxy = w.proxy_id()
    with Visitor(80, 'shop.test') as web, Visitor(443, 'api.internal.test', tls=w.cluster_tls):
        w.agent.kill()
        check_equal(request(80, 'shop.test'), (200, 'web web:2'))
        w.agent.start()
        w.run('web', ingress('shop.test') + ingress('later.internal.test', tls='cluster'), count=2, image='web:2')
        w.until_answer((200, 'web web:2'), 443, 'later.internal.test', tls=w.cluster_tls)
        w.until_status(404, 80, 'new.internal.test')
        seen = web.answers['web web:2']
        w.until(lambda: web.answers['web web:2'] > seen, 'an answer after the restart')
    check_equal(w.proxy_id(), proxy)


def failing_instances_get_no_requests(w):
    alloc = w.agent.allocs('public', 'running')[0]['ID']
    w.cli('alloc', 'exec', alloc, '/bin/busybox', 'rm', '/www/health')
    w.until(lambda: request(443, 'www.public.test', tls=w.acme_tls)[0] == 503, 'no answer of a failing instance')
    w.until(lambda: w.routes('public') == [('https://www.public.test/', 'no instance', 0)], 'a route without an instance')
    w.cli('alloc', 'exec', alloc, '/bin/sh', '-c', 'echo > /www/health')
    w.until_answer((200, 'public web:1'), 443, 'www.public.test', tls=w.acme_tls)


def hosts_have_one_owner(w):
    w.namespace_apply('team', 'team.test')
    for namespace, blocks in (('team', ingress('shop.test', paths=['/login'])), ('team', ingress('api.internal.test')),
                              ('default', ingress('team.test')), ('default', ingress('bank.test', tls='cluster'))):
        check_contains(w.cli('job', 'run', w.job_file('thief', blocks, namespace), code=1), f'is not assigned to the namespace "{namespace}"')
    check_contains(w.cli('job', 'run', w.job_file('thief', ingress('a.test`) || Host(`team.test')), code=1), 'is not valid')
    check_contains(w.namespace_apply('team', '*.internal.test', code=1), 'is assigned to the namespace "default"')

    w.namespace_apply('team', 'shop.test')
    w.until_status(404, 80, 'shop.test')
    fail_unless(('http://shop.test/', 'denied', 0) in w.routes('web'), w.routes('web'))
    w.run('heir', ingress('shop.test'), 'team')
    w.until_answer((200, 'heir web:1'), 80, 'shop.test')
    w.namespace_apply('team', 'shop.test', proxy='')
    w.until_status(404, 80, 'shop.test')

    w.cli('acl', 'policy', 'apply', 'team', w.agent.job_file('namespace "team" {\n  policy = "write"\n}\n'))
    token = w.agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['team']})['SecretID']
    listed = json.loads(w.cli('ingress', 'list', '-namespace=*', '-json', NOMAD_TOKEN=token))
    check_equal([(r['JobID'], r['Status']) for r in listed], [('heir', 'no proxy')])
    check_contains(w.cli('ingress', 'list', code=1, NOMAD_TOKEN=token), 'Permission denied')
    for namespace, is_denied in ('team', False), ('default', True):
        output = w.cli('job', 'run', w.job_file('thief', ingress('bank.test'), namespace), code=1, NOMAD_TOKEN=token, NOMAD_CLI_SHOW_HINTS='')
        check_equal('a token needs a policy' in output, is_denied)
    check_contains(w.cli('job', 'revert', 'web', 0, code=1), 'Error reverting job', 'is not assigned')


def acme_serial_fetch(w):
    with w.acme_tls.wrap_socket(socket.create_connection(('127.0.0.1', 443), 60), server_hostname='www.public.test') as connection:
        return connection.getpeercert()['serialNumber']


def held_ports():
    if not has_iptables():
        return sorted(re.findall(r'table inet nomad_hold_(\d+)', subprocess.check_output(['nft', 'list', 'tables'], text=True)))
    return sorted(re.findall(r'-N NMD-HOLD-(\d+)', subprocess.check_output(['iptables', '-S'], text=True)))


def proxy_updates_lose_no_request(w):
    """The proxy is replaced, and then restarted. It keeps the certificates of the ACME server."""
    launcher_allow(users=PROXY_USER)  # as the section "Update the proxy" of the guide says

    def until_visited(what):
        seen = [sum(v.answers.values()) for v in visitors]
        w.until(lambda: all(sum(v.answers.values()) > count + 5 for v, count in zip(visitors, seen)), f'answers {what}')

    def until_next_proxy(container):
        w.until(lambda: w.proxy_container() not in ('', container), 'a new proxy')
        until_visited('of the new proxy')
        w.until(lambda: not held_ports(), 'a firewall without the hold')

    serial = w.until(lambda: acme_serial_fetch(w), 'the certificate')
    job = w.agent.get('/v1/job/ingress?namespace=edge')
    job['TaskGroups'][0]['Tasks'][0]['Env'] = {'RELEASE': '2'}
    job['TaskGroups'][0]['Tasks'][0]['Resources']['SecretsMB'] = 1  # for full_folder_is_reported
    with contextlib.ExitStack() as stack:
        visitors = [stack.enter_context(v) for v in (Visitor(80, 'shop.test'), Visitor(443, 'api.internal.test', tls=w.cluster_tls),
                                                     Visitor(443, 'www.public.test', tls=w.acme_tls))]
        until_visited('before the update')
        old, container = w.proxy_id(), w.proxy_container()
        w.agent.put('/v1/jobs?namespace=edge', {'Job': job})
        until_next_proxy(container)
        w.until(lambda: w.proxy_id() != old, 'a new allocation')
        container = w.proxy_container()
        w.cli('alloc', 'restart', '-namespace=edge', w.proxy_id())
        until_next_proxy(container)
    check_equal(acme_serial_fetch(w), serial)


def full_folder_is_reported(w):
    """Certificates leave space for the routes. If a file cannot be written, an event shows that the proxy gets no changes."""
    def until_event(part):
        w.until(lambda: any(e['Type'] == 'Ingress' and part in e['DisplayMessage']
                            for e in w.agent.get(f'/v1/allocation/{w.proxy_id()}?namespace=edge')['TaskStates']['traefik']['Events']), part)

    def services_with_many_hosts(job):
        return ''.join(ingress('', hosts=[f'{job}-{i}-{k}.internal.test' for k in range(48)], tls='cluster') +
                       f'}}\nservice {{\nname = "{job}-{i}"\nprovider = "nomad"\nport = "http"\n' for i in range(4))
    for job in 'x', 'y':
        w.run(job, services_with_many_hosts(job), delay='0s')
    until_event('has space for only')
    w.until_status(302, 80, 'y-3-47.internal.test')
    w.until_answer((200, 'x web:1'), 443, 'x-0-0.internal.test', tls=w.cluster_tls)

    remount = ['mount', w.agent.data / 'alloc' / w.proxy_id() / 'traefik/secrets', '-o']
    w.until(lambda: subprocess.run([*remount, 'remount,ro'], capture_output=True).returncode == 0, 'a folder without open files')
    w.cli('job', 'stop', '-detach', '-yes', 'y')
    until_event('secrets/ingress/routes.yml cannot be written')
    w.until(lambda: w.routes('public') == [('https://www.public.test/', 'proxy outdated', 1)], 'a route with an outdated proxy')
    subprocess.run([*remount, 'remount,rw'], check=True)
    w.until(lambda: w.routes('public') == [('https://www.public.test/', 'ready', 1)], 'a ready route')
    w.cli('job', 'stop', '-detach', '-yes', 'x')
    for job in 'x', 'y':
        w.until_status(404, 80, f'{job}-3-47.internal.test')


def routes_survive_a_reboot(w):
    """The agent and all containers end, and the folders in memory lose their files."""
    serial = w.until(lambda: acme_serial_fetch(w), 'the certificate')
    w.agent.kill()
    containers = w.engine.run_client('ps', '-q').split()  # some are ending already, so that the next command can fail
    subprocess.run(w.engine.client_command('kill', *containers), env=w.engine.env, capture_output=True, check=False)
    for folder in filter(os.path.ismount, w.agent.data.glob('alloc/*/*/secrets')):
        subprocess.run(['umount', '--lazy', folder], check=True)
    w.agent.start()
    w.until_answer((200, 'api web:2'), 443, 'api.internal.test', tls=w.cluster_tls)
    check_equal(w.until(lambda: acme_serial_fetch(w), 'the certificate after the reboot'), serial)


def last_route_is_removed(w):
    w.until_status(302, 80, 'www.public.test')
    w.cli('job', 'stop', '-detach', '-yes', 'web', 'api', 'public')
    for host in 'www.public.test', 'api.internal.test', 'later.internal.test':
        w.until_status(404, 80, host)
    check_contains(w.cli('ingress', 'list'), 'No routes found')


def stopped_update_releases_the_ports(w):
    """Only the port that stays is held. The next proxy ends at once, because of its argument."""
    job = w.agent.get('/v1/job/ingress?namespace=edge')
    group = job['TaskGroups'][0]
    group['Update']['AutoRevert'] = False
    group['Tasks'][0]['Config']['args'].append('--unknown')
    next(p for p in group['Networks'][0]['ReservedPorts'] if p['Label'] == 'http')['Value'] = 8081
    w.agent.put('/v1/jobs?namespace=edge', {'Job': job})
    check_equal(w.until(held_ports, 'a held port'), ['443'])
    w.cli('job', 'stop', '-detach', '-yes', '-namespace=edge', 'ingress')
    w.until(lambda: not w.proxy_container() and not held_ports(), 'a firewall without the hold')


@pytest.mark.timeout(900)
@pytest.mark.parametrize('firewall', ['iptables', pytest.param('nft', marks=pytest.mark.full)])
@pytest.mark.full
def test_public_addresses(firewall):
    if firewall == 'nft':
        iptables_remove()
    w = World()
    for step in (proxy_starts, hung_proxy_is_a_fault, host_gets_no_certificate, hosts_and_paths_select_services, namespaces_share_no_connections,
                 cluster_signs_certificates, tenant_has_wildcard_certificate_and_port, updates_lose_no_request,
                 route_without_instance_keeps_its_requests,
                 missing_certificate_is_a_fault, instance_waits_for_a_slow_proxy, routes_survive_the_agent, acme_server_signs_certificates,
                 proxy_updates_lose_no_request, failing_instances_get_no_requests, hosts_have_one_owner, full_folder_is_reported,
                 routes_survive_a_reboot, last_route_is_removed, stopped_update_releases_the_ports):
        try:
            step(w)
        except Failure as e:
            logs = [p.read_text(errors='replace')[-3000:] for p in w.agent.data.glob('alloc/*/alloc/logs/traefik.*.0')]
            raise Failure(f'{step.__name__}: {e}\n' + '\n'.join(logs)) from None
