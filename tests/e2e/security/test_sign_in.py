# SPDX-License-Identifier: Apache-2.0
"""'nomad login' with a provider of OpenID Connect, and with JSON Web Tokens whose keys the servers fetch. Wrong tokens are
refused."""
import base64
import hmac
import http.server
import json
import os
import shutil
import ssl
import subprocess
import threading
import time
import urllib.request
import zipfile

import pytest

from lib import Agent, Failure, free_ports, installation_folder
from lib.installed import USER
from lib.oidc import Key, Provider, base64_encode


class World:
    """A server, and a browser that follows each redirection."""

    def __init__(self):
        self.agent = Agent(jobs=False).start(node=False)
        self.agent.put('/v1/acl/policy/see', {'Name': 'see', 'Rules': 'namespace "*" {\n  policy = "read"\n}'})
        self.back = f'localhost:{free_ports(1)[0]}'
        browser = self.agent.dir / 'bin/xdg-open'
        browser.parent.mkdir()
        browser.write_text(f'#!/bin/sh\nexec curl -sSL -o {self.agent.dir}/page "$1"\n')
        browser.chmod(0o755)
        self.env = {'PATH': f'{browser.parent}:{os.environ["PATH"]}', 'NOMAD_TOKEN': ''}

    def auth_method_create(self, name, kind, selector='', **config):
        self.agent.put('/v1/acl/auth-method', {'Name': name, 'Type': kind, 'TokenLocality': 'local', 'MaxTokenTTL': '1h', 'Config': {
            'ListClaimMappings': {'groups': 'groups'}, **config}})
        self.agent.put('/v1/acl/binding-rule', {'AuthMethod': name, 'Selector': selector, 'BindType': 'policy', 'BindName': 'see'})

    def login(self, name, *args, code=0):
        return self.agent.cli('login', f'-method={name}', f'-oidc-callback-addr={self.back}', *args, code=code, **self.env)

    def provider_create(self, name, p, **more):
        self.auth_method_create(name, 'OIDC', '"web" in list.groups', OIDCDiscoveryURL=p.url, OIDCClientID=p.client,
                    OIDCClientSecret=p.secret, AllowedRedirectURIs=['http://localhost:4649/oidc/callback'], **more)


def test_at_a_provider():
    """A user logs in on the page of the provider. The agent authenticates itself to the provider in each supported way."""
    w, p = World(), Provider()
    w.agent.until(lambda: w.agent.get('/.well-known/jwks.json')['keys'], 'the first key of the servers')
    key = {'PemKey': p.key.file.read_text(), 'KeyID': 'ours'}
    for name, more in {'plain': {}, 'pkce': {'OIDCEnablePKCE': True}, 'ours': {'OIDCClientAssertion': {'KeySource': 'nomad'}},
                       'key': {'OIDCClientAssertion': {'KeySource': 'private_key', 'PrivateKey': key}},
                       'quiet': {'OIDCDisableUserInfo': True}, 'verbose': {'VerboseLogging': True}}.items():
        w.provider_create(name, p, **more)
        token = json.loads(w.login(name, '-json'))
        if ('/info' in [path for path, _, _ in p.requests]) == (name == 'quiet'):
            raise Failure(f'{name}: the agent sent wrong requests to the provider: {p.requests}')
        p.requests.clear()
        if (token['Name'], token['Policies']) != (f'OIDC-{name}', ['see']):
            raise Failure(f'{name}: the user got a wrong token: {token}')
        w.agent.cli('job', 'status', NOMAD_TOKEN=token['SecretID'])
    # The command can end before the browser has stored the page.
    w.agent.until(lambda: 'You are logged in' in (w.agent.dir / 'page').read_text(), 'the page that confirms the login')
    config = json.dumps(w.agent.get('/v1/acl/auth-method/key')['Config'])
    if p.secret in config or 'PRIVATE' in config:
        raise Failure(f'the API returns secrets of the method: {config}')
    p.close()
    if 'connection refused' not in w.login('plain', code=1):
        raise Failure('the message does not say that the provider does not answer')
    w.agent.stop()


def test_scopes_and_user_information():
    """The login page gets the scopes of the method, and binding rules get the user information of the same subject."""
    world, provider = World(), Provider()
    world.provider_create('sso', provider, OIDCScopes=['groups', 'openid', 'email'])
    provider.claims['groups'], provider.info['groups'] = [], ['web']
    world.login('sso')
    assert [form['scope'] for path, form, _ in provider.requests if path == '/auth'] == ['openid groups email']
    provider.info['sub'] = 'another'
    assert 'invalid subject' in world.login('sso', code=1)
    provider.claims['sub'], provider.info['sub'] = 1, 2
    assert 'invalid subject' in world.login('sso', code=1)


def test_user_information_keeps_the_issuer():
    world, provider = World(), Provider()
    world.auth_method_create('sso', 'OIDC', f'value.issuer == "{provider.url}"', OIDCDiscoveryURL=provider.url, OIDCClientID=provider.client,
                             OIDCClientSecret=provider.secret, ClaimMappings={'iss': 'issuer'})
    provider.info['iss'] = 'another'
    world.login('sso')


def test_client_assertions():
    """Assertions have valid signatures, and a method whose key cannot sign is refused."""
    def assertion_get(name, **settings):
        world.provider_create(name, provider, OIDCClientAssertion=settings)
        world.login(name)
        form, headers = [(form, headers) for path, form, headers in provider.requests if path == '/token'][-1]
        assert (form.get('client_id'), form.get('client_secret'), headers.get('Authorization')) == ('nomad', None, None)
        text, _, signature = form['client_assertion'].rpartition('.')
        header, claims = (json.loads(base64.urlsafe_b64decode(f'{part}==')) for part in text.split('.'))
        assert (claims['iss'], claims['sub'], claims['aud'], claims['exp'] - claims['iat']) == ('nomad', 'nomad', provider.url, 300)
        return header, text.encode(), signature

    world, provider = World(), Provider(secret='s' * 48)
    header, text, signature = assertion_get('secret', KeySource='client_secret', KeyAlgorithm='HS384', ExtraHeaders={'own': 'text'})
    assert header == {'alg': 'HS384', 'typ': 'JWT', 'own': 'text'}
    assert signature == base64_encode(hmac.digest(provider.secret.encode(), text, 'sha384'))
    with pytest.raises(Failure, match='400 .*must be at least 64 bytes long'):
        assertion_get('short', KeySource='client_secret', KeyAlgorithm='HS512')

    key_file, certificate = world.agent.dir / 'key.pem', Key.run_openssl('req', '-x509', '-key', provider.key.file, '-subj', '/CN=nomad')
    settings = {'KeySource': 'private_key', 'PrivateKey': {'PemKeyFile': str(key_file), 'PemCert': certificate.decode()}}
    with pytest.raises(Failure, match='400 .*error reading PemKeyFile'):
        assertion_get('file', **settings)
    key_file.write_text(provider.key.file.read_text())
    with pytest.raises(Failure, match='400 .*all users can read'):
        assertion_get('file', **settings)
    shutil.chown(key_file, USER)
    key_file.chmod(0o640)
    header, text, signature = assertion_get('file', **settings)
    thumbprint = Key.run_openssl('sha256', '-binary', data=Key.run_openssl('x509', '-outform', 'DER', data=certificate))
    assert header == {'alg': 'RS256', 'typ': 'JWT', 'x5t#S256': base64_encode(thumbprint)}
    assert signature == base64_encode(Key.run_openssl('sha256', '-sign', key_file, data=text))


def test_authority_of_fetched_keys():
    """The server trusts the authorities of the method. The agent's own keys serve as a key set behind TLS."""
    world, token = World(), Key('first').sign_token({})
    for name, authority, reason in (('own', (world.agent.etc / 'tls/ca.pem').read_text(), 'failed to verify id token signature'),
                                    ('system', '', 'get keys failed'), ('invalid', 'text', 'could not parse CA PEM')):
        world.auth_method_create(name, 'JWT', JWKSURL=f'{world.agent.addr}/.well-known/jwks.json', JWKSCACert=authority)
        assert reason in world.login(name, f'-login-token={token}', code=1)


def test_redirected_keys_keep_tls(tmp_path):
    """A request for keys follows a redirection, but not from https to http."""
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):  # noqa: N802
            self.send_response(302)
            self.send_header('Location', targets[self.path])
            self.send_header('Content-Length', '0')
            self.end_headers()

    world, provider = World(), Provider()
    targets = {'/plain': f'{provider.url}/keys', '/tls': f'{world.agent.addr}/.well-known/jwks.json'}
    certificate = tmp_path / 'cert.pem'
    Key.run_openssl('req', '-x509', '-key', provider.key.file, '-subj', '/CN=keys', '-addext', 'subjectAltName=IP:127.0.0.1', '-out', certificate)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, provider.key.file)
    servers = {scheme: http.server.ThreadingHTTPServer(('127.0.0.1', 0), Handler) for scheme in ('http', 'https')}
    servers['https'].socket = context.wrap_socket(servers['https'].socket, server_side=True)
    for server in servers.values():
        threading.Thread(target=server.serve_forever, daemon=True).start()
    for scheme, path, answer in (('http', 'plain', 'Successfully'), ('https', 'plain', 'does not use https'),
                                 ('https', 'tls', 'failed to verify id token signature')):
        world.auth_method_create(scheme + path, 'JWT', JWKSURL=f'{scheme}://127.0.0.1:{servers[scheme].server_port}/{path}', BoundAudiences=['nomad'],
                                 JWKSCACert=certificate.read_text() + (world.agent.etc / 'tls/ca.pem').read_text())
        output = world.login(scheme + path, f'-login-token={provider.create_token()}', code=int(answer != 'Successfully'))
        assert answer in ' '.join(output.split())


def test_wrong_tokens_are_refused():
    """Tokens of a provider with wrong claims or a wrong signature are refused, and so are redirections to other sites."""
    w, p = World(), Provider()
    w.provider_create('sso', p)
    wrong = {'aud': 'another', 'iss': 'http://another', 'exp': int(time.time()) - 100, 'nonce': 'of somebody else', 'azp': 'another',
             'groups': []}
    for claim, value in wrong.items():
        p.change = {claim: value}
        if 'Error performing login' not in w.login('sso', code=1):
            raise Failure(f'a token with a wrong {claim} is accepted')
    p.change, known = {}, p.key.public_jwk()
    p.key = Key('first')
    p.key.public_jwk = lambda: known
    if 'invalid signature' not in w.login('sso', code=1):
        raise Failure('the signature of another key is accepted')
    begin = {'AuthMethodName': 'sso', 'ClientNonce': 'n', 'RedirectURI': 'https://evil.example/'}
    try:
        w.agent.put('/v1/acl/oidc/auth-url', begin)
    except Failure as e:
        if 'unauthorized redirect_uri' not in str(e):
            raise
    else:
        raise Failure('the login can redirect to another site')
    p.close()
    w.agent.stop()


def test_code_stays_with_its_provider():
    """A provider gets no code of another issuer, and none of a login that began with another method."""
    world, provider = World(), Provider()
    for name in 'sso', 'other':
        world.provider_create(name, provider)
    for provider.response, error in ({'iss': 'http://another'}, 'another provider'), ({}, 'is missing'):
        assert error in world.login('sso', code=1)
    begin = {'AuthMethodName': 'other', 'ClientNonce': 'n', 'RedirectURI': 'http://localhost:4649/oidc/callback'}
    state = world.agent.put('/v1/acl/oidc/auth-url', begin)['AuthURL'].partition('&state=')[2]
    with pytest.raises(Failure, match='no OIDC request found'):
        world.agent.put('/v1/acl/oidc/complete-auth', {**begin, 'AuthMethodName': 'sso', 'State': state, 'Code': 'c', 'Iss': provider.url})
    assert '/token' not in [path for path, _, _ in provider.requests]
    provider.close()
    world.agent.stop()


def test_single_group_without_list():
    """A claim with one value counts as a list with this value."""
    w, p = World(), Provider()
    w.auth_method_create('keys', 'JWT', '"web" in list.groups', JWKSURL=f'{p.url}/keys', BoundAudiences=['nomad'])
    for group, code in ('web', 0), ('website', 1):
        p.change = {'groups': group}
        w.login('keys', f'-login-token={p.create_token()}', code=code)
    p.close()
    w.agent.stop()


def test_selectors_see_each_mapped_claim():
    """A claim that is present never counts as missing, which would satisfy a negative selector."""
    world, provider = World(), Provider()
    world.auth_method_create('keys', 'JWT', 'value.role != "12345678" and "guest" not in list.groups', JWKSURL=f'{provider.url}/keys',
                             BoundAudiences=['nomad'], ClaimMappings={'role': 'role', '/accounts/1/role': 'role'},
                             ListClaimMappings={'groups': 'groups', 'teams': 'groups', '/https:~1~1example.com/~0~01': 'groups'})
    for claims, answer in (({'role': None, 'groups': ['web', None], 'accounts': [{'role': 12345678}]}, 'Successfully'),
                           ({'role': ['12345678', 'other']}, 'claim "role"'),
                           ({'groups': [{'name': 'guest'}]}, 'claim "groups"'),
                           ({'groups': {'guest': True}}, 'claim "groups"'),
                           ({'_claim_names': {'groups': 'src1'}}, 'Successfully'),
                           ({'_claim_names': {'unmapped': 'src1'}}, 'Successfully'),
                           ({'_claim_names': {'teams': 'src1'}}, 'reference to the claim "teams"'),
                           ({'_claim_names': {'role': 'src1'}}, 'reference to the claim "role"'),
                           ({'role': 12345678.0}, 'no role or policy'),
                           ({'accounts': [{}, {'role': 12345678}]}, 'no role or policy'),
                           ({'groups': ['guest'], 'teams': ['web']}, 'no role or policy'),
                           ({'teams': ['guest']}, 'no role or policy'),
                           ({'https://example.com': {'~~1': ['guest']}}, 'no role or policy')):
        output = world.login('keys', f'-login-token={provider.create_token(**claims)}', code=int(answer != 'Successfully'))
        assert answer in ' '.join(output.split()), claims


def test_omitted_claims_fail_the_login():
    """Another rule admits the user, but the rule that restricts a group would not match."""
    world, provider = World(), Provider()
    world.auth_method_create('keys', 'JWT', 'value.user == alice', JWKSURL=f'{provider.url}/keys', BoundAudiences=['nomad'],
                             ClaimMappings={'sub': 'user', '/unit/name': 'unit'})
    world.agent.put('/v1/acl/binding-rule', {'AuthMethod': 'keys', 'BindType': 'policy', 'BindName': 'deny', 'Selector': 'guest in list.groups'})
    admitted, groups = 'Successfully', 'reference to the claim "groups"'
    for claims, answer in (({'groups': None}, admitted),
                           ({'groups': None, 'hasgroups': False}, admitted),
                           ({'groups': ['web'], 'hasgroups': True}, admitted),
                           ({'groups': None, '_claim_names': {'groups': 'src1'}}, groups),
                           ({'groups': None, 'hasgroups': True}, groups),
                           ({'groups': None, 'hasgroups': 'true'}, 'Groups assigned to the application'),
                           ({'_claim_names': {'unit': 'src1'}}, 'reference to the claim "/unit/name"')):
        output = world.login('keys', f'-login-token={provider.create_token(sub="alice", **claims)}', code=int(answer != admitted))
        assert answer in ' '.join(output.split()), claims


def test_uncertain_claims_fail_only_their_rules():
    """A list in ClaimMappings fails a login only if a matching rule names its variable, or if no rule matches."""
    world, provider = World(), Provider()
    world.auth_method_create('keys', 'JWT', 'value.user == alice', JWKSURL=f'{provider.url}/keys', BoundAudiences=['nomad'],
                             ClaimMappings={'sub': 'user', 'roles': 'roles'})
    rule = world.agent.put('/v1/acl/binding-rule', {'AuthMethod': 'keys', 'BindType': 'policy', 'BindName': 'see'})
    admitted, refused = 'Successfully', '"roles" is a list'
    for user, selector, name, answer in (('alice', 'guest in list.groups', 'see${value.roles}', admitted),
                                         ('alice', 'admin in value.roles', 'see', admitted),
                                         ('alice', 'value.user != "value.roles" and list.roles is empty', 'see', admitted),
                                         ('bob', 'admin in value.roles', 'see', refused),
                                         ('alice', 'value.user != bob and not admin in value["roles"]', 'see', refused),
                                         ('alice', '"/value/roles" != guest', 'see', refused),
                                         ('alice', 'all value as name, item { item != guest }', 'see', refused),
                                         ('alice', '', 'see${value.roles}', refused),
                                         ('alice', '', 'see${ value.roles }', refused),
                                         ('alice', 'guest in value.roles', 'see', refused)):
        world.agent.put(f'/v1/acl/binding-rule/{rule["ID"]}', {**rule, 'Selector': selector, 'BindName': name})
        output = world.login('keys', f'-login-token={provider.create_token(sub=user, roles=["guest"])}', code=int(answer != admitted))
        assert answer in ' '.join(output.split()), selector


def test_variables_of_bind_names():
    """An unknown variable fails the login, because the rest of the name can be another policy. A missing claim is empty."""
    world, provider = World(), Provider()
    world.auth_method_create('keys', 'JWT', JWKSURL=f'{provider.url}/keys', BoundAudiences=['nomad'], ClaimMappings={'team': 'unit'})
    rule = world.agent.get(f'/v1/acl/binding-rule/{world.agent.get("/v1/acl/binding-rules")[0]["ID"]}')
    for name, claims, code in (('s${value.unit}', {'team': 'ee'}, 0), ('see${value.unit}', {}, 0),
                               ('s${ value.unit }', {'team': 'ee'}, 0), ('see${ value.team }', {}, 1),
                               ('see${value.team}', {'team': '-web'}, 1), ('see${unit}', {'team': '-web'}, 1)):
        world.agent.put(f'/v1/acl/binding-rule/{rule["ID"]}', {**rule, 'BindName': name})
        output = world.login('keys', f'-login-token={provider.create_token(**claims)}', code=code)
        assert not code or 'unknown variable' in ' '.join(output.split())


def test_discovery_binds_the_issuer():
    """A provider can sign for all its tenants with the same keys, so only the claim iss distinguishes them."""
    world, provider = World(), Provider()
    settings = {'OIDCDiscoveryURL': provider.url, 'BoundAudiences': ['nomad']}
    world.auth_method_create('tenant', 'JWT', **settings)
    world.auth_method_create('listed', 'JWT', BoundIssuer=['other'], **settings)
    world.auth_method_create('keys', 'JWT', JWKSURL=f'{provider.url}/keys', **settings)
    for method, issuer, code in ('tenant', provider.url, 0), ('tenant', 'other', 1), ('tenant', None, 1), ('listed', 'other', 0), ('keys', 'other', 0), \
            ('listed', ['other', 'third'], 1):
        output = world.login(method, f'-login-token={provider.create_token(iss=issuer)}', code=code)
        assert not code or 'invalid issuer' in ' '.join(output.split())
    with pytest.raises(Failure, match='unsupported auth-method type: JWT'):
        world.agent.put('/v1/acl/oidc/auth-url', {'AuthMethodName': 'tenant', 'ClientNonce': 'n', 'RedirectURI': 'https://evil.example/'})


def test_fetched_keys():
    """JSON Web Tokens are checked with the current keys of their issuer."""
    w, p = World(), Provider()
    w.auth_method_create('keys', 'JWT', JWKSURL=f'{p.url}/keys', BoundAudiences=['nomad'])
    w.auth_method_create('issuer', 'JWT', OIDCDiscoveryURL=p.url, BoundAudiences=['nomad'])
    for kid in 'first', 'second':
        p.key = Key(kid)
        for name in 'keys', 'issuer':
            w.login(name, f'-login-token={p.create_token()}')
    old = p.create_token()
    p.key = Key('third')
    if 'failed to verify id token signature' not in w.login('keys', f'-login-token={old}', code=1):
        raise Failure('a token of a removed key is accepted')
    p.close()
    w.agent.stop()


def test_times_of_tokens():
    """The times of a JSON Web Token are checked with the leeways of the method, and a token without an end expires."""
    w, p, hour = World(), Provider(), 3600
    keys = {'JWKSURL': f'{p.url}/keys', 'BoundAudiences': ['nomad']}
    w.auth_method_create('usual', 'JWT', **keys)
    w.auth_method_create('exact', 'JWT', ClockSkewLeeway='-1s', **keys)
    w.auth_method_create('skewed', 'JWT', ClockSkewLeeway='2h', **keys)
    w.auth_method_create('long', 'JWT', ExpirationLeeway='2h', NotBeforeLeeway='2h', **keys)
    for method, offsets, refusal in (('usual', {'iat': -hour, 'exp': -100}, 'token is expired'),
                                     ('exact', {'iat': -hour, 'exp': -5}, 'token is expired'),
                                     ('skewed', {'iat': -2 * hour, 'exp': -hour}, None),
                                     ('usual', {'nbf': hour, 'exp': 2 * hour}, 'token not yet valid'),
                                     ('skewed', {'nbf': hour, 'exp': 2 * hour}, None),
                                     ('usual', {'nbf': 0, 'iat': hour, 'exp': 2 * hour}, 'token issued in the future'),
                                     ('usual', {'iat': 0}, None),
                                     ('usual', {'iat': -hour}, 'token is expired'),
                                     ('long', {'iat': -hour}, None),
                                     ('usual', {'exp': hour}, 'token not yet valid'),
                                     ('long', {'exp': hour}, None)):
        times = {claim: int(time.time()) + offset for claim, offset in offsets.items()}
        token = p.key.sign_token({'iss': p.url, 'aud': p.client, **p.claims, **times})
        out = w.login(method, f'-login-token={token}', code=1 if refusal else 0)
        if refusal and refusal not in ' '.join(out.split()):
            raise Failure(f'method {method}, times {offsets}: the refusal lacks "{refusal}": {out}')
    for claim in 'exp', 'nbf', 'iat':
        assert 'must be numbers' in ' '.join(w.login('long', f'-login-token={p.create_token(**{claim: "1"})}', code=1).split())
    w.login('long', f'-login-token={p.create_token(nbf=None, exp=time.time() + hour)}')
    p.close()
    w.agent.stop()


def test_issuer_and_times_of_id_tokens():
    """A method of the type OIDC applies BoundIssuer and ClockSkewLeeway to ID tokens."""
    w, p, hour = World(), Provider(), 3600
    w.provider_create('bound', p, BoundIssuer=['https://other.example', p.url])
    w.provider_create('foreign', p, BoundIssuer=['https://other.example'])
    w.provider_create('exact', p, ClockSkewLeeway='-1s')
    w.provider_create('skewed', p, ClockSkewLeeway='2h')
    for method, offsets, refusal in (('bound', {}, None),
                                     ('foreign', {}, 'is not in BoundIssuer'),
                                     ('bound', {'iat': 50, 'nbf': 250}, None),
                                     ('bound', {'exp': -5}, 'token is expired'),
                                     ('exact', {'iat': 50}, 'invalid issued at'),
                                     ('exact', {'nbf': 250}, 'invalid not before'),
                                     ('skewed', {'iat': hour, 'nbf': hour}, None),
                                     ('skewed', {'exp': -hour}, None),
                                     ('skewed', {'exp': -3 * hour}, 'token is expired')):
        p.change = {claim: int(time.time()) + offset for claim, offset in offsets.items()}
        out = w.login(method, code=1 if refusal else 0)
        if refusal and refusal not in ' '.join(out.split()):
            raise Failure(f'method {method}, times {offsets}: the refusal lacks "{refusal}": {out}')
    p.close()
    w.agent.stop()


# ---- a provider by other authors ----------------------------------------------------------------------
DEX, ITS_API = 'v0.0.0-20261021142137-75eb19238e10', 'v2.4.1-0.20261021142137-75eb19238e10'


def dex_build(out):
    """Builds the program Dex from its Go module, which takes some minutes."""
    (out.parent / 'src').mkdir(parents=True, exist_ok=True)
    env = {**os.environ, 'GOTOOLCHAIN': 'local', 'CGO_ENABLED': '0'}
    # The module requires a newer Go than it needs. Therefore this command fails, but still prints the path of the archive.
    found = subprocess.run(['go', 'mod', 'download', '-json', f'github.com/dexidp/dex@{DEX}'], env=env, cwd=out.parent, capture_output=True)
    zipfile.ZipFile(json.loads(found.stdout)['Zip']).extractall(out.parent / 'src')
    subprocess.run(['sh', '-ec', f'''
      sed -i '/^replace /d; /^toolchain /d' go.mod
      go mod edit -go="$(go env GOVERSION | sed 's/^go//; s/ .*//')" -require=github.com/dexidp/dex/api/v2@{ITS_API}
      go build -mod=mod -o {out} ./cmd/dex'''], cwd=out.parent / f'src/github.com/dexidp/dex@{DEX}', env=env, check=True)


@pytest.mark.full
@pytest.mark.timeout(3600)
def test_real_peers():
    """A user logs in at Dex."""
    with installation_folder('dex') as folder:
        if not (folder / 'dex').exists():
            dex_build(folder / 'dex')
    w, port = World(), free_ports(1)[0]
    config = w.agent.dir / 'dex.yaml'
    config.write_text(f'''
issuer: http://127.0.0.1:{port}/dex
storage: {{type: memory}}
web: {{http: 127.0.0.1:{port}}}
oauth2: {{skipApprovalScreen: true}}
connectors: [{{type: mockCallback, id: mock, name: Mock}}]
staticClients: [{{id: nomad, name: Nomad, secret: its secret, redirectURIs: ["http://{w.back}/oidc/callback"]}}]
''')
    log = open(w.agent.dir / 'dex.log', 'wb')
    subprocess.Popen([folder / 'dex', 'serve', config], stdout=log, stderr=log)
    url = f'http://127.0.0.1:{port}/dex'
    w.agent.until(lambda: urllib.request.urlopen(f'{url}/.well-known/openid-configuration').status == 200, 'Dex')
    w.auth_method_create('dex', 'OIDC', '"authors" in list.groups and value.mail == "kilgore@kilgore.trout"', OIDCDiscoveryURL=url, OIDCClientID='nomad',
             OIDCClientSecret='its secret', OIDCScopes=['groups', 'email'], OIDCEnablePKCE=True, ClaimMappings={'email': 'mail'},
             AllowedRedirectURIs=[f'http://{w.back}/oidc/callback'])
    w.login('dex')
    w.agent.stop()


@pytest.mark.parametrize('has_key', [False, True])
def test_update_to_the_default_method_keeps_its_secrets(has_key):
    world, provider = World(), Provider()
    assertion = {'KeySource': 'private_key', 'PrivateKey': {'PemKey': provider.key.file.read_text(), 'KeyID': 'ours'}}
    world.provider_create('usual', provider, OIDCClientAssertion=assertion if has_key else None)
    world.agent.cli('acl', 'auth-method', 'update', '-default', 'usual')
    assert 'OIDC-usual' in world.agent.cli('login', f'-oidc-callback-addr={world.back}', **world.env)
