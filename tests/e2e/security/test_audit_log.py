# SPDX-License-Identifier: Apache-2.0
"""The audit log records the user of each request and of each command in a task. Requests that it cannot record are rejected."""
import concurrent.futures
import contextlib
import http.server
import json
import signal
import socket
import threading
import time
import urllib.error
import urllib.request

import pytest

from lib import Agent, Failure, check_contains, check_equal, cluster_start, fail_unless, wait_until
from lib.installed import regions_start
from lib.oidc import Key
from lib.wire_node import Session

SECRET_VALUE = 'the-value-of-a-variable'


def events_read(path):
    return [json.loads(line)['payload'] for line in path.read_text().splitlines()]


def request_send(agent, path, token='', method='GET', body=None):
    """Returns status and text of the answer."""
    q = urllib.request.Request(agent.addr + path, data=body, method=method,
                               headers={'X-Nomad-Token': token} if token else {})
    try:
        with urllib.request.urlopen(q, timeout=30) as res:
            return res.status, res.read().decode()
    except urllib.error.HTTPError as e:
        return e.code, e.read().decode()


def test_users_and_commands():
    """The log names the users of requests and commands, and contains no secret."""
    agent = Agent()
    path = agent.dir / 'audit' / 'requests.log'
    agent.config.write_text(f'''
audit {{
  enabled = true
  sink "all" {{
    type               = "file"
    delivery_guarantee = "enforced"
    format             = "json"
    path               = "{path}"
  }}
  filter "polls" {{
    type       = "HTTPEvent"
    endpoints  = ["/v1/status/*", "/v1/nodes"]
    stages     = ["*"]
    operations = ["*"]
  }}
}}
''')
    agent.start()
    agent.put('/v1/acl/policy/ops', {'Name': 'ops', 'Rules': '''
namespace "default" {
  policy       = "write"
  capabilities = ["alloc-node-exec"]
}'''})
    ann = agent.put('/v1/acl/token', {'Name': 'Ann', 'Type': 'client', 'Policies': ['ops']})
    agent.put('/v1/var/app', {'Path': 'app', 'Items': {'password': SECRET_VALUE}})
    agent.cli('job', 'run', '-detach', '-token', ann['SecretID'], agent.job_file('''job "web" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["1000"]
      }
      action "greet" {
        command = "/bin/echo"
        args    = ["hello"]
      }
    }
  }
}
'''))
    alloc = agent.wait_for_alloc('web')['ID']
    output = agent.cli('alloc', 'exec', '-token', ann['SecretID'], '-task', 't', alloc, '/bin/echo', 'marker')
    fail_unless('marker' in output, f'the command printed {output}')
    agent.cli('action', '-token', ann['SecretID'], '-job', 'web', '-group', 'g', '-task', 't', 'greet')
    fail_unless(request_send(agent, '/v1/jobs?prefix=x')[0] == 403, 'the anonymous user can list jobs')
    fail_unless(request_send(agent, '/v1/jobs', 'f2a55b9f-0000-0000-0000-000000000000')[0] == 403, 'a wrong token is accepted')

    def pending_requests():
        """Returns requests without a second event. The events of a command follow when its connection is closed."""
        log = events_read(path)
        completed = {e['id'] for e in log if e['stage'] == 'OperationComplete'}
        return [e for e in log if e['stage'] == 'OperationReceived' and e['id'] not in completed]
    agent.until(lambda: not pending_requests(), 'a second event of each request')
    log, text = events_read(path), path.read_text()
    for secret in agent.token, ann['SecretID'], SECRET_VALUE:
        fail_unless(secret not in text, f'the log has the secret {secret}')
    fail_unless(not [e for e in log if e['request']['endpoint'].startswith('/v1/nodes')], 'the filter has no effect')

    def find_events(endpoint, stage='OperationReceived', method='GET'):
        return [e for e in log if e['request']['endpoint'].startswith(endpoint) and e['stage'] == stage and
                e['request']['operation'] == method]
    submitted = find_events('/v1/jobs', method='PUT')
    fail_unless([e['auth']['name'] for e in submitted] == ['Ann'], f'the job came from {submitted}')
    fail_unless(submitted[0]['auth'] | {'create_time': ''} ==
         {'accessor_id': ann['AccessorID'], 'name': 'Ann', 'policies': ['ops'], 'create_time': ''},
         f'the user is {submitted[0]["auth"]}')
    command = find_events(f'/v1/client/allocation/{alloc}/exec')
    fail_unless(command and command[-1]['auth']['accessor_id'] == ann['AccessorID'] and
         'marker' in command[-1]['request']['endpoint'], f'the command is {command}')
    action = find_events('/v1/job/web/action')
    fail_unless(action and action[-1]['auth']['name'] == 'Ann' and 'action=greet' in action[-1]['request']['endpoint'],
         f'the action is {action}')
    denied = find_events('/v1/jobs?prefix=x', 'OperationComplete')
    fail_unless(denied[0]['response'] == {'status_code': 403, 'error': 'Permission denied'} and
         denied[0]['auth']['accessor_id'] == 'anonymous', f'the refused request is {denied}')
    fail_unless(any(e['auth']['name'] == 'Unknown Token' for e in find_events('/v1/jobs')), 'the wrong token has no event')
    fail_unless(oct(path.stat().st_mode)[-3:] == '600', f'other users can read the log: its mode is {path.stat().st_mode:o}')
    agent.close()


DEFAULT_AUDIT = 'audit {\n  enabled = true\n}\n'
CALLING_JOB = '''job "caller" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "curl -s --unix-socket secrets/api.sock -H \\"X-Nomad-Token: $NOMAD_TOKEN\\" localhost/v1/var/other; exec sleep 1000"]
      }
      identity {
        env = true
      }
    }
  }
}
'''


def test_calls_that_bypass_http():
    """A server records the calls at its RPC port, also those that a client without an audit log forwards for users and tasks."""
    (server,), (client,) = cluster_start(servers=1, clients=1, server_config=DEFAULT_AUDIT)
    path = server.data / 'audit/audit.log'
    ann = server.put('/v1/acl/token', {'Name': 'Ann', 'Type': 'management'})
    server.cli('job', 'run', '-detach', server.job_file(CALLING_JOB))
    alloc = server.wait_for_alloc('caller')['ID']
    server.wait_for_log(alloc, 'Permission denied')
    client.cli('alloc', 'exec', '-token', ann['SecretID'], '-task', 't', alloc, '/bin/true')
    fail_unless(request_send(client, '/v1/event/stream?topic=Job')[0] == 403, 'the anonymous user can read events')
    session = Session(server, lambda *_: {})
    purge = {'Region': 'global', 'Namespace': 'default', 'AuthToken': ann['SecretID'], 'JobID': 'caller', 'Purge': True}
    session.call('Job.Deregister', purge)

    def calls_list():
        return {(e['request']['endpoint'], e['auth']['accessor_id'], e['response']['status_code']) for e in events_read(path)
                if e['request']['operation'] == 'RPC' and e['stage'] == 'OperationComplete'}
    for call in (('Job.Deregister?JobID=caller&Purge=true', ann['AccessorID'], 200), ('Variables.Read?Path=other', alloc, 403),
                 ('ACL.Allows?Need=ALLOC_NODE_EXEC&Task=t', ann['AccessorID'], 200), ('Event.Stream', 'anonymous', 403)):
        server.until(lambda call=call: call in calls_list(), f'an event for {call}')
    repeated = [call for call in calls_list() if call[0].startswith(('Job.Register', 'Node.', 'ACL.UpsertTokens', 'Status.', 'ACL.WhoAmI'))]
    fail_unless(not repeated, f'the log has calls of nodes, or a second event for HTTP requests: {repeated}')
    fail_unless(ann['SecretID'] not in path.read_text(), 'the log has a secret')

    # A call that cannot be recorded is not carried out.
    server.config.write_text('audit {\n  enabled = true\n  sink "full" {\n    path = "/dev/full"\n  }\n}\n')
    server.proc.send_signal(signal.SIGHUP)
    server.until(lambda: request_send(server, '/v1/jobs', server.token)[0] == 500, 'the new sink')
    with pytest.raises(RuntimeError, match='cannot be recorded in the audit log'):
        session.call('Namespace.UpsertNamespaces', {'Region': 'global', 'AuthToken': ann['SecretID'], 'Namespaces': [{'Name': 'hidden'}]})
    server.config.write_text('')
    server.proc.send_signal(signal.SIGHUP)
    check_equal([namespace['Name'] for namespace in server.until(lambda: server.get('/v1/namespaces'), 'the reload')], ['default'])


SECRET_JOB = '''job "reader" {
  group "g" {
    restart {
      attempts = 0
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["1000"]
      }
      secret "s" {
        provider = "nomad"
        path     = "nomad/jobs/reader"
      }
    }
  }
}
'''
FAILING_FOR_CALLS = '''audit {
  enabled = true
  sink "file" {}
  sink "full" {
    path = "/dev/full"
  }
  filter "http" {
    endpoints  = ["/v1/*"]
    stages     = ["*"]
    operations = ["*"]
  }
}
'''


def test_namespaces_and_failed_sink():
    """Events name the namespace that a write changes. A failed sink stops no lookup of a service, and fails no task that reads a secret."""
    (server,), _ = cluster_start(servers=1, clients=1, server_config=DEFAULT_AUDIT)
    path, session = server.data / 'audit/audit.log', Session(server, lambda *_: {})
    options = {'Region': 'global', 'Namespace': 'dev', 'AuthToken': server.token}

    def namespaces_list(endpoint):
        return [e['request']['namespace']['id'] for e in events_read(path) if e['request']['endpoint'].startswith(endpoint)]
    variable = {'Namespace': 'default', 'Path': 'nomad/jobs/reader', 'Items': {'a': 'b'}}
    server.put('/v1/var/nomad/jobs/reader?namespace=dev', variable)
    check_equal(namespaces_list('/v1/var/'), ['dev', 'default'])
    session.call('Variables.Apply', options | {'Op': 'set', 'Var': variable})
    server.until(lambda: namespaces_list('Variables.Apply') == ['default', 'default'], 'two events with the namespace of the variable')
    volumes = {'Volumes': [{'ID': 'a', 'Namespace': 'default'}, {'ID': 'b', 'Namespace': 'other'}]}
    request_send(server, '/v1/volume/csi/a?namespace=dev', server.token, 'PUT', json.dumps(volumes).encode())
    check_equal(namespaces_list('/v1/volume/'), ['dev', '*'])

    server.config.write_text(FAILING_FOR_CALLS)
    server.proc.send_signal(signal.SIGHUP)

    def call_is_refused():
        try:
            session.call('Job.List', options)
        except RuntimeError as error:
            return 'cannot be recorded' in str(error)
        return False
    server.until(call_is_refused, 'the new sink')
    session.call('ServiceRegistration.GetService', options | {'ServiceName': 'web'})
    check_equal(namespaces_list('ServiceRegistration.'), [])
    server.cli('job', 'run', '-detach', server.job_file(SECRET_JOB))
    server.until(lambda: namespaces_list('Variables.Read'), 'a refused read of the secret')
    server.config.write_text('')
    server.proc.send_signal(signal.SIGHUP)
    alloc = server.wait_for_alloc('reader')
    check_equal(([a['ID'] for a in server.get('/v1/job/reader/allocations')], alloc['TaskStates']['t']['Restarts']), ([alloc['ID']], 0))


def test_strangers():
    """A caller cannot erase parts of an event. Callers without a token write a limited amount, and displace no event that matters."""
    agent = Agent(config=DEFAULT_AUDIT).start(node=False)
    path, exchange = agent.data / 'audit/audit.log', '/v1/acl/token/onetime/exchange'

    def endpoints_list(stage='OperationComplete'):
        return [e['request']['endpoint'] for e in events_read(path) if e['stage'] == stage]

    def token_exchange(header):
        secret = agent.put('/v1/acl/token/onetime')['OneTimeToken']['OneTimeSecretID']
        check_equal(request_send(agent, exchange, header, 'PUT', json.dumps({'OneTimeSecretID': secret}).encode())[0], 200)
        check_equal((endpoints_list('OperationReceived')[-1], endpoints_list()[-1]), (exchange, exchange))
    token_exchange(exchange)
    other = 'f2a55b9f-0000-4000-8000-000000000000'
    request_send(agent, f'/v1/allocation/{other}', other)
    request_send(agent, f'/v1/job/{agent.token}', agent.token)
    check_equal(endpoints_list()[-2:], [f'/v1/allocation/{other}', '/v1/job/[redacted]'])

    before, began, connection = path.stat().st_size, time.monotonic(), agent.connection()
    connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # Otherwise each long request waits 40 ms.
    for number in range(600):
        connection.request('GET', f'/v1/job/{"q" * 4000}?namespace={"%01" * 4000}', headers={'X-Nomad-Token': 'q' * (number % 2), 'User-Agent': '<' * 4000})
        response = connection.getresponse()
        check_equal((response.status, response.read()), (403, b'Permission denied'))
    written = path.stat().st_size - before
    fail_unless(written < (1 << 20) + 256 * (time.monotonic() - began) + 20_000, f'strangers have written {written} bytes')
    fail_unless(max(map(len, path.read_text().splitlines())) < 8192, 'an event of a stranger is too long')

    padded = f'/v1/jobs?padding={"a" * 20_000}&prefix=last'
    agent.get(padded)
    check_equal(endpoints_list()[-1], padded)
    log = events_read(path)
    check_equal(sum(e.get('omitted_requests', 0) for e in log) + sum(e.startswith('/v1/job/qqq') for e in endpoints_list()), 600)
    token_exchange('')
    agent.put('/v1/acl/policy/anonymous', {'Name': 'anonymous', 'Rules': 'namespace "default" { policy = "read" }'})
    check_equal((request_send(agent, padded + '2')[0], endpoints_list()[-1]), (200, padded + '2'))


def test_team_cannot_fill_the_log():
    agent = Agent(config=DEFAULT_AUDIT).start(node=False)
    path = agent.data / 'audit/audit.log'
    first, second, other = (agent.put('/v1/acl/token', {'Type': 'client', 'Policies': [name]})['SecretID'] for name in ('a', 'a', 'b'))
    began, connection, refused = time.monotonic(), agent.connection(), {first: 0, second: 0}
    connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    for token in [first, second] * 300:
        connection.request('GET', f'/v1/acl/tokens?a={"<" * 30_000}', headers={'X-Nomad-Token': token})
        refused[token] += b'used up its share' in connection.getresponse().read()
    fail_unless(all(refused.values()), f'refusals: {refused.values()}')
    fail_unless(path.stat().st_size < (65 << 20) + (64 << 10) * (time.monotonic() - began), 'the log is too long')
    for token in other, first:  # The first token still has its reserve.
        check_equal(request_send(agent, '/v1/acl/token/self', token)[0], 200)
    check_equal(sum(e.get('omitted_requests', 0) for e in events_read(path)), sum(refused.values()))


@pytest.mark.full
def test_logins_do_not_multiply_a_budget():
    agent, key = Agent(config=DEFAULT_AUDIT).start(node=False), Key('first')
    path, connection = agent.data / 'audit/audit.log', agent.connection()
    connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    for name in 'a', 'b':
        agent.put(f'/v1/acl/policy/{name}', {'Name': name, 'Rules': 'node { policy = "read" }'})
        agent.put('/v1/acl/auth-method', {'Name': name, 'Type': 'JWT', 'TokenLocality': 'local', 'MaxTokenTTL': '1h',
                                          'Config': {'JWTValidationPubKeys': [key.public_pem()]}})
        agent.put('/v1/acl/binding-rule', {'AuthMethod': name, 'BindType': 'policy', 'BindName': name})
    credential = key.sign_token({'iat': int(time.time()), 'exp': int(time.time()) + 3600})

    def login(method):
        connection.request('PUT', '/v1/acl/login', json.dumps({'AuthMethodName': method, 'LoginToken': credential}))
        answer = connection.getresponse()
        return answer.status, answer.read()

    def spend(token, length):
        while True:
            connection.request('GET', f'/v1/acl/tokens?a={"<" * length}', headers={'X-Nomad-Token': token})
            if b'used up its share' in connection.getresponse().read():
                return

    began = time.monotonic()
    spend(json.loads(login('a')[1])['SecretID'], 30_000)
    for _ in range(400):
        spend(json.loads(login('a')[1])['SecretID'], 490)
    fail_unless(path.stat().st_size < (75 << 20) + (80 << 10) * (time.monotonic() - began), 'the log is too long')
    fail_unless(any(login('a')[0] == 429 for _ in range(20_000)), 'the logins have no limit')
    check_equal(login('b')[0], 200)


@pytest.mark.full
def test_team_does_not_use_up_the_budget_of_the_autoscaler():
    agent = Agent(config=DEFAULT_AUDIT + 'plugin "autoscaler" {}').start(node=False)

    def submit(namespace, name, group_count, count):
        policy = {'evaluation_interval': '1s', 'cooldown': '0s', 'check': [{'c': [{'strategy': [{'fixed-value': [{'value': count}]}]}]}]}
        groups = [{'Name': f'g{i}', 'Count': 0, 'Update': {'MaxParallel': 0}, 'Scaling': {'Min': 0, 'Max': count, 'Enabled': True, 'Policy': policy},
                   'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': 'true'}}]} for i in range(group_count)]
        agent.put(f'/v1/namespace/{namespace}', {'Name': namespace})
        agent.put(f'/v1/jobs?namespace={namespace}', {'Job': {'ID': name, 'Namespace': namespace, 'TaskGroups': groups}})

    for i in range(20):
        submit('hostile', f'{i}{"<" * 100}', 25, 1_000_000)  # The servers refuse this count, so the autoscaler repeats it.
    agent.until(lambda: 'autoscaler hostile' in agent.log.read_text(), 'the end of the budget', 240)
    submit('other', 'web', 1, 2)
    agent.until(lambda: agent.get('/v1/job/web?namespace=other')['TaskGroups'][0]['Count'] == 2, 'the new count')


def test_refused_file_is_no_success():
    agent = Agent(config=DEFAULT_AUDIT).start()
    agent.put('/v1/jobs', {'Job': {'ID': 'j', 'TaskGroups': [{'Name': 'g', 'Tasks': [
        {'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sleep', 'args': ['600']}}]}]}})
    alloc = agent.wait_for_alloc('j')['ID']
    for route, token, status in ('cat/%s?path=x', '', 403), ('readat/%s?path=x&offset=0', '', 403), ('readat/%s?path=x', agent.token, 400):
        answer = request_send(agent, '/v1/client/fs/' + route % alloc, token)
        check_equal(answer[0], 200)  # as in Nomad
        check_equal(events_read(agent.data / 'audit/audit.log')[-1]['response'], {'status_code': status, 'error': answer[1]})


def test_client_refuses_a_request_whose_user_it_cannot_look_up():
    (server,), (client,) = cluster_start(1, 1, client_config='audit {\n enabled = true\n}')
    server.stop()
    with pytest.raises(Failure, match='audit log needs its user'):
        client.get('/v1/agent/self')
    server.start(node=False)
    client.until(lambda: client.get('/v1/agent/self'), 'an answer')


def test_delivery_guarantee():
    """A request that cannot be recorded is rejected, unless the sink has the guarantee "best-effort"."""
    full = '''
audit {
  enabled = true
  sink "full" {
    type               = "file"
    delivery_guarantee = "%s"
    format             = "json"
    path               = "/dev/full"
  }
}
'''
    agent = Agent(config=full % 'enforced').spawn()
    agent.until(lambda: request_send(agent, '/v1/jobs')[0] == 500, 'a rejected request')
    fail_unless('cannot be recorded in the audit log' in request_send(agent, '/v1/jobs')[1], 'the reason is missing')
    fail_unless(request_send(agent, '/ui/')[0] == 200, 'the web page is rejected, too')
    agent.until(lambda: 'No space left on device' in agent.log.read_text(), 'the reason in the log of the agent')
    # A reload replaces the sink.
    agent.config.write_text(agent.config.read_text().replace('"enforced"', '"best-effort"'))
    agent.proc.send_signal(signal.SIGHUP)
    agent.until(lambda: request_send(agent, '/v1/jobs', agent.token) == (200, '[]'), 'an answer after the reload')
    agent.close()


def test_events_in_syslog():
    """Events are sent to syslog. While it is not available, requests are rejected."""
    agent = Agent()
    path = agent.dir / 'syslog'
    agent.config.write_text(f'''
audit {{
  enabled = true
  sink "syslog" {{
    type = "syslog"
    path = "{path}"
  }}
}}
''')
    agent.spawn()
    agent.until(lambda: request_send(agent, '/v1/jobs')[0] == 500, 'a rejected request')
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as log:
        log.bind(str(path))
        path.chmod(0o666)  # as /dev/log
        log.settimeout(30)
        fail_unless(request_send(agent, '/v1/regions')[0] == 200, 'the request is rejected')  # this route needs no leader and no token
        line = log.recv(65536).decode()
        head, _, event = line.partition(': ')
        fail_unless(head.startswith('<') and 'nomad-audit[' in head, f'syslog got {head}')
        fail_unless(json.loads(event)['payload']['request']['endpoint'] == '/v1/regions', f'syslog got {event}')


@pytest.mark.parametrize('block, text', [
    ('sink "a" { format = "xml" }', 'write one of these values: json'),
    ('sink "a" { mode = "rw" }', 'octal number such as "0600"'),
    ('sink "a" { delivery_guarantee = "maybe" }', 'write one of these values: enforced best-effort'),
    ('filter "a" { stages = ["Received"] }', 'the stage "Received" does not exist'),
], ids=['format', 'mode', 'delivery_guarantee', 'stages'])
def test_wrong_settings(block, text):
    """'config validate' names the wrong setting and the possible values."""
    agent = Agent(config=f'audit {{\n  enabled = true\n  {block}\n}}\n'.replace('{ ', '{\n').replace(' }', '\n}'))
    check_contains(agent.cli('config', 'validate', str(agent.etc), code=1), text)


def test_sink_without_plugin():
    """A reload rejects a sink that can never receive an event. With a plugin block, the sink is accepted."""
    agent = Agent().start()
    audit = 'audit {\n  enabled = true\n  sink "a" {\n    type = "%s"\n    delivery_guarantee = "%s"\n  }\n}\n'
    agent.config.write_text(audit % ('lokii', 'enforced'))
    output = agent.cli('config', 'validate', str(agent.etc), code=None)
    fail_unless('type "lokii" is not' in output, f'config validate prints: {output}')
    agent.proc.send_signal(signal.SIGHUP)
    agent.until(lambda: 'the previous settings of the audit log stay in use' in agent.log.read_text(), 'the rejection in the log')
    fail_unless(request_send(agent, '/v1/jobs', agent.token)[0] == 200, 'the request is rejected')
    agent.stop()
    agent.config.write_text(audit % ('loki', 'best-effort') + 'plugin "loki" {\n  config {\n    url = "http://127.0.0.1:1"\n  }\n}\n')
    agent.start()


class SmallIndex(http.server.BaseHTTPRequestHandler):
    """Stores one document for each ID, as Elasticsearch does, and refuses more than `limit` documents in a request. Also refuses "poison"."""

    def do_POST(self):
        lines = [json.loads(line) for line in self.rfile.read(int(self.headers['Content-Length'])).splitlines()]
        self.server.is_open.wait()
        fits, items = len(lines) <= 2 * self.server.limit, []
        for action, document in zip(lines[::2], lines[1::2]) if fits else ():
            is_new = self.server.documents.setdefault(action['create']['_id'], document) is document
            items.append({'create': {'status': 400 if 'poison' in str(document) else 201 if is_new else 409}})
        if {item['create']['status'] for item in items} == {201, 400}:
            self.server.has_mixed_batch = True
        body = json.dumps({'errors': True, 'items': items}).encode()
        self.send_response(200 if fits else 413)
        self.send_header('Content-Length', str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.mark.parametrize('limit', [1000, 4])
def test_log_server_stores_each_event(limit):
    """Events arrive in a large batch and then in small ones. No job can write lines with their source."""
    with http.server.ThreadingHTTPServer(('127.0.0.1', 0), SmallIndex) as index:
        index.limit, index.documents, index.is_open = limit, {}, threading.Event()
        threading.Thread(target=index.serve_forever, daemon=True).start()
        agent = Agent(config='audit {\n enabled = true\n sink "a" {\n type = "elasticsearch"\n delivery_guarantee = "best-effort"\n}\n}\n'
                             f'plugin "elasticsearch" {{\n config {{\n url = "http://127.0.0.1:{index.server_port}"\n}}\n}}\n').start()
        for name, count in ('many', 20), ('one', 1):
            for _ in range(count):
                agent.get(f'/v1/jobs?prefix={name}')
            index.is_open.set()
            agent.until(lambda name=name, count=count: str(index.documents.copy()).count(f'prefix={name}') == 2 * count, f'the events of "{name}"')
        source = next(iter(index.documents.copy().values()))['nomad']['namespace']
        check_contains(agent.cli('namespace', 'apply', source, code=1), 'invalid name')
        index.shutdown()


def test_refused_event_fails_only_its_request():
    """Concurrent requests share a batch."""
    with http.server.ThreadingHTTPServer(('127.0.0.1', 0), SmallIndex) as index, concurrent.futures.ThreadPoolExecutor(16) as pool:
        index.limit, index.documents, index.is_open, index.has_mixed_batch = 1000, {}, threading.Event(), False
        index.is_open.set()
        threading.Thread(target=index.serve_forever, daemon=True).start()
        agent = Agent(config='audit {\n enabled = true\n sink "a" {\n type = "elasticsearch"\n delivery_guarantee = "enforced"\n}\n}\n'
                             f'plugin "elasticsearch" {{\n config {{\n url = "http://127.0.0.1:{index.server_port}"\n}}\n}}\n').start()
        answers = set()

        def list_jobs(prefix):
            try:
                return prefix, agent.get(f'/v1/jobs?prefix={prefix}') == []
            except Failure:
                return prefix, False

        def send_round():
            answers.update(pool.map(list_jobs, ['poison', 'plain'] * 16))
            return index.has_mixed_batch
        agent.until(send_round, 'a batch with both kinds of events')
        assert answers == {('poison', False), ('plain', True)}
        index.shutdown()


def test_follower_names_the_user_of_a_new_token():
    """The leader accepts a token before the follower has it."""
    servers, _ = cluster_start(servers=3, clients=0, server_config='audit { enabled = true }')
    leader = next(server for server in servers if f'{server.ip}:{server.rpc}' == servers[0].get('/v1/status/leader'))
    follower = next(server for server in servers if server is not leader)
    connection = follower.connection()
    for number in range(20):
        token = leader.put('/v1/acl/token', {'Name': 'new', 'Type': 'management'})['SecretID']
        connection.request('PUT', f'/v1/var/v{number}', b'{"Items": {"a": "b"}}', {'X-Nomad-Token': token})
        with connection.getresponse() as answer:
            check_equal(answer.status, 200)
            answer.read()
    events = events_read(follower.data / 'audit/audit.log')
    check_equal({event['auth']['name'] for event in events if '/v1/var/' in event['request']['endpoint']}, {'new'})


def test_unknown_token_gets_answers_without_a_leader():
    """The follower asks its leader about the token, and this leader is frozen."""
    servers, _ = cluster_start(servers=3, clients=0, server_config='audit { enabled = true }')
    follower = next(server for server in servers if f'{server.ip}:{server.rpc}' != servers[0].get('/v1/status/leader'))
    for server in set(servers) - {follower}:
        server.proc.send_signal(signal.SIGSTOP)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        answers = pool.map(request_send, [follower] * 2, ['/v1/acl/token/self', '/v1/jobs?stale'], ['12345678-1234-4234-8234-123456789012', ''])
        unknown, anonymous = answers
    assert unknown[0] == 500 and 'the servers do not answer' in unknown[1]
    check_equal(anonymous, (403, 'Permission denied'))
    assert 'audit log' not in request_send(follower, '/v1/agent/health', '12345678-1234-4234-8234-123456789012')[1]


@pytest.mark.parametrize('user', ['token', 'task'])
@pytest.mark.full_cases('token')
def test_restarted_follower_names_the_user(user):
    """The first request arrives before the follower has a leader, and waits for one."""
    servers, clients = cluster_start(servers=3, clients=int(user == 'task'), server_config='audit { enabled = true }')
    follower = next(server for server in servers if f'{server.ip}:{server.rpc}' != servers[0].get('/v1/status/leader'))
    follower.put('/v1/var/nomad/jobs/w', {'Items': {'a': 'b'}})
    if user == 'token':
        token = follower.put('/v1/acl/token', {'Name': 'ann', 'Type': 'management'})['SecretID']
        request = 'PUT', '/v1/var/nomad/jobs/w?early', b'{"Items": {"a": "b"}}'
    else:
        task = {'Name': 't', 'Driver': 'raw_exec', 'Identity': {'File': True}, 'Config': {'command': '/bin/sleep', 'args': ['600']}}
        follower.put('/v1/jobs', {'Job': {'ID': 'w', 'TaskGroups': [{'Name': 'g', 'Tasks': [task]}]}})
        token = wait_until(lambda: list(clients[0].data.parent.glob('**/t/secrets/nomad_token')), 'the identity')[0].read_text().strip()
        request = 'GET', '/v1/var/nomad/jobs/w?early', None

    def send():
        with contextlib.closing(follower.connection(20)) as connection, contextlib.suppress(OSError):
            connection.request(*request, {'X-Nomad-Token': token})
            return connection.getresponse().status == 200

    for _ in range(3):
        follower.stop()
        follower.spawn()
        wait_until(send, 'the request')
    users = [event['auth'] for event in events_read(follower.data / 'audit/audit.log')
             if '?early' in event['request']['endpoint'] and event.get('response', {}).get('status_code') == 200]
    assert len(users) == 3 and 'unknown' not in str(users).lower(), users


def test_conflict_records_no_variable():
    """The answer to a conflict contains the stored variable."""
    agent = Agent(config='audit { enabled = true }', jobs=False).start(node=False)
    agent.cli('var', 'put', 'db', f'password={SECRET_VALUE}')
    agent.cli('var', 'put', 'db', 'password=new', code=1)
    agent.cli('var', 'purge', '-check-index=1', 'db', code=1)
    log = (agent.data / 'audit/audit.log').read_text()
    assert log.count('"status_code":409') == 2 and SECRET_VALUE not in log


def test_differences_are_recorded_only_for_users():
    """The answer contains the global tokens. A user sends the call through another region."""
    west, east = (server for (server,), _ in regions_start(['west', 'east'], clients=0, server_config='audit { enabled = true }'))
    token = west.put('/v1/acl/token', {'Name': 'Mallory', 'Type': 'management'})
    Session(east, lambda *_: {}).call('Region.Differences', {'Region': 'west', 'AuthToken': token['SecretID'], 'Kind': 'tokens', 'Compare': True})
    events = [event for event in events_read(west.data / 'audit/audit.log') if 'Region.Differences' in json.dumps(event)]
    check_equal({event['auth']['name'] for event in events}, {'Mallory'})
