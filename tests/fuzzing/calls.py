"""Peers' messages over a real connection: what stands between the port and the node.

An input is a byte that says which method is called, and the bytes of the one message sent there.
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
OURS = {Status.INTERNAL, Status.UNKNOWN}  # statuses that nobody chose


class Complaints(logging.Handler):
    """Whatever is logged with a traceback, and what ends a greenlet."""

    def __init__(self) -> None:
        super().__init__()
        self.heard: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        """Note it."""
        if record.exc_info:
            self.heard.append(record.getMessage())

    def check(self) -> None:
        """Raise a Finding if there was any."""
        heard, self.heard = self.heard, []
        require(not heard, "a traceback was logged", *heard)


@contextmanager
def complaints() -> Iterator[Complaints]:
    """Hear them for as long as the block lasts."""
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
    """A node that listens, and somebody who calls it."""

    def __init__(self, node: FakeNode, caller: Caller, complaints: Complaints) -> None:
        self._node = node
        self._caller = caller
        self._complaints = complaints

    def fuzz(self, given: bytes) -> set[str]:
        """One call. Declared: the statuses of ``anchor.transport``; no traceback, no silence."""
        if not given:
            return set()
        path = PATHS[given[0] % len(PATHS)]
        try:
            self._say(path, given[1:])
            outcome = "OK"
        except CallFailed as error:
            require(error.status not in OURS, "a status that nobody chose", error.status, error)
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
    """Begin with what a member of its own cluster would say."""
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
