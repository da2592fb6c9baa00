# SPDX-License-Identifier: Apache-2.0
"""The catalog and the health follow the tasks, although a supervisor has missed a change."""
import os
import pathlib
import shutil
import signal

from lib import Agent
from lib.hostile import job_submit, shell


def service(name, more=''):
    return f'service {{\n name = "{name}"\n provider = "nomad"\n{more}\n}}\n'


def health_wait(agent, job, text, **options):
    agent.until(lambda: text in '{State}: {Reason}'.format(**agent.get(f'/v1/jobs/health?job={job}')[0]), f'"{text}" for {job}', **options)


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
