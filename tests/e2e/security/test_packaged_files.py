# SPDX-License-Identifier: Apache-2.0
"""The packaged agent does everything with files that an agent of root does, with the default launcher.conf. An attacker who controls
the agent gains nothing from these abilities of the launcher (docs/internals/launcher.md, "Files of tasks")."""
import errno
import functools
import http.server
import io
import json
import os
import pathlib
import pwd
import re
import shutil
import signal
import socket
import stat
import struct
import subprocess
import tarfile
import tempfile
import threading
import zipfile

import pytest

from launcher_client import Launcher
from lib import ROOT, Agent, cluster_start, launcher_allow, process_find_children, process_is_alive, traefik, wait_until
from lib.engine import Engine
from lib.installed import UNIT, USER, tls_context
from lib.sandbox import mount
from lib.vault import Vault

NOBODY = 65534
FOREVER = 'echo ready; exec sleep infinity'


def job_run(agent, name, script, *, task='', group='', kind='service', driver='exec', config='', user='nobody'):
    """Submits a job whose task t runs a script with the umask of a database."""
    agent.cli('job', 'run', '-detach', agent.job_file(f'''
job "{name}" {{
  type = "{kind}"
  group "g" {{
    {group}
    task "t" {{
      driver = "{driver}"
      user   = "{user}"
      config {{
        command = "/bin/sh"
        args    = ["-c", {json.dumps("umask 077; " + script)}]
        {config}
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
      {task}
    }}
  }}
}}
'''))


def job_start(agent, name, script, **settings):
    """Runs a script that then prints "ready" and continues to run. Returns the ID of the allocation."""
    job_run(agent, name, f'{script}; {FOREVER}', **settings)
    alloc = agent.wait_for_alloc(name)['ID']
    agent.wait_for_log(alloc, 'ready', '-task', 't')
    return alloc


def task_events(agent, alloc):
    return [(event['Type'], event['DisplayMessage']) for event in agent.get(f'/v1/allocation/{alloc}')['TaskStates']['t']['Events']]


def owner_and_mode(path):
    found = path.lstat()
    return found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)


def processes_named(name):
    found = subprocess.run(['pgrep', '-x', name], capture_output=True, text=True).stdout.split()
    return [int(pid) for pid in found if process_is_alive(pid)]


def wait_for_sleepers(agent):
    """Returns the processes of FOREVER. The shell prints "ready" before it becomes such a process."""
    return agent.until(lambda: processes_named('sleep'), 'the last program of the task')


# ---- reading ----
def test_private_files_are_served():
    """Commands list and read what a task keeps private, also after the launcher or the opener was killed. Secrets stay closed."""
    agent = Agent().start()
    alloc = job_start(agent, 'private', 'mkdir -p /local/db/sub; echo rows > /local/db/sub/table; ln -s db /local/link; '
                      'echo key > /secrets/key; ln -s ../../secrets/key /local/db/leak; ln -s /etc/shadow /local/db/out; '
                      'chmod 700 /alloc/logs')
    assert owner_and_mode(agent.data / f'alloc/{alloc}/t/local/db') == (NOBODY, NOBODY, 0o700)

    def check_reading():
        return agent.cli('alloc', 'fs', alloc, 't/local/db/sub/table') == 'rows\n'

    assert check_reading()
    assert agent.cli('alloc', 'logs', alloc) == 'ready\n'
    for folder in 'db/sub', 'link/sub':
        listed = agent.get(f'/v1/client/fs/ls/{alloc}?path=t/local/{folder}')
        assert [(file['Name'], file['Size'], file['FileMode']) for file in listed] == [('table', 5, '-rw-------')]
    for path, refusal in ('secrets/key', 'prohibited'), ('local/db/leak', 'prohibited'), ('local/db/out', 'escapes'):
        assert refusal in agent.cli('alloc', 'fs', alloc, f't/{path}', code=1)

    for victim in (lambda: process_find_children(agent.proc.pid, 'nomad-launcher')), (lambda: processes_named('nomad-opener')):
        before = processes_named('nomad-opener')
        os.kill(victim()[0], signal.SIGKILL)
        agent.until(lambda: check_reading() and (now := processes_named('nomad-opener')) != before and len(now) == 1, 'one new opener')
        agent.until(check_reading, 'the file from the new opener')
    agent.stop()
    wait_until(lambda: not processes_named('nomad-opener'), 'the end of the opener')


def test_templates_and_results_read_private_files():
    """A template reads a private source, an existing file of a template with `once` stays, and a private result is passed on."""
    agent = Agent(config='client {\n options = { "shared_templates.namespaces" = "default" }\n}').start()
    agent.cli('var', 'put', 'nomad/jobs/templates', 'word=first')
    alloc = job_start(agent, 'templates', 'cat /local/copy', group='''
    task "prepare" {
      driver = "exec"
      user   = "nobody"
      lifecycle {
        hook = "prestart"
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "umask 077; mkdir /alloc/in; echo source > /alloc/in/text"]
      }
    }''', task='''
      template {
        source      = "../alloc/in/text"
        destination = "local/copy"
      }
      template {
        data        = "{{ with nomadVar \\"nomad/jobs/templates\\" }}{{ .word }}{{ end }}"
        destination = "local/once"
        perms       = "600"
        uid         = 999
        gid         = 999
        once        = true
      }
      template {
        data        = "{{ with nomadVar \\"nomad/jobs/templates\\" }}{{ .word }}{{ end }}"
        destination = "local/always"
        gid         = 998
        change_mode = "noop"
      }''')
    local, tasks = agent.data / f'alloc/{alloc}/t/local', wait_for_sleepers(agent)
    assert agent.cli('alloc', 'logs', '-task', 't', alloc) == 'source\nready\n'
    assert owner_and_mode(local / 'once') == (999, 999, 0o600)
    assert owner_and_mode(local / 'always') == (0, 998, 0o644)
    agent.cli('var', 'put', '-force', 'nomad/jobs/templates', 'word=second')
    agent.until(lambda: (local / 'always').read_text() == 'second', 'the second value')
    agent.stop()
    agent.start()
    agent.cli('var', 'put', '-force', 'nomad/jobs/templates', 'word=third')
    agent.until(lambda: (local / 'always').read_text() == 'third', 'the third value')
    assert (local / 'once').read_text() == 'first' and processes_named('sleep') == tasks

    # A task that runs as the agent's user owns its templates, with and without a group.
    alloc = job_start(agent, 'own', 'cat local/plain local/grouped', driver='raw_exec', user='', task=''.join(
        f'template {{\n data = "{name} "\n destination = "local/{name}"\n perms = "600"\n {more}\n}}\n' for name, more in (('plain', ''), ('grouped', 'gid = 998'))))
    assert agent.cli('alloc', 'logs', alloc) == 'plain grouped ready\n'

    job_run(agent, 'result', 'echo 42 > /local/nomad-result; chmod 700 /local', kind='batch')
    alloc = agent.wait_for_alloc('result', 'complete')['ID']
    assert agent.get(f'/v1/allocation/{alloc}')['TaskStates']['t']['Result'] == '42'


def test_vault_token_survives_restart():
    """A task with a user gets its Vault token, and keeps token and process when the agent restarts. Lost secrets cause an event."""
    vault = Vault().start()
    agent = Agent(config=f'vault {{\n  enabled = true\n  address = "{vault.addr}"\n  default_identity {{\n    aud = ["vault.io"]\n'
                         '    ttl = "1h"\n  }\n}\n').start()
    vault.trust_agent(agent, 'path "secret/*" { capabilities = ["read"] }')
    alloc = job_start(agent, 'vault', 'cat /secrets/vault_token; echo', task='vault {}')
    folder, tasks = agent.data / f'alloc/{alloc}/t', wait_for_sleepers(agent)
    token = agent.cli('alloc', 'logs', alloc).split()[0]
    assert owner_and_mode(folder / 'secrets/vault_token') == (NOBODY, 0, 0o600)
    agent.until(lambda: owner_and_mode(folder / 'secrets/api.sock') == (NOBODY, 0, 0o600), "the task's own socket")
    agent.stop()
    expiry = vault.token_expiry(token)
    agent.start()
    agent.until(lambda: vault.token_expiry(token) != expiry, 'a renewal of the same token')
    assert (folder / 'secrets/vault_token').read_text() == token and processes_named('sleep') == tasks

    agent.stop()
    saved = folder / 'private/stores'
    assert json.loads(saved.read_text())['vault']['Token'] == token  # Earlier versions read this format.
    saved.write_text(saved.read_text().replace(token, token[::-1]))  # Root in a task can do this.
    agent.start()
    agent.until(lambda: 'damaged' in dict(task_events(agent, alloc))['Secrets Not Restored'], 'the event about the saved secrets')


# ---- writing ----
def test_artifacts_reach_every_destination():
    """Archives are unpacked into new folders, into secrets/, and again into a folder that the task has made private."""
    site = pathlib.Path(tempfile.mkdtemp())
    server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), functools.partial(http.server.SimpleHTTPRequestHandler, directory=site))
    threading.Thread(target=server.serve_forever, daemon=True).start()

    def publish(text):
        with tarfile.open(site / 'site.tar.gz', 'w:gz') as tar:
            page, link = tarfile.TarInfo('pages/page.txt'), tarfile.TarInfo('index')
            page.size, link.type, link.linkname = len(text), tarfile.SYMTYPE, page.name
            tar.addfile(page, io.BytesIO(text.encode()))
            tar.addfile(link)

    publish('one\n')
    (site / 'plain').write_text('plain\n')
    with zipfile.ZipFile(site / 'site.zip', 'w') as archive:
        archive.writestr('zipped', 'zipped\n')
    blocks = ''.join(f'artifact {{\n source = "http://127.0.0.1:{server.server_port}/{name}"\n destination = "{to}"\n {more}\n}}\n'
                     for name, to, more in (('site.tar.gz', 'local/site', 'chown = true\n refresh = "restart"'), ('site.zip', 'local/new/zip', 'chown = true'),
                                            ('site.tar.gz', 'secrets/site', ''), ('plain', 'secrets/file', '')))
    agent = Agent().start()
    alloc = job_start(agent, 'artifacts', 'cat /local/site/index /local/new/zip/zipped /secrets/site/index /secrets/file/plain; '
                      'touch /local/site/pages/mine; chmod 700 /local /local/site /local/site/pages', task=blocks)
    assert agent.cli('alloc', 'logs', alloc) == 'one\nzipped\none\nplain\nready\n'
    publish('two\n')
    agent.cli('alloc', 'restart', alloc)
    agent.wait_for_log(alloc, 'two\nzipped\none\nplain\nready\n')
    pages = agent.data / f'alloc/{alloc}/t/local/site/pages'
    assert sorted(os.listdir(pages)) == ['mine', 'page.txt'] and owner_and_mode(pages) == (NOBODY, NOBODY, 0o700)


@pytest.mark.parametrize('volumes_dir', ['alloc/host_volumes', 'volumes'])
def test_volume_of_a_container_user(volumes_dir):
    """The volume of the example shop belongs to a user whom the machine does not know, and is deleted with this user's files."""
    agent = Agent(config='client {\n  host_volumes_dir = "/var/lib/nomad/volumes"\n}' * (volumes_dir == 'volumes')).start()
    agent.cli('volume', 'create', str(ROOT / 'contrib/examples/shop/data.volume.hcl'))
    folder, = (agent.data / volumes_dir).iterdir()
    assert owner_and_mode(folder / 'data') == (999, 999, 0o700)
    (folder / 'data/orders').touch()
    agent.cli('volume', 'delete', '-type', 'host', folder.name)
    assert not folder.exists()


@pytest.mark.parametrize('volumes_dir', ['alloc/host_volumes', 'volumes'])
def test_local_user_cannot_reach_a_volume(volumes_dir):
    """The ID of a volume is public in /proc/PID/mountinfo, and a user of the node can have the same number as that of a container."""
    agent = Agent(config='client {\n  host_volumes_dir = "/var/lib/nomad/volumes"\n}' * (volumes_dir == 'volumes')).start()
    agent.cli('volume', 'create', str(ROOT / 'contrib/examples/shop/data.volume.hcl'))
    folder, = (agent.data / volumes_dir).iterdir()
    (folder / 'data').chmod(0o777)

    def is_open():
        return subprocess.run(['touch', folder / 'data/file'], user=NOBODY, group=NOBODY, extra_groups=[]).returncode == 0

    assert not is_open()
    if volumes_dir != 'volumes':
        agent.stop()
        folder.parent.chmod(0o711)  # as an earlier version has left it
        assert is_open()
        agent.start()
        agent.until(lambda: not is_open(), 'a closed folder')


def test_example_ingress_routes_to_a_container_with_a_volume():
    """The example ingress, whose files only its own user can read, serves a page that a container has written into the shop's volume."""
    engine = Engine().start()
    engine.create_image('busybox:1')
    traefik.create_image(engine)
    agent = Agent().start()
    agent.cli('volume', 'create', str(ROOT / 'contrib/examples/shop/data.volume.hcl'))
    agent.cli('job', 'run', '-detach', str(ROOT / 'contrib/examples/ingress.nomad.hcl'))
    job_run(agent, 'web', 'id -u > /data/index.html; exec httpd -f -p $NOMAD_PORT_http -h /data', driver='docker', user='999:999',
            config='image = "busybox:1"\n network_mode = "host"', task='volume_mount {\n volume = "data"\n destination = "/data"\n}', group='''
    network {
      port "http" {}
    }
    service {
      name     = "web"
      provider = "nomad"
      port     = "http"
      ingress {
        hosts = ["shop.localhost"]
      }
    }
    volume "data" {
      type   = "host"
      source = "shop-data"
    }''')
    agent.until(lambda: traefik.request(8080, 'shop.localhost') == (200, '999'), 'the page through the ingress', timeout=120)
    files = list((agent.data / f'alloc/{agent.wait_for_alloc("ingress")["ID"]}/traefik/secrets/ingress').glob('[!.]*'))
    assert {owner_and_mode(file) for file in files} == {(65532, 65532, 0o600)}


def test_user_of_an_image_reads_its_token():
    """A user whom only the image knows can read the token and write to the socket. For other users, both stay private."""
    engine = Engine().start()
    engine.create_image('busybox:1')
    (engine.dir / 'root/etc/passwd').write_text('only-here:x:4711:4711::/:/bin/sh\n')
    engine.create_image('users:1')
    agent = Agent().start()
    for name, user, expected in ('named', 'only-here', (0, 0, 0o644)), ('numbered', '4711', (4711, 0, 0o600)):
        alloc = job_start(agent, name, 'id -u; test -w /secrets/api.sock && cat /secrets/nomad_token', driver='docker', user=user,
                          config='image = "users:1"\n network_mode = "host"', task='identity {\n file = true\n}')
        token = agent.data / f'alloc/{alloc}/t/secrets/nomad_token'
        assert agent.cli('alloc', 'logs', alloc) == f'4711\n{token.read_text()}ready\n'
        assert owner_and_mode(token) == expected


# ---- migration ----
DATABASE = ('test -d /alloc/data/db && cat /alloc/data/db/rows /local/link || '
            '{ mkdir /alloc/data/db; echo rows > /alloc/data/db/rows; echo state > /local/state; ln -s state /local/link; }')
MIGRATE = 'ephemeral_disk {\n migrate = true\n sticky = true\n}'


def tree_describe(top):
    """Returns the names, owners, modes, contents and modification times of the migrated files of an allocation."""
    def describe(path):
        return owner_and_mode(path), path.is_file() and (path.read_bytes(), int(path.stat().st_mtime))

    paths = [path for folder in ('alloc/data', 't/local') for path in (top / folder, *(top / folder).rglob('*'))]
    return {str(path.relative_to(top)): os.readlink(path) if path.is_symlink() else describe(path) for path in paths}


def alloc_find_folder(agents, alloc):
    """Returns the agent that has an allocation, and the folder of the allocation."""
    return next((agent, agent.data / 'alloc' / alloc) for agent in agents if (agent.data / 'alloc' / alloc).exists())


def alloc_drain(server, alloc):
    """Drains the node of an allocation, and returns the ID of its successor when the task of that one is ready."""
    node = server.get(f'/v1/allocation/{alloc}')['NodeID']
    server.cli('node', 'drain', '-enable', '-yes', '-detach', node)
    successor = server.until(lambda: server.get(f'/v1/allocation/{alloc}')['NextAllocation'], 'a successor')
    server.wait_for_log(successor, 'ready')
    server.until(lambda: 'Started' in dict(task_events(server, successor)), 'the events of the successor on the server')
    server.cli('node', 'drain', '-disable', '-yes', node)
    return successor


def test_drain_keeps_data_owners_and_modes():
    """A disk moves from a client to a server that runs jobs and back, with access control and with certificates of both sides."""
    config = 'tls {\n  verify_https_client = true\n}'
    server = Agent(name='server', config=config)
    tls_context().load_cert_chain(server.etc / 'tls/cli.pem', server.etc / 'tls/cli-key.pem')
    agents = [server.start(), Agent(name='client', config=config, join=server).start()]
    server.until(lambda: [node['Status'] for node in server.get('/v1/nodes')] == ['ready'] * 2, 'two nodes')
    alloc = job_start(server, 'db', DATABASE, group=MIGRATE)
    _, top = alloc_find_folder(agents, alloc)
    for name, uid, gid, mode in ('container', 999, 999, 0o640), ('root', 0, 0, 0o400), ('large id', 3000000, 3000001, 0o755):
        (top / 'alloc/data/db' / name).write_bytes(os.urandom(5 << 20))
        os.chown(top / 'alloc/data/db' / name, uid, gid)
        (top / 'alloc/data/db' / name).chmod(mode)
    os.link(top / 'alloc/data/db/rows', top / 'alloc/data/db/checkpoint')
    (top / 't/local').chmod(0o1770)
    expected = tree_describe(top)
    for _ in agents:
        before, _ = alloc_find_folder(agents, alloc)
        alloc = alloc_drain(server, alloc)
        after, top = alloc_find_folder(agents, alloc)
        assert 'Disk Not Migrated' not in dict(task_events(server, alloc)) and after is not before
        assert server.cli('alloc', 'logs', alloc) == 'rows\nstate\nready\n'
        assert tree_describe(top) == expected
        assert not list(after.data.glob('alloc/*.download')) and not (top / '.disk').exists()


def test_migration_continues_after_a_restart():
    """The agent of the successor restarts while it waits for the predecessor. The next agent fetches the data."""
    (server,), clients = cluster_start(client_config='client {\n  max_kill_timeout = "5m"\n}')
    alloc = job_start(server, 'db', f"{DATABASE}; trap '' INT", group=MIGRATE, task='kill_timeout = "5m"')
    task, = wait_for_sleepers(server)
    server.cli('node', 'drain', '-enable', '-yes', '-detach', server.get(f'/v1/allocation/{alloc}')['NodeID'])
    successor = server.until(lambda: server.get(f'/v1/allocation/{alloc}')['NextAllocation'], 'a successor')
    server.until(lambda: 'Waiting for previous allocation' in dict(task_events(server, successor)), 'the wait of the successor')
    server.until(lambda: 'Killing' in dict(task_events(server, alloc)), 'the stop of the predecessor')
    agent, = (client for client in clients if client.name == server.get(f'/v1/allocation/{successor}')['NodeName'])
    agent.stop()
    os.kill(task, signal.SIGKILL)
    server.wait_for_alloc('db', 'complete')
    agent.start()
    assert server.wait_for_log(successor, 'ready') == 'rows\nstate\nready\n'


def test_failed_migration_is_reported_and_data_is_kept():
    """If the old node cannot send all files, the successor gets none of them and an event, and the old node does not collect them."""
    (server,), clients = cluster_start(client_config='client {\n  gc_max_allocs = 1\n  gc_interval = "100ms"\n}')
    alloc = job_start(server, 'db', DATABASE, group=MIGRATE)
    old, top = alloc_find_folder(clients, alloc)
    (top / 't/local' / ('deep/' * 130)).mkdir(parents=True)
    successor = alloc_drain(server, alloc)
    message = dict(task_events(server, successor))['Disk Not Migrated']
    assert alloc[:8] in message and 'cannot read all files' in message and old.name in message
    assert server.cli('alloc', 'logs', successor) == 'ready\n'
    # The garbage collection removes the oldest allocation first, so it would remove the data before this allocation.
    job_run(server, 'short', 'true', kind='batch', group=f'constraint {{\n attribute = "${{node.unique.name}}"\n value = "{old.name}"\n}}')
    short = server.wait_for_alloc('short', 'complete')['ID']
    server.until(lambda: not (old.data / 'alloc' / short).exists(), 'a garbage collection')
    assert (top / 'alloc/data/db/rows').read_text() == 'rows\n'


@pytest.mark.parametrize('enforce', ['false', 'true'])
def test_sticky_disk_keeps_private_files(enforce):
    """The successor on the same node gets the private files of a sticky disk. An enforced disk is copied, and another one is moved."""
    agent = Agent().start()
    alloc = job_start(agent, 'db', DATABASE, group=f'ephemeral_disk {{\n sticky = true\n enforce = {enforce}\n}}')
    os.utime(agent.data / 'alloc' / alloc / 'alloc/data/db/rows', (1e9, 1e9))
    expected = tree_describe(agent.data / 'alloc' / alloc)
    agent.cli('alloc', 'stop', '-detach', alloc)
    successor = agent.until(lambda: agent.get(f'/v1/allocation/{alloc}')['NextAllocation'], 'a successor')
    agent.wait_for_log(successor, 'rows\nstate\nready\n')
    assert tree_describe(agent.data / 'alloc' / successor) == expected


# ---- an attacker who controls the agent ----
class Attacker(Launcher):
    """A launcher with its opener. `victim` is a file of root outside of the data directories; `mine` is a folder of the agent's user."""

    def __init__(self):
        self.user, self.opener = pwd.getpwnam(USER), None
        top = pathlib.Path(tempfile.mkdtemp())
        top.chmod(0o755)
        self.victim = top / 'victim'
        self.victim.write_text('SECRET\n')
        self.victim.chmod(0o600)
        (top / 'agent').mkdir()
        launcher_allow(data_dirs=top / 'agent')
        self.below_mount = os.open(top / 'agent', os.O_PATH)
        super().__init__(top / 'agent')
        self.mine = self.alloc / 'a'

    def receive_answer(self, seq):
        if not self.opener:
            _, ((_, _, descriptor),), _, _ = self.socket.recvmsg(1, socket.CMSG_SPACE(4), socket.MSG_PEEK)
            self.opener = socket.socket(fileno=struct.unpack('i', descriptor)[0])
        return super().receive_answer(seq)

    def open(self, folder, path, flags=os.O_RDONLY):
        """Returns the descriptor from the opener, or the name of the error and the refusal."""
        self.opener.send(struct.pack('<I256s4096s', flags, str(folder).encode(), str(path).encode()))
        reply, descriptors, _, _ = socket.recv_fds(self.opener, 512, 1)
        if descriptors:
            with socket.socket(fileno=descriptors[0]) as channel:
                reply, descriptors, _, _ = socket.recv_fds(channel, 512, 1)
        code, refusal = struct.unpack('<i508s', reply)
        return descriptors[0] if descriptors else f'{errno.errorcode[-code]} {refusal.rstrip(bytes(1)).decode()}'.strip()

    def shell(self, script):
        """Runs a script as the agent's user, and returns its output."""
        return subprocess.run(['sh', '-c', script], cwd=self.mine, user=self.user.pw_uid, group=self.user.pw_gid, extra_groups=[],
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout

    def set_owners(self, *records):
        (self.mine / 'list').write_text(''.join(f'{record}\0' for record in records))
        return self.call('OWNERS', 'a', 'a/list')[0]

    def link_victim(self, name):
        """Creates a hard link in `mine`, through a descriptor that is older than the launcher's mount."""
        os.link(self.victim, f'alloc/a/{name}', dst_dir_fd=self.below_mount)

    def check_victim(self):
        assert owner_and_mode(self.victim) == (0, 0, 0o600) and self.victim.read_text() == 'SECRET\n'
        assert sorted(os.listdir(self.victim.parent)) == ['agent', 'victim']


def test_attacker_opens_only_files_of_tasks():
    """The opener leaves the folder of the allocations on no path, opens no devices, and opens nothing for writing."""
    attacker = Attacker()
    attacker.shell(f'ln -s {attacker.victim} absolute; ln -s ../../../victim relative; ln -s ../../.. up; mkfifo pipe')
    os.mknod(attacker.mine / 'device', stat.S_IFCHR | 0o600, os.makedev(1, 3))
    for folder, path, refusal in (('a', '../../../victim', 'EXDEV'), ('a', attacker.victim, 'EXDEV'), ('../..', 'victim', 'EXDEV'),
                                  (attacker.victim.parent, 'victim', 'EINVAL'), ('a', 'absolute', 'EXDEV'), ('a', 'relative', 'EXDEV'),
                                  ('a/up', 'victim', 'ELOOP'), ('a', 'device', errno.errorcode[errno.ENOTSUP]),
                                  ('a', 'pipe', errno.errorcode[errno.ENOTSUP])):
        assert attacker.open(folder, path) == refusal, (folder, path)
    assert attacker.call('WRITE', 'a/private', '', v=(0o600, 0), data=b'task')[0] == 0
    descriptor = attacker.open('a', 'private', os.O_RDWR | os.O_TRUNC)
    assert os.read(descriptor, 9) == b'task'
    with pytest.raises(OSError):
        os.write(descriptor, b'changed')
    launcher_allow(data_dirs=f'!{attacker.folder}')
    assert "not allowed by 'data_dirs'" in attacker.open('a', 'private')


def test_attacker_gets_no_file_through_a_hard_link():
    """The kernel refuses the link. If it is set to allow such links, the launcher neither opens files nor changes their owners."""
    attacker = Attacker()
    attacker.link_victim('link')
    assert 'not permitted' in attacker.shell('ln link second')
    assert attacker.call('CHOWN', 'a/link', USER)[0] == -errno.EMLINK
    assert attacker.call('CHOWN', 'a', USER)[0] == 0
    assert attacker.set_owners(f'{attacker.user.pw_uid} 0 666 link') == -errno.EMLINK
    # The setting belongs to the whole machine, so the test only covers its file.
    (attacker.data / 'setting').write_text('0\n')
    subprocess.run(['mount', '--bind', attacker.data / 'setting', '/proc/sys/fs/protected_hardlinks'], check=True)
    assert 'fs.protected_hardlinks=1' in attacker.open('a', 'link')
    assert 'fs.protected_hardlinks=1' in attacker.call('CHOWN', 'a/logs', USER)[1]
    assert attacker.set_owners('0 0 755 logs') == -errno.EACCES
    attacker.check_victim()


def test_attacker_gains_nothing_from_owners():
    """No request leaves a program with the rights of another user or group, a link of another user, or a device of the agent."""
    attacker = Attacker()
    agent = attacker.user.pw_uid
    attacker.shell(f'for x in one two three; do cp /usr/bin/id $x; chmod 6755 $x; done; mkdir tree shared; cp -p one tree; chmod 2777 shared;'
                   f'ln -s {attacker.victim} link; ln -s {attacker.victim} tree/link; ln -s ../../.. up')
    os.mknod(attacker.mine / 'tree/device', stat.S_IFCHR | 0o600, os.makedev(1, 3))
    for request in ('a/one', '0:0'), ('a/tree', '999:0'), ('a/shared', f'{agent}:0'):
        assert attacker.call('CHOWN', *request)[0] == 0
    assert attacker.call('WRITE', 'a/written', '999:0', v=(0o6755, 0), data=pathlib.Path('/usr/bin/id').read_bytes())[0] == 0
    assert attacker.set_owners('0 0 6755 two', f'{agent} 0 2755 three', '0 0 666 link') == 0
    attacker.shell('chmod g+s three; perl -e \'use Fcntl; umask 0; sysopen(F, "shared/new", O_CREAT | O_WRONLY, 02755)\'; cat one > shared/new')
    for program in 'one', 'two', 'three', 'tree/one', 'written', 'shared/new':
        assert attacker.shell(f'./{program}') == attacker.shell('id'), program
        assert not (attacker.mine / program).stat().st_mode & 0o6000, program
    for request in ('a/link', '0:0'), ('a/tree/device', USER):
        assert attacker.call('CHOWN', *request)[0] == -errno.EPERM
    for path in 'tree/device', 'up/victim', '../../../victim', attacker.victim:
        assert attacker.set_owners(f'{agent} 0 666 {path}') < 0, path
    assert [owner_and_mode(attacker.mine / name)[0] for name in ('link', 'tree/link', 'tree/device')] == [agent, agent, 0]
    attacker.check_victim()


def test_attacker_moves_no_file_out():
    """Moving files follows no link, and a copy gives the agent neither a file of another user nor a link of root."""
    attacker = Attacker()
    assert attacker.call('FOLDERS', 'a/memory', '', f'{0o700} {1 << 20}')[0] == 0
    attacker.shell(f'mkdir -p from/up to; echo changed > from/up/victim; ln -s {attacker.victim.parent} to/up; ln -s {attacker.victim.parent} up;'
                   'cp /usr/bin/id program; chmod 6755 program; ln -s /etc/shadow link')
    for request in ('a/from/up', 'a/up/new'), ('a/from/up', '../..'), ('a/from/up/victim', '../../victim'), ('a/up/victim', 'a/stolen'):
        assert attacker.call('MERGE', *request)[0] < 0, request
    assert attacker.call('MERGE', 'a/from', 'a/to')[0] == 0
    assert not (attacker.mine / 'to/up').is_symlink() and (attacker.mine / 'to/up/victim').read_text() == 'changed\n'
    for name, mode in ('program', 0o755), ('link', 0o777):
        assert attacker.call('MERGE', f'a/{name}', f'a/memory/{name}')[0] == 0
        assert owner_and_mode(attacker.mine / 'memory' / name) == (attacker.user.pw_uid, attacker.user.pw_gid, mode)
    attacker.link_victim('hard')
    assert attacker.call('MERGE', 'a/hard', 'a/memory/copy')[0] == -errno.EXDEV
    attacker.check_victim()


def test_attacker_has_no_volumes_outside_of_data_dirs():
    """The launcher creates and deletes volumes only in folders of the agent's user that data_dirs allows."""
    attacker = Attacker()
    top = attacker.victim.parent
    attacker.shell(f'ln -s {top} up')
    for folder, name, refusal in ((top, 'victim', "not allowed by 'data_dirs'"), (attacker.mine / 'up', 'victim', "not allowed by 'data_dirs'"),
                                  (attacker.folder, 'data', "must belong to the agent's user"), (attacker.mine, 'up/victim', 'cannot'),
                                  (attacker.mine, '../../../victim', 'cannot')):
        assert refusal in attacker.call('VOLUME_CREATE', f'{name}-new', USER, folder, v=(0o777, 0))[1], (folder, name)
        assert refusal in attacker.call('VOLUME_REMOVE', name, folder)[1], (folder, name)
    attacker.check_victim()


def test_attacker_learns_no_names_in_closed_folders():
    """Refusals are the same for names that exist in a closed folder and for others, and show no targets of links."""
    attacker = Attacker()
    closed = pathlib.Path(tempfile.mkdtemp())
    (closed / 'hidden').mkdir()
    (closed / 'link').symlink_to('hidden')
    resident = subprocess.Popen(['sleep', 'infinity'], cwd=closed / 'hidden')
    for request in ('VOLUME_CREATE', 'name', USER), ('VOLUME_REMOVE', 'name'):
        for end in '', '/..':
            answers = [attacker.call(*request, f'{closed}/{name}{end}')[1].replace(f'/{name}', '/NAME') for name in ('hidden', 'link', 'missing')]
            assert answers[0] and answers == [answers[0]] * 3
        code, refusal, _, _ = attacker.call(*request, f'/proc/{resident.pid}/cwd')
        assert code < 0 and 'hidden' not in refusal
    (closed / 'link').unlink()
    (closed / 'data').symlink_to('hidden')
    with pytest.raises(RuntimeError, match=f"'{closed}/data' is not allowed"):
        Launcher(closed)


# ---- the data directories are mount points ----
def mounts_list(top, process='self'):
    """Returns the mount points at and below a folder."""
    points = [line.split()[1] for line in pathlib.Path(f'/proc/{process}/mounts').read_text().splitlines()]
    return [point for point in points if pathlib.Path(point).is_relative_to(top)]


def test_attacker_moves_nothing_of_root_to_shared_folders():
    """Neither a requested file of root nor the folder in which the launcher works can leave data_dirs."""
    attacker = Attacker()
    shared = attacker.victim.parent / 'shared'
    shared.mkdir()
    shared.chmod(0o1777)
    shutil.chown(attacker.folder, USER)
    assert attacker.call('WRITE', 'a/file', '0:0', v=(0o666, 0), data=b'chosen')[0] == 0
    assert attacker.call('MKDIR', 'a/folder', '0:0', v=(0o777, 0))[0] == 0
    for call, path in ('rename', 'file'), ('link', 'file'), ('rename', 'folder'), ('rename', attacker.alloc):
        assert attacker.shell(f"""perl -e '{call}("{path}", "{shared}/taken") or print $!'""") == os.strerror(errno.EXDEV), (call, path)
    # In its own namespaces, the attacker can neither remove the mount nor look below it.
    attacker.shell(f"""unshare -Urm sh -c 'umount -l {attacker.folder}; mount --bind {shared.parent} /mnt; cd /mnt || exit;
                       ln agent/alloc/a/file shared; ln {attacker.mine}/file {shared}'""")
    assert not os.listdir(shared)

    # The folder leaves data_dirs together with a parent folder, which a careless operator could let the agent rename.
    shared.parent.rename(f'{shared.parent}-moved')
    assert "not allowed by 'data_dirs'" in attacker.call('MKDIR', '.', '0:0', v=(0o700, 0))[1]
    assert "not allowed by 'data_dirs'" in attacker.open('a', 'file')


def test_service_mounts_the_data_directory_first():
    """The unit mounts the folder once, keeps the operator's mounts visible, and the removal of the package deletes the folder."""
    data = pathlib.Path('/var/lib/nomad')
    command = re.search(r'^ExecStartPre=-(.*)$', UNIT.read_text(), re.M)[1].split()
    launcher_allow(data_dirs='/var/lib/missing /srv/disks')
    mount('srv', '/srv', 'tmpfs', options='mode=755')
    os.makedirs('/srv/disks/one')
    mount('disk', '/srv/disks/one', 'tmpfs')
    pathlib.Path('/srv/disks/one/file').touch()
    for _ in range(2):
        subprocess.run(command, user=USER, group=USER, extra_groups=[], check=True)
        assert mounts_list(data) == [str(data)]
    assert os.statvfs(data).f_flag & os.ST_NOSUID and os.statvfs(data).f_flag & os.ST_NODEV
    assert '/srv/disks' in mounts_list('/srv') and os.listdir('/srv/disks/one') == ['file']
    subprocess.run(['/var/lib/dpkg/info/nomad.postrm', 'purge'], check=True)
    assert not data.exists()


def test_tasks_run_below_the_mount_of_the_launcher():
    """Secrets are mounted once, reach the mount namespace of a container engine, and are removed with the allocation."""
    top = pathlib.Path(tempfile.mkdtemp())
    shutil.chown(top, USER, USER)
    top.chmod(0o755)
    launcher_allow(data_dirs=top)
    engine = subprocess.Popen(['unshare', '--mount', '--propagation=slave', 'sh', '-c', 'echo; exec sleep infinity'], stdout=subprocess.PIPE)
    engine.stdout.readline()
    agent = Agent(config=f'client {{\n  alloc_dir = "{top}/alloc"\n}}').start()
    alloc = job_start(agent, 'secret', 'cat /secrets/word > /dev/null && cat /secrets/word',
                      task='template {\n data = "word "\n destination = "secrets/word"\n}')
    agent.stop()
    agent.start()
    assert agent.cli('alloc', 'logs', alloc) == 'word ready\n'
    mounts = mounts_list(top)
    assert {str(top), f'{top}/alloc/{alloc}/t/secrets'} <= set(mounts) and len(set(mounts)) == len(mounts)
    assert sorted(mounts_list(top, engine.pid)) == sorted(mounts)
    agent.cli('job', 'stop', '-detach', 'secret')
    agent.until(lambda: agent.put('/v1/client/gc') is not None and not (top / 'alloc' / alloc).exists(), 'the removal of the allocation')
    assert mounts_list(top) == mounts_list(top, engine.pid) == [str(top)]
