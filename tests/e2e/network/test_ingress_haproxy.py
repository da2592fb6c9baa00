# SPDX-License-Identifier: Apache-2.0
"""HAProxy as the ingress, with a plugin that is built from the installed SDK alone."""
import contextlib
import os
import pathlib
import re
import shutil
import signal
import ssl
import subprocess

import pytest

from lib import Agent, Unavailable, check_contains, check_equal
from lib.clock import clock_create, clock_set
from lib.container import package_find
from lib.traefik import check_ambiguous_paths, request

WAIT_S = 120
AGENT = '''
server {
  heartbeat_grace = "10m"
}
'''
JOB = '''
job "%(name)s" {
  group "web" {
    update {
      min_healthy_time = "0s"
    }
    network {
      port "http" {}
    }
    service {
      name     = "%(name)s"
      provider = "nomad"
      port     = "http"
      %(ingress)s
    }
    shutdown_delay = "100ms"
    task "web" {
      driver       = "raw_exec"
      kill_timeout = "100ms"
      config {
        command = "/bin/sh"
        args    = ["-c", "cd local; for f in index.html apiary; do echo %(name)s >$f; done; exec busybox httpd -f -p $NOMAD_PORT_http"]
      }
    }
  }
}
'''
WEB = 'ingress {\nhosts = ["shop.test", "*.shop.test"]\n}\ningress {\nhosts = ["shop.localhost"]\ntls = "cluster"\n}'
API = 'ingress {\nhosts = ["shop.test"]\npaths = ["/api"]\nstrip_path = true\n}'


def plugin_build(folder):
    subprocess.run(['dpkg', '--install', '--force-depends', '--force-unsafe-io', '--no-triggers', package_find('nomad-sdk_*.deb')], check=True)
    shutil.copytree('/usr/share/nomad/sdk/template-proxy', folder)
    for path in list(folder.iterdir()):
        path.with_name(path.name.replace('template', 'haproxy')).write_text(path.read_text().replace('template', 'haproxy'))
    subprocess.run('cmake -B build && cmake --build build', shell=True, cwd=folder, check=True)
    return folder / 'build/proxy-haproxy.so'


def proxy_start(agent):
    """Installs the plugin on a running agent, and starts its proxy. Returns the folder of the plugin's source."""
    if not shutil.which('/usr/sbin/haproxy'):
        raise Unavailable('the package haproxy is not installed')
    source = pathlib.Path('/tmp/proxy-haproxy')
    shutil.copy(plugin_build(source), agent.etc / 'plugins')
    agent.proc.send_signal(signal.SIGHUP)
    agent.until(lambda: any('ingress.plugin.haproxy' in agent.get(f'/v1/node/{node["ID"]}')['Attributes'] for node in agent.get('/v1/nodes')),
                'a node with the plugin', WAIT_S)
    agent.cli('job', 'run', '-detach', str(source / 'ingress.nomad.hcl'))
    return source


@pytest.mark.timeout(600)
@pytest.mark.full
def test_route_shows_an_expired_certificate():
    """The clock jumps beyond the end of the certificate, and the node cannot write the renewed one."""
    def read_states():
        route, = agent.get('/v1/ingress/routes?job=web')
        return route['Status'], *(agent.get(f'/v1/jobs/health?job={job}')[0]['State'] for job in ('web', 'ingress'))

    agent = Agent(config=AGENT)
    agent.env |= clock_create(agent.dir)
    proxy_start(agent.start())
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % {'name': 'web', 'ingress': 'ingress {\nhosts = ["shop.localhost"]\ntls = "cluster"\n}'}))
    tls = agent.until(lambda: ssl.create_default_context(cadata=agent.cli('operator', 'authority', 'show', '-pem') or 'none'), 'the authority', WAIT_S)
    agent.until(lambda: request(8443, 'shop.localhost', tls=tls) == (200, 'web'), 'an answer with TLS', WAIT_S)
    agent.until(lambda: read_states() == ('ready', 'healthy', 'healthy'), 'healthy jobs', WAIT_S)
    secrets, = agent.data.glob('alloc/*/haproxy/secrets')
    agent.until(lambda: subprocess.run(['mount', secrets, '-o', 'remount,ro']).returncode == 0, 'a folder without open files', WAIT_S)
    clock_set(agent.dir, 25 * 3600)
    agent.until(lambda: check_equal(read_states(), ('no certificate', 'down', 'degraded')) is None, 'the faults', 2 * WAIT_S)
    subprocess.run(['mount', secrets, '-o', 'remount,rw'], check=True)
    agent.until(lambda: check_equal(read_states(), ('ready', 'healthy', 'healthy')) is None, 'the renewal', WAIT_S)


def test_haproxy_serves_routes():
    def until_equal(read, expected):
        agent.until(lambda: check_equal(read(), expected) is None, str(expected), WAIT_S)

    agent = Agent(config=AGENT).start()
    source = proxy_start(agent)
    until_equal(lambda: request(8080, 'shop.test')[0], 404)

    for name, blocks in ('web', WEB), ('api', API):
        agent.cli('job', 'run', '-detach', agent.job_file(JOB % {'name': name, 'ingress': blocks}))
    until_equal(lambda: [request(8080, 'shop.test', path) for path in ('/', '/apiary', '/api', '/api/apiary')],
                [(200, 'web')] * 2 + [(200, 'api')] * 2)
    until_equal(lambda: [request(8080, 'shop.test', path) for path in ('/%61pi', '//api', '/./api', '/a/../api', '/../api', '/a/%2e%2E/api')],
                [(200, 'api')] * 6)
    agent.until(lambda: check_ambiguous_paths(8080, 'shop.test', '/api') is None, 'refused paths', WAIT_S)
    tls = agent.until(lambda: ssl.create_default_context(cadata=agent.cli('operator', 'authority', 'show', '-pem') or 'none'), 'the authority', WAIT_S)
    until_equal(lambda: request(8443, 'shop.localhost', tls=tls), (200, 'web'))
    until_equal(lambda: request(8080, 'shop.localhost', '/a'), (302, 'https://shop.localhost:8443/a'))
    until_equal(lambda: [(route['Host'], route['Status']) for route in agent.get('/v1/ingress/routes?job=web')],
                [('*.shop.test', 'unsupported'), ('shop.localhost', 'ready'), ('shop.test', 'ready')])

    def read_statuses():
        return {route['Status'] for route in agent.get('/v1/ingress/routes?job=web') if route['Host'] != '*.shop.test'}

    def signal_and_read(number):
        """Signals the proxy in the sandbox of this test each time, because a reload replaces its workers."""
        for pid in subprocess.check_output(['pgrep', '-x', 'haproxy']).split():
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid), number)
        return read_statuses()

    def check_outdated_after_restart():
        """A read-only folder makes the proxy outdated at once. Then it answers, but cannot load the files of the next agent."""
        secrets, = agent.data.glob('alloc/*/haproxy/secrets')
        agent.until(lambda: subprocess.run(['mount', secrets, '-o', 'remount,ro']).returncode == 0, 'a folder without open files', WAIT_S)
        agent.cli('job', 'run', '-detach', agent.job_file(JOB % {'name': 'new', 'ingress': 'ingress {\nhosts = ["new.test"]\n}'}))
        until_equal(read_statuses, {'proxy outdated'})
        agent.stop()
        subprocess.run(['mount', secrets, '-o', 'remount,rw'], check=True)
        invalid = secrets / 'ingress/invalid.cfg'
        invalid.write_text('invalid\n')
        agent.start()
        agent.until(lambda: any('new.test' in path.read_text() for path in secrets.glob('ingress/*.cfg')), 'the new routes', WAIT_S)
        agent.cli('job', 'stop', '-detach', '-yes', 'new')
        agent.until(lambda: not agent.get('/v1/service/new'), 'a report of the new agent', WAIT_S)
        assert 'ready' not in read_statuses()
        invalid.unlink()
        until_equal(read_statuses, {'ready'})

    check_outdated_after_restart()

    # The kernel still accepts connections for a proxy that hangs.
    until_equal(lambda: signal_and_read(signal.SIGSTOP), {'no proxy'})
    until_equal(lambda: signal_and_read(signal.SIGCONT), {'ready'})
    until_equal(lambda: request(8080, 'shop.test'), (200, 'web'))

    # Without such a check in the job, the client sends requests itself.
    agent.cli('job', 'run', '-detach', agent.job_file(re.sub(r'(?s)\n      check \{.*?\n      \}', '', (source / 'ingress.nomad.hcl').read_text())))
    until_equal(lambda: [agent.get(f'/v1/client/allocation/{alloc["ID"]}/checks') for alloc in agent.allocs('ingress', 'running')], [None])
    until_equal(lambda: signal_and_read(signal.SIGSTOP), {'no proxy'})
    agent.until(lambda: check_contains(agent.cli('job', 'status', 'ingress', NOMAD_CLI_SHOW_HINTS='1'), 'runs, but does not answer') is None, 'the reason', WAIT_S)

    def check_fault_after_restart():
        agent.kill()  # The next run of the agent gets no answer from the start.
        warning_count = agent.tail(10**6).count('a proxy does not answer')
        agent.start()
        states = set()

        def has_new_warning():
            states.update(read_statuses(), [agent.get('/v1/jobs/health?job=ingress')[0]['State']])
            return agent.tail(10**6).count('a proxy does not answer') > warning_count
        agent.until(has_new_warning, 'a new warning', WAIT_S)
        assert not states & {'healthy', 'ready'}
        until_equal(lambda: signal_and_read(signal.SIGSTOP), {'no proxy'})

    check_fault_after_restart()
    # The same applies to a proxy that refuses connections.
    subprocess.run(['nft', 'table inet refusal { chain input { type filter hook input priority -10; tcp dport 8080 reject with tcp reset; }; }'], check=True)
    check_fault_after_restart()
    subprocess.run(['nft', 'delete table inet refusal'], check=True)
    until_equal(lambda: signal_and_read(signal.SIGCONT), {'ready'})

    for port in 8080, 8443:  # Tasks of other jobs have the same user as the proxy.
        script = f'import socket; socket.create_server(("127.0.0.1", {port}), reuse_port=True)'
        check_contains(subprocess.run(['/usr/bin/python3', '-Ic', script], user='nobody', capture_output=True, text=True).stderr, 'already in use')

    # The service of a shorter path never gets the requests for a job without instances.
    agent.until(lambda: agent.get('/v1/job/api/deployment')['Status'] == 'successful', 'the deployment', WAIT_S)
    agent.cli('job', 'scale', '-detach', 'api', '0')
    agent.until(lambda: agent.allocs('api', 'complete'), 'the end of the instance', WAIT_S)
    until_equal(lambda: request(8080, 'shop.test', '/api/apiary')[0], 503)

    agent.cli('job', 'stop', '-detach', '-yes', 'web')
    until_equal(lambda: request(8080, 'shop.test')[0], 404)
    until_equal(lambda: request(8080, 'shop.test', '/api')[0], 503)
    agent.cli('job', 'stop', '-detach', '-yes', 'api')
    until_equal(lambda: request(8080, 'shop.test', '/api')[0], 404)

    def marker_statuses():
        return [request(8080, path.read_text().split('\nbackend marker-')[1].split()[0])[0]
                for path in agent.data.glob('alloc/*/haproxy/secrets/ingress/*.cfg')]
    until_equal(marker_statuses, [418, 418])

    # After a restart, another program passes the checks of the job, and knows no routes.
    script = ("test -e /alloc/data/other || exec /usr/sbin/haproxy -W -db -dR -n 400 -f /secrets/ingress; "
              "trap '' USR2; exec /usr/bin/python3 -m http.server -d /local 8080")
    before, = agent.allocs('ingress', 'running')
    agent.cli('job', 'run', '-detach', agent.job_file(re.sub(r'command = .*\n.*', f'command = "/bin/sh"\n args = ["-c", "{script}"]',
                                                             (source / 'ingress.nomad.hcl').read_text())))
    proxy, = agent.until(lambda: [alloc['ID'] for alloc in agent.allocs('ingress', 'running') if alloc['ID'] != before['ID']], 'the update', WAIT_S)
    agent.until(lambda: request(8080, 'shop.test')[0] == 404, 'the new proxy', WAIT_S)
    (agent.data / 'alloc' / proxy / 'alloc/data/other').touch()
    agent.cli('alloc', 'restart', proxy)
    agent.until(lambda: 'has loaded no routes' in agent.get('/v1/jobs/health?job=ingress')[0]['Reason'], 'the fault', WAIT_S)
