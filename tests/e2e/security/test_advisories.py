# SPDX-License-Identifier: Apache-2.0
"""Attacks from the advisories of Nomad that no other test tries (docs/internals/security.md)."""
import json
import socket
import ssl

from lib import Agent, check_contains, check_equal, fail_unless

VOLUME = 'name = "%s"\ntype = "host"\nplugin_id = "mkdir"\ncapability {\n  access_mode = "single-node-writer"\n  attachment_mode = "file-system"\n}\n'


def suite_is_accepted(agent, suite):
    context = ssl.create_default_context(cafile=agent.etc / 'tls/ca.pem')
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(suite)
    try:
        with context.wrap_socket(socket.create_connection((agent.ip, agent.http), 60), server_hostname='localhost'):
            return True
    except (ssl.SSLError, ConnectionError):
        return False


def test_weak_cipher_suites():
    """An agent refuses the cipher suites that combine CBC with SHA-256 or SHA-384."""
    agent = Agent().start(node=False)
    fail_unless(suite_is_accepted(agent, 'ECDHE+AESGCM'), 'the agent refuses AES-GCM with TLS 1.2')
    fail_unless(not suite_is_accepted(agent, 'SHA256:SHA384'), 'the agent accepts a weak cipher suite')


def test_policy_override_for_volumes():
    """Only a token with the capability sentinel-override overrides a soft-mandatory policy for volumes."""
    agent = Agent().start()
    agent.cli('sentinel', 'apply', '-scope', 'submit-host-volume', '-level', 'soft-mandatory', 'never', '-', stdin='main = rule { false }\n')
    tokens = {}
    for name, more in ('plain', ''), ('overriding', ', "sentinel-override"'):
        agent.put(f'/v1/acl/policy/{name}', {'Name': name, 'Rules': f'namespace "default" {{ capabilities = ["host-volume-create"{more}] }}'})
        tokens[name] = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': [name]})['SecretID']
    create = 'volume', 'create', '-detach', '-policy-override', '-'
    agent.cli(*create, stdin=VOLUME % 'plain', code=1, NOMAD_TOKEN=tokens['plain'])
    agent.cli(*create, stdin=VOLUME % 'overriding', NOMAD_TOKEN=tokens['overriding'])
    check_equal([volume['Name'] for volume in agent.get('/v1/volumes?type=host')], ['overriding'])


def test_oidc_client_secret():
    """The client secret of an authentication method is in no response and in no event."""
    agent, secret = Agent().start(node=False), 'a-canary-secret'
    created = agent.put('/v1/acl/auth-method', {'Name': 'sso', 'Type': 'OIDC', 'TokenLocality': 'local', 'MaxTokenTTL': '1h', 'Config': {
        'OIDCDiscoveryURL': 'https://sso.example', 'OIDCClientID': 'the-client', 'OIDCClientSecret': secret,
        'AllowedRedirectURIs': ['http://localhost:4649/oidc/callback']}})
    with agent.open('/v1/event/stream?topic=ACLAuthMethod&index=1') as stream:
        event = next(line for line in stream if b'Events' in line).decode()
    for text in json.dumps(created), json.dumps(agent.get('/v1/acl/auth-method/sso')), event:
        check_contains(text, 'the-client')
        fail_unless(secret not in text, f'the secret is in {text}')
    # The stored hash would let any user test guesses of the secret.
    public, = json.loads(agent.cli('operator', 'api', '/v1/acl/auth-methods', NOMAD_TOKEN=''))
    assert public['Hash'] != created['Hash'] == agent.get('/v1/acl/auth-methods')[0]['Hash']
