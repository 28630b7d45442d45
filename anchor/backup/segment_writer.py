"""Writes segments and gap records to a location."""

from __future__ import annotations

import time
from hashlib import sha256
from typing import TYPE_CHECKING, NamedTuple

from anchor.backup.checksums import (
    _checksum_lists,
    write_checksums,
)
from anchor.backup.locations import age
from anchor.backup.locations.backups import short_id
from anchor.backup.segments import Segment, SegmentName, encode_segment, gap_name
from anchor.backup.timelines import cluster_of
from anchor.fsm import decode_batch
from anchor.fsm.mvcc.clock_runs import MAX_CLAMPED_US, to_ms
from anchor.raft import Entry, EntryKind

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from anchor.backup.locations import Location
    from anchor.backup.segments import GapRecord

COMPRESSED_BYTES_PER_SECOND = 1 << 20
"""Entries beyond this rate are stored uncompressed. zlib needs about 2% of a core for it."""


class _Run(NamedTuple):
    """Entries during which the clock was not set back. The times are 0 if none has a time."""

    entries: Sequence[Entry]
    earliest_us: int
    latest_us: int


class ArchiveWriter:
    """Adds to one timeline. Calls block, and raise LocationError."""

    def __init__(
        self,
        location: Location,
        timeline: str,
        recipients: Sequence[str] = (),
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._location = location
        self.timeline = timeline
        self.recipients = recipients
        self._clock = clock
        self._compress_at = clock()  # when the bytes compressed so far are within the rate again
        self._checksums: dict[SegmentName, str] = {}  # of encrypted segments, until they are stored
        self._recorded_index = 0  # segments up to this entry may have a checksum already
        self._has_listed = False

    def write_entries(
        self, entries: Sequence[Entry], start_revision: int, end_revision: int, digest: bytes
    ) -> int:
        """Store the entries, and return the stored size before encryption.

        Without a ``digest``, ``end_revision`` is a lower bound. The entries form one segment,
        unless the clock was set back among them: the times in a name must describe its content.
        """
        size_bytes = 0
        for run in _split_at_backward_jumps(entries):
            is_last = run.entries[-1] is entries[-1]
            name = SegmentName(
                short_id(self.timeline),
                last_index=run.entries[-1].index,
                first_index=run.entries[0].index,
                start_revision=start_revision,
                end_revision=end_revision if is_last else start_revision,
                earliest_ms=to_ms(run.earliest_us),
                latest_ms=to_ms(run.latest_us),
                is_encrypted=bool(self.recipients),
                is_exact=is_last and bool(digest),
            )
            segment = Segment(
                name, cluster_of(self.timeline), digest if is_last else b"", run.entries
            )
            content = encode_segment(segment, compress=self._may_compress(run.entries))
            stored = b"".join(age.encrypt([content], self.recipients))
            if name.is_encrypted:
                self._store_encrypted(name, stored)
            else:
                self._location.create(str(name), [stored])
            size_bytes += len(content)
        return size_bytes

    def _store_encrypted(self, name: SegmentName, stored: bytes) -> None:
        """If the segment may replace a lost one, record its checksum first.

        It would otherwise contradict the older checksum until the next flush, or after a crash.
        """
        checksum = sha256(stored).hexdigest()
        if not self._has_listed:
            lists = _checksum_lists(self._location, self.timeline, name.first_index - 1)
            self._recorded_index = max([0, *(index for index, _ in lists)])
            self._has_listed = True
        self._checksums.pop(name, None)
        if is_repeated := name.last_index <= self._recorded_index:
            write_checksums(self._location, self.timeline, name.last_index, {str(name): checksum})
        if self._location.create(str(name), [stored]) and not is_repeated:
            self._checksums[name] = checksum

    def expect_repeats(self) -> None:
        """Note that the next entries may have been archived before."""
        self._has_listed = False

    def flush_checksums(self) -> None:
        """Store the checksums of the encrypted segments since the last call, as one object."""
        if self._checksums:
            by_name = {str(name): checksum for name, checksum in self._checksums.items()}
            write_checksums(self._location, self.timeline, max(self._checksums).last_index, by_name)
            self._checksums.clear()

    def _may_compress(self, entries: Sequence[Entry]) -> bool:
        now = self._clock()
        if now < self._compress_at:
            return False
        size_bytes = sum(entry.size_bytes for entry in entries)
        self._compress_at = now + size_bytes / COMPRESSED_BYTES_PER_SECOND
        return True

    def write_gap(self, last_index: int, record: GapRecord) -> None:
        """Record a gap, unless it has a record already."""
        self._location.create(gap_name(self.timeline, last_index), [record.encode()])


def time_of(entry: Entry) -> int:
    """Return the Unix time of an entry in microseconds, or 0 if it has none."""
    return decode_batch(entry.payload).wall_us if entry.kind is EntryKind.COMMAND else 0


def _split_at_backward_jumps(entries: Sequence[Entry]) -> Iterator[_Run]:
    start = earliest_us = latest_us = 0
    for position, entry in enumerate(entries):
        if not (time_us := time_of(entry)):
            continue
        if time_us < latest_us - MAX_CLAMPED_US:
            yield _Run(entries[start:position], earliest_us, latest_us)
            start, earliest_us, latest_us = position, 0, 0
        earliest_us, latest_us = min(earliest_us or time_us, time_us), max(latest_us, time_us)
    yield _Run(entries[start:], earliest_us, latest_us)
