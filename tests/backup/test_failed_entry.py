"""A recovery discards an entry only if it cannot be applied, and only if the operator names it."""

import re
from dataclasses import replace

import pytest

from anchor.backup.recovery import examine, recover, rehearse
from anchor.backup.rehearsal import Losses
from anchor.cli.commands.backups.recover import RunRecover, run
from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.conventions.revisions import FIRST_LONG_REVISION
from anchor.fsm import BumpRevision, SetAccess, StateMachine
from anchor.fsm.apply.batch import StagedEntries
from anchor.raft import Configuration, Entry, EntryKind, Member
from anchor.security.witness_location import WitnessCredentials
from anchor.storage import StorageError
from anchor.storage.log_replay import FailedEntry, replay_log
from tests.support.backup.samples import ADDRESSES, follower
from tests.support.fsm.entries import entry_of
from tests.support.storage.builders import opened
from tests.support.syncs import SyncRecorder

ALONE = {"node1": ADDRESSES["node1"]}


@pytest.fixture
def path(tmp_path):
    """A directory with 20 entries, of which 10 are applied."""
    follower(tmp_path / "d")
    return tmp_path / "d"


def fail_at_entry_15(monkeypatch, error):
    original = StagedEntries.append

    def append(staged, entry):
        original(staged, entry)
        if (entry.index, entry.term) == (15, 1):
            raise error

    monkeypatch.setattr(StagedEntries, "append", append)


def append_removal(path, protocol_version, *later):
    """Append a configuration without this node, and then other entries."""
    members = {"node2": Member("node2")}
    others = Configuration(members, frozenset(members), protocol_version=protocol_version)
    with opened(path) as directory:
        directory.log.append([Entry(21, 1, EntryKind.CONFIGURATION, others.encode()), *later])
        directory.log.sync()


@pytest.mark.costly
def test_discarding_keeps_the_earlier_entries_and_the_original(path, monkeypatch):
    fail_at_entry_15(monkeypatch, KeyError("bug"))
    used = 20 * FIRST_LONG_REVISION
    later = entry_of(22, BumpRevision(used), SetAccess(0, ((b"user", b"grants"),)))
    append_removal(path, NEWEST_PROTOCOL, later)
    survivor = examine(path)
    _, failed, losses = rehearse(survivor)
    assert failed == FailedEntry(15, 1, "KeyError: 'bug'")
    assert losses == Losses(
        writes=6, access_changes=1, membership_changes=1, keys=[b"k"], bumped_revision=used
    )
    after = recover(survivor, ALONE, "new", 15)
    assert (after.identity.cluster_id, after.configuration.voters) == ("new", {"node1"})
    assert after.configuration.protocol_version == NEWEST_PROTOCOL
    with opened(path) as directory:
        machine = StateMachine(directory.state)
        assert replay_log(machine, directory.state, directory.log, after.last_index) is None
        assert machine.get(b"k").value == b"14"
        assert machine.revision > used
    assert examine(survivor.original_path) == replace(survivor, path=survivor.original_path)
    monkeypatch.undo()  # as a version with the fix
    assert recover(examine(survivor.original_path), ALONE, "fixed").last_index == 24


@pytest.mark.costly
def test_the_original_is_durable(path, monkeypatch):
    """It has the only copy of the discarded entries."""
    fail_at_entry_15(monkeypatch, KeyError("bug"))
    survivor, syncs = examine(path), SyncRecorder(monkeypatch)
    recover(survivor, ALONE, "new", 15)
    unsynced = syncs.unsynced(survivor.original_path)
    # The tables are hard links to files that RocksDB has synced.
    assert [line for line in unsynced if not re.fullmatch(r"the content .*\.sst", line)] == []


@pytest.mark.costly
@pytest.mark.parametrize("discard_from", [0, 14, 16])
def test_the_failed_entry_must_be_named(path, monkeypatch, discard_from):
    fail_at_entry_15(monkeypatch, RecursionError())
    survivor = examine(path)
    with pytest.raises(StorageError, match="needs --discard-from 15"):
        recover(survivor, ALONE, "new", discard_from)
    assert examine(path) == survivor


def test_a_sound_log_is_not_discarded(path):
    with pytest.raises(StorageError, match="can apply the whole log"):
        recover(examine(path), ALONE, "new", 15)


def test_no_other_member_may_keep_the_discarded_entries(path):
    with pytest.raises(ValueError, match="only member"):
        recover(examine(path), ADDRESSES, "new", 15)


@pytest.mark.parametrize("error", [StorageError("the disk failed"), MemoryError()])
def test_a_failure_of_the_host_is_not_blamed_on_the_entry(path, monkeypatch, error):
    fail_at_entry_15(monkeypatch, error)
    survivor = examine(path)
    with pytest.raises(type(error)):
        recover(survivor, ALONE, "new", 15)
    assert examine(path) == survivor


def test_an_entry_of_a_newer_protocol_calls_for_an_upgrade(path, capsys, monkeypatch):
    monkeypatch.setattr("os.umask", lambda _mask: 0)
    append_removal(path, NEWEST_PROTOCOL + 1, Entry(22, 1, EntryKind.COMMAND, b"\xff"))
    plan = RunRecover(path, ALONE, WitnessCredentials(), confirmed=True, discard_from=22)
    assert run(replace(plan, show=True)) == 0
    shown = capsys.readouterr()
    assert "needs a newer version" in shown.err
    assert "--discard-from" not in shown.out
    assert run(plan) == 2


def test_a_half_accepted_entry_never_reaches_the_store(path, monkeypatch):
    accept = StateMachine._accept

    def fail(machine, staged, applied):
        if applied.last_index >= 15:
            raise KeyError("bug")
        accept(machine, staged, applied)

    monkeypatch.setattr(StateMachine, "_accept", fail)
    with opened(path) as directory:
        machine = StateMachine(directory.state, entries_per_write=32)
        with pytest.raises(KeyError):
            machine.apply(directory.log.entries(11, 20, 1 << 20))
        assert replay_log(machine, directory.state, directory.log, 20).log_index == 15
        machine.flush()
        assert StateMachine(directory.state).get(b"k").value == b"14"
