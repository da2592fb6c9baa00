#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""A storage plugin of the Container Storage Interface, for test_csi_jobs.py. Volumes are folders in $STATE, and snapshots are copies of
them. As real plugins do, it requires that a volume is attached, staged and published in this order, and checks $PASSWORD. It
listens on $CSI_ENDPOINT. It runs with Debian's interpreter, which has the package python3-grpcio."""
import contextlib
import os
import pathlib
import shutil
import subprocess
import sys
import time
from concurrent import futures

import grpc

# Field numbers and types of the specification: s is text, i a number, m a map, a table a message, and * means repeated.
CAPABILITY = {1: ('block', {}), 2: ('mount', {1: ('fs_type', 's'), 2: ('mount_flags', '*s')}), 3: ('access_mode', {1: ('mode', 'i')})}
RANGE = {1: ('required_bytes', 'i'), 2: ('limit_bytes', 'i')}
SOURCE = {1: ('snapshot', {1: ('snapshot_id', 's')}), 2: ('volume', {1: ('volume_id', 's')})}
TOPOLOGY = {1: ('segments', 'm')}
VOLUME = {1: ('capacity_bytes', 'i'), 2: ('volume_id', 's'), 3: ('volume_context', 'm'), 4: ('content_source', SOURCE),
          5: ('accessible_topology', ['*', TOPOLOGY])}
SNAPSHOT = {1: ('size_bytes', 'i'), 2: ('snapshot_id', 's'), 3: ('source_volume_id', 's'), 4: ('creation_time', {1: ('seconds', 'i')}),
            5: ('ready_to_use', 'i')}
CAPABILITIES = {1: ('capabilities', ['*', {1: ('rpc', {1: ('type', 'i')})}])}
PAGE = {1: ('max_entries', 'i'), 2: ('starting_token', 's')}
METHODS = {  # name: (request, answer)
    'Identity/GetPluginInfo': ({}, {1: ('name', 's'), 2: ('vendor_version', 's')}),
    'Identity/GetPluginCapabilities': ({}, CAPABILITIES),
    'Identity/Probe': ({}, {1: ('ready', {1: ('value', 'i')})}),
    'Controller/ControllerGetCapabilities': ({}, CAPABILITIES),
    'Controller/CreateVolume': (
        {1: ('name', 's'), 2: ('capacity_range', RANGE), 3: ('volume_capabilities', ['*', CAPABILITY]), 4: ('parameters', 'm'),
         5: ('secrets', 'm'), 6: ('volume_content_source', SOURCE),
         7: ('accessibility_requirements', {1: ('requisite', ['*', TOPOLOGY]), 2: ('preferred', ['*', TOPOLOGY])})},
        {1: ('volume', VOLUME)}),
    'Controller/DeleteVolume': ({1: ('volume_id', 's'), 2: ('secrets', 'm')}, {}),
    'Controller/ControllerPublishVolume': (
        {1: ('volume_id', 's'), 2: ('node_id', 's'), 3: ('volume_capability', CAPABILITY), 4: ('readonly', 'i'), 5: ('secrets', 'm'),
         6: ('volume_context', 'm')}, {1: ('publish_context', 'm')}),
    'Controller/ControllerUnpublishVolume': ({1: ('volume_id', 's'), 2: ('node_id', 's'), 3: ('secrets', 'm')}, {}),
    'Controller/ValidateVolumeCapabilities': (
        {1: ('volume_id', 's'), 2: ('volume_context', 'm'), 3: ('volume_capabilities', ['*', CAPABILITY]), 4: ('parameters', 'm'),
         5: ('secrets', 'm')}, {1: ('confirmed', {2: ('volume_capabilities', ['*', CAPABILITY])}), 2: ('message', 's')}),
    'Controller/ListVolumes': (PAGE, {1: ('entries', ['*', {1: ('volume', VOLUME), 2: ('status', {1: ('published_node_ids', '*s')})}]),
                                      2: ('next_token', 's')}),
    'Controller/ControllerExpandVolume': (
        {1: ('volume_id', 's'), 2: ('capacity_range', RANGE), 3: ('secrets', 'm'), 4: ('volume_capability', CAPABILITY)},
        {1: ('capacity_bytes', 'i'), 2: ('node_expansion_required', 'i')}),
    'Controller/CreateSnapshot': ({1: ('source_volume_id', 's'), 2: ('name', 's'), 3: ('secrets', 'm'), 4: ('parameters', 'm')},
                                  {1: ('snapshot', SNAPSHOT)}),
    'Controller/DeleteSnapshot': ({1: ('snapshot_id', 's'), 2: ('secrets', 'm')}, {}),
    'Controller/ListSnapshots': (PAGE | {5: ('secrets', 'm')}, {1: ('entries', ['*', {1: ('snapshot', SNAPSHOT)}]), 2: ('next_token', 's')}),
    'Node/NodeGetCapabilities': ({}, CAPABILITIES),
    'Node/NodeGetInfo': ({}, {1: ('node_id', 's'), 2: ('max_volumes_per_node', 'i'), 3: ('accessible_topology', TOPOLOGY)}),
    'Node/NodeStageVolume': (
        {1: ('volume_id', 's'), 2: ('publish_context', 'm'), 3: ('staging_target_path', 's'), 4: ('volume_capability', CAPABILITY),
         5: ('secrets', 'm'), 6: ('volume_context', 'm')}, {}),
    'Node/NodeUnstageVolume': ({1: ('volume_id', 's'), 2: ('staging_target_path', 's')}, {}),
    'Node/NodePublishVolume': (
        {1: ('volume_id', 's'), 2: ('publish_context', 'm'), 3: ('staging_target_path', 's'), 4: ('target_path', 's'),
         5: ('volume_capability', CAPABILITY), 6: ('readonly', 'i'), 7: ('secrets', 'm'), 8: ('volume_context', 'm')}, {}),
    'Node/NodeUnpublishVolume': ({1: ('volume_id', 's'), 2: ('target_path', 's')}, {}),
    'Node/NodeExpandVolume': ({1: ('volume_id', 's'), 2: ('volume_path', 's'), 3: ('capacity_range', RANGE), 4: ('staging_target_path', 's'),
                               5: ('volume_capability', CAPABILITY)},
                              {1: ('capacity_bytes', 'i')}),
}
PAIR = {1: ('k', 's'), 2: ('v', 's')}


def varint_encode(n):
    out = b''
    while n > 127:
        out, n = out + bytes([n & 127 | 128]), n >> 7
    return out + bytes([n])


def message_encode(rows, message):
    out = b''
    for i, (name, kind) in rows.items():
        value = message.get(name)
        many = kind == 'm' or kind == '*s' or isinstance(kind, list)
        if kind == 'm':
            value, kind = [{'k': k, 'v': v} for k, v in (value or {}).items()], PAIR
        for one in (value or [] if many else [] if value is None else [value]):
            if kind == 'i':
                out += varint_encode(i << 3) + varint_encode(int(one))
                continue
            sub = kind[1] if isinstance(kind, list) else kind
            raw = message_encode(sub, one) if isinstance(sub, dict) else one.encode()
            out += varint_encode(i << 3 | 2) + varint_encode(len(raw)) + raw
    return out


def message_decode(rows, raw):
    def take_bytes():
        nonlocal raw
        n = shift = 0
        while True:
            byte, raw = raw[0], raw[1:]
            n, shift = n | (byte & 127) << shift, shift + 7
            if byte < 128:
                return n
    message = {name: {} if kind == 'm' else [] if kind == '*s' or isinstance(kind, list) else '' if kind == 's' else 0 if kind == 'i' else None
               for name, kind in rows.values()}
    while raw:
        tag = take_bytes()
        if tag & 7 == 0:
            value = take_bytes()
        else:
            n = take_bytes()
            value, raw = raw[:n], raw[n:]
        if tag >> 3 not in rows:
            raise ValueError(f'field {tag >> 3} is not of this message')
        name, kind = rows[tag >> 3]
        if kind == 'm':
            pair = message_decode(PAIR, value)
            message[name][pair['k']] = pair['v']
        elif kind == '*s':
            message[name].append(value.decode())
        elif isinstance(kind, list):
            message[name].append(message_decode(kind[1], value))
        else:
            message[name] = message_decode(kind, value) if isinstance(kind, dict) else value.decode() if kind == 's' else value
    return message


STATE, NODE = os.environ.get('STATE', ''), os.environ.get('NODE_NAME', 'node-1')
CODE = grpc.StatusCode


class Refused(Exception):
    pass


def check_request(ok, code, why):
    if not ok:
        raise Refused(code, why)


def state_path(kind, name=''):
    path = os.path.join(STATE, kind, name)
    os.makedirs(os.path.dirname(path), exist_ok=True)
    return path


def volume_path(rq):
    path = state_path('volumes', rq['volume_id'])
    check_request(rq['volume_id'] and os.path.isdir(path), CODE.NOT_FOUND, f"no volume {rq['volume_id']}")
    return path


def check_password(rq):
    check_request(rq['secrets'].get('password', '') == os.environ.get('PASSWORD', ''), CODE.UNAUTHENTICATED, 'wrong password')


def is_mounted(path):
    return subprocess.run(['mountpoint', '-q', path]).returncode == 0


def mount_bind(source, target, readonly=False):
    if not is_mounted(target):
        subprocess.run(['mount', '--bind', source, target], check=True)
        if readonly:
            subprocess.run(['mount', '-o', 'remount,bind,ro', target], check=True)


def mount_remove(target):
    if is_mounted(target):
        subprocess.run(['umount', target], check=True)


def attachment_path(rq):
    return state_path('attached', rq['volume_id'])


def attached_node(rq):
    """Returns the node to which a volume is attached, or ''."""
    return open(attachment_path(rq)).read() if os.path.exists(attachment_path(rq)) else ''


def snapshot_describe(name):
    source, at = open(state_path('snapshots', name + '.of')).read().split()
    return {'snapshot_id': name, 'source_volume_id': source, 'size_bytes': 1 << 20, 'creation_time': {'seconds': int(at)}, 'ready_to_use': 1}


def volume_describe(name):
    try:
        size, context = open(state_path('sizes', name)).read(), {'made-by': 'csi.py'}
    except OSError:
        size, context = '0', {}
    return {'volume_id': name, 'capacity_bytes': int(size), 'volume_context': context, 'accessible_topology': [{'segments': {'rack': 'r1'}}]}


def create_volume(rq):
    check_request(rq['name'] and rq['volume_capabilities'], CODE.INVALID_ARGUMENT, 'a name and capabilities are needed')
    check_password(rq)
    size = (rq['capacity_range'] or {}).get('required_bytes', 0) or 1 << 20
    check_request(size <= 1 << 40, CODE.OUT_OF_RANGE, 'too large')
    name, source = 'vol-' + rq['name'].replace('/', '_').replace('.', '_'), rq['volume_content_source'] or {}
    path = state_path('volumes', name)
    if not os.path.isdir(path):
        origin = (state_path('snapshots', source['snapshot']['snapshot_id']) if source.get('snapshot')
                  else state_path('volumes', source['volume']['volume_id']) if source.get('volume') else None)
        check_request(not origin or os.path.isdir(origin), CODE.NOT_FOUND, f'nothing at {origin}')
        shutil.copytree(origin, path) if origin else os.mkdir(path)
        os.chmod(path, 0o777)  # Tasks of any user can write, as with the hostpath driver of Kubernetes.
        open(state_path('sizes', name), 'w').write(str(size))
    return {'volume': volume_describe(name)}


def delete_volume(rq):
    check_password(rq)
    check_request(not os.path.exists(attachment_path(rq)), CODE.FAILED_PRECONDITION, 'it is attached')
    # The plugins for NFS and SMB split IDs at '#', and SMB ignores the case.
    shutil.rmtree(state_path('volumes', rq['volume_id'].split('#')[0].lower()), ignore_errors=True)
    return {}


def controller_publish_volume(rq):
    volume_path(rq)
    check_password(rq)
    check_request(rq['node_id'], CODE.INVALID_ARGUMENT, 'which node?')
    check_request(attached_node(rq) in ('', rq['node_id']), CODE.FAILED_PRECONDITION, f'it is attached to {attached_node(rq)}')
    if not attached_node(rq):  # A concurrent mount reads the file.
        open(attachment_path(rq), 'w').write(rq['node_id'])
    return {'publish_context': {'device': '/dev/' + rq['volume_id']}}


def controller_unpublish_volume(rq):
    if attached_node(rq) == rq['node_id']:
        os.unlink(attachment_path(rq))
    return {}


def validate_volume_capabilities(rq):
    volume_path(rq)
    return {'confirmed': {'volume_capabilities': rq['volume_capabilities']}}


def list_volumes(rq):
    names = sorted(os.listdir(state_path('volumes')))
    first = int(rq['starting_token'] or 0)
    last = first + (rq['max_entries'] or len(names))
    return {'entries': [{'volume': volume_describe(n), 'status': {'published_node_ids': [NODE] if os.path.exists(state_path('attached', n)) else []}}
                        for n in names[first:last]], 'next_token': str(last) if last < len(names) else ''}


def controller_expand_volume(rq):
    volume_path(rq)
    open(state_path('sizes', rq['volume_id']), 'w').write(str(rq['capacity_range']['required_bytes']))
    return {'capacity_bytes': rq['capacity_range']['required_bytes'], 'node_expansion_required': 1}


def create_snapshot(rq):
    check_password(rq)
    name = 'snap-' + rq['name']
    if not os.path.isdir(state_path('snapshots', name)):
        shutil.copytree(volume_path({'volume_id': rq['source_volume_id']}), state_path('snapshots', name))
        open(state_path('snapshots', name + '.of'), 'w').write(f"{rq['source_volume_id']} {int(time.time())}")
    return {'snapshot': snapshot_describe(name)}


def delete_snapshot(rq):
    shutil.rmtree(state_path('snapshots', rq['snapshot_id']), ignore_errors=True)
    return {}


def list_snapshots(rq):
    return {'entries': [{'snapshot': snapshot_describe(n)} for n in sorted(os.listdir(state_path('snapshots'))) if not n.endswith('.of')]}


def node_stage_volume(rq):
    check_password(rq)
    check_request(attached_node(rq) == NODE, CODE.FAILED_PRECONDITION, f"it is attached to {attached_node(rq) or 'no node'}")
    check_request(rq['publish_context'] == {'device': '/dev/' + rq['volume_id']}, CODE.INVALID_ARGUMENT, 'which device?')
    check_request(rq['volume_context'].get('made-by') == 'csi.py', CODE.INVALID_ARGUMENT, 'the context is missing')
    check_request(rq['volume_id'] != 'vol-unmountable', CODE.INTERNAL, f"mount failed: {rq['secrets']} {rq['volume_capability']}")
    mount_bind(os.path.join(volume_path(rq), rq['volume_context'].get('subfolder', '')), rq['staging_target_path'])
    return {}


def node_unstage_volume(rq):
    mount_remove(rq['staging_target_path'])
    return {}


def node_publish_volume(rq):
    check_request(is_mounted(rq['staging_target_path']), CODE.FAILED_PRECONDITION, 'it is not staged')
    os.makedirs(rq['target_path'], exist_ok=True)
    mount_bind(rq['staging_target_path'], rq['target_path'], rq['readonly'])
    with open(f'{STATE}/published', 'a') as file:
        print('read-only' if rq['readonly'] else 'writable', file=file)
    return {}


def node_unpublish_volume(rq):
    mount_remove(rq['target_path'])
    if os.path.isdir(rq['target_path']):
        os.rmdir(rq['target_path'])
    return {}


def node_expand_volume(rq):
    check_request(is_mounted(rq['staging_target_path']), CODE.FAILED_PRECONDITION, 'it is not staged')
    check_request(is_mounted(rq['volume_path']), CODE.NOT_FOUND, f"nothing is mounted at {rq['volume_path']}")
    return {'capacity_bytes': rq['capacity_range']['required_bytes']}


def answer_capabilities(*types):
    return lambda rq: {'capabilities': [{'rpc': {'type': t}} for t in types]}


get_plugin_info = lambda rq: {'name': 'folders.test', 'vendor_version': '1.0'}
get_plugin_capabilities = answer_capabilities(1, 2)
probe = lambda rq: {'ready': {'value': 1}}
controller_get_capabilities = answer_capabilities(1, 2, 3, 5, 6, 7, 9, 10)
node_get_capabilities = answer_capabilities(1, 3)


def node_get_info(rq):
    slots = pathlib.Path(STATE, 'slots')
    return {'node_id': NODE, 'max_volumes_per_node': int(slots.read_text()) if slots.exists() else 9,
            'accessible_topology': {'segments': {'rack': 'r1'}}}


CONTROLLER_CHANGES = 'create_volume', 'delete_volume', 'controller_publish_volume', 'controller_unpublish_volume'
active_calls = []


@contextlib.contextmanager
def call_track(method, subject):
    """Records a call in calls/, and in overlaps/ if another one has the same subject. Delays it while hold/METHOD exists."""
    active_calls.append(subject)
    try:
        if subject and active_calls.count(subject) > 1:
            open(state_path('overlaps', method), 'w').close()
        open(state_path('calls', method), 'w').close()
        while os.path.exists(state_path('hold', method)):
            time.sleep(0.05)
        yield
    finally:
        active_calls.remove(subject)


def method_handler(name):
    request, answer = METHODS[name]
    method = ''.join('_' + c.lower() if c.isupper() else c for c in name.split('/')[1]).lstrip('_')

    def call_method(rq, context):
        try:
            with call_track(method, 'controller' if method in CONTROLLER_CHANGES else name.startswith('Node/') and rq.get('volume_id')):
                message = globals()[method](rq)
        except Refused as e:
            print(name, 'refused:', *e.args, flush=True)
            context.abort(*e.args)
        if 'Get' not in name and 'Probe' not in name:
            print(name, rq.get('volume_id') or rq.get('name', ''), flush=True)
        return message
    return grpc.unary_unary_rpc_method_handler(call_method, lambda raw: message_decode(request, raw), lambda m: message_encode(answer, m))


class Handler(grpc.GenericRpcHandler):
    handlers = {'/csi.v1.' + name: method_handler(name) for name in METHODS}

    def service(self, details):
        return self.handlers.get(details.method)


if __name__ == '__main__':
    os.makedirs(STATE, exist_ok=True)
    server = grpc.server(futures.ThreadPoolExecutor(8), handlers=[Handler()])
    if not server.add_insecure_port(os.environ['CSI_ENDPOINT']):
        sys.exit(f"cannot listen at {os.environ['CSI_ENDPOINT']}")
    server.start()
    server.wait_for_termination()
