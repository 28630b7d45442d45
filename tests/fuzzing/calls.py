"""Peer messages over a real connection, which exercises the layers between port and node.

An input is a byte that selects the method, followed by one message.
"""

from __future__ import annotations

import logging
import traceback
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING
from unittest import mock

from gevent import get_hub

from anchor.transport import TransportOptions, codec
from anchor.transport.outbox import Outbox
from anchor.transport.outgoing import channel as channels
from anchor.transport.rpc import CallFailed, Status
from tests.fuzzing.conversation import said
from tests.fuzzing.target import Target, kind_of, require
from tests.transport.harness import (
    CLUSTER,
    FakeNode,
    ResponseIterator,
    incarnation_of,
    running_network,
)
from tests.transport.test_hostile import Caller

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

METHODS = {
    "decode_append": channels.APPEND_ENTRIES,
    "decode_vote": channels.REQUEST_VOTE,
    "decode_timeout_now": channels.TIMEOUT_NOW,
    "decode_join": channels.JOIN,
    "decode_remove": channels.REMOVE,
    "decode_order": channels.ADMIN,
    "decode_identify": channels.IDENTIFY,
    "decode_compare_digest": channels.COMPARE_DIGEST,
    "decode_forward": channels.FORWARD_STREAM,
}
PATHS = list(METHODS.values())
STREAMS = {channels.APPEND_ENTRIES, channels.FORWARD_STREAM}
OURS = {Status.INTERNAL, Status.UNKNOWN}  # statuses that only a bug produces


class Complaints(logging.Handler):
    """Collects logged tracebacks and exceptions that end a greenlet."""

    def __init__(self) -> None:
        super().__init__()
        self.heard: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        """Record a log message that has a traceback."""
        if record.exc_info:
            self.heard.append(record.getMessage())

    def check(self) -> None:
        """Raise Finding if anything was collected since the last call."""
        heard, self.heard = self.heard, []
        require(not heard, "a traceback was logged", *heard)


@contextmanager
def complaints() -> Iterator[Complaints]:
    """Collect tracebacks within the block."""
    heard, log = Complaints(), logging.getLogger("anchor")

    def note(
        _hub: object, _context: object, _kind: object, error: BaseException, _: object
    ) -> None:
        heard.heard.append("".join(traceback.format_exception(error)))

    log.addHandler(heard)
    try:
        with mock.patch.object(type(get_hub()), "print_exception", note):
            yield heard
    finally:
        log.removeHandler(heard)


class Port:
    """A listening node and a client of its peer port."""

    def __init__(self, node: FakeNode, caller: Caller, complaints: Complaints) -> None:
        self._node = node
        self._caller = caller
        self._complaints = complaints

    def fuzz(self, given: bytes) -> set[str]:
        """Make one call. Declared: the transport's statuses; no traceback and no hang."""
        if not given:
            return set()
        path = PATHS[given[0] % len(PATHS)]
        try:
            self._say(path, given[1:])
            outcome = "OK"
        except CallFailed as error:
            require(error.status not in OURS, "internal error status", error.status, error)
            outcome = f"{error.status.name} {kind_of(error)}"
        self._complaints.check()
        self._node.last_contacts.clear()
        self._node.forwarded.clear()
        return {f"{path}: {outcome}"}

    def _say(self, path: str, wire: bytes) -> None:
        if path not in STREAMS:
            self._caller.channel.call(path, wire, 5)
            return
        outbox: Outbox[bytes] = Outbox(9, 1 << 30)
        outbox.put(wire)
        answers = ResponseIterator(self._caller.channel, path, outbox)
        outbox.close()
        for _ in answers:
            pass


@contextmanager
def opened(_heard: Path | None = None) -> Iterator[Target]:
    """Yield the target, with the messages of a member of the same cluster as seeds."""
    options = TransportOptions(silence_timeout_ms=60_000)
    with complaints() as heard, running_network("b", options=options) as net:
        net.add_remote("a", 1)
        net.share_members()
        with closing(Caller(net.members["b"].address)) as caller:
            yield Target(Port(net.nodes["b"], caller, heard).fuzz, _seeds(), head_bytes=1)


def _seeds() -> list[bytes]:
    header = codec.header(CLUSTER, "a", incarnation_of("a"), "b", incarnation_of("b"))
    return [
        bytes([PATHS.index(METHODS[name])]) + wire for name, wire in said(header) if name in METHODS
    ]
