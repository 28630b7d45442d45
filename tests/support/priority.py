"""Lets a process that must react in time get the CPU before the other tests."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

NICENESS = -10


def prioritize(process_id: int) -> None:
    """Raise the priority of a new session leader and its future children, if that is permitted."""
    with suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, process_id, NICENESS)
        # With autogroups, the niceness of a process only counts within its own session.
        Path(f"/proc/{process_id}/autogroup").write_text(str(NICENESS))
