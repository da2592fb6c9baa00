# SPDX-License-Identifier: Apache-2.0
"""The real provider validates and plans the modules of contrib/azure/terraform. The tests check the resources that Azure would get."""
import base64
import ipaddress
import json
import re

import pytest
import yaml

from lib.terraform import SOURCE, UUID, Terraform

pytestmark = pytest.mark.timeout(900)

ZONES = ['1', '2', '3']
ORIGINS = {'bastion': '10.0.0.5', 'management': '10.0.1.5', 'gateway': '10.0.2.5', 'servers': '10.0.10.11', 'clients': '10.0.20.5',
           'data': '10.0.30.5', 'internet': '198.51.100.1', 'probe': '168.63.129.16', 'manager': '192.0.2.1'}
TAGS = {'*': '0.0.0.0/0', 'VirtualNetwork': '10.0.0.0/16', 'Internet': ORIGINS['internet'], 'AzureLoadBalancer': ORIGINS['probe'],
        'GatewayManager': ORIGINS['manager']}
INTERNAL = set(ORIGINS) - {'internet', 'probe', 'manager'}
CERTIFICATE = {'secret_id': 'https://own.vault.azure.net/secrets/site',
               'identity_id': f'/subscriptions/{UUID}/resourceGroups/own/providers/Microsoft.ManagedIdentity/userAssignedIdentities/site'}


def rule_matches(rule, address, port):
    networks = rule['source_address_prefixes'] or [TAGS[rule['source_address_prefix']]]
    ranges = [text.split('-') for text in rule['destination_port_ranges'] or [rule['destination_port_range'].replace('*', '0-65535')]]
    return any(ipaddress.ip_address(address) in ipaddress.ip_network(network) for network in networks) and \
        any(int(ends[0]) <= port <= int(ends[-1]) for ends in ranges)


def origins_allowed(resources, subnet, port):
    """Returns the ORIGINS from which the firewall of a subnet accepts a connection."""
    group, = (group for group in resources.all('network_security_group') if group['name'].endswith(subnet))
    rules = sorted(group['security_rule'], key=lambda rule: rule['priority'])
    assert len({rule['priority'] for rule in rules}) == len(rules)
    return {name for name, address in ORIGINS.items() if next(rule for rule in rules if rule_matches(rule, address, port))['access'] == 'Allow'}


def network_check(resources):
    assert resources.one('virtual_network')['address_space'] == ['10.0.0.0/16']
    for name, number in ('management', 1), ('servers', 10), ('clients', 20), ('data', 30):
        assert resources.one('subnet', name=name)['address_prefixes'] == [f'10.0.{number}.0/24']
        assert origins_allowed(resources, name, 22) == {'bastion', 'management'} - {name}
    for subnet, port, origins in (('servers', 4646, INTERNAL | {'probe'}), ('servers', 4647, {'servers', 'clients'}), ('servers', 4648, {'servers'}),
                                  ('clients', 20000, INTERNAL), ('clients', 32000, INTERNAL), ('clients', 5432, set()),
                                  *(('data', port, {'servers', 'clients', 'data'}) for port in (8200, 8201, 8300, 8301))):
        assert origins_allowed(resources, subnet, port) == origins
    assert resources.one('bastion_host')['tunneling_enabled']
    assert resources.one('lb')['frontend_ip_configuration'][0]['private_ip_address'] == '10.0.10.10'
    assert resources.one('lb_rule', frontend_port=4646, backend_port=4646)['probe_id'] == resources.one('lb_probe', port=4646)['id']
    assert len(resources.all('network_interface_backend_address_pool_association')) == 3


def machines_check(resources):
    servers, clients = resources.all('linux_virtual_machine'), resources.one('linux_virtual_machine_scale_set')
    disks = resources.all('managed_disk', storage_account_type='Premium_LRS', disk_size_gb=128)
    assert len(disks) == 3
    for disk in disks + [machine['os_disk'][0] for machine in [*servers, clients]]:
        assert disk['disk_encryption_set_id'] == resources.one('disk_encryption_set')['id']
    for machine in *servers, clients:
        assert machine['identity'][0]['type'] == 'UserAssigned' and machine['identity'][0]['identity_ids']
        assert resources.all('monitor_data_collection_rule_association', target_resource_id=machine['id'])
    assert len(resources.all('virtual_machine_extension', type='AzureMonitorLinuxAgent')) == 3
    assert 'AzureMonitorLinuxAgent' in [extension['type'] for extension in clients['extension']]
    probe, = (json.loads(extension['settings']) for extension in clients['extension'] if extension['type'] == 'ApplicationHealthLinux')
    assert probe['intervalInSeconds'] * probe['numberOfProbes'] == 120, 'Azure deletes a client while its agent restarts, or rejects the probe'
    counter, = resources.one('monitor_data_collection_rule', kind='Linux')['data_sources'][0]['performance_counter']
    assert counter['counter_specifiers'] == [r'\VmInsights\DetailedMetrics']
    assert 'Info' in resources.one('monitor_data_collection_rule', kind='Linux')['data_sources'][0]['syslog'][0]['log_levels']
    assert '!startswith "/snap/"' in resources.one('monitor_scheduled_query_rules_alert_v2')['criteria'][0]['query']
    policy = resources.one('backup_policy_vm')
    assert policy['backup'][0]['frequency'] == 'Daily' and len(resources.all('backup_protected_vm', backup_policy_id=policy['id'])) == 3
    assert resources.one('recovery_services_vault', storage_mode_type='GeoRedundant')['cross_region_restore_enabled']
    updates = resources.all('maintenance_configuration')
    assert all('Security' in update['install_patches'][0]['linux'][0]['classifications_to_include'] for update in updates)
    assert len({update['window'][0]['recur_every'] for update in updates}) == len(resources.all('maintenance_assignment_virtual_machine')) == 3
    assert resources.one('storage_account')['account_replication_type'] == 'GZRS'


def gateway_check(resources):
    gateway, clients = resources.one('application_gateway', zones=ZONES), resources.one('linux_virtual_machine_scale_set')
    pools = clients['network_interface'][0]['ip_configuration'][0]['application_gateway_backend_address_pool_ids']
    assert pools == [f"{gateway['id']}/backendAddressPools/{gateway['request_routing_rule'][0]['backend_address_pool_name']}"]
    port = int(re.search(r'"http_port".*?default = (\d+)', (SOURCE / '../../examples/ingress.nomad.hcl').read_text(), re.S)[1])
    assert gateway['backend_http_settings'][0]['port'] == port
    assert origins_allowed(resources, 'clients', port) == {'gateway'}
    assert 'internet' in origins_allowed(resources, 'gateway', 80) and 'manager' in origins_allowed(resources, 'gateway', 65200)


def protection_check(terraform):
    """Changes that delete data of the production cluster are refused until the operator removes the protection."""
    options = '-refresh=false', '-var-file=environments/production.tfvars'
    harmful = {'servers': 1, 'name': 'other', 'location': 'northeurope', 'address_space': '10.1.0.0/16', 'subscription_id': UUID[:-1] + '1',
               'storage_replication': 'GRS', 'customer_managed_keys': 'false', 'backup': 'false', 'spot_clients': 'true', 'admin_username': 'ann'}
    errors = terraform.plan(*options, *(f'-var={name}={value}' for name, value in harmful.items()), code=1)
    assert set(re.findall(r'protection\["(\w+)', errors)) == set(harmful) and 'docs/guide/cluster/azure.md' in errors
    terraform.run('state', 'rm', 'terraform_data.protection')
    terraform.run('plan', '-destroy', *options)


def test_modules_are_valid():
    terraform = Terraform()
    terraform.run('fmt', '-check', '-recursive', '-diff')
    assert 'Warning' not in terraform.run('validate')


@pytest.mark.parametrize('environment', sorted(path.stem for path in SOURCE.glob('environments/*.tfvars')))
@pytest.mark.full
def test_environment_is_planned(environment):
    resources = Terraform().plan(f'-var-file=environments/{environment}.tfvars')
    assert {group['name'].split('-')[-1] for group in resources.all('resource_group')} == {'network', 'compute', 'storage', 'security', 'monitoring'}
    servers, clients = resources.all('linux_virtual_machine'), resources.one('linux_virtual_machine_scale_set')
    costs = (SOURCE / '../../../docs/guide/cluster/azure.md').read_text()
    assert f"| {len(servers)} `{servers[0]['size']}`" in costs and f"| {clients['instances']} `{clients['sku']}`" in costs
    assert bool(clients.get('termination_notification')) != (clients['priority'] == 'Spot')
    if environment != 'development':  # No part depends on one zone.
        assert [server['zone'] for server in servers] == clients['zones'] == ZONES and not clients['zone_balance']
        assert [found['address'] for found in resources if 0 < len(found['values'].get('zones') or []) < 3] == []
        assert resources.one('nat_gateway')['sku_name'] == 'StandardV2' and resources.one('public_ip', sku='StandardV2')
        assert resources.one('storage_account')['account_replication_type'].endswith('ZRS')


@pytest.mark.full
def test_production_resources():
    """The provider also validates the values that a plan does not know yet."""
    terraform = Terraform(application_gateway={}, privileged_namespaces=['storage'], old_runtime_namespaces=['storage', 'prod'])
    resources = terraform.apply_with_mocks('production')
    clients = resources.one('linux_virtual_machine_scale_set')
    files = yaml.safe_load(base64.b64decode(clients['custom_data']))['write_files']
    assert json.loads(files[-1]['content'])['agent']['plugin']['docker']['config'] == {
        'allow_privileged': True, 'privileged_namespaces': ['storage'], 'old_runtime_namespaces': ['storage', 'prod']}
    network_check(resources)
    machines_check(resources)
    gateway_check(resources)
    assert [found['values']['role_definition_name'] for found in resources
            if re.search(r'security.*operators.*-servers', found['address'])] == ['Key Vault Secrets Officer'], 'operators cannot write nomad-token'
    used = set(re.findall(r'/providers/(microsoft\.\w+)', str(resources).lower()))
    assert used and used <= set(re.findall(r'"(microsoft\.\w+)",', (SOURCE / 'main.tf').read_text().lower())), 'a provider is not registered'


@pytest.mark.full
def test_second_apply_changes_one_server():
    """Zone 1 is lost. The operator removes it, changes the hardware, and replaces the first server."""
    machine, disk = 'module.servers.azurerm_linux_virtual_machine.this[0]', 'module.servers.azurerm_managed_disk.data[0]'
    terraform = Terraform(application_gateway={})
    changes = terraform.plan_changes(
        'production', '-var=zones=["2","3"]', '-var=server_size=Standard_D4s_v5', '-var=server_disk={type="UltraSSD_LRS",iops=5000,mbps=200}',
        f'-replace={machine}', f'-replace={disk}')
    assert [address for address, change in changes.items() if 'delete' in change['actions'] and 'role_assignment' not in address and
            not re.fullmatch(r'module\.servers\..*\[0]', address)] == []
    for address in machine, disk:
        assert changes[address]['after']['zone'] == '2'
        for other in (changes[address.replace('0', index)] for index in '12'):
            assert other['before'] == other['after']
    assert changes[machine]['after']['size'] == 'Standard_D4s_v5'
    protection_check(terraform)


@pytest.mark.full
def test_large_public_cluster():
    resources = Terraform(servers=5, server_size='Standard_D8s_v5', server_disk={'type': 'UltraSSD_LRS', 'iops': 5000, 'mbps': 200}, consul=True,
                          public_ports=[443], application_gateway={'certificate': CERTIFICATE}, tags={'Owner': 'ann'}).plan()
    assert len(resources.all('managed_disk', storage_account_type='UltraSSD_LRS', disk_iops_read_write=5000)) == 5
    assert [server['additional_capabilities'][0]['ultra_ssd_enabled']
            for server in resources.all('linux_virtual_machine', size='Standard_D8s_v5')] == [True] * 5
    assert resources.one('lb_rule', frontend_port=443) and origins_allowed(resources, 'clients', 443) == {'internet', 'probe'}
    assert origins_allowed(resources, 'servers', 8301) == {'servers', 'clients', 'data'}
    rules = resources.one('application_gateway')['request_routing_rule']
    assert {rule['http_listener_name']: bool(rule['backend_address_pool_name']) for rule in rules} == {'Http': False, 'Https': True}


@pytest.mark.full
def test_firewall_in_region_without_zones():
    resources = Terraform(zones=[], storage_replication='GRS', bastion_sku=None, firewall_address='10.0.100.4').plan()
    assert resources.one('availability_set') and len(resources.all('linux_virtual_machine', zone=None)) == 3
    route, = resources.one('route_table')['route']
    assert (route['address_prefix'], route['next_hop_in_ip_address']) == ('0.0.0.0/0', '10.0.100.4')
    assert len(resources.all('subnet_route_table_association')) == 4 and not resources.all('public_ip')


@pytest.mark.full
def test_wrong_values_are_refused():
    wrong = {'name': 'a--b', 'address_space': '10.0.0.0/24', 'servers': 4, 'clients': {'initial': 1, 'min': 3, 'max': 10},
             'operator_addresses': ['203.0.113.7/32'], 'server_disk': {'type': 'UltraSSD_LRS'}, 'public_ports': [80], 'spot_clients': True,
             'storage_replication': 'ZRS'}
    terraform = Terraform(zones=[], firewall_address='10.0.100.4', client_size='Standard_B2s_v2', **wrong)
    assert set(re.findall(r'var\.(\w+)\S* is ', terraform.plan(code=1))) >= set(wrong)
    assert 'begins with https://' in terraform.plan('-var=package_url=http://packages.example/nomad.deb', code=1)
