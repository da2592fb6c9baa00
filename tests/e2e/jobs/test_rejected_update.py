# SPDX-License-Identifier: Apache-2.0
"""An update whose configuration the driver rejects does not stop running processes."""
import json
import os
import pathlib
import re
import resource
import shutil
import socket
import subprocess
import time

import pytest

from lib import Agent, Failure, check_contains, check_equal, cluster_start
from lib.consul import Consul
from lib.engine import Engine
from lib.installed import launcher_allow
from lib.kube import Kube
from lib.podman import Podman
from lib.sandbox import mount
from lib.script_jobs import NO_RESTART, QUICK_UPDATE, folder_serve, job_submit, wait_for_deployment, wait_for_event, wait_for_new_alloc
from lib.vault import Vault

SLEEP = {'command': '/bin/sh', 'args': ['-c', 'echo $$ > local/pid; exec sleep 600']}
TEMPLATE = {'EmbeddedTmpl': 'folder=/tmp', 'DestPath': 'local/env', 'Envvars': True}
# Each row has members of the job, members of the new task, and the reason of the rejection.
UPDATES = {
    'key': ({}, {'Config': SLEEP | {'workdir': '/tmp'}}, "did you mean 'work_dir'"),
    'value': ({}, {'Config': SLEEP | {'work_dir': 'tmp'}}, 'work_dir must be absolute'),
    'variable': ({}, {'Config': SLEEP | {'args': ['${folder}']}}, 'no variable named "folder"'),
    'template': ({}, {'Config': SLEEP | {'workdir': '${folder}'}, 'Templates': [TEMPLATE]}, "'workdir' is not known"),
    'spread': ({'Spreads': [{'Attribute': '${node.unique.id}', 'Weight': 100}]}, {'Config': SLEEP | {'args': '1'}}, 'expected a list'),
    'path': ({}, {'Config': SLEEP, 'Templates': [TEMPLATE | {'DestPath': 'private/env'}]}, 'belongs to the agent'),
    'system': ({'Type': 'system'}, {'Config': {}}, 'is required'),
    'at-once': ({'Update': {'MaxParallel': 0}}, {'Config': SLEEP | {'work_dir': 'tmp'}}, 'work_dir must be absolute'),
    'unstable': ({'Update': {'MaxParallel': 0}}, {'Config': {}}, 'is required'),
}
# These updates stop allocations without a replacement. Each row has the name of the job, and members of the job and of the group.
ELSEWHERE = {'Constraints': [{'LTarget': '${node.class}', 'Operand': '=', 'RTarget': 'other'}]}
UNCHECKED = [('key', {}, {'Name': 'h'}), ('at-once', {}, {'Name': 'h'}), ('system', {}, {'Name': 'h'}), ('system', ELSEWHERE, {}),
             ('system', {}, ELSEWHERE), ('system', {'Datacenters': ['other']}, {})]


@pytest.mark.full
def test_old_processes_survive():
    (server,), _ = cluster_start(1, 2)

    def submit(name, task, job={}, group={}):
        task = {'Name': 't', 'Driver': 'raw_exec', 'Resources': {'CPU': 10, 'MemoryMB': 16}} | task
        group = {'Name': 'g', 'Tasks': [task], 'Update': {'MinHealthyTime': 10**8}} | group
        server.call('PUT', '/v1/jobs', {'Job': {'ID': name, 'TaskGroups': [group]} | UPDATES[name][0] | job})

    def wait_for_success(name, version):
        if name in ('at-once', 'unstable'):  # These jobs have no deployments.
            server.until(lambda: [a['JobVersion'] for a in server.allocs(name, 'running')] == [version], f'version {version} of {name}')
            return
        server.until(lambda: any((d['JobVersion'], d['Status']) == (version, 'successful') for d in server.get(f'/v1/job/{name}/deployments')),
                     f'version {version} of {name}', 90)

    def find_processes(name):
        return {a['ID']: server.cli('alloc', 'exec', '-i=false', a['ID'], '/bin/sh', '-c', 'kill -0 $(cat local/pid) && cat local/pid')
                for a in server.allocs(name, 'running')}

    for name in UPDATES:
        submit(name, {'Config': SLEEP})
    before = {}
    for name, (_, task, _) in UPDATES.items():
        wait_for_success(name, 0)
        before[name] = find_processes(name)
        assert before[name]
        for _, job, group in (row for row in UNCHECKED if row[0] == name):
            with pytest.raises(Failure, match="would stop running allocations.*did you mean 'work_dir'"):
                submit(name, UPDATES['key'][1], job, group)
        for wrong, reason in UPDATES[name][1:], ({'Driver': 'rawexec'}, 'has the driver'):
            with pytest.raises(Failure, match='would stop running allocations.*' + reason.replace('"', '.+')):
                submit(name, wrong, group={'Name': 'h'})
        submit(name, task)
    for name, (_, _, reason) in UPDATES.items():
        new = server.until(lambda: next((a for a in server.allocs(name) if (a['DeploymentStatus'] or {}).get('Healthy') is False), None),
                           f'the rejection of {name}')
        check_contains(' '.join(e['DisplayMessage'] for e in new['TaskStates']['t']['Events']), reason)
        check_equal(find_processes(name), before[name])
        server.until(lambda: check_equal(server.get(f'/v1/jobs/health?job={name}')[0]['State'], 'degraded') or True, f'the health of {name}')
        if name == 'unstable':  # The current version has the same mistake.
            with pytest.raises(Failure, match='would stop running allocations'):
                submit(name, UPDATES[name][1], group={'Name': 'h'})
        # A value from a template is unknown before the start, and must not block the update.
        submit(name, {'Config': SLEEP | {'args': ['-c', 'cd ${folder} && exec sleep 600']}, 'Templates': [TEMPLATE]})
    for name in UPDATES:
        wait_for_success(name, 2)
        server.until(lambda: {a['JobVersion'] for a in server.allocs(name, 'running')} == {2}, f'the end of the old tasks of {name}')
    check_contains(server.cli('job', 'revert', 'at-once', '1', code=1), 'rejected by its node', 'work_dir must be absolute')
    server.cli('job', 'revert', 'at-once', '0', code=0)
    submit('value', {'Config': SLEEP}, group={'Name': 'h'})
    submit('key', UPDATES['key'][1], group={'Name': 'h', 'Update': {'Prefetch': False}})


@pytest.mark.parametrize('kind, count', [('sysbatch', 1), ('batch', 2)])
@pytest.mark.full_cases('batch-2')
def test_batch_work_survives_on_a_node_that_rejects(kind, count):
    (server,), _ = cluster_start(1, 2)
    good, bad = (node['ID'] for node in server.get('/v1/nodes'))
    for node, folder in (good, '/tmp'), (bad, 'tmp'):
        server.cli('node', 'meta', 'apply', '-node-id', node, f'folder={folder}')
        server.until(lambda: server.get(f'/v1/node/{node}')['Meta'].get('folder'), 'the metadata')

    def run(folder, code):
        return server.cli('job', 'run', server.job_file(
            f'job "j" {{\ntype = "{kind}"\ngroup "g" {{\ncount = {count}\nconstraint {{\ndistinct_hosts = true\n}}\n'
            f'task "t" {{\ndriver = "raw_exec"\nconfig {{\ncommand = "/bin/sleep"\nargs = ["600"]\n'
            f'work_dir = "{folder}"\n}}\n}}\n}}\n}}\n'), code=code)

    def wait_for_versions(versions):
        server.until(lambda: {a['NodeID']: a['JobVersion'] for a in server.allocs('j', 'running')} == versions, f'the versions {versions}')

    run('/', 0)
    wait_for_versions({good: 0, bad: 0})
    old = next(a['ID'] for a in server.allocs('j') if a['NodeID'] == bad)
    # The servers refuse the update if the consent of the other node comes too late.
    server.until(lambda: run('${meta.folder}', None) and server.get('/v1/job/j')['Version'] == 1, 'the update')
    wait_for_versions({good: 1, bad: 0})
    new = next(a['ID'] for a in server.allocs('j') if (a['NodeID'], a['JobVersion']) == (bad, 1))
    wait_for_event(server, new, 'Alloc Unhealthy')
    server.until(lambda: [(h['State'], 'must be absolute' in h['Reason']) for h in server.get('/v1/jobs/health?job=j')] == [('degraded', True)],
                 'the health')
    server.cli('alloc', 'exec', '-i=false', old, '/bin/true')
    check_contains(run('${meta.folder}', 1), 'rejected by its node', 'work_dir must be absolute')
    run('/usr', 0)
    wait_for_versions({good: 2, bad: 2})
    if kind == 'batch':  # Both replacements go to one node, and cannot download their artifact.
        job = server.get('/v1/job/j')
        job['TaskGroups'][0]['Constraints'] = [{'LTarget': '${node.unique.id}', 'Operand': '=', 'RTarget': good}]
        job['TaskGroups'][0]['Tasks'][0]['Artifacts'] = [{'GetterSource': 'http://127.0.0.1:1/file', 'RelativeDest': 'local/'}]
        server.put('/v1/jobs', {'Job': job})
        server.until(lambda: sum(a['JobVersion'] == 3 and 'Prefetch Failed' in str(a) for a in server.allocs('j')) == 2, 'the failed downloads')
        wait_for_versions({good: 2, bad: 2})
        for alloc in server.allocs('j', 'running'):
            server.cli('alloc', 'exec', '-i=false', alloc['ID'], '/bin/true')
        job['TaskGroups'][0]['Tasks'][0]['Env'] = {'version': '4'}
        server.put('/v1/jobs', {'Job': job | {'AllOrNothing': True}})
        wait_for_versions({})


def test_launcher_checks_its_policy_before_the_stop():
    os.makedirs('/srv/data', exist_ok=True)
    launcher_allow(folders='/srv/data')
    agent = Agent(config='client {\n host_volume "v" { path = "/srv/data" }\n}').start()

    def submit(user='', name='g', **mount):
        task = {'Name': 't', 'Driver': 'exec', 'User': user, 'Config': {'command': '/bin/sh', 'args': ['-c', 'echo up; sleep 600']},
                'KillTimeout': 10**8, 'VolumeMounts': [{'Volume': 'v', 'Destination': '/data', 'ReadOnly': True} | mount]}
        group = {'Name': name, 'Tasks': [task], 'Update': {'MinHealthyTime': 10**8}, 'Volumes': {'v': {'Name': 'v', 'Type': 'host', 'Source': 'v'}}}
        agent.put('/v1/jobs', {'Job': {'ID': 'j', 'TaskGroups': [group]}})
        version = agent.get('/v1/job/j')['Version']
        return agent.until(lambda: next((a['ID'] for a in agent.allocs('j') if a['JobVersion'] == version), None), f'version {version}')

    old = submit()
    agent.wait_for_log(old, 'up')
    for key, change in {'writable': {'ReadOnly': False}, 'propagation': {'PropagationMode': 'host-to-task'}, 'users': {'user': 'games'}}.items():
        with pytest.raises(Failure, match=f"not allowed by '{key}'"):
            submit(name='h', **change)
        check_contains(wait_for_event(agent, submit(**change), 'Failed Validation'), f"not allowed by '{key}'")
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    agent.wait_for_log(submit(Destination='/other'), 'up')
    launcher_allow(writable='/srv/data', users='games')
    agent.wait_for_log(submit('games', ReadOnly=False), 'up')


def update_submit(agent, task, **group):
    """Submits a version of the job j, and returns the ID of its allocation."""
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/sleep', 'args': ['600']}, 'KillTimeout': 10**8} | task
    agent.put('/v1/jobs', {'Job': {'ID': 'j', 'TaskGroups': [{'Name': 'g', 'Tasks': [task], 'Update': {'MinHealthyTime': 10**8}} | group]}})
    version = agent.get('/v1/job/j')['Version']
    return agent.until(lambda: next((a['ID'] for a in agent.allocs('j') if a['JobVersion'] == version), None), f'version {version}')


def bridge_with_port(port):
    return {'Networks': [{'Mode': 'bridge', 'ReservedPorts': [{'Label': 'own', 'Value': port}]}]}


def test_node_checks_networks_and_programs_before_the_stop():
    agent = Agent(config='client {\n bridge_network_name = "other"\n}').start()
    old = update_submit(agent, {})
    wait_for_event(agent, old, 'Started')

    def check_refusal(reason, task, **group):
        new = update_submit(agent, task | {'Env': {'CASE': reason}}, **group)
        agent.until(lambda: reason in str(agent.get(f'/v1/allocation/{new}')['TaskStates']), reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')

    identity = {'Name': 'i', 'Audience': ['a'], 'File': True, 'Filepath': 'private/i'}
    check_refusal("'private/i' is in", {'Identities': [identity]})
    template = {'SourcePath': 'private/s', 'DestPath': 'local/d'}
    check_refusal("'private/s' is in", {'Templates': [template]})
    template = TEMPLATE | {'DestPath': 'private/${NOMAD_TASK_NAME}'}
    check_refusal('belongs to the agent', {'Templates': [template]})
    check_refusal("the bridge 'other'", {}, **bridge_with_port(9201))
    launcher_allow(networks='other')
    with socket.create_server(('', 9200)):
        check_refusal('a service of the machine', {}, **bridge_with_port(9200))
    check_refusal('the agent of this node listens', {}, **bridge_with_port(agent.get('/v1/agent/self')['config']['Ports']['HTTP']))
    check_refusal("not allowed by 'propagation'", {'CSIPluginConfig': CSI_PLUGIN})
    check_refusal('not a valid ID', {'CSIPluginConfig': CSI_PLUGIN | {'ID': '.p'}})
    check_refusal("not allowed by 'users'", {'Driver': 'raw_exec', 'User': 'games'})
    launcher_allow(users='games')
    check_refusal("not allowed by 'programs'", {'Driver': 'raw_exec', 'User': 'games'})
    launcher_allow(programs='/bin/sleep')
    for user in 'games', 'nomad':
        wait_for_event(agent, update_submit(agent, {'Driver': 'raw_exec', 'User': user}, **bridge_with_port(9200)), 'Started')
    launcher_allow(propagation='bidirectional', writable='/dev')
    wait_for_event(agent, update_submit(agent, {'CSIPluginConfig': CSI_PLUGIN}), 'Task Setup')


def test_launcher_checks_the_process_before_the_stop():
    agent = Agent(config='plugin "exec" {\n config { allow_caps = ["net_raw"] }\n}').start()
    old = update_submit(agent, {})
    wait_for_event(agent, old, 'Started')
    sleep = {'command': '/bin/sleep', 'args': ['600']}
    tasks = {'capabilities': {'Config': sleep | {'cap_add': ['net_raw']}},
             'cgroups': {'Driver': 'raw_exec', 'Config': sleep | {'cgroup_v2_override': 'other'}},
             'users': {'Driver': 'qemu', 'User': 'games', 'Config': {'image_path': 'local/disk', 'args': ['-S']},
                       'Templates': [{'EmbeddedTmpl': 'x' * 512, 'DestPath': 'local/disk'}]}}
    for key, task in tasks.items():
        new = update_submit(agent, task)
        agent.until(lambda: f"not allowed by '{key}'" in str(agent.get(f'/v1/allocation/{new}')['TaskStates']), key)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    launcher_allow(capabilities='net_raw', users='games', programs='/bin/sh')
    late = LATE | {'Driver': 'raw_exec', 'User': 'games', 'Config': {'command': '${shell}', 'args': ['-c', 'sleep 600']}}
    for task in tasks['capabilities'], tasks['users'], late:
        wait_for_event(agent, update_submit(agent, task), 'Started')


def test_node_checks_the_length_of_variables_before_the_stop():
    agent = Agent().start()
    old = update_submit(agent, {})
    wait_for_event(agent, old, 'Started')
    text = 'x' * (32 * os.sysconf('SC_PAGESIZE'))
    long, raw = {'Env': {'A': text[2:]}}, {'Driver': 'raw_exec'}
    script = {'Config': {'command': '/bin/sh', 'args': ['-c', text]}}
    java = {'Driver': 'java', 'Config': {'class': 'A', 'jvm_options': [text]}}
    disk = {'image_path': 'local/disk', 'args': ['-S']}
    qemu = {'Driver': 'qemu', 'Config': disk | {'args': ['-name', text]},
            'Templates': [{'EmbeddedTmpl': 'x' * 512, 'DestPath': 'local/disk'}]}
    for task in long, long | raw, script, script | raw, java, qemu:
        new = f'/v1/allocation/{update_submit(agent, task)}'
        agent.until(lambda: 'too long' in str(agent.get(new)['TaskStates']), 'refusal')
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    for task in ({'Env': {'A': text[3:]}}, long | qemu | {'Config': disk},
                 long | {'Templates': [TEMPLATE | {'EmbeddedTmpl': 'A=short'}]},
                 long | raw | {'Config': SLEEP | {'denied_envvars': ['A']}}):
        wait_for_event(agent, update_submit(agent, task), 'Started')


@pytest.mark.parametrize('driver', ['exec', 'docker', 'podman'])
@pytest.mark.full_cases('podman', 'docker')
def test_node_checks_the_size_of_the_process_before_the_stop(driver):
    resource.setrlimit(resource.RLIMIT_STACK, (8 << 20, resource.RLIM_INFINITY))
    config = {'command': '/bin/sh', 'args': ['-c', 'echo up; sleep 600']}
    if driver != 'exec':
        (Engine() if driver == 'docker' else Podman()).start().create_image('localhost/web:1')
        config |= {'image': 'localhost/web:1', 'network_mode': 'none'}
    agent = Agent().start()

    def submit(count, length=100_000, value='${NOMAD_META_text}', **members):
        env = {f'V{i}': value for i in range(count)}
        return update_submit(agent, {'Driver': driver, 'Config': config, 'Env': env,
                                     'Meta': {'text': 'x' * length}} | members)

    old = submit(18)
    agent.wait_for_log(old, 'up')
    for size, reason in {(20,): 'too long together', (45, 1, 'x' * 100_000): 'variables', (2000,): 'MiB',
                         (1, 32 * os.sysconf('SC_PAGESIZE')): 'is too long'}.items():
        new = f'/v1/allocation/{submit(*size)}'
        agent.until(lambda: reason in str(agent.get(new)['TaskStates']), reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    shorter = TEMPLATE | {'EmbeddedTmpl': 'V0=a\nV1=b'}
    agent.wait_for_log(submit(20, Templates=[shorter]), 'up')
    if driver != 'exec':
        stack = {'ulimit': [{'stack': str(16 << 20), 'nofile': '1024', 'nproc': '4096'}]}
        agent.wait_for_log(submit(20, Config=config | stack), 'up')


def test_launcher_checks_pid_mode_before_the_stop():
    launcher_allow(users='nomad')
    agent = Agent(config='client {\n options = { "user.denylist" = "root" }\n}\n'
                         'plugin "exec" {\n config { hardened = false }\n}').start()
    old = update_submit(agent, {})
    wait_for_event(agent, old, 'Started')
    task = {'Config': {'command': '/bin/sleep', 'args': ['600'], 'pid_mode': 'host'}}
    update_submit(agent, task | {'User': 'nomad'})
    agent.until(lambda: 'private process namespace' in str(agent.allocs('j')), 'refusal')
    agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    wait_for_event(agent, update_submit(agent, task), 'Started')


def test_launcher_checks_default_pid_mode_before_the_stop():
    launcher_allow(users='nomad')
    agent = Agent(config='client {\n options = { "user.denylist" = "root" }\n}\n'
                         'plugin "exec" {\n config { default_pid_mode = "host" }\n}')
    old = update_submit(agent.start(), {})
    wait_for_event(agent, old, 'Started')
    update_submit(agent, {'User': 'nomad'})
    agent.until(lambda: 'private process namespace' in str(agent.allocs('j')), 'refusal')
    agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    late = {'User': 'nomad', 'Templates': [TEMPLATE | {'EmbeddedTmpl': 'mode=private'}],
            'Config': {'command': '/bin/sleep', 'args': ['600'], 'pid_mode': '${mode}'}}
    wait_for_event(agent, update_submit(agent, late), 'Started')


def test_node_checks_the_denial_of_metadata_before_the_stop():
    root = pathlib.Path('/sys/fs/cgroup')
    root = root if (root / 'cgroup.controllers').exists() else root / 'unified'
    (root / 'nomad_no_metadata').mkdir(exist_ok=True)
    mount('none', root / 'nomad_no_metadata', 'tmpfs')  # No program can be attached.
    agent = Agent()
    (agent.etc / 'plugins').mkdir(exist_ok=True)
    (agent.etc / 'plugins/node-env_acme.so').write_text('The cloud is unknown.')
    old = update_submit(agent.start(), {'Driver': 'raw_exec'})
    wait_for_event(agent, old, 'Started')
    update_submit(agent, {})
    agent.until(lambda: 'cannot deny metadata' in str(agent.allocs('j')), 'refusal')
    agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')


def test_node_checks_nft_before_the_stop():
    Engine().start().create_image('web:1')
    agent = Agent().start()
    container = {'Driver': 'docker', 'Config': {'image': 'web:1', 'args': ['sleep', '600'], 'network_mode': 'none'}}
    nft = pathlib.Path('/usr/sbin/nft')
    nft.unlink()
    wait_for_event(agent, update_submit(agent, {}), 'Started')
    old = update_submit(agent, {'Env': {'NEEDS_NFT': 'no'}})
    wait_for_event(agent, old, 'Started')
    for reason in "'nft' was not found", 'no nf_tables':
        new = update_submit(agent, container | {'Env': {'CASE': reason}})
        event = agent.until(lambda: next((e for e in agent.get(f'/v1/allocation/{new}')['TaskStates']['t']['Events']
                                          if reason in e['DisplayMessage']), None), reason)
        check_equal(event['Type'], 'Failed Validation')
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
        nft.write_text('#!/bin/sh\necho no nf_tables; exit 1\n')
        nft.chmod(0o755)
    agent.stop()
    (agent.etc / 'trusted.hcl').write_text('client {\n  options = { "metadata.namespaces" = "default" }\n}\n')
    wait_for_event(agent, update_submit(agent.start(), container), 'Started')


def test_update_warns_if_only_some_nodes_reject_it():
    server = Agent(config='client {\n options = { "protected.ports" = "9400" }\n}').start()
    Agent(name='other', join=server).spawn()

    def submit(name, port):
        task = {'Name': 't', 'Driver': 'raw_exec', 'Config': SLEEP, 'KillTimeout': 10**8}
        group = {'Name': name, 'Tasks': [task], 'Networks': [{'ReservedPorts': [{'Label': 'p', 'Value': port}]}]}
        job = {'ID': 'j', 'Type': 'system', 'TaskGroups': [group]}
        return server.put('/v1/jobs' if name == 'g' else '/v1/job/j/plan', {'Job': job})['Warnings']

    submit('g', 9300)
    server.until(lambda: len(server.allocs('j', 'running')) == 2, 'the tasks')
    # A busy node can miss the time limit of a question.
    server.until(lambda: re.search('cannot start on some nodes.*port 9400', submit('h', 9400)), 'the warning')
    check_equal(submit('h', 9401), '')


def test_listener_of_the_old_task_does_not_block_its_update():
    Podman().start().create_image('localhost/web:1')
    agent = Agent().start()
    config = {'image': 'localhost/web:1', 'network_mode': 'host', 'command': 'sh', 'args': ['-c', 'httpd -p 9200 && echo up; sleep 600']}
    agent.wait_for_log(update_submit(agent, {'Driver': 'podman', 'Config': config}), 'up')
    wait_for_event(agent, update_submit(agent, {}, **bridge_with_port(9200)), 'Started')


def test_qemu_checks_images_of_the_node_before_the_stop():
    os.makedirs('/srv/images')
    disk = pathlib.Path('/srv/images/disk')
    disk.write_text('x' * 512)
    disk.chmod(0o666)
    launcher_allow(writable=disk.parent)
    agent = Agent(config='plugin "qemu" {\n config { image_paths = ["/srv/images"] }\n}').start()

    def submit(path):
        return update_submit(agent, {'Driver': 'qemu', 'Config': {'image_path': path, 'args': ['-S']},
                                     'Templates': [{'EmbeddedTmpl': 'x' * 512, 'DestPath': 'local/disk'}]})

    old = submit('local/disk')
    wait_for_event(agent, old, 'Started')
    for path, reason in {'/etc/passwd': 'not in the allowed paths', '/srv/images/missing': 'No such file'}.items():
        new = submit(path)
        agent.until(lambda: reason in str(agent.get(f'/v1/allocation/{new}')['TaskStates']), reason)
        check_equal([a['ID'] for a in agent.allocs('j', 'running')], [old])
    for path in str(disk), '${NOMAD_TASK_DIR}/disk':
        wait_for_event(agent, submit(path), 'Started')


def test_podman_checks_read_only_volumes_before_the_stop():
    os.makedirs('/srv/data/inner')
    mount('none', '/srv/data/inner', 'tmpfs')
    Podman().start().create_image('localhost/web:1')
    agent = Agent(config='client {\n host_volume "outer" { path = "/srv/data" }\n'
                  ' host_volume "inner" { path = "/srv/data/inner" }\n}').start()
    task = {'Driver': 'podman', 'VolumeMounts': [{'Volume': 'v', 'Destination': '/data'}],
            'Config': {'image': 'localhost/web:1', 'network_mode': 'none',
                       'command': 'sleep', 'args': ['600']}}

    def submit(source):
        volume = {'Name': 'v', 'Type': 'host', 'Source': source, 'ReadOnly': True}
        return update_submit(agent, task, Volumes={'v': volume})

    old = update_submit(agent, {})
    wait_for_event(agent, old, 'Started')
    new = f'/v1/allocation/{submit("outer")}'
    agent.until(lambda: 'contains mounts' in str(agent.get(new)['TaskStates']), 'refusal')
    agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    wait_for_event(agent, submit('inner'), 'Started')


CSI_PLUGIN = {'ID': 'p', 'Type': 'node', 'MountDir': '/csi'}
LATE = {'Templates': [TEMPLATE | {'EmbeddedTmpl': 'folder=/tmp\nshell=/bin/sh\ntag=1\nnet=none\nmode=private\nuser=nobody\nmount=local:/c'}],
        'Env': {'mode': 'replaced by the template', 'user': 'root'}}
MOUNTED = {'VolumeMounts': [{'Volume': 'v', 'Destination': '/data'}]}
READ_ONLY_MOUNT = {'Volume': 'read-only', 'Destination': '/data'}
# Each row has members of the new config, members of its task, and the reason of the rejection.
CONTAINER_UPDATES = [({'privileged': True}, {}, 'privileged'), ({'volumes': ['/srv:/srv']}, {}, 'volumes are not enabled'),
                     ({'volumes': ['../../a:/a']}, {}, 'volumes are not enabled'), ({'volumes': ['/a']}, {}, 'source:target'),
                     ({}, {'CSIPluginConfig': CSI_PLUGIN | {'MountDir': 'csi'}}, 'absolute path'),
                     ({'hostname': 'a' * 65}, {}, 'hostname has 65 bytes'),
                     ({'ulimit': [{'nofiles': '64'}]}, {}, 'no limit "nofiles"'),
                     ({'ulimit': [{'nofile': '64:32'}]}, {}, 'smaller number first'),
                     ({'ulimit': [{'core': '-1:32'}]}, {}, 'smaller number first'),
                     ({'ulimit': [{'nofile': '-1'}]}, {}, 'not -1 for nofile'),
                     ({'ulimit': [{'nofile': f'64:{1 << 32}'}]}, {}, 'such a high ulimit'),
                     ({'ulimit': [{'nofile': f'64:{1 << 32}'}], 'network_mode': 'bridge', 'sysctl': [{'net.ipv4.conf.eth0.rp_filter': '2'}]}, {},
                      'such a high ulimit'),
                     ({'sysctl': [{'net.core.somaxconn': 'many'}]}, {}, 'correct it in sysctl'),
                     ({'cap_drop': ['net_admn']}, {}, 'cap_drop'),
                     ({'volumes': ['${mount}', '/srv:/srv']}, LATE, '"/srv"'),
                     ({'volumes': ['local:a']}, {}, 'absolute path'), ({'volumes': ['local:/local']}, {}, 'two mounts'),
                     ({'volumes': ['local:/data/']}, MOUNTED, 'two mounts'), ({'extra_hosts': ['db=10.0.0.1']}, {}, 'extra_hosts'),
                     ({'image': 'localhost/web:${tag}', 'network_mode': '${net}', 'privileged': True}, LATE, 'privileged')]
DRIVER_UPDATES = {
    'docker': CONTAINER_UPDATES + [({'work_dir': 'tmp'}, {}, 'work_dir'), ({'volumes': ['local:/a:ro,noexec']}, {}, '"noexec"'),
                                   ({'devices': [{'host_path': '/dev/mem'}]}, {}, 'allow_devices'),
                                   ({'cpuset_cpus': '4000'}, {}, 'cpuset_cpus'), ({'image': 'localhost/web:'}, {}, 'empty tag'),
                                   ({'image': 'localhost/web:1:2'}, {}, 'two tags'),
                                   ({'network_mode': 'host', 'sysctl': [{'net.core.somaxconn': '999'}]}, {}, 'network of the node'),
                                   ({'shm_size': -1}, {}, 'shm_size is negative'), ({}, {'Env': {'': 'a'}}, 'has no name'),
                                   ({'mount': [{'source': 'local/a', 'target': '/a'}]}, {}, 'type = "bind"'),
                                   ({'mount': [{'type': 'tmpfs', 'target': '/a', 'tmpfs_options': [{'size': -1}]}]}, {}, 'size is negative'),
                                   ({'cgroupns': 'own'}, {}, 'cgroupns'), ({'populate_volumes': ['/a']}, MOUNTED, 'populate_volumes'),
                                   ({'populate_volumes': ['/data']}, {'VolumeMounts': [READ_ONLY_MOUNT]}, 'populate_volumes'),
                                   ({'image': 'localhost/data:1', 'require_mounts': True}, MOUNTED, 'VOLUME /c')],
    'podman': CONTAINER_UPDATES + [({'shm_size': 'big'}, {}, 'not a valid size'), ({'tty': True}, {}, 'tty'),
                                   ({'devices': ['/dev/mem']}, {}, 'allow_devices'),
                                   ({'network_mode': 'bridge', 'ports': ['htp']}, {}, 'not found')],
    'exec': [({'cap_add': ['sys_admin']}, {}, 'does not allow'), ({}, {'User': 'root'}, 'user.denylist'),
             ({'work_dir': 'tmp', 'args': ['${NOMAD_PORT_http}']}, {'Templates': [TEMPLATE]}, 'work_dir must be absolute'),
             ({'args': ['${FILE}']}, {}, '"FILE"'), ({'args': ['${meta.rak}']}, {}, '"rak"'),
             ({'args': ['${NOMAD_ALOC_DIR}']}, {}, 'NOMAD_ALLOC_DIR'),
             ({}, {'User': '0:0'}, 'user.denylist'), ({}, {'User': 'nomad'}, 'group of the agent'), ({}, {'User': 'daemon'}, 'denied_host_uids'),
             ({}, {'VolumeMounts': [READ_ONLY_MOUNT | {'PropagationMode': 'host-to-task'}]}, 'propagation.namespaces'),
             ({'command': '${shell}', 'pid_mode': '${mode}', 'work_dir': 'tmp'}, LATE, 'work_dir must be absolute')],
}


@pytest.mark.parametrize('driver', DRIVER_UPDATES)
@pytest.mark.full_cases('docker', 'podman')
def test_driver_checks_its_rules_before_the_stop(driver):
    config, valid = {'command': '/bin/sh', 'args': ['-c', 'echo up; sleep 600']}, {}
    late, missing = {'command': '${shell}', 'pid_mode': '${mode}'}, ({}, {'User': 'missing'})
    if driver != 'exec':
        engine = (Engine() if driver == 'docker' else Podman()).start()
        engine.create_image('localhost/web:1')
        config |= {'image': 'localhost/web:1', 'network_mode': 'none'}
        valid = {'volumes': ['local:/a', '../alloc/data:/b'], 'hostname': 'a' * 64,
                 'sysctl': [{'net.core.somaxconn': '999', 'net.ipv4.tcp_rmem': '4096 8192 16384'}]}
        late = {'image': 'localhost/web:${tag}', 'network_mode': '${net}', 'ports': ['ignored'], 'volumes': ['${mount}']}
        missing = {'image': 'localhost/missing:1', 'command': '${shell}'}, LATE
    if driver == 'docker':
        for command in (['create', '--name=base', 'localhost/web:1', 'true'], ['commit', '--change=VOLUME /data/ /c', 'base', 'localhost/data:1']):
            subprocess.run(engine.client_command(*command), env=engine.env, check=True)
        valid |= {'image': 'localhost/data:1', 'require_mounts': True, 'mount': [{'type': 'tmpfs', 'target': '/c'}], 'populate_volumes': ['/data'],
                  'extra_hosts': ['four: 10.0.0.1', 'six:::1']}
    os.makedirs('/srv/data', exist_ok=True)
    agent = Agent(config='plugin "exec" {\n config { denied_host_uids = "1" }\n}\nclient {\n host_volume "v" { path = "/srv/data" }\n}').start()

    def submit(change, members, name='g'):
        task = {'Name': 't', 'Driver': driver, 'Config': config | change, 'KillTimeout': 10**8} | members
        group = {'Name': name, 'Tasks': [task], 'Networks': [{'DynamicPorts': [{'Label': 'http'}]}], 'Update': {'MinHealthyTime': 10**8}}
        group['Volumes'] = {name: {'Name': name, 'Type': 'host', 'Source': 'v', 'ReadOnly': name != 'v'} for name in ('v', 'read-only')}
        agent.put('/v1/jobs', {'Job': {'ID': 'j', 'TaskGroups': [group]}})
        version = agent.get('/v1/job/j')['Version']
        return agent.until(lambda: next((a['ID'] for a in agent.allocs('j') if a['JobVersion'] == version), None), f'version {version}')

    def check_renamed(command, change, code):
        job = agent.get('/v1/job/j')
        job['TaskGroups'][0]['Name'] = 'h'
        job['TaskGroups'][0]['Tasks'][0]['Config'] |= change
        return agent.cli('job', command, '-json', '-', stdin=json.dumps({'Job': job}), code=code)

    old = submit({}, {})
    wait_for_deployment(agent, 'j', 0, 'successful')
    forbidden, _, reason = DRIVER_UPDATES[driver][0]
    check_contains(check_renamed('validate', forbidden, 1), 'would stop running', reason)
    check_contains(check_renamed('plan', forbidden, 255), 'would stop running', reason)
    if driver != 'exec':  # A plan downloads nothing, so it cannot miss an image.
        check_renamed('plan', {'image': 'localhost/missing:1'}, 1)
    if driver != 'exec':
        with pytest.raises(Failure, match='would stop running allocations.*not valid for a container'):
            submit({}, {'Name': 'my app'}, name='h')
    for change, members, reason in DRIVER_UPDATES[driver]:
        check_contains(wait_for_event(agent, submit(change, members), 'Failed Validation'), reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    with pytest.raises(Failure, match='would stop running allocations.*(?i:missing)'):
        submit(*(missing if driver == 'exec' else ({'image': 'localhost/Missing:1'}, {})), name='h')
    check_contains(wait_for_event(agent, submit(*missing), 'Prefetch Failed'), 'keeps running', 'missing')
    agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    valid |= {'cap_add': [''], 'cap_drop': ['']}
    agent.wait_for_log(submit(valid, {} if driver == 'exec' else MOUNTED), 'up')
    if driver == 'docker':
        agent.wait_for_log(submit(valid | {'mount': [], 'volumes': ['${mount}']}, LATE | MOUNTED), 'up')
    agent.wait_for_log(submit(late, LATE | ({'User': '${user}'} if driver == 'exec' else {})), 'up')


@pytest.mark.parametrize('driver', ['docker', 'podman'])
@pytest.mark.full_cases('docker')
def test_container_gets_each_accepted_form_of_a_ulimit(driver):
    (Engine() if driver == 'docker' else Podman()).start().create_image('localhost/web:1')
    agent = Agent().start()
    text = ',"soft":-1'
    config = {'image': 'localhost/web:1', 'network_mode': 'none', 'command': '/bin/sh',
              'args': ['-c', 'echo $(ulimit -s; ulimit -St; ulimit -Ht; ulimit -n) $0; sleep 600', text],
              'ulimit': [{'stack': '-1', 'cpu': '99:-12', 'RLIMIT_NOFILE': '77', 'nproc': '4096'}]}
    wait_for_event(agent, update_submit(agent, {}), 'Started')
    agent.wait_for_log(update_submit(agent, {'Driver': driver, 'Config': config}), f'unlimited 99 unlimited 77 {text}')


@pytest.mark.parametrize('driver', ['docker', 'podman'])
def test_unknown_capability_keeps_the_old_task_if_privileges_are_allowed(driver):
    (Engine() if driver == 'docker' else Podman()).start().create_image('localhost/web:1')
    agent = Agent(config=f'plugin "{driver}" {{\n config {{\n allow_privileged = true\n allow_caps = ["all"]\n}}\n}}').start()
    old = update_submit(agent, {})
    wait_for_event(agent, old, 'Started')
    config = {'image': 'localhost/web:1', 'network_mode': 'none', 'command': 'true', 'cap_add': ['net_admn'],
              'privileged': driver == 'docker'}  # Podman ignores the names for a privileged container.
    new = update_submit(agent, {'Driver': driver, 'Config': config})
    check_contains(wait_for_event(agent, new, 'Failed Validation').lower(), 'net_admn')
    agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')


def test_memory_options_of_podman_keep_the_old_task():
    Podman().start().create_image('localhost/web:1')
    agent = Agent().start()
    old = update_submit(agent, {})
    wait_for_event(agent, old, 'Started')
    for option, value in ('memory_swap', '48m'), ('memory_reservation', '100m'), ('memory_swappiness', 200):
        config = {'image': 'localhost/web:1', 'network_mode': 'none', 'command': 'true', option: value}
        new = update_submit(agent, {'Driver': 'podman', 'Config': config, 'Resources': {'MemoryMB': 64}})
        check_contains(wait_for_event(agent, new, 'Failed Validation'), option)
    agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')


def test_unknown_capability_of_exec_keeps_the_old_task():
    launcher_allow(capabilities='any')
    agent = Agent(config='plugin "exec" {\n config { allow_caps = ["all"] }\n}').start()
    old = update_submit(agent, {})
    wait_for_event(agent, old, 'Started')
    new = update_submit(agent, {'Driver': 'exec', 'Config': SLEEP | {'cap_add': ['net_admn']}})
    check_contains(wait_for_event(agent, new, 'Failed Validation'), 'no capability "net_admn"')
    agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')


def test_files_that_exceed_the_secrets_folder_keep_the_old_task():
    os.makedirs('/tmp/served/many')
    pathlib.Path('/tmp/served/big').write_bytes(os.urandom(1_500_000))
    for i in range(300):
        pathlib.Path(f'/tmp/served/many/{i}').write_text('x')
    shutil.make_archive('/tmp/served/many', 'gztar', '/tmp/served/many')
    url, agent = folder_serve('/tmp/served'), Agent(config='client {\n options {\n "secrets.pool_mb" = "100"\n}\n}').start()

    def submit(**members):
        task = {'Name': 't', 'Driver': 'exec', 'Config': SLEEP, 'KillTimeout': 10**8} | members
        agent.put('/v1/jobs', {'Job': {'ID': 'j', 'TaskGroups': [{'Name': 'g', 'Tasks': [task]}]}})
        version = agent.get('/v1/job/j')['Version']
        return agent.until(lambda: next(a['ID'] for a in agent.allocs('j') if a['JobVersion'] == version), 'the allocation')

    old = submit()
    wait_for_event(agent, old, 'Started')
    downloads = [{'Artifacts': [{'GetterSource': f'{url}/{name}', 'RelativeDest': 'secrets/'}]} for name in ('big', 'many.tar.gz')]
    for members in *downloads, {'Templates': [{'EmbeddedTmpl': '{{ range loop 1500 }}' + 'x' * 1000 + '{{ end }}', 'DestPath': 'secrets/a'}]}:
        new = submit(**members)
        agent.until(lambda: 'raise secrets in the block resources' in str(agent.get(f'/v1/allocation/{new}')['TaskStates']), 'the refusal')
        check_equal(agent.get(f'/v1/allocation/{old}')['ClientStatus'], 'running')
    new = submit(Resources={'MemoryMB': 1000, 'SecretsMB': 900})
    check_contains(wait_for_event(agent, new, 'Failed Validation'), 'secrets.pool_mb')
    wait_for_event(agent, submit(Resources={'SecretsMB': 4}, **downloads[0]), 'Started')


def test_template_that_cannot_render_keeps_the_old_task():
    os.mkdir('/tmp/secrets')
    pathlib.Path('/tmp/secrets/db').write_text('{"user": "app"}')
    agent = Agent(config='plugin "file" {\n config { dir = "/tmp/secrets" }\n}').start()

    def submit(text, path='local/a'):
        task = {'Name': 't', 'Driver': 'exec', 'Config': SLEEP, 'KillTimeout': 10**8,
                'Templates': [{'EmbeddedTmpl': text, 'DestPath': path}]}
        agent.put('/v1/jobs', {'Job': {'ID': 'j', 'TaskGroups': [{'Name': 'g', 'Tasks': [task]}]}})
        version = agent.get('/v1/job/j')['Version']
        return agent.until(lambda: next((a['ID'] for a in agent.allocs('j') if a['JobVersion'] == version), None), text)

    old = submit('a')
    wait_for_event(agent, old, 'Started')
    for text, reason in [('{{ if 0 }}{{ nope }}{{ end }}', 'not defined'),
                         ('{{ 1', 'unclosed action'), ('{{ template "x" }}', 'not defined'), ('{{ "A" | env "B" }}', 'want 1 got 2'),
                         ('{{ executeTemplate "a" }}', 'is disabled'), ('{{ secrets "valt:a" }}', 'no secret store'),
                         ('{{ env "NOMAD_ALLOC_INDEX" | add 1 }}', 'parseInt'),
                         ('{{ with secret "kv/a" }}{{ end }}', 'vault block'),
                         ('{{ envOrDefault "PORT" 8080 }}', 'expected string'), ('{{ range env "A" }}{{ end }}', "can't iterate"),
                         ('{{ $p := env "A" }}{{ add $p 1 }}', 'error calling add'), ('{{ mustEnv "MISSING" }}', 'MISSING is empty'),
                         ('{{ with nomadVar "nomad/jobs/j" }}{{ else }}{{ "a" "b" }}{{ end }}', 'non-function')]:
        check_contains(wait_for_event(agent, submit(text), 'Failed Validation'), reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    for text in 'A=b\nB: c', 'A={{ 1 }}\nB="c\n':
        new = update_submit(agent, {'Templates': [TEMPLATE | {'EmbeddedTmpl': text}]})
        check_contains(wait_for_event(agent, new, 'Failed Validation'), 'line 2 is invalid')
    for path in 'local/', '.', '${NOMAD_SECRETS_DIR}', '../alloc/data':
        check_contains(wait_for_event(agent, submit('a', path), 'Failed Validation'), 'is a folder')
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    for paths in ('local/a', 'local/a/b/c'), ('${NOMAD_TASK_DIR}/a/b', './local/a'):
        new = update_submit(agent, {'Templates': [{'EmbeddedTmpl': 'a', 'DestPath': path} for path in paths]})
        check_contains(wait_for_event(agent, new, 'Failed Validation'), 'is below the file of another template')
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    for source in 'app.tpl', '/etc/hosts', '${NOMAD_TASK_DIR}/app.tpl', 'local/a':
        new = update_submit(agent, {'Templates': [{'SourcePath': source, 'DestPath': 'local/a'}]})
        check_contains(wait_for_event(agent, new, 'Prefetch Failed'), 'no artifact provides it')
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    artifact = {'GetterSource': folder_serve('/tmp/secrets') + '/db'}
    new = update_submit(agent, {'Artifacts': [artifact], 'Templates': [{'SourcePath': 'local/db', 'DestPath': 'local/a'}]})
    wait_for_event(agent, new, 'Started')
    identity = {'Name': 'i', 'Audience': ['a'], 'File': True, 'Filepath': 'local/jwt'}
    new = update_submit(agent, {'Identities': [identity], 'Templates': [{'SourcePath': 'local/jwt', 'DestPath': 'local/a'}]})
    wait_for_event(agent, new, 'Started')
    wait_for_event(agent, submit('a', 'local/tmp/'), 'Started')
    agent.put('/v1/var/nomad/jobs/j', {'Items': {'port': '80'}})
    new = submit('{{ $v := nomadVar "nomad/jobs/j" }}{{ $v.port.Value }}:{{ (index $v "absent").Value }}')
    wait_for_event(agent, new, 'Started')
    check_equal(agent.cli('alloc', 'fs', new, 't/local/a'), '80:')
    templates = [{'EmbeddedTmpl': text, 'DestPath': f'local/{i}'} for i, text in enumerate(
        ['{{ file "local/db" | parseJSON }}', '{{ mustEnv "NOMAD_ALLOC_IP_p" }}'])]
    network = {'Mode': 'bridge', 'DynamicPorts': [{'Label': 'p'}]}
    wait_for_event(agent, update_submit(agent, {'Artifacts': [artifact], 'Templates': templates}, Networks=[network]), 'Started')
    templates = [{'EmbeddedTmpl': 'a', 'DestPath': path} for path in ('local/a', 'local/a.d/a', 'secrets/a/b')]
    wait_for_event(agent, update_submit(agent, {'Templates': templates}), 'Started')
    wait_for_event(agent, submit('{{ if "A" | env }}{{ secret "kv/a" }}{{ end }}{{ or 1 env }}{{ and 0 (plugin) }}'
                                 '{{ env "NOMAD_ALLOC_INDEX" | parseInt | add 1 }}{{ env "A" | sprig_add 1 }}'
                                 '{{ if 0 }}{{ template "x" }}{{ end }}{{ template "b" }}{{ define "b" }}{{ end }}'
                                 '{{ secret "" }}{{ secret "file:db" }}{{ define "a" }}{{ env }}{{ end }}'), 'Started')


@pytest.mark.parametrize('driver', ['exec', 'kubernetes'])
def test_overlong_text_keeps_the_old_task(driver):
    config = {'command': '/bin/sh', 'args': ['-c', 'sleep 600']}
    task = {'Name': 't', 'Driver': driver, 'Config': config, 'KillTimeout': 10**8, 'Env': {'A': 'a' * 64}}
    group = {'Name': 'g', 'Tasks': [task]}
    job = {'ID': 'j', 'TaskGroups': [group]}
    if driver == 'exec':
        agent = Agent().start()
        group['Networks'] = [{'Mode': 'bridge', 'Hostname': '${A}'}]
        changes = {'hostname has 65 bytes': {'A': 'a' * 65}}
    else:
        agent = Agent(config='plugin "kubernetes" {\n config {\n%s\n}\n}' % Kube().plugin_settings()).start()
        config['image'] = 'busybox:1'
        changes = {'A is too long': {'A': 'a' * 2**17}, 'too long together': {'A': 'a' * 120000} | dict.fromkeys('BCDEFGHI', '${A}')}
    agent.put('/v1/jobs', {'Job': job})
    old = agent.wait_for_alloc('j')['ID']
    for reason, env in changes.items():
        task['Env'] = env
        agent.put('/v1/jobs', {'Job': job})
        agent.until(lambda: reason in str(agent.allocs('j')), reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')


def test_pod_can_override_an_overlong_variable():
    agent = Agent(config='plugin "kubernetes" {\n config {\n%s\n}\n}' % Kube().plugin_settings()).start()
    config = {'image': 'busybox:1', 'command': '/bin/sh', 'args': ['-c', 'echo "[$AB]"; sleep 600']}

    def submit(value, **options):
        return update_submit(agent, {'Driver': 'kubernetes', 'Config': config | options, 'Env': {'AB': value}})

    wait_for_event(agent, submit(''), 'Started')
    long = 'a' * 2**17
    check_contains(wait_for_event(agent, submit(long, env=[{'A': '', 'ABC': ''}]), 'Failed Validation'), 'AB is too long')
    agent.wait_for_log(submit(long, env=[{'AB': 'option'}]), '[option]')
    pod = {'containers': [{'name': 't', 'env': [{'name': 'AB', 'value': 'pod'}]}]}
    agent.wait_for_log(submit(long, pod_spec=json.dumps(pod)), '[pod]')


def test_update_can_use_each_variable_of_a_started_task():
    agent = Agent().start()
    config = {'command': '/bin/sh', 'args': ['-c', 'cat /proc/$$/environ; echo @up; sleep 600']}
    task = {'Name': 't', 'Driver': 'exec', 'Config': config, 'KillTimeout': 10**8, 'Identity': {'Env': True},
            'Identities': [{'Name': 'other', 'Audience': ['a'], 'Env': True}]}
    network = {'Mode': 'bridge', 'DynamicPorts': [{'Label': 'http'}]}
    job = {'ID': 'j', 'TaskGroups': [{'Name': 'g', 'Tasks': [task], 'Networks': [network]}]}
    agent.put('/v1/jobs', {'Job': job})
    old = agent.wait_for_alloc('j')['ID']
    agent.wait_for_log(old, '@up')
    names = re.findall(r'\b(NOMAD_\w+)=', agent.cli('alloc', 'logs', old))
    assert {'NOMAD_ALLOC_IP_http', 'NOMAD_TOKEN_other'} < set(names)
    config['args'] += ['${%s}' % name for name in names + ['attr.cpu.arch', 'node.class', 'env.PATH']]
    agent.put('/v1/jobs', {'Job': job})
    agent.until(lambda: [a['JobVersion'] for a in agent.allocs('j', 'running')] == [1], 'the update')


def test_update_waits_for_its_docker_networks():
    engine = Engine(bridge=True).start()
    engine.create_image('web:1')
    agent = Agent().start()
    config = {'image': 'web:1', 'args': ['sh', '-c', 'echo up; sleep 600']}
    task = {'Name': 't', 'Driver': 'docker', 'Config': config, 'KillTimeout': 10**8}
    job = {'ID': 'j', 'TaskGroups': [{'Name': 'g', 'Tasks': [task]}]}
    agent.put('/v1/jobs', {'Job': job})
    old = agent.wait_for_alloc('j')['ID']
    config |= {'network_mode': 'front', 'extra_networks': ['back'], 'cap_drop': ['all'],
               'cap_add': ['chown'], 'cpu_hard_limit': True, 'oom_score_adj': 5}
    agent.put('/v1/jobs', {'Job': job})
    for name in 'front', 'back':
        agent.until(lambda: f'"{name}" does not exist' in str(agent.allocs('j')), name)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
        engine.run_client('network', 'create', name)
    agent.wait_for_log(next(a['ID'] for a in agent.allocs('j') if a['JobVersion']), 'up')


def test_engine_checks_aliases_and_addresses_before_the_stop():
    Engine(bridge=True).start().create_image('web:1')
    agent = Agent(config='plugin "docker" {\n config { allow_networks = ["default/bridge"] }\n}').start()
    old = update_submit(agent, {})
    wait_for_event(agent, old, 'Started')
    config = {'image': 'web:1', 'args': ['sh', '-c', 'echo up; sleep 600']}
    for change in {'network_aliases': ['db']}, {'network_mode': 'host', 'ipv4_address': '172.17.0.77'}:
        new = update_submit(agent, {'Driver': 'docker', 'Config': config | change})
        check_contains(wait_for_event(agent, new, 'Failed Validation'), 'a network that you have created')
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    # The network of a group ignores the aliases.
    agent.wait_for_log(update_submit(agent, {'Driver': 'docker', 'Config': config | {'network_aliases': ['db']}}, Networks=[{'Mode': 'bridge'}]), 'up')


def test_engine_checks_options_and_devices_before_the_stop():
    engine = Engine(bridge=True).start()
    engine.create_image('web:1')
    engine.run_client('network', 'create', '--subnet=10.77.0.0/23', '--gateway=10.77.0.1', 'front')
    engine.run_client('network', 'create', 'auto')
    gateway = engine.run_client('network', 'inspect', '-f', '{{ (index .IPAM.Config 0).Gateway }}', 'auto')
    agent = Agent(config='plugin "docker" {\n config {\n allow_privileged = true\n volumes { enabled = true }\n}\n}').start()
    old = update_submit(agent, {})
    wait_for_event(agent, old, 'Started')
    config = {'image': 'web:1', 'network_mode': 'front', 'args': ['sh', '-c', 'echo up; sleep 600']}
    invalid, failed = 'Failed Validation', 'Prefetch Failed'
    for change, event, reason in [({'mac_address': '02:42:ac:11:00'}, invalid, 'mac_address is invalid'),
                                  ({'ipv4_address': '10.77.0.5/23'}, invalid, 'prefix length'),
                                  ({'network_mode': 'host', 'extra_networks': ['front']}, invalid, 'network of its own'),
                                  ({'network_mode': 'container:other', 'hostname': 'a'}, invalid, 'options exclude each other'),
                                  ({'ipc_mode': 'shared'}, invalid, 'ipc_mode is invalid'),
                                  ({'volumes': ['local:/a:ro,rw']}, invalid, 'either ro or rw'),
                                  ({'volumes': ['local:/a:z,Z']}, invalid, 'one mode of each'),
                                  ({'ipc_mode': 'host', 'sysctl': [{'kernel.shmmax': '9999'}]}, invalid, 'remove ipc_mode'),
                                  ({'network_mode': 'auto', 'ipv4_address': gateway + '0'}, failed, 'with --subnet'),
                                  ({'network_mode': 'container:other'}, failed, '"other" does not exist'),
                                  ({'mount': [{'type': 'volume', 'source': 'a/b', 'target': '/a'}]}, failed, 'name of a volume'),
                                  ({'ipv4_address': '10.77.2.5'}, failed, 'in no subnet'),
                                  ({'devices': [{'host_path': '/dev/ttyUSB77'}]}, failed, 'does not exist'),
                                  ({'security_opt': ['no-new-privilege']}, failed, 'rejects security_opt')]:
        check_contains(wait_for_event(agent, update_submit(agent, {'Driver': 'docker', 'Config': config | change}), event), reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    config |= {'mac_address': '02-42-AC-11-00-05', 'ipv4_address': '10.77.1.5', 'hostname': 'a', 'ipc_mode': 'shareable',
               'devices': [{'host_path': '/dev/null', 'container_path': '/dev/a'}], 'security_opt': ['no-new-privileges']}
    agent.wait_for_log(update_submit(agent, {'Driver': 'docker', 'Config': config}), 'up')


@pytest.mark.parametrize('driver', ['docker', 'podman'])
@pytest.mark.full_cases('podman')
def test_engine_checks_targets_and_numbers_before_the_stop(driver):
    (Engine() if driver == 'docker' else Podman()).start().create_image('localhost/web:1')
    agent = Agent(config=f'plugin "{driver}" {{\n config {{\n allow_privileged = true\n volumes {{ enabled = true }}\n}}\n}}').start()
    old = update_submit(agent, {})
    wait_for_event(agent, old, 'Started')

    def submit(change, user=''):
        config = {'image': 'localhost/web:1', 'network_mode': 'none', 'args': ['sh', '-c', 'echo up; sleep 600']} | change
        return update_submit(agent, {'Driver': driver, 'Config': config, 'User': user, 'Templates': [TEMPLATE]})

    def tmpfs(*targets):
        return {'tmpfs': targets} if driver == 'podman' else {'mounts': [{'type': 'tmpfs', 'target': target} for target in targets]}

    rows = [({'volumes': ['local/env:/proc/a']}, '', 'outside of /proc'), ({'volumes': ['local:/bin/busybox']}, '', 'mount /bin/busybox'),
            ({'volumes': ['/etc/passwd:/bin']}, '', 'mount /bin:'), ({}, '99999999999', '0 to 2147483647'),
            (tmpfs('/bin/busybox'), '', 'mount /bin/busybox'), ({'volumes': ['local/typo:/bin/busybox']}, '', 'no template or artifact'),
            ({'volumes': ['./app.conf:/bin/busybox:ro']}, '', 'no template or artifact')]
    valid = {'volumes': ['local/env:/proc/meminfo:ro', 'local:/etc', '/etc/passwd:/a/b', 'secrets:/local/c'],
             'sysctl': [{'net.core.somaxconn': '999'}]} | tmpfs('/tmp', '/new/folder', '/dev/shm')
    if driver == 'podman':
        rows += [({'devices': ['/dev/ttyUSB77']}, '', 'ttyUSB77'), ({'volumes': ['local:/a:ro,rw']}, '', 'only one of'),
                 ({'security_opt': ['seccomp=/missing']}, '', 'seccomp profile'),
                 ({'network_mode': 'host', 'sysctl': valid['sysctl']}, '', 'somaxconn')]
        valid |= {'devices': ['/dev/null:/dev/a'], 'security_opt': ['seccomp=unconfined']}
    else:
        valid |= {'mount': [{'type': 'volume', 'source': 'ab', 'target': '/b'}], 'volumes': valid['volumes'] + ['local/new:/new/data']}
    for change, user, reason in rows:
        check_contains(wait_for_event(agent, submit(change, user), 'Prefetch Failed'), reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    agent.wait_for_log(submit(valid, '2147483647'), 'up')


def test_unknown_network_mode_does_not_reveal_other_networks():
    Engine().start().create_image('web:1')
    agent = Agent(config='plugin "docker" {\n config { allow_networks = ["default/own"] }\n}').start()
    wait_for_event(agent, update_submit(agent, {}), 'Started')
    config = {'image': 'web:1', 'command': 'true', 'network_mode': '${net}', 'extra_networks': ['other']}
    check_contains(wait_for_event(agent, update_submit(agent, {'Driver': 'docker', 'Config': config} | LATE), 'Failed Validation'), 'allow_networks')


def test_docker_raises_a_small_cpu_limit():
    engine = Engine().start()
    engine.create_image('web:1')
    agent = Agent().start()
    config = {'image': 'web:1', 'network_mode': 'none', 'args': ['sleep', '600'], 'cpu_hard_limit': True, 'cpu_cfs_period': 0}
    alloc = update_submit(agent, {'Driver': 'docker', 'Config': config, 'Resources': {'CPU': 5, 'MemoryMB': 32}})
    wait_for_event(agent, alloc, 'Started')
    check_equal(engine.run_client('inspect', '-f', '{{.HostConfig.CpuQuota}} {{.HostConfig.CpuPeriod}}', f't-{alloc}'), '1000 100000')


def test_node_checks_archives_and_destinations_before_the_stop():
    os.makedirs('/srv/files/data')
    pathlib.Path('/srv/files/page.zip').write_text('<html>Sign in</html>')
    for name in 'one', 'two':
        pathlib.Path('/srv/files', name).write_text(f'text {name}')
    subprocess.run('ln -s data link && tar czf all.tgz one two data link && gzip -k one', shell=True, cwd='/srv/files', check=True)
    url = folder_serve('/srv/files')
    launcher_allow(folders='/srv/files/data')
    agent = Agent(config='client {\n host_volume "v" { path = "/srv/files/data" }\n}').start()

    def artifact(name, **members):
        return {'Artifacts': [{'GetterSource': f'{url}/{name}'} | members]}

    def mounted(destination):
        return {'VolumeMounts': [{'Volume': 'v', 'Destination': destination}]}

    def submit(task):
        return update_submit(agent, task, Volumes={'v': {'Name': 'v', 'Type': 'host', 'Source': 'v', 'ReadOnly': True}})

    old = submit({})
    wait_for_event(agent, old, 'Started')
    identity = {'Name': 'i', 'Audience': ['a'], 'File': True, 'Filepath': 'secrets/'}
    templated = {'Templates': [TEMPLATE]}

    def written(path):
        return {'Templates': [TEMPLATE | {'DestPath': path}]}

    for task, event, reason in [(artifact('page.zip'), 'Prefetch Failed', 'cannot unpack'),
                                (artifact('all.tgz', GetterMode='file'), 'Prefetch Failed', 'cannot unpack'),
                                (artifact('one', GetterMode='file', RelativeDest='local/'), 'Prefetch Failed', 'is a folder'),
                                ({'Identities': [identity]}, 'Failed Validation', 'is a folder'),
                                *(({'Identities': [identity | {'Filepath': own}]} | written(other), 'Failed Validation', 'above or below')
                                  for own, other in (('local/f', 'local/f/x'), ('local/f/x', 'local/f'))),
                                (artifact('one', RelativeDest='local/env') | templated, 'Failed Validation', 'folder of an artifact'),
                                (artifact('one', GetterMode='file', RelativeDest='local/env/a') | templated, 'Failed Validation',
                                 'folder of an artifact'),
                                *((artifact(name) | written(path), 'Failed Validation', 'below a downloaded file')
                                  for name, path in (('one', 'local/one/a'), ('all.tgz', 'local/one/a'), ('all.tgz', 'local/data'))),
                                ({'Artifacts': artifact('one')['Artifacts'] + artifact('none')['Artifacts']}, 'Prefetch Failed', '404'),
                                *((mounted(path), 'Failed Validation', 'volume_mount') for path in ('', '/', './', '../a'))]:
        check_contains(wait_for_event(agent, submit(task), event), reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    show = {'Config': {'command': '/bin/sh', 'args': ['-c', 'cat local/two; sleep 600']}}
    beside = {'Templates': [TEMPLATE | {'DestPath': f'local/{path}'} for path in ('one', 'data/a', 'link', 'twofold/a')]}
    agent.wait_for_log(submit(show | artifact('all.tgz') | mounted('./a..b') | beside), 'text two')
    agent.wait_for_log(submit(show | artifact('one.gz', GetterMode='file', RelativeDest='local/two')), 'text one')
    # A template can replace a downloaded file. The network changes the header, so the start downloads the file again.
    task = artifact('one', GetterMode='file', RelativeDest='local/two', GetterHeaders={'A': '${NOMAD_ALLOC_IP_own}'})
    task |= show | {'Templates': [TEMPLATE | {'DestPath': 'local/two'}]}
    agent.wait_for_log(update_submit(agent, task, **bridge_with_port(9200)), 'folder=/tmp')
    agent.until(lambda: not list((agent.data / 'alloc').glob('*/.prefetch-*')), 'the removal of the unused downloads')


def test_unused_downloads_are_removed_one_at_a_time():
    for i in range(100):
        os.makedirs(f'/srv/files/tree/{i}')
    subprocess.run('tar czf all.tgz tree', shell=True, cwd='/srv/files', check=True)
    url = folder_serve('/srv/files')
    agent = Agent().start()
    wait_for_event(agent, update_submit(agent, {}), 'Started')
    new = update_submit(agent, {'Artifacts': [{'GetterSource': f'{url}/{name}'} for name in ['all.tgz'] * 40 + ['none']]})
    wait_for_event(agent, new, 'Prefetch Failed')

    def count_processes():
        return sum(name.isdigit() for name in os.listdir('/proc'))

    before = peak = count_processes()
    agent.call('DELETE', '/v1/job/j')
    deadline = time.monotonic() + 60
    while list((agent.data / 'alloc' / new).glob('.prefetch-*')):  # A pause would miss the processes.
        peak = max(peak, count_processes())
        assert time.monotonic() < deadline, 'the downloads remain'
    assert peak - before < 20


def test_engine_checks_storage_options_before_the_stop():
    engine = Engine().start()
    engine.create_image('web:1')
    agent = Agent().start()
    config = {'image': 'web:1', 'network_mode': 'none', 'args': ['sleep', '600']}
    old = update_submit(agent, {'Driver': 'docker', 'Config': config})
    wait_for_event(agent, old, 'Started')
    new = update_submit(agent, {'Driver': 'docker', 'Config': config | {'storage_opt': [{'siz': '1G'}]}})
    check_contains(wait_for_event(agent, new, 'Prefetch Failed'), 'keeps running', 'rejects storage_opt')
    agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    agent.until(lambda: len(engine.run_client('ps', '-aq').split()) == 1, 'the removal of the probes')


def test_engine_checks_users_and_bind_sources_before_the_stop():
    engine = Engine().start()
    engine.create_image('web:1')
    (engine.dir / 'root/etc/passwd').write_text('app:x:1000:1000::/:/bin/sh\n')
    (engine.dir / 'root/etc/group').write_text('staff:x:50:\n')
    engine.create_image('web:2')
    agent = Agent(config='plugin "docker" {\n config {\n volumes { enabled = true }\n}\n}').start()

    def submit(user, **options):
        config = {'image': 'web:2', 'network_mode': 'none', 'args': ['sh', '-c', 'id; sleep 600']}
        return update_submit(agent, {'Driver': 'docker', 'User': user, 'Config': config | options})

    def bind(source):
        return [{'type': 'bind', 'source': source, 'target': '/a'}]

    old = submit('')
    wait_for_event(agent, old, 'Started')
    for user, options, reason in (('ap', {}, 'find user ap'), ('-1', {}, 'group is invalid'), ('1000:staf', {}, 'find group staf'), ('', {'group_add': ['50', 'dock']}, 'find group dock'),
                                  ('', {'mount': bind('/srv/missing')}, 'source /srv/missing'), ('', {'mounts': bind('/srv/other')}, 'source /srv/other')):
        new = f'/v1/allocation/{submit(user, **options)}'
        agent.until(lambda: reason in str(agent.get(new)['TaskStates']), reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    agent.wait_for_log(submit('app', group_add=['staff'], mount=bind('/usr/missing/..'), mounts=[bind('local')[0] | {'target': '/b'}]), '50(staff)')
    agent.until(lambda: len(engine.run_client('ps', '-aq').split()) == 1, 'the removal of the probes')


@pytest.mark.full
def test_node_checks_programs_before_the_stop():
    engine = Engine().start()
    engine.create_image('web:1')
    (engine.dir / 'root/app').symlink_to('/local')
    engine.create_image('web:2')
    engine.build_image('web:3', 'ENTRYPOINT ["/bin/sh", "-c", "echo up; sleep 600"]')
    agent = Agent().start()
    script = {'EmbeddedTmpl': '#!/bin/sh\necho up; sleep 600', 'DestPath': 'local/run', 'Perms': '755'}

    def submit(driver, **config):
        config = ({'image': 'web:2', 'network_mode': 'none'} if driver == 'docker' else {}) | config
        return update_submit(agent, {'Driver': driver, 'Config': config, 'Templates': [script]})

    old = submit('raw_exec', command='local/run')
    agent.wait_for_log(old, 'up')
    for driver, config, reason in (('docker', {}, 'no default command'), ('docker', {'command': '/bin/bash'}, 'program /bin/bash'),
                                   ('docker', {'image': 'web:3', 'entrypoint': ['/run.sh']}, 'program /run.sh'),
                                   ('raw_exec', {'command': '/bin/missing'}, 'correct command'),
                                   ('raw_exec', SLEEP | {'work_dir': '/srv/missing'}, 'correct work_dir')):
        check_contains(wait_for_event(agent, submit(driver, **config), 'Prefetch Failed'), reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    for config in ({'command': '/app/run'}, {'command': '/usr/run', 'volumes': ['local:/usr']}, {'image': 'web:3', 'command': '/argument'},
                   {'command': '/w/../local/run', 'work_dir': '/w'}):
        agent.wait_for_log(submit('docker', **config), 'up')
    agent.wait_for_log(submit('raw_exec', command='${NOMAD_TASK_DIR}/run', work_dir='${NOMAD_ALLOC_DIR}'), 'up')
    agent.until(lambda: not engine.run_client('ps', '-aq'), 'the removal of the probes')


@pytest.mark.full
def test_node_searches_programs_of_processes_before_the_stop():
    script = '#!/bin/sh\necho up; exec /bin/sleep 600'
    os.makedirs('/srv/data', exist_ok=True)
    pathlib.Path('/srv/data/run').write_text(script)
    os.chmod('/srv/data/run', 0o755)
    launcher_allow(folders='/srv/data')
    agent = Agent(config='client {\n host_volume "v" { path = "/srv/data" }\n}').start()

    def submit(driver, command, path='local/run', task={}, **group):
        template = {'EmbeddedTmpl': script, 'DestPath': path, 'Perms': '755'}
        return update_submit(agent, {'Driver': driver, 'Config': {'command': command}, 'Templates': [template]} | task, **group)

    old = submit('exec', 'run')
    agent.wait_for_log(old, 'up')
    for driver, command in (('exec', '/bin/missing'), ('exec', '/srv/data/run'), ('exec', '/local/rum'), ('exec', 'rum'), ('raw_exec', 'rum'),
                            ('exec', 'local/rum'), ('exec', 'sh local/run'), ('raw_exec', './rum')):
        check_contains(wait_for_event(agent, submit(driver, command), 'Prefetch Failed'), f'will not find the program "{command}"')
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    check_contains(wait_for_event(agent, submit('raw_exec', '${NOMAD_TASK_DIR}/rum'), 'Prefetch Failed'), '/t/local/rum', 'add an artifact')
    java = {'Config': {'jar_path': 'local/rum'}}
    check_contains(wait_for_event(agent, submit('java', '', task=java), 'Prefetch Failed'), '"local/rum"; correct jar_path')
    agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    for row in ('exec', './run'), ('exec', 'bin/own', 'local/bin/own'), ('raw_exec', '${NOMAD_ALLOC_DIR}/run', '../alloc/run'):
        agent.wait_for_log(submit(*row), 'up')
    for config in {'jar_path': 'local/a/run'}, {'jar_path': 'run', 'work_dir': '/local/a'}:
        wait_for_event(agent, submit('java', '', 'local/a/run', {'Config': config}), 'Started')
        agent.wait_for_log(submit('exec', 'local/run'), 'up')
    for row in ('raw_exec', 'run'), ('exec', 'own', '${NOMAD_TASK_DIR}/own'), ('exec', '/usr/bin/own', 'usr/bin/own'), ('exec', '/alloc/run', '../alloc/run'):
        agent.wait_for_log(submit(*row), 'up')
    for row in ('raw_exec', '/local/run'), ('raw_exec', '/run.sh', 'local/run.sh'), ('exec', '/bin/own', 'local/bin/own'):  # as in Nomad
        agent.wait_for_log(submit(*row), 'up')
    # The search does not show which files a hidden folder lacks.
    wait_for_event(agent, submit('exec', f'{agent.etc}/missing'), 'Driver Failure')
    mounted = {'VolumeMounts': [{'Volume': 'v', 'Destination': '/opt/', 'ReadOnly': True}]}
    agent.wait_for_log(submit('exec', '/opt/run', task=mounted, Volumes={'v': {'Name': 'v', 'Type': 'host', 'Source': 'v'}}), 'up')
    sticky = {'EphemeralDisk': {'Sticky': True, 'SizeMB': 300}}
    for path in 'local/kept', 'local/other':
        agent.wait_for_log(submit('exec', 'kept', path, **sticky), 'up')
    for driver in 'exec', 'raw_exec':
        agent.wait_for_log(update_submit(agent, {'Driver': driver, 'Config': {'command': 'sh', 'args': ['-c', 'echo up; exec sleep 600']}}), 'up')


@pytest.mark.parametrize('driver', ['exec', 'raw_exec'])
def test_program_that_cannot_be_executed_keeps_the_old_task(driver):
    agent = Agent().start()
    script = '#!/bin/sh\necho up; exec /bin/sleep 600'

    def submit(command, *args, path='secrets/run'):
        templates = [{'EmbeddedTmpl': script, 'DestPath': path, 'Perms': '644'}]
        return update_submit(agent, {'Driver': driver, 'Config': {'command': command, 'args': args}, 'Templates': templates})

    old = submit('/bin/sh', '${NOMAD_SECRETS_DIR}/run')
    agent.wait_for_log(old, 'up')
    for command, reason in (('secrets/run', 'noexec'), ('${NOMAD_SECRETS_DIR}/run', 'noexec'), ('/etc/passwd', 'chmod +x'), ('/usr/bin', 'folder')):
        check_contains(wait_for_event(agent, submit(command), 'Prefetch Failed'), 'cannot execute', reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    agent.wait_for_log(submit('secrets/run', path='local/secrets/run'), 'up')


@pytest.mark.parametrize('driver', ['docker', 'podman'])
@pytest.mark.full
def test_program_among_the_secrets_keeps_the_old_container(driver):
    (Engine() if driver == 'docker' else Podman()).start().create_image('localhost/web:1')
    agent = Agent().start()
    scripts = [{'EmbeddedTmpl': '#!/bin/sh\necho up; sleep 600', 'DestPath': path, 'Perms': '755'} for path in ('secrets/run', 'local/run')]

    def submit(task={}, **config):
        config |= {'image': 'localhost/web:1', 'network_mode': 'none'}
        return update_submit(agent, {'Driver': driver, 'Config': config, 'Templates': scripts} | task)

    old = submit(entrypoint=['/bin/sh'], command='/secrets/run')
    agent.wait_for_log(old, 'up')
    check_contains(wait_for_event(agent, submit(command='/secrets/run'), 'Prefetch Failed'), 'noexec')
    plain = {'Templates': [scripts[1] | {'Perms': '644'}]}
    check_contains(wait_for_event(agent, submit(plain, command='/local/run'), 'Prefetch Failed'), 'perms = "755"')
    for text, config in [(' #!/bin/sh\n', {'args': ['/local/run']}), ('#!/bin/sh -e\r\n', {'command': '/run.sh', 'volumes': ['local/run:/run.sh']}),
                         ('sleep 600', {'entrypoint': ['./run'], 'work_dir' if driver == 'docker' else 'working_dir': '/local'})]:
        check_contains(wait_for_event(agent, submit({'Templates': [scripts[1] | {'EmbeddedTmpl': text}]}, **config), 'Prefetch Failed'), 'names no interpreter')
    for path in '/local/start', 'local/run2', '/secrets/start':
        check_contains(wait_for_event(agent, submit(command=path), 'Prefetch Failed'), 'no template or artifact provides')
    for task, volume, command in (plain, 'local/run:/run.sh', '/run.sh'), (plain, 'local:/app', '/app/run'), ({}, 'secrets/run:/run.sh', '/run.sh'):
        check_contains(wait_for_event(agent, submit(task, command=command, volumes=[volume]), 'Prefetch Failed'), 'cannot execute')
    check_contains(wait_for_event(agent, submit(command='/local/run', volumes=['local/run:/bin']), 'Prefetch Failed'), '/bin')
    for template, reason in ({'DestPath': '/run.sh', 'Perms': '644'}, 'cannot execute'), ({'DestPath': '/bin'}, '/bin'):
        new = submit({'Templates': [scripts[1] | template, scripts[1] | {'DestPath': '/other.sh'}]}, command='/run.sh' if 'Perms' in template else '/other.sh')
        check_contains(wait_for_event(agent, new, 'Prefetch Failed'), reason)
    unknown = {'Templates': [scripts[1] | {'Perms': '644'}, TEMPLATE]}
    for config, reason in [({'command': '/bin/missing', 'labels': {'a': '${folder}'}, 'args': ['${folder}']}, 'does not have the program'),
                           ({'command': '/local/run', 'init': True}, 'cannot execute'),
                           ({'command': 'run', 'volumes': ['local/run:/bin/run']}, 'cannot execute')]:
        new = submit(unknown | {'Env': {'PATH': '/bin:/usr/bin'}, 'Templates': unknown['Templates'][:1 + ('args' in config)]}, **config)
        check_contains(wait_for_event(agent, new, 'Prefetch Failed'), reason)
    os.makedirs('/srv/files/app-2')
    pathlib.Path('/srv/files/app-2/run').write_text(scripts[0]['EmbeddedTmpl'])
    subprocess.run('chmod +x app-2/run && tar czf app.tgz app-2', shell=True, cwd='/srv/files', check=True)
    archive = {'Artifacts': [{'GetterSource': folder_serve('/srv/files') + '/app.tgz'}]}
    check_contains(wait_for_event(agent, submit(archive, command='/local/app-1/run'), 'Prefetch Failed'), 'no template or artifact provides')
    sourced = {'Templates': [{'SourcePath': 'local/app-1/conf', 'DestPath': 'local/conf'}]}
    check_contains(wait_for_event(agent, submit(archive | sourced, command='/bin/sh'), 'Prefetch Failed'), 'local/app-1/conf')
    agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    agent.wait_for_log(submit(archive, command='/local/app-2/run'), 'up')
    agent.wait_for_log(submit(command='/local/run'), 'up')
    agent.wait_for_log(submit({'Templates': [scripts[1] | {'DestPath': '/run.sh'}]}, command='/run.sh'), 'up')
    agent.wait_for_log(submit(command='/app/run', volumes=['local:/app']), 'up')
    program = TEMPLATE | {'EmbeddedTmpl': 'program=/local/run'}
    agent.wait_for_log(submit({'Templates': [*scripts, program]}, args=['${program}']), 'up')
    if driver == 'podman':
        agent.wait_for_log(submit(command='/run.sh', volumes=['secrets/run:/run.sh:exec']), 'up')
    agent.wait_for_log(submit(plain, command='/local/run', entrypoint=['/bin/sh']), 'up')
    if driver == 'docker':  # The init program of Podman is a separate package.
        agent.wait_for_log(submit({'Templates': [scripts[1] | {'EmbeddedTmpl': 'echo up; sleep 600'}]}, command='/local/run', init=True), 'up')
    agent.wait_for_log(submit(command='/secrets/run', volumes=['local/run:/secrets/run']), 'up')
    if driver == 'docker':  # The prefetch does not follow "..".
        check_contains(wait_for_event(agent, submit(command='/bin/../secrets/run'), 'Driver Failure'), 'write the program to local/')


def test_node_reads_secrets_before_the_stop():
    agent = Agent().start()
    task = {'Secrets': [{'Name': 's', 'Provider': 'nomad', 'Path': 'nomad/jobs/j'}], 'Env': {'KEY': '${secret.s.key}'},
            'Config': {'command': '/bin/sh', 'args': ['-c', 'echo $KEY; sleep 600']}}
    old = update_submit(agent, {})
    wait_for_event(agent, old, 'Started')
    new = update_submit(agent, task)
    check_contains(wait_for_event(agent, new, 'Prefetch Failed'), 'failed to fetch secret "s"', 'prefetch = false')
    agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    agent.put('/v1/var/nomad/jobs/j', {'Items': {'key': 'swordfish'}})
    agent.wait_for_log(new, 'swordfish')
    for mistake in {'Secrets': []}, {}:
        mistyped = update_submit(agent, task | {'Env': {'KEY': '${secret.s.typo}'}} | mistake)
        check_contains(wait_for_event(agent, mistyped, 'Prefetch Failed'), 'typo')
        agent.cli('alloc', 'exec', '-i=false', new, '/bin/sh', '-c', 'true')
    agent.put('/v1/var/nomad/jobs/j', {'Items': {'key': 'swordfish', 'typo': 'marlin'}})
    agent.wait_for_log(mistyped, 'marlin')
    quoting = update_submit(agent, task | {'Config': {'command': 'login ${KEY}'}})
    check_contains(wait_for_event(agent, quoting, 'Prefetch Failed'), 'login [redacted]')
    assert 'swordfish' not in agent.log.read_text()


def test_update_does_not_consume_the_secret_of_a_program():
    os.makedirs('/srv/plugins/secrets')
    server = socket.create_server(('127.0.0.1', 0))
    program = pathlib.Path('/srv/plugins/secrets/once')
    program.write_text('#!/bin/bash\n[ $1 = fingerprint ] && exec echo \'{"type": "secrets", "version": "1.0.0"}\'\n'
                       f'exec cat < /dev/tcp/127.0.0.1/{server.getsockname()[1]}\n')
    program.chmod(0o755)
    agent = Agent(config='client {\n common_plugin_dir = "/srv/plugins"\n}').start()
    agent.until(lambda: 'plugins.secrets.once.version' in agent.cli('node', 'status', '-self', '-verbose'), 'the provider')
    wait_for_event(agent, update_submit(agent, {}), 'Started')
    new = update_submit(agent, {'Secrets': [{'Name': 's', 'Provider': 'once', 'Path': 'a'}], 'Env': {'KEY': '${secret.s.key}'},
                                'Config': {'command': '/bin/sh', 'args': ['-c', 'echo $KEY; sleep 600']}})
    server.settimeout(60)
    with server, server.accept()[0] as connection:
        connection.sendall(b'{"result": {"key": "swordfish"}}')
    agent.wait_for_log(new, 'swordfish')


def test_node_checks_artifacts_before_the_stop():
    os.mkdir('/srv/files')
    pathlib.Path('/srv/files/run').write_text('#!/bin/sh\necho up; exec /bin/sleep 600')
    subprocess.run(['tar', 'czf', 'all.tgz', 'run'], cwd='/srv/files', check=True)
    url = folder_serve('/srv/files')
    agent = Agent().start()

    def submit(command, source, task={}, **artifact):
        return update_submit(agent, {'Config': {'command': command}, 'Artifacts': [{'GetterSource': url + source} | artifact]} | task)

    old = submit('run', '/run')
    agent.wait_for_log(old, 'up')
    for command, source, reason in [('run', '/${nope}/run', 'failed to download'), ('run', '/${meta.nope}/run', 'failed to download'),
                                    ('local/rum', '/run', 'will not find the program')]:
        check_contains(wait_for_event(agent, submit(command, source), 'Prefetch Failed'), reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    for command, source, artifact in [('local/run', '/all.tgz', {}), ('local/run', '/run?${nope}', {}), ('local/own', '/run?filename=own', {}),
                                      ('t/run', '/run', {'RelativeDest': '${NOMAD_TASK_NAME}'}),
                                      ('own', '/run', {'RelativeDest': 'local/own', 'GetterMode': 'file'})]:
        agent.wait_for_log(submit(command, source, **artifact), 'up')
    # The node cannot know this variable before the start.
    wait_for_event(agent, submit('run', '/${NOMAD_ALLOC_IP_a}/${nope}'), 'Failed Artifact Download')
    with pytest.raises(Failure, match='Task name has 208 bytes'):
        submit('run', '/run', {'Name': 'a' * 208})
    longest = submit('run', '/run', {'Name': 'a' * 207})
    agent.until(lambda: agent.get(f'/v1/allocation/{longest}')['ClientStatus'] == 'running', 'the longest name')


@pytest.mark.full
def test_podman_checks_users_and_programs_before_the_stop():
    engine = Podman().start()
    (engine.dir / 'image').mkdir()
    (engine.dir / 'image/app').symlink_to('/local')
    engine.create_image('localhost/web:1')
    agent = Agent().start()
    script = {'EmbeddedTmpl': '#!/bin/sh\necho up; sleep 600', 'DestPath': 'local/run', 'Perms': '755'}
    passwd = {'EmbeddedTmpl': 'app:x:77:77::/:/bin/sh\n', 'DestPath': 'local/passwd'}

    def submit(user, **config):
        config |= {'image': 'localhost/web:1', 'network_mode': 'none'}
        return update_submit(agent, {'Driver': 'podman', 'User': user, 'Config': config, 'Templates': [script, passwd]})

    old = submit('', command='/local/run')
    agent.wait_for_log(old, 'up')
    for user, config, reason in (('', {}, 'no default command'), ('', {'command': '/bin/bash'}, 'program /bin/bash'),
                                 ('77', {'entrypoint': '/run.sh'}, 'program /run.sh'), ('app', {'command': 'sh'}, 'find user app')):
        check_contains(wait_for_event(agent, submit(user, **config), 'Prefetch Failed'), reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    agent.wait_for_log(submit('77', command='/app/run'), 'up')
    agent.wait_for_log(submit('app', command='/bin/sh', args=['/local/run'], volumes=['local/passwd:/etc/passwd']), 'up')
    agent.until(lambda: len(engine.run_client('ps', '-aq').split()) == 1, 'the removal of the probes')


@pytest.mark.parametrize('driver', ['docker', 'podman'])
@pytest.mark.full
def test_engine_searches_path_and_working_directory_before_the_stop(driver):
    engine = (Engine() if driver == 'docker' else Podman()).start()
    root = engine.dir / 'tree'
    for folder in 'usr/bin', 'srv', 'etc':
        (root / folder).mkdir(parents=True)
    shutil.copy(shutil.which('busybox'), root / 'usr/bin')
    for link, target in {'bin': 'usr/bin', 'usr/bin/sh': 'busybox', 'srv/sh': '/bin/sh', 'usr/bin/linked': '/local/run'}.items():
        (root / link).symlink_to(target)
    subprocess.run(['tar', '-C', root, '-cf', engine.dir / 'tree.tar', '.'], check=True)
    engine.run_client('import', '--change=ENV PATH=/opt/bin:/bin:/sbin', '--change=WORKDIR /srv', str(engine.dir / 'tree.tar'), 'localhost/web:1')
    agent = Agent().start()
    script = {'EmbeddedTmpl': '#!/bin/sh\nexec /bin/busybox sleep 600', 'DestPath': 'local/run', 'Perms': '755'}
    variables = {'Templates': [script, TEMPLATE | {'EmbeddedTmpl': 'PATH=/local\nfolder=/local'}]}
    work_dir = 'work_dir' if driver == 'docker' else 'working_dir'

    def submit(config, task={}):
        config = {'image': 'localhost/web:1', 'network_mode': 'none', 'args': ['/local/run']} | config
        return update_submit(agent, {'Driver': driver, 'Config': config, 'Templates': [script]} | task)

    old = submit({'command': 'sh'})
    wait_for_event(agent, old, 'Started')
    for config, task, reason in (({'command': 'bash'}, {}, 'program bash in a folder of PATH'),
                                 ({'command': '/bin'}, {}, 'program /bin;'),
                                 ({'command': 'sh -c'}, {'Env': {'PATH': '/bin'}}, 'arguments in args'),
                                 ({'entrypoint': ['./start.sh']}, variables, 'program ./start.sh in its working directory')):
        check_contains(wait_for_event(agent, submit(config, task), 'Prefetch Failed'), reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', ':')
    for config, task in (({'command': 'linked'}, {}), ({'command': './sh'}, {}), ({'command': 'sh', 'entrypoint': ['']}, {}),
                         ({'command': 'run', 'volumes': ['local:/opt/bin']}, {}), ({'command': 'run'}, variables),
                         ({'command': 'run'}, {'Env': {'PATH': '/bin:${NOMAD_TASK_DIR}'}}),
                         ({'command': './run', work_dir: '/local'}, {}),
                         ({'command': './run', work_dir: '${folder}'}, variables)):
        wait_for_event(agent, submit(config, task), 'Started')


def test_probe_gets_no_init_program():
    """With the init program of the engine, a probe would start, run the HEALTHCHECK of the image, and find no mistake."""
    engine = Engine()
    (engine.dir / 'daemon.json').write_text('{"init": true}')
    engine.start().create_image('web:1')
    agent = Agent().start()

    def submit(command):
        config = {'image': 'web:1', 'network_mode': 'none', 'command': command, 'args': ['-s', '/bin/sleep', '600']}
        return update_submit(agent, {'Driver': 'docker', 'Config': config})

    wait_for_event(agent, update_submit(agent, {}), 'Started')
    check_contains(wait_for_event(agent, submit('/bin/bash'), 'Prefetch Failed'), 'program /bin/bash')
    wait_for_event(agent, submit('/sbin/docker-init'), 'Started')

    # The containers of a group join the network of the first process of the keeper's container.
    script = 'busybox grep -q eth0 /proc/net/dev && echo network=group || echo network=other; sleep 600'
    config = {'image': 'web:1', 'command': '/bin/sh', 'args': ['-c', script]}
    alloc = update_submit(agent, {'Driver': 'docker', 'Config': config}, Networks=[{'Mode': 'bridge'}])
    agent.wait_for_log(alloc, 'network=')
    check_contains(agent.cli('alloc', 'logs', alloc), 'network=group')


def test_probe_uses_the_runtime_of_the_task():
    """A policy can require a runtime such as gVisor, so that the default runtime opens no image of a job."""
    engine = Engine()
    default, mark = engine.dir / 'default', engine.dir / 'used'
    default.write_text(f'#!/bin/sh\ncase "$*" in *" create "*) touch {mark};; esac\nexec runc "$@"\n')
    default.chmod(0o755)
    (engine.dir / 'daemon.json').write_text(json.dumps({'default-runtime': 'own', 'runtimes': {'own': {'path': str(default)}}}))
    engine.start().create_image('web:1')
    (engine.dir / 'root/etc').mkdir(exist_ok=True)
    (engine.dir / 'root/etc/passwd').write_text('app:x:77:77::/:/bin/sh\n')
    engine.create_image('web:2')
    agent = Agent().start()
    task = {'Driver': 'docker', 'Config': {'image': 'web:2', 'network_mode': 'none', 'runtime': 'runc', 'command': '/bin/sleep', 'args': ['600']}}
    wait_for_event(agent, update_submit(agent, {}), 'Started')
    check_contains(wait_for_event(agent, update_submit(agent, task | {'User': 'missing'}), 'Prefetch Failed'), 'missing')
    wait_for_event(agent, update_submit(agent, task | {'User': 'app'}), 'Started')
    check_equal(mark.exists(), False)


def test_engine_checks_log_options_before_the_stop():
    engine = Engine().start()
    engine.create_image('web:1')
    agent = Agent().start()

    def submit(kind, options):
        config = {'image': 'web:1', 'network_mode': 'none', 'args': ['sh', '-c', 'echo up; sleep 600'],
                  'logging': [{'type': kind, 'config': [options]}]}
        return update_submit(agent, {'Driver': 'docker', 'Config': config})

    def wait_for_verdict(alloc):
        def find():
            events = agent.get(f'/v1/allocation/{alloc}')['TaskStates']['t']['Events']
            return next(e for e in events if 'Fail' in e['Type'])['DisplayMessage']
        return agent.until(find, 'the failure of the update')

    old = submit('json-file', {})
    wait_for_event(agent, old, 'Started')
    for kind, options, reason in (('json-file', {'max-size': '10 megs'}, '10 megs'), ('json-file', {'max-file': '0'}, 'less than 1'),
                                  ('local', {'max-file': '2.5'}, '2.5'), ('json-file', {'mode': 'fast'}, 'fast'),
                                  ('syslog', {'max-size': '1m'}, 'unknown log opt'), ('json-file', {'tag': '{{.Nme}}'}, 'field Nme'),
                                  ('journald', {}, 'journald is not enabled')):
        check_contains(wait_for_verdict(submit(kind, options)), 'logging block is invalid', reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    # The tag is valid for the task, but the probe lacks this variable.
    tag = {'env': 'NOMAD_JOB_NAME', 'tag': '{{(.ExtraAttributes nil).NOMAD_JOB_NAME | lower}}'}
    agent.wait_for_log(submit('json-file', {'max-size': '1.5MB', 'max-file': '3', 'compress': 'true'} | tag), 'up')
    agent.until(lambda: len(engine.run_client('ps', '-aq').split()) == 1, 'the removal of the probes')


def test_commands_refuse_a_port_that_no_node_accepts():
    agent = Agent(config='client {\n options = { "protected.ports" = "9400" }\n}').start()

    def command(port, *args, code=0, **members):
        group = {'Name': 'g', 'Tasks': [{'Name': 't', 'Driver': 'exec', 'Config': SLEEP, 'KillTimeout': 10**8}],
                 'Networks': [{'ReservedPorts': [{'Label': 'p', 'Value': port}]}]}
        job = {'ID': 'j', 'TaskGroups': [group]} | members
        return agent.cli('job', *args, '-json', '-', stdin=json.dumps({'Job': job}), code=code)

    for members in {'Periodic': {'Spec': '@daily'}}, {'ParameterizedJob': {}}:
        check_contains(command(50000, 'validate', code=1, Type='batch', **members), 'requests for port 50000')
    for _ in 'a new job', 'an update':
        for name, code in ('validate', 1), ('plan', 255), ('run', 1):
            check_contains(command(9400, name, code=code), 'group "g"', '"!9400"', '-allow-invalid-tasks')
        command(9401, 'run', '-detach')
        agent.wait_for_alloc('j', 'running')
    agent.cli('sentinel', 'apply', '-scope', 'submit-job', '-level', 'soft-mandatory', 'never', '-', stdin='main = rule { false }\n')
    check_contains(command(9400, 'run', '-detach', '-policy-override', code=1), '"!9400"')
    agent.cli('sentinel', 'delete', 'never')
    check_equal(agent.get('/v1/job/j')['Version'], 0)
    check_contains(command(9400, 'run', '-detach', '-allow-invalid-tasks'), 'successful')
    # Another warning that quotes the text of a refusal is no refusal.
    for name in 'no node can start the group x', 'the registration will fail: x':
        group = {'Name': name, 'Count': 2, 'Update': {'MaxParallel': 3}, 'Tasks': [{'Name': 't', 'Driver': 'exec', 'Config': SLEEP}]}
        check_contains(command(None, 'plan', code=1, ID='quoted', TaskGroups=[group]), 'warning', name)


def test_earlier_deployment_is_not_the_result_of_an_update():
    agent = Agent().start()

    def run(command, max_parallel, code):
        task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/sh', 'args': ['-c', command]}, 'KillTimeout': 10**8}
        group = {'Name': 'g', 'Tasks': [task], 'Update': {'MinHealthyTime': 10**8, 'MaxParallel': max_parallel}}
        return agent.cli('job', 'run', '-json', '-', stdin=json.dumps({'Job': {'ID': 'j', 'TaskGroups': [group]}}), code=code)

    check_contains(run('sleep 600', 1, 0), 'completed successfully')
    check_equal('completed successfully' in run('sleep 601', 0, 0), False)
    update_submit(agent, {}, Update={'MinHealthyTime': 200 * 10**9})
    deployment = agent.get('/v1/job/j/deployment')['ID']
    agent.put(f'/v1/deployment/fail/{deployment}', {'DeploymentID': deployment})
    run('sleep 602', 0, 0)
    agent.cli('job', 'scale', 'j', '2')


def test_commands_report_the_refusals_and_warnings_of_the_servers():
    agent = Agent().start()

    def command(*args, code=0, task={}, group={}, **members):
        task = {'Name': 't', 'Driver': 'exec', 'Config': SLEEP, 'KillTimeout': 10**8} | task
        job = {'ID': 'j', 'Type': 'system', 'TaskGroups': [{'Name': 'g', 'Tasks': [task]} | group]} | members
        return agent.cli('job', *args, '-json', '-', stdin=json.dumps({'Job': job}), code=code, NOMAD_CLI_SHOW_HINTS='1')

    check_contains(command('plan', group={'Count': 0}), 'constraints and count')
    agent.cli('node', 'eligibility', '-disable', '-self')
    # The servers refuse this version without asking a node, which would have only three seconds.
    agent.put('/v1/jobs', {'Job': {'ID': 'j', 'Type': 'system', 'TaskGroups': [
        {'Name': 'not found', 'Tasks': [{'Name': 't', 'Driver': 'missing', 'Config': SLEEP}]}]}})
    command('run', '-detach', Datacenters=['other'])
    command('run', '-detach')
    agent.cli('node', 'eligibility', '-enable', '-self')
    agent.until(lambda: agent.get('/v1/job/j/summary')['Summary']['g']['Running'], 'the task')
    command('validate')
    for name, code in ('validate', 1), ('plan', 255), ('run', 1):
        check_contains(command(name, Type='batch', code=code), 'from type "system" to "batch"', 'nomad job stop -purge j')
    check_contains(agent.cli('job', 'revert', 'j', '0', code=1), 'Error reverting job', 'not found', 'has the driver')
    check_contains(agent.cli('job', 'revert', '-detach', 'j', '1', NOMAD_CLI_SHOW_HINTS='1'), 'the update stops running allocations')


def test_update_can_use_what_appears_at_its_start():
    engine = Engine(bridge=True).start()
    engine.create_image('web:1')
    agent = Agent().start()
    config = {'image': 'web:1', 'args': ['sh', '-c', 'echo up; sleep 600']}
    tasks = [{'Name': 't', 'Driver': 'docker', 'Config': config, 'KillTimeout': 10**8,
              'Identities': [{'Name': 'late', 'Audience': ['a'], 'Env': True}]}]

    def update():
        agent.put('/v1/jobs', {'Job': {'ID': 'j', 'TaskGroups': [{'Name': 'g', 'Tasks': tasks}]}})
        version = agent.get('/v1/job/j')['Version']
        return agent.until(lambda: next((a['ID'] for a in agent.allocs('j', 'running') if a['JobVersion'] == version), None), f'version {version}')

    update()
    config['labels'] = [{'${LITERAL}': '${NOMAD_TOKEN_late}'}]
    update()
    config['network_mode'] = 'late'
    tasks.append({'Name': 'setup', 'Driver': 'exec', 'Lifecycle': {'Hook': 'prestart'},
                  'Config': {'command': '/bin/sh', 'args': ['-c', 'trap "exit 0" USR1; echo waits; sleep 600 & wait']}})
    new = update()
    agent.until(lambda: 'waits' in agent.cli('alloc', 'logs', new, 'setup'), 'the prestart task')
    engine.run_client('network', 'create', 'late')
    agent.cli('alloc', 'signal', '-s', 'SIGUSR1', new, 'setup')
    agent.until(lambda: agent.get(f'/v1/allocation/{new}')['TaskStates']['t']['State'] == 'running', 'the container')


# Each driver has a valid config that needs the template, and changes with the reason of their rejection.
TEMPLATED = {
    'qemu': ({'image_path': 'local/disk${tag}', 'args': ['-S', '-name', '${mode}']},
             [({'drive_interface': 'usb'}, 'drive_interface'), ({'port_map': [{'htp': 80}]}, 'Unknown port label'),
              ({'emulator': 'missing'}, 'not found in PATH')]),
    'kubernetes': ({'image': 'busybox:${tag}', 'command': '${shell}', 'args': ['-c', 'sleep 600']},
                   [({'ports': ['htp']}, 'has no port'), ({'pod_spec': 'spec: ['}, 'not YAML'),
                    ({'service_account': 'admin'}, 'allowed_service_accounts')]),
}


@pytest.mark.parametrize('driver', TEMPLATED)
def test_driver_checks_the_known_values(driver):
    config, changes = TEMPLATED[driver]
    agent = Agent(config='plugin "kubernetes" {\n config {\n%s\n}\n}' % Kube().plugin_settings() if driver == 'kubernetes' else '').start()
    templates = LATE['Templates'] + [{'EmbeddedTmpl': 'x' * 512, 'DestPath': 'local/disk1'}]

    def submit(change):
        task = {'Name': 't', 'Driver': driver, 'Config': config | change, 'KillTimeout': 10**8, 'Templates': templates}
        group = {'Name': 'g', 'Tasks': [task], 'Networks': [{'DynamicPorts': [{'Label': 'http'}]}], 'Update': {'MinHealthyTime': 10**8}}
        agent.put('/v1/jobs', {'Job': {'ID': 'j', 'TaskGroups': [group]}})
        version = agent.get('/v1/job/j')['Version']
        return agent.until(lambda: next((a['ID'] for a in agent.allocs('j') if a['JobVersion'] == version), None), f'version {version}')

    old = submit({})
    wait_for_deployment(agent, 'j', 0, 'successful')
    for change, reason in changes:
        check_contains(wait_for_event(agent, submit(change), 'Failed Validation'), reason)
        check_equal([a['ID'] for a in agent.allocs('j', 'running')], [old])
    if driver == 'kubernetes':
        wait_for_event(agent, submit({'pod_spec': 'containers: [{name: c${tag}}]', 'container': 'c1'}), 'Started')
    wait_for_event(agent, submit({'port_map': [{'http': 80}]} if driver == 'qemu' else {'ports': ['http']}), 'Started')


def test_old_process_survives_a_failure_on_another_node():
    (server,), _ = cluster_start(1, 2)
    first, second = (node['ID'] for node in server.get('/v1/nodes'))
    faults = {'reverted': ({'Config': SLEEP | {'workdir': '/tmp'}}, 'Failed Validation')}
    for name in 'corrected', 'stopped', 'drained':
        faults[name] = {'Artifacts': [{'GetterSource': 'http://127.0.0.1:1/missing'}]}, 'Prefetch Failed'

    def submit(name, node, task):
        task = {'Name': 't', 'Driver': 'raw_exec', 'Config': SLEEP, 'Resources': {'CPU': 10, 'MemoryMB': 16}} | task
        group = {'Name': 'g', 'Tasks': [task], 'Update': {'MinHealthyTime': 10**8},
                 'Networks': [{'ReservedPorts': [{'Label': 'own', 'Value': 9100 + list(faults).index(name)}]}],
                 'Constraints': [{'LTarget': '${node.unique.id}', 'Operand': '=', 'RTarget': node}]}
        server.put('/v1/jobs', {'Job': {'ID': name, 'TaskGroups': [group]}})

    def list_events(name, version):
        return [event['Type'] for alloc in server.allocs(name) if alloc['JobVersion'] == version
                for task in (alloc['TaskStates'] or {}).values() for event in task['Events']]

    def wait_for_running(name, *versions):
        server.until(lambda: tuple(a['JobVersion'] for a in server.allocs(name, 'running')) == versions, f'{versions} of {name}')

    for name in faults:
        submit(name, first, {})
    for name in faults:
        wait_for_running(name, 0)
    for version in 1, 2:
        for name, (task, _) in faults.items():
            submit(name, second, task | {'Env': {'VERSION': str(version)}})
        for name, (_, event) in faults.items():
            server.until(lambda: event in list_events(name, version), f'the failure of {name}')
        server.kill()
        server.start()
    for name in faults:
        wait_for_running(name, 0)
        assert 'Killing' not in list_events(name, 0)
    submit('reverted', first, {})
    wait_for_running('reverted', 3)
    # The other successors end, and their replacements find no node.
    server.cli('node', 'drain', '-enable', '-force', '-detach', '-yes', second)
    for name in 'corrected', 'stopped', 'drained':
        server.until(lambda: not server.allocs(name, 'pending'), f'the end of the successors of {name}')
        server.until(lambda: 'is degraded' in server.cli('job', 'status', name, NOMAD_CLI_SHOW_HINTS=''), f'the health of {name}')
        wait_for_running(name, 0)
        assert 'Killing' not in list_events(name, 0)
    server.call('DELETE', '/v1/job/stopped')
    wait_for_running('stopped')
    server.until(lambda: not server.get(f'/v1/node/{second}')['DrainStrategy'], 'the end of the drain')
    server.cli('node', 'eligibility', '-enable', second)
    submit('corrected', second, {})
    wait_for_running('corrected', 3)
    server.cli('node', 'drain', '-enable', '-detach', '-yes', first)
    wait_for_running('drained')


def test_kept_instance_returns_to_its_version():
    (server,), _ = cluster_start(1, 1)
    group = NO_RESTART + QUICK_UPDATE + 'reschedule {\ndelay = "5s"\n}\n'
    old = {}

    def check_old_version_returns(name):
        server.wait_for_log(wait_for_new_alloc(server, name, old[name]['ID']), 'stable')

    for name in 'crashed', 'drained', 'paused':
        job_submit(server, name, 'echo stable; exec sleep 600', group=group)
        wait_for_deployment(server, name, 0, 'successful')
        old[name] = server.wait_for_alloc(name)
        job_submit(server, name, 'exec sleep 600', group=group, task='artifact {\nsource = "http://127.0.0.1:1/missing"\n}')
        wait_for_event(server, server.wait_for_alloc(name, 'pending')['ID'], 'Prefetch Failed')
        command = ['pause'] if name == 'paused' else ['fail', '-detach']
        server.cli('deployment', *command, server.get(f'/v1/job/{name}/deployment')['ID'])
    server.cli('alloc', 'restart', old['paused']['ID'])
    server.wait_for_log(old['paused']['ID'], 'stable\nstable')
    server.cli('alloc', 'signal', '-s', 'SIGKILL', old['crashed']['ID'])
    check_old_version_returns('crashed')
    server.cli('node', 'drain', '-enable', '-force', '-yes', '-detach', old['drained']['NodeID'])
    server.wait_for_alloc('drained', 'complete')
    server.wait_for_alloc('paused', 'complete')
    server.cli('node', 'drain', '-disable', '-yes', old['drained']['NodeID'])
    check_old_version_returns('drained')
    check_old_version_returns('paused')


@pytest.mark.full
def test_kept_instance_survives_a_disconnection():
    (server,), clients = cluster_start(1, 2, server_config='server {\n min_heartbeat_ttl = "2s"\n heartbeat_grace = "3s"\n}')
    silent = clients[0]
    here = f'constraint {{\nattribute = "${{node.unique.name}}"\nvalue = "{silent.name}"\n}}\n'
    rules = {'waits': 'lost_after = "1h"\nreplace = false', 'forever': 'replace = false', 'replaces': 'lost_after = "1h"',
             'expires': 'lost_after = "3s"', 'failed': 'lost_after = "1h"\nreplace = false'}
    old, processes = {}, {}
    for name, rule in rules.items():
        group = QUICK_UPDATE + here + f'disconnect {{\n{rule}\n}}\n'
        job_submit(server, name, 'echo $$; exec sleep 600', group=group)
        wait_for_deployment(server, name, 0, 'successful')
        old[name] = server.wait_for_alloc(name)['ID']
        processes[name] = pathlib.Path('/proc', server.until(lambda: server.cli('alloc', 'logs', old[name]).strip(), 'the process'))
        if name == 'failed':
            group = group.replace(QUICK_UPDATE, 'update {\nmin_healthy_time = "100ms"\nhealthy_deadline = "2s"\nprogress_deadline = "6s"\n}\n')
        job_submit(server, name, 'exec sleep 600', group=group, task='artifact {\nsource = "http://127.0.0.1:1/missing"\n}')
        wait_for_event(server, server.wait_for_alloc(name, 'pending')['ID'], 'Prefetch Failed')
    wait_for_deployment(server, 'failed', 1, 'failed')

    def wait_for_states(name, *states):
        def check():
            check_equal([a['ClientStatus'] for a in sorted(server.allocs(name), key=lambda a: a['CreateIndex'])], list(states))
            return True
        server.until(check, f'{states} of {name}')

    kept = 'waits', 'forever', 'replaces', 'failed'
    for _ in range(2):
        silent.kill()
        for name in kept:
            wait_for_states(name, 'unknown', 'unknown')
        silent.start()
        for name in kept:
            wait_for_states(name, 'running', 'pending')
            server.until(lambda: server.get(f'/v1/jobs/health?job={name}')[0]['State'] == 'degraded', f'the health of {name}')
            assert processes[name].exists()
    silent.kill()
    server.until(lambda: server.get(f'/v1/allocation/{old["expires"]}')['ClientStatus'] in ('lost', 'complete'), 'the end of the wait')
    silent.start()
    for name in kept:
        job_submit(server, name, 'exec sleep 601', group=QUICK_UPDATE + here)
    for name in kept:
        wait_for_deployment(server, name, 2, 'successful')
        server.until(lambda: not processes[name].exists(), f'the end of {name}')
        check_equal(len(server.allocs(name, 'running')), 1)


def test_engine_searches_path_if_no_template_can_set_it():
    engine = Engine().start()
    engine.create_image('web:1')
    engine.build_image('web:2', 'ENV PATH=/bin')
    vault = Vault().start()
    agent = Agent(config=f'vault {{\n enabled = true\n address = "{vault.addr}"\n default_identity {{\n aud = ["vault.io"]\n ttl = "1h"\n }}\n}}').start()
    agent.until(lambda: 'vault.version' in agent.cli('node', 'status', '-self', '-verbose'), 'Vault')
    agent.put('/v1/var/nomad/jobs/j', {'Items': {'lines': 'a\nPATH=/local', 'PATH': '/local'}})
    script = {'EmbeddedTmpl': '#!/bin/sh\nexec /bin/sleep 600', 'DestPath': 'local/run', 'Perms': '755'}

    def submit(text, **members):
        template = TEMPLATE | {'EmbeddedTmpl': '{{ with nomadVar "nomad/jobs/j" }}%s{{ end }}' % text}
        config = {'image': 'web:2', 'network_mode': 'none', 'command': 'run'}
        return update_submit(agent, {'Driver': 'docker', 'Config': config, 'Templates': [script, template]} | members)

    old = update_submit(agent, {})
    wait_for_event(agent, old, 'Started')
    for text, members in (('', {'Templates': [script], 'Vault': {'Env': True}}), ('DB_PATH=/a\nPATHS=/b', {}),
                          ('{{ $a := .lines.Value }}A={{ $a | toJSON }}', {})):
        check_contains(wait_for_event(agent, submit(text, **members), 'Prefetch Failed'), 'program run in a folder of PATH')
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    for text in 'A={{ .lines }}', '{{ if 0 }}{{ else }}export PA{{ end }}TH={{ .PATH.Value | toJSON }}':
        wait_for_event(agent, submit(text), 'Started')


def test_update_waits_for_the_sources_of_its_templates():
    agent = Agent().start()
    agent.put('/v1/var/other', {'Items': {'key': 'swordfish'}})
    shell = {'command': '/bin/sh', 'args': ['-c', 'cat local/a; sleep 600']}

    def make_task(text):
        return {'Name': 't', 'Driver': 'exec', 'Config': shell, 'KillTimeout': 10**8,
                'Templates': [{'EmbeddedTmpl': text, 'DestPath': 'local/a'}]}

    old = update_submit(agent, {})
    wait_for_event(agent, old, 'Started')
    for text, reason in (('{{ key "a" }}', 'connection refused'), ('{{ range service "db" }}{{ end }}', 'connection refused'),
                         ('{{ nomadVarExists "nomad/jobs/j@other" }}', 'cannot read the variable'),
                         ('{{ nomadVarExists "nomad/jobs/j" }}{{ with nomadVar "/other" }}{{ .key }}{{ end }}', 'variable "other"')):
        new = update_submit(agent, make_task(text))
        check_contains(wait_for_event(agent, new, 'Prefetch Failed'), reason, 'prefetch = false')
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    agent.cli('acl', 'policy', 'apply', '-namespace', 'default', '-job', 'j', 'reader', '-',
              stdin='namespace "default" {\n variables {\n path "other" { capabilities = ["read"] }\n }\n}\n')
    agent.wait_for_log(new, 'swordfish')
    agent.wait_for_log(update_submit(agent, make_task('up{{ if 0 }}{{ key "a" }}{{ nomadVar "denied" }}{{ end }}')), 'up')

    # Another task of the group can write a variable, or be the catalog.
    for text in '{{ nomadVar "nomad/jobs/j" }}', '{{ key "a" }}':
        other = make_task('other') | {'Name': 'other'}
        new = update_submit(agent, {}, Tasks=[make_task(text), other])
        agent.until(lambda: 'other' in agent.cli('alloc', 'logs', new, 'other'), 'the other task')


def test_servers_check_variables_and_providers_of_a_renamed_group():
    agent = Agent().start()
    for path in 'nomad/jobs/j/g', 'nomad/jobs/j/h/t':
        agent.put(f'/v1/var/{path}', {'Items': {'key': 'swordfish'}})

    def job_file(group, block):
        task = f'task "t" {{\n driver = "exec"\n config {{\n command = "/bin/sh"\n args = ["-c", "cat local/a; sleep 600"]\n }}\n {block}\n }}'
        return agent.job_file(f'job "j" {{\n group "{group}" {{\n {task}\n }}\n}}\n')

    def template(text):
        return f'template {{\n destination = "local/a"\n data = {json.dumps(text)}\n}}'

    def secret(provider, path):
        return f'secret "s" {{\n provider = "{provider}"\n path = "{path}"\n}}'

    own = template('{{ with nomadVar "nomad/jobs/j/g" }}{{ .key }}{{ end }}')
    assert 'cannot start' not in agent.cli('job', 'run', '-detach', job_file('g', own))
    old = agent.wait_for_alloc('j')['ID']
    agent.wait_for_log(old, 'swordfish')
    late = template('{{ if 0 }}{{ else if 1 }}{{ end }}{{ nomadVarExists "/nomad/jobs/j@other" }}')
    for block, reason in ((own, 'variable "nomad/jobs/j/g"'), (late, 'namespace "other"'), (secret('nomad', 'a/b'), 'variable "a/b"'),
                          (secret('absent', 'a'), 'secrets.absent'), ('service {\n name = "s"\n provider = "consul"\n}', 'consul.version')):
        for command, code in ('validate', 1), ('plan', 255), ('run', 1):
            check_contains(agent.cli('job', command, job_file('h', block), code=code), reason, 'prefetch = false')
    agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')

    # If the node can keep the old task, the policy can follow the job.
    check_contains(agent.cli('job', 'validate', job_file('g', late)), 'cannot start yet', 'acl policy apply')
    for text in ('{{ if 0 }}{{ if 1 }}{{ end }}{{ nomadVar "a" }}{{ end }}', '{{ if 1 }}{{ else if nomadVar "a" }}{{ end }}',
                 '{{ or 1 (nomadVar "a") }}', '{{ define "d" }}{{ nomadVar "a" }}{{ end }}', '{{/* nomadVar "a" */}} nomadVar "a"',
                 '{{ nomadVar "nomad/jobs/\\x6a" }}{{ nomadVar "/nomad/jobs/j/h/t@default" }}{{ nomadVarList "a" }}'):
        assert 'cannot start' not in agent.cli('job', 'validate', job_file('h', template(text)))
    assert 'cannot start' not in agent.cli('job', 'validate', job_file('h', secret('nomad', 'nomad/jobs/$${NOMAD_JOB_ID}')))
    agent.cli('acl', 'policy', 'apply', '-namespace', 'default', '-job', 'j', '-group', 'h', '-task', 't', 'reader', '-',
              stdin='namespace "default" {\n variables {\n path "nomad/jobs/j/*" { capabilities = ["read"] }\n }\n}\n')
    agent.cli('job', 'run', '-detach', job_file('h', own))
    agent.wait_for_log(agent.until(lambda: next((a['ID'] for a in agent.allocs('j') if a['TaskGroup'] == 'h'), None), 'group h'), 'swordfish')


def test_node_checks_literal_calls_of_each_library():
    agent = Agent().start()
    wait_for_event(agent, update_submit(agent, {}), 'Started')
    text = '{{ printf "%s-" "a" }}{{ toUpper "b" }}{{ sprig_repeat 1 "-" }}{{ sprig_upper "c" }}{{ env "NOMAD_TASK_NAME" }}'
    task = {'Config': {'command': '/bin/sh', 'args': ['-c', 'cat local/a; sleep 600']},
            'Templates': [{'EmbeddedTmpl': text, 'DestPath': 'local/a'}]}
    agent.wait_for_log(update_submit(agent, task), 'a-B-Ct')


def test_update_continues_if_the_catalog_answers():
    consul = Consul().start()
    agent = Agent(config=f'consul {{\n address = "{consul.addr}"\n}}').start()
    wait_for_event(agent, update_submit(agent, {}), 'Started')
    template = {'EmbeddedTmpl': '{{ keyOrDefault "a" "b" }}{{ service "v1.db" }}{{ ls "c" }}', 'DestPath': 'local/a'}
    new = update_submit(agent, {'Templates': [template]})
    wait_for_event(agent, new, 'Started')
    assert 'Prefetch Failed' not in str(agent.get(f'/v1/allocation/{new}')['TaskStates'])


@pytest.mark.parametrize('driver', ['exec', 'raw_exec'])
def test_node_searches_the_interpreter_of_a_script_before_the_stop(driver):
    agent = Agent().start()

    def submit(line, command='local/run', others=[], **members):
        script = {'EmbeddedTmpl': line + '\necho up; exec /bin/sleep 600', 'DestPath': 'local/run', 'Perms': '755'}
        return update_submit(agent, {'Driver': driver, 'Config': {'command': command}, 'Templates': [script, *others]} | members)

    old = submit('#!/bin/sh')
    agent.wait_for_log(old, 'up')
    for line, command in ('#!/bin/missing', 'local/run'), ('#! /bin/missing -e', '${NOMAD_TASK_DIR}/run'), ('#!/usr/bin/env missing', 'run'):
        check_contains(wait_for_event(agent, submit(line, command), 'Prefetch Failed'), 'will not find the interpreter', 'missing"')
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    for line in '#!/usr/bin/env sh', '#!/usr/bin/env -S sh -e', '#!/bin/{{ "sh" }}', '#!/bin/s\n{{- "h" }}':
        agent.wait_for_log(submit(line), 'up')
    own = {'EmbeddedTmpl': '#!/bin/sh\necho up; exec /bin/sleep 600', 'DestPath': 'local/own', 'Perms': '755'}
    path = TEMPLATE | {'EmbeddedTmpl': 'PATH={{ env "NOMAD_TASK_DIR" }}'}
    agent.wait_for_log(submit('#!/bin/missing', 'own', [own]), 'up')
    agent.wait_for_log(submit('#!/usr/bin/env own', others=[own, path]), 'up')
    agent.wait_for_log(submit('#!/usr/bin/env own', others=[own], Env={'PATH': '${NOMAD_TASK_DIR}'}), 'up')


@pytest.mark.parametrize('driver', ['exec', 'raw_exec'])
@pytest.mark.full_cases('exec')
def test_program_that_an_archive_lacks_keeps_the_old_allocation(driver):
    os.makedirs('/srv/files/app-2/bin')
    os.makedirs('/srv/files/app-2/lib/many')
    for path in 'bin/run', 'lib/many/run':
        pathlib.Path('/srv/files/app-2', path).write_text('#!/bin/sh\necho up; exec /bin/sleep 600')
    subprocess.run('chmod +x app-2/bin/run app-2/lib/many/run && ln -s app-2 current && (cd app-2/lib/many && touch $(seq 300)) && '
                   'tar czf app.tgz app-2 current', shell=True, cwd='/srv/files', check=True)
    url = folder_serve('/srv/files')
    agent = Agent().start()

    def submit(command):
        return update_submit(agent, {'Driver': driver, 'Config': {'command': command}, 'Artifacts': [{'GetterSource': f'{url}/app.tgz'}]})

    old = submit('local/app-2/bin/run')
    agent.wait_for_log(old, 'up')
    for command in 'local/app-1/bin/run', '${NOMAD_TASK_DIR}/app-2/bin/rum':
        check_contains(wait_for_event(agent, submit(command), 'Prefetch Failed'), 'will not find the program')
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    for command in 'local/current/bin/run', 'local/app-2/lib/many/run', 'app-2/bin/run':
        agent.wait_for_log(submit(command), 'up')
    waiting = submit('local/app-3/bin/run')
    wait_for_event(agent, waiting, 'Prefetch Failed')
    subprocess.run('mv app-2 app-3 && tar czf new.tgz app-3 && mv new.tgz app.tgz', shell=True, cwd='/srv/files', check=True)
    agent.wait_for_log(waiting, 'up')


def test_service_of_a_replacement_gets_only_variables_that_can_appear():
    agent = Agent().start()

    def submit(address):
        service = {'Name': 'web', 'Provider': 'nomad', 'PortLabel': 'http', 'Address': address}
        return update_submit(agent, {'Services': [service], 'Env': {'CHANGE': address.strip('${}'), 'PLACE': '${meta.nope}', 'CHAIN': '${NOMAD_VIP}'},
                                     'Secrets': [{'Name': 's', 'Provider': 'nomad', 'Path': 'nomad/jobs'}],
                                     'Templates': [TEMPLATE | {'EmbeddedTmpl': 'PLACE=10.1.1.1\nNOMAD_VIP=10.1.1.2'}]},
                             Networks=[{'Mode': 'bridge', 'DynamicPorts': [{'Label': 'http'}]}])

    agent.cli('var', 'put', 'nomad/jobs', 'ip=10.1.1.3')
    for address in '${PLACE}', '${NOMAD_VIP}', '${secret.s.ip}', '${PLACE}', '${NOMAD_ALLOC_IP_http}':
        old = submit(address)
        agent.until(lambda: [item['AllocID'] for item in agent.get('/v1/service/web')] == [old], 'the instance')
    for name in 'PLAZE', 'NOMAD_ALLOC_IP_htp', 'attr.nope', 'secret.x.ip', 'secret.s.ipp', 'CHAIN':
        check_contains(wait_for_event(agent, submit('${%s}' % name), 'Failed Validation'), name.replace('CHAIN', 'NOMAD_VIP'))
        assert [item['AllocID'] for item in agent.get('/v1/service/web')] == [old]


def test_service_that_cannot_be_registered_replaces_no_instance():
    (server,), _ = cluster_start(1, 1)

    def submit(key='my-name', of_task=(), meta_in_task=False, **service):
        task = {'Name': 't', 'Driver': 'raw_exec', 'Config': SLEEP, 'Resources': {'CPU': 10, 'MemoryMB': 16},
                'Env': {'OF_TASK': '127.0.0.1'}, 'Services': list(of_task)}
        group = {'Name': 'g', 'Tasks': [task], 'Networks': [{'DynamicPorts': [{'Label': 'http'}]}], 'Meta': {key: 'web'},
                 'Services': [{'Name': 'web', 'Provider': 'nomad', 'PortLabel': 'http'} | service]}
        if meta_in_task:
            task['Meta'] = group.pop('Meta')
        server.put('/v1/jobs', {'Job': {'ID': 'web', 'TaskGroups': [group]}})

    def list_tags():
        return [item['Tags'] for item in server.get('/v1/service/web')]

    submit()
    alloc = server.wait_for_alloc('web')['ID']
    check = {'Type': 'tcp', 'Interval': 10**10, 'Timeout': 10**9, 'AddressMode': 'alloc'}
    faults = [({'AddressMode': 'alloc'}, 'address_mode'), ({'Checks': [check]}, 'address_mode'),
              ({'Address': '${NOMAD_ALLOC_IP_http}'}, 'ALLOC_IP_http'), ({'Name': 'a${secret.a.b}'}, 'secret.a.b'), ({'Name': '${NOMAD_META_nope}'}, 'NOMAD_META_nope'),
              ({'Address': '${attr.unique.network.ip_address}'}, 'ip_address'), ({'Address': '${meta.nope}'}, 'meta.nope'),
              ({'Address': '${NOMAD_IP_htp}'}, 'NOMAD_IP_htp'), ({'Address': '${OF_TASK}'}, 'OF_TASK')]
    for service, reason in faults:
        with pytest.raises(Failure, match='would change running allocations.*' + reason):
            submit(**service)
    with pytest.raises(Failure, match='would change running allocations.*no driver network'):
        submit(of_task=[{'Name': 'api', 'Provider': 'nomad', 'PortLabel': 'http', 'AddressMode': 'driver'}])
    with pytest.raises(Failure, match='no allocation network status reported. To send'):
        submit(Checks=[check])
    submit(meta_in_task=True, Tags=['moved'])
    server.until(lambda: list_tags() == [['moved']], 'the instance without the meta of its group')
    valid = {'Name': '${NOMAD_META_my_name}', 'Address': '${attr.unique.network.ip-address}', 'Tags': ['new']}
    submit(**valid)
    server.until(lambda: list_tags() == [['new']], 'the changed instance')
    with pytest.raises(Failure, match='would change running allocations.*my_name'):
        submit(meta_in_task=True, **valid)
    # Another key of `meta` replaces the allocation, so the node of the replacement judges the service.
    for number, (service, reason) in enumerate(faults + [({'Name': '${NOMAD_META_my_name}'}, 'my_name')]):
        submit(f'other{number}', **service)
        version = server.get('/v1/job/web')['Version']
        new = server.until(lambda: [item['ID'] for item in server.get('/v1/job/web/allocations')
                                    if item['JobVersion'] == version and item['ID'] != alloc], 'the replacement')[0]
        check_contains(wait_for_event(server, new, 'Failed Validation'), reason)
        assert list_tags() == [['new']]
    # The agent of a client answers these through its connection to the server.
    for command in ('alloc', 'status'), ('alloc', 'checks'), ('alloc', 'fs'), ('alloc', 'signal', '-s', 'SIGCONT'), ('alloc', 'restart'):
        server.cli(*command, alloc)


def test_template_can_replace_a_default_in_meta():
    agent = Agent().start()
    for text in 'old', 'new':
        task = {'Meta': {'shell': '/missing'}, 'Templates': [TEMPLATE | {'EmbeddedTmpl': '{{ printf "NOMAD_META_shell=%s" "/bin/sh" }}'}],
                'Config': {'command': '${NOMAD_META_shell}', 'args': ['-c', f'echo {text}; exec sleep 600']}}
        agent.wait_for_log(update_submit(agent, task), text)


def test_kept_instance_with_a_high_index_returns():
    """The count is 1, and the only instance has the index 1. Its update fails, and its node is drained."""
    agent = Agent().start()
    group = NO_RESTART + QUICK_UPDATE + 'reschedule {\n delay = "10m"\n}\n'
    job_submit(agent, 'j', 'exec /bin/sleep 600', group=group + 'count = 2')
    wait_for_deployment(agent, 'j', 0, 'successful')
    agent.cli('alloc', 'signal', '-s', 'SIGKILL', next(alloc['ID'] for alloc in agent.allocs('j') if alloc['Name'].endswith('[0]')))
    agent.wait_for_alloc('j', 'failed')
    agent.cli('job', 'scale', '-detach', 'j', 'g', '1')
    wait_for_deployment(agent, 'j', 1, 'successful')
    (old,) = agent.allocs('j', 'running')
    job_submit(agent, 'j', 'exec /bin/sleep 700', group=group, task='artifact {\n source = "http://127.0.0.1:1/missing"\n}')
    wait_for_event(agent, agent.wait_for_alloc('j', 'pending')['ID'], 'Prefetch Failed')
    agent.cli('deployment', 'fail', '-detach', agent.get('/v1/job/j/deployment')['ID'])
    agent.cli('node', 'drain', '-enable', '-force', '-yes', '-detach', old['NodeID'])
    agent.until(lambda: not agent.allocs('j', 'running'), 'the drain')
    agent.cli('node', 'drain', '-disable', '-yes', old['NodeID'])
    check_equal(agent.wait_for_alloc('j')['JobVersion'], 1)
