"""Syslog priority prefixes such as ``<3>``, which journald strips from a line and records.

They make ``journalctl -p warning`` work without changing the text of the line.
"""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping
    from typing import TextIO


# Priorities from syslog(3).
CRITICAL, ERROR, WARNING, INFO, DEBUG = 2, 3, 4, 6, 7


def is_journal_stream(stream: TextIO, environ: Mapping[str, str]) -> bool:
    """Return whether the stream goes directly to journald. A pipe would show the prefixes."""
    if "JOURNAL_STREAM" not in environ:
        return False
    try:
        status = os.fstat(stream.fileno())
    except AttributeError, OSError, ValueError:  # missing, closed or not a file
        return False
    return environ["JOURNAL_STREAM"] == f"{status.st_dev}:{status.st_ino}"


def with_priority(text: str, level: int) -> str:
    """Prefix each line of the text with the priority."""
    return re.sub("^", f"<{level}>", text, flags=re.MULTILINE)
