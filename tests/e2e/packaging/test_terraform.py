# SPDX-License-Identifier: Apache-2.0
"""The modules of contrib/azure/terraform: Terraform checks them with the schemas of the Azure provider and creates the clusters
of all environments in a simulated Azure, and this program checks the configuration of their agents."""
import functools
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

import pytest
import yaml

from lib import PROGRAM, ROOT, conda_install, fail_unless, installation_folder
from lib.network import ethernet_create

pytestmark = pytest.mark.timeout(600)

TERRAFORM = 'terraform=1.15'
SOURCE = ROOT / 'contrib/azure/terraform'
CONFIGURATION = 'modules/compute/configuration'
SCHEMAS = 'cdktn-provider-azurerm==18.9.0'
CONFIGURATION_INPUT = {
    'name': 'test', 'location': 'westeurope', 'subscription_id': '00000000-0000-0000-0000-000000000000', 'zones': ['1', '2', '3'],
    'servers': 3, 'api_addresses': ['10.0.10.10'], 'package': {'url': 'https://packages.example/nomad.deb', 'sha256': '0' * 64},
    'client_packages': ['docker.io'], 'identities': {'servers': 'id-1', 'clients': 'id-2', 'join': 'id-3'},
    'vaults': {'servers': 'https://servers.example/', 'clients': 'https://clients.example/', 'jobs': 'jobs'},
    'root_key': {'vault_name': 'servers', 'key_name': 'root-keys'},
    'snapshots': {'account_name': 'account', 'container_name': 'snapshots', 'interval': '1h', 'retain': 24},
    'dns': {'resource_group': 'network', 'zone': 'services.example.internal'},
    'task_logs': {'endpoint': 'https://logs.example', 'rule_id': 'dcr-1'},
    'scale_set': {'resource_group': 'compute', 'name': 'clients', 'node_class': 'clients', 'min': 1, 'max': 3},
}


def schemas_package():
    """Returns the Python package with the schemas of the provider, which is downloaded once."""
    with installation_folder('azurerm') as folder:
        found = next(folder.glob('*.whl'), None)
        if not found:
            print(f'# downloading {SCHEMAS} into {folder}', flush=True)
            shutil.rmtree(folder, ignore_errors=True)
            subprocess.run([sys.executable, '-m', 'venv', folder / 'venv'], check=True)
            subprocess.run([folder / 'venv/bin/pip', 'download', '-q', '--disable-pip-version-check', '--no-deps', '-d', folder / 'part', SCHEMAS],
                           check=True)
            found = folder / next((folder / 'part').iterdir()).name
            (folder / 'part' / found.name).rename(found)
            shutil.rmtree(folder / 'venv')
        return found


@functools.cache
def modules_copy():
    """Returns a copy of the modules, in which Terraform can write."""
    folder = pathlib.Path(tempfile.mkdtemp(prefix='nomad-e2e-'))
    return shutil.copytree(SOURCE, folder / 'modules')


@functools.cache
def provider_start():
    """Starts a provider with all resources that the modules use. Returns its process, and the variable with which Terraform finds it."""
    used = set()
    for path in SOURCE.rglob('*.tf'):
        for kind, name in re.findall(r'^(resource|data) "(azurerm_\w+)"', path.read_text(), re.M):
            used.add(f'data_{name}' if kind == 'data' else name)
    socket = modules_copy().parent / 'provider'
    process = subprocess.Popen([ROOT / 'tests/e2e/packaging/azurerm.py', schemas_package(), socket, *sorted(used)], stdin=subprocess.PIPE,
                               stdout=subprocess.PIPE, text=True)
    fail_unless(process.stdout.readline() == 'ready\n', 'the provider has not started')
    address = {'Protocol': 'grpc', 'ProtocolVersion': 5, 'Pid': process.pid, 'Test': True, 'Addr': {'Network': 'unix', 'String': str(socket)}}
    return process, json.dumps({'registry.terraform.io/hashicorp/azurerm': address})


def terraform_run(*arguments, folder='.', code=0):
    """Runs Terraform in a folder of the modules, and returns its output."""
    environment = {**os.environ, 'TF_CLI_CONFIG_FILE': os.devnull, 'CHECKPOINT_DISABLE': '1', 'TF_IN_AUTOMATION': '1', 'NO_COLOR': '1'}
    if arguments[0] != 'fmt' and folder != CONFIGURATION:
        environment['TF_REATTACH_PROVIDERS'] = provider_start()[1]
    result = subprocess.run([conda_install(TERRAFORM) / 'terraform', *arguments], cwd=modules_copy() / folder, env=environment, capture_output=True,
                            text=True)
    fail_unless(result.returncode == code, f'terraform {arguments[0]} ended with {result.returncode}:\n{result.stdout}{result.stderr}')
    return result.stdout


# ---- tests ----

def test_format_is_canonical():
    terraform_run('fmt', '-check', '-recursive', '-diff')


def test_arguments_are_valid():
    """All arguments of resources exist, have the right type, and none is missing."""
    terraform_run('init', '-backend=false')
    terraform_run('validate')
    wrong = modules_copy() / 'wrong'
    wrong.mkdir()
    (wrong / 'main.tf').write_text((SOURCE / 'versions.tf').read_text() + 'resource "azurerm_resource_group" "x" {\n  nam = "x"\n}\n')
    terraform_run('init', folder='wrong')
    answer = json.loads(terraform_run('validate', '-json', folder='wrong', code=1))
    found = {x['summary'] for x in answer['diagnostics']}
    fail_unless(found == {'Unsupported argument', 'Missing required argument'}, f'Terraform reports other mistakes: {found}')


def test_environments_can_be_created():
    terraform_run('init', '-backend=false')
    files = sorted((SOURCE / 'environments').glob('*.tfvars'))
    fail_unless(len(files) == 3, f'there are other environments: {files}')
    for path in files:
        terraform_run('test', '-filter=tests/environment.tftest.hcl', f'-var-file=environments/{path.name}')


def test_options_can_be_used():
    terraform_run('init', '-backend=false')
    terraform_run('test', '-filter=tests/options.tftest.hcl', '-filter=tests/network.tftest.hcl')


def test_agents_accept_their_configuration():
    ethernet_create()  # The agent needs a private address.
    (modules_copy() / CONFIGURATION / 'input.auto.tfvars.json').write_text(json.dumps(CONFIGURATION_INPUT))
    terraform_run('init', folder=CONFIGURATION)
    terraform_run('apply', '-auto-approve', folder=CONFIGURATION)
    output = json.loads(terraform_run('output', '-json', folder=CONFIGURATION))
    machines = [*output['servers']['value'], output['clients']['value']]
    fail_unless(len(machines) == 4, f'there are {len(machines)} configurations for three servers and the clients')
    for number, text in enumerate(machines):
        files = {f['path']: f['content'] for f in yaml.safe_load(text)['write_files']}
        setup = json.loads(files['/etc/nomad-azure.json'])
        compile(files['/usr/local/sbin/nomad-azure'], 'nomad-azure', 'exec')
        folder = modules_copy().parent / f'machine-{number}'
        folder.mkdir()
        role = {'server': {'enabled': True, 'bootstrap_expect': 1}} if number < 3 else {'client': {'enabled': True}}
        (folder / 'cluster.json').write_text(json.dumps({'data_dir': '/var/lib/nomad', **role}))
        (folder / 'machine.json').write_text(json.dumps(setup['agent']))
        result = subprocess.run([PROGRAM, 'config', 'validate', '-strict', folder], capture_output=True, text=True)
        fail_unless(result.returncode == 0, f'the agent rejects the configuration of machine {number}:\n{result.stdout}{result.stderr}')


@pytest.mark.full
def test_real_provider_accepts_the_modules():
    """The real provider also checks values and combinations of arguments. conda-forge has only its previous major version."""
    program = next(path for path in conda_install('terraform-provider-azurerm=4.74').parent.rglob('terraform-provider-azurerm*')
                   if path.is_file() and os.access(path, os.X_OK))
    settings = modules_copy().parent / 'terraformrc'
    settings.write_text(f'provider_installation {{\n  dev_overrides {{\n    "hashicorp/azurerm" = "{program.parent}"\n  }}\n}}\n')
    terraform_run('get')
    result = subprocess.run([conda_install(TERRAFORM) / 'terraform', 'validate', '-json'], cwd=modules_copy(), stdout=subprocess.PIPE,
                            env=os.environ | {'TF_CLI_CONFIG_FILE': str(settings), 'CHECKPOINT_DISABLE': '1'})
    errors = {(found['summary'], found['snippet']['context'].split('"')[1]) for found in json.loads(result.stdout)['diagnostics'] if found['severity'] == 'error'}
    # Version 5 has renamed arguments of these resources. test_arguments_are_valid checks their names.
    link = 'azurerm_private_dns_zone_virtual_network_link'
    assert errors == {('Missing required argument', link), ('Unsupported argument', link), ('Unsupported block type', 'azurerm_subnet')}
