"""Limits ``du`` to the keys that the caller may read, so that no total depends on another key."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.security.permissions import intersect_ranges

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.auth.authorizer import Authorizer
    from anchor.node.diagnostics.du.meter import Usage, UsageQuery


def measure_readable(
    authorizer: Authorizer, query: UsageQuery, measure: Callable[[UsageQuery], Usage]
) -> Usage:
    """Call ``measure``, and again if permissions have changed meanwhile; raises NodeError."""
    allowed = _narrowed(authorizer, query)
    while True:
        usage = measure(allowed)
        used, allowed = allowed, _narrowed(authorizer, query)
        if used == allowed:
            return usage._replace(restricted=allowed.key_ranges != query.key_ranges)


def _narrowed(authorizer: Authorizer, query: UsageQuery) -> UsageQuery:
    while (permissions := authorizer.permissions()) is None:
        authorizer.check_authenticated()
    key_ranges = intersect_ranges(permissions.reads, query.key_ranges)
    return query._replace(key_ranges=key_ranges, with_storage=permissions.sees_state)
