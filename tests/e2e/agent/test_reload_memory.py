# SPDX-License-Identifier: Apache-2.0
"""A reload frees the configuration of the previous one."""
import pathlib
import re

from lib import Agent, check_contains, check_equal, fail_unless

RELOADS = 24
BALLAST_KB = 500  # makes each configuration large, compared with other changes of the agent's memory


def test_reloads_keep_no_memory():
    config = 'audit {\n  enabled = true\n}\n'
    agent = Agent(config=config)
    agent.env['MALLOC_PERTURB_'] = '85'  # The C library overwrites freed memory.
    agent.start()
    agent.config.write_text(f'{config}log_level = "WARN"\nacl {{\n  replication_token = "{"x" * BALLAST_KB * 1024}"\n}}\n')

    def reload_and_measure_kb(count):
        for _ in range(count):
            agent.put('/v1/agent/reload')
        return int(re.search(r'RssAnon:\s+(\d+)', pathlib.Path(f'/proc/{agent.proc.pid}/status').read_text())[1])

    before = reload_and_measure_kb(5)
    growth = reload_and_measure_kb(RELOADS) - before
    print(f'growth: {growth} KiB')
    fail_unless(growth < RELOADS * BALLAST_KB / 2, f'{RELOADS} reloads have kept {growth} KiB')

    # If new settings are unusable, those of an earlier reload stay in use.
    agent.config.write_text('log_level = "wrong"\naudit {\n  enabled = true\n  sink "other" {\n    path = "/proc/none/audit.log"\n  }\n}\n')
    reload_and_measure_kb(2)
    check_equal(agent.get('/v1/agent/self')['config']['LogLevel'], 'WARN')
    agent.get('/v1/jobs?prefix=afterward')
    check_contains((agent.data / 'audit/audit.log').read_text(), 'afterward')
