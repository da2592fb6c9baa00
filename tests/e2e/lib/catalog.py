# SPDX-License-Identifier: Apache-2.0
"""A large service without tasks: a simulated node registers all its instances."""
from lib.wire_node import Node

CONFIG = 'server {\n  heartbeat_grace = "1h"\n}\n'  # The node sends no heartbeats.
ANY_SERVICE = [{'Name': '${meta.name}', 'Provider': 'nomad'}]  # The node chooses the name.
GET_SERVICE = 'ServiceRegistration.GetService'


def instance_id(number):
    return f'_nomad-task-{number:036}-group-g-web-http'


class Catalog:
    """The server must have CONFIG. `address` is the argument of wire_node.Node, if it is not the server."""

    def __init__(self, server, address=None):
        self.node = Node(address or server, heartbeats=False, Datacenter='catalog')
        server.put('/v1/jobs', {'Job': {'ID': 'web', 'Type': 'batch', 'Datacenters': ['catalog'], 'TaskGroups': [
            {'Name': 'g', 'Count': 2, 'Services': ANY_SERVICE, 'Tasks': [{'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/true'}}]}]}})
        server.until(lambda: len(server.allocs('web')) == 2, 'two allocations')
        # Instance 0 has an allocation of its own, because a write measures all registrations of its allocation.
        self.allocs = [alloc['ID'] for alloc in server.allocs('web')]

    def put(self, numbers, port=80, name='web', **members):
        """Adds or replaces instances with one log entry, and returns its index."""
        return self.node.call('ServiceRegistration.Upsert', Namespace='default', Services=[
            {'ID': instance_id(number), 'ServiceName': name, 'Namespace': 'default', 'NodeID': self.node.id, 'Datacenter': 'catalog',
             'JobID': 'web', 'AllocID': self.allocs[min(number, 1)], 'Address': '10.0.0.1', 'Port': port, **members} for number in numbers])['Index']

    def fill(self, count):
        for first in range(0, count, 250):
            index = self.put(range(first, min(first + 250, count)))
        return index

    def remove(self, number):
        self.node.call('ServiceRegistration.DeleteByID', Namespace='default', ID=instance_id(number))
