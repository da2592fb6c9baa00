#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Writes docs/reference/PLUGINS.md from the descriptions in the plugins of a build folder.

usage: tests/e2e/documentation/plugins_page.py BUILD"""
import itertools
import pathlib
import re
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parents[3]
PAGE = ROOT / 'docs/reference/PLUGINS.md'
SETTING = re.compile(r'^(\| `.*\n(?:\| &nbsp;.*\n)*)', re.M)  # the row of a setting, and the rows of its members
HEAD = '''# Settings of the plugins

This page lists the settings of each plugin, and the `config` block of tasks for each driver. `nomad plugin inspect NAME` prints the same descriptions. Write the settings into the
configuration of the agent, as the examples show. Most plugins can also read [a file beside the plugin](../SDK.md#install-a-plugin-without-a-package).

%s
This page is generated from the sources of the plugins: edit the descriptions there, and run `tests/e2e/documentation/plugins_page.py BUILD`.
The example at the beginning of each section comes from [plugins.hcl](plugins.hcl).
'''


def examples_read(name):
    """Returns the examples of a file in docs/reference, by the titles of their sections."""
    sections = (ROOT / 'docs/reference' / name).read_text().split('\n## ')[1:]
    return dict(section.split('\n', 1) for section in sections)


def driver_example(driver, keys):
    """Returns the example of a driver with all its arguments, from docs/reference/drivers.nomad.hcl, or '' if the file has none."""
    job = (ROOT / 'docs/reference/drivers.nomad.hcl').read_text()
    found = re.search(rf'^      driver = "{driver}"\n\n(      config {{\n.*?^      }}\n)', job, re.M | re.S)
    if not found:
        return ''
    missing = [k for k in keys if not re.search(rf'\b{k}\b', found[1])]
    if missing:
        raise ValueError(f'the example of {driver} in docs/reference/drivers.nomad.hcl lacks {", ".join(missing)}')
    return f'\nExample with all arguments; most tasks need only a few of them:\n\n```hcl\n{re.sub("^      ", "", found[1], flags=re.M)}```\n'


def sections_link_shared(sections):
    """Replaces three or more successive settings that another plugin also has by a link. The options of tasks stay complete."""
    owners = {}
    for plugin in sorted(sections, key=lambda name: not name.startswith('driver-')):
        text = ''
        settings, *task = sections[plugin].partition('\nTask:')
        parts = filter(None, SETTING.split(settings))
        for owner, run in itertools.groupby(parts, lambda part: owners.setdefault(part, plugin) if SETTING.match(part) else plugin):
            run = list(run)
            if owner == plugin or len(run) < 3:
                text += ''.join(run)
            else:
                text += f'| {", ".join(row.split()[1] for row in run)} | | As in [{owner}](#{owner}). |\n'
        sections[plugin] = text + ''.join(task)


def section_link_blocks(section):
    """Replaces the members of a block by the name of the previous block, if both have the same members."""
    return re.sub(r'^(\| (`\w+`) .*\n((?:\| &nbsp;.*\n)+)\| `.*) \|\n\3(?!\| &nbsp;)', r'\1 Has the members of \2. |\n', section, flags=re.M)


def plugins_describe(build):
    """Returns the text of docs/reference/PLUGINS.md."""
    files, kinds = sorted((build / 'plugins').glob('*.so')), {}
    for so in files:
        kind, name = so.stem.split('-', 1)
        kinds.setdefault(kind, []).append(f'[{name}](#{so.stem})')
    rows = ''.join(f'| {kind} | {", ".join(names)} |\n' for kind, names in kinds.items())
    page = HEAD % f'| kind | plugins |\n|---|---|\n{rows}'
    examples, sections = examples_read('plugins.hcl'), {}
    for so in files:
        if so.stem not in examples:
            raise ValueError(f'docs/reference/plugins.hcl has no example "## {so.stem}"')
        out = subprocess.run([build / 'bin/nomad', 'plugin', 'inspect', so], capture_output=True, text=True, check=True).stdout
        text = [f'\n## {so.stem}\n\n```hcl\n{examples[so.stem]}```\n']
        keys = []
        for part in out.split('\n\n')[1:]:
            head, *rows = part.strip('\n').splitlines()
            if head.startswith('Task:'):  # The example already shows the block for the settings.
                text.append(f'\n{head.rstrip(":")}\n')
            text.append('\n| name | type | description |\n|---|---|---|\n')
            for row in rows:
                key, kind, doc = re.match(r'  (\s*\S+)\s+((?:list of )?\S+)\s*(.*)', row).groups()
                indent = '&nbsp;' * (len(key) - len(key.lstrip()))
                keys += [key.strip()] * (head.startswith('Task:') and 'Windows only' not in doc)
                text.append(f'| {indent}`{key.strip()}` | {kind} | {doc.replace("|", chr(92) + "|")} |\n')
        text.append(driver_example(so.stem.removeprefix('driver-'), keys) if so.stem.startswith('driver-') else '')
        sections[so.stem] = section_link_blocks(''.join(text))
    sections_link_shared(sections)
    return page + ''.join(sections.values())


if __name__ == '__main__':
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    PAGE.write_text(plugins_describe(pathlib.Path(sys.argv[1]).resolve()))
