"""Starts a node like ``python -m anchor``, with a core that records its steps.

``FILE_UNDER_TEST`` may name this file. Each process writes its steps to its own file in the
directory ``RECORD_INTO``. All processes on a machine share the monotonic clock, so sorting by time
preserves causality between nodes.
"""

from __future__ import annotations

import json
import os
import sys
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent


class FileJournal:
    """A journal that survives ``kill -9``: each step is written before it has any effect."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._file = -1

    def __call__(self, by: str, action: str, **fields: object) -> None:
        """Append a step. The file is opened lazily, because the node runs in a forked process."""
        if self._file < 0:
            path = f"{self._directory}/{os.getpid()}.jsonl"
            self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        os.write(self._file, json.dumps([time.monotonic_ns(), by, action, fields]).encode() + b"\n")


def main() -> int:
    """Substitute the recording classes before anything else imports the real ones."""
    sys.path[0] = str(ROOT)
    import anchor.raft  # noqa: PLC0415 - needs the path set above
    from anchor.replica import replica  # noqa: PLC0415 - the same
    from tests.tla.recording import RecordedReplica  # noqa: PLC0415 - the same
    from tests.tla.witness_recording import RecordedWitnessCore  # noqa: PLC0415 - the same

    RecordedWitnessCore.journal = FileJournal(os.environ["RECORD_INTO"])
    anchor.raft.Raft = RecordedWitnessCore  # type: ignore[misc]  # replaced on purpose
    replica.Replica = RecordedReplica  # type: ignore[misc]  # the same
    from anchor.__main__ import main as start  # noqa: PLC0415 - must see the substitutes

    return start()


if __name__ == "__main__":
    sys.exit(main())
