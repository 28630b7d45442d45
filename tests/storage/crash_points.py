"""Kills a child at each file change. The arguments are SCENARIO, DIRECTORY and EVERY.

It needs ``tests/support/cluster/shims/dies_at.c`` preloaded. A child runs the scenario and is
killed just before its nth file change. Another child then opens the directory and checks that
everything known to be durable is there. This repeats for every EVERY-th n until a child finishes.
Each failure prints a line.
"""

from __future__ import annotations

import ctypes
import itertools
import os
import shutil
import signal
import sys
from collections.abc import Callable
from mmap import mmap
from pathlib import Path

from anchor.fsm import StateMachine
from anchor.storage import DataDirectory
from anchor.storage.snapshots import SnapshotStaging, SnapshotStore
from tests.storage import large_values
from tests.support.storage.builders import NODE_ID, configuration, opened, table_linker
from tests.support.storage.snapshots import copy_snapshot, grow, join

EVERYTHING = 1 << 30
LAST_INDEX = 60  # of every scenario


class DurableIndex:
    """The last index that a child knows to be durable, in memory shared with its parent."""

    def __init__(self) -> None:
        self._shared = mmap(-1, 8)

    @property
    def index(self) -> int:
        """The last durable index, or 0."""
        return int.from_bytes(self._shared[:])

    @index.setter
    def index(self, index: int) -> None:
        self._shared[:] = index.to_bytes(8)


def create(path: Path, durable: DurableIndex) -> None:
    """Bootstrap a cluster in a new directory."""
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
    """Install another node's snapshot."""
    (snapshot,) = SnapshotStore(source_of(path) / "snapshots", table_linker()).all()
    with opened(path) as directory:
        join(directory)
        directory.install(copy_snapshot(snapshot, directory))
        durable.index = snapshot.metadata.last_included_index
        grow(directory, LAST_INDEX)
        durable.index = LAST_INDEX


def relocate(path: Path, durable: DurableIndex) -> None:
    """Overwrite large values, and relocate blob files that the log can no longer replace."""
    with opened(path) as directory:
        for last_index in (LAST_INDEX // 2, LAST_INDEX):
            large_values.overwrite(directory, last_index - 10)
            durable.index = last_index - 10
            directory.log.record_snapshot(directory.create_snapshot().metadata)
            directory.log.drop_prefix(last_index - 10)
            large_values.overwrite(directory, last_index)
            durable.index = last_index
            large_values.relocate(directory)


def receive(path: Path, durable: DurableIndex) -> None:
    """Receive and install a snapshot with blob files, and overwrite its values."""
    (source,) = SnapshotStore(source_of(path) / "snapshots", table_linker()).all()
    assert any(file.name.endswith(".blob") for file in source.manifest.files)
    with opened(path) as directory:
        join(directory)
        staging = SnapshotStaging(directory.snapshots, source.manifest)
        for file in source.manifest.files:
            if file.size_bytes:
                staging.write(source.file_path(file).read_bytes())
        directory.install(staging.finish())
        durable.index = source.metadata.last_included_index
        large_values.overwrite(directory, LAST_INDEX)
        durable.index = LAST_INDEX


LARGE_SCENARIOS = {"relocate": relocate, "receive": receive}
SCENARIOS: dict[str, Callable[[Path, DurableIndex], None]] = {
    "create": create,
    "compact": compact,
    "install": install,
    **LARGE_SCENARIOS,
}


def check(path: Path, durable: DurableIndex) -> None:
    """Check that the directory opens and has everything that was durable."""
    with opened(path) as directory:
        last_index = directory.log.last_index()
        assert last_index >= durable.index, f"{last_index} is not {durable.index}"
        if directory.is_new:
            assert not durable.index
            return
        if path.name in LARGE_SCENARIOS:
            large_values.check_values(directory)
            return
        machine = StateMachine(directory.state)
        if machine.applied_index < last_index:
            low = machine.applied_index + 1
            machine.apply(directory.log.entries(low, last_index, EVERYTHING))
        record = machine.get(b"k")
        value = None if record is None else record.value
        assert value == (b"%d" % last_index if last_index > 1 else None)


def source_of(path: Path) -> Path:
    """Return the other node's directory."""
    return path.with_name("source")


def make_source(path: Path) -> None:
    """Make a snapshot for ``install`` or ``receive``."""
    with opened(source_of(path)) as directory:
        write = large_values.overwrite if path.name in LARGE_SCENARIOS else grow
        write(directory, LAST_INDEX // 2)
        directory.create_snapshot()


def in_child(call: Callable[[], None]) -> int:
    """Call in a forked child; return minus its signal, or 1 on an error. RocksDB forks badly."""
    child = os.fork()
    if not child:
        try:
            call()
        except Exception as error:  # noqa: BLE001 - the parent counts every kind of failure
            print(f"{type(error).__name__}: {error}", flush=True)
            os._exit(1)
        os._exit(0)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


def main(name: str, directory: Path, every: int) -> int:
    """Try the crash points; return the number of failures."""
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
            print(f"{name}: failed after crash point {nth}", flush=True)
            failures += 1
        shutil.rmtree(path)
        if exit_code == 0:
            print(f"{name}: {nth} crash points, {failures} failed")
            break
    return failures


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], Path(sys.argv[2]), int(sys.argv[3])) > 0)
