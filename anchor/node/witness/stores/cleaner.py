"""Removes files in the background, because a removal can wait for a host that has died.

An NFS 4 server lets nobody rename or unlink a file until every host has returned its delegation on
it, or that host's lease has expired (RFC 8881, section 10.4.4). Linux's leases last 90 s.

Meanwhile the caller's kernel locks the directory that holds the file. One thread performs all
removals, because an ``rmdir`` that waited for this lock would hold the lock of the parent, too.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import deque
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

MAX_PENDING = 64
BLOCKED_SECONDS = 2.0  # nobody waits for a removal that has taken this long


class Cleaner:
    """Runs removals in order. Any of them may fail, be dropped, or end with the process."""

    def __init__(self) -> None:
        self._pending: deque[Callable[[], None]] = deque(maxlen=MAX_PENDING)
        self._changed = threading.Condition()
        self._started_at: float | None = None  # of the running removal

    def submit(self, removal: Callable[[], None]) -> None:
        """Queue a removal without waiting. A full queue drops its oldest."""
        with self._changed:
            self._pending.append(removal)
            if self._started_at is None:
                threading.Thread(target=self._run, daemon=True).start()
                self._started_at = time.monotonic()

    def wait(self) -> None:
        """Wait until all removals have ended, or one of them is blocked."""
        with self._changed:
            while self._started_at is not None:
                if not self._changed.wait(self._started_at + BLOCKED_SECONDS - time.monotonic()):
                    return

    def _run(self) -> None:
        while removal := self._next():
            try:
                removal()
            except OSError:
                pass  # A later removal finds what remains.
            except Exception:  # The queue must not stop for a bug in one removal.
                logging.getLogger("anchor.node").exception("removing an old witness file failed")

    def _next(self) -> Callable[[], None] | None:
        with self._changed:
            self._changed.notify_all()
            self._started_at = time.monotonic() if self._pending else None
            return self._pending.popleft() if self._pending else None
