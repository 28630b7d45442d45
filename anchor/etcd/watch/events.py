"""Encodes changes as watch events, applying a watch's key range and filters.

The node reports the changes of one key or one prefix, which is what nearly all watches request. For
any other range, the watch subscribes to the common prefix and its format drops the keys outside the
range.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.gateway import answer_of
from anchor.etcd.services.lease import lease_of
from anchor.etcd.watch.fragments import PayloadBuilder
from anchor.fsm import KEY_PREFIX, decode_value, prefix_end
from anchor.node.watch.fan_out import Scope, in_steps

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.fsm import Change

ALL_BEHIND = b"\0"
"""The ``range_end`` of an open-ended range."""

_LEAST_KEY = b"\0"
_DELETE = pb.Event.DELETE


class EventFormat(NamedTuple):
    """Encodes the events of a watch as a payload of :mod:`anchor.etcd.watch.fragments`.

    The payload is empty if there are no events for it. ``fragment``: the client reassembles a large
    revision from fragments.

    A :class:`anchor.node.watch.fan_out.Format`. ``first`` and ``end`` are stored keys, and limit nothing
    if they are empty.
    """

    first: bytes = b""
    end: bytes = b""
    puts: bool = True
    deletes: bool = True
    previous: bool = False
    fragment: bool = False
    as_json: bool = False

    def changes(self, changes: Sequence[Change]) -> Iterator[bytes]:
        """Encode the changes that pass the filters."""
        first, end, puts, deletes, previous, fragment, as_json = self
        payload = PayloadBuilder(b"," if as_json else b"", allows_fragments=fragment)
        for number, step in enumerate(in_steps(changes)):
            if number:
                yield b""
            for revision, stored_key, after, before in step:
                is_wanted = deletes if after is None else puts
                if not is_wanted or stored_key < first or (end and stored_key >= end):
                    continue
                response = pb.WatchResponse()
                event = response.events.add()
                if after is None:
                    event.type = _DELETE
                    event.kv.key = stored_key[len(KEY_PREFIX) :]
                    event.kv.mod_revision = revision
                else:
                    fill(event.kv, stored_key, after)
                if previous and before is not None:
                    fill(event.prev_kv, stored_key, before)
                payload.add(revision, answer_of(event) if as_json else response.SerializeToString())
        yield from payload.pieces()

    def reached(self, revision: int) -> bytes:  # noqa: ARG002 - the revision is passed beside the payload
        """Return no progress marker. Few watches want one, and each needs its own watch ID."""
        return b""


def fill(found: pb.KeyValue, stored_key: bytes, record: bytes) -> None:
    """Fill a ``KeyValue`` from a stored record."""
    value = decode_value(record)
    found.key = stored_key[len(KEY_PREFIX) :]
    found.create_revision = value.create_revision
    found.mod_revision = value.mod_revision
    found.version = value.version
    found.value = value.value
    found.lease = lease_of(value.ending)


def asked_by(
    request: pb.WatchCreateRequest, *, as_json: bool = False
) -> tuple[Scope, EventFormat] | None:
    """Return the scope and event format of a watch, or None if its range is empty."""
    key, range_end = request.key or _LEAST_KEY, request.range_end
    stored_key = KEY_PREFIX + key
    form = EventFormat(
        puts=pb.WatchCreateRequest.NOPUT not in request.filters,
        deletes=pb.WatchCreateRequest.NODELETE not in request.filters,
        previous=request.prev_kv,
        fragment=request.fragment,
        as_json=as_json,
    )
    if not range_end:
        return Scope(stored_key), form
    if range_end == ALL_BEHIND:
        first = b"" if key == _LEAST_KEY else stored_key
        return Scope(KEY_PREFIX, is_prefix=True), form._replace(first=first)
    if range_end <= key:
        return None
    if range_end == prefix_end(key):
        return Scope(stored_key, is_prefix=True), form
    end = KEY_PREFIX + range_end
    return Scope(_shared(stored_key, end), is_prefix=True), form._replace(first=stored_key, end=end)


def _shared(key: bytes, other: bytes) -> bytes:
    """Return the common prefix of two keys, which every key between them has too."""
    size = 0
    while key[size : size + 1] == other[size : size + 1] != b"":
        size += 1
    return key[:size]
