"""Archived data directories of each format, which every later version must open.

``python -m tests.support.storage.old_formats`` writes the archive of the current format, once.
Archives of older formats never change.
"""

from __future__ import annotations

import tarfile
import tempfile
from dataclasses import replace
from pathlib import Path

import pytest

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.fsm import (
    FAST_DIGEST_SUFFIX,
    StateMachine,
    encode_batch,
    encode_delete,
    encode_put,
    revisions_suffix,
)
from anchor.raft import Entry, EntryKind, HardState
from anchor.storage import DataDirectory
from anchor.storage.log.stable import DIRECTORY_FORMAT
from tests.support.storage.builders import NODE_ID, configuration, copy_at_rest, opened

CLUSTER_ID = "old"
COMMANDS = 40  # entries 2 to 41, in terms 2 and 3
HARD_STATE = HardState(4, "node2")
each_protocol = pytest.mark.parametrize(("protocol", "expected"), [(4, 1), (5, 2), (6, 3), (7, 4)])


def archive(format_version: int) -> Path:
    """Return the path of this format's archive."""
    return Path(__file__).with_name(f"format_{format_version}.tar.xz")


def value_at(index: int, format_version: int) -> bytes:
    """Return the value of an entry. From format 4 on, every other one is in a blob file."""
    return b"value%d" % index * (1000 if format_version >= 4 and index % 2 == 0 else 1)


def commands(format_version: int = DIRECTORY_FORMAT) -> list[Entry]:
    """Return the entries after the first. Most put a key, and some delete one."""
    built = []
    for index in range(2, COMMANDS + 2):
        command = encode_put(b"key%d" % (index % 7), value_at(index, format_version))
        if index % 10 == 0:
            command = encode_delete(b"key%d" % (index % 7))
        payload = encode_batch(7, index, [command])
        if format_version >= 4:
            payload += revisions_suffix(1) + FAST_DIGEST_SUFFIX
        built.append(Entry(index, 2 if index < 20 else 3, EntryKind.COMMAND, payload))
    return built


def build(path: Path) -> None:
    """Create a directory with a snapshot, a state, a log and a vote."""
    with opened(path) as directory:
        members = configuration("node1", "node2", "node3")
        directory.bootstrap(CLUSTER_ID, replace(members, protocol_version=NEWEST_PROTOCOL))
        log = directory.log
        machine = StateMachine(directory.state)
        log.append(commands(), HARD_STATE)
        log.sync()
        machine.apply(log.entries(1, 25, 1 << 20))
        snapshot = directory.create_snapshot()
        log.record_snapshot(snapshot.metadata)
        log.drop_prefix(15)
        machine.apply(log.entries(26, 30, 1 << 20))
        directory.state.flush()
        machine.apply(log.entries(31, 35, 1 << 20))  # lost, as nothing flushes it
        log.sync()
        copy_at_rest(path, path.with_name("copy"))


def main() -> None:
    """Write the archive, unless there is one."""
    target = archive(DIRECTORY_FORMAT)
    if target.exists():
        raise SystemExit(f"{target} already exists and must not change")
    with tempfile.TemporaryDirectory() as temporary, tarfile.open(target, "w:xz") as packed:
        build(Path(temporary) / NODE_ID)
        packed.add(Path(temporary) / "copy", NODE_ID, filter=_without_info_logs)


def _without_info_logs(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Omit RocksDB's info logs, and clear the file owners."""
    if Path(member.name).name.startswith("LOG"):
        return None
    member.uid = member.gid = member.mtime = 0
    member.uname = member.gname = ""
    return member


if __name__ == "__main__":
    main()


def enabling(protocol: int, index: int = 1) -> Entry:
    """Return a configuration entry that enables the protocol."""
    members = replace(configuration(), protocol_version=protocol)
    return Entry(index, 1, EntryKind.CONFIGURATION, members.encode())


def bootstrap(directory: DataDirectory, protocol: int) -> None:
    """Bootstrap a cluster with the protocol and apply its first entry."""
    directory.bootstrap("c", replace(configuration(), protocol_version=protocol))
    StateMachine(directory.state).apply([enabling(protocol)])


def stored_format(path: Path, node_id: str = NODE_ID) -> int:
    """Return the format that the closed directory has on disk."""
    with opened(path, node_id) as directory:
        return directory.identity.format_version
