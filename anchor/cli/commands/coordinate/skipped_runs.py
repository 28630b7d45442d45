"""Lets ``lock`` notify ``cron`` that it has skipped the run.

The exit code cannot: ``lock`` exits with 6 if the lock is held, but also passes on the 6 with which
curl fails. ``cron`` therefore names an empty file in a variable, and ``lock`` writes to it.
"""

from __future__ import annotations

import os
import tempfile
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.options.options import TICK_SKIP_FILE

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextmanager
def marker() -> Iterator[str]:
    """Yield the path of a file for one run, or an empty text if no directory is writable."""
    with ExitStack() as stack:
        path = ""
        with suppress(OSError):
            descriptor, path = tempfile.mkstemp(prefix="anchor-cron-")
            os.close(descriptor)
            stack.callback(Path(path).unlink, missing_ok=True)  # A run may clean up /tmp.
        yield path


def mark() -> None:
    """Report a skipped run, if ``cron`` has started this process."""
    with suppress(OSError), Path(os.environ.get(TICK_SKIP_FILE, "")).open("r+b") as file:
        file.write(b"skipped\n")


def is_marked(path: str) -> bool:
    """Return whether a process has reported a skipped run."""
    with suppress(OSError):
        return bool(Path(path).read_bytes())
    return False
