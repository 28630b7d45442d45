"""A data directory with one damaged file.

Opening it must either yield everything that was synced, or fail with a one-line error that names
one of its files. A separate process opens it, because the reader is native code and a crash is a
finding too.
"""

from __future__ import annotations

import random
import re
import shutil
import tempfile
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from anchor.raft import EntryKind
from anchor.storage import CorruptionError
from tests.fuzzing.choices import Choices
from tests.fuzzing.opener import Opener
from tests.fuzzing.opening import digest_of
from tests.fuzzing.target import Target, require
from tests.storage import building
from tests.storage.test_damage import fill

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

DAMAGE_BYTES = 12
SEEDS = 200
LENGTHS = [1, 1, 2, 7, 64, 512, 4096, 32 << 10]
# name prefixes of the files that are damaged more often
MATTERING = ("0", "MANIFEST", "CURRENT", "synced", "manifest")
_NUMBERS = re.compile(r"[0-9]+")


class Victim(NamedTuple):
    """A directory, the digests of its valid contents, and directories to take files from."""

    path: Path
    may_hold: set[str]
    others: Sequence[Path]


class Damaged:
    """Opens copies of a directory, each with one damaged file."""

    def __init__(self, victim: Victim, work: Path, opener: Opener) -> None:
        self.opener = opener
        self._victim = victim
        self._work = work
        files = [path for path in sorted(victim.path.rglob("*")) if path.is_file()]
        files += [path for path in files if path.name.startswith(MATTERING)] * 5
        self.files = [path.relative_to(victim.path) for path in files]

    def fuzz(self, given: bytes) -> set[str]:
        """Damage one file. Declared: a StorageError that names a file in the directory."""
        choices = Choices(given)
        with self.copy(choices, choices.one_of(self.files)) as (where, work):
            answer = self.opener.open(work)
        require("failed" not in answer, where, answer.get("failed"))
        if "holds" in answer:
            require(answer["holds"] in self._victim.may_hold, where, "not what was written")
            return {f"{where}: intact"}
        line = answer["rejected"]
        require(line.startswith(f"{work}/"), where, "the error names no file", line)
        require("\n" not in line, where, "multi-line error", line)
        return {f"{where}: {answer['kind']}"}

    @contextmanager
    def copy(self, choices: Choices, damaged: Path) -> Iterator[tuple[str, Path]]:
        """Yield a description of the damage and the path of a copy with this file damaged."""
        how, content = self._damage(choices, damaged)
        shutil.copytree(self._victim.path, self._work, copy_function=_copy)
        try:
            (self._work / damaged).unlink()
            if content is not None:
                (self._work / damaged).write_bytes(content)
            yield f"{_NUMBERS.sub('#', str(damaged))} {how}", self._work
        finally:
            shutil.rmtree(self._work)

    def _damage(self, choices: Choices, damaged: Path) -> tuple[str, bytes | None]:
        """Return a description of the damage and the new content, or None to delete the file."""
        whole = (self._victim.path / damaged).read_bytes()
        start = choices.below(len(whole) + 1)
        end = min(len(whole), start + choices.one_of(LENGTHS))
        before, piece, after = whole[:start], whole[start:end], whole[end:]
        flipped = bytes(byte ^ 1 << choices.below(8) for byte in piece[:1]) + piece[1:]
        noise = random.Random(start).randbytes(len(piece))
        ways: list[tuple[str, bytes | None]] = [
            ("flipped", before + flipped + after),
            ("flipped", before + flipped + after),
            ("with zeros", before + bytes(len(piece)) + after),
            ("with noise", before + noise + after),
            ("with a hole", before + after),
            ("with a piece twice", before + piece + piece + after),
            ("cut", before),
            ("twice", whole + whole),
            ("empty", b""),
            ("gone", None),
        ]
        others = self._of_the_same_kind(damaged)
        if others:
            other = choices.one_of(others).read_bytes()
            ways += [("swapped", other)] * 3 + [("spliced", before + other[start:])]
        return choices.one_of(ways)

    def _of_the_same_kind(self, damaged: Path) -> list[Path]:
        """Return the files in all directories whose names differ from this one only in digits."""
        kind = _NUMBERS.sub("#", str(damaged))
        return [
            path
            for directory in (self._victim.path, *self._victim.others)
            for path in sorted(directory.rglob("*"))
            if path.is_file()
            and _NUMBERS.sub("#", str(path.relative_to(directory))) == kind
            and path != self._victim.path / damaged
        ]


@contextmanager
def opened(heard: Path | None = None) -> Iterator[Target]:
    """Yield the target, with random seeds: any bytes describe some damage."""
    rng = random.Random(1)
    seeds = [rng.randbytes(DAMAGE_BYTES) for _ in range(SEEDS)]
    with tempfile.TemporaryDirectory() as name, closing(Opener()) as opener:
        root = Path(name)
        victim = _built(root) if heard is None else _of_a_node(heard, root)
        damaged = Damaged(victim, root / "work", opener)
        yield Target(damaged.fuzz, seeds, bytes_max=DAMAGE_BYTES)


def _built(root: Path) -> Victim:
    """Build a directory with some history, and earlier copies of it.

    Its last entry was not synced before the crash, so it may or may not be present.
    """
    path = root / "d"
    for made in (path, root / "stranger"):
        with building.opened(made) as directory:
            directory.bootstrap("c", building.configuration())
            fill(directory, 2, 60)
    shutil.copytree(path, root / "first")
    with building.as_after_a_crash(path, root / "second") as directory:
        fill(directory, 61, 90)
        directory.log.record_snapshot(directory.create_snapshot().metadata)
        directory.log.drop_prefix(70)
        directory.log.sync()
        directory.log.reclaim()
    with building.as_after_a_crash(path, root / "crashed") as directory:
        fill(directory, 91, 120)
        acknowledged = digest_of(directory)
        directory.log.append([building.entry(121, 3, EntryKind.NOOP)])
    others = [root / "first", root / "second", root / "stranger"]
    whole = _digest_of_a_copy(root / "crashed", root / "copy")
    return Victim(root / "crashed", {acknowledged, whole}, others)


def _of_a_node(heard: Path, root: Path) -> Victim:
    """Use the directory of a killed node, whose log may end in a torn record."""
    path = heard / "node1"
    whole = _digest_of_a_copy(path, root / "copy")
    (log,) = (found for found in path.glob("raft.db/*.log") if found.stat().st_size)
    torn = log.read_bytes()[:-1]
    shutil.copytree(path, root / "torn")
    (root / "torn" / "raft.db" / log.name).write_bytes(torn)
    may_hold = {whole}
    with suppress(CorruptionError):  # The last record is required if it was synced.
        may_hold.add(_digest_of_a_copy(root / "torn", root / "torn-copy"))
    return Victim(path, may_hold, [heard / "node2"])


def _digest_of_a_copy(path: Path, copy: Path) -> str:
    shutil.copytree(path, copy)
    with building.opened(copy) as directory:
        digest = digest_of(directory)
    shutil.rmtree(copy)
    return digest


def _copy(source: str, target: str) -> None:
    """Copy a file. Hard-link tables instead, since RocksDB never modifies them."""
    if source.endswith(".sst"):
        Path(target).hardlink_to(source)
    else:
        shutil.copyfile(source, target)
