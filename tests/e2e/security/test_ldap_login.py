# SPDX-License-Identifier: Apache-2.0
"""Users log in with their passwords of OpenLDAP, through a plugin that is built from the installed SDK."""
import http.client
import json
import os
import signal
import socket
import subprocess
import time

from lib import Agent, Unavailable, free_ports, wait_until
from lib.installed import tls_context
from lib.oidc import Key
from lib.sdk_examples import example_build

PASSWORD, SEARCH_PASSWORD = 'secret: of a user', 'secret-for-searches'
WRONG = 'the user name or the password is wrong'
USERS = {'Alice': 'alice', 'Bob': 'bob', 'Eve (*)': 'eve"(*)', 'First': 'twin', 'Second': 'twin', 'Guest': 'guest'}
ENTRIES = f'''dn: dc=example\nobjectClass: domain\n
dn: cn=search,dc=example\nobjectClass: person\nsn: search\nuserPassword: {SEARCH_PASSWORD}\n
dn: ou=people,dc=example\nobjectClass: organizationalUnit\n
dn: ou=groups,dc=example\nobjectClass: organizationalUnit\n
dn: cn=web,ou=groups,dc=example\nobjectClass: groupOfNames
member: cn=Alice,ou=people,dc=example\nmember: cn=Eve (*),ou=people,dc=example\n
dn: cn=hidden,ou=groups,dc=example\nobjectClass: groupOfNames\nmember: cn=Guest,ou=people,dc=example\n
''' + ''.join(f'dn: cn={name},ou=people,dc=example\nobjectClass: inetOrgPerson\nsn: user\nuid: {uid}\nuserPassword: {PASSWORD}\n\n'
              for name, uid in USERS.items())


class Directory:
    """A slapd that requires TLS. Like Active Directory, it accepts each bind with an empty password."""

    def __init__(self, folder):
        if not (os.path.exists('/usr/sbin/slapd') and os.path.exists('/usr/include/ldap.h')):
            raise Unavailable('the packages slapd and libldap-dev are not installed')
        self.port, = free_ports(1)
        self.settings = {'url': f'ldap://127.0.0.1:{self.port}', 'ca_file': f'{folder}/cert.pem', 'bind_dn': 'cn=search,dc=example',
                         'bind_password': SEARCH_PASSWORD, 'user_base': 'ou=people,dc=example', 'group_base': 'ou=groups,dc=example'}
        folder.mkdir()
        subprocess.run('openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -subj /CN=directory '
                       '-addext subjectAltName=IP:127.0.0.1'.split(), cwd=folder, check=True)
        config = folder / 'slapd.conf'
        config.write_text('\n'.join([
            *(f'include /etc/ldap/schema/{name}.schema' for name in ('core', 'cosine', 'inetorgperson')),
            f'TLSCertificateFile {folder}/cert.pem', f'TLSCertificateKeyFile {folder}/key.pem', 'security tls=1', 'allow bind_anon_dn',
            'moduleload back_mdb', 'database mdb', 'suffix dc=example', f'directory {folder}',
            'access to dn.base=cn=hidden,ou=groups,dc=example attrs=cn by * none', 'access to * by users read by * auth\n']))
        subprocess.run(['/usr/sbin/slapadd', '-f', config], input=ENTRIES, text=True, check=True)
        self.process = subprocess.Popen(['/usr/sbin/slapd', '-d0', '-f', config, '-h', self.settings['url']])
        wait_until(lambda: socket.create_connection(('127.0.0.1', self.port)), 'slapd').close()

    def count_connections(self):
        return subprocess.check_output(['ss', '-Htn', 'state', 'established', f'dport = :{self.port}']).count(b'\n')


def plugin_configure(agent, settings):
    (agent.etc / 'ldap.hcl').write_text('plugin "ldap" {\nconfig {\n' + ''.join(f'{name} = "{value}"\n' for name, value in settings.items()) + '}\n}\n')
    agent.proc.send_signal(signal.SIGHUP)


def method_create(agent, name, kind, code=0, **config):
    config |= {'ClaimMappings': {'user': 'user'}, 'ListClaimMappings': {'groups': 'groups'}, 'VerboseLogging': True}
    output = agent.cli('acl', 'auth-method', 'create', f'-name={name}', f'-type={kind}', '-token-locality=local', '-max-token-ttl=1h',
                       '-token-name-format=${value.user}', f'-config={json.dumps(config)}', code=code)
    agent.cli('acl', 'binding-rule', 'create', f'-auth-method={name}', '-selector=web in list.groups', '-bind-type=policy', '-bind-name=see', code=code)
    return output


def login(agent, user, password=PASSWORD, code=0):
    return agent.cli('login', '-json', '-method=directory', f'-username={user}', stdin=f'{password}\n', code=code, NOMAD_TOKEN='')


def login_send(agent, address, credential):
    connection = http.client.HTTPSConnection(agent.ip, agent.http, source_address=(address, 0), context=tls_context())
    connection.request('POST', '/v1/acl/login', json.dumps({'AuthMethodName': 'directory', 'LoginToken': credential}))
    return connection


def check_credentials(agent):
    for user in 'alice', 'ALICE', 'eve"(*)':
        token = json.loads(login(agent, user))
        assert (token['Name'], token['Policies']) == (user.lower(), ['see'])
    agent.cli('job', 'status', NOMAD_TOKEN=token['SecretID'])
    assert 'no role or policy bindings matched' in login(agent, 'bob', code=1)
    assert 'Insufficient access' in login(agent, 'guest', code=1)
    for password in '', f'{PASSWORD}?':
        assert WRONG in login(agent, 'alice', password, code=1)
    for user in '', 'nobody', 'twin', '*', 'ali*', r'\61lice', 'alice)(uid=*', 'cn=Alice,ou=people,dc=example', 'alice,ou=people':
        assert WRONG in login(agent, user, code=1)
    assert login_send(agent, '127.0.0.1', 'alice:\0text').getresponse().status in (400, 401)


def check_flood(agent, directory):
    """While the directory hangs, one address gets 12 calls. Other types and other addresses get further ones."""
    key, now = Key('first'), int(time.time())
    method_create(agent, 'keys', 'JWT', JWTValidationPubKeys=[key.public_pem()])
    token = key.sign_token({'user': 'robot', 'groups': ['web'], 'iat': now, 'exp': now + 3600})
    directory.process.send_signal(signal.SIGSTOP)
    flood = [login_send(agent, '127.0.0.2', 'alice:guess') for _ in range(60)]
    agent.until(lambda: directory.count_connections() == 12, 'the calls of the flood')
    agent.cli('login', '-method=keys', f'-login-token={token}')
    honest = login_send(agent, '127.0.0.1', f'alice:{PASSWORD}')
    agent.until(lambda: directory.count_connections() == 13, 'the call of the other address')
    directory.process.send_signal(signal.SIGCONT)
    assert honest.getresponse().status == 200
    assert 200 not in [connection.getresponse().status for connection in flood]


def test_ldap_login():
    agent = Agent(jobs=False, config='log_level = "TRACE"\naudit {\nenabled = true\n}').start(node=False)
    directory = Directory(agent.dir / 'directory')
    plugin = example_build('examples/auth-ldap', agent.dir / 'plugin')
    subprocess.run(['nomad-plugin-check', plugin, '--config', json.dumps(directory.settings)], check=True)
    agent.put('/v1/acl/policy/see', {'Name': 'see', 'Rules': 'namespace "*" {\n  policy = "read"\n}'})
    assert "invalid token type 'LDAP'" in method_create(agent, 'directory', 'LDAP', code=1)

    agent.install_plugin(plugin)
    plugin_configure(agent, directory.settings)
    agent.until(lambda: method_create(agent, 'directory', 'LDAP'), 'the new type')
    check_credentials(agent)
    check_flood(agent, directory)

    plugin_configure(agent, directory.settings | {'ca_file': agent.etc / 'tls/ca.pem'})
    agent.until(lambda: 'cannot query the directory' in login(agent, 'alice', code=None), 'the refusal of the certificate')
    agent.stop()
    for path in agent.log, *agent.data.rglob('*'):
        content = path.read_bytes() if path.is_file() else b''
        assert PASSWORD.encode() not in content and SEARCH_PASSWORD.encode() not in content, path
