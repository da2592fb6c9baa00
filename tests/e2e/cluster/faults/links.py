# SPDX-License-Identifier: Apache-2.0
"""Scenarios in which links between servers fail, wholly or in part."""
import subprocess
import time

from lib import Failure, fail_unless

from .checks import (Writers, check_counts, check_processes, check_state, check_variables, job_request, keep_writing_variable,
                     task_processes, write_variable)
from .machines import Cluster, scenario, wait_until


def write_is_rejected(server, name):
    """Returns whether the server does not acknowledge a write."""
    try:
        write_variable(server, name)
        return False
    except (Failure, OSError):
        return True


def wait_for_new_leader(c, old):
    """Waits until the other servers follow a new leader, and returns the seconds until then."""
    began = time.monotonic()
    others = [s for s in c.running() if s is not old]
    wait_until(lambda: c.leader(others) is not old, 'a new leader', 30)
    return time.monotonic() - began


@scenario(short=True)
def leader_of_five_cut_off(rng):
    """The leader of five servers is cut off, alone and with a follower: it acknowledges no writes, and the others elect a new leader."""
    c, took = Cluster(servers=5).start(), []
    for round_ in range(2):
        old = c.leader()
        alone = [old] + c.followers()[:round_]
        for m in alone:
            for peer in c.servers:
                if peer not in alone:
                    m.cut_network(peer=peer)
        others = [s for s in c.servers if s not in alone]
        began = time.monotonic()
        wait_until(lambda: c.leader(others) in others, 'a new leader')
        took.append(time.monotonic() - began)
        keep_writing_variable(others[0], f'new{round_}')
        fail_unless(write_is_rejected(old, f'old{round_}'), 'the old leader acknowledges a write that only it has')
        for m in alone:
            m.restore_network()
        c.settled()
        check_variables(c, [f'new{round_}'])
    check_state(c)
    return f'a new leader after {took[0]:.1f} s and {took[1]:.1f} s'


@scenario(short=True)
def leader_cut_off_in_one_direction(rng):
    """Packets of the leader are lost in one direction: the other servers elect a new leader and acknowledge writes."""
    c, seen = Cluster().start(), []
    for way in 'out', 'in':
        old = c.leader()
        old.cut_network(way)
        took = wait_for_new_leader(c, old)
        keep_writing_variable(next(s for s in c.servers if s is not old), f'after-{way}')
        fail_unless(write_is_rejected(old, f'old-{way}'), 'the old leader acknowledges a write that only it has')
        old.restore_network()
        c.settled()
        check_variables(c, [f'after-{way}'])
        seen.append(f'{way}: {took:.1f} s')
    check_state(c)
    return 'new leader after ' + ', '.join(seen)


def count_retransmitting_links(server):
    """Returns the number of connections on which TCP has postponed its next attempt to reach the RPC port of another server."""
    return subprocess.run([*server.prefix, 'ss', '-Htin', 'state', 'established', f'dport = :{server.rpc}'],
                          check=True, capture_output=True, text=True).stdout.count('backoff:')


@scenario(short=True)
def all_links_cut(rng):
    """No server reaches another one. The servers give up their connections, because TCP would resume them only after minutes."""
    c = Cluster().start()
    follower = c.followers()[0]
    keep_writing_variable(follower, 'before')
    for s in c.servers:
        s.cut_network()
    fail_unless(write_is_rejected(follower, 'during'), 'a server that is cut off acknowledges a write')
    wait_until(lambda: not any(map(count_retransmitting_links, c.servers)), 'the end of the old connections', 30)
    for s in c.servers:
        s.restore_network()
    began = time.monotonic()
    for i, s in enumerate(c.servers):
        keep_writing_variable(s, f'after{i}')
    took = time.monotonic() - began
    check_variables(c, ['before', 'after0', 'after1', 'after2'])
    check_state(c)
    return f'writes at all servers {took:.1f} s after the outage'


@scenario()
def bad_links_between_servers(rng):
    """One link is cut, a follower is cut off again and again, and packets are lost: writes continue, and a counter stays exact."""
    from .servers import count_up
    c = Cluster(clients=1).start()
    c.any.put('/v1/jobs', job_request('stays', 4))
    c.any.put('/v1/var/counter', {'Path': 'counter', 'Items': {'n': '0'}})
    check_counts(c, {'stays': 4})
    check_processes(c)
    tasks = task_processes()
    counter, variables, seen = Writers(c, count_up('counter'), 4), Writers(c, write_variable, 3), []

    def run_phase(name, seconds, during=time.sleep):
        count, began = len(variables.acked), time.monotonic()
        while time.monotonic() < began + seconds:
            during(1)
        seen.append(f'{name}: {len(variables.acked) - count} writes')
        fail_unless(len(variables.acked) > count, f'no write with {name}')
        for s in c.servers:
            s.restore_network()
        c.settled()

    def flap_link(_):
        for act in one.cut_network, one.restore_network:
            act()
            time.sleep(rng.uniform(0.1, 0.8))
    leader, one = c.leader(), c.followers()[0]
    leader.cut_network(peer=one)
    run_phase('one link cut', 8)
    fail_unless(c.leader() is leader, 'the leader has changed although only one link was cut')
    run_phase('a flapping follower', 8, flap_link)
    for s in c.servers:
        s.lose_packets(0.1)
    run_phase('10 % loss', 10)
    added, names = len(counter.stop()), variables.stop()
    n = int(c.any.get('/v1/var/counter')['Items']['n'])
    fail_unless(added <= n <= added + counter.refused, f'the counter is {n}, {added} additions were acknowledged')
    check_variables(c, names)
    fail_unless(task_processes() == tasks, 'tasks were restarted')
    check_state(c)
    return ', '.join(seen) + f'; counter {n} for {added} acknowledged, {counter.refused} refused'


@scenario()
def ring_of_five(rng):
    """Each of five servers reaches only two others: writes continue."""
    c = Cluster(servers=5).start()
    for i, s in enumerate(c.servers):
        for far in (i + 2) % 5, (i + 3) % 5:
            s.cut_network(peer=c.servers[far])
    writers = Writers(c, write_variable, 2)
    wait_until(lambda: len(writers.acked) >= 20, 'writes in a ring', 60)
    for s in c.servers:
        s.restore_network()
    c.settled()
    names = writers.stop()
    check_variables(c, names)
    check_state(c)
    return f'{len(names)} writes'


@scenario()
def stale_reads_have_age(rng):
    """A server that is cut off returns the age of its state with stale reads, and rejects other reads."""
    c = Cluster().start()
    write_variable(c.any, 'old')
    alone = c.followers()[0]
    check_variables(c, ['old'])
    alone.cut_network()
    keep_writing_variable(c.leader([s for s in c.servers if s is not alone]), 'new')

    def read_from_isolated():
        with alone.open('/v1/vars?stale', 10) as r:
            return r.headers['X-Nomad-KnownLeader'] == 'false' and int(r.headers['X-Nomad-LastContact']) > 1000 and \
                r.headers['X-Nomad-LastContact']
    age = wait_until(read_from_isolated, 'an answer that reports its age', 30)
    try:
        alone.get('/v1/var/old')
        raise AssertionError('a server that is cut off answers a consistent read')
    except (Failure, OSError):
        pass
    alone.restore_network()
    c.settled()
    check_variables(c, ['old', 'new'])
    return f'no leader known, last contact {age} ms ago'
