"""The scrub finds bit rot in data that is never read."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from anchor.fsm import StateMachine
from anchor.storage import CorruptionError, DataDirectory
from tests.support.fsm.entries import command, put
from tests.support.storage.builders import NODE_ID, configuration, entries, opened


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """Return a directory with tables in both databases."""
    path = tmp_path / "d"
    rng = random.Random(1)
    with opened(path) as directory:
        directory.bootstrap("c", configuration())
        directory.log.append(entries(2, 3000))
        machine = StateMachine(directory.state)
        machine.apply(directory.log.entries(1, 1, 1))
        operations = [put(b"key%d" % number, rng.randbytes(99)) for number in range(3000)]
        machine.apply([command(2, *operations)])
    return path


def steps_of_a_pass(directory: DataDirectory, seconds: float) -> int:
    """Run one scrub pass; return its number of steps."""
    scrub = directory.scrub()
    steps = 1
    while not scrub.step(seconds):
        steps += 1
    scrub.close()
    return steps


@pytest.mark.system
def test_pass_over_intact_data_ends_and_restarts_with_any_step_length(path: Path) -> None:
    with opened(path) as directory:
        assert steps_of_a_pass(directory, 60) == 3
        assert steps_of_a_pass(directory, 0) > 3000
        scrub = directory.scrub()
        assert [scrub.step(60) for _ in range(6)] == [False, False, True] * 2
        scrub.close()


def test_pass_is_not_disturbed_by_concurrent_writes(path: Path) -> None:
    with opened(path) as directory:
        scrub = directory.scrub()
        for index in range(3001, 3100):
            directory.log.append(entries(index, index))
            directory.state.write({b"kkey%d" % (index - 3000): None})
            scrub.step(0)
        scrub.close()


@pytest.mark.parametrize("database", ["raft.db", "state/00000001"])
def test_bit_rot_in_an_open_database_is_found_and_its_table_named(
    path: Path, database: str
) -> None:
    tables = sorted((path / database).glob("*.sst"), key=lambda table: table.stat().st_size)
    with opened(path) as directory:
        with tables[-1].open("r+b") as table:
            table.seek(tables[-1].stat().st_size // 3)
            original = table.read(1)
            table.seek(-1, 1)
            table.write(bytes([original[0] ^ 4]))
        scrub = directory.scrub()
        with pytest.raises(CorruptionError) as caught:
            all(scrub.step() is not None for _ in range(100_000))
        scrub.close()
    assert caught.value.path == tables[-1]
    assert "checksum mismatch" in caught.value.detail


def test_closed_scrub_releases_the_databases(path: Path) -> None:
    directory = DataDirectory.open(path, NODE_ID)
    scrub = directory.scrub()
    scrub.step()
    scrub.close()
    directory.close()
    with opened(path):
        pass
