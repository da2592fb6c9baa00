# SPDX-License-Identifier: Apache-2.0
"""A service lives in a cluster with a Raft index of millions, in which a garbage collection follows each step."""
import contextlib
import pathlib

import pytest

from lib import cluster_start
from lib.aging import AGED_INDEX
from lib.script_jobs import QUICK_UPDATE, job_submit, wait_for_deployment

MIGRATE = 'migrate {\nmin_healthy_time = "100ms"\n}\n'


def processes_list():
    """Returns the allocation ID, the word and the node name of each process of the service, by its process ID."""
    found = {}
    for process in pathlib.Path('/proc').glob('[0-9]*'):
        with contextlib.suppress(OSError, KeyError):
            if (process / 'cmdline').read_bytes() == b'sleep\x00600\x00':
                env = dict(entry.split('=', 1) for entry in (process / 'environ').read_text().split('\0') if entry)
                found[int(process.name)] = env['NOMAD_ALLOC_ID'], env['WORD'], env['NODE']
    return found


def wait_for_processes(server, word, count):
    """Waits until so many processes have the word, no others run, and the server reports exactly these. Returns the processes."""
    def find_processes():
        processes = processes_list()
        reported = sorted((alloc['ID'], word, alloc['NodeName']) for alloc in server.allocs('web', 'running'))
        return len(processes) == count and sorted(processes.values()) == reported and processes
    return server.until(find_processes, f'{count} processes with the word {word}')


def service_deploy(server, word, version):
    job_submit(server, 'web', 'exec sleep 600', group='count = 2\n' + QUICK_UPDATE + MIGRATE,
               task=f'env {{\nWORD = "{word}"\nNODE = "${{node.unique.name}}"\n}}')
    wait_for_deployment(server, 'web', version, 'successful')
    return wait_for_processes(server, word, 2)


@pytest.mark.timeout(400)
@pytest.mark.full
def test_life_of_a_service():
    """The service is run, updated, reverted, scaled, moved by a drain and stopped. Between these steps, all agents restart."""
    (server,), clients = cluster_start(servers=1, clients=2)
    server.age()
    first = service_deploy(server, 'one', 0)
    assert server.get('/v1/job/web')['CreateIndex'] > AGED_INDEX
    service_deploy(server, 'two', 1)

    server.cli('job', 'revert', '-detach', 'web', '0')
    wait_for_deployment(server, 'web', 2, 'successful')
    reverted = wait_for_processes(server, 'one', 2)
    assert not reverted.keys() & first.keys()

    server.cli('job', 'scale', '-detach', 'web', '4')
    wait_for_deployment(server, 'web', 3, 'successful')
    scaled = wait_for_processes(server, 'one', 4)
    assert reverted.items() < scaled.items()
    assert {node for _, _, node in scaled.values()} == {'client1', 'client2'}

    drained, = (node['ID'] for node in server.get('/v1/nodes') if node['Name'] == 'client1')
    server.cli('node', 'drain', '-enable', '-yes', drained)
    server.until(lambda: [node for _, _, node in processes_list().values()] == 4 * ['client2'], 'four processes on the other client')
    moved = wait_for_processes(server, 'one', 4)
    assert {pid for pid, (_, _, node) in scaled.items() if node == 'client2'} < moved.keys()

    for agent in server, *clients:
        agent.kill()
    for agent in server, *clients:
        agent.start()
    for alloc, _, _ in moved.values():
        server.until(lambda: server.cli('alloc', 'exec', alloc, '/bin/echo', 'runs') == 'runs\n', 'a task that its client has taken over')
    assert wait_for_processes(server, 'one', 4) == moved

    server.cli('job', 'stop', '-detach', 'web')
    server.until(lambda: not processes_list(), 'the end of all processes')
    server.until(lambda: 'No running jobs' in server.cli('job', 'status'), 'the removal of the job by a garbage collection')
    server.until(lambda: not any(path for client in clients for path in client.data.glob('alloc/*-*')), 'the removal of the allocation folders')
