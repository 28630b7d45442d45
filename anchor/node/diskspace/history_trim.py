"""Compacts the MVCC history early if that keeps a majority of the voters writing.

A disk's *spare* space is what is free above its reserve, and is negative on a full disk. The
history may take half of the sum of its own size and the spare space that a majority has.

A compaction goes through the Raft log, so all members lose the same changes for good. A node whose
own disk is too tight therefore requests the others' free space before it proposes one. Nodes with
enough space send nothing, and it does not matter which node leads.
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

from anchor.conventions.units import format_size
from anchor.conventions.warning_limiter import WarningLimiter
from anchor.fsm import Compact, encode_command
from anchor.node.inspection import documents_of
from anchor.replica.errors import NodeError, Overloaded
from anchor.storage.disk_space import COMPACTIONS_BYTES, UNLIMITED_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.documents.status import Disk, Status
    from anchor.node.diskspace.monitor import DiskSpaceMonitor
    from anchor.node.events import Events
    from anchor.node.inspection import Inspection
    from anchor.replica.replica import Replica


POLL_SECONDS = 1.0
PROPOSAL_TIMEOUT_SECONDS = 5.0  # timeout of a proposed compaction, which is then retried
URGENT_EXCESS_BYTES = 4 << 20  # with more to remove, compactions follow each other without a pause
MIN_KEPT_BYTES = 4 << 20  # less than the write-ahead logs vary by, so removing it gains nothing
ABSENCE_SECONDS = 300.0  # a silent voter is assumed to have space for this long, as in a reboot
WARNING_INTERVAL_SECONDS = 60.0


def _spare_bytes(disk: Disk) -> int:
    """Return the spare space in a disk's status. A full disk needs 9/8 of its reserve to resume."""
    return disk["free_bytes"] - disk["reserve_bytes"] * 9 // 8


class HistoryTrimmer:
    """Call ``check_majority`` in a greenlet of its own whenever ``is_due`` returns True."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        replica: Replica,
        space: DiskSpaceMonitor,
        inspection: Inspection,
        events: Events,
        *,
        dead_bytes: Callable[[], int],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """``dead_bytes`` estimates the space that earlier compactions have yet to free."""
        self._raft = replica.raft
        self._machine = replica.machine
        self._writes = replica.writes
        self._auto_compactor = replica.auto_compactor
        self._space = space
        self._inspection = inspection
        self._events = events
        self._dead_bytes = dead_bytes
        self._clock = clock
        self._next_poll_at = self._requested_at = float("-inf")
        self._is_proposing = self._was_short = False
        self._majority_spare_bytes = UNLIMITED_BYTES
        self._silent_since: dict[str, float] = {}
        self._compacted = self._skipped = 0  # as of the last check
        self._warning = ""
        self._limiter = WarningLimiter(WARNING_INTERVAL_SECONDS)
        self.trimmed_at: float | None = None  # the time of the last early compaction
        self.deadline = 0.0  # for the ``replica.writes.Pending`` protocol

    def is_due(self) -> bool:
        """Return whether the history is too large for this node's disk. Checks once a second."""
        if not self._machine.revision or self._clock() < self._next_poll_at or self._is_proposing:
            return False
        self._report()
        is_tight = self._machine.history_bytes() > max(MIN_KEPT_BYTES, self._own_spare_bytes())
        # A node that accepts no deletions receives no entries, so its history is out of date.
        is_due = is_tight and self._space.accepts_deletions
        self._next_poll_at = float("inf") if is_due else self._clock() + POLL_SECONDS
        return is_due

    def check_majority(self) -> None:
        """Propose a compaction if a majority needs it. Blocks this greenlet for up to a second."""
        spare = self._request_spare_bytes()
        is_quorum = self._raft.configuration.is_quorum_with_witness
        self._majority_spare_bytes = max(
            (size for size in spare.values() if is_quorum([i for i in spare if spare[i] >= size])),
            default=UNLIMITED_BYTES,
        )
        self._next_poll_at = self._clock() + POLL_SECONDS
        self._propose(min_excess_bytes=0)

    def _request_spare_bytes(self) -> dict[str, int]:
        """Return the spare space by member, without the members that have long been silent."""
        reports = self._inspection.collect("status", None, POLL_SECONDS)
        statuses: dict[str, Status] = documents_of(reports)
        spare = {i: _spare_bytes(status["disk"]) for i, status in statuses.items()}
        now = self._clock()
        earlier = self._silent_since if now < self._requested_at + ABSENCE_SECONDS else {}
        silent = [report.member_id for report in reports if not report.document]
        self._silent_since, self._requested_at = {i: earlier.get(i, now) for i in silent}, now
        expected = [i for i in silent if now < self._silent_since[i] + ABSENCE_SECONDS]
        return spare | dict.fromkeys(expected, UNLIMITED_BYTES)

    def _own_spare_bytes(self) -> int:
        return _spare_bytes(self._space.status())

    def max_bytes(self) -> int:
        """Return the size to which this node limits the history."""
        history_bytes = self._machine.history_bytes()
        spare_bytes = max(self._own_spare_bytes(), self._majority_spare_bytes) + self._dead_bytes()
        # The reserve shrinks with the tables, once those are small enough.
        capped_bytes = max(0, self._space.table_bytes - COMPACTIONS_BYTES)
        if spare_bytes + history_bytes + max(0, history_bytes - capped_bytes) < 0:
            return UNLIMITED_BYTES  # The disks would be full without any history too.
        return max(MIN_KEPT_BYTES, (history_bytes + spare_bytes) // 2)

    def _propose(self, min_excess_bytes: int) -> None:
        machine, limits = self._machine, Compact(kept_bytes=self.max_bytes())
        excess_bytes = machine.history_bytes() - limits.kept_bytes
        if excess_bytes > min_excess_bytes and machine.would_compact(limits):
            self.deadline = self._clock() + PROPOSAL_TIMEOUT_SECONDS
            self._is_proposing = self._was_short = True
            try:
                self._writes.add(encode_command(machine.resolve_limits(limits)), None, self)
            except Overloaded:
                self._is_proposing = False

    def resolve(self, outcome: object) -> None:
        """Handle the proposal's result, and continue while the measurements are current.

        A compaction removes at most 1,000 records, and the history may have millions.
        """
        self._is_proposing = False
        if not isinstance(outcome, NodeError) and self._clock() < self._next_poll_at:
            self._propose(URGENT_EXCESS_BYTES)

    def _report(self) -> None:
        """Warn if a lack of space has shortened the history. A series shares its warnings."""
        machine, compactor = self._machine, self._auto_compactor
        is_skipped = compactor.skips_history() or compactor.skipped_proposals > self._skipped
        self._skipped = compactor.skipped_proposals
        if (self._was_short or is_skipped) and 0 < self._compacted < machine.compacted:
            self.trimmed_at = self._clock()
            self._warning = (
                f"compacted the history early on all members, to revision {machine.compacted}, "
                f"for lack of disk space: {format_size(self._space.free_bytes)} are free here"
            )
        self._compacted, self._was_short = machine.compacted, is_skipped
        if self._warning and self._limiter.allow(self._clock()):
            self._events.emit("disk", self._warning, logging.WARNING)
            self._warning = ""
