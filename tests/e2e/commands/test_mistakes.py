# SPDX-License-Identifier: Apache-2.0
"""Mistakes in job files get a message with position, field, cause and remedy."""
import json
import pathlib
import re

import pytest

from lib import ROOT, Agent, check_contains, check_equal

DEFAULTS = {'config': ['image = "web:1"'], 'task': ['driver = "docker"'], 'template': ['data = "A=b"', 'destination = "local/a"'],
            'check': ['type = "tcp"', 'interval = "5s"', 'timeout = "1s"']}


def job_format(blocks):
    """Returns the job file for the column `blocks` of mistakes.txt."""
    given = dict(part.split(' ', 1) for part in f' {blocks}'.split(' @')[1:])

    def body(name):
        lines = given.get(name, '').split('; ')
        return '\n'.join([line for line in DEFAULTS.get(name, []) if not any(own.startswith(line.split('=')[0]) for own in lines)] + lines) + '\n'

    if 'file' in given:
        return body('file')
    if 'check' in given:
        given.setdefault('config', 'ports = ["p"]')
    task = body('task') + 'config {\n%s}\n' % body('config')
    if 'template' in given:
        task += 'template {\n%s}\n' % body('template')
    group = body('group') + 'task "t" {\n%s}\n' % task
    if 'check' in given:
        group += 'network {\nport "p" {}\n}\nservice {\nport = "p"\ncheck {\n%s}\n}\n' % body('check')
    return 'job "j" {\n%sgroup "g" {\n%s}\n}\n' % (body('job'), group)


@pytest.fixture
def agent():
    started = Agent(config='vault {\n  enabled = true\n  address = "http://127.0.0.1:1"\n}\n').start(node=False)
    yield started
    started.close()


def job_command(agent, *args, text, code=None):
    return agent.cli('job', *args, '-', stdin=text, code=code, NOMAD_CLI_SHOW_HINTS='')


def test_table_of_mistakes(agent):
    rows = [line.split(' | ') for line in pathlib.Path(__file__).with_name('mistakes.txt').read_text().splitlines() if line and line[0] != '#']
    failures, printed = [], ''
    for result, blocks, *wanted in rows:
        text = job_format(blocks)
        output = job_command(agent, 'validate', text=text)
        printed += output
        cited = [text.splitlines()[int(line) - 1] for line in re.findall(r'stdin:(\d+):\d+:', output)]
        is_explained = (wanted[0] == 'stdin:' or any(wanted[0] in line for line in cited)) and all(part in output for part in wanted) if wanted else not cited
        # A certain failure is an error, unless the group runs no task.
        is_explained &= result == 'E' or 'count = 0' in blocks or not re.search(r'task will fail(?! unless| if)', output)
        if not is_explained or ('validation successful' in output) == (result == 'E') or re.search(r'errors? occurred|\dns\b', output):
            failures.append(f'{result} {blocks} {wanted}\n{output}')
    assert not failures, '\n'.join(failures)
    for table in (ROOT / 'host/cli/review').glob('*.tbl.h'):
        for message in re.findall(r'("(?:[^"\\\n]|\\.)*")\)$', table.read_text(), re.M):
            assert json.loads(message) in printed, f'no case prints {message}'


def test_kill_timeout_is_compared_with_the_nodes():
    agent = Agent(config='client { max_kill_timeout = "2m" }').start()

    def validate(timeout):
        return job_command(agent, 'validate', text=job_format(f'@task kill_timeout = "{timeout}"'), code=0)

    agent.until(lambda: 'max_kill_timeout' not in validate('2m'), 'no warning')
    check_contains(validate('3m'), 'after 2m', 'max_kill_timeout')
    Agent(name='hasty', join=agent).start()
    agent.until(lambda: '"hasty" kills a task after 30s' in validate('2m'), 'a warning about the second node')


def test_certain_failure_changes_nothing(agent):
    wrong = job_format('@config port = ["http"]')
    for command, code in ('validate', 1), ('plan', 255), ('run', 1):
        check_contains(job_command(agent, command, text=wrong, code=code), 'Error: stdin:10:1: group "g", task "t", config.port:', '-allow-invalid-tasks')
        check_contains(agent.cli('job', command, '-', stdin=wrong, code=code, NOMAD_CLI_SHOW_HINTS='0'), 'Error: stdin:10:1')
    as_json = agent.cli('job', 'run', '-output', '-', stdin=wrong)
    check_contains(job_command(agent, 'run', '-json', text=as_json, code=1), 'Error: stdin: group "g", task "t", config.port:')
    check_equal(agent.get('/v1/jobs'), [])
    check_contains(job_command(agent, 'run', '-detach', '-allow-invalid-tasks', text=wrong, code=0), 'Warning: stdin:10:1')
    check_contains(job_command(agent, 'plan', text=job_format('@task kill_timeout = "20s"')), '"5s" => "20s"')


def test_directive_is_an_error_only_in_json(agent):
    as_json = job_command(agent, 'run', '-output', text=job_format('@config entrypoint = ["curl", "-w", "%%{http_code}"]'), code=0)
    job_command(agent, 'validate', '-json', text=as_json, code=0)
    check_contains(job_command(agent, 'validate', '-json', text=as_json.replace('%%', '%'), code=1), 'config.entrypoint', 'Write %%{')


def test_directive_in_the_config_of_a_sidecar(agent):
    text = job_format('@group network { mode = "bridge" }; service {; name = "s"; port = "80"; connect {; sidecar_service {}; '
                      'sidecar_task {; config { args = ["%%{a}"] }; }; }; }')
    as_json = job_command(agent, 'run', '-output', text=text, code=0)
    check_contains(as_json, '"%%{a}"')
    check_contains(job_command(agent, 'validate', '-json', text=as_json.replace('%%', '%'), code=1), 'sidecar_task.config.args', 'Write %%{')


def test_each_duration_needs_a_unit(agent):
    """The examples of the reference contain the durations of all blocks."""
    names = '|'.join(re.findall(r'DURATION, \w+, "\w+", "(\w+)"', ''.join(p.read_text() for p in (ROOT / 'host/model/objects').glob('*.tbl.h'))))
    total = 0
    for path in (ROOT / 'docs/reference/blocks').glob('*.hcl'):
        text, count = re.subn(rf'\b({names}) *= "\d+[smh]"', r'\1 = 7', path.read_text())
        check_equal(job_command(agent, 'run', '-output', text=text, code=0).count('means nanoseconds'), count)
        total += count
    assert total > 20


def test_service_with_an_undefined_variable_is_not_registered():
    agent = Agent().start()
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/sleep', 'args': ['600']}}
    jobs = {'valid': {'Address': '${attr.unique.network.ip-address}'}, 'address': {'Address': '${meta.ip}'}, 'name': {'Name': 'a-${meta.rack}'}}
    for name, fields in jobs.items():
        service = {'Name': name, 'Provider': 'nomad', 'PortLabel': 'p'} | fields
        group = {'Name': 'g', 'Networks': [{'DynamicPorts': [{'Label': 'p'}]}], 'Services': [service], 'Tasks': [task]}
        agent.put('/v1/jobs', {'Job': {'ID': name, 'TaskGroups': [group]}})
    for name in 'address', 'name':
        agent.until(lambda: 'has an undefined variable' in agent.get(f'/v1/jobs/health?job={name}')[0]['Reason'], f'the fault of {name}')
    agent.until(lambda: agent.get('/v1/service/valid'), 'the service')
    check_equal([service['ServiceName'] for service in agent.get('/v1/services')[0]['Services']], ['valid'])
