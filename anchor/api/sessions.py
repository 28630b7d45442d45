"""Opens, renews and closes sessions over HTTP, and defines their ids.

A session id is 32 hexadecimal digits: the session number (8 bytes), then a token made of 4 bytes
derived from the cluster id and 4 random bytes. The cluster bytes only serve to explain why a
session is not found: after a restore it still exists, although the cluster id has changed.
"""

from __future__ import annotations

import os
import re
from functools import lru_cache
from hashlib import blake2b
from typing import TYPE_CHECKING, NamedTuple

from anchor.api.http.body import parse_object
from anchor.api.http.responses import Answer, Problem, bad_request, json_answer, ok
from anchor.fsm import (
    PLACE_BITS,
    TTL_MS_MAX,
    CloseSession,
    KeepAlive,
    OpenSession,
    SessionResult,
    Status,
    encode_command,
)
from anchor.node.consistency import Consistency
from anchor.replica.errors import NoLeader, UpgradeInProgress

if TYPE_CHECKING:
    from anchor.api.limits import Limits
    from anchor.api.store import Store

TTL_SECONDS = 60
TTL_SECONDS_MAX = TTL_MS_MAX // 1000

_ID = re.compile(rb"[0-9A-Fa-f]{32}")
_CHANCE_BYTES = 4
_CHANCE_BITS = 8 * _CHANCE_BYTES


class SessionId(NamedTuple):
    """The two parts of a session id."""

    number: int
    token: int

    def __str__(self) -> str:
        return f"{self.number:016x}{self.token:016x}"


@lru_cache(maxsize=1024)
def parse_id(text: bytes) -> SessionId:
    """Parse a session id; raises Problem."""
    if not _ID.fullmatch(text):
        raise Problem(400, "bad_session", "the session is not 32 hexadecimal digits")
    return SessionId(int(text[:16], 16), int(text[16:], 16))


class Sessions:
    """Opens, renews and closes sessions on behalf of HTTP clients."""

    def __init__(self, store: Store, limits: Limits) -> None:
        self._store = store
        self._limits = limits

    def open(self, body: bytes) -> Answer:
        """Open a session; raises Problem or NodeError."""
        ttl_ms = _ttl_ms(parse_object(body, {"ttl_seconds": float}) if body else {})
        if not self._store.cluster_id:
            raise NoLeader("this node is in no cluster yet; nothing was done")
        chance = int.from_bytes(os.urandom(_CHANCE_BYTES), "big") or 1  # a token is never 0
        token = cluster_mark(self._store.cluster_id) << _CHANCE_BITS | chance
        result = self._command(OpenSession(ttl_ms, token, self._limits.max_sessions))
        if result.status is Status.IMPOSSIBLE:
            detail = f"all of {self._limits.max_sessions} sessions hold keys (--max-sessions)"
            raise Problem(503, "overloaded", f"{detail}; nothing was done", retryable=True)
        content = _described(SessionId(result.number, token), result.ttl_ms)
        return json_answer(content)._replace(status=201)

    def keep_alive(self, text: str, body: bytes) -> Answer:
        """Restart a session's TTL; raises Problem or NodeError.

        The body must be empty or ``{}``.
        """
        session = parse_id(text.encode("latin-1"))
        if body:
            parse_object(body, {})
        result = self._command(KeepAlive(*session))
        if result.status is not Status.DONE:
            raise no_session(session, self._store)
        return json_answer(_described(session, result.ttl_ms))

    def close(self, text: str) -> Answer:
        """Close a session, succeeding if it has already ended; raises Problem or NodeError."""
        session = parse_id(text.encode("latin-1"))
        if self._command(CloseSession(*session)).status is not Status.DONE:
            why = no_session(session, self._store)
            if why.code != "session_expired":
                raise why
        return ok()

    def _command(self, command: OpenSession | KeepAlive | CloseSession) -> SessionResult:
        check_spoken(self._store, self._limits.request_timeout)
        encoded = encode_command(command)
        result = self._store.write(encoded, None, self._limits.request_timeout)
        if not isinstance(result, SessionResult):
            raise TypeError(f"unexpected result of a session command: {result}")
        return result


@lru_cache(maxsize=8)
def cluster_mark(cluster_id: str) -> int:
    """Return a 32-bit digest of a cluster id."""
    return int.from_bytes(blake2b(cluster_id.encode(), digest_size=4).digest(), "big")


def is_of_http(session: bytes, cluster_id: str) -> bool:
    """Return whether a session was opened over HTTP, in which case its token is a secret."""
    return parse_id(session.hex().encode()).token >> _CHANCE_BITS == cluster_mark(cluster_id)


def check_spoken(store: Store, timeout_seconds: float) -> None:
    """Raise NodeError unless all members are known to support sessions."""
    if not store.speaks_sessions:
        # A node that has just started does not know what is committed until it has read.
        store.read(b"", Consistency.LINEARIZABLE, timeout_seconds)
    if not store.speaks_sessions:
        raise UpgradeInProgress


def no_session(session: SessionId, store: Store) -> Problem:
    """Return the error for a missing session: from another cluster, unknown or expired."""
    if session.token >> _CHANCE_BITS != cluster_mark(store.cluster_id):
        return Problem(404, "session_foreign", "the session belongs to another cluster")
    if session.number >> PLACE_BITS > store.applied_index:
        return Problem(404, "session_unknown", "there never was such a session")
    return Problem(410, "session_expired", "the session has ended; this request did nothing")


def _ttl_ms(asked: dict[str, object]) -> int:
    ttl_seconds = asked.get("ttl_seconds", TTL_SECONDS)
    if not isinstance(ttl_seconds, int | float) or not 1 <= ttl_seconds <= TTL_SECONDS_MAX:
        raise bad_request(f'the field "ttl_seconds" is not 1 to {TTL_SECONDS_MAX}')
    return round(ttl_seconds * 1000)


def _described(session: SessionId, ttl_ms: int) -> dict[str, object]:
    ttl_seconds = ttl_ms / 1000
    whole = ttl_ms % 1000 == 0
    return {"session": str(session), "ttl_seconds": int(ttl_seconds) if whole else ttl_seconds}
