# SPDX-License-Identifier: Apache-2.0
"""Object stores for tests: MinIO with the interface of S3, and Azurite, the emulator of Azure. Both check the signatures of requests."""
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

from lib import Failure, conda_install, free_ports, npm_install, wait_until


class Daemons:
    """Server processes of a test, with their own folder."""

    def __init__(self):
        self.dir, self.procs = pathlib.Path(tempfile.mkdtemp(prefix='store-')), []

    def start_daemon(self, argv, **env):
        with open(self.dir / 'log', 'ab') as log:
            self.procs.append(subprocess.Popen([str(a) for a in argv], stdin=subprocess.DEVNULL, stdout=log,
                                               stderr=log, cwd=self.dir, env=os.environ | env, start_new_session=True))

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


class Minio(Daemons):
    """A MinIO server in the region eu-central-1."""

    ID, KEY = 'tester', 'key-of-the-tester'

    def start(self):
        port, = free_ports(1)
        self.start_daemon([conda_install('minio-server') / 'minio', 'server', f'--address=127.0.0.1:{port}', self.dir / 'objects'],
                          HOME=str(self.dir), MINIO_ROOT_USER=self.ID, MINIO_ROOT_PASSWORD=self.KEY, MINIO_REGION='eu-central-1',
                          MINIO_BROWSER='off', MINIO_UPDATE='off')
        self.url = f'http://127.0.0.1:{port}'
        wait_until(lambda: self.send_request('GET', '/') or True, 'an answer of MinIO',
                   stop=lambda: self.procs[0].poll() is not None and (self.dir / 'log').read_text())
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


class Azurite(Daemons):
    ACCOUNT = 'devstoreaccount1'
    KEY = 'Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw=='

    def start(self):
        program = npm_install('azurite@3.38.0') / 'node_modules/.bin/azurite-blob'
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
