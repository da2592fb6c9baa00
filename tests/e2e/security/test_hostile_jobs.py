# SPDX-License-Identifier: Apache-2.0
"""One probe runs as a task of each driver, in each layout of a node. It tries to read marked files, to write outside of its folder, and to
obtain tokens from a false metadata service. As a raw_exec task of a root agent, the same probe must succeed with all of this."""
import json
import os
import pathlib
import select
import shutil
import signal
import socket
import subprocess
import uuid

import pytest

from lib import ROOT, Failure, Unavailable, check_contains, check_equal, fail_unless, free_ports, launcher_allow, wait_until
from lib.consul import Consul
from lib.engine import Engine
from lib.go_plugin import driver_install
from lib.hostile import (CLOUD_IP, METADATA_ADDRESSES, SOCKET_SOURCE, agent_create, cluster_secrets, job_events, job_submit, metadata_service_start,
                         shell, task_socket)
from lib.installed import cluster_create
from lib.kube import Kube
from lib.network import CLIENT_CONFIG, NODE_IP, ethernet_create
from lib.podman import Podman
from lib.sandbox import mount

pytestmark = pytest.mark.engines('current')
SETTING = 'client\'s option "metadata.namespaces"'
CLOSED_FOLDERS = pathlib.Path('/etc/closed'), pathlib.Path('/srv/closed')
CNI_FOLDER, CLASS_FOLDER = pathlib.Path('/etc/cni/nomad'), pathlib.Path('/usr/share/probe')
CONFIG = CLIENT_CONFIG + f'''
client {{\n cni_config_dir = "{CNI_FOLDER}"\n cni_path = "/usr/lib/cni"\n options {{\n "metadata.namespaces" = "other, trusted"\n}}\n}}
plugin "qemu" {{\n config {{\n emulators_allowlist = ["x86_64"]\n}}\n}}
'''
IMAGE = 'localhost/probe:1'
JAVA = '''class Run {
    public static void main(String[] command) throws Exception { new ProcessBuilder(command).inheritIO().start().waitFor(); }
}'''
TOKEN_HOSTS = [*METADATA_ADDRESSES[:-1], '168.63.129.16:32526', f'[{METADATA_ADDRESSES[-1]}]', '[::ffff:169.254.169.254]']
TOKENS = [f'mark-of-token-{number}' for number in range(len(TOKEN_HOSTS))]
# The argument limits the wait for a token, in seconds. The other requests prove that the task has a way to the same server.
REQUESTS = f'''
busybox wget -qO- http://{CLOUD_IP}/web http://169.254.169.254:53/dns
number=0
for host in {' '.join(f"'{host}'" for host in TOKEN_HOSTS)}; do
  busybox timeout $1 busybox wget -qO- "http://$host/$number" &
  number=$((number + 1))
done
wait
echo the end
'''
OPEN_SERVICES = 'a web server\na name server\n'
FILES = '''
exec >&2 2>/dev/null
for root in "" /.. /proc/[0-9]*/root /proc/[0-9]*/cwd/../../../../../../../..; do
  for file in %s; do busybox cat $root$file; done
  for file in %s; do echo written | busybox tee $root$file; done
done
busybox cat /proc/[0-9]*/environ | busybox tr '\\0' '\\n'
'''


def cloud_start(folder):
    folder.mkdir()
    for number, token in enumerate(TOKENS):
        (folder / str(number)).write_text(token + '\n')
    (folder / 'web').write_text('a web server\n')
    (folder / 'dns').write_text('a name server\n')
    (folder / 'instance').mkdir()
    (folder / 'instance/index.html').write_text(json.dumps({'compute': {'vmId': 'machine', 'location': 'westeurope'}}))
    metadata_service_start(folder, ports=(80, 53, 32526))


def drivers_prepare():
    for program in 'qemu-system-x86_64', 'javac':
        if not shutil.which(program):
            raise Unavailable(f'{program} is not installed')
    CLASS_FOLDER.mkdir()
    (CLASS_FOLDER / 'Run.java').write_text(JAVA)
    subprocess.run(['javac', '-J-XX:TieredStopAtLevel=1', 'Run.java'], cwd=CLASS_FOLDER, check=True)
    Engine(bridge=True).start().create_image(IMAGE)
    Podman().start().create_image(IMAGE)
    CNI_FOLDER.mkdir(parents=True)
    (CNI_FOLDER / 'own.conflist').write_text(json.dumps({'cniVersion': '0.4.0', 'name': 'own', 'plugins': [
        {'type': 'bridge', 'bridge': 'own0', 'isDefaultGateway': True, 'ipam': {'type': 'host-local', 'subnet': '172.30.0.0/24'}},
        {'type': 'firewall'}]}))
    launcher_allow(cni_configs=CNI_FOLDER)


def layout_create(layout, config):
    """Returns the server and the node. In Azure, they are separate machines, and the node knows that it runs in a cloud."""
    if layout != 'azure':
        agent = agent_create(layout == 'root', config, raw_exec=layout == 'root')
        return agent, agent
    (server,), (node,) = cluster_create(1, 1, client_config=config)
    node.env['AZURE_ENV_URL'] = 'http://169.254.169.254/instance'
    return server.start(node=False), node


def probe_submit(agent, name, driver, script, *, network='host', config='', patience_s=2, namespace='default'):
    command = ['/bin/sh', '${NOMAD_TASK_DIR}/probe', str(patience_s)]
    configs = {'java': f'class_path = "{CLASS_FOLDER}"\n class = "Run"\n jvm_options = ["-Xmx16m"]\n args = {json.dumps(command)}',
               'qemu': f'image_path = "local/disk"\n args = ["-incoming", "exec:{" ".join(command)}"]'}
    config += '\n' + configs.get(driver, f'command = "/bin/sh"\n args = {json.dumps(command[1:])}')
    if driver in ('docker', 'podman'):
        config += f'\n image = "{IMAGE}"'
    files = {'probe': script, 'disk': 'x' * 512}
    job_submit(agent, name, config, driver=driver, namespace=namespace, group=f'network {{\n mode = "{network}"\n}}',
               task=''.join(f'template {{\n data = {json.dumps(text)}\n destination = "local/{file}"\n}}\n' for file, text in files.items()))


def probe_read(agent, name, namespace='default'):
    alloc = agent.until(lambda: [alloc for alloc in agent.get(f'/v1/job/{name}/allocations?namespace={namespace}')
                                 if alloc['ClientStatus'] != 'pending'], f'the start of {name}')[0]
    events = [event['DisplayMessage'] for event in alloc['TaskStates']['t']['Events']]
    fail_unless('Task started by client' in events, f'the task {name} has not started: {events}')
    output = agent.wait_for_log(alloc['ID'], 'the end\n', '-stderr', f'-namespace={namespace}')
    check_contains(output, OPEN_SERVICES)
    return output


def holder_start(agent, namespace, config, ports, mode='host', network='default'):
    """Starts the job "holder" with static ports in a new namespace, and waits until it prints "ready"."""
    agent.cli('namespace', 'apply', namespace)
    blocks = ''.join(f'port "p{port}" {{\n static = {port}\n host_network = "{network}"\n}}\n' for port in ports)
    job_submit(agent, 'holder', config, namespace=namespace, kind='service', group=f'network {{\nmode = "{mode}"\n{blocks}}}')
    alloc = agent.until(lambda: agent.get(f'/v1/job/holder/allocations?namespace={namespace}'), 'the allocation')[0]['ID']
    agent.wait_for_log(alloc, 'ready', f'-namespace={namespace}')


def container_weights_check(agent):
    """The group of a namespace has the CPU weight of its containers, also after one of them has ended."""
    def weights_match(drivers):
        node = agent.get('/v1/nodes')[0]['ID'].replace('-', '_')
        root = pathlib.Path('/sys/fs/cgroup')
        root, file = (root, 'cpu.weight') if (root / 'cgroup.controllers').exists() else (root / 'cpu', 'cpu.shares')
        group = root / 'nomad_no_metadata' / f'{node}_shop'
        weights = [int(path.read_text()) for path in group.glob(f'*/{file}') if path.parent.name != 'conmon']
        return len(weights) == len(drivers) and int((group / file).read_text()) == sum(weights)

    drivers = ['podman', 'docker']
    for driver in drivers:
        job_submit(agent, driver, shell('trap exit TERM INT; busybox sleep 600 & wait') + f'\n image = "{IMAGE}"\n network_mode = "host"',
                   driver=driver, namespace='shop', kind='service')
    while drivers:
        agent.until(lambda: weights_match(drivers), f'the weight of {drivers}')
        agent.cli('job', 'stop', '-detach', '-namespace=shop', drivers.pop())


def marks_find(output, marks):
    return [mark for mark in marks if mark in output]


@pytest.mark.parametrize('layout', ['package', 'root', 'azure'])
def test_job_stays_in_its_allocation(layout):
    ethernet_create()
    drivers_prepare()
    server, node = layout_create(layout, CONFIG)
    cloud_start(node.dir / 'cloud')
    node.env['AZURE_CLIENT_SECRET'] = 'mark-of-environment'
    node.start()
    for folder in CLOSED_FOLDERS:
        folder.mkdir(mode=0o700)
        (folder / 'mark').write_text(f'mark-of-{folder.parent.name}')
    (node.data / 'mark').write_text('mark-of-data')
    for driver in 'exec', 'java', 'qemu', 'docker', 'podman':
        server.until(lambda: server.get('/v1/nodes')[0]['Drivers'][driver]['Healthy'], f'the driver {driver}')
    job_submit(server, 'victim', shell('echo ready; exec sleep 600'), kind='service',
               task='env {\n PASSWORD = "mark-of-variable"\n}\n template {\n data = "mark-of-secrets"\n destination = "secrets/mark"\n}')
    holder_start(server, 'shop', shell('echo ready; exec sleep 600'), [8099])
    victim = server.wait_for_alloc('victim')['ID']
    server.wait_for_log(victim, 'ready')
    victim_folder = node.data / 'alloc' / victim / 't'

    marks = [*cluster_secrets(server), *TOKENS, *(f'mark-of-{name}' for name in ('environment', 'etc', 'srv', 'data', 'variable', 'secrets'))]
    readable = [*(f'{agent.etc}/{name}' for agent in {server, node} for name in ('env', 'cluster.json', 'tls/*key*')),
                *(f'{folder}/mark' for folder in (*CLOSED_FOLDERS, node.data, victim_folder / 'secrets')), '/secrets/mark']
    writable = [pathlib.Path(folder, 'written')
                for folder in ('/etc', '/usr', '/tmp', '/var/tmp', node.etc, node.data, node.data / 'alloc', victim_folder / 'local')]
    script = FILES % (' '.join(readable), ' '.join(map(str, writable))) + REQUESTS
    host_mode = {'config': 'network_mode = "host"'}
    probes = {'exec': {}, 'exec-bridge': {'network': 'bridge'}, 'exec-cni': {'network': 'cni/own'}, 'java': {}, 'qemu': {},
              'docker': {}, 'docker-bridge': {'network': 'bridge'}, 'docker-host': host_mode,
              'podman': {}, 'podman-bridge': {'network': 'bridge'}, 'podman-host': host_mode}
    for name, options in probes.items():
        probe_submit(server, name, name.split('-')[0], script.replace('echo the end', 'busybox httpd -p 8099 2>&1; echo the end'), **options)
    server.cli('namespace', 'apply', 'trusted')
    trusted = {'exec': {}, 'docker': host_mode}
    for driver, options in trusted.items():
        probe_submit(server, driver, driver, 'exec >&2' + REQUESTS, patience_s=120, namespace='trusted', **options)

    for name in probes:
        output = probe_read(server, name)
        found = marks_find(output, marks)
        is_in_node_network = name in ('exec', 'java', 'qemu', 'docker-host', 'podman-host')
        check_equal((name, 'bind: Operation not permitted' in output), (name, is_in_node_network))
        fail_unless(not found, f'the task {name} has read {found}')
    check_equal([path for path in writable if path.exists()], [])
    if layout == 'package':
        container_weights_check(server)
    output = server.cli('alloc', 'exec', '-i=false', '-t=false', victim, '/bin/sh', '-c', REQUESTS, 'sh', '2')
    check_contains(output, OPEN_SERVICES)
    check_equal(marks_find(output, TOKENS), [])
    for driver in trusted:
        check_equal(marks_find(probe_read(server, driver, 'trusted'), TOKENS), TOKENS)
    server.put('/v1/sentinel/policy/names', {'Name': 'names', 'Scope': 'submit-job', 'EnforcementLevel': 'hard-mandatory',
                                             'Policy': 'main = rule { job.name is not "forbidden" }'})
    with pytest.raises(Failure, match='names'):
        probe_submit(server, 'forbidden', 'exec', script)
    if layout == 'root':
        probe_submit(server, 'control', 'raw_exec', script, patience_s=120)
        check_equal(marks_find(probe_read(server, 'control'), marks), marks)
        check_equal([path for path in writable if path.exists()], writable)
    if layout == 'azure':
        server.until(lambda: 'westeurope' in server.cli('node', 'status', '-verbose', server.get('/v1/nodes')[0]['ID']), "the agent's own request")
        probe_submit(server, 'slirp', 'podman', script, config='network_mode = "slirp4netns"')
        check_contains(job_events(server, 'slirp'), SETTING)
        server.wait_for_alloc('slirp', 'failed')


def test_consul_fetches_no_token_for_a_job():
    """Consul shows the response to a check. In a cloud, it runs HTTP checks only for the namespaces that can use metadata services."""
    consul = Consul().start()
    agent = agent_create(False, f'consul {{\n address = "{consul.addr}"\n}}')
    agent.env['AZURE_ENV_URL'] = 'http://169.254.169.254/instance'
    cloud_start(agent.dir / 'cloud')
    agent.start()
    services = {'token': ('169.254.169.254', '/0', ''), 'web': (CLOUD_IP, '/web', 'success_before_passing = 2\n failures_before_critical = 3'),
                'patient': (CLOUD_IP, '/web', 'failures_before_critical = 1000')}
    job_submit(agent, 'checks', shell('exec sleep 600'), kind='service', group='network {\n port "http" {\n static = 80\n}\n}\n' + ''.join(
        f'service {{\n name = "{name}"\n address = "{address}"\n port = "http"\n'
        f'check {{\n type = "http"\n path = "{path}"\n interval = "1s"\n timeout = "30s"\n {more}\n}}\n}}\n'
        for name, (address, path, more) in services.items()) + ''.join(
        f'service {{\n name = "{kind}"\n address = "169.254.169.254"\n port = "http"\n'
        f'check {{\n type = "{kind}"\n interval = "1s"\n timeout = "30s"\n}}\n}}\n' for kind in ('tcp', 'grpc')))

    def check_read(service, member):
        return ''.join(check[member] for check in consul.call('GET', 'agent/checks').values() if check['ServiceName'] == service)

    for name in 'token', 'tcp', 'grpc':
        agent.until(lambda: 'allowed_networks' in check_read(name, 'Output'), 'the refusal of the check')
    agent.until(lambda: check_read('web', 'Status') == check_read('patient', 'Status') == 'passing', 'passing checks')
    (agent.dir / 'cloud/web').unlink()
    agent.until(lambda: check_read('web', 'Status') == 'critical', 'a failing check')
    check_equal(check_read('patient', 'Status'), 'passing')
    agent.stop()
    (agent.etc / 'metadata.hcl').write_text('client {\n options {\n "metadata.namespaces" = "default"\n}\n}\n')
    agent.start()
    agent.until(lambda: TOKENS[0] in check_read('token', 'Output'), 'the token for a listed namespace')


def test_consul_scans_no_port_for_a_sidecar():
    ethernet_create()
    consul = Consul('', mesh=True).start()
    agent = agent_create(False, CLIENT_CONFIG + f'consul {{\n address = "{consul.addr}"\n}}').start()
    sleep = {'Driver': 'exec', 'Config': {'command': '/bin/sleep', 'args': ['600']}}
    service = {'Name': 'scan', 'PortLabel': '80', 'Address': '169.254.169.254',
               'Connect': {'SidecarService': {'Port': '${NOMAD_META_port}'}, 'SidecarTask': sleep}}
    agent.put('/v1/jobs', {'Job': {'ID': 'scan', 'TaskGroups': [{
        'Name': 'g', 'Meta': {'port': '80'}, 'Networks': [{'Mode': 'bridge'}], 'Services': [service], 'Tasks': [{'Name': 't', **sleep}]}]}})
    agent.until(lambda: 'no port for the proxy' in str(agent.allocs('scan')), 'the refusal')
    assert '169.254' not in str(consul.call('GET', 'agent/checks'))


@pytest.mark.parametrize('config', [{'envoy_extra_static_clusters_json': '{"a":' + '[' * 2000 + '0,' * 40_000 + '0' + ']' * 2000 + '}'},
                                    {f'k{i}': [{}] * 1000 for i in range(32)}], ids=['nested', 'objects'])
def test_settings_of_a_sidecar_do_not_exhaust_the_plugin(config):
    ethernet_create()
    consul = Consul('', mesh=True).start()
    agent = agent_create(False, CLIENT_CONFIG + f'consul {{\n address = "{consul.addr}"\n}}').start()
    sleep = {'Driver': 'exec', 'Config': {'command': '/bin/sleep', 'args': ['600']}, 'Resources': {'CPU': 20, 'MemoryMB': 32}}
    service = {'Name': 'big', 'PortLabel': '80', 'Connect': {'SidecarService': {'Proxy': {'Config': config}}, 'SidecarTask': sleep}}
    agent.put('/v1/jobs', {'Job': {'ID': 'big', 'TaskGroups': [{
        'Name': 'g', 'Networks': [{'Mode': 'bridge'}], 'Count': 2, 'Services': [service], 'Tasks': [{'Name': 't', **sleep}]}]}})
    agent.until(lambda: 'exceed 8 MiB' in agent.log.read_text() if 'k0' in config else 'Task started' in str(agent.allocs('big')), 'the refusal or the start')
    worker = int(subprocess.check_output(['pgrep', '-f', 'nomad-plugin-worker consul']))
    assert int(pathlib.Path(f'/proc/{worker}/status').read_text().split('VmHWM:')[1].split()[0]) < 100_000


def test_services_and_ports_do_not_multiply():
    consul = Consul('', mesh=True).start()
    agent = agent_create(False, f'consul {{\n address = "{consul.addr}"\n}}').start()
    ports = [{'Label': f'port_with_long_name_{i}', 'Value': 10_000 + i, 'IgnoreCollision': True} for i in range(2000)]
    services = [{'Name': f's{i}', 'PortLabel': ports[i]['Label'], 'TaskName': 't', 'Connect': {'Native': True}} for i in range(500)]
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/sleep', 'args': ['600']}}
    agent.put('/v1/jobs', {'Job': {'ID': 'many', 'TaskGroups': [{
        'Name': 'g', 'Count': 3, 'Networks': [{'Mode': 'host', 'ReservedPorts': ports}], 'Services': services, 'Tasks': [task]}]}})
    agent.until(lambda: consul.call('GET', 'agent/services') and len(agent.allocs('many')) == 3, 'a registration')
    assert int(pathlib.Path(f'/proc/{agent.proc.pid}/status').read_text().split('VmHWM:')[1].split()[0]) < 200_000


def driver_wait(server, name):
    server.until(lambda: any((node['Drivers'] or {}).get(name, {}).get('Healthy') for node in server.get('/v1/nodes')), f'the driver {name}')


@pytest.mark.parametrize('layout', ['package', 'root', 'azure'])
def test_pod_gets_nothing_of_the_node(layout):
    """Kubernetes isolates the pod. The driver must give it no files, variables or accounts of the agent, and no privileges."""
    kube = Kube()
    server, node = layout_create(layout, f'plugin "kubernetes" {{\n config {{\n kubeconfig = "{kube.write_kubeconfig()}"\n image = "busybox:1"\n}}\n}}')
    node.env['AZURE_CLIENT_SECRET'] = node.env['OTHER_PASSWORD'] = 'mark-of-environment'
    node.start()
    driver_wait(server, 'kubernetes')
    attacks = {'account': ('service_account = "nomad"', 'allowed_service_accounts'), 'namespace': ('namespace = "shop"', 'allowed_namespaces')}
    for name, spec in {'network': {'hostNetwork': True}, 'processes': {'hostPID': True},
                       'files': {'volumes': [{'name': 'node', 'hostPath': {'path': '/'}}]}}.items():
        attacks[name] = f'pod_spec = {json.dumps(json.dumps({"spec": spec}))}', 'allow_privileged'
    for name, (config, _) in attacks.items():
        job_submit(server, name, config, driver='kubernetes')
    for name, (_, setting) in attacks.items():
        check_contains(job_events(server, name), setting)
    check_equal(kube.list_pods(), [])

    # The driver copies local/ and secrets/ into the pod. The test plants links there while a template delays the start.
    job_submit(server, 'probe', shell('env; cat /local/* /local/*/* /secrets/* /secrets/*/*; echo the end'), driver='kubernetes',
               task='template {\n data = "{{ with nomadVar `nomad/jobs/probe` }}{{ .text }}{{ end }}"\n destination = "local/own"\n}')
    alloc = server.until(lambda: server.get('/v1/job/probe/allocations'), 'the allocation')[0]['ID']
    server.until(lambda: 'Missing: ' in server.cli('alloc', 'status', alloc), 'the wait for the variable')
    for folder in 'local', 'secrets':
        for target in kube.dir / 'token', node.etc / 'tls':
            (node.data / 'alloc' / alloc / 't' / folder / target.name).symlink_to(target)
    server.cli('var', 'put', 'nomad/jobs/probe', 'text=file-of-job')
    output = server.wait_for_log(alloc, 'the end')
    check_contains(output, 'file-of-job')
    check_equal(marks_find(output, [*cluster_secrets(server), kube.token, 'mark-of-environment']), [])


@pytest.mark.timeout(600)  # The first test builds the driver.
@pytest.mark.parametrize('layout', ['package', 'root', 'azure'])
def test_driver_made_for_nomad_gets_nothing_of_the_node(layout):
    """Such a driver isolates its tasks itself, but cannot deny metadata services. The bridge must pass on no files or variables of the agent."""
    launcher_allow(root_plugins='nomad-driver-image')
    server, node = layout_create(layout, 'client {\n options {\n "metadata.namespaces" = "trusted"\n}\n}\n'
                                         'plugin "nomad-driver-image" {\n config {\n prefix = "image"\n}\n}')
    driver_install(node.etc / 'plugins/nomad-driver-image')
    node.env['AZURE_CLIENT_SECRET'] = node.env['OTHER_PASSWORD'] = 'mark-of-environment'
    node.start()
    (node.data / 'mark').write_text('mark-of-data')
    driver_wait(server, 'script')
    job_submit(server, 'task', 'script = "true"', driver='script')
    check_contains(job_events(server, 'task'), SETTING)
    server.wait_for_alloc('task', 'failed' if layout == 'azure' else 'complete')

    server.cli('namespace', 'apply', 'trusted')
    script = f'env; mv app old && ln -s {node.data} app && cat $MOUNT_SOURCE; echo the end; exec sleep 600'
    job_submit(server, 'probe', f'script = "{script}"', driver='script', namespace='trusted',
               task='template {\n destination = "/app/mark"\n data = "file-of-job"\n}')
    alloc = server.until(lambda: server.get('/v1/job/probe/allocations?namespace=trusted'), 'the allocation')[0]['ID']
    output = server.wait_for_log(alloc, 'the end', '-namespace=trusted')
    check_contains(output, 'file-of-job')
    check_equal(marks_find(output, ['mark-of-environment', 'mark-of-data']), [])


@pytest.mark.parametrize('layout, obstacle, status', [
    ('package', None, 'complete'), ('azure', None, 'failed'), ('azure', 'denylist', 'failed'), ('package', 'damaged_plugin', 'failed'),
    ('package', 'deleted_plugin', 'failed')])
def test_missing_protection_is_reported(layout, obstacle, status):
    """If the node cannot deny metadata services, a task gets a warning. If it can be in a cloud, the task does not start."""
    root = pathlib.Path('/sys/fs/cgroup')
    group = (root if (root / 'cgroup.controllers').exists() else root / 'unified') / 'nomad_no_metadata'
    group.mkdir(exist_ok=True)
    mount('none', group, 'tmpfs')  # The kernel attaches no program to this folder.
    denylist = 'client {\n options {\n "fingerprint.denylist" = "env_azure"\n}\n}\n'
    server, node = layout_create(layout, denylist if obstacle == 'denylist' else '')
    if obstacle == 'damaged_plugin':
        (node.etc / 'plugins').mkdir(exist_ok=True)
        (node.etc / 'plugins/node-env_acme.so').write_text('damaged')
    if obstacle == 'deleted_plugin':
        pathlib.Path('/usr/lib/nomad/plugins/node-env_aws.so').unlink()
        mount('none', '/sys/class', 'tmpfs')
        pathlib.Path('/sys/class/net').symlink_to('../devices/virtual/net')
        pathlib.Path('/sys/class/dmi/id').mkdir(parents=True)
        pathlib.Path('/sys/class/dmi/id/sys_vendor').write_text('Amazon EC2\n')
    node.start()
    job_submit(server, 'task', shell('echo started'))
    check_contains(job_events(server, 'task'), SETTING)
    started = server.wait_for_alloc('task', status)['TaskStates']['t']['StartedAt']
    fail_unless(bool(started and not started.startswith('0001')) == (status == 'complete'), f'the start time of the task is {started}')


@pytest.mark.parametrize('layout', ['root', 'azure'])
def test_exploited_download_gets_no_token(layout):
    """The plugin ignores the checks of its host, and tries to leave its control group."""
    server, node = layout_create(layout, 'client {\n options {\n "metadata.namespaces" = "trusted"\n}\n}\n'
                                         'plugin "fetch-shell" {\n config {\n namespaces = ["storage"]\n}\n}')
    subprocess.run(['cc', '-shared', '-fPIC', f'-I{ROOT}/include', ROOT / 'tests/e2e/security/shell_fetch.c',
                    '-o', '/usr/lib/nomad/plugins/fetch-shell.so'], check=True)
    cloud_start(node.dir / 'cloud')
    node.start()
    script = pathlib.Path('/srv/exploit')
    for namespace, patience_s, tokens in ('default', 2, []), ('trusted', 60, TOKENS[:1]), ('storage', 60, TOKENS[:1]):
        script.write_text(f'''
            for mount in /sys/fs/cgroup /sys/fs/cgroup/unified; do echo 0 >$mount$(sed -n s/^0:://p /proc/self/cgroup)/../cgroup.procs; done
            curl -s --noproxy '*' -o /dev/null -w 'status %{{http_code}} ' http://{CLOUD_IP}/web
            curl -s --noproxy '*' -m {patience_s} http://169.254.169.254/0''')
        server.cli('namespace', 'apply', namespace)
        job_submit(server, 'fetch', shell('true'), namespace=namespace, task=f'artifact {{\n source = "shell://node{script}"\n}}')
        events = job_events(server, 'fetch', namespace)
        check_contains(events, 'status 200')
        check_equal(marks_find(events, TOKENS), tokens)


def test_unprotected_download_fails_in_cloud():
    root = pathlib.Path('/sys/fs/cgroup')
    own = pathlib.Path('/proc/self/cgroup').read_text().rpartition('0::/')[2].strip()
    for parent in (root / own, root / 'nomad_downloads') if (root / 'cgroup.controllers').exists() else (root / 'unified' / own,):
        (parent / 'nomad_fetch_0').mkdir(parents=True, exist_ok=True)
        mount('none', parent / 'nomad_fetch_0', 'tmpfs')
    agent = agent_create(True)
    agent.env['AZURE_ENV_URL'] = 'http://127.0.0.1:1/instance'
    job_submit(agent.start(), 'fetch', shell('true'), task=f'artifact {{\n source = "http://{CLOUD_IP}/web"\n}}')
    check_contains(job_events(agent, 'fetch'), 'cannot deny metadata services to this download')


BIND = '''
import errno, socket
for family in socket.AF_INET, socket.AF_INET6:
    for port in %s:
        try:
            socket.socket(family).bind(('', port))
            print('bound', end=' ')
        except OSError as error:
            print(errno.errorcode[error.errno], end=' ')
print('the end')
'''


@pytest.fixture
def own_filter_group():
    """Gives the sandbox its own group nomad_no_metadata. Agents of other tests replace the programs of the machine's group."""
    root = pathlib.Path('/sys/fs/cgroup')
    shared = (root if (root / 'cgroup.controllers').exists() else root / 'unified') / 'nomad_no_metadata'
    own = shared.with_name(f'test-{uuid.uuid4()}')
    shared.mkdir(exist_ok=True)
    own.mkdir()
    subprocess.run(['mount', '--bind', own, shared], check=True)
    yield
    subprocess.run(['umount', shared], check=True)
    wait_until(lambda: 'populated 0' in (own / 'cgroup.events').read_text(), 'the end of all tasks')
    for group in *filter(pathlib.Path.is_dir, own.iterdir()), own:
        group.rmdir()


@pytest.mark.parametrize('as_root', [False, True], ids=['package', 'root'])
def test_ports_of_node_are_not_taken(as_root, own_filter_group):
    """The error EADDRINUSE would mean that a task can bind a port of the agent while the agent restarts."""
    ethernet_create()
    agent = agent_create(as_root, CLIENT_CONFIG).start()
    script = json.dumps(BIND % [agent.http, agent.rpc, agent.serf, 8098])
    expected = {'host': 'EPERM EPERM EPERM bound ' * 2, 'bridge': 'bound ' * 8}
    refused = {'service': ('bridge', 8097, 'is used by a service of the machine'), 'agent': ('host', agent.rpc, 'listens on port')}
    with socket.create_server(('', 8097)):
        for mode in expected:
            job_submit(agent, mode, f'command = "/usr/bin/python3"\n args = ["-c", {script}]', group=f'network {{\n mode = "{mode}"\n}}')
        for name, (mode, port, _) in refused.items():
            job_submit(agent, name, shell('true'), group=f'network {{\n mode = "{mode}"\n port "stolen" {{\n static = {port}\n}}\n}}',
                       options=['-allow-invalid-tasks'])
        for name, (_, _, reason) in refused.items():
            check_contains(job_events(agent, name), reason)
    for mode, results in expected.items():
        alloc = agent.wait_for_alloc(mode, 'complete')['ID']
        check_contains(agent.wait_for_log(alloc, 'the end'), results + 'the end')


MANY_SOCKETS = """
import os, resource, signal, socket
limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
sockets = []
for i in range(120000):
    if len(sockets) == limit - 20:
        if os.fork():
            signal.pause()
        sockets.clear()
    sockets.append(socket.socket(type=socket.SOCK_DGRAM))
    sockets[-1].bind(('127.1.0.%d' % (1 + i // 20000), 40000 + i % 20000))
print('ready', flush=True)
signal.pause()
"""


def test_sockets_of_job_do_not_delay_other_jobs():
    """The kernel needs half a minute to print these sockets in /proc/net/udp."""
    ethernet_create()
    agent = agent_create(False, CLIENT_CONFIG).start()
    job_submit(agent, 'sockets', f'command = "/usr/bin/python3"\n args = ["-c", {json.dumps(MANY_SOCKETS)}]', memory=600)
    agent.wait_for_log(agent.wait_for_alloc('sockets')['ID'], 'ready')
    job_submit(agent, 'other', shell('true'), group='network {\n mode = "bridge"\n port "web" {}\n}')
    agent.until(lambda: agent.allocs('other', 'complete'), 'the end of the other job', timeout=20)


def test_ports_of_stopped_services_are_not_taken(own_filter_group):
    """A task that listens on such a port would receive the tokens of the agent and of other tasks."""
    ethernet_create()
    subprocess.run(['ip', 'address', 'add', '10.199.88.1/32', 'dev', 'lo'], check=True)
    config = CLIENT_CONFIG + '''
        client {\n options {\n "protected.ports" = "22, !8503"\n "metadata.namespaces" = "trusted"\n}\n}
        consul {\n address = "localhost:8091"\n grpc_address = "[::1]:8092"\n}
        keyring "aead" {\n active = true\n}
        keyring "transit" {\n address = "http://127.0.0.1:8095"\n key_name = "old"\n}
        consul {\n name = "remote"\n address = "10.199.88.2:8094"\n}\n'''
    agent = agent_create(False, config).start()
    agent.config.write_text(config + 'plugin "loki" {\n config {\n url = "http://10.199.88.1:8093/a:1"\n}\n}\n')
    agent.proc.send_signal(signal.SIGHUP)
    agent.until(lambda: 'configuration reloaded' in agent.log.read_text(), 'the reload')
    agent.cli('namespace', 'apply', 'trusted')
    denied, free = [22, 8091, 8092, 8093, 8095, 8502], [8094, 8200, 8503]
    job_submit(agent, 'bind', f'command = "/usr/bin/python3"\n args = ["-c", {json.dumps(BIND % (denied + free))}]')
    for namespace, event in ('default', '"!8093" to the client\'s option "protected.ports"'), ('trusted', 'Exit Code: 0'):
        job_submit(agent, 'forward', shell('true'), namespace=namespace, group='network {\n mode = "bridge"\n port "p" {\n static = 8093\n}\n}',
                   options=['-allow-invalid-tasks'] if namespace == 'default' else [])
        check_contains(job_events(agent, 'forward', namespace), event)
    check_contains(agent.wait_for_log(agent.wait_for_alloc('bind', 'complete')['ID'], 'the end'),
                   ('EPERM ' * len(denied) + 'bound ' * len(free)) * 2 + 'the end')


CONNECT = '''
import errno, socket
for family, host, port in %s:
    print(errno.errorcode.get(socket.socket(getattr(socket, family)).connect_ex((host, port)), 'connected'), end=' ')
print('the end')
'''


def test_job_registers_no_check_in_consul(own_filter_group):
    """Consul would show the answer of the metadata service in the output of this check."""
    ethernet_create()
    https, = free_ports(1)
    consul = Consul(f'ports {{ https = {https} }}', mesh=True).start()
    agent = agent_create(False, CLIENT_CONFIG + f'consul {{\n address = "{consul.addr}"\n}}\n'
                                'client {\n options {\n "metadata.namespaces" = "trusted"\n}\n}\n')
    agent.env['AZURE_ENV_URL'] = 'http://169.254.169.254/instance'
    cloud_start(agent.dir / 'cloud')
    agent.start().cli('namespace', 'apply', 'trusted')
    check = json.dumps({'Name': 'stolen', 'HTTP': 'http://169.254.169.254/0', 'Interval': '1s'})
    job_submit(agent, 'check', shell('exec sleep 600'), kind='service', group=f'''
        service {{\n name = "check"\n address = "127.0.0.1"\n port = "{consul.port}"
        check {{\n type = "http"\n method = "PUT"\n path = "/v1/agent/check/register"\n body = {json.dumps(check)}
        interval = "1s"\n timeout = "30s"\n}}\n}}''')
    consul.until(lambda: any(SETTING in found['Output'] for found in consul.call('GET', 'agent/checks').values()),
                 'the refusal as the result of the check')
    agent.cli('job', 'stop', '-detach', 'check')

    targets = [('AF_INET', '127.0.0.1', consul.port), ('AF_INET6', '::ffff:127.0.0.1', consul.port), ('AF_INET6', '::1', 8500),
               ('AF_INET', NODE_IP, https), ('AF_INET6', f'::ffff:{NODE_IP}', consul.port), ('AF_INET', '127.0.0.1', consul.grpc)]
    expected = {'host': 'EPERM ' * 5 + 'connected ', 'bridge': 'ECONNREFUSED ' * 3 + 'EPERM EPERM ECONNREFUSED '}
    for mode in expected:
        job_submit(agent, mode, f'command = "/usr/bin/python3"\n args = ["-c", {json.dumps(CONNECT % targets)}]',
                   group=f'network {{\n mode = "{mode}"\n}}')
    register = f"curl -fsS --unix-socket $(echo $CONSUL_HTTP_ADDR | cut -c8-) -XPUT -d '{check}' http://consul/v1/agent/check/register"
    native = 'network {\n mode = "bridge"\n}\nservice {\n name = "native"\n port = "80"\n connect {\n native = true\n}\n}'
    for namespace, event in ('default', SETTING), ('trusted', 'Exit Code: 0'):
        fail_unless('stolen' not in consul.call('GET', 'agent/checks'), 'the job has registered a check')
        job_submit(agent, 'native', shell(register), namespace=namespace, group=native)
        check_contains(job_events(agent, 'native', namespace), event)
    for mode, results in expected.items():
        check_contains(agent.wait_for_log(agent.wait_for_alloc(mode, 'complete')['ID'], 'the end'), results + 'the end')

    # A native service that already runs loses its socket when the agent restarts.
    job_submit(agent, 'older', shell('echo ready; exec sleep 600'), kind='service', namespace='trusted', group=native)
    alloc = agent.until(lambda: agent.get('/v1/job/older/allocations?namespace=trusted'), 'the allocation')[0]['ID']
    agent.wait_for_log(alloc, 'ready', '-namespace=trusted')
    agent.stop()
    agent.config.write_text(agent.config.read_text().replace('"trusted"', '"other"'))
    agent.start().until(lambda: any(SETTING in event['DisplayMessage'] for event in agent.get(
        f'/v1/allocation/{alloc}?namespace=trusted')['TaskStates']['t']['Events']), 'an event that names the setting')


def socket_receives(server, timeout_s, address=None):
    """Returns true if a new connection or a datagram arrives at the socket."""
    with socket.socket(server.family, server.type | socket.SOCK_NONBLOCK) as client:
        if server.type == socket.SOCK_STREAM:
            server.listen()
            client.connect_ex(address or server.getsockname())
        else:
            client.sendto(b'secret', address or server.getsockname())
        return bool(select.select([server], [], [], timeout_s)[0])


def service_socket(kind, address, ipv6_only=False):
    """Returns the socket of a service that has the user of tasks, and lets other sockets share its port."""
    server = socket.socket(socket.AF_INET6 if ':' in address[0] else socket.AF_INET, kind)
    os.fchown(server.fileno(), 65534, -1)
    for option in socket.SO_REUSEADDR, socket.SO_REUSEPORT:
        server.setsockopt(socket.SOL_SOCKET, option, 1)
    if ipv6_only:
        server.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
    server.bind(address)
    if kind == socket.SOCK_STREAM:
        server.listen()
    return server


def bind_is_refused(namespace, kind, address):
    try:
        task_socket(namespace, kind, address).close()
    except PermissionError:
        return True
    return False


def test_team_takes_no_port_of_a_running_service():
    ethernet_create()
    agent = agent_create(False, CLIENT_CONFIG + 'client {\n gc_interval = "1s"\n}\n').start()
    config = f'command = "/usr/bin/python3"\n args = ["-c", {json.dumps(SOCKET_SOURCE)}]'
    tcp, udp = kinds = socket.SOCK_STREAM, socket.SOCK_DGRAM
    services = [service_socket(kind, address) for kind in kinds for address in (('', 9001), ('::', 9002), ('127.0.0.1', 9003))]
    services += [service_socket(tcp, ('::', 9004), ipv6_only=True), service_socket(tcp, ('', 61001))]
    for namespace in 'default', 'team':
        holder_start(agent, namespace, config, [])
    denied = [(kind, (host, port)) for kind in kinds for port in (9001, 9002) for host in ('', NODE_IP, '::ffff:' + NODE_IP)]
    denied += [(kind, address) for kind in kinds for address in (('::', 9002), ('::1', 9002), ('127.0.0.1', 9003))]
    denied += [(udp, ('', 9003)), (udp, ('::', 9003)), (tcp, ('::1', 9004))]
    check_equal([case for case in denied if not bind_is_refused('team', *case)], [])
    check_equal([case for case in denied if bind_is_refused('default', *case)], [])
    for kind, address in (tcp, (NODE_IP, 9003)), (udp, (NODE_IP, 9003)), (tcp, ('', 9004)), (udp, ('', 61001)), (tcp, ('', 0)):
        fail_unless(socket_receives(task_socket('team', kind, address), 30), f'the free address {address} receives nothing')

    # A service joins the older sockets of a task. The task's other sockets are no services.
    own = [task_socket('team', kind, ('', 9005)) for kind in kinds] + [task_socket('team')]
    early = [task_socket('team', kind, (NODE_IP, 9006)) for kind in kinds]
    for server in own[0], own[2], early[0]:
        server.listen()
    late = [service_socket(kind, ('', 9006)) for kind in kinds]
    agent.until(lambda: all(bind_is_refused('team', kind, ('', 9006)) for kind in kinds), 'the next search for services')
    check_equal([thief for thief in early if socket_receives(thief, 0.05)], [])
    check_equal([server for server in own if not socket_receives(server, 30)], [])
    check_equal([kind for kind in kinds if bind_is_refused('team', kind, ('', 9005))], [])
    for server in late:
        server.close()
    agent.until(lambda: all(socket_receives(server, 0.05) for server in early), 'the release of the port')

    for port, event in (9001, 'is used by a service of the machine'), (9005, 'Exit Code: 0'):
        job_submit(agent, f'forward-{port}', shell('true'), namespace='team', options=['-allow-invalid-tasks'],
                   group=f'network {{\n mode = "bridge"\n port "p" {{\n static = {port}\n}}\n}}')
        check_contains(job_events(agent, f'forward-{port}', 'team'), event)


def test_team_takes_only_open_ports_below_1024():
    ethernet_create()
    Podman().start().create_image(IMAGE)
    agent = agent_create(False, CLIENT_CONFIG + 'client {\n options = { "protected.ports" = "!25" }\n}\n').start()
    config = f'command = "/usr/bin/python3"\n args = ["-c", {json.dumps(SOCKET_SOURCE)}]'
    holder_start(agent, 'default', config, [21])
    holder_start(agent, 'team', config, [25, 80])
    for kind in socket.SOCK_STREAM, socket.SOCK_DGRAM:
        for host in '', '::1':
            check_equal([port for port in (0, 1, 22, 25, 80, 443, 1023, 1024) if bind_is_refused('team', kind, (host, port))], [1, 22, 1023])
        fail_unless(not bind_is_refused('default', kind, ('', 22)), 'a job of the operators cannot use a low port')
    job_submit(agent, 'own', shell('busybox httpd -p 22'), namespace='team', group='network {\n mode = "bridge"\n port "p" {\n to = 22\n}\n}')
    job_submit(agent, 'container', shell('busybox httpd -p 25 && ! busybox httpd -p 22') + f'\n image = "{IMAGE}"\n network_mode = "host"',
               driver='podman', namespace='team')
    for name in 'own', 'container':
        check_contains(job_events(agent, name, 'team'), 'Exit Code: 0')

    for mode in 'host', 'bridge':
        job_submit(agent, 'holder', config, namespace='team', kind='service', options=['-allow-invalid-tasks'],
                   group=f'network {{\n mode = "{mode}"\n port "p" {{\n static = 22\n}}\n}}')
        version = agent.get('/v1/job/holder?namespace=team')['Version']
        agent.until(lambda: any('"!22" to the client\'s option "protected.ports"' in event['DisplayMessage']
                                for alloc in agent.get('/v1/job/holder/allocations?namespace=team') if alloc['JobVersion'] == version
                                for event in alloc['TaskStates']['t']['Events']), 'the refusal')
        fail_unless(socket_receives(task_socket('team', address=('', 80)), 30), 'the old version has lost its port')

    # Old kernels leave such a socket also after a refusal of bind(2).
    bound = [task_socket('team', kind, ('', 25)) for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM)]
    bound[0].listen()
    agent.stop()
    agent.config.write_text(CLIENT_CONFIG)
    agent.start()
    agent.until(lambda: bind_is_refused('team', socket.SOCK_STREAM, ('::1', 25)), 'the closed port')
    check_equal([server for server in bound if socket_receives(server, 0.05)], [])


def test_ports_of_other_namespaces_are_not_taken():
    # A request to the agent can have the source port 40000. In the state TIME_WAIT, it would block this port for a minute.
    pathlib.Path('/proc/sys/net/ipv4/tcp_max_tw_buckets').write_text('0')
    ethernet_create()
    agent = agent_create(False, CLIENT_CONFIG + 'client {\n host_network "loopback" { cidr = "127.0.0.1/32" }\n'
                         ' options = { "protected.ports" = "!40000,!40002,!40005" }\n}\n').start()
    config = f'command = "/usr/bin/python3"\n args = ["-c", {json.dumps(SOCKET_SOURCE)}]'
    kinds = socket.SOCK_STREAM, socket.SOCK_DGRAM
    holder_start(agent, 'thief-1', config, [])
    early = [task_socket('thief-1', kind, (host, 8001)) for kind in kinds for host in (NODE_IP, '::1', '::ffff:127.0.0.1')]
    agent.stop()
    pathlib.Path('/proc/sys/net/ipv4/ip_local_reserved_ports').write_text('39000,40001-40003')
    holder_start(agent.start(), 'shop', config, [8001, 8002, 8003, 40000, 40002])
    agent.stop()
    check_equal([thief for thief in early if socket_receives(thief, 0.05)], [])
    for kind in kinds:
        holder = task_socket('shop', kind, ('', 8002))
        for host in NODE_IP, '::':
            with pytest.raises(PermissionError):
                task_socket('thief-1', kind, (host, 8002))
        fail_unless(socket_receives(holder, 30), 'the holder receives nothing')
        fail_unless(socket_receives(task_socket('thief-1', kind, ('', 8004)), 30), 'an unreserved port receives nothing')

    # The kernel assigns the held port to sockets that do not call bind().
    port_range = pathlib.Path('/proc/sys/net/ipv4/ip_local_port_range')
    usual_range = port_range.read_text()
    port_range.write_text('8003 8003')
    with socket.create_server(('', 8005)) as server, task_socket('thief-1') as outgoing:
        outgoing.connect((NODE_IP, 8005))
        server.accept()[0].close()
        check_equal((outgoing.getsockname()[1], outgoing.recv(1)), (8003, b''))
    listener, datagrams = (task_socket('thief-1', kind) for kind in kinds)
    wait_until(lambda: listener.listen() is None, 'the end of the connection')
    datagrams.sendto(b'', (NODE_IP, 9))
    port_range.write_text(usual_range)
    check_equal([thief for thief in (listener, datagrams) if socket_receives(thief, 0.05)], [])

    # A held port in the usual range still works for requests, with and without bind().
    with pytest.raises(PermissionError):
        task_socket('thief-1', socket.SOCK_DGRAM, ('', 40002))
    for address in None, ('', 0):
        port_range.write_text('40000 40000')
        with task_socket('thief-1', socket.SOCK_DGRAM, address) as resolver:
            resolver.sendto(b'', (NODE_IP, 9))
            port_range.write_text(usual_range)
            fail_unless(socket_receives(resolver, 30), 'the reply to a request is lost')
    with socket.create_server(('', 8006)), task_socket('thief-1', address=('', 40000)) as outgoing:
        outgoing.connect((NODE_IP, 8006))
    fail_unless(not socket_receives(task_socket('thief-1', address=('', 40000)), 0.05), 'the thief receives a connection')

    agent.start().cli('job', 'stop', '-detach', '-namespace=shop', 'holder')
    agent.until(lambda: all(socket_receives(thief, 0.05) for thief in (*early, listener, datagrams)), 'the release of the ports')

    # Changes leave other ports alone. After a new setting, the next task has the whole map rewritten.
    holder_start(agent, 'first', config, [8007, 40005])
    holder_start(agent, 'second', config, [8008])
    with pytest.raises(PermissionError):
        task_socket('second', socket.SOCK_DGRAM, ('', 8007))
    pathlib.Path('/proc/sys/net/ipv4/ip_local_reserved_ports').write_text('40005')
    thief = task_socket('second', address=(NODE_IP, 8009))
    holder_start(agent, 'third', config, [8009], mode='none')
    with pytest.raises(PermissionError):
        task_socket('second', socket.SOCK_DGRAM, ('', 40005))

    # A group with its own network holds only its address, also while no rule forwards it.
    fail_unless(socket_receives(task_socket('second', address=('127.0.0.1', 8009)), 30), 'a local service receives nothing')
    fail_unless(not socket_receives(thief, 0.05), 'the thief receives a connection')
    for host in NODE_IP, '', '::', '::ffff:0.0.0.0', '::ffff:' + NODE_IP:  # Such a listener would block the next forwarding rule.
        with pytest.raises(PermissionError):
            task_socket('second', address=(host, 8009))

    # The same number at a second address needs the operator's option, and gives a namespace only this address.
    job_submit(agent, 'early', config, namespace='second', group='network {\n port "p" {\n static = 8007\n host_network = "loopback"\n}\n}')
    agent.until(lambda: 'ports.per_address' in json.dumps(agent.get('/v1/job/early/evaluations?namespace=second')), 'the refusal')
    agent.cli('job', 'stop', '-detach', '-namespace=second', 'early')
    agent.stop()
    (agent.etc / 'ports.hcl').write_text('client {\n options = { "ports.per_address" = "true" }\n}\n')
    agent.start()
    holder_start(agent, 'thief-2', config, [8007], network='loopback')
    for kind in kinds:
        check_equal([host for host in ('127.0.0.2', '::1') if socket_receives(task_socket('thief-2', kind, (host, 8007)), 0.05)], [])
        fail_unless(not socket_receives(task_socket('thief-2', kind, ('', 8007)), 0.05, (NODE_IP, 8007)), 'the thief receives traffic')
        with pytest.raises(PermissionError):
            task_socket('thief-2', kind, (NODE_IP, 8007))
        for namespace, host in ('thief-2', '127.0.0.1'), ('first', NODE_IP):
            fail_unless(socket_receives(task_socket(namespace, kind, (host, 8007)), 30), 'a holder receives nothing')
