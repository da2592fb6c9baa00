# SPDX-License-Identifier: Apache-2.0
"""An allocation keeps its place until it has ended. The tasks here end only when the test allows it."""
import pytest

from lib import Agent, check_contains, cluster_start
from lib.script_jobs import folder_serve

JOB = '''
job "%(name)s" {
  group "g" {
    %(network)s
    task "t" {
      driver       = "raw_exec"
      kill_timeout = "5m"
      config {
        command = "/bin/sh"
        args    = ["-c", "trap '' INT; echo start >> %(log)s; until [ -e local/end ]; do sleep 0.1; done; echo end >> %(log)s"]
      }
      resources {
        memory = 700
      }
    }
  }
}
'''
CLIENT = 'client {\n  max_kill_timeout = "5m"\n  memory_total_mb = 1000\n}\n'
# A static port exists once on each address of its network.
ONE_ADDRESS = 'client {\n  host_network "one" {\n    cidr = "127.0.0.1/32"\n  }\n}\n'
PORT = 'network {\n  port "p" {\n    static = 8080\n    host_network = "one"\n  }\n}'


def job_submit(server, name, network=''):
    server.cli('job', 'run', '-detach', server.job_file(JOB % {'name': name, 'network': network, 'log': server.dir / 'starts'}))


def log_wait(server, *lines):
    server.until(lambda: tuple((server.dir / 'starts').read_text().split()) == lines, f'the lines {lines}')


def first_alloc_start(server, network=''):
    (server.dir / 'starts').touch()
    (server.dir / 'starts').chmod(0o666)
    job_submit(server, 'first', network)
    log_wait(server, 'start')
    return server.wait_for_alloc('first')


def alloc_end(client, alloc):
    (client.data / 'alloc' / alloc['ID'] / 't/local/end').touch()


def test_drained_service_runs_once():
    (server,), clients = cluster_start(client_config=CLIENT)
    first = first_alloc_start(server)
    server.cli('node', 'drain', '-enable', '-force', '-yes', '-detach', first['NodeID'])
    successor = server.until(lambda: server.get(f'/v1/allocation/{first["ID"]}')['NextAllocation'], 'a successor')
    server.until(lambda: 'Waiting for previous allocation' in server.cli('alloc', 'status', successor), 'the event of the wait')
    alloc_end(next(client for client in clients if client.name == first['NodeName']), first)
    log_wait(server, 'start', 'end', 'start')


def test_service_runs_once_after_stop_and_start():
    (server,), clients = cluster_start(client_config=CLIENT)
    first = first_alloc_start(server)
    server.cli('job', 'stop', '-detach', 'first')
    server.until(lambda: server.allocs('first')[0]['DesiredStatus'] == 'stop', 'the stop')
    job_submit(server, 'first')
    server.until(lambda: f'{first["ID"][:8]} is still stopping' in server.cli('job', 'status', 'first'), 'the reason of the wait')
    alloc_end(next(client for client in clients if client.name == first['NodeName']), first)
    log_wait(server, 'start', 'end', 'start')


@pytest.mark.parametrize('memory, network', [('1000', ''), ('2000', PORT)], ids=['memory', 'port'])
def test_resource_is_free_after_the_end(memory, network):
    agent = Agent(config=CLIENT.replace('1000', memory) + ONE_ADDRESS).start()
    first = first_alloc_start(agent, network)
    agent.cli('job', 'stop', '-detach', 'first')
    agent.until(lambda: agent.allocs('first')[0]['DesiredStatus'] == 'stop', 'the stop')
    job_submit(agent, 'second', network)
    agent.until(lambda: any(e['Status'] == 'blocked' for e in agent.get('/v1/job/second/evaluations')), 'a blocked evaluation')
    if network:
        check_contains(agent.cli('job', 'status', 'second', NOMAD_CLI_SHOW_HINTS=''), 'Port 8080 becomes free when the stopping allocation')
    alloc_end(agent, first)
    log_wait(agent, 'start', 'end', 'start')


def test_revert_fits_after_a_failed_download():
    """The old allocation keeps its memory while the download of its replacement fails. A revert needs this memory."""
    agent = Agent(config=CLIENT).start()
    first = first_alloc_start(agent)
    job = agent.get('/v1/job/first')
    job['TaskGroups'][0]['Tasks'][0]['Artifacts'] = [{'GetterSource': 'http://127.0.0.1:1/missing'}]
    agent.put('/v1/jobs', {'Job': job})
    update = agent.wait_for_alloc('first', 'pending')
    agent.until(lambda: 'Prefetch Failed' in agent.cli('alloc', 'status', update['ID']), 'the failed download')
    agent.cli('job', 'revert', '-detach', 'first', '0')
    agent.until(lambda: 'Killing' in agent.cli('alloc', 'status', first['ID']), 'the stop of the old allocation')
    alloc_end(agent, first)
    log_wait(agent, 'start', 'end', 'start')


def test_failed_download_is_a_fault_until_it_succeeds():
    agent = Agent(config=CLIENT).start()
    first = first_alloc_start(agent)
    job = agent.get('/v1/job/first')
    site = agent.dir / 'site'
    site.mkdir()
    job['TaskGroups'][0]['Tasks'][0]['Artifacts'] = [{'GetterSource': folder_serve(site) + '/file'}]
    agent.put('/v1/jobs', {'Job': job})
    agent.until(lambda: 'is degraded: Task "t" fails: Prefetch Failed' in agent.cli('job', 'status', 'first', NOMAD_CLI_SHOW_HINTS=''), 'the fault')
    (site / 'file').write_text('x')
    agent.until(lambda: 'Killing' in agent.cli('alloc', 'status', first['ID']), 'the stop of the old allocation')
    agent.until(lambda: agent.get('/v1/jobs/health')[0]['State'] == 'progressing', 'the end of the fault')


@pytest.mark.parametrize('end', ['update', 'failure'])
def test_paused_poststop_task_does_not_hold_the_successor(end):
    def task_new(name, script):
        return {'Name': name, 'Driver': 'raw_exec', 'Config': {'command': '/bin/sh', 'args': ['-c', script]}}

    agent = Agent().start()
    main = task_new('t', 'echo up; until [ -e local/end ]; do sleep 0.1; done; exit 1')
    last = task_new('last', 'true') | {'Lifecycle': {'Hook': 'poststop'}}
    group = {'Name': 'g', 'Tasks': [main, last], 'RestartPolicy': {'Attempts': 0, 'Mode': 'fail'},
             'Update': {'MinHealthyTime': 0}}
    job = {'Job': {'ID': 'web', 'TaskGroups': [group]}}
    agent.put('/v1/jobs', job)
    first = agent.wait_for_alloc('web')
    agent.wait_for_log(first['ID'], 'up', '-task=t')
    agent.cli('alloc', 'pause', '-state=pause', first['ID'], 'last')
    if end == 'failure':
        alloc_end(agent, first)
        agent.wait_for_alloc('web', 'failed')
    else:
        main['Env'] = {'V': '2'}
        agent.put('/v1/jobs', job)
        successor = agent.until(lambda: agent.get(f'/v1/allocation/{first["ID"]}')['NextAllocation'], 'a successor')
        agent.wait_for_log(successor, 'up', '-task=t')
    agent.until(lambda: 'is paused' in agent.cli('alloc', 'status', first['ID']), 'the reason')


def test_update_makes_room_for_its_added_instance():
    agent = Agent(config=CLIENT).start()
    for count, memory in (1, 700), (2, 400):
        task = {'Name': 't', 'Driver': 'raw_exec', 'Resources': {'MemoryMB': memory},
                'Config': {'command': '/bin/sh', 'args': ['-c', f'echo has {memory}; exec sleep 900']}}
        group = {'Name': 'g', 'Count': count, 'Tasks': [task], 'Update': {'MinHealthyTime': 0}}
        agent.put('/v1/jobs', {'Job': {'ID': 'web', 'TaskGroups': [group]}})
        agent.until(lambda: sum(alloc['ClientStatus'] == 'running' for alloc in agent.allocs('web')) == count, 'all instances')
        for alloc in agent.allocs('web'):
            agent.wait_for_log(alloc['ID'], 'has 400' if alloc['JobVersion'] else 'has 700')
