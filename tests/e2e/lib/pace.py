# SPDX-License-Identifier: Apache-2.0
"""The time that an operator takes between two steps of a runbook."""
import time

import pytest

COLLECTED = 'job', 'eval', 'batch_eval', 'deployment', 'node', 'acl_token', 'root_key'
HEARTBEAT_TIMERS = {'min_heartbeat_ttl': '1s', 'heartbeat_grace': '10s'}
SHORT_TIMERS = HEARTBEAT_TIMERS | {'job_gc_interval': '3s', 'root_key_gc_interval': '3s'} | {f'{kind}_gc_threshold': '5s' for kind in COLLECTED}
PAUSE_SECONDS = 13  # longer than twice the TTL plus the grace period, and than a threshold plus its interval


class Pace:
    """`config` is the configuration that the servers need for this pace."""

    def __init__(self, is_slow):
        self.is_slow = is_slow
        self.config = 'server {\n%s}\n' % ''.join(f'  {name} = "{value}"\n' for name, value in SHORT_TIMERS.items()) if is_slow else ''

    def pause(self):
        """Gives each short timer the time to expire. No test relies on an event during the pause."""
        time.sleep(PAUSE_SECONDS * self.is_slow)

    def shorten_failover(self, server):
        """Lets a pause also outlast the time for clients after an election. The file recovery.hcl of the runbooks overrides this."""
        if self.is_slow:
            (server.etc / 'failover.hcl').write_text(f'server {{\n  failover_heartbeat_ttl = "{PAUSE_SECONDS - 1}s"\n}}\n')


FAST, SLOW = Pace(is_slow=False), Pace(is_slow=True)
both_paces = pytest.mark.parametrize('pace', [pytest.param(FAST, id='fast'), pytest.param(SLOW, id='slow', marks=pytest.mark.full)])
