"""Hung disks, slow disks and power cuts. Each returns when the fault is over."""

from __future__ import annotations

import os
import random
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

from tests.soak.heavy.checks import Impact
from tests.soak.hosts import HANG_TIMEOUT_SECONDS, Host
from tests.support.waiting import eventually

HANG_SECONDS = 14.0  # longer than a lease's TTL and than the longest permitted delay of an event
SLOW_SECONDS = 10.0
SLOW_SYNC_MS = 500
LOAD_SECONDS = (1.0, 2.0)  # before a power cut
CUTS_PER_STEP = 2  # few cuts tear a record, and a second cut finds a node that is catching up


class Victims(Enum):
    """Which nodes a fault hits."""

    FOLLOWER = auto()
    LEADER = auto()
    ALL = auto()

    def choose(self, hosts: Sequence[Host], leader: Host, rng: random.Random) -> list[Host]:
        if self is Victims.FOLLOWER:
            return [rng.choice([host for host in hosts if host is not leader])]
        return [leader] if self is Victims.LEADER else list(hosts)


class Fault(NamedTuple):
    """A function that injects a fault, and its victims."""

    inject: Callable[[Sequence[Host], random.Random], None]
    victims: Victims

    def impact(self, victims: Sequence[Host]) -> Impact:
        return Impact(
            frozenset(host.node_id for host in victims),
            includes_leader=self.victims is not Victims.FOLLOWER,
            stops_victims=self.inject is not slow_disk,
            includes_all=self.victims is Victims.ALL,
        )


def hung_disk(victims: Sequence[Host], _: random.Random) -> None:
    """No sync returns for HANG_SECONDS."""
    _change_syncs(victims, "hang", HANG_SECONDS)


def slow_disk(victims: Sequence[Host], _: random.Random) -> None:
    """Every sync takes SLOW_SYNC_MS longer."""
    _change_syncs(victims, f"slow {SLOW_SYNC_MS}", SLOW_SECONDS)


def _change_syncs(victims: Sequence[Host], behaviour: str, seconds: float) -> None:
    with ExitStack() as stack:
        for host in victims:
            stack.enter_context(host.fsync_fault(behaviour))
        time.sleep(seconds)


def power_cuts(victims: Sequence[Host], rng: random.Random) -> None:
    """Cut the power CUTS_PER_STEP times, each time once the victims respond again."""
    for _ in range(CUTS_PER_STEP):
        _power_cut(victims, rng)
        eventually(
            "the nodes start after a power cut",
            lambda: all(host.has_exited or host.status() for host in victims),
            HANG_TIMEOUT_SECONDS,
        )
        if any(host.has_exited for host in victims):
            return  # HeavyHosts.settle reports it, with the node's log


def _power_cut(victims: Sequence[Host], rng: random.Random) -> None:
    """Cut the power while another program syncs a file on the same file system, and restart.

    The other program's syncs commit the ext4 journal, and with it the size of a log file whose
    data has not reached the disk yet.
    """
    paths = [host.directory / "neighbour" for host in victims]
    writers = [threading.Thread(target=_sync_until_cut, args=[path], daemon=True) for path in paths]
    for writer in writers:
        writer.start()
    time.sleep(rng.uniform(*LOAD_SECONDS))
    for host in victims:
        host.cut_power()
    for host, writer, path in zip(victims, writers, paths, strict=True):
        writer.join()
        host.restore_power()
        path.unlink(missing_ok=True)
        host.start()


def _sync_until_cut(path: Path) -> None:
    with suppress(OSError), path.open("wb", buffering=0) as file:
        while True:
            file.write(b"x" * 512)
            os.fsync(file.fileno())
