# SPDX-License-Identifier: Apache-2.0
"""A job with `failover` in three regions, one of which is lost and returns. Each region is an agent with a server and a client."""
import json
import re

import pytest

from lib import check_contains
from lib.installed import regions_start
from lib.live_task import Task
from lib.pace import SLOW
from lib.runbook import disaster_read

RUNBOOK = disaster_read('A region is lost')

JOB = '''
job "web" {
  multiregion {
    failover {
      after      = "2s"
      back_after = "2s"
    }
    region "west" {
      count = 3
    }
    region "east" {
      count = 1
    }
    region "north" {
      count = 0
    }
  }
  update {
    min_healthy_time = "100ms"
  }
  group "server" {
    count = 0
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["%(seconds)d"]
      }
      resources {
        cpu    = 10
        memory = 10
      }
    }
  }
}
'''


def agents_start(config=''):
    return [server for (server,), _ in regions_start(['west', 'east', 'north'], clients=0, server_config=config)]


def wait_for_running(region, count, seconds=1000):
    """Waits until the region runs `count` allocations of the job, whose task has this argument."""
    def is_running():
        allocs = [a for a in region.allocs('web', 'running') if a['DesiredStatus'] == 'run']
        return len(allocs) == count and all(
            region.get(f'/v1/allocation/{a["ID"]}')['Job']['TaskGroups'][0]['Tasks'][0]['Config']['args'] == [str(seconds)]
            for a in allocs)
    region.until(is_running, f'{count} allocations of sleep {seconds}')


def wait_for_hints(region, *hints):
    region.until(lambda: check_contains(region.cli('job', 'status', 'web', NOMAD_CLI_SHOW_HINTS='1'), *hints) or True, 'the health of the regions')


# A job without failover, which an operator moves.
MOVED = '''
job "moved" {
  type = "batch"
  multiregion {
    region "east" {
    }
%s  }
  group "server" {
    count = 0
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/true"
      }
    }
  }
}
'''


def move_job(east):
    """The steps of docs/guide/cluster/disasters.md for a job without failover."""
    east.until(lambda: re.search(r'^server1\.west .* failed ', RUNBOOK.step(1).run(east, code=1), re.M), 'west has failed')
    out = east.cli('job', 'run', '-detach', east.job_file(MOVED % '    region "west" {\n    }\n'), code=1)
    assert 'west' in out, out
    (east.dir / 'web.nomad.hcl').write_text(MOVED % '')
    RUNBOOK.step(3).run(east)
    east.until(lambda: east.allocs('moved', 'complete'), 'the moved job runs in east')


@pytest.mark.timeout(400)
@pytest.mark.full
def test_another_region_runs_the_allocations():
    west, east, north = agents_start()
    east.cli('job', 'run', east.job_file(JOB % {'seconds': 1000}))
    for region, count in (west, 3), (east, 1), (north, 0):
        wait_for_running(region, count)
    assert 'Failover' not in east.cli('job', 'status', 'web')
    wait_for_hints(east, *(f'Job "web" in region "{name}" is healthy' for name in ('west', 'east', 'north')))

    for count in '4', '3':  # west has higher versions of its own than the others
        west.until(lambda count=count: west.cli('job', 'scale', '-detach', 'web', 'server', count), 'no deployment is active')
    west.kill()
    wait_for_running(east, 3)  # two of the three allocations of west, and its own
    wait_for_running(north, 1)
    status = east.cli('job', 'status', 'web')
    assert 'Failover' in status and 'unreachable region: west' in status, status
    wait_for_hints(east, 'The health in region "west" is unknown')

    move_job(east)

    # The leaders keep the decision over a restart. The job can be changed, and west gets the change later.
    east.stop()
    east.start()
    east.until(lambda: 'Region "west" is unreachable' in east.cli('job', 'plan', east.job_file(JOB % {'seconds': 2000}), code=1),
               'a plan without west')
    local_token = east.put('/v1/acl/token', {'Type': 'management'})['SecretID']
    without_north = re.sub(r'region "north" {.*?}', '', JOB % {'seconds': 3000}, flags=re.S)  # North would check the token.
    out = east.cli('job', 'run', '-detach', f'-token={local_token}', east.job_file(without_north), code=1)
    assert 'Use a global token' in out, out
    out = east.cli('job', 'run', east.job_file(JOB % {'seconds': 2000}))
    assert 'Region "west" is unreachable' in out, out
    wait_for_running(east, 3, 2000)
    wait_for_running(north, 1, 2000)

    west.spawn()
    wait_for_running(west, 3, 2000)
    wait_for_running(east, 1, 2000)
    wait_for_running(north, 0, 2000)
    stopped = [a['DesiredDescription'] for a in north.allocs('web') if a['DesiredStatus'] == 'stop']
    assert 'alloc not needed as its region runs it again' in stopped, stopped
    west.until(lambda: len({r.get('/v1/job/web')['Version'] for r in (west, east, north)}) == 1, 'one version in all regions')


@pytest.mark.full
def test_runbook_keeps_tasks():
    """Follows "A region is lost" in docs/guide/cluster/disasters.md with aged regions."""
    west, east, north = agents_start(SLOW.config)
    for region in west, east, north:
        region.age()
    east.cli('job', 'run', east.job_file(JOB % {'seconds': 1000}))
    wait_for_running(west, 3)
    original, unrelated = Task(west, west), Task(north, north)
    west.kill()
    east.until(lambda: re.search(r'^server1\.west .* failed ', RUNBOOK.step(1).run(east, code=1), re.M), 'west has failed')
    SLOW.pause()
    east.until(lambda: 'unreachable region: west' in RUNBOOK.step(2).run(east), 'the section "Failover"')
    wait_for_running(east, 3)
    SLOW.pause()
    moved = Task(east, east, step=RUNBOOK.step(3))
    SLOW.pause()
    west.spawn()
    original.wait_until_reachable()
    SLOW.pause()
    for region in west, east, north:
        region.cli('system', 'gc')
    original.check_untouched()
    east.until(lambda: east.get('/v1/job/db?region=west')['Stable'], 'east reaches west again, and the deployment has ended')
    RUNBOOK.step(4).run(east, web='db')
    west.until(lambda: not original.process.exists(), 'the end of the task in west')
    wait_for_running(east, 1)
    moved.check_untouched()
    unrelated.check_untouched()


def test_a_stopped_job_stays_stopped():
    """A job that is stopped during the outage ends in the regions that are left. Later it can be stopped in the lost one."""
    west, east, north = agents_start()
    west.cli('job', 'run', west.job_file(JOB % {'seconds': 1000}))
    west.kill()
    wait_for_running(north, 1)
    out = east.cli('job', 'stop', '-global', '-detach', 'web', code=1)
    assert 'region "west"' in out, out
    wait_for_running(east, 0)
    north.until(lambda: north.get('/v1/job/web')['Stop'], 'the job is stopped in north')
    wait_for_running(north, 0)
    west.spawn()
    wait_for_running(west, 3)
    east.until(lambda: east.get('/v1/job/web?region=west'), 'east reaches west again')
    east.cli('job', 'stop', '-global', '-detach', 'web')
    wait_for_running(west, 0)


@pytest.mark.full
def test_late_region_restores_no_purged_job():
    west, east, north = agents_start()
    east.cli('job', 'run', east.job_file(JOB % {'seconds': 1000}))
    west.until(lambda: west.get('/v1/job/web')['Stable'], 'west has seen the job in all regions')
    west.kill()
    wait_for_running(east, 3)
    wait_for_running(north, 1)
    east.cli('job', 'run', east.job_file(JOB % {'seconds': 2000}))
    wait_for_running(north, 1, 2000)
    north.cli('job', 'stop', '-purge', '-detach', 'web')
    west.spawn()
    west.until(lambda: west.get('/v1/job/web')['Version'] == 1 and west.get('/v1/nodes?region=north'), 'the new version in west')
    later = MOVED % '    region "west" {\n    }\n    region "north" {\n    }\n'  # West sends this job after the purged one.
    west.until(lambda: west.cli('job', 'run', '-detach', west.job_file(later)), 'another job in all regions')
    assert [job['ID'] for job in north.get('/v1/jobs')] == ['moved']


def test_copy_of_a_job_changes_one_region():
    """The stored job has the count of its region. It must reach neither another region nor the failover."""
    west, east = [server for (server,), _ in regions_start(['west', 'east'], clients=0)]
    fragile = JOB.replace('task "main"', 'restart {\nattempts = 0\n}\nreschedule {\ndelay = "1h"\n}\ntask "main"')
    east.cli('job', 'run', east.job_file(re.sub(r'region "north" {.*?}', '', fragile % {'seconds': 1000}, flags=re.S)))
    assert 'stops only in this region' in east.cli('job', 'stop', '-detach', 'web', NOMAD_CLI_SHOW_HINTS='1')
    assert 'Only region "east" changes' in east.cli('job', 'start', '-detach', 'web', NOMAD_CLI_SHOW_HINTS='1')
    started = east.get('/v1/job/web')['Version']
    advice = east.put('/v1/recommendation', {'JobID': 'web', 'Group': 'server', 'Task': 'main', 'Resource': 'CPU', 'Value': 20})
    assert east.put('/v1/recommendations/apply', {'Apply': [advice['ID']]})['Errors'] == []
    east.cli('job', 'revert', '-detach', 'web', str(started))
    assert 'Only region "east" changes' in east.cli('job', 'run', '-detach', '-json', '-', stdin=east.cli('job', 'inspect', 'web'))
    plan = west.cli('job', 'plan', '-json', '-', stdin=east.cli('job', 'inspect', 'web'), code=None)
    assert plan.count('Job Modify Index') == 1 and 'Region: "west"' not in plan
    # The plan of a copy keeps the count 0, as its registration does.
    copy = east.get('/v1/job/web')
    copy['TaskGroups'][0]['Count'] = 0
    plan = east.put('/v1/job/web/plan', {'Job': copy, 'Diff': True})
    assert [field['New'] for field in plan['Diff']['TaskGroups'][0]['Fields'] or [] if field['Name'] == 'Count'] == ['0']
    assert 'Only region "east" changes' in plan['Warnings']
    # A failover would run the count of an invented region, which no policy has admitted.
    for region, failover in ({'Name': 'nowhere'}, True), ({'Count': 50}, True), ({}, False):
        copy = east.get('/v1/job/web')
        copy['Multiregion']['Regions'][0].update(region)
        if not failover:
            del copy['Multiregion']['Failover']
        assert 'cannot change the regions' in east.cli('job', 'run', '-detach', '-json', '-', stdin=json.dumps({'Job': copy}), code=1)
        assert 'cannot change the regions' in east.cli('job', 'plan', '-json', '-', stdin=json.dumps({'Job': copy}), code=255)
    # The other region would wait for a deployment that the copy cancels.
    slow = (JOB % {'seconds': 1000}).replace('"web"', '"slow"').replace('"100ms"', '"4m"')
    east.cli('job', 'run', '-detach', east.job_file(re.sub(r'region "north" {.*?}', '', slow, flags=re.S)))
    east.until(lambda: east.get('/v1/job/slow/deployments'), 'the deployment')
    assert 'must wait for the active deployment' in east.cli('job', 'run', '-detach', '-json', '-', stdin=east.cli('job', 'inspect', 'slow'), code=1)
    # The other region does not wait for a deployment that a stop has canceled.
    stuck = JOB.replace('"web"', '"stuck"').replace('count = 1', 'count = 1\ndatacenters = ["nowhere"]')
    west.cli('job', 'run', '-detach', west.job_file(re.sub(r'region "north" {.*?}', '', stuck % {'seconds': 1000}, flags=re.S)))
    west.until(lambda: [d['Status'] for d in west.get('/v1/job/stuck/deployments')] == ['blocked'], 'west waits for east')
    east.cli('job', 'stop', '-detach', 'stuck')
    west.until(lambda: west.get('/v1/job/stuck/deployment')['Status'] == 'successful', 'west no longer waits')
    job = west.get('/v1/job/web')
    assert (job['Version'], job['TaskGroups'][0]['Count']) == (0, 3)
    west.kill()
    wait_for_running(east, 4)
    # The table "Failover" does not count an allocation that has failed.
    assert re.search(r'unreachable region: west +3$', east.cli('job', 'status', 'web'), re.M)
    added = next(a for a in east.allocs('web', 'running') if a['Name'].endswith('[3]'))
    east.cli('alloc', 'signal', '-s', 'KILL', added['ID'])
    east.until(lambda: east.allocs('web', 'failed'), 'the allocation has failed')
    assert re.search(r'unreachable region: west +2$', east.cli('job', 'status', 'web'), re.M)


def test_suggested_commands_name_their_region():
    """Each region has its own index, its own broker, and its own copy of the job."""
    west, east = [server for (server,), _ in regions_start(['west', 'east'], clients=0)]
    source = re.sub(r'region "north" {.*?}', '', JOB % {'seconds': 1000}, flags=re.S)
    path = east.job_file(source)
    east.cli('job', 'run', path)
    for region in 'west', 'east':
        commands = re.findall(r'^nomad (job run .*)', east.cli('job', 'plan', path, code=None), flags=re.M)
        east.cli(*next(command for command in commands if f'-region={region} ' in command).split())
    plan = east.cli('job', 'plan', east.job_file(source.replace('multiregion {', 'region = "west"\nmultiregion {')), code=None)
    assert plan.count('nomad job run') == 1 and '-region=west' in plan, plan
    assert 'set-config -region west -pause' in east.cli('eval', 'delete', '-region=west', '-yes', '-filter=Status == x', code=1)
    west.cli('var', 'put', 'a', 'b=c')
    assert 'put -in=json -region west -' in east.cli('var', 'put', '-region=west', 'a', 'd=e', code=1, NOMAD_CLI_SHOW_HINTS='1')

    path = east.job_file(re.sub(r'failover {.*?}', '', source, flags=re.S).replace('multiregion {', 'type = "system"\nmultiregion {')
                         .replace('count = 3', 'count = 1'))
    refusal = east.cli('job', 'run', path, code=1, NOMAD_CLI_SHOW_HINTS='1')
    assert 'nomad job stop -purge -global -region west web' in refusal, refusal
    east.cli(*refusal.split(': nomad ')[-1].split())


def test_failover_restores_no_purged_job():
    """A region that is unreachable during a purge does not send the job again, and ends its failover."""
    west, east = [server for (server,), _ in regions_start(['west', 'east'], clients=0)]
    job = re.sub(r'region "north" {.*?}', '', JOB % {'seconds': 1000}, flags=re.S)
    east.cli('job', 'run', east.job_file(job))
    west.kill()
    wait_for_running(east, 4)
    east.stop()
    west.start()
    west.cli('job', 'stop', '-purge', '-detach', 'web')
    east.start()
    wait_for_running(east, 1)
    assert west.get('/v1/jobs') == []
    east.until(lambda: east.cli('job', 'run', '-detach', east.job_file(job)), 'a new registration')
    wait_for_running(west, 3)


@pytest.mark.full
def test_a_region_without_clients_is_replaced():
    ((west,), (client,)), ((east,), _) = regions_start(['west', 'east'])
    job = re.sub(r'region "north" {.*?}', '', JOB % {'seconds': 1000}, flags=re.S)
    east.cli('job', 'run', east.job_file(job))
    wait_for_running(west, 3)
    client.kill()
    (node,) = west.get('/v1/nodes')
    west.put(f'/v1/node/{node["ID"]}/purge', {})  # faster than missed heartbeats
    wait_for_running(east, 4)
    client.spawn()
    wait_for_running(east, 1)
    wait_for_running(west, 3)


def test_failover_while_canaries_wait():
    west, east, _ = agents_start()
    job = JOB.replace('update {', 'update {\ncanary = 1')
    job = job.replace('count = 0', 'count = 1', 1)
    east.cli('job', 'run', east.job_file(job % {'seconds': 1000}))
    east.until(lambda: east.get('/v1/job/web')['Stable'], 'a stable version')
    east.cli('job', 'run', '-detach', east.job_file(job % {'seconds': 2000}))

    def wait_for_versions(*versions):
        east.until(lambda: tuple(sorted(a['JobVersion'] for a in east.allocs('web', 'running'))) == versions, f'the versions {versions}')
    wait_for_versions(0, 1)
    west.kill()
    wait_for_versions(0, 0, 0, 1)


@pytest.mark.parametrize('action', ['pause', 'fail'])
@pytest.mark.full_cases('fail')
def test_standby_region_runs_the_released_version(action):
    west, east, north = agents_start()
    job = JOB.replace('count = 1', 'count = 0').replace('count = 3', 'count = 2').replace('update {', 'update {\ncanary = 1')
    west.cli('job', 'run', west.job_file(job % {'seconds': 1000}))
    for region in east, north:
        region.until(lambda: region.get('/v1/job/web')['Stable'], 'a stable version')
    west.cli('job', 'run', '-detach', west.job_file(job % {'seconds': 2000}))
    west.until(lambda: len(west.allocs('web', 'running')) == 3, 'the canary')
    for region in east, north:
        region.until(lambda: region.get('/v1/job/web/deployment')['Status'] == 'blocked', 'the empty deployment')
    west.cli('deployment', action, *(['-detach'] if action == 'fail' else []), west.get('/v1/job/web/deployment')['ID'])
    west.kill()
    north.kill()  # The restart loses the last status of west.
    north.start()
    for region in east, north:
        wait_for_running(region, 1)
        assert not region.get('/v1/job/web')['Stable']
    east.cli('job', 'run', '-detach', east.job_file(job.replace('canary = 1', '') % {'seconds': 3000}))
    for region in east, north:
        wait_for_running(region, 1, 3000)
