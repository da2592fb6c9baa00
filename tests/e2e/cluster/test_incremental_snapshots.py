# SPDX-License-Identifier: Apache-2.0
"""A snapshot with increments reaches a new server, and survives a crash of all servers."""
import itertools

from lib.servers import Cluster


def server_count_snapshot_parts(server):
    try:
        return max((path for path in (server.data / 'server/log').glob('snap-*') if not path.suffix)).read_bytes().count(b'NMSNP\r\n')
    except (ValueError, FileNotFoundError):  # There is no snapshot yet, or the server has just renamed it.
        return 0


def test_increments_are_transferred_and_restored():
    cluster = Cluster(server_config='server {\n raft_snapshot_threshold = 20\n raft_trailing_logs = 5\n}').start()
    leader, expected, numbers = cluster.wait_for_leader(), {}, itertools.count()

    def variable_write(path, value):
        leader.put(f'/v1/var/{path}', {'Path': path, 'Items': {'value': value}})
        expected[path] = value

    def change_and_find_increments():
        number = next(numbers)
        variable_write(f'small{number % 7}', str(number))
        if expected.pop(f'small{(number + 3) % 7}', None):
            leader.call('DELETE', f'/v1/var/small{(number + 3) % 7}')
        return number > 30 and server_count_snapshot_parts(leader) >= 3

    def variables_read(server):
        return {entry['Path']: server.get(f'/v1/var/{entry["Path"]}?stale')['Items']['value'] for entry in server.get('/v1/vars?stale')}

    for number in range(20):
        variable_write(f'large{number}', 'x' * 30000)
    leader.until(change_and_find_increments, 'a snapshot with two increments', 120)
    added = cluster.add_server()
    added.spawn()
    added.until(lambda: variables_read(added) == expected, 'the state on the new server')
    for server in cluster.servers:
        server.kill()
    for server in cluster.servers:
        server.spawn()
    for server in cluster.servers:
        server.until(lambda: variables_read(server) == expected, 'the state after the crash')
