"""Limits a listing or a query of the history to the keys that the caller may read.

The key ranges are checked or narrowed before the query runs, so its results, their number and its
cursor cannot depend on any other key. The caller's current permissions apply to all revisions.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

from anchor.security.permissions import intersect_ranges, prefix_range

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.auth.authorizer import Authorizer
    from anchor.fsm import KeyRange, ListQuery
    from anchor.node.reads.history import HistoryPage, HistoryRequest

    _Ranges = tuple[KeyRange, ...]

_T = TypeVar("_T")


def read_history(
    authorizer: Authorizer,
    request: HistoryRequest,
    read: Callable[[HistoryRequest], HistoryPage[_T]],
) -> HistoryPage[_T]:
    """Call ``read``, and again if permissions have changed meanwhile; raises NodeError."""
    page, allowed = _read_allowed(
        lambda: _allowed_ranges(authorizer, request.key_ranges, narrow=request.readable_only),
        lambda ranges: read(request._replace(key_ranges=ranges)),
    )
    return page._replace(restricted=allowed != request.key_ranges)


def read_keys(authorizer: Authorizer, query: ListQuery, read: Callable[[ListQuery], _T]) -> _T:
    """Call ``read``, and again if permissions have changed meanwhile; raises NodeError."""
    narrow = query.within is not None
    requested = (prefix_range(query.prefix),) if query.within is None else query.within
    return _read_allowed(
        lambda: _allowed_ranges(authorizer, requested, narrow=narrow),
        lambda ranges: read(query._replace(within=ranges) if narrow else query),
    )[0]


def _read_allowed(
    find_allowed: Callable[[], _Ranges], read: Callable[[_Ranges], _T]
) -> tuple[_T, _Ranges]:
    allowed = find_allowed()
    while True:
        page = read(allowed)
        used, allowed = allowed, find_allowed()
        if used == allowed:
            return page, allowed


def _allowed_ranges(authorizer: Authorizer, requested: _Ranges, *, narrow: bool) -> _Ranges:
    if not narrow:
        authorizer.check_reads(*requested)
        return requested
    while (permissions := authorizer.permissions()) is None:
        authorizer.check_authenticated()
    return intersect_ranges(permissions.reads, requested)
