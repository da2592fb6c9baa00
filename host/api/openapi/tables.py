# SPDX-License-Identifier: Apache-2.0
"""Reads the C tables of routes, RPC methods, rights and objects. It reads their text, so a cross build runs no program of the target."""
import ast
import collections
import pathlib
import re

HOST = pathlib.Path(__file__).resolve().parents[2]
STRING = r'"(?:[^"\\]|\\.)*"'
TOKEN = re.compile(STRING + r'|[(),]|[^"(),]+')
HTTP_METHODS = {'PUT_ONLY': ['PUT'], 'ALL': ['GET', 'PUT', 'DELETE']}

Route = collections.namedtuple('Route', 'methods path handler rpc flags arguments body answer missing', defaults=[None] * 4)
Method = collections.namedtuple('Method', 'request response mode need')
Field = collections.namedtuple('Field', 'kind object flags description')
Object = collections.namedtuple('Object', 'name fields embedded')


def column_parse(text):
    if text.startswith('"'):
        return ast.literal_eval(f'({text})') if '\\' in text or text.count('"') > 2 else text[1:-1]
    return None if text == 'NULL' else text


def table_read(path):
    """Yields each row of a table as a list: the name of the macro, then the columns."""
    text = re.sub(rf'({STRING})|/\*.*?\*/', lambda match: match[1] or '', (HOST / path).read_text('utf-8'), flags=re.S)
    for start in re.finditer(r'^([A-Z]+)\(', text, re.M):
        columns, depth = [start[1], ''], 1
        for match in TOKEN.finditer(text, start.end()):
            depth += {'(': 1, ')': -1}.get(match[0], 0)
            if depth == 0:
                break
            if depth == 1 and match[0] == ',':
                columns.append('')
            else:
                columns[-1] += match[0]
        yield [column_parse(column.strip()) for column in columns]


def routes_read():
    """Yields the routes, except those that only choose the error for a wrong path or method."""
    for macro, method, pattern, target, flags, *rest in table_read('api/routes.tbl.h'):
        head = HTTP_METHODS.get(method, [method]), re.sub(r':_?(\w+)', r'{\1}', pattern)
        if macro == 'R':
            yield Route(*head, None, target, re.findall(r'\w+', flags), *rest[:4])
        elif not target.startswith('refuse_'):
            yield Route(*head, target, None, ['NOMETA'], '')


def objects_read():
    objects = {}
    for path in sorted(HOST.glob('model/objects/*.tbl.h')):
        for macro, owner, *row in table_read(path):
            if macro == 'OBJECT':
                objects[owner] = Object(row[0], {}, [])
            elif macro == 'E':
                objects[owner].embedded.append(row[1])
            elif macro in ('F', 'S'):
                field = Field(row[0], row[4] if macro == 'S' else None, set(re.findall(r'\w+', row[-2])), row[-1])
                objects[owner].fields[row[2] or row[3]] = field
    return objects


def rights_read():
    """Returns the text for each name of acl/needs.tbl.h. Rights that a method checks with its own rule have no text."""
    names = {(macro, key): text for macro, key, text, *_ in table_read('acl/capabilities.tbl.h')}

    def join(word, bits):
        return word.join(f'`{names["N", bit]}`' for bit in re.findall(r'B\((\w+)\)', bits))

    rights = {'NONE': 'none', 'ANYTHING': 'any right', 'MANAGEMENT': 'a management token'}
    for macro, need, *row in table_read('acl/needs.tbl.h'):
        if macro in ('S', 'A'):
            rights[need] = ', or '.join(filter(None, map(join, (' or ', ' and '), row))) + ' in the namespace'
        elif macro == 'L':
            rights[need] = f'`{names["A", row[0]]}:{row[1].lower()}`'
        elif macro == 'C':
            rights[need] = f'the operator capability `{names["O", row[0]]}`'
        elif macro == 'P':
            rights[need] = f'`{names["S", need]}`'
    return rights


ROUTES = list(routes_read())
METHODS = {row[1]: Method(*row[3:7]) for row in table_read('rpc/methods.tbl.h')}
HANDLER_NEEDS = {handler: need for _, handler, need in table_read('api/access.tbl.h')}
OBJECTS = objects_read()
RIGHTS = rights_read()
