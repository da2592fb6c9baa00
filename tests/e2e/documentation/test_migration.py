# SPDX-License-Identifier: Apache-2.0
"""A cluster of HashiCorp Nomad follows the migration guide, here and back. No task restarts, no finished job runs again, and no request fails."""
import gzip
import json
import pathlib
import re
import subprocess
import threading
import time
import urllib.request

import pytest
from test_guide import Reader

from lib import PROGRAM, check_contains, check_equal, fail_unless, free_ports, process_is_alive
from lib.aging import AGED_INDEX, snapshot_set_index
from lib.migration import NomadCluster
from lib.pace import HEARTBEAT_TIMERS, SLOW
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
  mode = "%s"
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

    def __init__(self, cluster, is_collected=False):
        self.cluster, self.api = cluster, cluster.first
        self.is_collected = is_collected  # A pause and a forced garbage collection follow each block of the guide.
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

    def submit_again(self, *names):
        for name in names:
            self.api.cli('job', 'plan', self.files[name])  # The exit code is 0 if no allocation is created or destroyed.
            self.api.cli('job', 'run', '-detach', self.files[name])
            check_equal(self.api.get(f'/v1/job/{name}')['Version'], 0)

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

    def run_web(self, mode='host'):
        """Runs a service, and sends it requests until the test ends."""
        port, = free_ports(1)
        self.register('web', group=SERVICE % (mode, port), command=f'/usr/bin/python3 -m http.server -b 0.0.0.0 -d ../alloc/data {port}')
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
        return port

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
            return {alloc['ID']: alloc['DesiredStatus'] for alloc in self.api.get('/v1/allocations')
                    if not (self.is_collected and alloc['ClientStatus'] == 'complete')}

        self.api.until(lambda: self.api.put('/v1/var/nomad/jobs', {'Items': {'word': word}}), 'the servers can encrypt')
        self.api.until(lambda: all((folder / 't/local/word').read_text() == word for folder in self.readers), 'the templates follow', 180)
        self.api.until(lambda: all(self.api.get(f'/v1/client/fs/cat/{folder.name}?path=alloc/data/pid') == int(pid)
                                   for folder, pid in self.pids.items()), 'the servers reach the clients', 180)
        before = list_allocs()
        for job in self.api.get('/v1/jobs'):
            if self.is_collected and job['Status'] == 'dead':
                continue
            if job['ParentID'] or not (job['Periodic'] or job['ParameterizedJob']):
                self.api.put(f'/v1/job/{job["ID"]}/evaluate', {'JobID': job['ID']})
        self.api.until(lambda: all(item['Status'] != 'pending' or item['StatusDescription'] == 'created for delayed rescheduling'
                                   for item in self.api.get('/v1/evaluations')), 'all evaluations have ended', 180)
        check_equal(list_allocs(), before)
        self.check_untouched()


class Operator(Reader):
    """Also runs the blocks whose first line names machines. The last client of the cluster is the one that the page replaces."""

    def __init__(self, cluster, work):
        super().__init__('from-nomad', cluster.first)
        self.cluster, self.work, self.page = cluster, work, self.text
        self.leader, self.client = None, cluster.clients[-1]
        self.changes = ''  # lines that the next comparison can print
        self.env |= cluster.first.cli_env | {'node': self.client.node_id}
        self.volume = work.create_volume('kept', self.client)

    def follow(self, first_heading, next_heading):
        self.follow_text(f'## {first_heading}', f'## {next_heading}')

    def accept_loss(self, name):
        """Expects this loss as the only problem on the way back, and adds the option as the page describes it."""
        self.page = re.sub(r'(-migration check-back.snap)(.*?)No problems were found',
                           rf'\1 >problems || cat problems\ntest $(wc -l <problems) = 1\2-accept-loss={name}', self.page, flags=re.S)
        self.page = re.sub(r'(nomad operator snapshot export) (last.*)',
                           rf'if \1 \2 || test -e for-nomad.snap; then exit 1; fi\n\1 -accept-loss={name} \2', self.page)

    def follow_text(self, start, end):
        self.text = self.page[self.page.index(start):self.page.index(end)]
        self.run_page()
        self.work.check_untouched()

    def run_block(self, script, text, patient):
        compared = re.search(r'-compare (\S+) \S+', script)
        if compared and (self.changes or self.work.is_collected):
            (self.dir / 'expected').write_text(text + self.changes + self.list_collectable(compared[1]) * self.work.is_collected)
            check = ' >differences || test $? = 2\nif grep -vxFf expected differences; then exit 1; fi'  # 2: it has listed objects
            script, text, self.changes = script.replace(compared[0], compared[0] + check), '', ''
        super().run_block(script, text, patient)
        if not self.work.is_collected:
            return
        SLOW.pause()
        if '-stale' not in script:  # Without a leader, there is no collection.
            super().run_block('nomad system gc || nomad system gc -token=$temporary', '', True)

    def list_collectable(self, snapshot):
        """Returns the lines of a comparison for the jobs that had ended before the snapshot, and for their objects."""
        state = json.loads(subprocess.check_output([PROGRAM, 'operator', 'snapshot', 'state', self.dir / snapshot]))
        dead_jobs = [f'default/{job["ID"]}' for job in state['Jobs'] if job['Status'] == 'dead']
        ended = {f'{table} {job}' for job in dead_jobs for table in ('jobs', 'job_summary')}
        ended |= {f'{table} {job}/0' for job in dead_jobs for table in ('job_version', 'job_submission')}
        ended |= {f'allocs {alloc["ID"]}' for alloc in state['Allocs'] if f'default/{alloc["JobID"]}' in dead_jobs}
        return ''.join(f'missing  {name}\n' for name in ended)

    def collect_folders(self):
        self.cluster.first.put(f'/v1/client/gc?node_id={self.client.node_id}')
        return not any((self.client.data / 'alloc').iterdir())

    def select_machines(self, comment):
        if comment == '# on each server except the leader':
            self.leader = self.cluster.find_leader()
            super().run_block(f'NOMAD_ADDR={self.leader.addr}', '', False)
            return [server for server in self.cluster.servers if server is not self.leader]
        return {'# on the leader': [self.leader], '# on each server': self.cluster.servers, '# on the client': [self.client]}[comment]

    def run_console_block(self, body):
        comment, *lines = body.splitlines()
        machines = self.select_machines(comment)
        if machines == [self.client] and self.client.runs_nomad:
            self.client.until(self.collect_folders, 'Nomad has deleted the folders of its allocations')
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
        if self.work.is_collected:
            SLOW.pause()
        if machines == [self.client]:
            self.cluster.wait_for_node(self.client)
            self.work.check_volume(self.volume)


def client_wait_for_log(client, text):
    start = len(client.log.read_text())
    client.until(lambda: text in client.log.read_text()[start:], f'"{text}" in the log of {client.name}', 180)


def client_restart_with_empty_servers(client, text='the servers have no jobs and do not know this node'):
    """Restarts a client of Nomad, and waits until the servers have rejected it twice. After a denial, it would have dropped its identity."""
    client.stop(timeout=120)
    client.spawn()
    for _ in range(2):
        client_wait_for_log(client, text)


@pytest.mark.timeout(600)
@pytest.mark.full
def test_page_about_migration():
    cluster = NomadCluster(1, ['dc1', 'spare']).start_servers().start_clients()
    work = Work(cluster)
    work.run_reader('reader')
    operator = Operator(cluster, work)
    operator.follow('1.', '6.')
    work.check_managed('here')
    operator.follow('6.', 'What differs')
    work.check_managed('back')
    job = work.api.get('/v1/job/reader') | {'ID': 'large'}
    job['TaskGroups'][0]['Tasks'][0]['Resources']['CPU'] = 1990  # The node has 2000 MHz.
    fail_unless(work.api.put('/v1/job/large/plan', {'Job': job})['FailedTGAllocs'], 'Nomad does not count the resources of the running task')


@pytest.mark.full
@pytest.mark.timeout(600)
def test_exported_identity_is_valid():
    """The client fetches an allocation only after the way back, so its templates use the identity of the export."""
    cluster = NomadCluster(1, ['dc1'])
    api, (client,) = cluster.first, cluster.clients
    api.install('own')
    work = Work(cluster.start_servers().start_clients())
    operator = Operator(cluster, work)
    client.stop(timeout=120)
    work.register('reader', task=TEMPLATES)
    placed, = api.until(lambda: api.allocs('reader'), 'an allocation')
    operator.follow_text('**Without access control, stop', '## What differs')
    client.spawn()
    folder, = work.watch('reader')
    check_equal((folder.name, (folder / 't/local/word').read_text()), (placed['ID'], 'first'))


def transit_start():
    """Starts Vault, and returns the block `keyring` for it."""
    vault = Vault().start()
    vault.call('POST', 'sys/mounts/transit', {'type': 'transit'})
    vault.call('POST', 'transit/keys/nomad', {})
    return f'keyring "transit" {{\n active = true\n address = "{vault.addr}"\n token = "root"\n key_name = "nomad"\n mount_path = "transit/"\n}}'


@pytest.mark.full
@pytest.mark.timeout(1500)
@pytest.mark.parametrize('is_collected', [False, True], ids=['kept', 'collected'])
def test_production_cluster(is_collected):
    """Three servers with Vault transit and a high index, three clients with work, and a fourth client that is replaced."""
    cluster = NomadCluster(3, ['dc1', 'dc1', 'dc1', 'spare'], transit_start(), timers=HEARTBEAT_TIMERS if is_collected else None).start_servers()
    api = cluster.first
    with api.open('/v1/operator/snapshot') as snapshot:
        (api.dir / 'aged.snap').write_bytes(snapshot_set_index(snapshot.read(), AGED_INDEX))
    api.cli('operator', 'snapshot', 'restore', 'aged.snap')
    work = Work(cluster.start_clients(), is_collected)
    work.run_web()
    web_node = api.allocs('web')[0]['NodeID']
    work.run_reader('old-reader')
    work.run_batches('old', 3)
    work.register('system', 'system')
    work.watch('system', 3)
    volume = work.create_volume('database', cluster.clients[0])
    work.register('database', group=NO_DEPLOYMENT + VOLUME % ('database', 'true'))
    work.watch('database')
    nomads_claim, = api.get('/v1/volumes/claims')
    operator = Operator(cluster, work)

    print('# the clients meet empty servers')
    operator.follow('1.', '4.')
    # Nomad's client fails an allocation if it cannot register its services after a restart, also if no server runs.
    restarted = next(client for client in cluster.clients if client.node_id != web_node)
    client_restart_with_empty_servers(restarted)
    # After the restart, the client adds the event "Received" to its tasks.
    operator.changes = ''.join(f'changed  allocs {folder.name}: TaskStates\n' for folder in (restarted.data / 'alloc').iterdir())
    operator.follow('4.', '6.')
    work.check_managed('here')
    fail_unless(api.index > AGED_INDEX, f'the index has fallen to {api.index}')
    work.submit_again('web', 'old-reader', 'system', 'database', 'old-partly')
    claim, = api.get('/v1/volumes/claims')
    check_equal((claim['JobID'], claim['VolumeID']), ('database', volume['ID']))
    fail_unless(nomads_claim['ID'].encode() not in gzip.decompress((operator.dir / 'nomad.snap').read_bytes()), 'Nomad saves claims: export them')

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

    operator.accept_loss('volume-claims')
    operator.follow('The way back', 'What differs')
    work.submit_again('web', 'old-reader', 'new-reader', 'system', 'database', 'old-partly', 'new-partly')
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
    port = work.run_web('bridge')
    work.run_reader('reader')
    work.register('finished', 'batch')
    work.wait_for_allocs('finished', 'complete')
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
    api.until(lambda: urllib.request.urlopen(f'http://127.0.0.1:{port}/pid', timeout=5).read(), 'an answer through the bridge of the new client', 180)
    check_equal(work.starts.read_text().count('finished'), 1)
    api.call('DELETE', f'/v1/volume/host/{operator.volume["ID"]}')
    fail_unless(not pathlib.Path(operator.volume['HostPath']).exists(), 'the deleted volume still has its folder')


CANARY = 'update {\n canary = 1\n min_healthy_time = "1s"\n}\n'
WAIT_FOR_FILE = "sh -c 'until test -e %s; do sleep 1; done'"
LATE_RETRY = 'restart {\n attempts = 0\n}\nreschedule {\n delay = "1h"\n}\n'


def unfinished_begin(work, name, client):
    """Begins a deployment, a delayed replacement and a drain, and acquires a lock. Returns a function that completes them."""
    api = work.api
    work.register(f'{name}-canary', group=CANARY)
    old, = work.wait_for_allocs(f'{name}-canary', 'running')
    api.until(lambda: api.get(f'/v1/job/{name}-canary')['Stable'], 'the first deployment', 180)
    work.register(f'{name}-canary', group=CANARY, command='sleep 3601')
    work.start_count += 1
    api.until(lambda: [alloc['DeploymentStatus']['Healthy'] for alloc in api.allocs(f'{name}-canary')] == [True, True], 'a healthy canary', 180)
    work.register(f'{name}-failing', 'batch', group=LATE_RETRY, command='false')
    work.wait_for_allocs(f'{name}-failing', 'failed')
    api.until(lambda: api.allocs(f'{name}-failing')[0]['FollowupEvalID'], 'the delayed evaluation')
    work.register(f'{name}-drained', 'batch', datacenter='drained', command=WAIT_FOR_FILE % (api.dir / name))
    drained, = work.watch(f'{name}-drained')
    api.cli('node', 'drain', '-enable', '-yes', '-detach', client.node_id)
    lock = api.put(f'/v1/var/{name}?lock-acquire', {'Items': {'word': name}, 'Lock': {'TTL': '1h', 'LockDelay': '15s'}})['Lock']
    api.put(f'/v1/acl/policy/{name}', {'Name': name, 'Rules': 'namespace "default" {\n policy = "read"\n}'})
    role = api.put('/v1/acl/role', {'Name': name, 'Policies': [{'Name': name}]})
    token = api.put('/v1/acl/token', {'Type': 'client', 'Roles': [{'ID': role['ID']}], 'ExpirationTTL': '2h'})

    def complete():
        check_equal(api.get(f'/v1/acl/token/{token["AccessorID"]}')['ExpirationTime'], token['ExpirationTime'])
        api.cli('job', 'inspect', f'-token={token["SecretID"]}', f'{name}-canary')
        for action in 'renew', 'release':
            api.put(f'/v1/var/{name}?lock-{action}', {'Path': name, 'Lock': lock})
        api.cli('job', 'promote', '-detach', f'{name}-canary')
        api.until(lambda: api.get(f'/v1/allocation/{old["ID"]}')['ClientStatus'] == 'complete', 'the old allocation ends', 180)
        api.until(lambda: api.get(f'/v1/job/{name}-canary')['Stable'], 'the second deployment', 180)
        failed, = api.allocs(f'{name}-failing')
        check_equal(api.get(f'/v1/evaluation/{failed["FollowupEvalID"]}')['Status'], 'pending')
        del work.pids[drained]
        (api.dir / name).touch()
        api.until(lambda: not api.get(f'/v1/node/{client.node_id}')['Drain'], 'the end of the drain', 180)
        api.cli('node', 'eligibility', '-enable', client.node_id)
    return complete


@pytest.mark.full
@pytest.mark.timeout(1200)
def test_unfinished_work():
    """The operator ignores the warnings of the check. Each program completes the work that the other one has begun."""
    cluster = NomadCluster(1, ['drained', 'dc1']).start_servers().start_clients()
    work = Work(cluster)
    work.run_reader('reader')
    operator = Operator(cluster, work)
    complete = unfinished_begin(work, 'old', cluster.clients[0])
    work.register('meanwhile', 'batch', command=WAIT_FOR_FILE % (cluster.dir / 'end'))
    work.wait_for_allocs('meanwhile', 'running')
    operator.follow('2.', '4.')
    cluster.find_leader()
    (cluster.dir / 'end').touch()
    client_wait_for_log(operator.client, 'error updating allocations')
    operator.follow('4.', '5.')
    work.api.until(lambda: work.api.allocs('meanwhile')[0]['ClientStatus'] == 'complete', 'the delayed report', 180)
    operator.follow_text('Otherwise, the command lists each', '## 6.')
    work.check_managed('here')
    complete()
    print("# Nomad's client ends a purged child, and the next child starts long before the tombstone expires")
    work.register('queue', 'batch', job='parameterized {\n max_running = 1\n}', command='sleep 3600')
    for child in [work.api.put('/v1/job/queue/dispatch')['DispatchedJobID'] for _ in range(2)]:
        work.wait_for_allocs('queue', 'running')
        work.api.cli('job', 'stop', '-purge', '-detach', child)
    work.api.cli('job', 'stop', '-purge', '-detach', 'queue')

    complete = unfinished_begin(work, 'new', cluster.clients[0])
    work.run_reader('new-reader')
    work.api.cli('operator', 'scheduler', 'set-config', '-pause-eval-broker=true')
    with open(work.api.config, 'a') as config:
        config.write(re.search(r'```hcl\n(server .*?)```', operator.page, re.S)[1])
    operator.follow_text('**Without access control, stop', 'Wait until Nomad has')
    cluster.find_leader()
    client_restart_with_empty_servers(cluster.clients[0], 'rpc=Node.Register')
    operator.follow_text('Wait until Nomad has', '## What differs')
    work.check_managed('back')
    complete()
    print('# the tasks keep valid identities')
    operator.client.stop(timeout=120)
    operator.client.spawn()
    work.check_managed('restarted')
