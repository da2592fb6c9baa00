# SPDX-License-Identifier: Apache-2.0
"""A paused server forwards the old requests of a client after the client has sent newer ones through another server."""
import pathlib
import signal
import subprocess
import time

import pytest

from lib import check_equal
from lib.installed import cluster_start

SHARED = pathlib.Path('/srv/late')
JOB = '''job "web" {
  group "g" {
    network {
      port "http" {}
    }
    service {
      name     = "web"
      provider = "nomad"
      port     = "http"
      check {
        type     = "http"
        path     = "/ok"
        interval = "1s"
        timeout  = "5s"
      }
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "cd /srv/late; exec /usr/bin/python3 -um http.server $NOMAD_PORT_http 2>>log"]
      }
    }
  }
}
'''


def servers_in_use(client, servers):
    lines = subprocess.run(['ss', '-tnpH', 'state', 'established'], capture_output=True, text=True, check=True).stdout.splitlines()
    peers = [line.split()[3] for line in lines if f'pid={client.proc.pid},' in line]
    return [server for server in servers if any(peer.endswith(f':{server.rpc}') for peer in peers)]


@pytest.mark.full
def test_late_success_does_not_hide_a_failed_check():
    SHARED.mkdir(parents=True)
    SHARED.chmod(0o777)
    ok, log = SHARED / 'ok', SHARED / 'log'
    ok.touch()
    servers, (client,) = cluster_start(3, 1, server_config='server {\n  heartbeat_grace = "5m"\n}')
    paused, = servers_in_use(client, servers)
    other = next(server for server in servers if server is not paused)

    def state():
        return [job['State'] for job in other.get('/v1/jobs/health?job=web') or []], len(other.get('/v1/service/web?passing=true') or [])

    def wait_for_checks(status):
        count = log.read_text().count(f'" {status} ')
        other.until(lambda: log.read_text().count(f'" {status} ') >= count + 2, f'two checks with the status {status}')

    other.cli('job', 'run', '-detach', '-', stdin=JOB)
    other.until(lambda: state() == (['healthy'], 1), 'a passing instance')
    ok.unlink()
    other.until(lambda: state() == (['down'], 0), 'a failing instance')
    time.sleep(1)  # The client has no call in progress afterward.
    paused.proc.send_signal(signal.SIGSTOP)
    try:
        ok.touch()
        wait_for_checks(200)
        ok.unlink()
        other.until(lambda: servers_in_use(client, servers) not in ([], [paused]), 'the client uses another server')
        time.sleep(7)  # The client repeats a failed report after five seconds. The new one changes nothing.
    finally:
        paused.proc.send_signal(signal.SIGCONT)
    paused.until(lambda: paused.get('/v1/job/web'), 'the server reaches the leader')
    time.sleep(3)
    check_equal(state(), (['down'], 0))
    ok.touch()
    other.until(lambda: state() == (['healthy'], 1), 'the instance passes again')
