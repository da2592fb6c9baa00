# SPDX-License-Identifier: Apache-2.0
"""Servers ask nodes to create dynamic host volumes."""
import pathlib
from concurrent import futures

import pytest

from lib import Agent, Failure, launcher_allow
from lib.hostile import job_events, job_submit, shell


def test_largest_volume_reaches_the_node_of_a_server():
    """A definition can have 64 KiB."""
    agent = Agent().start()
    volume = agent.put('/v1/volume/host/create', {'Volume': {'Name': 'data', 'PluginID': 'mkdir', 'Parameters': {'note': 'x' * 65100}}})
    assert pathlib.Path(volume['Volume']['HostPath']).is_dir()


def test_update_of_the_access_mode_reaches_the_node():
    agent = Agent().start()

    def create(mode, **members):
        capability = {'AccessMode': f'single-node-{mode}', 'AttachmentMode': 'file-system'}
        return agent.put('/v1/volume/host/create', {'Volume': {'Name': 'data', 'PluginID': 'mkdir', 'RequestedCapabilities': [capability],
                                                               'Parameters': {'mode': '0777'}, **members}})['Volume']

    volume = create('reader-only')
    create('writer', ID=volume['ID'])
    agent.kill()
    agent.start()
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/touch', 'args': ['/v/written']},
            'VolumeMounts': [{'Volume': 'v', 'Destination': '/v'}]}
    agent.put('/v1/jobs', {'Job': {'ID': 'writer', 'Type': 'batch', 'TaskGroups': [
        {'Name': 'g', 'Tasks': [task], 'Volumes': {'v': {'Name': 'v', 'Type': 'host', 'Source': 'data'}}}]}})
    agent.until(pathlib.Path(volume['HostPath'], 'written').exists, 'the file')


def test_only_a_registration_opens_a_registered_folder():
    pathlib.Path('/srv/reference').mkdir()
    launcher_allow(writable='/srv/reference')
    agent = Agent().start()
    node = agent.get('/v1/nodes')[0]['ID']
    volume = {'Name': 'reference', 'NodeID': node, 'HostPath': '/srv/reference', 'PluginID': 'mkdir'}

    def send(way, mode):
        capability = {'AccessMode': f'single-node-{mode}', 'AttachmentMode': 'file-system'}
        return agent.put(f'/v1/volume/host/{way}', {'Volume': volume | {'RequestedCapabilities': [capability]}})['Volume']['ID']

    volume['ID'] = send('register', 'reader-only')
    with pytest.raises(Failure, match='registered as read-only'):
        send('create', 'writer')
    send('register', 'writer')
    agent.until(lambda: not agent.get(f'/v1/node/{node}')['HostVolumes']['reference']['ReadOnly'], 'the writable volume')


def test_registered_folder_gets_no_plugin_later():
    """A node that has lost its list of volumes would let this plugin delete the folder."""
    pathlib.Path('/srv/reference').mkdir()
    agent = Agent().start()
    volume = {'Name': 'reference', 'NodeID': agent.get('/v1/nodes')[0]['ID'], 'HostPath': '/srv/reference'}
    volume['ID'] = agent.put('/v1/volume/host/register', {'Volume': volume})['Volume']['ID']
    agent.put('/v1/volume/host/register', {'Volume': volume | {'PluginID': 'mkdir'}})
    assert agent.get(f'/v1/volume/host/{volume["ID"]}')['PluginID'] == ''


PLUGIN = """#!/bin/sh
case $1 in
fingerprint) echo '{"version": "1.0.0"}';;
create)
    echo "$DHV_CAPACITY_MIN_BYTES" > /srv/gate/entered
    while [ -e /srv/gate/closed ]; do sleep 0.05; done
    test ! -e /srv/gate/broken || exit 1
    mkdir -p "$DHV_VOLUMES_DIR/$DHV_VOLUME_ID"
    echo "{\\"path\\": \\"$DHV_VOLUMES_DIR/$DHV_VOLUME_ID\\", \\"bytes\\": $DHV_CAPACITY_MIN_BYTES}";;
delete)
    touch /srv/gate/deleting
    while [ -e /srv/gate/closed ]; do sleep 0.05; done
    test ! -e /srv/gate/stuck;;
esac
"""


def plugin_agent_start():
    for path in '/srv/gate', '/etc/volume-plugins':
        pathlib.Path(path).mkdir()
    pathlib.Path('/srv/gate').chmod(0o777)
    pathlib.Path('/etc/volume-plugins/slow').write_text(PLUGIN)
    pathlib.Path('/etc/volume-plugins/slow').chmod(0o755)
    return Agent(config='client { host_volume_plugin_dir = "/etc/volume-plugins" }').start()


def test_registration_gives_no_folder_to_a_plugin():
    agent = plugin_agent_start()
    volume = {'Name': 'reference', 'NodeID': agent.get('/v1/nodes')[0]['ID'], 'HostPath': '/srv/gate', 'PluginID': 'slow'}
    answer = agent.put('/v1/volume/host/register', {'Volume': volume})
    assert answer['Volume']['PluginID'] == '' and 'plugin_id is ignored' in answer['Warnings']
    with pytest.raises(Failure):
        agent.put('/v1/volume/host/create', {'Volume': volume | {'ID': answer['Volume']['ID'], 'HostPath': ''}})
    assert not pathlib.Path('/srv/gate/entered').exists()


def test_task_gets_no_volume_whose_deletion_has_begun():
    agent = plugin_agent_start()
    volume = agent.put('/v1/volume/host/create', {'Volume': {'Name': 'data', 'PluginID': 'slow'}})['Volume']
    agent.until(lambda: agent.get(f'/v1/volume/host/{volume["ID"]}')['State'] == 'ready', 'the volume')
    pathlib.Path('/srv/gate/closed').touch()
    with futures.ThreadPoolExecutor() as pool:
        pool.submit(agent.call, 'DELETE', f'/v1/volume/host/{volume["ID"]}')
        agent.until(pathlib.Path('/srv/gate/deleting').exists, 'the deletion')
        job_submit(agent, 'j', shell('true'), group='volume "v" {\n type = "host"\n source = "data"\n}',
                   task='volume_mount {\n volume = "v"\n destination = "/v"\n}')
        events = job_events(agent, 'j')
        pathlib.Path('/srv/gate/closed').unlink()
    assert 'is being deleted' in events


@pytest.mark.full
def test_folder_is_not_deleted_while_a_task_uses_its_second_name():
    agent = Agent().start()
    volume = agent.put('/v1/volume/host/create', {'Volume': {'Name': 'db', 'PluginID': 'mkdir', 'Parameters': {'mode': '0777'}}})['Volume']
    agent.put('/v1/volume/host/register', {'Volume': {'Name': 'alias', 'NodeID': volume['NodeID'], 'HostPath': volume['HostPath']}})
    job_submit(agent, 'j', shell('touch /v/file; exec sleep 600'), kind='service', group='volume "v" {\n type = "host"\n source = "alias"\n}',
               task='volume_mount {\n volume = "v"\n destination = "/v"\n}')
    file = pathlib.Path(volume['HostPath'], 'file')
    agent.until(file.exists, 'the file of the task')
    assert 'in use' in agent.cli('volume', 'delete', '-type=host', volume['ID'], code=1)
    assert file.exists()
    agent.cli('job', 'stop', 'j')
    agent.cli('volume', 'delete', '-type=host', volume['ID'])
    assert not file.exists()


def test_unavailable_volume_keeps_its_name():
    agent = plugin_agent_start()
    agent.cli('namespace', 'apply', 'team')
    request = {'Name': 'data', 'PluginID': 'slow', 'NodeID': agent.get('/v1/nodes')[0]['ID']}
    volume = agent.put('/v1/volume/host/create', {'Volume': request})['Volume']
    agent.until(lambda: agent.get(f'/v1/volume/host/{volume["ID"]}')['State'] == 'ready', 'the volume')
    agent.stop()
    pathlib.Path('/srv/gate/broken').touch()
    agent.start()
    agent.until(lambda: agent.get(f'/v1/volume/host/{volume["ID"]}')['State'] == 'unavailable', 'the failure of the plugin')
    with pytest.raises(Failure, match='already has a host volume'):
        agent.put('/v1/volume/host/create?namespace=team', {'Volume': request | {'Namespace': 'team', 'PluginID': 'mkdir'}})


def test_slow_update_brings_no_deleted_volume_back():
    agent = plugin_agent_start()
    volume = {'Name': 'data', 'PluginID': 'slow', 'RequestedCapacityMinBytes': 1000, 'RequestedCapacityMaxBytes': 3000}
    volume['ID'] = agent.put('/v1/volume/host/create', {'Volume': volume})['Volume']['ID']
    pathlib.Path('/srv/gate/closed').touch()
    with futures.ThreadPoolExecutor() as pool:
        update = pool.submit(agent.put, '/v1/volume/host/create', {'Volume': volume | {'RequestedCapacityMinBytes': 2000}})
        agent.until(lambda: '2000' in pathlib.Path('/srv/gate/entered').read_text(), 'the update')
        deletion = pool.submit(agent.call, 'DELETE', f'/v1/volume/host/{volume["ID"]}')
        futures.wait([deletion], timeout=2)  # Without the lock, the deletion ends in this time.
        pathlib.Path('/srv/gate/closed').unlink()
        update.result()
        deletion.result()
    assert agent.get('/v1/volumes?type=host') == []


def test_registration_of_a_lost_volume_takes_the_facts_of_the_node():
    agent = plugin_agent_start()
    created = agent.put('/v1/volume/host/create', {'Volume': {
        'Name': 'data', 'PluginID': 'slow', 'RequestedCapacityMinBytes': 2000, 'RequestedCapacityMaxBytes': 3000}})['Volume']
    agent.until(lambda: agent.get(f'/v1/node/{created["NodeID"]}')['HostVolumes']['data'], 'the report of the node')
    pathlib.Path('/srv/gate/stuck').touch()
    agent.call('DELETE', f'/v1/volume/host/{created["ID"]}?force=true')
    volume = agent.put('/v1/volume/host/register', {'Volume': {
        key: created[key] for key in ('Name', 'NodeID', 'HostPath')} | {'CapacityBytes': 1, 'PluginID': 'other'}})['Volume']
    assert (volume['ID'], volume['PluginID'], volume['CapacityBytes']) == (created['ID'], 'slow', 2000)


def quota_agent_start():
    """The namespace "dev" can have 3 MiB of host volumes."""
    agent = plugin_agent_start()
    agent.put('/v1/quota/disks', {'Name': 'disks', 'Limits': [{'Region': 'global', 'RegionLimit': {'Storage': {'HostVolumesMB': 3}}}]})
    agent.put('/v1/namespace/dev', {'Name': 'dev', 'Quota': 'disks'})
    return agent


def volume_create(agent, name, size, **members):
    return agent.put('/v1/volume/host/create?namespace=dev', {'Volume': {
        'Name': name, 'PluginID': 'slow', 'RequestedCapacityMinBytes': size, 'RequestedCapacityMaxBytes': 2 << 20, **members}})['Volume']


def test_volume_that_does_not_fit_into_the_log_reaches_no_plugin():
    agent = quota_agent_start()
    with pytest.raises(Failure, match='shorten its parameters'):
        volume_create(agent, 'data', 1, NodeID=agent.get('/v1/nodes')[0]['ID'],
                      Constraints=[{'LTarget': 'a', 'Operand': '!=', 'RTarget': 'x' * (33 << 20)}])
    assert not pathlib.Path('/srv/gate/entered').exists()


def test_update_frees_no_quota():
    agent = quota_agent_start()
    volume_create(agent, 'data', 1, ID=volume_create(agent, 'data', 2 << 20)['ID'])
    with pytest.raises(Failure, match='quota "disks"'):
        volume_create(agent, 'more', 2 << 20)


def test_admission_judges_the_size_of_a_lost_volume():
    agent = quota_agent_start()
    lost = volume_create(agent, 'data', 2 << 20)
    pathlib.Path('/srv/gate/stuck').touch()
    agent.call('DELETE', f'/v1/volume/host/{lost["ID"]}?force=true&namespace=dev')
    volume_create(agent, 'more', 2 << 20)
    agent.until(lambda: agent.get(f'/v1/node/{lost["NodeID"]}')['HostVolumes']['data'], 'the report of the node')
    with pytest.raises(Failure, match='quota "disks"'):
        agent.put('/v1/volume/host/register?namespace=dev', {'Volume': {key: lost[key] for key in ('Name', 'NodeID', 'HostPath')}})


def test_forced_deletion_frees_no_quota():
    agent = quota_agent_start()
    agent.put('/v1/acl/policy/dev', {'Name': 'dev', 'Rules': 'namespace "dev" { capabilities = ["host-volume-write"] }'})
    token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['dev']})['SecretID']
    volume = volume_create(agent, 'data', 2 << 20)
    pathlib.Path('/srv/gate/stuck').touch()
    deletion = 'volume', 'delete', '-namespace', 'dev', '-type', 'host', '-force', volume['ID']
    assert 'still counts toward quota "disks"' in agent.cli(*deletion, NOMAD_TOKEN=token, code=1)
    assert agent.get('/v1/volumes?type=host&namespace=dev')
    agent.cli(*deletion)


@pytest.mark.full
def test_large_volumes_survive_a_restart():
    """Together, their requests are larger than a record of the client's state can be."""
    agent = plugin_agent_start()
    for i in range(200):
        volume = agent.put('/v1/volume/host/create', {'Volume': {
            'Name': f'v{i}', 'PluginID': 'slow', 'HostPath': '\x01' * 60000, 'Parameters': {'a': '"' * 60000}}})['Volume']
    agent.stop()
    pathlib.Path('/srv/gate/entered').unlink()
    agent.start()
    agent.until(pathlib.Path('/srv/gate/entered').exists, 'the plugin, which the client calls for its saved volumes')
    agent.call('DELETE', f'/v1/volume/host/{volume["ID"]}')
