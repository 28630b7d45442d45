"""Uses a data directory while each sync of its flushes hangs in turn; needs ``gated_syncs.c``.

A call that waits for the hung sync never returns, because only this thread can release the sync.
"""

from __future__ import annotations

import os
import select
import sys
from pathlib import Path

from anchor.node.diskspace.monitor import DirectoryLoad
from anchor.raft import Entry, EntryKind, HardState
from anchor.replica.back_pressure import FULL_BACKLOG
from anchor.storage import DataDirectory

SYNCS = 12  # more than one flush makes


def use(directory: DataDirectory, database: str, value: bytes) -> None:
    """Write the value to one database, and make the other calls of an event loop."""
    log, state = directory.log, directory.state
    if database == "log":
        log.append([Entry(log.last_index() + 1, 1, EntryKind.COMMAND, value)], HardState(1))
        log.entries(1, 1, 0)
    else:
        state.write({b"k" + os.urandom(8): value})
        state.get(next(state.iterate(b"k"))[0])
    directory.spare_bytes()
    DirectoryLoad(directory).backlog()


def main(path: Path, database: str) -> None:
    """Fill the backlog while the first sync hangs, then release one sync after the other."""
    directory = DataDirectory.open(path, "node1")
    (entered, entering), (released, releasing) = os.pipe(), os.pipe()
    os.environ["SYNC_GATE"] = f"{entering} {released}"
    load, value = DirectoryLoad(directory), os.urandom(1 << 20)
    assert load.backlog() == 0
    for _ in range(64):
        use(directory, database, value)
    assert load.backlog() >= FULL_BACKLOG
    for _ in range(SYNCS):
        while not select.select([entered], [], [], 0.05)[0]:
            use(directory, database, value)  # until another flush begins
        os.read(entered, 1)
        use(directory, database, value)
        os.write(releasing, b"x")
    os.write(releasing, bytes(4096))
    directory.log.reclaim()
    directory.state.flush()
    assert load.backlog() < 1
    directory.close()


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
