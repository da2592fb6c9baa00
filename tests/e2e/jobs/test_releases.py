# SPDX-License-Identifier: Apache-2.0
"""Routine operations do not deploy a held release, stop the last working instance, or discard data and settings."""
import re
import time

import pytest

from lib import Agent, Failure, check_contains, check_equal, cluster_start
from lib.script_jobs import (QUICK_UPDATE, SECRET, WEB_GROUP, Visitor, job_stop, job_submit, running_ids, wait_for_deployment,
                             wait_for_event, wait_for_new_alloc)

CHECKED_PAIR = re.sub(r'constraint {.*?}', '', WEB_GROUP, flags=re.S).replace('"5s"', '"30s"')  # two instances that can share a node


def test_changed_variable_does_not_deploy_a_rejected_release():
    agent = Agent().start()
    starts = agent.dir / 'starts'
    starts.touch()
    starts.chmod(0o666)

    def submit(release):
        job_submit(agent, 'web', f'echo {release}-$TEXT >> {starts}; exec sleep 600', task=SECRET,
                   group='update {\ncanary = 1\nmin_healthy_time = "100ms"\n}')
        agent.until(lambda: release in starts.read_text(), f'the start of the {release} release')
    agent.cli('var', 'put', 'nomad/jobs/web', 'text=a')
    submit('old')
    first = wait_for_new_alloc(agent, 'web')
    wait_for_deployment(agent, 'web', 0, 'successful')
    submit('new')
    agent.cli('deployment', 'fail', '-detach', agent.get('/v1/job/web/deployment')['ID'])
    agent.cli('var', 'put', '-force', 'nomad/jobs/web', 'text=b')
    check_contains(wait_for_event(agent, first, 'Rollout Waiting'), 'has failed')
    check_contains(agent.cli('job', 'status', 'web'), 'The changed data is not rolled out yet')
    agent.cli('job', 'revert', '-detach', 'web', '0')
    agent.until(lambda: 'old-b' in starts.read_text(), 'the old release gets the new value')
    check_equal(starts.read_text().split(), ['old-a', 'new-a', 'old-b'])
    agent.close()


def test_rebalancing_spares_the_instance_that_works():
    (server,), clients = cluster_start(servers=1, clients=2)
    spare = server.get('/v1/nodes')[0]['ID']
    server.cli('node', 'eligibility', '-disable', spare)
    for index in '0', '1':
        (server.dir / index).mkdir()
        (server.dir / index / 'page').write_text(index)
    job_submit(server, 'web', f'exec busybox httpd -f -p $NOMAD_ADDR_http -h {server.dir}/$NOMAD_ALLOC_INDEX', group=CHECKED_PAIR)
    wait_for_deployment(server, 'web', 0, 'successful')
    before = running_ids(server, 'web')
    server.cli('node', 'eligibility', '-enable', spare)

    def would_move():
        return re.search(r' now$', server.cli('job', 'rebalance', '-plan', 'web'), re.M)
    server.until(would_move, 'a possible move')
    (server.dir / '0/page').unlink()
    server.until(lambda: not would_move(), 'the servers know that a check fails')
    server.cli('job', 'rebalance', 'web')
    server.until(lambda: all(e['Status'] != 'pending' for e in server.get('/v1/job/web/evaluations')), 'the evaluation')
    check_equal((running_ids(server, 'web'), Visitor(server).read_pages()), (before, ['1']))
    (server.dir / '0/page').write_text('0')
    server.until(lambda: would_move() or running_ids(server, 'web') != before, 'the servers know that the check passes')
    for agent in *clients, server:
        agent.close()


def test_retained_disk_stays_if_its_successor_starts_elsewhere():
    (server,), clients = cluster_start(servers=1, clients=2)
    job_submit(server, 'db', 'echo rows > $NOMAD_ALLOC_DIR/data/table; echo ready; exec sleep 600',
               group=QUICK_UPDATE + 'ephemeral_disk {\nsticky = true\nretain = "1h"\n}')
    first = server.wait_for_alloc('db')
    server.wait_for_log(first['ID'], 'ready')
    job_stop(server, 'db')
    server.cli('node', 'eligibility', '-disable', first['NodeID'])
    server.cli('job', 'start', '-detach', 'db')
    check_contains(wait_for_event(server, wait_for_new_alloc(server, 'db'), 'Disk Not Migrated'), first['ID'][:8])
    server.until(lambda: server.cli('system', 'gc') is not None and
                 all(e['TriggeredBy'] != 'job-deregister' for e in server.get('/v1/job/db/evaluations')), 'the collection')
    server.put(f'/v1/client/gc?node_id={first["NodeID"]}')
    check_contains(server.cli('alloc', 'fs', first['ID'], 'alloc/data/table'), 'rows')
    for agent in *clients, server:
        agent.close()


def test_client_for_nomad_erases_no_setting():
    agent = Agent().start()
    job_submit(agent, 'later', 'true', kind='batch', group='depends_on {\njob = "missing"\n}')
    job = agent.get('/v1/job/later')
    del job['TaskGroups'][0]['DependsOn']
    with pytest.raises(Failure, match='would erase the setting DependsOn'):
        agent.put('/v1/jobs', {'Job': job})
    job_submit(agent, 'later', 'true', kind='batch')
    agent.wait_for_alloc('later', 'complete')

    agent.put('/v1/namespace', {'Name': 'team', 'IngressConfiguration': {'Hosts': ['a.example.com']}})
    agent.put('/v1/namespace', {'Name': 'team', 'Description': 'hello'})
    check_equal(agent.get('/v1/namespace/team')['IngressConfiguration']['Hosts'], ['a.example.com'])
    (agent.dir / 'team.hcl').write_text('name = "team"\n')
    agent.cli('namespace', 'apply', str(agent.dir / 'team.hcl'))
    assert 'IngressConfiguration' not in agent.get('/v1/namespace/team')

    path = '/v1/operator/scheduler/configuration'
    for option, expected in ('true', True), ('false', None):
        agent.cli('operator', 'scheduler', 'set-config', f'-fair-share={option}')
        agent.put(path, {'SchedulerAlgorithm': 'spread'})
        check_equal(agent.get(path)['SchedulerConfig'].get('FairShare'), expected)
    agent.close()


def count_passing_allocs(agent, job, since=0):
    return sum(any(check['Status'] == 'success' and check['Timestamp'] > since
                   for check in agent.get(f'/v1/client/allocation/{alloc}/checks').values()) for alloc in running_ids(agent, job))


def other_task(name, script, blocks):
    return (f'task "{name}" {{\ndriver = "raw_exec"\n{blocks}\nresources {{\ncpu = 10\nmemory = 32\n}}\n'
            f'config {{\ncommand = "/bin/sh"\nargs = ["-c", "{script}"]\n}}\n}}\n')


def test_job_restart_waits_for_checks():
    agent = Agent().start()
    record = agent.dir / 'record'
    record.touch()
    record.chmod(0o666)
    job_submit(agent, 'web', f'echo start >> {record}; sleep 1; echo ready >> {record}; touch local/page; '
               'exec busybox httpd -f -p $NOMAD_ADDR_http -h local',
               group=CHECKED_PAIR + other_task('ended', 'true', 'lifecycle {\nhook = "prestart"\n}'))
    wait_for_deployment(agent, 'web', 0, 'successful')
    for options, code in ([], 0), (['-task=ended', '-task=t'], 1):  # The error of one task must not end the wait.
        since = time.time()  # The check of a group keeps its result during a restart.
        agent.until(lambda: count_passing_allocs(agent, 'web', since) == 2, 'new results of the checks')
        record.write_text('')
        agent.cli('job', 'restart', '-yes', *options, 'web', code=code)
        agent.until(lambda: record.read_text().count('ready') == 2, 'both restarts')
        check_equal(record.read_text().split(), ['start', 'ready'] * 2)
    agent.close()


def test_job_restart_of_work_that_finishes():
    """A task that finishes after its restart loses its checks, and ends a sidecar that is still stopping."""
    agent = Agent().start()
    once = '[ -e local/ran ] && exit 0; touch local/ran local/page; exec busybox httpd -f -p $NOMAD_ADDR_http -h local'
    network = 'count = 2\nnetwork {\nport "http" {}\n}\n'
    service = 'service {\nprovider = "nomad"\nport = "http"\ncheck {\ntype = "tcp"\ninterval = "1s"\ntimeout = "30s"\n}\n}'
    others = {'main': '', 'sidecar': 'lifecycle {\nhook = "prestart"\nsidecar = true\n}\nshutdown_delay = "1s"'}
    for name, blocks in others.items():
        job_submit(agent, name, once, kind='batch', task=service, group=network + other_task(name, 'exec sleep 900', blocks))
    for name in others:
        agent.until(lambda: count_passing_allocs(agent, name) == 2, 'the checks')
        check_contains(agent.cli('job', 'restart', '-yes', name), 'successfully')
        agent.until(lambda: all(alloc['TaskStates']['t']['State'] == 'dead' for alloc in agent.allocs(name)), 'the end of the work')


@pytest.mark.parametrize('options', [[], ['-reschedule']])
def test_job_restart_ends_at_a_crashed_task(options):
    """A failed allocation has no checks any more, which must not count as passing."""
    agent = Agent().start()
    record, broken = agent.dir / 'record', agent.dir / 'broken'
    record.touch()
    record.chmod(0o666)
    job_submit(agent, 'web', f'[ -e {broken} ] && echo crash >> {record} && sleep 0.5 && exit 1; touch local/page; '
               'exec busybox httpd -f -p $NOMAD_ADDR_http -h local', group=CHECKED_PAIR)
    wait_for_deployment(agent, 'web', 0, 'successful')
    broken.touch()
    output = agent.cli('job', 'restart', '-yes', *options, 'web', code=1)
    assert '1 of 2 allocations were not restarted' in output, output
    check_equal(record.read_text().split(), ['crash'])


@pytest.mark.parametrize('clients', [1, 2])
def test_restored_release_waits_for_the_newer_one(clients):
    (server,), _ = cluster_start(clients=clients)
    nodes = server.get('/v1/nodes')
    events = server.dir / 'events'
    events.touch()
    events.chmod(0o666)

    def submit(release):
        node = nodes[0 if release == 'old' else -1]['ID']
        constraint = '\nconstraint {\nattribute = "${node.unique.id}"\nvalue = "%s"\n}' % node
        job_submit(server, 'web', f'trap "sleep 2; echo stop >> {events}; exit" INT; echo {release} >> {events}; sleep 600 & wait',
                   group=QUICK_UPDATE + constraint, task='kill_timeout = "30s"')
        server.until(lambda: release in events.read_text(), f'the start of the {release} release')
    submit('old')
    server.cli('operator', 'snapshot', 'save', 'old.snap')
    submit('new')
    server.cli('operator', 'snapshot', 'restore', 'old.snap')
    server.until(lambda: events.read_text().count('old') == 2, 'the restored release')
    assert events.read_text().split() == ['old', 'stop', 'new', 'stop', 'old']
