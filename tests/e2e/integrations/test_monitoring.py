# SPDX-License-Identifier: Apache-2.0
"""The files of contrib/monitoring with Prometheus and an agent: each query of the dashboard has a result, and alerts fire."""
import gzip
import http.server
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import urllib.parse
import urllib.request

import pytest

from lib import ROOT, Agent, Failure, Unavailable, check_equal, cluster_start, fail_unless, free_ports, pip_install

HERE = ROOT / 'contrib/monitoring'
JOBS = {
    'waits': ('/bin/sleep', 'resources { memory = 9000000 }'),
    'falls': ('/bin/false', ''),
    'works': ('/bin/sleep', ''),
}
JOB = '''
job "%s" {
  group "g" {
    restart {
      attempts = 3
      delay    = "0s"
      mode     = "fail"
    }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "%s"
        args    = ["600"]
      }
      %s
    }
  }
}
'''


def program_find(name):
    if not shutil.which(name):
        raise Unavailable(f'{name} is missing: install the package prometheus')
    return name


def metrics_token_create(agent, right='agent { policy = "read" }'):
    agent.put('/v1/acl/policy/metrics', {'Name': 'metrics', 'Rules': right})
    return agent.put('/v1/acl/token', {'Name': 'prometheus', 'Type': 'client', 'Policies': ['metrics']})['SecretID']


class Prometheus:
    """Runs with the files of contrib/monitoring. TLS and the token are set as their comment says; the intervals and the delay of alerts are shorter."""

    def __init__(self, agent):
        self.dir, self.port = pathlib.Path(tempfile.mkdtemp(prefix='nomad-e2e-')), free_ports(1)[0]
        config = (HERE / 'prometheus.yml').read_text()
        plain, _, tls = config.partition('    # scheme: https\n')
        config = plain + '    scheme: https\n' + tls.replace('    # ', '    ')
        os.makedirs('/etc/prometheus', exist_ok=True)
        shutil.copy(agent.etc / 'tls/ca.pem', '/etc/prometheus/nomad-ca.pem')
        pathlib.Path('/etc/prometheus/nomad-token').write_text(metrics_token_create(agent))
        (self.dir / 'prometheus.yml').write_text('global: {scrape_interval: 2s, evaluation_interval: 500ms}\n' + config)
        (self.dir / 'alerts.yml').write_text(re.sub(r'for: \d+[ms]', 'for: 5s', (HERE / 'alerts.yml').read_text()))
        with open(self.dir / 'log', 'wb') as log:
            self.proc = subprocess.Popen(
                [program_find('prometheus'), f'--config.file={self.dir}/prometheus.yml', f'--storage.tsdb.path={self.dir}/data',
                 f'--web.listen-address=127.0.0.1:{self.port}'], stdout=log, stderr=log, stdin=subprocess.DEVNULL)

    def get(self, path, **args):
        with urllib.request.urlopen(f'http://127.0.0.1:{self.port}/api/v1/{path}?{urllib.parse.urlencode(args)}') as r:
            return json.load(r)['data']

    def query_metrics(self, text):
        for name, value in {'$__rate_interval': '10s', '$namespace': '.*'}.items():
            text = text.replace(name, value)
        return self.get('query', query=text)['result']


def test_rules_pass_their_tests():
    """The configuration and the rules are valid, and pass their own tests."""
    for argv in ['check', 'rules', 'alerts.yml'], ['check', 'config', 'prometheus.yml'], ['test', 'rules', 'alerts_test.yml']:
        res = subprocess.run([program_find('promtool'), *argv], cwd=HERE, capture_output=True, text=True)
        if res.returncode:
            raise Failure(f'promtool {" ".join(argv)}:\n{res.stdout}{res.stderr}')


def dashboard_queries():
    """Yields each panel of the dashboard with each of its queries."""
    for p in json.loads((HERE / 'grafana.json').read_text())['panels']:
        for t in p.get('targets', []):
            yield p, t['expr']


# These panels are empty while a single server and its node work well.
EMPTY_PANELS = {'Time since followers heard of the leader', 'Heartbeats missed'}
# A machine that is full or very busy is a good reason for these alerts.
MACHINE_ALERTS = {'NomadDiskFull', 'NomadMemoryShort', 'NomadCommitSlow'}


def test_every_panel():
    """Each query of the dashboard has a result. Alerts fire for the jobs with a problem, and for no other reason."""
    agent = Agent(config='telemetry {\n  prometheus_metrics = true\n  publish_allocation_metrics = true\n  publish_node_metrics = true\n}\n')
    agent.start()
    prometheus = Prometheus(agent)
    for name, parts in JOBS.items():
        agent.cli('job', 'run', '-detach', agent.job_file(JOB % (name, *parts)))
    agent.wait_for_alloc('works')
    os.kill(agent.plugin_workers('raw_exec')[0], signal.SIGKILL)

    def firing_alerts():
        return {(a['labels']['alertname'], a['labels'].get('exported_job', a['labels'].get('plugin')))
                for a in prometheus.get('alerts')['alerts'] if a['state'] == 'firing'}
    agent.until(lambda: {('NomadJobNotPlaced', 'waits'), ('NomadJobFails', 'falls'), ('NomadJobDown', 'falls')} <= firing_alerts(),
                'alerts for the job that waits and the one that fails')
    agent.until(lambda: prometheus.query_metrics('sum(nomad_plugin_restarts) == 1'), 'the restart of a plugin in the metrics')
    for panel, query in dashboard_queries():
        if panel['title'] not in EMPTY_PANELS:
            agent.until(lambda q=query: prometheus.query_metrics(q), f'a result of the panel "{panel["title"]}"')
    unexpected = {(name, about) for name, about in firing_alerts() if name not in MACHINE_ALERTS} - {
        ('NomadJobNotPlaced', 'waits'), ('NomadJobFails', 'falls'), ('NomadTaskRestarts', 'falls'),
        *((alert, job) for alert in ('NomadJobDown', 'NomadJobDegraded') for job in ('waits', 'falls'))}
    fail_unless(not unexpected, f'alerts without a reason: {unexpected}')
    agent.close()


def test_metrics_need_a_token():
    """Servers and clients of a new cluster show their metrics only to tokens with the right agent:read, unless the operator changes this."""
    (server,), (client,) = cluster_start(servers=1, clients=1, config='telemetry {\n  prometheus_metrics = true\n}\n')

    def status_get(agent, token, query=''):
        connection = agent.connection()
        connection.request('GET', f'/v1/metrics{query}', headers={'X-Nomad-Token': token})
        return connection.getresponse().status
    token = metrics_token_create(server, 'namespace "*" { policy = "read" }')
    for agent in server, client:
        check_equal([status_get(agent, caller, query) for caller in ('', '11111111-2222-3333-4444-555555555555', token) for query in ('', '?format=prometheus')], [403] * 6)
    token = metrics_token_create(server)
    check_equal([status_get(server, token), status_get(client, token)], [200, 200])
    # The right is checked in the region of the agent, whatever region the request names.
    check_equal([status_get(client, token, '?region=other'), status_get(client, '', '?region=other')], [200, 403])
    client.config.write_text('telemetry {\n  require_token = false\n}\n')
    client.proc.send_signal(signal.SIGHUP)
    client.until(lambda: status_get(client, '') == 200, 'metrics without a token after the reload')


def test_scrapes_share_a_page():
    """Requests that wait for the same page survive a disconnect, a reload and a crash of the plugin, and do not keep the agent from stopping."""
    agent = Agent(config='telemetry {\n  prometheus_metrics = true\n}\n').start()
    task = {'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/true'}}
    # The page is long enough for a worker thread.
    agent.put('/v1/jobs', {'Job': {'ID': 'wide', 'TaskGroups': [{'Name': f'g{i}', 'Count': 0, 'Tasks': [task]} for i in range(300)]}})
    path, line = '/v1/metrics?format=prometheus', 'task_group="g299"'

    def scrapes_hold():
        agent.until(lambda: line in agent.get(path), 'the metrics of the job')
        worker, = agent.plugin_workers('prometheus')
        os.kill(worker, signal.SIGSTOP)
        connections = [agent.connection() for _ in range(4)]
        for connection, encoding in zip(connections, ('gzip', 'gzip', 'identity', 'gzip')):
            connection.request('GET', path + '&pretty', headers=agent.headers | {'Accept-Encoding': encoding})
        agent.get('/v1/status/leader')
        connections.pop(0).close()
        return worker, connections

    worker, connections = scrapes_hold()
    agent.put('/v1/agent/reload')
    os.kill(worker, signal.SIGCONT)
    for connection, decode in zip(connections, (gzip.decompress, bytes, gzip.decompress)):
        response = connection.getresponse()
        check_equal((response.status, response.headers['Content-Type'].split(';')[0]), (200, 'text/plain'))
        page = decode(response.read()).decode()
        fail_unless(page.startswith('# ') and line in page, f'the page is damaged: {page[:200]}')
    worker, connections = scrapes_hold()
    os.kill(worker, signal.SIGKILL)
    for connection in connections:
        connection.getresponse().read()  # A late request gets the page of the restarted plugin.
    worker, connections = scrapes_hold()
    agent.proc.send_signal(signal.SIGINT)
    os.kill(worker, signal.SIGCONT)
    fail_unless(agent.proc.wait(60) >= 0, 'the agent has crashed')


def test_up_to_date():
    """The program that creates the dashboard has created the current file."""
    if subprocess.run([HERE / 'dashboard'], check=True, capture_output=True, text=True).stdout != \
            (HERE / 'grafana.json').read_text():
        raise Failure('grafana.json is not up to date: run contrib/monitoring/dashboard > contrib/monitoring/grafana.json')


def test_names_of_nomad():
    """A server has the metrics that dashboards for Nomad show."""
    agent = Agent(config='telemetry {\n  prometheus_metrics = true\n}\n').start()
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % ('works', *JOBS['works'])))
    agent.wait_for_alloc('works')
    for name in 'eval_dequeue', 'leader_barrier', 'leader_reconcile':
        agent.until(lambda n=name: re.search(rf'^nomad_nomad_{n}_count\{{.*\}} [1-9]', agent.get('/v1/metrics?format=prometheus'), re.M),
                    f'nomad_nomad_{name}')
    page = agent.get('/v1/metrics?format=prometheus')
    if not re.search(r'^# TYPE process_cpu_seconds_total counter\nprocess_cpu_seconds_total [0-9]', page, re.M):
        raise Failure('process_cpu_seconds_total has labels, or is not a counter')
    agent.close()


JUDGE = '''
import json, sys
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models.dashboard import Dashboard
import grafana_foundation_sdk.cog.plugins as plugins
plugins.register_default_plugins()
given = json.load(open(sys.argv[1]))
read = json.loads(JSONEncoder(sort_keys=True).encode(Dashboard.from_json(given)))
def lost(a, b, at=''):
    if isinstance(a, dict):
        return [x for k, v in a.items() for x in (lost(v, b[k], f'{at}.{k}') if k in b else [f'{at}.{k}'])]
    if isinstance(a, list):
        return [x for i, v in enumerate(a) for x in lost(v, b[i], f'{at}[{i}]')]
    return [] if a == b else [f'{at}: {a!r} became {b!r}']
sys.exit('\\n'.join(lost(given, read)) or None)
'''


@pytest.mark.full
def test_real_peers():
    """Grafana's library reads and writes the dashboard without a loss."""
    res = subprocess.run([pip_install('grafana-foundation-sdk'), '-c', JUDGE, HERE / 'grafana.json'], capture_output=True, text=True)
    if res.returncode:
        raise Failure(f'Grafana does not know parts of the dashboard:\n{res.stderr}')


CHECK_OTLP = '''
import sys
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest
request = ExportMetricsServiceRequest.FromString(sys.stdin.buffer.read())
size = request.ByteSize()
request.DiscardUnknownFields()
assert request.ByteSize() == size, 'the request has unknown fields'
for resource in request.resource_metrics:
    assert 'nomad' in [a.value.string_value for a in resource.resource.attributes if a.key == 'service.name']
    for metric in (m for scope in resource.scope_metrics for m in scope.metrics):
        data = getattr(metric, metric.WhichOneof('data'))
        assert data.data_points and all(p.time_unix_nano > 10**18 for p in data.data_points), metric
        print(metric.name)
'''


@pytest.mark.full
def test_real_peers_otlp():
    """The definitions of OpenTelemetry can read the metrics that an agent sends to a collector."""
    bodies = []

    class Collector(http.server.BaseHTTPRequestHandler):
        def log_message(self, *_):
            pass

        def do_POST(self):  # noqa: N802
            bodies.append((self.path, self.headers['Content-Type'], self.rfile.read(int(self.headers['Content-Length']))))
            self.send_response(200)
            self.send_header('Content-Type', 'application/x-protobuf')
            self.send_header('Content-Length', '0')
            self.end_headers()

    server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Collector)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    agent = Agent(config=f'telemetry {{\n  collection_interval = "1s"\n}}\nplugin "otlp" {{\n  config {{\n'
                  f'    endpoint = "http://127.0.0.1:{server.server_port}"\n  }}\n}}\n').start()
    agent.until(lambda: len(bodies) > 1, 'two requests to the collector', timeout=40)
    path, kind, body = bodies[-1]
    fail_unless((path, kind) == ('/v1/metrics', 'application/x-protobuf'), f'the collector gets {path} with {kind}')
    res = subprocess.run([pip_install('opentelemetry-proto'), '-c', CHECK_OTLP], input=body, capture_output=True)
    fail_unless(res.returncode == 0 and b'nomad' in res.stdout, f'OpenTelemetry cannot read the metrics:\n{res.stderr.decode()}')
    agent.close()
