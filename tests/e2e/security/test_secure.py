# SPDX-License-Identifier: Apache-2.0
"""TLS with certificates of 'nomad tls': agents refuse connections without a certificate, and use renewed ones after a reload."""
import base64
import contextlib
import hmac
import http.client
import json
import os
import pathlib
import shutil
import signal
import socket
import ssl
import struct
import subprocess
import tempfile
import urllib.error

import pytest

from lib import PROGRAM, ROOT, Agent, Failure, check_contains
from lib.azure import Azure
from lib.installed import USER, tls_context
from lib.wire_node import TlsSocket

TLS = '''
tls {
  http      = true
  rpc       = true
  ca_file   = "%(d)s/nomad-agent-ca.pem"
  cert_file = "%(d)s/global-%(role)s-nomad.pem"
  key_file  = "%(d)s/global-%(role)s-nomad-key.pem"
  verify_server_hostname = true
  verify_https_client    = true
  tls_cipher_suites      = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"
}
'''

JOB = '''
job "b" {
  type = "batch"
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/echo"
        args    = ["over TLS"]
      }
      resources {
        cpu    = 10
        memory = 10
      }
    }
  }
}
'''


class Secure(Agent):
    """A machine whose operator has replaced the TLS settings of 'cluster create'. Requests have the certificate for commands."""

    def __init__(self, certs, config, **more):
        super().__init__(config=config, **more)
        self.certs = certs
        created = json.loads((self.etc / 'cluster.json').read_text())
        del created['tls']
        (self.etc / 'cluster.json').write_text(json.dumps(created))
        tls_context().load_verify_locations(f'{certs}/nomad-agent-ca.pem')
        tls_context().load_cert_chain(f'{certs}/global-cli-nomad.pem', f'{certs}/global-cli-nomad-key.pem')

    @property
    def cli_env(self):
        return super().cli_env | {'NOMAD_CACERT': f'{self.certs}/nomad-agent-ca.pem', 'NOMAD_CLIENT_CERT': f'{self.certs}/global-cli-nomad.pem',
                                  'NOMAD_CLIENT_KEY': f'{self.certs}/global-cli-nomad-key.pem'}


def tls_run(folder, *args):
    """Runs 'nomad tls' as the agent's user, which must read the keys."""
    subprocess.run([PROGRAM, 'tls', *args], cwd=folder, user=USER, check=True, capture_output=True)


def certificates_create():
    """Returns a new folder with an authority and its certificates."""
    folder = tempfile.mkdtemp(prefix='nomad-tls-')
    shutil.chown(folder, USER)
    tls_run(folder, 'ca', 'create')
    for role in '-server', '-client', '-cli':
        tls_run(folder, 'cert', 'create', role)
    return folder


def test_one_machine():
    """Jobs, logs and commands in tasks work over TLS. Requests without TLS or without a certificate are refused."""
    d = certificates_create()
    agent = Secure(d, TLS % {'d': d, 'role': 'server'}).start()
    agent.cli('job', 'run', '-', stdin=JOB)
    agent.until(lambda: agent.get('/v1/job/b/allocations')[0]['ClientStatus'] == 'complete', 'the end of the job')
    if agent.cli('alloc', 'logs', '-job', 'b') != 'over TLS\n':
        raise Failure('the log of the job is wrong')
    agent.cli('job', 'run', '-', stdin=JOB.replace('"b"', '"s"').replace('batch', 'service')
              .replace('/bin/echo', '/bin/sleep').replace('over TLS', '1000'))
    # This command resumes the TLS session of the previous ones.
    if agent.cli('alloc', 'exec', '-job', 's', '/bin/sh', '-c', 'echo in; exit 3', code=3) != 'in\n':
        raise Failure('the output of a command in a task is wrong')
    out = agent.cli('node', 'status', code=1, NOMAD_ADDR=f'http://127.0.0.1:{agent.http}')
    if 'HTTPS server' not in out:
        raise Failure(f'the message does not say that the agent needs HTTPS: {out}')
    out = agent.cli('node', 'status', code=1, NOMAD_CLIENT_CERT='', NOMAD_CLIENT_KEY='')
    if 'NOMAD_CLIENT_CERT' not in out:
        raise Failure(f'the message does not say that a certificate is missing: {out}')
    authorities = pathlib.Path(d, 'authorities')
    authorities.mkdir()
    out = agent.cli('node', 'status', code=1, NOMAD_CACERT='', NOMAD_CAPATH=str(authorities))
    if 'no file in' not in out:
        raise Failure(f'the message does not say that the folder has no certificate: {out}')
    shutil.copy(f'{d}/nomad-agent-ca.pem', authorities / 'any.pem')
    agent.cli('node', 'status', NOMAD_CACERT='', NOMAD_CAPATH=str(authorities))
    # The certificate must have a trusted authority and the expected name, unless the user turns the check off.
    for fault in {'NOMAD_CACERT': f'{certificates_create()}/nomad-agent-ca.pem'}, {'NOMAD_TLS_SERVER_NAME': 'other.example'}:
        for value in '', '0', 'false', 'False', 'typo':
            check_contains(agent.cli('node', 'status', code=1, NOMAD_SKIP_VERIFY=value, **fault), 'certificate')
        check_contains(agent.cli('node', 'status', '-tls-skip-verify=false', code=1, **fault), 'certificate')
        for value in '1', 'true':
            agent.cli('node', 'status', NOMAD_SKIP_VERIFY=value, **fault)
        agent.cli('node', 'status', '-tls-skip-verify', **fault)
    strange = ssl.create_default_context(cafile=f'{d}/nomad-agent-ca.pem')
    try:
        c = http.client.HTTPSConnection('127.0.0.1', agent.http, timeout=60, context=strange)
        c.request('GET', '/v1/status/leader')
        raise Failure(f'a client without a certificate gets an answer: {c.getresponse().status}')
    except (ssl.SSLError, OSError):
        pass
    with socket.create_connection(('127.0.0.1', agent.rpc), timeout=60) as s, contextlib.suppress(ConnectionError):
        s.sendall(b'\x01')
        if s.recv(1):
            raise Failure('the agent answers RPC without TLS')


def bytes_receive(connection, count):
    data = b''
    while len(data) < count:
        if not (more := connection.recv(count - len(data))):
            raise ConnectionError('the server has closed the connection')
        data += more
    return data


def is_accepted_as_server(server, context, key):
    """Performs the handshake of host/rpc/server_auth.c as the caller. Returns True if the server then answers a ping."""
    def hellos_exchange(region):
        connection = TlsSocket(server, timeout=60, context=context)
        hello = b'\x01' + os.urandom(8) + region + os.urandom(16)
        connection.sendall(b'\x4e' + hello)
        return connection, hello, bytes_receive(connection, 33 + 32)[:33]

    connection, _, theirs = hellos_exchange(bytes(8))  # The answer contains the hash of the region.
    connection.close()
    connection, ours, theirs = hellos_exchange(theirs[9:17])
    with contextlib.closing(connection):
        connection.sendall(hmac.digest(key, b'\x01' + ours + theirs, 'sha256') + b'\x06' + struct.pack('>BBHII', 0, 2, 1, 0, 7))
        try:
            return bytes_receive(connection, 12) == struct.pack('>BBHII', 0, 2, 2, 0, 7)
        except ConnectionError:
            return False


def test_caller_needs_certificate_and_key_of_servers():
    """A caller counts as a server only if it has both the certificate of a server and the gossip key."""
    server = Agent(jobs=False).start(node=False)
    key = base64.b64decode(json.loads((server.etc / 'cluster.json').read_text())['server']['encrypt'])
    for role in 'server', 'client':
        files = server.tls_create(role, server.dir / f'calling-{role}')
        context = ssl.create_default_context(cafile=files['ca_file'])
        context.load_cert_chain(files['cert_file'], files['key_file'])
        assert is_accepted_as_server(server, context, key) == (role == 'server'), role
        assert not is_accepted_as_server(server, context, bytes(len(key))), role


def read_serial(agent):
    """Returns the serial number of the certificate that the agent presents."""
    with agent.connect() as connection:
        return connection.getpeercert()['serialNumber']


def test_certificates_are_reloaded():
    """New certificates are used after a reload. If they are invalid, the agent keeps the old ones."""
    d = certificates_create()
    agent = Secure(d, TLS % {'d': d, 'role': 'server'}).start()
    old = read_serial(agent)
    pem = pathlib.Path(d) / 'global-server-nomad.pem'
    pem.write_text('no certificate')
    agent.cli('operator', 'api', '-X', 'PUT', '/v1/agent/reload')
    if read_serial(agent) != old:
        raise Failure('the agent does not keep its certificate when the new file is invalid')
    pem.unlink()
    (pathlib.Path(d) / 'global-server-nomad-key.pem').unlink()
    tls_run(d, 'cert', 'create', '-server')
    agent.cli('operator', 'api', '-X', 'PUT', '/v1/agent/reload')
    agent.until(lambda: read_serial(agent) != old, 'the new certificate')
    old = read_serial(agent)
    other = certificates_create()  # with an authority that is not in ca_file
    for name in 'global-server-nomad.pem', 'global-server-nomad-key.pem':
        (pathlib.Path(d) / name).write_bytes((pathlib.Path(other) / name).read_bytes())
    message = agent.cli('operator', 'api', '-X', 'PUT', '/v1/agent/reload')
    if read_serial(agent) != old or 'is not signed by an authority in ca_file' not in message:
        raise Failure(f'the agent accepts a certificate of an authority that is not in ca_file: {message}')


def certificate_revoke(folder, name):
    """Runs the commands of the documentation, and appends the new list to the file of the authority."""
    section = (ROOT / 'docs/guide/security/hardening.md').read_text().partition('### Revoke a certificate')[2]
    commands = section.partition('```console')[2].partition('```')[0].replace('stolen.pem', name)
    subprocess.run(['sh', '-ec', f'{commands}\ncat crl.pem >>nomad-agent-ca.pem'], cwd=folder, check=True)


def test_revoked_certificates():
    """A revocation ends the open connections of a certificate, and refuses new ones. Other connections continue."""
    folder = certificates_create()
    agent = Secure(folder, TLS % {'d': folder, 'role': 'server'}).start()
    tls_run(folder, 'cert', 'create', '-server', '-region', 'stolen')
    stolen = ssl.create_default_context(cafile=f'{folder}/nomad-agent-ca.pem')
    stolen.load_cert_chain(f'{folder}/stolen-server-nomad.pem', f'{folder}/stolen-server-nomad-key.pem')

    def http_ask(connection):
        connection.sendall(b'GET /v1/status/leader HTTP/1.1\r\nHost: agent\r\n\r\n')
        response = http.client.HTTPResponse(connection)
        response.begin()
        assert response.status == 200 and response.read()
        return connection

    def http_open(context=stolen, session=None):
        return http_ask(context.wrap_socket(socket.create_connection(('127.0.0.1', agent.http)), server_hostname='localhost', session=session))

    def rpc_ping(connection, protocol=b''):
        connection.sendall(protocol + struct.pack('>BBHII', 0, 2, 1, 0, 7))
        bytes_receive(connection, 12)
        return connection

    def rpc_open():
        return rpc_ping(TlsSocket(agent, timeout=60, context=stolen), b'\x06')

    first, rpc, innocent = http_open(), rpc_open(), http_open(tls_context())
    session = first.session
    resumed = http_open(session=session)
    assert resumed.session_reused
    certificate_revoke(folder, 'stolen-server-nomad.pem')
    agent.cli('operator', 'api', '-X', 'PUT', '/v1/agent/reload')
    for attack in lambda: http_ask(first), lambda: http_ask(resumed), lambda: rpc_ping(rpc), lambda: http_open(session=session), rpc_open:
        with pytest.raises((ConnectionError, ssl.SSLError)):
            attack()
    http_ask(innocent)
    agent.stop()
    agent.start()
    with pytest.raises((ConnectionError, ssl.SSLError)):
        http_open()
    certificate_revoke(folder, 'global-server-nomad.pem')
    check_contains(agent.cli('node', 'status', code=1), 'revoked')


def certificate_expire(d):
    """Replaces the certificate of the server by one that has expired, for the same key."""
    names = 'subjectAltName=DNS:server.global.nomad,DNS:localhost,IP:127.0.0.1'
    for command in (f'req -new -key global-server-nomad-key.pem -subj /CN=server.global.nomad -addext {names} -out request.pem',
                    'x509 -req -in request.pem -days 0 -copy_extensions copy -CA nomad-agent-ca.pem -CAkey nomad-agent-ca-key.pem '
                    '-CAcreateserial -out global-server-nomad.pem'):
        subprocess.run(['openssl', *command.split()], cwd=d, check=True, capture_output=True)


def test_expired_certificate():
    """The steps of docs/guide/cluster/disasters.md: new files and a reload; the task continues."""
    d = certificates_create()
    agent = Secure(d, TLS % {'d': d, 'role': 'server'}).start()
    agent.cli('job', 'run', '-', stdin=JOB.replace('batch', 'service').replace('/bin/echo', '/bin/sleep')
              .replace('over TLS', '1000'))
    agent.until(lambda: agent.get('/v1/job/b/allocations')[0]['ClientStatus'] == 'running', 'the task runs')
    alloc = agent.get('/v1/job/b/allocations')[0]['ID']
    certificate_expire(d)
    agent.proc.send_signal(signal.SIGHUP)

    def is_rejected():
        try:
            agent.get('/v1/status/leader')
        except urllib.error.URLError as e:
            return isinstance(e.reason, ssl.SSLCertVerificationError) and 'expired' in str(e)
        return False
    agent.until(lambda: 'the certificate has expired' in agent.log.read_text(), 'the reason in the log')
    agent.until(is_rejected, 'the expired certificate is in use')  # A wait keeps its connection, so it must begin after the reload.
    out = agent.cli('node', 'status', code=1)
    if 'certificate has expired' not in out:
        raise Failure(f'the reason is missing: {out}')
    for name in 'global-server-nomad.pem', 'global-server-nomad-key.pem':
        pathlib.Path(d, name).rename(pathlib.Path(d, f'{name}.old'))
    tls_run(d, 'cert', 'create', '-server')
    agent.proc.send_signal(signal.SIGHUP)
    agent.until(lambda: 'ready' in agent.cli('node', 'status'), 'the agent answers with the new certificate')
    agent.until(lambda: [(a['ID'], a['ClientStatus']) for a in agent.get('/v1/job/b/allocations')] == [(alloc, 'running')],
                'the same allocation runs')

    # A reload can also name another file. Later renewals read this one.
    moved = pathlib.Path(d, 'moved.pem')
    pathlib.Path(d, 'global-server-nomad.pem').rename(moved)
    agent.config.write_text(agent.config.read_text().replace('global-server-nomad.pem', moved.name))
    agent.proc.send_signal(signal.SIGHUP)
    agent.until(lambda: agent.get('/v1/agent/self')['config']['TLSConfig']['CertFile'] == str(moved), 'the path of the moved certificate')


STORED = '''
tls {
  http      = true
  rpc       = true
  ca_file   = "%(certs)s/nomad-agent-ca.pem"
  cert_from = "azure_keyvault:%(vault)s/certificates/agent"
  verify_https_client = true
}
plugin "azure_keyvault" {
  config {
    tenant_id      = "tenant"
    client_id      = "client"
    client_secret  = "secret"
    authority_host = "%(login)s"
    ca_file        = "%(ca)s"
  }
}
'''


def test_certificate_from_store():
    """A server reads its certificate from Azure Key Vault. It uses a new version without a restart, ignores one that other agents would
    reject, and starts with the last one while the vault is away."""
    azure = Azure()
    d = certificates_create()
    other = certificates_create()

    def put_certificate(folder):
        files = [pathlib.Path(folder, f'global-server-nomad{end}.pem') for end in ('-key', '')]
        azure.put('agent', ''.join(f.read_text() for f in files), 'application/x-pem-file')

    agent = Secure(d, jobs=False, config=STORED % {
        'certs': d, 'vault': azure.vault, 'login': f'https://localhost:{azure.https}', 'ca': azure.ca})
    check_contains(agent.cli('config', 'validate', str(agent.etc)), 'valid')
    put_certificate(d)
    agent.start(node=False)
    old = read_serial(agent)
    put_certificate(other)  # of another authority
    agent.proc.send_signal(signal.SIGHUP)
    agent.until(lambda: 'is not signed by an authority in ca_file' in agent.log.read_text(), 'the rejected certificate')
    if read_serial(agent) != old:
        raise Failure('the agent uses a certificate that others reject')
    for end in '-key', '':
        pathlib.Path(d, f'global-server-nomad{end}.pem').unlink()
    tls_run(d, 'cert', 'create', '-server')
    put_certificate(d)
    agent.proc.send_signal(signal.SIGHUP)
    agent.until(lambda: read_serial(agent) != old, 'the new certificate')
    new = read_serial(agent)
    agent.stop()
    azure.stop()
    agent.start(node=False)
    if read_serial(agent) != new:
        raise Failure('the agent does not start with its last certificate')
