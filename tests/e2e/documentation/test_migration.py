# SPDX-License-Identifier: Apache-2.0
"""A cluster of HashiCorp Nomad follows the migration guide, here and back. No task restarts, no finished job runs again, and no request fails."""
import pathlib
import subprocess
import threading
import time
import urllib.request

import pytest
from test_guide import Reader

from lib import check_contains, check_equal, fail_unless, free_ports, process_is_alive
from lib.aging import AGED_INDEX, snapshot_set_index
from lib.migration import NomadCluster
from lib.vault import Vault

JOB = '''
job "%(name)s" {
  type        = "%(kind)s"
  datacenters = ["%(datacenter)s"]
  %(job)s
  group "g" {
    %(group)s
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $$ >../alloc/data/pid; echo %(name)s $$ >>%(starts)s; exec %(command)s"]
      }
      resources {
        cpu    = 20
        memory = 64
      }
      %(task)s
    }
  }
}
'''
NO_DEPLOYMENT = 'update {\n max_parallel = 0\n}\n'
SERVICE = '''
update {
  min_healthy_time = "1s"
}
network {
  port "http" { static = %d }
}
service {
  name     = "web"
  provider = "nomad"
  port     = "http"
}
'''
# The task restarts if its service or the variable `nomad/jobs/NAME` disappears. The second template only shows that it can read.
TEMPLATES = '''
template {
  data        = "{{ range nomadService `web` }}{{ .Port }}{{ end }}{{ range nomadVarList `nomad/jobs/` }}{{ .Path }}{{ end }}"
  destination = "local/stable"
  splay       = "0s"
}
template {
  data        = "{{ with nomadVar `nomad/jobs` }}{{ .word }}{{ end }}"
  destination = "local/word"
  change_mode = "noop"
}
'''
VOLUME = 'volume "v" {\n type = "host"\n source = "%s"\n sticky = %s\n}\n'


class Work:
    """Runs jobs, and records each start of a task in a file."""

    def __init__(self, cluster):
        self.cluster, self.api = cluster, cluster.first
        self.starts = cluster.dir / 'starts'
        self.starts.touch()
        self.start_count = 0
        self.pids, self.readers, self.files = {}, [], {}  # Allocation folders are the keys of `pids` and the items of `readers`.
        self.failures, self.answer_count = [], 0
        self.api.put('/v1/var/nomad/jobs', {'Items': {'word': 'first'}})

    def register(self, name, kind='service', **parts):
        defaults = {'datacenter': 'dc1', 'job': '', 'task': '', 'group': '' if 'batch' in kind else NO_DEPLOYMENT,
                    'command': 'true' if 'batch' in kind else 'sleep 3600'}
        self.files[name] = self.api.job_file(JOB % (defaults | parts | {'name': name, 'kind': kind, 'starts': self.starts}))
        self.api.cli('job', 'run', '-detach', self.files[name])

    def wait_for_allocs(self, name, status, count=1):
        """Waits for `count` further tasks. Returns the allocations of the job and its children with this status."""
        def find():
            allocs = [alloc for alloc in self.api.get('/v1/allocations') if alloc['JobID'].split('/')[0] == name and alloc['ClientStatus'] == status]
            return len(allocs) == count and len(self.starts.read_text().splitlines()) >= self.start_count and allocs
        self.start_count += count
        return self.api.until(find, f'{count} allocations of {name} are {status}', 180)

    def watch(self, name, count=1):
        """Remembers the running tasks of a job, and returns their folders."""
        data = {client.node_id: client.data for client in self.cluster.clients}
        folders = [data[alloc['NodeID']] / 'alloc' / alloc['ID'] for alloc in self.wait_for_allocs(name, 'running', count)]
        self.pids |= {folder: self.api.until((folder / 'alloc/data/pid').read_text, 'the process ID') for folder in folders}
        # This is the last report about an allocation. If it arrived after a snapshot, the comparison would list it.
        self.api.until(lambda: all(alloc['JobType'] != 'service' or alloc['DeploymentStatus']['Healthy'] for alloc in self.api.allocs(name)),
                       'the client reports the health', 180)
        return folders

    def run_reader(self, name):
        self.api.put(f'/v1/var/nomad/jobs/{name}', {'Items': {'word': name}})
        self.register(name, task=TEMPLATES)
        self.readers += self.watch(name)

    def run_web(self):
        """Runs a service, and sends it requests until the test ends."""
        port, = free_ports(1)
        self.register('web', group=SERVICE % port, command=f'/usr/bin/python3 -m http.server -b 127.0.0.1 -d ../alloc/data {port}')
        folder, = self.watch('web')

        def request():
            with urllib.request.urlopen(f'http://127.0.0.1:{port}/pid', timeout=120) as answer:
                check_equal(answer.read().decode(), self.pids[folder])
            self.answer_count += 1
            return True

        def request_repeatedly():
            while True:
                try:
                    request()
                except Exception as error:
                    self.failures.append(error)
                time.sleep(0.2)

        self.api.until(request, 'the first answer', 180)
        self.api.until(lambda: self.api.get('/v1/job/web')['Stable'] and self.api.get('/v1/service/web'), 'a successful deployment', 180)
        threading.Thread(target=request_repeatedly, daemon=True).start()

    def run_batches(self, prefix, node_count):
        """Finishes a job of each kind, and two of the three allocations of another one."""
        self.register(f'{prefix}-batch', 'batch')
        self.register(f'{prefix}-everywhere', 'sysbatch')
        self.register(f'{prefix}-periodic', 'batch', job='periodic {\n crons = ["0 0 0 1 1 * 2090"]\n}')
        self.register(f'{prefix}-dispatched', 'batch', job='parameterized {}')
        self.register(f'{prefix}-partly', 'batch', group='count = 3', command='sleep $((NOMAD_ALLOC_INDEX / 2 * 3600))')
        self.api.put(f'/v1/job/{prefix}-periodic/periodic/force')
        self.api.put(f'/v1/job/{prefix}-dispatched/dispatch')
        for name, count in ('batch', 1), ('everywhere', node_count), ('periodic', 1), ('dispatched', 1), ('partly', 2):
            self.wait_for_allocs(f'{prefix}-{name}', 'complete', count)
        self.watch(f'{prefix}-partly')

    def create_volume(self, name, client):
        capability = {'AccessMode': 'single-node-writer', 'AttachmentMode': 'file-system'}
        request = {'Name': name, 'Namespace': 'default', 'PluginID': 'mkdir', 'NodeID': client.node_id, 'RequestedCapabilities': [capability]}
        volume = self.api.put('/v1/volume/host/create', {'Volume': request})['Volume']
        pathlib.Path(volume['HostPath'], 'file').write_text(name)
        self.check_volume(volume)
        return volume

    def check_volume(self, volume):
        self.api.until(lambda: self.api.get(f'/v1/volume/host/{volume["ID"]}')['State'] == 'ready', 'the volume is ready', 180)
        reported = self.api.get(f'/v1/node/{volume["NodeID"]}')['HostVolumes'][volume['Name']]
        check_equal(pathlib.Path(reported['Path'], 'file').read_text(), volume['Name'])

    def check_untouched(self):
        fail_unless(len(self.starts.read_text().splitlines()) == self.start_count, f'a task has started again:\n{self.starts.read_text()}')
        for folder, pid in self.pids.items():
            check_equal((folder / 'alloc/data/pid').read_text(), pid)
            fail_unless(process_is_alive(int(pid)), f'the task in {folder} has ended')
        check_equal(self.failures, [])

    def check_managed(self, word):
        """Checks that the servers reach all tasks and templates, and that their scheduler changes nothing."""
        def list_allocs():
            return {alloc['ID']: alloc['DesiredStatus'] for alloc in self.api.get('/v1/allocations')}

        self.api.until(lambda: self.api.put('/v1/var/nomad/jobs', {'Items': {'word': word}}), 'the servers can encrypt')
        self.api.until(lambda: all((folder / 't/local/word').read_text() == word for folder in self.readers), 'the templates follow', 180)
        self.api.until(lambda: all(self.api.get(f'/v1/client/fs/cat/{folder.name}?path=alloc/data/pid') == int(pid)
                                   for folder, pid in self.pids.items()), 'the servers reach the clients', 180)
        before = list_allocs()
        for job in self.api.get('/v1/jobs'):
            if job['ParentID'] or not (job['Periodic'] or job['ParameterizedJob']):
                self.api.put(f'/v1/job/{job["ID"]}/evaluate', {'JobID': job['ID']})
        self.api.until(lambda: all(item['Status'] != 'pending' for item in self.api.get('/v1/evaluations')), 'all evaluations have ended', 180)
        check_equal(list_allocs(), before)
        self.check_untouched()


class Operator(Reader):
    """Also runs the blocks whose first line names machines. The last client of the cluster is the one that the page replaces."""

    def __init__(self, cluster, work):
        super().__init__('13-from-nomad', cluster.first)
        self.cluster, self.work, self.page = cluster, work, self.text
        self.leader, self.client = None, cluster.clients[-1]
        self.env |= cluster.first.cli_env | {'node': self.client.node_id}
        self.volume = work.create_volume('kept', self.client)

    def follow(self, first_heading, next_heading):
        self.text = self.page[self.page.index(f'## {first_heading}'):self.page.index(f'## {next_heading}')]
        self.run_page()
        self.work.check_untouched()

    def select_machines(self, comment):
        if comment == '# on each server except the leader':
            self.leader = self.cluster.find_leader()
            self.run_block(f'NOMAD_ADDR={self.leader.addr}', '', False)
            return [server for server in self.cluster.servers if server is not self.leader]
        return {'# on the leader': [self.leader], '# on each server': self.cluster.servers, '# on the client': [self.client]}[comment]

    def run_console_block(self, body):
        comment, *lines = body.splitlines()
        machines = self.select_machines(comment)
        for line in lines:
            for machine in machines:
                if line == 'systemctl stop nomad':
                    machine.stop(timeout=120)
                elif line == 'systemctl start nomad':
                    machine.spawn()
                elif line.startswith('apt install'):
                    machine.install('own' if line.endswith('.deb') else 'nomad')
                else:
                    subprocess.run(line.replace('/opt/nomad/data', str(machine.data)).split(), check=True)
        if machines == [self.client]:
            self.cluster.wait_for_node(self.client)
            self.work.check_volume(self.volume)


def client_wait_for_log(client, text):
    start = len(client.log.read_text())
    client.until(lambda: text in client.log.read_text()[start:], f'"{text}" in the log of {client.name}', 180)


def client_restart_with_empty_servers(client):
    """Restarts a client of Nomad, and waits until the servers have rejected it twice. After a denial, it would have dropped its identity."""
    client.stop(timeout=120)
    client.spawn()
    for _ in range(2):
        client_wait_for_log(client, 'the servers have no jobs and do not know this node')


@pytest.mark.timeout(600)
def test_page_about_migration():
    cluster = NomadCluster(1, ['dc1', 'spare']).start_servers().start_clients()
    work = Work(cluster)
    work.run_reader('reader')
    operator = Operator(cluster, work)
    operator.follow('1.', '6.')
    work.check_managed('here')
    operator.follow('6.', 'What differs')
    work.check_managed('back')


def transit_start():
    """Starts Vault, and returns the block `keyring` for it."""
    vault = Vault().start()
    vault.call('POST', 'sys/mounts/transit', {'type': 'transit'})
    vault.call('POST', 'transit/keys/nomad', {})
    return f'keyring "transit" {{\n active = true\n address = "{vault.addr}"\n token = "root"\n key_name = "nomad"\n mount_path = "transit/"\n}}'


@pytest.mark.full
@pytest.mark.timeout(1500)
def test_production_cluster():
    """Three servers with Vault transit and a high index, three clients with work, and a fourth client that is replaced."""
    cluster = NomadCluster(3, ['dc1', 'dc1', 'dc1', 'spare'], transit_start()).start_servers()
    api = cluster.first
    with api.open('/v1/operator/snapshot') as snapshot:
        (api.dir / 'aged.snap').write_bytes(snapshot_set_index(snapshot.read(), AGED_INDEX))
    api.cli('operator', 'snapshot', 'restore', 'aged.snap')
    work = Work(cluster.start_clients())
    work.run_web()
    web_node = api.allocs('web')[0]['NodeID']
    work.run_reader('old-reader')
    work.run_batches('old', 3)
    work.register('system', 'system')
    work.watch('system', 3)
    volume = work.create_volume('database', cluster.clients[0])
    work.register('database', group=NO_DEPLOYMENT + VOLUME % ('database', 'true'))
    work.watch('database')
    operator = Operator(cluster, work)

    print('# the clients meet empty servers')
    operator.follow('1.', '4.')
    # Nomad's client fails an allocation if it cannot register its services after a restart, also if no server runs.
    client_restart_with_empty_servers(next(client for client in cluster.clients if client.node_id != web_node))
    operator.follow('4.', '6.')
    work.check_managed('here')
    fail_unless(api.index > AGED_INDEX, f'the index has fallen to {api.index}')
    for name in 'web', 'old-reader', 'system', 'database':
        api.cli('job', 'plan', work.files[name])  # The exit code is 0 if no allocation is created or destroyed.
    claim, = api.get('/v1/volumes/claims')
    check_equal((claim['JobID'], claim['VolumeID']), ('database', volume['ID']))
    api.call('DELETE', f'/v1/volumes/claim/{claim["ID"]}')  # The way back cannot keep it.

    print('# these servers create a key, identities and allocations, which Nomad must accept later')
    api.cli('system', 'gc')
    api.cli('operator', 'root', 'keyring', 'rotate', '-now')
    for client in cluster.clients:
        api.until(lambda c=client: api.cli('node', 'identity', 'renew', c.node_id) == '', 'the client will renew its identity', 180)
    key = next(key['KeyID'] for key in api.get('/v1/operator/keyring/keys') if key['State'] == 'active')
    api.until(lambda: all(api.get(f'/v1/node/{client.node_id}')['IdentitySigningKeyID'] == key for client in cluster.clients), 'new identities', 180)
    work.run_reader('new-reader')
    work.run_batches('new', 3)
    operator.follow('6.', 'The way back')
    work.register('replaced', 'batch', datacenter='spare', group=VOLUME % ('kept', 'false'))
    check_equal(work.wait_for_allocs('replaced', 'complete')[0]['NodeID'], operator.client.node_id)
    work.check_managed('rotated')

    operator.follow('The way back', 'What differs')
    work.check_managed('back')
    work.check_volume(volume)
    work.run_batches('last', 3)
    work.check_untouched()
    check_contains(api.cli('acl', 'bootstrap', code=1), 'already done')
    print(f'# {work.start_count} tasks have started once, and the service has answered all {work.answer_count} requests')


@pytest.mark.full
@pytest.mark.timeout(900)
def test_without_access_control():
    """Empty servers that need no token give the templates no empty lists. Later, a client is replaced without a drain, and then with one."""
    cluster = NomadCluster(1, ['dc1'], has_acl=False).start_servers().start_clients()
    api, (client,) = cluster.first, cluster.clients
    work = Work(cluster)
    work.run_web()
    work.run_reader('reader')
    operator = Operator(cluster, work)
    operator.follow('1.', '4.')
    cluster.find_leader()
    for _ in range(3):
        client_wait_for_log(client, 'nomad.service(web)')
    work.check_untouched()
    api.cli('operator', 'snapshot', 'restore', operator.dir / 'nomad.snap')
    operator.follow('5.', '6.')
    work.check_managed('here')

    client.stop(timeout=120)
    client.install('own')
    client.spawn()
    client_wait_for_log(client, 'another program has started the tasks of this node')
    client.stop()
    client.install('nomad')
    client.spawn()
    work.check_managed('returned')

    operator.text = operator.page[operator.page.index('## 6.'):operator.page.index('## The way back')]
    operator.run_page()
    check_equal([folder for folder in work.pids if folder.exists()], [])
    api.call('DELETE', f'/v1/volume/host/{operator.volume["ID"]}')
    fail_unless(not pathlib.Path(operator.volume['HostPath']).exists(), 'the deleted volume still has its folder')
