"""The data directory: its identity, its contents, and all-or-nothing opening."""

from __future__ import annotations

import errno
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from rocksdict import Options, Rdict, WriteBatch

from anchor.fsm import StateMachine
from anchor.raft import Entry, EntryKind, HardState
from anchor.storage import CorruptionError, DataDirectory, DiskFullError, StorageError
from anchor.storage import directory as module
from anchor.storage.errors import ForeignDirectoryError, LockedError, UnsupportedFormatError
from anchor.storage.log.raft_database import RaftBatch, RaftDatabase, WriteCounts
from anchor.storage.log.sync_mark import SyncMark
from tests.support.storage.builders import (
    NODE_ID,
    as_after_a_crash,
    configuration,
    copy_at_rest,
    entries,
    entry,
    opened,
    snapshot,
)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """Return the directory of a single-member cluster with 5 log entries."""
    path = tmp_path / "d"
    with opened(path) as directory:
        directory.bootstrap("cluster", configuration())
        directory.log.append(entries(2, 5))
        directory.log.sync()
    return path


def open_error(path: Path, kind: type[StorageError] = StorageError, node_id: str = NODE_ID) -> str:
    """Return the one-line error with which opening fails."""
    with pytest.raises(kind) as caught:
        DataDirectory.open(path, node_id)
    message = str(caught.value)
    assert "\n" not in message
    return message


def test_new_directory_is_private_and_has_an_incarnation_but_no_cluster(tmp_path: Path) -> None:
    path = tmp_path / "a" / "b"
    with opened(path) as directory:
        assert directory.is_new
        assert directory.identity.node_id == NODE_ID
        assert 0 < directory.identity.incarnation < 2**63
        assert directory.log.last_index() == 0
    assert path.stat().st_mode & 0o777 == 0o700


def test_each_directory_gets_its_own_incarnation(tmp_path: Path) -> None:
    incarnations = set()
    for name in "abc":
        directory = DataDirectory.open(tmp_path / name, NODE_ID)
        incarnations.add(directory.identity.incarnation)
        directory.close()
    assert len(incarnations) == 3


def test_identity_survives_a_stop_and_a_crash(tmp_path: Path) -> None:
    path, copy = tmp_path / "d", tmp_path / "copy"
    with opened(path) as directory:
        before = directory.identity
    with as_after_a_crash(path, copy) as directory:
        assert directory.identity == before
        directory.set_cluster_id("c")
    for location in (path, copy):
        with opened(location) as directory:
            assert directory.identity.incarnation == before.incarnation
            assert directory.identity.cluster_id == "c"
            assert not directory.is_new


def test_cluster_id_cannot_be_changed(path: Path) -> None:
    with opened(path) as directory:
        directory.set_cluster_id("cluster")
        with pytest.raises(ForeignDirectoryError, match="belongs to cluster cluster, not other"):
            directory.set_cluster_id("other")


def test_bootstrap_survives_a_crash(tmp_path: Path) -> None:
    with as_after_a_crash(tmp_path / "d", tmp_path / "copy") as directory:
        directory.bootstrap("c", configuration())
    with opened(tmp_path / "copy") as directory:
        first = Entry(1, 1, EntryKind.CONFIGURATION, configuration().encode())
        assert directory.log.configuration_entries() == [first]
        assert directory.log.hard_state() == HardState(1, None)
        assert directory.identity.cluster_id == "c"
        with pytest.raises(StorageError, match="cannot bootstrap a cluster"):
            directory.bootstrap("c", configuration())


def test_bootstrap_is_atomic(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "d"
    with opened(path) as directory:
        with monkeypatch.context() as patch:
            patch.setattr(directory.log, "sync", lambda: copy_at_rest(path, tmp_path / "written"))
            copy_at_rest(path, tmp_path / "before")
            directory.bootstrap("c", configuration())
        assert directory.log.last_index() == 1
    with opened(tmp_path / "before") as directory:
        assert directory.is_new
        directory.bootstrap("d", configuration())
    with opened(tmp_path / "written") as directory:
        assert directory.identity.cluster_id == "c"
        assert directory.log.last_index() == 1


@pytest.mark.system
def test_directory_is_locked_while_another_process_has_it_open(path: Path) -> None:
    program = (
        "import sys; from pathlib import Path; from anchor.storage import DataDirectory\n"
        f"d = DataDirectory.open(Path(sys.argv[1]), {NODE_ID!r}); print('open', flush=True)\n"
        "sys.stdin.read()"
    )
    command = [sys.executable, "-c", program, str(path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        assert other.stdout is not None
        assert other.stdout.readline() == b"open\n"
        holder = f"in use by process {other.pid} on {os.uname().nodename};"
        assert holder in open_error(path, LockedError)
        other.kill()
    with opened(path):
        assert f"in use by process {os.getpid()}" in open_error(path, LockedError)


def test_another_nodes_directory_is_rejected(path: Path) -> None:
    message = open_error(path, ForeignDirectoryError, "node2")
    assert f"{path}/raft.db: belongs to node 'node1', not to 'node2'" in message


def test_newer_format_is_rejected(path: Path) -> None:
    with opened(path) as directory:
        changes = RaftBatch(directory._database)
        changes.put(b"identity", json.dumps({"format": 99, "more": []}).encode())
        directory._database.write(changes)
    assert "use the version that wrote it" in open_error(path, UnsupportedFormatError)


@pytest.mark.costly
@pytest.mark.parametrize("identity", [b"", b"{}", b"[1]", b"\xff", b'{"format":"x"}'])
def test_malformed_identity_is_rejected(path: Path, identity: bytes) -> None:
    with opened(path) as directory:
        changes = RaftBatch(directory._database)
        changes.put(b"identity", identity)
        directory._database.write(changes)
    assert f"{path}/raft.db: " in open_error(path, CorruptionError)


def test_directory_with_only_foreign_files_is_rejected_and_unchanged(tmp_path: Path) -> None:
    (tmp_path / "thesis.tex").write_text("\\section{}")
    tmp_path.chmod(0o755)
    message = open_error(tmp_path, ForeignDirectoryError)
    assert message == (
        f"{tmp_path}: contains 'thesis.tex' and no anchor data; choose an empty directory"
    )
    assert [file.name for file in tmp_path.iterdir()] == ["thesis.tex"]
    assert tmp_path.stat().st_mode & 0o777 == 0o755


def test_lost_and_found_does_not_make_a_directory_non_empty(tmp_path: Path) -> None:
    (tmp_path / "lost+found").mkdir()
    with opened(tmp_path) as directory:
        assert directory.is_new


def test_file_as_the_directory_is_rejected_with_a_hint(tmp_path: Path) -> None:
    (tmp_path / "d").write_text("")
    assert f"{tmp_path / 'd'}: File exists; --dir must be" in open_error(tmp_path / "d")


@pytest.mark.parametrize(
    ("missing", "named"),
    [
        ("raft.db", "raft.db"),
        ("raft.db/CURRENT", "raft.db/CURRENT"),
        ("state", "state/00000001"),
        ("state/00000001", "state/00000001"),
        ("state/00000001/CURRENT", "state/00000001/CURRENT"),
        ("synced", "synced"),
    ],
)
def test_missing_component_is_named_and_not_recreated(path: Path, missing: str, named: str) -> None:
    removed = path / missing
    if removed.is_dir():
        shutil.rmtree(removed)
    else:
        removed.unlink()
    message = open_error(path, CorruptionError)
    assert message.startswith(f"{path / named}: is missing; stop using this copy")


def test_missing_raft_database_and_mark_are_detected_from_the_state(path: Path) -> None:
    with opened(path) as directory:
        StateMachine(directory.state).apply(directory.log.entries(1, 5, 1 << 20)[:1])
    shutil.rmtree(path / "raft.db")
    (path / "synced").unlink()
    assert f"{path}/raft.db: is missing" in open_error(path, CorruptionError)


STEPS = ("SyncMark.create", "RocksState", "RaftDatabase", "RaftBatch", "sync_directory")


class PowerCutError(Exception):
    """Simulates a power cut."""


@pytest.mark.costly
@pytest.mark.parametrize("step", range(7))
def test_creation_interrupted_after_any_step_starts_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: int
) -> None:
    calls = 0

    def counted(original: Callable[..., object]) -> Callable[..., object]:
        def call(*arguments: object, **options: object) -> object:
            nonlocal calls
            calls += 1
            if calls > step:
                raise PowerCutError
            return original(*arguments, **options)

        return call

    with monkeypatch.context() as patch:
        for name in STEPS:
            owner = getattr(module, name.split(".")[0]) if "." in name else module
            attribute = name.split(".")[-1]
            patch.setattr(owner, attribute, counted(getattr(owner, attribute)))
        with pytest.raises(PowerCutError):
            DataDirectory.open(tmp_path / "d", NODE_ID)
    with opened(tmp_path / "d") as directory:
        assert directory.is_new
        directory.bootstrap("c", configuration())
    with opened(tmp_path / "d") as directory:
        assert directory.log.last_index() == 1


def test_creation_interrupted_within_a_step_starts_over(tmp_path: Path) -> None:
    """The cases are an empty sync mark, and a database without its column families."""
    path = tmp_path / "d"
    path.mkdir()
    (path / "synced").touch()
    with opened(path) as directory:
        assert directory.is_new
    shutil.rmtree(path / "raft.db")
    Rdict(str(path / "raft.db"), Options(raw_mode=True)).close()
    SyncMark.create(path / "synced", WriteCounts())
    with opened(path) as directory:
        assert directory.is_new


def applied(directory: DataDirectory, last_index: int) -> None:
    """Apply entries that are not in the log."""
    machine = StateMachine(directory.state)
    machine.apply([Entry(i, 1, EntryKind.NOOP, b"") for i in range(1, last_index + 1)])


def test_state_ahead_of_its_log_is_rejected(path: Path) -> None:
    """Only durable entries are applied, so the log must have lost its end."""
    with opened(path) as directory:
        applied(directory, 6)
    message = open_error(path, CorruptionError)
    assert message.startswith(f"{path}/raft.db: ends at entry 5, but entry 6 was applied")


def test_state_behind_its_log_is_rejected(path: Path) -> None:
    with opened(path) as directory:
        applied(directory, 2)
        directory.log.record_snapshot(snapshot(4))
        directory.log.drop_prefix(4)
    message = open_error(path, CorruptionError)
    assert message.startswith(f"{path}/state/00000001: is at entry 2, but the log starts at 5")


def test_state_of_a_newer_version_is_rejected(path: Path) -> None:
    with opened(path) as directory:
        directory.state.write({b"mapplied": b"\x02"})
    assert f"{path}/state/00000001: the applied record" in open_error(path, CorruptionError)


def tamper(path: Path, write: Callable[[WriteBatch, RaftDatabase], None]) -> None:
    """Change the Raft database directly, bypassing anchor's checks."""
    with opened(path) as directory:
        batch = WriteBatch(raw_mode=True)
        write(batch, directory._database)
        directory._database._rocks.write(batch)


@pytest.mark.parametrize(
    ("index", "expected"),
    [(1, "entry 1 is missing"), (3, "entry 3 is missing")],
)
def test_gap_in_the_log_is_rejected(path: Path, index: int, expected: str) -> None:
    tamper(path, lambda batch, database: batch.delete(index.to_bytes(8), database.log_handle))
    assert f"{path}/raft.db: {expected}" in open_error(path, CorruptionError)


@pytest.mark.costly
@pytest.mark.parametrize(
    ("key", "record", "expected"),
    [
        (b"hard_state", b"\x01" + bytes(9), "the last entry is of term 1, the current term is 0"),
        (b"hard_state", b"\x01", "a record of 1 byte, not 10"),
        (b"hard_state", b"\x02" + bytes(9), "a record of format 2"),
        (b"hard_state", b"\x01" + bytes(9) + b"node2", "a candidate id without a vote"),
        (b"compacted", b"\x01" + bytes(7) + b"\x03" + bytes(8), "with no snapshot before it"),
        (b"compacted", b"\x01" + bytes(7) + b"\x09" + bytes(8), "ends at 5, but starts at 10"),
        (b"generation", b"\x01", "a record of 1 byte"),
        (b"configuration/" + (9).to_bytes(8), b"", "configuration entry 9 is missing"),
    ],
)
def test_invalid_stable_records_are_rejected(
    path: Path, key: bytes, record: bytes, expected: str
) -> None:
    tamper(path, lambda batch, database: batch.put(key, record, database.stable_handle))
    message = open_error(path, CorruptionError)
    assert message.startswith(f"{path}/raft.db: ")
    assert expected in message


def test_free_bytes_is_within_the_disk_size(tmp_path: Path) -> None:
    with opened(tmp_path / "d") as directory:
        assert 0 < directory.free_bytes() <= shutil.disk_usage(tmp_path).total


def test_malformed_entry_raises_when_read(path: Path) -> None:
    tamper(path, lambda batch, database: batch.put((3).to_bytes(8), b"\x09", database.log_handle))
    with opened(path) as directory:
        with pytest.raises(CorruptionError, match=r"raft\.db: entry 3"):
            directory.log.entries(1, 5, 1 << 20)
        with pytest.raises(CorruptionError, match=r"raft\.db: entry 3"):
            directory.log.term(3)
        assert directory.log.entries(4, 5, 1 << 20) == [entry(4), entry(5)]


def test_full_disk_during_creation_is_reported_as_full_and_allows_a_retry(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:

    def fill(directory: Path) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), directory)

    with monkeypatch.context() as patch:
        patch.setattr(module, "sync_ancestors", fill)
        with pytest.raises(DiskFullError, match=r"no space left on the disk; free some$"):
            DataDirectory.open(tmp_path / "new", NODE_ID)
    DataDirectory.open(tmp_path / "new", NODE_ID).close()
