"""A grpcio echo server and client, for interoperability tests. Run it without gevent.

``python -m tests.transport.grpcio serve`` starts the server. ``call ADDRESS`` calls the
``echo_methods`` of ``rpc/test_rpc.py`` and prints the responses.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from concurrent import futures

import grpc

ONE, MANY, FAIL = "/test.Echo/One", "/test.Echo/Many", "/test.Echo/Fail"


def _one(wire: bytes, _context: grpc.ServicerContext) -> bytes:
    return b"one " + wire


def _many(wires: Iterator[bytes], _context: grpc.ServicerContext) -> Iterator[bytes]:
    for wire in wires:
        yield b"many " + wire


def _fail(_wire: bytes, context: grpc.ServicerContext) -> bytes:
    context.abort(grpc.StatusCode.FAILED_PRECONDITION, "not löw enough")
    raise AssertionError


def serve() -> None:
    """Print the port and serve until stdin is closed."""
    server = grpc.server(futures.ThreadPoolExecutor(4))
    handlers = {
        "One": grpc.unary_unary_rpc_method_handler(_one),
        "Many": grpc.stream_stream_rpc_method_handler(_many),
        "Fail": grpc.unary_unary_rpc_method_handler(_fail),
    }
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test.Echo", handlers),))
    print(server.add_insecure_port("127.0.0.1:0"), flush=True)
    server.start()
    sys.stdin.read()
    server.stop(10).wait()  # sends GOAWAY now; calls in progress get 10 s


def call(address: str) -> None:
    """Make one call of each kind and print a line for each."""
    with grpc.insecure_channel(address) as channel:
        print(channel.unary_unary(ONE, bytes, bytes)(b"x", timeout=60))
        print(
            list(
                channel.stream_stream(MANY, bytes, bytes)(iter([b"a", b"b" * 100_000]), timeout=60)
            )[1][-3:]
        )
        for path in (FAIL, "/test.Echo/Nothing"):
            try:
                channel.unary_unary(path, bytes, bytes)(b"x", timeout=60)
            except grpc.RpcError as error:
                print(error.code().name, error.details())


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        serve()
    else:
        call(sys.argv[2])
