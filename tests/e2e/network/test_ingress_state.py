# SPDX-License-Identifier: Apache-2.0
"""The health of jobs and the status of routes show whether the real Traefik serves requests."""
import json
import pathlib
import ssl
import subprocess

import pytest

from lib import Agent, check_equal, conda_install, traefik
from lib.hostile import job_submit
from lib.sandbox import MS_BIND, mount

PROXY_GROUP = '''network {\n port "http" {\n static = 8080\n}\n port "https" {\n static = 8443\n}\n}
    update {\n min_healthy_time = "1s"\n}\n''' + ''.join(
    f'service {{\n name = "{label}"\n provider = "nomad"\n port = "{label}"\n}}\n' for label in ('http', 'https'))
NO_ROUTES = 'Proxy "t" runs, but has loaded no routes'


def proxy_start(options):
    """Runs Traefik with options that a shell expands. Returns the agent, and the ID of the allocation."""
    program = pathlib.Path('/usr/bin/traefik')
    program.touch()
    mount(conda_install(f'traefik={traefik.VERSION}') / 'traefik', program, flags=MS_BIND)
    agent = Agent().start()
    script = (f'exec {program} --entrypoints.http.address=:8080 --entrypoints.https.address=:8443 --global.checknewversion=false '
              f'--providers.providersthrottleduration=100ms {options}')
    job_submit(agent, 'proxy', f'command = "/bin/sh"\n args = ["-c", {json.dumps(script)}]', kind='service', memory=256,
               group=PROXY_GROUP, task='user = "nobody"\n ingress_plugin {\n type = "traefik"\n}')
    return agent, agent.wait_for_alloc('proxy')['ID']


def site_submit(agent, name, tls):
    job_submit(agent, name, 'command = "/usr/bin/python3"\n args = ["-m", "http.server", "-d", "/local", "${NOMAD_PORT_http}"]', kind='service',
               group=f'''network {{\n port "http" {{}}\n}}\n update {{\n min_healthy_time = "1s"\n}}
                   service {{\n name = "{name}"\n provider = "nomad"\n port = "http"\n ingress {{\n hosts = ["{name}.test"]\n tls = "{tls}"\n}}\n}}''')


def health_wait(agent, job, state, reason=''):
    agent.until(lambda: any(health['State'] == state and reason in health['Reason'] for health in agent.get(f'/v1/jobs/health?job={job}')),
                f'{job} is {state}: {reason}', timeout=60)


@pytest.mark.full
def test_proxy_without_routes_is_no_proxy():
    """Each process of the proxy reads the right folder only if a file exists."""
    agent, proxy = proxy_start('--providers.file.directory=$(test -e /alloc/data/loads && echo /secrets/ingress || echo /local)')
    switch = agent.data / 'alloc' / proxy / 'alloc/data/loads'
    site_submit(agent, 'shop', 'none')
    agent.until(lambda: NO_ROUTES in agent.get('/v1/jobs/health?job=proxy')[0]['Reason'], 'the fault of the proxy', timeout=60)
    assert not agent.get(f'/v1/allocation/{proxy}').get('DeploymentStatus', {}).get('Healthy')

    agent.kill()
    agent.start()
    site_submit(agent, 'later', 'none')
    statuses = set()

    def has_new_instance():
        statuses.update(route['Status'] for route in agent.get('/v1/ingress/routes'))
        return agent.get('/v1/service/later')
    agent.until(has_new_instance, 'a report of the new agent')
    check_equal(statuses, {'no proxy'})
    check_equal(traefik.request(8080, 'shop.test')[0], 404)

    switch.touch()
    agent.cli('alloc', 'restart', proxy)
    agent.until(lambda: traefik.request(8080, 'shop.test')[0] == 200, 'an answer of the instance')
    health_wait(agent, 'shop', 'healthy')
    health_wait(agent, 'proxy', 'healthy')

    switch.unlink()
    agent.cli('alloc', 'restart', proxy)
    health_wait(agent, 'proxy', 'down', NO_ROUTES)
    health_wait(agent, 'shop', 'down', 'no proxy')


def test_proxy_that_redirects_all_requests_serves_https():
    agent, proxy = proxy_start('--providers.file.directory=/secrets/ingress --entrypoints.http.http.redirections.entrypoint.to=https '
                           '--entrypoints.https.http.tls=true')
    tls = ssl.create_default_context()
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    agent.cli('namespace', 'apply', agent.job_file('name = "default"\ningress {\n hosts = ["shop.test"]\n}\n'))
    site_submit(agent, 'shop', 'cluster')
    site_submit(agent, 'plain', 'none')
    agent.until(lambda: traefik.request(8443, 'shop.test', tls=tls)[0] == 200, 'an answer of the instance')
    check_equal(traefik.request(8080, 'shop.test'), (301, 'https://shop.test:8443/'))
    health_wait(agent, 'shop', 'healthy')
    health_wait(agent, 'proxy', 'healthy')
    check_equal(traefik.request(8080, 'plain.test')[0], 301)
    health_wait(agent, 'plain', 'down', 'no proxy')

    secrets = agent.data / 'alloc' / proxy / 't/secrets'
    agent.until(lambda: subprocess.run(['mount', secrets, '-o', 'remount,ro']).returncode == 0, 'a folder without open files')
    agent.cli('job', 'stop', '-detach', '-yes', 'plain')
    health_wait(agent, 'shop', 'degraded', 'proxy outdated')
