# SPDX-License-Identifier: Apache-2.0
"""The servers store snapshots regularly, delete old ones, and can restore a cluster from a snapshot."""
import base64
import functools
import gzip
import hashlib
import http.server
import json
import pathlib
import subprocess
import tempfile
import threading
import time
import urllib.error
import urllib.request

import pytest

from lib import BUILD, Agent, check_contains, check_equal, cluster_start, fail_unless
from lib.aging import MAGIC, snapshot_pack
from lib.installed import PROGRAM
from lib.real_nomad import RealNomad
from lib.stores import Azurite, Minio

LOCAL = 'storage "local" { path = "DIR/snapshots" }'


def agent_start(storage, interval='2s', retain='retain = 2'):
    """Starts an agent that stores snapshots. DIR stands for its folder `dir`."""
    agent = Agent()
    agent.config.write_text(f'''
server {{
  snapshot_agent {{
    interval = "{interval}"
    {retain}
    {storage.replace('DIR', str(agent.dir))}
  }}
}}
''')
    return agent.start()


def agent_log(agent):
    return agent.log.read_text(errors='replace')


def snapshot_names(folder):
    return sorted(p.name for p in pathlib.Path(folder).glob('*.snap'))


def test_kept_and_restored():
    """Two snapshots are kept, and a new cluster can restore one of them."""
    agent = agent_start(LOCAL)
    folder, copy = agent.dir / 'snapshots', agent.dir / 'copy.snap'

    def copy_newest(after):
        """Copies the newest of two snapshots, if both are newer than a name. The agent deletes it some seconds later."""
        old, new = snapshot_names(folder)
        fail_unless((folder / new).stat().st_mode & 0o77 == 0, 'other users can read a snapshot, which contains keys')
        copy.write_bytes((folder / new).read_bytes())
        return old > after

    agent.cli('var', 'put', 'a/b', 'word=kept')
    first = agent.until(lambda: snapshot_names(folder), 'a snapshot')[-1]
    agent.until(lambda: copy_newest(first), 'two newer snapshots, without the first one')
    agent.close()
    other = Agent().start()
    other.cli('operator', 'snapshot', 'restore', copy)
    other.token = agent.token  # The tokens of the snapshot are valid again.
    other.until(lambda: 'kept' in other.cli('var', 'get', 'a/b'), 'the variable of the snapshot')


def test_empty_server_keeps_backups():
    """The snapshots of a new server replace each other, but not those of the lost cluster."""
    agent = agent_start(LOCAL)
    folder = agent.dir / 'snapshots'
    agent.until(lambda: snapshot_names(folder), 'a snapshot')
    backup = folder / 'nomad-20200101T000000Z-9000000000.snap'
    backup.touch()
    outdated = folder / 'nomad-20200102T000000Z-1.snap'
    outdated.touch()
    agent.until(lambda: not outdated.exists(), 'the server deletes old snapshots')
    fail_unless(backup.exists(), 'the backup of the lost cluster was deleted')


@pytest.mark.parametrize('retain, keeps_all', [('retain = 0', True), ('', False)])
def test_retain_zero_is_not_the_default(retain, keeps_all):
    agent = agent_start(LOCAL, '1s', retain)
    folder = agent.dir / 'snapshots'
    agent.until(lambda: snapshot_names(folder), 'a snapshot')
    old = [folder / f'nomad-20200101T0000{second:02}Z-1.snap' for second in range(31)]
    for path in old:
        path.touch()
    # The second round lists all of these files, and the third one begins after its deletions.
    stored = agent_log(agent).count('a snapshot was stored')
    agent.until(lambda: agent_log(agent).count('a snapshot was stored') >= stored + 3, 'three more snapshots')
    check_equal(old[0].exists(), keeps_all)


JOB = '''
job "sleeps" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["600"]
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
'''


@pytest.mark.parametrize('program', ['own', 'nomad'])
def test_way_out(program):
    """Servers of this program and of HashiCorp Nomad can restore a snapshot that was exported in Nomad's format, and run its jobs."""
    agent = Agent().start()
    agent.cli('var', 'put', 'a/b', 'word=kept')
    agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    old = agent.wait_for_alloc('sleeps')
    agent.cli('operator', 'snapshot', 'save', 'ours.snap')
    agent.cli('operator', 'snapshot', 'export', 'ours.snap', 'theirs.snap')
    agent.close()
    other = Agent() if program == 'own' else RealNomad('server {\n  enabled = true\n  bootstrap_expect = 1\n}')
    other.start()
    other.cli('operator', 'snapshot', 'restore', agent.dir / 'theirs.snap')
    other.token = agent.token
    check_equal(other.wait_for_alloc('sleeps')['ID'], old['ID'])
    other.until(lambda: other.put(f'/v1/node/{old["NodeID"]}/purge'), 'the removal of the old node')
    other.until(lambda: any(alloc['ID'] != old['ID'] for alloc in other.allocs('sleeps', 'running')), 'the job runs on the new node', 120)
    other.until(lambda: 'kept' in other.cli('var', 'get', 'a/b'), 'the variable of the snapshot')


@pytest.mark.quick
def test_onto_living():
    """A job that was stopped after a snapshot runs again after the snapshot is restored. The node did not restart."""
    agent = Agent().start()
    agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    agent.wait_for_alloc('sleeps')
    agent.cli('operator', 'snapshot', 'save', 'a.snap')
    agent.cli('job', 'stop', '-purge', '-detach', 'sleeps')
    agent.until(lambda: not agent.get('/v1/allocations'), 'its allocation is deleted')
    agent.cli('operator', 'snapshot', 'restore', 'a.snap')
    agent.until(lambda: 'runs' in agent.cli('alloc', 'exec', '-job', 'sleeps', 'echo', 'runs', code=None),
                'the job runs again')


def test_stopped_since():
    """After a snapshot is restored, stopped and removed allocations run again. Then the servers write no more entries."""
    agent = Agent().start()

    def all_run(n):
        ids = [a['ID'] for a in agent.allocs('sleeps', 'running')]
        return len(ids) == n and all(
            'runs' in agent.cli('alloc', 'exec', i, 'echo', 'runs', code=None) for i in ids)

    def raft_index():
        return int(agent.get('/v1/agent/self')['stats']['raft']['applied_index'])

    agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('group "g" {', 'group "g" {\ncount = 4')))
    agent.until(lambda: all_run(4), 'four running tasks')
    agent.cli('operator', 'snapshot', 'save', 'a.snap')
    for end, left in ('stop', 0), ('run', 1):
        agent.cli('job', end, '-detach', agent.job_file(JOB) if left else 'sleeps')
        agent.until(lambda: len(agent.allocs('sleeps', 'running')) == left, f'{left} is left')
        agent.cli('operator', 'snapshot', 'restore', 'a.snap')
        agent.until(lambda: all_run(4), f'four run again after job {end}')
    short = JOB.replace('"sleeps"', '"ends"').replace('group "g"', 'type = "batch"\n  group "g"')
    short = short.replace('/bin/sleep', '/bin/sh').replace('"600"', f'"-c", "until [ -e {agent.dir}/end ]; do sleep 0.1; done"')
    agent.cli('job', 'run', '-detach', agent.job_file(short))
    agent.wait_for_alloc('ends')
    agent.cli('operator', 'snapshot', 'save', 'b.snap')
    (agent.dir / 'end').touch()
    agent.wait_for_alloc('ends', 'complete')
    agent.cli('operator', 'snapshot', 'restore', 'b.snap')
    agent.wait_for_alloc('ends', 'complete')  # The node reports it again.
    before = raft_index()
    time.sleep(5)  # The test measures the number of entries in this time.
    count = raft_index() - before
    fail_unless(count < 10, f'the servers wrote {count} entries in 5 s without a request')


def test_not_twice():
    """A restarted server takes the next snapshot when the interval after the last one is over."""
    agent = agent_start(LOCAL, '1h')
    folder = agent.dir / 'snapshots'
    agent.until(lambda: snapshot_names(folder), 'the first snapshot')
    agent.stop()
    start = len(agent_log(agent))
    agent.start()
    for text in 'leadership acquired', 'plugin is running: name=local':
        agent.until(lambda t=text: t in agent_log(agent)[start:], f'"{text}" in the log after the restart')
    agent.cli('var', 'put', 'a/b', 'x=y')
    fail_unless(len(snapshot_names(folder)) == 1, f'there is more than one snapshot in an hour: {snapshot_names(folder)}')


def test_failure_is_logged():
    """If a snapshot cannot be stored, the log has the reason and the path."""
    agent = agent_start('storage "local" { path = "DIR/agent.log" }')
    agent.until(lambda: 'Not a directory' in agent_log(agent), 'the reason in the log')
    fail_unless(str(agent.log) in agent_log(agent), 'the log does not name the path')


def test_commands_read_archives_in_pieces():
    """Each command has less memory than the file, whose end consists of zeros."""
    agent = Agent().start()
    agent.until(lambda: agent.get('/.well-known/jwks.json')['keys'], 'the first key')
    agent.cli('operator', 'snapshot', 'save', 'large.snap')
    agent.cli('operator', 'snapshot', 'save', '-redact', 'bare.snap')
    check_contains(agent.cli('operator', 'snapshot', 'state', 'large.snap'), '"aead"')
    with open(agent.dir / 'large.snap', 'ab') as file:
        file.truncate(256 << 20)
    for command in 'inspect large.snap', 'export large.snap theirs.snap', 'redact large.snap':
        subprocess.run(['prlimit', f'--data={128 << 20}', agent.bin, 'operator', 'snapshot', *command.split()], cwd=agent.dir, check=True)
    for name in 'large.snap', 'bare.snap':
        fail_unless('"aead"' not in agent.cli('operator', 'snapshot', 'state', name), f'{name} contains a key')
        check_contains(agent.cli('operator', 'snapshot', 'inspect', name), 'Redacted')
        check_contains(agent.cli('operator', 'snapshot', 'inspect', '-migration', name, code=2), 'is redacted')
    fail_unless('Redacted' not in agent.cli('operator', 'snapshot', 'inspect', 'theirs.snap'), 'a complete snapshot counts as redacted')


def test_omitted_records_of_nomad_are_named():
    agent = Agent(jobs=False).start(node=False)
    index_record, unknown_record = b'\x02\x81\xa5Value\x07', b'\x46\x81\xa6Signed\xa1x'
    (agent.dir / 'nomad.snap').write_bytes(snapshot_pack({'Index': 7}, b'\x80' + index_record + 2 * unknown_record))
    line = 'omits all Enterprise records of the type 70 (2)'
    check_contains(agent.cli('operator', 'snapshot', 'inspect', '-migration', 'nomad.snap', code=2), line)
    agent.cli('operator', 'snapshot', 'restore', 'nomad.snap')
    agent.until(lambda: line in agent.log.read_text(), 'the warning of the leader')


def test_command_stores_no_unusable_snapshot():
    """A server sends an archive whose checksums are correct, but whose state is truncated."""
    agent = Agent(jobs=False).start(node=False)
    command = 'operator', 'snapshot', 'agent', '-interval=0', '-retain=1', '-local-path=kept'
    agent.cli(*command)
    intact = snapshot_names(agent.dir / 'kept')
    (agent.dir / 'v1/operator').mkdir(parents=True)
    (agent.dir / 'v1/operator/snapshot').write_bytes(snapshot_pack({'Index': 10**12}, MAGIC))
    server = http.server.HTTPServer(('127.0.0.1', 0), functools.partial(http.server.SimpleHTTPRequestHandler, directory=agent.dir))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    check_contains(agent.cli(*command, f'-address=http://127.0.0.1:{server.server_port}', code=1), 'Error storing a snapshot')
    check_equal(snapshot_names(agent.dir / 'kept'), intact)


def test_command_needs_no_root():
    """The user of the agent can store a snapshot with `operator snapshot agent`."""
    agent = Agent().start()
    environment = {name: value for name, value in agent.cli_env.items() if not name.startswith('NOMAD_CLIENT_')}
    subprocess.run([agent.bin, 'operator', 'snapshot', 'agent', '-interval=0', '-local-path=kept'], env=environment, cwd=agent.dir,
                   user='nomad', group='nomad', check=True)
    check_equal([path.owner() for path in (agent.dir / 'kept').glob('*.snap')], ['nomad'])


def test_command_stores_snapshots():
    """`operator snapshot agent` stores one snapshot or one in each interval, keeps the newest ones, and reports what it cannot do."""
    agent = Agent().start()
    folder, command = agent.dir / 'kept', ['operator', 'snapshot', 'agent']
    agent.cli('var', 'put', 'a/b', 'word=kept')
    check_contains(agent.cli(*command, '-interval=0', '-local-path=kept'), 'Stored the snapshot nomad-')
    first, = snapshot_names(folder)
    fail_unless((folder / first).stat().st_mode & 0o77 == 0, 'other users can read a snapshot, which contains keys')
    index = json.loads(agent.cli('operator', 'snapshot', 'inspect', '-json', folder / first))['Meta']['Index']
    check_contains(first, f'Z-{index}.snap')
    (folder / 'notes.txt').write_text('not a snapshot')

    config = agent.dir / 'snapshots.hcl'
    config.write_text(f'nomad {{\n  address = "{agent.addr}"\n}}\nsnapshot {{\n  interval = "1s"\n  retain = 2\n  max_failures = 0\n}}\n'
                      f'local_storage {{\n  path = "{folder}"\n}}\n')
    environment = {name: value for name, value in agent.cli_env.items() if name != 'NOMAD_ADDR'}
    with subprocess.Popen([agent.bin, *command, config], env=environment, stdout=subprocess.DEVNULL) as process:
        try:
            agent.until(lambda: first not in snapshot_names(folder), 'the deletion of the oldest snapshot')
        finally:
            process.terminate()
    check_equal((process.returncode, len(snapshot_names(folder)), (folder / 'notes.txt').exists()), (0, 2, True))
    agent.cli('var', 'purge', 'a/b')
    agent.cli('operator', 'snapshot', 'restore', folder / snapshot_names(folder)[-1])
    agent.until(lambda: 'kept' in agent.cli('var', 'get', 'a/b'), 'the variable of the snapshot')

    kept = snapshot_names(folder)
    check_contains(agent.cli(*command, '-address=http://127.0.0.1:1', '-max-failures=2', config, code=1), 'connection refused')
    check_equal(snapshot_names(folder), kept)
    check_contains(agent.cli(*command, '-aws-s3-bucket=b', config, code=1), 'more than one storage')
    config.write_text('aws_storage {\n  s3_server_side_encryption = true\n}\n')
    check_contains(agent.cli(*command, config, code=1), 'aws_storage.s3_server_side_encryption is not supported')


def check_store(store, plugin, settings, storage):
    """The plugin passes the conformance test with the store, and an agent stores snapshots there."""
    store.create_bucket('snaps')
    result = subprocess.run([BUILD / 'bin/nomad-plugin-check', BUILD / 'plugins' / f'blob-{plugin}.so', '--config',
                             json.dumps(settings | {'endpoint': store.url, 'prefix': 'a b/'})], capture_output=True, text=True)
    fail_unless(result.returncode == 0, f'{plugin} fails the conformance test:\n{result.stdout}')
    agent = agent_start(storage)
    agent.until(lambda: f'stored: store={plugin}' in agent_log(agent), 'a stored snapshot')
    fail_unless(store.KEY not in agent_log(agent), 'the log contains a key')


def test_stored_in_s3():
    """Snapshots are stored in MinIO, which checks signatures."""
    minio = Minio().start()
    check_store(minio, 's3', {'bucket': 'snaps', 'region': 'eu-central-1', 'access_key_id': minio.ID, 'secret_access_key': minio.KEY}, f'''
    storage "s3" {{
      bucket            = "snaps"
      region            = "eu-central-1"
      endpoint          = "{minio.url}"
      access_key_id     = "{minio.ID}"
      secret_access_key = "{minio.KEY}"
      path              = "cluster-1"
    }}''')


@pytest.mark.full
def test_stored_in_azure():
    """Snapshots are stored in Azurite, Microsoft's emulator of Azure Storage, which checks signatures."""
    azurite = Azurite().start()
    check_store(azurite, 'azure_blob', {'container': 'snaps', 'account_name': azurite.ACCOUNT, 'account_key': azurite.KEY}, f'''
    storage "azure" {{
      container_name = "snaps"
      endpoint       = "{azurite.url}"
      account_name   = "{azurite.ACCOUNT}"
      account_key    = "{azurite.KEY}"
    }}''')


def test_large_archive():
    """An archive passes through a client agent in pieces, and can be larger than any other request."""
    (server,), (client,) = cluster_start(servers=1, clients=1)
    for i in range(30):
        server.put(f'/v1/var/v{i}', {'Items': {'k': 'x' * 60000}})
    with client.open('/v1/operator/snapshot') as answer:
        check_equal(answer.headers['Digest'], 'sha-256=' + base64.b64encode(hashlib.sha256(answer.read()).digest()).decode())
    file = client.dir / 'large.snap'
    client.cli('operator', 'snapshot', 'save', file)
    file.write_bytes(gzip.compress(gzip.decompress(file.read_bytes()) + bytes(65 << 20), compresslevel=0))
    server.put('/v1/var/later', {'Items': {'k': 'v'}})

    # The refusal does not wait for the body, which this request never sends.
    with pytest.raises(urllib.error.HTTPError, match='403'):
        urllib.request.urlopen(urllib.request.Request(client.addr + '/v1/operator/snapshot', method='PUT', headers={'Content-Length': 1 << 40}))
    client.cli('operator', 'snapshot', 'restore', file)
    check_equal({variable['Path'] for variable in server.get('/v1/vars')}, {f'v{i}' for i in range(30)})
    check_equal(server.get('/v1/var/v29')['Items'], {'k': 'x' * 60000})


def test_interrupted_save_leaves_no_file():
    """With HTTP/1.0, which proxies use, only the digest shows that the end of the archive is missing."""
    folder = pathlib.Path(tempfile.mkdtemp())

    class Interrupted(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header('Digest', 'sha-256=' + base64.b64encode(hashlib.sha256(b'first piece, last piece').digest()).decode())
            self.end_headers()
            self.wfile.write(b'first piece')

    with http.server.HTTPServer(('127.0.0.1', 0), Interrupted) as proxy:
        threading.Thread(target=proxy.handle_request, daemon=True).start()
        result = subprocess.run([PROGRAM, 'operator', 'snapshot', 'save', f'-address=http://127.0.0.1:{proxy.server_port}', folder / 'last.snap'],
                                capture_output=True, text=True, check=False)
    check_equal((result.returncode, list(folder.glob('last.snap*'))), (1, []))
    check_contains(result.stderr, 'incomplete or damaged')
