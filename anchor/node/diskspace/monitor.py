"""Monitors free disk space and the quota, and rejects writes that do not fit.

The node polls ten times a second. The disk is *full* while free space is below the reserve
(:mod:`anchor.storage.disk_space`). The node then rejects writes that add data, and a leader
transfers leadership to a member with more space. Deletions are accepted as long as they fit,
because they free space. Below that level the node rejects all commands but still votes. The disk is
*exhausted* when even terms and votes might not fit, and the node stops participating. Each state
ends automatically when space is freed.

Space may be low only because the node's own *cleanup* is pending: snapshots still link tables that
a compaction has replaced, or the log has not been truncated yet. Writes that add data then wait,
which throttles clients to what the machine can sustain. If the cleanup does not free enough space
within ``CLEANUP_TIMEOUT_SECONDS``, the disk counts as full.

The quota applies to RocksDB's estimate of the live data: tables and memtables, minus overwritten
and deleted values and the history. Over the quota, writes are rejected and deletions accepted. Each
node checks its own data when it admits a request; the quota is not part of the state machine.
:mod:`anchor.node.diskspace.compactor` frees the space of deleted data.
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

import gevent
from gevent.event import Event

from anchor.fsm import takes_space
from anchor.raft import Room
from anchor.replica.errors import DiskFull, NodeError, QuotaExceeded

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.node.events import Events
    from anchor.storage import DataDirectory

MEASURE_SECONDS = 0.5  # interval between queries of RocksDB's size estimates
HOLD_PAUSE_SECONDS = 10.0  # after failing to refill the ballast, e.g. under a user quota
TIDYING_SECONDS = 10.0  # how long pending cleanup can keep a disk from counting as full
WAITING_SHARE = 0.8  # the part of a write's timeout that it may spend waiting for cleanup
LIFTS_AT = 0.95  # fraction of the quota at which writes resume (hysteresis)


class Space:
    """The free space and quota of one node. Call ``poll`` first, and then frequently."""

    def __init__(
        self,
        directory: DataDirectory,
        quota_bytes: int,
        events: Events,
        clock: Callable[[], float] = time.monotonic,
        past_bytes: Callable[[], int] = lambda: 0,
    ) -> None:
        """``history_bytes`` returns the uncompressed size of the history."""
        self._directory = directory
        self._events = events
        self._past_bytes = past_bytes
        self._clock = clock
        self.quota_bytes = quota_bytes
        self.free_bytes = self.reserve_bytes = self.used_bytes = 0
        self.room = Room.PLENTY
        self.is_over_quota = False
        self.refuses = False  # whether any writes are rejected; read for every write
        self.is_behind = False  # writes that add data wait while this is set
        self._behind_since: float | None = None
        self._has_tidied = Event()
        self._measured_at = float("-inf")
        self.table_bytes = self.key_count = 0
        self._hold_at = float("-inf")
        self._holding: gevent.Greenlet[..., None] | None = None

    @property
    def is_full(self) -> bool:
        """Whether writes that add data are rejected for lack of disk space."""
        return self.room < Room.PLENTY

    @property
    def takes_deletions(self) -> bool:
        """Whether there is space for deletions, which free more than they use."""
        return self.room > Room.VOTES

    @property
    def is_exhausted(self) -> bool:
        """Whether there is no space even for terms and votes."""
        return self.room is Room.NOTHING

    def hold_back(self, commands: Iterable[bytes], timeout_seconds: float) -> None:
        """Block writes that add data until the cleanup has finished or the disk is full.

        Raises DiskFull after ``WAITING_SHARE`` of the timeout.
        """
        if (
            any(map(takes_space, commands))
            and not self.is_over_quota
            and not self._has_tidied.wait(timeout_seconds * WAITING_SHARE)
        ):
            raise self._disk_full()

    def let_go(self) -> None:
        """Wake all writes that wait for cleanup, because the node is stopping."""
        self._has_tidied.set()

    def check(self, command: bytes) -> None:
        """Raise DiskFull or QuotaExceeded if the command must be rejected."""
        refusal = self.refusal(command)
        if refusal is not None:
            try:
                raise refusal
            finally:
                # Break the reference cycle between the error and this frame, which holds the
                # command.
                del refusal

    def refusal(self, command: bytes) -> NodeError | None:
        """Return the error with which to reject the command, or None to accept it."""
        if self.is_full and (not self.takes_deletions or takes_space(command)):
            return self._disk_full()
        if self.is_over_quota and takes_space(command):
            return QuotaExceeded(
                f"the data uses {_mib(self.used_bytes)}, and the quota is "
                f"{_mib(self.quota_bytes)}; delete some keys; nothing was done"
            )
        return None

    def _disk_full(self) -> DiskFull:
        cure = "delete keys or free disk space" if self.takes_deletions else "free disk space"
        return DiskFull(
            f"the disk of this node is full: {_mib(self.free_bytes)} are free, and "
            f"{_mib(self.reserve_bytes)} must stay free; {cure}; nothing was done"
        )

    def look(self) -> None:
        """Measure free space and data size, and update the state. Hub-safe."""
        room = self._directory.room
        if self._clock() - self._measured_at >= MEASURE_SECONDS:
            self._measured_at = self._clock()
            past_bytes = int(self._past_bytes() * self._directory.state.packing())
            self.used_bytes = max(0, self._directory.state.live_bytes() - past_bytes)
            self.reserve_bytes = self._directory.reserve_bytes()
            self.table_bytes = self._directory.state.table_bytes()
            self.key_count = self._directory.state.key_count()
            self._judge_quota()
        self.free_bytes = room.free_bytes()
        while self._directory.warnings:
            self._say(self._directory.warnings.popleft(), logging.WARNING)
        self._judge_room()
        self.refuses = self.is_full or self.is_over_quota
        self.is_behind = self._behind_since is not None and not self.is_full
        if self.is_behind:
            self._has_tidied.clear()
        else:
            self._has_tidied.set()
        if (
            self._has_plenty()
            and self._clock() >= self._hold_at
            and not self._holding
            and room.ballast_left < room.ballast_bytes
        ):
            self._holding = gevent.spawn(self._hold_ballast)

    def _hold_ballast(self) -> None:
        """Refill the ballast file, in a native thread because the disk may be slow."""
        room = self._directory.room
        gevent.get_hub().threadpool.apply(room.hold)
        if room.ballast_left < room.ballast_bytes:
            self._hold_at = self._clock() + HOLD_PAUSE_SECONDS

    def _has_plenty(self) -> bool:
        """Return whether the ballast can be refilled without making the disk full again."""
        return self.free_bytes > self.reserve_bytes * 5 // 4 + self._directory.room.ballast_bytes

    def _judge_room(self) -> None:
        was, self.room = self.room, self._find_room()
        if self.room is was:
            return
        free = f"{_mib(self.free_bytes)} are free"
        if self.room is Room.PLENTY:
            self._say(f"the disk has enough free space again: {free}")
        elif self.room is Room.LITTLE:
            enough = _mib(self._enough_for(Room.PLENTY))
            what = f"the disk is full: {free}; accepting only deletions until {enough} are free"
            self._say(what, logging.WARNING)
        elif self.room is Room.VOTES:
            enough = _mib(self._enough_for(Room.LITTLE))
            what = f"the disk is critically full: {free}; rejecting writes until {enough} are free"
            self._say(what, logging.WARNING)
        else:
            what = "no disk space is left even for a vote; not participating until space is freed"
            self._say(what, logging.ERROR)

    def _find_room(self) -> Room:
        enough = self._enough_for(Room.PLENTY)
        # The reserve exists for compactions, so their temporary files do not count as used.
        if (
            self.free_bytes >= enough
            or self.free_bytes + self._directory.unfinished_bytes() >= enough
        ):
            self._behind_since = None
            return Room.PLENTY
        if self.room is Room.PLENTY and self._may_tidy_up(enough):
            return Room.PLENTY
        if self.free_bytes >= self._enough_for(Room.LITTLE):
            return Room.LITTLE
        if self.free_bytes >= self._enough_for(Room.VOTES) or self._directory.room.ballast_left:
            return Room.VOTES
        return Room.NOTHING

    def _may_tidy_up(self, enough: int) -> bool:
        """Return whether pending cleanup can still free ``required_bytes`` in time."""
        if self._behind_since is None:
            self._behind_since = self._clock()
        directory = self._directory
        return (
            self._clock() < self._behind_since + TIDYING_SECONDS
            and self.free_bytes >= directory.room.reserve_bytes()
            and self.free_bytes + directory.unfinished_bytes() + directory.untidied_bytes()
            >= enough
        )

    def _enough_for(self, room: Room) -> int:
        """Return the free bytes required for a level; returning to it takes an eighth more."""
        directory_room = self._directory.room
        enough = {
            Room.PLENTY: self.reserve_bytes,
            Room.LITTLE: directory_room.least_bytes,
            Room.VOTES: directory_room.minimum_bytes,
        }[room]
        return enough * 9 // 8 if self.room < room else enough

    def _judge_quota(self) -> None:
        if not self.quota_bytes:
            return
        was_over = self.is_over_quota
        limit = int(self.quota_bytes * LIFTS_AT) if was_over else self.quota_bytes
        self.is_over_quota = self.used_bytes >= limit
        if self.is_over_quota and not was_over:
            lifts_at = _mib(int(self.quota_bytes * LIFTS_AT))
            self._say(
                f"the data uses {_mib(self.used_bytes)}: over quota; "
                f"accepting only deletions until it is below {lifts_at}",
                logging.WARNING,
            )
        elif was_over and not self.is_over_quota:
            self._say(f"the data uses {_mib(self.used_bytes)}: within quota again")

    def _say(self, what: str, level: int = logging.INFO) -> None:
        self._events.say(
            "disk", what, level, free_bytes=self.free_bytes, used_bytes=self.used_bytes
        )

    def status(self) -> dict[str, object]:
        return {
            "free_bytes": self.free_bytes,
            "reserve_bytes": self.reserve_bytes,
            "used_bytes": self.used_bytes,
            "quota_bytes": self.quota_bytes,
            "full": self.is_full,
            "over_quota": self.is_over_quota,
        }


def _mib(size_bytes: int) -> str:
    return f"{size_bytes / (1 << 20):.1f} MiB"
