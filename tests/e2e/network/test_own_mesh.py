# SPDX-License-Identifier: Apache-2.0
"""Certificates for tasks, and the service mesh without Consul, with nomad-proxy and with the real Envoy."""
import contextlib
import json
import os
import pathlib
import socket
import ssl
import struct
import subprocess
import threading

import pytest

from lib import Agent, Failure, check_contains, check_equal, envoy, fail_unless, free_ports, launcher_allow
from lib.network import CLIENT_CONFIG, ethernet_create

WAIT_S = 120
SO_RCVBUFFORCE = 33

SERVER = 'server {\n  heartbeat_grace = "10m"\n}\n'
CLIENT = CLIENT_CONFIG + '''
client {
  memory_total_mb       = 100000
  cpu_total_compute     = 100000
  bridge_network_name   = "nomad%(number)d"
  bridge_network_subnet = "172.26.%(subnet)d.0/24"
}
'''
ENVOY = '''
client {
  meta {
    "connect.proxy_command" = "%s"
  }
}
'''


def servers_start(count):
    ethernet_create()
    first = Agent(name='server-0', config=SERVER, servers=count, jobs=False)
    servers = [first, *(Agent(name=f'server-{number}', config=SERVER, join=first, server=True) for number in range(1, count))]
    for server in servers:
        server.spawn()
    first.until(lambda: sum(peer['Voter'] for peer in first.get('/v1/operator/raft/configuration')['Servers']) == count, f'{count} voters', WAIT_S)
    return servers


def client_start(servers, name, number, more=''):
    """Starts a client with a bridge of its own, as if it were another machine."""
    launcher_allow(networks=f'nomad{number}')
    return Agent(name=name, join=servers[0], config=CLIENT % {'number': number, 'subnet': 64 + number} + more).start()


def job_run(server, text):
    server.cli('job', 'run', '-detach', server.job_file(text))


def allocs_of(server, job, group, count=1, namespace='default'):
    """Waits until `count` allocations of the group run, and returns them by their index."""
    def find():
        found = [a for a in server.get(f'/v1/job/{job}/allocations?namespace={namespace}')
                 if (a['TaskGroup'], a['ClientStatus'], a['DesiredStatus']) == (group, 'running', 'run')]
        return len(found) == count and [server.get(f'/v1/allocation/{a["ID"]}') for a in sorted(found, key=lambda a: a['Name'])]
    return server.until(find, f'{count} running allocations of {job}.{group}', WAIT_S)


def address_of(alloc, label):
    return next((p['HostIP'], p['Value']) for p in alloc['AllocatedResources']['Shared']['Ports'] if p['Label'] == label)


def secrets_of(client, alloc, task):
    return client.data / 'alloc' / alloc['ID'] / task / 'secrets'


def openssl(*args, stdin=None):
    done = subprocess.run(['openssl', *map(str, args)], input=stdin, capture_output=True, text=True, check=False)
    fail_unless(done.returncode == 0, f'openssl {args}: {done.stdout}{done.stderr}')
    return done.stdout


# ---- certificates for tasks ----------------------------------------------------------------------------
# The task "https" reads its certificate when it starts and after each SIGHUP.
HTTPS = '''
job "site" {
  group "g" {
    network {
      port "https" {}
    }
    service {
      name     = "site"
      provider = "nomad"
      port     = "https"
    }
    task "https" {
      driver = "raw_exec"
      identity {
        name          = "tls"
        certificate   = true
        ttl           = "10s"
        change_mode   = "signal"
        change_signal = "SIGHUP"
      }
      config {
        command = "%(python)s"
        args    = ["-uc", <<EOT
import os, signal, socket, ssl
def load(*_):
    global context
    fresh = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    fresh.load_cert_chain(os.environ['NOMAD_SECRETS_DIR'] + '/nomad_tls.pem')
    context = fresh
signal.signal(signal.SIGHUP, load)
load()
server = socket.create_server(('', int(os.environ['NOMAD_PORT_https'])))
while True:
    peer = server.accept()[0]
    try:
        context.wrap_socket(peer, server_side=True).close()
    except OSError:
        peer.close()
EOT
        ]
      }
      restart {
        attempts = 100
        delay    = "1s"
      }
    }
    task "steady" {
      driver = "raw_exec"
      identity {
        name        = "tls"
        certificate = true
        change_mode = "restart"
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "cat $NOMAD_SECRETS_DIR/nomad_tls.crt && exec sleep 3600"]
      }
      restart {
        delay = "1s"
      }
    }
  }
}
'''


def certificate_of(address, roots, name='site.service.nomad'):
    """Returns the certificate of a TLS server after it has verified it, with the strict rules of RFC 5280."""
    context = ssl.create_default_context(cadata=roots)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    with socket.create_connection(address, timeout=20) as s, context.wrap_socket(s, server_hostname=name) as tls:
        return tls.getpeercert()


@pytest.mark.full
def test_certificates():
    """A task serves TLS with its certificate. Renewals continue after a restart of the agent, a new leader and rotations."""
    servers = servers_start(3)
    client = client_start(servers, 'client', 1)

    def authority(*args):
        return client.until(lambda: client.cli('operator', 'authority', *args), f'the answer to {args}', WAIT_S)  # the leader can change

    check_contains(authority('show'), 'No certificate authority exists yet')
    file = client.job_file(HTTPS % {'python': '/usr/bin/python3'})
    client.until(lambda: 'Certificate:' in client.cli('job', 'plan', '-verbose', file, code=1), 'the certificate in the plan')
    client.until(lambda: client.cli('job', 'run', '-detach', file), 'the registration of the job')
    alloc, = allocs_of(client, 'site', 'g')
    address, steady = address_of(alloc, 'https'), secrets_of(client, alloc, 'steady')
    client.wait_for_log(alloc['ID'], 'BEGIN CERTIFICATE', '-task', 'steady')
    first_roots = authority('show', '-pem')
    check_equal((steady / 'nomad_tls.ca.crt').read_text(), first_roots)
    check_equal(openssl('pkey', '-pubout', '-in', steady / 'nomad_tls.key'), openssl('x509', '-pubkey', '-noout', '-in', steady / 'nomad_tls.crt'))
    steady_certificate = (steady / 'nomad_tls.crt').read_text()

    def await_served(roots, what, accept=lambda c: True):
        def find():
            seen = certificate_of(address, roots)
            return accept(seen) and seen
        return client.until(find, what, WAIT_S)

    def await_renewal(what):
        old = await_served(first_roots, 'a valid certificate')
        return await_served(first_roots, what, lambda c: c['serialNumber'] != old['serialNumber'])

    def restarts():
        return client.until(lambda: client.get(f'/v1/allocation/{alloc["ID"]}'), 'the allocation')['TaskStates']['steady']['Restarts']

    domain = json.loads(authority('show', '-json'))['TrustDomain']
    first = await_renewal('a renewed certificate')
    check_equal(first['subjectAltName'], (('DNS', 'site.service.default.ns.nomad'), ('DNS', 'site.service.nomad'),
                                          ('URI', f'spiffe://{domain}/task/default/site/g/https')))

    client.kill()
    leader = servers[0].until(lambda: next(s for s in servers if s.get('/v1/status/leader').endswith(f':{s.rpc}')), 'a leader')
    leader.kill()
    client.start()
    await_renewal('a renewal by the new leader')

    # Peers that know only the first root accept the certificates of the second one.
    client.until(lambda: len(client.get('/v1/operator/authority')['Roots']) > 1 or client.put('/v1/operator/authority/rotate'), 'a rotation')
    await_served(first_roots, 'a certificate of the second root', lambda c: c['issuer'] != first['issuer'])
    client.until(lambda: (steady / 'nomad_tls.ca.crt').read_text().count('BEGIN') > 1, 'both roots in the file of the task')
    check_equal(((steady / 'nomad_tls.crt').read_text(), restarts()), (steady_certificate, 0))

    authority('rotate', '-revoke')
    client.until(lambda: restarts() > 0, 'the restart after a revocation', WAIT_S)
    roots = authority('show', '-pem')
    check_equal(roots.count('BEGIN'), 1)
    await_served(roots, 'a certificate of the third root')
    client.until(lambda: (steady / 'nomad_tls.ca.crt').read_text() == roots, 'only the third root in the file of the task')
    with contextlib.suppress(ssl.SSLCertVerificationError):
        certificate_of(address, first_roots)
        raise Failure('the revoked root still verifies the certificate')


def test_certificate_follows_a_renamed_service():
    """An update in place renews the certificate, and applies change_mode."""
    agent = Agent().start()
    job = HTTPS % {'python': '/usr/bin/python3'}
    job_run(agent, job)
    alloc, = allocs_of(agent, 'site', 'g')
    agent.wait_for_log(alloc['ID'], 'END CERTIFICATE', '-task', 'steady')
    agent.until(lambda: agent.allocs('site')[0]['TaskStates']['steady']['State'] == 'running', 'the start of the task')
    job_run(agent, job.replace('name     = "site"', 'name     = "renamed"'))
    file = secrets_of(agent, alloc, 'steady') / 'nomad_tls.crt'
    agent.until(lambda: 'DNS:renamed.service.nomad' in openssl('x509', '-text', '-in', file), 'the new name')
    agent.wait_for_log(alloc['ID'], file.read_text(), '-task', 'steady')


# ---- the mesh ------------------------------------------------------------------------------------------
GROUP = '''
  group "%(name)s" {
    count = %(count)d
    constraint {
      attribute = "${node.unique.name}"
      value     = "%(node)s"
    }
    update {
      max_parallel = 0
    }
    network {
      mode = "bridge"
      %(ports)s
    }
    service {
      name     = "%(name)s"
      provider = "nomad"
      %(port)s
      connect {
        sidecar_service {
          proxy {
            %(upstreams)s
          }
        }
        sidecar_task {
          shutdown_delay = "0s"
          kill_timeout   = "30s"
          resources {
            memory = 512
          }
          identity {
            name        = "mesh"
            certificate = true
            ttl         = "10s"
          }
        }
      }
    }
    task "main" {
      driver       = "raw_exec"
      kill_timeout = "30s"
      identity {
        name        = "tls"
        certificate = true
      }
      config {
        command = "%(python)s"
        args    = ["-uc", <<EOT
%(program)s
EOT
        ]
      }
    }
  }
'''

# Sends its index, then all that it receives, and "end" after the end of the input.
ECHO = '''
import os, socketserver
class Echo(socketserver.BaseRequestHandler):
    def handle(self):
        self.request.sendall(os.environ['NOMAD_ALLOC_INDEX'].encode())
        while data := self.request.recv(65536):
            self.request.sendall(data)
        self.request.sendall(b'end')
socketserver.ThreadingTCPServer.daemon_threads = True
socketserver.ThreadingTCPServer(('127.0.0.1', 9001), Echo).serve_forever()
'''

# Connects to its upstream when it starts, and again when it is asked to stop. Unbuffered output needs one write for
# each argument of print(), so a reader could see half of a line with several arguments.
CALLER = '''
import os, signal, socket, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
address = ('127.0.0.1', int(os.environ['NOMAD_UPSTREAM_PORT_api_own']))
print(f'first connection: {socket.socket().connect_ex(address)}')
signal.sigwait([signal.SIGINT])
while True:
    try:
        if socket.create_connection(address).recv(1):
            break
    except OSError:
        time.sleep(0.1)
print('last connection works')
'''

NODES = 'own', 'envoy'  # the names of the clients, after their proxies


def group_api(node, count=1):
    return GROUP % {'name': f'api-{node}', 'node': node, 'count': count, 'ports': '', 'port': 'port = "9001"', 'upstreams': '',
                    'python': '/usr/bin/python3', 'program': ECHO}


def group_caller(name, node, upstreams=(('api-own', 8000), ('api-envoy', 8001))):
    """Returns a group whose upstreams the test reaches through the ports "own", "envoy" and "later"."""
    return GROUP % {
        'name': name, 'node': node, 'count': 1, 'port': '', 'python': '/usr/bin/python3', 'program': CALLER,
        'ports': '\n'.join(f'port "{label}" {{ to = {8000 + i} }}' for i, label in enumerate((*NODES, 'later'))),
        'upstreams': '\n'.join(f'''upstreams {{
              destination_name      = "{service}"
              destination_namespace = "default"
              local_bind_address    = "0.0.0.0"
              local_bind_port       = {port}
            }}''' for service, port in upstreams)}


def job_text(name, *groups, namespace='default'):
    return f'job "{name}" {{\n  namespace = "{namespace}"\n{"".join(groups)}}}'


def echo_open(address, index=None):
    """Returns a connection on which an echo service has answered, or None if the mesh has closed it."""
    s = socket.socket()
    s.settimeout(WAIT_S)
    with contextlib.suppress(ConnectionError):
        s.connect(address)
        if (first := s.recv(1)) and index in (None, first):
            return s
    s.close()
    return None


def echo_works(s, text=b'ping'):
    try:
        s.sendall(text)
        return s.recv(len(text), socket.MSG_WAITALL) == text
    except ConnectionError:
        return False


def tls_reaches_task(address, pem=None):
    """Returns whether a direct connection to a proxy, with this key and chain, reaches the task behind it."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if pem:
        context.load_cert_chain(pem)
    try:
        with socket.create_connection(address, timeout=WAIT_S) as s, context.wrap_socket(s) as tls:
            return tls.recv(1) != b''
    except (ssl.SSLError, ConnectionError):
        return False


def served_certificate(address):
    return subprocess.run(['openssl', 's_client', '-connect', f'{address[0]}:{address[1]}'], input='', capture_output=True, text=True,
                          check=False).stdout.partition('-----BEGIN')[2].partition('-----END')[0]


class Mesh:
    """A server, a client with nomad-proxy and one with Envoy. Each client has an echo service, and a caller of both services."""

    def __init__(self):
        self.server, = servers_start(1)
        self.clients = {'own': client_start([self.server], 'own', 1),
                        'envoy': client_start([self.server], 'envoy', 2, ENVOY % envoy.program())}
        # Envoy keeps the connections of a source during changes of other intentions only if one allows it by name.
        self.server.cli('intention', 'create', 'web-envoy', 'api-envoy')
        job_run(self.server, job_text('api', *map(group_api, NODES)))
        job_run(self.server, job_text('web', *(group_caller(f'web-{node}', node) for node in NODES)))
        self.api = {node: allocs_of(self.server, 'api', f'api-{node}')[0] for node in NODES}
        self.web = {node: allocs_of(self.server, 'web', f'web-{node}')[0] for node in NODES}
        self.paths = [(source, destination) for source in NODES for destination in NODES]

    def until(self, done, what):
        try:
            return self.server.until(done, what, WAIT_S)
        except Failure as e:
            logs = [f'{p}:\n{p.read_text()[-1500:]}' for c in self.clients.values() for p in c.data.glob('alloc/*/alloc/logs/*.stderr.0')]
            raise Failure('\n'.join([str(e), *logs])) from None

    def open(self, source, destination, index=None):
        return self.until(lambda: echo_open(address_of(self.web[source], destination), index), f'a connection from {source} to {destination}')

    def proxy_of(self, node):
        return address_of(self.api[node], f'connect-proxy-api-{node}')


def check_start(mesh):
    """Each node runs its kind of proxy, and the task starts after it."""
    check_equal(mesh.server.get(f'/v1/node/{mesh.web["own"]["NodeID"]}')['Attributes']['mesh.proxy.driver'], 'exec')
    for node, program in zip(NODES, ('nomad-proxy', 'envoy')):
        alloc = mesh.web[node]
        check_equal(pathlib.Path(mesh.server.get(f'/v1/node/{alloc["NodeID"]}')['Attributes']['mesh.proxy.command']).name, program)
        log = mesh.clients[node].wait_for_log(alloc['ID'], 'first connection:', '-task', 'main')
        if 'first connection: 0' not in log:  # the client waits only for a limited time, and then says so
            mesh.until(lambda alloc=alloc: 'does not report' in json.dumps(mesh.server.get(f'/v1/allocation/{alloc["ID"]}')['TaskStates']),
                       f'a task that waits for its proxy (the task on node {node} has printed {log!r})')


def check_streams(mesh):
    """Megabytes pass unchanged in both directions at once, and the answer continues after the end of the input."""
    data = os.urandom(4 << 20)
    for path in mesh.paths:
        with mesh.open(*path) as s:
            sender = threading.Thread(target=lambda s=s: (s.sendall(data), s.shutdown(socket.SHUT_WR)))
            sender.start()
            received = s.makefile('rb').read()
            sender.join()
        fail_unless(received == data + b'end', f'{path}: {len(received)} bytes came back, or they differ')


def check_encryption(mesh):
    """A text is visible in the packets to the first proxy, but not in those between the proxies."""
    secret = b'a secret that only the tasks read; ' * 10
    for source, destination in mesh.paths:
        between, outside = b'', b''
        with mesh.open(source, destination) as s, socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(3)) as wire:
            wire.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 64 << 20)  # it also receives the traffic of the agents
            fail_unless(echo_works(s, secret), 'the echo is missing')
            wire.setblocking(False)
            with contextlib.suppress(BlockingIOError):
                while packet := wire.recv(65536):
                    if packet[0] != 0x45 or packet[9] != socket.IPPROTO_TCP:
                        continue
                    if mesh.proxy_of(destination)[1] in struct.unpack('!HH', packet[20:24]):
                        between += packet
                    else:
                        outside += packet
        fail_unless(secret in outside and len(between) > 2 * len(secret), 'the packets were not captured')
        fail_unless(b'secret' not in between, f'plain text between the proxies of {source} and {destination}')


def check_strangers(mesh):
    """Proxies accept the certificate of a service. They reject none, a foreign one with the same ID, and that of a task.

    nomad-proxy also rejects a huge chain, which would use up its memory before the peer has proved anything."""
    folder, own = mesh.server.dir, mesh.clients['own']
    identity = f'spiffe://{mesh.server.get("/v1/operator/authority")["TrustDomain"]}/service/default/web-own'
    openssl('req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-subj', '/CN=foreign', '-addext',
            f'subjectAltName=URI:{identity}', '-keyout', folder / 'foreign.key', '-out', folder / 'foreign.crt')
    (folder / 'foreign.pem').write_text((folder / 'foreign.key').read_text() + (folder / 'foreign.crt').read_text())

    def genuine(padding=0):
        config = json.loads((secrets_of(own, mesh.web['own'], 'connect-proxy-web-own') / 'proxy.json').read_text())
        check_contains(openssl('x509', '-noout', '-text', stdin=config['Chain']), identity)
        (folder / 'genuine.pem').write_text(config['Key'] + config['Chain'] + (folder / 'foreign.crt').read_text() * padding)
        return folder / 'genuine.pem'
    for node in NODES:
        address = mesh.proxy_of(node)
        mesh.until(lambda address=address: tls_reaches_task(address, genuine()), 'a connection with the certificate of a service')
        for pem in None, folder / 'foreign.pem', secrets_of(own, mesh.web['own'], 'main') / 'nomad_tls.pem':
            fail_unless(not tls_reaches_task(address, pem), f'the proxy of {node} accepts {pem}')
    mesh.until(lambda: tls_reaches_task(mesh.proxy_of('own'), genuine(8)), 'a connection with the longest chain of the authority')
    fail_unless(not tls_reaches_task(mesh.proxy_of('own'), genuine(50)), 'nomad-proxy accepts a huge chain')
    fail_unless(not tls_reaches_task(mesh.proxy_of('own'), genuine(16)), 'nomad-proxy decodes more than 16 certificates')


def check_impostors(mesh):
    """nomad-proxy sends nothing to an instance with the certificate of another service, and tries the next instance."""
    source = secrets_of(mesh.clients['own'], mesh.web['own'], 'connect-proxy-web-own') / 'proxy.json'
    fail_unless(not source.stat().st_mode & 0o077 and not source.parent.stat().st_mode & 0o022, 'other accounts can use the files of the proxy')
    folder = mesh.server.dir / 'proxy'
    folder.mkdir()
    only_wrong, one_right = free_ports(2)
    wrong, right = ({'Address': ip, 'Port': port} for ip, port in (mesh.proxy_of('envoy'), mesh.proxy_of('own')))

    def write_config():
        config = json.loads(source.read_text())
        upstream = config['Listeners'][0] | {'Address': '127.0.0.1'}
        config['ReadySocket'] = str(folder / 'ready')
        config['Listeners'] = [upstream | {'Port': only_wrong, 'Endpoints': [wrong]}, upstream | {'Port': one_right, 'Endpoints': [wrong, right]}]
        (folder / 'new').write_text(json.dumps(config))
        return (folder / 'new').rename(folder / 'proxy.json')

    def is_refused():
        write_config()  # the certificate in it is valid for seconds
        fail_unless(not echo_open(('127.0.0.1', only_wrong)), 'the proxy accepts another service')
        return 'the certificate of another service' in (folder / 'log').read_text()
    program = mesh.server.get(f'/v1/node/{mesh.web["own"]["NodeID"]}')['Attributes']['mesh.proxy.command']
    with open(folder / 'log', 'w') as log:
        # Another task of the same user can exhaust inotify.
        proxy = subprocess.Popen(['unshare', '-r', 'sh', '-ec', 'echo 0 > /proc/sys/user/max_inotify_instances; exec "$0" "$1"',
                                  program, write_config()], stderr=log)
    mesh.until(is_refused, 'a refused impostor')
    one_right, = free_ports(1)  # The proxy must notice this change.
    mesh.until(lambda: write_config() and all(echo_open(('127.0.0.1', one_right)) for _ in range(2)), 'the second instance')
    proxy.terminate()
    fail_unless(proxy.wait(WAIT_S) == 0, f'the proxy failed: {(folder / "log").read_text()}')


def check_connections_survive(mesh):
    """Open connections survive renewals, a rotation, new and removed instances, new upstreams, and restarts of all agents."""
    held = {path: mesh.open(*path) for path in mesh.paths}

    def check_held(after):
        for path, s in held.items():
            fail_unless(echo_works(s), f'the connection {path} broke after {after}')

    def await_renewals():
        before = {node: mesh.until(lambda node=node: served_certificate(mesh.proxy_of(node)), 'a certificate') for node in NODES}
        for node, old in before.items():
            mesh.until(lambda node=node, old=old: served_certificate(mesh.proxy_of(node)) not in ('', old), f'a renewal on {node}')

    mesh.server.cli('operator', 'authority', 'rotate')
    job_run(mesh.server, job_text('api', group_api('own', 2), group_api('envoy')))
    await_renewals()
    for source in NODES:
        mesh.open(source, 'own', b'1').close()
    check_held('a renewal and a new instance')

    job_run(mesh.server, job_text('api', *map(group_api, NODES)))
    more = ('api-own', 8000), ('api-envoy', 8001), ('api-envoy', 8002)
    job_run(mesh.server, job_text('web', *(group_caller(f'web-{node}', node, more) for node in NODES)))
    mesh.until(lambda: len(mesh.server.get('/v1/service/api-own')) == 1, 'the removal of the second instance')
    for source in NODES:
        mesh.open(source, 'later').close()
    check_held('a removed instance and a new upstream')

    for agent in mesh.server, *mesh.clients.values():
        agent.kill()
    check_held('the end of all agents')
    mesh.server.start(node=False)
    for client in mesh.clients.values():
        client.start()
    await_renewals()
    for path in mesh.paths:
        mesh.open(*path).close()
    check_held('the restart of all agents')
    return held


def token_for(server, namespace):
    """Returns a token that can only write the intentions of a namespace."""
    server.put(f'/v1/acl/policy/{namespace}', {'Name': namespace, 'Rules': f'namespace "{namespace}" {{\n  capabilities = ["write-intention"]\n}}'})
    return server.put('/v1/acl/token', {'Type': 'client', 'Policies': [namespace]})['SecretID']


def check_intentions(mesh, held):
    """An intention closes the connections that it denies, and no others. Another namespace needs an intention."""
    server = mesh.server
    server.cli('namespace', 'apply', 'guests')
    job_run(server, job_text('guest', group_caller('web-own', 'own'), namespace='guests'))
    check_contains(server.cli('intention', 'create', '-deny', '-description', 'not yet', 'web-own', '*'), 'default/web-own => default/* (deny)')
    check_contains(server.cli('intention', 'check', 'web-own', 'api-own', code=2), 'Denied by the intention default/web-own => default/*')
    check_contains(server.cli('intention', 'list'), 'default/web-envoy', 'not yet')
    for node in NODES:
        mesh.until(lambda node=node: not echo_works(held['own', node]), f'the end of the denied connection to {node}')
        fail_unless(not echo_open(address_of(mesh.web['own'], node)), f'a new connection to {node} is not denied')
    for node in NODES:
        fail_unless(echo_works(held['envoy', node]), f'the allowed connection to {node} was closed')
    server.cli('intention', 'delete', 'web-own', '*')
    for node in NODES:
        mesh.open('own', node).close()

    guest, = allocs_of(server, 'guest', 'web-own', namespace='guests')
    mesh.clients['own'].wait_for_log(guest['ID'], 'first connection:', '-namespace', 'guests', '-task', 'main')
    check_contains(server.cli('intention', 'check', 'guests/web-own', 'api-own', code=2), 'Denied by default')
    for node in NODES:
        fail_unless(not echo_open(address_of(guest, node)), f'{node} accepts a service of the same name in another namespace')
    check_contains(server.cli('intention', 'create', 'guests/*', '*', code=1, NOMAD_TOKEN=token_for(server, 'guests')), 'Permission denied')
    server.cli('intention', 'create', 'guests/*', '*', NOMAD_TOKEN=token_for(server, 'default'))
    for node in NODES:
        mesh.until(lambda node=node: echo_open(address_of(guest, node)), f'an allowed connection of the guest to {node}').close()


def check_frozen_proxies(mesh):
    """A frozen proxy is a fault of its job and gets no connections, although its port accepts them."""
    def signal_and_await(name, state, has_proxy):
        for node in NODES:
            mesh.server.cli('alloc', 'signal', '-s', name, mesh.api[node]['ID'], f'connect-proxy-api-{node}')
        for node in NODES:
            mesh.until(lambda node=node: any(i.get('Proxy') for i in mesh.server.get(f'/v1/service/api-{node}')) == has_proxy, f'the instance on {node}')
        return mesh.until(lambda: [h for h in mesh.server.get('/v1/jobs/health') if (h['JobID'], h['State']) == ('api', state)], f'the state {state}')[0]

    check_contains(signal_and_await('SIGSTOP', 'down', False)['Reason'], 'runs, but does not answer')
    signal_and_await('SIGCONT', 'healthy', True)


def check_stop(mesh):
    """A task can use the mesh while it stops. Then nomad-proxy serves its open connections, and ends after the last one."""
    last = mesh.open('own', 'envoy')
    mesh.server.cli('job', 'stop', '-detach', 'web')
    for node in NODES:
        mesh.clients[node].wait_for_log(mesh.web[node]['ID'], 'last connection works', '-task', 'main')
    mesh.clients['own'].wait_for_log(mesh.web['own']['ID'], 'exits when its open connections are closed', '-stderr', '-task', 'connect-proxy-web-own')
    fail_unless(echo_works(last), 'the proxy has closed an open connection')
    last.close()
    mesh.until(lambda: len(mesh.server.allocs('web', 'complete')) == 2, 'the end of the callers')
    events = mesh.server.get(f'/v1/allocation/{mesh.web["own"]["ID"]}')['TaskStates']['connect-proxy-web-own']['Events']
    check_equal([(e['ExitCode'], e['Signal']) for e in events if e['Type'] == 'Terminated'], [(0, 0)])


EXPIRING = '''
job "api" {
  group "g" {
    network { mode = "bridge" }
    update { min_healthy_time = "0s" }
    service {
      name     = "api"
      provider = "nomad"
      port     = "9001"
      connect {
        sidecar_service {}
        sidecar_task {
          identity {
            name        = "mesh"
            certificate = true
            ttl         = "10s"
          }
        }
      }
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["600"]
      }
      identity {
        name        = "own"
        certificate = true
        ttl         = "10s"
      }
    }
  }
}
'''


@pytest.mark.parametrize('task, health', [('connect-proxy-api', 'down: Proxy "connect-proxy-api" runs, but its certificate has expired'),
                                          ('t', 'degraded: A certificate has expired in task "t"')], ids=['proxy', 'task'])
@pytest.mark.full_cases('task')
def test_expired_certificate_is_a_fault(task, health):
    """The node cannot write the renewed certificates while the folder of the task is read-only."""
    server, = servers_start(1)
    client = client_start([server], 'own', 0)

    def health_wait(text):
        server.until(lambda: text in '{State}: {Reason}'.format(**server.get('/v1/jobs/health?job=api')[0]), text, WAIT_S)

    job_run(server, EXPIRING)
    folder = secrets_of(client, server.wait_for_alloc('api'), task)
    health_wait('healthy')
    server.until(lambda: not subprocess.run(['mount', '-o', 'remount,ro', folder]).returncode, 'a read-only folder')
    health_wait(health)
    check_equal(bool(server.get('/v1/allocations?health=true')[0].get('Unready')), task != 't')
    client.stop()
    client.start()
    health_wait(health)
    subprocess.run(['mount', '-o', 'remount,rw', folder], check=True)
    health_wait('healthy')


@pytest.mark.timeout(600)
def test_mutual_tls():
    """All four pairs of nomad-proxy and Envoy work together. The checks share one cluster, because its start takes longest."""
    mesh = Mesh()
    check_start(mesh)
    check_streams(mesh)
    check_encryption(mesh)
    check_strangers(mesh)
    check_impostors(mesh)
    held = check_connections_survive(mesh)
    check_intentions(mesh, held)
    for s in held.values():
        s.close()
    check_frozen_proxies(mesh)
    check_stop(mesh)
