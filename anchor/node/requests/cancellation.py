"""Decides which started requests are dropped because their client has gone.

Only a request that names its ``requester`` is dropped. A read names it if it serves nothing but the
response. Other reads may precede a release or a revocation, which must run without its client too.

Logins are dropped too. So are puts, lease grants and transactions without deletions, as long as no
leader has received them. Deletions, renewals, revocations and imports always run. A transaction
whose client has gone skips the remaining reads of its response.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm import DeleteRange, OpenSession, Transaction, Write, decode_command
from anchor.fsm.transaction import contains

if TYPE_CHECKING:
    from anchor.event_loop.request_trace import Requester

CLIENT_GONE = "the client cancelled the request or closed its connection"

MIN_WAIT_SECONDS = 0.1
"""A younger request is not checked, because that takes a system call for HTTP."""

# An HTTP client that waits and then closes only its sending half looks as if it had gone. It loses
# its request only after this long, and only if this many requests wait.
BACKLOG_SECONDS, BACKLOG_REQUESTS = 0.5, 16


def has_client_gone(requester: Requester | None, waited_seconds: float, waiting: int) -> bool:
    """Return whether the client of one of ``waiting`` requests has given up."""
    if requester is None or waited_seconds < MIN_WAIT_SECONDS:
        return False
    has_backlog = waited_seconds >= BACKLOG_SECONDS and waiting >= BACKLOG_REQUESTS
    return requester.has_cancelled(others_wait=has_backlog)


def may_drop(encoded: bytes) -> bool:
    """Return whether a command only stores values or opens a session, and so releases nothing."""
    command = decode_command(encoded)
    if isinstance(command, Write):
        return command.value is not None
    if isinstance(command, Transaction):
        return not contains(command, DeleteRange)
    return isinstance(command, OpenSession)
