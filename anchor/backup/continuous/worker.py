"""The process that accesses the backup location for ``uploader.py``."""

from __future__ import annotations

import os
import signal
from functools import cache, partial
from pathlib import Path

from anchor.backup.locations import Location, LocationError, Problem, open_location
from anchor.backup.locations.backups import list_full_backups, short_id
from anchor.backup.locations.directory import DirectoryLocation
from anchor.backup.segment_writer import ArchiveWriter
from anchor.backup.segments import GapRecord, unpack_entries
from anchor.backup.survey import Survey, survey
from anchor.backup.timelines import (
    Marker,
    cluster_of,
    list_extents,
    list_timelines,
    marker_name,
    number_of,
    read_marker,
)
from anchor.system import child_server


class Service:
    """The requests that :class:`~anchor.backup.continuous.uploader.Uploader` documents."""

    def __init__(self, location: Location, data_directory: str) -> None:
        self._location = location
        self._data_directory = Path(data_directory)
        self._writer = cache(partial(ArchiveWriter, location))
        # Where objects cannot be overwritten: each stored marker, and its replacement.
        self._unwritten: dict[Marker | None, Marker | None] = {}

    def last_timeline(self, cluster_id: str) -> int:
        names = {*list_timelines(self._location)}
        names |= {each.cluster for each in list_full_backups(self._location)}
        own = (each for each in names if cluster_of(each) == short_id(cluster_id))
        return max(map(number_of, own), default=1)

    def list_extents(self) -> str:
        return list_extents(self._location)

    def survey(self, timeline: str, known_index: int, dropped_index: int) -> Survey:
        self._writer(timeline).expect_repeats()  # only a survey moves the head back
        found = survey(self._location, timeline, known_index, dropped_index)
        return found._replace(marker=self._unwritten.get(found.marker, found.marker))

    def read_marker(self, timeline: str) -> Marker | None:
        stored = read_marker(self._location, timeline)
        return self._unwritten.get(stored, stored)

    def write_marker(self, timeline: str, is_first: bool, content: bytes) -> bool:  # noqa: FBT001 - JSON
        self._writer(timeline).flush_checksums()
        name = marker_name(timeline)
        if is_first and self._location.create(name, [content]):
            return True
        if is_first and read_marker(self._location, timeline) is not None:
            return False
        try:
            self._location.replace(name, content)
        except LocationError as error:
            stored = (
                read_marker(self._location, timeline) if error.problem is Problem.DENIED else None
            )
            if stored is None:
                raise
            self._unwritten[stored] = Marker.decode(content)
        return True

    def write_entries(  # noqa: PLR0913, PLR0917 - the fields of the request
        self,
        timeline: str,
        first_index: int,
        revisions: list[int],
        digest: str,
        reserve_bytes: int,
        recipients: list[str],
        content: bytes,
    ) -> int:
        if self._lacks_space(reserve_bytes + len(content)):
            reason = "not enough free space on the disk that also holds the node's data"
            raise LocationError(Problem.FULL, str(self._location), reason)
        entries = list(unpack_entries(first_index, content))
        writer = self._writer(timeline)
        writer.recipients = recipients
        return writer.write_entries(entries, revisions[0], revisions[1], bytes.fromhex(digest))

    def write_gap(self, timeline: str, last_index: int, content: bytes) -> None:
        self._writer(timeline).write_gap(last_index, GapRecord.decode(content))

    def _lacks_space(self, size_bytes: int) -> bool:
        """Return whether the location is on the data disk, and that has less space."""
        if not isinstance(self._location, DirectoryLocation):
            return False
        try:
            is_shared = self._location.path.stat().st_dev == self._data_directory.stat().st_dev
            disk = os.statvfs(self._data_directory)
        except OSError:  # the write reports it
            return False
        free_bytes = disk.f_bavail * disk.f_frsize
        return is_shared and disk.f_blocks > 0 and free_bytes < size_bytes


if __name__ == "__main__":
    # A service manager may signal all processes at once, but the node has entries left to upload.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    child_server.volunteer_for_oom_killer()
    child_server.serve(
        lambda address, *settings: Service(open_location(address), *settings),
        LocationError,
        lambda error: {"reason": error.reason, "is_denied": error.problem is Problem.DENIED},
    )
