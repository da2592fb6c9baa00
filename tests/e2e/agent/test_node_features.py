# SPDX-License-Identifier: Apache-2.0
"""Restarts of failed work, retained and limited disks, rollouts of templates, and downloads before and after a start.
Each test kills the agent in between."""
import contextlib
import functools
import gzip
import hashlib
import http.server
import json
import os
import pathlib
import signal
import subprocess
import threading
import time

import pytest

from lib import Agent, check_contains, check_equal, cluster_start, fail_unless, process_is_alive, wait_until
from lib.engine import Engine
from lib.installed import machine_restart
from lib.script_jobs import (NO_RESCHEDULE, NO_RESTART, QUICK_UPDATE, WEB_GROUP, Visitor, job_file, job_plan, job_stop,
                             job_submit, running_ids, secret_job_file, wait_for_deployment, wait_for_event, wait_for_new_alloc, wait_for_pages,
                             wait_for_revert, web_server)


def agent_kill_and_start(agent):
    agent.kill()
    agent.start()


@pytest.mark.timeout(600)
@pytest.mark.full
def test_failed_work_runs_again():
    """'job restart' and 'alloc restart' replace failed allocations of every job type. A system job needs no command."""
    agent = Agent().start()
    repaired = agent.dir / 'repaired'
    jobs = {f'{kind}-{command}': kind for kind in ('service', 'batch', 'system', 'sysbatch') for command in ('job', 'alloc')}

    def submit_failing(name, kind):
        group = NO_RESTART + ('' if kind.startswith('sys') else NO_RESCHEDULE)
        if kind in ('service', 'system'):
            group += 'update {\nmax_parallel = 0\n}\n'
        job_submit(agent, name, f'[ -e {repaired} ] && exec sleep 600', kind=kind, group=group)
        agent.wait_for_alloc(name, 'failed')
    for name, kind in jobs.items():
        if kind != 'system':
            submit_failing(name, kind)
    half = job_file(agent, 'half', f'[ $NOMAD_ALLOC_INDEX = 0 -o -e {repaired} ]', kind='batch', group=f'count = 2\n{NO_RESTART}{NO_RESCHEDULE}')
    agent.cli('job', 'run', '-detach', half)
    for status in 'failed', 'complete':
        agent.wait_for_alloc('half', status)
    check_contains(agent.cli('job', 'plan', half, code=None, NOMAD_CLI_SHOW_HINTS='1'), 'nomad job restart half')
    agent_kill_and_start(agent)
    for name in 'alone', 'system-job', 'system-alloc':  # The registration of the node would replace earlier failures.
        submit_failing(name, 'system')
    repaired.touch()
    for name, kind in jobs.items():
        failed = max(agent.allocs(name, 'failed'), key=lambda a: a['CreateIndex'])['ID']
        command = ('job', 'restart', '-yes', name) if name.endswith('job') else ('alloc', 'restart', failed)
        agent.cli(*command, code=None if kind == 'system' else 0)  # A system job may have recovered meanwhile.
        agent.until(lambda n=name: running_ids(agent, n), f'{name} runs again', timeout=300)
        check_equal(agent.get(f'/v1/job/{name}')['Version'], 0)
        check_contains(agent.cli('alloc', 'restart', failed, code=1), 'already replaced')
    agent.cli('job', 'restart', '-yes', 'half')
    agent.until(lambda: len(agent.allocs('half', 'complete')) == 2, 'the failed half is complete')
    check_equal(len(agent.allocs('half')), 3)
    agent.until(lambda: running_ids(agent, 'alone'), 'the system job recovers', timeout=300)
    agent.close()


def test_failed_work_of_a_deployment():
    """Failed allocations are replaced while their deployment runs, and after it has failed."""
    agent = Agent().start()
    repaired = agent.dir / 'repaired'
    for name, policy in ('runs', 'reschedule {\ndelay = "1h"\nmax_delay = "1h"\n}\n'), ('ended', NO_RESCHEDULE):
        job_submit(agent, name, f'[ -e {repaired} ] && exec sleep 600', group=NO_RESTART + policy)
        agent.wait_for_alloc(name, 'failed')
    deployment = agent.get('/v1/job/ended/deployment')['ID']
    agent.cli('deployment', 'fail', '-detach', deployment, code=None)
    agent.until(lambda: agent.get(f'/v1/deployment/{deployment}')['Status'] == 'failed', 'the end of the deployment')
    repaired.touch()
    agent.cli('job', 'restart', '-yes', 'runs')
    agent.cli('alloc', 'restart', agent.allocs('ended', 'failed')[0]['ID'])
    agent.until(lambda: running_ids(agent, 'runs') and running_ids(agent, 'ended'), 'both jobs run again')
    agent.close()


COUNTS_STARTS = 'echo x >> $NOMAD_ALLOC_DIR/data/n; echo y >> local/n; echo starts=$(cat $NOMAD_ALLOC_DIR/data/n local/n | tr -d "\\n").; exec sleep 600'


def test_disk_survives_job_stop():
    """A retained disk survives 'job stop' and the garbage collection, until its time is over."""
    agent = Agent().start()
    first = {}
    for name, retain in ('kept', '1h'), ('expired', '1ms'):
        path = job_file(agent, name, COUNTS_STARTS, group=f'{QUICK_UPDATE}ephemeral_disk {{\nsticky = true\nretain = "{retain}"\n}}')
        check_contains(job_plan(agent, path), f'is kept for {retain}')
        agent.cli('job', 'run', '-detach', path)
        first[name] = wait_for_new_alloc(agent, name)
        agent.wait_for_log(first[name], 'starts=xy.')
        job_stop(agent, name)
    agent.cli('job', 'start', '-detach', 'expired')
    agent.wait_for_log(wait_for_new_alloc(agent, 'expired'), 'starts=xy.')
    job_stop(agent, 'expired')
    agent.until(lambda: agent.cli('system', 'gc') is not None and not agent.get('/v1/jobs?prefix=expired'), 'the collection')
    agent.put('/v1/client/gc')
    agent_kill_and_start(agent)
    agent.cli('job', 'start', '-detach', 'kept')
    second = wait_for_new_alloc(agent, 'kept')
    agent.wait_for_log(second, 'starts=xxyy.')
    agent.cli('job', 'stop', '-detach', '-purge', 'kept')
    agent.until(lambda: agent.cli('system', 'gc') is not None and not (agent.data / 'alloc' / second).exists(), 'a purge ends the retention')
    agent.close()


FILLS_DISK = 'echo $$ > local/pid; dd if=/dev/zero of=$NOMAD_ALLOC_DIR/tmp/big bs=1M count=30 2>&1; touch $NOMAD_ALLOC_DIR/tmp/done; '
LIMITED = QUICK_UPDATE + 'ephemeral_disk {\nsize = 20\nsticky = true\nenforce = true\n}'
ON_SECOND_NODE = 'constraint {\nattribute = "${node.unique.name}"\nvalue = "second"\n}'


def test_disk_size_is_a_limit():
    """A task cannot write more than the size of its disk. The data survives a restart of the machine, an update to a disk
    that is too small, and a move to another node."""
    agent = Agent().start()
    path = job_file(agent, 'limited', COUNTS_STARTS.replace('exec sleep', FILLS_DISK + 'exec sleep'), group=LIMITED)
    check_contains(job_plan(agent, path), 'Writes beyond the size of the disk fail')
    agent.cli('job', 'run', '-detach', path)
    job_submit(agent, 'plain', FILLS_DISK + 'exec sleep 600', group='ephemeral_disk {\nsize = 20\n}')
    first = wait_for_new_alloc(agent, 'limited')
    agent.wait_for_log(wait_for_new_alloc(agent, 'plain'), '30+0 records out')
    check_contains(wait_for_event(agent, first, 'Disk Full'), 'of 20 MB')
    check_contains(agent.cli('alloc', 'status', first), 'MiB/20 MiB')
    folder = agent.data / 'alloc' / first
    fail_unless((folder / 'alloc/tmp/big').stat().st_size < 20 << 20, 'the file is larger than the disk')

    agent.kill()
    pid = int((folder / 't/local/pid').read_text())
    supervisor = int(pathlib.Path(f'/proc/{pid}/stat').read_text().rsplit(')', 1)[1].split()[1])
    for victim in supervisor, pid:
        with contextlib.suppress(ProcessLookupError):
            os.kill(victim, signal.SIGKILL)
    wait_until(lambda: not process_is_alive(pid) and not process_is_alive(supervisor), 'the end of the task')
    for name in 'big', 'done':
        (folder / 'alloc/tmp' / name).unlink(missing_ok=True)
    subprocess.run(['sync', '-f', folder], check=True)
    agent.unmount()
    # The kernel releases the loop device later. As after a restart, nothing uses a copy of the image.
    image, = (path for path in pathlib.Path('/var/lib/nomad-launcher/disks').rglob('*') if path.is_file())
    subprocess.run(f'cp --preserve {image} {image}.copy && mv {image}.copy {image}', shell=True, check=True)
    agent.start()

    agent.until(lambda: (folder / 'alloc/tmp/done').exists(), 'the large file')
    (folder / 'alloc/tmp/big').rename(folder / 'alloc/data/big')
    os.truncate(folder / 'alloc/data/big', 12 << 20)
    job_submit(agent, 'limited', COUNTS_STARTS, group=LIMITED.replace('20', '10') + '\n' + NO_RESCHEDULE)
    check_contains(wait_for_event(agent, agent.wait_for_alloc('limited', 'failed')['ID'], 'Setup Failure'), 'No space left')
    job_submit(agent, 'limited', COUNTS_STARTS, group=LIMITED)
    last = wait_for_new_alloc(agent, 'limited', first)
    agent.wait_for_log(last, 'starts=xxxyyy.')
    check_equal((agent.data / 'alloc' / last / 'alloc/data/big').stat().st_size, 12 << 20)
    agent.until(lambda: agent.put('/v1/client/gc') is not None and not folder.exists(), 'the removal of the old disk')

    job_submit(agent, 'limited', COUNTS_STARTS, group=LIMITED.replace('sticky', 'migrate') + '\n' + ON_SECOND_NODE)
    second = Agent(name='second', join=agent).start()
    moved = wait_for_new_alloc(agent, 'limited', last)
    agent.wait_for_log(moved, 'starts=xxxxyyyy.')
    check_equal((second.data / 'alloc' / moved / 'alloc/data/big').stat().st_size, 12 << 20)
    job_stop(agent, 'limited')
    second.close()
    agent.close()


def test_unmounted_disk_is_not_taken_as_empty():
    agent = Agent().start()
    job_submit(agent, 'limited', COUNTS_STARTS, group=LIMITED + '\n' + NO_RESCHEDULE)
    first = wait_for_new_alloc(agent, 'limited')
    agent.wait_for_log(first, 'starts=xy.')
    subprocess.run(['mount', '--bind', '/dev/null', '/dev/loop-control'], check=True)
    machine_restart(agent)
    agent.wait_for_alloc('limited', 'failed')
    agent.cli('job', 'eval', '-detach', '-force-reschedule', 'limited')
    second, = agent.until(lambda: [a for a in agent.allocs('limited') if a['ID'] != first and a['ClientStatus'] != 'pending'], 'the successor')
    check_equal(second['ClientStatus'], 'failed')
    check_contains(wait_for_event(agent, second['ID'], 'Setup Failure'), 'could not be mounted')

    subprocess.run(['umount', '/dev/loop-control'], check=True)
    agent_kill_and_start(agent)
    agent.cli('job', 'eval', '-detach', '-force-reschedule', 'limited')
    agent.wait_for_log(wait_for_new_alloc(agent, 'limited'), 'starts=xxyy.')
    agent.close()


def test_disk_is_measured_without_loop_devices():
    agent = Agent()
    subprocess.run(['mount', '--bind', '/dev/null', '/dev/loop-control'], check=True)
    agent.start()
    job_submit(agent, 'measured', FILLS_DISK + 'exec sleep 600', group=LIMITED)
    alloc = wait_for_new_alloc(agent, 'measured')
    check_contains(wait_for_event(agent, alloc, 'Disk Not Limited'), 'loop device')
    check_contains(wait_for_event(agent, alloc, 'Disk Exceeded'), 'of 20 MB')
    agent_kill_and_start(agent)
    agent.until(lambda: '30 MiB/20 MiB (not enforced)' in agent.cli('alloc', 'status', alloc), 'the usage in the status', timeout=300)
    agent.close()


WEB_TASK = '''
      template {
        data        = "{{ with nomadVar \\"nomad/jobs/web\\" }}{{ .text }}{{ end }}"
        destination = "local/page"
        change_mode = "rollout"
        wait {
          min = "10ms"
          max = "1s"
        }
      }
'''


@pytest.mark.full
def test_changed_variable_is_rolled_out():
    """A changed variable replaces one instance after the other. A bad value stops at the first one, and no request fails."""
    agent = Agent().start()
    second = Agent(name='second', join=agent).start()

    def put_text(text):
        agent.cli('var', 'put', '-force', 'nomad/jobs/web', f'text={text}')
    put_text('one')
    path = job_file(agent, 'web', 'grep -qv bad local/page && exec busybox httpd -f -p $NOMAD_ADDR_http -h local', group=WEB_GROUP, task=WEB_TASK)
    check_contains(job_plan(agent, path), 'If the data of "local/page" in task "t" changes')
    agent.cli('job', 'run', '-detach', path)
    wait_for_deployment(agent, 'web', 0, 'successful')
    visitor = Visitor(agent)
    agent.until(lambda: visitor.read_pages() == ['one', 'one'], 'both instances answer')
    visitor.start()
    second.kill()  # This node sees the change only after its restart.
    put_text('two')
    second.start()
    wait_for_pages(agent, 'two', 120)
    check_equal(agent.get('/v1/job/web')['Version'], 1)
    agent.cli('job', 'run', '-detach', path)
    check_equal(agent.get('/v1/job/web')['Version'], 1)

    put_text('bad')
    agent.until(lambda: agent.get('/v1/job/web/deployment')['Status'] == 'failed', 'the deployment fails', timeout=120)
    survivor, = agent.until(lambda: len(ids := running_ids(agent, 'web')) == 1 and ids, 'one instance remains')
    wait_for_event(agent, survivor, 'Template Changed')
    for node in second, agent:
        agent_kill_and_start(node)
    agent.until(lambda: Visitor(agent).read_pages() == ['two'], 'the remaining instance has the old value')
    put_text('three')
    wait_for_pages(agent, 'three', 120)
    visitor.done.set()
    visitor.join()
    check_equal((visitor.failures, visitor.pages - {'one', 'two', 'three'}), (0, set()))
    job_stop(agent, 'web')
    second.close()
    agent.close()


SNAPSHOTS = '''
server {
  heartbeat_grace         = "5m"
  raft_snapshot_threshold = 10
  raft_trailing_logs      = 1
}
'''


def machine_reboot(agent):
    """Ends the tasks of a killed agent as a power failure does, and lets its next start see another boot."""
    for pid in (int(p.name) for p in pathlib.Path('/proc').glob('[0-9]*')):
        with contextlib.suppress(OSError):
            if f'nomad-executor\0{agent.data}/'.encode() in pathlib.Path(f'/proc/{pid}/cmdline').read_bytes():
                os.kill(pid, signal.SIGKILL)  # A task ends with its executor.
                wait_until(lambda p=pid: not process_is_alive(p), 'the end of an executor')
    agent.unmount()
    agent.change_boot_id()


@pytest.mark.full
def test_revert_outlasts_late_reports_and_reboots():
    """A node that reports a change after its revert causes no further rollout. Tasks get the previous value also after all
    machines have restarted, and the server has loaded its state from a snapshot."""
    (server,), clients = cluster_start(clients=2, server_config=SNAPSHOTS)
    nodes = {client.name: client for client in clients}

    def put_text(text, path='nomad/jobs/web'):
        return server.put(f'/v1/var/{path}', {'Path': path, 'Items': {'text': text}})['ModifyIndex']

    def snapshot_index():
        return int(server.get('/v1/agent/self')['stats']['raft']['last_snapshot_index'])
    put_text('one')
    server.cli('job', 'run', '-detach', secret_job_file(server))
    wait_for_pages(server, 'one', 120)
    survivor, = (a for a in server.allocs('web') if a['Name'].endswith('[1]'))  # A rollout begins with index 0.
    slow = nodes[survivor['NodeName']].proc
    slow.send_signal(signal.SIGSTOP)
    put_text('bad')
    wait_for_revert(server, 120)
    slow.send_signal(signal.SIGCONT)
    wait_for_pages(server, 'one', 120)

    index = put_text('', 'filler')
    server.until(lambda: put_text('', 'filler') and snapshot_index() >= index, 'a snapshot that contains the revert')
    check_equal(server.get('/v1/job/web')['Version'], 2)
    visitor, count = Visitor(server), len(server.allocs('web'))
    server.until(lambda: visitor.read_pages() == ['one', 'one'], 'both instances answer')
    for agent in server, *nodes.values():
        agent.kill()
        machine_reboot(agent)
    wait_until(lambda: not visitor.read_pages(), 'the end of both instances')
    server.start(node=False)
    for node in nodes.values():
        node.start()
    wait_for_pages(server, 'one', 120)
    check_equal((len(server.allocs('web')), server.get('/v1/job/web')['Version']), (count, 2))
    check_equal(server.get('/v1/var/nomad/jobs/web')['Items'], {'text': 'bad'})
    job_stop(server, 'web')
    for agent in *nodes.values(), server:
        agent.close()


def test_artifacts_are_refreshed():
    """A restart downloads the artifacts with refresh again, and no others."""
    agent = Agent().start()
    site = agent.dir / 'site'
    site.mkdir()

    def publish(text):
        (site / 'file').write_text(text)
        subprocess.run('tar czf all.tar.gz file && git init -q && git add file && git -c user.name=a -c user.email=a@example.com commit -qm x && '
                       'git update-server-info', shell=True, check=True, cwd=site)
    publish('1')
    with web_server(type('Site', (http.server.SimpleHTTPRequestHandler,), {
            '__init__': functools.partialmethod(http.server.SimpleHTTPRequestHandler.__init__, directory=site)})) as address:
        sources = {'fixed': f'http://{address}/file', 'plain': f'http://{address}/file', 'archive': f'http://{address}/all.tar.gz',
                   'repo': f'git::http://{address}/.git'}
        task = ''.join(f'artifact {{\nsource = "{source}"\ndestination = "local/{name}"\nrefresh = "{"" if name == "fixed" else "restart"}"\n}}\n'
                       for name, source in sources.items())
        task += 'artifact {\nsource = "%s"\ndestination = "local/own"\nrefresh = "restart"\n}\n' % sources['archive']
        task += 'template {\ndata = "T"\ndestination = "local/own/file"\n}\n'  # replaces the file of the archive
        path = job_file(agent, 'reads', 'cd local; echo read=$(cat fixed/file plain/file archive/file repo/file own/file); exec sleep 600', task=task)
        check_contains(job_plan(agent, path), 'Artifact 2 of task "t" is downloaded again')
        agent.cli('job', 'run', '-detach', path)
        alloc = wait_for_new_alloc(agent, 'reads')
        agent.wait_for_log(alloc, 'read=1111T')
        publish('2')
        agent_kill_and_start(agent)
        agent.until(lambda: agent.cli('alloc', 'restart', alloc, 't') is not None, 'the restart of the recovered task')
        agent.wait_for_log(alloc, 'read=1222T')
    agent.close()


class Registry(http.server.BaseHTTPRequestHandler):
    """Serves one image under every name but "missing". It sends its blobs only after `is_open` was set."""
    blobs, manifest, is_open = {}, b'', threading.Event()

    @classmethod
    def add_blob(cls, media_type, data):
        digest = 'sha256:' + hashlib.sha256(data).hexdigest()
        cls.blobs[digest] = data
        return {'mediaType': f'application/vnd.docker.{media_type}', 'size': len(data), 'digest': digest}

    @classmethod
    def set_image(cls, folder):
        layer = subprocess.run(['tar', '-C', folder, '-c', '.'], check=True, capture_output=True).stdout
        config = {'os': 'linux', 'config': {}, 'rootfs': {'type': 'layers', 'diff_ids': ['sha256:' + hashlib.sha256(layer).hexdigest()]},
                  'architecture': {'x86_64': 'amd64', 'aarch64': 'arm64'}[os.uname().machine]}
        cls.manifest = json.dumps({'schemaVersion': 2, 'mediaType': 'application/vnd.docker.distribution.manifest.v2+json',
                                   'config': cls.add_blob('container.image.v1+json', json.dumps(config).encode()),
                                   'layers': [cls.add_blob('image.rootfs.diff.tar.gzip', gzip.compress(layer, 1))]}).encode()

    def handle(self):
        with contextlib.suppress(OSError):  # Docker tries TLS first, and cancels pulls.
            if self.connection.recv(1, 2) != b'\x16':
                super().handle()

    def do_GET(self):
        if '/missing/' in self.path:
            return self.send_error(404)
        if '/blobs/' in self.path:
            self.is_open.wait()
        body = self.blobs.get(self.path.rsplit('/', 1)[1], self.manifest)
        self.send_response(200)
        self.send_header('Content-Type', json.loads(self.manifest)['mediaType'])
        self.send_header('Content-Length', str(len(body)))
        self.end_headers()
        if self.command == 'GET':
            self.wfile.write(body)

    do_HEAD = do_GET


CONTAINER = '''
job "box" {
  update {
    prefetch         = true
    min_healthy_time = "100ms"
  }
  group "g" {
    task "t" {
      driver       = "docker"
      kill_timeout = "100ms"
      config {
        image        = "%s"
        network_mode = "none"
        command      = "/bin/sleep"
        args         = ["600"]
      }
      resources {
        cpu    = 10
        memory = 32
      }
    }
  }
}
'''


@pytest.mark.full
def test_image_is_pulled_before_the_stop():
    """The old container runs until the node has the new image."""
    with contextlib.closing(Engine()) as engine, web_server(Registry) as registry:
        engine.start().create_image('box:1')
        Registry.set_image(engine.dir / 'root')
        agent = Agent(config=f'plugin "docker" {{\nconfig {{\nendpoint = "unix://{engine.sock}"\nallow_registries = ["127.0.0.1:*"]\n}}\n}}').start()
        agent.cli('job', 'run', '-detach', agent.job_file(CONTAINER % 'box:1'))
        old = wait_for_new_alloc(agent, 'box')
        path = agent.job_file(CONTAINER % f'{registry}/box:2')
        check_contains(job_plan(agent, path), 'has pulled the images of its replacement')
        agent.cli('job', 'run', '-detach', path)
        new = agent.wait_for_alloc('box', 'pending')['ID']

        def count_downloads():
            events = agent.get(f'/v1/allocation/{new}')['TaskStates']['t']['Events']
            return sum(e['DisplayMessage'] == 'Downloading image' for e in events)
        agent.until(count_downloads, 'the download')
        log_size = len(agent.log.read_text())
        agent_kill_and_start(agent)
        agent.until(lambda: all(text in agent.log.read_text()[log_size:] for text in ('Downloading image', 'a running task was recovered')),
                    'the download after the restart')
        check_equal(engine.run_client('ps', '--format', '{{.Names}}'), f't-{old}')
        opened_ns = time.time_ns()
        Registry.is_open.set()
        check_equal(wait_for_new_alloc(agent, 'box', old), new)
        wait_for_event(agent, old, 'Killing')
        events = agent.get(f'/v1/allocation/{old}')['TaskStates']['t']['Events']
        fail_unless(all(e['Time'] > opened_ns for e in events if e['Type'] == 'Killing'), f'the old task was stopped too early: {events}')

        agent.cli('job', 'run', '-detach', agent.job_file(CONTAINER % f'{registry}/missing:3'))
        third = agent.until(lambda: next(a['ID'] for a in agent.allocs('box') if a['JobVersion'] == 2), 'the third allocation')
        wait_for_event(agent, third, 'Prefetch Failed')
        agent.until(lambda: json.dumps(agent.get(f'/v1/allocation/{third}')).count('Prefetch Failed') > 1, 'the second attempt')
        check_equal(engine.run_client('ps', '--format', '{{.Names}}'), f't-{new}')
        agent.cli('job', 'stop', '-detach', 'box')
        wait_for_event(agent, new, 'Killed')
        agent.close()


WEB_CONTAINER = '''
job "web" {
  group "g" {
    %s
    task "t" {
      driver       = "docker"
      kill_timeout = "100ms"
      config {
        image        = "%s"
        network_mode = "host"
        command      = "/bin/busybox"
        args         = ["httpd", "-f", "-p", "${NOMAD_ADDR_http}", "-h", "/www"]
      }
      resources {
        cpu    = 10
        memory = 32
      }
    }
  }
}
'''


@pytest.mark.full
def test_image_update_fails_no_request():
    """A job that does not mention prefetch answers from both old containers while its image is pulled, and from at least
    one container during the whole update."""
    group = WEB_GROUP.replace('distinct_hosts = true', 'attribute = "${attr.kernel.name}"\nvalue = "linux"')
    with contextlib.closing(Engine()) as engine, web_server(Registry) as registry:
        engine.start().create_image('box:1')
        page = engine.dir / 'root/www/page'
        page.parent.mkdir(exist_ok=True)
        page.write_text('one')
        Registry.set_image(engine.dir / 'root')
        Registry.is_open.set()
        agent = Agent(config=f'plugin "docker" {{\nconfig {{\nendpoint = "unix://{engine.sock}"\nallow_registries = ["127.0.0.1:*"]\n}}\n}}').start()
        agent.cli('job', 'run', '-detach', agent.job_file(WEB_CONTAINER % (group, f'{registry}/web:1')))
        wait_for_deployment(agent, 'web', 0, 'successful')
        visitor = Visitor(agent)
        agent.until(lambda: visitor.read_pages() == ['one', 'one'], 'both instances answer')
        visitor.start()
        Registry.is_open.clear()
        page.write_text('two')
        Registry.set_image(engine.dir / 'root')
        path = agent.job_file(WEB_CONTAINER % (group, f'{registry}/web:2'))
        fail_unless('refetch' not in agent.cli('job', 'plan', '-verbose', path, code=1), 'the plan mentions the default')
        agent.cli('job', 'run', '-detach', path)
        fail_unless('Prefetch' not in json.dumps(agent.get('/v1/job/web')), 'the job mentions the default')
        new = agent.wait_for_alloc('web', 'pending')['ID']
        agent.until(lambda: 'Downloading image' in agent.cli('alloc', 'status', new), 'the download')
        check_equal(len(engine.run_client('ps', '--format', '{{.Names}}').split()), 2)
        check_equal(visitor.read_pages(), ['one', 'one'])
        Registry.is_open.set()
        wait_for_deployment(agent, 'web', 1, 'successful')
        agent.until(lambda: Visitor(agent).read_pages() == ['two', 'two'], 'both instances have the new image')
        visitor.done.set()
        visitor.join()
        check_equal(visitor.failures, 0)
        agent.close()
