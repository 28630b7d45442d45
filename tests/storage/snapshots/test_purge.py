"""A snapshot that is transferred while the keys of a large lease are being purged."""

import pytest

from anchor.fsm import CloseSession, Compact, OpenSession, StateMachine, Write
from anchor.storage.snapshots import SnapshotStaging
from tests.support.fsm.purging import purging_all_sessions
from tests.support.fsm.revocations import KEYS, LEASE, changes_after, entry, purge_all
from tests.support.storage.builders import opened
from tests.support.storage.snapshots import fill, grow, join


@pytest.mark.parametrize("is_compacted", [False, True])
def test_the_receiver_finishes_the_purge_and_reaches_the_same_state(tmp_path, is_compacted):
    with (
        purging_all_sessions(),
        opened(tmp_path / "source") as source,
        opened(tmp_path / "target") as target,
    ):
        sender = grow(source, 1)
        puts = [Write(key, b"old", lifetime=LEASE) for key in KEYS]
        sender.apply([entry(2, OpenSession(10**6, 7, 10, 1), *puts)])
        before = sender.revision
        sender.apply([entry(3, CloseSession(1), Write(KEYS[-1], b"new"))])
        if is_compacted:
            purge_all(sender)
            sender.apply([entry(4, Compact(sender.revision))])
        assert sender.purge()
        snapshot = source.create_snapshot()

        join(target)
        staging = SnapshotStaging(target.snapshots, snapshot.manifest)
        fill(snapshot, staging)
        target.install(staging.finish())
        receiver = StateMachine(target.state)
        assert receiver.revocations == sender.revocations != {}
        assert [key for key in KEYS if receiver.get(key)] == KEYS[-1:]
        if not is_compacted:
            assert {receiver.get_as_of(key, before).value for key in KEYS} == {b"old"}
            assert [each[1][1:] for each in changes_after(receiver, before)] == [*KEYS, KEYS[-1]]
        purge_all(sender)
        purge_all(receiver)
        assert list(target.state.iterate(b"")) == list(source.state.iterate(b""))
        assert receiver.get(KEYS[-1]).value == b"new"
