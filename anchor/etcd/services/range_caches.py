"""Serves range requests from the node's caches, without scanning the whole range.

``find_in_queue`` finds the oldest or newest keys under a prefix, as locks and elections do.
``encode_range`` encodes a range in key order, and reads only the parts that are not cached.
"""

from __future__ import annotations

from bisect import bisect_left
from itertools import islice
from operator import attrgetter
from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.responses.key_values import encode_key_values, to_key_value, without_values
from anchor.etcd.responses.large import Encoded
from anchor.fsm import key_range_of, prefix_end, reads
from anchor.fsm.encoding.records import decode_value
from anchor.fsm.reads import batches_of
from anchor.node.reads.caches import Block
from anchor.node.reads.snapshot import MAX_UNSCANNED_BYTES
from anchor.settings import MAX_KEY_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.etcd.services.range_source import RangeSource
    from anchor.fsm import KeyRange
    from anchor.fsm.reads import Batch
    from anchor.node.reads.caches import RangeCache


MAX_LIMIT = 100
MIN_INDEXED_KEYS = 16
"""A shorter queue is scanned, which costs less than keeping an index of it."""

_MAX_LOOKUPS_AT_ONCE = 4  # At an older revision, each may take a millisecond.


def _is_queue_query(request: pb.RangeRequest) -> bool:
    """Whether a request asks for the first few keys of a prefix by create revision."""
    return (
        request.sort_target == pb.RangeRequest.CREATE
        and 0 < request.limit <= MAX_LIMIT
        and not (request.min_mod_revision or request.max_mod_revision)
        and bool(request.key.strip(b"\xff"))
        and request.range_end == prefix_end(request.key)
    )


def find_in_queue(request: pb.RangeRequest, source: RangeSource) -> tuple[list[bytes], int] | None:
    """Return up to one key more than the limit, and the count. None means that it needs a scan."""
    key_range = key_range_of(request.key, request.range_end)
    caches = source.caches(key_range) if _is_queue_query(request) else None
    if caches is None:
        return None
    # Most queues are short, and the first count of a range costs more than reading a few keys.
    is_new = request.key not in caches.creation_order
    if is_new and sum(1 for _ in source.read(key_range, MIN_INDEXED_KEYS)) < MIN_INDEXED_KEYS:
        return None
    count = source.indexed_count(key_range)
    if count is None or count < MIN_INDEXED_KEYS:
        return None
    revision = source.revision
    queue = caches.creation_order.queue(
        request.key, revision, count, lambda: source.read(key_range)
    )
    if queue is None:
        return None
    is_descending = request.sort_order == pb.RangeRequest.DESCEND
    in_order = queue.descending if is_descending else queue.ascending
    keys = in_order(revision, request.min_create_revision, request.max_create_revision or revision)
    found = list(islice(keys, request.limit + 1))
    if min(len(found), request.limit) > _MAX_LOOKUPS_AT_ONCE:
        source.pin(key_range)
    return found, count


MIN_CACHED_KEYS = 16
"""A shorter range is cheap to read, and would only fragment the cache."""

MAX_STALE_KEYS = 12
"""A block with more stale keys is read again, because a lookup costs more than a step of a scan."""

MAX_REFRESHED_KEYS, MAX_REFRESHED_BYTES = 256, 128 << 10
"""A block that has outgrown these is read again, which splits it."""

# Beyond these, a range needs a snapshot so that it can yield. A step takes one block or stale key.
_MAX_BYTES_AT_ONCE, _MAX_STEPS_AT_ONCE, _STEPS_PER_READ = 5 << 18, 200, 10

_AFTER_ALL_KEYS = b"\xff" * (MAX_KEY_BYTES + 1)
_key_of = attrgetter("key")


def encode_range(
    source: RangeSource, cache: RangeCache, key_range: KeyRange, limit: int, *, keys_only: bool
) -> Iterator[Encoded]:
    """Yield the encoded keys of a range: at most ``limit``, unless that is 0.

    Each pass takes the cached block at ``start``, or else reads the gap up to the next block. A
    range that turns out to be long pins a snapshot, and then yields to other requests.
    """
    context, start = source.context, key_range[0]
    end = _AFTER_ALL_KEYS if key_range[1] is None else key_range[1]
    count = size_bytes = steps = 0
    has_history = False
    while start < end and not 0 < limit <= count:
        if context.snapshot is not None:
            if context.yielder.maybe_yield():
                context.check_cancelled()
        elif (
            count > reads.MAX_RANGE_KEYS
            or size_bytes > _MAX_BYTES_AT_ONCE
            or steps > _MAX_STEPS_AT_ONCE
            or context.read_bytes > MAX_UNSCANNED_BYTES
        ):
            source.pin(key_range)
        wanted = limit and limit - count
        block, stale_keys = cache.get(start, source.revision) or (None, [])
        if block is not None and stale_keys:
            block = _refresh(source, cache, key_range, block, stale_keys)
            steps += min(len(stale_keys), MAX_STALE_KEYS)
        del stale_keys
        if block is not None:
            parts: Iterable[Encoded] = _part_of(block, start, end, wanted)
            start, steps = block.end, steps + 1
            context.read_bytes += len(block.data)
        else:
            gap, rest = (start, cache.next_start(start, end)), (start, key_range[1])
            is_last = gap[1] == end
            records = source.read(rest if is_last else gap, wanted)
            is_short = False  # whether a few records are the whole response
            if isinstance(records, list):
                is_complete = not steps and (is_last or 0 < wanted == len(records))
                is_short = is_complete and len(records) < MIN_CACHED_KEYS
            elif not (has_history or is_last):
                # This finds the changes since the revision once, instead of once for each gap.
                has_history = True
                list(source.read(rest, 1))
            batches = batches_of(without_values(records) if keys_only else records)
            parts = _encode_gap(batches, gap, wanted, None if is_short else cache, source.revision)
            start, steps = gap[1], steps + _STEPS_PER_READ
            del records, batches
        for part in parts:
            count, size_bytes = count + part.keys, size_bytes + len(part.data)
            yield part
            del part
        del block, parts  # The next step may wait, and a request that waits holds nothing.


def _refresh(
    source: RangeSource,
    cache: RangeCache,
    key_range: KeyRange,
    block: Block,
    stale_keys: list[bytes],
) -> Block | None:
    """Return a block with its stale keys in a range read again, or None if that needs a scan."""
    start, end = key_range[0], key_range[1] or _AFTER_ALL_KEYS
    is_small = block.keys <= MAX_REFRESHED_KEYS and len(block.data) <= MAX_REFRESHED_BYTES
    records = None
    # A lookup reads the value, which a request for keys only must not do.
    if is_small and len(stale_keys) <= MAX_STALE_KEYS and not source.keys_only:
        within = [key for key in stale_keys if start <= key < end]
        records = source.look_up(key_range, within, MAX_REFRESHED_BYTES)
    if records is None:
        cache.discard(block, source.revision)
        return None
    refreshed = _replace_records(block, records)
    if len(records) == len(stale_keys):
        cache.discard(block, source.revision)
        cache.add(refreshed, source.revision)
    return refreshed


def _replace_records(block: Block, records: dict[bytes, bytes | None]) -> Block:
    """Return a block in which these keys have these records. None removes a key."""
    message = pb.RangeResponse.FromString(block.data)
    kvs = message.kvs
    for key, record in records.items():
        position = bisect_left(kvs, key, key=_key_of)
        if position < len(kvs) and kvs[position].key == key:
            del kvs[position]
        if record is not None:
            kvs.insert(position, to_key_value(key, decode_value(record)))
    last_key = kvs[-1].key if kvs else b""
    return Block(block.start, block.end, len(kvs), last_key, message.SerializeToString())


def _encode_gap(
    batches: Iterable[Batch],
    gap: tuple[bytes, bytes],
    limit: int,
    cache: RangeCache | None,
    revision: int,
) -> Iterator[Encoded]:
    """Encode the records that were read between two blocks, and offer them to the cache."""
    (start, end), count = gap, 0
    for batch in batches:
        last_key, data = batch[-1][0], encode_key_values(batch)
        block = Block(start, last_key + b"\0", len(batch), last_key, data)
        start, count = block.end, count + len(batch)
        yield Encoded(len(batch), last_key, data, cache is not None and cache.add(block, revision))
    if cache is not None and start < end and not 0 < limit <= count:
        cache.add(Block(start, end, 0, b"", b""), revision)


def _part_of(block: Block, start: bytes, end: bytes, limit: int) -> list[Encoded]:
    """Return the keys of a block that are in a range: at most ``limit``, unless that is 0."""
    if not block.keys or block.last_key < start:
        return []
    if start == block.start and block.last_key < end and not 0 < limit < block.keys:
        return [Encoded(block.keys, block.last_key, block.data, is_shared=True)]
    message = pb.RangeResponse.FromString(block.data)
    kvs = message.kvs
    first, stop = bisect_left(kvs, start, key=_key_of), bisect_left(kvs, end, key=_key_of)
    del kvs[min(stop, first + limit) if limit else stop :]
    del kvs[:first]
    data = message.SerializeToString()
    return [Encoded(len(kvs), kvs[-1].key, data, is_shared=True)] if kvs else []
