"""Damage to tables and metadata files is detected at start-up or on reading, and never served."""

from __future__ import annotations

import random
import shutil
from pathlib import Path
from typing import NamedTuple

import pytest

from anchor.fsm import StateMachine
from anchor.raft import Entry, HardState
from anchor.storage import CorruptionError, DataDirectory, StorageError
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled
from tests.support.storage.builders import NODE_ID, as_after_a_crash, configuration, fill, opened

LAST = 400


class Contents(NamedTuple):
    """Everything that can be read from a directory."""

    log: list[Entry]
    hard_state: HardState
    state: list[tuple[bytes, bytes]]


def read_all(directory: DataDirectory) -> Contents:
    """Read everything, after the state has caught up with the log."""
    machine = StateMachine(directory.state)
    last = directory.log.last_index()
    machine.apply(directory.log.entries(machine.applied_index + 1, last, 1 << 30))
    return Contents(
        directory.log.entries(1, directory.log.last_index(), 1 << 30),
        directory.log.hard_state(),
        list(directory.state.iterate(b"")),
    )


class Target(NamedTuple):
    """A directory with tables, manifests and a write-ahead log, and its expected contents."""

    path: Path
    contents: Contents

    def survives(self, work: Path, damaged: Path, content: bytes | None) -> bool:
        """Return True if a copy with this damage is intact, and False if it raises.

        Any other contents fail the test.
        """
        shutil.copytree(self.path, work)
        if content is None:
            (work / damaged).unlink()
        else:
            (work / damaged).write_bytes(content)
        try:
            directory = DataDirectory.open(work, NODE_ID)
            try:
                assert read_all(directory) == self.contents
            finally:
                directory.close()
        except StorageError as error:
            return not str(error).startswith(f"{work}/")
        finally:
            shutil.rmtree(work)
        return True


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory) -> Target:
    """Return a directory that has been through two clean stops and a crash."""
    root = tmp_path_factory.mktemp("damage")
    with opened(root / "d") as directory:
        directory.bootstrap("c", configuration())
        fill(directory, 2, 200)
    with opened(root / "d") as directory:
        fill(directory, 201, 300)
    with as_after_a_crash(root / "d", root / "crashed") as directory:
        fill(directory, 301, LAST)
        expected = read_all(directory)
    return Target(root / "crashed", expected)


def files(target: Target, pattern: str) -> list[Path]:
    """Return the matching files, relative to the directory."""
    matches = [file.relative_to(target.path) for file in sorted(target.path.rglob(pattern))]
    assert matches
    return matches


@pytest.mark.system
def test_undamaged_directory_survives(target: Target, tmp_path: Path) -> None:
    mark = files(target, "synced")[0]
    assert target.survives(tmp_path / "w", mark, (target.path / mark).read_bytes())


@pytest.mark.parametrize("seed", range(scaled(10)))
@pytest.mark.parametrize("pattern", ["*.sst", "MANIFEST-*", "CURRENT", "synced"])
def test_flipped_byte_is_rejected_or_harmless(
    target: Target, tmp_path: Path, pattern: str, seed: int
) -> None:
    rng = random.Random(f"{pattern} {FIRST_SEED + seed}")
    damaged = rng.choice(files(target, pattern))
    content = bytearray((target.path / damaged).read_bytes())
    content[rng.randrange(len(content))] ^= 1 << rng.randrange(8)
    target.survives(tmp_path / "w", damaged, bytes(content))


@pytest.mark.costly
@pytest.mark.parametrize("pattern", ["*.sst", "raft.db/MANIFEST-*", "CURRENT", "synced"])
def test_missing_or_empty_file_prevents_the_start(
    target: Target, tmp_path: Path, pattern: str
) -> None:
    for damaged in files(target, pattern):
        assert not target.survives(tmp_path / "w", damaged, None)
        assert not target.survives(tmp_path / "w", damaged, b"")


@pytest.mark.system
@pytest.mark.parametrize("pattern", ["*.sst", "MANIFEST-*"])
def test_truncated_file_is_rejected_or_harmless(
    target: Target, tmp_path: Path, pattern: str
) -> None:
    """A truncated manifest omits tables, whose data must not vanish silently."""
    rng = random.Random(pattern)
    for damaged in files(target, pattern):
        content = (target.path / damaged).read_bytes()
        for end in {0, len(content) - 1, *(rng.randrange(len(content)) for _ in range(6))}:
            survived = target.survives(tmp_path / "w", damaged, content[:end])
            assert not (survived and pattern == "*.sst")


@pytest.mark.parametrize("wrong", [b"%b%b", b"%b\n", b"../%b", b"\n%b", b"%b\0"])
def test_invalid_current_file_gives_a_one_line_error_without_its_content(
    target: Target, tmp_path: Path, wrong: bytes
) -> None:
    shutil.copytree(target.path, tmp_path / "w")
    current = tmp_path / "w" / "raft.db" / "CURRENT"
    current.write_bytes(wrong % ((current.read_bytes(),) * wrong.count(b"%b")))
    with pytest.raises(CorruptionError, match=r"CURRENT: does not name a manifest;[^\n]+$"):
        DataDirectory.open(tmp_path / "w", NODE_ID)


@pytest.mark.system
def test_rocksdbs_options_and_identity_files_do_not_matter(target: Target, tmp_path: Path) -> None:
    for pattern in ("OPTIONS-*", "IDENTITY", "rocksdict-config.json"):
        for content in (None, b"", b"\xff" * 99):
            assert target.survives(tmp_path / "w", files(target, pattern)[0], content)


@pytest.mark.parametrize("pattern", ["raft.db/MANIFEST-*", "raft.db/*.log", "state/*/MANIFEST-*"])
def test_record_with_a_recycled_type_does_not_hang_the_start(
    target: Target, tmp_path: Path, pattern: str
) -> None:
    """One flipped bit produces that type, on which RocksDB loops forever."""
    shutil.copytree(target.path, tmp_path / "w")
    (path,) = (matches for matches in (tmp_path / "w").glob(pattern) if matches.stat().st_size)
    content = bytearray(path.read_bytes())
    second = 7 + int.from_bytes(content[4:6], "little")
    content[second + 6] ^= 4
    path.write_bytes(content)
    with pytest.raises(CorruptionError, match=f"{path}: "), opened(tmp_path / "w"):
        pass


def test_error_names_the_damaged_table(target: Target, tmp_path: Path) -> None:
    for damaged in files(target, "*.sst"):
        work = tmp_path / "w"
        shutil.copytree(target.path, work)
        content = bytearray((work / damaged).read_bytes())
        content[20] ^= 0xFF
        (work / damaged).write_bytes(content)
        with pytest.raises(CorruptionError) as caught, opened(work) as directory:
            read_all(directory)
        assert caught.value.path == work / damaged
        shutil.rmtree(work)
