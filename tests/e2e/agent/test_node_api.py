# SPDX-License-Identifier: Apache-2.0
"""Requests to the HTTP API that a node answers: commands in tasks, files, ephemeral disks, signals and metadata. Agents
forward them to each other."""
import base64
import io
import json
import pathlib
import signal
import socket
import struct
import tarfile
import urllib.error
import urllib.parse

import pytest

from lib import BUILD, Agent, Failure, PlainAgent, cluster_start, fail_unless, wait_until

JOB = '''
job "api" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "trap 'echo got INT' INT; trap 'echo got USR1' USR1; echo data > $NOMAD_ALLOC_DIR/data/kept; while :; do sleep 0.1; done"]
      }
      action "hello" {
        command = "/bin/echo"
        args    = ["hello"]
      }
      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
'''


class Socket:
    """A WebSocket that sends and receives short JSON objects."""

    def __init__(self, agent, path):
        self.sock = agent.connect()
        self.sock.sendall(f'GET {path} HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nX-Nomad-Token: {agent.token}\r\n'
                          'Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: bm9tYWQgYWxsb2MgZXhlYw==\r\n\r\n'.encode())
        self.buf = b''
        while b'\r\n\r\n' not in self.buf:
            self.buf += self.sock.recv(4096)
        head, self.buf = self.buf.split(b'\r\n\r\n', 1)
        fail_unless(b' 101 ' in head, f'the agent does not open a WebSocket: {head[:200]}')

    def read_bytes(self, n):
        while len(self.buf) < n:
            more = self.sock.recv(65536)
            if not more:
                return None
            self.buf += more
        out, self.buf = self.buf[:n], self.buf[n:]
        return out

    def send_object(self, obj):
        data = json.dumps(obj).encode()
        fail_unless(len(data) < 126, 'the object does not fit into a short frame')
        self.sock.sendall(bytes([0x81, 0x80 | len(data), 0, 0, 0, 0]) + data)

    def read_frame(self, timeout=60):
        """Returns the next object, ('close', code, reason), or None after the timeout."""
        self.sock.settimeout(timeout)
        try:
            head = self.read_bytes(2)
        except TimeoutError:
            return None
        fail_unless(head, 'the connection ended without a close frame')
        n = head[1] & 127
        if n == 126:
            n = struct.unpack('>H', self.read_bytes(2))[0]
        data = self.read_bytes(n)
        if head[0] & 15 == 8:
            return 'close', struct.unpack('>H', data[:2])[0], data[2:].decode()
        return json.loads(data)


def job_start(agent):
    """Submits the job, and returns the ID of its allocation when the task has written its file."""
    agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    alloc = agent.wait_for_alloc('api')['ID']
    agent.until(lambda: agent.get(f'/v1/client/fs/cat/{alloc}?path=/alloc/data/kept') == 'data\n', 'the file of the task')
    return alloc


def exec_path(alloc, *argv, tty=False, task='t'):
    return (f'/v1/client/allocation/{alloc}/exec?task={task}&tty={str(tty).lower()}&command='
            + urllib.parse.quote(json.dumps(argv)))


def check_exec(agent, alloc):
    """Checks the frames with which an agent answers commands in a task."""
    s = Socket(agent, exec_path(alloc, '/bin/sh', '-c', 'echo out; exit 7'))
    fail_unless(base64.b64decode(s.read_frame()['stdout']['data']) == b'out\n', 'the output of the command is wrong')
    fail_unless(s.read_frame(timeout=0.5) is None, 'the exec session ended before its input')
    s.send_object({'stdin': {'close': True}})
    last = [s.read_frame() for _ in range(3)]
    fail_unless(last == [{'stderr': {'close': True}}, {'stdout': {'close': True}},
                         {'exited': True, 'result': {'exit_code': 7}}], f'the last frames are {last}')
    s = Socket(agent, exec_path(alloc, '/bin/sh', '-c', 'stty size', tty=True))
    size = b''
    while not size.endswith(b'\n'):  # the terminal writes the end of the line separately
        size += base64.b64decode(s.read_frame()['stdout']['data'])
    fail_unless(size == b'0 0\r\n', 'a new terminal has a size')
    fail_unless([s.read_frame(), s.read_frame()] == [{'stdout': {'close': True}}, {'exited': True, 'result': {}}],
                'a session with a terminal does not end with its command')
    fail_unless(Socket(agent, exec_path(alloc, '/bin/echo', task='no')).read_frame() == ('close', 1011, 'task not found'),
                'the answer does not say that the task is unknown')
    s = Socket(agent, f'/v1/job/api/action?task=t&action=no&allocID={alloc}')
    fail_unless(s.read_frame() == ('close', 1008, 'action no not found in task t'), 'the answer does not say that the action is unknown')


def check_snapshot(agent, alloc):
    """Checks the archive with which an ephemeral disk moves to another node."""
    with agent.open(f'/v1/client/allocation/{alloc}/snapshot') as res:
        tar = tarfile.open(fileobj=io.BytesIO(res.read()))
    fail_unless(tar.extractfile('alloc/data/kept').read() == b'data\n', 'the archive has wrong data')
    fail_unless({'alloc/data', 't/local'} <= set(tar.getnames()), f'folders are missing in the archive: {tar.getnames()}')


def check_snapshot_is_refused(agent, alloc):
    """Checks that not even the management token gets the archive. Only the next node of the allocation has a token for it."""
    with pytest.raises(Failure, match='403'):
        agent.get(f'/v1/client/allocation/{alloc}/snapshot')


def check_content_types(agent, alloc):
    """Checks that an agent never serves a file of a task as HTML. A browser would run its scripts with the rights of the
    user (CVE-2020-10944)."""
    page = '<html><script>alert(1)</script></html>'
    for name in 'x.html', 'x.HTM', 'x.xhtml', 'x.svg', 'x.xml', 'x.js', 'x':
        agent.cli('alloc', 'exec', '-t=false', '-i=false', '-task', 't', alloc, 'sh', '-c', f"echo '{page}' > $NOMAD_ALLOC_DIR/data/{name}")
        for path in (f'cat/{alloc}?path=', f'readat/{alloc}?offset=0&limit=99&path=', f'stream/{alloc}?follow=false&path='):
            with agent.open(f'/v1/client/fs/{path}alloc/data/{name}') as res:
                kind = res.headers['Content-Type'].split(';')[0]
                fail_unless(res.read() and kind in ('text/plain', 'application/json'), f'{path}{name} has the type {kind}')


@pytest.mark.quick
def test_one_agent():
    """One agent is server and client."""
    agent = Agent(config='client {\n  meta {\n    rack = "r1"\n  }\n}\n').start()
    alloc = job_start(agent)
    check_exec(agent, alloc)
    check_snapshot_is_refused(agent, alloc)
    check_content_types(agent, alloc)
    stat = agent.get(f'/v1/client/fs/stat/{alloc}?path=/')
    fail_unless((stat['Name'], stat['ContentType']) == (alloc, 'application/octet-stream'), f'wrong properties of the folder /: {stat}')
    message = agent.cli('alloc', 'signal', '-s', 'SIGFOO', alloc, 't', code=1)
    fail_unless("'SIGFOO' is not a signal" in message, f'the message does not name the unknown signal: {message}')
    agent.put(f'/v1/client/allocation/{alloc}/signal', {'Signal': 'USR1', 'Task': 't'})
    output = agent.until(lambda: agent.get(f'/v1/client/fs/logs/{alloc}?task=t&type=stdout&plain=true'), 'the output after a signal')
    fail_unless(output == 'got USR1\n', f'the task got another signal: {output}')
    agent.until(lambda: agent.get(f'/v1/client/allocation/{alloc}/stats')['Tasks']['t']['ResourceUsage']['MemoryStats']['Measured'] ==
                ['RSS', 'Swap'], 'the memory usage of the task')
    meta = agent.call('POST', '/v1/client/metadata', {'Meta': {'a': 'b', 'rack': None}})
    fail_unless(meta['Dynamic'] == {'a': 'b', 'rack': None} and 'rack' not in meta['Meta'], f'wrong metadata: {meta}')
    meta = agent.call('POST', '/v1/client/metadata', {'Meta': {'a': None}})
    fail_unless(meta['Dynamic'] == {'rack': None}, f'a key that only the API has set cannot be deleted: {meta}')
    agent.close()


def test_dev_agent():
    """An agent of -dev serves the archive of a disk without a token, and removes the mounts of its tasks when it stops."""
    agent = PlainAgent(BUILD).start()
    check_snapshot(agent, job_start(agent))
    agent.stop()
    mounts = [m for m in pathlib.Path('/proc/self/mounts').read_text().splitlines() if str(agent.dir) in m]
    fail_unless(not mounts, f'these mounts remain: {mounts}')


NO_ACL = '''
server {
  enabled          = true
  bootstrap_expect = 1
}
advertise {
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}
client {
  enabled           = true
  network_interface = "lo"
}
plugin "raw_exec" {
  config { enabled = true }
}
'''


@pytest.mark.quick
def test_starting_agent_does_not_deny_a_disk():
    """After any other error than 503, the next node would start with an empty disk."""
    agent = PlainAgent(BUILD, dev=False, config=NO_ACL)
    agent.args.append(f'-data-dir={agent.dir}/data')
    alloc = job_start(agent.start())
    agent.kill()
    agent.spawn()

    def disk_arrives():
        try:
            check_snapshot(agent, alloc)
        except urllib.error.HTTPError as error:
            assert error.code == 503
            return False
        return True

    wait_until(disk_arrives, 'the disk', poll=0.005)


LEAVES = '''
leave_on_terminate = true
client {
  drain_on_shutdown {
    deadline = "20s"
  }
}
'''
OTHER_KEY = 'IrjzNe2VYjmWqcFgtb8Cyg=='


@pytest.mark.quick
def test_two_agents():
    """A server and a client forward requests to each other."""
    statsd = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    statsd.bind(('127.0.0.1', 0))
    statsd.settimeout(30)
    (server,), (client,) = cluster_start(clients=1, client_config=f'{LEAVES}telemetry {{\n  statsd_address = "127.0.0.1:{statsd.getsockname()[1]}"\n}}')
    key = json.loads((server.etc / 'cluster.json').read_text())['server']['encrypt']
    alloc = job_start(server)
    for agent in server, client:
        check_exec(agent, alloc)
    check_snapshot_is_refused(client, alloc)
    for path in '/v1/event/stream?topic=Node', '/v1/agent/monitor?server_id=leader':
        with client.open(path) as res:
            fail_unless(res.read(2), f'the client does not forward {path}')
    ring = '/v1/agent/keyring/'
    server.put(ring + 'install', {'Key': OTHER_KEY})
    fail_unless(server.get(ring + 'list')['Keys'] == {key: 1, OTHER_KEY: 1}, 'the new key is not installed')
    server.put(ring + 'use', {'Key': OTHER_KEY})
    server.put(ring + 'remove', {'Key': key})
    stored = json.loads((server.data / 'server/serf.keyring').read_text())
    fail_unless(stored == [OTHER_KEY], f'the server stored the keys {stored}')
    fail_unless(server.put(f'/v1/agent/join?address=127.0.0.1:{server.serf}')['num_joined'] == 1, 'the server cannot join its own address')
    while b':1' not in statsd.recv(65536):
        pass  # until StatsD gets a counter
    fail_unless(client.stop(signal.SIGTERM, timeout=60) == 0, 'the client did not leave without an error')
    fail_unless([a['ClientStatus'] for a in server.allocs('api')] == ['complete'], 'the client stopped before its tasks')


DISK = '''
job "disk" {
  group "g" {
    ephemeral_disk {
      migrate = true
      sticky  = true
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo x >> $NOMAD_ALLOC_DIR/data/kept; echo y >> local/kept; while :; do sleep 0.1; done"]
      }
      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
'''


@pytest.mark.quick
def test_disk_moves():
    """When a node is drained, the ephemeral disk moves to the next node of the job."""
    (server,), _ = cluster_start(clients=2)
    server.cli('job', 'run', '-detach', server.job_file(DISK))
    first = server.wait_for_alloc('disk')
    server.until(lambda: server.get(f'/v1/client/fs/cat/{first["ID"]}?path=/t/local/kept') == 'y\n', 'the files of the task')
    server.cli('node', 'drain', '-enable', '-yes', '-detach', first['NodeID'])
    alloc = server.until(lambda: [a for a in server.allocs('disk', 'running') if a['NodeID'] != first['NodeID']],
                         'an allocation on the other node')[0]['ID']
    for path, text in ('/alloc/data/kept', 'x\nx\n'), ('/t/local/kept', 'y\ny\n'):
        server.until(lambda p=path, t=text: server.get(f'/v1/client/fs/cat/{alloc}?path={p}') == t, path)
    server.call('DELETE', '/v1/job/disk?purge=true')
    server.until(lambda: not server.allocs('disk', 'running'), 'the end of the job')
