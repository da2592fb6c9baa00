# SPDX-License-Identifier: Apache-2.0
"""Scenarios in which many callers change the same object, and clocks jump."""
import concurrent.futures
import contextlib
import time

from lib import Failure, fail_unless
from lib.clock import clock_create, clock_set

from .checks import (Writers, allocs_alive, check_counts, check_processes, check_state, check_variables, job_request,
                     write_variable)
from .machines import Cluster, scenario, wait_until
from .servers import kill_leaders


class Clocks:
    """Gives every machine of a cluster a clock that a test can move."""

    def __init__(self, c):
        self.machines = c.servers + c.clients
        for m in self.machines:
            m.env |= clock_create(m.dir)
            m.restart()
        c.settled()
        c.ready()

    @staticmethod
    def set(machine, seconds):
        clock_set(machine.dir, seconds)


@scenario()
def clocks_jump(rng):
    """Clocks of the leader, a follower and a client jump by hours and days: no node is lost, and no periodic job is launched twice."""
    c = Cluster(clients=2).start()
    clocks = Clocks(c)
    c.any.put('/v1/jobs', job_request('stays', 4))
    c.any.put('/v1/jobs', job_request('tick', kind='batch', config={'command': '/bin/true'}, Periodic={
        'Enabled': True, 'SpecType': 'cron', 'Specs': ['*/10 * * * * * *'], 'TimeZone': 'UTC'}))
    check_counts(c, {'stays': 4})
    before = {a['ID'] for a in c.any.allocs('stays')}
    writers = Writers(c, write_variable, pause=0.05)

    def count_launches():
        return len(wait_until(lambda: [c.any.get('/v1/jobs?prefix=tick/periodic-')], 'an answer')[0])
    at = [count_launches()]
    leader, follower, client = c.leader(), c.followers()[0], c.clients[0]
    for machine, seconds in ((leader, 3600), (leader, -3600), (leader, 0), (follower, 600), (follower, 0),
                             (client, 86400), (client, -86400), (client, 0)):
        clocks.set(machine, seconds)
        writers.wait_for_writes(20)
        time.sleep(2)
        at.append(count_launches())
        fail_unless(all(n['Status'] == 'ready' for n in c.any.get('/v1/nodes')), f'a node is lost, {machine.name} {seconds:+} s')
    names = writers.stop()
    check_variables(c, names)
    fail_unless({a['ID'] for a in c.any.allocs('stays')} == before, 'allocations were replaced')
    fail_unless(at[-1] - at[0] <= 8, f'launches after each step: {at}')
    wait_until(lambda: count_launches() > at[-1], 'another launch of the periodic job')
    check_processes(c)
    return f'{len(names)} writes, {at[-1] - at[0]} launches in that time, no node lost'


@scenario()
def clocks_of_servers_differ(rng):
    """The clocks of the servers are 90 s apart while leaders are killed: no node is lost, tokens of nodes are valid."""
    c = Cluster(clients=2).start()
    clocks = Clocks(c)
    for i, s in enumerate(c.servers):
        clocks.set(s, (i - 1) * 90)
    c.any.put('/v1/jobs', job_request('stays', 4))
    check_counts(c, {'stays': 4})
    before = {a['ID'] for a in c.any.allocs('stays')}
    rounds = iter(range(8))
    killed = kill_leaders(c, 1, lambda: next(rounds, None) is None, rng)
    fail_unless(all(n['Status'] == 'ready' for n in c.any.get('/v1/nodes')), 'a node is lost')
    fail_unless({a['ID'] for a in c.any.allocs('stays')} == before, 'allocations were replaced')
    c.any.put('/v1/jobs', job_request('new', 2))
    check_counts(c, {'stays': 4, 'new': 2})
    check_processes(c)
    return f'{killed} leaders killed, nothing lost'


@scenario()
def clock_of_next_leader_is_behind(rng):
    """The clock of a new leader is 12 s behind: it repeats no launch of a periodic job."""
    c = Cluster(clients=1).start()
    clocks = Clocks(c)
    c.any.put('/v1/jobs', job_request('tick', kind='batch', config={'command': '/bin/true'}, Periodic={
        'Enabled': True, 'SpecType': 'cron', 'Specs': ['*/3 * * * * * *'], 'TimeZone': 'UTC'}))

    def launch_times():
        jobs = wait_until(lambda: c.any.get('/v1/jobs?prefix=tick/periodic-'), 'a launch')
        return [int(job['ID'].rpartition('-')[2]) for job in sorted(jobs, key=lambda job: job['CreateIndex'])]
    launch_times()
    for follower in c.followers():
        clocks.set(follower, -12)
    c.leader().kill()
    count = len(launch_times())
    wait_until(lambda: len(launch_times()) > count, 'a launch by the new leader')
    times = launch_times()
    fail_unless(times == sorted(times) and not any(at % 3 for at in times), f'launches: {times}')
    return f'{len(times)} launches, none repeated'


def at_once(c, n, request):
    """Makes n requests at the same time, at all servers, and returns what the successful ones returned."""
    def register_job(i):
        with contextlib.suppress(Failure, OSError):
            return request(c.servers[i % len(c.servers)], i) or True
    with concurrent.futures.ThreadPoolExecutor(n) as pool:
        return [r for r in pool.map(register_job, range(n)) if r]


@scenario(short=True)
def one_winner(rng):
    """Many callers change the same job, variable or lock with a check at the same time: one of them succeeds. An idempotency token dispatches
    one job."""
    c = Cluster().start()
    c.any.put('/v1/jobs', job_request('takes', kind='batch', ParameterizedJob={'MetaOptional': ['name']}))
    c.any.put('/v1/jobs', job_request('one', 0))
    for round_ in range(5):
        index = c.leader().get('/v1/job/one')['JobModifyIndex']
        won = at_once(c, 20, lambda s, i, at=index: s.put('/v1/jobs', job_request('one', 0, Meta={'by': f'{at} {i}'}) | {
            'EnforceIndex': True, 'JobModifyIndex': at}))
        fail_unless(len(won) == 1, f'{len(won)} of 20 registered the job with the same index')
        won = at_once(c, 20, lambda s, i, r=round_: s.put(f'/v1/var/v{r}?cas=0', {'Path': f'v{r}', 'Items': {'by': str(i)}}))
        fail_unless(len(won) == 1 and c.leader().get(f'/v1/var/v{round_}')['Items'] == won[0]['Items'], f'{len(won)} created the variable')
        made = at_once(c, 25, lambda s, i, r=round_: s.put(f'/v1/job/takes/dispatch?idempotency_token=once{r}'))
        fail_unless(len({m['DispatchedJobID'] for m in made}) == 1, 'one token dispatched several jobs')
    fail_unless(len(c.leader().get('/v1/jobs?prefix=takes/dispatch-')) == 5, 'not 5 dispatched jobs')

    def acquire_lock(s, _):
        return s.put('/v1/var/lock?lock-acquire', {'Lock': {'TTL': '30s', 'LockDelay': '1s'}})
    held = at_once(c, 20, acquire_lock)
    fail_unless(len(held) == 1, f'{len(held)} hold the lock')
    old = c.leader()
    old.kill()
    old.spawn()
    c.settled()
    fail_unless(not at_once(c, 6, acquire_lock), 'the lock was given to another caller after its leader died')
    c.any.put('/v1/var/lock?lock-renew', {'Lock': {'ID': held[0]['Lock']['ID']}})
    wait_until(lambda: len(at_once(c, 6, acquire_lock)) == 1, 'a free lock after its TTL', 120)
    check_state(c)
    return 'one successful request in each of 5 rounds; the lock was kept when the leader changed, and ended after its TTL'


@scenario()
def quota_under_many_jobs(rng):
    """60 jobs are registered at three servers at the same time, the leader is killed, and jobs are scaled: the quota is never exceeded."""
    c, limit = Cluster(clients=2).start(), 1000
    c.any.put('/v1/quota', {'Name': 'team', 'Limits': [{'Region': 'global', 'RegionLimit': {'CPU': limit}}]})
    c.any.put('/v1/namespace/team', {'Name': 'team', 'Quota': 'team'})
    most = [0]

    def quota_usage():
        allocs = allocs_alive(c.any.get('/v1/allocations?namespace=team&resources=true'))
        most[0] = max(most[0], 70 * len(allocs))
        return 70 * len(allocs)
    made = at_once(c, 60, lambda s, i: s.put('/v1/jobs?namespace=team', job_request(f'q{i}', 1, cpu=70, Namespace='team')))
    wait_until(lambda: quota_usage() > limit - 70, 'a quota that is in use')
    old = c.leader()
    old.kill()
    at_once(c, 20, lambda s, i: s.put(f'/v1/job/q{i}/scale?namespace=team', {'Count': 3, 'Target': {'Group': 'g'}}))
    old.spawn()
    c.settled()
    end = time.monotonic() + 5
    while time.monotonic() < end:
        with contextlib.suppress(Failure, OSError):
            fail_unless(quota_usage() <= limit, f'{quota_usage()} MHz in use, {limit} allowed')
        time.sleep(0.1)
    wait_until(lambda: quota_usage() > limit - 70, 'a quota that is still in use')
    for i in range(30):
        c.any.call('DELETE', f'/v1/job/q{i}?namespace=team')
    time.sleep(1)
    wait_until(lambda: limit >= quota_usage() > limit - 70, 'waiting jobs that use the free part of the quota')
    fail_unless(most[0] <= limit, f'{most[0]} MHz in use, {limit} allowed')
    return f'{len(made)} jobs registered, at most {most[0]} of {limit} MHz in use'


@scenario()
def preemption_under_load(rng):
    """25 jobs with a high priority are registered in a full cluster: no node exceeds its CPU, and evicted allocations are replaced later."""
    c = Cluster(clients=3, client='cpu_total_compute = 1000').start()
    c.any.put('/v1/operator/scheduler/configuration', {'PreemptionConfig': {
        'ServiceSchedulerEnabled': True, 'BatchSchedulerEnabled': True, 'SystemSchedulerEnabled': True}})
    for i in range(6):
        c.any.put('/v1/jobs', job_request(f'low{i}', 5, cpu=100, Priority=20))
    wait_until(lambda: len(allocs_alive(c.any.get('/v1/allocations'))) >= 24, 'a full cluster')

    def check_capacity():
        for n in c.any.get('/v1/nodes'):
            there = [a for a in allocs_alive(c.any.get(f'/v1/node/{n["ID"]}/allocations'))]
            fail_unless(100 * len(there) <= 1000, f'{len(there)} allocations of 100 MHz on {n["Name"]}')
    at_once(c, 25, lambda s, i: s.put('/v1/jobs', job_request(f'high{i}', 1, cpu=100, Priority=90)))

    def jobs_placed():
        check_capacity()
        jobs = {a['JobID'] for a in c.any.get('/v1/allocations') if a['ClientStatus'] == 'running' and a['DesiredStatus'] == 'run'}
        return sum(j.startswith('high') for j in jobs) == 25
    wait_until(jobs_placed, '25 running jobs with a high priority')
    evicted = sum(a['DesiredStatus'] == 'evict' for a in c.any.get('/v1/allocations'))
    for i in range(25):
        c.any.call('DELETE', f'/v1/job/high{i}')

    def jobs_returned():
        check_capacity()
        return len(allocs_alive(c.any.get('/v1/allocations'))) >= 24
    wait_until(jobs_returned, 'replacements of the evicted allocations')
    check_processes(c)
    return f'25 placed, {evicted} evicted and replaced; no node exceeded its CPU'


@scenario()
def members_change_under_writes(rng):
    """Leadership is transferred ten times, a server is removed and joins again, and a dead one is removed and returns, while others write."""
    c = Cluster(servers=5, more='autopilot {\n  server_stabilization_time = "2s"\n}\n').start()
    writers = Writers(c, write_variable, 2, pause=0.01)
    for _ in range(10):
        to = rng.choice(c.followers())
        s = rng.choice(c.servers)
        servers = s.get('/v1/operator/raft/configuration')['Servers']
        peer = next(x for x in servers if x['Address'] == f'{to.ip}:{to.rpc}')
        s.put(f'/v1/operator/raft/transfer-leadership?id={peer["ID"]}')
        wait_until(lambda to=to: c.leader() is to, f'the transfer of leadership to {to.name}')
        writers.wait_for_writes(3)
    gone = c.followers()[0]
    peer = next(x for x in c.any.get('/v1/operator/raft/configuration')['Servers'] if x['Address'] == f'{gone.ip}:{gone.rpc}')
    c.any.call('DELETE', f'/v1/operator/raft/peer?id={peer["ID"]}')
    writers.wait_for_writes(10)
    c.settled()  # a removed server that still runs joins again
    dead = c.followers()[0]
    dead.kill()
    c.any.cli('operator', 'raft', 'transfer-leadership', '-peer-address', f'{dead.ip}:{dead.rpc}', code=1)

    def servers_removed():
        return len(c.leader().get('/v1/operator/raft/configuration')['Servers']) == 4
    wait_until(servers_removed, 'the removal of the dead server')
    writers.wait_for_writes(10)
    dead.spawn()
    c.settled()
    names = writers.stop()
    check_variables(c, names)
    check_state(c)
    return f'{len(names)} writes acknowledged, none lost; longest pause {writers.pause_longest():.1f} s'
