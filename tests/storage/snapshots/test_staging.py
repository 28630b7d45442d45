"""Staging an incoming snapshot: each file is verified before the snapshot is published."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from dataclasses import replace
from hashlib import sha256
from pathlib import Path

import pytest
from xxhash import xxh3_128

from anchor.conventions.protocols import FAST_DIGEST_PROTOCOL
from anchor.fsm import StateMachine
from anchor.storage import (
    CorruptionError,
    DataDirectory,
    DiskFullError,
    Snapshot,
    SnapshotStaging,
    StorageError,
)
from anchor.storage.directory import generation_path
from anchor.storage.snapshot_manifest import describe_file
from tests.support.storage.builders import configuration, opened, table_linker
from tests.support.storage.snapshots import chunks, fill, grow, join
from tests.support.syncs import SyncRecorder


@pytest.fixture
def source(tmp_path: Path) -> Snapshot:
    """Return a snapshot of entry 30 with one empty file, as RocksDB's own checkpoints have."""
    with opened(tmp_path / "source") as directory:
        grow(directory, 30)
        created = directory.create_snapshot()
    empty = created.path / "state" / "000008.log"
    empty.touch()
    files = (describe_file(empty), *created.manifest.files)
    return Snapshot(created.path, replace(created.manifest, files=files))


@pytest.fixture
def target(tmp_path: Path) -> Iterator[DataDirectory]:
    """Yield an empty node of the same cluster."""
    with opened(tmp_path / "target") as directory:
        join(directory)
        yield directory


def test_staged_files_become_an_installable_snapshot(
    source: Snapshot, target: DataDirectory
) -> None:
    staging = SnapshotStaging(target.snapshots, source.manifest)
    fill(source, staging)
    assert staging.missing_bytes == 0
    assert target.snapshots.all() == []
    snapshot = staging.finish()
    snapshot.verify()
    assert snapshot.manifest == source.manifest
    assert target.snapshots.all() == [snapshot]
    assert not target.snapshots.receiving_path().exists()
    target.install(snapshot)
    assert StateMachine(target.state).applied_index == 30


@pytest.mark.parametrize("protocol", [FAST_DIGEST_PROTOCOL - 1, FAST_DIGEST_PROTOCOL])
def test_files_have_the_checksum_that_all_members_can_verify(
    tmp_path: Path, target: DataDirectory, protocol: int
) -> None:
    with opened(tmp_path / "source") as directory:
        directory.bootstrap("c", replace(configuration(), protocol_version=protocol))
        grow(directory, 5)
        created = directory.create_snapshot()
    hash_of = xxh3_128 if protocol == FAST_DIGEST_PROTOCOL else sha256
    for file in created.manifest.files:
        assert file.checksum == hash_of(created.file_path(file).read_bytes()).hexdigest()
    staging = SnapshotStaging(target.snapshots, created.manifest)
    fill(created, staging)
    received = staging.finish()
    received.verify()
    largest = received.file_path(max(created.manifest.files, key=lambda file: file.size_bytes))
    largest.write_bytes(largest.read_bytes()[::-1])
    with pytest.raises(CorruptionError, match="does not match"):
        received.verify()


def test_flipped_byte_restarts_only_the_affected_file(
    source: Snapshot, target: DataDirectory
) -> None:
    staging = SnapshotStaging(target.snapshots, source.manifest)
    flipped: set[int] = set()
    rejected: list[str] = []
    positions: list[tuple[int, int]] = []
    expected: list[tuple[int, int]] = []
    for chunk in chunks(source, staging):
        file_index, is_first = staging.file, staging.offset == 0
        damaged = chunk
        if is_first and file_index not in flipped:
            flipped.add(file_index)
            damaged = bytes([chunk[0] ^ 1]) + chunk[1:]
        try:
            staging.write(damaged)
        except CorruptionError as error:
            rejected.append(error.path.name)
            positions.append((staging.file, staging.offset))
            expected.append((file_index, 0))
    assert rejected == [file.name for file in source.manifest.files if file.size_bytes]
    assert positions == expected

    staging.finish().verify()


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EDQUOT, errno.EIO])
def test_full_disk_is_distinguished_from_an_io_error(
    source: Snapshot, target: DataDirectory, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    staging = SnapshotStaging(target.snapshots, source.manifest)

    def fail(*_: object) -> int:
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr("anchor.storage.snapshots.os.write", fail)
    with pytest.raises(StorageError) as caught:
        fill(source, staging)
    assert isinstance(caught.value, DiskFullError) == (code != errno.EIO)
    staging.discard()
    assert not target.snapshots.receiving_path().exists()


def test_new_staging_replaces_an_earlier_one(source: Snapshot, target: DataDirectory) -> None:
    earlier = SnapshotStaging(target.snapshots, source.manifest)
    earlier.write(next(chunks(source, earlier)))
    later = SnapshotStaging(target.snapshots, source.manifest)
    assert (later.file, later.offset) == (0, 0) or not source.manifest.files[0].size_bytes
    fill(source, later)
    later.finish().verify()


def test_empty_file_with_a_wrong_checksum_is_rejected(
    source: Snapshot, target: DataDirectory
) -> None:
    files = tuple(
        file if file.size_bytes else replace(file, checksum="00" * 32)
        for file in source.manifest.files
    )
    with pytest.raises(CorruptionError, match="was corrupted in transit"):
        fill(source, SnapshotStaging(target.snapshots, replace(source.manifest, files=files)))


def test_staged_files_are_deleted_at_the_next_start(source: Snapshot, tmp_path: Path) -> None:
    path = tmp_path / "target"
    with opened(path) as directory:
        join(directory)
        staging = SnapshotStaging(directory.snapshots, source.manifest)
        staging.write(next(chunks(source, staging)))
    with opened(path) as directory:
        assert list((path / "snapshots").iterdir()) == []


@pytest.mark.parametrize("has_links", [True, False])
def test_a_received_snapshot_and_the_state_built_from_it_are_durable(
    source: Snapshot, target: DataDirectory, monkeypatch: pytest.MonkeyPatch, *, has_links: bool
) -> None:
    """The log is dropped next, and the old state is deleted."""
    syncs = SyncRecorder(monkeypatch)
    staging = SnapshotStaging(target.snapshots, source.manifest)
    fill(source, staging)
    snapshot = staging.finish()
    assert syncs.unsynced(snapshot.path) == []
    state = generation_path(target.path, 2)
    snapshot.materialize(state, table_linker(copying=not has_links))
    assert syncs.unsynced(state) == []
