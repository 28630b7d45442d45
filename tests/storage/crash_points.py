"""Children that die at every moment: ``python -m tests.storage.crash_points LIFE DIRECTORY EVERY``.

It wants ``tests/cluster/dies_at.c`` preloaded. A child lives a life, and is killed when it is about
to change a file for the nth time; then another one opens what is left, and looks whether all is
there that the first one knew to be durable. That is done for each n, or every so many, until a
child gets to the end of its life. A line is printed for each moment that something did not survive.
"""

from __future__ import annotations

import ctypes
import itertools
import os
import shutil
import signal
import sys
from mmap import mmap
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.fsm import StateMachine
from anchor.storage import DataDirectory
from anchor.storage.snapshots.store import SnapshotStore
from tests.storage.builders import NODE_ID, configuration, opened, table_linker
from tests.storage.snapshots.test_store import copy_snapshot, grow, join

if TYPE_CHECKING:
    from collections.abc import Callable

EVERYTHING = 1 << 30
LAST_INDEX = 60  # that any life gets to


class DurableIndex:
    """What a child knows to be durable, where its parent sees it too."""

    def __init__(self) -> None:
        self._shared = mmap(-1, 8)

    @property
    def index(self) -> int:
        """The last entry; 0 if none."""
        return int.from_bytes(self._shared[:])

    @index.setter
    def index(self, index: int) -> None:
        self._shared[:] = index.to_bytes(8)


def create(path: Path, durable: DurableIndex) -> None:
    """Found a cluster in a new directory."""
    directory = DataDirectory.open(path, NODE_ID)
    directory.bootstrap("c", configuration())
    durable.index = 1


def compact(path: Path, durable: DurableIndex) -> None:
    """Take snapshots, drop the log before them, close the directory and open it again."""
    for index in (30, LAST_INDEX):
        with opened(path) as directory:
            for last_index in (index - 10, index):
                grow(directory, last_index)
                durable.index = last_index
                snapshot = directory.create_snapshot()
                directory.log.record_snapshot(snapshot.metadata)
                directory.log.drop_prefix(last_index - 5)
                directory.log.reclaim()


def install(path: Path, durable: DurableIndex) -> None:
    """Get a snapshot of another node in the place of what there is."""
    (snapshot,) = SnapshotStore(source_of(path) / "snapshots", table_linker()).all()
    with opened(path) as directory:
        join(directory)
        directory.install(copy_snapshot(snapshot, directory))
        durable.index = snapshot.metadata.last_included_index
        grow(directory, LAST_INDEX)
        durable.index = LAST_INDEX


SCENARIOS: dict[str, Callable[[Path, DurableIndex], None]] = {
    "create": create,
    "compact": compact,
    "install": install,
}


def check(path: Path, durable: DurableIndex) -> None:
    """Whoever comes after goes on from there."""
    with opened(path) as directory:
        last_index = directory.log.last_index()
        assert last_index >= durable.index, f"{last_index} is not {durable.index}"
        if directory.is_new:
            assert not durable.index
            return
        machine = StateMachine(directory.state)
        if machine.applied_index < last_index:
            low = machine.applied_index + 1
            machine.apply(directory.log.entries(low, last_index, EVERYTHING))
        record = machine.get(b"k")
        value = None if record is None else record.value
        assert value == (b"%d" % last_index if last_index > 1 else None)


def source_of(path: Path) -> Path:
    """Where the other node is."""
    return path.with_name("source")


def make_source(path: Path) -> None:
    """Make a snapshot for ``install``."""
    with opened(source_of(path)) as directory:
        grow(directory, LAST_INDEX // 2)
        directory.create_snapshot()


def in_child(call: Callable[[], None]) -> int:
    """Do it in a child; minus the signal that killed it, or 1 if it failed. RocksDB forks badly."""
    child = os.fork()
    if not child:
        try:
            call()
        except Exception as error:  # noqa: BLE001 - whatever it is, it is the parent's to count
            print(f"{type(error).__name__}: {error}", flush=True)
            os._exit(1)
        os._exit(0)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


def main(name: str, directory: Path, every: int) -> int:
    """Go through the moments; how many were not survived."""
    die_at = ctypes.CDLL(None).die_at
    durable, failures = DurableIndex(), 0
    path = directory / name
    assert in_child(lambda: make_source(path)) == 0

    def run_scenario() -> None:
        die_at(ctypes.c_long(nth))
        SCENARIOS[name](path, durable)

    for nth in itertools.count(1, every):
        durable.index = 0
        exit_code = in_child(run_scenario)
        if exit_code not in {0, -signal.SIGKILL} or in_child(lambda: check(path, durable)):
            print(f"{name}: that was after moment {nth}", flush=True)
            failures += 1
        shutil.rmtree(path)
        if exit_code == 0:
            print(f"{name}: {nth} moments, {failures} not survived")
            break
    return failures


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], Path(sys.argv[2]), int(sys.argv[3])) > 0)
