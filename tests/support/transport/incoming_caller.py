"""Calls a node's peer service with arbitrary metadata and messages."""

from __future__ import annotations

from anchor.http2.grpc_framing import CallFailed, Status
from anchor.transport.outbox import Outbox
from anchor.transport.outgoing.channel import Channel
from tests.support.transport.harness import ResponseIterator


class Caller:
    """A client of node b that sends arbitrary bytes."""

    def __init__(self, address: str) -> None:
        self.channel = Channel(address, 64 << 20)

    def open(self, path: str, *wires: bytes) -> tuple[ResponseIterator, Outbox[bytes]]:
        """Open a stream, send these messages, and leave it open."""
        outbox: Outbox[bytes] = Outbox(1000, 1 << 30)
        for wire in wires:
            outbox.put(wire)
        return ResponseIterator(self.channel, path, outbox), outbox

    def close(self) -> None:
        """Close the connection."""
        self.channel.close()

    def status_of(self, path: str, *wires: bytes) -> Status:
        """Send these messages on a stream and return its final status."""
        stream, outbox = self.open(path, *wires)
        try:
            list(stream)
        except CallFailed as error:
            return error.status
        finally:
            outbox.close()
        return Status.OK

    def status_of_call(self, path: str, wire: bytes) -> Status:
        """Make a unary call with these bytes and return its status."""
        try:
            self.channel.call(path, wire, 5)
        except CallFailed as error:
            return error.status
        return Status.OK
