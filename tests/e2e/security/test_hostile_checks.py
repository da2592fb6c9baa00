# SPDX-License-Identifier: Apache-2.0
"""The commands of a job's checks use neither all threads of a driver nor the memory of the agent."""
import pathlib
import re

import pytest

from lib import Agent, check_contains
from lib.hostile import job_events, job_submit, shell


def checks_submit(agent, name, script, count=1, prefix='c', variables=None, **options):
    """If the task has `variables`, the service belongs to the group."""
    checks = ''.join(f'check {{\n name = "{prefix}{i}"\n type = "command"\n{shell(script)}\n interval = "1s"\n timeout = "1h"\n}}\n'
                     for i in range(count))
    service = f'service {{\n name = "{name}"\n provider = "nomad"\n task = "t"\n{checks}}}'
    blocks = {'group': service, 'task': f'env {{\n{variables}\n}}'} if variables else {'task': service}
    job_submit(agent, name, shell('exec sleep 3600'), kind='service', **blocks, **options)


def peak_megabytes(pid):
    return int(re.search(r'VmHWM:\s*(\d+)', pathlib.Path(f'/proc/{pid}/status').read_text())[1]) >> 10


def checks_get(agent, name):
    return [check for alloc in agent.allocs(name, 'running') for check in agent.get(f'/v1/client/allocation/{alloc["ID"]}/checks').values()]


def test_output_does_not_fill_the_agent():
    agent = Agent().start()
    before = peak_megabytes(agent.proc.pid)
    checks_submit(agent, 'loud', 'exec dd if=/dev/zero bs=64k count=400', 16)
    agent.until(lambda: [check['Status'] for check in checks_get(agent, 'loud')] == ['success'] * 16, 'the end of the output')
    assert peak_megabytes(agent.proc.pid) - before < 100


def test_hanging_commands_do_not_block_the_driver():
    agent = Agent().start()
    agent.cli('namespace', 'apply', 'other')
    checks_submit(agent, 'slow', 'exec sleep 3600', 1024, memory=1024, namespace='other')
    agent.until(lambda: 'too many commands' in str(agent.get('/v1/jobs/health?namespace=other')), 'a refused command')
    checks_submit(agent, 'plain', 'true')
    agent.until(lambda: [check['Status'] for check in checks_get(agent, 'plain')] == ['success'], 'the check of another namespace')


def test_long_name_is_not_reported():
    """Each change of the result would copy the name into the log of the servers."""
    agent = Agent().start()
    checks_submit(agent, 'named', 'echo mark; false', prefix='c' * 4000)
    agent.until(lambda: 'ccc' in str(agent.get('/v1/jobs/health')), 'the failure')
    check_contains(str(agent.get('/v1/jobs/health')), 'mark')


def test_failing_checks_do_not_block_the_agent():
    """No result must cost as much as the whole job."""
    agent = Agent().start()
    checks = ''.join(f'check {{\n name = "c{i}"\n type = "tcp"\n interval = "1h"\n timeout = "1m"\n}}\n' for i in range(1024))
    job_submit(agent, 'closed', shell('exec sleep 3600'), kind='service', group='network {\n port "p" {}\n}',
               task=f'service {{\n name = "closed"\n provider = "nomad"\n port = "p"\n{checks}}}')
    agent.until(lambda: [check['Status'] for check in checks_get(agent, 'closed')] == ['failure'] * 1024, 'all results')
    ticks = int(pathlib.Path(f'/proc/{agent.proc.pid}/stat').read_text().split()[13])
    assert ticks < 200, 'CPU time in units of 10 ms'


def test_endless_output_ends_the_command():
    agent = Agent().start()
    checks_submit(agent, 'endless', 'exec cat /dev/zero')
    agent.until(lambda: 'MiB of output' in str(checks_get(agent, 'endless')), 'the end of the command')


def test_references_in_checks_do_not_fill_the_agent():
    """Each of the short commands grows to 7 MB."""
    agent = Agent().start()
    before = peak_megabytes(agent.proc.pid)
    checks_submit(agent, 'wide', '# ' + '$${X}' * 70, 48, variables=f'X = "{"x" * 100000}"')
    agent.until(lambda: sum(not check['Output'].startswith('nomad:') for check in checks_get(agent, 'wide')) == 48, 'all results')
    assert peak_megabytes(agent.proc.pid) - before < 150
    check_contains(str(checks_get(agent, 'wide')), 'the command is longer')
    checks_submit(agent, 'narrow', "test '$${X}' = x", 2, variables='X = "x"')
    agent.until(lambda: [check['Status'] for check in checks_get(agent, 'narrow')] == ['success'] * 2, 'the replaced references')


@pytest.mark.full
def test_scripts_of_templates_do_not_fill_the_agent():
    agent = Agent().start()
    agent.cli('var', 'put', 'nomad/jobs/script', 'n=0')
    job_submit(agent, 'script', shell('exec sleep 3600'), kind='service', task=f'''env {{\n X = "{"x" * 100000}"\n}}
        template {{\n destination = "local/n"\n data = "{{{{ (nomadVar `nomad/jobs/script`).n }}}}"\n splay = "0s"
        change_mode = "script"\n change_script {{\n{shell("$${X}" * 100)}\n}}\n}}''')
    agent.until(lambda: agent.allocs('script', 'running'), 'the task')
    before = peak_megabytes(agent.proc.pid)

    def last_event():
        return agent.allocs('script')[0]['TaskStates']['t']['Events'][-1]

    for number in range(1, 21):
        previous = last_event()
        agent.cli('var', 'put', '-force', 'nomad/jobs/script', f'n={number}')
        agent.until(lambda: last_event() != previous, 'the script')
    assert peak_megabytes(agent.proc.pid) - before < 150
    check_contains(last_event()['DisplayMessage'], 'the command is longer')


def test_huge_events_do_not_stop_the_reports_of_the_node():
    """Each restart adds an event that quotes the name of the check, which has 15 MB."""
    agent = Agent().start()
    check = {'Name': '${X}' * 150, 'Type': 'command', 'Command': '/bin/false', 'Interval': 10**9, 'Timeout': 10**9,
             'CheckRestart': {'Limit': 1, 'Grace': 0}}
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/sleep', 'args': ['3600']}, 'Env': {'X': 'x' * 100000},
            'Services': [{'Name': 'huge', 'Provider': 'nomad', 'Checks': [check]}]}
    group = {'Name': 'g', 'Tasks': [task], 'RestartPolicy': {'Attempts': 1, 'Delay': 10**8, 'Mode': 'fail'},
             'ReschedulePolicy': {'Attempts': 0, 'Unlimited': False}}
    agent.call('PUT', '/v1/jobs', {'Job': {'ID': 'huge', 'TaskGroups': [group]}})
    agent.until(lambda: 'allocation ended' in agent.log.read_text(), 'the restarts')
    job_submit(agent, 'plain', shell('true'))
    check_contains(job_events(agent, 'plain'), 'Exit Code: 0')
    check_contains(job_events(agent, 'huge'), 'xxx...')
