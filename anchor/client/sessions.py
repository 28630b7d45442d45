"""Client sessions, which make writes safe to retry (Raft thesis §6.3).

The cluster caches the responses to each session's recent writes by sequence number. A retried write
gets the original response and is not applied again.

1. A session has one write in flight, so each writing thread takes its own session.
2. Sequence numbers are consecutive, and each is used for only one request. A session whose last
   write has an unknown outcome is abandoned.
3. Each write acknowledges the previous response, so that the cluster can evict it.
4. A session that was idle for more than SAFE_FRACTION of its TTL is abandoned. The client measures
   this on its own clock from when a write was first sent, which is before the cluster starts
   counting.
5. Abandoned sessions expire. ``close`` deletes the others if it can do so quickly.
"""

from __future__ import annotations

import json
import threading
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.client.clock import clock
from anchor.client.connections import Request
from anchor.client.core.fork_safety import reset_after_fork
from anchor.client.core.responses import json_object, not_anchor
from anchor.client.core.retry import TimeBudget
from anchor.client.errors import ClientError

if TYPE_CHECKING:
    from anchor.client.core.retry import Caller, RetryingCaller

TTL_SECONDS = 60.0
"""The minimum TTL. It is raised for long timeouts, because a call must not outlive its session."""

MAX_TTL_SECONDS = 86_400.0
SAFE_FRACTION = 0.5

CLOSE_SECONDS = 1.0
"""The time limit for deleting all sessions. Any that remain expire later."""


@dataclass(slots=True)
class Session:
    """An open session. ``sequence`` is the number of its last completed write."""

    id: str
    ttl_seconds: float
    used_at: float
    sequence: int = 0

    def with_next_sequence(self, request: Request) -> Request:
        """Return the write with the session's ID and next sequence number."""
        return request.with_headers(
            X_Session=self.id, X_Sequence=str(self.sequence + 1), X_Acked=str(self.sequence)
        )

    def complete_write(self, sent_at: float) -> None:
        """Record that the pending write, first sent at ``sent_at``, got its response."""
        self.sequence += 1
        self.used_at = sent_at


class SessionPool:
    """A thread-safe LIFO pool of idle sessions."""

    def __init__(self, caller: RetryingCaller, ttl_seconds: float) -> None:
        self.closed = False
        self._caller = caller
        self._ttl_seconds = ttl_seconds
        self.forked()
        reset_after_fork(self)

    def forked(self) -> None:
        """Drop the parent's sessions: two processes must not share sequence numbers."""
        self._lock = threading.Lock()
        self._idle: list[Session] = []

    async def take(self, budget: TimeBudget) -> Session:
        """Return a session for one write, opening one if none is idle. Raises ClientError."""
        with self._lock:
            self._drop_stale()
            if self._idle:
                return self._idle.pop()
        return await open_session(self._caller, self._ttl_seconds, budget)

    def release(self, session: Session) -> None:
        """Return a session to the pool. Its last write must have completed or had no effect."""
        with self._lock:
            self._idle.append(session)

    async def close(self) -> None:
        """Delete the idle sessions, within ``CLOSE_SECONDS``. Sessions in use expire later."""
        with self._lock:
            self.closed = True
            self._drop_stale()
            idle, self._idle = self._idle, []
        budget = TimeBudget.start(CLOSE_SECONDS, CLOSE_SECONDS)
        for session in reversed(idle):
            try:
                await self._caller.call(Request("DELETE", f"/sessions/{session.id}"), budget)
            except ClientError:
                return

    def _drop_stale(self) -> None:
        self._idle = [session for session in self._idle if _is_safe(session)]


async def open_session(caller: Caller, ttl_seconds: float, budget: TimeBudget) -> Session:
    """Open a session. Raises ClientError."""
    sent_at = clock()
    body = json.dumps({"ttl_seconds": ttl_seconds}).encode()
    response = await caller.call(
        Request("POST", "/sessions", body, {"Content-Type": "application/json"}), budget
    )
    fields = json_object(response)
    session_id, granted_ttl = fields.get("session"), fields.get("ttl_seconds")
    if not isinstance(session_id, str) or not isinstance(granted_ttl, int | float):
        raise not_anchor(response)
    return Session(session_id, granted_ttl, sent_at)


def _is_safe(session: Session) -> bool:
    return clock() - session.used_at < SAFE_FRACTION * session.ttl_seconds
