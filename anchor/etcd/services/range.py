"""Builds the response to a range request: the keys are filtered, then sorted, then limited."""

from __future__ import annotations

from heapq import nsmallest
from itertools import islice
from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, server_error
from anchor.etcd.responses.key_values import without_values
from anchor.etcd.responses.large import Encoded, Records, collect, collect_encoded, with_records
from anchor.etcd.responses.sorting import (
    descending_key,
    rank_function,
    read_descending,
    sorted_keys,
)
from anchor.etcd.services.range_caches import encode_range, find_in_queue
from anchor.fsm import key_range_of
from anchor.fsm.encoding.records import unpack_header
from anchor.fsm.reads import Scan, batches_of
from anchor.security.permissions import is_single_key

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.etcd.responses.key_values import Record
    from anchor.etcd.responses.large import PartialMessage, Position
    from anchor.etcd.responses.sorting import Rank
    from anchor.etcd.services.range_source import RangeSource
    from anchor.fsm import KeyRange
    from anchor.fsm.reads import Batch
    from anchor.node.reads.caches import RangeCache

_NO_MAXIMUM = 2**64
_SORT_ORDERS = frozenset(pb.RangeRequest.SortOrder.values())
_SORT_TARGETS = frozenset(pb.RangeRequest.SortTarget.values())


def check_range(request: pb.RangeRequest) -> None:
    """Raise an EtcdError if the request is invalid."""
    if not request.key:
        raise server_error(Code.INVALID_ARGUMENT, "key is not provided")
    if request.sort_order not in _SORT_ORDERS or request.sort_target not in _SORT_TARGETS:
        raise server_error(Code.INVALID_ARGUMENT, "invalid sort option")


def build_range_response(
    request: pb.RangeRequest, header: pb.ResponseHeader, source: RangeSource
) -> pb.RangeResponse | PartialMessage:
    """Build the response. Its ``count`` covers the whole range, whatever the request selects."""
    key_range = key_range_of(request.key, request.range_end)
    source.keys_only = is_keys_only(request)
    if request.count_only:
        return pb.RangeResponse(header=header, count=source.count(key_range))
    selection = _Selection(request, key_range, source)
    if selection.is_plain and (caches := source.caches(key_range)) is not None:
        cache = caches.keys_only if request.keys_only else caches.with_values
        return _from_cache(request, header, source, cache)
    chosen, in_order = selection.choose()
    collected = collect(
        source.context, selection.trimmed(chosen), selection.reread, in_order=in_order
    )
    count = selection.count
    if count is None:
        count = len(collected) if isinstance(collected, list) else collected.count
    more = 0 < selection.limit < selection.matches
    return with_records(pb.RangeResponse(header=header, count=count, more=more), "kvs", collected)


def is_keys_only(request: pb.RangeRequest) -> bool:
    """Return whether a request can be served without reading values."""
    if request.keys_only and request.sort_target != pb.RangeRequest.VALUE:
        return True
    return request.count_only


def first_record(request: pb.RangeRequest, source: RangeSource) -> Record | None:
    """Return the first record that a request with a limit selects, or None."""
    chosen, _ = _Selection(request, key_range_of(request.key, request.range_end), source).choose()
    return next(iter(chosen), None)


def _from_cache(
    request: pb.RangeRequest, header: pb.ResponseHeader, source: RangeSource, cache: RangeCache
) -> pb.RangeResponse | PartialMessage:
    """Build the response to a request without filters, in ascending key order."""
    (start, end), keys_only = key_range_of(request.key, request.range_end), request.keys_only
    limit = max(0, request.limit)

    def read(position: Position, keys: int) -> Iterator[Encoded]:
        first = position[1] + b"\0" if position[0] else start
        return encode_range(source, cache, (first, end), keys, keys_only=keys_only)

    count = source.count((start, end)) if limit else 0
    response = pb.RangeResponse(header=header, count=count, more=count > limit)
    collected = collect_encoded(source.context, read((0, b""), limit), read)
    if isinstance(collected, Records):
        response.count = count or collected.count
        return with_records(response, "kvs", collected)
    response.MergeFromString(collected)
    response.count = count or len(response.kvs)
    return response


class _Selection:
    """The records that a request selects from its range.

    Once the result of ``choose`` is consumed, ``count`` is the number of keys in the range, or None
    if all were chosen. ``matches`` exceeds the limit if more keys than that pass the filters.
    """

    __slots__ = (
        "_key_range",
        "_keys_only",
        "_passes",
        "_rank",
        "_request",
        "_source",
        "count",
        "limit",
        "matches",
    )

    def __init__(self, request: pb.RangeRequest, key_range: KeyRange, source: RangeSource) -> None:
        self._key_range = key_range
        self._request = request
        self._source = source
        self._keys_only = request.keys_only
        self._passes = revision_filter(request)
        has_several = not is_single_key(key_range)
        self._rank = rank_function(request) if has_several else None
        self.limit = max(0, request.limit) if has_several else 0
        self.count: int | None = None
        self.matches = 0

    @property
    def is_plain(self) -> bool:
        """Whether the request takes the keys of a range as they are stored."""
        return self._rank is None and self._passes is None and not is_single_key(self._key_range)

    def choose(self) -> tuple[Iterable[Record], bool]:
        """Return the selected records, and whether they are in the order of the response."""
        source, key_range, limit, rank = self._source, self._key_range, self.limit, self._rank
        if rank is descending_key or (rank is None and limit):
            # In key order, nothing beyond the page is read.
            self.count = source.count(key_range)
            if self._passes is not None:
                return self._limited(self._in_key_order(key_range, limit and limit + 1)), True
            self.matches = self.count
            records = self._in_key_order(key_range, limit)
            return records if rank is None else islice(records, limit or None), True
        if rank is not None and (queued := find_in_queue(self._request, source)) is not None:
            keys, self.count = queued
            self.matches = len(keys)
            return map(self._get, keys[:limit]), True
        records = source.read(key_range)
        if rank is None and self._passes is None:
            return records, True
        if rank is None:
            return Scan(self._counted(records)), True
        return self._choose_by_rank(records, rank)

    def _choose_by_rank(
        self, records: Iterable[Record], rank: Rank
    ) -> tuple[Iterable[Record], bool]:
        def first(count: int, among: Iterable[Record]) -> list[Record]:
            return nsmallest(count, among, lambda record: rank(record[0], record[1]))

        matching, limit = self._counted(records), self.limit
        if isinstance(records, list):
            return first(limit or len(records), Scan(matching)), True
        if limit:  # Only the first records of each batch can be in the response.
            candidates = Scan(first(limit, batch) for batch in matching)
            return self._in_sorted_order(rank, limit, first_pass=candidates), True
        return Scan(matching), False  # The size of the response does not depend on the order.

    def _in_key_order(self, key_range: KeyRange, wanted: int) -> Iterable[Record]:
        """Return the records that pass the filters. They may end after ``wanted``, unless 0."""
        if self._rank is descending_key:
            return read_descending(self._source, key_range, self._passes, wanted)
        if self._passes is None:
            return self._source.read(key_range, wanted)
        return filter(self._passes, self._source.read(key_range))

    def _limited(self, matching: Iterable[Record]) -> Iterator[Record]:
        for each in matching:
            self.matches += 1
            if 0 < self.limit < self.matches:
                return
            yield each

    def _counted(self, records: Iterable[Record]) -> Iterator[Batch]:
        """Yield batches of the records that pass the filters, and count all of them."""
        passes, count, matches = self._passes, 0, 0
        for batch in batches_of(records):
            matching = batch if passes is None else list(filter(passes, batch))
            count, matches = count + len(batch), matches + len(matching)
            if matching:
                yield matching
        self.count, self.matches = count, matches

    def trimmed(self, records: Iterable[Record]) -> Iterable[Record]:
        """Remove the values if the request asks for keys only."""
        return without_values(records) if self._keys_only else records

    def reread(self, position: Position) -> Iterable[Record]:
        """Read the selected records again, from a position in the response on."""
        (sent, key), (start, end), rank = position, self._key_range, self._rank
        limit = self.limit and self.limit - sent
        if rank is None:
            records = self._in_key_order((key + b"\0" if sent else start, end), limit)
        elif rank is descending_key:
            records = self._in_key_order((start, key if sent else end), limit)
        else:
            records = self._in_sorted_order(rank, limit, key if sent else None)
        return self.trimmed(records)

    def _in_sorted_order(
        self,
        rank: Rank,
        limit: int,
        after: bytes | None = None,
        first_pass: Iterable[Record] | None = None,
    ) -> Iterator[Record]:
        """Yield the records that follow the key ``after`` in the requested order."""
        passes = [] if first_pass is None else [first_pass]

        def scan() -> Iterable[Record]:
            return passes.pop() if passes else self._in_key_order(self._key_range, 0)

        for key in sorted_keys(scan, rank, limit, None if after is None else self._get(after)):
            yield self._get(key)

    def _get(self, key: bytes) -> Record:
        (record,) = self._source.read(key_range_of(key, b""))
        return record


def revision_filter(request: pb.RangeRequest) -> Callable[[Record], bool] | None:
    """Return the predicate for the request's revision filters, or None if it has none."""
    min_mod, max_mod = request.min_mod_revision, request.max_mod_revision
    min_create, max_create = request.min_create_revision, request.max_create_revision
    if not (min_mod or max_mod or min_create or max_create):
        return None

    max_mod, max_create = max_mod or _NO_MAXIMUM, max_create or _NO_MAXIMUM

    def passes(record: Record) -> bool:
        _, _, _, created, modified = unpack_header(record[1])
        return min_mod <= modified <= max_mod and min_create <= created <= max_create

    return passes
