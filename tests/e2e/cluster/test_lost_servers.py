# SPDX-License-Identifier: Apache-2.0
"""A client keeps its tasks and their data while its servers are empty or have an older state."""
import json
import pathlib
import shutil
import subprocess

import pytest

from lib import BUILD, PlainAgent, check_equal, cluster_start, fail_unless
from lib.real_nomad import RealNomad

JOB = '''
job "db" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $$ >>../alloc/data/pids; exec sleep 600"]
      }
      template {
        data        = "{{ range nomadVarList }}{{ with nomadVar .Path }}{{ .word }}{{ end }}{{ end }}"
        destination = "local/word"
        splay       = "0s"
      }
    }
  }
}
'''


class Task:
    """Runs the job. Its task restarts if its variable changes or disappears."""

    def __init__(self, server, client, job=JOB):
        self.server = server
        server.cli('var', 'put', 'nomad/jobs/db', 'word=first')
        server.cli('job', 'run', '-detach', server.job_file(job))
        self.alloc_id = server.wait_for_alloc('db')['ID']
        self.folder = client.dir / 'data/alloc' / self.alloc_id
        self.pids = server.until((self.folder / 'alloc/data/pids').read_text, 'the process ID of the task')
        self.process = pathlib.Path('/proc', self.pids.strip())

    def check_untouched(self):
        fail_unless(self.process.exists(), 'the task has ended')
        check_equal((self.folder / 'alloc/data/pids').read_text(), self.pids)
        check_equal((self.folder / 't/local/word').read_text(), 'first')

    def wait_until_reachable(self):
        self.server.until(lambda: self.server.cli('alloc', 'fs', self.alloc_id, 'alloc/data/pids', code=None) == self.pids,
                          'the server reaches the client', 120)

    def wait_until_deleted(self):
        self.server.until(lambda: not self.process.exists() and not self.folder.exists(), 'the client deletes the allocation', 120)


def client_wait_for_rejection(client, reason, count=1):
    """Waits until `count` runs of the agent have reported the reason."""
    client.until(lambda: sum('waits for its cluster' in line and reason in line for line in client.log.read_text().splitlines()) >= count,
                 f'the client reports "{reason}"', 120)


def client_restart(client):
    client.stop()
    client.spawn()


def test_no_server_is_left():
    """Follows "If no server is left" in docs/CLUSTER.md, with a restart of the client and a garbage collection between the steps."""
    (server,), (client,) = cluster_start(clients=1)
    task = Task(server, client)
    server.cli('operator', 'snapshot', 'save', 'last.snap')
    (client.data / 'client/accept-servers').touch()  # left over from an earlier incident
    server.kill()
    shutil.rmtree(server.data / 'server')
    server.token = ''
    server.spawn().until(lambda: server.get('/v1/status/leader'), 'a leader')
    client_wait_for_rejection(client, 'the servers')
    client_restart(client)
    client_wait_for_rejection(client, 'the servers', 2)
    server.token = json.loads(server.cli('acl', 'bootstrap', '-json'))['SecretID']
    server.cli('system', 'gc')
    check_equal(server.get('/v1/nodes'), [])
    task.check_untouched()

    server.cli('operator', 'snapshot', 'restore', 'last.snap')
    server.token = server.management_token
    task.wait_until_reachable()
    task.check_untouched()
    server.cli('var', 'put', '-force', 'nomad/jobs/db', 'word=second')
    server.until(lambda: (task.folder / 't/local/word').read_text() == 'second', 'the template follows the restored cluster', 120)


@pytest.mark.parametrize('remedy', ['accept', pytest.param('restore', marks=pytest.mark.full)])
def test_older_disk_of_only_server(remedy):
    (server,), (client,) = cluster_start(clients=1)
    server.stop()
    subprocess.run(['cp', '--archive', server.data / 'server', server.data / 'copy'], check=True)
    server.start()
    task = Task(server, client)
    volume = server.put('/v1/volume/host/create', {'Volume': {'Name': 'files', 'PluginID': 'mkdir'}})['Volume']
    server.cli('operator', 'snapshot', 'save', 'last.snap')
    index = int(server.get('/v1/agent/self')['stats']['raft']['applied_index'])
    client_restart(client)
    client.until(client.node_is_ready, 'the client accepts the same server')
    server.kill()
    shutil.rmtree(server.data / 'server')
    (server.data / 'copy').rename(server.data / 'server')
    server.start(node=False)
    client_wait_for_rejection(client, 'an older state')

    print('# the client still waits when the index of the server has overtaken the lost one')
    client.stop()
    for number in range(index + 10):
        server.put('/v1/var/filler', {'Items': {'number': str(number)}})
    server.stop()
    server.start(node=False)
    reported = client.log.read_text().count('waits for its cluster')
    client.spawn()
    client_wait_for_rejection(client, 'an older state', reported + 1)
    task.check_untouched()
    if remedy == 'restore':
        server.cli('operator', 'snapshot', 'restore', 'last.snap')
        task.wait_until_reachable()
        task.check_untouched()
        return

    (client.data / 'client/accept-servers').touch()
    task.wait_until_deleted()
    fail_unless(not (client.data / 'client/accept-servers').exists(), 'the file would also accept the next servers')
    request = {'Volume': {name: volume[name] for name in ('Name', 'NodeID', 'HostPath')}}
    check_equal(server.put('/v1/volume/host/register', request)['Volume']['ID'], volume['ID'])
    check_equal(server.get(f'/v1/volume/host/{volume["ID"]}')['State'], 'ready')


@pytest.mark.full
def test_servers_of_nomad():
    """The client is a plain agent, because Nomad's server has no TLS here."""
    server = RealNomad('server {\n  enabled = true\n  bootstrap_expect = 1\n}')
    server.config.write_text(server.config.read_text().replace('enabled           = true', 'enabled = false'))
    client = PlainAgent(BUILD, dev=False, config='''
advertise { http = "127.0.0.1" }
client { network_interface = "lo" }
plugin "raw_exec" {
  config { enabled = true }
}''')
    client.args = ['-client', f'-data-dir={client.dir}/data', f'-servers={server.ip}:{server.rpc}']
    server.start(node=False)
    server.until(lambda: server.get('/.well-known/jwks.json')['keys'], 'the first key')
    client.start()
    # Templates are not protected from these servers (docs/GAPS.md).
    task = Task(server, client, JOB.replace('splay       = "0s"', 'once = true'))
    server.cli('operator', 'snapshot', 'save', server.dir / 'last.snap')
    server.kill()
    shutil.rmtree(server.dir / 'data/server')
    server.start(node=False)
    client_wait_for_rejection(client, 'deny the identity')
    task.check_untouched()
    server.cli('operator', 'snapshot', 'restore', server.dir / 'last.snap')
    task.wait_until_reachable()
    task.check_untouched()
