"""What a node does about its disk filling up, and about its quota.

Looked at ten times a second. The disk is *full* while less than the reserve is free
(:mod:`anchor.storage.disk_space`): the node takes no values from its clients, and hands over if it leads
and another has more room. Deletions go through while there is real room: they are what makes more.
Then it takes no commands at all, and goes on voting. It is *exhausted* when even terms and votes
might not fit any more: the node takes no part. All of it ends by itself, when somebody makes room.

A disk may be short only because the node is *behind* with its own tidying: snapshots hold tables
that a compaction has just replaced, or the log waits to be cut. Whoever writes a value then waits
for that, which holds him back to what this machine can do. It is no more than a while: what has not
become free by then is taken by others, and the disk is full.

The quota is about what the data takes, as RocksDB estimates it: tables and buffers, less what was
overwritten or deleted, and less what is kept of the past. Over it, a write is refused and a
deletion goes through. Each node asks its own disk, at its own front door: it is about admission,
not part of the state machine. How the space of deletions comes back: :mod:`anchor.node.diskspace.compactor`.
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

MEASURE_SECONDS = 0.5  # how often RocksDB is asked
HOLD_PAUSE_SECONDS = 10.0  # after a ballast that could not be taken on: a quota may forbid it
TIDYING_SECONDS = 10.0  # for which a disk may be short without being full
WAITING_SHARE = 0.8  # of the time that a write has: the rest is for the write
LIFTS_AT = 0.95  # of the quota, so that it is not lifted and imposed with each write


class Space:
    """Free space and quota of one node. ``look`` before anything else, and often."""

    def __init__(
        self,
        directory: DataDirectory,
        quota_bytes: int,
        events: Events,
        clock: Callable[[], float] = time.monotonic,
        past_bytes: Callable[[], int] = lambda: 0,
    ) -> None:
        """``past_bytes`` gives what the past takes, before it is compressed."""
        self._directory = directory
        self._events = events
        self._past_bytes = past_bytes
        self._clock = clock
        self.quota_bytes = quota_bytes
        self.free_bytes = self.reserve_bytes = self.used_bytes = 0
        self.room = Room.PLENTY
        self.is_over_quota = False
        self.refuses = False  # some writes; looked at with each
        self.is_behind = False  # with its tidying: values wait for that
        self._behind_since: float | None = None
        self._has_tidied = Event()
        self._measured_at = float("-inf")
        self.table_bytes = self.key_count = 0
        self._hold_at = float("-inf")
        self._holding: gevent.Greenlet[..., None] | None = None

    @property
    def is_full(self) -> bool:
        """Whether values are refused for want of room."""
        return self.room < Room.PLENTY

    @property
    def takes_deletions(self) -> bool:
        """Whether there is room for deletions, which free more than they take."""
        return self.room > Room.VOTES

    @property
    def is_exhausted(self) -> bool:
        """Whether there is room for nothing at all."""
        return self.room is Room.NOTHING

    def hold_back(self, commands: Iterable[bytes], timeout_seconds: float) -> None:
        """Have values wait until this node is not behind any more, or its disk is full.

        Raises DiskFull if that takes more than a share of the time that there is.
        """
        if (
            any(map(takes_space, commands))
            and not self.is_over_quota
            and not self._has_tidied.wait(timeout_seconds * WAITING_SHARE)
        ):
            raise self._disk_full()

    def let_go(self) -> None:
        """Have nobody wait any more: the node stops."""
        self._has_tidied.set()

    def check(self, command: bytes) -> None:
        """Raise the error for a write that is refused."""
        refusal = self.refusal(command)
        if refusal is not None:
            try:
                raise refusal
            finally:
                # Or it and this frame would hold each other, and what was to be written.
                del refusal

    def refusal(self, command: bytes) -> NodeError | None:
        """The error for a write that is refused; None for one that is not."""
        if self.is_full and (not self.takes_deletions or takes_space(command)):
            return self._disk_full()
        if self.is_over_quota and takes_space(command):
            return QuotaExceeded(
                f"the data takes {_mib(self.used_bytes)}, and the quota is "
                f"{_mib(self.quota_bytes)}; delete something; nothing was done"
            )
        return None

    def _disk_full(self) -> DiskFull:
        cure = "delete something, or make room" if self.takes_deletions else "make room"
        return DiskFull(
            f"the disk of this node is full: {_mib(self.free_bytes)} are free, and "
            f"{_mib(self.reserve_bytes)} have to stay free: {cure}; nothing was done"
        )

    def look(self) -> None:
        """Measure free space and data, and judge both. Hub-safe."""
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
        """Fill the ballast file again, in a native thread: a slow disk takes its time."""
        room = self._directory.room
        gevent.get_hub().threadpool.apply(room.hold)
        if room.ballast_left < room.ballast_bytes:
            self._hold_at = self._clock() + HOLD_PAUSE_SECONDS

    def _has_plenty(self) -> bool:
        """Whether the ballast would not fill the disk again."""
        return self.free_bytes > self.reserve_bytes * 5 // 4 + self._directory.room.ballast_bytes

    def _judge_room(self) -> None:
        was, self.room = self.room, self._find_room()
        if self.room is was:
            return
        free = f"{_mib(self.free_bytes)} are free"
        if self.room is Room.PLENTY:
            self._say(f"there is room on the disk again: {free}")
        elif self.room is Room.LITTLE:
            enough = _mib(self._enough_for(Room.PLENTY))
            what = f"the disk is full: {free}; takes deletions only until {enough} are"
            self._say(what, logging.WARNING)
        elif self.room is Room.VOTES:
            enough = _mib(self._enough_for(Room.LITTLE))
            what = (
                f"next to nothing is left on the disk: {free}; takes no writes until {enough} are"
            )
            self._say(what, logging.WARNING)
        else:
            what = "no room is left even for a vote: takes no part until there is"
            self._say(what, logging.ERROR)

    def _find_room(self) -> Room:
        enough = self._enough_for(Room.PLENTY)
        # A compaction that takes what the reserve is for is no reason to refuse anything.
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
        """Whether there is time, and still some room, to make as much of it as is enough."""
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
        """How much has to be free for that; an eighth more, to get back to it."""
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
                f"the data takes {_mib(self.used_bytes)}: over quota; "
                f"takes deletions only until it is less than {lifts_at}",
                logging.WARNING,
            )
        elif was_over and not self.is_over_quota:
            self._say(f"the data takes {_mib(self.used_bytes)}: within quota again")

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
