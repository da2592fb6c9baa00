# SPDX-License-Identifier: Apache-2.0
"""Ansible converts the variables kubernetes_nomad_* to settings and job files, and a running agent reads them."""
import hashlib
import json
import os
import pathlib
import subprocess
import urllib.request

import pytest
import yaml

from lib import ROOT, Agent
from lib.engine import Engine
from lib.vault import Vault

pytestmark = pytest.mark.timeout(900)

ROLES = ROOT / 'contrib/ansible/roles'
TABLES = yaml.safe_load((ROLES / 'nomad/vars/main.yml').read_text())
JOBS = pathlib.Path('/usr/local/share')
CHOICES = {'gpu_vendor': 'amd', 'autoscaling_metric': 'memory', 'opa_default_action': 'allow', 'service_mesh_protocol': 'grpc',
           'opa_url': 'http://127.0.0.1:1/v1/data', 'dr_snapshot_path': '/var/lib/nomad/copies', 'prometheus_retention': '77h'}
REGIONS = ['global', {'name': 'west', 'address': '192.0.2.7'}]


def role_run(variables, code=0):
    play = {'hosts': 'all', 'gather_facts': False, 'tasks': [{'include_role': {'name': 'nomad', 'tasks_from': 'settings'}}],
            'vars': {'nomad_role_config': {}} | {f'kubernetes_nomad_{name}': value for name, value in variables.items()}}
    return play_run(play, code, '--skip-tags=service')


def play_run(play, code, option):
    pathlib.Path('/tmp/play.json').write_text(json.dumps([play]))
    pathlib.Path('/tmp/hosts').write_text('[nomad_servers]\nserver ansible_connection=local ansible_python_interpreter=/usr/bin/python3\n')
    environment = {'PATH': os.environ['PATH'], 'HOME': '/tmp', 'LANG': 'C.UTF-8', 'ANSIBLE_ROLES_PATH': str(ROLES), 'ANSIBLE_REMOTE_TMP': '/tmp/remote'}
    result = subprocess.run(['ansible-playbook', '-i', '/tmp/hosts', option, '/tmp/play.json'], env=environment, input='',
                            capture_output=True, text=True)
    assert result.returncode == code, result.stdout + result.stderr
    return result.stdout


def value_choose(number, default):
    """Returns a value of the same type as `default` that no other variable has."""
    if isinstance(default, int):
        return True if isinstance(default, bool) else number
    if isinstance(default, list):
        return [f'name{number}']
    return f'{number}s' if default[:1].isdigit() else f'name{number}'


@pytest.mark.full
def test_each_variable_is_used():
    values = {name: value_choose(number, default) for number, (name, default) in enumerate(TABLES['nomad_integration_defaults'].items(), 301)}
    values |= CHOICES | {'metrics_interval': '7s'}
    del values['regions'], values['multi_region_strategy'], values['dr_detection']
    agent = Agent()
    role_run(values | {'regions': REGIONS, 'dr_detection': 'health_check'})
    settings, jobs = (agent.etc / 'settings.json').read_text(), list(JOBS.glob('nomad-*.nomad.hcl'))
    written = settings + ''.join(path.read_text() for path in [*jobs, JOBS / 'nomad-vault-role.json'])
    node_key = hashlib.sha256(f'{values["fluentd_shared_key"]} server'.encode())
    expected = values | {'fluentd_shared_key': node_key.hexdigest()}
    assert [name for name, value in expected.items()
            if value is not True and str(value).strip("[']") not in written] == []
    assert json.loads(settings)['region_servers'] == {'west': ['192.0.2.7']}
    agent.start()
    config = agent.get('/v1/agent/self')['config']
    assert config['Telemetry']['StatsdAddr'] == config['Telemetry']['DataDogAddr'] == '127.0.0.1:8125'
    assert config['Vaults'][0]['Role'] == values['vault_k8s_role']
    assert len(jobs) == 6
    fluentd = (JOBS / 'nomad-fluentd.nomad.hcl').read_text()
    assert '<security>' in fluentd and values['fluentd_shared_key'] not in fluentd
    for path in jobs:
        agent.cli('job', 'validate', str(path))
    job = json.loads(agent.cli('job', 'run', '-output', str(JOBS / 'nomad-regions.nomad.hcl')))['Job']
    assert [region['Count'] for region in job['Multiregion']['Regions']] == [values['autoscaling_min_replicas'], 0]
    assert job['TaskGroups'][0]['Services'][0]['Checks'][0]['CheckRestart']['Limit'] == 3
    vault, path = Vault().start(), 'auth/jwt-nomad/role/nomad-workloads'
    vault.trust_agent(agent, 'path "*" { capabilities = ["read"] }')
    before = vault.call('GET', path)['data']
    vault.call('PUT', path, json.loads((JOBS / 'nomad-vault-role.json').read_text()))
    assert {name: f'{value}s' for name, value in vault.call('GET', path)['data'].items() if value != before[name]} == {
        'token_period': values['vault_default_ttl'], 'token_explicit_max_ttl': values['vault_max_ttl']}


def test_inventory_of_azure_has_no_templates():
    """The plugin of Azure would send a template as the name of a resource group, and find no machine."""
    inventory = yaml.safe_load((ROLES / '../inventory/azure_rm.yml').read_text())
    assert '{{' not in str(inventory) and inventory['include_vm_resource_groups'] == inventory['include_vmss_resource_groups']


@pytest.mark.parametrize('variables', [{}, {'opa_enabled': 'false'}], ids=['none', 'text'])
@pytest.mark.full_cases('text')
def test_disabled_features_change_no_setting(variables):
    agent = Agent()
    role_run(variables)
    assert json.loads((agent.etc / 'settings.json').read_text()) == {}


def test_unknown_variable_is_refused():
    assert 'Unknown variables kubernetes_nomad_*: opa_enable.' in role_run({'opa_enable': True}, code=2)


def test_fluentd_needs_a_key():
    assert 'could forge log lines' in role_run({'fluentd_image': 'fluentd'}, code=2)


@pytest.mark.full
def test_fluentd_runs_on_a_hardened_client():
    """The task listens on the plugin's port, and serves the key that it has received."""
    engine, agent = Engine().start(), Agent()
    role_run({'fluentd_image': 'fluentd:1', 'fluentd_shared_key': 'my "key"'})
    engine.create_image('web:1')
    script = 'echo $SHARED_KEY > /tmp/key; exec httpd -f -p 127.0.0.1:24224 -h /tmp'
    engine.build_image('fluentd:1', f'ENTRYPOINT ["sh", "-c", "{script}"]')
    agent.start()
    options = agent.get('/v1/agent/self')['config']['Client']['Options']
    assert options == {'driver.hardened': 'true', 'protected.ports': '!24224'}
    agent.cli('var', 'put', 'nomad/jobs/fluentd', 'shared_key=my "key"')
    agent.cli('job', 'run', '-detach', str(JOBS / 'nomad-fluentd.nomad.hcl'))
    url = 'http://127.0.0.1:24224/key'
    key = agent.until(lambda: urllib.request.urlopen(url, timeout=10).read(), 'the key')
    plugins = json.loads((agent.etc / 'settings.json').read_text())['plugin']
    assert key.decode().strip() == plugins['fluentd']['config']['shared_key']


def test_consul_must_be_protected():
    acl = {'acl': {'enabled': True, 'default_policy': 'deny'}}
    tls = {'tls': {'defaults': {'verify_incoming': True}}}
    refused = [{}, {'consul_config': acl | tls}] + [
        {'consul_encrypt': 'key', 'consul_config': config}
        for config in (acl, tls, {'acl': {'enabled': True}} | tls)]
    accepted = [{'consul_allow_unprotected': True}] + [
        {'consul_encrypt': 'key', 'consul_config': acl | config}
        for config in (tls, {'verify_incoming': True})]
    # The variables of an imported role also apply to the other tasks of the play.
    defaults = yaml.safe_load((ROLES / 'consul/defaults/main.yml').read_text())
    for cases, count in (refused, len(refused)), (accepted, 0):
        tasks = [{'import_role': {'name': 'consul'}, 'vars': defaults | case,
                  'ignore_errors': True} for case in cases]
        output = play_run({'hosts': 'all', 'gather_facts': False, 'tasks': tasks}, 0,
                          '--tags=check')
        assert output.count('Each task could change') == count
        assert f'ignored={count}' in output
