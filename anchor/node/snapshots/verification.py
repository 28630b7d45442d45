"""Verifies RocksDB's checksums in a snapshot while the node keeps serving."""

from __future__ import annotations

from typing import TYPE_CHECKING

import gevent

from anchor.storage.snapshots import STATE
from anchor.storage.state.checksums import verify_in_steps

if TYPE_CHECKING:
    from pathlib import Path


def verify_checksums(snapshot: Path) -> None:
    """Verify the snapshot in this directory. Blocks this greenlet; raises StorageError."""
    steps = verify_in_steps(snapshot / STATE)
    while gevent.get_hub().threadpool.apply(lambda: next(steps, None)):
        pass
