"""Builds the response to a range request: the keys are filtered, then sorted, then limited."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, server_error
from anchor.etcd.responses.large import collect, with_records
from anchor.etcd.responses.sorting import rank_function, sorted_keys
from anchor.fsm import key_range_of
from anchor.fsm.encoding.records import header_bytes, unpack_header

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.etcd.responses.key_values import Record
    from anchor.etcd.responses.large import PartialMessage, Position
    from anchor.etcd.responses.sorting import Rank
    from anchor.fsm import KeyRange
    from anchor.node.reads.context import ReadContext

Source: TypeAlias = "Callable[[KeyRange], Iterable[Record]]"
"""Reads any key range at one fixed revision. It returns a list if the range is short."""


def check_range(request: pb.RangeRequest) -> None:
    """Raise an EtcdError if the request is invalid."""
    if not request.key:
        raise server_error(Code.INVALID_ARGUMENT, "key is not provided")


def build_range_response(
    request: pb.RangeRequest,
    header: pb.ResponseHeader,
    records: Iterable[Record],
    source: Source,
    context: ReadContext,
) -> pb.RangeResponse | PartialMessage:
    """Build the response from all records of the range, which ``source`` can read again.

    ``count`` covers all of them, whatever the filters and the limit leave.
    """
    if request.count_only:
        return pb.RangeResponse(header=header, count=sum(1 for _ in records))
    selection = _Selection(request, source)
    limit, rank = selection.limit, selection.rank
    in_order = True
    if rank is None:
        chosen: Iterable[Record] = selection.counted(records, limit)
    elif isinstance(records, list):
        ranked = sorted(selection.counted(records), key=lambda each: rank(*each))
        chosen = ranked[: limit or None]
    elif limit:
        counted = selection.counted(records)
        chosen = selection.in_sorted_order(rank, limit, first_pass=counted)
    else:  # The size of the response does not depend on the order.
        chosen, in_order = selection.counted(records), False
    collected = collect(context, selection.trimmed(chosen), selection.reread, in_order=in_order)
    more = 0 < limit < selection.matches
    return with_records(
        pb.RangeResponse(header=header, count=selection.count, more=more), "kvs", collected
    )


class _Selection:
    """The records that a request selects from its range."""

    __slots__ = ("_passes", "_request", "_source", "count", "limit", "matches", "rank")

    def __init__(self, request: pb.RangeRequest, source: Source) -> None:
        self._request = request
        self._source = source
        self._passes = _revision_filter(request)
        self.rank = rank_function(request)
        self.limit = max(0, request.limit)
        self.count = self.matches = 0  # of all keys, and of those that pass the filters

    def counted(self, records: Iterable[Record], limit: int = 0) -> Iterable[Record]:
        """Return the first records that pass the filters. Consuming them counts all records."""
        if self._passes is None and isinstance(records, list):
            self.count = self.matches = len(records)
            return records[:limit] if limit else records
        return self._counted(records, limit)

    def _counted(self, records: Iterable[Record], limit: int) -> Iterator[Record]:
        passes, count, matches = self._passes, 0, 0
        for each in records:
            count += 1
            if passes is None or passes(each):
                matches += 1
                if not limit or matches <= limit:
                    yield each
        self.count, self.matches = count, matches

    def trimmed(self, records: Iterable[Record]) -> Iterable[Record]:
        """Remove the values if the request asks for keys only."""
        if not self._request.keys_only:
            return records
        return ((key, record[: header_bytes(record)]) for key, record in records)

    def reread(self, position: Position) -> Iterable[Record]:
        """Read the selected records again, from a position in the response on."""
        sent, key = position
        if self.rank is None:
            return self.trimmed(self._scan(key + b"\0" if sent else self._request.key))
        limit = self.limit and self.limit - sent
        return self.trimmed(self.in_sorted_order(self.rank, limit, key if sent else None))

    def in_sorted_order(
        self,
        rank: Rank,
        limit: int,
        after: bytes | None = None,
        first_pass: Iterable[Record] | None = None,
    ) -> Iterator[Record]:
        """Yield the records that follow the key ``after`` in the requested order."""
        passes = [] if first_pass is None else [first_pass]

        def scan() -> Iterable[Record]:
            return passes.pop() if passes else self._scan(self._request.key)

        for key in sorted_keys(scan, rank, limit, None if after is None else self._get(after)):
            yield self._get(key)

    def _get(self, key: bytes) -> Record:
        (record,) = self._source(key_range_of(key, b""))
        return record

    def _scan(self, start: bytes) -> Iterable[Record]:
        _, end = key_range_of(self._request.key, self._request.range_end)
        records = self._source((start, end))
        return records if self._passes is None else filter(self._passes, records)


def _revision_filter(request: pb.RangeRequest) -> Callable[[Record], bool] | None:
    """Return the predicate for the request's revision filters, or None if it has none."""
    min_mod, max_mod = request.min_mod_revision, request.max_mod_revision
    min_create, max_create = request.min_create_revision, request.max_create_revision
    if not (min_mod or max_mod or min_create or max_create):
        return None

    def passes(record: Record) -> bool:
        _, _, _, created, modified = unpack_header(record[1])
        return (
            (not min_mod or modified >= min_mod)
            and (not max_mod or modified <= max_mod)
            and (not min_create or created >= min_create)
            and (not max_create or created <= max_create)
        )

    return passes
