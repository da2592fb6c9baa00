# SPDX-License-Identifier: Apache-2.0
"""The installed cluster: machines with the Debian package, on which the operator has run 'nomad cluster create' or 'nomad cluster join'.

All machines of a test share its sandbox. The first one has the folders /etc/nomad and /var/lib/nomad and the default ports. Further machines
have numbered folders and other ports. Without the package, the agents are programs of the build folder and run as the calling user; they
still have TLS and access control."""
import contextlib
import contextvars
import functools
import http.client
import itertools
import json
import os
import pathlib
import re
import shlex
import shutil
import socket
import ssl
import subprocess
import tempfile
import urllib.error
import urllib.request

from lib.aging import AGED_INDEX, snapshot_set_index
from lib.common import BUILD, PACKAGE, PROGRAM, TASK_PORTS, Failure, free_ports, wait_until
from lib.plain import PlainAgent
from lib.sandbox import MS_BIND, MS_NODEV, MS_NOSUID, MS_REMOUNT, mount

USER = 'nomad'
STATE_DIR = pathlib.Path('/var/lib/nomad-launcher')
LAUNCHER_CONF = pathlib.Path('/etc/nomad/launcher.conf')
UNIT = pathlib.Path('/usr/lib/systemd/system/nomad.service')
FAST_KEYS = '/usr/lib/fast_keys.so'  # tests/fast_keys.c
SERVICE_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'  # systemd.exec(5)
ALL_AGED = 'NOMAD_E2E_AGED' in os.environ  # the option --aged
NO_DISK_COLLECTION = 'client {\n  gc_disk_usage_threshold = 100\n  gc_inode_usage_threshold = 100\n}\n'  # the machine's disk can be nearly full
UNCONFINED_ENGINES = ''.join('plugin "%s" {\n  config {\n    allow_unconfined = true\n  }\n}\n' % name for name in ('docker', 'podman'))
LOOPBACK_DOWNLOADS = 'client {\n  artifact {\n    allowed_networks = ["127.0.0.0/8"]\n  }\n}\n'
ALL_NAMESPACES = 'client {\n  meta {\n    "nomad.namespaces" = "*"\n  }\n}\n'  # so that tests need no client beside the server
_machine_numbers = itertools.count(1)
_wait_connections = contextvars.ContextVar('connections', default=None)  # by address, while this thread is in Agent.until()


@functools.cache
def tls_context():
    """Returns the TLS settings of the test itself, which trust the authorities of its clusters. urllib uses them, too."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False  # Certificates name 127.0.0.1, but an agent can listen on another loopback address.
    context.set_ecdh_curve('prime256v1')  # Each request has a handshake, and a machine can prefer a curve that is 30 times slower.
    urllib.request.install_opener(urllib.request.build_opener(urllib.request.HTTPSHandler(context=context)))
    return context


@functools.cache
def _package_config():
    """Returns the package's nomad.hcl as it was before a test could change it."""
    return pathlib.Path('/etc/nomad/nomad.hcl').read_text()


def service_command(etc='/etc/nomad'):
    """Returns the command of the package's systemd unit, as its user."""
    unit = dict(re.findall(r'^(\w+)=(.*)$', UNIT.read_text(), re.M))
    return ['setpriv', '--reuid', unit['User'], '--regid', unit['Group'], '--init-groups', 'env', '--chdir=/',
            *unit['ExecStart'].replace('/etc/nomad', str(etc)).split()]


def launcher_allow(**settings):
    """Adds words to settings of launcher.conf, which all machines share: launcher_allow(writable='/srv/data')."""
    if not PACKAGE:
        return
    text = LAUNCHER_CONF.read_text()
    for key, words in settings.items():
        line = re.search(rf'^(?:# )?{key} = (.*)$', text, re.M)
        kept = [word for word in line[1].split() if word != 'none']
        text = text.replace(line[0], f'{key} = {" ".join([*kept, str(words)])}')
    changed = LAUNCHER_CONF.with_suffix('.new')  # A launcher can read the file at any time.
    changed.write_text(text)
    changed.replace(LAUNCHER_CONF)


class Invitation:
    """A command that prints a join token, and ends when a number of machines have used it."""

    def __init__(self, agent, machine_count, *args):
        self.left, self.output = machine_count, agent.dir / 'invitation'
        with open(self.output, 'wb') as output:
            self.process = subprocess.Popen([PROGRAM, 'cluster', *args, f'-port={free_ports(1)[0]}', *agent.folder_options()],
                                            stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        self.wait_if_used()

    def wait_if_used(self):
        if not self.left and self.process.wait(120):
            raise Failure(f'{shlex.join(self.process.args)} has failed:\n{self.output.read_text()}')

    def admit(self, agent, *options):
        token = wait_until(lambda: re.search(r'^ +nomad cluster join (?:-client )?(\S+)\n', self.output.read_text(), re.M)[1], 'a join token',
                           poll=0.01, stop=lambda: self.process.poll() is not None and self.output.read_text())
        result = subprocess.run([PROGRAM, 'cluster', 'join', *options, *agent.folder_options(), token], capture_output=True, text=True)
        if result.returncode:
            raise Failure(f'{agent.name} cannot join:\n{result.stdout}{result.stderr}')
        self.left -= 1
        self.wait_if_used()


class Agent(PlainAgent):
    """A machine of the installed cluster. Requests and commands have the management token, until a test changes `token`.

    etc      the configuration folder
    config   the test's own file in this folder, which the agent reads last
    data     the data folder
    dir      a folder for the test, the working directory of commands; the agent's user can write to it
    servers  the servers that this machine joins; all machines of a region share the list
    first    the first machine of the region
    founder  the first machine of the first region, which has the certificate authority"""

    as_root = False  # set before the start: the operator has added User=root to the unit (docs/guide/security/hardening.md)
    is_aged = False  # of the first machine: age() was called for its region
    engine_config = ''  # set by current_engines.py

    def __init__(self, *, name='e2e', config='', args=(), join=None, server=False, jobs=True, servers=1, region='global', ip='127.0.0.1',
                 ports=None, raw_exec=True, federate=None, node_pool='default', all_namespaces=True):
        """Without `join`, the machine creates a cluster that expects `servers` servers, which run jobs unless `jobs` is false.
        With `join`, it joins the cluster of that first machine, as a client in `node_pool`, or with `server` as a server.
        With `federate`, it is the first server of a further region of that machine's cluster.
        With `all_namespaces`, the operator lets the machine run jobs of all namespaces, even if it is a server."""
        self.number = next(_machine_numbers)
        super().__init__(BUILD, name=name, ip=ip, ports=ports or ((4646, 4647, 4648) if self.number == 1 else None), dev=False, args=args)
        self.bin = PROGRAM
        self.folders_create()
        self.first = join or self
        self.servers = join.servers if join else []
        self.founder = (join or federate).founder if join or federate else self
        self.region, self.expected_servers, self.servers_run_jobs = \
            (join.region, join.expected_servers, join.servers_run_jobs) if join else (region, servers, jobs)
        if self.founder is not self.first:
            self.region_configure(is_server=server or not join)
        elif not join:
            self.invitation = Invitation(self, servers - 1, 'create', f'-servers={servers}', f'-region={region}', '-address=127.0.0.1',
                                         *['-no-jobs'] * (not jobs))
            wait_until((self.etc / 'env').exists, 'the file with the management token', poll=0.01,
                       stop=lambda: self.invitation.process.poll() and self.invitation.output.read_text())
            tls_context().load_verify_locations(self.etc / 'tls/ca.pem')
        elif server:
            if not join.invitation.left:
                join.invitation = Invitation(join, 1, 'invite', '-servers=1')
            join.invitation.admit(self)
        else:
            Invitation(join, 1, 'invite', '-clients=1', f'-node-pool={node_pool}').admit(self, '-client')
        if server or not join:
            self.servers.append(self)
        self.token = self.management_token = re.search(r'NOMAD_TOKEN=(\S+)', (self.founder.etc / 'env').read_text())[1]
        # The sandbox has only the loopback interface, so the web servers of tests listen there, too.
        (self.etc / 'sandbox.hcl').write_text(self.config.read_text() + 'client {\n  network_interface = "lo"\n}\n' + LOOPBACK_DOWNLOADS +
                                              NO_DISK_COLLECTION + self.engine_config + ALL_NAMESPACES * all_namespaces +
                                              'plugin "raw_exec" {\n  config {\n    enabled = true\n  }\n}\n' * raw_exec)
        self.config.unlink()
        self.config = self.etc / 'test.hcl'
        self.config.write_text(config + '\n')

    def client_ports(self):
        ports = TASK_PORTS[(self.number - 1) % len(TASK_PORTS)]
        return f'client {{\n  min_dynamic_port = {ports.start}\n  max_dynamic_port = {ports.stop - 1}\n}}'

    def folders_create(self):
        """Creates the folders for the configuration and the data as the package does."""
        if not PACKAGE:
            self.etc, self.data = self.dir / 'etc', self.dir / 'data'
            (self.etc / 'plugins').mkdir(parents=True)
            (self.etc / 'nomad.hcl').write_text(f'plugin_dir = "{self.etc}/plugins"\n')
            return
        name = 'nomad' if self.number == 1 else f'nomad-{self.number}'
        self.etc, self.data = pathlib.Path('/etc', name), pathlib.Path('/var/lib', name)
        (self.etc / 'plugins').mkdir(parents=True, exist_ok=True)
        (self.etc / 'nomad.hcl').write_text(re.sub(r'"(/etc|/var/lib)/nomad\b', rf'"\1/{name}', _package_config()))
        # /var is an overlay here, which could not hold the overlays of tasks.
        installed = pathlib.Path('/var/lib/nomad').stat()
        self.data.mkdir(exist_ok=True)
        mount(tempfile.mkdtemp(prefix='nomad-data-'), self.data, flags=MS_BIND)
        mount('none', self.data, flags=MS_REMOUNT | MS_BIND | MS_NOSUID | MS_NODEV)  # as the launcher would mount it
        os.chown(self.data, installed.st_uid, installed.st_gid)
        self.data.chmod(installed.st_mode)
        if self.number > 1:
            launcher_allow(data_dirs=self.data)
        (self.dir / 'data').symlink_to(self.data)
        shutil.chown(self.dir, USER, USER)
        self.env = {'PATH': SERVICE_PATH, 'HOME': str(self.data), 'USER': USER, 'LOGNAME': USER, 'LANG': 'C.UTF-8', 'LD_PRELOAD': FAST_KEYS}

    def folder_options(self):
        return [f'-config={self.etc}', f'-data-dir={self.data}']

    def folders(self):
        return [self.dir, self.data]

    def install_plugin(self, path):
        """Copies a plugin into the plugin folder. A name such as 'driver-mock' stands for a plugin that is built only for tests."""
        shutil.copy(path if '/' in str(path) else BUILD / f'tests/plugins/{path}.so', self.etc / 'plugins')

    def tls_create(self, role, folder):
        """Creates a further certificate of this region in a folder, and returns the settings of the block `tls` that name the files."""
        authority = self.founder.etc / 'tls'
        folder.mkdir(exist_ok=True)
        subprocess.run([PROGRAM, 'tls', 'cert', 'create', f'-{role}', '-region', self.region, '-ca', authority / 'ca.pem',
                        '-key', authority / 'ca-key.pem'], cwd=folder, check=True, stdout=subprocess.DEVNULL)
        name = folder / f'{self.region}-{role}-nomad'
        if PACKAGE:
            shutil.chown(f'{name}-key.pem', group=USER)
            os.chmod(f'{name}-key.pem', 0o640)
        return {'ca_file': shutil.copy(authority / 'ca.pem', folder), 'cert_file': f'{name}.pem', 'key_file': f'{name}-key.pem'}

    def region_configure(self, is_server):
        """Writes the configuration of a machine in a further region, as "Several regions" in docs/guide/cluster/clusters.md describes it."""
        original = json.loads((self.founder.etc / 'cluster.json').read_text())
        config = {'region': self.region, 'data_dir': str(self.data), 'advertise': original['advertise'], 'acl': {'enabled': True},
                  'tls': {'http': True, 'rpc': True, 'verify_server_hostname': True,
                          **self.tls_create('server' if is_server else 'client', self.etc / 'tls')},
                  'client': {'enabled': not is_server or self.servers_run_jobs}}
        if is_server:
            config['acl']['replication_token'] = self.founder.management_token
            config['server'] = {'enabled': True, 'bootstrap_expect': self.expected_servers, 'encrypt': original['server']['encrypt'],
                                'authoritative_region': self.founder.region, 'server_join': {'retry_interval': '3s'}}
        (self.etc / 'cluster.json').write_text(json.dumps(config))

    @contextlib.contextmanager
    def cluster_config(self):
        """Yields the content of cluster.json, and writes the changes to the file."""
        path = self.etc / 'cluster.json'
        config = json.loads(path.read_text())
        yield config
        path.write_text(json.dumps(config))

    def addresses_write(self):
        """Adds ports to the addresses in cluster.json. 'cluster join' expects that each machine has an address of its own."""
        with self.cluster_config() as config:
            config['advertise'] = dict.fromkeys(config['advertise'], self.ip)
            if 'server' in config:
                config['server']['server_join']['retry_join'] = [f'{server.ip}:{server.serf}' for server in self.servers]
            else:
                config['client']['servers'] = [f'{server.ip}:{server.rpc}' for server in self.servers]

    def command_line(self):
        if not PACKAGE or self.as_root:
            return [self.bin, 'agent', '-config', str(self.etc), *self.args]
        return [*service_command(self.etc), *self.args]

    def spawn(self):
        self.addresses_write()
        return super().spawn()

    def start(self, node=True):
        """Starts the agent, and waits until the cluster accepts the token. With `node`, it also waits for a ready node."""
        super().start(node)
        self.until(lambda: self.get('/v1/acl/token/self'), 'the first token')
        if ALL_AGED:
            self.age()
        return self

    def put_as_operator(self, path, data, timeout):
        request = urllib.request.Request(self.addr + path, data, {'X-Nomad-Token': self.management_token}, method='PUT')
        urllib.request.urlopen(request, timeout=timeout).close()

    def age(self):
        """Raises the Raft index of the region to billions. Afterward, a garbage collection follows each command and each write of a test."""
        if self.first.is_aged:
            return
        self.until(lambda: self.get('/.well-known/jwks.json')['keys'], 'the first key')  # The snapshot must contain it.
        with self.open('/v1/operator/snapshot') as snapshot:
            self.put_as_operator('/v1/operator/snapshot', snapshot_set_index(snapshot.read(), AGED_INDEX), self.timeout)
        self.first.is_aged = True

    def garbage_collect_if_aged(self):
        if self.first.is_aged:
            with contextlib.suppress(OSError):  # A test can have stopped the agent or the leader.
                self.put_as_operator('/v1/system/gc', b'', 10)

    def until(self, *args, **options):
        """The reads of one wait share a connection, because a TLS handshake costs much more than a request."""
        connections = {}
        outer = _wait_connections.set(connections)
        try:
            return super().until(*args, **options)
        finally:
            _wait_connections.reset(outer)
            for connection in connections.values():
                connection.close()

    def request_send(self, method, path, body):
        connections = _wait_connections.get()
        if connections is None or method != 'GET' or body is not None or not self.addr.startswith('https:'):
            return super().request_send(method, path, body)
        if self.addr not in connections:
            connections[self.addr] = http.client.HTTPSConnection(self.addr.removeprefix('https://'), timeout=self.timeout, context=tls_context())
        try:
            connections[self.addr].request(method, path, headers=self.headers)
            return connections[self.addr].getresponse()
        except (OSError, http.client.HTTPException) as error:
            connections.pop(self.addr).close()
            raise urllib.error.URLError(error) from None

    def call(self, method, *args, **options):
        answer = super().call(method, *args, **options)
        if method != 'GET':
            self.garbage_collect_if_aged()
        return answer

    def cli(self, *args, **options):
        output = super().cli(*args, **options)
        self.garbage_collect_if_aged()
        return output

    @property
    def addr(self):
        return f'https://{self.ip}:{self.http}'

    @property
    def cli_env(self):
        tls = self.founder.etc / 'tls'
        return {'NOMAD_ADDR': self.addr, 'NOMAD_TOKEN': self.token, 'NOMAD_CACERT': f'{tls}/ca.pem', 'NOMAD_CLIENT_CERT': f'{tls}/cli.pem',
                'NOMAD_CLIENT_KEY': f'{tls}/cli-key.pem'} | ({} if self.ip == '127.0.0.1' else {'NOMAD_TLS_SERVER_NAME': 'localhost'})

    def connect(self, timeout=60):
        return tls_context().wrap_socket(socket.create_connection((self.ip, self.http), timeout))

    def abandon(self):
        """Kills the agent and its tasks. The sandbox removes everything else."""
        self.kill_processes()


def images_list():
    return [path for path in STATE_DIR.glob('disks/**/*') if path.is_file()]


def machine_restart(agent):
    """Ends the processes of the machine, removes its mounts and networks, and starts the agent again."""
    agent.kill_processes()
    for line in reversed(pathlib.Path('/proc/mounts').read_text().splitlines()):
        if line.split()[1].startswith(f'{agent.data}/'):
            subprocess.run(['sync', '--file-system', line.split()[1]], check=True)
            subprocess.run(['umount', '--lazy', line.split()[1]], check=True)
    subprocess.run(['ip', '-all', 'netns', 'delete'], check=True, stdout=subprocess.DEVNULL)
    shutil.rmtree('/run/nomad')
    # The sandboxes of other tests can have inherited the mount of an image. As after a restart, nothing uses its copy.
    for image in images_list():
        subprocess.run(['cp', '--sparse=always', '--preserve', image, f'{image}.copy'], check=True)
        os.rename(f'{image}.copy', image)
    agent.change_boot_id()
    agent.start()


def cluster_create(servers=1, clients=2, *, config='', server_config='', client_config='', **region):
    """Returns the lists of the servers and of the clients of a new cluster, which are not started. The servers run jobs if there are no clients.
    `region` can have the arguments `jobs`, `region` and `federate` of Agent."""
    first = Agent(name='server1', config=f'{config}\n{server_config}', servers=servers, **{'jobs': not clients} | region)
    for number in range(2, servers + 1):
        Agent(name=f'server{number}', config=f'{config}\n{server_config}', join=first, server=True)
    return list(first.servers), [Agent(name=f'client{number}', config=f'{config}\n{client_config}', join=first) for number in range(1, clients + 1)]


def cluster_wait_until_ready(servers, clients):
    """Waits until all servers vote and all nodes are ready."""
    first = servers[0]
    node_count = len(clients) + len(servers) * first.servers_run_jobs
    first.until(lambda: sum(peer['Voter'] for peer in first.get('/v1/operator/raft/configuration')['Servers']) == len(servers), 'all voters')
    first.until(lambda: sum(node['Status'] == 'ready' for node in first.get('/v1/nodes')) == node_count, f'{node_count} ready nodes')
    if ALL_AGED:
        first.age()


def cluster_start(servers=1, clients=2, **configs):
    """Does the same as cluster_create(), starts the agents, and waits until all servers vote and all nodes are ready."""
    server_list, client_list = cluster_create(servers, clients, **configs)
    for agent in server_list + client_list:
        agent.spawn()
    cluster_wait_until_ready(server_list, client_list)
    return server_list, client_list


def regions_create(names, servers=1, clients=1, *, config='', **configs):
    """Calls cluster_create() for each region, and returns the results. The first region is the authoritative one. Each has the datacenter NAME-1."""
    regions = []
    for name in names:
        regions.append(cluster_create(servers, clients, config=f'datacenter = "{name}-1"\n{config}', region=name,
                                      federate=regions[0][0][0] if regions else None, **configs))
    return regions


def regions_connect(regions):
    """Connects regions whose agents run, and waits until all of them accept the management token and are ready."""
    cluster_wait_until_ready(*regions[0])
    founder, all_servers = regions[0][0][0], [server for servers, _ in regions for server in servers]
    for (first, *_), _ in regions[1:]:
        first.until(lambda: first.get('/v1/status/leader'), f'a leader in {first.region}')
        founder.cli('server', 'join', f'{first.ip}:{first.serf}')
    for server in all_servers:
        server.until(lambda: len(server.get('/v1/agent/members')['Members']) == len(all_servers), 'each server knows all servers')
    for region in regions[1:]:
        cluster_wait_until_ready(*region)


def regions_start(*args, **options):
    """Does the same as regions_create(), starts the agents, and connects the regions."""
    regions = regions_create(*args, **options)
    for servers, clients in regions:
        for agent in servers + clients:
            agent.spawn()
    regions_connect(regions)
    return regions
