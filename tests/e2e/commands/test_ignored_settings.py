# SPDX-License-Identifier: Apache-2.0
"""Settings that would have no effect are refused, or cause a warning."""
import json

from lib import Agent, check_contains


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
