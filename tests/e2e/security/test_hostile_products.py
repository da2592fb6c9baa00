# SPDX-License-Identifier: Apache-2.0
"""The agent does not copy one large value of a job for each of its many blocks."""
import json
import pathlib
import re
import shutil

import pytest

from lib import Agent, Failure, check_contains
from lib.hostile import job_events, job_submit, shell
from lib.registry import Registry

LARGE = '${X}' * 20  # 2 MB on the node
COUNT = 100
GROWTH_MAX_MB = 150


class Node:
    def __init__(self, config=''):
        self.agent = Agent(config=config).start()
        self.before = self.peak_megabytes()

    def peak_megabytes(self):
        return int(re.search(r'VmHWM:\s*(\d+)', pathlib.Path(f'/proc/{self.agent.proc.pid}/status').read_text())[1]) >> 10

    def run(self, task=(), group=()):
        """Starts a job whose variables have 1 MB."""
        task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/sleep', 'args': ['3600']},
                'Env': {f'V{i}': '${NOMAD_META_X}' for i in range(8)} | {'X': '${NOMAD_META_X}'}, **dict(task)}
        group = {'Name': 'g', 'Tasks': [task], 'Networks': [{'DynamicPorts': [{'Label': 'p'}]}], **dict(group)}
        self.agent.call('PUT', '/v1/jobs', {'Job': {'ID': 'j', 'Meta': {'X': 'x' * 100000}, 'TaskGroups': [group]}})
        self.agent.until(lambda: self.agent.allocs('j', 'running'), 'the task')

    def checks(self):
        return self.agent.get(f'/v1/client/allocation/{self.agent.allocs("j")[0]["ID"]}/checks')

    def check_memory(self):
        assert self.peak_megabytes() - self.before < GROWTH_MAX_MB


def service(count, header=None, **members):
    checks = [{'Name': f'c{i}', 'Type': 'http', 'Path': '/', 'Interval': 10**12, 'Timeout': 10**9, 'Header': header} for i in range(count)]
    return {'Services': [{'Name': 's', 'Provider': 'nomad', 'PortLabel': 'p', 'Checks': checks, **members}]}


@pytest.mark.parametrize('blocks', [{'task': service(COUNT, Address=LARGE)}, {'task': service(1, {LARGE: ['v'] * COUNT})},
                                    {'group': service(COUNT, Name='${NOMAD_META_X}' * 9)}], ids=['address', 'header', 'name'])
def test_texts_of_a_service(blocks):
    node = Node()
    node.run(**blocks)
    node.checks()
    node.check_memory()
    check_contains(node.agent.log.read_text(), 'is longer than 1024 bytes')


def test_checks_of_a_plan():
    """The node checks the plan, because it renames a running group."""
    def plan(command='/bin/true', **task):
        group = {'Name': 'new', 'Volumes': {'v': {'Name': 'v', 'Type': 'host', 'Source': 'v', 'ReadOnly': True}},
                 'Tasks': [{'Name': 't', 'Driver': 'exec', 'Config': {'command': command}, **task}]}
        assert not node.agent.call('PUT', '/v1/job/j/plan', {'Job': {'ID': 'j', 'TaskGroups': [group]}})['FailedTGAllocs']
        node.check_memory()

    node = Node('client {\n host_volume "v" {\n path = "/usr/share"\n}\n}')
    node.run()
    plan(Env={'X': 'x' * 100000} | {f'V{i}': '${X}' for i in range(5)},
         VolumeMounts=[{'Volume': 'v', 'Destination': f'/${{NOMAD_TASK_NAME}}{i}'} for i in range(COUNT)])
    plan('local/script', Env={'X': 'x' * 3000, 'PATH': ':'.join(['/'] * 2000)},
         Templates=[{'DestPath': f'local/{name}', 'EmbeddedTmpl': '#!/usr/bin/env missing\n'} for name in ['script', *(f'${{X}}{i}' for i in range(40))]])

    # The answer does not show the names in a folder that only the agent can enter.
    folder = pathlib.Path('/etc/closed')
    folder.mkdir(mode=0o700)
    shutil.chown(folder, 'nomad')
    plan('/etc/closed/missing')
    folder.chmod(0o755)
    with pytest.raises(Failure, match='will not find the program'):
        plan('/etc/closed/missing')


def test_watches_of_secrets():
    node = Node()
    for path in 'nomad/jobs/j', 'nomad/jobs/j/g':
        node.agent.cli('var', 'put', path, 'n=0')
    paths = ['nomad/jobs/j'] * COUNT + ['nomad/jobs/j/${NOMAD_GROUP_NAME}']
    node.run({'Secrets': [{'Name': f's{i}', 'Provider': 'nomad', 'Path': path, 'ChangeMode': 'rollout'} for i, path in enumerate(paths)]})
    node.agent.cli('var', 'purge', 'nomad/jobs/j/g')
    node.agent.until(lambda: 'nomad/jobs/j/g KEY=VALUE' in node.agent.log.read_text(), 'the last watch')
    node.check_memory()


@pytest.mark.full
def test_watches_of_artifacts():
    node, server, count = Node(), Registry(), 40
    server.files['/file'] = b'old'
    node.run({'Artifacts': [{'GetterSource': f'http://{server.address}/file', 'RelativeDest': f'local/{i}', 'Refresh': 'change',
                             'RefreshInterval': 10**9, 'ChangeMode': 'noop'} for i in range(count)]})
    server.files['/file'] = b'new'
    alloc = node.agent.allocs('j')[0]['ID']
    for i in range(count):
        node.agent.until(lambda: 'new' in node.agent.cli('alloc', 'fs', alloc, f't/local/{i}/file'), 'the turn of each artifact')
    node.check_memory()


def template_repeat(agent, call, count):
    """Returns the events of a small task whose template repeats a call with different numbers."""
    text = json.dumps('{{ range loop %d }}{{ $unused := %s }}{{ end }}' % (count, call))
    job_submit(agent, 'watcher', shell('true'), memory=16, task=f'template {{\n destination = "local/a"\n data = {text}\n}}')
    return job_events(agent, 'watcher')


@pytest.mark.parametrize('call, count, limit', [('nomadService 1 (print .) "other.s"', 250, '33554432 bytes of watched data'),
                                                ('nomadVarList (printf "%10000d" .)', 2000, '33554432 bytes of watched data'),
                                                ('nomadService 1 (print .) "other.s"', 2000, '256 calls')], ids=['values', 'keys', 'selections'])
def test_watches_of_a_template(call, count, limit):
    node = Node()
    node.run(service(0, Tags=[f'{i:01000}' for i in range(150)]))
    node.agent.until(lambda: node.agent.get('/v1/service/s'), 'the service')
    check_contains(template_repeat(node.agent, call, count), f'more than {limit}')
    node.check_memory()


def test_equal_requests_share_a_watch():
    call = 'print (nomadServices (print .)) (nomadVarExists (print "nomad/jobs@default." .)) (nomadVarList (print "nomad/jobs@." .))'
    check_contains(template_repeat(Agent().start(), call, 10001), 'Task started')
