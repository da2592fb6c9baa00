# SPDX-License-Identifier: Apache-2.0
"""The features that Nomad lacks, with real tasks on two clients and three servers. The tests kill the leader and a client's agent while
work is unfinished.

Needs loop devices, mkfs.ext4, git and busybox-static."""
import datetime
import hashlib
import http.server
import pathlib
import subprocess
import threading
import time

import pytest

from lib import check_contains, check_equal, fail_unless, servers
from lib.script_jobs import (NO_RESCHEDULE, NO_RESTART, QUICK_UPDATE, Visitor, job_file, job_plan, job_stop, job_submit,
                             running_ids, secret_job_file, state_print, wait_for_deployment, wait_for_event, wait_for_new_alloc,
                             wait_for_pages, wait_for_revert, web_server)

LONG = 180  # seconds for anything that can include an election


def needs(**settings):
    return 'depends_on {\n' + ''.join(f'{k} = "{v}"\n' for k, v in settings.items()) + '}\n'


class Cluster(servers.Cluster):
    """Three servers and two clients. `api` is the first client, which is never killed. `source_address` is that of the web server Source."""

    def __init__(self, source_address):
        super().__init__(clients=2, server_config='server {\n  heartbeat_grace = "5m"\n}')
        self.start()
        self.api, self.source_address = self.clients[0], source_address

    def kill_leader_and_client(self, meanwhile=lambda: None):
        """The old leader starts again only after the others have elected a new one."""
        address = self.api.until(lambda: self.api.get('/v1/status/leader'), 'a leader', timeout=LONG)
        leader, = (s for s in self.servers if address.endswith(f':{s.rpc}'))
        leader.kill()
        self.clients[1].kill()
        meanwhile()
        other = next(s for s in self.servers if s is not leader)
        other.until(lambda: other.get('/v1/status/leader') not in ('', address), 'another leader', timeout=LONG)
        leader.spawn()
        self.wait_until_settled(3, LONG)
        self.clients[1].start()
        self.api.until(lambda: self.api.get('/v1/nodes'), 'the first client reaches the leader', timeout=LONG)

    def wait_for_count(self, job, count, status='running'):
        self.api.until(lambda: len(self.api.allocs(job, status)) == count, f'{count} allocations of {job} are {status}', timeout=LONG)

    def wait_for_state(self, job, state):
        self.api.until(lambda: self.api.get(f'/v1/job/{job}/order')['Groups'][0]['State'] == state, f'{job} is {state}', timeout=LONG)

    def put_text(self, text):
        self.api.cli('var', 'put', '-force', 'nomad/jobs/web', f'text={text}')

    def wait_for_pages(self, text):
        wait_for_pages(self.api, text, LONG)


def date(seconds):
    return datetime.datetime.fromtimestamp(seconds, datetime.timezone.utc).isoformat()


def order_and_queues(c):
    """A sysbatch job waits for a result, and a system job for the sysbatch job. Another one follows its schedule. A queue
    keeps its order and its limit."""
    api, gate, journal = c.api, c.api.dir / 'gate', c.api.dir / 'journal'
    waits = f'until [ -e {gate} ]; do sleep 0.1; done'
    job_submit(api, 'first', f'{waits}; echo 7 > $NOMAD_TASK_DIR/nomad-result', kind='batch')
    job_submit(api, 'prepare', 'test $NOMAD_RESULT_first_g = 7', kind='sysbatch', group=needs(job='first') + NO_RESTART)
    job_submit(api, 'daemon', 'exec sleep 600', kind='system', group=needs(job='prepare') + QUICK_UPDATE)
    job_submit(api, 'nightly', 'exec sleep 600', kind='system', group=QUICK_UPDATE + 'schedule {\nstart_at = "2090-01-01T00:00:00Z"\n}')
    parent = pathlib.Path(job_file(api, 'queue', f'echo +$NOMAD_META_n >> {journal}; {waits}; echo - >> {journal}', kind='batch'))
    parent.write_text(parent.read_text().replace('  group', 'parameterized {\nmax_running = 1\nmeta_required = ["n"]\n}\ngroup', 1))
    api.cli('job', 'run', '-detach', str(parent))
    for n in 'abc':
        api.cli('job', 'dispatch', '-detach', '-meta', f'n={n}', 'queue')
    for job, state in ('prepare', 'waiting'), ('daemon', 'waiting'), ('nightly', 'scheduled'):
        c.wait_for_state(job, state)
        check_equal(api.allocs(job), [])
    check_contains(api.cli('job', 'status', 'daemon'), '`-> job prepare (complete)')
    c.wait_for_count('first', 1)
    api.until(journal.exists, 'the first job of the queue')
    at = int(time.time()) + 2
    job_submit(api, 'nightly', 'exec sleep 600', kind='system', group=QUICK_UPDATE + f'schedule {{\nstart_at = "{date(at)}"\n}}')

    c.kill_leader_and_client(gate.touch)
    c.wait_for_count('daemon', 2)
    wait_for_deployment(api, 'daemon', 0, 'successful')
    prepared = api.allocs('prepare', 'complete')
    check_equal(len(prepared), 2)
    fail_unless(max(a['CreateIndex'] for a in prepared) < min(a['CreateIndex'] for a in api.allocs('daemon')), 'the daemon has not waited')
    c.wait_for_count('nightly', 2)
    fail_unless(all(a['CreateTime'] >= at * 10**9 for a in api.allocs('nightly')), 'the job has started before its date')
    job_submit(api, 'nightly', 'exec sleep 600', kind='system', group=QUICK_UPDATE + f'schedule {{\nstop_at = "{date(at)}"\n}}')
    c.wait_for_count('nightly', 0)
    check_contains(api.allocs('nightly')[0]['DesiredDescription'], 'outside of its schedule')
    api.until(lambda: len(journal.read_text().split()) == 6, 'the end of the queue', timeout=LONG)
    check_equal(journal.read_text().split(), ['+a', '-', '+b', '-', '+c', '-'])
    job_stop(api, 'daemon')


def secret_is_rolled_out_and_reverted(c):
    """A changed secret replaces the instances one by one. After a bad value, both have the previous one again, also if
    they are replaced later. No request fails."""
    api = c.api
    c.put_text('one')
    path = secret_job_file(api)
    check_contains(job_plan(api, path), 'If secret "page" of task "t" changes')
    api.cli('job', 'run', '-detach', path)
    c.wait_for_pages('one')
    visitor = Visitor(api)
    api.until(lambda: visitor.read_pages() == ['one', 'one'], 'both instances answer')
    visitor.start()
    c.put_text('two')
    c.kill_leader_and_client()
    c.wait_for_pages('two')

    good = api.get('/v1/job/web')['Version']
    c.put_text('bad')
    wait_for_revert(api, LONG)
    c.kill_leader_and_client()
    c.wait_for_pages('two')
    check_equal(api.get('/v1/var/nomad/jobs/web')['Items'], {'text': 'bad'})
    check_equal(api.get('/v1/job/web')['Version'], good + 2)
    c.put_text('three')
    c.wait_for_pages('three')
    visitor.done.set()
    visitor.join()
    check_equal((visitor.failures, visitor.pages - {'one', 'two', 'three'}), (0, set()))
    job_stop(api, 'web')


class Source(http.server.BaseHTTPRequestHandler):
    """Serves `files`, counts the requests, and answers those for /slow only after `is_open` was set."""
    files, requests, is_open = {}, [], threading.Event()

    def do_GET(self):
        self.requests.append(self.path)
        if self.path == '/slow':
            self.is_open.wait()
        text = self.files.get(self.path)  # The test can delete a file at any time.
        if text is None:
            return self.send_error(404)
        body = text.encode()
        self.send_response(200)
        self.send_header('Content-Length', str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def artifact(source, name, settings=''):
    return f'artifact {{\nsource = "{source}"\ndestination = "local/{name}"\nmode = "file"\n{settings}\n}}\n'


def watched(mode):
    signal = 'change_signal = "SIGUSR1"' if mode == 'signal' else ''
    return f'refresh = "change"\nrefresh_interval = "1s"\nchange_mode = "{mode}"\n{signal}\n'


def artifacts_are_prefetched(c):
    """An update downloads its artifact once, before the old task stops, unless prefetch is false."""
    api, address = c.api, c.source_address
    Source.files.update({'/fast': 'old', '/slow': 'new'})
    updates = {'early': QUICK_UPDATE, 'late': QUICK_UPDATE.replace('{', '{\nprefetch = false')}
    old, new = {}, {}
    for source, ids in ('fast', old), ('slow', new):
        for job, update in updates.items():
            job_submit(api, job, 'echo read=$(cat local/file); exec sleep 600', group=update, task=artifact(f'http://{address}/{source}', 'file'))
            ids[job] = api.wait_for_alloc(job, 'running' if ids is old else 'pending')['ID']
    check_equal(api.get('/v1/job/late')['TaskGroups'][0]['Update']['Prefetch'], False)
    wait_for_event(api, old['late'], 'Killed')
    api.until(lambda: Source.requests.count('/slow') == 2, 'both downloads')
    wait_for_event(api, new['early'], 'Prefetching Artifacts')
    opened_ns = time.time_ns()
    Source.is_open.set()
    for job in updates:
        api.wait_for_log(new[job], 'read=new')
    wait_for_event(api, old['early'], 'Killing')
    events = api.get(f'/v1/allocation/{old["early"]}')['TaskStates']['t']['Events']
    fail_unless(all(e['Time'] > opened_ns for e in events if e['Type'] == 'Killing'), f'the old task was stopped too early: {events}')
    check_equal(Source.requests.count('/slow'), 2)
    for job in updates:
        job_stop(api, job)


def artifacts_are_watched(c):
    """Sources change while the agent of their tasks is down. Each change_mode follows, and an unchanged source has no effect."""
    api, address, repo = c.api, c.source_address, c.api.dir / 'repo'
    repo.mkdir()

    def publish(text):
        (repo / 'file').write_text(text)
        subprocess.run('git init -q && git add file && git -c user.name=a -c user.email=a@example.com commit -qm x && git update-server-info',
                       shell=True, check=True, cwd=repo)
        Source.files.update({'/file': text, '/summed': text, '/sums': f'{hashlib.sha256(text.encode()).hexdigest()}  summed\n'})
    publish('1')

    class Repository(http.server.SimpleHTTPRequestHandler):
        def __init__(self, *args):
            super().__init__(*args, directory=repo)
    with web_server(Repository) as git:
        tasks = {mode: artifact(f'http://{address}/file', 'd/file', watched(mode)) for mode in ('restart', 'rollout')}
        tasks['signal'] = artifact(f'http://{address}/summed?checksum=file:http://{address}/sums', 'd/file', watched('signal'))
        tasks['noop'] = artifact(f'git::http://{git}/.git', 'd', watched('noop').replace('1s', '2s')).replace('"file"', '"any"')
        script = 'show() { echo read=$(cat local/d/file); }; trap show USR1; show; while :; do sleep 600 & wait; done'
        on_second = QUICK_UPDATE + 'constraint {\nattribute = "${node.unique.name}"\nvalue = "client2"\n}'
        for mode, task in tasks.items():
            job_submit(api, mode, script, group=on_second, task=task)
        ids = {mode: wait_for_new_alloc(api, mode) for mode in tasks}
        for alloc in ids.values():
            api.wait_for_log(alloc, 'read=1')
        api.until(lambda: Source.requests.count('/sums') >= 3, 'checks without a change')
        check_equal((Source.requests.count('/summed'), api.get('/v1/job/rollout')['Version']), (1, 0))

        c.kill_leader_and_client(lambda: publish('2'))
        for alloc in ids['restart'], ids['signal'], wait_for_new_alloc(api, 'rollout', ids['rollout']):
            api.wait_for_log(alloc, 'read=2')
        api.until(lambda: api.cli('alloc', 'fs', ids['noop'], 't/local/d/file') == '2', 'the new commit')
        del Source.files['/file']
        check_contains(wait_for_event(api, ids['restart'], 'Artifact Refresh Failed'), '404')
        for mode, restarts in ('restart', 1), ('signal', 0), ('noop', 0):
            check_equal(api.get(f'/v1/allocation/{ids[mode]}')['TaskStates']['t']['Restarts'], restarts)
        for mode in tasks:
            job_stop(api, mode)


def disks_failures_and_balance(c):
    """A limited disk outlasts its job, failed work runs again, and a returned node gets its share."""
    api, repaired = c.api, c.api.dir / 'repaired'
    second = next(n['ID'] for n in api.get('/v1/nodes') if n['Name'] == 'client2')
    api.cli('node', 'eligibility', '-disable', second)
    job_submit(api, 'spread', 'exec sleep 600', group='count = 2\nrebalance {}\nmigrate {\nmin_healthy_time = "100ms"\n}\n' + QUICK_UPDATE)
    job_submit(api, 'disk', 'echo x >> local/n; head -c 30000000 /dev/zero > local/big; full=$?; rm local/big; sync -f local; '
               'echo full=$full starts=$(wc -l < local/n); exec sleep 600',
               group=QUICK_UPDATE + 'ephemeral_disk {\nsize = 20\nsticky = true\nenforce = true\nretain = "1h"\n}')
    job_submit(api, 'broken', f'test -e {repaired}', kind='batch', group=NO_RESTART + NO_RESCHEDULE)
    job_submit(api, 'nowhere', 'true', kind='batch', group='constraint {\nattribute = "${meta.rack}"\nvalue = "r9"\n}')
    disk = wait_for_new_alloc(api, 'disk')
    api.wait_for_log(disk, 'full=1 starts=1')
    job_stop(api, 'disk')
    c.wait_for_count('broken', 1, 'failed')
    wait_for_deployment(api, 'spread', 0, 'successful')
    api.cli('node', 'eligibility', '-enable', second)

    c.kill_leader_and_client(repaired.touch)
    check_contains(api.cli('explain', 'nowhere', code=None), 'meta.rack', 'client1', 'client2')
    api.cli('job', 'start', '-detach', 'disk')
    api.wait_for_log(wait_for_new_alloc(api, 'disk', disk), 'full=1 starts=2')
    api.cli('job', 'restart', '-yes', 'broken')
    c.wait_for_count('broken', 1, 'complete')
    api.until(lambda: {a['NodeName'] for a in api.allocs('spread') if a['ID'] in running_ids(api, 'spread')} == {'client1', 'client2'},
              'one allocation on each node', timeout=LONG)


@pytest.mark.timeout(400)
@pytest.mark.parametrize('steps', [order_and_queues, secret_is_rolled_out_and_reverted, artifacts_are_prefetched, artifacts_are_watched,
                                   disks_failures_and_balance])
@pytest.mark.full_cases('artifacts_are_watched', 'disks_failures_and_balance')
def test_features_outlast_leaders(steps):
    with web_server(Source) as address:
        cluster = Cluster(address)
        try:
            steps(cluster)
        except Exception:
            state_print(cluster.api, [])
            raise
