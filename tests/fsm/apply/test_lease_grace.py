"""Elections delay expiry by a limited grace period, which does not add up."""

from __future__ import annotations

import pytest

from anchor.fsm import (
    LIMITS_GRACE_SUFFIX,
    Command,
    Lifetime,
    MalformedPayloadError,
    OpenSession,
    StateMachine,
    Write,
    check_batch,
    encode_batch,
)
from anchor.fsm.apply.context import GRACE_MS
from anchor.raft import Entry
from tests.support.fsm.entries import entry_of
from tests.support.node.replicas import DictStore

START_MS = 1000
SESSION = 7


class Log:
    """Applies entries to two members, one of which restarts before every entry."""

    def __init__(self, ttl_ms: int, *, limits_grace: bool = True) -> None:
        self.machine = StateMachine(DictStore())
        self._restarting = DictStore()
        self._term = 1
        session, key = (
            OpenSession(ttl_ms, 1, 10, SESSION),
            Write(b"k", b"v", lifetime=Lifetime(ttl_ms)),
        )
        self.apply(START_MS, session, key, limits_grace=limits_grace)

    def apply(self, clock_ms: int, *commands: Command, limits_grace: bool = False) -> None:
        """Apply an entry with this time."""
        index = self.machine.applied_index + 1
        entry = entry_of(index, *commands, clock_ms=clock_ms, term=self._term, has_revisions=True)
        if limits_grace:
            entry = Entry(index, entry.term, entry.kind, entry.payload + LIMITS_GRACE_SUFFIX)
        restarted = StateMachine(self._restarting)
        for machine in (self.machine, restarted):
            machine.apply([entry])
        assert restarted.digest == self.machine.digest

    def elect(self, clock_ms: int) -> None:
        """Let time pass, and then begin a new term."""
        self.apply(clock_ms)
        self._term += 1
        self.apply(clock_ms)

    def assert_expires_at(self, clock_ms: int) -> None:
        """Check that the session and the key report this time, and expire exactly then."""
        assert self.machine.has_ttls
        self.apply(clock_ms - 1)
        session, key = self.machine.session(SESSION), self.machine.get(b"k")
        assert session is not None
        assert key is not None
        assert key.expiry is not None
        assert session.expires_at_ms == self.machine.expires_at_ms(key.expiry) == clock_ms
        self.apply(clock_ms)
        assert (self.machine.session(SESSION), self.machine.get(b"k")) == (None, None)
        assert not self.machine.has_ttls


def test_an_election_long_before_the_deadline_changes_nothing() -> None:
    """Time under the previous leader counts."""
    log = Log(8000)
    assert log.machine.has_protocol_5
    log.elect(START_MS + 4000)
    log.assert_expires_at(START_MS + 8000)


def test_an_election_shortly_before_the_deadline_gives_a_grace_period() -> None:
    """The client needs time to find the new leader."""
    log = Log(8000)
    log.elect(START_MS + 7000)
    log.assert_expires_at(START_MS + 7000 + GRACE_MS)


def test_the_grace_period_is_no_longer_than_the_ttl() -> None:
    """A short TTL restarts in full."""
    log = Log(2000)
    log.elect(START_MS + 1000)
    log.assert_expires_at(START_MS + 1000 + 2000)


def test_grace_periods_do_not_add_up() -> None:
    """Elections twice a second delay expiry by one grace period in all."""
    log = Log(8000)
    for clock_ms in range(START_MS, START_MS + 8000 + GRACE_MS, 500):
        log.elect(clock_ms)
    log.assert_expires_at(START_MS + 8000 + GRACE_MS)


def test_a_ttl_that_was_restarted_before_protocol_5_is_not_shortened() -> None:
    """Clients may have received that expiry time."""
    log = Log(8000, limits_grace=False)
    log.elect(START_MS + 7000)
    assert not log.machine.has_protocol_5
    log.apply(START_MS + 9000, limits_grace=True)
    log.elect(START_MS + 10_000)
    log.assert_expires_at(START_MS + 7000 + 8000)


def test_only_the_leader_may_limit_the_grace_period() -> None:
    """A forwarded batch with the mark is rejected."""
    with pytest.raises(MalformedPayloadError, match="only the leader may set"):
        check_batch(encode_batch(1, 1, []) + LIMITS_GRACE_SUFFIX)
