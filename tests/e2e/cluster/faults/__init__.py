# SPDX-License-Identifier: Apache-2.0
"""The scenarios of tests/e2e/cluster/cluster_faults."""
from . import clients, disks, elsewhere, hostile, links, regions, servers, state  # noqa: F401
from .machines import SCENARIOS  # noqa: F401
