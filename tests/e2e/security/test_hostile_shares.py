# SPDX-License-Identifier: Apache-2.0
"""Work that a job repeats or never ends leaves room for the other jobs of the node."""
import contextlib
import http.server
import os
import resource
import socket
import ssl
import subprocess
import threading

import pytest

from lib import Agent, check_contains, cluster_start, free_ports
from lib.hostile import job_events, job_submit, shell
from lib.registry import Registry

SLEEP = shell('exec sleep 3600')
SECOND = 10**9


class SilentServer:
    """Accepts connections, and never answers."""

    def __init__(self):
        self.listener, self.connections = socket.create_server(('127.0.0.1', *free_ports(1)), backlog=1024), []
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            self.connections.append(self.listener.accept()[0])


def agent_start(config=''):
    """Starts an agent that can open 512 files."""
    agent = Agent(config=config).start()
    agent.cli('namespace', 'apply', 'other')
    subprocess.run(['prlimit', '--nofile=512', f'--pid={agent.proc.pid}'], user='nomad', group='nomad', check=True)
    return agent


def group_submit(agent, tasks, **group):
    common = {'Driver': 'exec', 'Config': {'command': '/bin/false'}, 'Resources': {'CPU': 1, 'MemoryMB': 10}}
    group |= {'Name': 'g', 'Tasks': [common | task | {'Name': f't{i}'} for i, task in enumerate(tasks)]}
    agent.put('/v1/jobs', {'Job': {'ID': 'hostile', 'Namespace': 'other', 'TaskGroups': [group]}})


def hostile_allocs(agent):
    return agent.get('/v1/job/hostile/allocations?namespace=other')


def hostile_stop(agent):
    agent.cli('job', 'stop', '-detach', '-namespace', 'other', 'hostile')
    agent.until(lambda: hostile_allocs(agent)[0]['ClientStatus'] in ('complete', 'failed'), 'the stop')


def test_restarts_without_delay_slow_down():
    agent = agent_start()
    group_submit(agent, [{}], RestartPolicy={'Attempts': 10**9, 'Delay': 0, 'Interval': 3600 * SECOND, 'Mode': 'delay'})
    state = agent.until(lambda: [state for alloc in hostile_allocs(agent) for state in (alloc['TaskStates'] or {}).values()
                                 if state['Restarts'] >= 16], 'many restarts')[0]
    assert max(event['StartDelay'] for event in state['Events']) >= SECOND


def test_hanging_checks_leave_descriptors():
    def submit(name, port, count, **options):
        checks = ''.join(f'check {{\n name = "c{i}"\n type = "http"\n path = "/v2/"\n interval = "1s"\n timeout = "1h"\n}}\n' for i in range(count))
        job_submit(agent, name, SLEEP, kind='service', group=f'network {{\n port "p" {{\n static = {port}\n}}\n}}',
                   task=f'service {{\n name = "{name}"\n provider = "nomad"\n port = "p"\n{checks}}}', **options)

    agent, silent = agent_start(), SilentServer()
    share = 64 // 3  # an eighth of the files, and three for each check
    submit('hostile', silent.port, 600, namespace='other')
    agent.until(lambda: len(silent.connections) >= share, 'the checks')
    submit('plain', Registry(port=free_ports(1)[0]).server_port, 1)
    alloc = agent.wait_for_alloc('plain', 'running')
    agent.until(lambda: 'http ok' in str(agent.get(f'/v1/client/allocation/{alloc["ID"]}/checks')), 'the check of another namespace')
    assert len(silent.connections) == share
    silent.connections[0].close()
    agent.until(lambda: len(silent.connections) > share, 'a check that has waited')
    hostile_stop(agent)


def test_hanging_downloads_leave_processes():
    agent, silent = agent_start(), SilentServer()
    group_submit(agent, [{'Artifacts': [{'GetterSource': f'http://127.0.0.1:{silent.port}/{i}'} for i in range(3)]}] * 24)
    agent.until(lambda: len(silent.connections) >= 64, 'the downloads')
    registry = Registry()
    registry.files['/file'] = b'text'
    job_submit(agent, 'plain', shell('test -s /local/file'), task=f'artifact {{\n source = "http://{registry.address}/file"\n}}')
    check_contains(job_events(agent, 'plain'), 'Exit Code: 0')
    assert len(silent.connections) == 64
    hostile_stop(agent)


def test_watches_leave_streams_of_the_session():
    """The last variable is beyond the share of its namespace."""
    (server,), (client,) = cluster_start(1, 1)
    server.cli('namespace', 'apply', 'other')
    lists = '{{range $i := loop 4200}}{{range nomadVarList (printf "nomad/jobs/hostile/%d" $i)}}{{.Path}}{{end}}{{end}}'
    last = '{{if nomadVarExists "nomad/jobs/hostile"}}changed{{end}}'
    group_submit(server, [{'Config': {'command': '/bin/sleep', 'args': ['600']}, 'Resources': {'CPU': 1, 'MemoryMB': 512},
                           'Templates': [{'DestPath': 'local/f', 'EmbeddedTmpl': lists + last, 'ChangeMode': 'noop'}]}])
    alloc = server.until(lambda: [alloc for alloc in hostile_allocs(server) if alloc['ClientStatus'] == 'running'], 'the start')[0]
    job_submit(server, 'plain', shell('test -s /local/f'), task='template {\n destination = "local/f"\n data = "{{nomadServices}}"\n}')
    check_contains(job_events(server, 'plain'), 'Exit Code: 0')
    server.put('/v1/var/nomad/jobs/hostile?namespace=other', {'Items': {'a': 'b'}})
    server.until(lambda: (client.data / 'alloc' / alloc['ID'] / 't0/local/f').read_text() == 'changed', 'the change')
    assert 'session shutdown' not in client.log.read_text()


@pytest.mark.full
def test_forwarded_queries_leave_streams_of_the_session():
    (server,), (client,) = cluster_start(1, 1, client_config='limits {\n http_max_conns_per_client = 0\n}')
    job_submit(server, 'old', SLEEP, kind='service')
    server.wait_for_alloc('old')
    resource.setrlimit(resource.RLIMIT_NOFILE, (10_000, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    context = ssl._create_unverified_context()
    with contextlib.ExitStack() as stack:
        for _ in range(2600):
            last = stack.enter_context(context.wrap_socket(socket.create_connection(('127.0.0.1', client.http), timeout=60)))
            last.sendall(b'GET /v1/acl/auth-methods?index=999999999&wait=10m HTTP/1.1\r\nHost: x\r\n\r\n')
        check_contains(last.recv(4096).decode(), ' 429 ')
        assert client.get('/v1/jobs')
        server.cli('job', 'stop', '-detach', 'old')
        server.wait_for_alloc('old', 'complete')
        job_submit(server, 'plain', shell('true'))
        check_contains(job_events(server, 'plain'), 'Exit Code: 0')
    client.until(lambda: client.get('/v1/jobs?index=1'), 'a blocking query after the flood')


def test_secret_blocks_leave_streams_of_the_session():
    (server,), (client,) = cluster_start(1, 1)
    server.put('/v1/var/nomad/jobs/hostile', {'Items': {'a': 'b'}})
    secrets = ''.join(f'secret "s{i}" {{\n provider = "nomad"\n path = "nomad/jobs/hostile"\n change_mode = "rollout"\n}}\n' for i in range(256))
    job_submit(server, 'hostile', shell('sleep 600'), kind='service', memory=16, group='count = 18', task=secrets)
    server.until(lambda: [alloc['ClientStatus'] for alloc in server.allocs('hostile')] == ['running'] * 18, 'the starts')
    server.until(lambda: 'server watches' in client.log.read_text(), 'the exhausted share')
    job_submit(server, 'plain', shell('true'))
    check_contains(job_events(server, 'plain'), 'Exit Code: 0')
    assert 'session shutdown' not in client.log.read_text()


def test_hanging_lookups_leave_descriptors():
    asked, is_open = set(), threading.Event()

    class Consul(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            if '/kv/slow' in self.path:
                asked.add(self.path.partition('?')[0])
                is_open.wait()
            self.send_response(404)
            self.send_header('X-Consul-Index', '1')
            self.end_headers()

        def log_message(self, *_):
            pass

    consul = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Consul)
    consul.socket.listen(1024)
    threading.Thread(target=consul.serve_forever, daemon=True).start()
    agent = agent_start(f'consul {{\n address = "127.0.0.1:{consul.server_port}"\n}}')
    group_submit(agent, [{'Templates': [{'DestPath': 'local/f', 'EmbeddedTmpl': ''.join(f'{{{{key "slow{i}"}}}}' for i in range(100))}]}])
    agent.until(lambda: len(asked) >= 64, 'the lookups')
    job_submit(agent, 'plain', shell('true'), task='template {\n destination = "local/f"\n data = "{{keyOrDefault `a` `b`}}"\n}')
    check_contains(job_events(agent, 'plain'), 'Exit Code: 0')
    connections = subprocess.check_output(['ss', '-Htn', 'state', 'established', 'dst', f'127.0.0.1:{consul.server_port}'])
    assert len(connections.splitlines()) < 90  # The plugin has its own connections.
    is_open.set()
    agent.until(lambda: len(asked) == 100, 'the lookups that have waited')
    hostile_stop(agent)


def requests_open(stack, agent, path, count):
    """Sends a request with the management token on each of many connections, and returns these."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (10_000, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    context = ssl._create_unverified_context()
    opened = [stack.enter_context(context.wrap_socket(socket.create_connection(('127.0.0.1', agent.http), timeout=120))) for _ in range(count)]
    for connection in opened:
        connection.sendall(f'GET {path} HTTP/1.1\r\nHost: x\r\nX-Nomad-Token: {agent.cli_env["NOMAD_TOKEN"]}\r\n\r\n'.encode())
    return opened


@pytest.mark.parametrize('load', ['answers', 'logs', 'events'])
@pytest.mark.full_cases('logs')
def test_excess_of_one_user_ends_no_other_stream(load):
    limits = 'limits {\n http_max_conns_per_client = 0\n}'
    (server,), (client,) = cluster_start(1, 1, server_config=limits, client_config=limits)
    job_submit(server, 'web', shell('echo up; exec sleep 3600'), kind='service')
    alloc = server.wait_for_alloc('web')['ID']
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/true'},
            'Templates': [{'DestPath': f'local/{i}', 'EmbeddedTmpl': 'x' * 100_000} for i in range(80)]}
    server.put('/v1/jobs', {'Job': {'ID': 'big', 'Type': 'batch', 'ParameterizedJob': {}, 'TaskGroups': [{'Name': 'g', 'Tasks': [task]}]}})
    with contextlib.ExitStack() as stack:
        session = stack.enter_context(subprocess.Popen([server.bin, 'alloc', 'exec', '-t=false', alloc, '/bin/cat'], env=os.environ | server.cli_env,
                                                       stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1))
        stack.callback(session.kill)
        session.stdin.write('before\n')
        check_contains(session.stdout.readline(), 'before')
        if load == 'answers':
            opened = requests_open(stack, client, '/v1/job/big', 150)
        elif load == 'events':
            opened = requests_open(stack, client, '/v1/event/stream?topic=Job&index=1', 60)
        else:
            opened = requests_open(stack, server, f'/v1/client/fs/logs/{alloc}?task=t&type=stdout&follow=true', 2100)
        statuses = {connection.recv(12).decode()[9:] for connection in opened}
        assert statuses == {'200', '429'} or (load, statuses) == ('events', {'200'})
        server.put('/v1/var/nomad/jobs/reader', {'Items': {'a': 'x' * 20_000}})
        job_submit(server, 'reader', shell('test -s /local/f'),
                   task='template {\n destination = "local/f"\n data = "{{ with nomadVar `nomad/jobs/reader` }}{{ .a }}{{ end }}"\n}')
        check_contains(job_events(server, 'reader'), 'Exit Code: 0')
        session.stdin.write('x' * 60_000 + 'after\n')
        check_contains(session.stdout.readline(), 'after')


@pytest.mark.parametrize('resource', ['port', 'disk'])
def test_priority_evicts_no_other_namespace(resource):
    agent = Agent().start()
    node = agent.get(f'/v1/node/{agent.get("/v1/nodes")[0]["ID"]}')
    group = {'Networks': [{'ReservedPorts': [{'Label': 'p', 'Value': 8080}]}]} if resource == 'port' else {
        'EphemeralDisk': {'SizeMB': node['NodeResources']['Disk']['DiskMB'] * 6 // 10}}

    def submit(namespace, priority):
        task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/sh', 'args': ['-c', f'exec sleep 3600.{priority}']},
                'Resources': {'CPU': 20, 'MemoryMB': 32}}
        agent.cli('namespace', 'apply', namespace)
        return agent.put('/v1/jobs', {'Job': {'ID': 'j', 'Namespace': namespace, 'Type': 'system', 'Priority': priority,
                                              'TaskGroups': [{'Name': 'g', 'Tasks': [task]} | group]}})['EvalID']

    def find_process(priority):
        return subprocess.run(['pgrep', '-fx', f'sleep 3600.{priority}'], capture_output=True).stdout

    submit('shop', 50)
    victim = agent.until(lambda: find_process(50), 'the victim')
    evaluation = submit('team', 100)
    agent.until(lambda: agent.get(f'/v1/evaluation/{evaluation}?namespace=team')['FailedTGAllocs'], 'a failed placement')
    assert find_process(50) == victim
    submit('default', 90)
    agent.until(lambda: find_process(90) and not find_process(50), 'the preemption by the operator')
