# SPDX-License-Identifier: Apache-2.0
"""'nomad cluster create' and 'nomad cluster join' create a secure cluster without changes of files. Each machine is a network namespace with its
own address."""
import json
import os
import re
import shutil
import signal
import subprocess
import time

import pytest

from lib import PROGRAM, Failure, check_contains, wait_until
from lib.hosts import Machine

JOB = '''
job "hello" {
  type = "batch"
  group "g" {
    task "t" {
      driver = "exec"
      config {
        command = "/bin/echo"
        args    = ["all together"]
      }
      resources {
        cpu    = 10
        memory = 20
      }
    }
  }
}
'''


VALID_S = 90  # the first certificates expire during the test, but not before the agents have started


class Invitation:
    """A command that prints a join token and waits until all expected machines have used it."""

    def __init__(self, m, *args):
        self.out = m.dir / f'invitation-{args[0]}'
        with open(self.out, 'wb') as out:
            self.proc = subprocess.Popen(m.command_line(PROGRAM, 'cluster', *args), stdout=out, stderr=out, umask=0o077)
        self.token = wait_until(self.find_token, 'a join token', stop=self.find_error)

    def find_error(self):
        return self.proc.poll() is not None and f'the command has ended with {self.proc.returncode}: {self.text()}'

    def find_token(self):
        return re.search(r'^ +nomad cluster join (\S+)$', self.text(), re.M)[1]

    def text(self):
        return self.out.read_text()

    def wait_for_end(self):
        """Waits until the command has ended successfully, and returns its output."""
        if self.proc.wait(60) != 0:
            raise Failure(f'the command has ended with {self.proc.returncode}: {self.text()}')
        return self.text()


def check_wrong_tokens(invitation, m):
    """Machines with a wrong join token are rejected and get no files. The correct token can still be used."""
    pin, rest = invitation.token.split('-')
    check_contains(m.join('hello', code=1), 'This is not a join token')
    check_contains(m.join(f'{pin}-{"0" * 32}@{rest.split("@")[1]}', code=1), 'the join token is wrong, or belongs to an earlier invitation')
    check_contains(m.join(f'{"0" * 64}-{rest}', code=1), 'did not create this join token')
    if (m.etc / 'cluster.json').exists() or list((m.etc / 'tls').iterdir()):
        raise Failure('a rejected machine has files of the cluster')


def check_file_modes(m):
    """All users can read the certificates. Only root can read the secrets, and the agent's user those that it needs."""
    for path in [*m.etc.glob('env'), m.etc / 'cluster.json', *m.etc.glob('tls/*')]:
        mode = path.stat().st_mode & 0o777
        if path.name in ('ca.pem', 'issuer.pem', 'agent.pem', 'cli.pem'):
            assert (path.owner(), mode) == ('root', 0o644), path
        elif path.name in ('cluster.json', 'agent-key.pem', 'issuer-key.pem'):
            assert (path.owner(), path.group(), mode) == ('root', 'nomad', 0o640), path
        else:
            assert (path.owner(), mode) == ('root', 0o600), path


def environment_read(m):
    return dict(re.findall(r'^export (\w+)=(.*)$', (m.etc / 'env').read_text(), re.M))


def check_renewal(machines, ask):
    """The first certificates expire. The agents have renewed them, and restarted agents use the new ones."""
    for m in machines:
        wait_until(lambda m=m: is_expired(m.etc / 'tls/agent.pem'), 'the expiry of the first certificate', VALID_S + 30)
        if is_expired(m.data / 'certificate.pem'):
            raise Failure(f'{m.name}: the certificate was not renewed in time')
        check_file_modes(m)
    for m in machines[2:]:  # a server and a client
        os.killpg(m.agent.pid, signal.SIGKILL)
        m.agent.wait()
        m.start()

    def all_there():
        nodes = ask('/v1/nodes')
        servers = ask('/v1/operator/autopilot/health')
        return len([n for n in nodes if n['Status'] == 'ready']) == 4 and servers and servers['Healthy']
    wait_until(all_there, 'four ready nodes and healthy servers')


def forget_other_servers(client, server):
    """Leaves only one server in the configuration of a client, as if it had joined before the other servers."""
    path = client.etc / 'cluster.json'
    config = json.loads(path.read_text())
    if len(config['client']['servers']) != 3:
        raise Failure(f'the configuration of the client does not contain all servers: {config["client"]}')
    config['client']['servers'] = [server.ip]
    path.write_text(json.dumps(config))


def check_loss_of_first_server(a, b, d, e):
    """Another server replaces the first one after one file is copied to it. Clients find the other servers by themselves."""
    env = environment_read(a)
    keyring = ('operator', 'gossip', 'keyring')
    old = json.loads((a.etc / 'cluster.json').read_text())['server']['encrypt']
    new = a.cli(*keyring, 'generate').strip()
    wait_until(lambda: json.loads(a.cli('operator', 'api', '/v1/agent/keyring/list', env=env))['Keys'] == {old: 3}, 'answers of three servers')
    for op, key in ('install', new), ('use', new), ('remove', old):
        a.cli(*keyring, op, key, env=env)
    check_contains(b.cli('cluster', 'invite', '-servers=1', code=1), 'copy your backup of its ca-key.pem')
    shutil.copy(a.etc / 'tls/ca-key.pem', b.etc / 'tls/ca-key.pem')
    for m in a, d:
        os.killpg(m.agent.pid, signal.SIGKILL)
        m.agent.wait()
    before = len(d.log.read_text())
    d.start()
    invitation = Invitation(b, 'invite', '-servers=1')
    e.join(invitation.token)
    invitation.wait_for_end()
    check_file_modes(b)
    e.start()
    env = environment_read(b)

    def list_ready_nodes():
        nodes = json.loads(b.cli('operator', 'api', '/v1/nodes', env=env, code=None) or '[]')
        return {n['Name'] for n in nodes if n['Status'] == 'ready'}
    wait_until(lambda: e.name in list_ready_nodes(), 'a ready node on the new server')
    wait_until(lambda: re.search(rf'^{e.name}\.global .* alive ', b.cli('server', 'members', env=env), re.M),
               'the new server among the members')
    wait_until(lambda: 'node is ready' in d.log.read_text()[before:], 'a ready node on the restarted client')


def is_expired(pem):
    """Returns whether a certificate has expired. True if the file does not exist."""
    return subprocess.run(['openssl', 'x509', '-checkend', '0', '-noout', '-in', pem], capture_output=True,
                          check=False).returncode != 0


@pytest.mark.timeout(600)
def test_three_machines():
    """Three servers that also run jobs form a cluster, a client joins later, certificates are renewed, and the first server is replaced."""
    all_, invitations = [Machine(number) for number in range(1, 6)], []
    a, b, c, d, e = all_
    began = time.monotonic()
    invitations.append(Invitation(a, 'create', f'-address={a.ip}', f'-valid={VALID_S}s'))
    token = invitations[0].token
    check_wrong_tokens(invitations[0], b)
    check_contains(b.join(token, '-client', code=1), 'cannot be used for another client')
    b.name = a.name
    check_contains(b.join(token, code=1), f"the server {a.ip} has the name '{a.name}', too")
    b.name = b.ns
    b.join(token)
    check_contains(b.join(token, code=1), 'already belongs to a cluster')
    c.join(token)
    check_contains(invitations[0].wait_for_end(), 'The configuration is complete')
    check_contains(d.join(token, '-client', code=1), 'The join token was used or has expired')
    for m in a, b, c:
        check_file_modes(m)
        m.start()
    env = environment_read(a)

    def query_api(path):
        out = a.cli('operator', 'api', path, code=None, env=env)
        try:
            return json.loads(out)
        except ValueError:
            return []

    wait_until(lambda: len([n for n in query_api('/v1/nodes') if n['Status'] == 'ready']) == 3, 'three ready nodes')
    wait_until(lambda: sum(p['Voter'] for p in query_api('/v1/operator/raft/configuration')['Servers']) == 3, 'three voters')
    a.cli('job', 'run', '-', env=env, text=JOB)
    wait_until(lambda: a.cli('alloc', 'logs', '-job', 'hello', env=env, code=None) == 'all together\n', 'the output of the job')
    print(f'the first job has run after {time.monotonic() - began:.1f} s')
    check_contains(a.cli('node', 'status', env={**env, 'NOMAD_TOKEN': ''}, code=1), '403')

    invitations.append(Invitation(a, 'invite', '-clients=1'))
    check_contains(d.join(token, '-client', code=1), 'earlier invitation')
    d.join(invitations[1].token, '-client')
    invitations[1].wait_for_end()
    check_file_modes(d)
    if 'BEGIN' in (d.etc / 'cluster.json').read_text() or (d.data / 'server').exists():
        raise Failure('the client has secrets or data of servers')
    forget_other_servers(d, a)
    d.start()
    wait_until(lambda: len([n for n in query_api('/v1/nodes') if n['Status'] == 'ready']) == 4, 'four ready nodes')
    check_renewal(all_[:4], query_api)
    check_loss_of_first_server(a, b, d, e)


def test_input_and_existing_files():
    """'cluster create' refuses names that no machine can use, keeps the key of an authority, and reports what it replaces or continues."""
    m = Machine(1)
    create, aliases = ('cluster', 'create', '-servers=1'), ['-alias=fd00::1', *(f'-alias=name{i}.example' for i in range(31))]
    for options in ['-address=0.0.0.0'], ['-address=::'], ['-alias=lb:4646'], [*aliases, '-alias=more']:
        m.cli(*create, *options, code=1)
    (m.etc / 'tls').mkdir()
    (m.data / 'server/raft').mkdir(parents=True)
    shutil.chown(m.data / 'server', 'nomad')
    key = m.etc / 'tls/ca-key.pem'
    key.write_text('kept')
    check_contains(m.cli(*create, code=1), 'would replace this key')
    assert key.read_text() == 'kept'
    key.rename(m.etc / 'tls/agent-key.pem')
    check_contains(m.cli(*create, *aliases), 'replaces /etc/nomad/tls/agent-key.pem', 'the state of an earlier server')
    assert b'name30.example' in subprocess.check_output(['openssl', 'x509', '-text', '-in', m.etc / 'tls/agent.pem'])
    for path in m.etc / 'cluster.json', m.etc / 'tls', m.data / 'server':  # the remedy of the warning
        shutil.move(path, m.dir / f'old-{path.name}')
    assert 'earlier server' not in m.cli(*create)
    assert (m.data / 'server/acl-bootstrap-token').read_text() in (m.etc / 'env').read_text()


@pytest.mark.parametrize('reads_other_folder', [False, True])
def test_start_applies_configuration(reads_other_folder):
    """-start restarts the service, unless the service reads another configuration. A script replaces systemctl."""
    m = Machine(1)
    calls, systemctl = m.dir / 'calls', m.dir / 'systemctl'
    calls.touch()
    systemctl.write_text(f'#!/bin/sh\necho "$@" >>{calls}\n')
    systemctl.chmod(0o755)
    os.makedirs('/run/systemd/system', exist_ok=True)
    if reads_other_folder:
        os.makedirs('/etc/systemd/system/nomad.service.d', exist_ok=True)
        open('/etc/systemd/system/nomad.service.d/00-nomad.d.conf', 'w').close()
    m.cli('cluster', 'create', '-servers=1', '-start', code=int(reads_other_folder), env={'PATH': f'{m.dir}:{os.environ["PATH"]}'})
    assert calls.read_text() == ('' if reads_other_folder else 'enable nomad.service\nrestart nomad.service\n')
