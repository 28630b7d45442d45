"""A crash while RocksDB deletes obsolete write-ahead logs can leave any subset of them.

On ext4 with ``data=writeback``, such a log may also contain blocks that other files have reused.
"""

from __future__ import annotations

import random
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest

from anchor.raft import Entry
from anchor.storage import DataDirectory
from anchor.storage.log.sync_mark import SyncMark
from anchor.storage.rocksdb_files.framing import HEADER, masked_crc
from anchor.storage.rocksdb_files.manifest import current_manifest, read_manifest
from tests.support.storage.builders import as_after_a_crash, configuration, opened
from tests.support.storage.torn_tails import (
    PAGE_BYTES,
    STALE_MARK,
    append,
    assert_rejected_unchanged,
    newest_log,
)

Damage = Callable[[bytes], bytes]
TEXT = (b"another file's text\n" * PAGE_BYTES)[:PAGE_BYTES]
RECYCLED_RECORD = HEADER.pack(masked_crc(b"\5data"), 4, 5) + b"data"  # RocksDB would hang on it
DAMAGES: dict[str, Damage] = {
    "text": lambda log: TEXT + log[PAGE_BYTES:],
    "random": lambda log: random.Random(1).randbytes(len(log)),
    "hole": lambda log: bytes(PAGE_BYTES) + log[PAGE_BYTES:],
    "inside a record": lambda log: log[:PAGE_BYTES] + TEXT + log[2 * PAGE_BYTES :],
    "recycled": lambda log: RECYCLED_RECORD + log[len(RECYCLED_RECORD) :],
}
each_damage = pytest.mark.parametrize("damage", DAMAGES.values(), ids=DAMAGES)


class Crash(NamedTuple):
    """A directory with only synced entries, and the logs that RocksDB has deleted from it."""

    path: Path
    entries: list[Entry]
    deleted_logs: dict[str, bytes]

    def copy(self, path: Path, damage: Damage) -> Path:
        """Return a copy in which the deleted logs have returned with this damage."""
        shutil.copytree(self.path, path)
        for name, content in self.deleted_logs.items():
            (path / "raft.db" / name).write_bytes(damage(content))
        return path

    def assert_opens_whole(self, path: Path) -> None:
        with opened(path) as directory:
            assert not directory.warnings
            assert directory.log.entries(2, directory.log.last_index(), 1 << 30) == self.entries


@pytest.fixture(scope="module")
def crash(tmp_path_factory: pytest.TempPathFactory) -> Crash:
    """A restart has made one log obsolete, and a flush the one right before the live log."""
    root = tmp_path_factory.mktemp("obsolete")
    crash = Crash(root / "crashed", [], {})

    def write(directory: DataDirectory) -> dict[str, bytes]:
        for _ in range(3):
            crash.entries.append(append(directory, 9000))
            directory.log.sync()
        log = newest_log(directory.path)
        return {log.name: log.read_bytes()}

    with as_after_a_crash(root / "first", root / "second") as directory:
        directory.bootstrap("cluster", configuration())
        crash.deleted_logs.update(write(directory))
    with as_after_a_crash(root / "second", crash.path) as directory:
        write(directory)  # This log does not return, which leaves a gap.
        directory.log.flush()
        crash.deleted_logs.update(write(directory))
        directory.log.flush()
        write(directory)
    return crash


def test_a_gap_after_an_obsolete_log_is_not_damage(crash: Crash, tmp_path: Path) -> None:
    crash.assert_opens_whole(crash.copy(tmp_path / "copy", lambda log: log))


@each_damage
def test_damage_in_an_obsolete_log_is_ignored(crash: Crash, tmp_path: Path, damage: Damage) -> None:
    crash.assert_opens_whole(crash.copy(tmp_path / "copy", damage))


@each_damage
def test_the_same_damage_in_the_live_log_is_rejected(
    crash: Crash, tmp_path: Path, damage: Damage
) -> None:
    """The error names the live log, even if the sync mark is too old to prove the loss."""
    path = crash.copy(tmp_path / "copy", damage)
    live_log = newest_log(path)
    live_log.write_bytes(damage(live_log.read_bytes()))
    SyncMark.create(path / "synced", STALE_MARK)
    assert_rejected_unchanged(path, live_log.name)


def test_a_damaged_manifest_cannot_make_the_live_log_obsolete(crash: Crash, tmp_path: Path) -> None:
    path = crash.copy(tmp_path / "copy", DAMAGES["text"])
    manifest, number = current_manifest(path / "raft.db"), int(newest_log(path).stem)
    before, _, after = manifest.read_bytes().rpartition(bytes([10, number]))  # the oldest live log
    manifest.write_bytes(before + bytes([10, number | 64]) + after)
    parsed = read_manifest(manifest)
    assert parsed is not None
    assert parsed.oldest_log > number
    SyncMark.create(path / "synced", STALE_MARK)
    assert_rejected_unchanged(path, manifest.name)
