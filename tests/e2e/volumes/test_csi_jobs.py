# SPDX-License-Identifier: Apache-2.0
"""Jobs with volumes of storage plugins: a plugin of the Container Storage Interface (CSI) runs as a job, and its volumes are used while the
agent and the plugin are killed. Programs of host_volume_plugin_dir create host volumes."""
import contextlib
import itertools
import json
import pathlib
import shutil
import signal
import subprocess
from concurrent import futures

import pytest

from lib import ROOT, Agent, Failure, cluster_start, launcher_allow
from lib.engine import Engine
from lib.installed import machine_restart

CSI_PROGRAM = ROOT / 'tests/e2e/volumes/csi.py'
CONTAINERS = '''
plugin "docker" {
  config {
    allow_caps = ["chown", "dac_override", "fowner", "sys_admin"]
    allow_security_opts = ["apparmor=unconfined"]
    volumes {
      enabled = true
    }
  }
}
'''
# The container uses the Python of this machine. It is not privileged, which works only where root has all capabilities.
IN_CONTAINER = f'''
        image        = "plugin:1"
        cap_add      = ["sys_admin"]
        security_opt = ["apparmor=unconfined"]
        network_mode = "none"
        command      = "/usr/bin/python3"
        args         = ["/csi.py"]
        volumes      = ["/usr:/usr:ro", "/lib:/lib:ro", "/lib64:/lib64:ro", "{CSI_PROGRAM}:/csi.py:ro", "%(dir)s/storage:%(dir)s/storage"]'''

PLUGIN = '''
job "storage" {
  type = "system"
  group "g" {
    restart {
      attempts = 100
      interval = "1h"
      delay    = "1s"
    }
    task "driver" {
      driver = "%(driver)s"
      config {
        %(config)s
      }
      env {
        STATE     = "%(dir)s/storage"
        PASSWORD  = "swordfish"
        NODE_NAME = "${node.unique.name}"
      }
      csi_plugin {
        id             = "folders"
        type           = "monolith"
        mount_dir      = "/csi"
        health_timeout = "2m"
      }
      resources {
        cpu    = 50
        memory = 64
      }
    }
  }
}
'''

VOLUME = '''
id           = "%(id)s"
name         = "%(id)s"
type         = "csi"
plugin_id    = "folders"
capacity_min = "1MiB"
capacity_max = "10MiB"
%(more)s
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}
secrets {
  password = "swordfish"
}
'''

JOB = '''
job "%(name)s" {
  type = "%(type)s"
  group "g" {
    volume "data" {
      type            = "%(kind)s"
      source          = "%(volume)s"
      access_mode     = "single-node-writer"
      attachment_mode = "file-system"
    }
    restart {
      attempts = 0
      mode     = "fail"
    }
    task "t" {
      driver       = "exec"
      kill_timeout = "1s"
      config {
        command = "/bin/sh"
        args    = ["-c", "%(script)s"]
      }
      volume_mount {
        volume      = "data"
        destination = "/data"
      }
      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
'''


def volume_mounts(agent):
    """Returns the mounts of CSI volumes of this agent."""
    return [line.split()[1] for line in pathlib.Path('/proc/mounts').read_text().splitlines()
            if line.split()[1].startswith(f'{agent.data}/') and '/csi/' in line.split()[1]]


def agent_start(driver='docker'):
    """Starts an agent that can run storage plugins with this driver."""
    if driver == 'docker':
        Engine().start().create_image('plugin:1')
    else:
        launcher_allow(users='root', programs='/usr/bin/python3', root_programs='/usr/bin/python3')
    return Agent(config=CONTAINERS).start()


def plugin_submit(agent, driver, kind='monolith'):
    if driver == 'docker':
        config = IN_CONTAINER % {'dir': agent.dir}
    else:
        config = f'command = "/usr/bin/python3"\n args = ["{CSI_PROGRAM}"]'
    job = PLUGIN % {'dir': agent.dir, 'driver': driver, 'config': config}
    if kind != 'monolith':
        job = job.replace('"monolith"', f'"{kind}"').replace('job "storage"', f'job "{kind}"')
    agent.cli('job', 'run', '-detach', agent.job_file(job.replace('"raw_exec"', '"raw_exec"\n user = "root"')))


def plugin_run(agent, nodes=1, driver='docker'):
    plugin_submit(agent, driver)
    agent.until(lambda: plugin_is_healthy(agent, nodes), 'a healthy storage plugin')


def plugin_is_healthy(agent, nodes=1):
    p = agent.get('/v1/plugin/csi/folders')
    return p['ControllersHealthy'] == p['NodesHealthy'] == nodes


def volume_create(agent, name, more=''):
    agent.cli('volume', 'create', agent.job_file(VOLUME % {'id': name, 'more': more}))


def job_run(agent, name, volume, script, kind='csi', type_='batch', read_only=False):
    """Runs a job with a volume. Waits until a batch job has completed, or a service runs."""
    job = JOB % {'name': name, 'type': type_, 'volume': volume, 'script': script, 'kind': kind}
    if read_only:
        job = job.replace('volume "data" {', 'volume "data" {\n read_only = true')
    agent.cli('job', 'run', '-detach', agent.job_file(job))
    want = 'complete' if type_ == 'batch' else 'running'

    def find_allocations():
        return agent.allocs(name, want) or agent.allocs(name, 'failed')
    found = agent.until(find_allocations, f'an allocation of {name} with status {want}')[0]
    if found['ClientStatus'] != want:
        raise Failure(f"{name} failed: {agent.get('/v1/allocation/' + found['ID'])['TaskStates']}")


def wait_until_unused(agent, volume):
    """Waits until no allocation has a claim to the volume, and no CSI volume is mounted on the node."""
    agent.until(lambda: not volume_mounts(agent), 'no mounts of volumes')
    agent.until(lambda: [v['CurrentWriters'] for v in agent.get('/v1/volumes?type=csi') if v['ID'] == volume] == [0],
                f'no claims to the volume {volume}')


def test_second_plugin_of_a_group_becomes_healthy():
    """Each plugin has its own socket, which belongs to root."""
    agent = agent_start('docker')
    job = PLUGIN % {'dir': agent.dir, 'driver': 'docker', 'config': IN_CONTAINER % {'dir': agent.dir}}
    task = job[job.index('    task "driver"'):job.rindex('  }\n}')]
    (agent.dir / 'storage').mkdir(exist_ok=True)
    agent.cli('job', 'run', '-detach', agent.job_file(job.replace(task, task + task.replace('"driver" {', '"second" {').replace('"folders"', '"other"'))))
    agent.until(lambda: [plugin['NodesHealthy'] for plugin in agent.get('/v1/plugins?type=csi')] == [1, 1], 'both plugins')


def test_volumes_of_one_storage_keep_their_parts():
    """The context selects a part of the storage when the plugin stages a volume."""
    agent = agent_start('raw_exec')
    plugin_run(agent, driver='raw_exec')
    share, attached = agent.dir / 'storage/volumes/share', agent.dir / 'storage/attached/share'
    for namespace in 'first', 'second':
        (share / namespace).mkdir(parents=True)
        (share / namespace).chmod(0o777)
        agent.cli('namespace', 'apply', namespace)
        agent.put(f'/v1/volume/csi/v?namespace={namespace}', {'Volumes': [{
            'ID': 'v', 'Name': 'v', 'ExternalID': 'share', 'PluginID': 'folders', 'Secrets': {'password': 'swordfish'},
            'Context': {'made-by': 'csi.py', 'subfolder': namespace},
            'RequestedCapabilities': [{'AccessMode': 'single-node-writer', 'AttachmentMode': 'file-system'}]}]})
        job = JOB % {'name': 'j', 'type': 'service', 'volume': 'v', 'kind': 'csi', 'script': f'touch /data/by-{namespace}; exec sleep 600'}
        agent.cli('job', 'run', '-detach', f'-namespace={namespace}', agent.job_file(job))
        written, = agent.until(lambda: list(share.glob(f'*/by-{namespace}')), 'the file of the task')
        assert written.parent.name == namespace
    agent.put('/v1/volume/csi/unused', {'Volumes': [agent.get('/v1/volume/csi/v?namespace=first') | {'ID': 'unused', 'Namespace': 'default'}]})
    assert 'another volume with the same external ID' in agent.cli('volume', 'delete', 'unused', code=1)
    for namespace in 'second', 'first':
        assert attached.exists()
        agent.cli('job', 'stop', '-detach', f'-namespace={namespace}', 'j')
        agent.until(lambda: not agent.get(f'/v1/volumes?type=csi&namespace={namespace}')[0]['CurrentWriters'], 'the end of the claim')
    assert not attached.exists() and not volume_mounts(agent)


@contextlib.contextmanager
def call_hold(agent, method):
    """Delays the calls of this method of the plugin. Yields a function that waits for such a call."""
    hold, call = agent.dir / 'storage/hold' / method, agent.dir / 'storage/calls' / method
    hold.parent.mkdir(exist_ok=True)
    call.unlink(missing_ok=True)
    hold.touch()
    yield lambda: agent.until(call.exists, f'a call of {method}')
    hold.unlink()


def test_storage_is_detached_after_its_last_unmount():
    agent = agent_start('raw_exec')
    plugin_run(agent, driver='raw_exec')
    agent.cli('volume', 'create', agent.job_file((VOLUME % {'id': 'both', 'more': ''}).replace('single-node-writer', 'multi-node-multi-writer')))
    job = JOB % {'name': 'j', 'type': 'service', 'volume': 'both', 'kind': 'csi', 'script': 'exec sleep 600'}
    agent.cli('job', 'run', '-detach', agent.job_file(job.replace('single-node-writer', 'multi-node-multi-writer').replace('group "g" {', 'group "g" {\ncount = 2')))
    agent.until(lambda: len(agent.allocs('j', 'running')) == 2, 'both allocations')
    attached = agent.dir / 'storage/attached/vol-both'
    with call_hold(agent, 'node_unstage_volume') as wait_for_call:
        agent.cli('job', 'stop', '-detach', 'j')
        wait_for_call()
        agent.until(lambda: agent.get('/v1/volumes?type=csi')[0]['CurrentWriters'] == 1, 'the release of the first claim')
        assert attached.exists()
    wait_until_unused(agent, 'both')
    assert not attached.exists()


def test_job_gets_no_volume_whose_deletion_has_begun():
    agent = agent_start('raw_exec')
    plugin_run(agent, driver='raw_exec')
    volume_create(agent, 'old')
    with futures.ThreadPoolExecutor() as pool, call_hold(agent, 'delete_volume') as wait_for_call:
        deletion = pool.submit(agent.cli, 'volume', 'delete', 'old')
        wait_for_call()
        with pytest.raises(Failure, match='is being deleted'):
            job_run(agent, 'j', 'old', 'true')
    deletion.result()


def test_volume_returns_to_its_node_after_a_restore():
    launcher_allow(users='root', programs='/usr/bin/python3', root_programs='/usr/bin/python3')
    (agent,), _ = cluster_start(servers=1, clients=2)
    plugin_run(agent, nodes=2, driver='raw_exec')
    volume_create(agent, 'db')
    attached, starts = agent.dir / 'storage/attached/vol-db', agent.dir / 'storage/volumes/vol-db/starts'
    job_run(agent, 'db', 'db', 'echo >> /data/starts; exec sleep 600', type_='service')
    agent.until(starts.exists, 'the first start')
    first, first_node = agent.allocs('db', 'running')[0], attached.read_text()
    agent.cli('operator', 'snapshot', 'save', '/tmp/snapshot')
    agent.cli('node', 'eligibility', '-disable', first['NodeID'])
    agent.cli('alloc', 'stop', '-detach', first['ID'])
    agent.until(lambda: len(starts.read_text()) == 2, 'the start on the other node')
    agent.cli('operator', 'snapshot', 'restore', '/tmp/snapshot')
    agent.until(lambda: len(starts.read_text()) == 3, 'the start of the restored allocation', timeout=120)
    assert attached.read_text() == first_node


@pytest.mark.parametrize('nodes', [1, 2])
@pytest.mark.full_cases('2')
def test_restored_job_waits_for_the_writer_of_its_volume(nodes):
    launcher_allow(users='root', programs='/usr/bin/python3', root_programs='/usr/bin/python3')
    (agent,), _ = cluster_start(servers=1, clients=nodes)
    plugin_run(agent, nodes=nodes, driver='raw_exec')
    volume_create(agent, 'db')
    folder = agent.dir / 'storage/volumes/vol-db'
    job_run(agent, 'old', 'db', 'echo old >> /data/log; exec sleep 600', type_='service')
    agent.until((folder / 'log').exists, 'the first start')
    agent.cli('operator', 'snapshot', 'save', '/tmp/snapshot')
    if nodes == 2:
        agent.cli('node', 'eligibility', '-disable', agent.allocs('old')[0]['NodeID'])
    agent.cli('job', 'stop', '-detach', 'old')
    wait_until_unused(agent, 'db')
    script = "trap '' INT TERM; echo new >> /data/log; until test -e /data/end; do sleep 0.1; done; echo ended >> /data/log"
    job = JOB % {'name': 'new', 'type': 'service', 'volume': 'db', 'kind': 'csi', 'script': script}
    agent.cli('job', 'run', '-detach', agent.job_file(job.replace('kill_timeout = "1s"', 'kill_timeout = "30s"')))
    agent.until(lambda: 'new' in (folder / 'log').read_text(), 'the second writer')
    agent.cli('operator', 'snapshot', 'restore', '/tmp/snapshot')
    agent.until(lambda: 'Waiting for volume' in str(agent.allocs('old')), 'the wait of the restored job')
    agent.until(lambda: agent.get('/v1/volumes?type=csi')[0]['CurrentWriters'] == 2, 'the claim of the newer writer')
    (folder / 'end').touch()
    agent.until(lambda: (folder / 'log').read_text().split() == ['old', 'new', 'ended', 'old'], 'one writer after the other')


def test_reading_block_does_not_end_the_claim_of_a_writer():
    agent = agent_start('raw_exec')
    plugin_run(agent, driver='raw_exec')
    agent.cli('volume', 'create', agent.job_file((VOLUME % {'id': 'db', 'more': ''}).replace('single-node-writer', 'multi-node-single-writer')))
    log = agent.dir / 'storage/volumes/vol-db/log'
    view = 'volume "view" {\n type = "csi"\n source = "db"\n read_only = true\n access_mode = "single-node-writer"\n attachment_mode = "file-system"\n}\n'
    for name, script in ('first', "trap 'echo ended >> /data/log; exit' INT; while sleep 0.1; do :; done"), ('second', 'exec sleep 600'):
        job = JOB % {'name': name, 'type': 'service', 'volume': 'db', 'kind': 'csi', 'script': f'echo {name} >> /data/log; {script}'}
        job = job.replace('restart {', view + 'restart {').replace('single-node-writer', 'multi-node-single-writer').replace('"1s"', '"30s"')
        agent.cli('job', 'run', '-detach', agent.job_file(job))
        agent.until(log.exists, 'the first start')
    agent.until(lambda: 'exhausted its available writer claims' in str(agent.get('/v1/job/second/evaluations')), 'the wait of the second job')
    agent.cli('job', 'stop', '-detach', 'first')
    agent.until(lambda: log.read_text().split() == ['first', 'ended', 'second'], 'one writer after the other')


def test_claims_of_one_namespace_wait_in_its_share():
    agent = agent_start('raw_exec')
    plugin_run(agent, driver='raw_exec')
    agent.cli('namespace', 'apply', 'team')
    shared = (VOLUME % {'id': 'many', 'more': 'namespace = "team"'}).replace('single-node-writer', 'multi-node-multi-writer')
    agent.cli('volume', 'create', agent.job_file(shared))
    volume_create(agent, 'db')
    block = 'type = "csi"\n source = "many"\n access_mode = "single-node-writer"\n attachment_mode = "file-system"\n'
    job = JOB % {'name': 'flood', 'type': 'service', 'volume': 'many', 'kind': 'csi', 'script': 'exec sleep 600'}
    job = job.replace('restart {', 'count = 17\n' + ''.join(f'volume "v{i}" {{\n{block}}}\n' for i in range(255)) + 'restart {')
    with call_hold(agent, 'controller_publish_volume') as wait_for_call:
        agent.cli('job', 'run', '-detach', '-namespace=team', agent.job_file(job.replace('single-node-writer', 'multi-node-multi-writer')))
        wait_for_call()
        agent.until(lambda: agent.log.read_text().count('task=t type=Received') == 17, 'all allocations of the flood')
        job = JOB % {'name': 'work', 'type': 'batch', 'volume': 'db', 'kind': 'csi', 'script': 'echo > /data/done'}
        agent.cli('job', 'run', '-detach', agent.job_file(job))
        agent.until(lambda: agent.get('/v1/volumes?type=csi')[0]['CurrentWriters'], 'the claim of the other namespace')
    agent.until((agent.dir / 'storage/volumes/vol-db/done').exists, 'the work')
    assert len(agent.allocs('work')) == 1


@pytest.mark.parametrize('slots', [9, 2])
@pytest.mark.full_cases('2')
def test_tasks_keep_their_volumes_after_a_reboot(slots):
    """The node claims the volumes before its plugin answers. With two slots, the namespace has more than its share."""
    launcher_allow(users='root', programs='/usr/bin/python3', root_programs='/usr/bin/python3')
    (agent,), (node,) = cluster_start(servers=1, clients=1)
    plugin_run(agent, driver='raw_exec')
    agent.cli('namespace', 'apply', 'team')
    for name in 'abc':
        volume_create(agent, name, 'namespace = "team"')
        job = JOB % {'name': name, 'type': 'service', 'volume': name, 'kind': 'csi', 'script': 'echo >> /data/starts; exec sleep 600'}
        agent.cli('job', 'run', '-detach', '-namespace=team', agent.job_file(job))

    def wait_for_starts(count):
        agent.until(lambda: [len(path.read_text()) for path in agent.dir.glob('storage/volumes/*/starts')] == [count] * 3, 'the start of each task', 90)
    wait_for_starts(1)
    agent.until(lambda: {a['ClientStatus'] for a in agent.get('/v1/allocations?namespace=team')} == {'running'}, 'the reports of the node')
    (agent.dir / 'storage/slots').write_text(str(slots))
    with call_hold(agent, 'get_plugin_info'):
        machine_restart(node)
        agent.until(lambda: str(agent.get('/v1/allocations?namespace=team')).count("'Waiting for volume'") >= 3, 'the wait of each task')
        agent.until(lambda: not agent.get('/v1/plugin/csi/folders')['ControllersHealthy'], 'the report of the starting plugin')
    wait_for_starts(2)
    assert len(agent.get('/v1/allocations?namespace=team')) == 3


def test_release_waits_for_a_purged_controller():
    """The servers forget the plugin, and then see only its node."""
    agent = agent_start('raw_exec')
    for kind in 'controller', 'node':
        plugin_submit(agent, 'raw_exec', kind)
    agent.until(lambda: plugin_is_healthy(agent), 'a healthy storage plugin')
    volume_create(agent, 'db')
    job_run(agent, 'app', 'db', 'exec sleep 600', type_='service')
    for kind in 'controller', 'node':
        agent.cli('job', 'stop', '-purge', '-detach', kind)
    agent.until(lambda: not agent.get('/v1/plugins?type=csi'), 'the removal of the plugin')
    plugin_submit(agent, 'raw_exec', 'node')
    agent.until(lambda: agent.get('/v1/plugin/csi/folders')['NodesHealthy'], 'the node plugin')
    agent.cli('job', 'stop', '-detach', 'app')
    agent.until(lambda: not volume_mounts(agent) and agent.allocs('app', 'complete'), 'the end of the task')
    assert 'controller' in agent.cli('volume', 'detach', 'db', agent.allocs('app')[0]['NodeID'], code=1)
    plugin_submit(agent, 'raw_exec', 'controller')
    agent.until(lambda: not list((agent.dir / 'storage/attached').iterdir()), 'the detachment')


def team_start():
    """Returns an agent with a plugin, and a token for the namespace "team"."""
    agent = agent_start('raw_exec')
    plugin_run(agent, driver='raw_exec')
    agent.cli('namespace', 'apply', 'team')
    agent.put('/v1/acl/policy/team', {'Name': 'team', 'Rules': 'namespace "team" { policy = "write" }\nplugin { policy = "read" }'})
    return agent, agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['team']})


def test_team_leaves_slots_for_others():
    """The plugin has nine slots."""
    def plan(namespace, count):
        blocks = ''.join(f'volume "v{i}" {{\n type = "csi"\n source = "v{i}"\n access_mode = "single-node-writer"\n attachment_mode = "file-system"\n}}\n'
                         for i in range(1, count))
        job = JOB % {'name': 'j', 'type': 'service', 'volume': 'v0', 'kind': 'csi', 'script': 'exec sleep 600'}
        return agent.cli('job', 'plan', f'-namespace={namespace}', agent.job_file(job.replace('restart {', blocks + 'restart {')), code=None)

    agent, _ = team_start()
    for namespace, i in itertools.product(('team', 'default'), range(10)):
        volume_create(agent, f'v{i}', f'namespace = "{namespace}"')
    assert 'All tasks successfully allocated' in plan('team', 7)
    assert 'preemption.namespaces' in plan('team', 8)
    assert 'All tasks successfully allocated' in plan('default', 9)
    assert 'maximum number of volumes' in plan('default', 10)


def test_purged_job_keeps_its_slots():
    """The share of the team is seven slots. The scheduler does not see the purged allocation."""
    def run(name, numbers):
        first, *others = numbers
        blocks = ''.join(f'volume "v{i}" {{\n type = "csi"\n source = "v{i}"\n access_mode = "single-node-writer"\n attachment_mode = "file-system"\n}}\n'
                         for i in others)
        job = JOB % {'name': name, 'type': 'service', 'volume': f'v{first}', 'kind': 'csi', 'script': 'exec sleep 600'}
        agent.cli('job', 'run', '-detach', '-namespace=team', agent.job_file(job.replace('restart {', blocks + 'restart {')))

    def list_attached():
        return {path.name.removeprefix('vol-') for path in (agent.dir / 'storage/attached').iterdir()}

    agent, _ = team_start()
    for i in range(9):
        volume_create(agent, f'v{i}', 'namespace = "team"')
    run('first', range(7))
    agent.until(lambda: agent.get('/v1/job/first/allocations?namespace=team')[0]['ClientStatus'] == 'running', 'the first job')
    with call_hold(agent, 'node_unstage_volume'):
        agent.cli('job', 'stop', '-purge', '-detach', '-namespace=team', 'first')
        run('second', (7, 8))
        agent.until(lambda: '7 other volumes' in str(agent.get('/v1/job/second/allocations?namespace=team')), 'the wait of the second job')
        assert len(list_attached()) == 7
    agent.until(lambda: list_attached() == {'v7', 'v8'}, 'the volumes of the second job', 120)


def test_team_cannot_leave_storage_attached():
    agent, token = team_start()
    team = {'NOMAD_TOKEN': token['SecretID'], 'NOMAD_NAMESPACE': 'team'}
    agent.cli('volume', 'create', agent.job_file(VOLUME % {'id': 'v', 'more': ''}), **team)
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % {'name': 'j', 'type': 'service', 'volume': 'v', 'kind': 'csi', 'script': 'exec sleep 600'}), **team)
    agent.until(lambda: volume_mounts(agent), 'the mount')
    with call_hold(agent, 'node_unstage_volume'):
        agent.cli('job', 'stop', '-detach', 'j', **team)
        assert 'csi-register-plugin' in agent.cli('volume', 'deregister', '-force', 'v', stdin='y\n', code=1, **team)
    agent.until(lambda: agent.cli('volume', 'deregister', '-force', 'v', stdin='y\n', **team) is not None, 'the deregistration')
    assert not list((agent.dir / 'storage/attached').iterdir())


def test_no_storage_is_created_for_a_missing_namespace():
    agent, token = team_start()
    volume = {'ID': 'v', 'Name': 'v', 'PluginID': 'folders', 'Secrets': {'password': 'swordfish'},
              'RequestedCapabilities': [{'AccessMode': 'single-node-writer', 'AttachmentMode': 'file-system'}]}
    with contextlib.closing(agent.connection()) as connection:
        connection.request('PUT', '/v1/volume/csi/v/create?namespace=*', json.dumps({'Volumes': [volume]}), {'X-Nomad-Token': token['SecretID']})
        assert b'nonexistent namespace' in connection.getresponse().read()
    assert not (agent.dir / 'storage/calls/create_volume').exists()


def test_team_has_few_open_lists():
    def list_volumes():
        return agent.cli('operator', 'api', '/v1/volumes/external?plugin_id=folders&namespace=team', NOMAD_TOKEN=token['SecretID'], code=None)

    agent, token = team_start()
    with futures.ThreadPoolExecutor(65) as pool, call_hold(agent, 'list_volumes'):
        lists = [pool.submit(list_volumes) for _ in range(65)]
        assert 'too many open requests' in next(futures.as_completed(lists)).result()
    assert sum('too many open requests' in each.result() for each in lists) == 1


def test_deleted_token_creates_no_further_volume():
    agent, token = team_start()
    volumes = [{'ID': f'v{i}', 'Name': f'v{i}', 'PluginID': 'folders', 'Secrets': {'password': 'swordfish'},
                'RequestedCapabilities': [{'AccessMode': 'single-node-writer', 'AttachmentMode': 'file-system'}]} for i in range(3)]
    with futures.ThreadPoolExecutor() as pool, call_hold(agent, 'create_volume') as wait_for_call:
        creation = pool.submit(agent.cli, 'operator', 'api', '-X', 'PUT', '/v1/volume/csi/v0/create?namespace=team',
                               stdin=json.dumps({'Volumes': volumes}), NOMAD_TOKEN=token['SecretID'], code=None)
        wait_for_call()
        agent.cli('acl', 'token', 'delete', token['AccessorID'])
    assert 'Permission denied' in creation.result()
    assert len(list((agent.dir / 'storage/volumes').iterdir())) == 1


def test_large_request_reaches_the_node_of_a_server():
    """Servers check a request above 64 KiB before they decode it, also if it is for a node."""
    agent = agent_start('raw_exec')
    plugin_run(agent, driver='raw_exec')
    volume_create(agent, 'db')
    agent.cli('volume', 'snapshot', 'create', '-secret', 'password=swordfish', '-parameter', 'note=' + 'x' * 70000, 'db', 'first')
    assert list((agent.dir / 'storage/snapshots').iterdir())


@pytest.mark.full
def test_claims_of_the_largest_volume():
    """Each claim holds copies of its volume while it waits for the controller."""
    def server_read_peak_mb():
        return int(pathlib.Path(f'/proc/{agent.proc.pid}/status').read_text().partition('VmHWM:')[2].split()[0]) >> 10

    launcher_allow(users='root', programs='/usr/bin/python3', root_programs='/usr/bin/python3')
    (agent,), _ = cluster_start(servers=1, clients=1)
    plugin_run(agent, driver='raw_exec')
    modes = 'access_mode = "multi-node-multi-writer"\n attachment_mode = "file-system"\n'
    for more, reason in (f'capability {{\n{modes}}}\n' * 16, 'the limit is 16'), (f'parameters {{ a = "{"a" * 66000}" }}', 'the limit is 65536'):
        with pytest.raises(Failure, match=reason):
            volume_create(agent, 'large', more)
    volume_create(agent, 'large', f'capability {{\n{modes}}}\n mount_options {{ mount_flags = ["uid={"1" * 60000}"] }}')
    blocks = ''.join(f'volume "v{i}" {{\n type = "csi"\n source = "large"\n {modes}}}\n' for i in range(255))
    job = JOB % {'name': 'j', 'type': 'service', 'volume': 'large', 'script': 'exec sleep 600', 'kind': 'csi'}
    job = job.replace('single-node-writer', 'multi-node-multi-writer').replace('restart {', f'count = 4\n{blocks} restart {{')
    before_mb = server_read_peak_mb()
    agent.cli('job', 'run', '-detach', agent.job_file(job))
    agent.until(lambda: agent.get('/v1/volumes?type=csi')[0]['CurrentWriters'] == 4, 'the claims of all allocations', 120)
    assert server_read_peak_mb() - before_mb < 64


def test_refused_mount_keeps_the_old_task():
    agent = agent_start('raw_exec')
    plugin_run(agent, driver='raw_exec')
    volume_create(agent, 'one')
    job_run(agent, 'j', 'one', 'exec sleep 600', type_='service')
    old = agent.wait_for_alloc('j')['ID']
    job = agent.get('/v1/job/j')
    group = job['TaskGroups'][0]
    group['Tasks'][0]['VolumeMounts'][0]['PropagationMode'] = 'host-to-task'
    for read_only, reason in (True, 'later mounts'), (False, "by 'propagation'"):
        group['Volumes']['data']['ReadOnly'] = read_only
        agent.put('/v1/jobs', {'Job': job})
        agent.until(lambda: reason in str(agent.allocs('j')), reason)
        agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')
    group['Tasks'][0]['VolumeMounts'][0] |= {'PropagationMode': 'private', 'Destination': '/new'}
    agent.put('/v1/jobs', {'Job': job})
    agent.until(lambda: [a['JobVersion'] for a in agent.allocs('j', 'running')] == [3],
                'the valid version')
    old = agent.wait_for_alloc('j')['ID']
    group['Tasks'][0] |= {'Driver': 'raw_exec', 'VolumeMounts': None}
    agent.put('/v1/jobs', {'Job': job})
    agent.until(lambda: 'no task supports CSI' in str(agent.allocs('j')), 'the refusal')
    agent.cli('alloc', 'exec', '-i=false', old, '/bin/sh', '-c', 'true')


def test_another_plugin_serves_storage_tasks():
    """The example of the SDK declares the protocol, and so receives the calls for the task."""
    agent = agent_start('raw_exec')
    folder = pathlib.Path('/srv/volumes')
    folder.mkdir()
    shutil.chown(folder, 'nomad')
    source = (ROOT / 'sdk/template-storage/template.c').read_text() + 'NOMAD_FACT("storage_protocol", "csi");\n'
    subprocess.run(['cc', '-shared', '-fPIC', '-I', ROOT / 'include', '-xc', '-', '-o', agent.etc / 'plugins/storage-template.so'],
                   input=source, text=True, check=True)
    agent.stop()
    agent.config.write_text(agent.config.read_text() + f'plugin "storage-template" {{\nconfig {{\npath = "{folder}"\n}}\n}}\n')
    agent.start()
    plugin_run(agent, driver='raw_exec')
    assert agent.get('/v1/plugin/csi/folders')['Provider'] == 'template'


@pytest.mark.parametrize('driver', ['docker', 'raw_exec'])
@pytest.mark.full_cases('docker')
def test_volumes_and_snapshots(driver):
    """Jobs write and read a volume and a copy of its snapshot, while the agent and the plugin are killed."""
    agent = agent_start(driver)
    plugin_run(agent, driver=driver)
    volume_create(agent, 'one')
    job_run(agent, 'writer', 'one', 'echo first > /data/a; exec sleep 1000', type_='service')
    agent.until((agent.dir / 'storage/volumes/vol-one/a').read_text, 'the line of the task')
    if len(volume_mounts(agent)) not in (1, 2):
        raise Failure(f'one or two mounts are expected: {volume_mounts(agent)}')

    # Kill the agent: the task continues, and the next agent releases its volume.
    agent.kill()
    agent.start()
    agent.until(lambda: plugin_is_healthy(agent), 'a healthy storage plugin')
    agent.cli('job', 'stop', '-detach', 'writer')
    wait_until_unused(agent, 'one')
    job_run(agent, 'reader', 'one', 'grep -q first /data/a && echo second > /data/b')
    wait_until_unused(agent, 'one')

    # Create a volume from a snapshot.
    snapshot = agent.cli('volume', 'snapshot', 'create', '-secret', 'password=swordfish', 'one', 'monday').splitlines()[1].split()[0]
    job_run(agent, 'changer', 'one', 'rm /data/a')
    wait_until_unused(agent, 'one')
    volume_create(agent, 'two', f'snapshot_id = "{snapshot}"')

    # The plugin publishes a volume as read-only if the job asks for it.
    published = agent.dir / 'storage/published'
    assert set(published.read_text().split()) == {'writable'}
    published.unlink()
    job_run(agent, 'copy', 'two', 'grep -q first /data/a && grep -q second /data/b && ! touch /data/c', read_only=True)
    assert set(published.read_text().split()) == {'read-only'}
    wait_until_unused(agent, 'two')

    # Kill the plugin: a job waits for its restart, and then gets its volume.
    agent.cli('alloc', 'signal', '-s', 'SIGKILL', agent.allocs('storage', 'running')[0]['ID'])
    job_run(agent, 'patient', 'one', 'grep -q second /data/b')
    wait_until_unused(agent, 'one')
    agent.until(lambda: plugin_is_healthy(agent), 'a healthy storage plugin')
    agent.cli('volume', 'snapshot', 'delete', '-secret', 'password=swordfish', 'folders', snapshot)
    for name in 'one', 'two':
        agent.cli('volume', 'delete', '-secret', 'password=swordfish', name)
    if 'swordfish' in agent.log.read_text():
        raise Failure('the log contains a secret')
    agent.close()


def test_storage_of_other_namespace():
    """A team copies and deletes its own storage, but not that of another namespace with the same plugin."""
    agent = agent_start('raw_exec')
    plugin_run(agent, driver='raw_exec')
    agent.cli('namespace', 'apply', 'team')
    agent.put('/v1/acl/policy/team', {'Name': 'team', 'Rules': 'namespace "team" { policy = "write" }\nplugin { policy = "read" }'})
    team = {'NOMAD_TOKEN': agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['team']})['SecretID'], 'NOMAD_NAMESPACE': 'team'}
    storage, secret = agent.dir / 'storage', ('-secret', 'password=swordfish')

    def write(command, name, more='', code=0, caller=team):
        return agent.cli('volume', command, agent.job_file(VOLUME % {'id': name, 'more': more}), code=code, **caller)

    def snapshot_create(volume, **caller):
        return agent.cli('volume', 'snapshot', 'create', *secret, volume, volume, **caller).splitlines()[1].split()[0]

    write('create', 'own')
    own_id = agent.get('/v1/volume/csi/own?namespace=team')['ExternalID']
    for attack in ('register', 'any', f'external_id = "{own_id}"'), ('create', 'any', 'mount_options { fs_type = "devtmpfs" }'):
        assert 'csi-register-plugin' in write(*attack, code=None)  # although only the team uses the plugin
    write('register', 'alias', f'external_id = "{own_id}"', caller={'NOMAD_NAMESPACE': 'team'})  # by the operator
    volume_create(agent, 'db_1')
    (storage / 'volumes/vol-db_1/mark').touch()
    own, foreign = snapshot_create('own', **team), snapshot_create('db_1')
    marks = set(storage.rglob('mark'))

    # No name leads to foreign storage, even without a registered volume. The team still finds its own storage again.
    (storage / 'volumes/vol-left').mkdir()
    (storage / 'volumes/vol-left/mark').touch()
    marks.add(storage / 'volumes/vol-left/mark')
    for name in 'left', 'db_1', 'Vol-db_1':
        write('create', name)
        agent.cli('volume', 'delete', *secret, name, **team)
        assert set(storage.rglob('mark')) == marks, name
    assert foreign not in agent.cli('volume', 'snapshot', 'create', *secret, 'own', 'db_1', **team)
    agent.cli('volume', 'deregister', 'own', **team)

    # The same file gives the operator other storage. The warning has the name that leads to the team's data.
    operator, own_name = {'NOMAD_NAMESPACE': 'team'}, own_id.removeprefix('vol-')
    assert f'name = "{own_name}"' in write('create', 'own', caller=operator)
    agent.cli('volume', 'delete', *secret, 'own', **operator)
    named = VOLUME.replace('name         = "%(id)s"', f'name = "{own_name}"') % {'id': 'own', 'more': ''}
    for caller in operator, team:  # A registered volume keeps its storage.
        answer = agent.cli('volume', 'create', agent.job_file(named), **caller)
        assert own_id in answer and 'Warning' not in answer
    agent.cli('volume', 'deregister', 'own', **team)
    assert f'has the name "{own_name}"' in write('create', 'own')

    def listed(path, **caller):
        return agent.cli('operator', 'api', f'/v1/volumes/{path}plugin_id=folders&namespace=team', **caller)

    for path in 'external?', 'external?per_page=1&', 'snapshot?':
        assert 'vol-db_1' in listed(path)
        assert own_id in listed(path, **team) and 'vol-db_1' not in listed(path, **team)

    # The operator has given storage of the team to another namespace.
    given = own_id.replace('own', 'db_1')
    (storage / 'volumes' / given).mkdir()
    (storage / 'volumes' / given / 'mark').touch()
    marks.add(storage / 'volumes' / given / 'mark')
    prefix = own_id.removeprefix('vol-').removesuffix('own')
    write('register', f'{prefix}db_1', f'external_id = "{given}"\ncontext {{ share = "/export/{prefix}ledger" }}', caller={})
    for name in 'db_1#', 'DB_1', 'db_1.', 'db_1 ', '#', 'ledger':  # other names of the same storage
        spelled = VOLUME.replace('name         = "%(id)s"', f'name = "{name}"') % {'id': 'spelled', 'more': ''}
        answer = agent.cli('volume', 'create', agent.job_file(spelled), code=None, **team)
        agent.cli('volume', 'delete', 'spelled', code=None, **team)
        assert set(storage.rglob('mark')) == marks and 'choose another name' in answer, name
    same_id = VOLUME.replace('name         = "%(id)s"', 'name = "db.1"') % {'id': 'same-id', 'more': ''}
    answers = [write(*attack, code=None) for attack in (
        ('register', 'by-id', 'external_id = "vol-db_1"'), ('register', 'vol-db_1'), ('create', 'db_1'),
        ('register', 'alias', 'context { share = "db_1" }'),
        ('create', 'by-parameter', 'parameters { subDir = "vol-db_1" }'),
        ('create', 'by-type', 'mount_options { fs_type = "devtmpfs" }'),
        ('create', 'by-flag', 'mount_options { mount_flags = ["ro,subvol=vol-db_1"] }'),
        ('register', 'alias', 'mount_options { mount_flags = ["addr=10.0.0.9"] }'),
        ('create', 'clone', 'clone_id = "vol-db_1"'), ('create', 'restored', f'snapshot_id = "{foreign}"'))]
    answers += [agent.cli('volume', 'create', agent.job_file(same_id), code=None, **team),
                agent.cli('volume', 'create', agent.job_file(same_id.replace('db.1', 'db_1/part')), code=None, **team),
                agent.cli('volume', 'snapshot', 'delete', *secret, 'folders', foreign, code=None, **team)]
    located = VOLUME.replace('secrets {', 'secrets {\n share = "db_1"')
    answers += [agent.cli('volume', *attack, code=None, **team) for attack in (
        ('create', agent.job_file(located % {'id': 'by-secret', 'more': ''})),
        ('snapshot', 'create', '-parameter', 'share=db_1', 'own', 'copy'), ('snapshot', 'create', 'own', '../copy'),
        ('snapshot', 'create', 'own', 'db_1#'), ('snapshot', 'create', 'own', 'DB_1'),
        ('snapshot', 'create', '-secret', 'username=a,share=db_1', 'own', 'copy'),
        ('snapshot', 'list', '-plugin', 'folders', *secret, '-secret', 'share=db_1'),
        ('snapshot', 'delete', *secret, '-secret', 'share=db_1', 'folders', own), ('delete', '-secret', 'share=db_1', 'own'))]
    assert not [answer for answer in answers if 'needs the capability csi-' not in answer]
    assert set(storage.rglob('mark')) == marks
    assert {volume['ExternalID'] for volume in agent.get('/v1/volumes?type=csi&namespace=team')} == {own_id}

    write('create', 'own')
    write('create', 'Ledger-v1.2[0]')
    write('register', 'alias', f'external_id = "{own_id}"')
    write('create', 'clone', f'clone_id = "{own_id}"')
    write('create', 'tuned', 'parameters { type = "ssd" }\nmount_options { mount_flags = ["rw,vers=4.1"] }')
    write('create', 'approved', 'parameters { pool = "team" }', caller={'NOMAD_NAMESPACE': 'team'})  # by the operator
    for name, caller in ('first', {'NOMAD_NAMESPACE': 'team'}), ('second', team):
        agent.cli('volume', 'create', agent.job_file(located % {'id': name, 'more': ''}), **caller)
    write('create', 'alike', 'parameters { pool = "team" }')
    write('create', 'restored', f'snapshot_id = "{own}"')
    agent.cli('volume', 'snapshot', 'delete', *secret, 'folders', own, **team)
    assert not (storage / 'snapshots' / own).exists()

    # A team cannot widen, copy or destroy what the operator has shared with it.
    shared, part = 'external_id = "vol-db_1"\n', 'mount_options { mount_flags = ["subvol=team"] }'
    write('register', 'shared', shared + 'mount_options { mount_flags = ["ro"] }', caller=operator)
    write('create', 'part', part, caller=operator)
    part_clone = 'clone_id = "vol-part"\n'
    mode = 'capability {\n access_mode = "multi-node-multi-writer"\n attachment_mode = "file-system"\n}\n'
    answers = [write(*attack, code=None) for attack in (
        ('register', 'shared', shared), ('register', 'shared', shared + mode + 'mount_options { mount_flags = ["ro"] }'),
        ('register', 'part', part + '\n' + mode.replace('file-system', 'block-device')), ('create', 'first'),
        ('create', 'part'), ('create', 'copy', part_clone + part),
        ('create', 'copy', f'snapshot_id = "{snapshot_create("part", **team)}"\n{part}'),
        ('create', 'copy', 'clone_id = "vol-db_1"'), ('create', 'copy', f'snapshot_id = "{foreign}"'))]
    answers += [agent.cli('volume', *attack, code=None, **team) for attack in (
        ('snapshot', 'create', *secret, 'shared', 'copy'), ('snapshot', 'delete', *secret, 'folders', foreign), ('delete', *secret, 'shared'))]
    assert not [answer for answer in answers if 'needs the capability csi-' not in answer]
    assert set(storage.rglob('mark')) == marks
    write('register', 'shared', shared + 'mount_options { mount_flags = ["ro"] }')
    write('create', 'copy', part_clone + part, caller=operator)

    # The volumes of the team do not take rights away from another namespace.
    rules = 'namespace "default" {\n policy = "write"\n capabilities = ["csi-register-plugin"]\n}\nplugin { policy = "read" }'
    agent.put('/v1/acl/policy/storage', {'Name': 'storage', 'Rules': rules})
    manager = {'NOMAD_TOKEN': agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['storage']})['SecretID']}
    (storage / 'volumes/vol-existing').mkdir()
    write('register', 'existing', 'external_id = "vol-existing"', caller=manager)
    assert 'both namespaces' in write('register', 'taken', f'external_id = "{own_id}"', code=None, caller=manager)


def test_only_team_registers_storage():
    """The rights of Nomad are sufficient until the cluster has a namespace of another team."""
    agent = agent_start('raw_exec')
    plugin_run(agent, driver='raw_exec')
    agent.put('/v1/acl/policy/team', {'Name': 'team', 'Rules': 'namespace "default" { policy = "write" }\nplugin { policy = "read" }'})
    token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['team']})['SecretID']

    def register(name, more='', code=None):
        (agent.dir / 'storage/volumes' / name).mkdir(parents=True)
        return agent.cli('volume', 'register', agent.job_file(VOLUME % {'id': name, 'more': more}), code=code, NOMAD_TOKEN=token)

    register('first', 'parameters { pool = "any" }', code=0)
    assert 'csi-register-plugin' in register('devices', 'mount_options { fs_type = "devtmpfs" }')
    agent.cli('namespace', 'apply', 'other')
    assert 'csi-register-plugin' in register('second')


@pytest.mark.full
def test_agent_killed_during_mounts():
    """The agent is killed while it mounts or releases a volume: afterwards the job runs or has stopped, and no mount is left."""
    agent = agent_start()
    plugin_run(agent)
    volume_create(agent, 'one')
    for i in range(4):
        name = f'job-{i}'
        agent.cli('job', 'run', '-detach', agent.job_file(JOB % {
            'name': name, 'type': 'service', 'volume': 'one', 'script': 'exec sleep 1000', 'kind': 'csi'}))
        if i % 2:
            agent.wait_for_alloc(name)
            agent.cli('job', 'stop', '-detach', name)
        agent.kill()
        agent.start()
        agent.wait_for_alloc(name, 'complete' if i % 2 else 'running')
        agent.cli('job', 'stop', '-detach', name)
        wait_until_unused(agent, 'one')
    agent.close()


def test_slow_plugin():
    """Jobs start and stop while a call of the plugin hangs. The calls for one volume do not overlap, and no mount is lost or left."""
    agent = agent_start('raw_exec')
    plugin_run(agent, driver='raw_exec')
    storage = agent.dir / 'storage'

    def shared_file(text):
        return agent.job_file(text.replace('single-node-', 'multi-node-multi-'))

    def start(name, volume='one'):
        agent.cli('job', 'run', '-detach', shared_file(JOB % {
            'name': name, 'type': 'service', 'volume': volume, 'script': f'touch /data/{name}; exec sleep 1000', 'kind': 'csi'}))

    def wait_for_file(name, volume='one'):
        agent.until((storage / f'volumes/vol-{volume}' / name).exists, f'the file of {name}')

    def hold(method, cause):
        (storage / 'calls' / method).unlink(missing_ok=True)
        (storage / 'hold' / method).touch()
        cause()
        agent.until((storage / 'calls' / method).exists, f'the call {method}')
        return (storage / 'hold' / method).unlink

    for volume in 'one', 'two':
        agent.cli('volume', 'create', shared_file(VOLUME % {'id': volume, 'more': ''}))

    # The controller gets one change at a time.
    resume = hold('controller_publish_volume', lambda: start('first'))
    start('second', 'two')
    agent.until(lambda: agent.get('/v1/volume/csi/two')['WriteAllocs'], 'the second claim')
    resume()
    wait_for_file('first')
    wait_for_file('second', 'two')

    # A job arrives while the last user leaves.
    resume = hold('node_unstage_volume', lambda: agent.cli('job', 'stop', '-detach', 'first'))
    start('next')
    waiting = agent.wait_for_alloc('next', 'pending')['ID']
    agent.until(lambda: waiting in agent.get('/v1/volume/csi/one')['WriteAllocs'], 'the next claim')
    resume()
    wait_for_file('next')
    assert sum('/staging/' in path for path in volume_mounts(agent)) == 2

    # A job is purged during its mount. The mount does not delay the controller, which all volumes share.
    resume = hold('node_publish_volume', lambda: start('purged'))
    (storage / 'calls/controller_publish_volume').unlink()
    start('waiting')
    agent.until((storage / 'calls/controller_publish_volume').exists, 'an attachment during the mount')
    volume_create(agent, 'three')
    agent.cli('job', 'stop', '-detach', 'waiting')
    agent.cli('job', 'stop', '-detach', '-purge', 'purged')
    for name in 'next', 'second':
        agent.cli('job', 'stop', '-detach', name)
    agent.wait_for_alloc('second', 'complete')
    resume()
    wait_until_unused(agent, 'one')
    assert not (storage / 'volumes/vol-one/purged').exists()

    # The plugin crashes during an unmount.
    start('last')
    wait_for_file('last')
    resume = hold('node_unstage_volume', lambda: agent.cli('job', 'stop', '-detach', 'last'))
    agent.cli('alloc', 'signal', '-s', 'SIGKILL', agent.allocs('storage', 'running')[0]['ID'])
    resume()
    wait_until_unused(agent, 'one')
    agent.until(lambda: not list(storage.glob('attached/*')), 'detached volumes')
    assert not list(storage.glob('overlaps/*'))


def test_plugin_without_socket():
    """A plugin does not create its socket: the status of the plugin, the volume and the waiting jobs contains the reason."""
    agent = Agent().start()
    job = PLUGIN % {'dir': agent.dir, 'driver': 'raw_exec', 'config': 'command = "/bin/sleep"\n args = ["1000"]'}
    agent.cli('job', 'run', '-detach', agent.job_file(job))
    agent.wait_for_alloc('storage')
    (agent.dir / 'one.hcl').write_text(VOLUME % {'id': 'one', 'more': ''})
    agent.until(lambda: agent.get('/v1/plugin/csi/folders')['NodesExpected'], 'the plugin in the list of the servers')
    agent.cli('volume', 'register', 'one.hcl')
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % {
        'name': 'waits', 'type': 'batch', 'volume': 'one', 'script': 'true', 'kind': 'csi'}))
    wanted = 'csi.sock: No such file or directory'
    for command in (['plugin', 'status'], ['plugin', 'status', 'folders'], ['volume', 'status', 'one'],
                    ['job', 'status', 'storage'], ['job', 'status', 'waits']):
        agent.until(lambda: wanted in agent.cli(*command, NOMAD_CLI_SHOW_HINTS=''), f'the reason in the output of {" ".join(command)}')
    agent.cli('job', 'stop', '-purge', '-detach', 'waits')
    for command in ['delete'], ['deregister'], ['deregister', '-force']:  # a prefix of the ID needs a confirmation
        agent.cli('volume', *command, 'on', stdin='', code=1)
    agent.cli('volume', 'deregister', '-force', 'one', stdin='y\n')
    agent.close()


def test_volume_moves_to_other_node():
    """A node is drained: the volume of its job is detached from this node before it is attached to the next one."""
    Engine().start().create_image('plugin:1')
    (server,), clients = cluster_start(client_config=CONTAINERS)
    plugin_run(server, nodes=2)
    volume_create(server, 'one')
    job_run(server, 'wanderer', 'one', 'echo $NOMAD_ALLOC_ID >> /data/a; exec sleep 1000', type_='service')
    first = server.allocs('wanderer', 'running')[0]
    diary = server.dir / 'storage/volumes/vol-one/a'
    server.until(diary.read_text, 'the line of the first allocation')
    server.cli('node', 'drain', '-enable', '-yes', '-detach', '-ignore-system', first['NodeID'])
    server.until(lambda: any(a['NodeID'] != first['NodeID'] for a in server.allocs('wanderer', 'running')), 'the allocation on the other node')
    server.until(lambda: len(diary.read_text().split()) == 2, 'the lines of both allocations')
    server.cli('job', 'stop', '-detach', 'wanderer')
    for agent in clients:
        agent.until(lambda a=agent: not volume_mounts(a), 'no mounts of volumes')
    server.close()


@pytest.mark.parametrize('user', ['nomad', 'root'])
def test_storage_plugin_of_agent(user):
    """A storage plugin for the SDK runs in the agent, and needs no job. It mounts, which needs a root agent or a line in launcher.conf."""
    agent = Agent()
    agent.as_root = user == 'root'
    (agent.dir / 'srv').mkdir()
    shutil.chown(agent.dir / 'srv', user)
    agent.install_plugin('storage-template')
    agent.config.write_text(f'plugin "template" {{\n  config {{\n    path = "{agent.dir}/srv"\n  }}\n}}\n'
                            'server {\n  csi_controller_node_pools = ["default"]\n}\n')
    agent.start()
    agent.until(lambda: agent.get('/v1/plugin/csi/template')['NodesHealthy'] == 1, 'a healthy storage plugin')
    volume = (VOLUME % {'id': 'one', 'more': ''}).replace('"folders"', '"template"')
    assert 'cannot receive secrets' in agent.cli('volume', 'create', agent.job_file(volume), code=1)
    agent.cli('volume', 'create', agent.job_file(volume.partition('secrets {')[0]))
    (agent.dir / 'srv/one').chmod(0o777)  # The task runs as nobody, without the capability dac_override.
    if not agent.as_root:
        agent.cli('job', 'run', '-detach', agent.job_file(JOB % {'name': 'early', 'type': 'batch', 'volume': 'one', 'script': 'true', 'kind': 'csi'}))
        agent.until(lambda: "'root_plugins'" in agent.cli('alloc', 'status', agent.allocs('early')[0]['ID']), 'the remedy in an event')
        agent.cli('job', 'stop', '-detach', 'early')
        launcher_allow(root_plugins='template')
        agent.kill()
        agent.start()
        wait_until_unused(agent, 'one')
    job_run(agent, 'writer', 'one', 'echo first > /data/a')
    wait_until_unused(agent, 'one')
    if (agent.dir / 'srv/one/a').read_text() != 'first\n':
        raise Failure('the file is not in the folder of the plugin')
    agent.cli('volume', 'delete', 'one')
    if (agent.dir / 'srv/one').exists():
        raise Failure('the folder of the deleted volume exists')
    agent.close()


PROGRAM = '''#!/bin/sh
echo "a message for the operator" >&2
case "$1" in
fingerprint) echo '{"version": "1.0"}' ;;
create)
  at="$DHV_VOLUMES_DIR/$DHV_VOLUME_ID"
  mkdir -p "$at"
  mountpoint -q "$at" || mount -t tmpfs -o "size=$DHV_CAPACITY_MIN_BYTES" "$DHV_VOLUME_NAME" "$at"
  echo "$DHV_PARAMETERS" > "$at/parameters"
  echo '{"path": "'"$at"'", "bytes": '"$DHV_CAPACITY_MIN_BYTES"'}' ;;
delete) umount "$DHV_CREATED_PATH" && rmdir "$DHV_CREATED_PATH" ;;
esac
'''

HOST_VOLUME = '''
name         = "%(plugin)s"
type         = "host"
plugin_id    = "%(plugin)s"
capacity_min = "1MiB"
capacity_max = "1GiB"
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}
parameters {
  colour = "red"
}
'''


@pytest.mark.parametrize('user', ['nomad', 'root'])
def test_host_volumes(user):
    """Programs create host volumes. After a restart of the machine, the agent has them mounted again.

    The program mounts, which needs a root agent or a line in launcher.conf."""
    agent = Agent()
    agent.as_root = user == 'root'
    volumes = agent.data / 'volumes/of hosts'
    if agent.as_root:
        programs = agent.data / 'host_volume_plugins'
        agent.config.write_text(f'client {{\n host_volumes_dir = "{volumes}"\n}}\n')
    else:
        programs = pathlib.Path('/usr/local/lib/volume-plugins')
        agent.config.write_text(f'client {{\n host_volumes_dir = "{volumes}"\n host_volume_plugin_dir = "{programs}"\n}}\n')
        volumes.mkdir(parents=True)
        shutil.chown(volumes, 'nomad')
        launcher_allow(root_programs=programs / 'memory', writable=volumes.parent)
    programs.mkdir(parents=True)
    (programs / 'memory').write_text(PROGRAM)
    (programs / 'memory').chmod(0o755)
    agent.start()
    node = agent.get('/v1/nodes')[0]['ID']
    agent.until(lambda: agent.get(f'/v1/node/{node}')['Attributes'].get('plugins.host_volume.memory.version') == '1.0', 'the program in the attributes of the node')
    for plugin in 'memory', 'mkdir':
        agent.cli('volume', 'create', agent.job_file(HOST_VOLUME % {'plugin': plugin}))
        volume = agent.get('/v1/volumes?type=host')[0]['ID']
        path = pathlib.Path(agent.get(f'/v1/volume/host/{volume}')['HostPath'])
        if path != volumes / volume / ('data' if plugin == 'mkdir' else ''):
            raise Failure(f'the path of the volume is {path}')
        job_run(agent, plugin, plugin, 'grep -q red /data/parameters' if plugin == 'memory' else 'test -d /data', kind='host')
        if plugin == 'memory':
            agent.stop(signal.SIGTERM)
            subprocess.run(['umount', path], check=True)  # has the same effect as a restart of the machine
            agent.start()
            agent.until(path.is_mount, 'the volume mounted again')
        agent.cli('job', 'stop', '-purge', '-detach', plugin)
        agent.cli('volume', 'delete', '-type', 'host', volume)
        if (volumes / volume).exists():
            raise Failure(f'{volumes / volume} exists after the volume was deleted')
    agent.close()


def test_shared_volume_with_a_similar_name():
    """Two allocations on a node use a volume of another namespace, whose ID begins the ID of another volume."""
    agent = agent_start('raw_exec')
    plugin_run(agent, driver='raw_exec')
    agent.cli('namespace', 'apply', 'team')
    volume_create(agent, 'one')
    job_run(agent, 'namesake', 'one', 'exec sleep 1000', type_='service')

    def cli(*args, **options):
        return agent.cli(*args, NOMAD_NAMESPACE='team', **options)

    def create(name, size='1MiB'):
        text = (VOLUME % {'id': name, 'more': ''}).replace('name         = "', 'name = "team-').replace('single-node-', 'multi-node-multi-')
        cli('volume', 'create', agent.job_file(text.replace('"1MiB"', f'"{size}"').replace('10MiB', size)))

    create('one2')
    create('one')
    for name in 'a', 'b':
        job = JOB % {'name': name, 'type': 'service', 'volume': 'one', 'script': f'touch /data/{name}; exec sleep 1000', 'kind': 'csi'}
        cli('job', 'run', '-detach', agent.job_file(job.replace('single-node-', 'multi-node-multi-')))
    for name in 'a', 'b':
        agent.until((agent.dir / 'storage/volumes/vol-team-one' / name).exists, f'the file of {name}')
    assert 'one2' not in cli('volume', 'status', '-type=csi', 'one')
    agent.until(lambda: 'team-one' in agent.cli('node', 'status', '-self', '-verbose'), 'the volume in the status of the node')
    create('one', '20MiB')
    assert (agent.dir / 'storage/calls/node_expand_volume').exists()
    cli('job', 'stop', '-detach', 'a')
    agent.until(lambda: len(agent.get('/v1/volume/csi/one?namespace=team')['WriteAllocs']) == 1, 'the release of one claim')
    assert sum('/staging/' in path for path in volume_mounts(agent)) == 2

    volume_create(agent, 'own[0]')
    job = JOB % {'name': 'own', 'type': 'batch', 'volume': 'own', 'script': 'true', 'kind': 'csi'}
    agent.cli('job', 'run', '-detach', agent.job_file(job.replace('volume "data" {', 'volume "data" {\n per_alloc = true')))
    assert 'own[0]' in agent.cli('alloc', 'status', '-verbose', agent.wait_for_alloc('own', 'complete')['ID'])

    cli('volume', 'snapshot', 'create', '-secret', 'password=swordfish', '-secret', 'other=a=b', 'one', 'monday')
    other = PLUGIN % {'dir': agent.dir, 'driver': 'raw_exec', 'config': 'command = "/bin/sleep"\n args = ["1000"]'}
    agent.cli('job', 'run', '-detach', agent.job_file(other.replace('"folders"', '"folders2"').replace('job "storage"', 'job "other"')))
    agent.until(lambda: len(agent.get('/v1/plugins?type=csi')) == 2, 'a second plugin')
    assert 'folders2' not in agent.cli('plugin', 'status', 'folders')
    listed = cli('volume', 'snapshot', 'list', '-plugin', 'folders', '-secret', 'password=swordfish')
    assert 'monday' in listed and '1970' not in listed


def test_loop_does_not_change_folders_of_a_plugin():
    """These system calls can wait for a busy disk, or for a mount that hangs."""
    agent = agent_start('raw_exec')
    calls = agent.dir / 'calls'
    with subprocess.Popen(['strace', '-o', calls, '-e', 'signal=none', '-e', 'trace=/^(unlink|rmdir|mkdir)', '-p', str(agent.proc.pid)],
                          stderr=subprocess.PIPE, text=True) as tracer:
        try:
            assert 'attached' in tracer.stderr.readline()
            plugin_run(agent, driver='raw_exec')
            socket, = pathlib.Path(agent.data).glob('**/csi/plugins/*/csi.sock')
            agent.cli('job', 'stop', '-detach', 'storage')
            agent.until(lambda: not socket.parent.exists(), 'the removal of the folder')
        finally:
            tracer.terminate()
    assert [call for call in calls.read_text().splitlines() if '/csi/' in call] == []


def mount_error(agent, name, volume, old='', new=''):
    """Runs a job in whose text `new` replaces `old`, and returns the events of its first allocation that has ended."""
    job = JOB % {'name': name, 'type': 'batch', 'volume': volume, 'script': 'echo > /data/file', 'kind': 'csi'}
    agent.cli('job', 'run', '-detach', agent.job_file(job.replace(old, new)))
    return str(agent.until(lambda: agent.allocs(name, 'failed') or agent.allocs(name, 'complete'), f'the end of {name}')[0]['TaskStates'])


def test_job_gets_only_the_capabilities_of_a_volume():
    """The first claim selects the mode of the volume. A reader must not open it for a writer."""
    agent = agent_start('raw_exec')
    plugin_run(agent, driver='raw_exec')
    volume_create(agent, 'files')
    agent.cli('volume', 'create', agent.job_file((VOLUME % {'id': 'archive', 'more': ''}).replace('node-writer', 'node-reader-only')))
    job_run(agent, 'reader', 'archive', 'exec sleep 1000', type_='service', read_only=True)
    events = mount_error(agent, 'writer', 'archive')
    assert not (agent.dir / 'storage/volumes/vol-archive/file').exists()
    assert 'allows writing a file-system' in events
    assert 'allows writing a block-device' in mount_error(agent, 'device', 'files', 'file-system', 'block-device')


def test_error_of_a_mount_shows_no_secrets():
    agent = agent_start('raw_exec')
    plugin_run(agent, driver='raw_exec')
    volume_create(agent, 'unmountable', 'mount_options {\n mount_flags = ["hard,pass=marlin,soft"]\n}')
    events = mount_error(agent, 'curious', 'unmountable')
    assert 'swordfish' not in events and 'hard,pass=******,soft' in events, events


def test_update_waits_for_the_probe_of_the_plugin():
    """The new version runs, but never serves its socket."""
    agent = agent_start('raw_exec')

    def deploy(version, config, deadline):
        job = PLUGIN % {'dir': agent.dir, 'driver': 'raw_exec', 'config': 'command = "/usr/bin/python3"\n' + config}
        update = f'update {{\n min_healthy_time = "0s"\n progress_deadline = "0s"\n healthy_deadline = "{deadline}"\n}}\n restart {{'
        job = job.replace('"system"', '"service"').replace('restart {', update)
        agent.cli('job', 'run', '-detach', agent.job_file(job.replace('"raw_exec"', '"raw_exec"\n user = "root"')))

        def read():
            deployment = agent.get('/v1/job/storage/deployment')
            return deployment['JobVersion'] == version and deployment['Status'] != 'running' and deployment['Status']
        return agent.until(read, 'the end of the deployment')

    assert deploy(0, f'args = ["{CSI_PROGRAM}"]', '2m') == 'successful'
    assert deploy(1, 'args = ["-c", "import signal; signal.pause()"]', '3s') == 'failed'


def test_plugin_of_another_type_releases_no_mounted_volume():
    """The types "monolith" and "node" have different folders for mounts."""
    agent = agent_start('raw_exec')
    plugin_run(agent, driver='raw_exec')
    volume_create(agent, 'v')
    job_run(agent, 'user', 'v', 'exec sleep 600', type_='service')
    for kind in 'controller', 'node':
        plugin_submit(agent, 'raw_exec', kind)
        agent.wait_for_alloc(kind)
    agent.cli('job', 'stop', '-detach', 'storage')
    agent.wait_for_alloc('storage', 'complete')
    agent.cli('job', 'stop', '-detach', 'user')
    agent.until(lambda: 'had another type' in agent.log.read_text(), 'the reason in the log')
    assert volume_mounts(agent) and agent.get('/v1/volumes?type=csi')[0]['CurrentWriters'] == 1
    plugin_submit(agent, 'raw_exec')
    wait_until_unused(agent, 'v')
