"""Makes writes safe to retry, in one of three ways.

1. A session and sequence number: the default.
2. A random idempotency key: for ``sessions=False``, and after the client was closed.
3. Neither, while some members cannot deduplicate writes (an older version, or a rolling upgrade
   from one). The write is then retried only if it certainly had no effect.
"""

from __future__ import annotations

import secrets
from typing import TYPE_CHECKING

from anchor.client.clock import clock
from anchor.client.core.responses import UPGRADING, SessionLost, json_object
from anchor.client.core.retry import STATUS
from anchor.client.errors import NoLeader, Refused, Unreachable

if TYPE_CHECKING:
    from anchor.client.connections import Request, Response
    from anchor.client.core.retry import Backoff, RetryingCaller, TimeBudget
    from anchor.client.sessions import Session, SessionPool

DEDUPLICATION_PROTOCOL = 3
"""The first ``protocol_version`` with idempotency keys.

An older node would ignore the key and apply a retried write twice.
"""

SESSION_PROBE_SECONDS = 5.0
"""How long to write without sessions after the cluster reported that it has none."""

_UNSUPPORTED_STATUSES = frozenset({404, 405, 501})


class IdempotentWriter:
    """Sends writes; thread-safe. Without ``sessions``, each write gets an idempotency key."""

    def __init__(self, caller: RetryingCaller, sessions: SessionPool | None) -> None:
        self._caller = caller
        self._sessions = sessions
        self._can_deduplicate = False  # never reset: a cluster's protocol only advances
        self._no_sessions_until = 0.0

    async def write(self, request: Request, budget: TimeBudget) -> Response:
        """Send a write and return its final response. Raises ClientError."""
        try:
            if self._sessions is None or self._sessions.closed:
                return await self._write_with_key(request, budget)
            if clock() >= self._no_sessions_until:
                return await self._write_in_session(request, budget, self._sessions)
        except _DeduplicationUnsupported:
            pass
        return await self._caller.call(request, budget)

    async def _write_in_session(
        self, request: Request, budget: TimeBudget, sessions: SessionPool
    ) -> Response:
        backoff = self._caller.backoff(budget)
        while True:
            session = await self._take_session(sessions, budget, backoff)
            try:
                return await self._write_next(session, request, budget, sessions)
            except SessionLost as lost:
                # The write had no effect, so it can be retried in another session.
                if not budget.allows_write:
                    raise lost.error from None
            if session.sequence == 0:  # even a new session was lost, so back off
                await backoff.pause()

    async def _take_session(
        self, pool: SessionPool, budget: TimeBudget, backoff: Backoff
    ) -> Session:
        """Take a session. Raises _DeduplicationUnsupported if the cluster has no sessions."""
        while True:
            try:
                session = await pool.take(budget)
            except Refused as error:
                upgrading = error.code == UPGRADING
                if not upgrading and error.status not in _UNSUPPORTED_STATUSES:
                    raise
                if not self._can_deduplicate:
                    self._no_sessions_until = clock() + SESSION_PROBE_SECONDS
                    raise _DeduplicationUnsupported from None
                if not upgrading or not budget.allows_write:
                    raise
            else:
                self._can_deduplicate = True
                return session
            # A node that just started may not know the cluster's protocol version yet.
            await backoff.pause()

    async def _write_next(
        self, session: Session, request: Request, budget: TimeBudget, sessions: SessionPool
    ) -> Response:
        """Send the session's next write. The session is abandoned if the outcome is unknown."""
        sent_at = clock()
        try:
            response = await self._caller.call(session.with_next_sequence(request), budget)
        except (NoLeader, Unreachable):
            sessions.release(session)
            raise
        except Refused as error:
            # a node rejected it, so it certainly had no effect
            if not error.code.startswith("http_"):
                sessions.release(session)
            raise
        session.complete_write(sent_at)
        sessions.release(session)
        return response

    async def _write_with_key(self, request: Request, budget: TimeBudget) -> Response:
        if not self._can_deduplicate:
            self._can_deduplicate = await self._probe_deduplication(budget)
        if not self._can_deduplicate:
            raise _DeduplicationUnsupported
        request = request.with_headers(Idempotency_Key=secrets.token_hex(16))
        return await self._caller.call(request, budget)

    async def _probe_deduplication(self, budget: TimeBudget) -> bool:
        """Return whether the cluster supports idempotency keys."""
        try:
            status = json_object(await self._caller.call(STATUS, budget))
        except Refused as error:
            return error.code == "forbidden"  # authorization is newer than idempotency keys
        version = status.get("protocol_version")
        return isinstance(version, int) and version >= DEDUPLICATION_PROTOCOL


class _DeduplicationUnsupported(Exception):  # noqa: N818 - control flow, not an error
    """The cluster cannot deduplicate this write, which was not sent."""
