"""A directory that gives up its cluster keeps only the node's id and incarnation."""

from contextlib import closing

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.fsm import StateMachine
from anchor.raft import Configuration, HardState, Member
from anchor.storage import DataDirectory
from anchor.storage.directory import STATE, generation_path
from anchor.storage.log.stable import Identity
from tests.support.syncs import SyncRecorder


def test_reset_leaves_nothing_of_a_compacted_log_or_a_newer_format(tmp_path):
    alone = Configuration({"n1": Member("n1")}, frozenset({"n1"}), protocol_version=NEWEST_PROTOCOL)
    with closing(DataDirectory.open(tmp_path, "n1")) as directory:
        directory.bootstrap("old", alone)
        StateMachine(directory.state).apply(directory.log.entries(1, 1, 0))
        directory.log.record_snapshot(directory.create_snapshot().metadata)
        directory.log.drop_prefix(1)
        incarnation = directory.identity.incarnation
        directory.reset_and_close("new")
    with closing(DataDirectory.open(tmp_path, "n1")) as directory:
        log = directory.log
        assert directory.identity == Identity("n1", incarnation, "new")
        assert (log.last_index(), log.hard_state(), log.snapshot()) == (0, HardState(), None)
        assert not directory.snapshots.has_any()
        assert list((tmp_path / STATE).iterdir()) == [directory.state.path]


def test_the_new_state_is_durable_before_the_log_refers_to_it(tmp_path, monkeypatch):
    syncs, was_durable = SyncRecorder(monkeypatch), []
    with closing(DataDirectory.open(tmp_path, "n1")) as directory:
        state = generation_path(tmp_path, directory.generation + 1)
        directory.log.before_write = lambda: was_durable.append(syncs.has_durable_name(state))
        directory.reset_and_close("new")
    assert was_durable == [True]
