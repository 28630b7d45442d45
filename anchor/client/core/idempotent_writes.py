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
    from anchor.client.connections import Answer, Request
    from anchor.client.core.retry import Backoff, Calls, Span
    from anchor.client.sessions import Session, Sessions

RECOGNIZES_SINCE_PROTOCOL = 3
"""The first ``protocol_version`` with idempotency keys.

An older node would ignore the key and apply a retried write twice.
"""

UNMARKED_SECONDS = 5.0
"""How long to write without sessions after the cluster reported that it has none."""

_NO_SUCH_THING = frozenset({404, 405, 501})


class Writes:
    """Sends writes; thread-safe. Without ``sessions``, each write gets an idempotency key."""

    def __init__(self, calls: Calls, sessions: Sessions | None) -> None:
        self._calls = calls
        self._sessions = sessions
        self._is_recognized = False  # never reset: a cluster's protocol only advances
        self._unmarked_until = 0.0

    async def write(self, request: Request, span: Span) -> Answer:
        """Send a write and return its final response. Raises ClientError."""
        try:
            if self._sessions is None or self._sessions.closed:
                return await self._with_key(request, span)
            if clock() >= self._unmarked_until:
                return await self._in_session(request, span, self._sessions)
        except _CannotBeMarked:
            pass
        return await self._calls.call(request, span)

    async def _in_session(self, request: Request, span: Span, sessions: Sessions) -> Answer:
        backoff = self._calls.backoff(span)
        while True:
            session = await self._take(sessions, span, backoff)
            try:
                return await self._as_next_of(session, request, span, sessions)
            except SessionLost as lost:
                # The write had no effect, so it can be retried in another session.
                if not span.suffices:
                    raise lost.error from None
            if session.sequence == 0:  # even a new session was lost, so back off
                await backoff.pause()

    async def _take(self, sessions: Sessions, span: Span, backoff: Backoff) -> Session:
        """Take a session. Raises _DeduplicationUnsupported if the cluster has no sessions."""
        while True:
            try:
                session = await sessions.take(span)
            except Refused as refusal:
                upgrading = refusal.code == UPGRADING
                if not upgrading and refusal.status not in _NO_SUCH_THING:
                    raise
                if not self._is_recognized:
                    self._unmarked_until = clock() + UNMARKED_SECONDS
                    raise _CannotBeMarked from None
                if not upgrading or not span.suffices:
                    raise
            else:
                self._is_recognized = True
                return session
            # A node that just started may not know the cluster's protocol version yet.
            await backoff.pause()

    async def _as_next_of(
        self, session: Session, request: Request, span: Span, sessions: Sessions
    ) -> Answer:
        """Send the session's next write. The session is abandoned if the outcome is unknown."""
        began = clock()
        try:
            answer = await self._calls.call(session.number(request), span)
        except (NoLeader, Unreachable):
            sessions.give_back(session)
            raise
        except Refused as refusal:
            # a node rejected it, so it certainly had no effect
            if not refusal.code.startswith("http_"):
                sessions.give_back(session)
            raise
        session.settle(began)
        sessions.give_back(session)
        return answer

    async def _with_key(self, request: Request, span: Span) -> Answer:
        if not self._is_recognized:
            self._is_recognized = await self._is_recognized_now(span)
        if not self._is_recognized:
            raise _CannotBeMarked
        return await self._calls.call(request.having(Idempotency_Key=secrets.token_hex(16)), span)

    async def _is_recognized_now(self, span: Span) -> bool:
        """Return whether the cluster supports idempotency keys."""
        try:
            status = json_object(await self._calls.call(STATUS, span))
        except Refused as refused:
            return refused.code == "forbidden"  # authorization is newer than idempotency keys
        version = status.get("protocol_version")
        return isinstance(version, int) and version >= RECOGNIZES_SINCE_PROTOCOL


class _CannotBeMarked(Exception):  # noqa: N818 - control flow, not an error
    """The cluster cannot deduplicate this write, which was not sent."""
