#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that each C file begins with a comment, and that docs/reference/FILES.md lists the first sentences of these
comments. With NM_UPDATE=1 in the environment, writes the page instead.

usage: file_map.py SOURCE"""
import itertools
import os
import pathlib
import re
import sys

sys.dont_write_bytecode = True
from tree import source_files  # noqa: E402

PAGE = 'docs/reference/FILES.md'
FOLDERS = 'host', 'include', 'plugins', 'sdk'
HEAD = '''# Map of the source files

This page says what each C file is responsible for, so that you can find the file for a change. Search the page for a word of your subject.
[ARCHITECTURE.md](../ARCHITECTURE.md) explains the modules. A file NAME.c that is not listed is described by its header NAME.h.

Each row is the first sentence of the file's first comment. To update this page, run `NM_UPDATE=1 tests/modules/file_map.py .`.
'''
FIRST_COMMENT = re.compile(r'/\* SPDX[^\n]*\n/\* (.*?)\*/', re.S)


def file_get_summary(path):
    """Returns the first sentence of the comment at the head of a file, or None."""
    comment = FIRST_COMMENT.match(path.read_text())
    if not comment:
        return None
    paragraph = re.split(r'\n \*\n', comment[1])[0]
    text = ' '.join(paragraph.replace('\n *', ' ').split())
    sentence = re.split(r'(?<=\.) (?=[A-Z\[])', text)[0].rstrip(':')
    return re.sub(r'([|<*\[])', r'\\\1', sentence)


def main():
    source = pathlib.Path(sys.argv[1]).resolve()
    paths = sorted((p.relative_to(source) for p in source_files(source) if p.suffix in ('.c', '.h')), key=lambda p: (p.parent.parts, p.name))
    text, problems = HEAD, []
    for folder, files in itertools.groupby((p for p in paths if p.parts[0] in FOLDERS), key=lambda p: p.parent):
        text += f'\n## {folder}\n\n| file | responsibility |\n|---|---|\n'
        for path in files:
            if summary := file_get_summary(source / path):
                text += f'| `{path.name}` | {summary} |\n'
            elif path.suffix == '.h' or not (source / path.with_suffix('.h')).exists():
                problems.append(f'{path}:2: add a comment that says what the file is responsible for')
    if os.environ.get('NM_UPDATE'):
        (source / PAGE).write_text(text)
    elif (source / PAGE).read_text() != text:
        problems.append(f'{PAGE} is outdated: run NM_UPDATE=1 tests/modules/file_map.py .')
    print('\n'.join(problems) or f'{PAGE} is up to date')
    sys.exit(bool(problems))


main()
