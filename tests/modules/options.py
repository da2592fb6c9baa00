#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that each command reads each of its options, unless the help says that the
option is ignored.

The name of the option must be a string in a function or table that the function of the
command refers to, directly or indirectly. This does not prove that each path reads it.

usage: options.py SOURCE"""
import collections
import pathlib
import re
import sys

STRING = r'"(?:\\.|[^"\\\n])*"'
TOKEN = re.compile(rf"""/\*.*?\*/|{STRING}|'(?:\\.|[^'\\\n])*'|\w+|[{{}};(=\[]""", re.S)
OPTION = re.compile(rf'OPTION\("([^"]+)",.*?({STRING})\)', re.S)
# One function reads -ui for all commands. A command must give it a page.
READ_BY = {'ui': 'cli_web_set_link'}


def read_definitions(path):
    """Yields the name and the tokens of each function and table of a file. The tokens
    contain "static" only if the definition itself is static."""
    depth, name, tokens = 0, None, []
    text = re.sub(r'^#(?:.*\\\n)*.*', '', path.read_text(), flags=re.M)
    for token in TOKEN.findall(text):
        if token.startswith('/*'):
            continue
        if not depth and not name and token in '(=[':
            name = tokens[-1]
        tokens.append(token)
        depth += (token == '{') - (token == '}')
        if not depth and (token == ';' or token == '}' and name):
            if '{' in tokens:
                yield name, set(tokens) - {'static'} | {tokens[0]}
            name, tokens = None, []


def reachable_tokens(definitions, start):
    pending = [(path, start) for path in definitions[start]]
    seen, found = set(pending), set()
    while pending:
        path, name = pending.pop()
        found |= definitions[name][path]
        for token in definitions[name][path] & definitions.keys():
            owners = definitions[token]
            public = [owner for owner in owners if 'static' not in owners[owner]]
            callees = {(owner, token) for owner in ([path] if path in owners else public)}
            pending += callees - seen
            seen |= callees
    return found


def read_options(table):
    """Yields command, name and help text of each option."""
    for name, body in re.findall(r'^#define (\w+) (OPTION\(.*)', table, re.M):
        table = re.sub(rf'\b{name} (?=[A-Z])', lambda _: body + ' ', table)
    for command, body in re.findall(r'^OPTIONS\((\w+),(.*?)OPTION_END', table, re.M | re.S):
        for name, text in OPTION.findall(body):
            yield command, name, text


def main(source):
    cli = pathlib.Path(source) / 'host/cli'
    definitions = collections.defaultdict(dict)
    for path in sorted(cli.rglob('*.c')):
        for name, tokens in read_definitions(path):
            definitions[name][path] = tokens
    options = list(read_options((cli / 'commands.tbl.h').read_text()))
    reached = {command: reachable_tokens(definitions, f'cli_{command}')
               for command in {option[0] for option in options}}
    problems = [f'cli_{command} does not read -{name}: read it, or begin its help with "Ignored"'
                for command, name, text in options
                if not text.startswith('"Ignored')
                and READ_BY.get(name, f'"{name}"') not in reached[command]]
    print('\n'.join(problems) or f'{len(options)} options are read or documented as ignored')
    return 1 if problems or not options else 0


if __name__ == '__main__':
    sys.exit(main(sys.argv[1]))
