"""Backups of real directories are consistent, and restore to exactly the same state."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from anchor.backup import restore as restoring
from anchor.backup.file_format import BackupError, BackupReader, encode_backup
from anchor.backup.restore import restore
from anchor.conventions.protocols import BASE_PROTOCOL, NEWEST_PROTOCOL
from anchor.fsm import SetAccess, StateMachine
from anchor.fsm.encoding.records import CONFIGURATION_KEY, encode_configuration
from anchor.raft import Configuration, EntryKind, HardState, Member
from anchor.storage import DataDirectory, StorageError
from anchor.storage.directory import generation_path
from anchor.storage.errors import ForeignDirectoryError
from anchor.storage.hard_links import TableLinker
from tests.support.backup.samples import INITIAL, backup_of, drained, reader
from tests.support.fsm.entries import entry_of
from tests.support.storage.builders import copy_at_rest, opened
from tests.support.storage.snapshots import grow
from tests.support.syncs import SyncRecorder


@pytest.fixture
def content(tmp_path: Path) -> bytes:
    """Return a backup at entry 30."""
    with opened(tmp_path / "source") as directory:
        grow(directory, 30)
        backup = backup_of(directory)
        try:
            return drained(backup)
        finally:
            backup.close()


def test_backup_is_unaffected_by_later_writes_and_compactions(tmp_path: Path) -> None:
    with opened(tmp_path / "d") as directory:
        grow(directory, 30)
        before = list(directory.state.iterate(b""))
        backup = backup_of(directory)
        grow(directory, 60)
        directory.state.flush()
        directory.state.family().compact_range(None, None)
        result = reader(drained(backup))
        assert [record for batch in result.batches() for record in batch] == before
        assert result.header.last_included_index == 30
        assert list(directory.state.iterate(b"")) != before
        backup.close()
        backup.close()
        with pytest.raises(StorageError, match="was aborted"):
            backup.read()


def test_aborted_backup_does_not_keep_the_database_open(
    tmp_path: Path,
) -> None:
    with opened(tmp_path / "d") as directory:
        grow(directory, 30)
        backup = backup_of(directory)
        backup.read()
        backup.close()
    with opened(tmp_path / "d") as directory:
        assert StateMachine(directory.state).applied_index == 30


def test_the_restored_state_is_durable_before_the_log_refers_to_it(
    tmp_path: Path, content: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    syncs, was_durable = SyncRecorder(monkeypatch), []
    start_log = restoring._start_log

    def check_and_start_log(*arguments: Any) -> None:
        was_durable.append(syncs.has_durable_name(generation_path(tmp_path / "new", 2)))
        start_log(*arguments)

    monkeypatch.setattr(restoring, "_start_log", check_and_start_log)
    restore(reader(content), tmp_path / "new", INITIAL)
    assert was_durable == [True]


def test_permissions_are_restored_with_the_keys(tmp_path: Path) -> None:
    with opened(tmp_path / "source") as directory:
        grow(directory, 30)
        machine = StateMachine(directory.state)
        machine.apply([entry_of(31, SetAccess(0, ((b"user", b"rights"),)), has_revisions=True)])
        backup = backup_of(directory)
        restore(reader(drained(backup)), tmp_path / "new", INITIAL)
        backup.close()
    with opened(tmp_path / "new", "new1") as new:
        machine = StateMachine(new.state)
        assert (machine.access_version, machine.access()) == (1, {b"user": b"rights"})


def test_restore_reproduces_the_state_in_a_new_single_member_cluster(
    tmp_path: Path, content: bytes
) -> None:
    restore(reader(content), tmp_path / "new", INITIAL)
    with opened(tmp_path / "source") as source, opened(tmp_path / "new", "new1") as new:
        assert list(new.state.iterate(b"")) == list(source.state.iterate(b""))
        assert StateMachine(new.state).digest == StateMachine(source.state).digest
        assert new.identity.cluster_id == "cluster2"
        member = Member("new1", INITIAL.address, INITIAL.http_address, new.identity.incarnation)
        (entry,) = new.log.entries(31, 31, 1 << 20)
        assert (entry.kind, entry.term) == (EntryKind.CONFIGURATION, 2)
        assert Configuration.decode(entry.payload) == Configuration(
            {"new1": member}, frozenset({"new1"}), protocol_version=BASE_PROTOCOL
        )
        assert new.log.configuration_entries() == [entry]
        assert new.log.hard_state() == HardState(2, "new1")
        assert (new.log.first_index(), new.log.last_index()) == (31, 32)
        assert new.log.term(30) == 1
        snapshot = new.snapshots.newest("cluster2")
        assert snapshot is not None
        assert snapshot.metadata == new.log.snapshot()
        snapshot.verify()


@pytest.mark.system
def test_each_restore_gets_a_new_incarnation(tmp_path: Path, content: bytes) -> None:
    incarnations = set()
    for name in ("a", "b"):
        restore(reader(content), tmp_path / name, INITIAL)
        directory = DataDirectory.open(tmp_path / name, "new1")
        incarnations.add(directory.identity.incarnation)
        directory.close()
    assert len(incarnations) == 2


def test_restore_succeeds_without_space_for_a_snapshot_copy(
    tmp_path: Path, content: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(TableLinker, "_link", lambda _linker, tables, _directory: tables)
        patch.setattr(DataDirectory, "spare_bytes", lambda _directory: 0)
        restore(reader(content), tmp_path / "new", INITIAL)
    with opened(tmp_path / "new", "new1") as directory:
        assert directory.snapshots.all() == []
        assert directory.create_snapshot().metadata == directory.log.snapshot()


def test_corrupt_backup_leaves_an_empty_directory_that_can_be_restored_to(
    tmp_path: Path, content: bytes
) -> None:
    altered = content[:-1] + bytes([content[-1] ^ 1])
    with pytest.raises(BackupError, match=r"f\.backup: is damaged"):
        restore(reader(altered), tmp_path / "new", INITIAL)
    with opened(tmp_path / "new", "new1") as directory:
        assert directory.is_new
        assert directory.log.last_index() == 0
        assert not list(directory.state.iterate(b""))
    restore(reader(content), tmp_path / "new", INITIAL)
    with opened(tmp_path / "new", "new1") as directory:
        assert StateMachine(directory.state).applied_index == 30


@pytest.mark.parametrize("change", ["last_included_index", "last_included_term"])
def test_header_that_does_not_match_the_state_is_rejected(
    tmp_path: Path, content: bytes, change: str
) -> None:
    source = reader(content)
    records = [record for batch in source.batches() for record in batch]
    header = replace(source.header, **{change: 29})  # type: ignore[arg-type]
    with pytest.raises(BackupError, match="does not match its header"):
        restore(reader(b"".join(encode_backup(header, records))), tmp_path / "new", INITIAL)


def test_unreadable_configuration_is_rejected_and_allows_a_retry(
    tmp_path: Path, content: bytes
) -> None:
    source = reader(content)
    records = {key: record for batch in source.batches() for key, record in batch}
    records[CONFIGURATION_KEY] = encode_configuration(1, b'{"members" []}')
    corrupt = b"".join(encode_backup(source.header, sorted(records.items())))
    with pytest.raises(BackupError, match="cannot read its state"):
        restore(reader(corrupt), tmp_path / "new", INITIAL)
    restore(reader(content), tmp_path / "new", INITIAL)


def with_protocol(content: bytes, protocol_version: int) -> BackupReader:
    """Return a reader for the backup, changed to this protocol version."""
    source = reader(content)
    records = [record for batch in source.batches() for record in batch]
    changed = replace(source.header.configuration, protocol_version=protocol_version)
    header = replace(source.header, configuration=changed)
    return reader(b"".join(encode_backup(header, records)))


def test_restored_cluster_of_an_old_protocol_starts_at_the_base(
    tmp_path: Path, content: bytes
) -> None:
    restore(with_protocol(content, 2), tmp_path / "new", INITIAL)
    with opened(tmp_path / "new", "new1") as new:
        (entry,) = new.log.configuration_entries()
        assert Configuration.decode(entry.payload).protocol_version == BASE_PROTOCOL


def test_backup_of_a_newer_protocol_is_rejected_before_creating_anything(
    tmp_path: Path, content: bytes
) -> None:
    with pytest.raises(BackupError, match=f"uses protocol {NEWEST_PROTOCOL + 1}"):
        restore(with_protocol(content, NEWEST_PROTOCOL + 1), tmp_path / "new", INITIAL)
    assert not (tmp_path / "new").exists()


def test_state_with_an_unknown_record_format_is_rejected(tmp_path: Path, content: bytes) -> None:
    source = reader(content)
    records = [
        (key, b"\x09" + record[1:] if key == b"mapplied" else record)
        for batch in source.batches()
        for key, record in batch
    ]
    altered = b"".join(encode_backup(source.header, records))
    with pytest.raises(BackupError, match="cannot read its state"):
        restore(reader(altered), tmp_path / "new", INITIAL)


def test_non_empty_directory_is_rejected_and_unchanged(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "other").mkdir()
    (tmp_path / "other" / "notes.txt").write_text("mine")
    with pytest.raises(ForeignDirectoryError, match=r"is not empty: it holds 'notes\.txt'"):
        restore(reader(content), tmp_path / "other", INITIAL)
    with pytest.raises(ForeignDirectoryError, match="holds the data of node 'node1'"):
        restore(reader(content), tmp_path / "source", INITIAL)
    with opened(tmp_path / "source") as directory:
        assert StateMachine(directory.state).applied_index == 30
    (tmp_path / "file").write_text("mine")
    with pytest.raises(StorageError, match="Not a directory"):
        restore(reader(content), tmp_path / "file", INITIAL)


@pytest.mark.system
def test_file_system_root_or_never_joined_directory_counts_as_empty(
    tmp_path: Path, content: bytes
) -> None:
    (tmp_path / "root" / "lost+found").mkdir(parents=True)
    with opened(tmp_path / "new", "new1"):
        pass
    for name in ("root", "new"):
        restore(reader(content), tmp_path / name, INITIAL)
        with opened(tmp_path / name, "new1") as directory:
            assert StateMachine(directory.state).applied_index == 30


def test_crash_during_restore_leaves_a_new_or_a_complete_directory(
    tmp_path: Path, content: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    start_log = restoring._start_log

    def crash_around(*arguments: object) -> None:
        copy_at_rest(tmp_path / "new", tmp_path / "before")
        start_log(*arguments)  # type: ignore[arg-type]
        copy_at_rest(tmp_path / "new", tmp_path / "after")

    monkeypatch.setattr(restoring, "_start_log", crash_around)
    restore(reader(content), tmp_path / "new", INITIAL)
    with opened(tmp_path / "before", "new1") as directory:
        assert directory.is_new
        assert directory.log.hard_state() == HardState()
        assert [path.name for path in (tmp_path / "before" / "state").iterdir()] == ["00000001"]
    with opened(tmp_path / "after", "new1") as directory:
        assert directory.identity.cluster_id == "cluster2"
        assert StateMachine(directory.state).applied_index == 30
