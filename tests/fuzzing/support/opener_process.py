"""A helper process that opens data directories and reports their contents. It may crash.

It reads lines of the form ``open PATH`` or ``install PATH``; the latter first installs the
directory's snapshot. It responds to each with a JSON object that has one of ``holds`` (a digest of
the contents), ``rejected`` (the message of a StorageError) or ``failed`` (any other traceback).
"""

from __future__ import annotations

import hashlib
import json
import sys
import traceback
from pathlib import Path

from anchor.fsm import StateMachine
from anchor.storage import DataDirectory, StorageError
from anchor.storage.log.stable import encode_snapshot
from tests.support.storage.builders import NODE_ID


def digest_of(directory: DataDirectory) -> str:
    """Apply the rest of the log, verify all snapshots, and return a digest of everything."""
    log, machine = directory.log, StateMachine(directory.state)
    last = log.last_index()
    if machine.applied_index < last:
        machine.apply(log.entries(machine.applied_index + 1, last, 1 << 30))
    for snapshot in directory.snapshots.all():
        snapshot.verify()
    entries = log.entries(log.first_index(), last, 1 << 30) if log.first_index() <= last else []
    metadata = log.snapshot()
    before = b"" if metadata is None else encode_snapshot(metadata)
    contents = (directory.identity, log.hard_state(), before, entries)
    digest = hashlib.sha256(repr(contents).encode())
    for key, record in directory.state.iterate(b""):
        digest.update(b"%d %d " % (len(key), len(record)) + key + record)
    return digest.hexdigest()


def open_and_read(path: Path, *, install: bool) -> dict[str, str]:
    """Open a directory and return the result object."""
    try:
        directory = DataDirectory.open(path, NODE_ID)
        try:
            if install:
                directory.install(directory.snapshots.all()[0])
            return {"holds": digest_of(directory)}
        finally:
            directory.close()
    except StorageError as error:
        return {"rejected": str(error), "kind": type(error).__name__}
    except Exception:  # noqa: BLE001 - any other exception is a finding
        return {"failed": traceback.format_exc()}


def main() -> None:
    """Handle one command per line."""
    for line in sys.stdin:
        command, _, path = line.rstrip("\n").partition(" ")
        print(json.dumps(open_and_read(Path(path), install=command == "install")), flush=True)


if __name__ == "__main__":
    main()
