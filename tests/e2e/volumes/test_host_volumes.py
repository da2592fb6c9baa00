# SPDX-License-Identifier: Apache-2.0
"""Servers ask nodes to create dynamic host volumes."""
import pathlib

from lib import Agent


def test_large_request_reaches_the_node_of_a_server():
    """Servers check a request above 64 KiB before they decode it, also if it is for a node."""
    agent = Agent().start()
    volume = agent.put('/v1/volume/host/create', {'Volume': {'Name': 'data', 'PluginID': 'mkdir', 'Parameters': {'note': 'x' * 70000}}})
    assert pathlib.Path(volume['Volume']['HostPath']).is_dir()
