#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the daemon calls strstr() only with a literal to search for. With a long one, the time of some versions of glibc
grows with the product of both lengths. nm_find_text() takes linear time.

usage: searches.py SOURCE"""
import pathlib
import re
import sys

TOKEN = re.compile(r'''"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|[(),]''')
LITERAL = re.compile(r'\s*(?:"|[A-Z][A-Z_]+\b)')


def call_has_literal(text, start):
    """Returns true if the second argument of the call, whose first one begins at `start`, is a literal or a macro."""
    depth = 0
    for token in TOKEN.finditer(text, start):
        depth += {'(': 1, ')': -1}.get(token[0], 0)
        if depth < 0 or (depth == 0 and token[0] == ','):
            return depth < 0 or bool(LITERAL.match(text, token.end()))
    return False


def main():
    source = pathlib.Path(sys.argv[1])
    count, faults = 0, []
    for path in sorted((source / 'host').rglob('*.[ch]')):
        text = path.read_text()
        for call in re.finditer(r'\bstrstr\(', text):
            count += 1
            if not call_has_literal(text, call.end()) and path != source / 'host/base/text/string.c':
                faults.append(f'{path}:{text.count(chr(10), 0, call.start()) + 1}: use nm_find_text()')
    print(*faults, f'{count} calls of strstr()', sep='\n')
    sys.exit(bool(faults) or not count)


main()
