#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""A gRPC server for test_grpc.c and the checks of services. It returns the messages that it receives. The name of a method
selects an error. It prints the TCP port where it also listens, and "hangs" when a call with "tell" has arrived.

usage: grpc_server.py ADDRESS"""
import os
import sys
import threading
from concurrent import futures

import grpc


def echo(request, context):
    return request


def fail(request, context):
    context.set_trailing_metadata((("grpc-status-details-bin", b"\x08\x05more"),))
    context.abort(grpc.StatusCode.NOT_FOUND, "there is no 100 % of 'möbel'")


def mute(request, context):
    context.abort(grpc.StatusCode.FAILED_PRECONDITION, "")


def count(request, context):
    for _ in range(1000):
        yield request


def none(request, context):
    return iter(())


def many_then_fail(request, context):
    yield request
    context.abort(grpc.StatusCode.DATA_LOSS, "half of it")


def hang(request, context):
    gone = threading.Event()
    context.add_callback(gone.set)
    if b"tell" in request:
        print("hangs", flush=True)
    gone.wait()
    return request


def chat(requests, context):
    for request in requests:
        yield request


def stop_early(requests, context):
    yield next(requests)


def health(request, context):
    """grpc.health.v1: the service 'good' is serving, 'bad' is not."""
    name = request[2:].decode()
    if name not in ("good", "bad"):
        context.abort(grpc.StatusCode.NOT_FOUND, f"there is no '{name}'")
    return b"\x08\x01" if name == "good" else b"\x08\x02"


class Handler(grpc.GenericRpcHandler):
    calls = {"Echo": grpc.unary_unary_rpc_method_handler(echo),
             "Fail": grpc.unary_unary_rpc_method_handler(fail),
             "Mute": grpc.unary_unary_rpc_method_handler(mute),
             "Hang": grpc.unary_unary_rpc_method_handler(hang),
             "Count": grpc.unary_stream_rpc_method_handler(count),
             "None": grpc.unary_stream_rpc_method_handler(none),
             "Half": grpc.unary_stream_rpc_method_handler(many_then_fail),
             "Chat": grpc.stream_stream_rpc_method_handler(chat),
             "/grpc.health.v1.Health/Check": grpc.unary_unary_rpc_method_handler(health),
             "StopEarly": grpc.stream_stream_rpc_method_handler(stop_early)}

    def service(self, details):
        return self.calls.get(details.method.removeprefix("/test.Notes/"))


server = grpc.server(futures.ThreadPoolExecutor(8), [Handler()],
                     options=[("grpc.max_receive_message_length", -1)])
if not server.add_insecure_port(sys.argv[1]):
    sys.exit("unable to listen on " + sys.argv[1])
port = server.add_insecure_port("127.0.0.1:0")
server.start()
print(port, flush=True)
sys.stdin.read()  # until the test ends
# A normal exit waits for the threads of all handlers, and that of an abandoned call may never return.
os._exit(0)
