# SPDX-License-Identifier: Apache-2.0
"""Runs the benchmarks with simulated nodes in a small size, tests that their checker finds wrong placements, and tests
servers with many nodes. These servers are those of the benchmarks. Only those of the day have TLS and access control."""
import copy
import subprocess
import sys
import types
import xml.etree.ElementTree

import pytest

from lib import BUILD, ROOT, Agent, check_contains, check_equal, fail_unless

sys.path.append(str(ROOT / 'tests/bench'))
from fleet import checker, harness, workloads  # noqa: E402

SHORT_METRICS = 'telemetry {\n  in_memory_collection_interval = "1s"\n  in_memory_retention_period = "1m"\n}\n'


def run_benchmark(program, *arguments):
    result = subprocess.run([ROOT / 'tests' / 'bench' / program, *arguments], capture_output=True, text=True)
    fail_unless(result.returncode == 0, f'{program} has ended with {result.returncode}:\n{result.stdout}{result.stderr}')
    return result.stdout


@pytest.mark.timeout(600)
@pytest.mark.full
def test_rows_of_one_server():
    """An election on a busy machine ends a benchmark, so the rows with three servers are not run."""
    output = run_benchmark('scale', '--divide', '200', BUILD, 'jobs_5000', 'steps', 'memory_100', 'fifty_thousand', 'running', 'nodes',
                           'heartbeats', 'blocking_queries', 'read*', 'feature_preemption')
    check_contains(output, 'one-task jobs until placed', 'after stop and garbage collection', 'until running', 'heartbeats each second',
                   'all answered', 'GET /v1/job/job', 'event readers', 'preemption', 'log entries for each')
    fail_unless(' of 0 iterations' not in output, f'the iterations of the event loop were not counted:\n{output}')


@pytest.mark.timeout(600)
@pytest.mark.full
def test_rows_of_placements():
    output = run_benchmark('placements', '--divide', '200', BUILD, 'log', 'spread_100', 'running', 'small_jobs')
    check_contains(output, 'bytes in the log', 'with spread', 'until it runs', 'small jobs with TLS')


@pytest.mark.timeout(600)
@pytest.mark.full
def test_rows_of_small_changes():
    """The size is large enough for incremental evaluations, whose placements the checker verifies."""
    output = run_benchmark('changes', '--divide', '50', '--sizes', '80', BUILD)
    check_equal(output.count('n =      80:'), 5)


@pytest.mark.timeout(600)
@pytest.mark.full
def test_day_writes_its_page(tmp_path):
    page = tmp_path / 'page.md'
    page.write_text('<!-- begin of the results -->\nobsolete\n<!-- end of the results -->\n![chart](chart.svg)\n')
    output = run_benchmark('day', '--no-nomad', '--sizes', '25,75', '--write', page, BUILD)
    check_contains(output, '| 75 nodes |', '| the cluster boots', '| garbage is collected')
    check_contains(page.read_text(), f'-->\n{output}<!--')
    picture = xml.etree.ElementTree.parse(tmp_path / 'chart.svg')
    check_equal([len(line.get('points').split()) for line in picture.findall('.//{*}polyline')], 9 * [2])


@pytest.mark.parametrize('program, arguments, text', [
    ('scale', ['--divide', '0', BUILD], '"0" is not a whole number above 0'),
    ('scale', [BUILD, 'jobs_7'], 'there is no row jobs_7'),
    ('scale', [ROOT / 'no-build'], 'no-build" does not exist'),
    ('scale', [ROOT / 'docs'], 'nomad bench_fleet bench_load bench_bare bench_loop_probe'),
    ('day', [BUILD, '--no-nomad', '--write', ROOT / 'README.md'], 'is not a page with results'),
    ('day', [BUILD, '--sizes', '50,many'], '"many" is not a whole number above 0'),
    ('day', [BUILD, '--sizes', '50,50'], 'two different numbers')])
def test_bad_arguments_are_explained(program, arguments, text):
    result = subprocess.run([ROOT / 'tests' / 'bench' / program, *arguments], capture_output=True, text=True)
    check_contains(result.stderr, text)
    check_equal(result.returncode, 2)


def gauge_read(server, name):
    return next(gauge['Value'] for gauge in server.get('/v1/metrics')['Gauges'] if gauge['Name'] == name)


def test_many_nodes_are_counted_and_restored():
    """The nodes are more than a new leader visits in one loop iteration."""
    count = 1100
    with harness.Run(types.SimpleNamespace(build=BUILD, nodes_do=None, check=True), config=SHORT_METRICS) as run:
        server = run.leader
        run.register_nodes(count, 'watch', connections=50)
        server.until(lambda: gauge_read(server, 'nomad.nomad.heartbeat.active') == count, 'the metric counts all nodes')
        ids = [node['ID'] for node in server.get('/v1/nodes')[::50]]
        before = [server.get(f'/v1/node/{node_id}') for node_id in ids]
        check_equal([node['Attributes']['unique.hostname'] for node in before], [node['Name'] for node in before])
        run.fleet.process.kill()
        server.stop()
        server.start(node=False)
        check_equal(server.until(lambda: [server.get(f'/v1/node/{node_id}') for node_id in ids], 'the nodes are restored'), before)
        server.stop()
        server.config.write_text(server.config.read_text() + 'server {\n  failover_heartbeat_ttl = "1s"\n}\n')
        server.start(node=False)
        server.until(lambda: [node['Status'] for node in server.get('/v1/nodes')] == count * ['down'], 'all nodes are down', 180)
        server.until(lambda: gauge_read(server, 'nomad.nomad.heartbeat.active') == 0, 'the metric counts no node')


def test_repeated_reads_see_each_change():
    """Requests for the same job share its text."""
    server = Agent(jobs=False).start(node=False)
    for version in map(str, range(20)):
        server.put('/v1/jobs', workloads.job_request('job', 0, Meta={'version': version}))
        check_equal([server.get('/v1/job/job')['TaskGroups'][0]['Meta']['version'] for _ in range(4)], 4 * [version])


class Recorded:
    """The objects of checker.State in memory, where a test can change them."""

    def __init__(self, state):
        self.jobs, self.all_allocs = state.jobs, list(state.allocs())
        self.nodes = {alloc['NodeID']: state.node(alloc['NodeID']) for alloc in self.all_allocs}

    def node(self, node_id):
        return self.nodes[node_id]

    def allocs(self):
        return self.all_allocs

    def of_job(self, job):
        return [alloc for alloc in self.all_allocs if alloc['JobID'] == job]

    def node_of(self, job):
        return self.nodes[self.of_job(job)[0]['NodeID']]

    def copy_to_second(self, job, *members):
        first, second = self.of_job(job)[:2]
        second.update({member: first[member] for member in members})

    def set_rack(self, job, rack):
        for alloc in self.of_job(job):
            self.nodes[alloc['NodeID']]['Meta']['rack'] = rack


# A change of a correct state, and the kind and a part of the text of the fault that the checker must find.
MISTAKES = [
    (lambda s: s.node_of('plain')['NodeResources']['Cpu'].update(CpuShares=49), 'over-committed', 'of 49 CPU'),
    (lambda s: s.node_of('plain')['NodeResources']['Memory'].update(MemoryMB=29), 'over-committed', 'of 29 memory'),
    (lambda s: s.node_of('plain')['ReservedResources']['Disk'].update(DiskMB=899999), 'over-committed', 'of 1 disk'),
    (lambda s: s.copy_to_second('ports', 'NodeID', 'AllocatedResources'), 'duplicate', 'has port'),
    (lambda s: s.copy_to_second('cores', 'NodeID', 'AllocatedResources'), 'duplicate', 'has core'),
    (lambda s: s.copy_to_second('devices', 'NodeID', 'AllocatedResources'), 'duplicate', 'has device'),
    (lambda s: s.node_of('constraints')['Meta'].update(rack='r2'), 'constraint', 'regexp'),
    (lambda s: s.node_of('constraints')['Meta'].update(disks='hdd'), 'constraint', 'set_contains'),
    (lambda s: s.node_of('constraints')['Meta'].update(firmware='1.1.9'), 'constraint', 'version'),
    (lambda s: s.copy_to_second('distinct_hosts', 'NodeID'), 'constraint', 'distinct_hosts'),
    (lambda s: s.set_rack('distinct_property', 'r1'), 'constraint', 'distinct_property'),
    (lambda s: s.node_of('plain').update(Datacenter='dc2'), 'constraint', 'datacenters'),
    (lambda s: s.node_of('plain')['Drivers'].pop('raw_exec'), 'constraint', 'the driver'),
    (lambda s: s.node_of('volumes').update(HostVolumes=None), 'constraint', 'the volume'),
    (lambda s: s.node_of('devices')['NodeResources'].update(Devices=None), 'constraint', 'the devices'),
    (lambda s: s.node_of('cores')['NodeResources']['Cpu'].update(ReservableCpuCores=[]), 'constraint', 'needs 2 cores'),
    (lambda s: s.all_allocs.remove(s.of_job('plain')[0]), 'count', '9 of 10'),
    (lambda s: s.jobs['plain']['TaskGroups'][0].update(Count=9), 'count', '10 of 9'),
    (lambda s: s.copy_to_second('plain', 'Name'), 'count', 'has this name'),
    (lambda s: s.node_of('plain').update(Status='down'), 'constraint', 'is ready'),
    (lambda s: s.node_of('plain').update(SchedulingEligibility='ineligible'), 'constraint', 'not drained'),
    (lambda s: s.jobs['plain'].update(Version=1), 'count', 'outdated version'),
    (lambda s: s.jobs.pop('plain'), 'count', 'job does not exist'),
]


def test_checker_finds_each_mistake():
    with harness.Run(types.SimpleNamespace(build=BUILD, nodes_do=None, check=True)) as run:
        run.register_nodes(100, 'run')
        for name, arguments in workloads.FEATURES.items():
            run.place_jobs(workloads.job_request(name, 10, **arguments), 1)
        run.leader.until(lambda: [a['ClientStatus'] for a in run.leader.get('/v1/allocations')] == 10 * len(workloads.FEATURES) * ['running'],
                         'the nodes report all allocations as running')
        correct = Recorded(checker.State(run.leader))
    check_equal(checker.find_faults(correct), [])
    for change, kind, text in MISTAKES:
        state = copy.deepcopy(correct)
        change(state)
        faults = checker.find_faults(state)
        fail_unless(any(k == kind and text in t for k, t in faults), f'expected the fault {kind} with {text!r}, got {faults}')
