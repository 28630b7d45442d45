"""Lists the spans of revisions that changed only expiring keys, so that queries can skip them.

A span states a fact about immutable history, so it never becomes wrong, and a missing one only
costs time. Members may therefore differ in their spans, and no protocol version is needed. The
records lie behind the purged ones, where earlier releases neither read them nor back them up.

The state machine remembers the last revision that may have changed a permanent key. The span since
then is *open*, and is written with the applied state. The next such change closes it.

A closed span has the key ``g``, ``ff`` and its last revision. It is written with the history record
that closes it, and trimmed with its own last record. The open span has the key ``g``, ``ff``,
``ff``. The value of both is ``01``, the revision before the span and its last revision (8 bytes
each). Spans are part of snapshots, but not of the digest or the history's size. A history record
that changes both kinds of key is read whole.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

from anchor.fsm.encoding.records import FORMAT, PURGED_PREFIX
from anchor.fsm.errors import MalformedStateError

MIN_SPAN_REVISIONS = 32
"""A shorter span is not stored, which keeps the index below 1% of the history."""

SPAN_PREFIX = PURGED_PREFIX + b"\xff"  # No revision begins with this byte.
OPEN_SPAN_KEY = SPAN_PREFIX + b"\xff"

_SPAN = struct.Struct(">BQQ")


class Span(NamedTuple):
    """The revisions after ``since``, up to and including ``until``."""

    since: int
    until: int


def span_key(until: int) -> bytes:
    """Return the key of a closed span. A seek to the key of a revision finds its span, if any."""
    return SPAN_PREFIX + until.to_bytes(8, "big")


def encode_span(since: int, until: int) -> bytes:
    """Encode the record of a span."""
    return _SPAN.pack(FORMAT, since, until)


def decode_span(record: bytes) -> Span:
    """Decode the record of a span. Raises MalformedStateError."""
    if len(record) != _SPAN.size or record[0] != FORMAT:
        raise MalformedStateError(f"invalid skip index record of format {record[:1].hex()}")
    return Span(*_SPAN.unpack(record)[1:])


def open_span_start(record: bytes | None, revision: int) -> int:
    """Return ``since`` of the open span of a store at ``revision``, given its record.

    A span that ends earlier is not continued, because another release may have written since.
    """
    if record is None:
        return revision
    span = decode_span(record)
    return span.since if span.until == revision else revision
