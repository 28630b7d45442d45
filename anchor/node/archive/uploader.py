"""Sends requests to ``worker.py``, and replaces that process if it hangs or exits."""

from __future__ import annotations

import json
import signal
from pathlib import Path
from typing import TYPE_CHECKING, Any

import gevent

from anchor.node.backups.subprocess_io import ChildProcess
from anchor.storage.archive.segments import SEGMENT_BYTES
from anchor.storage.archive.survey import Head, Survey
from anchor.storage.archive.timelines import Marker
from anchor.storage.locations.backups import Holdings

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.node.archive.backlog import Cut
    from anchor.node.backups.options import BackupOptions
    from anchor.storage.archive.segments import GapRecord

TIMEOUT_SECONDS = 20.0
MIN_SEGMENT_BYTES = 64 << 10


class UploadError(Exception):
    """The location cannot be used. The message is the reason."""


class Uploader:
    """Accesses the location. Methods block the calling greenlet, and raise UploadError."""

    def __init__(self, options: BackupOptions, data_directory: Path) -> None:
        self._settings = {
            "address": str(options.location),
            "recipients": options.recipients,
            "data_directory": str(data_directory),
        }
        self._child: ChildProcess | None = None
        self._lines: Iterator[bytes] | None = None  # None once the child was told to exit
        self.segment_bytes = SEGMENT_BYTES  # lower while the link is too slow for the timeout

    def last_timeline(self, cluster_id: str) -> int:
        """Return the highest number of a cluster's timelines; 1 if it has none."""
        return int(self._call("last_timeline", (cluster_id,)))

    def survey(self, timeline: str, known_index: int, dropped_index: int) -> Survey:
        """Return the result of :func:`anchor.storage.archive.survey.survey`."""
        found = Survey(*self._call("survey", (timeline, known_index, dropped_index)))
        names, modified_at, inode = found.holdings
        return found._replace(
            head=Head(*found.head),
            last_start=Head(*found.last_start),
            closing_backup=Head(*found.closing_backup),
            marker=found.marker and Marker(*found.marker),
            holdings=Holdings(tuple(names), modified_at, inode),
        )

    def read_marker(self, timeline: str) -> Marker | None:
        """Return a timeline's marker, or None if it is missing or damaged."""
        fields = self._call("read_marker", (timeline,))
        return None if fields is None else Marker(*fields)

    def write_marker(self, timeline: str, marker: Marker, *, is_first: bool) -> bool:
        """Store the marker and the new checksums; return False if a first one is not the first."""
        return bool(self._call("write_marker", (timeline, is_first), [marker.encode()]))

    def write_entries(self, timeline: str, after: Head, cut: Cut, reserve_bytes: int) -> int:
        """Store the entries that follow ``after``; return the stored size.

        ``reserve_bytes`` stay free on the file system of the data directory.
        """
        revisions = after.revision, cut.head.revision
        arguments = timeline, after.log_index + 1, revisions, cut.digest.hex(), reserve_bytes
        try:
            size_bytes: int = self._call("write_entries", arguments, cut.chunks)
        except UploadError:
            self.segment_bytes = max(MIN_SEGMENT_BYTES, self.segment_bytes // 4)
            raise
        self.segment_bytes = min(SEGMENT_BYTES, self.segment_bytes + self.segment_bytes // 4)
        return size_bytes

    def write_gap(self, timeline: str, last_index: int, record: GapRecord) -> None:
        """Record a gap that ends with this entry."""
        self._call("write_gap", (timeline, last_index), [record.encode()])

    def close(self) -> None:
        """Kill the process, without waiting for it. The next request starts another one."""
        if self._child is not None and self._lines is not None:
            self._lines = None
            self._child.terminate(signal.SIGKILL)

    def _call(self, method: str, arguments: Sequence[object], content: Sequence[bytes] = ()) -> Any:  # noqa: ANN401 - JSON
        size_bytes = sum(map(len, content))
        request = {"method": method, "arguments": arguments, "content_bytes": size_bytes}
        # One large entry cannot be split, so it needs more time on a slow link.
        seconds = TIMEOUT_SECONDS * min(max(1, size_bytes // self.segment_bytes), 8)
        try:
            with gevent.Timeout(seconds, UploadError("it does not respond")):
                response = self._exchange([_line(request), *content])
        except UploadError:
            self.close()
            raise
        if "error" in response:
            raise UploadError(response["error"])
        return response["result"]

    def _exchange(self, chunks: Sequence[bytes]) -> dict[str, Any]:
        if self._child is None or self._lines is None:
            self._child = self._start()
            self._lines = self._child.lines(None)
        for chunk in chunks:
            self._child.send(chunk)
        output = ""
        for line in self._lines:
            if line.startswith((b'{"result":', b'{"error":')):
                response: dict[str, Any] = json.loads(line)
                return response
            output = line.decode(errors="replace").strip() or output  # such as a traceback
        raise UploadError(f"the upload process exited{': ' if output else ''}{output}")

    def _start(self) -> ChildProcess:
        if self._child is not None:
            # A process that is blocked in the kernel may not exit, and they must not accumulate.
            self._child.wait_for_exit(None)
        try:
            script = Path(__file__).with_name("worker.py")
            return ChildProcess(script, _line(self._settings), is_urgent=True)
        except OSError as error:
            raise UploadError(f"cannot start a process: {error.strerror or error}") from None


def _line(document: object) -> bytes:
    return json.dumps(document).encode() + b"\n"
