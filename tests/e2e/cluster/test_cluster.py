# SPDX-License-Identifier: Apache-2.0
"""Clusters of three and more servers with clients: elections, membership, TLS, gossip keys, and requests about other agents."""
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import pathlib
import signal
import subprocess
import threading
import time

import pytest

from lib import Agent, Failure, process_is_alive
from lib.servers import Cluster, server_erase_disk

LEAVES = 'leave_on_terminate = true\n'

JOB = '''
job "many" {
  group "g" {
    count = 20
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo here is $NOMAD_ALLOC_INDEX; exec sleep 3600"]
      }
      resources {
        cpu    = 10
        memory = 10
      }
    }
  }
}
'''


def gossip_key_read(server):
    """Returns the key that 'nomad cluster create' has generated."""
    return json.loads((server.etc / 'cluster.json').read_text())['server']['encrypt']


def write_until(cluster, stop, acked):
    """Writes variables through each running server, and appends the acknowledged ones to `acked`."""
    i = 0
    while not stop.is_set():
        for s in cluster.servers:
            i += 1
            try:
                s.put(f'/v1/var/w/{i}', {'Path': f'w/{i}', 'Items': {'n': str(i)}})
                acked.append((i, time.monotonic()))
            except (Failure, OSError, ValueError, http.client.HTTPException):
                pass


def task_pids():
    """Returns the process IDs of the tasks. A restarted task has another one."""
    found = set()
    for p in pathlib.Path('/proc').glob('[0-9]*'):
        try:
            if (p / 'cmdline').read_bytes() == b'sleep\x003600\x00':
                found.add(int(p.name))
        except OSError:
            pass
    return found


@pytest.mark.quick
def test_cluster_survives_leader_death():
    """Three servers run a job on two clients, and answer for each other. The leader is killed while others write:
    no acknowledged write is lost, and no task restarts."""
    c = Cluster(clients=2).start()
    began = c.servers[1].cli('job', 'run', c.servers[1].job_file(JOB))
    assert 'successful' in began or 'complete' in began, began
    c.until(lambda: len(c.get_server().allocs('many', 'running')) == 20, '20 running allocations')
    allocs = c.get_server().allocs('many', 'running')
    nodes = {a['NodeID'] for a in allocs}
    assert len(nodes) == 2, nodes

    # Each server answers for each node, also if the node is connected to another server.
    for s in c.servers:
        for node in nodes:
            a = next(a for a in allocs if a['NodeID'] == node)
            s.wait_for_log(a['ID'], 'here is')
            s.until(lambda s=s, a=a: s.get(f'/v1/client/allocation/{a["ID"]}/stats')['ResourceUsage'], 'statistics of the task')
    a = allocs[0]
    assert s.cli('alloc', 'exec', a['ID'], '/bin/echo', 'hello') == 'hello\n'

    # Kill the leader during writes.
    c.until(lambda: len(task_pids()) == 20, '20 processes')
    tasks, stop, acked = task_pids(), threading.Event(), []
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write_until, c, stop, acked)
        try:
            c.until(lambda: len(acked) > 30, 'writes')
            old = c.wait_for_leader()
            old.kill()
            killed = time.monotonic()
            c.until(lambda: any(t > killed for _, t in acked), 'a write after the leader was killed')
            gap = next(t for _, t in acked if t > killed) - killed
            count = len(acked)
            c.until(lambda: len(acked) > count + 30, 'more writes')
            old.spawn()
            c.wait_until_settled(3)
        finally:
            stop.set()
        writer.result()
    kept = {v['Path'] for v in old.get('/v1/vars?prefix=w/')}
    lost = [i for i, _ in acked if f'w/{i}' not in kept]
    assert not lost, f'lost: {lost}'
    assert all(process_is_alive(p) for p in tasks) and task_pids() == tasks, 'tasks were restarted'
    print(f'{len(acked)} writes acknowledged, 0 lost; {gap:.2f} s without a leader')


def test_servers_join_and_leave():
    """A fourth server joins and leaves, leadership is transferred, and the leader leaves."""
    c = Cluster(server_config=LEAVES).start()
    s4 = c.add_server()  # a server that joins later, without bootstrap_expect, becomes a voter, too
    with s4.cluster_config() as config:
        config['server'].pop('bootstrap_expect', None)
    s4.spawn()
    c.wait_until_settled(4)
    s4.stop(signal.SIGTERM)  # leave_on_terminate
    c.wait_until_settled(3)
    c.until(lambda: {m['Name']: m['Status'] for m in c.get_server().get('/v1/agent/members')['Members']} ==
                         {'server1.global': 'alive', 'server2.global': 'alive', 'server3.global': 'alive', 'server4.global': 'left'},
                         'three members that are alive, and s4 that has left')
    other = next(s for s in c.servers[:3] if s is not c.wait_for_leader())
    other.cli('operator', 'raft', 'transfer-leadership', '-peer-address', f'{other.ip}:{other.rpc}')
    c.until(lambda: c.wait_for_leader() is other, 'the transfer of leadership')
    old = c.wait_for_leader()
    old.stop(signal.SIGTERM)
    c.wait_until_settled(2)


@pytest.mark.full
def test_dead_servers_are_removed():
    """Autopilot removes a killed leader. Its machine returns with an empty disk, as a new server."""
    c = Cluster().start()

    def list_servers():
        return sorted(x['ID'] for x in c.list_peers())
    old, before = c.wait_for_leader(), list_servers()
    old.kill()

    def is_unhealthy():
        health = c.read_health()
        return health['FailureTolerance'] == 0 and not health['Healthy']
    c.until(is_unhealthy, 'a cluster that autopilot calls unhealthy')
    c.wait_until_settled(2)
    assert len(list_servers()) == 2, list_servers()
    server_erase_disk(old)
    old.spawn()
    c.wait_until_settled(3)
    old = next(s for s in (c.wait_for_leader(), *c.servers) if s is not old)  # the leader, unless this is the new server
    old.kill()
    server_erase_disk(old)
    old.spawn()  # before the other servers miss it
    c.until(lambda: len(list_servers()) == 3 and len(set(list_servers()) & set(before)) == 1, 'three servers, two of them new')
    c.wait_until_settled(3)


def test_foreign_server_is_rejected():
    """A server that has already formed another cluster joins: it neither becomes the leader nor replaces the state."""
    c = Cluster().start()
    for i in range(10):
        c.get_server().put(f'/v1/var/kept/{i}', {'Path': f'kept/{i}', 'Items': {'a': 'b'}})
    foreign = c.add_server()
    with foreign.cluster_config() as config:
        config['server']['bootstrap_expect'] = 1
    foreign.servers = []
    foreign.start(node=False).stop()
    foreign.servers = c.servers
    foreign.spawn()
    own = c.servers[:3]
    for s in own:
        s.until(lambda s=s: 'a server of another cluster' in s.log.read_text(errors='replace'), f'{s.name} rejects the server')
    own[0].kill()  # a restarted server must return to its own cluster
    own[0].spawn()
    c.servers.remove(foreign)
    c.wait_until_settled(3)
    for s in own:
        s.until(lambda s=s: len(s.get('/v1/vars?prefix=kept/&stale')) == 10, 'the ten variables')


def test_zones_have_one_voter():
    """One server of each redundancy zone votes. The others, and non-voting servers, replicate the state. If the voter
    leaves, another server of its zone votes."""
    c = Cluster(server_config=LEAVES + 'autopilot {\n  enable_redundancy_zones = true\n}').start()
    zones = [c.add_server('redundancy_zone = "a"').spawn() for _ in range(2)]
    reader = c.add_server('non_voting_server = true').spawn()
    c.until(lambda: len(c.list_peers()) == 6, 'six servers')
    c.wait_until_settled(4)
    voters = c.list_voters()
    first, second = sorted(zones, key=lambda s: f'{s.name}.global' not in voters)
    c.get_server().put('/v1/var/seen', {'Path': 'seen', 'Items': {'by': 'all'}})
    for s in second, reader:
        s.until(lambda s=s: s.get('/v1/var/seen?stale')['Items'] == {'by': 'all'}, 'the variable on a server without a vote')
    first.stop(signal.SIGTERM)
    c.until(lambda: f'{second.name}.global' in c.list_voters(), 'a vote of the other server in this zone')


def test_newer_servers_replace_older():
    """Three servers of a newer version join three older ones. They get votes and leadership only when there are as many."""
    c = Cluster(server_config=LEAVES + 'autopilot {\n  enable_custom_upgrades = true\n}').start()
    old = c.list_voters()
    for _ in range(2):
        c.add_server('upgrade_version = "1.1.0"').spawn()
    c.until(lambda: len(c.list_peers()) == 5, 'five servers')
    assert c.list_voters() == old, c.list_voters()
    c.add_server('upgrade_version = "1.1.0"').spawn()
    c.until(lambda: c.list_voters() == {'server4.global', 'server5.global', 'server6.global'}, 'votes of the new servers only')
    c.until(lambda: c.wait_for_leader() in c.servers[3:], 'a new server as leader')
    for s in c.servers[:3]:
        s.stop(signal.SIGTERM)
    c.wait_until_settled(3)


@pytest.mark.full
def test_zones_are_upgraded_one_by_one():
    """The servers of three zones are replaced one by one by a newer version, while a caller writes. The new servers vote only when all
    zones have one. Afterward, a spare server replaces the killed voter of its zone. No acknowledged write is lost."""
    def settings(zone, version):
        return f'redundancy_zone = "{zone}"\n  upgrade_version = "{version}"'

    def wait_for_voters(voters, others):
        wanted = {f'server{n}.global': n in voters for n in (*voters, *others)}
        c.servers[-1].until(lambda: {x['Node']: x['Voter'] for x in c.servers[-1].get('/v1/operator/raft/configuration')['Servers']} == wanted,
                            f'the votes {wanted}', 120)
        written = len(acked)
        c.servers[-1].until(lambda: len(acked) > written, 'a further write')

    def write_variables():
        for n in itertools.count():
            if stop.wait(0.05):
                return
            with contextlib.suppress(Failure, OSError, http.client.HTTPException):
                c.list_running()[-1].put(f'/v1/var/upgrade/{n}', {'Items': {'n': str(n)}})
                acked.append(f'upgrade/{n}')

    c = Cluster(server_config=LEAVES + '''autopilot {
  enable_custom_upgrades    = true
  enable_redundancy_zones   = true
  server_stabilization_time = "1s"
}''')
    for server, zone in zip(c.servers, 'abc'):
        server.config.write_text(f'{server.config.read_text()}server {{\n  {settings(zone, "1.0.0")}\n}}\n')
    c.start()
    stop, acked = threading.Event(), []
    writer = threading.Thread(target=write_variables, daemon=True)
    writer.start()
    for zone, voters, others in ('a', [1, 2, 3], [4]), ('b', [1, 2, 3], [4, 5]), ('c', [4, 5, 6], [1, 2, 3]):
        c.add_server(settings(zone, '1.1.0')).spawn()
        wait_for_voters(voters, others)
    c.add_server(settings('a', '1.1.0')).spawn()
    wait_for_voters([4, 5, 6], [1, 2, 3, 7])
    for n in 1, 2, 3:
        c.servers[n - 1].stop(signal.SIGTERM)
        wait_for_voters([4, 5, 6], [*range(n + 1, 4), 7])
    c.servers[3].kill()
    spare = c.servers[-1]
    spare.until(lambda: any(x['Node'] == 'server7.global' and x['Voter'] for x in spare.get('/v1/operator/raft/configuration')['Servers']),
                'a vote of the spare server', 120)
    stop.set()
    writer.join()
    spare.until(lambda: set(acked) <= {v['Path'] for v in spare.get('/v1/vars')}, 'all acknowledged writes')


def test_client_skips_server_without_leader():
    """The first of two servers has no leader, because it waits for others that never join: the client uses the second one."""
    good = Agent(name='good', servers=3, jobs=False)
    waiting, _ = (Agent(name=name, join=good, server=True) for name in ('waiting', 'absent'))
    client = Agent(name='client', join=good)
    with good.cluster_config() as config:
        config['server']['bootstrap_expect'] = 1
    good.servers, waiting.servers, client.servers = [], [], [waiting, good]
    good.start(node=False)
    waiting.spawn().until(lambda: waiting.connect().close() is None, 'an answer of the server without a leader')
    client.spawn()
    good.until(lambda: [n['Status'] for n in good.get('/v1/nodes')] == ['ready'], 'a ready client')
    assert 'No cluster leader' in client.log.read_text()


def tls_replace_files(agent, **files):
    """Overwrites the files that these settings of the block `tls` name."""
    with agent.cluster_config() as config:
        for setting, path in files.items():
            pathlib.Path(config['tls'][setting]).write_bytes(pathlib.Path(path).read_bytes())


def check_foreign_client(c):
    """Starts clients with certificates of another authority: the client and the server log the reason."""
    server = c.get_server()
    server.cli('tls', 'ca', 'create')
    server.cli('tls', 'cert', 'create', '-client')
    certificate = {'cert_file': server.dir / 'global-client-nomad.pem', 'key_file': server.dir / 'global-client-nomad-key.pem'}
    ours, theirs = 'does not trust the certificate of this agent', 'the certificate of the peer is not trusted'
    for authority, client_text, server_text in ({}, ours, theirs), ({'ca_file': server.dir / 'nomad-agent-ca.pem'}, theirs, ours):
        client = Agent(name='strange', join=server)
        client.servers = [server]
        tls_replace_files(client, **certificate, **authority)
        client.spawn()
        client.until(lambda: client_text in client.log.read_text(), f'"{client_text}" in the log of the client')
        server.until(lambda: server_text in server.log.read_text(), f'"{server_text}" in the log of the server')
        client.kill()


def test_tls_between_agents():
    """Servers with TLS change their gossip key, and reject clients of another authority and servers with a client's certificate."""
    c = Cluster().start()
    old = gossip_key_read(c.servers[0])
    # Replace the gossip key step by step, with a request to a different server each time.
    new = c.servers[0].cli('operator', 'gossip', 'keyring', 'generate').strip()
    for word, key, why in ('use', new, 'not installed'), ('remove', old, 'is in use'):
        res = subprocess.run([c.get_server().bin, 'operator', 'gossip', 'keyring', word, key], env=c.get_server().cli_env,
                             capture_output=True, text=True, timeout=60)
        assert res.returncode == 1 and '3/3 nodes reported failure' in res.stderr and why in res.stderr, res
    c.servers[1].cli('operator', 'gossip', 'keyring', 'install', new)
    c.servers[2].cli('operator', 'gossip', 'keyring', 'use', new)
    c.servers[0].cli('operator', 'gossip', 'keyring', 'remove', old)
    keys = c.servers[1].get('/v1/agent/keyring/list')
    assert keys['Keys'] == {new: 3} and keys['NumNodes'] == 3, keys
    s = c.servers[0]
    s.kill()
    s.spawn()  # its configuration has the old key, its data directory the new one
    s.until(lambda: 'server.encrypt is not used' in s.log.read_text(), 'the log names the key that is used')
    c.wait_until_settled(3)
    c.wait_for_members(3)
    check_foreign_client(c)

    own = c.servers[:3]
    s4 = c.add_server()
    with s4.cluster_config() as config:
        config['server']['encrypt'] = new
    tls_replace_files(s4, **s4.tls_create('client', s4.dir / 'tls'))
    s4.spawn()
    at = f'{s4.ip}:{s4.rpc}'
    for s in own:  # the fourth server has the gossip key, but no server passes its address on
        s.until(lambda s=s: 'does not present a server certificate' in s.log.read_text() and at in s.log.read_text(),
                'the address of the rejected server in the log')
        assert len(s.get('/v1/agent/members')['Members']) == 3, s.get('/v1/agent/members')
        assert len(s.get('/v1/operator/raft/configuration')['Servers']) == 3, s.name
        assert at not in s.get('/v1/status/peers'), s.name
    s4.kill()
    c.wait_until_settled(3)


@pytest.mark.full
def test_nodes_learn_of_restored_state():
    """A snapshot is restored, and all servers are killed before the nodes learn of it: afterwards the nodes run what the
    snapshot contains."""
    c = Cluster(clients=2).start()
    s = c.get_server()
    s.cli('job', 'run', '-detach', s.job_file(JOB))
    s.until(lambda: len(task_pids()) == 20, '20 tasks')
    s.cli('operator', 'snapshot', 'save', 'many.snap')
    s.cli('job', 'stop', '-detach', 'many')
    s.until(lambda: not task_pids(), 'the end of these tasks')
    for i in range(5):  # the nodes know a later state than that of the snapshot
        s.cli('job', 'run', '-detach', s.job_file(JOB.replace('"many"', f'"more{i}"').replace('20', '1', 1)))
    s.until(lambda: len(task_pids()) == 5, '5 tasks of other jobs')
    for x in c.clients:
        x.proc.send_signal(signal.SIGSTOP)
    index = max(j['ModifyIndex'] for j in s.get('/v1/jobs'))
    s.cli('operator', 'snapshot', 'restore', 'many.snap')
    began = time.monotonic()
    assert [j['ID'] for j in s.get(f'/v1/jobs?index={index}&wait=60s')] == ['many'], 'the jobs are not those of the snapshot'
    assert time.monotonic() - began < 30, 'a query with the index of the replaced state waited'
    for x in c.servers:
        x.kill()
    for x in c.servers:
        x.spawn()
    c.wait_until_settled(3)
    for x in c.clients:
        x.proc.send_signal(signal.SIGCONT)
    s.until(lambda: len(task_pids()) == 20 and len(s.allocs('many', 'running')) == 20,
            'the 20 tasks of the snapshot, and no others')


def count_unread_requests(agent):
    """Returns how many connections to the HTTP port have data that the agent has not read."""
    ip = ''.join(f'{int(part):02X}' for part in reversed(agent.ip.split('.')))
    rows = [line.split() for line in pathlib.Path('/proc/net/tcp').read_text().splitlines()[1:]]
    return sum(row[1] == f'{ip}:{agent.http:04X}' and not row[4].endswith(':00000000') for row in rows)


def test_frozen_leader_returns_no_old_values():
    """A leader is frozen until another one leads: after it continues, it returns no old values to waiting requests."""
    c = Cluster().start()
    for i in range(3):
        c.get_server().put('/v1/var/seen', {'Path': 'seen', 'Items': {'n': f'old{i}'}})
        old = c.wait_for_leader()
        others = [s for s in c.servers if s is not old]
        old.proc.send_signal(signal.SIGSTOP)
        try:
            other = others[0]
            other.until(lambda: other.get('/v1/status/leader') not in ('', f'{old.ip}:{old.rpc}'), 'another leader')
            other.until(lambda: other.put('/v1/var/seen', {'Path': 'seen', 'Items': {'n': f'new{i}'}}), 'a write to the new leader')
            with concurrent.futures.ThreadPoolExecutor(8) as pool:
                reads = [pool.submit(old.get, '/v1/var/seen') for _ in range(8)]
                other.until(lambda: count_unread_requests(old) >= 8, '8 requests that wait for the frozen leader')
                old.proc.send_signal(signal.SIGCONT)
                seen = {r.result()['Items']['n'] for r in reads}
        finally:
            old.proc.send_signal(signal.SIGCONT)
        assert seen == {f'new{i}'}, seen
        c.wait_until_settled(3)

    gone = next(s for s in c.servers if s is not c.wait_for_leader())
    gone.kill()
    began = time.monotonic()
    c.until(lambda: 'failed' in {m['Status'] for m in c.get_server().get('/v1/agent/members')['Members']},
                         'the status "failed" of a killed server')
    print(f'reported as failed after {time.monotonic() - began:.1f} s')


@pytest.mark.full
def test_agents_report_about_each_other():
    """Each agent returns host data and logs of every other agent, and 'operator debug' collects those of all."""
    c = Cluster(clients=2, config='enable_debug = true')
    for agent in c.servers + c.clients:
        agent.config.write_text(f'{agent.config.read_text()}log_file = "{agent.dir}/kept.log"\n')
    c.start()
    names = {f'{s.name}.global': ('server_id', s) for s in c.servers}
    names |= {n['ID']: ('node_id', next(a for a in c.clients if n['Name'] == a.name))
              for n in c.get_server().get('/v1/nodes')}
    ids = {x['Node']: x['ID'] for x in c.list_peers()}
    for through in c.servers + c.clients:
        for name, (key, agent) in names.items():
            host = through.until(lambda t=through, query=f'{key}={name}': t.get(f'/v1/agent/host?{query}'), f'host data of {name}')
            assert host['AgentID'] == ids.get(name, name), (through.addr, name, host['AgentID'])
            assert host['HostData']['Environment']['HOME'] == str(agent.data), (through.addr, name)
            kept = through.get(f'/v1/agent/monitor/export?on_disk=true&plain=true&{key}={name}')
            assert kept and (agent.dir / 'kept.log').read_text().startswith(kept), (name, kept[:300])
        leader = through.get('/v1/agent/host?server_id=leader')
        assert leader['HostData']['Environment']['HOME'] == str(c.wait_for_leader().data)
        line = through.get('/v1/agent/pprof/cmdline?server_id=server2.global')
        assert str(c.servers[1].etc) in line, line
        for path, text in ('host?server_id=nobody', 'unknown Nomad server nobody'), \
                ('pprof/heap?server_id=server2.global', 'does not provide this profile'), \
                ('monitor/export?server_id=server2.global', 'Either -service-name or -on-disk must be set'):
            try:
                raise AssertionError(through.get(f'/v1/agent/{path}'))
            except Failure as e:
                assert text in str(e), e

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        collected = pool.submit(c.get_server().cli, 'operator', 'debug', '-duration=8s', '-interval=5s', '-pprof-duration=0s',
                                '-output', str(c.get_server().dir / 'all'))
        while not collected.done():  # requests give each agent something to log
            for a in c.servers + c.clients:
                a.get('/v1/agent/self')
            time.sleep(0.2)
        collected.result()
    found = next((c.get_server().dir / 'all').iterdir())
    for name, (key, agent) in names.items():
        folder = found / ('server' if key == 'server_id' else 'client') / name
        host = json.loads((folder / 'agent-host.json').read_text())
        assert host['HostData']['Environment']['HOME'] == str(agent.data), host
        log = (folder / 'monitor.log').read_text()
        assert '[DEBUG]' in log and 'monitor:' not in log, log[:300]


def test_restarted_server_accepts_tokens():
    """A server that has just started does not know the ACL tokens yet: it never rejects a valid one."""
    c = Cluster().start()
    late = next(s for s in c.servers if s is not c.wait_for_leader())
    for _ in range(3):
        late.kill()
        late.spawn()
        jobs = None
        while jobs is None and late.proc.poll() is None:
            try:
                jobs = late.get('/v1/jobs?stale')
            except (OSError, Failure) as e:  # it does not listen yet, or does not know the leader yet
                assert isinstance(e, OSError) or 'No cluster leader' in str(e), e
                time.sleep(0.01)
        assert jobs == [], jobs
        c.wait_until_settled(3)
    late.token = 'nobody'
    try:
        late.get('/v1/jobs?stale')
    except Failure as e:
        assert '403' in str(e), e
    else:
        raise Failure('a token that does not exist was accepted')
    # Without the other servers, this one cannot check tokens, and reports the missing leader.
    late.token = late.management_token
    for s in c.servers:
        s.kill()
    late.spawn()
    for path in '/v1/jobs?stale', '/v1/agent/members', '/v1/operator/raft/configuration?stale':
        def reports_no_leader(path=path):
            try:
                return late.get(path) is not None
            except Failure as e:
                assert '403' not in str(e), e
                return 'No cluster leader' in str(e)
        late.until(reports_no_leader, f'{path} reports that there is no leader')


@pytest.mark.full
def test_gossip_keys_wait_for_absent_server():
    """Changes of the gossip key are rejected while a server is down that they would lock out. 'server force-leave'
    removes a failed server at once."""
    c = Cluster().start()
    s = next(s for s in c.servers if s is not c.wait_for_leader())
    name = s.name
    old, new = gossip_key_read(s), s.cli('operator', 'gossip', 'keyring', 'generate').strip()
    c.get_server().cli('operator', 'gossip', 'keyring', 'install', new)
    s.kill()
    who = c.get_server()

    def member_status():
        return {m['Name']: m['Status'] for m in who.get('/v1/agent/members')['Members']}.get(f'{name}.global')
    for word, key in ('use', new), ('install', old), ('remove', old):
        assert 'excluded' in who.cli('operator', 'gossip', 'keyring', word, key, code=1), word
        who.until(lambda: member_status() == 'failed', f'the status "failed" of {name}')
    who.until(lambda: who.get('/v1/agent/keyring/list')['Keys'] == {old: 2, new: 2}, 'both keys on both servers')
    s.spawn()
    c.wait_until_settled(3)
    c.wait_for_members(3)
    who.cli('operator', 'gossip', 'keyring', 'use', new)
    assert 'is in use' in who.cli('operator', 'gossip', 'keyring', 'remove', new, code=1)
    s.kill()
    who.until(lambda: member_status() == 'failed', f'the status "failed" of {name}, again')
    who.cli('server', 'force-leave', '-prune', f'{name}.global')
    who.until(lambda: len(who.get('/v1/operator/raft/configuration')['Servers']) == 2,
              'two servers, earlier than the 25 s after which autopilot removes a failed one', 20)
    for x in who.get('/v1/operator/raft/configuration')['Servers']:
        if x['Leader']:
            assert ' alive.' in who.cli('server', 'force-leave', x['Node'])
