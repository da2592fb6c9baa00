#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Lists the code that proposes jobs or volumes without endpoint_propose(), which checks their admission at run time.

Each such file must be in WRITERS, and in the section "Admission" of docs/internals/servers.md.

usage: proposals.py SOURCE"""
import pathlib
import re
import sys

PROPOSAL = re.compile(r'\bserver_propose\w*\([^;]*\bFSM_(job_register|job_rollout|host_volume_put|csi_volume_register)\b')
WRITERS = {
    'host/server/deployment/periodic.c': 1,  # The child is a copy of the admitted periodic job.
    'host/server/deployment/rollout.c': 2,  # The admitted job gets another version number. The other proposal has no job.
}

source = pathlib.Path(sys.argv[1])
counts = {str(file.relative_to(source)): len(PROPOSAL.findall(file.read_text())) for file in source.glob('host/**/*.c')}
wrong = [f'{name}: {count} proposals of a job or a volume bypass endpoint_propose(), expected {WRITERS.get(name, 0)}'
         for name, count in counts.items() if count != WRITERS.get(name, 0)]
sys.exit('\n'.join(wrong) or None)
