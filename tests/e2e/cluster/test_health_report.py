# SPDX-License-Identifier: Apache-2.0
"""The health report of autopilot and its metrics."""
from lib.clock import clock_create, clock_set
from lib.servers import Cluster


def test_wrong_clock_and_stopped_server_are_reported():
    cluster = Cluster(config='telemetry {\n  in_memory_collection_interval = "2s"\n}\n')
    wrong = cluster.servers[2]
    wrong.env |= clock_create(wrong.dir, -630)
    cluster.start()

    def read_gauge(name):
        return cluster.find_leader().read_gauge(f'nomad.nomad.autopilot.{name}')

    def reports_wrong_clock():
        servers = {server['Name']: server for server in cluster.read_health()['Servers']}
        minutes = {name: server['ClockOffset'].split('m')[0] for name, server in servers.items() if 'ClockOffset' in server}
        if servers['server3.global']['Leader']:
            return minutes == {'server1.global': '10', 'server2.global': '10'}
        return minutes == {'server3.global': '-10'}

    cluster.until(reports_wrong_clock, 'the difference in the report')
    cluster.until(lambda: 'Synchronize the clocks' in wrong.cli('operator', 'autopilot', 'health'), 'the warning of the command')
    cluster.until(lambda: 'the clocks of a server and of the leader differ' in cluster.find_leader().log.read_text(), 'the warning in the log')
    cluster.until(lambda: 600 < (read_gauge('clock_offset_seconds') or 0) <= 630, 'the difference in the metric')
    clock_set(wrong.dir, 0)
    cluster.until(lambda: not any('ClockOffset' in server for server in cluster.read_health()['Servers']), 'a report without a difference')

    cluster.until(lambda: (read_gauge('healthy'), read_gauge('failure_tolerance')) == (1, 1), 'the metrics of a healthy cluster')
    cluster.until(lambda: cluster.list_followers()[0].read_gauge('nomad.nomad.autopilot.healthy') is None, 'a follower without the metric')
    cluster.list_followers()[0].kill()
    cluster.until(lambda: (read_gauge('healthy'), read_gauge('failure_tolerance')) == (0, 0), 'the metrics after the loss of a server')
