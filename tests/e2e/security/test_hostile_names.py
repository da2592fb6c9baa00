# SPDX-License-Identifier: Apache-2.0
"""A tenant chooses names that could keep the operator from listing or deleting objects."""
import json
import subprocess
from contextlib import closing
from urllib.parse import quote

from lib import Agent, check_contains


def job_register(agent, name, **task):
    agent.put('/v1/jobs', {'Job': {'ID': name, 'TaskGroups': [
        {'Name': 'g', 'Tasks': [{'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/true'}, **task}]}]}})


def test_page_tokens():
    """The pages show each job once, and a shell can safely run the printed command for the next page."""
    agent = Agent().start(node=False)
    names = sorted(['0', '1$(id)', 'a', 'a\x01', 'a\n', 'a%', 'a%01', 'a.b', 'a\x7f', 'aä', 'b'])
    for name in names:
        job_register(agent, name)
    for reverse, expected in ('false', names), ('true', names[::-1]):
        token = ''
        for name in expected:
            with agent.open(f'/v1/jobs?namespace=*&per_page=1&reverse={reverse}&next_token={quote(token)}') as page:
                assert [job['ID'] for job in json.load(page)] == [name]
                token = page.headers.get('X-Nomad-NextToken', '')
            assert token.isascii() and token.isprintable()
        assert not token
    word = agent.cli('node', 'pool', 'jobs', '-per-page', '1', 'default').split('-page-token ')[1].split()[0]
    assert subprocess.getoutput(f'echo {word}') == 'default.1$(id)'


def test_each_volume_can_be_deregistered():
    agent = Agent().start(node=False)
    job_register(agent, 'plugin', CSIPluginConfig={'ID': 'disks', 'Type': 'node'})
    body = json.dumps({'Volumes': [{'ID': 'NAME', 'PluginID': 'disks', 'RequestedCapabilities': [
        {'AccessMode': 'single-node-writer', 'AttachmentMode': 'file-system'}]}]}).encode()
    for name, answer in (b'v\xff', 'not valid UTF-8'), (b'v' * 2049, 'longer than 2048'), (b'v' + b'/' * 2047, '"Volumes"'):
        with closing(agent.connection()) as connection:
            connection.request('PUT', '/v1/volume/csi/v', body.replace(b'NAME', name), agent.headers)
            check_contains(connection.getresponse().read().decode(), answer)
    agent.cli('volume', 'deregister', agent.get('/v1/volumes?type=csi')[0]['ID'])
    assert agent.get('/v1/volumes?type=csi') == []
