"""Limits a query of the history to the keys that the caller may read.

The key ranges are checked or narrowed before the query runs, so its results, their number and its
cursor cannot depend on any other key. The caller's current permissions apply to all revisions.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

from anchor.security.permissions import intersect_ranges

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.auth.authorizer import Authorizer
    from anchor.fsm import KeyRange
    from anchor.node.reads.history import HistoryPage, HistoryRequest

_T = TypeVar("_T")


def read_history(
    authorizer: Authorizer,
    request: HistoryRequest,
    read: Callable[[HistoryRequest], HistoryPage[_T]],
) -> HistoryPage[_T]:
    """Call ``read``, and again if permissions have changed meanwhile; raises NodeError."""
    allowed = _allowed_ranges(authorizer, request)
    while True:
        page = read(request._replace(key_ranges=allowed))
        used, allowed = allowed, _allowed_ranges(authorizer, request)
        if used == allowed:
            return page._replace(restricted=allowed != request.key_ranges)


def _allowed_ranges(authorizer: Authorizer, request: HistoryRequest) -> tuple[KeyRange, ...]:
    if not request.readable_only:
        authorizer.check_reads(*request.key_ranges)
        return request.key_ranges
    while (permissions := authorizer.permissions()) is None:
        authorizer.check_authenticated()
    return intersect_ranges(permissions.reads, request.key_ranges)
