#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks the includes of modules. It is an error if a module includes a module that modules.txt does not permit, or a
header that is not public (only tables and the headers of base are always public), if a pure module uses the operating
system or a library, or if a plugin includes the host or another plugin.
Large C files and folders get a hint, which is not an error.

usage: check.py modules.txt host/"""
import collections
import pathlib
import re
import sys

sys.dont_write_bytecode = True
from tree import source_files  # noqa: E402

PURE = {'model', 'jobspec', 'hcl', 'store', 'gossip', 'fsm', 'sched', 'acl', 'template'}
SYSTEM_HEADERS = re.compile(r'<(uv|curl/.*|openssl/.*|ltdl|sys/socket|pthread)\.h>')
IMPURE_HEADERS = {'base/artifact_filter.h', 'base/child.h', 'base/clock.h', 'base/confine.h', 'base/crypto/entropy.h', 'base/logging/log.h', 'base/logging/rotate.h',
                  'base/node_mounts.h', 'base/route.h'}
ALSO_PUBLIC = re.compile(r'jobspec/(admission/\w+|agent_memory|environment/taskenv|fixed_names|providers/(task_catalog|template_calls)|variable_path)\.h|model/(job_refusal|service_fault)\.h|net/task_socket\.h|rpc/write_epoch\.h|sched/node/selection\.h|plugin/(config|facts|kind_properties|program_search|task_memory)\.h|plugin/kinds/(?!registry|request|define|volume_mount)\w+\.h')  # each kind has a header
OPAQUE = {'server', 'client', 'agent'}  # the main struct of these modules has its name
# The folders of programs/, each with the module whose rules apply to it.
PROGRAMS = {'nomad': 'agent', 'agent': 'agent', 'executor': 'executor', 'import': 'import', 'launcher': 'launcher', 'plugin-worker': 'plugin',
            'proxy': 'proxy', 'unpack': 'base'}
FILE_LINES_USUAL = 800
FOLDER_FILES_USUAL = 25


def read_modules(path):
    allowed = {}
    for line in path.read_text().splitlines():
        if line.strip() and not line.startswith('#'):
            module, _, rest = line.partition(':')
            allowed[module] = set(rest.split()) | {module}
    return allowed


def list_problems(allowed):
    order = list(allowed)
    for module, uses in allowed.items():
        for use in uses - {module}:
            if use not in allowed:
                yield f'modules.txt: {module} uses {use}, which is not a module'
            elif order.index(use) > order.index(module):
                yield f'modules.txt: {module} uses {use}, which comes later'


def name_problems(host, allowed):
    """Yields the names in the rules of this file that do not exist. A rule with such a name checks nothing."""
    for module in sorted((PURE | OPAQUE) - set(allowed)):
        yield f'{__file__}: {module} is not a module'
    for header in sorted(IMPURE_HEADERS | {f'{module}/{module}.h' for module in OPAQUE}):
        if not (host / header).exists():
            yield f'{__file__}: the header {header} does not exist'


def size_hints(source):
    """Yields the C files and folders that are unusually large."""
    paths = source_files(source)
    for path in (p for p in paths if p.suffix in ('.c', '.h')):
        count = len(path.read_text().splitlines())
        if count > FILE_LINES_USUAL and not path.name.endswith('.tbl.h'):
            yield f'hint: {path} has {count} lines: if it has several topics, split it'
    for folder, count in sorted(collections.Counter(p.parent for p in paths).items()):
        if count > FOLDER_FILES_USUAL:
            yield f'hint: {folder} has {count} files: if it has several topics, add a folder'


def plugin_problems(plugins, modules):
    """Yields the includes of the host or of another plugin."""
    others = '|'.join(map(re.escape, [*modules, *(p.name for p in plugins.iterdir() if p.name != 'common')]))
    for path in sorted(plugins.rglob('*.[ch]')):
        for number, line in enumerate(path.read_text().splitlines(), 1):
            if re.match(rf'\s*#\s*include\s+"(\.\./)*({others})/', line):
                yield f'{path}:{number}: a plugin includes only nomad/*.h, common/*/*.h and its own headers'


def file_problems(path, module, allowed):
    lines = path.read_text().splitlines()
    for number, line in enumerate(lines, 1):
        match = re.match(r'\s*#\s*include\s+(["<].*[">])', line)
        if not match:
            continue
        inc = match.group(1)
        other = inc[1:].split('/')[0] if '/' in inc else module
        if inc[0] == '"' and other in allowed and other not in allowed.get(module, {module}):
            yield f'{path}:{number}: {module} may not include {other}'
        if inc[0] == '"' and other in allowed and other not in (module, 'base') and \
                inc[1:-1] != f'{other}/{other}.h' and not inc.endswith('.tbl.h"') and not ALSO_PUBLIC.fullmatch(inc[1:-1]):
            yield f'{path}:{number}: include the public header {other}/{other}.h'
        if module in PURE and (SYSTEM_HEADERS.match(inc) or inc[1:-1] in IMPURE_HEADERS):
            yield f'{path}:{number}: {module} is pure and may not include {inc}'


def opaque_problems(host):
    """Yields public headers that define the main struct of a large module."""
    for module in sorted(OPAQUE):
        header = host / module / f'{module}.h'
        if re.search(rf'^struct {module} {{', header.read_text() if header.exists() else '', re.M):
            yield f'{header}: struct {module} is opaque outside its module: move it to an internal header'


def main(modules_txt, host):
    allowed = read_modules(pathlib.Path(modules_txt))
    problems = list(list_problems(allowed))
    host = pathlib.Path(host)
    for path in sorted(host.rglob('*.[ch]')):
        module, folder = path.relative_to(host).parts[:2]
        if module == 'programs':
            module = PROGRAMS.get(folder, folder)
        if module not in allowed:
            problems.append(f'{path}: {module} is not a module of modules.txt')
            continue
        problems += file_problems(path, module, allowed)
    problems += name_problems(host, allowed)
    problems += opaque_problems(host)
    problems += plugin_problems(host.parent / 'plugins', allowed)
    for hint in size_hints(host.parent):
        print(hint)
    print('\n'.join(problems) or f'{len(allowed)} modules, all includes are permitted')
    return 1 if problems else 0


if __name__ == '__main__':
    sys.exit(main(*sys.argv[1:]))
