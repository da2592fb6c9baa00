# SPDX-License-Identifier: Apache-2.0
"""With an old runc or engine, a hardened driver starts containers only for the namespaces that the operator trusts."""
import pathlib
import re
import shutil
import subprocess
import time

import pytest

from lib import Agent, check_contains, check_equal
from lib.engine import Engine
from lib.hostile import job_events, job_submit, shell
from lib.installed import UNCONFINED_ENGINES
from lib.podman import Podman
from test_hostile_paths import program_wrap

pytestmark = pytest.mark.parametrize('driver', ['docker', 'podman'])
IMAGE = 'localhost/web:1'
SETTING = 'old_runtime_namespaces'
SUCCESS = 'Exit Code: 0'
FILTERED = 'refuses the namespace'


def runc_report_old_version():
    program_wrap('runc', 'if [ "$1" = --version ]; then echo "runc version 1.1.15"; exit; fi')


class Node:
    def __init__(self, driver):
        self.driver, self.engine = driver, (Engine() if driver == 'docker' else Podman()).start()
        self.engine.create_image(IMAGE)
        self.agent = Agent().start()
        self.agent.cli('namespace', 'apply', 'team-a')

    def submit(self, name, namespace, script='true', **options):
        """The group's network and the check of the limit need a helper container."""
        job_submit(self.agent, name, f'image = "{IMAGE}"\n ulimit {{\n nofile = "100"\n nproc = "1000"\n}}\n{shell(script)}', driver=self.driver,
                   namespace=namespace, group='network {\n mode = "bridge"\n}', **options)

    def run(self, name, namespace):
        self.submit(name, namespace)
        return job_events(self.agent, name, namespace)

    def restart(self, setting):
        self.agent.stop()
        self.agent.config.write_text(f'plugin "{self.driver}" {{\n config {{\n{setting}\n}}\n}}')
        self.agent.start()

    def failures(self, name):
        return str([evaluation.get('FailedTGAllocs') for evaluation in self.agent.get(f'/v1/job/{name}/evaluations?namespace=team-a')])

    def allocs(self, name):
        return self.agent.get(f'/v1/job/{name}/allocations?namespace=team-a')

    def wait_for_namespaces(self, names):
        self.agent.until(lambda: self.health()['Attributes'].get(f'driver.{self.driver}.{SETTING}') == names, f'the namespaces {names}')

    def health(self):
        return self.agent.get(f'/v1/node/{self.agent.get("/v1/nodes")[0]["ID"]}')['Drivers'][self.driver]

    def created(self):
        """Returns the IDs of all containers that the engine has ever created."""
        end = [f'--until={time.time():.9f}'] if self.driver == 'docker' else ['--stream=false']
        return self.engine.run_client('events', '--since=1h', *end, '--filter=event=create', '--filter=type=container',
                                      '--format={{.ID}}').split()


@pytest.mark.engines('machine')
def test_old_engine_runs_only_trusted_namespaces(driver):
    if not subprocess.check_output(['runc', '--version'], text=True).startswith('runc version 1.1.'):  # as in Debian 12 and 13
        runc_report_old_version()
    node = Node(driver)
    agent = node.agent
    node.submit('waiting', 'team-a')
    agent.until(lambda: FILTERED in node.failures('waiting'), 'the placement failure')
    check_contains(node.failures('waiting'), 'upgrade', SETTING)
    check_equal((node.allocs('waiting'), node.created()), ([], []))
    check_contains(node.run('trusted', 'default'), SUCCESS)
    assert node.created()
    check_contains(agent.cli('node', 'status', '-self', '-verbose'), 'CVE-2025-31133', SETTING)
    if node.engine.run_client('version', '-f', '{{.Server.GoVersion}}' if driver == 'docker' else '{{.Client.GoVersion}}').startswith('go1.19.'):
        check_contains(node.health()['HealthDescription'], 'at least 1.21.11 or 1.22.4')

    node.restart(f'{SETTING} = ["team-a"]')
    check_contains(job_events(agent, 'waiting', 'team-a'), SUCCESS)
    kinds = ['service', 'system']
    for kind in kinds:
        node.submit(kind, 'team-a', 'echo ready; exec sleep 600', kind=kind)
    for kind in kinds:
        agent.wait_for_log(agent.until(lambda: node.allocs(kind), 'the allocation')[0]['ID'], 'ready', '-namespace=team-a')
    ended = node.allocs('waiting')[0]['ID'], agent.allocs('trusted')[0]['ID']  # Their networks outlast their tasks.
    agent.until(lambda: not re.search('|'.join(ended), node.engine.run_client('ps', '--format={{.Names}}')), 'the end of the earlier jobs')
    running, created = node.engine.run_client('ps', '-q'), node.created()

    # Neither the end of the exemption nor an update stops a container.
    node.restart('')
    node.wait_for_namespaces('default')
    for kind in kinds:
        node.submit(kind, 'team-a', 'exec sleep 601', kind=kind)
        agent.until(lambda: FILTERED in node.failures(kind), 'the placement failure of the update')
        check_equal([alloc['DesiredStatus'] for alloc in node.allocs(kind)], ['run'])
    node.restart(f'{SETTING} = []')
    agent.until(lambda: not node.health()['Healthy'] and SETTING in node.health()['HealthDescription'], 'an unhealthy driver')
    check_equal((node.engine.run_client('ps', '-q'), node.created()), (running, created))


@pytest.mark.engines('current')
@pytest.mark.full
def test_driver_follows_an_upgrade_and_a_downgrade(driver):
    runc_report_old_version()
    node = Node(driver)
    node.submit('batch', 'team-a')
    node.submit('system', 'team-a', 'exec sleep 600', kind='system')
    node.agent.until(lambda: FILTERED in node.failures('batch') and FILTERED in node.failures('system'), 'the placement failures')
    runc = shutil.which('runc')
    pathlib.Path(f'{runc}.real').replace(runc)
    node.wait_for_namespaces(None)
    check_contains(job_events(node.agent, 'batch', 'team-a'), SUCCESS)
    node.agent.until(lambda: [alloc['ClientStatus'] for alloc in node.allocs('system')] == ['running'], 'the system job')
    check_equal(node.health()['HealthDescription'], 'Healthy' if driver == 'docker' else 'ready')

    created = node.created()
    runc_report_old_version()
    # The driver refuses the task itself, unless the next fingerprint, up to 30 seconds away, is faster.
    node.submit('refused', 'team-a')
    node.agent.until(lambda: node.allocs('refused') or FILTERED in node.failures('refused'), 'the decision of the scheduler')
    if node.allocs('refused'):
        check_contains(job_events(node.agent, 'refused', 'team-a'), 'upgrade the container engine', SETTING, 'runc 1.1.15')
    check_equal(node.created(), created)


@pytest.mark.engines('current')
def test_engine_must_confine_root(driver):
    subprocess.run('mount --bind -o ro /dev/null /dev/null'.split(), check=True)
    node = Node(driver)
    settings = node.agent.etc / 'sandbox.hcl'
    settings.write_text(settings.read_text().replace(UNCONFINED_ENGINES, ''))
    node.restart('')
    security = node.engine.run_client('info', '-f', '{{json .SecurityOptions}}' if driver == 'docker' else '{{json .Host.Security}}')
    is_confined = re.search(r'name=(apparmor|selinux)|(apparmor|selinux)Enabled":true', security)
    node.wait_for_namespaces(None if is_confined else 'default')
    node.submit('job', 'team-a')
    if not is_confined:
        node.agent.until(lambda: FILTERED in node.failures('job'), 'the placement failure')
        check_contains(node.failures('job'), 'nomad node status -verbose')
        check_contains(node.agent.cli('node', 'status', '-verbose', '-self'), 'allow_unconfined')
        check_contains(node.health()['HealthDescription'], 'AppArmor', 'allow_unconfined')
        check_equal(node.created(), [])
        node.restart('allow_unconfined = true')
    check_contains(job_events(node.agent, 'job', 'team-a'), SUCCESS)


@pytest.mark.engines('current')
def test_engine_needs_a_read_only_null_device(driver):
    (Engine() if driver == 'docker' else Podman()).start()
    agent = Agent()
    settings = agent.etc / 'sandbox.hcl'
    settings.write_text(settings.read_text().replace(UNCONFINED_ENGINES, ''))
    remedy = 'mount --bind -o ro /dev/null /dev/null'

    def health_read():
        return agent.get(f'/v1/node/{agent.get("/v1/nodes")[0]["ID"]}')['Drivers'][driver]

    agent.start().until(lambda: remedy in health_read()['HealthDescription'], 'the remedy')
    check_equal(health_read()['Attributes'][f'driver.{driver}.{SETTING}'], 'default')
    subprocess.run(remedy.split(), check=True)
    agent.stop()
    agent.start().until(lambda: (health := health_read())['Healthy'] and remedy not in health['HealthDescription'], 'the end of the warning')
