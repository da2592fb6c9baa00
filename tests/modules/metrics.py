#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the program reports each metric of base/logging/metrics.tbl.h.

usage: metrics.py HOST-FOLDER"""
import pathlib
import re
import sys

host = pathlib.Path(sys.argv[1])
rows = re.findall(r'^N\((\w+),', (host / 'base/logging/metrics.tbl.h').read_text(), re.M)
code = ''.join(p.read_text() for p in host.rglob('*.c'))
reported = set(re.findall(r'\bNM_M_(\w+)', code))
silent = [r for r in rows if r not in reported]
print(f'{len(rows)} metrics' + ''.join(f'\nthe program does not report {r}' for r in silent))
sys.exit(bool(silent))
