# SPDX-License-Identifier: Apache-2.0
"""A service is upgraded while callers send requests without a pause. The agent is killed during the upgrade. No request may fail.

The test is the load balancer: it follows the list of the service's instances, and repeats no request. An instance that gets SIGTERM
answers until the balancer has sent its last request. So the result does not depend on the speed of the machine, as a shutdown_delay would."""
import collections
import contextlib
import http.client
import sys
import threading

import pytest

from lib import Agent, Failure, check_equal, fail_unless

COUNT = 3
CALLERS = 4
JOB = '''
job "web" {
  group "g" {
    count = %(count)d
    network {
      port "http" {}
    }
    update {
      max_parallel     = 1
      min_healthy_time = "200ms"
    }
    service {
      provider = "nomad"
      name     = "web"
      port     = "http"
      check {
        type     = "http"
        path     = "/"
        interval = "1s"
        timeout  = "30s"
      }
    }
    task "t" {
      driver       = "raw_exec"
      kill_timeout = "5m"
      config {
        command = "%(python)s"
        args    = ["%(dir)s/server.py", "%(version)s", "%(dir)s/released"]
      }
      resources {
        cpu    = 100
        memory = 128
      }
    }
  }
}
'''
SERVER = '''
import http.server, os, signal, sys, threading, time

class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = 'HTTP/1.1'

    def do_GET(self):
        self.wfile.write(b'HTTP/1.1 200 OK\\r\\nContent-Length: 3\\r\\n\\r\\n' + sys.argv[1].encode())

http.server.ThreadingHTTPServer.request_queue_size = 128
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT, signal.SIGTERM])
server = http.server.ThreadingHTTPServer((os.environ['NOMAD_IP_http'], int(os.environ['NOMAD_PORT_http'])), Handler)
threading.Thread(target=server.serve_forever, daemon=True).start()
signal.sigwait([signal.SIGINT, signal.SIGTERM])
while not os.path.exists(os.path.join(sys.argv[2], os.environ['NOMAD_ALLOC_ID'])):
    time.sleep(0.02)
'''


def page_read(connection):
    connection.request('GET', '/')
    return connection.getresponse().read().decode()


class Balancer:
    """Sends requests to the listed instances, in turns. It uses an instance after its first answer."""

    def __init__(self, agent):
        self.agent, self.lock, self.done = agent, threading.Condition(), threading.Event()
        self.instances = {}  # addresses by allocation ID
        self.busy = collections.Counter()  # requests in progress by allocation ID
        self.known, self.pages, self.failures, self.fewest = set(), collections.Counter(), [], COUNT
        self.callers = [threading.Thread(target=self.call, daemon=True) for _ in range(CALLERS)]

    def update(self):
        """Reads the list of instances, and releases those that have left it. Returns the number of instances in use."""
        listed = {i['AllocID']: (i['Address'], i['Port']) for i in self.agent.get('/v1/service/web')}
        if self.pages:
            self.fewest = min(self.fewest, len(listed))
        for alloc in listed.keys() - self.instances.keys():
            if (self.agent.dir / 'released' / alloc).exists():
                continue  # An agent that was killed before it has saved a stop registers the instance once more.
            with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection(*listed[alloc], timeout=120)) as probe:
                page_read(probe)
                with self.lock:
                    self.instances[alloc] = listed[alloc]
        with self.lock:
            for alloc in self.known - listed.keys():
                self.instances.pop(alloc, None)
                self.lock.wait_for(lambda a=alloc: not self.busy[a])
                (self.agent.dir / 'released' / alloc).touch()
        self.known = set(listed)
        return len(self.instances)

    def call(self):
        connections, turn = {}, 0
        while not self.done.is_set():
            turn += 1
            with self.lock:
                if not self.instances:
                    self.failures.append('no instance is listed')
                    return
                alloc, address = list(self.instances.items())[turn % len(self.instances)]
                self.busy[alloc] += 1
            if alloc not in connections:
                connections[alloc] = http.client.HTTPConnection(*address, timeout=120)
            try:
                page = page_read(connections[alloc])
            except (OSError, http.client.HTTPException) as e:
                page = None
                self.failures.append(f'{alloc}: {e!r}')
                connections.pop(alloc).close()
            with self.lock:
                self.pages[page] += 1
                self.busy[alloc] -= 1
                self.lock.notify_all()


@pytest.mark.full
def test_upgrade_under_load():
    agent = Agent(config='client {\n  max_kill_timeout = "5m"\n}')
    (agent.dir / 'server.py').write_text(SERVER)
    (agent.dir / 'released').mkdir()
    agent.start()
    balancer = Balancer(agent)

    def submit(version):
        agent.cli('job', 'run', '-detach', agent.job_file(JOB % {'count': COUNT, 'python': '/usr/bin/python3', 'dir': agent.dir, 'version': version}))

    def balance_until(done, what):
        agent.until(lambda: (balancer.update(), done())[1], what, timeout=300)

    def is_deployed(number):
        deployment = agent.get('/v1/job/web/deployment')
        return (deployment['JobVersion'], deployment['Status']) == (number, 'successful') and balancer.update() == COUNT

    submit('one')
    balance_until(lambda: is_deployed(0), 'the first version runs')
    old = set(balancer.instances)
    try:
        for caller in balancer.callers:
            caller.start()
        balance_until(lambda: balancer.pages['one'], 'an answer of the first version')
        submit('two')
        balance_until(lambda: balancer.pages['two'], 'an answer of the second version')
        agent.kill()
        agent.start()
        balance_until(lambda: is_deployed(1), 'the second version runs')
    finally:
        balancer.done.set()
    for caller in balancer.callers:
        caller.join()
    if balancer.failures:
        raise Failure(f'{len(balancer.failures)} requests have failed; the first one: {balancer.failures[0]}')
    check_equal((set(balancer.pages), old & set(balancer.instances)), ({'one', 'two'}, set()))
    fail_unless(balancer.fewest >= COUNT - 1, f'only {balancer.fewest} instances were listed at one time')
    check_equal([a['TaskStates']['t']['Restarts'] for a in agent.allocs('web')], [0] * 2 * COUNT)
    print(f'{sum(balancer.pages.values())} requests, none has failed')
    for alloc in balancer.instances:
        (agent.dir / 'released' / alloc).touch()
    agent.close()
