"""The index of a large session outlives it, and no reader of current keys may trust it."""

from __future__ import annotations

import pytest

from anchor.backup.new_history import inherited_from
from anchor.fsm import (
    CloseSession,
    Lifetime,
    ListQuery,
    OpenSession,
    StateMachine,
    Write,
    list_locks,
    session_id,
)
from tests.support.fsm.revocations import apply_all, entry, purge_all
from tests.support.fsm.stores import DictStore

LEASE, LOCK = Lifetime(session=session_id(1)), b"app/leader/1"


@pytest.mark.parametrize("is_purged", [False, True])
@pytest.mark.parametrize(
    ("later", "limits"),
    [
        ([], []),
        ([Write(LOCK, b"permanent")], []),
        ([OpenSession(9000, 5, 10, 1), Write(LOCK, b"", lifetime=LEASE)], [[1]]),
    ],
)
def test_an_ended_session_has_no_keys_and_holds_no_lock(is_purged, later, limits):
    store = DictStore()
    machine = StateMachine(store)
    keys = [LOCK, LOCK + b".limit=3", *(b"app/shards/%d" % n for n in range(1001))]
    writes = [Write(key, b"", lifetime=LEASE) for key in keys]
    batches = [OpenSession(9000, 7, 10, 1)], writes, [CloseSession(1)], later
    for index, commands in enumerate(batches, 1):
        apply_all(machine, [entry(index, *commands)])
    if is_purged:
        purge_all(machine)
    machine.flush()
    locks = filter(None, list_locks(store, ListQuery()))
    assert [[each.limit for each in lock.queue] for lock in locks] == limits
    assert machine.keys_of_session(session_id(1, 7)) == []
    assert inherited_from(machine, store).waiters == []
