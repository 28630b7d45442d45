"""Decides which sessions count against the session limit, and which one to evict.

A session is *evictable* if it merely deduplicates writes: it has made a sequenced write, and it has
never had a key or a keepalive. Its client opens another one without harm. Every other session is
*protected*, and ends only when it expires or is closed. That includes every etcd lease, which
cannot make sequenced writes, and a new session, whose purpose is not known yet. A session from
before protocol 7 has no record of its past, so only its present keys count.

A client may open a session if :func:`anchor.conventions.client_limits.admits` allows it, with only
the protected sessions counted. If the evictable ones have taken the room, the least recently used
of them is evicted. A refused request evicts nothing, so a client that leaks leases disturbs nobody
once it has reached the limit.

Before protocol 7, a request has no client, and evicts any session that has no keys.

A lease from before protocol 7 is protected after the upgrade, and counts for its owner, or else for
``unknown``.
"""

from __future__ import annotations

from heapq import heapify, heappop, heappush
from typing import TYPE_CHECKING

from anchor.conventions.client_limits import ClientCounts
from anchor.fsm.encoding.session_records import USED_INDEX

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.fsm.encoding.session_records import SessionFields


class ProtectedSessions:
    """The protected sessions, and how many each client holds."""

    def __init__(self) -> None:
        self.counts = ClientCounts()
        self._clients: dict[bytes, str] = {}

    def __contains__(self, full_id: bytes) -> bool:
        return full_id in self._clients

    def update(self, full_id: bytes, client: str | None) -> None:
        """Count a session for this client, or with None, for nobody."""
        if self._clients.get(full_id) == client:
            return
        if (before := self._clients.pop(full_id, None)) is not None:
            self.counts.remove(before)
        if client is not None:
            self._clients[full_id] = client
            self.counts.add(client)


class EvictionQueue:
    """Orders the sessions that are not exempt by the index of their last use, then by ID.

    Call ``push`` when a session stops being exempt, and when a use of it is undone.
    """

    def __init__(
        self, sessions: Mapping[bytes, SessionFields], is_exempt: Callable[[bytes], bool]
    ) -> None:
        self._sessions = sessions
        self._is_exempt = is_exempt
        self._heap: list[tuple[int, bytes]] = []

    def push(self, full_id: bytes) -> None:
        """Add a session, and rebuild the heap if most of its entries are stale."""
        heappush(self._heap, (self._sessions[full_id][USED_INDEX], full_id))
        if len(self._heap) > 2 * len(self._sessions) + 100:
            self._heap = [(session[USED_INDEX], each) for each, session in self._sessions.items()]
            heapify(self._heap)

    def pop(self) -> bytes:
        """Return the session to evict. At least one must not be exempt."""
        while True:
            queued_index, full_id = heappop(self._heap)
            if full_id not in self._sessions or self._is_exempt(full_id):
                continue
            used_index = self._sessions[full_id][USED_INDEX]
            if used_index == queued_index:
                return full_id
            heappush(self._heap, (used_index, full_id))
