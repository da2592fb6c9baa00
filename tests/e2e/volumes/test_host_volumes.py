# SPDX-License-Identifier: Apache-2.0
"""Servers ask nodes to create dynamic host volumes."""
import pathlib

import pytest

from lib import Agent, Failure, launcher_allow


def test_large_request_reaches_the_node_of_a_server():
    """Servers check a request above 64 KiB before they decode it, also if it is for a node."""
    agent = Agent().start()
    volume = agent.put('/v1/volume/host/create', {'Volume': {'Name': 'data', 'PluginID': 'mkdir', 'Parameters': {'note': 'x' * 70000}}})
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
