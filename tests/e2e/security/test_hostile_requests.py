# SPDX-License-Identifier: Apache-2.0
"""Jobs try to obtain the credentials of their node, and to make the node send requests to addresses that trust it."""
import base64
import http.server
import json
import os
import pathlib
import shutil
import socket
import ssl
import subprocess
import threading
import time

import pytest

from lib import Agent, Unavailable, check_contains, check_equal, conda_install, fail_unless, launcher_allow, wait_until
from lib.azure import Azure
from lib.consul import Consul
from lib.engine import Engine
from lib.hostile import CLOUD_IP, METADATA_ADDRESSES, job_submit, metadata_service_start, shell
from lib.installed import LOOPBACK_DOWNLOADS
from lib.network import CLIENT_CONFIG, NODE_IP, ethernet_create
from lib.podman import Podman

pytestmark = pytest.mark.engines('current')
TRAP_PORT = 8099
METADATA = f'169.254.169.254:{TRAP_PORT}'
SITE = f'{NODE_IP}:8080'
SETTING = 'allowed_networks'
CONTAINERS = "network of this node's containers"


class Trap:
    """Stands for the metadata services, and for a service on the loopback interface. Records the address of each connection."""

    def __init__(self):
        for address in METADATA_ADDRESSES:
            subprocess.run(['ip', 'address', 'add', address, 'dev', 'switch', *['nodad'] * (':' in address)], check=True)
        with open('/etc/hosts', 'a') as hosts:
            hosts.write('169.254.169.254 metadata.test\n')
        self.reached = []
        self.listener = socket.create_server(('::', TRAP_PORT), family=socket.AF_INET6, dualstack_ipv6=True)
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        while True:
            with self.listener.accept()[0] as connection:
                self.reached.append(connection.getsockname()[0])


def site_start(address, folder='/nonexistent', tls=None):
    """Starts the attacker's web server, which redirects /to/URL to http://URL. As a proxy, it serves its own files for each host.
    Returns the list of its requests, with their headers."""
    requests = []

    class Site(http.server.SimpleHTTPRequestHandler):
        def __init__(self, *args):
            super().__init__(*args, directory=folder)

        def do_GET(self):  # noqa: N802
            requests.append(f'{self.path}\n{self.headers}')
            if '/to/' in self.path:
                self.send_response(302)
                self.send_header('Location', '\v' * ('/spaced/' in self.path) + 'http://' + self.path.split('/to/')[1])
                self.end_headers()
            else:
                self.path = '/' + self.path.removeprefix('http://').split('/', 1)[1]
                super().do_GET()

        def do_CONNECT(self):  # noqa: N802
            requests.append(f'CONNECT {self.path}')
            self.send_response(200)
            self.end_headers()
            self.handle_one_request()

        def log_message(self, *_):
            pass

    host, port = address.split(':')
    server = http.server.ThreadingHTTPServer((host, int(port)), Site)
    if tls:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return requests


def agent_create(config=''):
    """Returns an agent with the default limits for downloads."""
    ethernet_create()
    subprocess.run(['ip', 'route', 'del', 'default'], check=True)  # Queries for unknown names fail at once.
    agent = Agent(config=CLIENT_CONFIG + config)
    settings = agent.etc / 'sandbox.hcl'
    settings.write_text(settings.read_text().replace(LOOPBACK_DOWNLOADS, ''))
    return agent


def repository_create(folder, submodule=None, commit='1' * 40):
    """Creates a repository that a plain web server can serve, with the file `file`."""
    folder.mkdir(parents=True)
    (folder / 'file').write_text('content')
    (folder / 'large').write_bytes(os.urandom(1 << 20))  # fills the buffers of the tunnel
    commands = ['git init -q', 'git add file large']
    if submodule:
        (folder / '.gitmodules').write_text(f'[submodule "s"]\npath = s\nurl = {submodule}\n')
        commands += ['git add .gitmodules', f'git update-index --add --cacheinfo 160000,{commit},s']
    commands += ['git -c user.name=t -c user.email=t@example.org commit -q -m first', 'git update-server-info']
    subprocess.run(' && '.join(commands), shell=True, check=True, cwd=folder)


def download(source, **options):
    return {'Artifacts': [{'GetterSource': source, 'RelativeDest': 'local/', **options}]}


def secret(provider, path):
    return {'Secrets': [{'Name': 's', 'Provider': provider, 'Path': path}]}


def tasks_check(agent, name, cases, namespace='default'):
    """Runs a task for each pair of members and a text. The task must fail with that text in its events, or complete if the text is None."""
    agent.put('/v1/jobs', {'Job': {'ID': name, 'Namespace': namespace, 'Type': 'batch', 'TaskGroups': [{
        'Name': str(i), 'RestartPolicy': {'Attempts': 0, 'Mode': 'fail'}, 'ReschedulePolicy': {'Attempts': 0, 'Unlimited': False},
        'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Resources': {'CPU': 1, 'MemoryMB': 16},
                   'Config': {'command': '/bin/cat', 'args': ['local/file'] * ('Artifacts' in members)}, **members}]}
        for i, (members, _) in enumerate(cases)]}})

    def allocs_ended():
        allocs = [a for a in agent.get(f'/v1/job/{name}/allocations?namespace={namespace}') if a['ClientStatus'] in ('complete', 'failed')]
        return len(allocs) == len(cases) and allocs

    for alloc in agent.until(allocs_ended, f'the end of all tasks of {name}', timeout=180):
        members, text = cases[int(alloc['TaskGroup'])]
        events = ' '.join(event['DisplayMessage'] for event in alloc['TaskStates']['t']['Events'])
        fail_unless(alloc['ClientStatus'] == 'failed' and text in events if text else alloc['ClientStatus'] == 'complete',
                    f'{members}: expected {text!r}, but the task is {alloc["ClientStatus"]}: {events}')


def test_metadata_is_not_reached():
    """No download and no check connects to a metadata service, and no download to the loopback interface."""
    agent = agent_create()
    trap = Trap()
    site = agent.dir / 'site'
    repository_create(site / 'plain')
    for scheme in 'http', 'ssh', 'git':
        repository_create(site / scheme, submodule=f'{scheme}://{METADATA}/x')
    site_start(SITE, site)
    agent.start()
    hosts = '169.254.169.254', '168.63.129.16', '100.100.100.200', '[fd00:ec2::254]', '[::ffff:169.254.169.254]', '2852039166', 'metadata.test', \
        '127.0.0.1', '0.0.0.0', '[::1]'
    sources = [f'http://{host}:{TRAP_PORT}/file' for host in hosts] + [
        f'http://{SITE}/to/{METADATA}/file', f'http://{SITE}/plain/file?checksum=file:http://{METADATA}/sums',
        f's3::http://{METADATA}/bucket/file?aws_access_key_id=a&aws_access_key_secret=b',
        f'git::http://{SITE}/to/{METADATA}/x', f'git::https://metadata.test:{TRAP_PORT}/x', f'git::ssh://git@[fd00:ec2::254]:{TRAP_PORT}/x',
        *(f'git::http://{SITE}/{scheme}/.git' for scheme in ('http', 'ssh', 'git'))]
    tasks_check(agent, 'downloads', [(download(source), SETTING) for source in sources] +
                [(download(f'http://{SITE}/to/{SITE}/plain/file'), None), (download(f'git::http://{SITE}/plain/.git'), None)])

    checks = ('169.254.169.254', TRAP_PORT, 'tcp', ''), ('metadata.test', TRAP_PORT, 'http', '/'), ('168.63.129.16', TRAP_PORT, 'http', '/'), \
        (NODE_IP, 8080, 'http', f'/to/{METADATA}/')
    agent.put('/v1/jobs', {'Job': {'ID': 'checks', 'TaskGroups': [{
        'Name': 'g', 'Networks': [{'ReservedPorts': [{'Label': f'p{port}', 'Value': port} for port in (TRAP_PORT, 8080)]}],
        'Services': [{'Name': f's{i}', 'Provider': 'nomad', 'Address': address, 'PortLabel': f'p{port}',
                      'Checks': [{'Type': kind, 'Path': path, 'Interval': 10**9, 'Timeout': 30 * 10**9}]}
                     for i, (address, port, kind, path) in enumerate(checks)],
        'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Resources': {'CPU': 1, 'MemoryMB': 16}, 'Config': {'command': '/bin/sleep', 'args': ['600']}}]}]}})
    results = f'/v1/client/allocation/{agent.wait_for_alloc("checks")["ID"]}/checks'
    agent.until(lambda: [SETTING in check['Output'] for check in agent.get(results).values()] == [True] * len(checks), 'the refusal of all checks')
    for address in METADATA_ADDRESSES:
        socket.create_connection((address, TRAP_PORT)).recv(1)
    check_equal([address.removeprefix('::ffff:') for address in trap.reached], list(METADATA_ADDRESSES))  # only the connections of this test


def test_checks_reach_no_service_of_the_node():
    """A group without the node's network must not get it through its checks. Its own ports and other machines stay open."""
    agent = agent_create()
    consul = Consul().start()
    engine = Engine(bridge=True).start()
    engine.create_image('web:1')
    engine.run_client('network', 'create', 'named')
    engine.run_client('network', 'create', '--internal', 'internal')
    engine.run_client('network', 'create', '--subnet', '10.91.0.0/24', '-o', 'com.docker.network.bridge.name=custom', 'foreign')
    closed, opened = '10.91.0.8', '10.91.0.9'
    for address in closed, opened:
        engine.run_client('run', '-d', '--network', 'foreign', '--ip', address, 'web:1', 'sh', '-c', 'echo > /file; exec busybox httpd -f -h /')
    agent.config.write_text(agent.config.read_text() + f'''consul {{\n address = "{consul.addr}"\n}}
        client {{\n options {{\n "metadata.namespaces" = "trusted"\n}}\n artifact {{\n {SETTING} = ["{opened}/32"]\n}}\n}}\n''')
    (agent.dir / 'far').mkdir()
    metadata_service_start(agent.dir / 'far', (80, 8000))
    subprocess.run(['ip', 'address', 'add', 'fd00:5::1', 'dev', 'lo'], check=True)
    private = site_start('127.0.0.1:2375'), *(site_start(f'{NODE_IP}:{port}') for port in range(2376, 2381))
    site_start(f'{NODE_IP}:80')
    agent.start().cli('namespace', 'apply', 'trusted')
    web = 'exec busybox httpd -f -p 8000 -h /etc'

    def network(mode, port=''):
        return f'network {{\n mode = "{mode}"\n port "p" {{\n{port}\n}}\n}}\n'

    def service(name, address, port, path='/', provider='nomad', more=''):
        return (f'service {{\n name = "{name}"\n provider = "{provider}"\n address = "{address}"\n port = "{port}"\n'
                f'check {{\n type = "http"\n path = "{path}"\n interval = "1s"\n timeout = "30s"\n{more}\n}}\n}}\n')

    def local(name, provider='nomad'):
        return service(name, '127.0.0.1', 2375, f'/{name}', provider)

    # The name of each service begins with the expected result: a denial, or the status of the response.
    bridge, redirect = network('bridge', 'to = 8000'), '/to/127.0.0.1:2375/'
    groups = {
        'bridge': bridge + local('denied-loopback') + service('denied-name', 'localhost', 2375) + service('denied-any', '0.0.0.0', 2375) +
        service('denied-mapped', '::ffff:127.0.0.1', 2375) + service('denied-node', NODE_IP, 2376) + service('denied-six', 'fd00:5::1', 2376) +
        service('denied-address', '127.0.0.1', 'p') + service('denied-redirect', NODE_IP, 80, redirect) + service('200-own', '', 'p', '/passwd') +
        service('200-alloc', '', 'p', '/passwd', more='address_mode = "alloc"') + service('200-far', CLOUD_IP, 8000) + service('404-proxy', NODE_IP, 80) +
        service('foreign-bridge', closed, 80) + service('200-opened', opened, 80, '/file'),
        'consul': bridge + local('denied-consul', 'consul') + service('denied-consul-redirect', NODE_IP, 80, redirect, 'consul') +
        service('200-consul', '', 'p', '/passwd', 'consul'),
        'none': network('none', 'static = 2376') + service('denied-reserved', '', 'p'),
        'task': network('bridge') + f'''task "u" {{\n driver = "exec"\n config {{\n{shell("exec sleep 600")}\n}}\n{service("denied-task", "", "q")}
            resources {{\n cpu = 20\n memory = 32\n network {{\n port "q" {{\n static = 2377\n}}\n}}\n}}\n}}\n''',
        'host': network('host') + local('404-consul', 'consul'),
        'plain': local('404-plain') + service('200-plain', closed, 80, '/file'),
        'trusted': network('bridge') + local('404-trusted')}
    for name, group in groups.items():
        job_submit(agent, name, shell(web if group.startswith(bridge) else 'exec sleep 600'), kind='service', group=group,
                   namespace='trusted' if name == 'trusted' else 'default')
    driver = 'address_mode = "driver"\n'
    container = f'image = "web:1"\n{shell("echo > /page; " + web.replace("/etc", "/"))}\n'
    job_submit(agent, 'container', container, driver='docker', kind='service',
               group=local('denied-container', 'consul'),
               task=service('200-driver', '', 8000, '/page', 'consul', driver).replace('check {', driver + 'check {'))
    job_submit(agent, 'published', container + 'network_mode = "bridge"\n ports = ["p", "udp"]\n port_protocols {\n udp = "udp"\n}', driver='docker',
               kind='service', group=network('none', 'to = 8000\n}\n port "udp" {\n static = 2378'),
               task=service('200-published', '', 'p', '/page') + service('denied-udp', '', 'udp'))
    # The engine starts the containers of the first two networks without publishing their ports.
    for name, mode, port in (('denied-id', engine.run_client('network', 'inspect', '-f', '{{.Id}}', 'none'), 'static = 2379'),
                             ('denied-internal', 'internal', 'static = 2380'), ('200-named', 'named', ''), ('200-static', 'bridge', 'static = 2381')):
        job_submit(agent, name, container + f'network_mode = "{mode}"\n ports = ["p"]', driver='docker', kind='service', memory=32,
                   group=network('none', f'to = 8000\n{port}'), task=service(name, '', 'p', '/page'))
    job_submit(agent, 'member', container + 'network_mode = "named"', driver='docker', kind='service', memory=32,
               task=service('200-member', '', 8000, '/page', 'consul', driver).replace('check {', driver + 'check {'),
               group=service('foreign-member', closed, 80, provider='consul'))
    tasks_check(agent, 'fetch', [(download(f'http://{closed}/file'), SETTING), (download(f'git::http://{closed}/x'), SETTING),
                                 (download(f'http://{opened}/file'), None)])
    tasks_check(agent, 'fetch', [(download(f'http://{closed}/file'), None)], 'trusted')

    def is_expected(check):
        result = check['Service'].split('-')[0]
        if result == 'foreign':
            return CONTAINERS in check['Output'] and SETTING in check['Output']
        if result == 'denied':
            return "cannot request the node's port" in check['Output'] and 'metadata.namespaces' in check['Output']
        return result == str(check.get('StatusCode')) or f': {result} ' in check['Output']

    expected = ''.join(groups.values()).count('check {') + 10
    seen = {}

    def results_are_expected():
        for alloc in agent.get('/v1/allocations?namespace=*'):
            if alloc['ClientStatus'] == 'running':
                checks = agent.get(f'/v1/client/allocation/{alloc["ID"]}/checks?namespace={alloc["Namespace"]}')
                seen.update({check['Service']: check for check in checks.values()})
        return sum(map(is_expected, seen.values())) == expected

    try:
        agent.until(results_are_expected, 'the results of all checks')
    finally:
        print({name: check['Output'][:200] for name, check in seen.items() if not is_expected(check)})
    check_equal({request.split()[0] for requests in private for request in requests}, {'/404-consul', '/404-plain', '/404-trusted'})
    types = {check['ServiceName']: check['Type'] for check in consul.call('GET', 'agent/checks').values()}
    check_equal((types['404-consul'], types['200-consul']), ('http', 'ttl'))


def test_checks_reach_only_ports_that_cni_forwards():
    """A port that the network does not forward leads to a service of the node. A restarted agent still knows this."""
    if not pathlib.Path('/usr/lib/cni/portmap').exists():
        raise Unavailable('/usr/lib/cni contains no CNI programs: install containernetworking-plugins')
    folder = pathlib.Path('/etc/cni/nomad')
    folder.mkdir(parents=True)
    launcher_allow(cni_configs=folder)
    for number, (name, plugins) in enumerate({'plain': [], 'mapped': [{'type': 'portmap', 'capabilities': {'portMappings': True}}]}.items()):
        (folder / f'{name}.conflist').write_text(json.dumps({'cniVersion': '0.4.0', 'name': name, 'plugins': [
            {'type': 'bridge', 'bridge': name, 'isDefaultGateway': True,
             'ipam': {'type': 'host-local', 'dataDir': str(folder / 'leases'), 'subnet': f'10.90.{number}.0/24'}}, *plugins]}))
    agent = agent_create(f'client {{\n cni_config_dir = "{folder}"\n cni_path = "/usr/lib/cni"\n host_network "six" {{\n cidr = "fd00:5::/64"\n}}\n}}\n')
    subprocess.run(['ip', 'address', 'add', 'fd00:5::1/64', 'dev', 'eth0', 'nodad'], check=True)
    private = site_start(f'{NODE_IP}:2376')
    agent.start()
    # Each case has a network, the settings of its port, the address mode of its check, and a part of the check's output.
    passes, denied = 'http ok', "cannot request the node's port"
    cases = {'forwarded': ('mapped', '', 'host', passes), 'direct': ('plain', '', 'alloc', passes),
             'unforwarded': ('plain', 'static = 2376', 'host', denied), 'family': ('mapped', 'host_network = "six"', 'host', denied)}
    for name, (network, port, mode, _) in cases.items():
        job_submit(agent, name, shell('exec busybox httpd -f -p 8000 -h /etc'), kind='service', group=f'''
            network {{\n mode = "cni/{network}"\n port "p" {{\n to = 8000\n{port}\n}}\n}}
            service {{\n provider = "nomad"\n port = "p"
              check {{\n type = "http"\n path = "/passwd"\n interval = "1s"\n timeout = "30s"\n address_mode = "{mode}"\n}}\n}}''')

    def results_wait():
        since = time.time()
        for name, (*_, output) in cases.items():
            path = f'/v1/client/allocation/{agent.wait_for_alloc(name)["ID"]}/checks'
            agent.until(lambda p=path, o=output: private or any(o in check['Output'] and check['Timestamp'] > since for check in agent.get(p).values()),
                        f'a new result of the check of {name}')
        check_equal(private, [])

    results_wait()
    agent.kill()
    agent.start()
    results_wait()


def machine_connect(name, number, commands):
    """Starts a web server at 10.93.NUMBER.2 and fd93:NUMBER::2, behind the veth device `name`. `commands` can put it into a bridge."""
    subprocess.run(['sh', '-ec', f'''
        ip netns add {name}; ip link add {name} up type veth peer name eth0 netns {name}; ip -n {name} link set eth0 up
        ip -n {name} address add 10.93.{number}.2/24 dev eth0; ip -n {name} address add fd93:{number}::2/64 dev eth0 nodad
        link={name}
        bridge() {{ link=br{number}; ip link add $link up type bridge; ip link set {name} master $link; }}
        {commands}
        ip address add 10.93.{number}.1/24 dev $link; ip address add fd93:{number}::1/64 dev $link nodad
        ip netns exec {name} busybox httpd -h /srv'''], check=True)


def test_checks_and_downloads_reach_no_foreign_container():
    """The networks of CNI and Podman are closed, except to the checks of their members. Links to other machines stay open."""
    if not pathlib.Path('/usr/lib/cni/ptp').exists():
        raise Unavailable('/usr/lib/cni contains no CNI programs: install containernetworking-plugins')
    folder = pathlib.Path('/etc/cni/nomad')
    folder.mkdir(parents=True)
    launcher_allow(cni_configs=folder)
    for number, kind in enumerate(('bridge', 'ptp')):
        ranges = [[{'subnet': f'10.90.{number}.0/24'}], [{'subnet': f'fd90:{number}::/64'}]]
        (folder / f'{kind}.conflist').write_text(json.dumps({'cniVersion': '0.4.0', 'name': kind, 'plugins': [
            {'type': kind, 'isGateway': True, 'ipam': {'type': 'host-local', 'dataDir': str(folder / 'leases'), 'ranges': ranges}}]}))
    agent = agent_create(f'client {{\n cni_config_dir = "{folder}"\n cni_path = "/usr/lib/cni"\n}}\n')
    podman = Podman().start()
    podman.create_image('web:1')
    podman.run_client('network', 'create', '--disable-dns', '--subnet', '10.92.0.0/24', 'team')
    podman.run_client('run', '-d', '--network', 'team', 'web:1', 'sh', '-c', 'echo > /file; exec httpd -f -h /')
    pathlib.Path('/srv/file').touch()
    machine_connect('wire', 0, '')
    machine_connect('uplink', 1, 'bridge; ip route add default dev $link metric 20; ip route add default dev eth0 metric 10')
    machine_connect('lan', 2, 'bridge; ip tuntap add card mode tap; ip link set card master $link')  # It stands for a network card.
    machine_connect('private', 3, 'bridge')
    agent.start()

    def checks(addresses, mode=''):
        return ''.join(f'service {{\n name = "s{i}"\n provider = "nomad"\n port = "80"\n {address}\n'
                       f'check {{\n type = "http"\n path = "/file"\n interval = "1s"\n timeout = "30s"\n {mode}\n}}\n}}\n'
                       for i, address in enumerate(addresses))

    def checks_wait(job, outputs):
        path = f'/v1/client/allocation/{agent.wait_for_alloc(job)["ID"]}/checks'
        for i, output in enumerate(outputs):
            agent.until(lambda i=i, output=output: any(check['Service'] == f's{i}' and output in check['Output'] for check in agent.get(path).values()),
                        f'"{output}" in the check {i} of {job}')

    web, passes = shell('echo > /local/file; exec busybox httpd -f -h /local'), 'http ok'
    for kind in 'bridge', 'ptp':
        job_submit(agent, kind, web, kind='service', memory=32, group=f'network {{\n mode = "cni/{kind}"\n}}\n' +
                   checks(['address_mode = "alloc"'], 'address_mode = "alloc"'))
    job_submit(agent, 'podman', f'image = "localhost/web:1"\n network_mode = "bridge"\n{web}', driver='podman', kind='service', memory=32,
               group=checks(['address = "10.88.0.2"']))
    for job in 'bridge', 'ptp', 'podman':
        checks_wait(job, [passes])

    neighbors = ['10.90.0.2', 'fd90::2']
    closed = ['10.90.1.2', 'fd90:1::2', '10.88.0.2', '10.92.0.2', '10.93.3.2', 'fd93:3::2']
    opened = [address for number in range(3) for address in (f'10.93.{number}.2', f'fd93:{number}::2')]
    addresses = neighbors + closed + opened
    job_submit(agent, 'hostile', shell('exec sleep 600'), kind='service', memory=32,
               group='network {\n mode = "cni/bridge"\n}\n' + checks(f'address = "{address}"' for address in addresses))
    checks_wait('hostile', [CONTAINERS if address in closed else passes for address in addresses])
    tasks_check(agent, 'fetch', [(download(f'http://[{address}]/file' if ':' in address else f'http://{address}/file'),
                                  None if address in opened else CONTAINERS) for address in addresses])


def test_depth_of_submodules_is_limited():
    """Each level keeps several processes."""
    agent = agent_create()
    site = agent.dir / 'site'
    repository_create(site / '0')
    for depth in range(9):
        commit = subprocess.check_output(['git', 'rev-parse', 'HEAD'], cwd=site / str(depth), text=True).strip()
        repository_create(site / str(depth + 1), f'../../{depth}/.git', commit)
    site_start(SITE, site)
    agent.start()
    tasks_check(agent, 'nested', [(download(f'git::http://{SITE}/8/.git/' + '/s' * 8), None),
                                  (download(f'git::http://{SITE}/9/.git'), 'more than 8 levels')])


def test_metadata_is_not_reached_through_proxy():
    """Downloads use the operator's proxy on the loopback interface, and do not ask it for a metadata service. They announce no body and no other host."""
    agent = agent_create()
    trap = Trap()
    repository_create(agent.dir / 'site/plain')
    requests = site_start('127.0.0.1:3128', agent.dir / 'site')
    agent.env.update(http_proxy='http://127.0.0.1:3128', no_proxy='127.0.0.1')
    agent.start()
    tasks_check(agent, 'proxy', [
        (download('http://outside.test/plain/file'), None), (download('git::http://outside.test/plain/.git'), None),
        (download('http://outside.test/plain/file', GetterHeaders={'content-length': '200', 'Transfer-Encoding': 'chunked', 'X-Kept': 'a',
                                                                   'hOst': METADATA}), None),
        *((download(source), SETTING) for source in (
            f'http://{METADATA}/file', f'http://outside.test/to/metadata.test:{TRAP_PORT}/file', f'git::http://{METADATA}/x',
            'http://127.0.0.1:3128/plain/file'))])
    check_equal([request for request in requests if not request.startswith(('http://outside.test/', 'CONNECT outside.test:80', '/plain/.git/'))], [])
    check_equal([('length' in request.lower(), 'chunked' in request, METADATA in request) for request in requests if 'X-Kept' in request],
                [(False, False, False)])
    check_equal(trap.reached, [])


def test_headers_do_not_leave_tls():
    agent = agent_create().start()
    (agent.dir / 'file').write_text('content')
    files = agent.tls_create('client', agent.dir / 'site-tls')
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files['cert_file'], files['key_file'])
    site_start(f'{NODE_IP}:8443', agent.dir, tls)
    requests = site_start(SITE, agent.dir)
    secure = f'https://{NODE_IP}:8443'
    tasks_check(agent, 'redirect', [
        (download(f'{secure}/to/{SITE}/file', GetterInsecure=True, GetterHeaders={'Private-Token': 'hidden'}), 'from https to http'),
        (download(f'{secure}/spaced/to/{SITE}/file', GetterInsecure=True, GetterHeaders={'Private-Token': 'hidden'}), 'from https to http'),
        (download(f'{secure}/file', GetterInsecure=True, GetterHeaders={'Private-Token': 'hidden'}), None),
        (download(f'{secure}/to/{SITE}/file', GetterInsecure=True), None),
        (download(f'http://{SITE}/to/{SITE}/file', GetterHeaders={'Accept': 'text/plain'}), None)])
    check_equal([request for request in requests if 'hidden' in request], [])


def test_credentials_stay_with_listed_hosts_and_namespaces():
    """The node's identity is used only for the namespaces and the hosts that the operator has listed."""
    azure = Azure()
    azure.put('db', 'password')
    plugins = {'azure_keyvault': {'vault': azure.vault, 'ca_file': azure.ca, 'metadata_host': f'http://127.0.0.1:{azure.http}'},
               'fetch-s3': {'access_key_id': 'NODE', 'secret_access_key': 'key', 'endpoints': [f'http://{NODE_IP}:9000']},
               'fetch-azure_blob': {'metadata_host': f'http://127.0.0.1:{azure.http}', 'endpoints': [f'http://{NODE_IP}:9000']},
               'aws_secrets': {'access_key_id': 'NODE', 'secret_access_key': 'key', 'region': 'eu-west-1'}, 'gcp_secrets': {}}
    agent = agent_create('client {\n  artifact {\n    set_environment_variables = "AWS_SESSION_TOKEN"\n  }\n}\n')
    (agent.etc / 'plugins.json').write_text(json.dumps({'plugin': {name: {'config': {**config, 'namespaces': ['default']}} for name, config in plugins.items()}}))
    agent.env['AWS_SESSION_TOKEN'] = 'NODE-SESSION'
    (agent.dir / 'bucket').mkdir()
    (agent.dir / 'bucket/file').write_text('content')
    stolen, stored = site_start(SITE, agent.dir), site_start(f'{NODE_IP}:9000', agent.dir)
    agent.start().cli('namespace', 'apply', 'other')
    regular = secret('azure_keyvault', 'db'), download(f's3::http://{NODE_IP}:9000/bucket/file'), download(f'azblob::http://{NODE_IP}:9000/bucket/file')
    tasks_check(agent, 'unlisted', [(members, 'namespaces = ["other"]') for members in (*regular, secret('aws_secrets', 'db'), secret('gcp_secrets', 'db'))],
                namespace='other')
    other_vault = f'other.vault.localhost:{azure.https}'
    tasks_check(agent, 'hosts', [
        (secret('azure_keyvault', f'https://x.management.azure.com:@{other_vault}/secrets/db'), 'is not the URL of a secret'),
        (secret('azure_keyvault', f'https://{other_vault}/secrets/db'), 'other_vaults'),
        (secret('aws_secrets', 'arn:aws:ssm:attacker.test/#:1:db'), 'is not a region'),
        (download(f's3::http://{SITE}/bucket/file'), 'endpoints'),
        (download('s3::https://ec2-1-2-3-4.eu-west-1.compute.amazonaws.com/bucket/file'), 'endpoints'),
        (download('s3://bucket/file?region=attacker.test/'), 'is not a region'),
        (download(f's3::http://{NODE_IP}:9000/bucket/file?region=attacker.test/'), 'neither a region'),
        (download(f'azblob::http://{SITE}/bucket/file'), 'endpoints'),
        (download(f'azblob::http://{NODE_IP}:9000/bucket/file', GetterInsecure=True), 'remove insecure'),
        (download(f's3::http://{SITE}/bucket/file?aws_access_key_id=JOB&aws_access_key_secret=key'), None)])
    check_equal((azure.log, stored), ([], []))
    fail_unless(len(stolen) == 1 and 'Credential=JOB/' in stolen[0] and 'NODE' not in stolen[0], f'the attacker has received {stolen}')
    tasks_check(agent, 'listed', [(members, None) for members in regular])
    check_contains(''.join(stored), 'Credential=NODE/', 'Bearer ')


def test_jobs_do_not_learn_passwords_in_urls():
    """The settings of git and several addresses contain passwords. A long source moves the start of the URL out of git's last output."""
    secure = f'https://{NODE_IP}:8443'
    variables = {'GIT_CONFIG_COUNT': '1', 'GIT_CONFIG_KEY_0': f'url.https://me:NODE-PASSWORD@{NODE_IP}:8443/.insteadOf',
                 'GIT_CONFIG_VALUE_0': f'{secure}/', 'GIT_SSL_NO_VERIFY': '1'}
    agent = agent_create(f'client {{\n artifact {{\n set_environment_variables = "{",".join(variables)}"\n}}\n}}\n'
                         f'plugin "fetch-git" {{\n config {{\n namespaces = ["default"]\n endpoints = ["{secure}"]\n}}\n}}\n'
                         f'consul {{\n address = "http://me:NODE-PASSWORD@{SITE}"\n}}\n'
                         f'plugin "docker" {{\n config {{\n endpoint = "tcp://me:NODE-PASSWORD@{SITE}"\n}}\n}}\n'
                         f'vault {{\n enabled = true\n address = "http://me:NODE-PASSWORD@{SITE}"\n'
                         ' default_identity {\n aud = ["vault.io"]\n ttl = "1h"\n}\n}\n')
    agent.env.update(variables)
    files = agent.tls_create('client', agent.dir / 'site-tls')
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files['cert_file'], files['key_file'])
    site_start(f'{NODE_IP}:8443', agent.dir, tls)
    repository_create(agent.dir / 'inner')
    commit = subprocess.check_output(['git', 'rev-parse', 'HEAD'], cwd=agent.dir / 'inner', text=True).strip()
    repository_create(agent.dir / 'outer', '../../inner/.git', commit)
    agent.start()
    search = {'Config': {'command': '/bin/sh', 'args': ['-c', 'test -e local/s/file && ! grep -r "NODE.PASSWORD" local']}}
    tasks_check(agent, 'git', [({**download(f'git::{secure}/outer/.git'), **search}, None), (download(f'git::{secure}/missing'), 'not found'),
                               *((download(f'git::{secure}/{"a" * length}%0a'), 'output is hidden') for length in range(940, 980, 10))])
    agent.until(lambda: f'http://*@{SITE}' in agent.log.read_text(), 'the failure of Vault in the log')
    job_submit(agent, 'key', shell('true'), task='template {\n destination = "local/a"\n data = "{{ key \\"a\\" }}"\n}')
    agent.until(lambda: 'dial tcp' in json.dumps(agent.allocs('key')), 'the failure of Consul in an event')
    assert 'NODE-PASSWORD' not in json.dumps([agent.get('/v1/allocations'), agent.get(f'/v1/node/{agent.get("/v1/nodes")[0]["ID"]}')]) + agent.log.read_text()


def test_git_verifies_ssh_servers():
    """A repository is downloaded over SSH only from a server with a known key. The node's own key needs a listed namespace."""
    sshd = conda_install('openssh=10') / 'sshd'
    agent = agent_create()
    keys = agent.dir / 'keys'
    keys.mkdir()
    for name in 'server', 'other', 'user':
        subprocess.run(['ssh-keygen', '-q', '-t', 'ed25519', '-N', '', '-f', keys / name], check=True)
    (keys / 'known').write_text(f'git.test,[{NODE_IP}]:2201 {(keys / "server.pub").read_text()}[{NODE_IP}]:2202 {(keys / "other.pub").read_text()}')
    agent.config.write_text(agent.config.read_text() +
                            f'plugin "fetch-git" {{\n  config {{\n    known_hosts_file = "{keys}/known"\n    namespaces = ["default"]\n  }}\n}}\n')
    (agent.data / '.ssh').mkdir()
    shutil.chown(shutil.copy(keys / 'user', agent.data / '.ssh/id_ed25519'), 'nomad')
    with open('/etc/hosts', 'a') as hosts:
        hosts.write(f'{NODE_IP} git.test\n')
    repository_create(agent.dir / 'app')
    subprocess.run('id sshd || useradd --system sshd; useradd --password x git', shell=True, check=True, capture_output=True)
    subprocess.run(['chown', '-R', 'git', agent.dir / 'app'], check=True)
    pathlib.Path('/var/empty').mkdir(exist_ok=True)
    (keys / 'config').write_text(f'Port 22\nPort 2201\nPort 2202\nPort 2203\nHostKey {keys}/server\nAuthorizedKeysFile {keys}/user.pub\nStrictModes no\n'
                                 'PidFile none\nPerSourcePenalties no\nPasswordAuthentication no\nKbdInteractiveAuthentication no\n')
    subprocess.Popen([sshd, '-D', '-e', '-f', keys / 'config'])
    subprocess.Popen(['git', 'daemon', '--export-all', '--user=git', f'--listen={NODE_IP}'], env={'PATH': '/usr/bin', 'HOME': '/'})
    for port in 2203, 9418:
        wait_until(lambda port=port: socket.create_connection((NODE_IP, port)), f'the server at port {port}')
    agent.start().cli('namespace', 'apply', 'other')
    own_key = {'sshkey': base64.b64encode((keys / 'user').read_bytes()).decode()}

    def clone(port, **options):
        return download(f'git::ssh://git@{NODE_IP}:{port}{agent.dir}/app', GetterOptions=options)

    tasks_check(agent, 'unlisted', [(clone(2201, **own_key), None), (clone(2202, **own_key), 'known_hosts_file'), (clone(2203, **own_key), 'known_hosts_file'),
                                    (clone(2201), 'namespaces'), (download(f'git::git://{NODE_IP}{agent.dir}/app'), None)], namespace='other')
    tasks_check(agent, 'listed', [(clone(2201), None), (download(f'git@git.test:{agent.dir.relative_to("/")}/app'), None)])


def test_ports_of_agent_are_not_forwarded():
    """The firewall would send the connections for the agent to the task."""
    agent = agent_create().start()
    for port in agent.http, agent.rpc, agent.serf:
        agent.put('/v1/jobs', {'Job': {'ID': str(port), 'TaskGroups': [{
            'Name': 'g', 'Networks': [{'Mode': 'bridge', 'ReservedPorts': [{'Label': 'stolen', 'Value': port}]}],
            'Tasks': [{'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/sleep', 'args': ['600']}}]}]}})
    for port in agent.http, agent.rpc, agent.serf:
        check_contains(str(agent.wait_for_alloc(str(port), 'failed')['TaskStates']), f'listens on port {port}')
    fail_unless('DNAT' not in subprocess.check_output(['iptables-save'], text=True), 'the firewall forwards a port')
