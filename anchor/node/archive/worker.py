"""The process that accesses the backup location for continuous backup. ``uploader.py`` starts it.

The first line on stdin has its settings. Each request is a line of JSON followed by
``content_bytes`` bytes, and gets a line of JSON with a ``result`` or an ``error``. The process
exits when its stdin closes, even during a request, so it never outlives the node.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import signal
import sys
import threading
from functools import cache, partial
from pathlib import Path
from typing import Any

from anchor.storage.archive.segments import GapRecord, unpack_entries
from anchor.storage.archive.survey import Survey, survey
from anchor.storage.archive.timelines import (
    Marker,
    cluster_of,
    list_timelines,
    marker_name,
    number_of,
    read_marker,
)
from anchor.storage.archive.writer import ArchiveWriter
from anchor.storage.locations import Location, LocationError, Problem, open_location
from anchor.storage.locations.backups import list_full_backups, short_id
from anchor.storage.locations.directory import DirectoryLocation


class Service:
    """The requests that :class:`~anchor.node.archive.uploader.Uploader` documents."""

    def __init__(self, location: Location, recipients: list[str], data_directory: str) -> None:
        self._location = location
        self._data_directory = Path(data_directory)
        self._writer = cache(partial(ArchiveWriter, location, recipients=recipients))
        # Where objects cannot be overwritten: each stored marker, and its replacement.
        self._unwritten: dict[Marker | None, Marker | None] = {}

    def last_timeline(self, _content: bytes, cluster_id: str) -> int:
        names = {*list_timelines(self._location)}
        names |= {each.cluster for each in list_full_backups(self._location)}
        own = (each for each in names if cluster_of(each) == short_id(cluster_id))
        return max(map(number_of, own), default=1)

    def survey(
        self, _content: bytes, timeline: str, known_index: int, dropped_index: int
    ) -> Survey:
        found = survey(self._location, timeline, known_index, dropped_index)
        return found._replace(marker=self._unwritten.get(found.marker, found.marker))

    def read_marker(self, _content: bytes, timeline: str) -> Marker | None:
        stored = read_marker(self._location, timeline)
        return self._unwritten.get(stored, stored)

    def write_marker(self, content: bytes, timeline: str, is_first: bool) -> bool:  # noqa: FBT001 - JSON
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
        content: bytes,
        timeline: str,
        first_index: int,
        revisions: list[int],
        digest: str,
        reserve_bytes: int,
    ) -> int:
        if self._lacks_space(reserve_bytes + len(content)):
            reason = "not enough free space on the disk that also holds the node's data"
            raise LocationError(Problem.FULL, str(self._location), reason)
        entries = list(unpack_entries(first_index, content))
        return self._writer(timeline).write_entries(
            entries, revisions[0], revisions[1], bytes.fromhex(digest)
        )

    def write_gap(self, content: bytes, timeline: str, last_index: int) -> None:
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


def main() -> None:
    """Serve requests until stdin closes."""
    # A service manager may signal all processes at once, but the node has entries left to upload.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    threading.Thread(target=_exit_when_stdin_closes, daemon=True).start()
    with contextlib.suppress(OSError):  # makes Linux's OOM killer prefer this process to the node
        Path("/proc/self/oom_score_adj").write_text("1000")
    stdin, service = sys.stdin.buffer, None
    settings = json.loads(stdin.readline())
    address = settings.pop("address")
    while line := stdin.readline():
        request = json.loads(line)
        content = stdin.read(request["content_bytes"])
        if len(content) < request["content_bytes"]:
            return
        response: dict[str, Any]
        try:
            service = service or Service(open_location(address), **settings)
            response = {
                "result": getattr(service, request["method"])(content, *request["arguments"])
            }
        except LocationError as error:
            response = {"error": error.reason}
        sys.stdout.write(f"{json.dumps(response)}\n")
        sys.stdout.flush()


def _exit_when_stdin_closes() -> None:
    hang_up = select.poll()
    hang_up.register(sys.stdin, select.POLLHUP)
    hang_up.poll()
    os._exit(0)


if __name__ == "__main__":
    main()
