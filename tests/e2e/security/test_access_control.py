# SPDX-License-Identifier: Apache-2.0
"""Access control: the first token, policies, tokens of workloads, and the rights for commands and files of tasks."""
import concurrent.futures
import contextlib
import json
import os
import pathlib
import socket
import subprocess

import pytest

from lib import BUILD, Agent, Failure, PlainAgent, check_contains, cluster_start

JOB = '''
job "web" {
  type = "service"
  group "app" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "cat local/greeting; exec sleep 1000"]
      }
      identity {
        env  = true
      }
      action "whoami" {
        command = "id"
        args    = ["-u"]
      }
      template {
        data        = "{{ with nomadVar \\"nomad/jobs/web\\" }}{{ .greeting }}{{ end }}"
        destination = "local/greeting"
      }
      resources {
        cpu    = 20
        memory = 20
      }
    }
  }
}
'''

# A task that ignores the signal to stop, so that it runs for a while after its job is gone.
STUBBORN = '''
job "stubborn" {
  group "app" {
    task "main" {
      driver       = "raw_exec"
      kill_timeout = "25s"
      config {
        command = "/bin/sh"
        args    = ["-c", "trap '' INT TERM; echo %s; while :; do sleep 1; done"]
      }
      resources {
        cpu    = 20
        memory = 20
      }
    }
  }
}
'''

READER = '''
namespace "default" {
  policy = "read"
  variables {
    path "open/*" {
      capabilities = ["read"]
    }
  }
}
'''


def job_start(agent):
    """Runs JOB, and returns the ID of its allocation."""
    agent.cli('var', 'put', 'nomad/jobs/web', 'greeting=good day')
    agent.cli('job', 'run', '-detach', '-', stdin=JOB)
    return agent.wait_for_alloc('web')['ID']


@pytest.mark.quick
def test_bootstrap_by_hand():
    """In a cluster with a hand-written configuration, which 'cluster create' has not given a token, 'acl bootstrap' works once."""
    agent = PlainAgent(BUILD, config='acl {\n  enabled = true\n}\n').start(node=False)
    check_contains(agent.cli('job', 'status', code=1), 'Permission denied')
    root = json.loads(agent.cli('acl', 'bootstrap', '-json'))['SecretID']
    check_contains(agent.cli('acl', 'bootstrap', code=1, NOMAD_CLI_SHOW_HINTS=''), 'already done', 'server/acl-bootstrap-reset')
    made = json.loads(agent.cli('operator', 'api', '/v1/operator/scheduler/configuration', NOMAD_TOKEN=root))
    if made['SchedulerConfig']['CreateIndex'] != 5:
        raise Failure(f'the first log entries of a new cluster differ from those of Nomad: {made}')
    agent.stop()


@pytest.mark.quick
def test_tokens_and_policies():
    """The first token creates policies and other tokens. Each token has the rights of its policies."""
    agent = Agent().start()
    output = agent.cli('job', 'status', NOMAD_TOKEN='', code=1)
    if 'Permission denied' not in output:
        raise Failure(f'a request without a token returns: {output}')
    again = agent.cli('acl', 'bootstrap', NOMAD_TOKEN='', code=1, NOMAD_CLI_SHOW_HINTS='')
    if 'already done' not in again or 'server/acl-bootstrap-reset' not in again:
        raise Failure(f'a second bootstrap returns: {again}')
    agent.cli('acl', 'policy', 'apply', '-description', 'looks', 'reader', '-', stdin=READER)
    made = json.loads(agent.cli('acl', 'token', 'create', '-json', '-name', 'r', '-policy', 'reader'))
    reader = made['SecretID']
    idle = agent.cli('acl', 'token', 'create', '-name', 'i', '-policy', 'reeder', NOMAD_CLI_SHOW_HINTS='')
    if 'The policy "reeder" does not exist' not in idle or 'did you mean "reader"?' not in idle:
        raise Failure(f'no warning for a token with an unknown policy: {idle}')
    agent.cli('var', 'put', 'open/a', 'k=seen')
    agent.cli('var', 'put', 'shut/a', 'k=hidden')
    for kind in ('policy', 'token'):
        if 'Hash' in (output := agent.cli('acl', kind, 'list', '-json')):
            raise Failure(f'the list contains hashes: {output}')
    if 'No namespaces found' not in (output := agent.cli('namespace', 'list', NOMAD_TOKEN='')):
        raise Failure(f'namespaces are listed without a token: {output}')
    if 'seen' not in agent.cli('var', 'get', 'open/a', NOMAD_TOKEN=reader):
        raise Failure('the policy allows to read the variable, but the token cannot')
    agent.cli('var', 'get', 'shut/a', NOMAD_TOKEN=reader, code=1)
    agent.cli('job', 'status', NOMAD_TOKEN=reader)
    agent.cli('node', 'status', NOMAD_TOKEN=reader, code=1)
    agent.cli('acl', 'token', 'delete', made['AccessorID'])
    if 'does not know the token of NOMAD_TOKEN' not in (output := agent.cli('job', 'status', NOMAD_TOKEN=reader, code=1, NOMAD_CLI_SHOW_HINTS='')):
        raise Failure(f'a request with a deleted token returns: {output}')
    if 'is not a token' not in (output := agent.cli('job', 'status', NOMAD_TOKEN='abc', code=1, NOMAD_CLI_SHOW_HINTS='')):
        raise Failure(f'a request with a malformed token returns: {output}')
    if 'The policy "never" did not exist' not in (output := agent.cli('acl', 'policy', 'delete', 'never', NOMAD_CLI_SHOW_HINTS='')):
        raise Failure(f'the deletion of an unknown policy returns: {output}')


def test_durations_of_auth_method():
    """'acl auth-method create' prints durations in the format of Go, and 0s for a leeway that is not set."""
    agent = Agent().start()
    config = {'JWTValidationPubKeys': ['x'], 'BoundAudiences': ['a'], 'NotBeforeLeeway': '90s'}
    output = agent.cli('acl', 'auth-method', 'create', '-name', 'm', '-type', 'JWT', '-max-token-ttl', '1h',
                       '-token-locality', 'local', '-config', '-', stdin=json.dumps(config))
    for line in ('Expiration Leeway          = 0s', 'NotBefore Leeway           = 1m30s'):
        if line not in output.splitlines():
            raise Failure(f'no line {line!r} in\n{output}')


@pytest.mark.quick
def test_rights_of_workloads():
    """A task can read the variables of its own job only. Other callers need a capability for commands and logs of the task."""
    agent = Agent().start()
    agent.cli('acl', 'policy', 'apply', 'reader', '-', stdin=READER)
    reader = json.loads(agent.cli('acl', 'token', 'create', '-json', '-policy', 'reader'))['SecretID']
    agent.cli('var', 'put', 'nomad/jobs/web', 'greeting=good day')
    agent.cli('var', 'put', 'nomad/jobs/other', 'greeting=not yours')
    agent.cli('job', 'run', '-', NOMAD_TOKEN=reader, stdin=JOB, code=1)
    agent.cli('job', 'run', '-detach', '-', stdin=JOB)
    task = agent.wait_for_alloc('web')['ID']
    agent.until(lambda: agent.cli('alloc', 'logs', task) == 'good day', 'the greeting in the log')
    if agent.cli('alloc', 'exec', task, 'echo', 'in') != 'in\n':
        raise Failure('a command in the task has no output')
    agent.cli('alloc', 'exec', task, 'echo', 'in', NOMAD_TOKEN=reader, code=1)
    agent.cli('alloc', 'logs', task, NOMAD_TOKEN=reader, code=1)
    own = agent.cli('alloc', 'exec', task, '/bin/sh', '-c', 'echo $NOMAD_TOKEN').strip()
    if 'good day' not in agent.cli('var', 'get', 'nomad/jobs/web', NOMAD_TOKEN=own):
        raise Failure('the task cannot read the variables of its job')
    agent.cli('var', 'get', 'nomad/jobs/other', NOMAD_TOKEN=own, code=1)
    agent.cli('var', 'put', 'nomad/jobs/web', 'greeting=x', NOMAD_TOKEN=own, code=1)
    agent.cli('job', 'stop', '-detach', '-purge', 'web')


@pytest.mark.quick
def test_deleted_token_ends_streams():
    """Streams end when their token is deleted. Pages of other origins cannot run commands in tasks."""
    agent = Agent().start()
    agent.cli('acl', 'policy', 'apply', 'watcher', '-',
              stdin='namespace "default" { capabilities = ["read-job", "read-logs", "alloc-exec", "alloc-node-exec"] }')
    made = json.loads(agent.cli('acl', 'token', 'create', '-json', '-policy', 'watcher'))
    task = job_start(agent)

    def stream_open(path, **headers):
        http = agent.connection()
        http.request('GET', path, headers={'X-Nomad-Token': made['SecretID'], **headers})
        return http.getresponse()

    streams = [stream_open('/v1/event/stream?topic=Job'),
               stream_open(f'/v1/client/fs/logs/{task}?task=main&type=stdout&follow=true')]
    for res in streams:
        if res.status != 200 or not res.read(1):
            raise Failure(f'a stream does not start: status {res.status}')
    socket = {'Connection': 'Upgrade', 'Upgrade': 'websocket', 'Sec-WebSocket-Version': '13',
              'Sec-WebSocket-Key': 'dGhlIHNhbXBsZSBub25jZQ=='}
    run_true = f'/v1/client/allocation/{task}/exec?task=main&command=%5B%22true%22%5D'
    for origin, status in (('http://elsewhere.example', 403), (agent.addr, 101)):
        got = stream_open(run_true, Origin=origin, **socket).status
        if got != status:
            raise Failure(f'a command from a page of {origin} returns the status {got}, not {status}')
    agent.cli('acl', 'token', 'delete', made['AccessorID'])
    for res in streams:
        res.read()  # returns when the stream ends, or fails after the timeout
    agent.cli('job', 'stop', '-detach', '-purge', 'web')


MARK = 'c4nary'


def request_send(agent, method, path, body, token):
    """Returns status and text of the answer."""
    http = agent.connection()
    http.request(method, path, body and json.dumps(body), {'X-Nomad-Token': token} if token else {})
    res = http.getresponse()
    return res.status, res.read().decode(errors='replace')


@pytest.mark.quick
def test_client_does_not_lend_its_identity():
    """The agent of a node has an identity of its own. It does not use it for requests of callers without a valid token."""
    (server,), (client,) = cluster_start(clients=1)
    root = server.token
    node = server.get('/v1/nodes')[0]['ID']
    server.put('/v1/var/nomad/jobs/web', {'Path': 'nomad/jobs/web', 'Items': {'greeting': MARK}})
    server.cli('job', 'run', '-detach', server.job_file(JOB))
    alloc = server.wait_for_alloc('web')['ID']
    logs = f'/v1/client/fs/logs/{alloc}?task=main&type=stdout&plain=true'
    server.until(lambda: server.get(logs) == MARK, 'the output of the task')
    reads = ['jobs', 'job/web', 'allocations', f'allocation/{alloc}', 'nodes', f'node/{node}', 'vars', 'var/nomad/jobs/web',
             'acl/tokens', 'acl/policies', 'agent/self', 'agent/host', 'agent/monitor', 'client/stats', 'event/stream',
             f'client/allocation/{alloc}/stats', f'client/allocation/{alloc}/snapshot', logs.removeprefix('/v1/'),
             *(f'client/fs/{verb}/{alloc}?path=main/local/greeting&limit=9&offset=0' for verb in ('cat', 'readat', 'stream', 'stat')),
             f'client/fs/ls/{alloc}?path=main/local']
    writes = [('PUT', 'jobs', {'Job': {'ID': 'more'}}), ('DELETE', 'job/web?purge=true', None), ('PUT', 'system/gc', None),
              ('PUT', f'node/{node}/drain', {'DrainSpec': {'Deadline': 1}}), ('PUT', f'allocation/{alloc}/stop', {}),
              ('PUT', f'client/allocation/{alloc}/signal', {'Signal': 'KILL', 'Task': 'main'}),
              ('PUT', f'client/allocation/{alloc}/restart', {}), ('PUT', f'client/gc?node_id={node}', None),
              ('POST', 'client/metadata', {'Meta': {'a': 'b'}}), ('PUT', 'var/open', {'Path': 'open', 'Items': {'a': 'b'}}),
              ('PUT', 'acl/token', {'Name': 'x', 'Type': 'management'}), ('PUT', 'agent/servers?address=127.0.0.1:1', None)]
    for token in '', 'junk', '10000000-0000-4000-8000-0000000000aa':
        for agent in client, server:
            for method, path, body in [('GET', path, None) for path in reads] + writes:
                status, text = request_send(agent, method, f'/v1/{path}', body, token)
                refused = status >= 400 or text.strip() in ('[]', '') or 'denied' in text or 'failed to parse signed token' in text
                if MARK in text or 'main' in text or not refused:
                    raise Failure(f'{method} {path} with the token "{token}": {status} {text[:300]}')
    for token, warned in ('', True), ('junk', True), (root, False):
        status, text = request_send(server, 'PUT', f'/v1/agent/join?address=127.0.0.1:{server.serf}', None, token)
        if status != 200 or ('anonymous server join' in text) != warned:
            raise Failure(f'a join with the token "{token}" returns: {status} {text}')
    # An exchange with a silent address continues after its caller has left. Anonymous callers can start four of them.
    with concurrent.futures.ThreadPoolExecutor(5) as pool, socket.create_server(('127.0.0.1', 0)) as silent, contextlib.ExitStack() as exchanges:
        join = f'/v1/agent/join?address=127.0.0.1:{silent.getsockname()[1]}'
        silent.settimeout(60)
        for _ in range(4):
            with contextlib.closing(server.connection()) as caller:
                caller.request('PUT', join)
                exchanges.enter_context(silent.accept()[0])
        more = [pool.submit(request_send, server, 'PUT', join, None, '') for _ in range(5)]
        check_contains(next(concurrent.futures.as_completed(more)).result()[1], 'too many joins are in progress')
    if [a['ID'] for a in server.allocs('web', 'running')] != [alloc] or server.get('/v1/jobs')[1:]:
        raise Failure('a request without a valid token has changed the jobs')
    server.call('DELETE', '/v1/job/web?purge=true')
    server.until(lambda: not server.allocs('web', 'running'), 'the end of the task')


def test_anonymous_join_with_hostile_addresses():
    """A caller without a token neither takes all threads for name lookups, nor reaches Unix sockets."""
    def join(address, token=''):
        return request_send(server, 'PUT', f'/v1/agent/join?address={address}', None, token)[1]

    pathlib.Path('/etc/resolv.conf').write_text('nameserver 127.0.0.1\noptions timeout:30 attempts:5\n')
    (server,), _ = cluster_start(clients=0)
    check_contains(join(f'localhost:{server.serf}'), '"num_joined":1')
    with socket.socket(type=socket.SOCK_DGRAM) as names, contextlib.closing(server.connection()) as caller:
        names.bind(('127.0.0.1', 53))
        names.settimeout(60)
        caller.request('PUT', '/v1/agent/join?address=hanging.test')
        while b'hanging' not in names.recv(512):
            pass
        check_contains(join('second.test'), 'a name lookup is in progress')
        check_contains(join(f'localhost:{server.serf}', server.token), '"num_joined":1')
        check_contains(join('127.0.0.1:1'), 'connection refused')
    check_contains(join('unix:///none'), 'the address is not host:port')


def test_forgotten_allocations():
    """A node still runs an allocation that the servers do not know any more: only callers with the right can read its files."""
    (server,), (client,) = cluster_start(clients=1)
    root = server.token
    server.cli('operator', 'snapshot', 'save', 'before.snap')
    server.cli('job', 'run', '-detach', server.job_file(STUBBORN % MARK))
    alloc = server.wait_for_alloc('stubborn')['ID']
    logs = f'/v1/client/fs/logs/{alloc}?task=main&type=stdout&plain=true'
    server.until(lambda: MARK in server.get(logs), 'the output of the task')
    server.cli('operator', 'snapshot', 'restore', 'before.snap')
    server.until(lambda: not server.get('/v1/jobs'), 'servers without the job')
    status, text = request_send(client, 'GET', logs, None, root)
    if status != 200 or MARK not in text:
        raise Failure(f'the log of the task cannot be read any more: {status} {text}')
    status, text = request_send(client, 'GET', logs, None, '')
    if status != 403:
        raise Failure(f'a request for the log without a token returns: {status} {text}')


@pytest.mark.quick
def test_commands_in_raw_exec_tasks():
    """Tasks of raw_exec are not isolated from the node: commands in them need the capability alloc-node-exec."""
    agent = Agent().start()
    alloc = job_start(agent)
    tokens = {}
    for name, rights in ('few', 'policy = "write"'), ('all', 'policy = "write"\ncapabilities = ["alloc-node-exec"]'):
        agent.cli('acl', 'policy', 'apply', name, '-', stdin=f'namespace "default" {{ {rights} }}')
        tokens[name] = json.loads(agent.cli('acl', 'token', 'create', '-json', '-policy', name))['SecretID']
    for command in (('alloc', 'exec', '-task', 'main', alloc, 'id', '-u'),
                    ('job', 'action', '-job=web', '-group=app', '-task=main', 'whoami')):
        output = agent.cli(*command, NOMAD_TOKEN=tokens['few'], code=1)
        if 'Permission denied' not in output:
            raise Failure(f'{command} without the capability prints: {output}')
        if (output := agent.cli(*command, NOMAD_TOKEN=tokens['all']).strip()) != str(agent.data.stat().st_uid):
            raise Failure(f'{command} with the capability prints: {output}')


@pytest.mark.quick
def test_secrets_of_tasks():
    """Callers who can read files of a task cannot read its secrets, neither by other spellings of the path nor by links."""
    agent = Agent().start()
    alloc = job_start(agent)
    agent.cli('alloc', 'exec', alloc, '/bin/sh', '-c', 'echo pass""word > $NOMAD_SECRETS_DIR/x; cd $NOMAD_TASK_DIR; '
              'ln -s ../secrets/x file; ln -s ../secrets folder; echo open > plain')
    for path in ('main/secrets/x', 'main//secrets/x', 'main/./secrets/x', './main/secrets/x', 'alloc/../main/secrets/x',
                 'main/local/../secrets/x', 'main/local/file', 'main/local/folder/x'):
        for verb in f'cat/{alloc}?', f'readat/{alloc}?offset=0&limit=99&', f'stream/{alloc}?follow=false&':
            status, text = request_send(agent, 'GET', f'/v1/client/fs/{verb}path={path}', None, agent.token)
            if 'Reading secret file prohibited' not in text or 'password' in text:
                raise Failure(f'{verb}{path}: {status} {text}')
    if 'open' not in agent.get(f'/v1/client/fs/cat/{alloc}?path=main//local/plain'):
        raise Failure('a file of the task cannot be read')
    if [f['Name'] for f in agent.get(f'/v1/client/fs/ls/{alloc}?path=main/secrets')].count('x') != 1:
        raise Failure('the list of files in secrets/ does not contain each name once')


def test_expired_token_ends_streams():
    """'alloc logs -f' and 'alloc exec' end when their token expires."""
    agent = Agent(config='acl {\n  token_min_expiration_ttl = "1s"\n}\n').start()
    alloc = job_start(agent)
    made = json.loads(agent.cli('acl', 'token', 'create', '-json', '-type', 'management', '-ttl', '20s'))
    streams = []
    for args in (('alloc', 'logs', '-f', alloc), ('alloc', 'exec', '-task', 'main', alloc, 'sleep', '300')):
        streams.append(subprocess.Popen([agent.bin, *args], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                                        env=os.environ | agent.cli_env | {'NOMAD_TOKEN': made['SecretID']}))
    if streams[0].stdout.read(8) != b'good day':
        raise Failure('alloc logs -f does not print the output')
    for s in streams:
        try:
            s.communicate(timeout=60)
        except subprocess.TimeoutExpired:
            raise Failure(f'{s.args[1:3]} continues after its token has expired') from None


def test_purge_needs_its_own_capability():
    agent = Agent().start(node=False)
    for capability, remaining in ('deregister-job', 1), ('purge-job', 0), ('submit-job', 0):
        agent.put('/v1/jobs', {'Job': {'ID': 'web', 'Datacenters': ['nowhere'], 'TaskGroups': [
            {'Name': 'g', 'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/true'}}]}]}})
        agent.put(f'/v1/acl/policy/{capability}', {
            'Name': capability, 'Rules': f'namespace "default" {{ capabilities = ["list-jobs", "read-job", "{capability}"] }}'})
        token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': [capability]})['SecretID']
        agent.cli('job', 'stop', '-detach', 'web', NOMAD_TOKEN=token)
        agent.cli('job', 'stop', '-detach', '-purge', 'web', code=None, NOMAD_TOKEN=token)
        assert len(agent.get('/v1/jobs')) == remaining, capability


def test_rights_for_a_scaling_policy():
    agent = Agent().start(node=False)
    for capabilities, answer in (['read-job'], 'Permission denied'), (['read-job', 'list-jobs'], 'not found'), (['read-scaling-policy'], 'not found'):
        agent.put('/v1/acl/policy/user', {'Name': 'user', 'Rules': f'namespace "default" {{ capabilities = {json.dumps(capabilities)} }}'})
        token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['user']})
        check_contains(agent.cli('operator', 'api', f'/v1/scaling/policy/{token["AccessorID"]}', code=None, NOMAD_TOKEN=token['SecretID']), answer)


def test_capabilities_for_stored_policies():
    agent = Agent().start(node=False)
    commands = {'submit': ('apply', '-scope=submit-job', 'rule', '-'), 'read': ('list',), 'delete': ('delete', 'rule')}
    blocks = {f'capabilities = ["sentinel-{name}"]': {name} for name in commands} | {
        'policy = "read"\ncapabilities = ["sentinel-submit"]': {'read', 'submit'}, 'policy = "write"': set(commands),
        'policy = "deny"\ncapabilities = ["sentinel-read"]': set()}
    token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['rules']})['SecretID']
    for block, allowed in blocks.items():
        agent.put('/v1/acl/policy/rules', {'Name': 'rules', 'Rules': 'sentinel {\n%s\n}' % block})
        for name, command in commands.items():
            agent.cli('sentinel', *command, stdin='main = rule { true }', code=int(name not in allowed), NOMAD_TOKEN=token)


def test_server_checks_what_it_forwards():
    """A client without the block acl checks nothing, so the server must do it."""
    server = Agent(jobs=False).start(node=False)
    client = Agent(name='client', join=server)
    with client.cluster_config() as config:
        del config['acl'], config['telemetry']
    client.spawn()
    task = {'Name': 't', 'Driver': 'raw_exec',
            'Config': {'command': '/bin/sh', 'args': ['-c', 'echo mark; sleep 1000']}}
    job = {'ID': 'app', 'TaskGroups': [{'Name': 'g', 'Tasks': [task]}]}
    server.put('/v1/jobs', {'Job': job})
    alloc = server.wait_for_alloc('app')['ID']
    server.wait_for_log(alloc, 'mark')
    for path in (f'fs/ls/{alloc}', f'allocation/{alloc}/restart',
                 f'fs/cat/{alloc}?path=alloc/logs/t.stdout.0'):
        connection = server.connection()
        connection.request('GET', f'/v1/client/{path}')
        assert connection.getresponse().read() == b'Permission denied'
        connection.close()


@pytest.mark.parametrize('name', ['vault_default', 'consul_default', 'consul-service_default'])
def test_identity_selects_no_forbidden_cluster(name):
    agent = Agent().start(node=False)
    choice = {'Default': 'dev', 'Allowed': ['dev']}
    agent.put('/v1/namespace/team', {'Name': 'team', 'VaultConfiguration': choice, 'ConsulConfiguration': choice})

    def submit(identity):
        task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/true'}, 'Identities': [{'Name': identity, 'Audience': ['a'], 'TTL': 3600 * 10**9}]}
        agent.put('/v1/jobs', {'Job': {'ID': 'j', 'Namespace': 'team', 'TaskGroups': [{'Name': 'g', 'Tasks': [task]}]}})
    with pytest.raises(Failure, match='names a cluster that is not allowed'):
        submit(name)
    submit(name.replace('default', 'dev'))
