"""A test driver that appends commands to a log and applies them immediately."""

from __future__ import annotations

from anchor.fsm import (
    MAX_CACHED_RESULTS,
    Command,
    Condition,
    IdempotencyKey,
    Lifetime,
    OpenSession,
    Result,
    SessionResult,
    SessionSequence,
    StateMachine,
    Status,
    Write,
    fingerprint_of,
    session_id,
)
from anchor.fsm.encoding.commands import encode_write
from anchor.raft.entry import Entry
from tests.support.fsm.entries import entry_of
from tests.support.fsm.stores import DictStore

TOKEN = 77
TTL_MS = 10_000


class Driver:
    """One member that applies each entry as soon as it is appended."""

    def __init__(self, *, has_revisions: bool = False) -> None:
        self.has_revisions = has_revisions
        self.store = DictStore()
        self.machine = StateMachine(self.store)
        self.log: list[Entry] = []
        self.clock_ms = 1
        self.term = 1

    def execute(self, *commands: Command) -> list[Result | SessionResult]:
        """Apply the commands as one entry and return their results."""
        entry = entry_of(
            len(self.log) + 1,
            *commands,
            clock_ms=self.clock_ms,
            term=self.term,
            has_revisions=self.has_revisions,
        )
        self.log.append(entry)
        (outcome,) = self.machine.apply(self.log[-1:])
        assert outcome is not None
        return outcome.results

    def open(self, *, ttl_ms: int = TTL_MS, max_sessions: int = 100) -> int:
        """Open a session and return its number."""
        (result,) = self.execute(OpenSession(ttl_ms, TOKEN, max_sessions))
        assert isinstance(result, SessionResult)
        assert result.status is Status.DONE
        return result.number

    def write(
        self,
        session: int,
        sequence: int,
        *,
        key: bytes = b"k",
        value: bytes | None = b"v",
        acknowledged: int = 0,
        condition: Condition | None = None,
        token: int = TOKEN,
    ) -> Result:
        """Write in a session."""
        kept = max(0, min(sequence - acknowledged, MAX_CACHED_RESULTS))
        fingerprint = fingerprint_of(encode_write(Write(key, value, condition)))
        dedup = SessionSequence(session_id(session, token), sequence, kept, fingerprint)
        return self.apply_write(Write(key, value, condition, dedup))

    def write_by_key(
        self,
        digest: bytes,
        *,
        key: bytes = b"k",
        value: bytes = b"v",
        lifetime: Lifetime | None = None,
    ) -> Result:
        """Write with an idempotency key."""
        dedup = IdempotencyKey(digest.rjust(16), fingerprint_of(encode_write(Write(key, value))))
        return self.apply_write(Write(key, value, None, dedup, lifetime))

    def apply_write(self, write: Write) -> Result:
        """Apply one write as one entry."""
        (result,) = self.execute(write)
        assert isinstance(result, Result)
        return result

    def advance_clock(self, ms: int) -> None:
        """Advance the leader's clock and apply an empty entry with the new time."""
        self.clock_ms += ms
        self.execute()

    def version(self, key: bytes = b"k") -> int:
        """Return a key's version, or 0 if it does not exist."""
        found = self.machine.get(key)
        return 0 if found is None else found.version

    def only_applied_changed(self, before: dict[bytes, bytes]) -> bool:
        """Return whether only the applied record differs from ``before``."""
        now = dict(self.store.records)
        return {**now, b"mapplied": b""} == {**before, b"mapplied": b""}
