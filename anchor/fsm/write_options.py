"""The options of a write: its precondition, its deduplication marker and its lifetime."""

from __future__ import annotations

from typing import NamedTuple


class Condition(NamedTuple):
    """The precondition of a write. Every field that is set must hold."""

    mod_indexes: tuple[int, ...] = ()  # the key's mod_index must be one of these
    absent: bool = False
    present: bool = False

    def holds(self, mod_index: int) -> bool:
        """Return whether the condition holds for a key with this mod_index (0 if absent)."""
        if self.mod_indexes and mod_index not in self.mod_indexes:
            return False
        return not (self.absent and mod_index) and not (self.present and not mod_index)


class SessionSequence(NamedTuple):
    """Makes a write exactly-once within a session, in sequence order (thesis §6.3).

    ``session`` is the full session ID. ``kept`` is how many results the session caches afterwards,
    including this one: 1 to MAX_CACHED_RESULTS. ``fingerprint`` detects a sequence number reused
    for a different request.
    """

    session: bytes
    sequence: int
    kept: int
    fingerprint: int


class IdempotencyKey(NamedTuple):
    """Makes a write exactly-once per idempotency key, given as a 16-byte digest.

    A matching request cached under ``other_digest`` also counts as applied, because a key's digest
    changes when authentication is enabled.
    """

    digest: bytes
    fingerprint: int
    other_digest: bytes = b""


type Dedup = SessionSequence | IdempotencyKey


class Lifetime(NamedTuple):
    """Makes a key expire ``ttl_ms`` after its last write, or together with a session.

    ``session`` is a session ID, whose token may be ANY_TOKEN.
    """

    ttl_ms: int = 0
    session: bytes = b""
