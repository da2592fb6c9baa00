# SPDX-License-Identifier: Apache-2.0
"""An agent stops cleanly, whatever it is doing. With --build=build/dev --package=build/package, the sanitizers judge each stop.
The agents are plain ones, because they start fastest and can lack a leader."""
import concurrent.futures
import contextlib
import http.client
import random
import signal
import time

import pytest

from lib import BUILD, Failure, PlainAgent

CONFIG = '''
data_dir = "/tmp/data"
advertise {
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}
client {
  network_interface = "lo"
}
plugin "raw_exec" {
  config {
    enabled = true
  }
}
'''

JOB = '''
job "busy" {
  group "g" {
    count = 2
    network {
      port "http" {}
    }
    service {
      provider = "nomad"
      port     = "http"
      check {
        type     = "tcp"
        interval = "1s"
        timeout  = "1s"
      }
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["60"]
      }
      template {
        data        = "{{ with nomadVar \\"nomad/jobs/busy\\" }}{{ .value }}{{ end }}"
        destination = "local/value"
        splay       = "0s"
      }
    }
  }
}
'''


@pytest.mark.quick
def test_stop_while_a_write_waits_for_a_leader():
    agent = PlainAgent(BUILD, dev=False, args=['-server', '-bootstrap-expect=3'], config=CONFIG).spawn()
    agent.until(lambda: agent.get('/v1/agent/members'), 'the HTTP API')
    with contextlib.closing(agent.connection()) as connection:
        connection.request('PUT', '/v1/var/a', '{"Items": {"a": "b"}}')
        agent.get('/v1/agent/members')  # the agent has now read the write, too
    assert agent.stop() == 1


@pytest.mark.quick
def test_stop_while_a_log_is_followed():
    agent = PlainAgent(BUILD).start()
    agent.put('/v1/var/nomad/jobs/busy', {'Items': {'value': '1'}})
    agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    with agent.open(f'/v1/client/fs/logs/{agent.wait_for_alloc("busy")["ID"]}?task=t&type=stdout&follow=true') as stream:
        assert stream.read(2) == b'{}'
        assert agent.stop() == 1
    assert 'did not stop in time' not in agent.tail()


def requests_send(agent, chance):
    """Sends random requests until the agent has ended."""
    def job_update():
        job = agent.put('/v1/jobs/parse', {'JobHCL': JOB, 'Canonicalize': True})
        agent.put('/v1/jobs', {'Job': job | {'Meta': {'version': str(chance.randrange(2))}}})

    def alloc_get_id():
        return chance.choice(agent.allocs('busy'))['ID']

    requests = [
        job_update,
        job_update,
        lambda: agent.put('/v1/var/nomad/jobs/busy', {'Items': {'value': str(chance.random())}}),
        lambda: agent.call('DELETE', '/v1/job/busy?purge=true'),
        lambda: agent.put('/v1/system/gc'),
        lambda: agent.put('/v1/operator/keyring/rotate'),
        lambda: agent.get('/v1/operator/snapshot'),
        lambda: agent.get('/v1/jobs?index=1000000&wait=300ms'),
        lambda: agent.open('/v1/event/stream').read(100),
        lambda: agent.get('/v1/client/stats'),
        lambda: agent.get(f'/v1/client/allocation/{alloc_get_id()}/stats'),
        lambda: agent.put(f'/v1/client/allocation/{alloc_get_id()}/restart'),
        lambda: agent.get(f'/v1/client/fs/logs/{alloc_get_id()}?task=t&type=stdout'),
        lambda: agent.open(f'/v1/client/fs/logs/{alloc_get_id()}?task=t&type=stdout&follow=true').read(4),
        lambda: agent.open('/v1/agent/monitor?log_level=debug').read(4),
    ]
    while agent.proc.poll() is None:
        with contextlib.suppress(Failure, OSError, IndexError, http.client.HTTPException):
            chance.choice(requests)()
        time.sleep(chance.uniform(0, 0.3))


@pytest.mark.full
@pytest.mark.parametrize('round_', range(40))
def test_stop_at_a_random_moment(chance, round_):
    agent = PlainAgent(BUILD) if round_ % 3 else PlainAgent(BUILD, dev=False, args=['-server', '-client', '-bootstrap-expect=1'], config=CONFIG)
    agent.spawn()
    agent.until(lambda: agent.get('/v1/agent/members'), 'the HTTP API')
    with concurrent.futures.ThreadPoolExecutor() as pool:
        senders = [pool.submit(requests_send, agent, random.Random(chance.random())) for _ in range(round_ % 4)]
        time.sleep(2 ** chance.uniform(-6, 3))
        assert agent.stop(chance.choice([signal.SIGINT, signal.SIGTERM]), timeout=90) in (0, 1)
    for sender in senders:
        sender.result()
    assert 'did not stop in time' not in agent.tail()
