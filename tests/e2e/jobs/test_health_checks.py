# SPDX-License-Identifier: Apache-2.0
"""The health of a job follows what its instances really answer."""
import pathlib
import re
import signal
import time

import pytest

from lib import Agent, cluster_start, wait_until
from lib.consul import Consul
from lib.engine import Engine

SECOND = 10**9
# Answers with the text in /tmp/answer.INDEX, and waits while that file is missing.
SERVER = '''
import http.server, os, time
path = "/tmp/answer." + os.environ["NOMAD_ALLOC_INDEX"]
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        while not os.path.exists(path):
            time.sleep(0.05)
        text = open(path).read()
        self.send_response(int(text[:3]))
        self.end_headers()
        self.wfile.write(f"{text} at {time.time()}".encode())
http.server.ThreadingHTTPServer(("", int(os.environ["NOMAD_PORT_p"])), Handler).serve_forever()
'''
TASK = {'Driver': 'raw_exec', 'Config': {'command': '/usr/bin/python3', 'args': ['-c', SERVER]}}
CHECK = {'Name': 'c', 'Type': 'http', 'Path': '/', 'Interval': SECOND, 'Timeout': 120 * SECOND}


def answer_set(index, text):
    pathlib.Path('/tmp/next').write_text(text)
    pathlib.Path('/tmp/next').rename(f'/tmp/answer.{index}')


def web_submit(agent, task=TASK, count=1, to=0, deadline=300 * SECOND, min_healthy=SECOND // 10, **service):
    agent.put('/v1/jobs', {'Job': {'ID': 'web', 'TaskGroups': [{
        'Name': 'g', 'Count': count, 'Update': {'MinHealthyTime': min_healthy, 'MaxParallel': count, 'HealthyDeadline': deadline},
        'Networks': [{'DynamicPorts': [{'Label': 'p', 'To': to}, {'Label': 'other'}]}], 'Tasks': [{'Name': 't', **task}],
        'Services': [{'Name': 'web', 'Provider': 'nomad', 'PortLabel': 'p', **service}]}]}})


def health_get(agent):
    health, = agent.get('/v1/jobs/health')
    return f'{health["State"]}: {health["Reason"]}'


def wait_for_health(agent, text):
    agent.until(lambda: text in health_get(agent), f'the health "{text}"')


@pytest.mark.parametrize('change', [{}, {'Timeout': 119 * SECOND}, {'Path': '/new'}], ids=['tag', 'timeout', 'path'])
def test_update_in_place_keeps_a_working_instance(change):
    agent = Agent().start()
    for index in 0, 1:
        answer_set(index, '200')
    web_submit(agent, count=2, Checks=[CHECK])
    wait_for_health(agent, 'healthy')
    answer_set(0, '503')
    wait_for_health(agent, 'degraded')
    pathlib.Path('/tmp/answer.1').unlink()
    web_submit(agent, count=2, Checks=[CHECK | change], Tags=['new'])
    agent.until(lambda: [service['Tags'] for service in agent.get('/v1/service/web')] == [['new']] * 2, 'the new tag')
    answer_set(0, '500 later')
    wait_for_health(agent, 'later')
    assert health_get(agent).startswith('degraded')
    assert not agent.get('/v1/job/web/deployment')['TaskGroups']['g']['HealthyAllocs']
    for index in 0, 1:
        answer_set(index, '200')
    agent.until(lambda: agent.get('/v1/job/web/deployment')['Status'] == 'successful', 'the end of the update')


@pytest.mark.parametrize('is_restart', [True, False], ids=['restart', 'stall'])
@pytest.mark.full_cases('restart')
def test_unwatched_time_does_not_end_a_deployment(is_restart):
    agent = Agent(config='server {\n min_heartbeat_ttl = "60s"\n}').start()
    answer_set(0, '200')
    web_submit(agent, Checks=[CHECK | {'Timeout': 2 * SECOND}], min_healthy=15 * SECOND)
    alloc = agent.wait_for_alloc('web')['ID']
    agent.until(lambda: 'success' in str(agent.get(f'/v1/client/allocation/{alloc}/checks')), 'the first success')
    end = time.monotonic() + 15
    agent.stop() if is_restart else agent.proc.send_signal(signal.SIGSTOP)
    pathlib.Path('/tmp/answer.0').unlink()
    wait_until(lambda: time.monotonic() > end, 'the end of min_healthy_time')
    agent.start() if is_restart else agent.proc.send_signal(signal.SIGCONT)
    wait_for_health(agent, 'deadline exceeded')
    assert agent.get('/v1/job/web/deployment')['Status'] == 'running'


def test_version_that_hangs_after_its_first_success_passes_no_update():
    agent = Agent().start()
    answer_set(0, '200')
    web_submit(agent, Checks=[CHECK | {'Timeout': 10 * SECOND}], min_healthy=6 * SECOND)
    alloc = agent.wait_for_alloc('web')['ID']
    agent.until(lambda: 'success' in str(agent.get(f'/v1/client/allocation/{alloc}/checks')), 'the first success')
    pathlib.Path('/tmp/answer.0').unlink()
    wait_for_health(agent, 'deadline exceeded')
    assert not deployment_has_passed(agent)


def test_update_probes_no_more_often_than_the_interval():
    agent = Agent().start()
    answer_set(0, '200')
    once = task_with_status('(429 if os.path.exists("/tmp/asked") else open("/tmp/asked", "w").close() or 200)')
    web_submit(agent, task=once, Checks=[CHECK | {'Interval': 3600 * SECOND}], min_healthy=3 * SECOND, deadline=30 * SECOND)
    agent.until(lambda: deployment_has_passed(agent), 'the end of the update')


def test_silence_of_consul_passes_no_update():
    agent = consul_agent_start()
    answer_set(0, '200')
    web_submit(agent, Provider='consul', Checks=[CHECK], min_healthy=6 * SECOND)
    alloc = agent.wait_for_alloc('web')['ID']
    agent.until(lambda: 'success' in str(agent.get(f'/v1/client/allocation/{alloc}/checks')), 'the first success')
    with agent.consul.freeze_process():
        answer_set(0, '503 broken')
        wait_for_health(agent, 'is unavailable')
    wait_for_health(agent, '503')
    assert not deployment_has_passed(agent)


def test_reason_follows_the_status_code():
    agent = Agent().start()
    answer_set(0, '200')
    web_submit(agent, Checks=[CHECK])
    wait_for_health(agent, 'healthy')
    answer_set(0, '503')
    wait_for_health(agent, '503')
    checks, outputs = f'/v1/client/allocation/{agent.allocs("web")[0]["ID"]}/checks', set()
    agent.until(lambda: outputs.update(check['Output'] for check in agent.get(checks).values()) or len(outputs) > 4, 'five answers')
    answer_set(0, '500 disk full')
    wait_for_health(agent, 'disk full')


@pytest.mark.parametrize('status, health', [(200, 'healthy'), (503, 'open body')])
def test_status_counts_if_the_body_stays_open(status, health):
    agent = Agent().start()
    answer_set(0, f'{status} open body')
    server = SERVER.replace('.encode())', '.encode()); time.sleep(600)')
    web_submit(agent, TASK | {'Config': TASK['Config'] | {'args': ['-c', server]}}, Checks=[CHECK])
    wait_for_health(agent, health)


def test_signals_do_not_excuse_a_missing_instance():
    agent = Agent().start()
    agent.put('/v1/var/nomad/jobs/web', {'Items': {'a': ''}})
    template = {'EmbeddedTmpl': '{{ with nomadVar "nomad/jobs/web" }}{{ .a }}{{ end }}', 'DestPath': 'local/a', 'ChangeMode': 'signal',
                'ChangeSignal': 'SIGCONT', 'Splay': 0, 'Wait': {'Min': SECOND // 10, 'Max': SECOND}}
    web_submit(agent, TASK | {'Templates': [template]})
    wait_for_health(agent, 'healthy')
    agent.cli('service', 'delete', 'web', agent.get('/v1/service/web')[0]['ID'])
    numbers = iter(range(1 << 30))

    def signal_and_check():
        agent.put('/v1/var/nomad/jobs/web', {'Items': {'a': str(next(numbers))}})
        return health_get(agent).startswith('down')
    agent.until(signal_and_check, 'the outage')


def consul_agent_start():
    consul = Consul().start()
    agent = Agent(config='consul {\n address = "%s"\n}' % consul.addr).start()
    agent.consul = consul
    return agent


def test_update_does_not_pass_with_the_old_result_of_consul():
    agent = consul_agent_start()
    answer_set(0, '200')
    web_submit(agent, Provider='consul', Checks=[CHECK])
    wait_for_health(agent, 'healthy')
    check = CHECK | {'Interval': 3600 * SECOND, 'Timeout': 2 * SECOND}
    web_submit(agent, Provider='consul', Checks=[check], Address='192.0.2.77', deadline=10 * SECOND)
    agent.until(lambda: agent.get('/v1/job/web/deployment')['JobVersion'] == 1, 'the update')
    agent.until(lambda: agent.get('/v1/job/web/deployment')['TaskGroups']['g']['UnhealthyAllocs'], 'the failure of the update')


@pytest.mark.parametrize('service', [{}, {'Provider': 'consul'}, {'Address': '127.0.0.1'}, {'Address': 'localhost'}],
                         ids=['own', 'consul', 'address', 'name'])
@pytest.mark.full_cases('own')
def test_proxy_of_the_engine_does_not_pass_a_tcp_check(service):
    Engine(bridge=True, firewall=True).start().create_image('web:1')
    agent = consul_agent_start()
    script = 'until test -e /local/listen; do sleep 0.1; done; exec busybox httpd -f'
    task = {'Driver': 'docker', 'Config': {'image': 'web:1', 'ports': ['p'], 'command': '/bin/sh', 'args': ['-c', script]}}
    web_submit(agent, task, to=80, Checks=[{'Type': 'tcp', 'Interval': SECOND, 'Timeout': 30 * SECOND}], **service)
    wait_for_health(agent, ':80: connect: connection refused')
    agent.stop()
    agent.start()
    checks = f'/v1/client/allocation/{agent.allocs("web")[0]["ID"]}/checks'

    def has_new_result():
        assert 'healthy' not in health_get(agent)
        return service.get('Provider') or any('refused' in check['Output'] for check in agent.get(checks).values())
    agent.until(has_new_result, 'a result of the restarted agent')
    (agent.data / 'alloc' / agent.allocs('web')[0]['ID'] / 't/local/listen').touch()
    wait_for_health(agent, 'healthy')


def test_tcp_check_asks_the_container_that_runs():
    Engine(bridge=True, firewall=True).start().create_image('web:1')
    agent = Agent().start()
    tasks = [{'Name': name, 'Driver': 'docker', 'Config': {'image': 'web:1', 'ports': ['p'], 'command': '/bin/sleep', 'args': [seconds]}, **members}
             for name, seconds, members in [('before', '0', {'Lifecycle': {'Hook': 'prestart'}}), ('main', '600', {})]]
    agent.put('/v1/jobs', {'Job': {'ID': 'web', 'TaskGroups': [{
        'Name': 'g', 'Networks': [{'DynamicPorts': [{'Label': 'p', 'To': 80}]}], 'Tasks': tasks,
        'Services': [{'Name': 'web', 'Provider': 'nomad', 'PortLabel': 'p', 'Checks': [{'Type': 'tcp', 'Interval': SECOND, 'Timeout': 30 * SECOND}]}]}]}})
    wait_for_health(agent, ':80: connect: connection refused')


@pytest.mark.parametrize('service', [{}, {'PortLabel': 'other'}, {'Name': 'shop'}], ids=['path', 'port', 'name'])
def test_health_shows_that_consul_awaits_a_new_check(service):
    agent = consul_agent_start()
    answer_set(0, '200')
    web_submit(agent, Provider='consul', Checks=[CHECK])
    wait_for_health(agent, 'healthy')
    web_submit(agent, Provider='consul', Checks=[CHECK | {'Path': '/new', 'Interval': 100_000 * 3600 * SECOND}], **service)
    name = service.get('Name', 'web')
    # Nothing listens at the other port.
    reason = 'connection refused' if 'PortLabel' in service else f'The catalog omits service "{name}" until its new check "c" has run'
    agent.until(lambda: re.match(f'down: .*{reason}', health_get(agent)), 'the reason')
    agent.until(lambda: 'critical' in str(agent.consul.service_health(name)), 'the status in Consul')
    web_submit(agent, Provider='consul', Checks=[CHECK | {'Path': '/new'}])
    wait_for_health(agent, 'healthy')


@pytest.mark.parametrize('change', [{}, {'Path': '/new', 'Name': 'new'}], ids=['timeout', 'name'])
def test_failure_lasts_until_the_changed_check_has_a_result(change):
    agent = Agent().start()
    answer_set(0, '200')
    web_submit(agent, Checks=[CHECK])
    wait_for_health(agent, 'healthy')
    answer_set(0, '503 broken')
    wait_for_health(agent, 'broken')
    pathlib.Path('/tmp/answer.0').unlink()
    web_submit(agent, Checks=[CHECK | {'Timeout': 119 * SECOND} | change], Tags=['new'])
    agent.until(lambda: [service['Tags'] for service in agent.get('/v1/service/web')] == [['new']], 'the new tag')
    check, = agent.get(f'/v1/client/allocation/{agent.allocs("web")[0]["ID"]}/checks').values()
    assert check['Status'] == 'failure'
    answer_set(0, '200')
    wait_for_health(agent, 'healthy')


@pytest.mark.parametrize('case', ['interval', 'interval-restart', 'path', 'name', 'restart'])
@pytest.mark.full_cases('interval-restart', 'restart')
def test_status_that_consul_has_not_checked_passes_no_update(case):
    change, name = {} if 'interval' in case else {'Path': '/new', 'InitialStatus': 'passing'}, 'renamed' if case == 'name' else 'web'
    agent = consul_agent_start()
    answer_set(0, '200')
    web_submit(agent, Provider='consul', Checks=[CHECK])
    wait_for_health(agent, 'healthy')
    pathlib.Path('/tmp/answer.0').unlink()
    web_submit(agent, Provider='consul', Checks=[CHECK | {'Interval': 100_000 * 3600 * SECOND} | change], Name=name, Tags=['new'], deadline=10 * SECOND)
    agent.until(lambda: 'new' in str(agent.consul.service_health(name)), 'the new registration')
    if 'restart' in case:
        agent.stop()
        agent.start()
    answer_set(0, '503')
    agent.until(lambda: re.match('down.*503', health_get(agent)), 'the answer as the reason')
    assert agent.get('/v1/job/web/deployment')['Status'] != 'successful'


def consul_web_start(**members):
    """Returns an agent with a healthy job, whose check Consul runs."""
    agent = consul_agent_start()
    answer_set(0, '200')
    web_submit(agent, Provider='consul', Checks=[CHECK | members])
    wait_for_health(agent, 'healthy')
    return agent


def consul_web_update(agent, tag, **members):
    """Changes the check, so that Consul does not run it during the test."""
    web_submit(agent, Provider='consul', Checks=[CHECK | {'Interval': 100_000 * 3600 * SECOND} | members], Tags=[tag])
    agent.until(lambda: tag in str(agent.consul.service_health('web')), 'the new registration')


def task_with_status(expression):
    return TASK | {'Config': {'command': '/usr/bin/python3', 'args': ['-c', SERVER.replace('int(text[:3])', expression)]}}


def deployment_has_passed(agent):
    return agent.get('/v1/job/web/deployment')['Status'] == 'successful'


def test_timeout_of_a_changed_check_is_shown_and_restarts_nothing():
    agent = consul_web_start()
    pathlib.Path('/tmp/answer.0').unlink()
    consul_web_update(agent, 'first', Timeout=SECOND, CheckRestart={'Limit': 1, 'Grace': 1})
    wait_for_health(agent, 'deadline exceeded')
    assert not deployment_has_passed(agent)
    answer_set(0, '200')
    agent.until(lambda: deployment_has_passed(agent), 'the end of the update')
    assert not agent.allocs('web')[0]['TaskStates']['t']['Restarts']


def test_old_failure_in_consul_restarts_no_task():
    agent = consul_web_start()
    answer_set(0, '503 broken')
    wait_for_health(agent, 'broken')
    consul_web_update(agent, 'first', CheckRestart={'Limit': 1, 'Grace': 1})
    answer_set(0, '200')
    time.sleep(4)  # No event reports that the client has read the old failure.
    web_submit(agent, Provider='consul', Checks=[CHECK])
    wait_for_health(agent, 'healthy')
    assert not agent.allocs('web')[0]['TaskStates']['t']['Restarts']


def test_doubt_survives_a_second_update_and_ends_with_a_revert():
    agent = consul_web_start()
    pathlib.Path('/tmp/answer.0').unlink()
    consul_web_update(agent, 'first')
    consul_web_update(agent, 'second')
    answer_set(0, '304')
    wait_for_health(agent, '304')
    assert not deployment_has_passed(agent)
    answer_set(0, '200')
    agent.put('/v1/job/web/revert', {'JobID': 'web', 'JobVersion': 0})
    wait_for_health(agent, 'healthy')


def test_added_check_keeps_its_state_when_the_agent_restarts():
    agent = consul_web_start()
    consul_web_update(agent, 'first', Path='/new')
    wait_for_health(agent, 'down: The catalog omits')
    answer_set(0, '503 broken')
    wait_for_health(agent, 'broken')
    agent.stop()
    answer_set(0, '200')
    agent.start()
    wait_for_health(agent, 'down: The catalog omits')
    # Consul ignores initial_status for a check that it has.
    consul_web_update(agent, 'second', Path='/new', InitialStatus='passing')
    time.sleep(3)  # No event reports that the client has read the status.
    assert 'down: The catalog omits' in health_get(agent)
    assert not deployment_has_passed(agent)


@pytest.mark.full
def test_outage_of_consul_does_not_end_the_doubt():
    agent = consul_agent_start()
    task = task_with_status('int(self.headers.get("Status", 200))')
    answer_set(0, '200')
    web_submit(agent, task, Provider='consul', Checks=[CHECK])
    wait_for_health(agent, 'healthy')
    with agent.consul.freeze_process():
        web_submit(agent, task, Provider='consul', Checks=[CHECK | {'Interval': 5 * SECOND, 'Timeout': SECOND, 'Header': {'Status': ['503']}}])
        time.sleep(12)  # A running Consul would have a result by now.
    agent.until(lambda: deployment_has_passed(agent) or re.search('status 503|503 Service', health_get(agent)), 'the answer')
    assert not deployment_has_passed(agent)


def test_failure_outlasts_restarts_of_the_task_the_agent_and_consul():
    agent = consul_web_start(InitialStatus='passing', Interval=100_000 * 3600 * SECOND)
    alloc = agent.allocs('web')[0]['ID']
    answer_set(0, '503 first')
    agent.cli('alloc', 'restart', alloc)
    agent.until(lambda: 'pending' in str(agent.get(f'/v1/client/allocation/{alloc}/checks')), 'the start of the task')
    agent.stop()
    agent.start()
    wait_for_health(agent, '503 first')
    agent.consul.restart()
    agent.until(lambda: 'passing' in str(agent.consul.service_health('web')), 'initial_status')
    answer_set(0, '500 second')
    wait_for_health(agent, '500 second')
    answer_set(0, '200')
    wait_for_health(agent, 'healthy')


def test_server_that_admits_only_consul_is_not_reported_as_failing():
    agent = consul_agent_start()
    task = task_with_status('200 if "Consul" in self.headers.get("User-Agent", "") else 403')
    answer_set(0, '200')
    web_submit(agent, task, Provider='consul', Checks=[CHECK])
    wait_for_health(agent, 'healthy')
    web_submit(agent, task, Provider='consul', Checks=[CHECK | {'Interval': 5 * SECOND, 'Timeout': SECOND}])
    agent.until(lambda: agent.get('/v1/job/web/deployment')['JobVersion'] == 1, 'the update')
    states = set()
    agent.until(lambda: states.add(health_get(agent).split(':')[0]) or deployment_has_passed(agent), 'the end of the update')
    assert states <= {'progressing', 'healthy'}


def test_initial_status_ends_the_outage_of_a_wrong_port():
    agent = consul_agent_start()
    answer_set(0, '200')
    web_submit(agent, Provider='consul', Checks=[CHECK], PortLabel='other')
    wait_for_health(agent, 'connection refused')
    web_submit(agent, Provider='consul', Checks=[CHECK | {'InitialStatus': 'passing', 'Interval': 100_000 * 3600 * SECOND}])
    wait_for_health(agent, 'healthy')


def test_frozen_container_stays_down_after_a_restart():
    Engine(bridge=True, firewall=True).start().create_image('web:1')
    agent = Agent().start()
    script = 'busybox nc -ll -p 80 -e /bin/sh -c : & until test -e /local/freeze; do sleep 0.1; done; kill -STOP $!; sleep 600'
    task = {'Driver': 'docker', 'Config': {'image': 'web:1', 'ports': ['p'], 'command': '/bin/sh', 'args': ['-c', script]}}
    web_submit(agent, task, to=80, Checks=[{'Type': 'tcp', 'Interval': SECOND, 'Timeout': SECOND}])
    wait_for_health(agent, 'healthy')
    alloc = agent.allocs('web')[0]['ID']
    (agent.data / 'alloc' / alloc / 't/local/freeze').touch()
    wait_for_health(agent, 'timeout')
    agent.stop()
    agent.start()
    agent.until(lambda: 'timeout' in str(agent.get(f'/v1/client/allocation/{alloc}/checks')), 'a new failure')


@pytest.mark.parametrize('mode', ['checks', 'task_states'])
def test_drain_waits_for_the_health_that_migrate_defines(mode):
    (server,), (drained, spare) = cluster_start(1, 2)
    ids = {node['Name']: node['ID'] for node in server.get('/v1/nodes')}
    server.cli('node', 'eligibility', '-disable', ids[spare.name])
    for index in 0, 1:
        answer_set(index, '200')
    sidecar = {'Name': 'side', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sleep', 'args': ['600']}, 'Lifecycle': {'Hook': 'prestart', 'Sidecar': True}}
    group = {'Name': 'g', 'Count': 2, 'Update': {'HealthCheck': 'task_states', 'MinHealthyTime': SECOND // 10, 'MaxParallel': 2},
             'Migrate': {'MinHealthyTime': SECOND // 10, 'HealthCheck': mode}, 'Networks': [{'DynamicPorts': [{'Label': 'p'}]}],
             'Tasks': [{'Name': 't', **TASK}, sidecar], 'RestartPolicy': {'Attempts': 1, 'Delay': 600 * SECOND, 'Interval': 3600 * SECOND},
             'Services': [{'Name': 'web', 'Provider': 'nomad', 'PortLabel': 'p', 'Checks': [CHECK]}]}
    spread = [{'Operand': 'distinct_hosts'}]
    server.put('/v1/jobs', {'Job': {'ID': 'marker', 'TaskGroups': [group | {'Count': 1, 'Services': []}]}})
    server.wait_for_alloc('marker')
    server.cli('node', 'eligibility', '-enable', ids[spare.name])
    server.put('/v1/jobs', {'Job': {'ID': 'web', 'TaskGroups': [group], 'Constraints': spread}})
    server.until(lambda: [health['State'] for health in server.get('/v1/jobs/health')] == ['healthy'] * 2, 'the health of both jobs')
    other = next(alloc for alloc in server.allocs('web') if alloc['NodeName'] == spare.name)
    if mode == 'checks':
        answer_set(other['Name'][-2], '503')
    else:
        server.cli('alloc', 'signal', '-s', 'SIGKILL', other['ID'], 't')
    server.until(lambda: 'degraded' in str(server.get('/v1/jobs/health')), 'the failure')
    server.cli('node', 'drain', '-enable', '-no-deadline', '-yes', '-detach', ids[drained.name])
    server.until(lambda: [alloc['NodeName'] for alloc in server.allocs('marker', 'running')] == [spare.name], 'the move of the other job')
    assert [alloc['DesiredStatus'] for alloc in server.allocs('web')] == ['run'] * 2
    if mode == 'checks':
        answer_set(other['Name'][-2], '200')
        server.wait_for_alloc('web', 'complete')


@pytest.mark.parametrize('count, version', [(2, 0), (4, 0), (2, 1)], ids=['originals', 'higher count', 'canaries'])
def test_drain_limits_canaries_and_originals_separately(count, version):
    (server,), clients = cluster_start(1, 2)
    drained = clients[version]
    ids = {node['Name']: node['ID'] for node in server.get('/v1/nodes')}

    def submit(version):
        task = {'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sleep', 'args': [f'60{version}']}}
        group = {'Name': 'g', 'Count': count if version else 2, 'Tasks': [task], 'Update': {'Canary': 2, 'MinHealthyTime': SECOND // 10, 'MaxParallel': 2},
                 'Constraints': [{'LTarget': '${node.unique.name}', 'Operand': '=', 'RTarget': clients[version].name}]}
        server.put('/v1/jobs', {'Job': {'ID': 'web', 'TaskGroups': [group]}})
        server.until(lambda: (d := server.get('/v1/job/web/deployment'))['JobVersion'] == version and d['TaskGroups']['g']['HealthyAllocs'] == 2, 'the health')

    submit(0)
    server.until(lambda: deployment_has_passed(server), 'the first deployment')
    submit(1)
    server.cli('node', 'drain', '-enable', '-no-deadline', '-yes', '-detach', ids[drained.name])
    server.wait_for_alloc('web', 'complete')
    assert sorted(alloc['DesiredStatus'] for alloc in server.allocs('web') if alloc['NodeName'] == drained.name) == ['run', 'stop']
