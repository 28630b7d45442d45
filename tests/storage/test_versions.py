"""On-disk data carries its format version: older formats are read, and newer ones rejected."""

from __future__ import annotations

import tarfile
from dataclasses import replace
from pathlib import Path

import pytest

from anchor.fsm import StateMachine
from anchor.raft import Entry, EntryKind, HardState
from anchor.settings import VERSION
from anchor.storage import DataDirectory
from anchor.storage.directory import MARK_FILE
from anchor.storage.errors import UnsupportedFormatError
from anchor.storage.log import stable
from anchor.storage.log.stable import DIRECTORY_FORMAT
from tests.support.storage import old_formats
from tests.support.storage.builders import NODE_ID, configuration, opened

# The protocol of each archived directory, and the digest of its state after the whole log.
STORED = {
    1: (1, "742e070d4ac1587563c272c5d8a134af"),
    2: (5, "0d7205b36b0e45b909b7255b1413e598"),
    3: (6, "e8891aecb6546b68a2db9fcad0e9ecd3"),
    4: (7, "522f8e962aebf09969c20b52c87a5dc6"),
}


@pytest.mark.parametrize("format_version", range(1, DIRECTORY_FORMAT + 1))
def test_directory_of_every_past_format_is_read_completely(
    tmp_path: Path, format_version: int
) -> None:
    protocol_version, digest = STORED[format_version]
    members = configuration("node1", "node2", "node3")
    with tarfile.open(old_formats.archive(format_version)) as packed:
        packed.extractall(tmp_path, filter="data")
    with opened(tmp_path / NODE_ID) as directory:
        assert directory.identity.format_version == format_version
        assert directory.identity.node_id == NODE_ID
        assert directory.identity.cluster_id == old_formats.CLUSTER_ID
        log = directory.log
        assert log.hard_state() == old_formats.HARD_STATE
        assert (log.first_index(), log.last_index()) == (16, old_formats.COMMANDS + 1)
        assert (
            log.entries(16, log.last_index(), 1 << 20) == old_formats.commands(format_version)[14:]
        )
        snapshot = log.snapshot()
        assert snapshot is not None
        assert (snapshot.last_included_index, snapshot.last_included_term) == (25, 3)
        assert snapshot.configuration == replace(members, protocol_version=protocol_version)
        newest = directory.snapshots.newest(old_formats.CLUSTER_ID)
        assert newest is not None
        newest.verify()
        machine = StateMachine(directory.state)
        assert machine.applied_index >= 30
        machine.apply(log.entries(machine.applied_index + 1, log.last_index(), 1 << 20))
        record = machine.get(b"key3")
        assert record is not None
        assert (record.value, record.mod_index) == (old_formats.value_at(38, format_version), 38)
        assert machine.get(b"key5") is None  # entry 40 deleted it
        assert machine.digest.hex() == digest
        if format_version >= 4:
            assert directory.state.blob_files()
            replaced = machine.get_as_of(b"key1", 28)  # The stored history has its stub.
            assert replaced is not None
            assert replaced.value == old_formats.value_at(22, format_version)


def test_current_format_has_an_archive(tmp_path: Path) -> None:
    """When the format is raised, create its archive with ``old_formats``."""
    assert old_formats.archive(DIRECTORY_FORMAT).exists()
    old_formats.build(tmp_path / NODE_ID)  # the builder still works


def test_newer_directory_format_is_rejected_with_the_version_it_needs(
    tmp_path: Path,
) -> None:
    with opened(tmp_path / "d") as directory:
        newer = replace(directory.identity, format_version=DIRECTORY_FORMAT + 1, needs="9.8.7")
        directory.log.append([], None, {stable.IDENTITY: stable.encode_identity(newer)})
        directory.log.sync()
    with pytest.raises(UnsupportedFormatError) as caught:
        DataDirectory.open(tmp_path / "d", NODE_ID)
    line = str(caught.value)
    assert f"has format {DIRECTORY_FORMAT + 1}" in line
    assert f"anchor {VERSION} supports up to {DIRECTORY_FORMAT}" in line
    assert "use anchor 9.8.7 or newer" in line
    assert "\n" not in line


@pytest.mark.parametrize("record", [b"", b"5", b"{}", b"[" * 100_000, b'{"format": 1e999}'])
def test_malformed_identity_raises_only_value_error(record: bytes) -> None:
    with pytest.raises(ValueError, match=r"\S"):
        stable.decode_identity(record)


def test_sync_mark_of_a_newer_format_is_not_reported_as_damage(tmp_path: Path) -> None:
    with opened(tmp_path / "d"):
        pass
    mark = tmp_path / "d" / MARK_FILE
    mark.write_bytes(b"anchor-2" + mark.read_bytes()[8:] + b"more")
    with pytest.raises(UnsupportedFormatError, match="has a newer format"):
        DataDirectory.open(tmp_path / "d", NODE_ID)


def test_format_1_encodings_are_unchanged() -> None:
    entry = Entry(9, 258, EntryKind.COMMAND, b"payload")
    assert entry.encode() == b"\x01\0\0\0\0\0\0\x01\x02payload"
    vote = stable.encode_hard_state(HardState(258, "n1"))
    assert vote == b"\x01\0\0\0\0\0\0\x01\x02\x01n1"
    assert stable.encode_position(1, 2) == b"\x01" + bytes(7) + b"\x01" + bytes(7) + b"\x02"
    assert configuration("a").encode() == (
        b'{"format_version":1,"learners":[],"members":[{"address":"","http_address":"","id":"a",'
        b'"incarnation":0,"promote":false}],"voters":["a"],"voters_outgoing":[]}'
    )
