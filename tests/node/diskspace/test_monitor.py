"""The disk space monitor: which writes a full disk or quota rejects, and automatic recovery."""

from __future__ import annotations

from bisect import bisect
from collections import deque
from itertools import combinations_with_replacement, count
from types import SimpleNamespace
from typing import cast

import gevent
import pytest

from anchor.fsm import encode_delete, encode_put
from anchor.node.diskspace.monitor import (
    BALLAST_RETRY_SECONDS,
    CLEANUP_TIMEOUT_SECONDS,
    COMPACTION_DELAY_SECONDS,
    MEASURE_SECONDS,
    DiskSpaceMonitor,
)
from anchor.node.events import Events
from anchor.raft import FreeSpace
from anchor.replica.errors import DiskFull, QuotaExceeded
from anchor.storage import DataDirectory
from anchor.storage.disk_space import Inodes

MIB = 1 << 20
PUT, DELETE = encode_put(b"k", b"v"), encode_delete(b"k")


class FakeDisk:
    """A disk, ballast and state whose sizes the test sets."""

    def __init__(self) -> None:
        self.free = 100 * MIB
        self.free_inodes = Inodes()
        self.used = self.table_bytes = 0
        self.after_compaction = 0
        self.ballast_left = self.ballast_bytes = 16 * MIB
        self.minimum_bytes, self.flush_reserve_bytes = MIB, 16 * MIB
        self.compacting = self.reclaimable = 0
        self.reserve = 32 * MIB
        self.now = 0.0
        self.refills = 0
        self.quota_exceeded = False
        self.events = Events()
        self.warnings = deque[str]()

    def free_bytes(self) -> int:
        return self.free

    def inodes(self) -> Inodes:
        return self.free_inodes

    def reserve_bytes(self) -> int:
        """Return the reserve for a disk without tables."""
        return 24 * MIB

    def fill_ballast(self) -> None:
        """Fill the ballast, unless a file system quota prevents it."""
        self.refills += 1
        if self.quota_exceeded:
            return
        self.free -= self.ballast_bytes - self.ballast_left
        self.ballast_left = self.ballast_bytes

    def compact(self) -> None:
        """Drop the deleted data, which takes a second."""
        self.used, self.now = self.after_compaction, self.now + 1

    def monitor(self, quota_bytes: int = 0) -> DiskSpaceMonitor:
        """Return a monitor for this disk."""
        state = SimpleNamespace(
            table_bytes=lambda: self.table_bytes,
            key_count=lambda: 3,
            compact=self.compact,
        )
        directory = SimpleNamespace(
            disk=self,
            state=state,
            reserve_bytes=lambda: self.reserve,
            compaction_bytes=lambda: self.compacting,
            reclaimable_bytes=lambda: self.reclaimable,
            warnings=self.warnings,
        )
        return DiskSpaceMonitor(
            cast("DataDirectory", directory),
            quota_bytes,
            self.events,
            lambda: self.now,
            data_bytes=lambda: self.used,
        )

    def poll(self, space: DiskSpaceMonitor) -> None:
        """Advance time and poll."""
        self.now += MEASURE_SECONDS
        space.poll()
        if space._refill_greenlet is not None:
            with gevent.Timeout(10):
                space._refill_greenlet.get()


@pytest.mark.parametrize(
    ("free", "inodes"), [(20 * MIB, Inodes()), (100 * MIB, Inodes(18, 37))], ids=["bytes", "inodes"]
)
def test_no_compaction_races_a_program_that_is_filling_the_disk(free: int, inodes: Inodes) -> None:
    disk = FakeDisk()
    space = disk.monitor()
    disk.poll(space)
    disk.free, disk.free_inodes = free, inodes
    disk.poll(space)
    assert (space.is_full, space.needs_compaction) == (True, False)
    disk.poll(space)
    assert space.needs_compaction


def test_a_node_that_is_only_over_its_quota_does_not_compact() -> None:
    """Dead data does not count against the quota, so a compaction would admit no write."""
    disk = FakeDisk()
    space = disk.monitor(quota_bytes=MIB)
    disk.used = 2 * MIB
    for _ in range(4):
        disk.poll(space)
        assert (space.rejects_writes, space.needs_compaction) == (True, False)


def test_disk_is_full_below_the_reserve_and_recovers_with_hysteresis() -> None:
    disk = FakeDisk()
    space = disk.monitor()
    disk.poll(space)
    assert not space.rejects_writes
    disk.free = 32 * MIB - 1
    disk.poll(space)
    error = space.admit_or_reject(PUT)
    assert isinstance(error, DiskFull)
    assert (error.status, error.code, error.retryable) == (507, "disk_full", True)
    assert "delete keys" in str(error)
    assert space.admit_or_reject(DELETE) is None
    disk.free = 33 * MIB  # it would be full again at once
    disk.poll(space)
    assert space.is_full
    disk.free = 37 * MIB
    disk.poll(space)
    assert not space.rejects_writes
    assert space.admit_or_reject(PUT) is None
    full, recovered = disk.events.after(0)
    assert (full.kind, full.message.partition(":")[0]) == ("disk", "the disk is full")
    assert recovered.message.startswith("the disk has enough free space again")


def test_running_compaction_may_use_the_reserve() -> None:
    disk = FakeDisk()
    space = disk.monitor()
    disk.free, disk.compacting = 20 * MIB, 12 * MIB
    disk.poll(space)
    assert not space.rejects_writes
    disk.free -= 1
    disk.poll(space)
    assert space.rejects_writes


def test_writes_but_not_deletions_wait_for_pending_cleanup() -> None:
    """The disk does not count as full meanwhile."""
    disk = FakeDisk()
    space = disk.monitor()
    disk.free, disk.reclaimable = 25 * MIB, 7 * MIB
    disk.poll(space)
    assert (space.needs_cleanup, space.rejects_writes) == (True, False)
    space.wait_for_cleanup([DELETE], 60)
    writer = gevent.spawn(space.wait_for_cleanup, [DELETE, PUT], 60)
    gevent.idle()
    assert not writer.ready()
    disk.free = 32 * MIB
    disk.poll(space)
    with gevent.Timeout(10):
        writer.get()
    assert (space.needs_cleanup, space.rejects_writes) == (False, False)
    assert not disk.events.after(0)


def test_disk_is_full_if_cleanup_times_out_or_cannot_free_enough() -> None:
    disk = FakeDisk()
    space = disk.monitor()
    disk.free, disk.reclaimable = 25 * MIB, 7 * MIB
    disk.poll(space)
    with pytest.raises(DiskFull):
        space.wait_for_cleanup([PUT], 0.001)
    disk.now += CLEANUP_TIMEOUT_SECONDS
    disk.poll(space)
    assert (space.needs_cleanup, space.is_full) == (False, True)
    space.wait_for_cleanup([PUT], 60)  # ``check`` then rejects the write
    for free, reclaimable in ((25 * MIB, 7 * MIB - 1), (24 * MIB - 1, 50 * MIB)):
        disk = FakeDisk()
        space = disk.monitor()
        disk.free, disk.reclaimable = free, reclaimable
        disk.poll(space)
        assert space.is_full


@pytest.mark.parametrize(
    ("reclaimable_mib", "dead_mib", "needs_compaction", "is_full"),
    [(3, 4, True, False), (7, 4, False, False), (3, 3, False, True)],
)
def test_writes_wait_for_a_compaction_if_dead_values_take_the_missing_space(
    reclaimable_mib: int, dead_mib: int, *, needs_compaction: bool, is_full: bool
) -> None:
    disk = FakeDisk()
    space = disk.monitor()
    space.dead_blob_bytes = lambda: dead_mib * MIB
    disk.free, disk.reclaimable = 25 * MIB, reclaimable_mib * MIB
    disk.poll(space)
    assert (space.needs_compaction, space.is_full) == (needs_compaction, is_full)
    assert space.needs_cleanup != is_full
    disk.free = 100 * MIB
    disk.poll(space)
    assert not space.needs_compaction


def test_dead_values_are_freed_if_the_log_keeps_its_space():
    disk = FakeDisk()
    space = disk.monitor()
    space.dead_blob_bytes = lambda: 6 * MIB
    disk.free, disk.reclaimable = 29 * MIB, 7 * MIB
    disk.poll(space)
    assert (space.needs_cleanup, space.needs_compaction) == (True, False)
    disk.now += COMPACTION_DELAY_SECONDS
    disk.poll(space)
    assert (space.needs_cleanup, space.needs_compaction) == (True, True)


def test_disk_is_not_full_by_the_reserve_of_tables_that_were_just_freed():
    disk = FakeDisk()
    space = disk.monitor()
    disk.poll(space)
    disk.free, disk.reserve = 30 * MIB, 28 * MIB
    space.poll()  # before the next regular measurement
    assert not space.is_full
    space.poll()
    assert not space.needs_cleanup


def is_full_while_freeing(stages, moves):
    """Poll while 7 MiB enter their next stage before each measurement whose number is a move."""
    disk, calls = FakeDisk(), count()

    def size_at(stage):
        return 7 * MIB * (stages[bisect(moves, next(calls))] == stage)

    disk.free_bytes = lambda: 25 * MIB + size_at("free")
    space = disk.monitor()
    space.dead_blob_bytes = lambda: size_at("dead")
    space._directory.compaction_bytes = lambda: size_at("obsolete")
    space._directory.reclaimable_bytes = lambda: size_at("reclaimable")
    disk.poll(space)
    return space.is_full


@pytest.mark.parametrize(
    "stages",
    [("dead", "obsolete", "reclaimable", "free"), ("reclaimable", "obsolete", "free")],
    ids=["state", "log"],
)
def test_disk_is_not_full_when_space_is_freed_between_two_measurements(stages):
    for moves in combinations_with_replacement(range(9), len(stages) - 1):
        assert not is_full_while_freeing(stages, moves), moves


def test_writes_wait_for_a_running_compaction_until_the_timeout():
    """A relocation takes free space and raises the reserve before it frees the dead values."""
    disk = FakeDisk()
    space = disk.monitor()
    space.is_compacting = lambda: True
    disk.free = 25 * MIB
    disk.poll(space)
    assert (space.needs_cleanup, space.is_full) == (True, False)
    disk.now += CLEANUP_TIMEOUT_SECONDS
    disk.poll(space)
    assert space.is_full


def test_deletions_are_accepted_while_a_flush_fits() -> None:
    disk = FakeDisk()
    space = disk.monitor()
    seen = []
    for free in (16 * MIB, 16 * MIB - 1, 17 * MIB, 18 * MIB, 0):
        disk.free = free
        disk.poll(space)
        seen.append(space.level)
        assert (space.admit_or_reject(DELETE) is None) == space.accepts_deletions
    assert seen == [
        FreeSpace.LOW,
        FreeSpace.VOTES_ONLY,
        FreeSpace.VOTES_ONLY,
        FreeSpace.LOW,
        FreeSpace.VOTES_ONLY,
    ]
    messages = [event.message.partition(":")[0] for event in disk.events.after(0)]
    critical = "the disk is critically full"
    assert messages == ["the disk is full", critical, "the disk is full", critical]


def test_directory_warnings_are_logged_once_whenever_they_appear() -> None:
    disk = FakeDisk()
    space = disk.monitor()
    for warning in ("others can look into it", "has no hard links"):
        disk.warnings.append(warning)
        disk.poll(space)
        disk.poll(space)
    messages = [event.message for event in disk.events.after(0)]
    assert messages == ["others can look into it", "has no hard links"]


def test_ballast_keeps_a_full_disk_from_being_exhausted() -> None:
    disk = FakeDisk()
    space = disk.monitor()
    disk.poll(space)
    disk.free = 0
    disk.poll(space)
    seen = [(space.is_full, space.is_exhausted)]
    disk.ballast_left = 0  # used up by writes, or taken by another process
    disk.poll(space)
    seen.append((space.is_full, space.is_exhausted))
    disk.free = 3 * MIB
    disk.poll(space)
    seen.append((space.is_full, space.is_exhausted))
    assert seen == [(True, False), (True, True), (True, False)]


def test_ballast_is_refilled_only_with_ample_free_space() -> None:
    disk = FakeDisk()
    disk.ballast_left = 0
    space = disk.monitor()
    disk.free = 41 * MIB
    disk.poll(space)
    assert not space.is_full
    assert not disk.ballast_left
    disk.free = 80 * MIB
    disk.poll(space)
    assert disk.ballast_left == disk.ballast_bytes


def test_ballast_is_refilled_in_the_background_once_at_a_time() -> None:
    disk = FakeDisk()
    disk.ballast_left = 0
    space = disk.monitor()
    for _ in range(3):
        space.poll()
    assert not disk.ballast_left
    assert space._refill_greenlet is not None
    with gevent.Timeout(10):
        space._refill_greenlet.get()
    assert disk.refills == 1
    assert disk.ballast_left == disk.ballast_bytes


def test_failed_ballast_refill_is_retried_after_a_pause() -> None:
    """Under a user quota, the file system reports free space that cannot be used."""
    disk = FakeDisk()
    disk.ballast_left = 0
    disk.quota_exceeded = True
    space = disk.monitor()
    for _ in range(5):
        disk.poll(space)
    assert disk.refills == 1
    disk.now += BALLAST_RETRY_SECONDS
    disk.poll(space)
    assert disk.refills == 2


def test_over_quota_writes_are_rejected_and_deletions_accepted() -> None:
    disk = FakeDisk()
    space = disk.monitor(10 * MIB)
    disk.used = 10 * MIB
    disk.poll(space)
    error = space.admit_or_reject(PUT)
    assert isinstance(error, QuotaExceeded)
    assert (error.status, error.code, error.retryable) == (507, "quota_exceeded", False)
    assert space.admit_or_reject(DELETE) is None
    assert "delete some keys" in str(error)


def test_quota_of_zero_means_no_limit() -> None:
    disk = FakeDisk()
    space = disk.monitor()
    disk.used = 1 << 50
    disk.poll(space)
    assert not space.rejects_writes


def test_quota_stays_exceeded_just_below_the_limit() -> None:
    disk = FakeDisk()
    space = disk.monitor(10 * MIB)
    disk.used = 10 * MIB
    disk.poll(space)
    disk.used = int(9.8 * MIB)
    disk.poll(space)
    assert space.is_over_quota


def test_status_reports_free_used_and_quota_bytes() -> None:
    disk = FakeDisk()
    space = disk.monitor(10 * MIB)
    disk.used = 3 * MIB
    disk.poll(space)
    assert space.status() == {
        "free_inodes": None,
        "reserve_inodes": 0,
        "free_bytes": 100 * MIB,
        "reserve_bytes": 32 * MIB,
        "directory_bytes": None,
        "used_bytes": 3 * MIB,
        "quota_bytes": 10 * MIB,
        "full": False,
        "over_quota": False,
    }


@pytest.mark.parametrize(
    ("free_mib", "log_mib", "accepts"), [(12, 36, True), (12, 3, False), (7, 36, False)]
)
def test_deletions_continue_between_a_flush_and_the_removal_of_the_log(free_mib, log_mib, accepts):
    disk = FakeDisk()
    space = disk.monitor()
    disk.free, disk.reclaimable = 18 * MIB, log_mib * MIB
    disk.poll(space)
    disk.free = free_mib * MIB
    disk.poll(space)
    assert (space.admit_or_reject(DELETE) is None) is accepts
    disk.now += CLEANUP_TIMEOUT_SECONDS  # It was another program that took the space.
    disk.poll(space)
    assert isinstance(space.admit_or_reject(DELETE), DiskFull)
