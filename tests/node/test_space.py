"""The disk space monitor: which writes a full disk or quota rejects, and automatic recovery."""

from __future__ import annotations

from collections import deque
from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

import gevent
import pytest

from anchor.fsm import encode_delete, encode_put
from anchor.node.diskspace.monitor import (
    BALLAST_RETRY_SECONDS,
    CLEANUP_TIMEOUT_SECONDS,
    MEASURE_SECONDS,
    DiskSpaceMonitor,
)
from anchor.node.events import Events
from anchor.raft import FreeSpace
from anchor.replica.errors import DiskFull, QuotaExceeded

if TYPE_CHECKING:
    from anchor.storage import DataDirectory

MIB = 1 << 20
PUT, DELETE = encode_put(b"k", b"v"), encode_delete(b"k")


class Disk:
    """A disk, ballast and state whose sizes the test sets."""

    def __init__(self) -> None:
        self.free = 100 * MIB
        self.used = self.table_bytes = 0
        self.after_compaction = 0
        self.ballast_left = self.ballast_bytes = 16 * MIB
        self.minimum_bytes, self.least_bytes = MIB, 16 * MIB
        self.unfinished = self.untidied = 0
        self.now = 0.0
        self.holds = 0
        self.quota_exceeded = False
        self.events = Events()
        self.warnings = deque[str]()

    def free_bytes(self) -> int:
        return self.free

    def reserve_bytes(self) -> int:
        """Return the reserve for a disk without tables."""
        return 24 * MIB

    def hold(self) -> None:
        """Fill the ballast, unless a file system quota prevents it."""
        self.holds += 1
        if self.quota_exceeded:
            return
        self.free -= self.ballast_bytes - self.ballast_left
        self.ballast_left = self.ballast_bytes

    def compact(self) -> None:
        """Drop the deleted data, which takes a second."""
        self.used, self.now = self.after_compaction, self.now + 1

    def space(self, quota_bytes: int = 0) -> DiskSpaceMonitor:
        """Return a monitor for this disk."""
        state = SimpleNamespace(
            live_bytes=lambda: self.used,
            packing=lambda: 1.0,
            table_bytes=lambda: self.table_bytes,
            key_count=lambda: 3,
            compact=self.compact,
        )
        directory = SimpleNamespace(
            disk=self,
            state=state,
            reserve_bytes=lambda: 32 * MIB,
            unfinished_bytes=lambda: self.unfinished,
            untidied_bytes=lambda: self.untidied,
            warnings=self.warnings,
        )
        return DiskSpaceMonitor(
            cast("DataDirectory", directory), quota_bytes, self.events, lambda: self.now
        )

    def look(self, space: DiskSpaceMonitor) -> None:
        """Advance time and poll."""
        self.now += MEASURE_SECONDS
        space.poll()
        if space._refill_greenlet is not None:
            with gevent.Timeout(10):
                space._refill_greenlet.get()


def test_a_disk_is_full_before_it_is_and_has_room_only_with_some_to_spare() -> None:
    disk = Disk()
    space = disk.space()
    disk.look(space)
    assert not space.rejects_writes
    disk.free = 32 * MIB - 1
    disk.look(space)
    refusal = space.rejection_for(PUT)
    assert isinstance(refusal, DiskFull)
    assert (refusal.status, refusal.code, refusal.retryable) == (507, "disk_full", True)
    assert "delete keys" in str(refusal)
    assert space.rejection_for(DELETE) is None
    disk.free = 33 * MIB  # it would be full again at once
    disk.look(space)
    assert space.is_full
    disk.free = 37 * MIB
    disk.look(space)
    assert not space.rejects_writes
    assert space.rejection_for(PUT) is None
    full, room = disk.events.after(0)
    assert (full.kind, full.message.partition(":")[0]) == ("disk", "the disk is full")
    assert room.message.startswith("the disk has enough free space again")


def test_a_compaction_may_take_the_reserve_which_is_for_it() -> None:
    disk = Disk()
    space = disk.space()
    disk.free, disk.unfinished = 20 * MIB, 12 * MIB
    disk.look(space)
    assert not space.rejects_writes
    disk.free -= 1
    disk.look(space)
    assert space.rejects_writes


def test_who_writes_waits_while_the_node_tidies_up() -> None:
    """The disk does not count as full meanwhile."""
    disk = Disk()
    space = disk.space()
    disk.free, disk.untidied = 25 * MIB, 7 * MIB
    disk.look(space)
    assert (space.needs_cleanup, space.rejects_writes) == (True, False)
    space.wait_for_cleanup([DELETE], 60)
    writer = gevent.spawn(space.wait_for_cleanup, [DELETE, PUT], 60)
    gevent.idle()
    assert not writer.ready()
    disk.free = 32 * MIB
    disk.look(space)
    with gevent.Timeout(10):
        writer.get()
    assert (space.needs_cleanup, space.rejects_writes) == (False, False)
    assert not disk.events.after(0)


def test_a_disk_that_tidying_up_does_not_help_is_full() -> None:
    disk = Disk()
    space = disk.space()
    disk.free, disk.untidied = 25 * MIB, 7 * MIB
    disk.look(space)
    with pytest.raises(DiskFull):
        space.wait_for_cleanup([PUT], 0.001)
    disk.now += CLEANUP_TIMEOUT_SECONDS
    disk.look(space)
    assert (space.needs_cleanup, space.is_full) == (False, True)
    space.wait_for_cleanup([PUT], 60)  # ``check`` then rejects the write
    for free, untidied in ((25 * MIB, 7 * MIB - 1), (24 * MIB - 1, 50 * MIB)):
        disk = Disk()
        space = disk.space()
        disk.free, disk.untidied = free, untidied
        disk.look(space)
        assert space.is_full


def test_deletions_go_through_as_long_as_there_is_real_room() -> None:
    disk = Disk()
    space = disk.space()
    seen = []
    for free in (16 * MIB, 16 * MIB - 1, 17 * MIB, 18 * MIB, 0):
        disk.free = free
        disk.look(space)
        seen.append(space.level)
        assert (space.rejection_for(DELETE) is None) == space.accepts_deletions
    assert seen == [
        FreeSpace.LOW,
        FreeSpace.VOTES_ONLY,
        FreeSpace.VOTES_ONLY,
        FreeSpace.LOW,
        FreeSpace.VOTES_ONLY,
    ]
    said = [event.message.partition(":")[0] for event in disk.events.after(0)]
    nothing = "the disk is critically full"
    assert said == ["the disk is full", nothing, "the disk is full", nothing]


def test_what_the_directory_warns_of_is_said_once() -> None:
    disk = Disk()
    space = disk.space()
    for warning in ("others can look into it", "has no hard links"):
        disk.warnings.append(warning)
        disk.look(space)
        disk.look(space)
    said = [event.message for event in disk.events.after(0)]
    assert said == ["others can look into it", "has no hard links"]


def test_the_ballast_keeps_a_full_disk_from_being_exhausted() -> None:
    disk = Disk()
    space = disk.space()
    disk.look(space)
    disk.free = 0
    disk.look(space)
    seen = [(space.is_full, space.is_exhausted)]
    disk.ballast_left = 0  # used up by writes, or taken by another process
    disk.look(space)
    seen.append((space.is_full, space.is_exhausted))
    disk.free = 3 * MIB
    disk.look(space)
    seen.append((space.is_full, space.is_exhausted))
    assert seen == [(True, False), (True, True), (True, False)]


def test_the_ballast_is_taken_on_again_when_there_is_plenty() -> None:
    disk = Disk()
    disk.ballast_left = 0
    space = disk.space()
    disk.free = 41 * MIB
    disk.look(space)
    assert not space.is_full
    assert not disk.ballast_left
    disk.free = 80 * MIB
    disk.look(space)
    assert disk.ballast_left == disk.ballast_bytes


def test_the_hub_does_not_wait_for_the_ballast() -> None:
    disk = Disk()
    disk.ballast_left = 0
    space = disk.space()
    for _ in range(3):
        space.poll()
    assert not disk.ballast_left
    assert space._refill_greenlet is not None
    with gevent.Timeout(10):
        space._refill_greenlet.get()
    assert disk.holds == 1
    assert disk.ballast_left == disk.ballast_bytes


def test_a_ballast_that_is_not_to_be_had_is_tried_for_again_after_a_pause() -> None:
    """Under a user quota, the file system reports free space that cannot be used."""
    disk = Disk()
    disk.ballast_left = 0
    disk.quota_exceeded = True
    space = disk.space()
    for _ in range(5):
        disk.look(space)
    assert disk.holds == 1
    disk.now += BALLAST_RETRY_SECONDS
    disk.look(space)
    assert disk.holds == 2


def test_over_quota_deletions_go_through_and_writes_do_not() -> None:
    disk = Disk()
    space = disk.space(10 * MIB)
    disk.used = 10 * MIB
    disk.look(space)
    refusal = space.rejection_for(PUT)
    assert isinstance(refusal, QuotaExceeded)
    assert (refusal.status, refusal.code, refusal.retryable) == (507, "quota_exceeded", False)
    assert space.rejection_for(DELETE) is None
    assert "delete some keys" in str(refusal)


def test_a_quota_of_zero_is_none() -> None:
    disk = Disk()
    space = disk.space()
    disk.used = 1 << 50
    disk.look(space)
    assert not space.rejects_writes


def test_just_below_the_quota_it_stays_imposed() -> None:
    disk = Disk()
    space = disk.space(10 * MIB)
    disk.used = 10 * MIB
    disk.look(space)
    disk.used = int(9.8 * MIB)
    disk.look(space)
    assert space.is_over_quota


def test_the_status_says_what_is_free_used_and_allowed() -> None:
    disk = Disk()
    space = disk.space(10 * MIB)
    disk.used = 3 * MIB
    disk.look(space)
    assert space.status() == {
        "free_bytes": 100 * MIB,
        "reserve_bytes": 32 * MIB,
        "used_bytes": 3 * MIB,
        "quota_bytes": 10 * MIB,
        "full": False,
        "over_quota": False,
    }
