# SPDX-License-Identifier: Apache-2.0
"""'nomad simulate' predicts what a cluster does, and 'nomad operator replay' prints what it did."""
import json

from lib import Agent, check_contains, check_equal, fail_unless

SERVER = '''
server {
  default_scheduler_config {
    preemption_config {
      service_scheduler_enabled = true
    }
  }
}
'''
CLIENT = '''
client {
  cpu_total_compute = 1000
  memory_total_mb   = %(memory)d
}
'''
JOB = '''
job "%(name)s" {
  type     = "%(type)s"
  priority = %(priority)d
  group "g" {
    count = %(count)d
    migrate {
      min_healthy_time = "0s"
      health_check     = "task_states"
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "sleep"
        args    = ["%(seconds)d"]
      }
      resources {
        cpu    = 100
        memory = %(memory)d
      }
    }
  }
}
'''


def job_write(server, name, **values):
    path = server.dir / f'{name}.nomad.hcl'
    path.write_text(JOB % ({'name': name, 'type': 'service', 'priority': 50, 'count': 1, 'seconds': 1000, 'memory': 400} | values))
    return str(path)


def simulate(server, *args, code=0):
    """Returns the changes as sorted tuples, and the names of the jobs that do not fit."""
    result = json.loads(server.cli('simulate', '-json-output', *args, code=code))
    return sorted((c['Change'], c['JobID'], c['From'], c['To']) for c in result['Changes']), [e['JobID'] for e in result['Unplaced']]


def nodes_of_running_allocs(server):
    return sorted(a['NodeName'] for a in server.allocs('web', 'running') if a['DesiredStatus'] == 'run')


def predictions_check(server):
    """The node "small" is full with two allocations, and "large" is empty and has room for three."""
    moved = [('move', 'web', 'small', 'large')] * 2
    check_equal(simulate(server, '-drain', 'small'), (moved, []))
    check_equal(simulate(server, '-drain', 'large'), ([], []))
    check_equal(simulate(server, '-drain', 'small', '-drain', 'large', code=2), ([('stop', 'web', 'small', '')] * 2, ['web']))
    check_equal(simulate(server, '-drain', 'small', '-drain', 'large', '-add-node', 'small'),
                ([('move', 'web', 'small', 'small-new-1')] * 2, []))

    more = job_write(server, 'more', count=5)
    check_equal(simulate(server, '-job', more, code=2), ([('place', 'more', '', 'large')] * 3, ['more']))
    check_equal(len(simulate(server, '-job', more, '-add-node', 'small=1')[0]), 5)
    check_contains(server.cli('simulate', '-job', more, code=2), 'Job "more"', 'Dimension "memory" exhausted', '800 of 2300 MiB', '2000 of 2300 MiB')

    changes, unplaced = simulate(server, '-job', job_write(server, 'urgent', count=4, priority=90), code=2)
    fail_unless(('preempt', 'web', 'small', '') in changes and unplaced == ['web'], f'preemption: {changes}, {unplaced}')
    changes, _ = simulate(server, '-job', job_write(server, 'web', count=2, seconds=2000))
    fail_unless(len(changes) == 2 and {c[0] for c in changes} <= {'replace', 'move'}, f'an update: {changes}')

    check_contains(server.cli('simulate', '-drain', 'nothing', code=1), 'no node has the name or the ID "nothing"')
    check_contains(server.cli('simulate', '-add-node', 'small=0', code=1), 'NODE=COUNT')
    check_contains(server.cli('simulate', '-job', job_write(server, 'bad', count=-1), code=1), 'job "bad" is invalid')
    check_contains(server.cli('simulate', '-drain', 'small', more, code=1), 'Error simulating')
    check_contains(server.cli('simulate', code=1), 'Name a change')


def test_predict_and_replay():
    server = Agent(name='server', jobs=False, config=SERVER).spawn()
    Agent(name='small', join=server, config=CLIENT % {'memory': 1000}).spawn()
    server.until(lambda: server.put('/v1/jobs', json.loads(server.cli('job', 'run', '-output', job_write(server, 'web', count=2)))),
                 'the registration of the job')
    server.until(lambda: nodes_of_running_allocs(server) == ['small'] * 2 and
                 server.get('/v1/job/web/deployment')['Status'] == 'successful', 'two healthy allocations', timeout=120)
    Agent(name='large', join=server, config=CLIENT % {'memory': 1300}).spawn()
    server.until(lambda: [n['Status'] for n in server.get('/v1/nodes') if (n['Drivers'] or {}).get('raw_exec', {}).get('Healthy')] == ['ready'] * 2,
                 'two ready nodes')
    predictions_check(server)
    check_equal([j['ID'] for j in server.get('/v1/jobs')], ['web'])
    snapshot = str(server.dir / 'before.snap')
    server.cli('operator', 'snapshot', 'save', snapshot)

    # The cluster does what was predicted.
    node = next(n['ID'] for n in server.get('/v1/nodes') if n['Name'] == 'small')
    before = server.put(f'/v1/node/{node}/drain', {'DrainSpec': {'Deadline': 0}})['Index'] - 1
    server.until(lambda: nodes_of_running_allocs(server) == ['large'] * 2, 'the end of the drain', timeout=120)
    server.cli('job', 'run', '-detach', job_write(server, 'huge', memory=5000))
    server.until(lambda: any(e['Status'] == 'blocked' for e in server.get('/v1/job/huge/evaluations')), 'a blocked evaluation')
    check_contains(server.cli('simulate', '-add-node', 'small'), 'Jobs That Waited Before', 'Job "huge"')
    check_contains(server.cli('operator', 'replay', str(server.data), code=1), 'in use')
    server.kill()

    check_equal(simulate(server, '-drain', node[:8], snapshot), ([('move', 'web', 'small', 'large')] * 2, []))
    data = str(server.data)
    check_contains(server.cli('operator', 'replay', data), 'node small registered', 'job registered', 'on small: score', 'on large: score',
                   'drain of node small started', 'alloc is being migrated', 'found no node for 1 allocations of group g (exhausted: memory)')
    check_contains(server.cli('operator', 'raft', 'state', '-last-index=-1', data, code=1), 'cannot be negative')
    earlier = server.cli('operator', 'replay', '-last-index', str(before), data)
    fail_unless('on large' not in earlier and f'Allocations at Index {before}' in earlier and earlier.count('running') == 2, earlier)
    fail_unless('web' not in server.cli('operator', 'replay', '-job', 'huge', data), 'the replay of one job shows another')
