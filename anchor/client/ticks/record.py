"""The value of a schedule's key: the last claim, and all times that must not be claimed again.

The latest claimed time alone would prevent duplicates, but one claim from a clock that is a year
ahead would then stop the schedule for a year. The record therefore holds ranges of claimed times,
and the gap before such a claim stays available. Ranges only ever grow and merge, so no time is
claimed twice, whatever the clocks say. Clocks decide only which gaps are given up.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING

from anchor.client.ticks.zones import to_datetime, to_ms

if TYPE_CHECKING:
    from anchor.client.ticks.schedule import Schedule

MAX_RANGES = 8

MAX_SKEW_MS = 10_000
"""Clocks that differ by more than this are reported, and a claim further ahead blocks nothing."""


@dataclass(frozen=True, slots=True)
class Record:
    """The claims of one schedule. ``ranges`` are sorted and disjoint, and include their ends."""

    time_ms: int = 0
    owner: str = ""
    schedule: str = ""
    ranges: tuple[tuple[int, int], ...] = ()

    def blocked_until(self, time_ms: int, now_ms: int) -> int | None:
        """Return the end of the range that rules out claiming a time, or None if it is available.

        A later claim rules it out too, which keeps ticks in order, unless that claim is far ahead.
        """
        horizon = max(time_ms, now_ms) + MAX_SKEW_MS
        ends = [last for first, last in self.ranges if time_ms <= last and first <= horizon]
        return max(ends, default=None)

    def previous(self, time_ms: int) -> int | None:
        """Return the last claimed time before an available one, or None."""
        return max((last for _, last in self.ranges if last < time_ms), default=None)

    def with_claim(self, time_ms: int, owner: str, schedule: Schedule, now_ms: int) -> Record:
        """Return the record after a claim of an available time."""
        ranges = sorted([*self.ranges, (time_ms, time_ms)])

        def merge_with_next(index: int) -> None:
            ranges[index : index + 2] = [(ranges[index][0], ranges[index + 1][1])]

        def distance_of_gap(index: int) -> int:
            return max(ranges[index][1] - now_ms, now_ms - ranges[index + 1][0])

        position = ranges.index((time_ms, time_ms))
        if position and schedule.after(ranges[position - 1][1]) >= time_ms:
            merge_with_next(position - 1)
        while len(ranges) > MAX_RANGES:
            merge_with_next(max(range(len(ranges) - 1), key=distance_of_gap))
        return Record(time_ms, owner, str(schedule), tuple(ranges))

    def encode(self) -> str:
        """Return the record as JSON that an operator can read."""
        claimed = [[_text(first), _text(last)] for first, last in self.ranges]
        last_claim = {"time": _text(self.time_ms), "owner": self.owner, "schedule": self.schedule}
        return json.dumps({**last_claim, "claimed": claimed})

    @classmethod
    def decode(cls, value: bytes) -> Record:
        """Parse a record. Raises one of ``PARSE_ERRORS``."""
        fields = json.loads(value)
        ranges = tuple((_parse(first), _parse(last)) for first, last in fields["claimed"])
        return cls(_parse(fields["time"]), str(fields["owner"]), str(fields["schedule"]), ranges)


def _text(time_ms: int) -> str:
    return to_datetime(time_ms).isoformat()


def _parse(text: str) -> int:
    return to_ms(datetime.fromisoformat(text))
