"""The checksums of encrypted objects, with which a node can check them without the key.

``checksums/TIMELINE/INDEX-RANDOM.sha256`` has the format of ``sha256sum``. It covers objects that
a replay needs only up to the log entry ``INDEX``.

Encryption is randomized, so a segment that was lost and uploaded again has a second checksum.
Each belongs to a correct upload, and either is accepted.
"""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING

from anchor.backup.locations import LocationError, Problem
from anchor.backup.locations.backups import short_id

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from anchor.backup.locations import Location

_NAME = re.compile(r"checksums/\w+/(\d{13})-\w+\.sha256", re.ASCII)


def checksum_prefix(timeline: str) -> str:
    """Return the prefix of the names of a timeline's checksum lists."""
    return f"checksums/{short_id(timeline)}/"


def parse_checksum_name(name: str) -> int | None:
    """Return the index in the name of a checksum list, or None for any other name."""
    match = _NAME.fullmatch(name)
    return None if match is None else int(match[1])


def write_checksums(
    location: Location, timeline: str, last_index: int, checksums: Mapping[str, str]
) -> None:
    """Store hexadecimal SHA-256 checksums, given by object name. Raises LocationError."""
    name = f"{checksum_prefix(timeline)}{last_index:013}-{os.urandom(4).hex()}.sha256"
    lines = "".join(f"{checksum}  {each}\n" for each, checksum in checksums.items())
    location.create(name, [lines.encode()])


def read_checksums(location: Location, timeline: str, after_index: int) -> dict[str, set[str]]:
    """Return the checksums of what a replay from this entry needs. Raises LocationError."""
    checksums: dict[str, set[str]] = {}
    for _index, list_name in _checksum_lists(location, timeline, after_index):
        try:
            content = b"".join(location.read(list_name))
        except LocationError as error:
            if error.problem is not Problem.MISSING:
                raise
            continue  # retention has deleted it
        for line in content.decode(errors="replace").splitlines():
            checksum, _, name = line.partition("  ")
            checksums.setdefault(name, set()).add(checksum)
    return checksums


def _checksum_lists(
    location: Location, timeline: str, after_index: int
) -> Iterator[tuple[int, str]]:
    prefix = checksum_prefix(timeline)
    for stored in location.list(prefix, f"{prefix}{after_index + 1:013}"):
        if (index := parse_checksum_name(stored.name)) is not None:
            yield index, stored.name
