# SPDX-License-Identifier: Apache-2.0
"""A provider of OpenID Connect for tests. It logs in each browser at once, as the user that `Provider.claims` describes.
tests/e2e/security/test_sign_in.py also uses Dex."""
import base64
import hashlib
import http.server
import json
import pathlib
import secrets
import subprocess
import tempfile
import threading
import time
import urllib.parse

from lib import free_ports


def base64_encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b'=').decode()


class Key:
    """An RSA key that signs tokens."""

    def __init__(self, kid):
        self.kid, self.dir = kid, tempfile.TemporaryDirectory(prefix='nomad-oidc-')
        self.file = pathlib.Path(self.dir.name) / 'key.pem'
        subprocess.run(['openssl', 'genrsa', '-out', self.file, '2048'], check=True, capture_output=True)

    @staticmethod
    def run_openssl(*args, data=b''):
        return subprocess.run(['openssl', *args], input=data, check=True, capture_output=True).stdout

    def public_pem(self):
        return self.run_openssl('rsa', '-in', self.file, '-pubout').decode()

    def public_jwk(self):
        n = bytes.fromhex(self.run_openssl('rsa', '-in', self.file, '-noout', '-modulus').decode().strip().split('=')[1])
        return {'kty': 'RSA', 'kid': self.kid, 'alg': 'RS256', 'use': 'sig', 'n': base64_encode(n), 'e': 'AQAB'}

    def sign_token(self, claims):
        text = '.'.join(base64_encode(json.dumps(x).encode()) for x in ({'alg': 'RS256', 'kid': self.kid, 'typ': 'JWT'}, claims))
        return f'{text}.{base64_encode(self.run_openssl("dgst", "-sha256", "-sign", self.file, data=text.encode()))}'


class Provider:
    """`url` is the issuer. `requests` has path, parameters and headers of each request."""

    def __init__(self, client='nomad', secret='its secret'):
        self.client, self.secret, self.key, self.requests, self.codes = client, secret, Key('first'), [], {}
        self.claims, self.info = {'sub': 'alice', 'groups': ['ops', 'web']}, {'sub': 'alice', 'email': 'alice@example.com'}
        self.change = {}  # replaces claims of the next tokens
        self.port, = free_ports(1)
        self.url = f'http://127.0.0.1:{self.port}'
        self.response = {'iss': self.url}  # further parameters of the redirection (RFC 9207)
        provider = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):  # noqa: N802
                provider.send_answer(self, b'')

            def do_POST(self):  # noqa: N802
                provider.send_answer(self, self.rfile.read(int(self.headers.get('Content-Length', 0))))

            def log_message(self, *args):
                pass

        self.server = http.server.ThreadingHTTPServer(('127.0.0.1', self.port), Handler)
        self.server.daemon_threads = True
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def create_token(self, **more):
        now = int(time.time())
        return self.key.sign_token({'iss': self.url, 'aud': self.client, 'iat': now, 'exp': now + 300, **self.claims, **more, **self.change})

    def client_is_known(self, form, headers):
        """Returns whether the client authenticated itself in one of the ways of OpenID Connect Core, section 9."""
        basic = base64.b64decode(headers.get('Authorization', 'Basic ')[6:]).decode()
        return basic == f'{urllib.parse.quote_plus(self.client)}:{urllib.parse.quote_plus(self.secret)}' or \
            (form.get('client_id'), form.get('client_secret')) == (self.client, self.secret) or 'client_assertion' in form

    def exchange_code(self, form, headers):
        """Returns status and body of the answer to a request that exchanges a code for tokens."""
        code = self.codes.pop(form.get('code'), None)
        if not self.client_is_known(form, headers):
            return 401, {'error': 'invalid_client', 'error_description': 'the client is unknown'}
        if not code or code.get('redirect_uri') != form.get('redirect_uri'):
            return 400, {'error': 'invalid_grant', 'error_description': 'the code is unknown'}
        challenge = code.get('code_challenge')
        if challenge and challenge != base64_encode(hashlib.sha256(form.get('code_verifier', '').encode()).digest()):
            return 400, {'error': 'invalid_grant', 'error_description': 'the verifier is wrong'}
        return 200, {'access_token': 'access', 'token_type': 'Bearer', 'expires_in': 300, 'id_token': self.create_token(nonce=code.get('nonce'))}

    def send_answer(self, h, body):
        url = urllib.parse.urlsplit(h.path)
        form = dict(urllib.parse.parse_qsl(body.decode() or url.query))
        self.requests.append((url.path, form, dict(h.headers)))
        status, value = 404, {}
        if url.path == '/.well-known/openid-configuration':
            status, value = 200, {'issuer': self.url, 'authorization_endpoint': f'{self.url}/auth', 'token_endpoint': f'{self.url}/token',
                                  'jwks_uri': f'{self.url}/keys', 'userinfo_endpoint': f'{self.url}/info',
                                  'id_token_signing_alg_values_supported': ['RS256'], 'response_types_supported': ['code'],
                                  'subject_types_supported': ['public'], 'authorization_response_iss_parameter_supported': True}
        elif url.path == '/keys':
            status, value = 200, {'keys': [self.key.public_jwk()]}
        elif url.path == '/token':
            status, value = self.exchange_code(form, h.headers)
        elif url.path == '/info':
            status, value = 200, self.info
        elif url.path == '/auth':
            code = secrets.token_hex(8)
            self.codes[code] = form
            h.send_response(302)
            h.send_header('Location', f'{form["redirect_uri"]}?{urllib.parse.urlencode({"code": code, "state": form["state"], **self.response})}')
            h.end_headers()
            return
        data = json.dumps(value).encode()
        h.send_response(status)
        h.send_header('Content-Type', 'application/json')
        h.send_header('Content-Length', str(len(data)))
        h.end_headers()
        h.wfile.write(data)

    def close(self):
        self.server.shutdown()
        self.server.server_close()
        self.key.dir.cleanup()
