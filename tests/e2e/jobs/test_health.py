# SPDX-License-Identifier: Apache-2.0
"""Each way in which a service can be down appears in each view, with the same reason."""
import contextlib
import itertools
import json
import os
import pathlib
import re
import signal
import subprocess
import threading
import time
from concurrent import futures

import pytest

from lib import Agent, check_contains, check_equal, free_ports
from lib.browser import Browser
from lib.clock import clock_create, clock_set
from lib.installed import cluster_create, cluster_start, cluster_wait_until_ready
from lib.servers import Cluster

JOB = '''job "%(name)s" {
  constraint {
    attribute = "${node.unique.name}"
    value     = "%(node)s"
  }
  update {
    min_healthy_time = "1s"
  }
  group "g" {
    network {
      port "http" {}
    }
    restart {
      attempts = 300
      delay    = "2s"
    }
    service {
      name     = "%(name)s"
      provider = "nomad"
      port     = "http"
      %(service)s
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "%(script)s"]
      }
      resources {
        cpu    = 200
        memory = 64
      }
    }
  }
}
'''
DEAF_PROXY = '''job "proxy" {
  group "g" {
    network {
      port "http" {}
      port "https" {}
    }
    restart {
      delay = "10m"
    }
    service {
      provider = "nomad"
      port     = "http"
      %s
    }
    service {
      provider = "nomad"
      port     = "https"
    }
    task "t" {
      driver = "exec"
      user   = "nobody"
      ingress_plugin {
        type = "traefik"
      }
      config {
        command = "/bin/sleep"
        args    = ["900"]
      }
    }
  }
}
'''
CHECK = 'check {\n name = "alive"\n type = "http"\n path = "/%s"\n interval = "1s"\n timeout = "30s"\n }'
REASONS = {
    'failing-check': r'Check "alive" of service "failing-check" fails: status 404, .*File not found',
    'crash-loop': r'Task "t" fails: Terminated: Exit Code: 3',
    'no-node': r'No node can run group "g": constraint: \${node.unique.name} = nowhere',
    'lost-node': r'Node "\S+" is lost\. No node can run group "g"',
    'no-route': r'Route http://shop.localhost/ is not ready: no proxy',
}
IS_DOWN_IN_LIST = '''[...document.querySelectorAll("tbody tr")].some(({ cells: [name, status] }) => name.innerText == arguments[0]
    && status.querySelector(".mark.bad")?.innerText == "down" && status.querySelector(".reason").innerText == arguments[1])'''


def events_follow(server, topic):
    """Returns a dictionary in which a thread keeps the last event about the health of each job."""
    latest, stream = {}, server.open(f'/v1/event/stream?topic={topic}', timeout=300)

    def read():
        for line in stream:
            latest.update({event['Key']: event['Payload']['JobHealth'] for event in json.loads(line).get('Events', []) if event['Topic'] == 'JobHealth'})

    threading.Thread(target=read, daemon=True).start()
    return latest


def test_closed_connection_degrades_before_the_node_is_lost():
    cluster = Cluster(clients=1, server_config='server {\n heartbeat_grace = "1h"\n}')
    cluster.start()
    client, = cluster.clients
    server = cluster.wait_for_leader()
    script = 'test -e local/again && exec sleep 900; touch local/again'
    for name, script in ('web', 'exec sleep 900'), ('once', script):
        server.cli('job', 'run', '-detach', server.job_file(JOB % dict(name=name, node=client.name, service='', script=script)))
    events = events_follow(server, 'JobHealth')
    server.until(lambda: events['web']['State'] == 'healthy', 'the start')
    server.until(lambda: re.search(r'Task restarting in 2(\.\d)?s', json.dumps(server.allocs('once'))), 'a readable delay')
    client.kill()
    killed_at = time.monotonic()
    server.until(lambda: events['web']['State'] != 'healthy', 'the first sign', timeout=60)
    print(f'after {time.monotonic() - killed_at:.1f} s')
    check_equal((events['web']['State'], events['web']['Reason']),
                ('degraded', f'Node "{client.name}" is not connected. No allocation of group "g" is known to work'))
    client.start()
    server.until(lambda: events['web']['State'] == 'healthy', 'the return', timeout=60)


def health_wait(server, job, state, reason='', timeout=90):
    def has_health():
        health, = server.get(f'/v1/jobs/health?job={job}') or [{'State': '', 'Reason': ''}]
        check_contains(f'{health["State"]}: {health["Reason"]}', f'{state}: {reason}')
        return True
    server.until(has_health, f'the health of {job}', timeout=timeout)


def test_collection_keeps_a_recent_failure():
    agent = Agent().start()

    def submit(name, kind, script):
        agent.put('/v1/jobs', {'Job': {'ID': name, 'Type': kind, 'TaskGroups': [{
            'Name': 'g', 'Update': {'MaxParallel': 0} if kind == 'service' else None, 'RestartPolicy': {'Attempts': 0, 'Mode': 'fail'},
            'ReschedulePolicy': {'Attempts': 0, 'Unlimited': True, 'Delay': 5 * 10**9, 'DelayFunction': 'constant'},
            'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sh', 'args': ['-c', script]}}]}]}})

    submit('loop', 'service', 'mkdir /tmp/crashed && exit 3; exec sleep 900')
    agent.until(lambda: [alloc for alloc in agent.allocs('loop', 'running') if alloc['RescheduleTracker']], 'the replacement')
    submit('garbage', 'batch', 'true')
    agent.wait_for_alloc('garbage', 'complete')
    agent.until(lambda: (agent.cli('system', 'gc'), len(agent.get('/v1/jobs')))[1] == 1, 'the collection')
    assert len(agent.allocs('loop', 'failed')) == 1
    health_wait(agent, 'loop', 'degraded')


def test_dependencies_agree_with_the_health():
    agent = Agent().start()

    def group(name, *scripts, **members):
        tasks = [{'Name': f't{index}', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sh', 'args': ['-c', script]}}
                 for index, script in enumerate(scripts)]
        return {'Name': name, 'Tasks': tasks, 'RestartPolicy': {'Attempts': 0, 'Mode': 'fail'},
                'ReschedulePolicy': {'Attempts': 0, 'Unlimited': False}, **members}

    def submit(name, kind, *groups):
        agent.put('/v1/jobs', {'Job': {'ID': name, 'Type': kind, 'TaskGroups': groups}})

    service = {'Name': 'seed', 'Provider': 'nomad', 'PortLabel': 'p', 'TaskName': 't1', 'Checks': [{'Type': 'tcp', 'Interval': 10**9, 'Timeout': 10**9}]}
    submit('work', 'batch', group('db', 'exec sleep 900', 'true', Networks=[{'DynamicPorts': [{'Label': 'p'}]}], Services=[service]))
    agent.until(lambda: agent.allocs('work')[0]['TaskStates']['t1']['State'] == 'dead', 'the end of one task')
    submit('user', 'service', group('app', 'exec sleep 900', DependsOn=[{'Job': 'work', 'Condition': 'healthy'}]))
    agent.wait_for_alloc('user')
    preparing = group('db', 'exec sleep 900', 'until test -e /tmp/prepared; do sleep 0.1; done')
    preparing['Tasks'][1]['Lifecycle'] = {'Hook': 'prestart'}
    looping = group('db', 'exec sleep 900', 'test -e /tmp/prepared && exec sleep 900',
                    RestartPolicy={'Attempts': 300, 'Delay': 10**9, 'Interval': 3600 * 10**9, 'Mode': 'delay'})
    for name, work, state in ('preparing', preparing, 'progressing'), ('looping', looping, 'down'):
        submit(name, 'batch', work)
        agent.wait_for_alloc(name)
        health_wait(agent, name, state)
        submit(f'after-{name}', 'service', group('app', 'exec sleep 900', DependsOn=[{'Job': name, 'Condition': 'healthy'}]))
        agent.until(lambda: re.search('waiting +0 of 1 healthy', agent.cli('job', 'status', f'after-{name}')), 'the wait')
        assert not agent.allocs(f'after-{name}')
    pathlib.Path('/tmp/prepared').touch()
    for name in 'preparing', 'looping':
        agent.wait_for_alloc(f'after-{name}')
    for seconds in 901, 902:
        submit('web', 'service', group('db', 'exit 1', Update={'MaxParallel': 0}),
               group('app', f'touch /tmp/{seconds}; exec sleep 900', DependsOn=[{'Group': 'db', 'Condition': 'started', 'OnFailure': 'start'},
                                                                                 {'Group': 'db', 'Condition': 'healthy', 'OnFailure': 'start'}]))
        agent.until(lambda: os.path.exists(f'/tmp/{seconds}'), 'the start')
        check_contains(agent.cli('job', 'status', 'web'), '0 of 1 healthy, 1 failed')


def test_checks_continue_without_the_driver():
    agent = Agent().start()
    agent.put('/v1/jobs', {'Job': {'ID': 'j', 'TaskGroups': [{
        'Name': 'g', 'Networks': [{'DynamicPorts': [{'Label': 'p'}]}], 'Update': {'MaxParallel': 0},
        'Services': [{'Name': 'web', 'Provider': 'nomad', 'PortLabel': 'p', 'Checks': [{'Type': 'tcp', 'Interval': 10**9, 'Timeout': 30 * 10**9}]}],
        'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/usr/bin/python3', 'args': ['-m', 'http.server', '${NOMAD_PORT_p}']}}]}]}})
    health_wait(agent, 'j', 'healthy')
    agent.stop()
    plugin, = pathlib.Path('/usr').glob('lib*/nomad/**/driver-raw_exec.so')
    plugin.unlink()
    agent.start()
    alloc, = agent.until(lambda: [a for a in agent.allocs('j') if 'without its driver' in str(a)], 'the first report')
    check, = agent.get(f'/v1/client/allocation/{alloc["ID"]}/checks').values()
    assert check['Output'] == 'nomad: tcp ok'
    health_wait(agent, 'j', 'degraded', 'Driver "raw_exec" is not healthy')
    agent.kill()


def test_restart_of_the_agent_changes_no_state():
    (server,), (client,) = cluster_start(1, 1)
    os.mkdir('/srv/site')
    os.mknod('/srv/site/ok', 0o644)
    states = {'plain': 'healthy', 'template': 'healthy', 'ignored': 'down', 'task': 'down'}
    services = {'template': 'tags = ["${TAG}"]', 'ignored': 'on_update = "ignore"\n' + CHECK % 'ok', 'task': CHECK % 'ok'}
    for name in states:
        text = JOB % dict(name=name, node=client.name, service=services.get(name, ''), script='exec busybox httpd -f -h /srv/site -p $NOMAD_PORT_http')
        if name in ('template', 'task'):
            text = re.sub(r'(service {.*)(task "t" {\n)', r'\2\1', text, flags=re.S)
        if name == 'template':
            text = text.replace('driver =', 'template {\n data = "TAG=a{{ range nomadVarList }}{{ end }}"\n destination = "local/env"\n env = true\n }\n driver =')
        server.cli('job', 'run', '-detach', '-', stdin=text)
    for name in states:
        health_wait(server, name, 'healthy')
    os.remove('/srv/site/ok')
    for name, state in states.items():
        health_wait(server, name, state)
    index = max(health['ModifyIndex'] for health in server.get('/v1/jobs/health'))
    stream = server.open(f'/v1/event/stream?topic=JobHealth&index={index}', timeout=60)
    client.kill()
    client.start()
    server.cli('job', 'run', '-detach', '-', stdin=JOB % dict(name='later', node=client.name, service='', script='exec sleep 900'))
    events = (event['Payload']['JobHealth'] for line in stream for event in json.loads(line).get('Events', []))
    changes = [(health['JobID'], health['State'], health['Reason'])
               for health in itertools.takewhile(lambda health: (health['JobID'], health['State']) != ('later', 'healthy'), events)]
    check_equal([(name, state, reason) for name, state, reason in changes if state != states.get(name, state) and 'is not connected' not in reason], [])


def test_new_instance_repairs_no_route():
    agent = Agent().start()
    service = 'ingress {\n hosts = ["shop.localhost"]\n tls = "none"\n }'

    def run(seconds):
        text = JOB % dict(name='shop', node=agent.name, service=service, script=f'exec sleep {seconds}')
        agent.cli('job', 'run', '-detach', '-', stdin=text.replace('min_healthy_time = "1s"', 'max_parallel = 0'))

    run(900)
    health_wait(agent, 'shop', 'down', 'Route')
    index = agent.get('/v1/jobs/health')[0]['ModifyIndex']
    stream = agent.open(f'/v1/event/stream?topic=JobHealth&index={index}', timeout=60)
    old = agent.wait_for_alloc('shop')['ID']
    run(901)
    agent.until(lambda: [instance for instance in agent.get('/v1/service/shop') if instance['AllocID'] != old], 'the new instance')
    agent.cli('job', 'run', '-detach', '-', stdin=JOB % dict(name='later', node=agent.name, service='', script='exec sleep 900'))
    events = (event['Payload']['JobHealth'] for line in stream for event in json.loads(line).get('Events', []))
    changes = itertools.takewhile(lambda health: (health['JobID'], health['State']) != ('later', 'healthy'), events)
    check_equal({health['State'] for health in changes if health['JobID'] == 'shop'}, {'down'})
    # A group with the count 0 needs no route, also while another group starts.
    job = agent.get('/v1/job/shop')
    routed, = job['TaskGroups']
    other = routed | {'Name': 'other', 'Services': [], 'Update': {'MinHealthyTime': 200 * 10**9}}
    agent.put('/v1/jobs', {'Job': job | {'Update': None, 'TaskGroups': [routed | {'Count': 0}, other]}})
    health_wait(agent, 'shop', 'progressing')
    agent.put('/v1/jobs', {'Job': job | {'TaskGroups': [routed | {'Count': 0}]}})
    health_wait(agent, 'shop', 'healthy')


def test_new_start_while_the_proxy_confirms_no_removal():
    agent = Agent().start()
    text = JOB % dict(name='shop', node=agent.name, service='ingress {\n hosts = ["shop.localhost"]\n tls = "none"\n }', script='exec sleep 900')
    text = text.replace('network {', 'shutdown_delay = "100ms"\n network {')
    agent.cli('job', 'run', '-detach', '-', stdin=DEAF_PROXY % (CHECK % ''))
    proxy = agent.wait_for_alloc('proxy')['ID']
    agent.cli('job', 'run', '-detach', '-', stdin=text)
    old = agent.wait_for_alloc('shop')['ID']
    health_wait(agent, 'shop', 'down', 'Route')
    agent.cli('job', 'stop', '-detach', '-yes', 'shop')
    health_wait(agent, 'shop', 'stopped')
    agent.until(lambda: not agent.get('/v1/service/shop'), 'the removal of the instance')
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('shop.localhost', 'new.localhost'))
    # The old instance waits for the proxy, and the new one waits for the old one.
    health_wait(agent, 'shop', 'down', 'Route http://new.localhost/ is not ready: no proxy')
    check_equal([alloc['ID'] for alloc in agent.allocs('shop', 'running')], [old])
    # A proxy whose process has ended sends no requests, so the wait ends without a further change of the routes.
    agent.until(lambda: any('new.localhost' in path.read_text() for path in agent.data.glob('alloc/*/t/secrets/ingress/*')), 'the last routes')
    agent.cli('alloc', 'signal', '-s', 'SIGKILL', proxy)
    agent.until(lambda: agent.allocs('shop', 'complete'), 'the end of the old instance')
    assert 'not confirmed' not in json.dumps(agent.get(f'/v1/allocation/{old}')['TaskStates'])


@pytest.mark.full
def test_routes_need_a_proxy_that_runs_and_has_loaded_them():
    """The proxy has no check, and its group has a second main task. It reports loaded routes as soon as a file exists."""
    program = ('import http.server, os\n'
               'class Handler(http.server.BaseHTTPRequestHandler):\n'
               ' def do_GET(self): self.send_error(418 if os.path.exists("/alloc/data/loads") else 404)\n'
               'http.server.HTTPServer(("", int(os.environ["NOMAD_PORT_http"])), Handler).serve_forever()')
    helper = 'task "logs" {\n driver = "exec"\n config {\n command = "/bin/sleep"\n args = ["901"]\n }\n }\n'
    text = (DEAF_PROXY % '').replace('/bin/sleep', '/usr/bin/python3').replace('"900"', f'"-c", {json.dumps(program)}')
    agent = Agent().start()
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('task "t" {', helper + 'task "t" {'))
    proxy = agent.wait_for_alloc('proxy')['ID']
    agent.wait_for_log(proxy, '404', '-stderr', '-task', 't')
    agent.cli('job', 'run', '-detach', '-', stdin=JOB % dict(
        name='shop', node=agent.name, service='ingress {\n hosts = ["shop.localhost"]\n tls = "none"\n }', script='exec sleep 900'))
    health_wait(agent, 'shop', 'down', 'Route http://shop.localhost/ is not ready: no proxy')
    (agent.data / 'alloc' / proxy / 'alloc/data/loads').touch()
    health_wait(agent, 'shop', 'healthy')
    (agent.data / 'alloc' / proxy / 'alloc/data/loads').unlink()
    agent.cli('alloc', 'signal', '-s', 'SIGKILL', '-task', 't', proxy)
    health_wait(agent, 'shop', 'down', 'Route http://shop.localhost/ is not ready: no proxy')
    agent.cli('alloc', 'restart', '-task', 't', proxy)  # ends the delay after the crash
    agent.until(lambda: 'has not loaded the routes' in json.dumps(agent.allocs('proxy')), 'the warning about the new process', timeout=90)
    health_wait(agent, 'shop', 'down', 'Route http://shop.localhost/ is not ready: no proxy')


def test_task_that_crashed_without_its_agent_displaces_no_replacement():
    (server,), (first, second) = cluster_start(1, 2, server_config='server {\n min_heartbeat_ttl = "2s"\n heartbeat_grace = "3s"\n}')
    text = JOB % dict(name='web', node='none', service='', script='echo $$; exec sleep 900')
    text = text.replace('value ', 'operator = "!="\n value ').replace('"2s"', '"5s"')
    text = text.replace('network {', 'disconnect {\n lost_after = "1h"\n reconcile = "longest_running"\n }\n reschedule {\n delay = "5s"\n }\n network {')
    server.cli('job', 'run', '-detach', '-', stdin=text)
    original = server.wait_for_alloc('web')
    client = first if original['NodeName'] == first.name else second
    pid = server.until(lambda: int((client.data / 'alloc' / original['ID'] / 'alloc/logs/t.stdout.0').read_text() or 0), 'the process')
    health_wait(server, 'web', 'healthy')
    client.kill()
    os.kill(pid, signal.SIGKILL)
    server.until(lambda: [alloc for alloc in server.allocs('web', 'running') if alloc['ID'] != original['ID']], 'the replacement')
    client.start()
    stopped = server.until(lambda: [alloc['ID'] for alloc in server.allocs('web') if alloc['DesiredStatus'] == 'stop'], 'the decision')
    check_equal(stopped, [original['ID']])


def test_crash_loop_on_a_node_whose_clock_is_behind():
    server = Agent(jobs=False).start(node=False)
    client = Agent(name='late', join=server)
    clock = pathlib.Path('/srv/clock')
    clock.mkdir()
    client.env |= clock_create(clock)
    client.start()
    clock_set(clock, -90)
    script = 'test -e local/again && exec sleep 900; touch local/again; sleep 1; exit 3'
    server.cli('job', 'run', '-detach', '-', stdin=JOB % dict(name='web', node=client.name, service='', script=script))
    health_wait(server, 'web', 'degraded', 'Task "t" fails', timeout=30)


@pytest.mark.full
def test_silent_node_degrades_while_it_is_ready():
    """A stopped process closes no connection, like a machine without power. The last two nodes are also servers."""
    servers, (client,) = cluster_start(3, 1, jobs=True, server_config='server {\n heartbeat_grace = "1h"\n}')
    for node in *servers, client:
        servers[0].cli('job', 'run', '-detach', '-', stdin=JOB % dict(name=node.name, node=node.name, service='', script='exec sleep 900'))
    address = client.until(lambda: client.get('/v1/status/leader'), 'a leader')
    observer, follower, leader = sorted(servers, key=lambda server: address == f'{server.ip}:{server.rpc}')
    for node in client, follower, leader:
        health_wait(observer, node.name, 'healthy')
        node.proc.send_signal(signal.SIGSTOP)
        stopped_at = time.monotonic()
        try:
            health_wait(observer, f'{node.name}&stale', 'degraded', f'Node "{node.name}" is not connected')
            print(f'{node.name}: after {time.monotonic() - stopped_at:.1f} s')
            check_equal({listed['Status'] for listed in observer.get('/v1/nodes?stale')}, {'ready'})
        finally:
            node.proc.send_signal(signal.SIGCONT)
        health_wait(observer, node.name, 'healthy')


def test_requests_wait_for_a_silent_node():
    """Two of the servers must find the connection of the node at the third one."""
    servers, (client,) = cluster_start(3, 1, jobs=False, server_config='server {\n heartbeat_grace = "1h"\n}')
    servers[0].cli('job', 'run', '-detach', '-', stdin=JOB % dict(name='web', node=client.name, service='', script='echo t.stdout; exec sleep 900'))
    health_wait(servers[0], 'web', 'healthy')
    alloc = servers[0].wait_for_alloc('web')['ID']
    paths = f'/v1/client/fs/ls/{alloc}?path=alloc/logs', f'/v1/client/fs/logs/{alloc}?task=t&type=stdout&plain=true'
    servers[0].until(lambda: servers[0].open(paths[1]).read(), 'the output')
    with futures.ThreadPoolExecutor(len(servers) * len(paths)) as pool:
        client.proc.send_signal(signal.SIGSTOP)
        try:
            health_wait(servers[0], 'web', 'degraded')
            requests = [pool.submit(server.open, path, timeout=90) for server in servers for path in paths]
            futures.wait(requests, timeout=2)  # A server that finds no route answers at once.
        finally:
            client.proc.send_signal(signal.SIGCONT)
        for request in requests:
            check_contains(request.result().read().decode(), 't.stdout')


def node_find_server(node, servers):
    """Returns the server to which the node is connected, or None."""
    address = node.get('/v1/agent/self')['stats']['client']['known_servers']
    return next((server for server in servers if address == f'{server.ip}:{server.rpc}'), None)


@pytest.mark.parametrize('role', ['follower', pytest.param('leader', marks=pytest.mark.full)])
@pytest.mark.full
def test_node_fails_together_with_its_server(role):
    cluster = Cluster(clients=2, server_config='server {\n heartbeat_grace = "1h"\n failover_heartbeat_ttl = "1h"\n}').start()
    survivor, doomed = cluster.clients
    for node in cluster.clients:
        cluster.get_server().cli('job', 'run', '-detach', '-', stdin=JOB % dict(name=node.name, node=node.name, service='', script='exec sleep 900'))
    failing = cluster.until(lambda: node_find_server(doomed, cluster.servers), 'a connection')
    observer, third = (server for server in cluster.servers if server is not failing)
    leader = failing if role == 'leader' else observer
    cluster.until(lambda: cluster.find_leader() is leader or
                  observer.put(f'/v1/operator/raft/transfer-leadership?address={leader.ip}:{leader.rpc}', {}) and False, 'the chosen leader')
    for node in cluster.clients:
        health_wait(observer, node.name, 'healthy')
    for agent in failing, doomed:
        agent.proc.send_signal(signal.SIGSTOP)
    stopped_at = time.monotonic()
    try:
        health_wait(observer, f'{doomed.name}&stale', 'degraded', f'Node "{doomed.name}" is not connected', timeout=60)
        print(f'degraded after {time.monotonic() - stopped_at:.1f} s')
        health_wait(observer, survivor.name, 'healthy')
    finally:
        for agent in failing, doomed:
            agent.kill()

    # A server without a leader cannot know the health.
    def has_metric():
        return any(gauge['Name'] == 'nomad.nomad.job_health' for gauge in observer.get('/v1/metrics')['Gauges'])
    observer.until(has_metric, 'the metric')
    third.kill()
    observer.until(lambda: not has_metric(), 'the end of the metric', timeout=60)


@pytest.mark.full
def test_node_leaves_a_silent_server_before_it_is_lost():
    cluster = Cluster(clients=1, server_config='server {\n min_heartbeat_ttl = "2s"\n heartbeat_grace = "25s"\n}').start()
    node, = cluster.clients
    failing = cluster.until(lambda: node_find_server(node, cluster.servers), 'a connection')
    leader = next(server for server in cluster.servers if server is not failing)
    cluster.until(lambda: cluster.find_leader() is leader or
                  leader.put(f'/v1/operator/raft/transfer-leadership?address={leader.ip}:{leader.rpc}', {}) and False, 'the chosen leader')
    leader.cli('job', 'run', '-detach', '-', stdin=JOB % dict(name='web', node=node.name, service='', script='exec sleep 900'))
    health_wait(leader, 'web', 'healthy')
    leader.until(lambda: node.get('/v1/agent/self')['stats']['client']['last_heartbeat'].endswith('ms'), 'a heartbeat to this leader')
    failing.proc.send_signal(signal.SIGSTOP)
    try:
        leader.until(lambda: node_find_server(node, cluster.servers) not in (None, failing), 'another server', timeout=90)
        health_wait(leader, 'web', 'healthy')
        check_equal([alloc['ClientStatus'] for alloc in leader.allocs('web')], ['running'])
    finally:
        failing.kill()


def test_new_leader_keeps_the_fault_of_an_absent_node():
    (server,), (survivor, doomed) = cluster_start(1, 2, server_config='server {\n heartbeat_grace = "1h"\n failover_heartbeat_ttl = "1h"\n}')
    server.cli('job', 'run', '-detach', '-', stdin=JOB % dict(name='web', node=doomed.name, service='', script='exec sleep 900'))
    health_wait(server, 'web', 'healthy')
    doomed.kill()
    health_wait(server, 'web', 'degraded', f'Node "{doomed.name}" is not connected')
    before = server.get('/v1/jobs/health?job=web')
    server.kill()
    server.start()
    server.cli('job', 'run', '-detach', '-', stdin=JOB % dict(name='later', node=survivor.name, service='', script='exec sleep 900'))
    health_wait(server, 'later', 'healthy')
    check_equal(server.get('/v1/jobs/health?job=web'), before)
    doomed.start()
    health_wait(server, 'web', 'healthy')


def test_job_is_down_if_its_node_fails_together_with_the_leader():
    """The node keeps its allocation during the failover_heartbeat_ttl."""
    cluster = Cluster(clients=1, server_config='server {\n min_heartbeat_ttl = "2s"\n heartbeat_grace = "10s"\n}').start()
    node, = cluster.clients
    observer = cluster.list_followers()[0]
    observer.cli('job', 'run', '-detach', '-', stdin=JOB % dict(name='web', node=node.name, service='', script='exec sleep 900'))
    health_wait(observer, 'web', 'healthy')
    alloc = observer.wait_for_alloc('web')['ID']
    leader = cluster.wait_for_leader()
    observer = next(server for server in cluster.servers if server is not leader)
    leader.kill()
    node.kill()
    health_wait(observer, 'web', 'down', f'Node "{node.name}" is not connected, and heartbeats are overdue', timeout=60)
    check_equal([listed['Status'] for listed in observer.get('/v1/nodes')], ['ready'])
    node.start()
    health_wait(observer, 'web', 'healthy')
    check_equal([(listed['ID'], listed['ClientStatus']) for listed in observer.allocs('web')], [(alloc, 'running')])


def test_dns_omits_an_absent_node():
    cluster = Cluster(clients=2, server_config='server {\n heartbeat_grace = "1h"\n}').start()
    follower = cluster.list_followers()[0]
    for node in cluster.clients:
        text = JOB % dict(name='web', node=node.name, service='', script='exec sleep 900')
        follower.cli('job', 'run', '-detach', '-', stdin=text.replace('job "web"', f'job "{node.name}"'))

    def wait_for_instances(*nodes):
        follower.until(lambda: {instance['JobID'] for instance in follower.get('/v1/service/web?stale=true&passing=true')} ==
                       {node.name for node in nodes}, f'{len(nodes)} instances', timeout=60)

    first, second = cluster.clients
    wait_for_instances(first, second)
    first.kill()
    wait_for_instances(second)
    second.kill()
    wait_for_instances(first, second)
    first.start()
    wait_for_instances(first)


def test_dns_prefers_instances_without_a_crash_loop():
    agent = Agent().start()
    for name, script in ('steady', 'exec sleep 900'), ('looping', 'sleep 4; exit 3'):
        text = JOB % dict(name='web', node=agent.name, service='', script=script)
        agent.cli('job', 'run', '-detach', '-', stdin=text.replace('job "web"', f'job "{name}"'))

    def is_answered_while_running(jobs):
        before = agent.allocs('looping')[0]['TaskStates']['t']
        registered, passing = ({instance['JobID'] for instance in agent.get(f'/v1/service/web{query}')} for query in ('', '?passing=true'))
        return (before == agent.allocs('looping')[0]['TaskStates']['t'] and before['State'] == 'running' and before['Restarts'] > 1 and
                'looping' in registered and passing == jobs)

    agent.wait_for_alloc('looping')
    agent.until(lambda: is_answered_while_running({'steady'}), 'an answer without the crash loop', 60)
    agent.cli('job', 'stop', 'steady')
    agent.until(lambda: is_answered_while_running({'looping'}), 'an answer with the only instance', 60)


def test_drain_keeps_the_last_instance_while_another_node_is_absent():
    (server,), (drained, absent, spare) = cluster_start(1, 3, server_config='server {\n heartbeat_grace = "1h"\n}')
    ids = {node['Name']: node['ID'] for node in server.get('/v1/nodes')}

    def run(name, count, more):
        task = {'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sleep', 'args': ['900']}}
        group = {'Name': 'g', 'Count': count, 'Tasks': [task], 'Update': {'MinHealthyTime': 10**8}, 'Migrate': {'MinHealthyTime': 10**8}}
        server.put('/v1/jobs', {'Job': {'ID': name, 'TaskGroups': [group], 'Constraints': [more]}})
        health_wait(server, name, 'healthy')

    def list_nodes(name):
        return {alloc['NodeName'] for alloc in server.allocs(name) if alloc['DesiredStatus'] == 'run' and alloc['ClientStatus'] == 'running'}

    server.cli('node', 'eligibility', '-disable', ids[spare.name])
    run('web', 2, {'Operand': 'distinct_hosts'})
    run('marker', 1, {'LTarget': '${node.unique.name}', 'Operand': '!=', 'RTarget': absent.name})
    server.cli('node', 'eligibility', '-enable', ids[spare.name])
    absent.kill()
    health_wait(server, 'web', 'degraded', f'Node "{absent.name}" is not connected')
    server.cli('node', 'drain', '-enable', '-no-deadline', '-yes', '-detach', ids[drained.name])
    server.until(lambda: list_nodes('marker') == {spare.name}, 'the move of the other job')
    check_equal(list_nodes('web'), {drained.name, absent.name})
    absent.start()
    server.until(lambda: list_nodes('web') == {spare.name, absent.name}, 'the move', 60)


@pytest.mark.full
def test_crash_loop_through_new_allocations_is_down():
    agent = Agent().start()
    text = JOB % dict(name='web', node=agent.name, service='', script='sleep 5; exit 3')
    text = text.replace('attempts = 300', 'attempts = 0\n mode = "fail"\n}\nreschedule {\n delay = "5s"\n delay_function = "constant"')
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('delay    = "2s"', '').replace('min_healthy_time = "1s"', 'max_parallel = 0'))
    agent.until(lambda: len(agent.allocs('web')) == 3, 'the second replacement', 90)
    states = set()
    agent.until(lambda: states.add(agent.get('/v1/jobs/health?job=web')[0]['State']) or len(agent.allocs('web')) == 4, 'the next one', 60)
    check_equal(states, {'down'})


@pytest.mark.parametrize('type_, hook', [('service', 'prestart'), ('service', 'poststart'), ('batch', 'prestart')])
def test_leader_that_ends_before_the_work_is_a_failure(type_, hook):
    agent = Agent().start()
    task = {'Driver': 'raw_exec', 'Resources': {'CPU': 50, 'MemoryMB': 32}}
    tasks = [task | {'Name': 'first', 'Leader': True, 'Lifecycle': {'Hook': hook}, 'Config': {'command': '/bin/true'}},
             task | {'Name': 'main', 'Config': {'command': '/bin/sleep', 'args': ['600']}}]
    group = {'Name': 'g', 'Tasks': tasks, 'ReschedulePolicy': {'Attempts': 0, 'Delay': 600 * 10**9, 'DelayFunction': 'constant', 'Unlimited': True}}
    agent.put('/v1/jobs', {'Job': {'ID': 'web', 'Type': type_, 'TaskGroups': [group]}})
    agent.until(lambda: agent.allocs('web', 'failed'), 'the failure')
    health_wait(agent, 'web', 'down')
    check_contains(agent.get('/v1/jobs/health?job=web')[0]['Reason'], 'is the leader')
    check_equal(len(agent.allocs('web')), 1)


def test_service_without_a_network_has_the_address_of_its_node():
    agent = Agent().start()
    task = {'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sleep', 'args': ['900']}}
    agent.put('/v1/jobs', {'Job': {'ID': 'web', 'TaskGroups': [
        {'Name': 'g', 'Tasks': [task], 'Services': [{'Name': 'web', 'Provider': 'nomad', 'PortLabel': '18080'}]}]}})
    instance, = agent.until(lambda: agent.get('/v1/service/web'), 'the instance')
    check_equal((instance['Address'], instance['Port']), ('127.0.0.1', 18080))


def test_replacement_does_not_hide_an_absent_node():
    (server,), (absent, spare) = cluster_start(1, 2, server_config='server {\n heartbeat_grace = "1h"\n}')

    def run(node):
        server.cli('job', 'run', '-detach', '-', stdin=JOB % dict(name='web', node=node.name, service='', script='exec sleep 900'))

    run(absent)
    health_wait(server, 'web', 'healthy')
    absent.kill()
    health_wait(server, 'web', 'degraded', f'Node "{absent.name}" is not connected')
    run(spare)
    server.until(lambda: [a for a in server.allocs('web') if a['NodeName'] == spare.name and a['TaskStates']], 'the successor')
    health_wait(server, 'web', 'degraded', f'Node "{absent.name}" is not connected')
    absent.start()
    health_wait(server, 'web', 'healthy')


def test_job_is_down_while_a_check_stops_its_hung_task():
    agent = Agent(config='client {\n max_kill_timeout = "5m"\n}').start()
    os.mkdir('/srv/site')
    os.mknod('/srv/site/ok', 0o644)
    text = JOB % dict(name='web', node=agent.name, service=CHECK % 'ok' + '\n check_restart {\n limit = 2\n grace = "10s"\n}',
                      script="trap '' INT TERM; exec busybox httpd -f -h /srv/site -p $NOMAD_PORT_http")
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('task "t" {', 'task "t" {\n kill_timeout = "5m"'))
    health_wait(agent, 'web', 'healthy')
    os.remove('/srv/site/ok')
    health_wait(agent, 'web', 'down', 'Task "t" fails: Restart Signaled: healthcheck: check "alive"', timeout=60)
    agent.kill()


@pytest.mark.full
def test_service_without_an_address_is_a_fault():
    """Updates in place add and remove the service. No deployment notices that it is missing."""
    agent = Agent().start()
    text = JOB % dict(name='web', node=agent.name, service='', script='exec sleep 900')
    text = text.replace('min_healthy_time = "1s"', 'max_parallel = 0\n prefetch = false')  # Otherwise the servers refuse the update.
    service = 'service {\n name = "api"\n provider = "nomad"\n port = "http"\n address_mode = "alloc"\n}\n task "t" {'
    for _ in range(2):
        agent.cli('job', 'run', '-detach', '-allow-invalid-tasks', '-', stdin=text.replace('task "t" {', service))
        health_wait(agent, 'web', 'down', 'Service "api" is not registered: cannot use address_mode="alloc"')
        check_equal(agent.get('/v1/service/api'), [])
        agent.cli('job', 'run', '-detach', '-', stdin=text)
        health_wait(agent, 'web', 'healthy')
    check_equal(len(agent.allocs('web')), 1)


def test_deleted_registration_is_a_fault():
    agent = Agent().start()
    service = 'task "t" {\n service {\n name = "api-${NOMAD_ALLOC_INDEX}"\n provider = "nomad"\n}'
    deleted = {'a': 'a', 'b': 'api-0'}
    for job in deleted:
        text = JOB % dict(name=job, node=agent.name, service='', script='exec sleep 900')
        agent.cli('job', 'run', '-detach', '-', stdin=text.replace('task "t" {', service))
    for job, name in deleted.items():
        health_wait(agent, job, 'healthy')
        agent.cli('service', 'delete', name, *(row['ID'] for row in agent.get(f'/v1/service/{name}') if row['JobID'] == job))
    for job in deleted:
        health_wait(agent, job, 'down', 'Service "a')
    agent.cli('alloc', 'stop', '-detach', agent.allocs('a')[0]['ID'])
    health_wait(agent, 'a', 'healthy')
    check_equal(len(agent.get('/v1/service/a')), 1)


def test_deletion_counts_if_names_differ_only_in_variables():
    agent = Agent().start()
    services = ''.join('service {\n name = "api-${NOMAD_%s_NAME}"\n provider = "nomad"\n}\n' % part for part in ('JOB', 'GROUP'))
    text = JOB % dict(name='a', node=agent.name, service='', script='exec sleep 900')
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('task "t" {', services + 'task "t" {'))
    health_wait(agent, 'a', 'healthy')
    agent.cli('service', 'delete', 'api-g', agent.get('/v1/service/api-g')[0]['ID'])
    health_wait(agent, 'a', 'degraded', 'A service of group "g" is not registered')


def test_dispatched_periodic_job_has_a_metric():
    """Neither its parent nor its runs have a metric that shows its faults."""
    agent = Agent().start()
    text = JOB % dict(name='report', node='nowhere', service='', script='true')
    text = re.sub(r'update {.*?}', 'type = "batch"\n parameterized {}\n periodic {\n crons = ["@yearly"]\n }', text, 1, re.S)
    agent.cli('job', 'run', '-detach', '-', stdin=text)
    child = agent.put('/v1/job/report/dispatch')['DispatchedJobID']
    agent.cli('job', 'periodic', 'force', '-detach', child)
    agent.until(lambda: {gauge['Labels']['job']: gauge['Value'] for gauge in agent.get('/v1/metrics')['Gauges']
                         if gauge['Name'] == 'nomad.nomad.job_health'} == {'report': 0, child: 2}, 'the metric')
    check_contains(agent.cli('job', 'status', child), 'Next Periodic Launch', f'{child}/periodic-')
    agent.cli('job', 'stop', '-purge', '-detach', '-yes', child)
    assert [gauge['Value'] for gauge in agent.get('/v1/metrics')['Gauges']
            if gauge['Name'] == 'nomad.nomad.job_health' and gauge['Value']] == []


def test_run_names_the_fault_of_a_periodic_job():
    """A new version does not end the fault of a run."""
    agent = Agent().start()
    text = JOB % dict(name='report', node='nowhere', service='', script='true')
    text = re.sub(r'update {.*?}', 'type = "batch"\n periodic {\n crons = ["@yearly"]\n }', text, 1, re.S)
    check_equal(agent.cli('job', 'run', '-', stdin=text, NOMAD_CLI_SHOW_HINTS='').count('Job "report" is'), 0)
    agent.cli('job', 'periodic', 'force', '-detach', 'report')
    health_wait(agent, 'report', 'degraded')
    check_contains(agent.cli('job', 'run', '-', stdin=text.replace('@yearly', '@monthly'), NOMAD_CLI_SHOW_HINTS=''),
                   'Job "report" is degraded: Current run: No node')


def test_stopped_job_is_not_healthy_in_top():
    agent = Agent().start()
    text = JOB % dict(name='web', node=agent.name, service='', script='exec sleep 900')
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('task "t" {', 'task "t" {\n shutdown_delay = "1h"'))
    agent.until(lambda: re.search(r'^web .* healthy ', agent.cli('top', 'jobs'), re.M), 'the healthy job', timeout=90)
    agent.cli('operator', 'scheduler', 'set-config', '-pause-eval-broker=true')
    agent.cli('job', 'stop', '-detach', 'web')
    health_wait(agent, 'web', 'stopped')
    check_contains(agent.cli('top', 'jobs'), ' stopping ')
    agent.cli('operator', 'scheduler', 'set-config', '-pause-eval-broker=false')
    agent.until(lambda: agent.get('/v1/allocations')[0]['DesiredStatus'] == 'stop', 'the stop')
    check_contains(agent.cli('top', 'jobs'), ' stopping ')
    agent.kill()


def test_paused_job_is_healthy_in_top():
    agent = Agent().start()
    agent.cli('job', 'run', '-detach', '-', stdin=JOB % dict(name='web', node=agent.name, service='', script='exec sleep 900'))
    health_wait(agent, 'web', 'healthy')
    agent.cli('alloc', 'pause', '-state=pause', agent.allocs('web')[0]['ID'], 't')
    agent.wait_for_alloc('web', 'pending')
    health_wait(agent, 'web', 'healthy', 'Task "t" is paused')
    check_contains(agent.cli('top', 'jobs'), ' healthy ')


def test_paused_task_hides_no_waiting_task():
    agent = Agent().start()
    tasks = '''task "other" {\n driver = "raw_exec"\n config {\n command = "/bin/sleep"\n args = ["900"]\n}\n}
        task "t" {\n template {\n destination = "local/a"\n data = "{{ with nomadVar `nomad/jobs/web` }}{{ .a }}{{ end }}"\n}'''
    text = JOB % dict(name='web', node=agent.name, service='', script='exec sleep 900')
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('task "t" {', tasks).replace('min_healthy_time = "1s"', 'max_parallel = 0'))
    agent.cli('alloc', 'pause', '-state=pause', agent.wait_for_alloc('web')['ID'], 'other')
    agent.until(lambda: agent.allocs('web')[0]['TaskStates']['other']['State'] == 'pending', 'the pause')
    # The leader judges jobs in the order of their changes.
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('"web"', '"later"'))
    health_wait(agent, 'later', 'healthy')
    assert agent.get('/v1/jobs/health?job=web')[0]['State'] != 'healthy'
    agent.cli('var', 'put', 'nomad/jobs/web', 'a=1')
    health_wait(agent, 'web', 'healthy', 'Task "other" is paused')


def test_paused_task_excuses_only_its_own_checks():
    agent = Agent().start()
    os.mkdir('/srv/site')
    other = '''task "other" {\n driver = "raw_exec"\n config {\n command = "/bin/sleep"\n args = ["900"]\n}
        schedule {\n cron {\n start = "0 %d * * * *"\n end = "1 %d"\n timezone = "UTC"\n}\n}\n}
        task "t" {''' % (((time.gmtime().tm_hour + 12) % 24,) * 2)
    for name, owner in ('web', ''), ('own', 'task = "other"\n'):
        text = JOB % dict(name=name, node=agent.name, service=owner + CHECK % name, script='exec busybox httpd -f -h /srv/site -p $NOMAD_PORT_http')
        agent.cli('job', 'run', '-detach', '-', stdin=text.replace('task "t" {', other).replace('min_healthy_time = "1s"', 'min_healthy_time = "0s"'))
    agent.until(lambda: agent.get('/v1/job/own/deployment')['Status'] == 'successful', 'the deployment of the paused service')
    agent.until(lambda: 'Check "alive"' in agent.get('/v1/jobs/health?job=web')[0]['Reason'], 'the failing check')
    check_equal(agent.get('/v1/job/web/deployment')['TaskGroups']['g']['HealthyAllocs'], 0)
    os.mknod('/srv/site/web', 0o644)
    agent.until(lambda: agent.get('/v1/job/web/deployment')['Status'] == 'successful', 'the deployment')
    os.remove('/srv/site/web')
    health_wait(agent, 'web', 'down')
    text = JOB % dict(name='next', node=agent.name, service='', script='exec sleep 900')
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('update {', 'depends_on {\n job = "web"\n}\n update {'))
    health_wait(agent, 'next', 'progressing', 'Group "g" waits: job web is not healthy')


def test_other_tasks_neither_hide_nor_cause_an_outage():
    agent = Agent().start()
    os.mkdir('/srv/site')
    os.mknod('/srv/site/ok', 0o644)
    other = 'task "other" {\n driver = "raw_exec"\n %s\n config {\n command = "/bin/sh"\n args = ["-c", "%s"]\n}\n}\n task "t" {'
    jobs = {'sidecar': other % ('lifecycle {\n hook = "poststart"\n sidecar = true\n}\n restart {\n attempts = 1\n delay = "20m"\n}', 'exit 3'),
            'paused': other % ('', 'exec sleep 900')}
    for name, task in jobs.items():
        text = JOB % dict(name=name, node=agent.name, service=CHECK % 'ok', script='exec busybox httpd -f -h /srv/site -p $NOMAD_PORT_http')
        agent.cli('job', 'run', '-detach', '-', stdin=text.replace('task "t" {', task))
    health_wait(agent, 'sidecar', 'degraded', 'Task "other" fails')
    health_wait(agent, 'paused', 'healthy')
    agent.cli('alloc', 'pause', '-state=pause', agent.wait_for_alloc('paused')['ID'], 'other')
    health_wait(agent, 'paused', 'healthy', 'Task "other" is paused')
    os.remove('/srv/site/ok')
    health_wait(agent, 'paused', 'down', 'Check "alive"')
    health_wait(agent, 'sidecar', 'down')


@pytest.mark.full
def test_one_instance_must_pass_an_ignored_check():
    agent = Agent().start()
    os.makedirs('/srv/site/0')
    os.makedirs('/srv/site/1')
    text = JOB % dict(name='db', node=agent.name, service='on_update = "ignore"\n' + CHECK % 'primary',
                      script='exec busybox httpd -f -h /srv/site/$NOMAD_ALLOC_INDEX -p $NOMAD_PORT_http')
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('group "g" {', 'group "g" {\n count = 2'))
    health_wait(agent, 'db', 'down', 'No instance of service "db" passes its checks')
    check_equal(agent.get('/v1/service/db?passing=true'), [])
    os.mknod('/srv/site/1/primary', 0o644)
    health_wait(agent, 'db', 'healthy')
    check_equal(len(agent.get('/v1/service/db?passing=true')), 1)

    # The standby can also have a group or a job of its own.
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('job "db"', 'job "standby"'))
    agent.until(lambda: len(agent.get('/v1/service/db')) == 3, 'the third instance')
    health_wait(agent, 'standby', 'healthy')
    os.remove('/srv/site/1/primary')
    agent.until(lambda: 'No instance' in agent.get('/v1/jobs/health?job=standby')[0]['Reason'], 'the loss of the primary')
    os.mknod('/srv/site/1/primary', 0o644)
    health_wait(agent, 'standby', 'healthy')


def test_start_grace_ends_when_the_job_is_healthy():
    agent = Agent().start()
    os.mkdir('/srv/site')
    os.mknod('/srv/site/ok', 0o644)
    update = 'update {\n    min_healthy_time = "1s"\n  }'
    jobs = {'batch': ('type = "batch"', ''), 'ignored': (update, 'on_update = "ignore"\n'),
            'states': (update.replace('}', 'health_check = "task_states"\n}'), '')}
    for name, (head, service) in jobs.items():
        text = JOB % dict(name=name, node=agent.name, service=service + CHECK % 'ok', script='exec busybox httpd -f -h /srv/site -p $NOMAD_PORT_http')
        agent.cli('job', 'run', '-detach', '-', stdin=text.replace(update, head))
    events = events_follow(agent, 'JobHealth')
    agent.until(lambda: all(events[name]['State'] == 'healthy' for name in jobs), 'the start')
    os.remove('/srv/site/ok')
    agent.until(lambda: all(events[name]['State'] != 'healthy' for name in jobs), 'the first sign')
    check_equal({name: events[name]['State'] for name in jobs}, dict.fromkeys(jobs, 'down'))


def test_each_outage_in_each_view():
    cluster = Cluster(clients=2)
    cluster.start()
    client, doomed = cluster.clients
    server = cluster.list_followers()[0]
    dns_port, = free_ports(1)
    client.stop()
    client.config.write_text(f'dns {{\n enabled = true\n port = {dns_port}\n token = "{server.token}"\n}}\n')
    client.start()
    os.mkdir('/srv/site')
    os.mkdir('/srv/site/up')
    os.mknod('/srv/site/ok', 0o644)
    serve = 'exec /usr/bin/python3 -m http.server -d /srv/site $NOMAD_PORT_http'
    files = {name: server.job_file(JOB % (dict(name=name, node=client.name, service='', script='exec sleep 900') | settings)) for name, settings in {
        'failing-check': dict(service=CHECK % 'ok', script=serve),
        'wrong-path': dict(service=CHECK % 'typo', script=serve),
        'crash-loop': dict(script='while test -d /srv/site/up; do sleep 0.2; done; exit 3'),
        'no-node': dict(node='nowhere'),
        'lost-node': dict(node=doomed.name),
        'no-route': dict(service='ingress {\n hosts = ["shop.localhost"]\n tls = "none"\n }'),
    }.items()}
    events, events_of_all = events_follow(server, 'JobHealth'), events_follow(server, '*')

    def resolve(name):
        return subprocess.run(['dig', '@127.0.0.1', '-p', str(dns_port), '+short', f'{name}.service.nomad'], capture_output=True, text=True, check=True).stdout

    def command(*args):
        return server.cli(*args, NOMAD_CLI_SHOW_HINTS='')

    def run_until(name, text):
        """Runs the job until the command prints the text. The command can follow a deployment for minutes."""
        output = server.dir / 'run.out'
        with output.open('w') as file:
            process = subprocess.Popen([server.bin, 'job', 'run', files[name]], env=os.environ | server.cli_env, stdout=file, stderr=file)
        server.until(lambda: check_contains(output.read_text(), text) or True, f'{name} in job run')
        process.kill()
        process.wait()

    def read_metric(name):
        return next(gauge['Value'] for gauge in server.get('/v1/metrics')['Gauges']
                    if gauge['Name'] == 'nomad.nomad.job_health' and gauge['Labels']['job'] == name)

    for name in REASONS:
        server.cli('job', 'run', '-detach', files[name])
    run_until('wrong-path', 'Check "alive" of service "wrong-path" fails: status 404')
    breaking = 'failing-check', 'crash-loop', 'lost-node'
    for name in breaking:
        server.until(lambda: events[name]['State'] == 'healthy' and read_metric(name) == 0 and resolve(name), f'{name} is healthy at first')
    browser = Browser()
    browser.open(f'{server.addr}/v1/status/leader')
    browser.js('sessionStorage.setItem("nomad-token", arguments[0])', server.token)
    browser.open(f'{server.addr}/ui/jobs')
    browser.see('healthy')

    os.remove('/srv/site/ok')
    os.rmdir('/srv/site/up')
    doomed.kill()
    broken_at, reasons = time.monotonic(), {}
    for name, pattern in REASONS.items():
        server.until(lambda: events[name]['State'] == 'down' and re.match(pattern, events[name]['Reason']), f'{name} in the event stream', timeout=90)
        reasons[name] = events[name]['Reason']
        print(f'after {time.monotonic() - broken_at:.1f} s: {reasons[name]}')
    for name, reason in reasons.items():
        line = f'Job "{name}" is down: {reason}\n'
        for view in ('job', 'status'), ('job', 'status', name), ('service', 'list'), ('top', 'jobs'):
            server.until(lambda: check_contains(command(*view), line) or True, f'{name} in {" ".join(view)}')
        server.until(lambda: re.search(rf'^{name} .* down ', command('top', 'jobs'), re.M), f'{name} in the table of top')
        server.until(lambda: read_metric(name) == 3, f'{name} in the metric')
        browser.until(IS_DOWN_IN_LIST, f'{name} in the open list', name, reason)
        run_until(name, line)
    for name, reason in reasons.items():
        browser.open(f'{server.addr}/ui/jobs/{name}')
        browser.until('document.querySelector(".head .reason")?.innerText == arguments[0]', f'{name} on its page', reason)
    browser.open(f'{server.addr}/ui/services')
    for name, reason in reasons.items():
        browser.until(IS_DOWN_IN_LIST, f'{name} among the services', name, reason)
    browser.close()
    for name in *breaking, 'wrong-path':
        server.until(lambda: not resolve(name), f'{name} is not in DNS')
    check_equal(len(server.get('/v1/service/failing-check')), 1)  # Nomad's clients still get each instance,
    check_equal(events_of_all, {})  # and no unknown topic.

    # A new leader notices the repair, and a blocking query returns it.
    cluster.wait_for_leader().kill()
    server = cluster.wait_for_leader()
    index = max(health['ModifyIndex'] for health in server.until(lambda: server.get('/v1/jobs/health'), 'an answer of the new leader'))
    os.mknod('/srv/site/ok', 0o644)
    server.until(lambda: server.get(f'/v1/jobs/health?job=failing-check&index={index}')[0]['State'] == 'healthy', 'the repair')
    server.until(lambda: resolve('failing-check'), 'the repaired instance in DNS')


def test_check_counts_while_the_successor_downloads():
    agent = Agent().start()
    os.mkdir('/srv/site')
    os.mknod('/srv/site/ok', 0o644)
    text = JOB % dict(name='web', node=agent.name, service=CHECK % 'ok', script='exec busybox httpd -f -h /srv/site -p $NOMAD_PORT_http')
    agent.cli('job', 'run', '-detach', '-', stdin=text)
    health_wait(agent, 'web', 'healthy')
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('task "t" {', 'task "t" {\n artifact {\n source = "http://127.0.0.1:9/a"\n}'))
    health_wait(agent, 'web', 'degraded', 'Task "t" fails: Prefetch Failed')
    os.remove('/srv/site/ok')
    health_wait(agent, 'web', 'down', 'Check "alive"')
    check_contains(agent.get('/v1/jobs/health')[0]['Reason'], 'Prefetch Failed')
    check_contains(agent.cli('service', 'info', 'web', NOMAD_CLI_SHOW_HINTS='1'), 'Job "web" is down')


def test_batch_job_is_down_while_its_failed_task_ends():
    agent = Agent(config='client {\n max_kill_timeout = "5m"\n}').start()
    agent.cli('var', 'put', 'nomad/jobs/work', 'a=1')
    text = JOB % dict(name='work', node=agent.name, service='', script="trap '' INT TERM; echo ready; exec sleep 900")
    template = 'template {\n destination = "local/a"\n data = "{{ with nomadVar `nomad/jobs/work` }}{{ parseInt .a.Value }}{{ end }}"\n}'
    text = re.sub(r'update {[^}]*}', 'type = "batch"', text).replace('task "t" {', 'task "t" {\n kill_timeout = "5m"\n' + template)
    agent.cli('job', 'run', '-detach', '-', stdin=text)
    agent.wait_for_log(agent.wait_for_alloc('work')['ID'], 'ready')
    health_wait(agent, 'work', 'healthy')
    agent.cli('var', 'put', '-force', 'nomad/jobs/work', 'a=text')
    health_wait(agent, 'work', 'down', 'Task "t" fails: Killing')
    agent.kill()


def test_batch_job_is_down_while_it_ends_after_its_time_limit():
    agent = Agent(config='client {\n max_kill_timeout = "5m"\n}').start()
    text = JOB % dict(name='work', node=agent.name, service='', script='exec sleep 900')
    task = 'max_run_duration = "3s"\n task "t" {\n kill_timeout = "5m"\n kill_signal = "SIGCONT"'
    agent.cli('job', 'run', '-detach', '-', stdin=re.sub(r'update {[^}]*}', 'type = "batch"', text).replace('task "t" {', task))
    health_wait(agent, 'work', 'down', 'An allocation of group "g" has failed: allocation exceeded max_run_duration')
    agent.kill()


def test_job_is_down_while_the_siblings_of_its_failed_task_end():
    agent = Agent(config='client {\n max_kill_timeout = "5m"\n}').start()
    text = JOB % dict(name='web', node=agent.name, service='', script='exec sleep 900')
    sibling = 'task "slow" {\n driver = "raw_exec"\n kill_timeout = "5m"\n kill_signal = "SIGCONT"\n config {\n command = "/bin/sleep"\n args = ["900"]\n}\n}\n'
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('attempts = 300', 'attempts = 0').replace('task "t" {', sibling + 'task "t" {'))
    health_wait(agent, 'web', 'healthy')
    agent.cli('alloc', 'signal', '-s', 'SIGKILL', agent.wait_for_alloc('web')['ID'], 't')
    health_wait(agent, 'web', 'down', 'Task "t" fails: Terminated', timeout=60)
    agent.kill()


@pytest.mark.parametrize('lifecycle', ['hook = "poststart"', 'hook = "prestart"\n sidecar = true'])
def test_job_is_down_while_the_siblings_of_its_leader_end(lifecycle):
    agent = Agent(config='client {\n max_kill_timeout = "5m"\n}').start()
    text = JOB % dict(name='web', node=agent.name, service='', script='exec sleep 900')
    leader = (f'task "l" {{\n driver = "raw_exec"\n leader = true\n lifecycle {{\n {lifecycle}\n}}\n restart {{\n attempts = 0\n}}\n'
              'config {\n command = "/bin/sh"\n args = ["-c", "until test -e /srv/end; do sleep 0.1; done"]\n}\n}\n')
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('task "t" {', leader + 'task "t" {\n kill_timeout = "5m"\n kill_signal = "SIGCONT"'))
    agent.wait_for_alloc('web')
    pathlib.Path('/srv/end').touch()
    health_wait(agent, 'web', 'down', timeout=60)
    agent.kill()


@pytest.mark.parametrize('count', [1, 3])
@pytest.mark.full
def test_health_is_unknown_while_the_log_is_full(count):
    """The leader of three servers has space, but its followers have none."""
    def read_views(server):
        gauges = [gauge['Value'] for gauge in server.get('/v1/metrics')['Gauges'] if gauge['Name'] == 'nomad.nomad.job_health']
        return gauges, 'is healthy' in server.cli('job', 'status', 'web', NOMAD_CLI_SHOW_HINTS='1'), server.get('/v1/jobs?health=true')[0].get('Health')

    def write_until_refused():
        with contextlib.suppress(Exception):
            while not is_over.is_set():
                leader.put('/v1/var/x', {'Items': {'a': os.urandom(30000).hex()}})

    is_over = threading.Event()
    servers, (client,) = cluster_create(count, 1)
    for server in servers:
        (folder := server.data / 'server').mkdir(exist_ok=True)
        subprocess.run(f'cp -a {folder} /tmp/{server.name} && mount -t tmpfs -o size=100m none {folder} && cp -a /tmp/{server.name}/. {folder} && '
                       f'chown nomad: {folder}', shell=True, check=True)
    for agent in *servers, client:
        agent.spawn()
    cluster_wait_until_ready(servers, [client])
    leader, = [server for server in servers if server.get('/v1/agent/self')['stats']['nomad']['leader'] == 'true']
    leader.cli('job', 'run', '-detach', '-', stdin=JOB % dict(name='web', node=client.name, service='', script='exec sleep 900'))
    health_wait(leader, 'web', 'healthy')
    fillers = [server.data / 'server/filler' for server in servers if count == 1 or server is not leader]
    for filler in fillers:
        subprocess.run(f'cat /dev/zero > {filler}', shell=True)
    threading.Thread(target=write_until_refused, daemon=True).start()
    for server in servers:
        server.until(lambda: read_views(server) == ([], False, None), 'no health', 120)
    check_contains(leader.cli('job', 'status', 'web', NOMAD_CLI_SHOW_HINTS='1'), 'The health of jobs is unknown', 'cannot store')
    check_contains(leader.cli('operator', 'api', '/v1/event/stream?topic=JobHealth', code=None), 'cannot store')
    if count == 1:
        browser = Browser()
        browser.open(f'{leader.addr}/v1/status/leader')
        browser.js('sessionStorage.setItem("nomad-token", arguments[0])', leader.token)
        browser.open(f'{leader.addr}/ui/')
        browser.see('The health of the jobs is unknown')
        browser.see('All jobs')
        assert 'needs attention' not in browser.js('return document.body.innerText')
    is_over.set()
    subprocess.run(['rm', *fillers], check=True)
    leader.until(lambda: read_views(leader)[:2] == ([0], True), 'the health')


def test_run_names_a_check_that_the_update_does_not_wait_for():
    agent = Agent().start()
    os.mkdir('/srv/site')
    job = JOB % dict(name='web', node=agent.name, service=CHECK % 'ok', script='exec busybox httpd -f -h /srv/site -p $NOMAD_PORT_http')
    path = agent.job_file(job.replace('min_healthy_time = "1s"', 'max_parallel = 0'))
    run = subprocess.Popen([agent.bin, 'job', 'run', path], env=os.environ | agent.cli_env, stderr=subprocess.PIPE, text=True)
    assert any('is progressing: Check "alive"' in line for line in run.stderr)
    os.mknod('/srv/site/ok', 0o644)
    check_contains(run.stderr.read(), 'Job "web" is healthy')
    check_equal(run.wait(), 0)

    # The outage continues during a slow start, which says nothing about the new check.
    os.unlink('/srv/site/ok')
    health_wait(agent, 'web', 'down')
    prestart = 'task "p" {\n driver = "raw_exec"\n lifecycle { hook = "prestart" }\n config {\n command = "sleep"\n args = ["3"]\n }\n }\n'
    update = job.replace('min_healthy_time = "1s"', 'max_parallel = 0').replace('"alive"', '"new"').replace('task "t"', prestart + 'task "t"')
    check_contains(agent.cli('job', 'run', agent.job_file(update), NOMAD_CLI_SHOW_HINTS=''), 'is down: Check "new"')

    job = job.replace('"web"', '"standby"').replace('check {', 'on_update = "ignore"\ncheck {')
    run = subprocess.Popen([agent.bin, 'job', 'run', agent.job_file(job)], env=os.environ | agent.cli_env, stderr=subprocess.PIPE, text=True)
    hints = ''.join(itertools.takewhile(lambda line: 'Check "alive" of service "standby" fails' not in line, run.stderr))
    check_equal(hints.count('is progressing: No instance of service'), 1)
    os.mknod('/srv/site/ok', 0o644)
    check_contains(run.stderr.read(), 'Job "standby" is healthy')

    # The checks of a job that waits for another one cannot have a result.
    job = job.replace('"standby"', '"later"').replace('update {', 'depends_on { job = "absent" }\nupdate {').replace('min_healthy_time = "1s"', 'max_parallel = 0')
    check_equal(agent.cli('job', 'run', agent.job_file(job), NOMAD_CLI_SHOW_HINTS='').count('is progressing'), 0)


def test_run_names_a_fault_while_the_deployment_is_paused():
    agent = Agent().start()
    os.mkdir('/srv/site')
    path = agent.job_file(JOB % dict(name='web', node=agent.name, service=CHECK % 'ok', script='exec busybox httpd -f -h /srv/site -p $NOMAD_PORT_http'))
    agent.cli('job', 'run', '-detach', path)
    agent.wait_for_alloc('web')
    agent.cli('deployment', 'pause', agent.get('/v1/job/web/deployment')['ID'])
    output = agent.dir / 'run.out'
    with output.open('w') as file:
        run = subprocess.Popen([agent.bin, 'job', 'run', path], env=os.environ | agent.cli_env, stdout=file, stderr=file)
    agent.until(lambda: re.search(r'Job "web" is \w+: Check "alive"', output.read_text()), 'the health in job run')
    run.kill()
    run.wait()


def test_run_waits_for_the_verdict_about_a_service_without_a_deployment():
    agent = Agent().start()
    text = JOB % dict(name='web', node=agent.name, service='ingress {\n hosts = ["shop.localhost"]\n tls = "none"\n }', script='exec sleep 900')
    text = text.replace('min_healthy_time = "1s"', 'max_parallel = 0').replace('network {', 'shutdown_delay = "100ms"\n network {')
    agent.cli('job', 'run', '-detach', '-', stdin=text)
    health_wait(agent, 'web', 'down', 'Route')
    output = agent.cli('job', 'run', '-', stdin=text.replace('update {', 'priority = 60\nupdate {'), NOMAD_CLI_SHOW_HINTS='')
    check_contains(output, 'Job "web" is down: Route http://shop.localhost/ is not ready')
    output = agent.cli('job', 'run', '-', stdin=text.replace('shop.', 'new.').replace('sleep 900', 'sleep 901'), NOMAD_CLI_SHOW_HINTS='')
    assert re.search(r'http://new.localhost/ .* 1 +no proxy', output), output


def test_run_waits_for_the_verdict_about_routes_after_a_short_deployment():
    agent = Agent().start()
    text = JOB % dict(name='web', node=agent.name, service='ingress {\n hosts = ["shop.localhost"]\n tls = "none"\n }', script='exec sleep 900')
    text = text.replace('min_healthy_time = "1s"', 'min_healthy_time = "0s"')
    for host in 'shop', 'new':
        output = agent.cli('job', 'run', '-', stdin=text.replace('shop.', f'{host}.'), NOMAD_CLI_SHOW_HINTS='')
        check_contains(output, f'Job "web" is down: Route http://{host}.localhost/ is not ready')


def test_page_follows_jobs_without_their_events():
    """The token can open the event stream, but only for another namespace. The page reads everything again after a minute."""
    agent = Agent().start()
    agent.cli('namespace', 'apply', 'other')
    agent.cli('acl', 'policy', 'apply', 'lister', '-',
              stdin='namespace "default" { capabilities = ["list-jobs"] }\nnamespace "other" { policy = "read" }\n')
    token = json.loads(agent.cli('acl', 'token', 'create', '-json', '-policy', 'lister'))['SecretID']
    agent.cli('job', 'run', '-', stdin=JOB % dict(name='web', node=agent.name, service='', script='exec sleep 900'))
    browser = Browser()
    browser.open(f'{agent.addr}/v1/status/leader')
    browser.js('sessionStorage.setItem("nomad-token", arguments[0])', token)
    browser.open(f'{agent.addr}/ui/jobs')
    browser.see('healthy')
    agent.cli('node', 'drain', '-self', '-enable', '-force', '-yes')
    health_wait(agent, 'web', 'down', 'No node')
    browser.see('down', timeout=30)


@pytest.mark.parametrize('path', ['jobs', 'jobs/web'])
def test_page_shows_a_fault_while_its_event_stream_hangs(path):
    """The page reads everything again after a minute."""
    agent = Agent().start()
    agent.cli('job', 'run', '-', stdin=JOB % dict(name='web', node=agent.name, service='', script='exec sleep 900'))
    browser = Browser()
    browser.open(f'{agent.addr}/v1/status/leader')
    browser.js('sessionStorage.setItem("nomad-token", arguments[0])', agent.token)
    browser.cdp('Page.addScriptToEvaluateOnNewDocument', source="""{ const send = fetch;
        window.fetch = (url, options) => String(url).includes('/event/stream') ? new Promise(() => {}) : send(url, options) }""")
    browser.open(f'{agent.addr}/ui/{path}')
    browser.see('healthy')
    agent.cli('node', 'drain', '-self', '-enable', '-force', '-yes')
    health_wait(agent, 'web', 'down', 'No node')
    browser.until('[...document.querySelectorAll(".mark")].some((mark) => mark.innerText === "down")', 'the fault', timeout=30)


def test_page_removes_the_allocations_of_a_purged_job():
    """A purge deletes them without an event about them. The page reads everything again after a minute."""
    agent = Agent().start()
    agent.cli('job', 'run', '-detach', '-', stdin=JOB % dict(name='web', node=agent.name, service='', script='exec sleep 900'))
    browser = Browser()
    browser.open(f'{agent.addr}/v1/status/leader')
    browser.js('sessionStorage.setItem("nomad-token", arguments[0])', agent.token)
    browser.open(f'{agent.addr}/ui/allocations')
    health_wait(agent, 'web', 'healthy')
    short_id = agent.allocs('web')[0]['ID'][:8]
    browser.see(short_id)
    agent.cli('job', 'stop', '-purge', '-detach', '-yes', 'web')
    browser.until('!document.body.innerText.includes(arguments[0])', 'a list without the allocation', short_id, timeout=30)


def test_page_removes_the_deployment_of_a_purged_job():
    agent = Agent().start()
    agent.cli('job', 'run', '-detach', '-', stdin=JOB % dict(name='web', node='nowhere', service='', script='true'))
    health_wait(agent, 'web', 'down', 'No node')
    browser = Browser()
    browser.open(f'{agent.addr}/v1/status/leader')
    browser.js('sessionStorage.setItem("nomad-token", arguments[0])', agent.token)
    browser.open(f'{agent.addr}/ui/')
    browser.see('Running deployments')
    browser.until('performance.getEntriesByType("resource").filter((e) => /deployments.*filter/.test(e.name)).length > 1',
                  'the second read, which follows the start of the event stream')
    agent.cli('job', 'stop', '-purge', '-detach', '-yes', 'web')
    browser.until('!document.body.innerText.includes("Running deployments")', 'a page without the deployment', timeout=30)


@pytest.mark.parametrize('fault', ['crash loop', 'absent node'])
@pytest.mark.full_cases('crash loop')
def test_broken_work_is_not_promoted_and_meets_no_dependency(fault):
    (server,), (client, other) = cluster_start(1, 2, server_config='server {\n heartbeat_grace = "1h"\n}')
    broken = pathlib.Path('/srv/broken')
    script = f'while ! test -e {broken}; do sleep 0.1; done; sleep 3; exit 3'

    def run(name, node, script, more=''):
        text = JOB % dict(name=name, node=node.name, service='', script=script)
        server.cli('job', 'run', '-detach', '-', stdin=text.replace('min_healthy_time = "1s"\n  }', f'min_healthy_time = "1s"\n{more or "}"}'))

    def has_just_restarted(name, version):
        alloc, = (alloc for alloc in server.allocs(name) if alloc['JobVersion'] == version)
        return alloc['TaskStates']['t']['Restarts'] >= 2 and alloc['TaskStates']['t']['State'] == 'running'

    run('db', client, script)
    run('web', other, 'exec sleep 900')
    for name in 'db', 'web':
        health_wait(server, name, 'healthy')
    run('web', client, script, 'canary = 1\n}')
    server.until(lambda: [a for a in server.allocs('web') if a['JobVersion'] == 1 and (a['DeploymentStatus'] or {}).get('Healthy')], 'the canary')
    if fault == 'crash loop':
        broken.touch()
        server.until(lambda: has_just_restarted('web', 1) and has_just_restarted('db', 0), 'the crash loops', 60)
    else:
        client.kill()
        for name in 'db', 'web':
            health_wait(server, name, 'degraded', f'Node "{client.name}" is not connected')
    check_contains(server.cli('job', 'promote', '-detach', 'web', code=1), 'does not work now')
    run('app', other, 'exec sleep 900', '}\ndepends_on {\njob = "db"\n}')
    server.until(lambda: '0 of 1 healthy' in server.cli('job', 'status', 'app'), 'the wait')
    if fault == 'absent node':  # A new leader has not missed the node yet.
        server.kill()
        server.start(node=False)
        check_contains(server.until(lambda: server.cli('job', 'promote', '-detach', 'web', code=1).partition('does not work')[1], 'a refusal'), 'work')
        server.until(lambda: 'is not connected' in server.cli('job', 'status', 'db', NOMAD_CLI_SHOW_HINTS=''), 'the search of the new leader')
    check_equal(server.allocs('app'), [])
    if fault == 'crash loop':
        broken.unlink()
    else:
        client.start()
    server.wait_for_alloc('app')
    server.until(lambda: server.cli('job', 'promote', '-detach', 'web') or True, 'the promotion')


@pytest.mark.full
def test_promotion_continues_after_a_brief_loss():
    """The paused scheduler lets the node return before it has marked the canary as lost."""
    (server,), (client, other) = cluster_start(1, 2, server_config='server {\n min_heartbeat_ttl = "2s"\n heartbeat_grace = "2s"\n}')
    config = server.get('/v1/operator/scheduler/configuration')['SchedulerConfig']

    def submit(version):
        groups = [{'Name': node.name, 'Constraints': [{'LTarget': '${node.unique.name}', 'Operand': '=', 'RTarget': node.name}],
                   'Update': {'Canary': 1, 'AutoPromote': True, 'MinHealthyTime': seconds * version * 10**9 + 10**8},
                   'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sleep', 'args': [f'90{version}']}}]}
                  for node, seconds in ((client, 0), (other, 15))]
        server.put('/v1/jobs', {'Job': {'ID': 'web', 'TaskGroups': groups}})

    def wait_for_healthy(node, version):
        server.until(lambda: [a for a in server.allocs('web') if (a['TaskGroup'], a['JobVersion']) == (node.name, version) and
                              (a['DeploymentStatus'] or {}).get('Healthy')], f'the allocation on {node.name}')

    submit(0)
    health_wait(server, 'web', 'healthy')
    submit(1)
    wait_for_healthy(client, 1)
    server.put('/v1/operator/scheduler/configuration', config | {'PauseEvalBroker': True})
    client.kill()
    server.until(lambda: 'down' in [node['Status'] for node in server.get('/v1/nodes')], 'the loss')
    wait_for_healthy(other, 1)
    client.start()
    server.until(lambda: all(group['Promoted'] for group in server.get('/v1/job/web/deployment')['TaskGroups'].values()), 'the promotion')
