#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Check the links of all Markdown pages: each relative link leads to a file, each anchor to a
heading, and README.md leads to each page of docs/. Also check that each path of this project
exists that a page, a script or a source file mentions.

usage: links.py SOURCE"""
import pathlib
import re
import sys
import urllib.parse

sys.dont_write_bytecode = True
from tree import source_files  # noqa: E402

LINK = re.compile(r'\]\(([^()\s]+)(?: "[^"]*")?\)|^\[[^\]]+\]: +(\S+)')
CODE = re.compile(r'(`+)(.+?)\1')
FOLDERS = r'(?:docs|host|include|plugins|sdk|tests|contrib)'
PATH = re.compile(rf'(?<![\w/.-]){FOLDERS}/[\w./*+-]+')
# Paths that begin in another folder: targets and files of a build, Terraform's tests, and programs in an agent's plugin folder.
FOREIGN = re.compile(r'(?!tests/e2e/).*(/all|\.so|\.tftest\.hcl)|plugins/(nomad-.*|true)')
DATA = {'.abi', '.jsonl', '.tsv'}  # large recordings of other programs


def text_lines(text):
    """Yield number and text of each line outside of code blocks."""
    fence = None
    for number, line in enumerate(text.split('\n'), 1):
        mark = re.match(r'\s*(```+|~~~+)', line)
        if mark and fence is None:
            fence = mark[1]
        elif mark and mark[1].startswith(fence):
            fence = None
        elif fence is None and not re.match(r' {4,}(?![-*\d])', line):
            yield number, line


def page_anchors(page):
    """Return the anchors of a page, which are formed by GitHub's rules."""
    found = set()
    text = page.read_text()
    for _, line in text_lines(text):
        if heading := re.match(r'#{1,6} +(.*?)(?: +#+)?$', line):
            title = re.sub(r'\]\([^)]*\)', ']', heading[1])
            name = re.sub(r'[^\w\- ]', '', title.lower()).replace(' ', '-')
            number = 0
            while (anchor := f'{name}-{number}' if number else name) in found:
                number += 1
            found.add(anchor)
    return found | set(re.findall(r'<a (?:name|id)="([^"]+)"', text))


def path_exists(source, path):
    """Returns whether a path exists. Words in capitals match any name: `host/MODULE/MODULE.h`. A program has the name of its source."""
    path = path.rstrip('.')
    if (source / path).exists() or (source / f'{path}.c').exists():
        return True
    if re.fullmatch(r'docs/([a-z]+/)*[A-Z_]+\.md', path):  # these capitals are the name of a page
        return False
    return any(source.glob(re.sub(r'\b[A-Z]{2,}\b|(?<=_)[A-Z]{2,}', '*', path).rstrip('/')))


def page_faults(source, page, targets):
    """Yield the dead links of a page, and add the pages that it leads to to `targets`."""
    for number, line in text_lines(page.read_text()):
        place = f'{page.relative_to(source)}:{number}'
        for m in LINK.finditer(CODE.sub(lambda m: ' ' * len(m[0]) if '](' in m[0] else m[0], line)):
            address = m[1] or m[2]
            if re.match(r'[a-z]+:', address):
                continue
            file, _, anchor = address.partition('#')
            target = (page.parent / urllib.parse.unquote(file)).resolve() if file else page
            if source not in [target, *target.parents] or not target.exists():
                yield f'{place}: there is no file {file}'
                continue
            targets.add(target)
            if anchor and target.suffix == '.md' and urllib.parse.unquote(anchor) not in page_anchors(target):
                yield f'{place}: {file or page.name} has no heading #{anchor}'


def mention_faults(source, file):
    """Yield the paths that a file mentions anywhere in its text and that do not exist."""
    for number, line in enumerate(file.read_text(errors='replace').split('\n'), 1):
        for path in PATH.findall(line) if '/' in line else ():
            if not (FOREIGN.fullmatch(path) or path_exists(source, path) or (file.parent / path).exists()):
                yield f'{file.relative_to(source)}:{number}: there is no {path}'


source = pathlib.Path(sys.argv[1]).resolve()
pages = [*source.glob('*.md')]
for folder in ('docs', 'plugins', 'sdk', 'host', 'tests', 'contrib'):
    pages += (source / folder).rglob('*.md')
leads = {page: set() for page in pages}
bad = [fault for page in sorted(pages) for fault in page_faults(source, page, leads[page])]
bad += [fault for file in source_files(source) if file.suffix not in DATA for fault in mention_faults(source, file)]

reached, pending = set(), [source / 'README.md']
while pending:
    if (page := pending.pop()) not in reached:
        reached.add(page)
        pending += leads.get(page, ())
bad += [f'{page.relative_to(source)}: no link leads from README.md to this page' for page in sorted(pages)
        if page.parent == source or source / 'docs' in page.parents if page not in reached]
print('\n'.join(bad) or f'the links of {len(pages)} pages are valid')
sys.exit(bool(bad))
