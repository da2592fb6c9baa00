# SPDX-License-Identifier: Apache-2.0
"""The application of the example: `shop.py serve` is the web server, and `shop.py report` the nightly job."""
import http.server
import os
import signal
import socket
import sys

PAGE = '''<!doctype html>
<title>Shop</title>
<h1>Shop, release %s</h1>
<p>Orders: %s</p>
<p>Last report: %s</p>
<form method="post" action="/order"><button>Order a lamp</button></form>
'''


def database_call(*command):
    """Sends a command to Redis, and returns the answer as text."""
    with socket.create_connection((os.environ['DB_HOST'], int(os.environ['DB_PORT'])), timeout=10) as connection:
        stream = connection.makefile('rwb')
        for words in ('AUTH', os.environ['DB_PASSWORD']), command:
            stream.write(b'*%d\r\n' % len(words) + b''.join(b'$%d\r\n%s\r\n' % (len(w.encode()), w.encode()) for w in words))
            stream.flush()
            answer = stream.readline().decode().strip()
            if not answer or answer[0] == '-':
                raise OSError(f'the database refuses {words[0]}: {answer}')
        if answer == '$-1':
            return ''
        return stream.readline().decode().strip() if answer[0] == '$' else answer[1:]


class Shop(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == '/health':
            text = database_call('PING')
        else:
            text = PAGE % (os.environ['RELEASE'], database_call('GET', 'orders') or 0, database_call('GET', 'report') or 'none')
        self.send_response(200)
        self.send_header('Content-Type', 'text/html')
        self.end_headers()
        self.wfile.write(text.encode())

    def do_POST(self):
        database_call('INCR', 'orders')
        self.send_response(303)
        self.send_header('Location', '/')
        self.end_headers()


if sys.argv[1] == 'report':
    report = f'{database_call("GET", "orders") or 0} sold'
    database_call('SET', 'report', report)
    print(report)
else:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # the first process of a container ignores the signal otherwise
    http.server.ThreadingHTTPServer((os.environ['NOMAD_IP_http'], int(os.environ['NOMAD_PORT_http'])), Shop).serve_forever()
