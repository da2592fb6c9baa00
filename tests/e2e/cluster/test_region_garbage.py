# SPDX-License-Identifier: Apache-2.0
"""Multiregion jobs after a garbage collection or a purge in one region."""
import itertools

from lib.installed import regions_start
from lib.script_jobs import wait_for_deployment, wait_for_new_alloc

JOB = '''
job "%s" {
  multiregion {
    region "west" {}
    region "east" {}
  }
  update {
    min_healthy_time = "100ms"
  }
  group "g" {
    count = %d
    constraint {
      distinct_hosts = true
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["1000"]
      }
      resources {
        cpu    = 10
        memory = 10
      }
    }
  }
}
'''


def test_job_returns_to_a_drained_node():
    ((west,), _), ((east,), _) = regions_start(['west', 'east'])
    west.put('/v1/jobs', {'Job': {
        'ID': 'agent', 'Type': 'system', 'Multiregion': {'Regions': [{'Name': 'west'}, {'Name': 'east'}]},
        'TaskGroups': [{'Name': 'g', 'Count': 1, 'Update': {'MaxParallel': 1, 'MinHealthyTime': 10 ** 8}, 'Tasks': [{
            'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sh', 'args': ['-c', 'echo ready; exec sleep 1000']}}]}]}})
    wait_for_deployment(east, 'agent', 0, 'successful')
    first = east.wait_for_alloc('agent')
    east.cli('node', 'drain', '-enable', '-force', '-yes', '-detach', first['NodeID'])
    east.wait_for_alloc('agent', 'complete')
    east.put('/v1/system/gc', {})
    east.cli('node', 'drain', '-disable', '-yes', first['NodeID'])
    east.wait_for_log(wait_for_new_alloc(east, 'agent', first['ID']), 'ready')


def test_purged_job_stays_away():
    """A region that has the job does not send it again to a region that has purged it."""
    west, east = [server for (server,), _ in regions_start(['west', 'east'], clients=0)]

    def job_run(name, count):
        east.cli('job', 'run', '-detach', east.job_file(JOB % (name, count)))

    def check_west_lacks(name):
        east.until(lambda: east.get('/v1/nodes?region=west'), 'east reaches west')
        job_run(f'later-{next(numbers)}', 1)  # This job reaches west after the purged one.
        assert name not in [job['ID'] for job in west.get('/v1/jobs')]

    numbers = itertools.count()
    for name, count in ('done', 1), ('deploying', 9):
        job_run(name, count)
    for region in west, east:
        region.until(lambda region=region: region.get('/v1/job/done')['Stable'], 'a stable version')
    for name in 'deploying', 'done':
        west.cli('job', 'stop', '-purge', '-detach', name)
        east.cli('job', 'tag', 'apply', '-name', 'any', name)  # needs no right in west
        check_west_lacks(name)
    east.stop()
    east.start()
    for name in 'deploying', 'done':
        check_west_lacks(name)
