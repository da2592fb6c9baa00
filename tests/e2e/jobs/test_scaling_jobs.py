# SPDX-License-Identifier: Apache-2.0
"""Scaling policies change the number of allocations and machines, by values of Prometheus and by the usage of tasks."""
import os
import pathlib
import re
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.request
from contextlib import closing, contextmanager

import pytest

from lib import Agent, Failure, check_contains, cluster_start, fail_unless, free_ports, process_is_alive
from lib.azure import Azure
from lib.azure_specification import specification_check
from lib.wire_node import Node

JOB = '''
job "%s" {
  group "g" {
    count = %d
    scaling {
      enabled = true
      min     = 1
      max     = 6
      policy {
        evaluation_interval = "1s"
        cooldown            = "%s"
%s
      }
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["600"]
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
    update {
      min_healthy_time = "0s"
    }
  }
}
'''
CHECK = '''
        check "%s" {
          source = "%s"
          query  = "%s"
          strategy "%s" {
            %s
          }
        }'''


def agent_start(plugins='plugin "autoscaler" {}'):
    return closing(Agent(config=plugins).start())


def job_submit(a, name, count, *checks, cooldown='0s', settings=''):
    return a.cli('job', 'run', '-detach', a.job_file(JOB % (name, count, cooldown, settings + ''.join(CHECK % c for c in checks))))


def job_count(a, job):
    return a.get(f'/v1/job/{job}')['TaskGroups'][0]['Count']


def scaling_events(a, job):
    return a.get(f'/v1/job/{job}/scale')['TaskGroups']['g']['Events'] or []


def wait_for_events(a, job, *changes):
    """Waits until the job has exactly these scaling events, given as (previous count, count) with the oldest first, and
    returns the events with the newest first. The servers write an event after the change itself."""
    a.until(lambda: [(e['PreviousCount'], e['Count']) for e in scaling_events(a, job)][::-1] == list(changes), f'the scaling events {changes} of {job}')
    return scaling_events(a, job)


@contextmanager
def prometheus_run():
    """Runs a Prometheus that collects nothing. It still answers queries such as "vector(5)"."""
    port, = free_ports(1)
    folder = pathlib.Path(tempfile.mkdtemp(prefix='nomad-e2e-prometheus-'))
    url = f'http://127.0.0.1:{port}'
    (folder / 'conf.yml').write_text('global:\n  scrape_interval: 15s\n')
    with open(folder / 'log', 'wb') as log:
        p = subprocess.Popen(['prometheus', f'--config.file={folder}/conf.yml', f'--storage.tsdb.path={folder}/data',
                              f'--web.listen-address=127.0.0.1:{port}'], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        wait_until_ready(p, f'{url}/-/ready', folder / 'log')
        yield url
    finally:
        p.kill()
        p.wait()
        shutil.rmtree(folder)


def wait_until_ready(process, url, log):
    """Waits until a server answers this URL with success."""
    end = time.monotonic() + 60
    while True:
        try:
            return urllib.request.urlopen(url, timeout=10).close()
        except OSError as e:
            if process.poll() is not None or time.monotonic() > end:
                raise Failure(f'{url} does not answer: {e}\n{log.read_text()[-2000:]}') from None
        time.sleep(0.05)


def test_credentials_need_a_listed_namespace():
    with prometheus_run() as url:
        for setting, result in ('', 'cannot use the credentials'), ('namespaces = ["default"]', '2 times the target'):
            with agent_start(f'plugin "autoscaler" {{}}\nplugin "promql" {{\n config {{\n address = "{url}"\n token = "secret"\n {setting}\n }}\n}}') as agent:
                job_submit(agent, 'web', 1, ('load', 'prometheus', 'vector(140)', 'target-value', 'target = 70'), cooldown='1h')
                agent.until(lambda text=result: text in str(scaling_events(agent, 'web')), f'an event with "{result}"')
                assert job_count(agent, 'web') == (2 if setting else 1)


def test_with_prometheus():
    """Groups follow the results of queries, within limits and the cooldown. If there are several checks, the highest count wins."""
    with prometheus_run() as url, agent_start(f'''
plugin "autoscaler" {{}}
plugin "promql" {{
  config {{
    address = "{url}/"
  }}
}}''') as a:
        job_submit(a, 'web', 2, ('load', 'prometheus', 'vector(140)', 'target-value', 'target = 70'), cooldown='1h')
        events = wait_for_events(a, 'web', (2, 4))
        fail_unless('2 times the target of 70' in events[0]['Message'], f'the event does not have the reason: {events}')
        a.until(lambda: len(a.allocs('web', 'running')) == 4, 'four running allocations')
        job_submit(a, 'most', 2, ('a', 'prometheus', 'vector(99)', 'pass-through', ''),
              ('b', 'prometheus', 'vector(1)', 'pass-through', ''))
        events = wait_for_events(a, 'most', (2, 6))
        fail_unless("limited to the policy's range of 1 to 6" in events[0]['Message'], f'the event does not name the limits: {events}')
        job_submit(a, 'odd', 2, ('x', 'prometheus', 'sum(', 'pass-through', ''), ('y', 'prometheus', 'vector(3)', 'pass-through', ''))
        a.until(lambda: job_count(a, 'odd') == 3, 'the count of the valid check')
        a.until(lambda: any(e['Error'] and 'check "x"' in e['Message'] and 'parse error' in e['Message'] for e in scaling_events(a, 'odd')),
                'an event about the invalid query')
        fail_unless(job_count(a, 'web') == 4, 'the job was scaled again during its cooldown')


def test_by_usage():
    """Groups follow the CPU and memory usage of their tasks, at once or in steps."""
    with agent_start() as a:
        job_submit(a, 'idle', 3, ('memory', 'nomad-apm', 'avg_memory-allocated', 'target-value', 'target = 90'))
        a.until(lambda: job_count(a, 'idle') == 1, 'one allocation is enough')
        job_submit(a, 'steps', 1, ('cpu', 'nomad-apm', 'max_cpu', 'threshold',
                              'upper_bound = 99999\n within_bounds_trigger = 1\n delta = 2'))
        wait_for_events(a, 'steps', (1, 3), (3, 5), (5, 6))


def test_cooldown_follows_direction():
    """`cooldown_on_scale_up` is the pause after an increase, and `cooldown` the pause after a decrease."""
    def step_check_create(delta):
        return 'cpu', 'nomad-apm', 'max_cpu', 'threshold', f'upper_bound = 99999\n within_bounds_trigger = 1\n delta = {delta}'
    with agent_start() as a:
        job_submit(a, 'slow-up', 1, step_check_create(1), cooldown='0s', settings='cooldown_on_scale_up = "1h"')
        job_submit(a, 'slow-down', 4, step_check_create(-1), cooldown='1h', settings='cooldown_on_scale_up = "0s"')
        wait_for_events(a, 'slow-up', (1, 2))
        wait_for_events(a, 'slow-down', (4, 3))
        a.until(lambda: a.cli('job', 'scale', '-detach', 'slow-up', '2'), 'the end of the deployment')  # the same count is no change
        # This job takes three rounds, in which the other two would change again.
        job_submit(a, 'fast-up', 3, step_check_create(1), cooldown='1h', settings='cooldown_on_scale_up = "0s"')
        wait_for_events(a, 'fast-up', (3, 4), (4, 5), (5, 6))
        counts = job_count(a, 'slow-up'), job_count(a, 'slow-down')
        fail_unless(counts == (2, 3), f'a job was scaled again during its cooldown: {counts}')


def fixed_check_create(count):
    return 'fixed', 'nomad-apm', 'avg_cpu', 'fixed-value', f'value = {count}'


def test_invalid_policy_is_reported():
    with agent_start() as a:
        check_contains(job_submit(a, 'web', 1, fixed_check_create(2), cooldown='soon'), 'group "g" has no effect: cooldown is not a valid duration')
        a.until(lambda: any('cooldown is not' in event['Message'] for event in scaling_events(a, 'web')), 'an event about the policy')
        assert 'has no effect' not in job_submit(a, 'web', 1, fixed_check_create(2))
        a.until(lambda: job_count(a, 'web') == 2, 'the count of the corrected policy')


def test_limit_of_zero_forbids_a_direction():
    with agent_start() as a:
        job_submit(a, 'kept', 3, ('memory', 'nomad-apm', 'avg_memory-allocated', 'target-value', 'target = 90\n max_scale_down = 0'))
        a.until(lambda: len(a.allocs('kept', 'running')) == 3, 'three allocations')
        job_submit(a, 'steps', 1, ('fixed', 'nomad-apm', 'avg_cpu', 'fixed-value', 'value = 4\n max_scale_up = 1'))
        wait_for_events(a, 'steps', (1, 2), (2, 3), (3, 4))
        assert job_count(a, 'kept') == 3


def test_long_names_are_refused():
    """Jobs with huge names would make the list of all policies too large for the autoscaler. Huge policies would fill its memory."""
    with agent_start() as a:
        for name in '"web"', '"g"':
            text = (JOB % ('web', 1, '0s', '')).replace(name, f'"{"x" * 513}"')
            check_contains(a.cli('job', 'run', '-detach', a.job_file(text), code=1), 'more than 512 bytes')
        text = JOB % ('web', 1, '0s', CHECK % ('c', 'nomad-apm', '\\u0001' * 50000, 'fixed-value', 'value = 1'))
        check_contains(a.cli('job', 'run', '-detach', a.job_file(text), code=1), 'more than 256 KiB')


def test_launches_of_periodic_job():
    """The policy of a periodic job scales its launches, also in another namespace."""
    with agent_start() as a:
        a.put('/v1/namespace/team', {'Name': 'team'})
        text = re.sub(r'update {.*?}', '', JOB % ('nightly', 1, '0s', CHECK % fixed_check_create(2)), flags=re.S)
        settings = 'namespace = "team"\n type = "batch"\n periodic { crons = ["0 0 1 1 *"] }\n'
        a.cli('job', 'run', '-detach', a.job_file(text.replace('group "g"', settings + 'group "g"')))
        a.put('/v1/job/nightly/periodic/force?namespace=team')
        a.until(lambda: len(a.get('/v1/allocations?namespace=team')) == 2, 'a second allocation')
        assert job_count(a, 'nightly?namespace=team') == 1


def test_autoscaler_follows_the_leader():
    """Each leader measures the allocations of a client, whichever server that client uses. A killed plugin continues."""
    servers, _ = cluster_start(servers=3, clients=1)
    for server in servers:
        server.config.write_text(server.config.read_text() + '\nplugin "autoscaler" {}\n')
        server.put('/v1/agent/reload')

    def lead(server):
        address = f'{server.ip}:{server.rpc}'
        server.cli('operator', 'raft', 'transfer-leadership', '-peer-address', address, code=None)
        return server.get('/v1/status/leader') == address and server.plugin_workers('autoscaler')

    for number, server in enumerate(servers[:2]):
        workers = server.until(lambda: lead(server), 'an autoscaler on the new leader')
        job_submit(server, f'web{number}', 1, fixed_check_create(2))
        if number:
            os.kill(*workers, signal.SIGKILL)
        server.until(lambda: len(server.allocs(f'web{number}', 'running')) == 2, 'two allocations')


CLUSTER = '''
plugin "autoscaler" {}
plugin "azure_vmss" {
  config {
    subscription  = "sub"
    endpoint      = "%s"
    metadata_host = "http://127.0.0.1:%d"
    ca_file       = "%s"
  }
}
scaling "workers" {
  enabled = true
  min     = 1
  max     = 5
  policy {
    evaluation_interval = "1s"
    cooldown            = "0s"
    check "room" {
      source = "nomad-apm"
      query  = "percentage-allocated_memory"
      strategy "target-value" {
        target         = 50
        max_scale_down = 1
      }
    }
    target "azure-vmss" {
      resource_group      = "group"
      vm_scale_set        = "workers"
      node_class          = "worker"
      node_purge          = "true"
      node_drain_deadline = "5s"
    }
  }
}
'''


def test_scale_set_follows_load():
    """A scale set of Azure grows when its nodes are full. If they are not, the emptiest node is drained and deleted."""
    azure = Azure()
    with closing(Agent(jobs=False, config=CLUSTER % (azure.manager.endpoint, azure.http, azure.ca))) as server:
        set_ = azure.manager.scale_set('workers', 2)
        nodes = []
        for i in 0, 1:
            node = Agent(name=f'w{i}', join=server, config='client {\n  node_class = "worker"\n  memory_total_mb = 400\n}')
            metadata = Azure()  # A node reads its name more than once.
            node.env['AZURE_ENV_URL'] = f'http://127.0.0.1:{metadata.http}/metadata/instance/'
            metadata.machine = {'compute': {'name': f'workers_{i + 7}', 'vmId': f'id{i}', 'azEnvironment': 'AzurePublicCloud',
                                            'location': 'westeurope', 'tagsList': [{'name': 'role', 'value': 'nomad'}]}}
            nodes.append(node.spawn())
            set_['ends'][str(i + 7)] = node.kill
            if not i:
                server.start(node=False)
            # The policy can remove a node before this test has seen it.
            server.until(lambda: str(i + 7) in set_['deleted'] or any(n['Name'] == f'w{i}' and n['Status'] == 'ready' for n in server.get('/v1/nodes')), 'a ready node')
            server.until(lambda: str(i + 7) in set_['deleted'] or server.get('/v1/node/' + next(n['ID'] for n in server.get('/v1/nodes') if n['Name'] == f'w{i}'))
                         ['Attributes'].get('unique.platform.azure.name') == f'workers_{i + 7}', 'the node knows its name in Azure')
        server.until(lambda: set_['capacity'] == 1, 'one machine is enough')
        server.until(lambda: len(server.get('/v1/nodes')) == 1, 'the node of the deleted machine is purged')
        gone = {'w0': '7', 'w1': '8'}
        left = server.get('/v1/nodes')[0]['Name']
        fail_unless(set_['deleted'] == [v for k, v in gone.items() if k != left], f'the wrong machine was deleted: {set_}; the node {left} remains')
        set_['refuse'] = 1
        server.cli('job', 'run', '-detach', server.job_file(JOB.replace('count = %d', 'count = %d\n').replace('memory = 32', 'memory = 90')
                                                            % ('full', 4, '1h', '')))
        server.until(lambda: set_['capacity'] == 2, 'another machine')
        fail_unless('quota exceeded' in server.tail(3000), 'the log does not say that Azure refused the first request')
        for n in nodes:
            n.stop()
            n.abandon()
    azure.stop()
    specification_check(azure)


def test_failed_scale_set_grows():
    """The state Failed stays until the next operation, so the leader must not wait for its end."""
    azure = Azure()
    set_ = azure.manager.scale_set('workers', 1)
    set_['state'] = 'Failed'
    server = Agent(jobs=False, config=CLUSTER.replace('min     = 1', 'min = 3') % (azure.manager.endpoint, azure.http, azure.ca)).start(node=False)
    server.until(lambda: set_['capacity'] == 3, 'the minimum of the policy')
    server.until(lambda: 'workers has the state Failed' in server.log.read_text(), 'the warning')


def test_unknown_key_of_the_target_stops_the_policy():
    azure = Azure()
    set_ = azure.manager.scale_set('workers', 1)
    policy = CLUSTER.replace('min     = 1', 'min = 3').replace('node_purge ', 'simulate ')
    server = Agent(jobs=False, config=policy % (azure.manager.endpoint, azure.http, azure.ca)).start(node=False)
    server.until(lambda: "has no setting 'simulate'" in server.log.read_text() or set_['capacity'] == 3, 'a round')
    assert set_['capacity'] == 1


def test_throttled_growth_needs_no_cooldown():
    azure = Azure()
    set_ = azure.manager.scale_set('workers', 1)
    writes = set_['buckets']['PATCH']
    writes.is_exhausted = True
    policy = CLUSTER.replace('min     = 1', 'min = 3').replace('"0s"', '"1h"')
    server = Agent(jobs=False, config=policy % (azure.manager.endpoint, azure.http, azure.ca)).start(node=False)
    server.until(lambda: writes.refused, 'a throttled request')
    writes.is_exhausted = False
    server.until(lambda: set_['capacity'] == 3, 'the minimum of the policy')


def test_throttled_scale_set_delays_no_other():
    azure = Azure()
    set_, reads = azure.manager.scale_set('workers', 1), azure.manager.scale_set('busy', 1, minute=3600)['buckets']['GET']
    reads.is_exhausted = True
    policies = CLUSTER + CLUSTER[CLUSTER.index('scaling "'):].replace('workers', 'busy')
    server = Agent(jobs=False, config=policies % (azure.manager.endpoint, azure.http, azure.ca)).start(node=False)
    server.until(lambda: reads.refused, 'a throttled request')
    wait_for_rounds(server, set_, 3)


SLOW_JOB = '''
job "slow" {
  type = "batch"
  group "g" {
    task "t" {
      driver       = "raw_exec"
      kill_timeout = "30s"
      config {
        command = "/bin/sh"
        args    = ["-c", "trap 'sleep 6; exit' INT TERM; echo pid=$$; while :; do sleep 1; done"]
      }
    }
  }
}
'''


class Removal:
    """A policy wants one machine. The only node has a task that needs six seconds to end."""

    def __init__(self, deadline, has_own_client=False, maximum=1, target=''):
        azure = Azure()
        azure.machine = {'compute': {'name': 'workers_7', 'vmId': 'id', 'azEnvironment': 'AzurePublicCloud', 'location': 'westeurope'}}
        self.set = azure.manager.scale_set('workers', 1)
        policy = CLUSTER.replace('max     = 5', f'max = {maximum}').replace('"5s"', f'"{deadline}"\n{target}')
        policy %= (azure.manager.endpoint, azure.http, azure.ca)
        worker = 'client {\n node_class = "worker"\n}'
        agent = self.agent = Agent(jobs=False, config=policy) if has_own_client else Agent(config=policy + worker)
        self.client = Agent(name='worker', join=agent, config=worker) if has_own_client else agent
        self.client.env['AZURE_ENV_URL'] = f'http://127.0.0.1:{azure.http}/metadata/instance/'
        agent.start(node=not has_own_client)
        if has_own_client:
            self.client.spawn()
        agent.cli('job', 'run', '-detach', agent.job_file(SLOW_JOB))
        alloc = agent.wait_for_alloc('slow')
        self.pid = int(agent.wait_for_log(alloc['ID'], 'pid=').removeprefix('pid='))
        self.node = f'/v1/node/{alloc["NodeID"]}'
        agent.until(lambda: 'unique.platform.azure.name' in agent.get(self.node)['Attributes'], 'the name of the machine')

    def start(self):
        """Lets the policy start exactly one removal."""
        self.set['capacity'] = 2
        self.agent.until(lambda: self.agent.get(self.node)['Drain'], 'a drain')
        self.set['capacity'] = 1

    def is_eligible(self):
        return self.agent.get(self.node)['SchedulingEligibility'] == 'eligible'

    def kill_plugin(self):
        os.kill(*self.agent.plugin_workers('autoscaler'), signal.SIGKILL)


@pytest.mark.parametrize('node_pool, name, reason', [('default', 'WORKERS_7', 'also reports the machine'), ('default', 'workers_07', 'not a machine of'),
                                                     ('lab', 'workers_7', 'several node pools')])
def test_false_node_deletes_no_machine(node_pool, name, reason):
    """An empty node reports the machine of the busy one."""
    removal = Removal('1h')
    Node(removal.agent, name='false', NodePool=node_pool, NodeClass='worker', Attributes={'unique.platform.azure.name': name})
    removal.set['capacity'] = 2
    removal.agent.until(lambda: reason in removal.agent.log.read_text(), 'the refusal')
    assert not removal.set['deleted'] and process_is_alive(removal.pid)


def test_namesake_outside_of_the_target_keeps_no_machine():
    removal = Removal('1s')
    Node(removal.agent, name='other', NodeClass='other', Attributes={'unique.platform.azure.name': 'workers_7'})
    removal.start()
    removal.agent.until(lambda: removal.set['deleted'], 'the deletion')


def test_canceled_drain_keeps_the_machine():
    removal = Removal('1h')
    removal.start()
    removal.agent.cli('node', 'drain', '-disable', '-keep-ineligible', '-self', '-yes')
    wait_for_rounds(removal.agent, removal.set, 3)
    assert not removal.set['deleted'] and process_is_alive(removal.pid) and not removal.is_eligible()


def test_drain_of_the_operator_keeps_its_deadline():
    removal = Removal('1s')
    agent = removal.agent
    agent.cli('node', 'drain', '-enable', '-no-deadline', '-detach', '-self', '-yes')
    removal.set['capacity'] = 2
    wait_for_rounds(agent, removal.set, 6)
    assert not removal.set['deleted'] and process_is_alive(removal.pid)
    agent.cli('job', 'stop', '-detach', 'slow')
    agent.until(lambda: removal.set['deleted'], 'a deleted machine')


def test_policy_for_empty_nodes_keeps_a_busy_one():
    removal = Removal('1s', target='node_selector_strategy = "empty"')
    agent = removal.agent
    removal.set['capacity'] = 2
    wait_for_rounds(agent, removal.set, 3)
    assert not removal.set['deleted'] and process_is_alive(removal.pid) and removal.is_eligible()
    agent.cli('job', 'stop', '-detach', 'slow')
    agent.until(lambda: removal.set['deleted'], 'a deleted machine')


def test_ineligible_nodes_do_not_count_as_idle():
    removal = Removal('1s', maximum=2)
    agent = removal.agent
    agent.cli('node', 'eligibility', '-disable', '-self')
    removal.set['capacity'] = 2
    wait_for_rounds(agent, removal.set, 3)
    assert not removal.set['deleted'] and process_is_alive(removal.pid)
    agent.until(lambda: 'no eligible node has the node_class' in agent.log.read_text(), 'the reason')


def test_purged_node_does_not_shrink_the_target():
    """A target that receives a lower count without nodes would have to choose a machine that is not drained."""
    removal = Removal('1h', has_own_client=True)
    removal.start()
    removal.client.kill()  # Otherwise, it registers again.
    removal.agent.put(removal.node + '/purge', {})
    wait_for_rounds(removal.agent, removal.set, 3)
    assert 'scaling machines' not in removal.agent.log.read_text()


def test_machine_is_deleted_after_its_tasks():
    removal, was_alive = Removal('1s'), []
    removal.set['ends']['7'] = lambda: was_alive.append(process_is_alive(removal.pid))
    removal.set['capacity'] = 2
    assert removal.agent.until(lambda: was_alive, 'a deleted machine') == [False]


def test_throttled_removal_keeps_its_drain():
    removal = Removal('1s')
    deletions = removal.set['buckets']['POST']
    deletions.is_exhausted, removal.set['capacity'] = True, 2
    removal.agent.until(lambda: deletions.refused, 'a throttled request')
    deletions.is_exhausted = False
    removal.agent.until(lambda: removal.set['deleted'], 'a deleted machine')
    assert 'machines were not scaled' not in removal.agent.log.read_text()


def test_interrupted_removal_returns_the_node():
    removal = Removal('1h')
    removal.start()
    removal.kill_plugin()
    removal.agent.until(removal.is_eligible, 'an eligible node')
    assert not removal.set['deleted'] and process_is_alive(removal.pid)


@pytest.mark.full
def test_failed_removal_respects_the_operator():
    """The policy undoes its own drain, but not the operator's later decision about the same node."""
    removal = Removal('1s')
    agent = removal.agent
    for is_eligible in True, False:
        removal.set.update(refuse=1000, capacity=2)
        agent.until(lambda: removal.set['refuse'] < 1000, 'a refused removal')
        removal.set['capacity'] = 1
        wait_for_rounds(agent, removal.set, 4)
        assert removal.is_eligible() == is_eligible
        agent.cli('node', 'eligibility', '-disable', '-self')


@contextmanager
def scale_set_run(capacity, delta):
    """Runs an agent whose policy changes a scale set by `delta` in each round, with a long `cooldown` and no pause after an increase."""
    azure = Azure()
    set_ = azure.manager.scale_set('workers', capacity)
    policy = re.sub(r'cooldown .*?(?=    target "azure)', lambda _: 'cooldown = "1h"\ncooldown_on_scale_up = "0s"\n' + CHECK % (
        'step', 'prometheus', 'vector(1)', 'threshold', f'upper_bound = 2\n within_bounds_trigger = 1\n delta = {delta}') + '\n', CLUSTER, flags=re.S)
    with prometheus_run() as url, agent_start(policy % (azure.manager.endpoint, azure.http, azure.ca) +
                                              f'plugin "promql" {{\n config {{\n address = "{url}"\n }}\n}}') as a:
        yield a, set_
    azure.stop()


def wait_for_rounds(a, set_, count):
    """Waits until the leader has read the scale set this many more times. It does so at the start of each round."""
    reads = set_['reads']
    a.until(lambda: set_['reads'] >= reads + count, f'{count} rounds of the policy')


def test_scale_set_cooldown_follows_direction():
    """A scale set grows in several steps with a short `cooldown_on_scale_up`, although its `cooldown` is long."""
    with scale_set_run(1, 1) as (a, set_):
        a.until(lambda: set_['capacity'] == 5, 'five machines')


def test_manual_change_starts_cooldown():
    """The leader does not undo a manual change of a scale set during the cooldown."""
    with scale_set_run(5, 1) as (a, set_):
        wait_for_rounds(a, set_, 2)
        set_['capacity'] = 2
        wait_for_rounds(a, set_, 3)
        fail_unless(set_['capacity'] == 2, f'the policy has undone a manual change at once: {set_}')


def test_new_leader_removes_no_machine():
    """A new leader does not try to remove machines during its first cooldown."""
    with scale_set_run(3, -1) as (a, set_):
        wait_for_rounds(a, set_, 4)
        fail_unless('is a node of this cluster' not in a.tail(3000), 'the leader has searched for a node to drain')


def test_left_alone():
    """Without the plugin autoscaler, policies have no effect."""
    with agent_start('') as a:
        job_submit(a, 'web', 2, ('x', 'nomad-apm', 'avg_cpu', 'fixed-value', 'value = 5'))
        a.until(lambda: len(a.allocs('web', 'running')) == 2, 'two allocations')
        time.sleep(3)  # time for three evaluations that must not happen
        fail_unless(job_count(a, 'web') == 2, 'the job was scaled without the plugin')
        fail_unless('scaling' not in ''.join(x for x in a.tail(3000).splitlines() if 'WARN' in x), 'the log has a warning about scaling')
        assert 'has no effect' not in job_submit(a, 'foreign', 1, settings='key_of_another_program = 1')
        assert not a.plugin_workers('autoscaler')
        sized = (JOB % ('sized', 1, '0s', '')).replace('resources {', 'scaling "cpu" {\n policy { interval = "1m" }\n}\nresources {')
        check_contains(a.cli('job', 'validate', a.job_file(sized)), 'policy of task "t" has no effect')
