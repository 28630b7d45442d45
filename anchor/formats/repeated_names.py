"""Keeps the last value of each name, for formats in which a later line overrides an earlier one.

Otherwise each line would be a revision, and a log with lines such as ``time=… level=info`` could
push everything else out of the history.
"""

from __future__ import annotations

from itertools import islice
from tempfile import SpooledTemporaryFile
from typing import TYPE_CHECKING

from anchor.conventions.text import printable
from anchor.formats.text import ImportFormatError, json_line

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.formats.text import Findings

MAX_REPEATED_BYTES = 32 << 20
_MEMORY_BYTES = 8 << 20
_MAX_LISTED = 5


def last_values(lines: Iterable[tuple[str, str] | None], findings: Findings) -> Iterator[bytes]:
    """Yield a JSON line for each name and value, and an empty line if it is overridden or None.

    Only the names are in memory. Raises ImportFormatError.
    """
    latest: dict[str, tuple[int, int]] = {}  # the number of the line, and the hash of its value
    conflicts: dict[str, int] = {}  # the last line with another value
    repeated_bytes = 0
    with SpooledTemporaryFile(_MEMORY_BYTES) as spool:
        for number, entry in enumerate(lines, 1):
            line = json_line({"key": entry[0], "value": entry[1]}) if entry else b"\n"
            spool.write(line)
            if entry is None:
                continue
            name, value = entry
            if name in latest:
                earlier, earlier_hash = latest[name]
                if earlier_hash != hash(value):
                    conflicts[name] = earlier
                repeated_bytes += len(line)
                if repeated_bytes > MAX_REPEATED_BYTES:
                    raise ImportFormatError(
                        f"line {number}: over {MAX_REPEATED_BYTES >> 20} MiB of lines repeat names "
                        f"such as {printable(name, 60)}; check that the file is not a log"
                    )
            latest[name] = number, hash(value)
        spool.seek(0)
        kept = {number for number, _ in latest.values()}
        yield from (line if number in kept else b"\n" for number, line in enumerate(spool, 1))
    for name, earlier in islice(conflicts.items(), _MAX_LISTED):
        findings.warn(
            f"lines {earlier} and {latest[name][0]} give {printable(name, 60)} different values; "
            "only the last one is imported"
        )
    if len(conflicts) > _MAX_LISTED:
        findings.warn(f"in all, {len(conflicts)} names have several values")
