# SPDX-License-Identifier: Apache-2.0
"""Object stores for tests: Swift with its S3 interface, and Azurite, the emulator of Azure.

Both check the signatures of requests.  Swift is installed as Debian packages, Azurite below build/peers."""
import atexit
import base64
import email.utils
import hashlib
import hmac
import os
import pathlib
import shutil
import subprocess
import tempfile
import time
import urllib.error
import urllib.request

from lib import ROOT, Failure, free_ports

SWIFT = ['swift-proxy', 'swift-account', 'swift-container', 'swift-object']


class Daemons:
    """Server processes of a test, with their own folder."""

    def __init__(self):
        self.dir, self.procs = pathlib.Path(tempfile.mkdtemp(prefix='store-')), []
        atexit.register(self.stop)

    def start_daemon(self, argv):
        with open(self.dir / 'log', 'ab') as log:
            self.procs.append(subprocess.Popen([str(a) for a in argv], stdin=subprocess.DEVNULL, stdout=log,
                                               stderr=log, cwd=self.dir, start_new_session=True))

    def wait_for_url(self, url):
        """Waits until a server answers, also with an error."""
        end = time.monotonic() + 60
        while time.monotonic() < end:
            try:
                urllib.request.urlopen(url, timeout=2)
                return
            except urllib.error.HTTPError:
                return
            except OSError:
                time.sleep(0.1)
        raise Failure(f'{url} does not answer:\n' + (self.dir / 'log').read_text()[-2000:])

    def stop(self):
        for p in self.procs:
            p.kill()
            p.wait()
        self.procs = []
        shutil.rmtree(self.dir, ignore_errors=True)


class Swift(Daemons):
    """A Swift server with the account "test:tester" and the key "testing"."""

    ID, KEY = 'test:tester', 'testing'

    def start(self):
        if not shutil.which('swift-proxy-server'):
            subprocess.run(['apt-get', 'install', '-y', '-qq', '--no-install-recommends', *SWIFT], check=True,
                           stdout=subprocess.DEVNULL, env=dict(os.environ, DEBIAN_FRONTEND='noninteractive'))
        proxy, *others = free_ports(4)
        (self.dir / 'srv' / 'd').mkdir(parents=True)
        (self.dir / 'swift.conf').write_text('[swift-hash]\nswift_hash_path_prefix = a\nswift_hash_path_suffix = b\n')
        for kind, port in zip(('account', 'container', 'object'), others):
            build = self.dir / f'{kind}.builder'
            for args in (['create', '4', '1', '0'], ['add', f'r1z1-127.0.0.1:{port}/d', '1'], ['rebalance']):
                subprocess.run(['swift-ring-builder', build, *args], check=False, stdout=subprocess.DEVNULL)
            self.start_service(kind, port, f'''[pipeline:main]
pipeline = {kind}-server
[app:{kind}-server]
use = egg:swift#{kind}
''')
        self.start_service('proxy', proxy, f'''[pipeline:main]
pipeline = catch_errors cache listing_formats s3api tempauth slo proxy-server
[app:proxy-server]
use = egg:swift#proxy
allow_account_management = true
account_autocreate = true
[filter:catch_errors]
use = egg:swift#catch_errors
[filter:cache]
use = egg:swift#memcache
[filter:listing_formats]
use = egg:swift#listing_formats
[filter:slo]
use = egg:swift#slo
[filter:s3api]
use = egg:swift#s3api
location = eu-central-1
[filter:tempauth]
use = egg:swift#tempauth
user_test_tester = {self.KEY} .admin
''')
        self.url = f'http://127.0.0.1:{proxy}'
        for port in proxy, *others:
            self.wait_for_url(f'http://127.0.0.1:{port}')
        return self

    def create_bucket(self, bucket):
        self.send_request('PUT', f'/{bucket}')

    def send_request(self, method, path, body=b''):
        when, sum_ = time.strftime('%Y%m%dT%H%M%SZ', time.gmtime()), hashlib.sha256(body).hexdigest()
        host, scope = self.url.split('//')[1], f'{when[:8]}/eu-central-1/s3/aws4_request'
        names = 'host;x-amz-content-sha256;x-amz-date'
        asked = (f'{method}\n{path}\n\nhost:{host}\nx-amz-content-sha256:{sum_}\nx-amz-date:{when}\n\n{names}\n'
                 f'{sum_}')
        text = f'AWS4-HMAC-SHA256\n{when}\n{scope}\n{hashlib.sha256(asked.encode()).hexdigest()}'
        key = b'AWS4' + self.KEY.encode()
        for part in scope.split('/'):
            key = hmac.digest(key, part.encode(), 'sha256')
        urllib.request.urlopen(urllib.request.Request(self.url + path, method=method, data=body, headers={
            'x-amz-content-sha256': sum_, 'x-amz-date': when,
            'Authorization': f'AWS4-HMAC-SHA256 Credential={self.ID}/{scope}, SignedHeaders={names}, '
                             f'Signature={hmac.digest(key, text.encode(), "sha256").hex()}'}), timeout=10).close()

    def start_service(self, kind, port, text):
        conf = self.dir / f'{kind}.conf'
        conf.write_text(f'''[DEFAULT]
bind_ip = 127.0.0.1
bind_port = {port}
workers = 0
swift_dir = {self.dir}
devices = {self.dir}/srv
mount_check = false
user = {os.environ.get("USER", "root")}
log_address = /dev/null
''' + text)
        self.start_daemon([f'swift-{kind}-server', conf, '-v'])


class Azurite(Daemons):
    ACCOUNT = 'devstoreaccount1'
    KEY = 'Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw=='

    def start(self):
        home = ROOT / 'build' / 'peers' / 'azurite'
        program = home / 'node_modules' / '.bin' / 'azurite-blob'
        if not program.exists():
            home.mkdir(parents=True, exist_ok=True)
            subprocess.run(['npm', 'install', '--silent', 'azurite@3.35.0'], cwd=home, check=True)
        port, = free_ports(1)
        self.start_daemon([program, '--blobHost', '127.0.0.1', '--blobPort', port, '--location', self.dir, '--silent'])
        self.url = f'http://127.0.0.1:{port}/{self.ACCOUNT}'
        self.wait_for_url(self.url)
        return self

    def _send_signed(self, path, query='', body=None):
        """Sends a request that is signed with the key of the account. If there is a body, it creates a blob."""
        headers = {'x-ms-date': email.utils.formatdate(usegmt=True), 'x-ms-version': '2021-12-02'}
        type_ = ''
        if body is not None:
            headers, type_ = {'x-ms-blob-type': 'BlockBlob', **headers}, 'text/plain'
        signed = ''.join(f'{k}:{v}\n' for k, v in headers.items())
        text = (f'PUT\n\n\n{len(body) if body else ""}\n\n{type_}\n\n\n\n\n\n\n{signed}'
                f'/{self.ACCOUNT}/{self.ACCOUNT}/{path}{query.replace("?", chr(10)).replace("=", ":")}')
        sum_ = base64.b64encode(hmac.digest(base64.b64decode(self.KEY), text.encode(), 'sha256')).decode()
        headers['Authorization'] = f'SharedKey {self.ACCOUNT}:{sum_}'
        urllib.request.urlopen(urllib.request.Request(
            f'{self.url}/{path}{query}', data=body, method='PUT',
            headers=headers | ({'Content-Type': type_} if type_ else {})), timeout=10).close()

    def create_bucket(self, container):
        self._send_signed(container, '?restype=container')

    def create_blob(self, path, body):
        """Creates a blob. The path is "container/name"."""
        self._send_signed(path, body=body)
