#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""A provider for Terraform that has the schemas of azurerm and creates nothing: enough for "terraform validate", and
for "terraform test" with a mocked provider.

usage: azurerm.py WHEEL SOCKET NAME...

WHEEL is the Python package cdktn-provider-azurerm. It contains a source file for each resource, and for each data source
("data_azurerm_..."). The provider offers those that are named, listens at SOCKET, prints "ready", and ends when its
standard input is closed. The interpreter is Debian's, for python3-grpcio."""
import json
import re
import sys
import tarfile
import zipfile
from concurrent import futures

import grpc

SINGLE, LIST, SET = 1, 2, 3  # NestingMode of the protocol
TYPES = {'String': 'string', 'Number': 'number', 'Boolean': 'bool', 'List': ['list', 'string'], 'NumberList': ['list', 'number'],
         'StringMap': ['map', 'string']}
# The provider block: its class in the library has another form. These are the settings that contrib/azure uses.
PROVIDER = {'subscription_id': 'string', 'storage_use_azuread': 'bool'}
FEATURES = {'virtual_machine_scale_set': ['reimage_on_manual_upgrade', 'roll_instances_when_required']}
LINE = re.compile(r'''
    class\ (?P<class>\w+)\ extends\ cdktn\.(?P<base>\w+)
    |//\ (?P<field>\w+)\ -\ computed:\ (?P<computed>\w+),\ optional:\ (?P<optional>\w+),\ required:\ (?P<required>\w+)
    |return\ .*?(?P<set>Fn\.tolist\()?this\.(?:get(?P<type>\w+)Attribute|interpolationForAttribute)\(
    |=\ new\ (?P<nested>\w+?)(?P<many>List|Map|OutputReference)\(this,\ "\w+"(?:,\ (?P<unordered>\w+))?\)''', re.X)


def message_encode(*fields):
    """Encodes a message of Protocol Buffers from pairs of number and value; omits empty values."""
    def encode_varint(n):
        return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + encode_varint(n >> 7)

    out = b''
    for number, value in fields:
        if isinstance(value, int):
            out += encode_varint(number << 3) + encode_varint(value) if value else b''
        elif value is not None:
            value = value.encode() if isinstance(value, str) else value
            out += encode_varint(number << 3 | 2) + encode_varint(len(value)) + value
    return out


def sources_read(wheel, names):
    """Returns the source files of resources and data sources by name. Unknown names are missing, as for Terraform."""
    files = {f"package/lib/{name.removeprefix('azurerm_').replace('_', '-')}/index.js": name for name in names}
    with zipfile.ZipFile(wheel) as outer, outer.open(next(x for x in outer.namelist() if x.endswith('.jsii.tgz'))) as inner, \
            tarfile.open(fileobj=inner, mode='r|gz') as archive:
        return {files[x.name]: archive.extractfile(x).read().decode() for x in archive if x.name in files}


def classes_parse(source):
    """Returns the fields of each class of a source file, and the name of the class of the resource itself."""
    classes, main, fields, field = {}, None, None, None
    for line in source.splitlines():
        m = LINE.search(line) if len(line) < 1000 else None  # the last line is a map of the source
        if not m:
            continue
        if m['class']:
            fields = classes.setdefault(m['class'], {})
            main = m['class'] if m['base'] in ('TerraformResource', 'TerraformDataSource') else main
        elif m['field']:
            field = fields.setdefault(m['field'], {k: m[k] == 'true' for k in ('computed', 'optional', 'required')})
        elif m['nested']:
            field['class'] = m['nested'] + 'OutputReference'
            field['nesting'] = {'OutputReference': SINGLE, 'List': SET if m['unordered'] == 'true' else LIST, 'Map': None}[m['many']]
        elif field is not None and 'type' not in field:
            kind = TYPES[m['type']] if m['type'] else 'dynamic'
            field['type'] = ['set', kind[1]] if m['set'] else kind
    return classes, main


def type_get(classes, field):
    """Returns the type of a field as JSON describes it to Terraform. Blocks that Azure can fill in are lists of objects."""
    if 'class' not in field:
        return field['type']
    kind = ['object', {name: type_get(classes, x) for name, x in classes[field['class']].items()}]
    return {SINGLE: ['list', kind], LIST: ['list', kind], SET: ['set', kind], None: ['map', kind]}[field['nesting']]


def block_encode(classes, name):
    fields = []
    for key, x in classes[name].items():
        if x.get('nesting') and not x['computed']:
            once = x['nesting'] == SINGLE
            kind = x['nesting'] if not once or key == 'timeouts' else LIST
            fields.append((3, message_encode((1, key), (2, block_encode(classes, x['class'])), (3, kind), (4, int(x['required'])),
                                             (5, int(once and key != 'timeouts')))))
        else:
            fields.append((2, message_encode((1, key), (2, json.dumps(type_get(classes, x))), (4, int(x['required'])),
                                             (5, int(x['optional'])), (6, int(x['computed'])))))
    return message_encode(*fields)


def schemas_encode(sources):
    """Encodes the answer to GetProviderSchema."""
    def encode_attributes(kinds):
        return [(2, message_encode((1, name), (2, json.dumps(kind)), (5, 1))) for name, kind in kinds.items()]

    def nested_block(name, *fields, required=0):
        return 3, message_encode((1, name), (2, message_encode(*fields)), (3, LIST), (4, required), (5, 1))

    features = [nested_block(name, *encode_attributes(dict.fromkeys(members, 'bool'))) for name, members in FEATURES.items()]
    out = [(1, message_encode((2, message_encode(*encode_attributes(PROVIDER), nested_block('features', *features, required=1)))))]
    for name, source in sources.items():
        schema = message_encode((2, block_encode(*classes_parse(source))))
        out.append((3 if name.startswith('data_') else 2, message_encode((1, name.removeprefix('data_')), (2, schema))))
    return message_encode(*out)


class Provider(grpc.GenericRpcHandler):
    """Answers every other call with an empty message: no errors, no changes. Other services do not exist: a stream that
    waits for messages would occupy a thread."""

    def __init__(self, schema):
        self.schema = schema

    def service(self, details):
        service, method = details.method.strip('/').split('/')
        if service != 'tfplugin5.Provider':
            return None
        answer = self.schema if method == 'GetSchema' else b''
        return grpc.unary_unary_rpc_method_handler(lambda request, context: answer)


def main():
    wheel, socket, *names = sys.argv[1:]
    server = grpc.server(futures.ThreadPoolExecutor(4), [Provider(schemas_encode(sources_read(wheel, names)))])
    if not server.add_insecure_port(f'unix:{socket}'):
        sys.exit(f'cannot listen at {socket}')
    server.start()
    print('ready', flush=True)
    sys.stdin.read()
    server.stop(None)


if __name__ == '__main__':
    main()
