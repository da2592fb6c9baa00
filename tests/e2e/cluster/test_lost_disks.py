# SPDX-License-Identifier: Apache-2.0
"""One of three servers loses data or cannot write to its disk. The others restore its data, and no write is lost."""
import contextlib
import json
import shutil
import subprocess
import time

import pytest

from lib import Agent, Failure, check_contains, check_equal, fail_unless, servers
from lib.servers import server_erase_disk


class Cluster(servers.Cluster):
    """Three healthy servers with some variables. `written` is the number of variables."""

    def __init__(self, small_disks=False):
        super().__init__()
        self.written = 0
        self.disks = {server.name: Disk(server) for server in self.servers if small_disks}
        self.start()
        self.wait_until_healthy()
        self.write_variables(20)

    def wait_until_healthy(self):
        def is_healthy():
            health = self.read_health()
            return health['Healthy'] and len(health['Servers']) == 3 and len(health['Voters']) == 3
        self.until(is_healthy, 'three healthy voters')

    def write_variables(self, count, at=None):
        """Writes new variables through a server. The default is the leader."""
        for _ in range(count):
            (at or self.wait_for_leader()).put(f'/v1/var/v{self.written}', {'Items': {'n': str(self.written)}})
            self.written += 1

    def has_all(self, server):
        """Returns whether a server itself has all variables and entries. It answers without the leader."""
        stats = server.get('/v1/agent/self')['stats']['raft']
        return (len(server.get('/v1/vars?stale')) == self.written and
                int(stats['applied_index']) >= int(self.find_leader().get('/v1/agent/self')['stats']['raft']['commit_index']))

    def expect_recovery(self, lost):
        """Waits until the restarted server `lost` has all data and is healthy. Then the cluster must tolerate another failure."""
        lost.until(lambda: self.has_all(lost), 'the server has all data again')
        self.wait_until_healthy()
        leader = self.wait_for_leader()
        next(s for s in self.servers if s not in (lost, leader)).kill()
        began = time.monotonic()
        self.write_variables(1)
        fail_unless(time.monotonic() - began < 10, 'a write is delayed although two of three servers run')


def folder_copy(source, target):
    """Copies the content of a folder, with the owners of the files."""
    subprocess.run(['cp', '--archive', '--no-target-directory', source, target], check=True)


def test_older_disk():
    """A follower restarts with an older copy of its disk."""
    c = Cluster()
    lost = c.list_followers()[0]
    lost.kill()
    folder_copy(lost.data, lost.dir / 'old')
    lost.spawn()
    lost.until(lambda: c.has_all(lost), 'the restarted server has all data')
    c.write_variables(30)
    lost.until(lambda: c.has_all(lost), 'the server has the writes')
    lost.kill()
    server_erase_disk(lost)
    folder_copy(lost.dir / 'old', lost.data)
    lost.spawn()
    c.expect_recovery(lost)
    fail_unless(any('lost log entries' in s.log.read_text() and '[ERROR]' in s.log.read_text() for s in c.servers),
                'no log says that the server has lost entries')


def test_copied_files_elect_no_outdated_leader():
    """The other running server was down since before the copy, so only the files can show the loss."""
    c = Cluster()
    newest, restored, absent = c.servers
    newest.cli('operator', 'autopilot', 'set-config', '-cleanup-dead-servers=false')
    absent.kill()
    restored.kill()
    folder_copy(restored.data, restored.dir / 'old')
    restored.spawn()  # An ordinary restart needs only a majority.
    newest.until(lambda: newest.put('/v1/var/late', {'Items': {'n': '1'}}), 'a write')
    newest.kill()
    restored.kill()
    server_erase_disk(restored)
    folder_copy(restored.dir / 'old', restored.data)
    absent.spawn()
    restored.spawn().until(lambda: 'the files of this server are copies' in restored.log.read_text(), 'the server withholds its vote')
    newest.spawn()
    for server in c.servers:
        server.until(lambda: server.get('/v1/var/late?stale'), 'the latest write')


def test_moved_files_while_a_server_is_down():
    c = Cluster()
    *moved, absent = c.servers
    absent.put('/v1/var/kept', {'Items': {'n': '1'}})
    for server in c.servers:
        server.kill()
    for server in moved:
        folder_copy(server.data, server.dir / 'old')
        server_erase_disk(server)
        folder_copy(server.dir / 'old', server.data)
        (server.data / 'server/birth').unlink()
        server.spawn()
    moved[0].until(lambda: moved[0].get('/v1/var/kept'), 'a leader with the state')


@pytest.mark.quick
def test_truncated_log():
    """A follower restarts without the last writes to its log."""
    c = Cluster()
    lost = c.list_followers()[0]
    lost.until(lambda: c.has_all(lost), 'the server has the writes')
    lost.kill()
    segment = max((lost.data / 'server/log').glob('log-*'))
    data = segment.read_bytes()
    used = len(data.rstrip(b'\0'))
    segment.write_bytes(data[:used - 2500] + bytes(len(data) - used + 2500))
    lost.spawn()
    c.expect_recovery(lost)


def test_moved_log():
    """A follower restarts without its log. The error message about a damaged log advises to move it away."""
    c = Cluster()
    lost = c.list_followers()[0]
    lost.kill()
    shutil.move(lost.data / 'server/log', lost.dir / 'elsewhere')
    lost.spawn()
    c.expect_recovery(lost)


def test_server_without_settings_waits():
    """An empty server without bootstrap_expect and server_join creates no cluster."""
    server = Agent(jobs=False)
    server_erase_disk(server)
    server.servers = []
    server.spawn().until(lambda: 'or bootstrap_expect to create one' in server.log.read_text(), 'the server reports why it waits')
    check_contains(server.cli('acl', 'bootstrap', code=1), 'No cluster leader')


def test_emptied_disk():
    """A server that restarts with an empty disk votes again. The change of the members does not wait for the lost one."""
    c = Cluster()
    for lost in c.list_followers()[0], c.wait_for_leader():
        lost.kill()
        server_erase_disk(lost)
        c.wait_for_leader()
        lost.spawn()
        began = time.monotonic()

        def server_has_vote(server):
            peers = server.get('/v1/operator/raft/configuration?stale')['Servers']
            # The predecessor has the same address, and is a voter until the leader has noticed the change.
            new = f'{lost.ip}:{lost.rpc}', (lost.data / 'server/node-id').read_text().strip()
            return (len(peers) == 3 and all(s['Voter'] and s['Node'] != '(unknown)' for s in peers) and
                    any((s['Address'], s['ID']) == new for s in peers))
        # The leader lists a voter before the others know it. They could not yet elect a new leader.
        lost.until(lambda: all(map(server_has_vote, c.servers)) and c.has_all(lost), 'the server votes again')
        print(f'a voter with all data after {time.monotonic() - began:.1f} s')
    c.expect_recovery(lost)


class Disk:
    """A small file system for a server's data, and a file that fills it."""

    def __init__(self, server):
        self.data = server.data
        folder_copy(self.data, server.dir / 'installed')
        subprocess.run(['mount', '-t', 'tmpfs', '-o', 'size=48m', 'none', self.data], check=True)
        folder_copy(server.dir / 'installed', self.data)

    def fill_disk(self):
        with open(self.data / 'fill', 'wb', buffering=0) as f, contextlib.suppress(OSError):
            while True:
                f.write(bytes(4096))

    def free_disk(self):
        (self.data / 'fill').unlink()


def is_full(server):
    return 'the disk is full: the log is not written' in server.log.read_text()


def write_until_full(c, server):
    """Writes until a server reports that its disk is full. The log has space in its current file at first."""
    text = 'x' * 60000
    for i in range(2000):
        c.wait_for_leader().put(f'/v1/var/big{i % 10}', {'Items': {'n': text}})
        if is_full(server):
            return
    raise Failure('the server does not report that its disk is full')


@pytest.mark.full
def test_full_follower():
    """A follower that cannot write is not healthy. The cluster does not tolerate another failure meanwhile."""
    c = Cluster(small_disks=True)
    full = c.list_followers()[0]
    c.disks[full.name].fill_disk()
    write_until_full(c, full)

    def is_unhealthy():
        health = c.read_health()
        own, = (server for server in health['Servers'] if server['Name'].partition('.')[0] == full.name)
        return not own['Healthy'] and not health['Healthy'] and health['FailureTolerance'] == 0
    full.until(is_unhealthy, 'the server is not healthy')
    c.write_variables(5)
    c.disks[full.name].free_disk()
    c.wait_until_healthy()


@pytest.mark.full
def test_full_leader():
    """A leader that cannot write transfers the leadership. No write fails."""
    c = Cluster(small_disks=True)
    full = c.wait_for_leader()
    c.disks[full.name].fill_disk()
    write_until_full(c, full)
    c.until(lambda: c.find_leader() is not full, 'another server leads')
    c.write_variables(5)
    c.write_variables(5, at=full)
    c.disks[full.name].free_disk()
    c.wait_until_healthy()


def test_most_are_lost():
    """Two of three servers are lost, and the third one was restarted. It refuses to save an empty snapshot, and recovers the
    cluster with peers.json."""
    c = Cluster()
    last = c.list_followers()[0]
    last.until(lambda: c.has_all(last), 'the server has the writes')
    for s in c.servers:
        s.kill()
    last.spawn()
    last.until(lambda: last.connect().close() is None, 'the agent answers')
    out = last.cli('operator', 'snapshot', 'save', '-stale', 'last.snap', code=1)
    fail_unless('peers.json' in out and not (last.dir / 'last.snap').exists(), f'the server saved a snapshot, or did not name peers.json: {out}')
    last.kill()
    node_id = (last.data / 'server/node-id').read_text().strip()
    peers = last.data / 'server/raft/peers.json'
    peers.parent.mkdir(exist_ok=True)
    peers.write_text('[{"id": "%s", "address": "%s"}]' % (node_id, last.ip))
    last.spawn()
    fail_unless(last.proc.wait(60) != 0 and 'server 1' in last.tail(), f'the agent accepts an address without a port:\n{last.tail()}')
    peers.write_text(json.dumps([{'id': node_id, 'address': f'{last.ip}:{last.rpc}', 'non_voter': False}]))
    last.spawn()
    last.until(lambda: len(last.get('/v1/vars')) == c.written, 'the server leads, with all variables')
    fail_unless(not peers.exists(), 'the server did not remove peers.json')
    fail_unless('recovered from peers.json' in last.log.read_text(), 'the log does not mention the recovery')
    c.write_variables(1, at=last)
    for s in c.servers:  # New servers replace the lost ones.
        if s is not last:
            server_erase_disk(s)
            s.spawn()
    c.wait_until_healthy()
    for s in c.servers:
        s.until(lambda s=s: c.has_all(s), 'a new server has all data')


def test_single_server_invites_a_server():
    """The replacement of the authority needs such an invitation. The invited server must not create its own cluster."""
    first = Agent(jobs=False).start(node=False)
    first.put('/v1/var/kept', {'Items': {'n': '1'}})
    second = Agent(name='second', join=first, server=True)
    fail_unless(not (second.data / 'server/create-cluster').exists(), 'the invited server may create a cluster')
    second.spawn().until(lambda: second.get('/v1/var/kept?stale'), 'the state of the first server')


def test_server_that_would_create_a_second_cluster_stays_alone():
    first = Agent(jobs=False).start(node=False)
    first.put('/v1/var/kept', {'Items': {'n': '1'}})
    second = Agent(name='second', join=first, server=True)
    first.servers, second.servers = [], [first]

    def restart(expect):
        first.kill()
        with first.cluster_config() as config:
            config['server']['bootstrap_expect'] = expect
        first.spawn()

    restart(1)
    second.spawn()
    first.until(lambda: 'a further server cannot join' in first.log.read_text(), 'the refusal')
    check_equal(len(first.get('/v1/operator/raft/configuration')['Servers']), 1)
    check_equal(json.loads(first.cli('operator', 'autopilot', 'health', '-json', code=None))['Healthy'], False)
    restart(0)
    second.until(lambda: second.get('/v1/var/kept?stale'), 'the state of the first server', 120)
    first.until(lambda: all(server['Voter'] for server in first.get('/v1/operator/raft/configuration')['Servers']), 'two voters')
    restart(1)  # as after the upgrade of a cluster that has grown with this setting
    first.until(lambda: 'the cluster has several servers' in first.log.read_text(), 'the warning')
    second.until(lambda: second.put('/v1/var/later', {'Items': {'n': '1'}}), 'a write')
