# SPDX-License-Identifier: Apache-2.0
"""Scenarios in which clients are cut off, restarted, or have no disk space."""
import contextlib
import re
import subprocess
import time

from lib import Failure, fail_unless

from .checks import check_counts, check_processes, job_request, task_processes
from .machines import SERVER, SHORT_HEARTBEATS, Cluster, Machine, scenario, wait_until

SECOND = 10 ** 9


def disconnect_group(**words):
    """A group whose allocations survive a lost client."""
    return {'Disconnect': {'Replace': True, 'Reconcile': 'best_score', **words}}


def two_clients(*jobs):
    """A cluster whose first client has all the jobs; the second one could take them."""
    c = Cluster(clients=2, server=SHORT_HEARTBEATS).start()
    other = c.node(c.clients[1])['ID']
    c.any.put(f'/v1/node/{other}/eligibility', {'Eligibility': 'ineligible'})
    for j in jobs:
        c.any.put('/v1/jobs', j)
    check_counts(c, {j['Job']['ID']: j['Job']['TaskGroups'][0]['Count'] for j in jobs})
    check_processes(c)
    c.any.put(f'/v1/node/{other}/eligibility', {'Eligibility': 'eligible'})
    return c, c.clients[0]


def wait_for_node(c, client, *statuses):
    wait_until(lambda: c.node(client)['Status'] in statuses, f'the status {" or ".join(statuses)} of {client.name}')


def running_ids(c, name):
    """Returns the IDs of the allocations that run according to the servers."""
    return {a['ID'] for a in c.any.allocs(name) if a['ClientStatus'] == 'running' and a['DesiredStatus'] == 'run'}


@scenario()
def client_cut_off_and_back(rng):
    """A client is cut off: its allocations are replaced, wait, are replaced later, or stop, as configured in `disconnect`."""
    c, cut = two_clients(
        job_request('plain', 3), job_request('waits', 3, group=disconnect_group(LostAfter=600 * SECOND, Replace=False)),
        job_request('expires', 3, group=disconnect_group(LostAfter=8 * SECOND, Replace=False)),
        job_request('stops', 3, group=disconnect_group(StopOnClientAfter=4 * SECOND)))
    before = {name: running_ids(c, name) for name in ('plain', 'waits', 'expires', 'stops')}
    cut.cut_network()
    wait_for_node(c, cut, 'disconnected', 'down')
    wait_until(lambda: len(running_ids(c, 'plain') - before['plain']) == 3, 'replacements of "plain"')
    wait_until(lambda: {a['ClientStatus'] for a in c.any.allocs('waits')} == {'unknown'}, '"waits" is unknown')
    wait_until(lambda: not set(task_processes()) & before['stops'], 'the client stops "stops"')
    wait_until(lambda: len(running_ids(c, 'expires') - before['expires']) == 3, 'replacements of "expires" after lost_after')
    fail_unless(len(c.any.allocs('waits')) == 3, '"waits" was replaced')
    cut.restore_network()
    wait_for_node(c, cut, 'ready')
    check_counts(c, {name: 3 for name in before})
    fail_unless(running_ids(c, 'waits') == before['waits'], 'the original allocations of "waits" do not continue')
    wait_until(lambda: len(task_processes()) == 12, '12 processes')
    check_processes(c)
    return 'replaced, waited, expired, stopped; 12 processes after the client was back'


@scenario(short=True)
def reconcile_strategies(rng):
    """After a client has reconnected, `reconcile` decides for each instance which allocation continues."""
    jobs = [job_request(name, 5, group=disconnect_group(LostAfter=600 * SECOND, Reconcile=name) | {
        'ReschedulePolicy': {'Delay': 5 * SECOND, 'DelayFunction': 'constant', 'Unlimited': True}})
        for name in ('keep_original', 'keep_replacement', 'longest_running', 'best_score')]
    c, cut = two_clients(*jobs)
    names = [j['Job']['ID'] for j in jobs]
    for round_ in range(2):
        before = {name: running_ids(c, name) for name in names}
        cut.cut_network()
        wait_for_node(c, cut, 'disconnected')
        wait_until(lambda: all(len(running_ids(c, n) - before[n]) == 5 for n in names), 'replacements')
        after = {name: running_ids(c, name) - before[name] for name in names}
        if round_:
            cut.restart()  # reports its allocations before it is ready
        cut.restore_network()
        wait_for_node(c, cut, 'ready')
        check_counts(c, {name: 5 for name in names})
        wait_until(lambda: len(task_processes()) == 20, '20 processes')
        check_processes(c)
        left = {name: running_ids(c, name) for name in names}
        fail_unless(left['keep_original'] == before['keep_original'], 'keep_original kept a replacement')
        fail_unless(left['keep_replacement'] == after['keep_replacement'], 'keep_replacement kept an original')
        fail_unless(left['longest_running'] == before['longest_running'], 'longest_running kept a replacement')
        # The same client must have everything again for the next round.
        if not round_:
            break_ = c.clients[1]
            other = c.node(break_)['ID']
            c.any.put(f'/v1/node/{other}/drain', {'DrainSpec': {'Deadline': -1}})
            wait_until(lambda: not c.any.get(f'/v1/node/{other}')['DrainStrategy'], 'the other client is empty')
            check_counts(c, {name: 5 for name in names})
            check_processes(c)
            c.any.put(f'/v1/node/{other}/eligibility', {'Eligibility': 'eligible'})
    return '5 of 5 as each strategy says, in two rounds'


@scenario(short=True)
def short_disconnect_replaces_nothing(rng):
    """A client is cut off for a shorter time than the delay of `reschedule`: no allocation is replaced."""
    group = disconnect_group(LostAfter=900 * SECOND) | {
        'ReschedulePolicy': {'Delay': 90 * SECOND, 'DelayFunction': 'constant', 'Unlimited': True}}
    c, cut = two_clients(job_request('same', 6, group=group))
    before = running_ids(c, 'same')
    cut.cut_network()
    wait_for_node(c, cut, 'disconnected')
    time.sleep(3)
    cut.restore_network()
    wait_for_node(c, cut, 'ready')
    check_counts(c, {'same': 6})
    fail_unless(running_ids(c, 'same') == before and len(c.any.allocs('same')) == 6, 'allocations were replaced')
    fail_unless(check_processes(c) == 6, 'not 6 processes')
    return '6 instances, no replacement'


@scenario()
def full_disk_of_a_client(rng):
    """The disk of a client is full while its agent is killed: its tasks continue, and new ones start when there is space again."""
    c = Cluster(clients=1).start()
    client = c.clients[0]
    client.stop()
    data, installed = client.data, client.data.stat()
    options = f'size=400m,uid={installed.st_uid},gid={installed.st_gid},mode={installed.st_mode & 0o777:o}'
    subprocess.run(['mount', '-t', 'tmpfs', '-o', options, 'none', data], check=True)
    client.spawn()
    wait_until(lambda: sum(n['Status'] == 'ready' for n in c.any.get('/v1/nodes')), 'a ready client')
    c.any.put('/v1/jobs', job_request('stays', 5))
    check_counts(c, {'stays': 5})
    check_processes(c)
    tasks = task_processes()
    with open(data / 'fill', 'wb', buffering=0) as f, contextlib.suppress(OSError):
        while True:
            f.write(bytes(4096))
    client.kill()
    client.spawn()
    wait_until(lambda: client.get('/v1/agent/self'), 'the agent answers with a full disk')
    fail_unless(task_processes() == tasks, 'tasks ended')
    with contextlib.suppress(Failure):
        c.any.put('/v1/jobs', job_request('later', 2))
    time.sleep(2)
    (data / 'fill').unlink()
    wait_until(lambda: all(n['Status'] == 'ready' for n in c.any.get('/v1/nodes') if n['Name'] == client.name and
                      n['Status'] != 'down'), 'the client is ready')
    check_counts(c, {'stays': 5, 'later': 2})
    fail_unless({i: p for i, p in task_processes().items() if i in tasks} == tasks, 'tasks were restarted')
    check_processes(c)
    return '5 tasks ran on, 2 new ones started'


def isolate_server_of_client(has_vote, grace, cut=Machine.cut_network):
    """Cuts a follower off from the other servers while it forwards a heartbeat and a log. Its client must move in time."""
    c = Cluster(servers=3 if has_vote else 1, clients=1, server=f'min_heartbeat_ttl = "400ms"\n  heartbeat_grace = "{grace}"')
    client, = c.clients
    c.start()
    leader = c.leader()
    alone = c.followers()[0] if has_vote else \
        Machine('reader', 20, join=leader, server=True, config=SERVER % 'non_voting_server = true').start(node=False)
    others = [server for server in c.servers if server is not alone]

    def list_connections():
        return subprocess.check_output([*client.prefix, 'ss', '-tnH', 'state', 'established'], text=True)
    client.stop()
    client.servers = [alone]
    client.start()
    leader.put('/v1/jobs', job_request('web', 1))
    alloc = leader.wait_for_alloc('web')
    task, = alloc['TaskStates']
    with alone.open(f'/v1/client/fs/logs/{alloc["ID"]}?task={task}&type=stdout&follow=true'):
        fail_unless(f'{alone.ip}:' in list_connections(), 'the client uses another server')
        for server in others:
            cut(alone, peer=server)
        began = time.monotonic()
        wait_until(lambda: any(f'{server.ip}:' in list_connections() for server in others), 'a connection to another server', 40)
    seconds = time.monotonic() - began
    wait_until(lambda: client.get('/v1/agent/self')['stats']['client']['last_heartbeat'].endswith('ms'), 'a heartbeat')
    fail_unless([a['ID'] for a in leader.allocs('web', 'running') if a['DesiredStatus'] == 'run'] == [alloc['ID']],
                f'the allocation was lost; the client moved after {seconds:.1f} s')
    wait_until(lambda: set(task_processes()) == {alloc['ID']}, 'the process of this allocation')
    return f'the client moved after {seconds:.1f} s'


@scenario()
def client_leaves_isolated_voter(rng):
    """A client keeps its allocations if its server loses the other servers."""
    return isolate_server_of_client(has_vote=True, grace='10s')


@scenario(short=True)
def client_leaves_isolated_non_voter(rng):
    """A server without a vote starts no election, but must also notice that it has lost the leader."""
    return isolate_server_of_client(has_vote=False, grace='30s')


@scenario()
def client_leaves_server_behind_firewall(rng):
    """A follower still receives the messages of its leader, but cannot call it. Its client keeps its allocations."""
    def close_port(server, peer):
        server.change_firewall('-A', 'OUTPUT', '-d', peer.ip, '-p', 'tcp', '--dport', str(peer.rpc), '-j', 'DROP')
    return isolate_server_of_client(has_vote=True, grace='10s', cut=close_port)


@scenario()
def client_leaves_its_own_server(rng):
    """Each follower in turn loses its link to the leader. Its own client, which uses the loopback address, moves to the third server."""
    c = Cluster(jobs=True, server='min_heartbeat_ttl = "400ms"', more='addresses {\n  rpc = "0.0.0.0"\n}\n').start()
    leader = c.leader()
    leader.put('/v1/jobs', job_request('web', 3, Constraints=[{'Operand': 'distinct_hosts'}]))
    check_counts(c, {'web': 3})
    check_processes(c)
    tasks = task_processes()
    for alone in c.followers():
        def has_heartbeat(alone=alone):
            return not re.fullmatch(r'([3-9]|\d\d)(\.\d+)?s', alone.get('/v1/agent/self')['stats']['client']['last_heartbeat'])
        alone.cut_network(peer=leader)
        wait_until(lambda: not has_heartbeat(), 'three seconds without a heartbeat')
        wait_until(has_heartbeat, 'a heartbeat through another server')
        fail_unless('node TTL expired' not in leader.log.read_text(), f'a node was down while {alone.name} was cut off')
        alone.restore_network()
        c.settled()
    fail_unless(task_processes() == tasks, 'tasks were restarted')
    return 'no node was down'
