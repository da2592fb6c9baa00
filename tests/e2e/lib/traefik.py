# SPDX-License-Identifier: Apache-2.0
"""Provides the real Traefik, which Debian does not package, and a client that sends requests all the time."""
import collections
import http.client
import re
import shutil
import socket
import subprocess
import threading
import time

from lib import Failure, check_equal, conda_install

VERSION = '3.7'


def create_image(engine, authority=None):
    """Creates the image that the examples name. Its Traefik trusts the root certificate in the file `authority`."""
    path, root, name = conda_install(f'traefik={VERSION}') / 'traefik', engine.dir / 'traefik', f'traefik:v{VERSION}'
    with open(path, 'rb') as f:
        loader = re.search(rb'/lib\w*/ld-linux[\w.-]+', f.read(8192))  # the program needs no library
    files = {loader[0].decode(): loader[0].decode()} if loader else {}
    if authority:
        files['/etc/ssl/certs/ca-certificates.crt'] = authority
    # The Engine takes many seconds to import this large program. With overlay2, the layer is a folder, to which it is copied instead.
    is_overlay = engine.run_client('info', '-f', '{{.Driver}}') == 'overlay2'
    files['/traefik'] = '/dev/null' if is_overlay else path
    for target, source in files.items():
        (root / target[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(source, root / target[1:])
    subprocess.run(['tar', '-C', root, '--mode=a+rx', '-cf', f'{root}.tar', '.'], check=True)
    engine.run_client('import', '--change', 'ENTRYPOINT ["/traefik"]', f'{root}.tar', name)
    if is_overlay:
        shutil.copyfile(path, engine.run_client('image', 'inspect', '-f', '{{.GraphDriver.Data.UpperDir}}', name) + '/traefik')


def request(port, host, path='/', tls=None):
    """Sends a request for this host to 127.0.0.1, with TLS if `tls` is a context. Returns the status, and the text or the new location."""
    connection = http.client.HTTPConnection('127.0.0.1', port, timeout=60)
    try:
        if tls:
            connection.sock = tls.wrap_socket(socket.create_connection(('127.0.0.1', port), 60), server_hostname=host)
        connection.request('GET', path, headers={'Host': host})
        response = connection.getresponse()
        return response.status, response.getheader('Location') or response.read().decode().strip()
    except http.client.HTTPException as e:
        raise OSError(repr(e)) from None
    finally:
        connection.close()


def check_ambiguous_paths(port, host, path, **options):
    """Checks that the proxy refuses the requests that services read in different ways, and no similar ones. `path` is a route of the host."""
    refused = ('@%2Fx', '@%2fx', '@%5Cx', '@\\x', '@;x', '/%2F@', '/;x@', '/.;@', '/x/..;@', '/x%2F%2e%2E%2F@', '@/..%2Fx', '/%%361')
    for pattern in (*refused, '@/a%2Fb', '@/%2F', '@/a;b', '@x%2F', '/a%2Fb', '/;jsessionid=1', '@?a=%2F..%2F'):
        target = pattern.replace('@', path)
        # BusyBox can answer with 400 too. Only its page has this tag.
        status, text = request(port, host, target, **options)
        check_equal((target, status == 400 and '<H1>' not in text), (target, pattern in refused))


class Visitor:
    """Sends one request after another during a `with` block, and repeats none. The block fails if a request has failed."""

    def __init__(self, *args, **options):
        self.answers, self.failures, self.stop = collections.Counter(), [], threading.Event()
        self.thread = threading.Thread(target=self.send_requests, args=args, kwargs=options, daemon=True)

    def send_requests(self, *args, **options):
        while not self.stop.wait(0.005):  # leaves processor time to the other tests
            try:
                status, text = request(*args, **options)
            except OSError as e:
                status, text = 0, repr(e)
            if status == 200:
                self.answers[text] += 1
            else:
                self.failures.append((time.strftime('%T'), *args, status, text))

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, error, *_):
        self.stop.set()
        self.thread.join()
        if not error and (self.failures or not self.answers):
            raise Failure(f'{len(self.failures)} requests failed, and {sum(self.answers.values())} succeeded: {self.failures[:5]}')
