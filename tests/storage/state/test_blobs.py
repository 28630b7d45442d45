"""Large records live in blob files, which everything that handles tables must know."""

import os
import random
import sys
import threading
from collections import deque
from contextlib import closing

import pytest

from anchor.fsm.store import ChangesWithGaps
from anchor.storage import CorruptionError, RocksState, rocks
from anchor.storage.hard_links import TableLinker
from anchor.storage.rocksdb_files.manifest import current_manifest, read_manifest
from anchor.storage.state import blobs
from anchor.storage.state.blobs import BlobFile, GarbagePolicy
from anchor.storage.state.database import BulkState
from anchor.storage.state.view import StateView
from anchor.storage.torn_tails import without_torn_tails
from tests.support.storage.builders import with_protocol
from tests.support.waiting import eventually

RECORD_BYTES = 20_000


def large_records(numbers):
    """Return records of which half compresses."""
    half = RECORD_BYTES // 2
    return {b"h%03d" % number: os.urandom(half) + bytes(half) for number in numbers}


def store(state, changes):
    state.write(changes)
    state.flush()
    return changes


def delete(state, keys):
    store(state, dict.fromkeys(keys))
    state.compact()


@pytest.fixture
def state(tmp_path):
    with closing(RocksState(tmp_path / "state", create=True)) as state:
        state.write(with_protocol(7))
        yield state


def test_blob_files_are_written_from_protocol_7_on_also_after_reopening(tmp_path):
    with closing(RocksState(tmp_path / "state", create=True)) as state:
        store(state, with_protocol(6) | large_records([0]))
        state.reopen()
        store(state, large_records([1]))
        assert not state.blob_files()
        store(state, with_protocol(7) | large_records([2]))
        state.reopen()
        store(state, large_records([3]))
    with closing(RocksState(tmp_path / "state")) as state:
        store(state, large_records([4]))
        assert len(state.blob_files()) >= 3
        state.rewrite()
        assert rocks.measure(state.family(), "live-sst-files-size") < RECORD_BYTES // 4


@pytest.mark.parametrize(("protocol", "files"), [(6, 0), (7, 1)])
def test_a_restore_follows_the_protocol_of_its_backup(tmp_path, protocol, files):
    with closing(BulkState(tmp_path / "state", protocol)) as state:
        store(state, large_records([0]))
        assert len(state.blob_files()) == files


def test_a_checkpoint_has_exactly_the_blob_files_in_use(state, tmp_path):
    rng, model = random.Random(1), {}
    for step in range(6):
        model |= store(state, large_records(rng.sample(range(12), 5)))
        if step % 2:
            doomed = rng.sample(sorted(model), len(model) if step == 3 else 3)
            delete(state, doomed)
            model = {key: each for key, each in model.items() if key not in doomed}
        copy = tmp_path / str(step)
        state.checkpoint(copy, TableLinker(lambda: 0, deque()))
        with closing(RocksState(copy, read_only=True)) as opened:
            assert dict(opened.iterate(b"h")) == model
            assert {file.path for file in opened.blob_files()} == set(copy.glob("*.blob"))
    assert read_manifest(current_manifest(state.path)).blob_files


def test_sizes_include_blob_files(state):
    records = store(state, large_records(range(100)))
    stored_bytes = 100 * RECORD_BYTES // 2
    assert state.table_bytes() == pytest.approx(stored_bytes, rel=0.05)
    assert state.live_bytes() == pytest.approx(stored_bytes, rel=0.05)
    assert state.compression_ratio() == pytest.approx(0.5, rel=0.05)
    assert state.compaction_bytes() == 0
    delete(state, list(records)[:60])
    assert state.table_bytes() == pytest.approx(stored_bytes, rel=0.05)
    assert state.live_bytes() == pytest.approx(0.4 * stored_bytes, rel=0.05)
    with closing(StateView(state)):
        delete(state, records)
        assert state.table_bytes() < RECORD_BYTES
        assert state.compaction_bytes() == pytest.approx(stored_bytes, rel=0.05)


def test_a_range_deletion_counts_as_garbage(state):
    """An erasure relocates only the files that have some."""
    store(state, large_records(range(100)))
    changes = ChangesWithGaps()
    changes.gaps.append((b"h010", b"h060"))
    store(state, changes)
    state.compact()
    assert [round(file.garbage_share, 1) for file in state.blob_files()] == [0.5]


@pytest.mark.parametrize("read_only", [False, True])
@pytest.mark.parametrize("damage", [os.unlink, lambda path: os.truncate(path, 5000)])
def test_a_missing_or_truncated_file_is_found_when_opening(tmp_path, damage, read_only):
    with closing(RocksState(tmp_path / "state", create=True)) as state:
        store(state, with_protocol(7) | large_records([0]))
        (file,) = state.blob_files()
    damage(file.path)
    for _ in range(2):  # The first attempt leaves no lock behind.
        with pytest.raises(CorruptionError) as raised:
            RocksState(state.path, read_only=read_only)
        assert raised.value.path == file.path


def test_a_file_that_a_compaction_deletes_during_the_check_is_not_missing(state):
    records = store(state, large_records([0]))
    (file,) = state.blob_files()

    def list_and_compact():
        files = state.blob_files()
        delete(state, records)
        state.rewrite()
        eventually("the file is deleted", lambda: not file.path.exists())
        return files

    blobs.check_files(list_and_compact)
    assert not state.blob_files()


def test_the_trial_copy_of_a_torn_state_has_its_blob_files(tmp_path):
    with closing(RocksState(tmp_path / "state", create=True)) as state:
        records = store(state, with_protocol(7) | large_records([0]))
    with current_manifest(state.path).open("ab") as manifest:
        manifest.write(bytes(1024) + b"unsynced")
    with without_torn_tails(state.path) as trial:
        assert trial != state.path
        with closing(RocksState(trial, read_only=True)) as opened:
            assert opened.get(b"h000") == records[b"h000"]


def test_reads_and_the_scrub_find_a_damaged_value(state):
    store(state, large_records([0]))
    (file,) = state.blob_files()
    with file.path.open("r+b") as opened:
        opened.seek(1000)
        opened.write(b"damage")
    for read in (
        lambda: state.get(b"h000"),
        lambda: list(state.scan(b"")),
        lambda: rocks.scan_for(state.family(), state.path, b"", 60),
    ):
        with pytest.raises(CorruptionError, match=r"\.blob"):
            read()


def test_a_damaged_record_header_stops_a_relocation(state):
    store(state, large_records([0]))
    (file,) = state.blob_files()
    with file.path.open("r+b") as opened:
        opened.seek(30)
        opened.write(b"damage")
    with pytest.raises(CorruptionError, match="damaged record at byte 30"):
        blobs.relocate(state, [file])


def test_a_relocation_frees_the_garbage_and_is_no_growth(state, monkeypatch):
    records = store(state, large_records(range(100)))
    delete(state, list(records)[::2])
    (file,) = state.blob_files()
    written_bytes, live_bytes, compact = state.written_bytes, state.live_bytes(), state.compact

    def measure_and_compact(start, end):
        assert state.live_bytes() <= live_bytes
        return compact(start, end)

    monkeypatch.setattr(state, "compact", measure_and_compact)
    kept = list(records.items())[1::2]
    with closing(StateView(state)) as view:
        blobs.relocate(state, [file])
        assert list(view.iterate(b"h")) == list(state.iterate(b"h")) == kept
    assert [(each.live_bytes, each.garbage_bytes) for each in state.blob_files()] == [
        (file.live_bytes, 0)
    ]
    assert state.written_bytes == written_bytes


def test_a_relocation_never_undoes_a_concurrent_write(state, monkeypatch):
    store(state, large_records([0]))
    get_stored = state._get_stored
    writer = threading.Thread(target=state.write, args=({b"h000": None},))

    def get_and_race(key):
        record = get_stored(key)
        if key == b"h000" and writer.ident is None:
            writer.start()
            writer.join(20 * sys.getswitchinterval())  # It must not get through.
        return record

    monkeypatch.setattr(state, "_get_stored", get_and_race)
    blobs.relocate(state, state.blob_files())
    writer.join()
    assert state.get(b"h000") is None


@pytest.mark.parametrize(
    ("policy", "chosen"),
    [
        (GarbagePolicy(), [90, 40, 10]),
        (GarbagePolicy(start_share=0.35), []),
        (GarbagePolicy(start_share=0.3, kept_share=0.05), [90, 40]),
        (GarbagePolicy(min_file_share=0.5), [90]),
    ],
)
def test_the_files_with_the_most_garbage_go_first(tmp_path, policy, chosen):
    files = [BlobFile(tmp_path, 100, garbage) for garbage in (10, 0, 90, 40)]
    assert [file.garbage_bytes for file in policy.choose(files)] == chosen


def test_a_step_takes_the_files_whose_live_records_fit(tmp_path):
    files = [BlobFile(tmp_path, live + 1, 1) for live in (60, 30, 30, 10)]
    assert [file.live_bytes for file in blobs.files_within(files, 45)] == [30, 10]


def test_merges_write_each_value_only_a_few_times(state, monkeypatch):
    monkeypatch.setattr(blobs, "MAX_SMALL_FILES", 4)
    records, moved_bytes = {}, 0
    for number in range(48):
        records |= store(state, large_records([number]))
        if files := state.merge_policy.choose(state.blob_files()):
            moved_bytes += sum(file.live_bytes for file in files)
            assert blobs.relocate(state, files)
        assert len(state.blob_files()) <= 5
    assert moved_bytes < 4 * state.blob_bytes()
    assert dict(state.iterate(b"h")) == records


def test_files_of_compressible_values_are_small_only_once_most_are_dead(state, monkeypatch):
    """Merging full memtables would yield the same files again, for ever."""
    monkeypatch.setattr(blobs, "MAX_SMALL_FILES", 1)
    policy = blobs.MergePolicy(buffer_bytes=16 * RECORD_BYTES)
    keys = [b"h%02d" % number for number in range(32)]
    for half in (keys[:16], keys[16:]):
        store(state, dict.fromkeys(half, bytes(RECORD_BYTES)))
    assert not policy.choose(state.blob_files())
    delete(state, keys[1:-1])
    assert len(policy.choose(state.blob_files())) == 2


def test_a_merge_leaves_a_damaged_file_out(state, monkeypatch):
    monkeypatch.setattr(blobs, "MAX_SMALL_FILES", 1)
    for number in range(3):
        store(state, large_records([number]))
    damaged, *sound = state.blob_files()
    os.truncate(damaged.path, 40)
    assert state.merge_policy.choose(state.blob_files()) == sound
