"""The methods of a small gRPC server."""

from __future__ import annotations

from functools import partial

from anchor.http2.grpc_framing import Status
from anchor.transport.outbox import Outbox
from anchor.transport.rpc.outbox_sender import OutboxSender
from anchor.transport.rpc.server import Method, ServerCall
from tests.support.waiting import run_until
from tests.transport.grpcio import FAIL, MANY, ONE

LIMIT = 4 << 20


def echo_methods() -> dict[str, Method]:
    """Return a unary echo, a streaming echo, and a method that fails."""

    def one(call: ServerCall) -> None:
        for wire in call.messages():
            call.respond(b"one " + wire)
            return

    def many(call: ServerCall) -> None:
        outbox: Outbox[bytes] = Outbox(20_000, 1 << 30)
        OutboxSender(call, outbox, bytes, call.finish)
        for wire in call.messages():
            outbox.put(b"many " + wire)
        outbox.close()

    def fail(call: ServerCall) -> None:
        call.finish(Status.FAILED_PRECONDITION, "not löw enough")

    return {
        ONE: Method(one, blocks=True),
        MANY: Method(many, blocks=True),
        FAIL: Method(fail),
    }


soon = partial(run_until, seconds=5)  # before a connection's own timeouts would clean up
