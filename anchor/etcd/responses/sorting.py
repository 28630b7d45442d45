"""Sorts the keys of a range in bounded memory, without a long step on the event loop.

Each pass over the range selects the next window of keys in the requested order. A sorted range with
a limit, or one of some 40,000 keys, therefore takes one pass; a longer one takes several.
"""

from __future__ import annotations

from bisect import insort
from typing import TYPE_CHECKING, Any, Protocol

from anchor.etcd import etcd_pb2 as pb
from anchor.fsm import key_range_of
from anchor.fsm.encoding.records import unpack_header, value_of
from anchor.fsm.reads import batches_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.etcd.responses.key_values import Record
    from anchor.fsm import KeyRange
    from anchor.node.reads.context import ReadContext

WINDOW_BYTES = 8 << 20
_ENTRY_BYTES = 200  # of the Python objects

type Rank = Callable[[bytes, bytes], Any]
"""Returns the sort key for a key and its record. Equal ranks are ordered by ascending key."""

type _Entry = tuple[Any, bytes, int]  # the rank, the key and the size of the entry

_HEADER_FIELDS: dict[int, int] = {
    pb.RangeRequest.VERSION: 2,
    pb.RangeRequest.CREATE: 3,
    pb.RangeRequest.MOD: 4,
}


class _Descending(bytes):
    """Bytes that sort in reverse."""

    __slots__ = ()
    __lt__ = bytes.__gt__
    __gt__ = bytes.__lt__
    __le__ = bytes.__ge__
    __ge__ = bytes.__le__


def descending_key(key: bytes, _record: bytes) -> bytes:
    """Rank records by descending key."""
    return _Descending(key)


def rank_function(request: pb.RangeRequest) -> Rank | None:
    """Return the order that a request asks for, or None for ascending keys."""
    target, is_descending = request.sort_target, request.sort_order == pb.RangeRequest.DESCEND
    if target == pb.RangeRequest.KEY:
        return descending_key if is_descending else None
    if target == pb.RangeRequest.VALUE:
        kind = _Descending if is_descending else bytes
        return lambda _, record: kind(value_of(record))
    field, sign = _HEADER_FIELDS[target], -1 if is_descending else 1
    return lambda _, record: sign * unpack_header(record)[field]


def sorted_keys(
    scan: Callable[[], Iterable[Record]], rank: Rank, limit: int, after: Record | None = None
) -> Iterator[bytes]:
    """Yield the keys that follow ``after`` in this order: at most ``limit``, unless that is 0."""
    lower = None if after is None else (rank(*after), after[0])
    del after
    while True:
        window, is_last = _select(scan(), rank, limit, lower)
        if not window:
            return
        lower, keys = window[-1][:2], [key for _, key, _ in window]
        del window
        yield from keys
        if is_last or len(keys) == limit:
            return
        limit = limit and limit - len(keys)


def _select(
    records: Iterable[Record], rank: Rank, limit: int, lower: tuple[Any, bytes] | None
) -> tuple[list[_Entry], bool]:
    """Return the first entries above ``lower`` that fit a window, and whether those are all."""
    window: list[_Entry] = []
    upper: _Entry | None = None  # the lowest entry that did not fit
    window_bytes = 0
    for key, record in records:
        ranked = rank(key, record)
        if upper is not None and upper[0] < ranked:  # With a limit, most records end here.
            continue
        size = _ENTRY_BYTES + len(key) + (0 if isinstance(ranked, int) else len(ranked))
        entry = ranked, key, size
        if (lower is not None and entry[:2] <= lower) or (upper is not None and upper < entry):
            continue
        insort(window, entry)
        window_bytes += size
        while 0 < limit < len(window) or (window_bytes > WINDOW_BYTES and len(window) > 1):
            upper = window.pop()
            window_bytes -= upper[2]
    return window, upper is None


MAX_WINDOW_KEYS, MAX_WINDOW_BYTES = 512, 2 << 20


class WindowSource(Protocol):
    """The part of ``RangeSource`` that descending reads need."""

    context: ReadContext

    def read(self, key_range: KeyRange) -> Iterable[Record]: ...

    def start_of_last(self, key_range: KeyRange, keys: int) -> bytes: ...


def read_descending(
    source: WindowSource,
    key_range: KeyRange,
    passes: Callable[[Record], bool] | None,
    wanted: int,
) -> Iterable[Record]:
    """Return the records that pass a filter, from the last one on. A short result is a list.

    Unless ``wanted`` is 0, the result may end after that many.

    The count index tells where the last keys of a range begin. Such a window is read in ascending
    order like any other range, and then reversed.
    """
    (start, end), keys = key_range, wanted
    # Without a snapshot any read may wait, so each attempt starts over and holds nothing.
    while source.context.snapshot is None:
        first = source.start_of_last(key_range, keys) if keys else start
        records = source.read((first, end))
        if isinstance(records, list):
            records = list(filter(passes, reversed(records)))
            if first == start or len(records) >= wanted:
                return records
        del records
        keys *= 4
    return filter(passes, _windows(source, key_range, wanted or MAX_WINDOW_KEYS))


def _windows(source: WindowSource, key_range: KeyRange, keys: int) -> Iterator[Record]:
    start, end = key_range
    while end is None or start < end:
        keys = min(keys, MAX_WINDOW_KEYS)
        first = source.start_of_last((start, end), keys)
        held: list[Record] = []
        size_bytes = 0
        for batch in batches_of(source.read((first, end))):
            held += batch
            size_bytes += sum([len(key) + len(record) for key, record in batch])
            if size_bytes > MAX_WINDOW_BYTES or len(held) > 4 * MAX_WINDOW_KEYS:
                keys = max(1, len(held) // 2)
                held.clear()
                yield from _one_by_one(source, (first, end))
                break
        else:
            yield from reversed(held)
            keys *= 2 if 2 * size_bytes < MAX_WINDOW_BYTES else 1
        end = first
        source.context.maybe_yield()


def _one_by_one(source: WindowSource, window: KeyRange) -> Iterator[Record]:
    """Reverse a window whose records do not fit in memory."""
    for key in sorted_keys(lambda: source.read(window), descending_key, 0):
        (record,) = source.read(key_range_of(key, b""))
        yield record
