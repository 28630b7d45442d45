"""Dumps data directories: ``python …/contents.py PATH ID [PATH ID …]``.

The script runs with the packages of any version, and equal directories must give equal output: one
JSON line per item, with bytes in hexadecimal. It opens the directories as a node does and so
modifies them; pass copies.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from anchor.fsm import StateMachine
from anchor.raft import SnapshotMetadata
from anchor.storage import DataDirectory, RocksState

ALL_BYTES = 1 << 40


def contents(directory: DataDirectory) -> Iterator[tuple[object, ...]]:
    """Yield the identity, hard state, log entries, snapshots and the resulting state."""
    identity, log = directory.identity, directory.log
    yield "identity", identity.node_id, identity.incarnation, identity.cluster_id
    yield "hard state", log.hard_state().term, log.hard_state().voted_for
    entries = log.entries(log.first_index(), log.last_index(), ALL_BYTES)
    for entry in entries:
        yield "entry", entry.index, entry.term, entry.kind.name, entry.payload.hex()
    if (log_snapshot := log.snapshot()) is not None:
        yield "snapshot of the log", *describe_snapshot(log_snapshot)
    for snapshot in directory.snapshots.all():
        snapshot.verify()
        yield "snapshot", *describe_snapshot(snapshot.metadata)
        with closing(RocksState(snapshot.path / "state", read_only=True)) as state:
            yield from records("of the snapshot", state)
    machine = StateMachine(directory.state)
    machine.apply([entry for entry in entries if entry.index > machine.applied_index])
    getattr(machine, "flush" if hasattr(machine, "flush") else "write_out")()  # renamed in 0.3.0
    yield from records("of the state", directory.state)


def describe_snapshot(metadata: SnapshotMetadata) -> tuple[object, ...]:
    """Return a snapshot's log position and membership."""
    return (
        metadata.last_included_index,
        metadata.last_included_term,
        metadata.configuration_index,
        metadata.configuration.encode().hex(),
    )


def records(what: str, state: RocksState) -> Iterator[tuple[object, ...]]:
    """Yield every stored record in hexadecimal."""
    for key, record in state.iterate(b""):
        yield "record", what, key.hex(), record.hex()


def main() -> None:
    """Dump the directories named on the command line."""
    for path, node_id in zip(sys.argv[1::2], sys.argv[2::2], strict=True):
        directory = DataDirectory.open(Path(path), node_id)
        with closing(directory):
            for found in contents(directory):
                print(json.dumps(found))


if __name__ == "__main__":
    main()
