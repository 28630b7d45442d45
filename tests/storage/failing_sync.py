"""A process that syncs its log to a failing disk, and prints the result.

It needs ``tests/support/cluster/shims/fsync_faults.c`` preloaded.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

from anchor.raft import HardState
from anchor.storage import DataDirectory
from anchor.storage.errors import SyncError
from tests.support.storage.builders import NODE_ID, entry


def main(path: Path) -> None:
    """Open a directory, then make fsync fail."""
    log = DataDirectory.open(path, NODE_ID).log
    log.append([entry(1)], HardState(1))
    Path(os.environ["FSYNC_FAULT"]).write_text("fail")
    try:
        log.sync()
    except SyncError as error:
        print(error)
    else:
        print("the sync succeeded")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
    sys.stdout.flush()
    os._exit(0)  # the directory cannot be closed cleanly any more
