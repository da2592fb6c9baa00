# SPDX-License-Identifier: Apache-2.0
"""External services encrypt the root keys of a server: Vault, Azure Key Vault, AWS KMS and Google Cloud KMS. A cluster can change from one to
another. The test runs a real Vault, and imitates the other services."""
import base64
import hashlib
import hmac
import http.server
import json
import re
import subprocess
import threading
import time

import pytest

from lib import PACKAGE, ROOT, Agent, Failure, check_contains, cluster_start, fail_unless
from lib.azure import Azure
from lib.azure_specification import specification_check
from lib.migration import NomadCluster
from lib.vault import Vault


class Kms(http.server.ThreadingHTTPServer):
    """Imitates Encrypt and Decrypt of AWS KMS. It checks signatures (version 4)."""
    ID, SECRET = 'AKIDEXAMPLE', 'wJalrXUtnFEMI'

    def __init__(self):
        self.blobs, self.blob_keys = {}, {}
        self.alias_target = 'arn:1'
        kms = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def log_message(self, *_):
                pass

            def do_POST(self):  # noqa: N802
                body = self.rfile.read(int(self.headers['Content-Length']))
                status, answer = kms.answer(self.headers, body)
                data = json.dumps(answer).encode()
                self.send_response(status)
                self.send_header('Content-Type', 'application/x-amz-json-1.1')
                self.send_header('Content-Length', str(len(data)))
                self.end_headers()
                self.wfile.write(data)

        super().__init__(('127.0.0.1', 0), Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def is_signed(self, headers, body):
        parts = dict(p.strip().split('=', 1) for p in headers['Authorization'].split(' ', 1)[1].split(','))
        identity, day, region, service, end = parts['Credential'].split('/')
        names = parts['SignedHeaders'].split(';')
        asked = '\n'.join(['POST', '/', '', *(f'{n}:{headers[n]}' for n in names), '', ';'.join(names),
                           hashlib.sha256(body).hexdigest()])
        text = '\n'.join(['AWS4-HMAC-SHA256', headers['X-Amz-Date'], f'{day}/{region}/{service}/{end}',
                          hashlib.sha256(asked.encode()).hexdigest()])
        key = f'AWS4{self.SECRET}'.encode()
        for part in day, region, service, end:
            key = hmac.digest(key, part.encode(), 'sha256')
        return {'content-type', 'host', 'x-amz-date', 'x-amz-target'} <= set(names) and service == 'kms' and \
            region == 'eu-central-1' and identity == self.ID and hmac.digest(key, text.encode(), 'sha256').hex() == parts['Signature']

    def answer(self, headers, body):
        if not self.is_signed(headers, body):
            return 400, {'__type': 'InvalidSignatureException', 'message': 'The signature does not match.'}
        q = json.loads(body)
        if q.get('KeyId', 'alias/nomad') != 'alias/nomad':  # Decrypt needs no key.
            return 400, {'__type': 'NotFoundException', 'message': f'Alias {q["KeyId"]} is not found.'}
        if headers['X-Amz-Target'] == 'TrentService.DescribeKey':
            return 200, {'KeyMetadata': {'KeyId': 'alias/nomad'}}
        if headers['X-Amz-Target'] == 'TrentService.Encrypt':
            blob = base64.b64encode(hashlib.sha256(q['Plaintext'].encode()).digest()).decode()
            self.blobs[blob] = q['Plaintext']
            self.blob_keys[blob] = self.alias_target
            return 200, {'KeyId': self.alias_target, 'CiphertextBlob': blob}
        if key := self.blob_keys.get(q['CiphertextBlob']):
            if 'KeyId' in q and key != self.alias_target:
                return 400, {'__type': 'IncorrectKeyException', 'message': 'Another key has encrypted this text.'}
            return 200, {'KeyId': key, 'Plaintext': self.blobs[q['CiphertextBlob']]}
        return 400, {'__type': 'InvalidCiphertextException', 'message': ''}


class Google(http.server.ThreadingHTTPServer):
    """Imitates the metadata service of a machine, and Cloud KMS with one key."""
    KEY = 'projects/p/locations/global/keyRings/r/cryptoKeys/k'

    def __init__(self):
        self.plain = {}
        google = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def log_message(self, *_):
                pass

            def send_answer(self, status, answer):
                data = json.dumps(answer).encode()
                self.send_response(status)
                self.send_header('Content-Type', 'application/json')
                self.send_header('Content-Length', str(len(data)))
                self.end_headers()
                self.wfile.write(data)

            def do_GET(self):  # noqa: N802
                good = self.headers['Metadata-Flavor'] == 'Google' and \
                    self.path == '/computeMetadata/v1/instance/service-accounts/default/token'
                self.send_answer(200 if good else 403, {'access_token': 'T', 'expires_in': 3599, 'token_type': 'Bearer'})

            def do_POST(self):  # noqa: N802
                q = json.loads(self.rfile.read(int(self.headers['Content-Length'])))
                if self.headers['Authorization'] != 'Bearer T':
                    self.send_answer(401, {'error': {'code': 401, 'message': 'Request had invalid credentials.'}})
                elif self.path == f'/v1/{google.KEY}:encrypt':
                    text = base64.b64encode(hashlib.sha256(q['plaintext'].encode()).digest()).decode()
                    google.plain[text] = q['plaintext']
                    self.send_answer(200, {'name': f'{google.KEY}/cryptoKeyVersions/1', 'ciphertext': text})
                elif self.path == f'/v1/{google.KEY}:decrypt' and q['ciphertext'] in google.plain:
                    self.send_answer(200, {'plaintext': google.plain[q['ciphertext']]})
                else:
                    self.send_answer(400, {'error': {'code': 400, 'message': 'Decryption failed.'}})

        super().__init__(('127.0.0.1', 0), Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Server:
    """A server with variables, which can restart with other keyring blocks."""

    def __init__(self):
        self.agent = Agent(jobs=False)

    def start(self, blocks):
        if self.agent.proc:
            self.agent.stop()
        self.agent.config.write_text(blocks)
        self.agent.start(node=False)

    def write(self, name):
        """Writes a variable as soon as the server has a root key, which the external service must encrypt first."""
        self.agent.until(lambda: self.agent.put(f'/v1/var/{name}', {'Path': name, 'Items': {'password': f'value of {name}'}}),
                         f'a write of the variable {name}')

    def check(self, *names):
        for name in names:
            self.agent.until(lambda n=name: self.agent.get(f'/v1/var/{n}')['Items'] == {'password': f'value of {n}'},
                             f'the variable {name}')

    def rotate(self):
        self.agent.cli('operator', 'root', 'keyring', 'rotate', '-now')


def test_vault_transit():
    """A cluster changes to Vault. Without the key in Vault, the server cannot read variables that were written since then."""
    vault = Vault().start()
    vault.call('POST', 'sys/mounts/transit', {'type': 'transit'})
    vault.call('POST', 'transit/keys/nomad', {})
    block = f'''
keyring "transit" {{
  active     = true
  name       = "main"
  address    = "{vault.addr}"
  token      = "root"
  mount_path = "transit/"
  key_name   = "nomad"
}}
'''
    server = Server()
    server.start('')
    server.write('before')
    server.start(block)
    server.check('before')
    server.agent.until(lambda: 'the active root key is older than this keyring block' in server.agent.log.read_text(), 'a warning')
    shown, = server.agent.get('/v1/agent/self')['config']['KEKProviders']
    fail_unless(shown['Config']['token'] == '<redacted>' and shown['Config']['key_name'] == 'nomad', f'the API shows {shown}')
    server.rotate()
    server.write('after')
    server.start(block)
    server.check('before', 'after')
    # The data of the server contains only the encrypted root key: without the key in Vault, it is useless.
    vault.call('POST', 'transit/keys/nomad/config', {'deletion_allowed': True})
    policy = vault.call('GET', 'transit/keys/nomad')['data']
    fail_unless(policy['latest_version'] == 1, 'Vault has another version of the key')
    vault.call('DELETE', 'transit/keys/nomad')
    server.start(block)
    server.check('before')
    with pytest.raises(Failure):
        server.agent.get('/v1/var/after')
    server.agent.until(lambda: 'root key cannot be decrypted yet' in server.agent.log.read_text(), 'the reason in the log')
    server.agent.stop()


def test_two_keys_of_one_provider():
    """Blocks of one provider with different names are both used, and each of them is enough to read the variables."""
    vault = Vault().start()
    vault.call('POST', 'sys/mounts/transit', {'type': 'transit'})
    blocks = []
    for name in 'one', 'two':
        vault.call('POST', f'transit/keys/{name}', {})
        blocks.append(f'keyring "transit" {{\n  active = true\n  name = "{name}"\n  address = "{vault.addr}"\n'
                      f'  token = "root"\n  key_name = "{name}"\n}}\n')
    server = Server()
    server.start(''.join(blocks))
    server.write('both')
    for block in blocks:
        server.start(block)
        server.check('both')
    server.agent.stop()


def test_transit_uses_the_vault_block_and_renews():
    """Without its own settings, the block has the address of the block `vault` and the token of the environment."""
    vault = Vault().start()
    vault.call('POST', 'sys/mounts/transit', {'type': 'transit'})
    vault.call('POST', 'transit/keys/nomad', {})
    token = vault.call('POST', 'auth/token/create', {'period': '1h'})['auth']['client_token']
    server = Server()
    server.agent.env['VAULT_TOKEN'] = token
    server.start(f'vault {{\n  address = "{vault.addr}"\n}}\nkeyring "transit" {{\n  active = true\n  key_name = "nomad"\n}}\n')
    server.write('first')
    server.agent.until(lambda: vault.call('POST', 'auth/token/lookup', {'token': token})['data'].get('last_renewal_time'), 'a renewal')


def test_service_of_another_author():
    """A plugin that is built with the installed SDK protects the root keys. A block without credentials has those of the first one."""
    plugin = '/etc/nomad/plugins/secrets-office_safe.so'
    subprocess.run(['dpkg', '--install', '--no-triggers', '--force-unsafe-io', *PACKAGE.glob('nomad-sdk_*.deb')], check=True)
    subprocess.run(['cc', '-shared', '-fPIC', '-Wl,-z,now', '-o', plugin, ROOT / 'tests/plugins/src/key_service.c'], check=True)
    for settings, code in ('{"pin": "1234"}', 0), ('{}', 1):
        assert subprocess.run(['nomad-plugin-check', plugin, '--keyring', settings]).returncode == code
    first = 'keyring "safe" {\n  name = "a"\n  shelf = "top"\n  pin = "1234"\n}\n'
    second = 'keyring "safe" {\n  name = "b"\n  shelf = "low"\n  active = true\n}\n'
    server = Server()
    server.start(first + second)
    server.write('first')
    check_contains([block['Config'] for block in server.agent.get('/v1/agent/self')['config']['KEKProviders']], {'shelf': 'top', 'pin': '<redacted>'})
    server.start(second)
    server.agent.until(lambda: 'the safe needs a PIN' in server.agent.log.read_text(), 'the reason in the log')
    server.start(first + second)
    server.check('first')


def test_azure_credentials_of_the_block():
    azure, server = Azure(), Server()
    tenant, client, secret = azure.application
    server.start(f'''
keyring "azurekeyvault" {{
  active        = true
  vault_name    = "team"
  resource      = "vault.localhost:{azure.https}"
  key_name      = "nomad"
  tenant_id     = "{tenant}"
  client_id     = "{client}"
  client_secret = "{secret}"
}}
plugin "azure_keyvault" {{
  config {{
    authority_host = "https://localhost:{azure.https}"
    ca_file        = "{azure.ca}"
  }}
}}
''')
    server.write('first')
    assert azure.wrapped and set(azure.clients.values()) == {client}


def test_from_azure_to_aws():
    """A new cluster uses Key Vault, changes to AWS KMS, and then works without Key Vault."""
    azure, kms = Azure(), Kms()
    key_vault = f'''
keyring "azurekeyvault" {{
  active     = %s
  vault_name = "{azure.vault}"
  key_name   = "nomad"
}}
plugin "azure_keyvault" {{
  config {{
    tenant_id      = "{azure.application[0]}"
    client_id      = "{azure.application[1]}"
    client_secret  = "{azure.application[2]}"
    authority_host = "https://localhost:{azure.https}"
    ca_file        = "{azure.ca}"
  }}
}}
'''
    aws = f'''
keyring "awskms" {{
  active     = true
  name       = "frankfurt"
  access_key = "{kms.ID}"
  secret_key = "{kms.SECRET}"
  kms_key_id = "alias/nomad"
  endpoint   = "http://127.0.0.1:{kms.server_port}"
}}
'''
    server = Server()
    server.agent.env['AWS_DEFAULT_REGION'] = 'eu-central-1'
    server.start(key_vault % 'true')
    server.write('first')
    fail_unless(azure.wrapped, 'Key Vault has not encrypted a key')
    server.start(key_vault % 'false' + aws)
    server.check('first')
    specification_check(azure)
    server.agent.cli('operator', 'root', 'keyring', 'rotate', '-now', '-full')
    server.write('second')
    fail_unless(kms.blobs, 'KMS has not encrypted a key')
    server.agent.until(lambda: 'rekeying' not in server.agent.cli('operator', 'root', 'keyring', 'list'),
                       'the end of the encryption with the new key')
    kms.alias_target = 'arn:2'  # A manual rotation in AWS moves the alias to a new key.
    server.agent.env['AWS_DEFAULT_REGION'] = 'us-west-2'  # The region of the block has priority.
    server.start(aws.replace('{', '{\n  region = "eu-central-1"', 1))
    server.check('first', 'second')
    server.agent.stop()


@pytest.mark.full
@pytest.mark.parametrize('programs', [('nomad', 'own', 'nomad'), ('own', 'nomad')], ids='-'.join)
def test_envelopes_of_nomad(programs):
    """Each program reads the root keys that the previous ones have encrypted with AWS KMS."""
    kms = Kms()
    server = NomadCluster(1, [], f'''
keyring "awskms" {{
  active     = true
  region     = "eu-central-1"
  access_key = "{kms.ID}"
  secret_key = "{kms.SECRET}"
  kms_key_id = "alias/nomad"
  endpoint   = "http://127.0.0.1:{kms.server_port}"
}}''', has_acl=False).first
    server.install(programs[0])
    server.cluster.start_servers()
    written = []
    for program in programs[1:]:
        server.cli('operator', 'root', 'keyring', 'rotate', '-now')
        written.append(server.put(f'/v1/var/for-{program}', {'Items': {'word': program}}))
        server.cli('operator', 'snapshot', 'save', f'{program}.snap')
        if program == 'nomad':
            server.cli('operator', 'snapshot', 'export', f'{program}.snap', 'exported.snap')
            (server.dir / 'exported.snap').replace(server.dir / f'{program}.snap')
        server.stop()
        (server.data / 'server').rename(server.data / f'before-{program}')
        server.install(program)
        server.spawn().until(lambda: server.get('/.well-known/jwks.json')['keys'], 'the first key')
        server.cli('operator', 'snapshot', 'restore', f'{program}.snap')
        server.until(lambda: all(server.get(f'/v1/var/{item["Path"]}')['Items'] == item['Items'] for item in written), 'all variables')


def test_machine_of_google():
    """On a machine of Google Cloud, the configuration needs no credentials."""
    google = Google()
    block = f'''
keyring "gcpckms" {{
  active     = true
  project    = "p"
  region     = "global"
  key_ring   = "r"
  crypto_key = "k"
}}
plugin "gcp_kms" {{
  config {{
    endpoint      = "http://127.0.0.1:{google.server_port}"
    metadata_host = "127.0.0.1:{google.server_port}"
  }}
}}
'''
    server = Server()
    server.start(block)
    server.write('first')
    fail_unless(google.plain, 'Cloud KMS has not encrypted a key')
    server.start(block)
    server.check('first')
    server.agent.stop()


@pytest.mark.parametrize('blocks, text', [
    ('keyring "ocikms" {\n}', 'choose one of: aead, awskms, azurekeyvault, gcpckms, transit'),
    ('keyring "transit" {\n  mount_path = "x"\n}', 'key_name is missing'),
    ('keyring "aead" {\n  active = true\n}\nkeyring "awskms" {\n  active = true\n  kms_key_id = "x"\n}',
     'keyring "aead" stores the key without encryption'),
], ids=['provider', 'key_name', 'aead'])
def test_wrong_settings(blocks, text):
    """'config validate' reports wrong settings of the block `keyring`."""
    agent = Agent(jobs=False, config=blocks)
    check_contains(agent.cli('config', 'validate', str(agent.etc), code=1), text)


def test_unknown_settings():
    """'config validate' warns of each unknown key in a block `keyring`, and of none of the keys that hardening.md lists."""
    rows = re.findall(r'^\| `(transit|azurekeyvault|awskms|gcpckms)` \| ([^;]*);', (ROOT / 'docs/guide/security/hardening.md').read_text(), re.M)
    fail_unless(len(rows) == 4, f'hardening.md does not have a row for each provider: {rows}')
    server = Server()
    for provider, cell in rows:
        known = ''.join(f'  {key} = "https://x.example"\n' for key in re.findall(r'`(\w+)`', cell))
        server.agent.config.write_text(f'keyring "{provider}" {{\n  name = "n"\n  active = false\n  actve = true\n{known}}}')
        output = server.agent.cli('config', 'validate', str(server.agent.etc))
        fail_unless(re.findall(r'named n: the setting "(\w+)" is unknown', output) == ['actve'], f'config validate prints for {provider}: {output}')
    server.agent.config.write_text('keyring {\n  active = true\n}')
    output = server.agent.cli('config', 'validate', str(server.agent.etc))
    fail_unless('a keyring block has no provider' in output, f'config validate prints for a block without a label: {output}')


@pytest.mark.parametrize('count', [1, 3])
@pytest.mark.full_cases('1')
def test_leader_without_its_key_loses_no_node(count):
    def read_leaders():
        return [server for server in servers if server.get('/v1/agent/self')['stats']['nomad']['leader'] == 'true']

    def read_hint():
        return locked.cli('job', 'status', 'web', NOMAD_CLI_SHOW_HINTS='1')

    vault = Vault().start()
    vault.call('POST', 'sys/mounts/transit', {'type': 'transit'})
    vault.call('POST', 'transit/keys/nomad', {})
    config = (f'keyring "transit" {{\n active = true\n address = "{vault.addr}"\n token = "root"\n key_name = "nomad"\n mount_path = "transit/"\n}}\n'
              'server {\n min_heartbeat_ttl = "2s"\n heartbeat_grace = "30s"\n failover_heartbeat_ttl = "35s"\n}')
    servers, _ = cluster_start(count, 1, server_config=config)
    leader, = read_leaders()
    locked = next(server for server in servers if count == 1 or server is not leader)
    task = {'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sleep', 'args': ['777']}}
    leader.put('/v1/jobs', {'Job': {'ID': 'web', 'TaskGroups': [{'Name': 'g', 'Update': {'MaxParallel': 0}, 'Tasks': [task]}]}})
    leader.until(lambda: 'is healthy' in read_hint(), 'a healthy job')
    pids = subprocess.check_output(['pgrep', '-fx', '/bin/sleep 777'])
    subprocess.run(['nft', f'table inet cut {{ chain input {{ type filter hook input priority -10; tcp dport {vault.port} reject with tcp reset; }}; }}'], check=True)
    locked.stop()
    locked.spawn()
    if count > 1:
        leader.until(lambda: leader.cli('operator', 'raft', 'transfer-leadership', '-peer-address', f'127.0.0.1:{locked.rpc}'), 'the transfer')
    locked.until(lambda: 'cannot decrypt its root key' in read_hint(), 'an unknown health')
    if count == 1:
        end = time.monotonic() + 40
        locked.until(lambda: time.monotonic() > end or locked.get('/v1/nodes')[0]['Status'] != 'ready', 'the end of the TTL')
        subprocess.run(['nft', 'delete table inet cut'], check=True)
    locked.until(lambda: 'is healthy' in read_hint(), 'a leader with the key', 120)
    leader.until(lambda: leader.cli('alloc', 'exec', '-job', 'web', 'echo', 'up'), 'a command in the task')
    assert subprocess.check_output(['pgrep', '-fx', '/bin/sleep 777']) == pids and len(leader.allocs('web')) == 1
