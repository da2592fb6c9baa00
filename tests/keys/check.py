#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that the program reads each key of the agent's configuration, and each field of a job file.

    check.py BUILD_FOLDER

The program or a plugin must read each key of host/model/objects/agent.tbl.h, or
host/agent/config/ignored_keys.tbl.h must contain the key, but not both. It must also read each field of
host/model/objects/job.tbl.h, unless the row of the field begins with NO_EFFECT. The compiler finds the readers:
readers.h gives each member an attribute that causes a warning where the member is used. Files that only
validate keys (SKIP), or complete, compare or copy jobs do not count. The tables of defaults and formats may only
contain existing keys."""
import concurrent.futures, functools, glob, json, os, re, shlex, subprocess, sys

TOP = os.path.join(os.path.dirname(os.path.abspath(__file__)), '..', '..')
TABLE, IGNORED = 'host/model/objects/agent.tbl.h', 'host/agent/config/ignored_keys.tbl.h'
SKIP = {'host/agent/config/check.c', 'host/agent/config/validate.c'}
FOLDERS = ('host/agent/', 'host/api/', 'host/client/', 'host/endpoints/', 'host/server/', 'host/jobspec/admission/')
JOB_TABLE, NO_EFFECT = 'host/model/objects/job.tbl.h', 'has no effect'
# Fields that are used without a reader in JOB_FOLDERS.
ELSEWHERE = {
    'nm_consul.partition': 'jobspec/admit.c converts it to a constraint',
    'nm_ingress.hosts': 'the servers read it with jobspec_ingress_get_names()',
    'nm_ingress.paths': 'the servers read it with jobspec_ingress_get_paths()',
    'nm_job.migrate': 'jobspec/client_defaults.c copies it to the groups',
    'nm_job.reschedule': 'jobspec/client_defaults.c copies it to the groups',
    'nm_job.ui': 'the web page and the commands display it',
    'nm_service.kind': 'it belongs to connect, and the catalog gets the complete object',
    'nm_service.on_update': 'jobspec/client_defaults.c copies it to the checks',
    'nm_volume_request.name': 'the key of the volume has the same value'}
PASSED_ON = {'nm_consul_connect'}  # the catalog gets the complete object
JOB_FOLDERS = ('host/client/', 'host/sched/', 'host/server/', 'host/fsm/', 'host/endpoints/', 'host/agent/',
             'host/jobspec/needs.c', 'host/jobspec/connect.c', 'host/jobspec/regions.c', 'host/jobspec/task_schedule.c',
             'host/jobspec/order/', 'host/jobspec/periodic.c', 'host/jobspec/providers/task_catalog.c')
ROW = re.compile(r'^(OBJECT|F|S)\(((?:[^"\n]|"(?:[^"\\]|\\.)*"|\n(?= ))*)\)', re.M)
CELL = re.compile(r'"(?:[^"\\]|\\.)*"|[^,\s][^,]*')


def file_text(path):
    with open(os.path.join(TOP, path), encoding='utf-8') as f:
        return re.sub(r'/\*.*?\*/', '', f.read(), flags=re.S)


def read_objects(path):
    """Returns {object: [(member, name in the file, inner object or None, description)]}."""
    found, rows = {}, None
    for kind, cells in ROW.findall(file_text(path)):
        c = CELL.findall(cells)
        if kind == 'OBJECT':
            rows = found.setdefault(c[0], [])
        elif c[4] != 'NULL':
            rows.append((c[2], c[4].strip('"'), c[5] if kind == 'S' else None, c[-1].strip('"')))
    return found


class Compiler:
    """Uses the compiler to find the members that a file reads."""

    def __init__(self, build):
        with open(os.path.join(build, 'compile_commands.json'), encoding='utf-8') as f:
            self.commands = {os.path.relpath(c['file'], os.path.realpath(TOP)): c for c in json.load(f)}
        self.pool = concurrent.futures.ThreadPoolExecutor(os.cpu_count())

    @functools.cache
    def read_by(self, path):
        words = [w for w in shlex.split(self.commands[path]['command']) if w != '-Werror' and w[:11] != '-fsanitize=']
        del words[words.index('-o'):words.index('-o') + 2]
        run = subprocess.run(words + ['-fsyntax-only', '-Wdeprecated-declarations', '-include',
                                      os.path.join(TOP, 'tests/keys/readers.h')],
                             cwd=self.commands[path]['directory'], capture_output=True, text=True)
        if run.returncode:
            sys.exit('%s does not compile:\n%s' % (path, '\n'.join(re.findall('.* error: .*', run.stderr))))
        return re.findall(r'deprecated: (nm_\w+\.\w+)', run.stderr)

    def read_by_all(self, paths):
        return {name for names in self.pool.map(self.read_by, paths) for name in names}


def agent_readers(compiler):
    """Returns each "object.member" of the agent's configuration that the program reads."""
    return compiler.read_by_all(p for p in compiler.commands if p.startswith(FOLDERS) and p not in SKIP
                                and re.search(r'nm_agent_|\bcfg->|->cfg\b|api->config\b', file_text(p)))


def job_fields(table, compiler, top='nm_job'):
    """Yields (object.member, whether it is read, description), beginning with the job. Inner objects follow only if the
    program reads them. Files that mention the most members are compiled first, until all members are found."""
    words = {p: set(re.findall(r'\w+', file_text(p))) for p in compiler.commands if p.startswith(JOB_FOLDERS)}
    read, level, seen = set(), [top], {top}
    while level:
        rows = [(o, *row) for o in level for row in table[o]]
        while True:
            left = {m for o, m, *_ in rows if o + '.' + m not in read}
            batch = [p for p in sorted(words, key=lambda p: -len(words[p] & left)) if words[p] & left]
            if not batch:
                break
            read |= compiler.read_by_all(batch[:os.cpu_count()])
            for p in batch[:os.cpu_count()]:
                del words[p]
        level = []
        for o, m, _, sub, meaning in rows:
            is_read = o + '.' + m in read
            yield o + '.' + m, is_read, meaning
            if is_read and sub and sub not in seen | PASSED_ON:
                seen.add(sub)
                level.append(sub)


def list_keys(table, read, below='nm_agent_config', path='', dead=False):
    """Yields (key, whether it is read). If a block is not read, its keys are not read either."""
    for member, name, sub, _ in table[below]:
        if name[0] == '<':          # the label of a block
            continue
        here, lost = path + name, dead or below + '.' + member not in read
        if sub:
            yield from list_keys(table, read, sub, here + '.', lost)
        else:
            yield here, not lost


def list_strings(path, macro):
    """Yields the text of the first cell of each row."""
    for cell in re.findall(r'^' + macro + r'\(((?:\s*"(?:[^"\\]|\\.)*")+)', file_text(path), re.M):
        yield ''.join(re.findall(r'"((?:[^"\\]|\\.)*)"', cell))


def list_claimed_keys():
    """Yields the keys that plugins take with the facts settings_block and settings_keys (docs/SDK.md)."""
    for path in glob.glob('plugins/*/*.c', root_dir=TOP):
        facts = {name: ''.join(re.findall(r'"([^"]*)"', value))
                 for name, value in re.findall(r'NOMAD_FACT\("(\w+)",(.*?)\);', file_text(path), re.S)}
        for word in facts.get('settings_keys', '').split():
            yield facts['settings_block'] + '.' + word.split('=')[-1].split(':')[0]


def main():
    compiler = Compiler(sys.argv[1])
    known = dict(list_keys(read_objects(TABLE), agent_readers(compiler)))
    listed = [w for cell in list_strings(IGNORED, 'U') for w in cell.split()]
    claimed = set(list_claimed_keys())
    bad = ['a plugin claims %s, which is not a key' % key for key in sorted(claimed - set(known))]

    known.update(dict.fromkeys(claimed, True))
    for key, is_read in sorted(known.items()):
        by = [w for w in listed if key == w or key.startswith(w + '.')]
        if is_read and by:
            bad.append('%s is read: remove %s from %s' % (key, by[0], IGNORED))
        elif not is_read and not by:
            bad.append('the program does not read %s: read it, or describe in %s why it has no effect' % (key, IGNORED))
        elif len(by) > 1:
            bad.append('%s has two rows in %s' % (key, IGNORED))
    for path, macro, names in ((IGNORED, 'U', listed), ('host/agent/config/value_formats.tbl.h', 'K', None),
                               ('host/hcl/agent/agent_defaults.tbl.h', 'D', None)):
        for w in names or list_strings(path, macro):
            if not any(k == w or k.startswith(w + '.') or w.startswith(k + '.') for k in known):
                bad.append('%s: there is no key %s' % (path, w))
    fields = list(job_fields(read_objects(JOB_TABLE), compiler))
    for name, is_read, meaning in fields:
        if not is_read and name not in ELSEWHERE and not meaning.startswith(NO_EFFECT):
            bad.append('%s: the program does not read %s: read it, or begin its row with "%s"' % (JOB_TABLE, name, NO_EFFECT))
    print('\n'.join(bad) or '%d keys: %d are read, the agent warns of the others; %d fields of jobs'
          % (len(known), sum(known.values()), len(fields)))
    return bool(bad)


if __name__ == '__main__':
    sys.exit(main())
