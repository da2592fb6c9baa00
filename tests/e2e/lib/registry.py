# SPDX-License-Identifier: Apache-2.0
"""Serves container images whose manifest and configuration a test chooses. Needs busybox-static."""
import base64
import gzip
import hashlib
import http.server
import io
import json
import shutil
import subprocess
import tarfile
import threading

MEDIA = 'application/vnd.oci.image.'
LOGIN = 'username = "team"\n password = "secret"\n'  # for the block auth of a task


def digest(data):
    return 'sha256:' + hashlib.sha256(data).hexdigest()


def layer_build(links):
    """Returns a tar with busybox as /bin/sh, and with further symbolic links. The target None creates an empty file,
    bytes a file with this content, and (type, major, minor) a device file."""
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode='w', dereference=True) as tar:
        tar.add(shutil.which('busybox'), 'bin/busybox')
        for name, target in {'bin/sh': 'busybox', **links}.items():
            link = tarfile.TarInfo(name)
            if isinstance(target, tuple):
                link.type, link.devmajor, link.devminor = target
            elif isinstance(target, bytes):
                link.size = len(target)
            elif target is not None:
                link.type, link.linkname = tarfile.SYMTYPE, target
            tar.addfile(link, io.BytesIO(target) if link.size else None)
    return data.getvalue()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if '/manifests/' in self.path:
            self.server.is_asked.set()
            self.server.is_open.wait()
        body = self.server.files.get(self.path)
        is_known = self.headers['Authorization'] == 'Basic ' + base64.b64encode(b'team:secret').decode()
        status = 200 if body else 404
        if self.server.is_private and not is_known:
            status, body = 401, b'{"errors": [{"code": "UNAUTHORIZED", "message": "wrong password"}]}'
        self.send_response(status)
        self.send_header('WWW-Authenticate', 'Basic realm="images"')
        self.send_header('Content-Type', MEDIA + 'manifest.v1+json' if status == 200 else 'application/json')
        self.send_header('Content-Length', str(len(body or b'')))
        self.end_headers()
        if self.command == 'GET':
            self.wfile.write(body or b'')

    do_HEAD = do_GET

    def handle(self):
        if self.rfile.peek(1)[:1].isalpha():  # engines try TLS first
            super().handle()

    def log_message(self, *_):
        pass


class Registry(http.server.ThreadingHTTPServer):
    """A registry without TLS. A private one needs LOGIN."""

    def __init__(self, is_private=False, port=0):
        super().__init__(('127.0.0.1', port), Handler)
        self.files, self.is_private, self.address = {'/v2/': b'{}'}, is_private, f'127.0.0.1:{self.server_port}'
        self.is_asked, self.is_open = threading.Event(), threading.Event()  # for the requests of manifests
        self.is_open.set()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def add_blob(self, name, kind, data):
        self.files[f'/v2/{name}/blobs/{digest(data)}'] = data
        return {'mediaType': MEDIA + kind, 'size': len(data), 'digest': digest(data)}

    def add_image(self, name, config=None, annotations=None, links=None):
        """Adds an image, and returns its complete name."""
        layer = layer_build(links or {})
        architecture = subprocess.check_output(['dpkg', '--print-architecture'], text=True).strip()
        description = {'architecture': architecture, 'os': 'linux', 'author': name, 'config': config or {},
                       'rootfs': {'type': 'layers', 'diff_ids': [digest(layer)]}}
        manifest = json.dumps({'schemaVersion': 2, 'mediaType': MEDIA + 'manifest.v1+json', 'annotations': annotations or {},
                               'config': self.add_blob(name, 'config.v1+json', json.dumps(description).encode()),
                               'layers': [self.add_blob(name, 'layer.v1.tar+gzip', gzip.compress(layer, 1, mtime=0))]}).encode()
        for reference in '1', digest(manifest):
            self.files[f'/v2/{name}/manifests/{reference}'] = manifest
        return f'{self.address}/{name}:1'

    def stop(self):
        self.shutdown()
        self.server_close()
