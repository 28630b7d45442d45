"""Builders for entries, configurations and directories."""

from __future__ import annotations

import random
import shutil
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from anchor.fsm import StateMachine, encode_batch, encode_put
from anchor.fsm.encoding.records import CONFIGURATION_KEY, encode_configuration
from anchor.raft import Configuration, Entry, EntryKind, HardState, Member, SnapshotMetadata
from anchor.storage import DataDirectory
from anchor.storage.hard_links import TableLinker

NODE_ID = "node1"


def configuration(*voters: str) -> Configuration:
    """Make a configuration of these voters."""
    names = voters or (NODE_ID,)
    return Configuration(members={name: Member(name) for name in names}, voters=frozenset(names))


def with_protocol(version: int) -> dict[bytes, bytes]:
    """Return the change that gives a state this protocol."""
    payload = replace(configuration("a"), protocol_version=version).encode()
    return {CONFIGURATION_KEY: encode_configuration(1, payload)}


def entry(index: int, term: int = 1, kind: EntryKind = EntryKind.COMMAND) -> Entry:
    """Make an entry whose payload depends on its index and term."""
    if kind is EntryKind.CONFIGURATION:
        return Entry(index, term, kind, configuration(f"n{index}").encode())
    return Entry(index, term, kind, random.Random(index * 1000 + term).randbytes(30))


def entries(low: int, high: int, term: int = 1) -> list[Entry]:
    """Make the entries from ``low`` to ``high``."""
    return [entry(index, term) for index in range(low, high + 1)]


def snapshot(index: int, term: int = 1) -> SnapshotMetadata:
    """Make the metadata of a snapshot up to this index."""
    return SnapshotMetadata(index, term, configuration(), min(index, 1))


def table_linker(spare_bytes: int = 1 << 40, *, copying: bool = False) -> TableLinker:
    """Make a table linker with this much space for copies."""
    linker = TableLinker(lambda: spare_bytes, deque())
    linker.is_copying = copying  # as after a failed link
    return linker


@contextmanager
def opened(path: Path, node_id: str = NODE_ID) -> Iterator[DataDirectory]:
    """Open a directory for the duration of the block."""
    directory = DataDirectory.open(path, node_id, rng=random.Random(1))
    try:
        yield directory
    finally:
        directory.close()


@contextmanager
def as_after_a_crash(path: Path, copy: Path) -> Iterator[DataDirectory]:
    """Open a directory; after the block, ``copy`` holds what killing the process would leave.

    That includes everything written to files, but nothing that a clean shutdown would write.
    """
    with opened(path) as directory:
        yield directory
        copy_at_rest(path, copy)


def copy_at_rest(path: Path, copy: Path) -> None:
    """Copy an open directory, retrying until RocksDB's threads change no file during the copy."""
    while True:
        before = _listing(path)
        with suppress(shutil.Error):
            shutil.copytree(path, copy)
            if _listing(path) == before:
                return
        shutil.rmtree(copy)


def _listing(path: Path) -> dict[Path, int]:
    """Return the sizes of all files except RocksDB's info logs."""
    sizes = {}
    for file in path.rglob("*"):
        with suppress(FileNotFoundError):
            if not file.name.startswith("LOG"):
                sizes[file] = file.stat().st_size
    return sizes


def fill(directory: DataDirectory, low: int, high: int) -> None:
    """Append, sync and apply entries."""
    machine = StateMachine(directory.state)
    machine.apply(directory.log.entries(machine.applied_index + 1, low - 1, 1 << 30))
    for index in range(low, high + 1):
        term = 1 + index // 50
        commands = [
            encode_put(b"key%d" % (index * 7 % 900 + offset), random.Random(index).randbytes(60))
            for offset in range(3)
        ]
        entry = Entry(index, term, EntryKind.COMMAND, encode_batch(1, index, commands))
        directory.log.append([entry], HardState(term, None) if index % 50 == 0 else None)
        directory.log.sync()
        machine.apply([entry])
