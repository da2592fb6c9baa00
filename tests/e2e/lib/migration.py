# SPDX-License-Identifier: Apache-2.0
"""A cluster of HashiCorp Nomad whose machines can change to this program and back."""
import json
import pathlib
import subprocess
import tempfile

from lib import PROGRAM
from lib.installed import NO_DISK_COLLECTION, tls_context
from lib.real_nomad import RealNomad

CLIENT = NO_DISK_COLLECTION + 'client {\n  cni_path = "/usr/lib/cni"\n  template {\n    nomad_retry {\n      attempts = 0\n      max_backoff = "2s"\n    }\n  }\n}\n'


class Machine(RealNomad):
    """Both programs run as root with the same files, as the package arranges it for a configuration in /etc/nomad.d."""

    def __init__(self, cluster, name, config):
        super().__init__(config, name=name)
        self.cluster, self.data = cluster, self.dir / 'data'
        self.programs = {'nomad': (self.bin, self.prefix), 'own': (PROGRAM, [])}

    def configure(self, role, settings):
        files = self.cluster.dir
        tls = {'http': True, 'rpc': True, 'verify_server_hostname': True, 'ca_file': f'{files}/nomad-agent-ca.pem',
               'cert_file': f'{files}/global-{role}-nomad.pem', 'key_file': f'{files}/global-{role}-nomad-key.pem'}
        (self.dir / 'cluster.json').write_text(json.dumps({'tls': tls, 'acl': {'enabled': self.cluster.has_acl}, role: settings}))
        self.args = ['-config', str(self.dir / 'cluster.json')]
        if role == 'server':
            self.config.write_text(self.config.read_text().replace('enabled           = true', 'enabled = false'))

    def install(self, program):
        """Selects the program of the next start: 'nomad' or 'own'."""
        self.bin, self.prefix = self.programs[program]

    @property
    def runs_nomad(self):
        return self.bin != PROGRAM

    @property
    def node_id(self):
        return (self.data / 'client/client-id').read_text()

    @property
    def token(self):
        return self.cluster.token

    @property
    def addr(self):
        return f'https://{self.ip}:{self.http}'

    @property
    def cli_env(self):
        return {'NOMAD_ADDR': self.addr, 'NOMAD_TOKEN': self.token, 'NOMAD_CACERT': f'{self.cluster.dir}/nomad-agent-ca.pem'}


class NomadCluster:
    """Has TLS. `datacenters` has an item for each client. `timers` has further settings of the block `server`."""

    def __init__(self, server_count, datacenters, server_config='', has_acl=True, timers=None):
        self.dir, self.token, self.has_acl = pathlib.Path(tempfile.mkdtemp()), '', has_acl
        for command in 'ca create', 'cert create -server', 'cert create -client':
            subprocess.run([PROGRAM, 'tls', *command.split()], cwd=self.dir, check=True, stdout=subprocess.DEVNULL)
        tls_context().load_verify_locations(self.dir / 'nomad-agent-ca.pem')
        self.servers = [Machine(self, f'server{number}', server_config) for number in range(server_count)]
        self.clients = [Machine(self, f'client{number}', f'datacenter = "{name}"\n{CLIENT}') for number, name in enumerate(datacenters)]
        join = {'retry_join': [f'{server.ip}:{server.serf}' for server in self.servers], 'retry_interval': '1s'}
        for server in self.servers:
            server.configure('server', {'enabled': True, 'bootstrap_expect': server_count, 'server_join': join,
                                        'min_heartbeat_ttl': '2s', 'heartbeat_grace': '5m'} | (timers or {}))
        for client in self.clients:
            client.configure('client', {'servers': [f'{server.ip}:{server.rpc}' for server in self.servers]})
        self.first = self.servers[0]

    def start_servers(self):
        for server in self.servers:
            server.spawn()
        self.first.until(lambda: self.first.get('/.well-known/jwks.json')['keys'], 'the first key', 180)
        if self.has_acl:
            self.token = self.first.until(lambda: self.first.put('/v1/acl/bootstrap')['SecretID'], 'the first token')
        return self

    def start_clients(self):
        for client in self.clients:
            client.spawn()
        for client in self.clients:
            self.wait_for_node(client)
        return self

    def wait_for_node(self, client):
        """Waits until the installed program has registered the node with its first ID, and the node is ready."""
        def is_ready():
            node = self.first.get(f'/v1/node/{client.node_id}')
            return node['Status'] == 'ready' and ('.' not in node['Attributes']['nomad.revision']) == client.runs_nomad
        client.until(is_ready, f'the node {client.name} is ready', 180)

    def find_leader(self):
        return self.first.until(lambda: next(server for server in self.servers
                                             if self.first.get('/v1/status/leader') == f'{server.ip}:{server.rpc}'), 'a leader')
