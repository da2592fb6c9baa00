# SPDX-License-Identifier: Apache-2.0
"""Clusters of real servers and clients with faults: killed and frozen agents, failed links, full and lost disks, wrong clocks, and hostile callers.
No acknowledged change may be lost, and no task may run twice.

The scenarios are in the folder faults. The option --seed decides when and where faults happen; the timing of the machine still differs
between two runs with the same seed."""
import pytest
from faults import SCENARIOS


def scenario_mark(scenario):
    return pytest.param(scenario, marks=[pytest.mark.timeout(scenario.limit), *[pytest.mark.full] * (not scenario.short)])


@pytest.mark.parametrize('scenario', [scenario_mark(scenario) for scenario in SCENARIOS])
@pytest.mark.full_cases('reconcile_strategies', 'leader_of_five_cut_off')
def test_fault(scenario, chance):
    print(scenario(chance))
