# SPDX-License-Identifier: Apache-2.0
"""Scenarios of other end-to-end tests, which this program also runs in separate namespaces."""
import subprocess

from lib import ROOT, Failure

from .machines import SCENARIOS

# Rows of the table of faults, program, test, description, time limit in seconds.
TESTS = (
    ('9', 'cluster', 'frozen_leader_returns_no_old_values', 'A frozen leader continues while reads are waiting: none returns an old value.', 240),
    ('36, 37', 'lost_disks', 'emptied_disk', 'A follower and a leader restart at once with an empty disk.', 240),
    ('38', 'lost_disks', 'truncated_log', 'A follower has lost the end of its log.', 240),
    ('39', 'lost_disks', 'older_disk', 'A follower restarts with an older copy of its disk.', 240),
    ('40', 'lost_disks', 'moved_log', 'The log of a follower was moved away, as its error message advises.', 240),
    ('43, 44', 'lost_disks', 'full_follower', 'The disk of a follower is full: writes continue, and the follower is unhealthy.', 240),
    ('43', 'lost_disks', 'full_leader', 'The disk of the leader is full: another server leads.', 240),
    ('50, 51, 112', 'lost_disks', 'most_are_lost', 'Most servers are lost: `peers.json` restores the cluster.', 240),
    ('47', 'cluster', 'dead_servers_are_removed', 'Dead servers are removed and return with an empty disk.', 240),
    ('49', 'cluster', 'zones_have_one_voter', 'Servers without a vote replicate the state, and replace a voter that leaves.', 240),
    ('52-54', 'snapshots', 'way_out', 'A snapshot in the format of Nomad is written and restored.', 240),
    ('55', 'cluster', 'nodes_learn_of_restored_state', 'Servers are killed after a restore: nodes learn of it all the same.', 240),
    ('61, 62', 'regions', 'any_server_answers_for_both', 'Servers of two regions answer requests for both.', 240),
    ('63, 67', 'regions', 'it_settles_whatever_ends', 'A job of two regions while servers of a region are killed.', 400),
    ('64, 65', 'regions', 'what_all_share_is_written_in_one', 'Policies and tokens of the authoritative region.', 400),
    ('68-74', 'cluster_create', 'three_machines', '`cluster create` and `join`: wrong tokens, unknown machines, expired certificates.', 400),
    ('70, 75, 76', 'cluster', 'tls_between_agents', 'Agents without a valid certificate are rejected; the gossip key changes.', 240),
    ('77', 'cluster', 'gossip_keys_wait_for_absent_server', 'The gossip key is not changed while this would lock out a server.', 240),
    ('98', 'open_cluster', 'a_forged_packet_gets_no_state', 'Forged gossip brings no state.', 240),
    ('104', 'access_control', 'expired_token_ends_streams', 'Followed logs and shells end with their token.', 240),
)


def scenario_add(rows, program, name, what, limit):
    def run_test(t):
        path, = ROOT.glob(f'tests/e2e/*/{program}')
        done = subprocess.run([path, t.build, name], capture_output=True, text=True, check=False)
        print(done.stdout, done.stderr)
        if done.returncode:
            failed = [x for x in done.stdout.splitlines() if x.startswith('FAILED')]
            raise Failure(failed[0] if failed else f'{path.relative_to(ROOT)} ended with {done.returncode}')
        seen = [x.strip() for x in done.stdout.splitlines() if x.startswith('    ')]
        return f'{path.relative_to(ROOT)}' + ''.join(f'; {x}' for x in seen)
    run_test.__doc__, run_test.rows, run_test.short, run_test.limit = what, rows, False, limit
    SCENARIOS[name] = run_test


for test in TESTS:
    scenario_add(*test)
