"""Checks encrypted objects without their key.

An object without a recorded checksum is read all the same. It fails if it is empty, lacks a valid
age header, has an impossible length or has a run of zeros. Only the key would show other damage.
``snapshot info`` without ``--identity`` applies the same checks.
"""

from __future__ import annotations

from contextlib import closing
from hashlib import sha256
from typing import TYPE_CHECKING

from anchor.backup.checksums import read_checksums
from anchor.backup.locations import age
from anchor.backup.replay.archive import UnusableError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.backup.replay.archive import Archive
    from anchor.backup.segments import SegmentName

MIN_CONTENT_BYTES = 200  # the header and checksum of any backup or segment take more


class KeylessCheck:
    """Checks what a replay needs after an entry. ``unrecorded`` counts objects without a checksum.

    Version 0.3.0 recorded no checksums, and a node that crashes loses those of its last segments.
    """

    def __init__(self, archive: Archive, timeline: str, after_index: int) -> None:
        self._archive = archive
        self._checksums = read_checksums(archive.location, timeline, after_index)
        self.unrecorded = 0

    def is_intact(self, name: str | SegmentName) -> bool:
        """Read an object. If it is damaged or gone, ``archive.unusable`` gets the reason."""
        archive, actual = self._archive, sha256()

        def hashed(chunks: Iterator[bytes]) -> Iterator[bytes]:
            for chunk in chunks:
                actual.update(chunk)
                archive.on_read(len(chunk))
                yield chunk

        try:
            with archive.checking(name), closing(archive.location.read(str(name))) as chunks:
                age.check_format(hashed(chunks), MIN_CONTENT_BYTES)
        except UnusableError:
            return False
        if (recorded := self._checksums.get(str(name))) is None:
            self.unrecorded += 1
        elif actual.hexdigest() not in recorded:
            problem = "its checksum is wrong, so it was altered or truncated"
            archive.unusable[name] = f"{name}: {problem}"
            return False
        return True
