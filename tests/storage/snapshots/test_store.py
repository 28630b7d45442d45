"""Snapshots are created atomically, verified, and installed in one step."""

from __future__ import annotations

import errno
import json
import os
import random
import shutil
from dataclasses import astuple
from pathlib import Path

import pytest

from anchor.fsm import KeyValue, StateMachine
from anchor.fsm.encoding.records import CONFIGURATION_KEY, encode_configuration
from anchor.raft import Entry, EntryKind, SnapshotMetadata
from anchor.storage import CorruptionError, DiskFullError, RocksState, Snapshot, snapshot_manifest
from anchor.storage import snapshots as snapshots_module
from anchor.storage.errors import ForeignDirectoryError, UnsupportedFormatError
from tests.support.storage.builders import configuration, opened
from tests.support.storage.snapshots import CrashRecorder, copy_snapshot, grow, join


@pytest.fixture
def source(tmp_path: Path) -> Snapshot:
    """Return a snapshot of entry 30, from a node that has applied more since."""
    with opened(tmp_path / "source") as directory:
        grow(directory, 30)
        snapshot = directory.create_snapshot()
        grow(directory, 40)
    return snapshot


def test_snapshot_metadata_matches_the_applied_state(source: Snapshot) -> None:
    assert source.metadata == SnapshotMetadata(30, 1, configuration(), 1)
    assert source.manifest.cluster_id == "c"
    assert source.path.name == f"{1:020d}-{30:020d}"
    source.verify()


def test_newest_two_snapshots_are_kept(tmp_path: Path) -> None:
    with opened(tmp_path / "d") as directory:
        for index in (5, 10, 15, 15):
            grow(directory, index)
            directory.create_snapshot()
        stored = directory.snapshots.all()
        assert [item.metadata.last_included_index for item in stored] == [15, 10]
        assert directory.snapshots.newest("c") == stored[0]
        with pytest.raises(ForeignDirectoryError, match="belongs to cluster c, not other"):
            directory.snapshots.newest("other")
        for item in stored:
            item.verify()


def test_held_snapshot_is_kept_until_every_hold_is_released(tmp_path: Path) -> None:
    with opened(tmp_path / "d") as directory:
        grow(directory, 5)
        held = directory.create_snapshot()
        for _ in range(2):
            directory.snapshots.hold(held)
        for index in (10, 15, 20):
            grow(directory, index)
            directory.create_snapshot()
        assert len(directory.snapshots.all()) == 3
        held.verify()
        directory.snapshots.release(held)
        directory.snapshots.remove_old()
        assert directory.snapshots.find(held.metadata) == held
        directory.snapshots.release(held)
        directory.snapshots.remove_old()
        assert directory.snapshots.find(held.metadata) is None


def test_pinned_bytes_counts_replaced_tables_of_unheld_snapshots_once(tmp_path: Path) -> None:
    with opened(tmp_path / "d") as directory:
        grow(directory, 10)
        directory.create_snapshot()
        store, state = directory.snapshots, directory.state
        assert store.pinned_bytes(state.path) == 0
        grow(directory, 20)
        newest = directory.create_snapshot()  # shares a table with the other
        replaced_bytes = state.table_bytes()
        state.compact()
        assert store.pinned_bytes(state.path) == replaced_bytes
        assert directory.reclaimable_bytes() >= replaced_bytes
        store.hold(newest)
        assert 0 < store.pinned_bytes(state.path) < replaced_bytes
        grow(directory, 30)
        later = directory.create_snapshot()
        assert len(store.set_aside(newest.metadata)) == 0
        assert [stored.metadata for stored in store.all()] == [later.metadata, newest.metadata]
        store.release(newest)
        removed = store.set_aside(later.metadata)
        assert store.pinned_bytes(state.path) == replaced_bytes  # The space is not free yet.
        for path in removed:
            shutil.rmtree(path)
        assert store.pinned_bytes(state.path) == 0


def test_each_table_is_hashed_only_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Hashing it again would hide bit rot since the first snapshot."""
    measured: list[str] = []
    describe = snapshot_manifest.describe_file

    def recording_describe(path: Path, *, is_xxh3: bool) -> snapshot_manifest.SnapshotFile:
        measured.append(path.name)
        return describe(path, is_xxh3=is_xxh3)

    with opened(tmp_path / "d") as directory:
        grow(directory, 5)
        first = directory.create_snapshot()
        (table,) = (file for file in first.manifest.files if file.name.endswith(".sst"))
        grow(directory, 10)
        monkeypatch.setattr(snapshots_module, "describe_file", recording_describe)
        second = directory.create_snapshot()
        assert table in second.manifest.files
        assert table.name not in measured
        assert any(name.endswith(".sst") for name in measured)
        second.verify()


def test_interrupted_deletion_leaves_no_snapshot_that_looks_complete(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with opened(tmp_path / "d") as directory:
        grow(directory, 5)
        snapshot = directory.create_snapshot()
        with monkeypatch.context() as patch:
            patch.setattr("anchor.storage.snapshots.shutil.rmtree", lambda *_, **__: None)
            directory.snapshots.discard(snapshot.metadata)
        assert directory.snapshots.all() == []
        assert list((directory.path / "snapshots").iterdir()) != []
    with opened(tmp_path / "d") as directory:
        assert list((directory.path / "snapshots").iterdir()) == []


def test_abandoned_installation_leaves_no_files(source: Snapshot, tmp_path: Path) -> None:
    with opened(tmp_path / "d") as directory:
        join(directory)
        snapshot = copy_snapshot(source, directory)
        directory.abandon(directory.prepare(snapshot))
        assert [stored.name for stored in (directory.path / "state").iterdir()] == ["00000001"]
        directory.install(snapshot)
        assert directory.state.path.name == "00000003"


def test_old_state_is_readable_until_it_is_retired(source: Snapshot, tmp_path: Path) -> None:
    with opened(tmp_path / "d") as directory:
        join(directory)
        old = directory.state
        directory.switch(directory.prepare(copy_snapshot(source, directory)))
        assert old.get(b"kk") is None
        assert directory.state is not old
        directory.log.sync()
        directory.switch_is_durable()
        directory.retire()
        assert not old.path.exists()


def test_full_disk_leaves_no_partial_snapshot_and_allows_a_retry(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:

    def full(path: Path) -> None:
        raise OSError(errno.ENOSPC, "No space left on device", str(path))

    with opened(tmp_path / "d") as directory:
        grow(directory, 5)
        with monkeypatch.context() as patch:
            patch.setattr(snapshots_module, "sync_file", full)
            with pytest.raises(DiskFullError, match="no space left"):
                directory.create_snapshot()
        assert list((directory.path / "snapshots").iterdir()) == []
        directory.create_snapshot().verify()


def test_new_directory_has_no_snapshots(tmp_path: Path) -> None:
    with opened(tmp_path / "d") as directory:
        assert directory.snapshots.newest("c") is None
        assert directory.snapshots.all() == []


def test_node_restarts_with_a_log_truncated_at_a_snapshot(tmp_path: Path) -> None:
    path = tmp_path / "d"
    with opened(path) as directory:
        grow(directory, 30)
        snapshot = directory.create_snapshot()
        directory.log.record_snapshot(snapshot.metadata)
        directory.log.drop_prefix(25)
        directory.log.reclaim()
        grow(directory, 35)
    with opened(path) as directory:
        assert (directory.log.first_index(), directory.log.last_index()) == (26, 35)
        assert directory.log.snapshot() == snapshot.metadata
        assert StateMachine(directory.state).applied_index == 35


def test_snapshot_installed_in_an_empty_node_survives_a_restart(
    source: Snapshot, tmp_path: Path
) -> None:
    path = tmp_path / "d"
    with opened(path) as directory:
        join(directory)
        directory.install(copy_snapshot(source, directory))
        assert StateMachine(directory.state).get(b"k") == KeyValue(b"30", 2, 30, 29, 2, 30)
        grow(directory, 33)
    with opened(path) as directory:
        assert (directory.log.first_index(), directory.log.last_index()) == (31, 33)
        assert directory.log.snapshot() == source.metadata
        assert StateMachine(directory.state).applied_index == 33
        assert [stored.name for stored in (path / "state").iterdir()] == ["00000002"]


def test_writes_to_an_installed_state_do_not_change_the_snapshot(
    source: Snapshot, tmp_path: Path
) -> None:
    with opened(tmp_path / "d") as directory:
        join(directory)
        snapshot = copy_snapshot(source, directory)
        directory.install(snapshot)
        grow(directory, 90)
        directory.state.flush()
        snapshot.verify()


def test_damaged_snapshot_is_not_installed_and_its_file_is_named(
    source: Snapshot, tmp_path: Path
) -> None:
    with opened(tmp_path / "d") as directory:
        join(directory)
        for file in source.manifest.files:
            snapshot = copy_snapshot(source, directory)
            path = snapshot.path / "state" / file.name
            content = path.read_bytes()
            flipped = bytearray(content)
            flipped[random.Random(file.name).randrange(len(content))] ^= 1
            for damaged in (bytes(flipped), content[:-1], content + b"\0"):
                path.write_bytes(damaged)
                with pytest.raises(CorruptionError) as caught:
                    directory.install(snapshot)
                assert caught.value.path == path
            path.unlink()
            with pytest.raises(CorruptionError, match="is missing"):
                directory.install(snapshot)
            shutil.rmtree(snapshot.path)
        assert directory.log.last_index() == 0
        assert StateMachine(directory.state).applied_index == 0


def test_damaged_or_missing_manifest_is_rejected(source: Snapshot, tmp_path: Path) -> None:
    with opened(tmp_path / "d") as directory:
        path = copy_snapshot(source, directory).path / "manifest.json"
        content = path.read_bytes()
        for position in range(0, len(content) - 1, 7):
            flipped = bytearray(content)
            flipped[position] ^= 0x04
            path.write_bytes(flipped)
            with pytest.raises((CorruptionError, UnsupportedFormatError)):
                directory.snapshots.all()
        for damaged in (b"", b"[]", b"{}", content[:-9]):
            path.write_bytes(damaged)
            with pytest.raises(CorruptionError):
                directory.snapshots.all()
        path.unlink()
        with pytest.raises(CorruptionError, match="is missing"):
            directory.snapshots.all()


def rewrite_manifest(path: Path, **changes: object) -> None:
    """Change a manifest's fields and recompute its checksum."""
    fields = json.loads(path.read_bytes())
    del fields["checksum"]
    fields.update(changes)
    fields["checksum"] = snapshot_manifest._checksum(fields)
    path.write_text(json.dumps(fields))


@pytest.mark.costly
@pytest.mark.parametrize("name", ["../../lock", "", ".", "..", "/etc/passwd", "a\0b", 5])
def test_manifest_with_a_path_as_a_file_name_is_rejected(
    source: Snapshot, tmp_path: Path, name: object
) -> None:
    """A sender must not be able to write outside the snapshot."""
    with opened(tmp_path / "d") as directory:
        snapshot = copy_snapshot(source, directory)
        rewrite_manifest(snapshot.path / "manifest.json", files=[[name, 1, "00"]])
        with pytest.raises(CorruptionError, match="is not a file name"):
            directory.snapshots.all()


@pytest.mark.parametrize("encoded", [b"", b"[]", b"[" * 100_000, b'{"format": 1e999}', b"\xff"])
def test_malformed_manifest_is_reported_as_corruption(encoded: bytes) -> None:
    with pytest.raises(CorruptionError, match="is not a snapshot manifest"):
        snapshot_manifest.decode_manifest(Path("m"), encoded)


@pytest.mark.parametrize("name", ["cluster_id", "files", "configuration", "last_included_term"])
def test_manifest_without_a_required_field_is_reported_as_corruption(
    source: Snapshot, name: str
) -> None:
    fields = json.loads(source.manifest.encode())
    del fields["checksum"], fields[name]
    fields["checksum"] = snapshot_manifest._checksum(fields)
    with pytest.raises(CorruptionError, match="is not a snapshot manifest"):
        snapshot_manifest.decode_manifest(Path("m"), json.dumps(fields).encode())


def test_newer_snapshot_format_is_rejected(source: Snapshot, tmp_path: Path) -> None:
    with opened(tmp_path / "d") as directory:
        snapshot = copy_snapshot(source, directory)
        rewrite_manifest(snapshot.path / "manifest.json", format=2)
        with pytest.raises(UnsupportedFormatError, match="has format 2"):
            directory.snapshots.all()


@pytest.mark.costly
@pytest.mark.parametrize(
    ("changes", "kind"),
    [
        ({"cluster_id": "other"}, ForeignDirectoryError),
        ({"last_included_index": 31}, CorruptionError),
        ({"last_included_term": 2}, CorruptionError),
        ({"configuration_index": 31}, CorruptionError),
    ],
)
def test_snapshot_of_another_cluster_or_entry_is_not_installed(
    source: Snapshot, tmp_path: Path, changes: dict[str, object], kind: type[Exception]
) -> None:
    with opened(tmp_path / "d") as directory:
        join(directory)
        rewrite_manifest(copy_snapshot(source, directory).path / "manifest.json", **changes)
        with pytest.raises(kind):
            directory.install(directory.snapshots.all()[0])
        assert directory.log.last_index() == 0
        assert directory.state.get(b"kk") is None
    with opened(tmp_path / "d") as directory:
        assert [stored.name for stored in (directory.path / "state").iterdir()] == ["00000001"]


@pytest.mark.parametrize(
    ("key", "record", "message"),
    [
        (b"mapplied", b"\x09" + bytes(32), "unknown format 9"),
        (CONFIGURATION_KEY, encode_configuration(1, b'{"members" []}'), "members cannot be read"),
    ],
    ids=["another version", "no members"],
)
def test_unreadable_state_with_valid_checksums_is_not_installed(
    source: Snapshot, tmp_path: Path, key: bytes, record: bytes, message: str
) -> None:
    with opened(tmp_path / "d") as directory:
        join(directory)
        snapshot = copy_snapshot(source, directory)
        state = RocksState(snapshot.path / "state")
        state.write({key: record})
        state.close()
        files = [path for path in (snapshot.path / "state").iterdir() if path.is_file()]
        described = [astuple(snapshot_manifest.describe_file(path)) for path in files]
        rewrite_manifest(snapshot.path / "manifest.json", files=described)
        with pytest.raises(CorruptionError, match=message):
            directory.install(directory.snapshots.all()[0])
        assert StateMachine(directory.state).applied_index == 0


def watch_all_steps(recorder: CrashRecorder, *, log: object = None) -> None:
    """Record every step of creating and installing snapshots."""
    for name in ("sync_file", "sync_directory", "describe_file"):
        recorder.watch(snapshots_module, name)
    recorder.watch(RocksState, "checkpoint")
    recorder.watch(RocksState, "close")
    recorder.watch(snapshots_module.Snapshot, "materialize")
    if log is not None:
        recorder.watch(log, "install")
        recorder.watch(log, "sync")


@pytest.mark.system
def test_crash_while_creating_a_snapshot_leaves_a_complete_one_or_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, copies = tmp_path / "d", tmp_path / "pictures"
    seen = set()
    with opened(path) as directory:
        grow(directory, 10)
        directory.create_snapshot()
        grow(directory, 20)
        with monkeypatch.context() as patch:
            recorder = CrashRecorder(path, copies, patch)
            watch_all_steps(recorder)
            directory.create_snapshot()
            recorder.take()
    for number in range(recorder.taken):
        with opened(copies / str(number)) as directory:
            stored = directory.snapshots.all()
            for item in stored:
                item.verify()
            seen.add(tuple(item.metadata.last_included_index for item in stored))
            names = {item.name for item in (directory.path / "snapshots").iterdir()}
            assert names == {item.path.name for item in stored}
            assert StateMachine(directory.state).applied_index in (10, 20)
    assert seen == {(10,), (20, 10)}


@pytest.mark.system
def test_crash_while_installing_leaves_either_all_old_or_all_new_data(
    source: Snapshot, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, copies = tmp_path / "d", tmp_path / "pictures"
    seen = set()
    with opened(path) as directory:
        join(directory)
        noop = Entry(1, 1, EntryKind.NOOP, b"")
        directory.log.append([noop])
        directory.log.sync()
        StateMachine(directory.state).apply([noop])
        directory.state.flush()
        snapshot = copy_snapshot(source, directory)
        with monkeypatch.context() as patch:
            recorder = CrashRecorder(path, copies, patch)
            watch_all_steps(recorder, log=directory.log)
            directory.install(snapshot)
            recorder.take()
    for number in range(recorder.taken):
        with opened(copies / str(number)) as directory:
            applied_index = StateMachine(directory.state).applied_index
            seen.add((applied_index, directory.log.first_index(), directory.log.last_index()))
            (state,) = (directory.path / "state").iterdir()
            assert state == directory.state.path
    assert seen == {(1, 1, 1), (30, 31, 30)}


@pytest.mark.parametrize("call", ["mkdir", "rename"])
def test_full_disk_is_reported_as_such_during_creation_and_deletion(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, call: str
) -> None:

    def full(*_: object, **__: object) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with opened(tmp_path / "d") as directory:
        for number in (10, 20):
            grow(directory, number)
            directory.create_snapshot()
        grow(directory, 30)
        if call == "rename":
            monkeypatch.setattr(directory.snapshots, "_remove", full)
        else:
            monkeypatch.setattr(Path, "mkdir", full)
        with pytest.raises(DiskFullError, match="no space left"):
            directory.create_snapshot()
