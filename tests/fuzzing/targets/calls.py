"""Peer messages over a real connection, which exercises the layers between port and node.

An input is a byte that selects the method, followed by one message.
"""

from __future__ import annotations

import logging
import traceback
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from unittest import mock

from gevent import get_hub

from anchor.http2.grpc_framing import CallFailed, Status
from anchor.transport import TransportOptions, codec
from anchor.transport.outbox import Outbox
from anchor.transport.outgoing import channel as channels
from tests.fuzzing.support.peer_messages import sample_messages
from tests.fuzzing.target import Target, kind_of, require
from tests.support.transport.harness import (
    CLUSTER,
    FakeNode,
    ResponseIterator,
    incarnation_of,
    running_network,
)
from tests.support.transport.incoming_caller import Caller

METHODS = {
    "decode_append": channels.APPEND_ENTRIES,
    "decode_vote": channels.REQUEST_VOTE,
    "decode_timeout_now": channels.TIMEOUT_NOW,
    "decode_join": channels.JOIN,
    "decode_remove": channels.REMOVE,
    "decode_admin_request": channels.ADMIN,
    "decode_identify": channels.IDENTIFY,
    "decode_compare_digest": channels.COMPARE_DIGEST,
    "decode_inspect": channels.INSPECT,
    "decode_forward": channels.FORWARD_STREAM,
    "decode_invite": channels.INVITE,
}
PATHS = list(METHODS.values())
STREAMS = {channels.APPEND_ENTRIES, channels.FORWARD_STREAM}
BUG_STATUSES = {Status.INTERNAL, Status.UNKNOWN}  # statuses that only a bug produces


class TracebackCollector(logging.Handler):
    """Collects logged tracebacks and exceptions that end a greenlet."""

    def __init__(self) -> None:
        super().__init__()
        self.messages: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        """Record a log message that has a traceback."""
        if record.exc_info:
            self.messages.append(record.getMessage())

    def check(self) -> None:
        """Raise Finding if anything was collected since the last call."""
        messages, self.messages = self.messages, []
        require(not messages, "a traceback was logged", *messages)


@contextmanager
def collecting_tracebacks() -> Iterator[TracebackCollector]:
    """Collect tracebacks within the block."""
    collector, log = TracebackCollector(), logging.getLogger("anchor")

    def record(
        _hub: object, _context: object, _kind: object, error: BaseException, _: object
    ) -> None:
        collector.messages.append("".join(traceback.format_exception(error)))

    log.addHandler(collector)
    try:
        with mock.patch.object(type(get_hub()), "print_exception", record):
            yield collector
    finally:
        log.removeHandler(collector)


class Port:
    """A listening node and a client of its peer port."""

    def __init__(self, node: FakeNode, caller: Caller, collector: TracebackCollector) -> None:
        self._node = node
        self._caller = caller
        self._collector = collector

    def fuzz(self, data: bytes) -> set[str]:
        """Make one call. Declared: the transport's statuses; no traceback and no hang."""
        if not data:
            return set()
        path = PATHS[data[0] % len(PATHS)]
        try:
            self._send(path, data[1:])
            outcome = "OK"
        except CallFailed as error:
            require(error.status not in BUG_STATUSES, "internal error status", error.status, error)
            outcome = f"{error.status.name} {kind_of(error)}"
        self._collector.check()
        self._node.received.clear()
        self._node.forwarded.clear()
        return {f"{path}: {outcome}"}

    def _send(self, path: str, wire: bytes) -> None:
        if path not in STREAMS:
            self._caller.channel.call(path, wire, 5)
            return
        outbox: Outbox[bytes] = Outbox(9, 1 << 30)
        outbox.put(wire)
        responses = ResponseIterator(self._caller.channel, path, outbox)
        outbox.close()
        for _ in responses:
            pass


@contextmanager
def open_target(_recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with the messages of a member of the same cluster as seeds."""
    options = TransportOptions(silence_timeout_ms=60_000)
    with collecting_tracebacks() as collector, running_network("b", options=options) as net:
        net.add_remote("a", 1)
        net.share_members()
        with closing(Caller(net.members["b"].address)) as caller:
            yield Target(Port(net.nodes["b"], caller, collector).fuzz, _seeds(), head_bytes=1)


def _seeds() -> list[bytes]:
    header = codec.header(CLUSTER, "a", incarnation_of("a"), "b", incarnation_of("b"))
    return [
        bytes([PATHS.index(METHODS[name])]) + wire
        for name, wire in sample_messages(header)
        if name in METHODS
    ]
