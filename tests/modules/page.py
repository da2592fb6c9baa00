#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the web page does not create elements from text, because names and logs of tasks could contain scripts.

usage: page.py SOURCE"""
import pathlib
import re
import sys

FROM_TEXT = re.compile(r'\b(innerHTML|outerHTML|insertAdjacentHTML|createContextualFragment|DOMParser|srcdoc)\b'
                       r'|\bdocument\.write|\beval\(|\bnew Function\b|javascript:')

bad = [f'{path}:{number}: {found[0]} creates elements or code from text'
       for path in sorted((pathlib.Path(sys.argv[1]) / 'host/ui/page').rglob('*.[jh]*'))
       for number, line in enumerate(path.read_text().splitlines(), 1) for found in FROM_TEXT.finditer(line)]
print('\n'.join(bad) or 'the page creates no elements from text')
sys.exit(bool(bad))
