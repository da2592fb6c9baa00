# SPDX-License-Identifier: Apache-2.0
"""A simulated client node.  It speaks the RPC protocol of a client (yamux, MessagePack) with any server, registers the drivers
and plugins that a test needs, and answers the requests of the servers.  A test can simulate storage plugins, lost nodes and
late answers with it."""
import contextlib
import functools
import queue
import socket
import ssl
import struct
import threading
import time
import uuid


def msgpack_encode(v):
    """Encodes a value in the old form of MessagePack that the protocol uses, without the types str8 and bin."""
    if v is None:
        return b'\xc0'
    if v is True or v is False:
        return b'\xc3' if v else b'\xc2'
    if isinstance(v, int):
        return struct.pack('b', v) if 0 <= v < 128 else b'\xd3' + struct.pack('>q', v) if v < 1 << 63 \
            else b'\xcf' + struct.pack('>Q', v)
    if isinstance(v, float):
        return b'\xcb' + struct.pack('>d', v)
    if isinstance(v, (str, bytes)):
        b = v.encode() if isinstance(v, str) else v
        return (bytes([0xa0 | len(b)]) if len(b) < 32 else long_head(0xda, b)) + b
    if isinstance(v, dict):
        return long_head(0xde, v) + b''.join(msgpack_encode(k) + msgpack_encode(x) for k, x in v.items())
    return long_head(0xdc, v) + b''.join(map(msgpack_encode, v))


def long_head(tag, v):
    """Encodes a tag with a length of two bytes, or the next tag with a length of four bytes."""
    return struct.pack('>BH', tag, len(v)) if len(v) < 1 << 16 else struct.pack('>BI', tag + 1, len(v))


class Reader:
    """Decodes values of MessagePack. `need` is a function that returns the next n bytes."""

    def __init__(self, need):
        self.need = need

    def number(self, form, n):
        return struct.unpack('>' + form, self.need(n))[0]

    def read_text(self, n):
        b = self.need(n)
        try:
            return b.decode()
        except UnicodeDecodeError:
            return b

    def read_value(self):
        b = self.need(1)[0]
        if b < 0x80:
            return b
        if b < 0x90:
            return self.read_map(b & 15)
        if b < 0xa0:
            return [self.read_value() for _ in range(b & 15)]
        if b < 0xc0:
            return self.read_text(b & 31)
        if b >= 0xe0:
            return b - 256
        if b in (0xc0, 0xc2, 0xc3):
            return {0xc0: None, 0xc2: False, 0xc3: True}[b]
        if 0xca <= b <= 0xd3:
            return self.number(*{0xca: ('f', 4), 0xcb: ('d', 8), 0xcc: ('B', 1), 0xcd: ('H', 2), 0xce: ('I', 4),
                                 0xcf: ('Q', 8), 0xd0: ('b', 1), 0xd1: ('h', 2), 0xd2: ('i', 4), 0xd3: ('q', 8)}[b])
        if b in (0xc4, 0xd9):
            return self.read_text(self.number('B', 1))
        if b in (0xc5, 0xda):
            return self.read_text(self.number('H', 2))
        if b in (0xc6, 0xdb):
            return self.read_text(self.number('I', 4))
        n = self.number(*(('H', 2) if b in (0xdc, 0xde) else ('I', 4)))
        return self.read_map(n) if b >= 0xde else [self.read_value() for _ in range(n)]

    def read_map(self, n):
        return {self.read_value(): self.read_value() for _ in range(n)}


class Plain:
    """A connection without streams, for one call after the other."""

    def __init__(self, port, timeout=60, ip='127.0.0.1'):
        self.socket = socket.create_connection((ip, port), timeout)
        self.socket.sendall(b'\x01')
        self.input, self.reader, self.number = self.socket.makefile('rb'), Reader(self.need), 0

    def need(self, n):
        b = self.input.read(n)
        if len(b) < n:
            raise ConnectionError('the server has closed the connection')
        return b

    def call(self, method, body):
        """Returns the error, or "", and the answer. `body` is a value, or its encoded form."""
        self.number += 1
        self.socket.sendall(msgpack_encode({'ServiceMethod': method, 'Seq': self.number}) +
                            (body if isinstance(body, bytes) else msgpack_encode(body)))
        return self.reader.read_value()['Error'], self.reader.read_value()

    def close(self):
        self.input.close()
        self.socket.close()


class TlsSocket:
    """A connection to the RPC port of an installed server, with the certificate of a client. Unlike with a socket of the module ssl,
    one thread can read while another one writes. `context` replaces the certificate that all simulated nodes share."""

    def __init__(self, server, timeout=None, context=None):
        self.socket = socket.create_connection((server.ip, server.rpc), timeout)
        self.incoming, self.outgoing, self.lock = ssl.MemoryBIO(), ssl.MemoryBIO(), threading.Lock()
        context = context or client_context(server.first)
        self.tls = context.wrap_bio(self.incoming, self.outgoing, server_hostname=f'server.{server.region}.nomad')
        self.socket.sendall(b'\x04')
        while True:
            try:
                self.tls.do_handshake()
                return
            except ssl.SSLWantReadError:
                self.socket.sendall(self.outgoing.read())
                self.fill()

    def fill(self):
        if not (data := self.socket.recv(65536)):
            raise ConnectionError('the server has closed the connection')
        with self.lock:
            self.incoming.write(data)

    def sendall(self, data):
        with self.lock:
            self.tls.write(data)
            encrypted = self.outgoing.read()
        self.socket.sendall(encrypted)

    def recv(self, size):
        while True:
            with self.lock, contextlib.suppress(ssl.SSLWantReadError):
                return self.tls.read(size)
            self.fill()

    def shutdown(self, how):
        self.socket.shutdown(how)

    def close(self):
        self.socket.close()


@functools.cache
def client_context(first):
    files = first.tls_create('client', first.dir / 'wire-node')
    context = ssl.create_default_context(cafile=files['ca_file'])
    context.load_cert_chain(files['cert_file'], files['key_file'])
    return context


class Stream:
    def __init__(self, session, number):
        self.session, self.number, self.bytes = session, number, queue.Queue()
        self.rest = b''
        self.reader = Reader(self.need)

    def need(self, n):
        while len(self.rest) < n:
            more = self.bytes.get()
            if more is None:
                raise ConnectionError('the server ended the stream')
            self.rest += more
        got, self.rest = self.rest[:n], self.rest[n:]
        return got

    def send_data(self, data):
        self.session.send_frame(0, 0, self.number, len(data), data)


class Session:
    """A connection with streams. The function answer(method, request) returns the answer to a request of the server, or raises
    a RuntimeError with the text of the error. `addr` is an installed server (lib.Agent), or the host and the port of a server without TLS."""

    def __init__(self, addr, answer, context=None):
        self.sock = socket.create_connection(addr) if isinstance(addr, tuple) else TlsSocket(addr, context=context)
        self.sock.sendall(b'\x06')
        self.answer, self.streams, self.next, self.seq = answer, {}, 1, 0
        self.lock = threading.Lock()
        threading.Thread(target=self.read_frames, daemon=True).start()

    def send_frame(self, kind, flags, stream, length, data=b''):
        with self.lock:
            self.sock.sendall(struct.pack('>BBHII', 0, kind, flags, stream, length) + data)

    def receive_bytes(self, n):
        b = b''
        while len(b) < n:
            more = self.sock.recv(n - len(b))
            if not more:
                raise ConnectionError('the server closed')
            b += more
        return b

    def read_frames(self):
        try:
            while True:
                _, kind, flags, number, length = struct.unpack('>BBHII', self.receive_bytes(12))
                if kind == 2:
                    if flags & 1:
                        self.send_frame(2, 2, 0, length)
                    continue
                if flags & 1:
                    self.streams[number] = Stream(self, number)
                    self.send_frame(1, 2, number, 0)
                    threading.Thread(target=self.serve_stream, args=(self.streams[number],), daemon=True).start()
                stream = self.streams.get(number)
                if kind == 0 and length:
                    data = self.receive_bytes(length)
                    self.send_frame(1, 0, number, length)  # restores the window of the sender
                    if stream:
                        stream.bytes.put(data)
                if stream and flags & 12:
                    stream.bytes.put(None)
        except OSError:
            for s in list(self.streams.values()):
                s.bytes.put(None)

    def serve_stream(self, stream):
        try:
            stream.need(1)
            while True:
                head, body = stream.reader.read_value(), stream.reader.read_value()
                error, answer = '', {}
                try:
                    answer = self.answer(head['ServiceMethod'], body)
                except RuntimeError as e:
                    error = str(e)
                stream.send_data(msgpack_encode({'Error': error, 'Seq': head['Seq'], 'ServiceMethod': head['ServiceMethod']}) +
                                 msgpack_encode(answer))
        except OSError:
            with contextlib.suppress(OSError):
                self.send_frame(1, 4, stream.number, 0)

    def call(self, method, request):
        with self.lock:
            number, self.next = self.next, self.next + 2
            self.seq += 1
            seq = self.seq
        stream = self.streams[number] = Stream(self, number)
        self.send_frame(1, 1, number, 0)
        stream.send_data(b'\x01' + msgpack_encode({'Seq': seq, 'ServiceMethod': method}) + msgpack_encode(request))
        head, body = stream.reader.read_value(), stream.reader.read_value()
        self.send_frame(1, 4, number, 0)
        del self.streams[number]
        if head['Error']:
            raise RuntimeError(head['Error'])
        return body


class Node:
    """A client node. `asked` has method and content of each request of the servers. `replies` maps methods to answers: a value,
    an exception, or a function of the request. `addr` is the same as for Session."""

    def __init__(self, addr, name='wire', context=None, heartbeats=True, **more):
        self.asked, self.replies, self.context, self.heartbeats = [], {}, context, heartbeats
        self.node = {
            'ID': str(uuid.uuid4()), 'SecretID': str(uuid.uuid4()), 'Datacenter': 'dc1', 'Name': name,
            'HTTPAddr': '127.0.0.1:9', 'Attributes': {'kernel.name': 'linux', 'nomad.service_discovery': 'true', 'driver.mock_driver': '1',
                                                      'driver.raw_exec': '1', 'driver.docker': '1',
                                                      'driver.exec': '1', 'nomad.version': '2.0.5'},
            'NodeResources': {'Cpu': {'CpuShares': 8000, 'TotalCpuCores': 4, 'ReservableCpuCores': [0, 1, 2, 3]},
                              'Memory': {'MemoryMB': 8192}, 'Disk': {'DiskMB': 90000},
                              'MinDynamicPort': 20000, 'MaxDynamicPort': 32000,
                              'Networks': [{'Mode': 'host', 'Device': 'lo', 'IP': '127.0.0.1',
                                            'CIDR': '127.0.0.1/32', 'MBits': 1000}]},
            'ReservedResources': {}, 'NodePool': 'default', 'Status': 'initializing',
            'Drivers': {d: {'Detected': True, 'Healthy': True, 'Attributes': {}}
                        for d in ('raw_exec', 'docker', 'exec', 'mock_driver')},
            'CSINodePlugins': {}, 'CSIControllerPlugins': {}, **more}
        self.id, self.token = self.node['ID'], ''
        self.connect_server(addr)

    def connect_server(self, addr):
        """Connects and registers the node, also after close() or a restart of the server."""
        self.session, self.lives = Session(addr, self.answer_request, self.context), True
        end = time.monotonic() + 60
        while True:
            try:
                self.register_node()
                self.update_status('ready')
                if self.token:  # A new leader can have no keys yet.
                    break
            except RuntimeError:
                if time.monotonic() > end:
                    raise
            if time.monotonic() > end:
                raise RuntimeError('the server does not sign the identity of the node')
            time.sleep(0.1)
        self.node['Status'] = 'ready'
        self.register_node()
        if self.heartbeats:
            threading.Thread(target=self.send_heartbeats, daemon=True).start()

    def answer_request(self, method, request):
        self.asked.append((method, request))
        r = self.replies.get(method, {})
        r = r(request) if callable(r) else r
        if isinstance(r, Exception):
            raise r
        return r

    def call(self, method, **request):
        return self.session.call(method, {'Region': 'global', 'Namespace': '', 'AuthToken': self.token, **request})

    def register_node(self):
        r = self.call('Node.Register', Node=self.node, NodeEvent=None, CreateNodePool=False)
        self.token = r['SignedIdentity'] or self.token

    def update_status(self, status):
        self.call('Node.UpdateStatus', NodeID=self.id, Status=status)

    def send_heartbeats(self):
        while self.lives:
            time.sleep(4)
            try:
                if self.lives:
                    self.update_status('ready')
            except (OSError, RuntimeError):
                return

    def register_plugin(self, name, *, node=None, controller=None, healthy=True, alloc=None, provider='org.example.storage'):
        """Registers a storage plugin on this node, as node plugin, controller plugin, or both."""
        for where, kind, info in ('CSINodePlugins', 'NodeInfo', node), ('CSIControllerPlugins', 'ControllerInfo', controller):
            if info is not None:
                self.node[where][name] = {
                    'PluginID': name, 'AllocID': alloc or str(uuid.uuid4()), 'Healthy': healthy,
                    'HealthDescription': 'healthy' if healthy else 'unhealthy', 'Provider': provider,
                    'ProviderVersion': '1.2.3', 'RequiresControllerPlugin': controller is not None,
                    'RequiresTopologies': False, 'ControllerInfo': None, 'NodeInfo': None, kind: info}
        self.register_node()

    def list_allocations(self):
        """Returns the allocations that the servers have for this node."""
        r = self.call('Node.GetClientAllocs', NodeID=self.id, SecretID=self.node['SecretID'], MinQueryIndex=0)
        if not r['Allocs']:
            return []
        return self.call('Alloc.GetAllocs', AllocIDs=list(r['Allocs']), MinQueryIndex=0)['Allocs']

    def update_allocation(self, alloc, status):
        """Reports the status of an allocation to the servers."""
        self.call('Node.UpdateAlloc', Evals=None, Alloc=[{
            'ID': alloc['ID'], 'NodeID': self.id, 'ClientStatus': status, 'ClientDescription': '',
            'TaskStates': {t: {'State': 'running' if status == 'running' else 'dead', 'Failed': False, 'Events': []}
                           for t in (alloc.get('AllocatedResources') or {}).get('Tasks') or {}}}])

    def close(self):
        self.lives = False
        self.session.sock.shutdown(socket.SHUT_RDWR)
