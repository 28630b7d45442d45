"""A gRPC server with its fast path in the test process, and a client for it."""

from __future__ import annotations

from contextlib import closing, contextmanager
from functools import partial
from itertools import count
from types import SimpleNamespace

import gevent
from gevent import socket

from anchor.api.auth.authorizer import authorize_grpc_call
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.grpc import GrpcServer
from anchor.etcd.methods import METHODS
from anchor.etcd.service import EtcdService
from anchor.etcd.services.fast_path import FastPathService
from tests.support.etcd.grpc.accounting import discarding
from tests.support.etcd.grpc.raw_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    RawClient,
    frame,
)
from tests.support.etcd.nodes import TIMEOUT_SECONDS

PATHS = {method.request_type: path for path, method in METHODS.items() if not method.is_streaming}


class Client(RawClient):
    """A client of a gRPC server in this process. ``greenlets`` counts the calls that got one."""

    def __init__(self, server, port):
        super().__init__(SimpleNamespace(port=port))
        self.sock = socket.socket(fileno=self.sock.detach())
        self.greenlets, self._stream_ids = 0, count(1, 2)
        self.server, run_in_worker = server, server.run_in_worker

        def counted(*arguments):
            self.greenlets += 1
            run_in_worker(*arguments)

        server.run_in_worker = counted

    def _start(self, path, request, **metadata):
        stream_id, wire = next(self._stream_ids), request.SerializeToString()
        self.send(
            frame(HEADERS, END_HEADERS, stream_id, self.block(path, **metadata))
            + frame(DATA, END_STREAM, stream_id, len(wire).to_bytes(5, "big") + wire)
        )
        return stream_id

    def await_first_message(self, path, request, **metadata):
        """Start a call of any kind, and fail if it ends without a response message."""
        self.await_message(self._start(path, request, **metadata))

    def open_stream(self, path, **metadata):
        """Start a call whose requests follow later, and return its stream's ID."""
        stream_id = next(self._stream_ids)
        self.send(frame(HEADERS, END_HEADERS, stream_id, self.block(path, **metadata)))
        return stream_id

    def await_message(self, stream_id):
        with gevent.Timeout(TIMEOUT_SECONDS):
            for kind, flags, stream, content in self.frames():
                if stream == stream_id and kind == DATA:
                    return
                assert not (kind == HEADERS and flags & END_STREAM), self.decoder.decode(content)
        raise EOFError

    def call(self, request, **metadata):
        stream_id = self._start(PATHS[type(request)], request, **metadata)
        with gevent.Timeout(TIMEOUT_SECONDS):
            fields, data = self.read_response(stream_id)
        if fields["grpc-status"] != "0":
            raise EtcdError(Code(int(fields["grpc-status"])), fields["grpc-message"])
        response_type = getattr(pb, type(request).__name__.replace("Request", "Response"))
        return response_type.FromString(data[5:])


@contextmanager
def grpc_client(store):
    """Serve a store that has authorization, and yield a client."""
    server = GrpcServer(
        EtcdService(store, TIMEOUT_SECONDS, user_admin=store.user_admin),
        store,
        discarding(),
        partial(authorize_grpc_call, store.authorizer),
        FastPathService(store, TIMEOUT_SECONDS, 1 << 20, store.submit_as),
    )
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = Client(server, listener.getsockname()[1])
        accepted, _ = listener.accept()
    accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    accepted.setblocking(False)
    served = SimpleNamespace(
        socket=accepted,
        user=None,
        host="127.0.0.1",
        mark_idle=lambda: None,
        mark_busy=lambda: None,
        flush_soon=lambda writer: gevent.get_hub().loop.run_callback(writer.flush),
    )
    serving = gevent.spawn(server.serve_connection, served, b"")
    with closing(accepted):
        with client:
            yield client
        serving.get(timeout=TIMEOUT_SECONDS)
    assert server.resources.unreserved_request_bytes == 0
