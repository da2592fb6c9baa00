# SPDX-License-Identifier: Apache-2.0
"""Settings that would have no effect are refused, or cause a warning."""
import functools
import json
import re

import pytest

from lib import ROOT, Agent, check_contains


def test_settings_without_effect():
    agent = Agent(config='plugin "exec" {\n config { no_pivot_root = true }\n}').start()
    agent.until(lambda: 'no effect; remove it: name=exec setting=no_pivot_root' in agent.log.read_text(), 'a warning')
    for name in 'ExpirationLeeway', 'NotBeforeLeeway', 'ClockSkewLeeway':
        config = json.dumps({'JWTValidationPubKeys': ['x'], 'BoundAudiences': ['a'], name: 120})
        check_contains(agent.cli('acl', 'auth-method', 'create', '-name', 'm', '-type', 'JWT', '-max-token-ttl', '1h', '-token-locality', 'local',
                                 '-config', '-', stdin=config, code=1), f'{name} is less than a second', '"120s"')
    pool = {'NodePool': 'default', 'Storage': {'VariablesMB': 1}}
    quota = json.dumps({'Name': 'q', 'Limits': [{'Region': 'global', 'RegionLimit': {'NodePools': [pool]}}]})
    check_contains(agent.cli('quota', 'apply', '-json', '-', stdin=quota, NOMAD_CLI_SHOW_HINTS=''), 'node_pool "default" has no effect')
    sized = 'name = "q"\nlimit {\n region = "global"\n region_limit {\n storage { variables = "%s" }\n}\n}\n'
    for size in '1000', '1 MB':
        check_contains(agent.cli('quota', 'apply', '-', stdin=sized % size, code=1), 'is less than 1 MiB')
    for size in '0', '1 MiB':
        agent.cli('quota', 'apply', '-', stdin=sized % size)
    fraction = 'type = "host"\nname = "a"\nplugin_id = "mkdir"\ncapacity_max = 1.5\n'
    check_contains(agent.cli('volume', 'create', '-detach', '-', stdin=fraction, code=1), 'invalid capacity_max')
    check_contains(agent.cli('monitor', 'export', '-service-name', 'nomad', '-follow', code=1), "run 'nomad monitor' for new lines")
    for command, spec, remedy in (('create', {'type': 'csi', 'external_id': 'a'}, 'volume register'),
                                  ('register', {'type': 'csi', 'snapshot_id': 'a'}, 'volume create'),
                                  ('register', {'type': 'csi', 'clone_id': 'a'}, 'volume create'),
                                  ('create', {'type': 'host', 'host_path': '/a'}, 'volume register'),
                                  ('create', {'type': 'host', 'plugin_id': 'mkdir', 'capacity_max': '1GiB'}, 'another plugin')):
        check_contains(agent.cli('volume', command, '-', stdin=json.dumps(spec), code=1, NOMAD_CLI_SHOW_HINTS=''), 'no effect on the storage', remedy)
    agent.close()


def test_blocks_of_the_agent_without_their_main_key():
    agent = Agent()
    path = agent.etc / 'blocks.hcl'

    def validate(text):
        path.write_text('data_dir = "/tmp/a"\nserver { enabled = true }\n' + text)
        return agent.cli('config', 'validate', str(path))

    blocks = 'audit {\n %(switch)s\n sink "a" {}\n}\nserver {\n snapshot_agent {\n %(storage)s\n retain = 3\n}\n}\n'
    check_contains(validate(blocks % {'switch': '', 'storage': ''}), 'audit has no effect', 'snapshot_agent has no effect')
    for switch in 'enabled = true', 'enabled = false':
        assert 'has no effect' not in validate(blocks % {'switch': switch, 'storage': 'storage "local" { path = "/tmp/b" }'})
    assert 'has no effect' not in validate('')
    agent.close()


def test_mode_of_audit_log_without_quotes():
    agent = Agent()
    path = agent.etc / 'mode.hcl'
    for mode, code in ('0640', 1), ('0644', 1), ('640', 0), ('"0640"', 0), ('"0200"', 0), ('"440"', 1):
        path.write_text('data_dir = "/a"\n' + SERVER + 'audit {\n enabled = true\n sink "a" { mode = %s }\n}\n' % mode)
        assert ('in quotes and with a leading 0' in agent.cli('config', 'validate', str(path), code=code)) == bool(code)
    agent.close()


def test_later_file_replaces_settings_of_a_plugin():
    agent = Agent()
    first, second = agent.dir / '1.hcl', agent.dir / '2.hcl'
    first.write_text('data_dir = "/a"\n' + SERVER + 'plugin "docker" {\n config { allow_caps = [] }\n}\n')
    second.write_text('plugin "docker" {\n config { extra_labels = ["job_name"] }\n}\n')
    check_contains(agent.cli('config', 'validate', str(first), str(second)), '2.hcl:2: ', 'have no effect: allow_caps.')
    agent.close()


def test_settings_that_cannot_be_zero():
    agent = Agent()
    path = agent.etc / 'zero.hcl'
    for key, value in ('job_tracked_versions', '%d'), ('job_gc_interval', '"%ds"'), ('root_key_gc_interval', '"%ds"'):
        for number in 0, 1:
            path.write_text(f'data_dir = "/a"\n{SERVER}server {{ {key} = {value % number} }}\n')
            assert (key in agent.cli('config', 'validate', str(path), code=1 - number)) == (number == 0)
        path.write_text(f'data_dir = "/a"\n{CLIENT}server {{ {key} = {value % 0} }}\n')
        agent.cli('config', 'validate', str(path))
    agent.close()


def test_empty_settings_of_docker():
    """Nomad starts with these settings."""
    agent = Agent()
    path = agent.etc / 'empty.hcl'
    path.write_text(f'data_dir = "/a"\n{CLIENT}'
                    'plugin "docker" {\n config {\n endpoint = ""\n pull_activity_timeout = ""\n gc { image_delay = "" }\n}\n}\n')
    agent.cli('config', 'validate', str(path))
    agent.close()


SERVER, CLIENT = 'server { enabled = true }\n', 'client { enabled = true }\n'
POLICY = '''plugin "autoscaler" {}
scaling "a" {
  %s
  policy {
    check "c" {
      strategy "pass-through" { %s }
    }
    target "t" { %s }
  }
}
'''
WHOLE_POLICY = POLICY % ('max = 3', '', '')
AUDITED = SERVER + 'audit { enabled = true }\n'
FILTER_KEY = 'audit { filter "a" { %s } }\n'
FILTER = FILTER_KEY % 'stages = ["*"], operations = ["*"], endpoints = ["*"]'
# A role, a setting without effect, the beginning of its warning, and additions of which each ends the warning.
CONDITIONS = [
    (CLIENT, 'server { bootstrap_expect = 3 }', 'server.bootstrap_expect', SERVER, 'server { enabled = false }'),
    (SERVER, 'client { node_class = "a" }', 'client.node_class', CLIENT, 'client { enabled = false }'),
    (CLIENT, 'scaling "a" { enabled = true }', 'scaling.enabled', SERVER + WHOLE_POLICY),
    (SERVER, 'scaling "a" { max = 3 }', 'scaling "a"', WHOLE_POLICY + 'scaling "a" { enabled = true }', 'scaling "a" { enabled = false }'),
    (SERVER, 'scaling "a" { enabled = true }', 'scaling "a"', WHOLE_POLICY),
    (SERVER, 'dns { port = 53 }', 'dns.port', 'dns { enabled = true }', 'dns { enabled = false }'),
    (SERVER, 'acl { token_max_expiration_ttl = "1h" }', 'acl.token_max_expiration_ttl', 'acl { enabled = true }'),
    (CLIENT, 'acl { token_ttl = "1m" }', 'acl.token_ttl', 'acl { enabled = true }', 'acl { enabled = false }'),
    (SERVER, 'acl { replication_token = "a" }', 'acl.replication_token', 'server { authoritative_region = "a" }'),
    (SERVER, 'tls { ca_file = "/a" }', 'tls.ca_file', 'tls { rpc = true }', 'tls { http = false }'),
    (SERVER + 'tls { rpc = true }', 'tls { verify_https_client = true }', 'tls.verify_https_client', 'tls { http = true }'),
    (SERVER + 'tls { http = true }', 'tls { verify_server_hostname = true }', 'tls.verify_server_hostname', 'tls { rpc = true }'),
    (SERVER + 'tls { http = true, cert_file = "/a" }', 'tls { cert_from = "a:b" }', 'tls.cert_file'),
    (SERVER + 'tls { http = true }', 'tls { issuer_key_file = "/a" }', 'tls.issuer_key_file', 'tls { issuer_file = "/b" }'),
    (SERVER, 'log_rotate_bytes = 9', 'log_rotate_bytes', 'log_file = "/a"'),
    (SERVER, 'syslog_facility = "LOCAL1"', 'syslog_facility', 'enable_syslog = true', 'audit { enabled = true }'),
    (SERVER, 'telemetry { datadog_tags = ["a:b"] }', 'telemetry.datadog_tags', 'telemetry { datadog_address = "a:1" }'),
    (CLIENT, 'telemetry { include_alloc_metadata_in_metrics = true }', 'telemetry.include_alloc_metadata_in_metrics',
     'telemetry { publish_allocation_metrics = true }'),
    (CLIENT + 'telemetry { publish_allocation_metrics = true }', 'telemetry { allowed_metadata_keys_in_metrics = ["a"] }',
     'telemetry.allowed_metadata_keys_in_metrics', 'telemetry { include_alloc_metadata_in_metrics = true }'),
    (SERVER + 'telemetry { disable_hostname = true }', 'telemetry { use_node_name = true }', 'telemetry.disable_hostname'),
    (SERVER, 'vault { address = "https://a" }', 'vault.address', 'vault { enabled = true }', 'vault { enabled = false }'),
    (SERVER + 'vault { enabled = true }', 'vault { name = "b", address = "https://b" }', 'vault.name',
     'vault { name = "b", enabled = true }', 'vault { name = "b", enabled = false }'),
    (SERVER + 'vault { enabled = true }', 'vault { token = "a" }', 'vault.token'),
    (SERVER, 'telemetry { collection_interval = "50ms" }', 'telemetry.collection_interval', 'telemetry { collection_interval = "100ms" }'),
    (SERVER, 'telemetry { in_memory_collection_interval = "0s" }', 'telemetry.in_memory_collection_interval',
     'telemetry { in_memory_collection_interval = "1s" }'),
    (SERVER, 'telemetry { prefix_filter = ["+nomad_client"] }', 'telemetry.prefix_filter "+nomad_client"',
     'telemetry { prefix_filter = ["+nomad.client", "-nomad.nomad.job_summary", "-"] }'),
    (SERVER, 'telemetry { prefix_filter = ["-nomad.*"] }', 'telemetry.prefix_filter "-nomad.*"'),
    (SERVER + 'telemetry { statsd_address = "a:1" }', 'plugin "statsd" {}', 'telemetry.statsd_address'),
    (SERVER, 'server { upgrade_version = "two" }', 'server.upgrade_version', 'server { upgrade_version = "2" }'),
    (SERVER, FILTER, 'audit', 'audit { enabled = true }', 'audit { enabled = false }'),
    *((AUDITED, FILTER + FILTER_KEY % f'{key} = []', 'audit.filter "a"', FILTER) for key in ('stages', 'operations', 'endpoints')),
    (AUDITED, FILTER + FILTER_KEY % 'operations = ["get"]', 'audit.filter "a": the operation "get"', FILTER_KEY % 'operations = ["P*", "RPC"]'),
    (AUDITED, FILTER + FILTER_KEY % 'endpoints = ["v1/a"]', 'audit.filter "a": the endpoint "v1/a"',
     FILTER_KEY % 'endpoints = ["/*", "/v1/a", "/v1/job/*/a", "*/a", "ACL.Allows?Need=A"]'),
    (AUDITED, FILTER + FILTER_KEY % 'endpoints = ["/v1/a?b"]', 'audit.filter "a": the endpoint "/v1/a?b"'),
    (AUDITED + 'plugin "fluentd" {}', 'audit { sink "a" { type = "fluentd", path = "/a" } }', 'audit.sink "a": path',
     'audit { sink "a" { type = "syslog" } }'),
    (SERVER, 'consul { ca_file = "/a" }', 'consul.ca_file', 'consul { ssl = true }', 'consul { address = "https://a" }'),
    (SERVER, 'consul { service_identity { ttl = "1h" } }', 'consul.service_identity.ttl', 'consul { service_identity { aud = ["a"] } }'),
    (SERVER, 'consul { task_identity { ttl = "1h" } }', 'consul.task_identity.ttl', 'consul { task_identity { aud = ["a"] } }'),
    (SERVER, 'consul { service_identity { env = true } }', 'consul.service_identity.env'),
    (CLIENT, 'client { max_kill_timeout = "0s" }', 'client.max_kill_timeout', 'client { max_kill_timeout = "1s" }'),
    (CLIENT, 'client { gc_max_allocs = 0 }', 'client.gc_max_allocs', 'client { gc_max_allocs = 50 }'),
    (CLIENT, 'client { gc_interval = "0s" }', 'client.gc_interval', 'client { gc_interval = "1m" }'),
    (CLIENT, 'client { gc_disk_usage_threshold = 0 }', 'client.gc_disk_usage_threshold', 'client { gc_disk_usage_threshold = 0.5 }'),
    *((CLIENT, f'client {{ {key} = 101 }}', f'client.{key}', f'client {{ {key} = 100 }}')
      for key in ('gc_disk_usage_threshold', 'gc_inode_usage_threshold')),
    *((CLIENT, 'client { template { %s { min = "9s", max = "1s" } } }' % key, f'client.template.{key}.min',
       'client { template { %s { min = "9s", max = "9s" } } }' % key) for key in ('wait', 'wait_bounds')),
    (CLIENT + 'client { task_pids_limit = -1, node_max_allocs = 0 }', 'client { memory_total_mb = -1 }', 'client.memory_total_mb'),
    (CLIENT, 'plugin "file" { config { dir = "/a", refresh = "1h" } }', 'plugin "file": refresh',
     'client { template { vault_default_lease_duration = "1h" } }'),
    (CLIENT, 'client { drain_on_shutdown {} }', 'client.drain_on_shutdown', 'leave_on_terminate = true'),
    (CLIENT + 'leave_on_interrupt = true', 'client { drain_on_shutdown { deadline = "1h", force = true } }', 'client.drain_on_shutdown.deadline'),
    (SERVER + 'server { retry_interval = "1s" }', 'server { server_join { retry_interval = "2s" } }', 'server.retry_interval'),
    (SERVER + 'server { retry_max = 1 }', 'server { server_join { retry_max = 2 } }', 'server.retry_max'),
    (CLIENT, 'client { server_join { retry_max = 3 } }', 'client.server_join.retry_max'),
    (SERVER, 'server { default_scheduler_config { node_limit_for_feasibility_checks = 3 } }',
     'server.default_scheduler_config.node_limit_for_feasibility_checks'),
    (CLIENT + 'client { options { "docker.volumes.enabled" = "true" } }', 'plugin "docker" {}', 'client.options "docker.volumes.enabled"'),
    (CLIENT, 'client { options { "driver.raw_exec.enabled" = "1" } }', 'client.options "driver.raw_exec.enabled"'),
    (CLIENT + 'client { options { "user.blacklist" = "a" } }', 'client { options { "user.denylist" = "a" } }', 'client.options "user.blacklist"'),
    (CLIENT, 'client { options { "metadata.namespaces" = "a" } }', 'client.options "metadata.namespaces"',
     'client { options { "driver.hardened" = "true" } }', 'client { options { "driver.hardened" = "false" } }'),
    (CLIENT + 'consul { tags = ["a"] }\nconsul { name = "b", address = "b:1", auto_advertise = false }',
     'consul { name = "b", client_service_name = "a" }', 'client_service_name'),
]


@pytest.mark.full
def test_settings_of_the_agent_with_a_condition():
    agent, printed = Agent(), ''
    path = agent.dir / 'conditions.hcl'

    @functools.cache
    def validate(*parts):
        path.write_text('\n'.join(['data_dir = "/a"', *parts]))
        return agent.cli('config', 'validate', str(path), code=None)

    for role, setting, subject, *remedies in CONDITIONS:
        output = validate(role, setting)
        printed += output
        check_contains(output, f'WARNING: {subject} has no effect')
        for output in validate(role), *(validate(role, setting, remedy) for remedy in remedies):
            assert 'no effect' not in output, setting
    check_contains(validate(CLIENT, 'client { reserved { memory = -1 } }'), 'client.reserved.memory is negative', 'is valid')
    for reason in re.findall(r'"([^"\n]*)"\)$', (ROOT / 'host/agent/config/conditional_keys.tbl.h').read_text(), re.M):
        check_contains(printed, f'no effect {reason}.')
    agent.close()


def test_journal_cannot_enforce_audit_events():
    agent = Agent()
    path = agent.dir / 'journal.hcl'
    sink = 'audit { sink "%s" { type = "%s", %s } }\n'
    journal, optional = sink % ('a', 'syslog', ''), 'delivery_guarantee = "best-effort"'
    for text, is_refused in ((journal, True),
                             (sink % ('a', 'syslog', 'path = "/dev/log"'), True),
                             (sink % ('a', 'syslog', 'path = "/var/run/systemd/journal.audit/dev-log"'), True),
                             (journal + sink % ('b', 'file', optional), True),
                             (journal + sink % ('b', 'file', ''), False),
                             (journal + 'audit { enabled = false }', False),
                             (sink % ('a', 'syslog', optional), False),
                             (sink % ('a', 'syslog', 'path = "/run/rsyslog.sock"'), False)):
        path.write_text('data_dir = "/a"\n' + AUDITED + text)
        assert ('audit.sink "a": the journal' in agent.cli('config', 'validate', str(path), code=int(is_refused))) == is_refused, text
    agent.close()


def test_keys_of_each_row():
    """Walks the tables of the blocks, so that a new key is covered."""
    agent = Agent()
    path = agent.dir / 'keys.hcl'
    table = (ROOT / 'host/model/objects/agent.tbl.h').read_text()

    def validate(text, code):
        path.write_text('data_dir = "/a"\n' + AUDITED + text)
        return agent.cli('config', 'validate', str(path), code=code)

    numbers = re.findall(r'^F\(nm_agent_(vault|consul|telemetry|autopilot), (?:INT|DURATION), \w+, "\w+", "(\w+)"', table, re.M)
    assert len(numbers) > 8
    for block, key in numbers:
        check_contains(validate(f'{block} {{ {key} = -1 }}', 1), key)
    for key, kind in re.findall(r'^F\(nm_agent_audit_sink, (?=\w+, \w+, "\w+", "(mode|rotate_\w+)")(\w+)', table, re.M):
        value = '"1h"' if kind == 'DURATION' else 600
        check_contains(validate(f'audit {{ sink "a" {{ type = "syslog", path = "/a", {key} = {value} }} }}', 0), 'have no effect')
    agent.close()


def test_values_that_are_never_intended():
    agent = Agent()
    path = agent.dir / 'values.hcl'

    def validate(text, code=0):
        path.write_text('data_dir = "/a"\n' + CLIENT + AUDITED + text)
        return agent.cli('config', 'validate', str(path), code=code)

    for name, settings, message in (('fetch-http', 'connect_timeout = "-1s"', 'connect_timeout must not be negative'),
                                    ('docker', 'gc { image_delay = "-1s" }', 'image_delay must not be negative'),
                                    ('docker', 'container_exists_attempts = -1', 'attempts must not be negative'),
                                    ('consul', 'cluster "a" { timeout = "-1s" }', 'timeout must not be negative'),
                                    ('blob-s3', 'bucket = ""', 'bucket must not be empty')):
        check_contains(validate(f'plugin "{name}" {{\nconfig {{\n{settings}\n}}\n}}', 1), message)
    validate('plugin "docker" {\nconfig {\noom_score_adj = -1\npids_limit = -1\ngc { image_delay = "0s" }\n}\n}')
    sinks = 'audit {\nsink "a" {}\nsink "b" { path = "%s" }\n}'
    check_contains(validate(sinks % '/a/audit/audit.log'), 'audit.sink "b" writes to the file of the sink "a"')
    assert 'audit.sink' not in validate(sinks % '/b')
    claims = '%s {\naud = ["a"]\nextra_claims { a = "${job.id}${%s}" }\n}\n}'
    vault, consul = 'vault {\nenabled = true\ndefault_identity', 'consul {\nservice_identity'
    for block, name in (vault, 'job.name'), (consul, 'vault.role'):
        check_contains(validate(claims % (block, name)), f'claim "a" has the unknown attribute ${{{name}}}')
    assert 'extra_claims' not in validate(claims % (vault, 'vault.role')) + validate(claims % (consul, 'job.meta.a'))
    # The default address has https://, so the CA file has an effect.
    assert 'no effect' not in validate('vault { name = "b", enabled = true, ca_file = "/a" }')
    agent.close()


def test_autopilot_block_in_an_existing_cluster():
    warning = 'the autopilot block has no effect'
    agent = Agent(jobs=False, config='autopilot { enable_custom_upgrades = true }').start(node=False)
    check_contains(agent.cli('operator', 'autopilot', 'set-config', '-max-trailing-logs=-1', code=1), 'negative')
    agent.cli('operator', 'autopilot', 'set-config', '-enable-custom-upgrades=false')
    assert warning not in agent.log.read_text()
    agent.stop()
    agent.start(node=False)
    agent.until(lambda: warning in agent.log.read_text(), 'a warning')
    agent.close()


def test_policies_for_machines():
    agent = Agent()
    path = agent.dir / 'policy.hcl'

    def validate(limits, strategy='', target='', code=0):
        path.write_text('data_dir = "/a"\n' + SERVER + POLICY % ('enabled = true\n' + limits, strategy, target))
        return agent.cli('config', 'validate', str(path), code=code)

    for limits in '', 'min = 2', 'min = 2\nmax = 1':
        check_contains(validate(limits, code=1), 'scaling "a" needs max')
    assert 'scaling' not in validate('max = 0', 'max_scale_down = 0', 'node_selector_strategy = "empty"')
    check_contains(validate('max = 3', target='dry_run = true'), 'scaling "a" has no effect', "did you mean 'dry-run'")
    check_contains(validate('max = 3', 'max_scale_dwon = 1'), 'scaling "a" ignores settings', 'did you mean max_scale_down')
    agent.close()


def test_addresses_of_servers():
    agent = Agent()
    path = agent.dir / 'servers.json'

    def validate(servers, **more):
        path.write_text(json.dumps({'data_dir': '/a', 'client': {'enabled': True, 'servers': servers}} | more))
        return agent.cli('config', 'validate', str(path))

    check_contains(validate(['http://a:4647', 'a,b', 'a:4646']), 'client.servers: "http://a:4647" is a URL', '"a,b" is read as one address',
                   '"a:4646" has the port of the HTTP API')
    assert 'client.servers' not in validate(['a', 'a:4647', 'a:14646', '[fd00::1]:4647', 'provider=aws tag_key=a tag_value=b,c'])
    assert 'client.servers' not in validate(['a:4646'], ports={'http': 8080, 'rpc': 4646})
    agent.close()


def test_options_with_a_reader_cause_no_warning():
    source = ''.join(path.read_text() for path in (ROOT / 'host/client').rglob('*.c'))
    calls = re.findall(r'(?:client_option|option_allows_namespace)\([^,()]+,\s*"([\w.]+)"', source)
    assert len(calls) > 12
    names = {*calls, 'protected.ports', 'consul.token.namespaces', 'secrets.a.env', 'secrets.a.user', 'driver.raw_exec.enable'}
    agent = Agent()
    path = agent.dir / 'options.json'
    for options in names, re.findall(r'client_option\([^,()]+,\s*"[\w.]+",\s*"([\w.]+)"', source):
        path.write_text(json.dumps({'data_dir': '/a', 'client': {'enabled': True, 'options': dict.fromkeys(options, '1')}}))
        output = agent.cli('config', 'validate', str(path))
        assert 'no effect' not in output, output
    agent.close()


def test_unclear_boolean_options():
    agent = Agent()
    path = agent.dir / 'options.json'
    source = ''.join(path.read_text() for path in (ROOT / 'plugins').glob('driver-*/*.c'))
    of_plugins = re.findall(r'=([\w.]+):bool', source)
    assert len(of_plugins) > 4
    names = [*of_plugins, 'alloc_dir.open', 'ports.per_address', 'driver.hardened']

    def validate(value):
        options = dict.fromkeys(names, value) | {'user.denylist': 'yes'}
        path.write_text(json.dumps({'data_dir': '/a', 'client': {'enabled': True, 'options': options}}))
        return dict(re.findall(r'"([\w.]+)": the value .* counts as (\w+)', agent.cli('config', 'validate', str(path))))

    assert validate('yes') == dict.fromkeys(names, 'false') | {'driver.hardened': 'true'}
    assert validate('1') == {'alloc_dir.open': 'false', 'ports.per_address': 'false'}
    assert validate('true') == validate('false') == validate('0') == {}
    agent.close()


def test_block_for_plugins_of_several_kinds():
    """Only clients start fetch-s3, which has no setting bucket."""
    agent = Agent()
    path = agent.dir / 'plugin.hcl'

    def validate(role, name, settings, code=0):
        path.write_text(f'data_dir = "/a"\n{role}plugin "{name}" {{\nconfig {{\n{settings}\n}}\n}}\n')
        return agent.cli('config', 'validate', str(path), code=code)

    check_contains(validate(CLIENT, 's3', 'bucket = "a"', code=1), 'fetch-s3', 'bucket', '"KIND-s3"')
    validate(CLIENT, 'blob-s3', 'bucket = "a"')
    validate(SERVER, 's3', 'bucket = "a"')
    assert validate(CLIENT, 'kubernetes', 'server = "http://127.0.0.1:1"\ncontext = "a"').count('no effect') == 1
    agent.close()


# A plugin, its correct settings, a further setting without effect, and the name in the warning.
PLUGIN_CONDITIONS = [
    ('docker', '', 'tls { ca = "/a" }', 'tls'),
    ('docker', '', 'logging {\ntype = "local"\ndriver = "journald"\n}', 'logging.driver'),
    ('docker', '', 'windows_allow_insecure_container_admin = true', 'windows_allow_insecure_container_admin'),
    ('kubernetes', 'server = "http://127.0.0.1:1"', 'context = "a"', 'context'),
    ('loki', 'url = "http://127.0.0.1:1"', 'password = "a"', 'password'),
    ('loki', 'url = "http://127.0.0.1:1"', 'ca_file = "/a"', 'ca_file'),
    ('loki', 'url = "http://127.0.0.1:1"\nusername = "u"\npassword = "a"', 'token = "a"', 'username'),
    ('elasticsearch', 'url = "http://127.0.0.1:1"\napi_key = "a"', 'token = "a"', 'token'),
    ('fluentd', 'address = "tcp://127.0.0.1:1"', 'username = "u"', 'username'),
    ('blob-s3', 'bucket = "a"', 'kms_key = "a"', 'kms_key'),
    ('blob-azure_blob', 'account_name = "a"\ncontainer = "a"\naccount_key = "YQ=="', 'client_id = "a"', 'client_id'),
    ('otlp', 'endpoint = "http://127.0.0.1:1"', 'client_id = "a"', 'client_id'),
    ('vault', '', 'cluster "a" { ca_file = "/a" }', 'ca_file'),
    ('vault', 'cluster "a" {\naddress = "https://a"\nca_file = "/a"\n}', 'cluster "b" { key_file = "/a" }', 'key_file'),
    ('consul', '', 'cluster "a" { key_file = "/a" }', 'key_file'),
    *((name, f'{settings}\nclient_secret = "a"', 'federated_token_file = "/a"', 'federated_token_file') for name, settings in (
        ('azure_keyvault', 'vault = "a"'), ('fetch-azure_blob', ''), ('blob-azure_blob', 'account_name = "a"\ncontainer = "a"'))),
    ('fetch-http', '', 'key_file = "/a"', 'key_file'),
]


def test_settings_of_plugins_with_a_condition():
    agent = Agent()
    path = agent.dir / 'plugin.hcl'

    @functools.cache
    def validate(name, settings):
        path.write_text(f'data_dir = "/a"\n{CLIENT}plugin "{name}" {{\nconfig {{\n{settings}\n}}\n}}\n')
        return agent.cli('config', 'validate', str(path), code=None)

    for name, correct, setting, subject in PLUGIN_CONDITIONS:
        check_contains(validate(name, correct), 'Configuration is valid')
        assert 'no effect' not in validate(name, correct), name
        check_contains(validate(name, f'{correct}\n{setting}'), f'the setting {subject} has no effect')
    check_contains(validate('kubernetes', 'pod_security = "strict"'), 'pod_security must be', 'Configuration is invalid')
    agent.close()


def test_files_of_a_new_cluster_have_an_effect():
    """A server without jobs also gets settings in the block client."""
    server = Agent(jobs=False).start(node=False)
    for agent in Agent(name='client', join=server).start(), server:
        output = agent.cli('config', 'validate', str(agent.etc / 'nomad.hcl'), str(agent.etc / 'cluster.json'))
        assert 'no effect' not in output, output
        agent.close()


def test_default_provider_ignores_settings_of_services():
    agent = Agent(jobs=False, config='server { default_service_provider = "nomad" }').start(node=False)

    def validate(settings):
        return agent.cli('job', 'validate', '-', stdin='job "j" {\ntask "t" {\ndriver = "exec"\nconfig { command = "a" }\n'
                         'service {\n%s\n}\n}\n}\n' % settings)

    check_contains(validate('meta { a = "b" }\nweights { passing = 2 }'), 'ignores meta', 'ignores weights')
    # The servers report the same settings as the command line does for provider = "nomad".
    names = re.findall(r'^ONLY_CATALOG\("=?service\.(\w+)"', (ROOT / 'host/cli/review/values.tbl.h').read_text(), re.M)
    assert len(names) > 6
    check_contains(validate('meta { a = "b" }\ncanary_meta { a = "b" }\nweights { passing = 2 }\ntagged_addresses { a = "10.0.0.1" }\n'
                            'enable_tag_override = true\ncluster = "b"\nidentity {\nname = "a"\naud = ["a"]\n}'), *(f'ignores {name};' for name in names))
    assert 'ignores' not in validate('tags = ["a"]') + validate('provider = "consul"\nmeta { a = "b" }')
    check_contains(agent.cli('job', 'validate', '-', code=None, stdin='job "j" {\nconstraint {\nversion = "> 1"\nregexp = "a"\n}\n}\n'),
                   '"regexp" replaces the value "> 1"')
    agent.close()


def test_retry_interval_outside_of_server_join():
    """With the default interval, the agent makes seven attempts. A slow machine only reduces their number."""
    agent = Agent()
    path = agent.dir / 'join.hcl'
    path.write_text(f'data_dir = "{agent.dir}/join"\nplugin_dir = "{agent.dir}/none"\n'
                    'advertise { http = "127.0.0.1", rpc = "127.0.0.1", serf = "127.0.0.1" }\n'
                    'server { enabled = true, retry_join = ["127.0.0.1:1"], retry_max = 1, retry_interval = "500ms" }')
    output = agent.cli('agent', '-config', str(path), code=1)
    check_contains(output, 'the configured number of attempts')
    assert output.count('cannot join a server') <= 3, output
    agent.close()
