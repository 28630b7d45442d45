"""Access records are updated atomically under one version and are as durable as keys."""

from __future__ import annotations

import pytest

from anchor.fsm import (
    MalformedStateError,
    SetAccess,
    StateMachine,
    Status,
    Write,
    batch_takes_space,
    records_without_history,
)
from tests.support.fsm.entries import entry_of
from tests.support.fsm.mvcc import Member
from tests.support.fsm.stores import DictStore


def test_an_update_is_a_compare_and_swap_on_the_version() -> None:
    """A stale update changes nothing and returns the current version."""
    member = Member()
    first, late, second = member.execute(
        SetAccess(0, ((b"a", b"1"), (b"b", b"2"))),
        SetAccess(0, ((b"a", b"late"),)),
        SetAccess(1, ((b"b", b""), (b"c", b"3"))),
    )
    assert [each.status for each in (first, late, second)] == [
        Status.DONE,
        Status.CONDITION_FAILED,
        Status.DONE,
    ]
    assert [getattr(each, "version", None) for each in (first, late, second)] == [1, 1, 2]
    assert member.machine.access() == {b"a": b"1", b"c": b"3"}
    assert member.machine.access_version == 2


def test_the_records_in_memory_follow_the_store_and_leave_earlier_results_alone() -> None:
    member = Member()
    member.execute(SetAccess(0, ((b"b", b"1"), (b"c", b"2"))))
    before = member.machine.access()
    changes = (b"a", b"3"), (b"c", b""), (b"missing", b"")
    member.execute(Write(b"a", b"a key"), SetAccess(1, changes))
    assert before == {b"b": b"1", b"c": b"2"}
    assert [*member.machine.access().items()] == [(b"a", b"3"), (b"b", b"1")]
    member.machine.load(DictStore())
    assert member.machine.access() == {}


def test_access_records_are_not_keys_and_have_no_revisions() -> None:
    member = Member()
    member.execute(Write(b"a", b"value"))
    revision = member.machine.revision
    member.execute(SetAccess(0, ((b"a", b"secret"),)))
    assert member.machine.revision == revision
    found = member.machine.get(b"a")
    assert found is not None
    assert found.value == b"value"


def test_access_records_and_their_version_survive_restart_and_backup() -> None:
    member = Member()
    member.execute(SetAccess(0, ((b"a", b"1"),)))
    restored = DictStore(dict(records_without_history(member.store)))
    for machine in (StateMachine(member.store), StateMachine(restored)):
        assert (machine.access_version, machine.access()) == (1, {b"a": b"1"})


def test_the_login_signing_key_is_not_in_backups() -> None:
    """Otherwise anyone with a backup could log in as any user."""
    member = Member()
    member.execute(SetAccess(0, ((b"a", b"1"), (b"~logins", b"2"))))
    restored = StateMachine(DictStore(dict(records_without_history(member.store))))
    assert restored.access() == {b"a": b"1"}


def test_different_access_records_give_different_digests() -> None:
    members = Member(), Member()
    members[1].machine.load(DictStore({b"maccess": b"\x01" + bytes(7) + b"\x05"}))
    for member in members:
        member.execute(SetAccess(0, ((b"a", b"1"),)))
    assert members[0].machine.digest != members[1].machine.digest


def test_a_permission_can_be_revoked_while_the_disk_is_full() -> None:
    assert not batch_takes_space(entry_of(1, SetAccess(0, ((b"a", b"1"),))).payload)


def test_unknown_or_corrupt_access_records_are_errors() -> None:
    with pytest.raises(MalformedStateError, match="format 2"):
        StateMachine(DictStore({b"aname": b"\x02..."})).access()
    with pytest.raises(MalformedStateError, match="version of the access records"):
        StateMachine(DictStore({b"maccess": b"\x01"}))
