"""Changes as events of a watch: whose keys are in its range, and which its filters let through.

The node tells all that changes one key, or below one prefix. What etcd's clients ask for is nearly
always just that; of any other range the format leaves out what is outside.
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
"""The ``range_end`` of a range without an end."""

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

    def reached(self, revision: int) -> bytes:  # noqa: ARG002 - it is told beside the payload
        """Say nothing: few want to hear it, and each by its own number."""
        return b""


def fill(found: pb.KeyValue, stored_key: bytes, record: bytes) -> None:
    """Write down what a key holds, or held."""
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
    """Say what a watch is to be told, and how; None if its range has no keys."""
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
    """Give what both begin with, and so does all that is between them."""
    size = 0
    while key[size : size + 1] == other[size : size + 1] != b"":
        size += 1
    return key[:size]
