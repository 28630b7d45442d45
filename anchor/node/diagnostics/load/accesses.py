"""Describes who sent a request, and which keys and ranges it touches."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from anchor.fsm import Put, Range, Transaction, prefix_end
from anchor.fsm.transaction import FROM_KEY
from anchor.security.access_policy import current_caller
from anchor.system.request_context import client_address

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

HTTP, GRPC, ETCD_JSON = "http", "grpc", "etcd-json"

Client: TypeAlias = tuple[str, str, str]
"""A client's address, its user name or "", and the API that it uses."""


class Access(NamedTuple):
    """A read or write of a key, or of keys with a prefix. ``key`` is None if there is neither."""

    key: bytes | None
    is_prefix: bool
    is_write: bool
    size_bytes: int


def current_client(api: str, host: str | None = None) -> Client:
    """Return the client of the current request. On the event loop, ``host`` must be given."""
    return client_address.get() if host is None else host, current_caller.get().name, api


def range_access(key: bytes, range_end: bytes, size_bytes: int = 0, *, is_write: bool) -> Access:
    """Describe an etcd-style key or range. A range counts for the prefix that its keys share."""
    if not range_end:
        return Access(key or None, False, is_write, size_bytes)
    if range_end == FROM_KEY:
        return Access(b"", True, is_write, size_bytes)
    shared = _common_prefix(key, range_end)
    longer = key[: len(shared) + 1]  # A later page of a listing still ends with its prefix.
    return Access(longer if prefix_end(longer) == range_end else shared, True, is_write, size_bytes)


def _common_prefix(first: bytes, second: bytes) -> bytes:
    """Avoids a loop over the bytes, because the bounds of a range may fill a whole request."""
    length = min(len(first), len(second))
    difference = int.from_bytes(first[:length]) ^ int.from_bytes(second[:length])
    return first[: length - (difference.bit_length() + 7) // 8]


def transaction_accesses(transaction: Transaction) -> Iterator[Access]:
    """Yield the accesses of the comparisons and of both branches."""
    for comparison in transaction.comparisons:
        yield range_access(comparison.key, comparison.range_end, is_write=False)
    for step in (*transaction.success, *transaction.failure):
        if isinstance(step, Transaction):
            yield from transaction_accesses(step)
        elif isinstance(step, Put):
            yield Access(step.key, False, True, len(step.value or b""))
        else:
            yield range_access(step.key, step.range_end, is_write=not isinstance(step, Range))


def once_per_key(accesses: Iterable[Access], response_bytes: int) -> list[Access]:
    """Reduce a transaction to one access per key or range, which is a write if any is.

    The reads share the size of the response equally.
    """
    by_key: dict[tuple[bytes | None, bool], Access] = {}
    for access in accesses:
        if access.is_write or access[:2] not in by_key:
            by_key[access[:2]] = access
    reads = [each for each in by_key.values() if not each.is_write]
    writes = [each for each in by_key.values() if each.is_write]
    shared = [each._replace(size_bytes=response_bytes // len(reads)) for each in reads]
    return writes + shared or [Access(None, False, False, response_bytes)]
