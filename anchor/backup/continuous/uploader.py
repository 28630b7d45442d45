"""Sends requests to ``worker.py``."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

from anchor.backup.locations.backups import NewestBackups
from anchor.backup.segments import SEGMENT_BYTES
from anchor.backup.survey import Head, Survey
from anchor.backup.timelines import Marker
from anchor.system.child_process import Worker, WorkerError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.backup.continuous.backlog import Cut
    from anchor.backup.scheduled.host import BackupOptions
    from anchor.backup.segments import GapRecord

TIMEOUT_SECONDS = 20.0
MIN_SEGMENT_BYTES = 64 << 10


class Uploader:
    """Accesses the location. Methods block the calling greenlet, and raise WorkerError."""

    def __init__(self, options: BackupOptions, data_directory: Path) -> None:
        settings = str(options.location), str(data_directory)
        self._worker = Worker("upload", Path(__file__).with_name("worker.py"), settings)
        self.segment_bytes = SEGMENT_BYTES  # lower while the link is too slow for the timeout

    def last_timeline(self, cluster_id: str) -> int:
        """Return the highest number of a cluster's timelines; 1 if it has none."""
        return int(self._call("last_timeline", (cluster_id,)))

    def list_extents(self) -> str:
        """Return the result of :func:`anchor.backup.timelines.list_extents`."""
        return str(self._call("list_extents", ()))

    def survey(self, timeline: str, known_index: int, dropped_index: int) -> Survey:
        """Return the result of :func:`anchor.backup.survey.survey`."""
        found = Survey(*self._call("survey", (timeline, known_index, dropped_index)))
        names, modified_at, inode = found.newest_backups
        return found._replace(
            head=Head(*found.head),
            last_start=Head(*found.last_start),
            closing_backup=Head(*found.closing_backup),
            marker=found.marker and Marker(*found.marker),
            newest_backups=NewestBackups(tuple(names), modified_at, inode),
        )

    def read_marker(self, timeline: str) -> Marker | None:
        """Return a timeline's marker, or None if it is missing or damaged."""
        fields = self._call("read_marker", (timeline,))
        return None if fields is None else Marker(*fields)

    def write_marker(self, timeline: str, marker: Marker, *, is_first: bool) -> bool:
        """Store the marker and the new checksums; return False if a first one is not the first."""
        return bool(self._call("write_marker", (timeline, is_first), [marker.encode()]))

    def write_entries(
        self, timeline: str, after: Head, cut: Cut, reserve_bytes: int, recipients: Sequence[str]
    ) -> int:
        """Store the entries that follow ``after``; return the stored size.

        ``reserve_bytes`` stay free on the file system of the data directory.
        """
        revisions = after.revision, cut.head.revision
        arguments = timeline, after.log_index + 1, revisions, cut.digest.hex(), reserve_bytes
        try:
            size_bytes: int = self._call("write_entries", (*arguments, recipients), cut.chunks)
        except WorkerError:
            self.segment_bytes = max(MIN_SEGMENT_BYTES, self.segment_bytes // 4)
            raise
        self.segment_bytes = min(SEGMENT_BYTES, self.segment_bytes + self.segment_bytes // 4)
        return size_bytes

    def write_gap(self, timeline: str, last_index: int, record: GapRecord) -> None:
        """Record a gap that ends with this entry."""
        self._call("write_gap", (timeline, last_index), [record.encode()])

    def close(self) -> None:
        """Kill the process, without waiting for it. The next request starts another one."""
        self._worker.close(is_hung=True)

    def _call(
        self, method: str, arguments: Sequence[object], content: Sequence[bytes] | None = None
    ) -> Any:  # noqa: ANN401 - JSON
        # One large entry cannot be split, so it needs more time on a slow link.
        segments = sum(map(len, content or ())) // self.segment_bytes
        seconds = TIMEOUT_SECONDS * min(max(1, segments), 8)
        return self._worker.call(method, arguments, seconds, content=content)
