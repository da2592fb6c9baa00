#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the web page does not create elements from text, because names and logs of tasks could contain scripts.
Also checks that no request avoids api.js, which ends commands with their visit.

usage: page.py SOURCE"""
import pathlib
import re
import sys

FROM_TEXT = re.compile(r'\b(innerHTML|outerHTML|insertAdjacentHTML|createContextualFragment|DOMParser|srcdoc)\b'
                       r'|\bdocument\.write|\beval\(|\bnew Function\b|javascript:')
UNBOUND = re.compile(r'\bfetch\(|\bnew WebSocket\b|(?<![.\w])get\(.*\)\.catch\(')

bad = [f'{path}:{number}: {found[0]} creates elements or code from text'
       for path in sorted((pathlib.Path(sys.argv[1]) / 'host/ui/page').rglob('*.[jh]*'))
       for number, line in enumerate(path.read_text().splitlines(), 1) for found in FROM_TEXT.finditer(line)]
bad += [f'{path}: {found} can outlive its visit: use get(), getOptional(), call() or openSocket()'
        for path in sorted((pathlib.Path(sys.argv[1]) / 'host/ui/page').rglob('*.js')) if path.name != 'api.js'
        for found in UNBOUND.findall(path.read_text())]
print('\n'.join(bad) or 'the page creates no elements from text')
sys.exit(bool(bad))
