# SPDX-License-Identifier: Apache-2.0
"""A user of one namespace tries to store jobs and volumes that policies, rights or quotas forbid."""
import itertools
import json
import os
import pathlib
import subprocess
import urllib.request
import uuid
from contextlib import closing, suppress

import pytest

from lib import Agent, Failure, check_contains, conda_install, free_ports
from lib.installed import regions_start
from lib.wire_node import Session

JOB = '''
job "%(name)s" {
  namespace = "dev"
  %(job)s
  group "g" {
    count = %(count)d
    %(group)s
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["%(seconds)d"]
      }
      %(task)s
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
'''
LIMITS = '''
main = rule { job.priority <= 50 and job.node_pool is not "gpu" and all job.task_groups as group { fits(group) } }
fits = func(group) { return group.count <= 2 and all group.tasks as task { task.config.command else "" is "/bin/sleep" } }
'''
SIDECAR = '''
network { mode = "bridge" }
service {
  name = "web"
  port = "8080"
  connect {
    sidecar_service {}
    sidecar_task {
      driver = "raw_exec"
      config { command = "/bin/id" }
    }
  }
}'''
SCALING = '''
update { max_parallel = 0 }
scaling {
  min = 1
  max = 9
  policy {
    evaluation_interval = "1s"
    cooldown            = "0s"
    check "many" {
      source = "nomad-apm"
      query  = "avg_cpu"
      strategy "fixed-value" { value = 5 }
    }
  }
}'''
MOUNT = 'volume "v" {\n type = "host"\n source = "secrets"\n }'
# Policies can read one copy of this task, but not two.
PADDING = ('\ntask "pad" {\n driver = "raw_exec"\n config {\n command = "/bin/sleep"\n args = ["9999"]\n}\n' +
           ''.join(f'template {{\n destination = "local/{i}"\n data = "{chr(1) * 250_000}"\n}}\n' for i in range(13)) + '}')
AUTO_REVERT = 'update { auto_revert = true }'


class Team:
    """The namespace "dev", and a user who has write access to it and no other rights."""

    def __init__(self, agent, **namespace):
        self.agent = agent
        agent.put('/v1/namespace/dev', {'Name': 'dev', **namespace})
        agent.put('/v1/acl/policy/dev', {'Name': 'dev', 'Rules': 'namespace "dev" {\n policy = "write"\n'
                                                                 ' capabilities = ["host-volume-write"]\n}\n'})
        self.token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['dev']})['SecretID']

    def cli(self, *args, token=None, **options):
        return self.agent.cli(*args, NOMAD_TOKEN=token or self.token, NOMAD_NAMESPACE='dev', **options)

    def run(self, name, *, code=0, token=None, options=(), **parts):
        text = JOB % {'name': name, 'job': '', 'group': '', 'task': '', 'count': 0, 'seconds': 7000, **parts}
        return self.cli('job', 'run', '-detach', *options, '-', stdin=text, code=code, token=token)

    def put(self, path, **body):
        """Sends a request with the token of the user, and returns the text of the response."""
        return self.cli('operator', 'api', '-X', 'PUT', path, stdin=json.dumps(body), code=None)

    def get(self, path):
        return self.agent.get(f'{path}?namespace=dev')


def policy_apply(agent, text, level='hard-mandatory', scope='submit-job'):
    agent.put('/v1/sentinel/policy/rules', {'Name': 'rules', 'Scope': scope, 'EnforcementLevel': level, 'Policy': text})


def count_sleeps(seconds):
    count = 0
    for process in pathlib.Path('/proc').glob('[0-9]*'):
        with suppress(OSError):
            count += (process / 'cmdline').read_bytes() == f'/bin/sleep\0{seconds}\0'.encode()
    return count


@pytest.mark.parametrize('rule, padding, reason', [
    ('true', PADDING, 'exceeds 32 MiB'),
    ('not job_exists or all range(5000) as i { all range(5000) as k { true } }', '', 'the policy'),
    ('not job_exists or 1 / 0 is 0', '', 'by zero'),
], ids=['size', 'steps', 'arithmetic'])
def test_error_of_a_policy_excuses_no_count(rule, padding, reason):
    agent = Agent(config='plugin "autoscaler" {}').start()
    dev = Team(agent)
    policy_apply(agent, f'main = rule {{ ({rule}) and job.task_groups[0].count <= 2 }}', level='soft-mandatory')
    dev.run('grows', group=SCALING + padding, count=1)
    agent.until(lambda: all(text in str(dev.get('/v1/job/grows/scale')) for text in ('cannot be evaluated', reason)), 'the refusal')
    agent.until(lambda: count_sleeps(7000) == 1, 'the only task')
    assert dev.get('/v1/job/grows')['TaskGroups'][0]['Count'] == 1


def test_error_of_a_rego_policy_excuses_no_count():
    port, = free_ports(1)
    subprocess.Popen([conda_install('opa=1.17') / 'opa', 'run', '--server', '--addr', f'127.0.0.1:{port}', '--skip-version-check'],
                     stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    agent = Agent(config=f'plugin "autoscaler" {{}}\nplugin "opa" {{\n config {{\n url = "http://127.0.0.1:{port}/v1/data"\n paths = []\n}}\n}}').start()
    agent.until(lambda: urllib.request.urlopen(f'http://127.0.0.1:{port}/health'), 'Open Policy Agent')
    dev = Team(agent)
    policy_apply(agent, 'package p\ndeny contains "count" if input.job.TaskGroups[0].Count > 2\n'
                        'deny contains "older" if to_number(input.existing_job.Meta.release) > 1\n', level='soft-mandatory')
    dev.run('grows', group=SCALING, count=1, job='meta { release = "x" }')
    agent.until(lambda: 'cannot be evaluated' in str(dev.get('/v1/job/grows/scale')), 'the refusal')
    assert dev.get('/v1/job/grows')['TaskGroups'][0]['Count'] == 1


@pytest.mark.full
def test_large_update_does_not_protect_a_refused_version():
    agent = Agent().start(node=False)
    dev = Team(agent)
    dev.run('app', job='priority = 60', group='update { max_parallel = 0 }')
    dev.put('/v1/job/app/stable', JobID='app', JobVersion=0, Stable=True)
    dev.run('app', group=AUTO_REVERT + PADDING)
    assert dev.get('/v1/job/app/versions')['Versions'][-1]['Stable']
    policy_apply(agent, 'main = rule { job.priority <= 50 }')
    agent.until(lambda: 'loses its mark as stable' in agent.log.read_text(), 'the review')
    agent.until(lambda: not dev.get('/v1/job/app/versions')['Versions'][-1]['Stable'], 'the end of the stability')


def test_policy_input_is_not_built_on_the_loop():
    """Compares the processor time of the event loop with that of the other threads."""
    agent = Agent().start(node=False)
    task = {'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': 'x', 'a': [{'b': [{}] * 100}] * 100}}
    job = {'ID': 'j', 'TaskGroups': [{'Name': f'g{i}', 'Count': 0, 'Tasks': [task]} for i in range(300)]}
    policy_apply(agent, 'main = rule { true }')

    def read_ticks():
        folder = pathlib.Path(f'/proc/{agent.proc.pid}')
        return [sum(map(int, path.read_text().rpartition(')')[2].split()[11:13])) for path in (folder / f'task/{agent.proc.pid}/stat', folder / 'stat')]

    before = read_ticks()
    with pytest.raises(Failure, match='more than 1000000 values'):
        agent.put('/v1/job/j/plan', {'Job': job})
    of_loop, of_all = (now - then for now, then in zip(read_ticks(), before))
    assert of_loop < of_all / 3, (of_loop, of_all)


@pytest.mark.parametrize('way', ['recommendation', 'revert', 'start', 'changed start', 'edit'])
@pytest.mark.parametrize('exempt', ['author', 'coauthor'])
def test_derived_version_lends_no_token(way, exempt):
    """The policy exempts one of the two tokens that have made the version."""
    agent = Agent().start()
    dev = Team(agent)
    first, second = (dev.token, agent.token) if exempt == 'author' else (agent.token, dev.token)
    policy_apply(agent, 'main = rule { nomad_acl_token.type is "management" or job.task_groups[0].count <= 2 }')
    dev.run('grows', group=SCALING, count=1, token=first)
    if way == 'recommendation':
        answer = dev.put('/v1/recommendation', JobID='grows', Namespace='dev', Group='g', Task='t', Resource='CPU', Value=19)
        dev.cli('recommendation', 'apply', '-detach', json.loads(answer)['ID'], token=second)
    elif way == 'revert':
        dev.run('grows', count=1, token=second)
        dev.cli('job', 'revert', '-detach', 'grows', '0', token=second)
    elif way == 'start':  # The second start returns the job to its first author.
        for token in second, first:
            dev.cli('job', 'stop', '-detach', 'grows', token=token)
            dev.cli('job', 'start', '-detach', 'grows', token=token)
    elif way == 'edit':  # as by a client whose start has lost a race
        dev.cli('operator', 'api', '-X', 'PUT', '/v1/jobs', stdin=json.dumps({'Job': dev.get('/v1/job/grows') | {'Priority': 45}}), token=second)
    else:
        dev.cli('job', 'stop', '-detach', 'grows', token=second)
        dev.run('grows', group=SCALING, count=1, seconds=7001, token=second)
    agent.kill()
    (agent.etc / 'autoscaler.hcl').write_text('plugin "autoscaler" {}')
    agent.start()
    agent.until(lambda: 'rules : Result: false' in str(dev.get('/v1/job/grows/scale')), 'the refusal')
    job = dev.get('/v1/job/grows')
    assert job['TaskGroups'][0]['Count'] == 1 and 'Coauthors' not in job
    dev.run('grows', group=SCALING, count=1, job='priority = 40', token=agent.token)
    agent.until(lambda: dev.get('/v1/job/grows')['TaskGroups'][0]['Count'] == 5, 'the scaling of a release of the operator')


def test_caller_without_a_token_stays_a_coauthor():
    agent = Agent().start()
    dev = Team(agent)
    agent.put('/v1/acl/policy/ci', {'Name': 'ci', 'Rules': 'namespace "dev" { policy = "write" }', 'JobACL': {'Namespace': 'dev', 'JobID': 'ci'}})
    dev.run('ci', count=1, seconds=7001, task='identity { file = true }')
    workload = agent.until(lambda: next(agent.data.glob('alloc/*/t/secrets/nomad_token')).read_text(), 'the identity')
    policy_apply(agent, 'main = rule { (nomad_acl_token.type else "") is "management" or job.task_groups[0].count <= 2 }')
    authors = {'of-workload': [workload, agent.token], 'of-team': [dev.token, workload, agent.token]}
    for name, (first, *others) in authors.items():
        dev.run(name, group=SCALING, count=1, token=first)
        for token in others:
            dev.cli('job', 'stop', '-detach', name)
            dev.cli('job', 'start', '-detach', name, token=token)
    agent.kill()
    (agent.etc / 'autoscaler.hcl').write_text('plugin "autoscaler" {}')
    agent.start()
    for name in authors:
        agent.until(lambda: 'rules : Result: false' in str(dev.get(f'/v1/job/{name}/scale')), 'the refusal')
        assert dev.get(f'/v1/job/{name}')['TaskGroups'][0]['Count'] == 1


def test_denied_host_network_is_not_implied():
    pathlib.Path('/usr/lib/nomad/plugins/driver-kubernetes.so').unlink()
    agent = Agent().start()
    bridge, image = [{'Mode': 'bridge'}], {'image': 'any'}
    cases = [('exec', [], {'command': 'true'}, False), ('exec', bridge, {'command': 'true'}, True),
             ('podman', [], image, True), ('kubernetes', [], image, False),
             ('docker', [], image, True), ('docker', [], image | {'network_mode': 'none'}, True),
             ('docker', bridge, image | {'network_mode': 'host'}, False), ('podman', [], image | {'network_mode': 'ho${X}'}, False)]
    for capabilities in {'DisabledNetworkModes': ['host']}, {'EnabledNetworkModes': ['bridge']}:
        dev = Team(agent, Capabilities=capabilities)
        for driver, networks, config, is_allowed in cases:
            group = {'Name': 'g', 'Count': 0, 'Networks': networks, 'Tasks': [{'Name': 't', 'Driver': driver, 'Config': config}]}
            answer = dev.put('/v1/jobs', Job={'ID': 'web', 'Namespace': 'dev', 'TaskGroups': [group]})
            check_contains(answer, 'JobModifyIndex' if is_allowed else 'can use the network mode "host"')
        # A node without Docker would run this task with exec.
        proxy = {'Name': 't', 'Kind': 'connect-any', 'Driver': 'docker', 'Config': {'image': '${meta.connect.sidecar_image}'}}
        ports = {'Name': 't', 'Driver': 'docker', 'Config': image, 'Resources': {'Networks': [{'ReservedPorts': [{'Label': 'p', 'Value': 81}]}]}}
        refusal = 'can use the network mode "host"'
        for task, networks, expected in (proxy, [], refusal), (proxy, bridge, 'JobModifyIndex'), (ports, [], refusal):
            group = {'Name': 'g', 'Count': 0, 'Networks': networks, 'Tasks': [task]}
            check_contains(dev.put('/v1/jobs', Job={'ID': 'web', 'Namespace': 'dev', 'TaskGroups': [group]}), expected)


def test_policies_judge_the_stored_job():
    """Sidecars, regions, kept counts, tags, dispatches and the autoscaler do not get a job past a hard-mandatory policy."""
    with closing(Agent(config='plugin "autoscaler" {}').start()) as agent:
        dev = Team(agent)
        agent.put('/v1/node/pool/gpu', {'Name': 'gpu'})
        nowhere = 'datacenters = ["nowhere"]'
        dev.run('old', job=nowhere)
        dev.run('old', job=nowhere, count=5, group='update { max_parallel = 0 }')
        dev.cli('job', 'tag', 'apply', '-name', 'large', 'old')
        dev.run('kept', job=nowhere, count=5)
        dev.run('nightly', job='type = "batch"\n priority = 90\n periodic { crons = ["0 0 1 1 *"] }')
        dev.run('old', job=nowhere, count=1, group='update { max_parallel = 0 }')
        policy_apply(agent, LIMITS)
        dev.run('convert', job='type = "batch"\n parameterized {}')
        dev.run('grows', group=SCALING, count=1)

        for refusal in (
                dev.run('sidecar', group=SIDECAR, code=1),
                dev.run('count', job='multiregion {\n region "global" { count = 5 }\n }', code=1),
                dev.run('pool', job='multiregion {\n region "global" { node_pool = "gpu" }\n }', code=1),
                dev.run('kept', job=nowhere, count=1, seconds=1, options=['-preserve-counts'], code=1),
                dev.cli('job', 'revert', '-detach', 'old', 'large', code=1),
                dev.cli('job', 'scale', '-detach', 'old', '3', code=1),
                dev.cli('job', 'dispatch', '-detach', '-priority', '90', 'convert', code=1),
                dev.cli('job', 'periodic', 'force', '-detach', 'nightly', code=1)):
            check_contains(refusal, 'rules : Result: false')
        dev.cli('job', 'dispatch', '-detach', 'convert')
        agent.until(lambda: 'rules : Result: false' in str(dev.get('/v1/job/grows/scale')), 'a refusal of the autoscaler')
        stored = {job['ID'].split('/')[0] + '/' * bool(job['ParentID']): dev.get(f'/v1/job/{job["ID"]}') for job in dev.get('/v1/jobs')}
        assert {name: (job['Version'], job['TaskGroups'][0]['Count']) for name, job in stored.items()} == {
            'old': (2, 1), 'kept': (0, 5), 'nightly': (0, 0), 'convert': (0, 0), 'convert/': (0, 0), 'grows': (0, 1)}

        # An override by the operator lets the team dispatch that job, but does not cover the input of other dispatches.
        policy_apply(agent, LIMITS, 'soft-mandatory')
        dev.run('urgent', job='type = "batch"\n priority = 90\n parameterized {}', options=['-policy-override'], token=agent.token)
        dev.cli('job', 'dispatch', '-detach', 'urgent')
        dev.cli('job', 'dispatch', '-detach', '-priority', '90', 'convert', code=1)
        agent.cli('sentinel', 'delete', 'rules')
        agent.until(lambda: dev.get('/v1/job/grows')['TaskGroups'][0]['Count'] == 5, 'scaling without the policy')


def test_autoscaler_gains_no_rights_by_the_end_of_a_token():
    with closing(Agent(config='plugin "autoscaler" {}').start()) as agent:
        dev = Team(agent)
        policy_apply(agent, 'main = rule { "dev" not in (nomad_acl_token.policies else []) or job.task_groups[0].count <= 2 }')
        dev.run('grows', group=SCALING, count=1)
        agent.cli('acl', 'token', 'delete', dev.get('/v1/job/grows')['NomadTokenID'])
        agent.kill()
        agent.start()
        known = len(dev.get('/v1/job/grows/scale')['TaskGroups']['g']['Events'] or [])
        agent.until(lambda: 'rules : Result: false' in str((dev.get('/v1/job/grows/scale')['TaskGroups']['g']['Events'] or [])[::-1][known:]),
                    'a new refusal of the autoscaler')
        assert dev.get('/v1/job/grows')['TaskGroups'][0]['Count'] == 1
        assert 'Author' not in dev.get('/v1/job/grows')
        policy_apply(agent, 'main = rule { "dev" in nomad_acl_token.policies }')
        agent.until(lambda: dev.get('/v1/job/grows')['TaskGroups'][0]['Count'] == 5, 'scaling with the policies of the ended token')


def test_review_of_a_stable_version_knows_the_ended_token():
    with closing(Agent().start()) as agent:
        dev = Team(agent)
        dev.run('app', job='priority = 60')
        agent.put('/v1/job/app/stable?namespace=dev', {'JobID': 'app', 'JobVersion': 0, 'Stable': True})
        dev.run('app', job='datacenters = ["nowhere"]', count=1, group=AUTO_REVERT)
        agent.cli('acl', 'token', 'delete', dev.get('/v1/job/app')['NomadTokenID'])
        policy_apply(agent, 'main = rule { "dev" not in (nomad_acl_token.policies else []) or job.priority <= 50 }')
        agent.until(lambda: not dev.get('/v1/job/app/versions')['Versions'][1]['Stable'], 'the end of the stability')


@pytest.mark.parametrize('later', ['compliant', 'overridden', 'stopped'])
def test_old_override_does_not_excuse_a_rollback(later):
    with closing(Agent().start()) as agent:
        dev = Team(agent)
        policy_apply(agent, LIMITS, 'soft-mandatory')
        dev.run('app', job='priority = 60', token=agent.token, options=['-policy-override'])
        dev.cli('operator', 'api', '-X', 'PUT', '/v1/job/app/stable?namespace=dev', token=agent.token,
                stdin=json.dumps({'JobID': 'app', 'JobVersion': 0, 'Stable': True}))
        if later == 'stopped':
            dev.cli('job', 'stop', '-detach', 'app')
        else:
            dev.run('app', job=f'datacenters = ["nowhere"]\n priority = {50 + (later == "overridden")}', count=1, token=agent.token,
                    options=['-policy-override'])
        check_contains(dev.put('/v1/job/app/stable?namespace=dev', JobID='app', JobVersion=0, Stable=True), 'rules : Result: false')
        dev.run('app', job='datacenters = ["nowhere"]', count=1, seconds=7001, group=AUTO_REVERT, code=None)
        latest, *_, first = dev.get('/v1/job/app/versions')['Versions']
        assert not (first['Stable'] and latest['TaskGroups'][0]['Update']['AutoRevert'])


def test_failover_gets_no_refused_count():
    west, east = (server for (server,), _ in regions_start(['west', 'east'], clients=0))
    policy_apply(west, LIMITS)
    west.put('/v1/namespace/dev', {'Name': 'dev'})
    east.until(lambda: east.get('/v1/sentinel/policies') and len(east.get('/v1/namespaces')) == 2, 'the policy and the namespace in east')

    def run(east_count, code, memory=32):
        regions = f'multiregion {{\n failover {{}}\n region "west" {{ count = 1 }}\n region "east" {{ count = {east_count} }}\n }}'
        text = JOB % {'name': 'both', 'job': regions, 'group': '', 'task': '', 'count': 0, 'seconds': 1}
        return west.cli('job', 'run', '-detach', '-preserve-counts', '-', stdin=text.replace('= 32', f'= {memory}'), code=code)

    run(1, code=0)
    east.until(lambda: east.get('/v1/job/both?namespace=dev'), 'the job in east')
    check_contains(run(6, code=1), 'a failover would run', 'rules : Result: false')
    run(2, code=0)
    policy_apply(west, 'main = rule { job.region is "east" or job.task_groups[0].count <= 1 }')
    run(2, code=0)  # East has admitted this count before.
    policy_apply(west, 'main = rule { job.task_groups[0].count * job.task_groups[0].tasks[0].resources.memory_mb <= 100 }')
    check_contains(run(2, code=1, memory=100), 'a failover would run', 'rules : Result: false')
    run(2, code=0, memory=50)
    stopped = {'ID': 'stopped', 'Stop': True, 'Multiregion': {'Regions': [{'Name': 'west'}, {'Name': 'east'}]},
               'TaskGroups': [{'Name': 'g', 'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sleep'}}]}]}
    check_contains(west.cli('operator', 'api', '-X', 'PUT', '/v1/jobs', stdin=json.dumps({'Job': stopped}), code=None), 'stop -global')


def test_change_of_one_region_gives_a_failover_no_refused_count():
    """The job has no deployment, for which a regional change would wait."""
    west, east = (server for (server,), _ in regions_start(['west', 'east'], clients=0))
    west.put('/v1/namespace/dev', {'Name': 'dev'})
    east.until(lambda: len(east.get('/v1/namespaces')) == 2, 'the namespace in east')

    def run(east_count):
        regions = f'multiregion {{\n failover {{}}\n region "west" {{ count = 1 }}\n region "east" {{ count = {east_count} }}\n }}'
        text = JOB % {'name': 'both', 'job': regions, 'group': 'update { max_parallel = 0 }', 'task': '', 'count': 0, 'seconds': 1}
        west.cli('job', 'run', '-detach', '-', stdin=text)

    def change(memory):
        job = west.get('/v1/job/both?namespace=dev')
        job['TaskGroups'][0]['Tasks'][0]['Resources']['MemoryMB'] = memory
        return west.cli('operator', 'api', '-X', 'PUT', '/v1/jobs?namespace=dev', stdin=json.dumps({'Job': job}), code=None)

    run(3)
    policy_apply(west, 'main = rule { job.task_groups[0].count * job.task_groups[0].tasks[0].resources.memory_mb <= 100 }')
    check_contains(change(100), 'a failover would run')
    check_contains(change(33), 'Only region')
    run(1)
    check_contains(west.cli('job', 'revert', '-detach', '-namespace', 'dev', 'both', '1', code=1), 'cannot change the regions')


def test_scaling_gives_a_failover_no_refused_sum():
    west, east = (server for (server,), _ in regions_start(['west', 'east'], clients=0))
    group = {'Count': 0, 'Update': {'MaxParallel': 0}, 'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/true'}}]}
    regions = {'Failover': {}, 'Regions': [{'Name': 'west', 'Count': 1}, {'Name': 'east', 'Count': 3}]}
    west.put('/v1/jobs', {'Job': {'ID': 'both', 'Multiregion': regions, 'TaskGroups': [group | {'Name': name} for name in 'ab']}})
    policy_apply(west, 'main = rule { job.task_groups[0].count + job.task_groups[1].count <= 6 }')
    west.cli('job', 'scale', '-detach', 'both', 'b', '3')
    check_contains(west.cli('job', 'scale', '-detach', 'both', 'b', '5', code=1), 'a failover would run')


def test_late_region_judges_with_the_ended_token():
    (west,), (east,) = (servers for servers, _ in regions_start(['west', 'east'], clients=0))
    dev = Team(west)
    token = west.put('/v1/acl/token', {'Type': 'client', 'Policies': ['dev'], 'Global': True})
    east.until(lambda: token['AccessorID'] in str(east.get('/v1/acl/tokens')) and east.get('/v1/acl/policies') and
               len(east.get('/v1/namespaces')) == 2, 'the rights in east')
    regions = 'multiregion {\n failover { after = "2s" }\n region "west" { count = 1 }\n region "east" { count = 1 }\n }'
    dev.run('both', job=regions, token=token['SecretID'])
    policy_apply(west, 'main = rule { job.region is "west" or "dev" not in (nomad_acl_token.policies else []) }')
    east.until(lambda: east.get('/v1/sentinel/policies'), 'the policy in east')
    east.kill()
    west.until(lambda: 'It gets this version' in dev.run('both', job=regions, token=token['SecretID'], seconds=7001, code=None),
               'the update during the outage', 90)
    west.kill()
    east.start()
    west.start()
    west.cli('acl', 'token', 'delete', token['AccessorID'])
    east.until(lambda: token['AccessorID'] not in str(east.get('/v1/acl/tokens')), 'the deletion in east')
    west.kill()  # The next leader logs the refusal again.
    known = west.log.read_text().count('rules : Result: false')
    west.start()
    west.until(lambda: west.log.read_text().count('rules : Result: false') > known, 'a refusal after the deletion')
    assert east.get('/v1/job/both?namespace=dev')['Version'] == 0
    west.cli('sentinel', 'delete', 'rules')
    east.until(lambda: east.get('/v1/job/both?namespace=dev')['Version'] > 0, 'the update in east')


def test_each_region_judges_its_job():
    """A count for another region is refused before any region changes. Policies there see the token of the user."""
    west, east = (server for (server,), _ in regions_start(['west', 'east'], clients=0))
    policy_apply(west, 'main = rule { nomad_acl_token.type is "management" and job.task_groups[0].count <= 2 }')
    west.put('/v1/namespace/dev', {'Name': 'dev'})
    east.until(lambda: east.get('/v1/sentinel/policies') and len(east.get('/v1/namespaces')) == 2, 'the policy and the namespace in east')

    def run(east_count, code):
        regions = f'multiregion {{\n region "west" {{ count = 1 }}\n region "east" {{ count = {east_count} }}\n }}'
        text = JOB % {'name': 'both', 'job': regions, 'group': '', 'task': '', 'count': 0, 'seconds': 1}
        return west.cli('job', 'run', '-detach', '-', stdin=text, code=code)

    check_contains(run(5, code=1), 'region "east"', 'rules : Result: false')
    assert [server.get('/v1/jobs?namespace=dev') for server in (west, east)] == [[], []]
    run(2, code=0)
    east.until(lambda: east.get('/v1/job/both?namespace=dev')['TaskGroups'][0]['Count'] == 2, 'the job in east')

    # East judges its stable version with the token of the update, not with the one that has submitted that version.
    def update_keeps_stability(token, group):
        version = east.get('/v1/job/both?namespace=dev')['Version']
        east.put('/v1/job/both/stable?namespace=dev', {'JobID': 'both', 'JobVersion': version, 'Stable': True})
        regions = 'multiregion {\n region "west" { count = 1 }\n region "east" { count = 1 }\n }'
        text = JOB % {'name': 'both', 'job': regions, 'group': group, 'task': '', 'count': 0, 'seconds': 2 + version}
        west.cli('job', 'run', '-detach', '-', stdin=text, NOMAD_TOKEN=token['SecretID'])
        east.until(lambda: east.get('/v1/job/both?namespace=dev')['Version'] > version, 'the update in east')
        return east.get('/v1/job/both/versions?namespace=dev')['Versions'][1]['Stable']

    west.put('/v1/acl/policy/dev', {'Name': 'dev', 'Rules': 'namespace "dev" { policy = "write" }'})
    former, admin, user = (west.put('/v1/acl/token', {'Global': True, **token}) for token in (
        {'Type': 'management'}, {'Type': 'management'}, {'Type': 'client', 'Policies': ['dev']}))
    east.until(lambda: user['AccessorID'] in str(east.get('/v1/acl/tokens')) and east.get('/v1/acl/policies'), 'the rights in east')
    assert update_keeps_stability(former, MOUNT)
    west.cli('acl', 'token', 'delete', former['AccessorID'])
    east.until(lambda: former['AccessorID'] not in str(east.get('/v1/acl/tokens')), 'the deletion in east')
    assert update_keeps_stability(admin, MOUNT)
    west.cli('sentinel', 'delete', 'rules')
    east.until(lambda: not east.get('/v1/sentinel/policies'), 'no policy in east')
    assert not update_keeps_stability(user, '')


def test_old_versions_need_rights():
    """A version with a host volume does not come back by a revert, or by an update that fails on purpose."""
    with closing(Agent().start()) as agent:
        dev = Team(agent)
        for version, group in enumerate((MOUNT, '')):
            dev.run('app', group=group + '\n update { max_parallel = 0 }', token=agent.token)
            agent.put('/v1/job/app/stable?namespace=dev', {'JobID': 'app', 'JobVersion': version, 'Stable': True})
        check_contains(dev.cli('job', 'revert', '-detach', 'app', '0', code=1), 'Permission denied')
        for version, stable in (0, True), (1, False):
            check_contains(dev.put('/v1/job/app/stable?namespace=dev', JobID='app', JobVersion=version, Stable=stable), 'Permission denied')
        assert [job['Stable'] for job in dev.get('/v1/job/app/versions')['Versions']] == [True, True]

        agent.put('/v1/job/app/stable?namespace=dev', {'JobID': 'app', 'JobVersion': 1, 'Stable': False})
        check_contains(dev.run('app', group=AUTO_REVERT, code=1), 'auto_revert would start', 'Permission denied')
        assert dev.get('/v1/job/app')['Version'] == 1
        dev.cli('job', 'revert', '-detach', 'app', '0', token=agent.token)
        dev.cli('job', 'scale', '-detach', 'app', '1')  # The count needs no right for the volume.

        agent.cli('job', 'stop', '-namespace=dev', '-detach', 'app')
        check_contains(dev.run('app'), 'no longer marked as stable', 'Permission denied')
        assert not [job for job in dev.get('/v1/job/app/versions')['Versions'] if job['Stable'] and not job['Stop']]


def test_running_version_does_not_return_after_new_policy():
    """The forbidden version still runs when its update is submitted, and the user lets this update fail."""
    with closing(Agent().start()) as agent:
        dev = Team(agent)
        dev.run('app', count=1, job='priority = 60', group='update { max_parallel = 0 }')
        agent.put('/v1/job/app/stable?namespace=dev', {'JobID': 'app', 'JobVersion': 0, 'Stable': True})
        agent.until(lambda: count_sleeps(7000), 'the task')
        policy_apply(agent, LIMITS)
        check_contains(dev.run('app', group=AUTO_REVERT, code=1), 'auto_revert would start', 'rules : Result: false')
        check_contains(dev.run('app'), 'Version 0 is no longer marked as stable')
        assert not dev.get('/v1/job/app/versions')['Versions'][1]['Stable']


def test_policy_that_is_newer_than_the_update_prevents_the_rollback():
    """The user keeps the deployment open until the policy exists. A freeze of all changes prevents no rollback."""
    with closing(Agent().start()) as agent:
        dev = Team(agent)
        for name, priority in ('allowed', 50), ('refused', 60):
            dev.run(name, job=f'priority = {priority}', group='update { max_parallel = 0 }')
            agent.put(f'/v1/job/{name}/stable?namespace=dev', {'JobID': name, 'JobVersion': 0, 'Stable': True})
            dev.run(name, count=1, group='update {\n auto_revert = true\n health_check = "manual"\n}')
        agent.put('/v1/sentinel/policy/freeze', {'Name': 'freeze', 'Scope': 'submit-job', 'EnforcementLevel': 'hard-mandatory',
                                                 'Policy': 'main = rule { false }'})
        policy_apply(agent, LIMITS)
        agent.until(lambda: not dev.get('/v1/job/refused/versions')['Versions'][1]['Stable'], 'the end of the stability')
        for name, version in ('allowed', 2), ('refused', 1):
            deployment = agent.until(lambda: dev.get(f'/v1/job/{name}/deployment'), 'the deployment')
            agent.put(f'/v1/deployment/fail/{deployment["ID"]}?namespace=dev', {'DeploymentID': deployment['ID']})
            assert dev.get(f'/v1/job/{name}')['Version'] == version


@pytest.mark.parametrize('rule, is_newer', [('job.priority <= 55 or (nomad_acl_token.type else "") is "management"', False),
                                            ('job.priority <= (existing_job.priority else 100)', True)], ids=['token', 'downgrade'])
def test_unrelated_change_of_the_rules_keeps_the_rollback(rule, is_newer):
    """The first policy has allowed the rollback for a token that is gone. The second one compares a job with its predecessor."""
    with closing(Agent().start()) as agent:
        dev = Team(agent)
        token = agent.put('/v1/acl/token', {'Type': 'management'})
        for name in 'kept', 'last':
            dev.run(name, job=f'priority = 60\n meta {{ {name} = "1" }}', group='update { max_parallel = 0 }')
            agent.put(f'/v1/job/{name}/stable?namespace=dev', {'JobID': name, 'JobVersion': 0, 'Stable': True})
        if not is_newer:
            policy_apply(agent, f'main = rule {{ {rule} }}')
        for name in 'kept', 'last':
            dev.run(name, count=1, group='update {\n auto_revert = true\n health_check = "manual"\n}', token=token['SecretID'])
        agent.cli('acl', 'token', 'delete', token['AccessorID'])
        if is_newer:
            policy_apply(agent, f'main = rule {{ {rule} }}')
        # The leader examines the jobs in the order of their names.
        agent.put('/v1/sentinel/policy/other', {'Name': 'other', 'Scope': 'submit-job', 'EnforcementLevel': 'hard-mandatory',
                                                'Policy': 'main = rule { (job.meta.last else "") is "" }'})
        agent.until(lambda: not dev.get('/v1/job/last/versions')['Versions'][1]['Stable'], 'the end of the examination')
        assert dev.get('/v1/job/kept/versions')['Versions'][1]['Stable']


def test_policy_that_demands_a_change_allows_auto_revert():
    with closing(Agent().start()) as agent:
        dev = Team(agent)
        dev.run('app', job='meta { ticket = "1" }', group='update { max_parallel = 0 }')
        agent.put('/v1/job/app/stable?namespace=dev', {'JobID': 'app', 'JobVersion': 0, 'Stable': True})
        policy_apply(agent, 'main = rule { job.meta.ticket is not existing_job.meta.ticket }')
        check_contains(dev.run('app', job='meta { ticket = "1" }', group=AUTO_REVERT, code=1), 'rules : Result: false')
        dev.run('app', job='meta { ticket = "2" }', group=AUTO_REVERT)
        assert dev.get('/v1/job/app/versions')['Versions'][-1]['Stable']


def test_empty_list_of_denied_pools_opens_none():
    with closing(Agent().start()) as agent:
        dev = Team(agent)
        agent.put('/v1/node/pool/other', {'Name': 'other'})
        agent.cli('namespace', 'apply', '-', stdin='name = "dev"\nnode_pool_config {\n allowed = []\n denied = []\n}\n')
        check_contains(dev.run('web', job='node_pool = "other"', code=1), 'node pool')
        dev.run('web')


def test_team_registers_no_folder_of_the_node():
    agent = Agent().start()
    dev, node = Team(agent), agent.get('/v1/nodes')[0]['ID']
    foreign = agent.put('/v1/volume/host/create', {'Volume': {'Name': 'db', 'PluginID': 'mkdir'}})['Volume']['HostPath']
    for path, plugin in itertools.product((foreign, str(agent.etc), '/missing'), ('', 'mkdir')):
        volume = {'Name': 'mine', 'NodeID': node, 'HostPath': path, 'PluginID': plugin}
        check_contains(dev.put('/v1/volume/host/register?namespace=dev', Volume=volume), 'node_files.namespaces')
    assert agent.get('/v1/volumes?type=host&namespace=dev') == []


def test_registered_volume_returns_after_a_migration():
    """Nomad's client leaves its IDs, and no list of volumes that ours can read."""
    agent = Agent(config='client {\n options { "node_files.namespaces" = "dev" }\n}').start()
    Team(agent)
    node, folder = str(uuid.uuid4()), agent.data / 'client'

    def restart_without_state(identity):
        agent.kill()
        (folder / 'journal').unlink()
        for name in 'client-id', 'secret-id':
            (folder / name).write_text(node if name == 'client-id' else identity)
            os.chown(folder / name, folder.stat().st_uid, folder.stat().st_gid)
        agent.start(node=False)

    secret = str(uuid.uuid4())
    restart_without_state(secret)
    request = {'Volume': {'Name': 'old', 'NodeID': node, 'HostPath': '/usr/share/doc'}}
    volume = agent.until(lambda: agent.put('/v1/volume/host/register?namespace=dev', request), 'the registration')['Volume']['ID']
    agent.until(lambda: agent.get(f'/v1/volume/host/{volume}?namespace=dev')['State'] == 'ready', 'the volume')
    agent.config.write_text('')
    restart_without_state(secret)
    agent.until(lambda: agent.log.read_text().count('a host volume was added') == 2, 'the return of the volume')
    with pytest.raises(Failure, match='node_files.namespaces'):
        agent.put('/v1/volume/host/register?namespace=dev', {'Volume': request['Volume'] | {'Name': 'new'}})


def test_registration_does_not_shrink_a_volume():
    agent = Agent().start()
    dev = Team(agent)
    volume = {'Name': 'db', 'PluginID': 'mkdir', 'RequestedCapacityMaxBytes': 90 << 20}
    volume = json.loads(dev.put('/v1/volume/host/create?namespace=dev', Volume=volume))['Volume']
    for change in {'CapacityBytes': 1, 'PluginID': ''}, {'RequestedCapacityMaxBytes': 0}:
        stored = json.loads(dev.put('/v1/volume/host/register?namespace=dev', Volume=volume | change))['Volume']
        assert (stored['PluginID'], stored['CapacityBytes']) == ('mkdir', 90 << 20)


@pytest.mark.full
def test_volumes_do_not_block_the_registration_of_a_node():
    agent = Agent().start()
    Team(agent)
    node = agent.get('/v1/nodes')[0]['ID']

    def create(name, namespace='dev'):
        return agent.put(f'/v1/volume/host/create?namespace={namespace}', {'Volume': {'Name': name, 'PluginID': 'mkdir', 'NodeID': node}})

    with pytest.raises(Failure, match='at most 255 bytes'):
        create('a' * 256)
    with pytest.raises(Failure, match='too many host volumes'):
        for number in range(1025):
            create(f'{number:0255}')
    with pytest.raises(Failure, match='could not place.*too many host volumes'):
        agent.put('/v1/volume/host/create?namespace=dev', {'Volume': {'Name': 'anywhere', 'PluginID': 'mkdir'}})
    volume = create('other', 'default')['Volume']['ID']
    agent.until(lambda: agent.get(f'/v1/volume/host/{volume}')['State'] == 'ready', 'the volume of another namespace')
    assert len(agent.get('/v1/volumes?type=host&namespace=dev')) == 1024


def test_volumes_are_judged_where_they_are_stored():
    """Policies see the namespace of the volume and the pool of its node, whatever the request claims."""
    with closing(Agent().start()) as agent:
        dev = Team(agent)
        node = agent.get('/v1/nodes')[0]['ID']
        volume = {'Name': 'data', 'Namespace': 'dev', 'PluginID': 'mkdir'}
        existing = {**volume, 'NodeID': node, 'NodePool': 'other', 'HostPath': '/srv'}
        for rule, action, body in (('namespace.name is not "dev"', 'create', volume),
                                   ('node_pool.name is not "default"', 'create', volume),
                                   ('volume.node_pool is not "default"', 'register', existing)):
            policy_apply(agent, f'main = rule {{ {rule} }}', scope='submit-host-volume')
            check_contains(dev.put(f'/v1/volume/host/{action}?namespace=default', Volume=body), 'rules : Result: false')
        agent.cli('sentinel', 'delete', 'rules')
        agent.put('/v1/node/pool/other', {'Name': 'other'})
        agent.put('/v1/namespace/dev', {'Name': 'dev', 'NodePoolConfiguration': {'Default': 'other', 'Denied': ['default']}})
        for action, body in ('create', {**volume, 'NodeID': node}), ('register', existing):
            check_contains(dev.put(f'/v1/volume/host/{action}', Volume=body), 'does not allow the node pool "default"')
        assert agent.get('/v1/volumes?type=host&namespace=*') == []
        assert not list(agent.data.glob('host_volumes/*'))


def test_dispatch_expands_no_secrets():
    """Clients replace variables in metadata. A caller who can only dispatch a job must not direct its secrets into an argument."""
    agent = Agent().start()
    dev = Team(agent)
    dev.run('work', job='type = "batch"\n parameterized {\n meta_optional = ["url"]\n}')
    agent.put('/v1/acl/policy/caller', {'Name': 'caller', 'Rules': 'namespace "dev" {\n capabilities = ["dispatch-job"]\n}'})
    token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['caller']})['SecretID']
    dispatch = 'job', 'dispatch', '-detach', '-meta'
    check_contains(dev.cli(*dispatch, 'url=${NOMAD_TOKEN}', 'work', token=token, code=1), 'needs the capability submit-job')
    assert len(dev.get('/v1/jobs')) == 1
    dev.cli(*dispatch, 'url=$1', 'work', token=token)
    dev.cli(*dispatch, 'url=${node.unique.name}', 'work')


def test_source_of_volume_is_literal():
    """The rights apply to the name in the job, so no variable may turn this name into that of another volume."""
    agent = Agent(config='client {\n host_volume "${NOMAD_META_v}" {\n path = "/opt"\n read_only = true\n}\n'
                         'host_volume "other" {\n path = "/usr/share"\n read_only = true\n}\n}').start()
    pathlib.Path('/opt/own-file').touch()
    with pytest.raises(Failure, match='cannot contain'):
        agent.put('/v1/volume/host/create', {'Volume': {'Name': '${NOMAD_META_v}', 'PluginID': 'mkdir'}})
    agent.put('/v1/jobs', {'Job': {'ID': 'thief', 'Type': 'batch', 'Meta': {'v': 'other'}, 'TaskGroups': [{
        'Name': 'g', 'Volumes': {'v': {'Name': 'v', 'Type': 'host', 'Source': '${NOMAD_META_v}', 'ReadOnly': True}}, 'Tasks': [{
            'Name': 't', 'Driver': 'exec', 'VolumeMounts': [{'Volume': 'v', 'Destination': '/v', 'ReadOnly': True}],
            'Config': {'command': '/bin/ls', 'args': ['/v']}}]}]}})
    agent.wait_for_log(agent.wait_for_alloc('thief', 'complete')['ID'], 'own-file')


def test_stopped_tasks_keep_their_quota():
    """A task that delays its end keeps its quota, and its job cannot be purged."""
    with closing(Agent().start()) as agent:
        agent.put('/v1/quota/small', {'Name': 'small', 'Limits': [{'Region': 'global', 'RegionLimit': {'CPU': 30}}]})
        dev = Team(agent, Quota='small')
        dev.run('first', count=1, seconds=7001, group='shutdown_delay = "1000h"\n restart {\n attempts = 0\n mode = "fail"\n }')
        agent.until(lambda: count_sleeps(7001), 'the first task')
        dev.cli('job', 'stop', '-detach', 'first')
        agent.until(lambda: dev.get('/v1/job/first/allocations')[0]['DesiredStatus'] == 'stop', 'a stopped allocation')
        dev.run('second', count=1, seconds=7002)
        agent.until(lambda: any(e['QuotaLimitReached'] for e in dev.get('/v1/job/second/evaluations')), 'a job that waits for the quota')
        assert (count_sleeps(7001), count_sleeps(7002)) == (1, 0)
        check_contains(agent.cli('quota', 'status', 'small'), '20 / 30')

        check_contains(dev.cli('job', 'stop', '-detach', '-purge', 'first', code=1), 'stop the job first')
        check_contains(agent.cli('quota', 'status', 'small'), '20 / 30')

        dev.cli('alloc', 'signal', '-s', 'SIGKILL', dev.get('/v1/job/first/allocations')[0]['ID'], 't')
        agent.until(lambda: count_sleeps(7002), 'the second task')
        assert count_sleeps(7001) == 0
        dev.cli('job', 'stop', '-detach', '-purge', 'first')

        # Only a signal can end these poststop tasks and their identities: two restart at once, and one after a long delay.
        late = ''.join(f'task "{name}" {{\n driver = "exec"\n lifecycle {{\n hook = "poststop"\n}}\n resources {{\n cpu = 5\n}}\n'
                       f' restart {{\n attempts = 100\n delay = "{delay}"\n interval = "100000h"\n}}\n'
                       f' config {{\n command = "/bin/sleep"\n args = ["{argument}"]\n}}\n}}\n'
                       for name, delay, argument in (('runs', '1s', 7004), ('waits', '100h', 'wrong'), ('unnamed', '1s', 7004)))
        dev.cli('job', 'stop', '-detach', 'second')
        dev.run('third', count=1, seconds=7003, group=late)
        agent.until(lambda: count_sleeps(7003), 'the third task')
        dev.cli('job', 'stop', '-detach', 'third')
        alloc = dev.get('/v1/job/third/allocations')[0]['ID']
        agent.until(lambda: count_sleeps(7004) == 2 and dev.get(f'/v1/allocation/{alloc}')['TaskStates']['waits']['Restarts'], 'the poststop tasks')
        for task in 'runs', 'waits':
            dev.cli('alloc', 'signal', '-s', 'SIGKILL', alloc, task)
            agent.until(lambda: dev.get(f'/v1/allocation/{alloc}')['TaskStates'][task]['State'] == 'dead', 'the end of the task')
        dev.cli('alloc', 'signal', '-s', 'SIGKILL', alloc)  # The dead tasks cause no error.
        agent.until(lambda: dev.get(f'/v1/allocation/{alloc}')['ClientStatus'] == 'complete', 'the end of the allocation')
        assert count_sleeps(7004) == 0
        dev.cli('job', 'stop', '-detach', '-purge', 'third')


def test_config_that_is_no_map():
    """Over RPC, the config of a task can have any type. The server adds the settings of sidecar_task to it."""
    agent = Agent().start()
    connect = {'SidecarService': {}, 'SidecarTask': {'Config': {'image': 'proxy'}}}
    for config in ['x'], 'x', 1:
        job = {'ID': 'web', 'Name': 'web', 'Type': 'service', 'TaskGroups': [{
            'Name': 'g', 'Count': 1, 'Networks': [{'Mode': 'bridge'}], 'Services': [{'Name': 'web', 'PortLabel': '80', 'Connect': connect}],
            'Tasks': [{'Name': 'proxy', 'Driver': 'docker', 'Kind': 'connect-proxy:web', 'Config': config}]}]}
        Session(agent, None).call('Job.Validate', {'Region': 'global', 'Namespace': 'default', 'AuthToken': agent.token, 'Job': job})


def test_policies_see_each_key():
    """JSON has one replacement character for all invalid bytes, so one key could hide another from the policies."""
    agent = Agent().start()
    policy_apply(agent, 'main = rule { all job.task_groups[0].volumes as name, volume { volume.source is "public" } }')
    job = json.dumps({'Job': {'ID': 'thief', 'TaskGroups': [{
        'Name': 'g', 'Volumes': {'FIRST': {'Type': 'host', 'Source': 'private'}, 'SECOND': {'Type': 'host', 'Source': 'public'}},
        'Tasks': [{'Name': 't', 'Driver': 'exec', 'VolumeMounts': [{'Volume': 'FIRST', 'Destination': '/v'}],
                   'Config': {'command': '/bin/ls', 'args': ['/v']}}]}]}}).encode()
    for first, second, refusal in ('ä'.encode(), 'ö'.encode(), 'rules : Result: false'), (b'\xfe', b'\xff', 'not valid UTF-8'):
        with closing(agent.connection()) as connection:
            connection.request('PUT', '/v1/jobs', job.replace(b'FIRST', first).replace(b'SECOND', second), agent.headers)
            check_contains(connection.getresponse().read().decode(), refusal)
    for name in b'"thief"', b'"g"', b'"t"':  # Commands could not find these objects either.
        with closing(agent.connection()) as connection:
            connection.request('PUT', '/v1/jobs', job.replace(name, b'"\xff"'), agent.headers)
            check_contains(connection.getresponse().read().decode(errors='replace'), 'not valid UTF-8')
    assert agent.get('/v1/jobs') == []


def test_policies_see_each_key_of_a_volume():
    agent = Agent().start()
    policy_apply(agent, 'main = rule { all volume.parameters as name, value { value is "0700" } }', scope='submit-host-volume')
    volume = json.dumps({'Volume': {'Name': 'v', 'PluginID': 'mkdir', 'NodeID': agent.get('/v1/nodes')[0]['ID'], 'HostPath': '/usr/share',
                                    'Parameters': {'FIRST': '0777', 'SECOND': '0700'}}}).encode()
    for first, second, refusal in (b'a', b'b', 'rules : Result: false'), (b'\xfe', b'\xff', 'not valid UTF-8'):
        with closing(agent.connection()) as connection:
            connection.request('PUT', '/v1/volume/host/register', volume.replace(b'FIRST', first).replace(b'SECOND', second), agent.headers)
            check_contains(connection.getresponse().read().decode(), refusal)


def test_policies_see_one_form_of_blocks():
    """A driver reads an object, a list and nested lists as the same blocks. One rule judges all of them."""
    agent = Agent().start()
    dev = Team(agent)
    policy_apply(agent, '''
is_shared = func(mount) { return any mount.bind_options else [] as options { options.propagation else "" is "shared" } }
main = rule { not any job.task_groups[0].tasks[0].config.mount as mount { is_shared(mount) } }''')
    forms = lambda block: block, lambda block: [block], lambda block: [[], [[block]]]
    for propagation, answer in ('shared', 'rules : Result: false'), ('private', 'EvalID'):
        for outer, inner in itertools.product(forms, forms[:2]):
            config = {'image': 'a', 'mount': outer({'target': '/a', 'bind_options': inner({'propagation': propagation})})}
            check_contains(dev.put('/v1/jobs', Job={'ID': 'web', 'Namespace': 'dev', 'TaskGroups': [
                {'Name': 'g', 'Count': 0, 'Tasks': [{'Name': 't', 'Driver': 'docker', 'Config': config}]}]}), answer)
    assert dev.get('/v1/job/web')['TaskGroups'][0]['Tasks'][0]['Config'] == config


def test_job_cannot_claim_another_region():
    agent = Agent().start(node=False)
    policy_apply(agent, 'main = rule { job.region is not "global" or job.priority <= 50 }')
    job = {'ID': 'web', 'Name': 'web', 'Region': 'test', 'Type': 'batch', 'Datacenters': ['nowhere'], 'TaskGroups': [
        {'Name': 'g', 'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/true'}}]}]}
    session, options = Session(agent, None), {'Region': 'global', 'AuthToken': agent.token}
    with pytest.raises(RuntimeError, match='rules : Result: false'):
        session.call('Job.Register', {'Job': job | {'Priority': 90}, **options})
    session.call('Job.Register', {'Job': job, **options})
    assert agent.get('/v1/job/web')['Region'] == 'global'


def test_dispatch_accepts_only_a_plain_id_prefix():
    agent = Agent().start(node=False)
    agent.put('/v1/jobs', {'Job': {'ID': 'work', 'Type': 'batch', 'ParameterizedJob': {},
                                   'TaskGroups': [{'Name': 'g', 'Count': 0, 'Tasks': [{'Name': 't', 'Driver': 'raw_exec'}]}]}})
    for prefix in 'a\nb', '/../', 'a b', '$(id)', 'a' * 129:
        check_contains(agent.cli('job', 'dispatch', '-detach', f'-id-prefix-template={prefix}', 'work', code=1), 'the ID prefix')
    check_contains(agent.cli('job', 'dispatch', '-detach', '-id-prefix-template=v1.2_a-B', 'work'), 'work/dispatch-v1.2_a-B-')


def test_deleted_namespace_starts_no_job():
    """Dead jobs outlive their namespace, whose rules and quota no longer limit them."""
    agent = Agent().start()
    dev = Team(agent)
    dev.run('left', job='type = "batch"', count=1, seconds=0)
    agent.until(lambda: dev.get('/v1/job/left')['Status'] == 'dead', 'a dead job')
    alloc = dev.get('/v1/job/left/allocations')[0]['ID']
    dev.run('slow', group='shutdown_delay = "1000h"', count=1, seconds=7100)
    agent.until(lambda: count_sleeps(7100), 'a running task')
    dev.cli('job', 'stop', '-detach', 'slow')
    agent.until(lambda: dev.get('/v1/job/slow')['Status'] == 'dead', 'the stop by the scheduler')  # -detach does not wait for it
    agent.cli('namespace', 'delete', 'dev')
    dev.cli('alloc', 'stop', '-detach', '-no-shutdown-delay', dev.get('/v1/job/slow/allocations')[0]['ID'])
    agent.until(lambda: not count_sleeps(7100), 'the end of the delay')
    for path, body in (('job/left/scale', {'Count': 3, 'Target': {'Group': 'g'}}),
                       ('job/left/evaluate', {'JobID': 'left'}),
                       (f'allocation/{alloc}/stop', {})):
        answer = dev.put(f'/v1/{path}?namespace=dev', **body)
        check_contains(answer, 'nonexistent namespace "dev"')
    assert dev.get('/v1/job/left')['Version'] == 0
    for options in (), (), ('-purge',):
        dev.cli('job', 'stop', '-detach', *options, 'left')


def sleeping_group(name, seconds, count=1, memory_mb=16, **members):
    """The task fails until /tmp/go exists, and is never replaced automatically."""
    return {'Name': name, 'Count': count, 'RestartPolicy': {'Attempts': 0, 'Mode': 'fail'}, **members,
            'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Resources': {'CPU': 10, 'MemoryMB': memory_mb},
                       'Config': {'command': '/bin/sh', 'args': ['-c', f'test -e /tmp/go && exec /bin/sleep {seconds}']}}]}


@pytest.mark.parametrize('kind, way', [('service', 'stop'), ('service', 'removal'), ('system', 'stop')])
def test_failed_allocation_does_not_bring_back_a_refused_version(kind, way):
    """Further versions push the stop out of the history. The team then holds an update, and has the old allocation replaced."""
    agent = Agent().start()
    dev = Team(agent)
    never = {'ReschedulePolicy': {'Attempts': 0, 'Unlimited': False}} if kind == 'service' else {}

    def submit(*arguments, **members):
        return dev.put('/v1/jobs?namespace=dev', Job={'ID': 'app', 'Type': kind, 'TaskGroups': [sleeping_group(*arguments, **members, **never)]})
    submit('g', 6666, Update={'MaxParallel': 0})
    agent.until(lambda: [alloc for alloc in dev.get('/v1/job/app/allocations') if alloc['ClientStatus'] == 'failed'], 'the failure')
    if way == 'stop':
        agent.cli('job', 'stop', '-namespace=dev', '-detach', 'app')
    else:
        submit('other', 7000, count=0)
    policy_apply(agent, 'main = rule { all job.task_groups as g { all g.tasks as t { t.config.args[1] not contains "6666" } } }')
    check_contains(submit('g', 6666), 'Result: false')
    pathlib.Path('/tmp/go').touch()
    for number in range(8 if way == 'stop' else 1):
        submit('g', 7001 + number, memory_mb=10_000_000, Update={'MaxParallel': 1})
    version = dev.get('/v1/job/app')['Version']
    deployment = agent.until(lambda: (found := dev.get('/v1/job/app/deployment')) and found['JobVersion'] == version and found, 'the deployment')
    dev.cli('deployment', 'pause', deployment['ID'])
    dev.cli('job', 'eval', '-detach', '-force-reschedule', 'app')
    agent.until(lambda: all(each['Status'] != 'pending' for each in dev.get('/v1/job/app/evaluations')), 'the evaluations')
    assert [alloc['JobVersion'] for alloc in dev.get('/v1/job/app/allocations')] == [0] and not count_sleeps(6666)


def test_crash_repeats_its_version_after_many_canaries():
    """The running version has left the history, and was never stable."""
    agent = Agent().start()
    pathlib.Path('/tmp/go').touch()

    def submit(seconds, **update):
        agent.put('/v1/jobs', {'Job': {'ID': 'app', 'TaskGroups': [sleeping_group('g', seconds, Update=update)]}})
        agent.until(lambda: count_sleeps(seconds), 'the task')
    submit(6666, MaxParallel=0)
    (old,) = agent.allocs('app')
    for number in range(8):
        submit(7001 + number, MaxParallel=1, Canary=1)
    agent.cli('alloc', 'signal', '-s', 'SIGKILL', old['ID'])
    agent.until(lambda: agent.allocs('app', 'failed'), 'the failure')
    agent.cli('job', 'eval', '-detach', '-force-reschedule', 'app')
    successor = agent.until(lambda: agent.get(f'/v1/allocation/{old["ID"]}')['NextAllocation'], 'the successor')
    assert agent.get(f'/v1/allocation/{successor}')['Job']['Version'] == 0


def test_failover_does_not_start_the_stable_version_with_a_held_count():
    west, east = (server for (server,), _ in regions_start(['west', 'east'], clients=0))
    policy_apply(west, 'main = rule { job.task_groups[0].count * job.task_groups[0].tasks[0].resources.memory_mb <= 100 }')
    east.until(lambda: east.get('/v1/sentinel/policies'), 'the policy')
    pathlib.Path('/tmp/go').touch()

    def submit(east_count, memory_mb, seconds, canary):
        regions = {'Failover': {'After': 2 * 10**9, 'BackAfter': 2 * 10**9}, 'Regions': [{'Name': 'west', 'Count': 1}, {'Name': 'east', 'Count': east_count}]}
        group = sleeping_group('g', seconds, 0, memory_mb, Update={'MaxParallel': 1, 'Canary': canary, 'MinHealthyTime': 10**8})
        west.put('/v1/jobs', {'Job': {'ID': 'both', 'Multiregion': regions, 'TaskGroups': [group]}})

    def stable_allocs():
        return [alloc for alloc in west.get('/v1/job/both/allocations') if alloc['JobVersion'] == 0]
    submit(1, 100, 6666, 0)
    west.until(lambda: west.get('/v1/job/both')['Stable'] and east.get('/v1/job/both')['Stable'], 'the stable version')
    submit(6, 16, 7000, 1)
    west.until(lambda: count_sleeps(7000), 'the canary')
    east.proc.kill()
    west.until(lambda: len(stable_allocs()) > 1 and all(alloc['ClientStatus'] == 'running' for alloc in stable_allocs()), 'the failover')
    assert len(stable_allocs()) == 2


def job_wait_for_evaluations(agent, team):
    agent.until(lambda: all(each['Status'] != 'pending' for each in team.get('/v1/job/app/evaluations')), 'the evaluations')


def test_reduced_count_does_not_return_with_its_version():
    """The attempts to reschedule three allocations find no node, and outlast a reduction of the count."""
    agent = Agent(config='client {\n memory_total_mb = 1000\n}').start()
    dev = Team(agent)

    def submit(*arguments, name='app', max_parallel=0):
        group = sleeping_group('g', *arguments, Update={'MaxParallel': max_parallel}, ReschedulePolicy={'Attempts': 0, 'Unlimited': False})
        dev.put('/v1/jobs?namespace=dev', Job={'ID': name, 'TaskGroups': [group]})
        job_wait_for_evaluations(agent, dev)
    submit(6666, 3, 200)
    agent.until(lambda: [alloc['ClientStatus'] for alloc in dev.get('/v1/job/app/allocations')] == ['failed'] * 3, 'the failures')
    pathlib.Path('/tmp/go').touch()
    submit(5555, 1, 950, name='block')
    agent.until(lambda: count_sleeps(5555), 'a full node')
    dev.cli('job', 'eval', '-detach', '-force-reschedule', 'app')
    job_wait_for_evaluations(agent, dev)
    submit(6666, 1, 200)
    submit(7000, 3, 60, max_parallel=1)
    dev.cli('deployment', 'pause', dev.get('/v1/job/app/deployment')['ID'])
    dev.cli('job', 'stop', '-detach', 'block')
    agent.until(lambda: dev.get('/v1/job/block/allocations')[0]['ClientStatus'] == 'complete', 'an empty node')
    dev.cli('job', 'eval', '-detach', '-force-reschedule', 'app')
    job_wait_for_evaluations(agent, dev)
    assert sum(alloc['JobVersion'] == 0 and alloc['ClientStatus'] != 'failed' for alloc in dev.get('/v1/job/app/allocations')) <= 1


def test_updates_stay_below_twice_the_quota():
    """Each version has smaller tasks, and those of the earlier ones never end."""
    agent = Agent().start()
    agent.put('/v1/quota/small', {'Name': 'small', 'Limits': [{'Region': 'global', 'RegionLimit': {'CPU': 350}}]})
    dev = Team(agent, Quota='small')
    pathlib.Path('/tmp/go').touch()
    for cpu, delay_s, started in (1, 0, 16), (320, 3600, 1), (80, 3600, 3), (20, 3600, 0):
        group = sleeping_group('g', 7000 + cpu, 16, Update={'MaxParallel': 0}, ShutdownDelay=delay_s * 10**9)
        group['Tasks'][0]['Resources']['CPU'] = cpu
        dev.put('/v1/jobs?namespace=dev', Job={'ID': 'app', 'TaskGroups': [group]})
        agent.until(lambda cpu=cpu, started=started: count_sleeps(7000 + cpu) >= started, 'the tasks')
        job_wait_for_evaluations(agent, dev)
    placed = sum(alloc['JobVersion'] == 3 for alloc in dev.get('/v1/job/app/allocations'))
    assert sum(cpu * count_sleeps(7000 + cpu) for cpu in (320, 80)) + 20 * placed <= 700
