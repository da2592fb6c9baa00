# SPDX-License-Identifier: Apache-2.0
"""The folders of tasks and volumes on an installed node: their owners, and what remains of them after a restart or a migration."""
import functools
import http.server
import json
import os
import pathlib
import pwd
import re
import subprocess
import tarfile
import threading

import pytest

from lib import ROOT, Agent, check_contains, cluster_start, launcher_allow
from lib.installed import USER, images_list, machine_restart
from lib.sandbox import mount

NOBODY = 65534
FOREVER = 'echo ready; exec sleep infinity'
ENFORCED_DISK = 'ephemeral_disk {\nsize = 20\nenforce = true\n}'


def job_submit(agent, name, script, *, kind='service', driver='exec', job='', group='', task=''):
    agent.cli('job', 'run', '-detach', agent.job_file(f'''
job "{name}" {{
  type = "{kind}"
  {job}
  group "g" {{
    {group}
    task "t" {{
      driver = "{driver}"
      config {{
        command = "/bin/sh"
        args    = ["-c", {json.dumps(script)}]
      }}
      logs {{
        max_files     = 1
        max_file_size = 1
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
      {task}
    }}
  }}
}}
'''))


def template_block(destination, settings=''):
    return f'template {{\ndata = "rendered"\ndestination = "{destination}"\n{settings}\n}}\n'


def owner_and_mode(path):
    return path.stat().st_uid, path.stat().st_mode & 0o777


def test_secrets_are_in_memory_after_a_restart():
    """A restart of the agent changes no folder. After a restart of the machine, no secret reaches the disk."""
    agent = Agent().start()
    script = 'printf x >> /local/starts; echo own > /secrets/own; chmod 750 /local /secrets; echo $(cat /local/starts /secrets/key); '
    folders = {}
    for name, group in ('plain', ''), ('limited', ENFORCED_DISK):
        job_submit(agent, name, script + FOREVER, group=group, task=template_block('secrets/key') + 'identity {\nfile = true\n}')
        alloc = agent.wait_for_alloc(name)['ID']
        agent.wait_for_log(alloc, 'xrendered')
        folders[alloc] = agent.data / 'alloc' / alloc / 't'

    agent.kill()
    agent.start()
    job_submit(agent, 'later', 'true', kind='batch')  # The launcher has answered all earlier requests when this job has run.
    agent.wait_for_alloc('later', 'complete')
    for folder in folders.values():
        assert owner_and_mode(folder / 'secrets') == owner_and_mode(folder / 'local') == (NOBODY, 0o750)

    machine_restart(agent)
    for alloc, folder in folders.items():
        agent.wait_for_log(alloc, 'xxrendered')
        assert {'key', 'nomad_token', 'own'} <= set(os.listdir(folder / 'secrets'))
        for name in 'secrets', 'private':
            assert os.path.ismount(folder / name)
            subprocess.run(['umount', '--lazy', folder / name], check=True)
            assert not os.listdir(folder / name)


def test_ended_allocation_keeps_no_memory():
    """The scheduler gives this memory to other jobs. The client also frees it if an earlier run of the agent has not."""
    agent = Agent().start()
    job_submit(agent, 'filler', 'for d in local secrets private; do echo data > /$d/file || exit; done', kind='batch')
    folder = agent.data / 'alloc' / agent.wait_for_alloc('filler', 'complete')['ID'] / 't'

    def is_released():
        return not {'secrets', 'private'} & set(os.listdir(folder))
    agent.until(is_released, 'the removal of the folders in memory')
    agent.stop()
    (folder / 'private').mkdir()
    subprocess.run(['mount', '-t', 'tmpfs', 'tmpfs', folder / 'private'], check=True)
    agent.start()
    agent.until(is_released, 'the removal after a restart')
    assert (folder / 'local/file').read_text() == 'data\n'


def test_empty_files_in_memory_are_limited():
    """Each file needs memory of the kernel, which no longer counts for a task after its restart."""
    agent = Agent().start()
    job_submit(agent, 'filler', 'for d in secrets private; do cd /$d; touch $(seq 2000) 2> /dev/null; done; ' + FOREVER)
    alloc = agent.wait_for_alloc('filler')['ID']
    agent.wait_for_log(alloc, 'ready')
    for name in 'secrets', 'private':
        assert 1000 < len(os.listdir(agent.data / 'alloc' / alloc / 't' / name)) <= 1024


def test_task_of_the_agent_user_owns_its_files():
    """A raw_exec task without a user can do with its files what it can do with a root agent. The files of an exec task stay with root."""
    agent = Agent().start()
    with tarfile.open(agent.dir / 'app.tar', 'w') as archive:
        archive.addfile(tarfile.TarInfo('program'))
    site = http.server.ThreadingHTTPServer(('127.0.0.1', 0), functools.partial(http.server.SimpleHTTPRequestHandler, directory=agent.dir))
    threading.Thread(target=site.serve_forever, daemon=True).start()
    files = (template_block('secrets/key', 'perms = "600"') + template_block('secrets/shared', 'perms = "600"\ngid = 999') +
             template_block('local/conf/site/main') +
             f'artifact {{\nsource = "http://127.0.0.1:{site.server_port}/app.tar"\ndestination = "local/opt/app"\n}}\n')
    job_submit(agent, 'own', 'exec 2>&1; cat secrets/key secrets/shared; echo changed >> local/conf/site/main; echo changed >> local/in/payload; '
               'touch local/conf/new local/conf/site/new local/opt/new local/opt/app/new local/in/new; '
               'chmod 700 . local secrets tmp ../alloc/data; echo end; exec sleep 600', kind='batch', driver='raw_exec',
               job='parameterized {\npayload = "required"\n}', task=files + 'dispatch_payload {\nfile = "in/payload"\n}')
    child = agent.put('/v1/job/own/dispatch', {'Payload': 'eA=='})['DispatchedJobID']
    alloc = agent.until(lambda: [alloc['ID'] for alloc in agent.get('/v1/allocations') if alloc['JobID'] == child], 'the allocation')[0]
    assert agent.wait_for_log(alloc, 'end\n') == 'renderedrenderedend\n'
    assert owner_and_mode(agent.data / f'alloc/{alloc}/t/local') == (pwd.getpwnam(USER).pw_uid, 0o700)
    assert (agent.data / f'alloc/{alloc}/t/private').stat().st_uid == 0

    job_submit(agent, 'isolated', 'exec sleep 600', task=files)
    folder = agent.data / 'alloc' / agent.wait_for_alloc('isolated', 'running')['ID'] / 't'
    assert {(folder / path).stat().st_uid for path in ('.', 'secrets/key', 'local/conf', 'local/conf/site/main', 'local/opt/app')} == {0}
    assert {(folder / path).stat().st_uid for path in ('local', '../alloc/data')} == {NOBODY}


FOLDER_PLUGIN = '''#!/bin/sh
set -e
path=$DHV_VOLUMES_DIR/$DHV_VOLUME_ID
case $1 in
  fingerprint) echo '{"version": "1.0.0"}' ;;
  create) mkdir -p $path; echo "{\\"path\\": \\"$path\\", \\"bytes\\": 0}" ;;
esac
'''


def volume_file(agent, name, settings):
    return agent.job_file(f'type = "host"\nname = "{name}"\n{settings}\n'
                          'capability {\naccess_mode = "single-node-writer"\nattachment_mode = "file-system"\n}\n')


def test_host_volume_plugins_share_their_folder():
    plugin = pathlib.Path('/etc/volume-plugins/folder')
    plugin.parent.mkdir()
    plugin.write_text(FOLDER_PLUGIN)
    plugin.chmod(0o755)
    agent = Agent(config=f'client {{\nhost_volume_plugin_dir = "{plugin.parent}"\n}}').start()
    node = agent.get('/v1/nodes')[0]['ID']
    agent.until(lambda: agent.get(f'/v1/node/{node}')['Attributes']['plugins.host_volume.folder.version'], 'the plugin')
    for name in 'mkdir', 'folder':
        agent.cli('volume', 'create', volume_file(agent, name, f'plugin_id = "{name}"'))
    assert len(os.listdir(agent.data / 'alloc/host_volumes')) == 2


def test_volume_in_a_closed_folder_is_registered():
    volume = pathlib.Path('/run/closed/data')
    volume.mkdir(parents=True)
    volume.parent.chmod(0o700)
    (volume / 'table').write_text('rows\n')
    launcher_allow(writable=volume)
    agent = Agent().start()
    node = f'node_id = "{agent.get("/v1/nodes")[0]["ID"]}"\n'
    check_contains(agent.cli('volume', 'register', volume_file(agent, 'missing', node + 'host_path = "/run/missing"'), code=1), 'is not a folder')
    agent.cli('volume', 'register', volume_file(agent, 'closed', node + f'host_path = "{volume}"'))
    job_submit(agent, 'reader', 'cat /v/table', kind='batch', group='volume "v" {\ntype = "host"\nsource = "closed"\n}',
               task='volume_mount {\nvolume = "v"\ndestination = "/v"\n}')
    agent.wait_for_log(agent.wait_for_alloc('reader', 'complete')['ID'], 'rows')


def test_artifact_in_secrets_survives_reboot():
    """A restart of the machine empties secrets/. Only the artifact in this folder is downloaded again."""
    agent = Agent().start()
    (agent.dir / 'key').write_text('one')
    site = http.server.ThreadingHTTPServer(('127.0.0.1', 0), functools.partial(http.server.SimpleHTTPRequestHandler, directory=agent.dir))
    threading.Thread(target=site.serve_forever, daemon=True).start()
    job_submit(agent, 'app', 'echo "$(cat /secrets/key):$(cat /local/key)"; ' + FOREVER, task=''.join(
        f'artifact {{\nsource = "http://127.0.0.1:{site.server_port}/key"\ndestination = "{folder}/"\n}}\n' for folder in ('secrets', 'local')))
    alloc = agent.wait_for_alloc('app')['ID']
    agent.wait_for_log(alloc, 'one:one')
    (agent.dir / 'key').write_text('two')
    machine_restart(agent)
    agent.wait_for_log(alloc, 'two:one')


@pytest.mark.full
def test_failed_migration_keeps_the_source():
    """The old node has sent all data, and the new node cannot unpack it. The old node removes other folders, but not this one."""
    (server,), clients = cluster_start(client_config='client {\ngc_max_allocs = 1\ngc_interval = "100ms"\n}')
    unpack, = (path for path in subprocess.check_output(['dpkg', '-L', 'nomad'], text=True).split() if path.endswith('/nomad-unpack'))
    subprocess.run(['mount', '--bind', '/bin/false', unpack], check=True)
    job_submit(server, 'db', 'echo rows > /alloc/data/table; ' + FOREVER, group='ephemeral_disk {\nmigrate = true\n}')
    first = server.wait_for_alloc('db')
    server.wait_for_log(first['ID'], 'ready')
    source, = (client for client in clients if client.name == first['NodeName'])
    server.cli('node', 'drain', '-enable', '-yes', '-detach', first['NodeID'])
    successor = server.until(lambda: server.get(f'/v1/allocation/{first["ID"]}')['NextAllocation'], 'a successor')
    server.until(lambda: 'cannot unpack' in server.cli('alloc', 'status', successor), 'the event of the failed migration')

    # The client removes the oldest folder first.
    server.cli('node', 'drain', '-disable', '-yes', first['NodeID'])
    job_submit(server, 'later', 'true', kind='batch', job=f'constraint {{\nattribute = "${{node.unique.id}}"\nvalue = "{first["NodeID"]}"\n}}')
    later = server.wait_for_alloc('later', 'complete')['ID']
    server.until(lambda: not (source.data / 'alloc' / later).exists(), 'the removal of the later folder')
    table = source.data / 'alloc' / first['ID'] / 'alloc/data/table'
    assert table.read_text() == 'rows\n'
    server.until(lambda: server.cli('system', 'gc') is not None and not table.exists(), 'the removal of the old folder')


def test_disk_waits_for_its_successor():
    """The client does not remove a migrating disk during the reschedule delay of its failed allocation, nor a retained disk."""
    agent = Agent(config='client {\ngc_max_allocs = 1\ngc_interval = "100ms"\n}').start()
    waits = 'restart {\nattempts = 0\nmode = "fail"\n}\nreschedule {\ndelay = "1h"\nmax_delay = "1h"\n}\n'
    job_submit(agent, 'db', 'echo rows > /alloc/data/table; exit 1', group=waits + 'ephemeral_disk {\nmigrate = true\n}')
    kept = agent.wait_for_alloc('db', 'failed')['ID']
    job_submit(agent, 'stopped', FOREVER, group='ephemeral_disk {\nsticky = true\nretain = "1h"\n}')
    retained = agent.wait_for_alloc('stopped')['ID']
    agent.cli('job', 'stop', '-detach', 'stopped')
    agent.wait_for_alloc('stopped', 'complete')
    job_submit(agent, 'later', 'exit 1', group=waits)  # The client removes the older one of two failed allocations first.
    later = agent.wait_for_alloc('later', 'failed')['ID']
    agent.until(lambda: not (agent.data / 'alloc' / later).exists(), 'the removal of the later folder')
    assert (agent.data / 'alloc' / kept / 'alloc/data/table').read_text() == 'rows\n'
    assert (agent.data / 'alloc' / retained / 'alloc/data').exists()


@pytest.mark.parametrize('limit', ['disk', 'inode'])
def test_full_disk_loses_only_ended_allocations(limit):
    top = pathlib.Path('/run/small')
    top.mkdir()
    mount('small', top, 'tmpfs', options=f'size=4g,nr_inodes=1000,mode=755,uid={pwd.getpwnam(USER).pw_uid}')
    (top / 'filler').write_bytes(bytes(1 << 20))
    launcher_allow(data_dirs=top)
    agent = Agent(config=f'client {{\nalloc_dir = "{top}/alloc"\ngc_{limit}_usage_threshold = 0.01\ngc_interval = "100ms"\n}}').start()
    job_submit(agent, 'db', FOREVER, driver='raw_exec')
    running = agent.wait_for_alloc('db')['ID']
    job_submit(agent, 'short', 'true', kind='batch', driver='raw_exec')
    ended = agent.wait_for_alloc('short', 'complete')['ID']
    agent.until(lambda: not (top / 'alloc' / ended).exists(), 'the removal of the ended allocation')
    assert (top / 'alloc' / running / 'alloc/data').exists()


def test_moved_disk_is_removed_after_a_restart():
    """The agent remembers that a successor has taken the data, so it does not retain the old folder."""
    agent = Agent().start()
    disk = 'ephemeral_disk {\nmigrate = true\nsticky = true\nretain = "1h"\n}'
    job_submit(agent, 'db', 'echo rows > /alloc/data/table; ' + FOREVER, group=disk)
    first = agent.wait_for_alloc('db')['ID']
    agent.wait_for_log(first, 'ready')
    job_submit(agent, 'db', 'cat /alloc/data/table; ' + FOREVER, group=disk)
    agent.wait_for_log(agent.until(lambda: agent.get(f'/v1/allocation/{first}')['NextAllocation'], 'a successor'), 'rows')
    agent.kill()
    agent.config.write_text('client {\ngc_max_allocs = 1\ngc_interval = "100ms"\n}')
    agent.start()
    agent.until(lambda: not (agent.data / 'alloc' / first).exists(), 'the removal of the old folder')


def agent_expect_refusal(agent, as_root, reason):
    """Checks that the agent does not start as another user, and starts it again as before."""
    agent.stop()
    agent.as_root = as_root
    assert agent.spawn().proc.wait(60)
    check_contains(agent.tail(3), reason)
    check_contains(agent.tail(3), 'in hardening.md)')
    agent.as_root = not as_root
    agent.start()


@pytest.mark.full
def test_user_of_the_agent_changes_only_without_allocations():
    """Follows "Change the agent's user" in docs/guide/security/hardening.md in both directions."""
    agent = Agent().start()
    agent.cli('volume', 'create', volume_file(agent, 'data', 'plugin_id = "mkdir"\nparameters {\nuid = "999"\n}'))
    volume, = (agent.data / 'alloc/host_volumes').iterdir()
    job_submit(agent, 'limited', FOREVER, group=ENFORCED_DISK)
    for as_root, previous_uid in (True, pwd.getpwnam(USER).pw_uid), (False, 0):
        folder = agent.data / 'alloc' / agent.wait_for_alloc('limited')['ID']
        agent_expect_refusal(agent, as_root, f'Start the agent as user {previous_uid}, drain')
        if not as_root:
            os.chown(agent.data / 'agent.lock', 0, 0)  # as if the agent had always run as root
            agent_expect_refusal(agent, as_root, 'drain the node with that agent')
        agent.cli('node', 'drain', '-enable', '-self', '-yes')
        agent.until(lambda: agent.cli('system', 'gc') is not None and not folder.exists() and not images_list(), 'the removal of the folder')
        agent.stop()
        if not as_root:
            subprocess.run(re.search(r'find /var/lib/nomad .*', (ROOT / 'docs/guide/security/hardening.md').read_text())[0], shell=True, check=True)
        agent.as_root = as_root
        agent.start()
        agent.cli('node', 'eligibility', '-enable', '-self')
    assert os.path.ismount(agent.data / 'alloc' / agent.wait_for_alloc('limited')['ID'])
    assert volume.stat().st_uid == 999


def test_service_keeps_the_value_of_a_template_after_a_restart():
    """The new agent must read the template's file first, although the variable has another value."""
    agent = Agent().start()
    task = {'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sleep', 'args': ['600']}, 'Env': {'TAG': 'of-job'},
            'Templates': [{'EmbeddedTmpl': 'TAG=of-template', 'DestPath': 'local/env', 'Envvars': True}],
            'Services': [{'Name': 'web', 'Provider': 'nomad', 'Tags': ['${TAG}']}]}
    agent.put('/v1/jobs', {'Job': {'ID': 'web', 'TaskGroups': [{'Name': 'g', 'Tasks': [task]}]}})
    agent.until(lambda: agent.get('/v1/service/web'), 'the service')
    agent.stop()
    agent.start().put('/v1/jobs', {'Job': {'ID': 'later', 'TaskGroups': [{'Name': 'g', 'Tasks': [task]}]}})
    services = agent.until(lambda: len(found := agent.get('/v1/service/web')) == 2 and found, 'the service of the later job')
    assert [service['Tags'] for service in services] == [['of-template']] * 2
