# SPDX-License-Identifier: Apache-2.0
"""The catalog and the health follow the tasks, although an agent or a supervisor has missed a change."""
import os
import pathlib
import shutil
import signal

import pytest

from lib import Agent
from lib.hostile import job_submit, shell
from lib.installed import cluster_start

CHECK = 'check {\n type = "tcp"\n interval = "1s"\n timeout = "30s"\n}'
NETWORK = 'network {\n port "http" {}\n port "closed" {}\n}\n'


def service(name, more=''):
    return f'service {{\n name = "{name}"\n provider = "nomad"\n{more}\n}}\n'


def health_wait(agent, job, text, **options):
    agent.until(lambda: text in '{State}: {Reason}'.format(**agent.get(f'/v1/jobs/health?job={job}')[0]), f'"{text}" for {job}', **options)


def test_services_change_while_the_agent_is_stopped():
    def job_run(port):
        job_submit(server, 'web', shell('exec /usr/bin/python3 -m http.server $NOMAD_PORT_http'), driver='raw_exec', kind='service',
                   group=NETWORK + 'update { max_parallel = 0 }\n' + service('site-${meta.color}'),
                   task=service('web', f'port = "{port}"\n{CHECK}') + service('kept'))

    def color_set(color):
        client.cli('node', 'meta', 'apply', f'color={color}')
        server.until(lambda: color in [server.get(f'/v1/node/{node["ID"]}')['Meta'].get('color') for node in server.get('/v1/nodes')], color)

    def services_wait(*wanted):
        def find():
            found = {each['ID'].split('-', 7)[7]: each['CreateIndex'] for each in server.get('/v1/job/web/services')}
            return sorted(found) == sorted(wanted) and found
        return server.until(find, f'the services {wanted}', timeout=30)

    (server,), (client,) = cluster_start(servers=1, clients=1)
    color_set('blue')
    job_run('closed')
    before = services_wait('group-g-site-blue-', 't-web-closed', 't-kept-')
    server.until(lambda: server.get('/v1/service/kept?passing=true'), 'the start of the task')
    color_set('green')
    client.stop()
    job_run('http')
    server.until(lambda: [alloc['JobVersion'] for alloc in server.allocs('web')] == [1], 'the update in place')
    client.start()
    after = services_wait('group-g-site-green-', 't-web-http', 't-kept-')
    assert after['t-kept-'] == before['t-kept-']
    health_wait(server, 'web', 'healthy: ')


@pytest.mark.full
def test_frozen_supervisor_neither_hides_nor_prevents_the_end_of_its_task():
    def pids_find(job):
        for path in pathlib.Path('/proc').glob('[0-9]*'):
            try:
                if (path / 'cmdline').read_text().split('\0')[:2] == ['sleep', seconds[job]]:
                    return int(path.name), int((path / 'stat').read_text().split()[3])
            except OSError:
                pass

    agent, seconds = Agent().start(), {'raw': '601', 'isolated': '602', 'unseen': '603', 'alive': '604', 'stopped': '605'}
    for job in seconds:
        job_submit(agent, job, shell(f'exec sleep {seconds[job]}'), driver='exec' if job == 'isolated' else 'raw_exec', kind='service',
                   group='update { min_healthy_time = "0s" }\n' + service(job), task='kill_timeout = "1s"')
    pids = {job: agent.until(lambda: pids_find(job), f'the process of {job}') for job in seconds}
    for job in seconds:
        health_wait(agent, job, 'healthy: ')
        os.kill(pids[job][1], signal.SIGSTOP)
    agent.stop()
    program = os.readlink(f'/proc/{pids["stopped"][1]}/exe')
    os.replace(shutil.copy(program, program + '.new'), program)  # as an upgrade of the package does
    os.kill(pids['unseen'][0], signal.SIGKILL)
    agent.start()
    agent.cli('job', 'stop', '-detach', '-yes', 'stopped')
    for job in 'raw', 'isolated':
        os.kill(pids[job][0], signal.SIGKILL)
    for job in 'raw', 'isolated', 'unseen':
        health_wait(agent, job, 'down: Task "t" has ended', timeout=30)
        agent.until(lambda: not agent.get(f'/v1/service/{job}?passing=true'), f'no instance of {job} for DNS')
    agent.cli('alloc', 'signal', '-s', 'CONT', agent.allocs('alive')[0]['ID'], code=1)  # A call that waited would block a stop.
    assert agent.get('/v1/service/alive?passing=true')
    os.kill(pids['raw'][1], signal.SIGCONT)
    health_wait(agent, 'raw', 'Exit Code: 137')
    os.kill(pids['alive'][0], signal.SIGKILL)
    health_wait(agent, 'alive', 'down: Task "t" has ended', timeout=10)
    agent.until(lambda: agent.allocs('stopped', 'complete') and not pids_find('stopped'), 'the stop without a supervisor', timeout=60)
