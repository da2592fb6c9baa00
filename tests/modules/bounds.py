#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that each numeric option of a driver has a row in bounds.tbl.h, and that the code exists that the rows name.

The options come from PLUGINS.md, which another test compares with the schemas of the plugins.

usage: bounds.py SOURCE"""
import pathlib
import re
import sys


def options_list(page):
    """Yields the driver, the name and the type of each option of tasks."""
    for driver, section in re.findall(r'^## driver-(\w+)\n(.*?)(?=^## |\Z)', page, re.M | re.S):
        path = []
        for row, block in re.findall(r'^(.* Has the members of (`\w+`).*\n)', section, re.M):
            section = section.replace(row, row + re.search(rf'^\| {block} .*\n((?:\| &nbsp;.*\n)+)', section, re.M)[1])
        for indent, name, kind in re.findall(r'^\| ((?:&nbsp;)*)`(\w+)` \| (\w+)', section.partition('\nTask:')[2], re.M):
            path[indent.count(';') // 2:] = [name]
            yield driver, '.'.join(path), kind


source = pathlib.Path(sys.argv[1])
table = (source / 'host/jobspec/validate/bounds.tbl.h').read_text()
rows = set(re.findall(r'^OPTION\("(\w+)", "([\w.]+)"', table, re.M))
options = list(options_list((source / 'docs/reference/PLUGINS.md').read_text()))
faults = [f'the option {name} of {driver} needs a row' for driver, name, kind in options
          if kind in ('number', 'duration') and (driver, name) not in rows]
faults += [f'{driver} has no option {name}' for driver, name in rows - {option[:2] for option in options}]
faults += [f'{file} does not contain {name}' for file, name in re.findall(r'BY\("(.*?)", (\w+)\)', table)
           if not re.search(rf'\b{name}\b', (source / file).read_text())]
print('\n'.join(f'bounds.tbl.h: {fault}' for fault in faults) or 'all numeric options of drivers have a row')
sys.exit(bool(faults))
