"""Backup files and data directories from which tests restore."""

from __future__ import annotations

import io
from pathlib import Path

from anchor.backup.file_format import BackupHeader, BackupReader, encode_backup
from anchor.backup.file_writer import Backup
from anchor.backup.restore import InitialMember
from anchor.fsm import StateMachine
from anchor.raft import Configuration, Entry, EntryKind, HardState, Member
from anchor.storage import DataDirectory
from tests.support.fsm.entries import command, put
from tests.support.storage.builders import configuration, opened

HEADER = BackupHeader(
    cluster_id="c",
    node_id="node1",
    last_included_index=7,
    last_included_term=2,
    configuration=configuration("node1", "node2"),
    configuration_index=3,
    digest="00" * 16,
    created="2026-01-02T03:04:05Z",
    version="0.1.0",
)
RECORDS = [(b"k%d" % number, b"v" * number) for number in range(9)]
ADDRESSES = {f"node{number}": f"127.0.0.1:700{number}" for number in (1, 2, 3)}
INITIAL = InitialMember("new1", "127.0.0.1:7001", "127.0.0.1:8001", "cluster2")


def written(records: list[tuple[bytes, bytes]], part_bytes: int = 20) -> bytes:
    """Encode a complete backup."""
    return b"".join(encode_backup(HEADER, records, part_bytes))


def three_members(directory: DataDirectory) -> Configuration:
    """Return a configuration of three voters that includes this node."""
    members = {
        name: Member(name, address, address.replace(":7", ":8"), incarnation=number)
        for number, (name, address) in enumerate(ADDRESSES.items(), 1)
    }
    own = directory.identity
    members[own.node_id] = Member(
        own.node_id,
        ADDRESSES[own.node_id],
        ADDRESSES[own.node_id].replace(":7", ":8"),
        own.incarnation,
    )
    return Configuration(members, frozenset(members))


def follower(path: Path, node_id: str = "node1", last_index: int = 20) -> None:
    """Create the directory of a follower in term 4 that has applied ten entries."""
    with opened(path, node_id) as directory:
        directory.set_cluster_id("old")
        payload = three_members(directory).encode()
        written = [Entry(1, 1, EntryKind.CONFIGURATION, payload)]
        written += [command(i, put(b"k", b"%d" % i)) for i in range(2, last_index + 1)]
        directory.log.append(written, HardState(4, "node2"))
        directory.log.sync()
        StateMachine(directory.state).apply(written[:10])


def backup_of(directory: DataDirectory) -> Backup:
    """Start a backup."""
    return Backup(
        directory.state, directory.identity, created="now", version="0", requires_tls=False
    )


def drained(backup: Backup) -> bytes:
    """Read a backup to its end."""
    return b"".join(iter(backup.read, b""))


def reader(content: bytes) -> BackupReader:
    """Return a reader for the backup."""
    return BackupReader(io.BytesIO(content).read, "f.backup")
