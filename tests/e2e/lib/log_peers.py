# SPDX-License-Identifier: Apache-2.0
"""Collectors of logs for tests: imitations of Loki, Elasticsearch and Fluentd, which check each request, and the real
rsyslog."""
import collections
import http.server
import json
import os
import pathlib
import re
import shutil
import socket
import socketserver
import subprocess
import tempfile
import threading
import time

from lib import Failure, Unavailable, free_ports, installation_folder, npm_install, wait_until

Line = collections.namedtuple('Line', 'text stream at labels id')


class Http:
    """Answers POST /loki/api/v1/push and POST /_bulk. `faults` has the statuses with which it refuses the next requests.
    `busy` maps a line to the statuses that its next items in responses to /_bulk have."""

    def __init__(self):
        self.lines, self.faults, self.wrong, self.ids, self.refuse = [], [], [], set(), None
        self.busy = {}
        peer = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = self.rfile.read(int(self.headers['Content-Length']))
                try:
                    status, answer = peer.store_lines(self.path, self.headers, body)
                except (ValueError, KeyError, AssertionError) as e:
                    peer.wrong.append(f'{self.path}: {e!r}')
                    status, answer = 400, str(e)
                text = b'' if answer is None else json.dumps(answer).encode()
                self.send_response(status)
                self.send_header('Content-Length', str(len(text)))
                self.end_headers()
                self.wfile.write(text)

            def log_message(self, *args):
                pass

        self.server = http.server.ThreadingHTTPServer(('127.0.0.1', free_ports(1)[0]), Handler)
        self.url = f'http://127.0.0.1:{self.server.server_port}'
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def store_lines(self, path, headers, body):
        # A request with one line is never too large (413): the agent would skip this line.
        if self.faults and (self.faults[0] != 413 or body.count(b'line') > 1):
            return self.faults.pop(0), 'later'
        if path == '/_bulk':
            return 200, self.store_documents(headers, body.decode())
        assert path == '/loki/api/v1/push', path
        assert headers['Content-Type'] == 'application/json'
        for s in json.loads(body)['streams']:
            assert all(re.fullmatch('[a-zA-Z_][a-zA-Z0-9_]*', k) and v for k, v in s['stream'].items()), s['stream']
            times = [int(v[0]) for v in s['values']]
            assert times == sorted(set(times)), 'lines with the same time'
            assert abs(times[-1] / 1e9 - time.time()) < 600
            self.lines += [Line(v[1], s['stream']['stream'], int(v[0]), s['stream'], None) for v in s['values']]
        return 204, None

    def store_documents(self, headers, body):
        assert headers['Content-Type'] == 'application/x-ndjson' and body.endswith('\n')
        rows, items = body.split('\n')[:-1], []
        for action, doc in zip(map(json.loads, rows[::2]), map(json.loads, rows[1::2])):
            id_ = action['create']['_id']
            assert action['create']['_index'] and re.fullmatch(r'\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}Z', doc['@timestamp'])
            status = 409 if id_ in self.ids else 400 if self.refuse and self.refuse in doc['message'] else 201
            if self.busy.get(doc['message']):
                status = self.busy[doc['message']].pop(0)
            if status == 201:
                self.ids.add(id_)
                self.lines.append(Line(doc['message'], doc['stream'], 0, doc['nomad'], id_))
            items.append({'create': {'status': status} | ({'error': {'reason': 'no such field'}} if status == 400 else {})})
        return {'errors': any(i['create']['status'] > 299 for i in items), 'items': items}

    def close(self):
        self.server.shutdown()
        self.server.server_close()
        if self.wrong:
            raise Failure('\n'.join(self.wrong[:5]))


class Fluentd:
    """Supports the Forward mode with acknowledgments. `deaf` is the number of next messages that it ignores."""

    def __init__(self):
        import msgpack
        self.lines, self.deaf, self.largest_batch = [], 0, 0
        peer = self

        class Handler(socketserver.BaseRequestHandler):
            def handle(self):
                unpacker = msgpack.Unpacker(raw=False, ext_hook=lambda code, data: (code, data), unicode_errors='replace')
                while data := self.request.recv(65536):
                    unpacker.feed(data)
                    for tag, rows, option in unpacker:
                        assert option['size'] == len(rows)
                        peer.largest_batch = max(peer.largest_batch, len(rows))
                        if peer.deaf:
                            peer.deaf -= 1
                            return
                        peer.lines += [Line(r['message'], r['stream'], at[1], r | {'tag': tag}, None) for at, r in rows]
                        self.request.sendall(msgpack.packb({'ack': option['chunk']}))

        socketserver.ThreadingTCPServer.allow_reuse_address = True
        self.server = socketserver.ThreadingTCPServer(('127.0.0.1', free_ports(1)[0]), Handler)
        self.server.daemon_threads = True
        self.address = f'tcp://127.0.0.1:{self.server.server_address[1]}'
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self):
        self.server.shutdown()
        self.server.server_close()


FLUENT_SERVER = '''
const { FluentServer } = require("@fluent-org/logger");
const [port, cert, key] = process.argv.slice(1), read = require("fs").readFileSync;
const tlsOptions = cert && { cert: read(cert), key: read(key) };
const s = new FluentServer({ listenOptions: { port: +port, host: "127.0.0.1" }, tlsOptions, security: {
  serverHostname: require("os").hostname(), sharedKey: "k3y", authorize: true, userDict: { ann: "secret" } } });
s.on("entry", (tag, time, r) => console.log(JSON.stringify([tag, r])));
s.listen().then(() => console.log("[]"));
'''


class FluentServer:
    """The server of the package @fluent-org/logger. It checks the shared key and the user's password. `tls` has the files of its
    certificate and its key."""

    def __init__(self, tls=()):
        home = npm_install('@fluent-org/logger@1.0.10')
        port, = free_ports(1)
        self.address, self.lines = f'{"tls" if tls else "tcp"}://127.0.0.1:{port}', []
        self.proc = subprocess.Popen(['node', '-e', FLUENT_SERVER, '--', str(port), *tls], cwd=home, text=True,
                                     stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        self.proc.stdout.readline()
        threading.Thread(target=self.read_lines, daemon=True).start()

    def read_lines(self):
        for tag, r in map(json.loads, self.proc.stdout):
            self.lines.append(Line(r['message'], r['stream'], 0, r | {'tag': tag}, None))

    def close(self):
        self.proc.kill()
        self.proc.wait()


def rsyslog_fetch_with_tls():
    """Returns the program and the folder of the modules of Debian's rsyslog with its driver for TLS. Both must have the same version."""
    with installation_folder('rsyslog-openssl') as home:
        if not (home / 'complete').exists():
            shutil.rmtree(home, ignore_errors=True)
            home.mkdir()
            if subprocess.run(['apt-get', '-qq', 'download', 'rsyslog', 'rsyslog-openssl'], cwd=home, stderr=subprocess.DEVNULL).returncode:
                raise Unavailable('apt cannot download rsyslog-openssl: run apt-get update')
            for package in list(home.glob('*.deb')):
                subprocess.run(['dpkg', '-x', package, home], check=True)
            (home / 'complete').touch()
    return [home / 'usr/sbin/rsyslogd', '-M', f'{next(home.glob("usr/lib/*/rsyslog"))}/']


class Rsyslog:
    """Debian's rsyslog with its own port and socket. `tls` has three files: the certificate and the key of the server, and the authority that
    the certificates of its clients must have."""

    def __init__(self, tls=()):
        self.command = tls and rsyslog_fetch_with_tls()
        files = tls and 'defaultNetstreamDriverCertFile="%s" defaultNetstreamDriverKeyFile="%s" defaultNetstreamDriverCAFile="%s"' % tls
        driver = tls and 'StreamDriver.Name="ossl" StreamDriver.Mode="1" StreamDriver.AuthMode="x509/certvalid"'
        self.dir, self.port, self.proc = pathlib.Path(tempfile.mkdtemp(prefix='rsyslog-')), free_ports(1)[0], None
        self.dir.chmod(0o755)  # The agent's user writes to the socket.
        self.socket = self.dir / 'log'
        (self.dir / 'conf').write_text(f'''
global(workDirectory="{self.dir}" {files or ''})
module(load="imtcp" {driver or ''})
module(load="imuxsock" SysSock.Use="off")
input(type="imtcp" address="127.0.0.1" port="{self.port}")
input(type="imuxsock" socket="{self.socket}")
template(name="t" type="string" string="%programname%|%syslogfacility-text%|%syslogseverity-text%|%msg%\\n")
*.* action(type="omfile" file="{self.dir}/out" template="t")
''')

    def start(self):
        program = shutil.which('rsyslogd', path=f'{os.environ["PATH"]}:/usr/sbin')
        if not program:
            raise Unavailable('rsyslogd is missing: install the package rsyslog')
        self.proc = subprocess.Popen([*(self.command or [program]), '-n', '-f', self.dir / 'conf', '-i', self.dir / 'pid'],
                                     stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        wait_until(lambda: socket.create_connection(('127.0.0.1', self.port)).close() or self.socket.exists(), 'the sockets of rsyslog',
                   stop=lambda: self.proc.poll() is not None and 'rsyslogd has ended')
        return self

    def stop(self):
        self.proc.terminate()
        self.proc.wait(60)

    @property
    def lines(self):
        """Returns program, facility, severity and text of each line."""
        out = self.dir / 'out'
        return [x.split('|', 3) for x in out.read_text(errors='replace').splitlines()] if out.exists() else []

    def close(self):
        if self.proc and self.proc.poll() is None:
            self.stop()
        shutil.rmtree(self.dir, ignore_errors=True)
