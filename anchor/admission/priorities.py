"""Says which requests go first, without parsing them.

A client that imitates an urgent request gains little, because clients take turns among those too.
"""

from __future__ import annotations

import re
from enum import Enum, auto


class Priority(Enum):
    """How a request is admitted when others wait."""

    EXEMPT = auto()  # it starts at once: a renewal, or the login that precedes one
    URGENT = auto()  # it waits only for other urgent ones: releases, probes and operators' requests
    ORDINARY = auto()


_EXEMPT, _URGENT, _ORDINARY = Priority

_ORDINARY_CALLS = frozenset((
    "range", "range_stream", "put", "delete_range", "txn", "lease_grant", "lease_time_to_live",
    "lease_leases", "lock", "campaign", "proclaim", "leader",
))  # fmt: skip
# etcd's Go client releases a lock by deleting the key NAME/LEASE, with the lease in hexadecimal.
# It resigns from an election with a transaction that ends with such a deletion.
_DELETION = rb"\x0a.{1,2}[ -~]{1,256}/[0-9a-f]{12,16}\Z"
_RELEASES = {
    "delete_range": re.compile(_DELETION, re.DOTALL).match,
    "txn": re.compile(rb"\x12.{1,2}\x1a.{1,2}" + _DELETION, re.DOTALL).search,
}
_MAX_RELEASE_BYTES = 600

ALWAYS_ORDINARY_CALLS = _ORDINARY_CALLS - _RELEASES.keys()
"""The priority of these calls is known before their request arrives."""

_EXEMPT_ROUTES = (
    rb"POST /(?:sessions/\w+/keepalive|v3(?:beta)?/(?:lease/keepalive|auth/authenticate))"
    rb"|PRI \*"  # the preface of HTTP/2, whose calls are admitted one by one
)
_ORDINARY_ROUTES = (
    rb"\w+ /(?:kv|txn|services|watch|history|diff|revision|locks)[ /?]"
    rb"|(?:GET|POST) /sessions[ ?]"
    rb"|POST /v3(?:beta)?/(?!\S*/(?:revoke|unlock|resign|compaction) )"
    rb"(?:kv|watch|lease|lock|election)"
)
_ONE_COMPARISON = re.compile(rb'\{"if": ?\[\{[^{]*+\{[^}]*+\}\}\]\}')
_ROUTES = re.compile(rb"(%b)|%b" % (_EXEMPT_ROUTES, _ORDINARY_ROUTES))


def priority_of_call(name: str, message: bytes) -> Priority:
    """Return the priority of a gRPC call, given its method's name and its request."""
    if name not in _ORDINARY_CALLS:
        return _EXEMPT if name == "authenticate" else _URGENT
    if name in _RELEASES and len(message) <= _MAX_RELEASE_BYTES and _RELEASES[name](message):
        return _URGENT
    return _ORDINARY


def priority_of_request(head: bytes) -> Priority:
    """Return the priority of an HTTP request, given its first bytes."""
    route = _ROUTES.match(head)
    if route is None or (head.startswith(b"POST /txn ") and _renews_a_lock(head)):
        return _URGENT
    return _EXEMPT if route.lastindex else _ORDINARY


def _renews_a_lock(request: bytes) -> bool:
    """Recognize the transaction with which a holder checks its key after a failed keepalive."""
    head, _, body = request.partition(b"\r\n\r\n")
    return _ONE_COMPARISON.fullmatch(body) is not None and b"\r\nX-Session: " in head
