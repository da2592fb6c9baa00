# SPDX-License-Identifier: Apache-2.0
"""Agents and commands send a request only if the server has a certificate that their settings accept."""
import contextlib
import json
import os
import pathlib
import select
import shutil
import socket
import socketserver
import ssl
import struct
import subprocess
import tempfile
import threading

import pytest

from lib import Agent, free_ports
from lib.engine import Engine
from lib.faulty import certificate_create
from lib.script_jobs import NO_RESCHEDULE, NO_RESTART, job_submit


class Peer(socketserver.ThreadingTCPServer):
    """A TLS server. `received` has the first bytes of each connection, which are empty if the caller has rejected the certificate."""
    daemon_threads = True

    def __init__(self, certificate, caller=None):
        super().__init__(('127.0.0.1', *free_ports(1)), None)
        self.port, self.received = self.server_address[1], []
        self.url = f'https://127.0.0.1:{self.port}'
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(*certificate)
        if caller:
            self.context.verify_mode = ssl.CERT_REQUIRED
            self.context.load_verify_locations(caller)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request, _address):
        data = b''
        with contextlib.suppress(OSError), self.context.wrap_socket(request, server_side=True) as connection:
            data = connection.recv(65536)
            connection.sendall(b'HTTP/1.0 404 Not Found\r\n\r\n')
        self.received.append(data)

    def check(self, agent, is_accepted, what):
        agent.until(lambda: any(self.received) if is_accepted else self.received, f'a connection for {what}')
        assert any(self.received) == is_accepted, what


def certificates_create():
    """Returns self-signed certificates with their keys, each in its own folder. The system trusts the one that is called "public"."""
    pairs = {}
    for name in 'own', 'named', 'public', 'caller':
        folder = pathlib.Path(tempfile.mkdtemp())
        pairs[name] = certificate_create(folder, name, ['DNS:peer.example' if name == 'named' else 'IP:127.0.0.1'], 1)
        for path in folder, *pairs[name]:
            path.chmod(0o755)
    public = pairs['public'][0]
    digest = subprocess.check_output(['openssl', 'x509', '-noout', '-hash', '-in', public], text=True).strip()
    for name in f'{digest}.0', 'ca-certificates.crt':
        shutil.copy(public, f'/etc/ssl/certs/{name}')
    return pairs


def block(title, **settings):
    return f'{title} {{\n' + ''.join(f'{key} = {json.dumps(value, default=str)}\n' for key, value in settings.items()) + '}\n'


def plugin_block(name, **settings):
    return f'plugin "{name}" {{\n{block("config", **settings)}}}\n'


def test_configured_servers():
    """All servers require the client certificate. A configured authority replaces those of the system."""
    pairs = certificates_create()
    own, named, (caller, key) = pairs['own'][0], pairs['named'][0], pairs['caller']
    transit = 'keyring "transit"'
    common = {'vault': {'enabled': True, 'cert_file': caller, 'key_file': key}, 'consul': {'cert_file': caller, 'key_file': key},
              transit: {'key_name': 'k', 'tls_client_cert': caller, 'tls_client_key': key}}
    rows = [('vault', 'own', {}, False),
            ('vault', 'public', {}, True),
            ('vault', 'public', {'ca_file': own}, False),
            ('vault', 'public', {'ca_path': own.parent}, False),
            ('vault', 'public', {'ca_path': '/missing'}, False),
            ('vault', 'own', {'ca_path': own.parent}, True),
            ('vault', 'named', {'ca_file': named}, False),
            ('vault', 'named', {'ca_file': named, 'tls_server_name': 'peer.example'}, True),
            ('vault', 'named', {'tls_skip_verify': True}, True),
            ('consul', 'own', {}, False),
            ('consul', 'own', {'verify_ssl': True}, False),
            ('consul', 'own', {'verify_ssl': False}, True),
            (transit, 'own', {}, False),
            (transit, 'own', {'tls_skip_verify': 'false'}, False),
            (transit, 'own', {'tls_skip_verify': 'true'}, True),
            (transit, 'named', {'tls_ca_cert': named, 'tls_server_name': 'peer.example'}, True)]
    peers, engine = [Peer(pairs[row[1]], caller) for row in rows], Peer(pairs['own'], caller)
    config = ''.join(block(title, name=f'row{number}', address=peers[number].url, **common[title], **settings)
                     for number, (title, _, settings, _) in enumerate(rows))
    config += f'plugin "docker" {{\nconfig {{\nendpoint = "tcp://127.0.0.1:{engine.port}"\n{block("tls", ca=own, cert=caller, key=key)}}}\n}}\n'
    agent = Agent(config=config + block('keyring "aead"', active=True)).start()
    for peer, row in zip(peers, rows):
        peer.check(agent, row[-1], row)
    engine.check(agent, True, 'Docker')

    for variable, value, is_accepted in ('NOMAD_CACERT', own, False), ('NOMAD_CAPATH', own.parent, False), ('NOMAD_CACERT', '', True):
        peer = Peer(pairs['public'])
        agent.cli('node', 'status', code=1, NOMAD_ADDR=peer.url, **{'NOMAD_CACERT': '', variable: str(value)})
        peer.check(agent, is_accepted, f'{variable}={value}')


@pytest.mark.parametrize('verifies', [True, False])
def test_servers_of_jobs_and_plugins(verifies):
    """Artifacts, checks, templates and plugins verify certificates, unless the job or the operator turns this off."""
    pairs = certificates_create()
    caller, key = pairs['caller']
    site, consul = Peer(pairs['own']), Peer(pairs['own'], caller)
    plugins = {name: Peer(pairs['own']) for name in ('otlp', 'loki', 'kubernetes')}
    kubeconfig = caller.with_name('kubeconfig')
    kubeconfig.write_text(json.dumps({
        'current-context': 'a', 'contexts': [{'name': 'a', 'context': {'cluster': 'a', 'user': 'a'}}], 'users': [{'name': 'a', 'user': {'token': 'a'}}],
        'clusters': [{'name': 'a', 'cluster': {'server': plugins['kubernetes'].url, 'insecure-skip-tls-verify': not verifies}}]}))
    agent = Agent(config=block('consul', address=consul.url, verify_ssl=verifies, cert_file=caller, key_file=key) +
                  plugin_block('otlp', endpoint=plugins['otlp'].url, insecure=not verifies) +
                  plugin_block('loki', url=plugins['loki'].url, insecure=not verifies) + plugin_block('kubernetes', kubeconfig=kubeconfig)).start()
    job_submit(agent, 'artifact', 'true', group=NO_RESTART + NO_RESCHEDULE, task=block('artifact', source=f'{site.url}/file', insecure=not verifies))
    job_submit(agent, 'template', 'true', task=block('template', data='{{ key "word" }}', destination='local/word'))
    service = Peer(pairs['public'])
    check = block('check', type='http', protocol='https', path='/', interval='1s', timeout='30s', tls_server_name='other.example', tls_skip_verify=not verifies)
    job_submit(agent, 'check', 'echo line; exec sleep infinity',
               group=f'network {{\nport "p" {{\nstatic = {service.port}\n}}\n}}\nservice {{\nprovider = "nomad"\nport = "p"\n{check}}}')
    service.check(agent, not verifies, 'the check')
    for name, peer in (plugins | {'the artifact': site}).items():
        peer.check(agent, not verifies, name)
    if verifies:
        agent.until(lambda: 'certificate' in agent.cli('alloc', 'status', agent.allocs('template')[0]['ID']), 'the error of the template')
        assert not any(consul.received)
    else:
        agent.until(lambda: any(b'/v1/kv/word' in data for data in consul.received), 'the request of the template')


def test_expensive_chains():
    """OpenSSL decodes each certificate on the event loop, even an unused one. A key with its own curve can take 0.2 seconds."""
    agent = Agent().start()
    tls, folder = agent.etc / 'tls', pathlib.Path(tempfile.mkdtemp())

    def padding_create(*options):
        return subprocess.run(['openssl', 'req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-subj', '/CN=unused',
                               '-keyout', folder / 'unused.key', *options], check=True, capture_output=True, text=True).stdout

    def chain_create(padding):
        end = '-----END CERTIFICATE-----\n'
        (folder / 'chain.pem').write_text((tls / 'cli.pem').read_text().split(end)[0] + end + (tls / 'issuer.pem').read_text() + padding)
        return folder / 'chain.pem', tls / 'cli-key.pem'

    def is_accepted(padding, version, protocol_count=0):
        context = ssl.create_default_context(cafile=tls / 'ca.pem')
        context.maximum_version = version
        context.set_ecdh_curve('prime256v1')  # The default key shares have different lengths in each version of OpenSSL.
        context.set_alpn_protocols(['a' * 99] * protocol_count)
        context.load_cert_chain(*chain_create(padding))
        with socket.create_connection((agent.ip, agent.rpc), 60) as plain, contextlib.suppress(ssl.SSLError, ConnectionError):
            plain.sendall(b'\4')
            with context.wrap_socket(plain, server_hostname='localhost') as connection:
                connection.sendall(b'\3' + struct.pack('>BBHII', 0, 2, 1, 0, 0))  # a ping of yamux
                return bool(connection.recv(1))
        return False

    named, explicit = padding_create(), padding_create('-pkeyopt', 'ec_param_enc:explicit')
    large = padding_create('-addext', 'subjectAltName=' + ','.join(f'DNS:host{number}.example' for number in range(1200)))
    absolute = padding_create('-addext', 'crlDistributionPoints=URI:http://ca.example/list')
    relative = padding_create('-addext', 'crlDistributionPoints=DER:3010300ea00ca10a300806035504030c0161')  # the relative name CN=a
    for version in ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3:
        assert [is_accepted('', version, count) for count in (150, 170)] == [True, False]  # a long ClientHello
        assert [is_accepted(padding, version) for padding in (absolute, absolute + relative)] == [True, False]
        assert [is_accepted(padding, version) for padding in (named * 14, large, named * 15, large * 2, explicit)] == [True, True, False, False, False]

    for name, padding in ('named', named * 13 + absolute), ('explicit', explicit), ('relative', relative):
        service = Peer(chain_create(padding))
        check = block('check', type='http', protocol='https', path='/', interval='1s', timeout='30s', tls_skip_verify=True)
        job_submit(agent, name, 'exec sleep infinity',
                   group=f'network {{\nport "p" {{\nstatic = {service.port}\n}}\n}}\nservice {{\nprovider = "nomad"\nport = "p"\n{check}}}')
        service.check(agent, name == 'named', name)
        site = Peer(chain_create(padding))
        job_submit(agent, f'{name}-artifact', 'true', group=NO_RESTART + NO_RESCHEDULE, task=block('artifact', source=f'{site.url}/file', insecure=True))
        site.check(agent, name == 'named', f'the artifact with {name}')


def test_migration_needs_an_agent_of_the_region():
    """The token for a disk does not reach a machine that has another certificate of the same authority."""
    server = Agent(region='west')
    server.region = 'east'
    files = server.tls_create('client', server.dir / 'east')
    server.region = 'west'
    peer = Peer((files['cert_file'], files['key_file']))
    server.config.write_text(block('advertise', http=f'127.0.0.1:{peer.port}'))
    job_submit(server.start(), 'db', 'exec sleep infinity', group=block('ephemeral_disk', migrate=True))
    first = server.wait_for_alloc('db')
    Agent(name='client', join=server).start()
    server.until(lambda: [node['Status'] for node in server.get('/v1/nodes')] == ['ready'] * 2, 'two nodes')
    server.cli('node', 'drain', '-enable', '-yes', '-detach', '-force', first['NodeID'])
    peer.check(server, False, 'the migration')


class TlsEngine(Engine):
    """Also listens with TLS. `config` has the settings of an agent for that address."""
    address = 'tcp://127.0.0.1:2376'

    def __init__(self):
        super().__init__()
        cert, key = certificates_create()['own']
        self.options = ('-H', self.address, '--tlsverify', '--tlscacert', cert,
                        '--tlscert', cert, '--tlskey', key)
        self.config = f'''plugin "docker" {{
          config {{
            endpoint = "{self.address}"
            {block("tls", ca=cert, cert=cert, key=key)}
          }}
        }}'''

    def namespace_command(self, *args):
        options = self.options if args[0] == 'dockerd' else ()
        return super().namespace_command(*args, *options)


class HttpsProxy(Peer):
    """Connects each caller to the TlsEngine."""
    breaks = False  # A connection that has sent much input ends before the next output.

    def finish_request(self, request, _address):
        with (contextlib.suppress(OSError),
              self.context.wrap_socket(request, server_side=True) as caller,
              socket.create_connection(('127.0.0.1', 2376)) as engine):
            self.received.append(caller.recv(65536))
            caller.sendall(b'HTTP/1.1 200 OK\r\n\r\n')
            input_bytes = 0
            while True:
                source = select.select([engine, caller], [], [])[0][0]
                if not (data := source.recv(65536)):
                    return
                if source is caller:
                    input_bytes += len(data)
                elif self.breaks and input_bytes > 20000:
                    return
                (engine if source is caller else caller).sendall(data)


@pytest.mark.parametrize('has_proxy', [False, True])
def test_ends_of_streams_cross_tls_to_an_engine(has_proxy):
    engine = TlsEngine().start()
    engine.create_image('web:1')
    agent = Agent(config=engine.config)
    proxy = HttpsProxy(certificates_create()['public'])
    if has_proxy:
        agent.env['https_proxy'] = proxy.url
    agent.start()
    agent.cli('job', 'run', '-detach', agent.job_file(f'''job "web" {{
      task "web" {{
        driver = "docker"
        {block("config", image="web:1", command="sleep", args=["3600"])}
      }}
    }}'''))
    command = [agent.bin, 'alloc', 'exec', agent.wait_for_alloc('web')['ID'], 'cat']
    for data in b'', os.urandom(50000):
        assert data == subprocess.check_output(command, input=data, timeout=60,
                                               env=os.environ | agent.cli_env)
    assert any(b':2376' in head for head in proxy.received) == has_proxy
    if has_proxy:
        proxy.breaks = True
        assert 'can be incomplete' in agent.cli(*command[1:-1], 'sh', '-c', 'cat >/dev/null; echo lost',
                                                stdin='x' * 50000, code=1)
