"""Encodes changes as watch events, applying a watch's key range and filters.

The node reports the changes of one key or one prefix, which is what nearly all watches request. For
any other range, the watch subscribes to the common prefix and its format drops the keys outside the
range.

Each batch of events becomes one ``WatchResponse``. All watchers with the same format share one
payload: a sequence of batches, each a fixed header followed by its encoded events. A revision is
never split, except into fragments for clients that ask for them.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, NamedTuple

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.gateway.encoding import encode_response
from anchor.etcd.responses.key_values import encode_key_values
from anchor.fsm import KEY_PREFIX, prefix_end
from anchor.fsm.encoding.fast_path import varint
from anchor.fsm.transaction import common_prefix
from anchor.node.watch.fan_out import WatchScope, in_steps

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.fsm import Change
    from anchor.node.watch.paged_payload import Payload

OPEN_RANGE_END = b"\0"
"""The ``range_end`` of an open-ended range."""

_MIN_KEY = b"\0"
_PREV_KV_TAG, _EVENTS_TAG = b"\x1a", b"\x5a"  # of Event.prev_kv and WatchResponse.events


class EventFormat(NamedTuple):
    """Encodes the events of a watch as a payload (:class:`PayloadBuilder`).

    This implements the fan-out's ``WatchFormat``. The payload is empty if no event is selected.
    ``first`` and ``end`` are stored keys that bound the range, or empty for no bound. ``fragment``
    means that the client reassembles a large revision from fragments. Events at the revision
    ``compacted`` have no ``prev_kv``, as in etcd, where a compaction discards it.
    """

    first: bytes = b""
    end: bytes = b""
    puts: bool = True
    deletes: bool = True
    prev_kv: bool = False
    fragment: bool = False
    as_json: bool = False
    compacted: int = 0

    @property
    def has_previous(self) -> bool:
        """Whether it encodes previous values."""
        return self.prev_kv

    def starting_at(self, start_revision: int, compacted: int) -> EventFormat:
        """Return the format for a watch with this start. Most are equal, and share their events."""
        is_affected = self.prev_kv and start_revision == compacted > 1
        return self._replace(compacted=compacted) if is_affected else self

    def changes(self, changes: Sequence[Change]) -> Iterator[bytes]:
        """Encode the changes that pass the filters."""
        payload = PayloadBuilder(b"," if self.as_json else b"", allows_fragments=self.fragment)
        for index, step in enumerate(in_steps(changes)):
            if index:
                yield b""
            for revision, event in self._events(step):
                payload.add(revision, event)
        yield from payload.pieces()

    def page(self, changes: Sequence[Change], *, is_first: bool, is_last: bool) -> bytes:
        """Encode a part of a large revision: a fragment, or else a part of its only batch."""
        separator = b"," if self.as_json else b""
        events = separator.join([event for _, event in self._events(changes)])
        if events and self.fragment:
            return batch_header(changes[0][0], len(events), is_fragment=not is_last) + events
        return events if is_first or not events else separator + events

    def head(self, revision: int, size: int) -> bytes:
        """Return the header of a large revision's only batch, unless it is sent in fragments."""
        return b"" if self.fragment else batch_header(revision, size)

    def _events(self, changes: Sequence[Change]) -> Iterator[tuple[int, bytes]]:
        """Yield the revision and the encoded event of each change that passes the filters."""
        first, end, puts, deletes, prev_kv, _, as_json, compacted = self
        for revision, stored_key, after, before in changes:
            is_wanted = deletes if after is None else puts
            if not is_wanted or stored_key < first or (end and stored_key >= end):
                continue
            key = stored_key[len(KEY_PREFIX) :]
            if after is None:
                deleted = pb.KeyValue(key=key, mod_revision=revision)
                event = pb.Event(type=pb.Event.DELETE, kv=deleted).SerializeToString()
            else:
                event = encode_key_values(((key, after),))  # its tag is that of ``Event.kv``
            if prev_kv and before is not None and revision != compacted:
                event += _PREV_KV_TAG + encode_key_values(((key, before),))[1:]
            if as_json:
                yield revision, encode_response(pb.Event.FromString(event))
            else:
                yield revision, _EVENTS_TAG + varint(len(event)) + event

    @property
    def is_silent(self) -> bool:
        """Always true: the stream sends its own progress notifications."""
        return True

    def progress(self, revision: int) -> bytes:  # noqa: ARG002 - the revision is passed beside the payload
        """Return no progress marker. Few watches want one, and each needs its own watch ID."""
        return b""


def parse_watch_request(
    request: pb.WatchCreateRequest, *, as_json: bool = False
) -> tuple[WatchScope, EventFormat] | None:
    """Return the scope and event format of a watch, or None if its range is empty."""
    key, range_end = request.key or _MIN_KEY, request.range_end
    stored_key = KEY_PREFIX + key
    event_format = EventFormat(
        puts=pb.WatchCreateRequest.NOPUT not in request.filters,
        deletes=pb.WatchCreateRequest.NODELETE not in request.filters,
        prev_kv=request.prev_kv,
        fragment=request.fragment,
        as_json=as_json,
    )
    if not range_end:
        return WatchScope(stored_key), event_format
    if range_end == OPEN_RANGE_END:
        first = b"" if key == _MIN_KEY else stored_key
        return WatchScope(KEY_PREFIX, is_prefix=True), event_format._replace(first=first)
    if range_end <= key:
        return None
    if range_end == prefix_end(key):
        return WatchScope(stored_key, is_prefix=True), event_format
    end = KEY_PREFIX + range_end
    return WatchScope(common_prefix(stored_key, end), is_prefix=True), event_format._replace(
        first=stored_key, end=end
    )


def scope_to_authorize(key: bytes, range_end: bytes) -> tuple[WatchScope, EventFormat]:
    """Return the watch whose permission a range needs. For an empty range, that is its start."""
    parsed = parse_watch_request(pb.WatchCreateRequest(key=key, range_end=range_end))
    return parsed or scope_to_authorize(key, b"")


RESPONSE_BYTES = 32 << 10
FRAGMENT_BYTES = 2 << 20
_HEADER = struct.Struct(">QQ?Q")


class Batch(NamedTuple):
    """A batch whose events are ``payload[start:end]``. The next batch begins at ``end``."""

    first_revision: int
    revision: int
    is_fragment: bool
    start: int
    end: int


def batch_header(revision: int, size: int, *, is_fragment: bool = False) -> bytes:
    """Encode the header of a batch that has ``size`` bytes of events of one revision."""
    return _HEADER.pack(revision, revision, is_fragment, size)


def batch_at(payload: Payload, offset: int = 0) -> Batch:
    """Read the header of the batch that begins at this offset."""
    start = offset + _HEADER.size
    first_revision, revision, is_fragment, size = _HEADER.unpack(payload[offset:start])
    return Batch(first_revision, revision, is_fragment, start, start + size)


class PayloadBuilder:
    """Collects events in the order of their revisions. ``separator`` goes between two events."""

    def __init__(self, separator: bytes, *, allows_fragments: bool) -> None:
        self._separator = separator
        self._allows_fragments = allows_fragments
        self._pieces: list[bytes] = []
        self._batch: list[bytes] = []  # complete revisions
        self._batch_bytes = self._batch_first = self._batch_last = 0
        self._events: list[bytes] = []  # of the current revision
        self._events_bytes = self._revision = 0

    def add(self, revision: int, event: bytes) -> None:
        """Add an encoded event."""
        if revision != self._revision:
            self._end_revision()
            self._revision = revision
        elif self._allows_fragments and self._events_bytes + len(event) > FRAGMENT_BYTES:
            self._end_batch()
            self._end_revision()
            self._end_batch(is_fragment=True)
        self._events.append(event)
        self._events_bytes += len(event)

    def pieces(self) -> Iterator[bytes]:
        """Return the pieces that concatenate to the payload."""
        self._end_revision()
        self._end_batch()
        return iter(self._pieces)

    def _end_revision(self) -> None:
        if not self._events:
            return
        if self._batch_bytes + self._events_bytes > RESPONSE_BYTES:
            self._end_batch()
        if not self._batch:
            self._batch_first = self._revision
        self._batch_last = self._revision
        self._batch += self._events
        self._batch_bytes += self._events_bytes
        self._events, self._events_bytes = [], 0

    def _end_batch(self, *, is_fragment: bool = False) -> None:
        events = self._batch
        if not events:
            return
        size = self._batch_bytes + len(self._separator) * (len(events) - 1)
        self._pieces.append(_HEADER.pack(self._batch_first, self._batch_last, is_fragment, size))
        if self._separator:
            self._pieces += [piece for event in events for piece in (self._separator, event)][1:]
        else:
            self._pieces += events
        self._batch, self._batch_bytes = [], 0
