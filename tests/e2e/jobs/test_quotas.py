# SPDX-License-Identifier: Apache-2.0
"""Quotas of namespaces: jobs wait until their quota has room, variables are limited, and users only see the quotas of their
namespaces."""
import json
import os
import subprocess

from lib import Agent, Failure, check_contains

CONFIG = '''
telemetry {
  collection_interval = "1s"
}
'''

QUOTA = '''
name        = "team-a"
description = "resources of team A"

limit {
  region = "global"
  region_limit {
    cores      = 0
    cpu        = %d
    memory     = "100"
    device "nvidia/gpu" {
      count = 1
    }
    storage {
      variables    = 1
      host_volumes = "1 GiB"
    }
    node_pool "default" {
      memory = 90
    }
  }
}
'''

JOB = '''
job "%s" {
  namespace = "team-a"
  group "app" {
    count = %d
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["1000"]
      }
      resources {
        cpu    = 50
        memory = 20
      }
    }
  }
}
'''


class World:
    """An agent, and its commands with and without a token."""

    def __init__(self, config=CONFIG):
        self.agent = Agent(config=config).start()

    def cli(self, *args, text=None, code=0, token=None):
        env = {'PATH': os.environ['PATH'], 'HOME': str(self.agent.dir), **self.agent.cli_env,
               'NOMAD_TOKEN': self.agent.token if token is None else token, 'NOMAD_CLI_SHOW_HINTS': '1'}
        res = subprocess.run([self.agent.bin, *args], input=text, env=env, capture_output=True, text=True,
                             timeout=120, cwd=self.agent.dir)
        if res.returncode != code:
            raise Failure(f'nomad {" ".join(args)}: exit {res.returncode}, not {code}\n{res.stdout}{res.stderr}')
        return res.stdout + res.stderr

    def count_running(self, job='web'):
        allocs = self.agent.get(f'/v1/job/{job}/allocations?namespace=team-a')
        return sum(a['ClientStatus'] == 'running' and a['DesiredStatus'] == 'run' for a in allocs)


def quota_apply(w, cpu=120):
    check_contains(w.cli('quota', 'apply', '-', text=QUOTA % cpu), 'Successfully applied quota specification "team-a"!')
    w.cli('namespace', 'apply', '-quota', 'team-a', 'team-a')


def test_jobs_wait_for_room():
    """Two of three allocations fit into a quota. The third one runs when the limit is raised, and another job when this one ends."""
    w = World()
    quota_apply(w)
    plan = w.cli('job', 'plan', '-', text=JOB % ('web', 3), code=1)
    check_contains(plan, 'Quota limit hit "cpu exhausted (150 needed > 120 limit)"')
    w.cli('job', 'run', '-detach', '-', text=JOB % ('web', 3))
    w.agent.until(lambda: w.count_running() == 2, 'two running allocations')
    waiting = w.agent.until(lambda: [e for e in w.agent.get('/v1/job/web/evaluations?namespace=team-a') if e['Status'] == 'blocked'],
                            'a blocked evaluation')
    if [e['QuotaLimitReached'] for e in waiting] != ['team-a']:
        raise Failure(f'the blocked evaluation does not name the quota: {waiting}')
    output = w.cli('job', 'status', '-namespace', 'team-a', 'web')
    check_contains(output, 'Placement Failure', 'Quota limit hit "cpu exhausted (150 needed > 120 limit)"',
          'Quota "team-a" of namespace "team-a" has not enough free resources', 'nomad quota status team-a')
    check_contains(w.cli('eval', 'status', '-namespace', 'team-a', waiting[0]['ID']), 'Quota Limit Reached = team-a')
    check_contains(w.cli('quota', 'status', 'team-a'), 'resources of team A', '100 / 120', '40 / 100', '0 / inf',
          'Node Pool Limits', '40 / 90', 'Quota Device Limits', 'nvidia/gpu   0 / 1')
    check_contains(w.cli('namespace', 'status', 'team-a'), 'Quota Limits', '100 / 120')
    used = json.loads(w.cli('quota', 'inspect', 'team-a'))['Usages']['global']['Used']
    if [u['RegionLimit']['CPU'] for u in used.values()] != [100]:
        raise Failure(f'the usage of the quota is wrong: {used}')
    w.agent.until(lambda: any(g['Name'] == 'nomad.nomad.quota.used.cpu' and g['Value'] == 100 and
                              g['Labels']['quota'] == 'team-a' for g in w.agent.get('/v1/metrics')['Gauges']),
                  'a metric with the usage')
    w.cli('quota', 'apply', '-', text=QUOTA % 170)
    w.agent.until(lambda: w.count_running() == 3, 'the third allocation after the limit was raised')
    w.cli('job', 'run', '-detach', '-', text=JOB % ('other', 1))
    w.agent.until(lambda: any(e['Status'] == 'blocked' and e['JobID'] == 'other' for e in
                              w.agent.get('/v1/evaluations?namespace=team-a')), 'another job that waits for the quota')
    w.cli('job', 'stop', '-detach', '-namespace', 'team-a', 'web')
    w.agent.until(lambda: w.count_running('other') == 1, 'the other job runs after the first one was stopped')


def test_writes_are_held():
    """A quota that a namespace uses cannot be deleted. Variables are limited. The usage is the same after a restart."""
    quiet = CONFIG.replace('"1s"', '"1s"\n  disable_quota_utilization_metrics = true')
    w = World(quiet)
    quota_apply(w)
    check_contains(w.cli('quota', 'delete', 'team-a', code=1), 'is used by namespace "team-a"')
    check_contains(w.cli('namespace', 'apply', '-quota', 'nothing', 'b', code=1), 'non-existent quota "nothing"')
    check_contains(w.cli('quota', 'apply', '-', text='name = "x"\nlimits {}\n', code=1), 'invalid key: limits')
    w.cli('job', 'run', '-detach', '-', text=JOB % ('web', 3))
    w.agent.until(lambda: w.count_running() == 2, 'two running allocations')
    big = 'v=' + 60000 * 'x'
    for i in range(17):
        w.cli('var', 'put', '-namespace', 'team-a', f'big/{i}', big)
    check_contains(w.cli('var', 'put', '-namespace', 'team-a', 'big/more', big, code=1),
          'the variable exceeds quota "team-a"', 'nomad quota status team-a')
    gauges = set()

    def collect_gauges():  # An interval that has just begun has no gauges of jobs yet.
        gauges.update(g['Name'] for g in w.agent.get('/v1/metrics')['Gauges'])
        return 'nomad.nomad.job_status.running' in gauges

    w.agent.until(collect_gauges, 'metrics of jobs')
    if any('.quota.' in g for g in gauges):
        raise Failure(f'there are metrics of quotas although they are disabled: {sorted(gauges)}')
    before = w.cli('quota', 'status', 'team-a')
    w.agent.stop()
    w.agent.start()
    w.agent.until(lambda: w.cli('quota', 'status', 'team-a') == before, 'the same usage after a restart')
    w.cli('quota', 'apply', '-', text=QUOTA % 170)
    w.agent.until(lambda: w.count_running() == 3, 'the third allocation after the limit was raised')
    w.cli('job', 'stop', '-detach', '-namespace', 'team-a', 'web')
    w.cli('namespace', 'apply', '-quota', '', 'team-a')
    check_contains(w.cli('quota', 'delete', 'team-a'), 'Successfully deleted quota "team-a"!')
    check_contains(w.cli('quota', 'list'), 'No quotas found')


def expect_missing(output, *parts):
    """Fails if the output of a command contains one of the parts."""
    for part in parts:
        if part in output:
            raise Failure(f'{part!r} must not be in:\n{output}')


def test_files_say_what_is_wrong():
    """Unknown and unsupported members of a specification are reported. The output of 'quota inspect' can be applied."""
    w = World()
    limit = 'name = "x"\nlimit {\n  region = "%s"\n  region_limit {\n    %s\n  }\n}\n'
    check_contains(w.cli('quota', 'apply', '-', text=limit % ('mars', 'cpu = 100')), 'Successfully applied',
          'region "mars" does not exist', 'Existing regions: global')
    check_contains(w.cli('quota', 'status', 'x', code=1), 'Failed to retrieve quota usage for region "mars"',
          'No server knows the region "mars"')
    expect_missing(w.cli('quota', 'apply', '-', text=limit % ('global', 'cpu = 100')), 'Warning')
    check_contains(w.cli('quota', 'apply', '-', text=limit % ('global', 'network {\n      mbits = 50\n    }')),
          'Successfully applied', '"network" in region_limit has no effect')
    output = w.cli('quota', 'apply', '-', text=limit % ('global', 'bogus = 1'), code=1)
    check_contains(output, 'limit -> region_limit -> resources -> invalid key: bogus')
    expect_missing(output, 'has no effect')
    check_contains(w.cli('quota', 'apply', '-', text=limit % ('global', 'memry = 1'), code=1),
          '"memry" is not known in region_limit; did you mean "memory"?')

    text = '{"Name": "y", "Limits": [{"Region": "global", "RegionLimit": {%s}}]}'
    check_contains(w.cli('quota', 'apply', '-json', '-', text=text % '"CPUs": -100'), '"CPUs" is not known in RegionLimit',
          'did you mean "CPU"?')
    expect_missing(w.cli('quota', 'apply', '-json', '-', text=text % '"CPU": 5, "IOPS": 0, "Networks": null'), 'Warning')
    spec = w.cli('quota', 'inspect', 'y')
    w.cli('quota', 'delete', 'y')
    expect_missing(w.cli('quota', 'apply', '-json', '-', text=spec), 'Warning')
    check_contains(w.cli('quota', 'status', 'y'), '0 / 5')

    w.cli('quota', 'apply', '-', text=limit % ('global', 'storage {\n      host_volumes = 70\n    }'))
    check_contains(w.cli('quota', 'status', 'x'), 'Quota Storage Limits', 'Host Volumes Usage', '0 / 70')
    w.cli('namespace', 'apply', '-quota', 'x', 'b')
    check_contains(w.cli('namespace', 'delete', 'b', code=1), 'has the quota "x"')
    w.cli('namespace', 'apply', '-quota', '', 'b')
    w.cli('namespace', 'delete', 'b')


def test_tokens_see_theirs():
    """A token for a namespace can read the quota of this namespace. Only tokens with the right to write quotas can change them."""
    w = World()
    quota_apply(w)
    w.cli('quota', 'apply', '-', text=(QUOTA % 100).replace('"team-a"', '"team-b"'))

    def create_token(name, rules):
        w.cli('acl', 'policy', 'apply', name, '-', text=rules)
        return json.loads(w.cli('acl', 'token', 'create', '-json', '-policy', name))['SecretID']

    member = create_token('member', 'namespace "team-a" {\n  policy = "read"\n}\n')
    keeper = create_token('keeper', 'quota {\n  policy = "write"\n}\n')
    check_contains(w.cli('quota', 'list', token='', code=1), 'Permission denied', 'No token was sent')
    for what in (['namespace'], ['node', 'pool']):
        check_contains(w.cli(*what, 'list', token=''), 'no token was sent')
    outsider = create_token('outsider', 'namespace "other" {\n  policy = "write"\n}\n')
    for path in ('quotas', 'quota-usages'):
        check_contains(w.cli('operator', 'api', f'/v1/{path}', token=outsider), 'Permission denied')
    output = w.cli('quota', 'list', token=member)
    if 'team-a' not in output or 'team-b' in output:
        raise Failure(f'a token of team A lists wrong quotas: {output}')
    check_contains(w.cli('quota', 'status', 'team-a', token=member), '0 / 120')
    check_contains(w.cli('quota', 'apply', '-', text=QUOTA % 100, token=member, code=1), 'Permission denied')
    check_contains(w.cli('quota', 'list', token=keeper), 'team-a', 'team-b')
    w.cli('quota', 'delete', 'team-b', token=keeper)


def test_memory_max_follows_the_pool_of_its_version():
    """Only the pool "shop" has memory oversubscription, and the pool "empty" has no node."""
    def submit(pool, seconds):
        task = {'Name': 't', 'Driver': 'exec', 'Resources': {'CPU': 20, 'MemoryMB': 16, 'MemoryMaxMB': 200},
                'Config': {'command': '/bin/sh', 'args': ['-c', f'echo limit=$NOMAD_MEMORY_MAX_LIMIT; exec sleep {seconds}']}}
        group = {'Name': 'g', 'Tasks': [task], 'Update': {'Canary': 1, 'MinHealthyTime': 1, 'AutoPromote': True}}
        agent.put('/v1/jobs', {'Job': {'ID': 'j', 'NodePool': pool, 'TaskGroups': [group]}})

    def wait_for_version(version):
        return agent.until(lambda: [a for a in agent.allocs('j', 'running') if a['JobVersion'] == version], f'version {version}')[0]['ID']

    agent = Agent(config='client { node_pool = "shop" }').start()
    agent.put('/v1/node/pool/shop', {'Name': 'shop', 'SchedulerConfiguration': {'MemoryOversubscriptionEnabled': True}})
    agent.put('/v1/node/pool/empty', {'Name': 'empty'})
    submit('shop', 600)
    agent.until(lambda: agent.get('/v1/job/j')['Stable'], 'a stable version')
    submit('empty', 601)
    first = wait_for_version(0)
    agent.cli('alloc', 'stop', '-detach', first)
    second = agent.until(lambda: [a for a in agent.allocs('j', 'running') if a['ID'] != first], 'the replacement')[0]['ID']
    agent.wait_for_log(second, 'limit=200')
    submit('all', 600)
    assert wait_for_version(2) == second
    assert agent.get(f'/v1/allocation/{second}')['AllocatedResources']['Tasks']['t']['Memory']['MemoryMaxMB'] == 200


def test_earlier_version_gets_no_quota_of_the_update():
    """An update waits for its download, so its predecessors keep running. A replacement of a larger version must count them."""
    def submit(memory, count, **more):
        task = {'Name': 't', 'Driver': 'exec', 'Resources': {'CPU': 20, 'MemoryMB': memory}, 'Config': {'command': '/bin/sleep', 'args': ['600']}} | more
        group = {'Name': 'g', 'Count': count, 'Tasks': [task], 'Update': {'MaxParallel': 100, 'MinHealthyTime': 10**8}}
        agent.put('/v1/jobs', {'Job': {'ID': 'j', 'TaskGroups': [group]}})

    def list_waiting():
        return [a['ID'] for a in agent.allocs('j', 'pending') if 'Prefetch Failed' in str(a['TaskStates'])]

    agent = Agent().start()
    agent.put('/v1/quota/q', {'Name': 'q', 'Limits': [{'Region': 'global', 'RegionLimit': {'MemoryMB': 270}}]})
    agent.put('/v1/namespace/default', {'Name': 'default', 'Quota': 'q'})
    for memory, count in (200, 1), (10, 6):
        submit(memory, count)
        agent.until(lambda: agent.get('/v1/job/j')['Stable'], 'a stable version')
    submit(10, 6, Artifacts=[{'GetterSource': 'http://127.0.0.1:9/x', 'RelativeDest': 'local'}])
    agent.put('/v1/job/j/stable', {'JobID': 'j', 'JobVersion': 1, 'Stable': False})
    agent.until(lambda: len(list_waiting()) == 6, 'the failed downloads')
    agent.cli('deployment', 'pause', agent.get('/v1/job/j/deployment')['ID'])
    agent.cli('alloc', 'stop', '-detach', next(a['ID'] for a in agent.allocs('j', 'pending') if a['Name'].endswith('[0]')))  # within the old count
    agent.until(lambda: any(e.get('QuotaLimitReached') for e in agent.get('/v1/job/j/evaluations')), 'the wait for the quota')
    assert len([a for a in agent.allocs('j') if a['JobVersion'] == 0]) == 1


def test_waiting_update_blocks_no_equal_replacement():
    """The job fills its quota, and the first allocation of its update waits for a download."""
    def submit(**more):
        task = {'Name': 't', 'Driver': 'exec', 'Resources': {'CPU': 20, 'MemoryMB': 20}, 'Config': {'command': '/bin/sleep', 'args': ['600']}} | more
        group = {'Name': 'g', 'Count': 3, 'Tasks': [task], 'Update': {'MaxParallel': 1, 'MinHealthyTime': 10**8}}
        agent.put('/v1/jobs', {'Job': {'ID': 'j', 'TaskGroups': [group]}})

    agent = Agent().start()
    agent.put('/v1/quota/q', {'Name': 'q', 'Limits': [{'Region': 'global', 'RegionLimit': {'MemoryMB': 60}}]})
    agent.put('/v1/namespace/default', {'Name': 'default', 'Quota': 'q'})
    submit()
    agent.until(lambda: agent.get('/v1/job/j')['Stable'], 'a stable version')
    submit(Artifacts=[{'GetterSource': 'http://127.0.0.1:9/x', 'RelativeDest': 'local'}])
    agent.until(lambda: 'Prefetch Failed' in str(agent.allocs('j', 'pending')), 'the failed download')
    agent.cli('deployment', 'pause', agent.get('/v1/job/j/deployment')['ID'])
    old = next(a for a in agent.allocs('j', 'running') if a['DesiredStatus'] == 'run')
    agent.cli('alloc', 'stop', '-detach', old['ID'])
    agent.until(lambda: any(a['Name'] == old['Name'] and a['ID'] != old['ID'] for a in agent.allocs('j', 'running')), 'the replacement')


def test_corrected_update_needs_only_the_maximum_of_each_resource():
    """The job fills its quota. An update with more cpu and less memory waits for its downloads, and the next one corrects it."""
    def submit(cpu, memory, **more):
        task = {'Name': 't', 'Driver': 'exec', 'Resources': {'CPU': cpu, 'MemoryMB': memory}, 'Config': {'command': '/bin/sleep', 'args': ['600']}} | more
        group = {'Name': 'g', 'Count': 3, 'Tasks': [task], 'Update': {'MaxParallel': 3, 'MinHealthyTime': 10**8}}
        agent.put('/v1/jobs', {'Job': {'ID': 'j', 'TaskGroups': [group]}})

    agent = Agent().start()
    agent.put('/v1/quota/q', {'Name': 'q', 'Limits': [{'Region': 'global', 'RegionLimit': {'CPU': 90, 'MemoryMB': 90}}]})
    agent.put('/v1/namespace/default', {'Name': 'default', 'Quota': 'q'})
    submit(20, 30)
    agent.until(lambda: agent.get('/v1/job/j')['Stable'], 'a stable version')
    submit(30, 20, Artifacts=[{'GetterSource': 'http://127.0.0.1:9/x', 'RelativeDest': 'local'}])
    agent.until(lambda: sum('Prefetch Failed' in str(a['TaskStates']) for a in agent.allocs('j', 'pending')) == 3, 'the failed downloads')
    submit(31, 30)
    agent.until(lambda: any(e.get('QuotaLimitReached') for e in agent.get('/v1/job/j/evaluations')), 'the wait for the quota')
    assert not [a for a in agent.allocs('j') if a['JobVersion'] == 2]
    submit(30, 30)
    agent.until(lambda: [a['JobVersion'] for a in agent.allocs('j', 'running')] == [3] * 3, 'the corrected version')
