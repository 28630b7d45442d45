"""Large deletions: they take several calls of ``apply``, and equal the deletion of single keys."""

from __future__ import annotations

import pytest

from anchor.fsm import (
    CloseSession,
    Command,
    DeleteRange,
    Lifetime,
    OpenSession,
    Put,
    StateMachine,
    Transaction,
    Write,
    session_id,
)
from anchor.fsm.apply.history import LARGE_DELETION_KEYS
from anchor.fsm.machine import LARGE_ENTRY_PAUSES
from anchor.raft.entry import Entry
from tests.support.fsm.entries import entry_of
from tests.support.fsm.stores import DictStore

LEASE, TOKEN = 5, 7
KEYS = [b"k%04d" % number for number in range(LARGE_DELETION_KEYS + 1)]
DELETE_ALL = Transaction(success=(DeleteRange(b"k", b"l"),))
REVOKE = CloseSession(LEASE, TOKEN)
WITH_LEASE = Lifetime(session=session_id(LEASE, TOKEN))


def filled(lifetime: Lifetime | None, *, may_pause: bool) -> tuple[StateMachine, DictStore]:
    """Return a state machine with one lease and all of ``KEYS``, and its store."""
    store = DictStore()
    machine = StateMachine(store)
    machine.limit_apply(may_pause=may_pause)
    puts = [Transaction(success=(Put(key, b"value", lifetime),)) for key in KEYS]
    lease = OpenSession(60_000, TOKEN, 10, LEASE)
    machine.apply([entry_of(1, lease, *puts, has_revisions=True)])
    return machine, store


def followed_by_a_put(command: Command) -> list[Entry]:
    """Return the next two entries."""
    return [entry_of(2, command), entry_of(3, Write(KEYS[0], b"again"))]


@pytest.mark.system
@pytest.mark.parametrize(
    ("command", "lifetime", "digest"),
    [
        (DELETE_ALL, None, "176672fdec8f4c071839e1b2ae18e7e7"),
        (DELETE_ALL, Lifetime(ttl_ms=60_000), "f539d2e5d69ba977cffc51ae75fe4b1a"),
        (DELETE_ALL, WITH_LEASE, "8c2a7d1fced4d864dd4b0cdd35382ab3"),
        (REVOKE, WITH_LEASE, "4d2db0ca517dde3bb165053dcf247b4e"),
    ],
)
def test_a_large_deletion_is_invisible_until_its_last_call(
    command: Command, lifetime: Lifetime | None, digest: str
) -> None:
    """The digests are those that the release of protocol 4 computes."""
    entries = followed_by_a_put(command)
    at_once, expected = filled(lifetime, may_pause=False)
    assert len(at_once.apply(entries)) == 2
    machine, store = filled(lifetime, may_pause=True)
    before = dict(store.records)
    for _ in range(LARGE_ENTRY_PAUSES):
        assert machine.apply(entries) == []
        assert (machine.applied_index, store.records) == (1, before)
        assert machine.get(KEYS[-1]) is not None
    assert len(machine.apply(entries)) == 1
    assert machine.get(KEYS[-1]) is None
    assert len(machine.apply(entries[1:])) == 1
    assert store.records == expected.records
    assert machine.digest.hex() == digest


@pytest.mark.system
def test_a_revocation_finishes_although_each_pause_discards_its_work() -> None:
    """Reading a lease discards staged entries that change leases."""
    entries = [entry_of(2, REVOKE)]
    at_once, expected = filled(WITH_LEASE, may_pause=False)
    at_once.apply(entries)
    machine, store = filled(WITH_LEASE, may_pause=True)
    assert machine.apply(entries) == []
    assert machine.session(LEASE) is not None
    assert len(machine.apply(entries)) == 1
    assert store.records == expected.records


def test_reading_a_lease_keeps_staged_entries_that_change_no_lease() -> None:
    """Renewals on the leader do not make a deletion start again."""
    entries = [entry_of(2, DELETE_ALL)]
    machine, _ = filled(None, may_pause=True)
    for _ in range(LARGE_ENTRY_PAUSES):
        assert machine.apply(entries) == []
        assert machine.session(LEASE) is not None
    assert len(machine.apply(entries)) == 1


def test_a_transaction_deletes_keys_before_there_are_revisions() -> None:
    """It adds no history. The digest is that of the release of protocol 4."""
    machine = StateMachine(DictStore())
    machine.apply([entry_of(1, Write(KEYS[0], b"value")), entry_of(2, DELETE_ALL)])
    assert (machine.get(KEYS[0]), machine.revision, machine.history_bytes()) == (None, 0, 0)
    assert machine.digest.hex() == "9247cc4dfa73d74da6481187c6e539d6"
