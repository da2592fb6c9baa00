# SPDX-License-Identifier: Apache-2.0
"""The data of a sticky disk reaches the next process, whatever happens between the two."""
import signal
import socket
import time

import pytest

from lib import Agent, check_contains, check_equal, cluster_start, wait_until
from lib.script_jobs import NO_RESCHEDULE, NO_RESTART, QUICK_UPDATE, job_submit, wait_for_deployment, wait_for_event, wait_for_new_alloc

SCRIPT = '[ -e local/first ] || echo $NOMAD_ALLOC_ID > local/first; echo first $(cat local/first); exec sleep 600'
STICKY = 'ephemeral_disk {\nsticky = true\n}\n' + QUICK_UPDATE
MIGRATE = STICKY.replace('sticky', 'migrate')
MISSING = 'artifact {\nsource = "http://127.0.0.1:1/missing"\n}\n'


def first_alloc_start(server, name, **options):
    job_submit(server, name, SCRIPT, **options)
    alloc = server.wait_for_alloc(name)['ID']
    server.wait_for_log(alloc, alloc)
    wait_for_deployment(server, name, 0, 'successful')
    return alloc


def check_data_arrives(server, name, first):
    check_equal(server.wait_for_log(wait_for_new_alloc(server, name, first), 'first').split(), ['first', first])


def place(disk, client):
    return disk + 'constraint {\nattribute = "${node.unique.name}"\nvalue = "%s"\n}\n' % client.name


def wait_for_collection(server, done):
    server.until(lambda: server.put('/v1/system/gc') is not None and done(), 'the garbage collection')


def test_garbage_collection_spares_awaited_disks():
    (server,), (client,) = cluster_start(1, 1, client_config='client {\ngc_max_allocs = 1\n}')
    node = server.get('/v1/nodes')[0]['ID']
    jobs = {'sticky': {'group': STICKY}, 'migrate': {'group': MIGRATE}, 'system': {'group': STICKY, 'kind': 'system'},
            'failed': {'group': STICKY + NO_RESTART + NO_RESCHEDULE}}
    first = {name: first_alloc_start(server, name, **options) for name, options in jobs.items()}
    plain = first_alloc_start(server, 'plain', group=QUICK_UPDATE)
    server.cli('alloc', 'signal', '-s', 'SIGKILL', first['failed'])
    server.wait_for_alloc('failed', 'failed')
    server.cli('node', 'drain', '-enable', '-force', '-yes', '-detach', node)
    server.until(lambda: all(alloc['ClientStatus'] != 'running' for alloc in server.get('/v1/allocations')), 'an empty node')
    client.get('/v1/client/gc')
    server.until(lambda: not (client.data / 'alloc' / plain).exists(), 'the collection of the client')
    wait_for_collection(server, lambda: not server.allocs('plain'))
    server.cli('node', 'drain', '-disable', '-yes', node)
    server.cli('job', 'restart', '-yes', 'failed')
    for name in jobs:
        check_data_arrives(server, name, first[name])
    wait_for_collection(server, lambda: not any((client.data / 'alloc' / alloc).exists() for alloc in first.values()))


def test_data_skips_successors_that_never_started():
    (server,), clients = cluster_start(1, 3)
    disks = {'reverted': STICKY, 'lost': MIGRATE}
    first = {name: first_alloc_start(server, name, group=place(disk, clients[0])) for name, disk in disks.items()}
    for version in 1, 2:
        for name, disk in disks.items():
            job_submit(server, name, f'{SCRIPT}{version}', group=place(disk, clients[1]), task=MISSING)
            new = server.until(lambda: next(alloc for alloc in server.allocs(name) if alloc['JobVersion'] == version), 'a successor')
            wait_for_event(server, new['ID'], 'Prefetch Failed')
    server.cli('job', 'revert', '-detach', 'reverted', '0')
    check_data_arrives(server, 'reverted', first['reverted'])
    clients[1].kill_processes()
    server.put(f'/v1/node/{new["NodeID"]}/purge')
    job_submit(server, 'lost', SCRIPT, group=place(MIGRATE, clients[2]))
    check_data_arrives(server, 'lost', first['lost'])


def test_other_node_gets_no_partial_copy():
    (server,), clients = cluster_start(1, 2)
    script = '[ -e local/big ] || head -c 40000000 /dev/urandom > local/big; echo size $(wc -c < local/big) $(md5sum < local/big); exec sleep 600'

    def submit(size, client):
        disk = f'ephemeral_disk {{\nmigrate = true\nenforce = true\nsize = {size}\n}}\nupdate {{\nmax_parallel = 0\n}}\n'
        job_submit(server, 'db', script, group=place(disk + NO_RESCHEDULE, client))

    submit(100, clients[0])
    first = server.wait_for_alloc('db')['ID']
    description = server.wait_for_log(first, 'size')
    submit(20, clients[0])
    server.wait_for_alloc('db', 'failed')
    submit(100, clients[1])
    check_equal(server.wait_for_log(wait_for_new_alloc(server, 'db', first), 'size'), description)


def submit_counter(server, name, version, client, size=100, task='', disk='migrate'):
    """Each start appends its version to a file. The first also writes 40 MB. A stop lasts until `local/release` exists."""
    script = (f'[ -e local/big ] || [ {version} != 0 ] || head -c 40000000 /dev/urandom > local/big; echo {version} >> local/starts; '
              'rm -f local/release; trap "until [ -e local/release ]; do sleep 0.1; done; exit" TERM INT; '
              'echo starts $(cat local/starts); while :; do sleep 0.1; done')
    group = f'ephemeral_disk {{\n{disk} = true\nenforce = true\nsize = {size}\n}}\nupdate {{\nmax_parallel = 0\nprefetch = false\n}}\n'
    job_submit(server, name, script, group=place(group + NO_RESCHEDULE, client), task='kill_timeout = "30s"\n' + task)
    return server.until(lambda: next(alloc for alloc in server.allocs(name) if alloc['JobVersion'] == version), 'the allocation')


def release(client, alloc):
    (client.data / 'alloc' / alloc['ID'] / 't/local/release').touch()


def check_starts(server, alloc, expected):
    check_equal(server.wait_for_log(alloc['ID'], 'starts').split()[1:], expected.split())


@pytest.mark.full
def test_data_comes_from_the_origin_if_the_middle_node_has_none():
    (server,), (origin, middle, target) = cluster_start(1, 3)
    first = {name: submit_counter(server, name, 0, origin) for name in ('small', 'back', 'lost')}
    for alloc in first.values():
        check_starts(server, alloc, '0')
    for name, client in ('small', target), ('back', origin):
        submit_counter(server, name, 1, middle, size=15)
        last = submit_counter(server, name, 2, client)
        release(origin, first[name])
        check_starts(server, last, '0 2')
    middle.kill_processes()
    skipped = submit_counter(server, 'lost', 1, middle)
    last = submit_counter(server, 'lost', 2, target)
    release(origin, first['lost'])
    server.put(f'/v1/node/{skipped["NodeID"]}/purge')
    check_starts(server, last, '0 2')
    check_contains(wait_for_event(server, last['ID'], 'Disk Skipped'), skipped['ID'][:8])


@pytest.mark.full
def test_data_comes_from_a_copy_if_the_origin_is_gone():
    (server,), (origin, middle, target) = cluster_start(1, 3)
    waiting = 'template {\ndestination = "secrets/x"\ndata = "{{ with nomadVar \\"nomad/jobs\\" }}{{ .x }}{{ end }}"\n}\n'
    for name in 'near', 'far':
        first = submit_counter(server, name, 0, origin)
        check_starts(server, first, '0')
        second = submit_counter(server, name, 1, middle, task=waiting)
        release(origin, first)
        wait_for_event(server, second['ID'], 'Template')
    origin.kill_processes()
    for name, client in ('near', middle), ('far', target):
        check_starts(server, submit_counter(server, name, 2, client), '0 2')


@pytest.mark.full
def test_start_that_is_reported_after_the_next_placement_keeps_its_changes():
    (server,), (origin, middle, target) = cluster_start(1, 3)
    first = submit_counter(server, 'db', 0, origin)
    check_starts(server, first, '0')
    with socket.create_server(('127.0.0.1', 0)) as gate:
        gate.settimeout(60)
        second = submit_counter(server, 'db', 1, middle, task='artifact {\nsource = "http://127.0.0.1:%d/gate"\n}\n' % gate.getsockname()[1])
        release(origin, first)
        with gate.accept()[0] as download:
            server.proc.kill()
            server.proc.wait()
            download.recv(4096)
            download.sendall(b'HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nx')
    folder = middle.data / 'alloc' / second['ID']
    wait_until(lambda: 'starts' in (folder / 'alloc/logs/t.stdout.0').read_text(), 'the start without a server')
    middle.proc.send_signal(signal.SIGSTOP)
    try:
        server.start(node=False)
        last = submit_counter(server, 'db', 2, target)
    finally:
        middle.proc.send_signal(signal.SIGCONT)
    release(middle, second)
    check_starts(server, last, '0 1 2')


def test_renamed_task_reports_its_empty_folder():
    (server,), clients = cluster_start(1, 2)
    for name, client in ('near', clients[0]), ('far', clients[1]):
        first = first_alloc_start(server, name, group=place(MIGRATE, clients[0]))
        job = server.get(f'/v1/job/{name}')
        job['TaskGroups'][0]['Tasks'][0]['Name'] = 'renamed'
        job['TaskGroups'][0]['Constraints'][0]['RTarget'] = client.name
        server.put('/v1/jobs', {'Job': job})
        events = server.get(f'/v1/allocation/{wait_for_new_alloc(server, name, first)}')['TaskStates']['renamed']['Events']
        check_contains(str(events), f'allocation {first[:8]} has no task with this name')


def test_collection_follows_successors_that_never_started():
    (server,), (origin, other) = cluster_start(1, 2)
    retained = STICKY.replace('sticky = true', 'sticky = true\nretain = "1h"')
    waiting = 'template {\ndestination = "secrets/x"\ndata = "{{ with nomadVar \\"nomad/jobs\\" }}{{ .x }}{{ end }}"\n}\n'
    first = {'stopped': first_alloc_start(server, 'stopped', group=place(STICKY, origin)),
             'linked': first_alloc_start(server, 'linked', group=place(MIGRATE, origin))}
    plain = first_alloc_start(server, 'plain', group=QUICK_UPDATE)
    for name, disk in ('stopped', retained), ('linked', QUICK_UPDATE):
        job_submit(server, name, SCRIPT, group=place(disk.replace('update {', 'update {\nprefetch = false'), other), task=waiting)
        server.wait_for_alloc(name, 'complete')
    origin.proc.send_signal(signal.SIGSTOP)
    try:
        server.cli('job', 'stop', '-detach', 'stopped')
        job_submit(server, 'linked', SCRIPT, group=place(MIGRATE, origin))
        server.until(lambda: all(len(server.allocs(name, 'complete')) == 2 for name in first), 'the end of the successors')
        for _ in range(3):
            server.put('/v1/system/gc')
    finally:
        origin.proc.send_signal(signal.SIGCONT)
    server.cli('job', 'stop', '-detach', 'plain')
    wait_for_collection(server, lambda: not any((client.data / 'alloc' / plain).exists() for client in (origin, other)))
    job_submit(server, 'stopped', SCRIPT, group=place(retained, origin))
    for name, alloc in first.items():
        check_data_arrives(server, name, alloc)


@pytest.mark.full
def test_retention_of_a_failed_service_begins_with_its_stop():
    (server,), _ = cluster_start(1, 1)
    group = STICKY.replace('sticky = true', 'sticky = true\nretain = "15s"') + NO_RESTART + NO_RESCHEDULE
    first = {name: first_alloc_start(server, name, group=group) for name in ('stopped', 'scaled')}
    for name, alloc in first.items():
        server.cli('alloc', 'signal', '-s', 'SIGKILL', alloc)
        server.wait_for_alloc(name, 'failed')
    server.put('/v1/operator/scheduler/configuration', {'PauseEvalBroker': True})  # The failed allocation outlasts an earlier reduction.
    for count in 0, 1:
        server.put('/v1/job/stopped/scale', {'Count': count, 'Target': {'Group': 'g'}})
    changed_ns = time.time_ns()
    wait_until(lambda: time.time_ns() > changed_ns + 16 * 10**9, 'the end of retain')
    server.cli('job', 'stop', '-detach', 'stopped')
    server.cli('job', 'scale', '-detach', 'scaled', '0')
    server.put('/v1/operator/scheduler/configuration', {'PauseEvalBroker': False})
    server.put('/v1/system/gc')
    for name, alloc in first.items():
        job_submit(server, name, SCRIPT, group=group)
        check_data_arrives(server, name, alloc)


def test_waiting_instance_keeps_its_disk_through_the_count_0():
    agent = Agent().start()
    job_submit(agent, 'j', SCRIPT, group=STICKY)
    first = agent.wait_for_alloc('j')
    wait_for_deployment(agent, 'j', 0, 'successful')
    agent.cli('node', 'drain', '-enable', '-force', '-yes', '-detach', first['NodeID'])
    agent.until(lambda: not agent.allocs('j', 'running'), 'the drain')
    for count in 0, 1:
        job_submit(agent, 'j', SCRIPT, group=f'{STICKY}count = {count}')
    agent.cli('node', 'drain', '-disable', '-yes', first['NodeID'])
    agent.wait_for_log(agent.wait_for_alloc('j')['ID'], f'first {first["ID"]}')
