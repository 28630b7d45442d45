"""A mark makes a node replay committed entries, and no others."""

import pytest

from anchor.fsm import StateMachine, encode_batch, encode_put
from anchor.raft import Entry, EntryKind, HardState
from anchor.storage.applied_mark import encode_mark, replay_to_mark, write_mark
from anchor.storage.directory import APPLIED_FILE
from tests.support.storage.builders import opened


@pytest.fixture
def directory(tmp_path):
    """A log with five entries of term 2 that are not applied, and a mark at the third."""
    with opened(tmp_path / "d") as directory:
        batches = {i: encode_batch(1, i, [encode_put(b"k", b"%d" % i)]) for i in range(1, 6)}
        entries = [Entry(i, 2, EntryKind.COMMAND, batch) for i, batch in batches.items()]
        directory.log.append(entries, HardState(2))
        assert write_mark(directory, encode_mark(directory, 3, 2))
        yield directory


def replayed_index(directory):
    machine = StateMachine(directory.state)
    replay_to_mark(directory, machine)
    return machine.applied_index


def test_the_replay_ends_at_the_mark(directory):
    assert replayed_index(directory) == 3


@pytest.mark.parametrize(("index", "term"), [(3, 1), (6, 2)])
def test_a_mark_of_an_entry_that_the_log_lacks_is_ignored(directory, index, term):
    write_mark(directory, encode_mark(directory, index, term))
    assert replayed_index(directory) == 0


def test_a_mark_of_an_earlier_cluster_is_ignored(directory):
    directory.set_cluster_id("later")
    assert replayed_index(directory) == 0


def test_a_damaged_or_missing_mark_is_ignored(directory):
    path = directory.path / APPLIED_FILE
    mark = path.read_bytes()
    for at in range(len(mark)):
        for damaged in (mark[:at], mark[:at] + bytes([mark[at] ^ 6]) + mark[at + 1 :]):
            path.write_bytes(damaged)
            assert replayed_index(directory) == 0
    path.unlink()
    assert replayed_index(directory) == 0


def test_a_node_starts_without_a_replay_if_no_flush_fits(directory, monkeypatch):
    monkeypatch.setattr(directory, "free_bytes", lambda: 0)
    assert replayed_index(directory) == 0
