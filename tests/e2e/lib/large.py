# SPDX-License-Identifier: Apache-2.0
"""A simulated agent of a large cluster.  It answers requests so fast that tests can measure the time of their clients."""
import gzip
import http.server
import json
import re
import threading
import time
import urllib.parse
import urllib.request
import uuid

from lib import free_ports

NODES, PER_JOB = 200, 50


def stable_id(kind, i):
    return str(uuid.uuid5(uuid.NAMESPACE_URL, f'{kind}/{i}'))


def node_object(i):
    return {'ID': stable_id(1, i), 'Name': f'node-{i:03}', 'Datacenter': f'dc{i % 3 + 1}', 'NodePool': 'default', 'Status': 'ready', 'Address': f'10.0.0.{i}',
            'SchedulingEligibility': 'eligible', 'Drain': False, 'NodeResources': {'Cpu': {'CpuShares': 48000}, 'Memory': {'MemoryMB': 131072}}}


def alloc_object(i):
    now = time.time_ns()
    return {'ID': stable_id(2, i), 'Name': f'job-{i // PER_JOB}.web[{i % PER_JOB}]', 'Namespace': 'default', 'JobID': f'job-{i // PER_JOB}', 'JobVersion': 0,
            'TaskGroup': 'web', 'NodeID': stable_id(1, i % NODES), 'NodeName': f'node-{i % NODES:03}', 'ClientStatus': 'pending' if i % 97 == 0 else 'running',
            'DesiredStatus': 'run', 'CreateTime': now - i * 10**9, 'CreateIndex': i + 10, 'ModifyIndex': i + 10,
            'TaskStates': {'server': {'State': 'running', 'Restarts': i % 5, 'Events': [
                {'Type': 'Started', 'Time': now, 'DisplayMessage': 'Task started by client', 'Details': {}}] * 3}},
            'AllocatedResources': {'Tasks': {'server': {'Cpu': {'CpuShares': 500}, 'Memory': {'MemoryMB': 256}}}}}


def job_object(i):
    return {'ID': f'job-{i}', 'Name': f'job-{i}', 'Namespace': 'default', 'Type': 'service', 'Status': 'running', 'Priority': 50, 'SubmitTime': time.time_ns(),
            'JobSummary': {'Summary': {'web': {'Running': PER_JOB, 'Failed': 0, 'Queued': 0, 'Starting': 0, 'Complete': 0, 'Lost': 0, 'Unknown': 0}}}}


class Large:
    """An agent with many allocations, at the address `addr`. `page` is the address of an agent that has the web page."""

    def __init__(self, allocs, page=None):
        self.allocs, self.page = [alloc_object(i) for i in range(allocs)], page
        self.nodes, self.jobs = [node_object(i) for i in range(NODES)], [job_object(i) for i in range(allocs // PER_JOB)]
        self.streams, self.changes, self.ready = [], threading.Condition(), {}
        port, = free_ports(1)
        self.addr = f'http://127.0.0.1:{port}'
        large = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = 'HTTP/1.1'

            def do_GET(self):  # noqa: N802
                large.answer_request(self)

            def log_message(self, *args):
                pass

        self.server = http.server.ThreadingHTTPServer(('127.0.0.1', port), Handler)
        self.server.daemon_threads = True
        self.server.handle_error = lambda *_: None  # Clients can close their connections at any time.
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def change_allocation(self, i, **values):
        """Changes members of an allocation, and sends an event to the subscribers."""
        self.allocs[i].update(values)
        self.ready.clear()
        event = {'Topic': 'Allocation', 'Type': 'AllocationUpdated', 'Key': self.allocs[i]['ID'], 'Payload': {'Allocation': self.allocs[i]}}
        with self.changes:
            self.streams.append(json.dumps({'Index': 100000 + len(self.streams), 'Events': [event]}).encode() + b'\n')
            self.changes.notify_all()

    def stream_events(self, h):
        h.send_response(200)
        h.send_header('Connection', 'close')
        h.end_headers()
        h.close_connection = True
        seen = len(self.streams)
        while True:
            with self.changes:
                self.changes.wait(5)
                new, seen = self.streams[seen:], len(self.streams)
            try:
                h.wfile.write(b''.join(new) or b'{}\n')
                h.wfile.flush()
            except OSError:
                return

    def find_answer(self, path, query):
        """Returns the answer to a request, and the token of the next page."""
        if path in ('/v1/allocations', '/v1/jobs', '/v1/nodes'):
            rows = {'a': self.allocs, 'j': self.jobs, 'n': self.nodes}[path[4]]
            some = re.search(r'NodeID matches "([^"]+)"', query.get('filter', ''))
            rows = [a for a in rows if re.search(some[1], a['NodeID'])] if some else rows
            if 'ClientStatus != "running"' in query.get('filter', ''):
                rows = [a for a in rows if a['ClientStatus'] != 'running']
            if query.get('task_states') == 'false':
                rows = [a | {'TaskStates': None} for a in rows]
            at, n = int(query.get('next_token', 0)), int(query.get('per_page', len(rows)))
            return rows[at:at + n], str(at + n) if at + n < len(rows) else ''
        if path.startswith('/v1/allocation/'):
            return next(a for a in self.allocs if a['ID'] == path.split('/')[3]), ''
        if path.endswith('/stats'):
            return {'ResourceUsage': {'CpuStats': {'TotalTicks': 120}, 'MemoryStats': {'RSS': 80 << 20}}, 'CPUTicksConsumed': 9000, 'Memory': {'Used': 40 << 30}}, ''
        return {'/v1/evaluations/count': {'Count': 3}, '/v1/agent/self': {'config': {'Region': 'global'}}}.get(path, []), ''

    def answer_request(self, h):
        url = urllib.parse.urlsplit(h.path)
        if url.path == '/v1/event/stream':
            return self.stream_events(h)
        if url.path.startswith('/ui'):
            with urllib.request.urlopen(self.page + h.path) as res:
                body, kind, token = gzip.compress(res.read()), res.headers['Content-Type'], ''
        else:
            kind = 'application/json'
            if h.path not in self.ready:
                value, token = self.find_answer(url.path, dict(urllib.parse.parse_qsl(url.query)))
                self.ready[h.path] = gzip.compress(json.dumps(value).encode(), 1), token
            body, token = self.ready[h.path]
        h.send_response(200)
        if 'gzip' in h.headers.get('Accept-Encoding', ''):
            h.send_header('Content-Encoding', 'gzip')
        else:
            body = gzip.decompress(body)
        for name, value in ('Content-Type', kind), ('Content-Length', len(body)), ('X-Nomad-Index', 100000), ('X-Nomad-Nexttoken', token):
            if value:
                h.send_header(name, str(value))
        h.end_headers()
        try:
            h.wfile.write(body)
        except OSError:
            pass
        return None

    def close(self):
        self.server.shutdown()
        self.server.server_close()
