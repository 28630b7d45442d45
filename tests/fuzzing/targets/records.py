"""Stored records that a node reads back, which another version may have written.

RocksDB and the manifest's checksum protect against corruption, but not against a newer format. An
input is a byte that selects the parser, followed by the record.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from anchor.backup.file_format import BackupHeader
from anchor.fsm import FsmError, StateMachine
from anchor.raft import Configuration, Entry, EntryKind, HardState
from anchor.storage import SnapshotManifest, StorageError, checked_file
from anchor.storage.log import stable
from anchor.storage.snapshot_manifest import _checksum, decode_manifest
from tests.fuzzing.target import Target, kind_of
from tests.fuzzing.targets.batches import machine
from tests.support.backup.samples import HEADER
from tests.support.fsm.stores import DictStore
from tests.support.storage.builders import configuration, snapshot

MANIFEST = SnapshotManifest("c", snapshot(9), (checked_file("000009.sst", 99, "5" * 64),)).encode()


class Reader(NamedTuple):
    """A parser, a valid input for it, and its declared error."""

    read: Callable[[bytes], object]
    example: bytes
    declared: type[Exception]


def _manifest_with_right_checksum(encoded: bytes) -> object:
    try:
        fields = json.loads(encoded)
        fields.pop("checksum", None)
        fields["checksum"] = _checksum(fields)
        encoded = json.dumps(fields).encode()
    except AttributeError, TypeError, ValueError, RecursionError:
        pass
    return decode_manifest(Path("m"), encoded)


def _state_with(key: bytes) -> Callable[[bytes], object]:
    """Return a parser that loads a state in which the record at ``key`` is replaced."""

    def read(record: bytes) -> object:
        store = DictStore({**_STATE, key: record})
        state_machine = StateMachine(store)
        return state_machine.get(key[1:]) if key[:1] == b"k" else state_machine

    return read


_STATE = dict(machine()._store.iterate(b""))
READERS = [
    Reader(
        stable.decode_identity, stable.encode_identity(stable.Identity("n", 5, "c")), ValueError
    ),
    Reader(stable.decode_hard_state, stable.encode_hard_state(HardState(5, "n")), ValueError),
    Reader(stable.decode_position, stable.encode_position(5, 6), ValueError),
    Reader(stable.decode_snapshot, stable.encode_snapshot(snapshot(5)), ValueError),
    Reader(stable.decode_generation, stable.encode_generation(5), ValueError),
    Reader(Configuration.decode, configuration("n1", "n2").encode(), ValueError),
    Reader(lambda b: Entry.decode(5, b), Entry(5, 1, EntryKind.NOOP, b"x").encode(), ValueError),
    Reader(BackupHeader.decode, HEADER.encode(), ValueError),
    Reader(lambda b: decode_manifest(Path("m"), b), MANIFEST, StorageError),
    Reader(_manifest_with_right_checksum, MANIFEST, StorageError),
    *(Reader(_state_with(key), record, FsmError) for key, record in _STATE.items()),
]


@contextmanager
def open_target(_recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with a record of each kind as seeds."""
    seeds = [bytes([number]) + reader.example for number, reader in enumerate(READERS)]
    yield Target(fuzz, seeds, head_bytes=1)


def fuzz(data: bytes) -> set[str]:
    """Parse a record. Declared: the one error that each parser documents."""
    if not data:
        return set()
    number = data[0] % len(READERS)
    reader = READERS[number]
    try:
        reader.read(data[1:])
    except reader.declared as error:
        return {f"{number}: {kind_of(error)}"}
    return {f"{number}"}
