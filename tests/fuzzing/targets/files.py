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
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from anchor.raft import EntryKind
from anchor.storage import CorruptionError
from tests.fuzzing.mutators.choices import Choices
from tests.fuzzing.support.opener import Opener
from tests.fuzzing.support.opener_process import digest_of
from tests.fuzzing.target import Target, require
from tests.support.storage import builders
from tests.support.storage.builders import fill

DAMAGE_BYTES = 12
SEEDS = 200
LENGTHS = [1, 1, 2, 7, 64, 512, 4096, 32 << 10]
# name prefixes of the files that are damaged more often
CRITICAL_PREFIXES = ("0", "MANIFEST", "CURRENT", "synced", "manifest")
_NUMBERS = re.compile(r"[0-9]+")


class Original(NamedTuple):
    """A directory, the digests of its valid contents, and directories to take files from."""

    path: Path
    valid_digests: set[str]
    others: Sequence[Path]


class DamagedDirectories:
    """Opens copies of a directory, each with one damaged file."""

    def __init__(self, original: Original, work: Path, opener: Opener) -> None:
        self.opener = opener
        self._original = original
        self._work = work
        files = [path for path in sorted(original.path.rglob("*")) if path.is_file()]
        files += [path for path in files if path.name.startswith(CRITICAL_PREFIXES)] * 5
        self.files = [path.relative_to(original.path) for path in files]

    def fuzz(self, data: bytes) -> set[str]:
        """Damage one file. Declared: a StorageError that names a file in the directory."""
        choices = Choices(data)
        with self.copy(choices, choices.one_of(self.files)) as (description, work):
            result = self.opener.open(work)
        require("failed" not in result, description, result.get("failed"))
        if "holds" in result:
            require(
                result["holds"] in self._original.valid_digests, description, "not what was written"
            )
            return {f"{description}: intact"}
        line = result["rejected"]
        require(line.startswith(f"{work}/"), description, "the error names no file", line)
        require("\n" not in line, description, "multi-line error", line)
        return {f"{description}: {result['kind']}"}

    @contextmanager
    def copy(self, choices: Choices, damaged: Path) -> Iterator[tuple[str, Path]]:
        """Yield a description of the damage and the path of a copy with this file damaged."""
        variant, content = self._damage(choices, damaged)
        shutil.copytree(self._original.path, self._work, copy_function=_copy)
        try:
            (self._work / damaged).unlink()
            if content is not None:
                (self._work / damaged).write_bytes(content)
            yield f"{_NUMBERS.sub('#', str(damaged))} {variant}", self._work
        finally:
            shutil.rmtree(self._work)

    def _damage(self, choices: Choices, damaged: Path) -> tuple[str, bytes | None]:
        """Return a description of the damage and the new content, or None to delete the file."""
        intact = (self._original.path / damaged).read_bytes()
        start = choices.below(len(intact) + 1)
        end = min(len(intact), start + choices.one_of(LENGTHS))
        before, chunk, after = intact[:start], intact[start:end], intact[end:]
        flipped = bytes(byte ^ 1 << choices.below(8) for byte in chunk[:1]) + chunk[1:]
        noise = random.Random(start).randbytes(len(chunk))
        variants: list[tuple[str, bytes | None]] = [
            ("flipped", before + flipped + after),
            ("flipped", before + flipped + after),
            ("with zeros", before + bytes(len(chunk)) + after),
            ("with noise", before + noise + after),
            ("with a hole", before + after),
            ("with a piece twice", before + chunk + chunk + after),
            ("cut", before),
            ("twice", intact + intact),
            ("empty", b""),
            ("gone", None),
        ]
        others = self._of_the_same_kind(damaged)
        if others:
            other = choices.one_of(others).read_bytes()
            variants += [("swapped", other)] * 3 + [("spliced", before + other[start:])]
        return choices.one_of(variants)

    def _of_the_same_kind(self, damaged: Path) -> list[Path]:
        """Return the files in all directories whose names differ from this one only in digits."""
        kind = _NUMBERS.sub("#", str(damaged))
        return [
            path
            for directory in (self._original.path, *self._original.others)
            for path in sorted(directory.rglob("*"))
            if path.is_file()
            and _NUMBERS.sub("#", str(path.relative_to(directory))) == kind
            and path != self._original.path / damaged
        ]


@contextmanager
def open_target(recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with random seeds: any bytes describe some damage."""
    rng = random.Random(1)
    seeds = [rng.randbytes(DAMAGE_BYTES) for _ in range(SEEDS)]
    with tempfile.TemporaryDirectory() as name, closing(Opener()) as opener:
        root = Path(name)
        original = (
            _build_original(root) if recorded is None else _original_from_recording(recorded, root)
        )
        damaged = DamagedDirectories(original, root / "work", opener)
        yield Target(damaged.fuzz, seeds, max_bytes=DAMAGE_BYTES)


def _build_original(root: Path) -> Original:
    """Build a directory with some history, and earlier copies of it.

    Its last entry was not synced before the crash, so it may or may not be present.
    """
    path = root / "d"
    for each_path in (path, root / "other-cluster"):
        with builders.opened(each_path) as directory:
            directory.bootstrap("c", builders.configuration())
            fill(directory, 2, 60)
    shutil.copytree(path, root / "first")
    with builders.as_after_a_crash(path, root / "second") as directory:
        fill(directory, 61, 90)
        directory.log.record_snapshot(directory.create_snapshot().metadata)
        directory.log.drop_prefix(70)
        directory.log.sync()
        directory.log.reclaim()
    with builders.as_after_a_crash(path, root / "crashed") as directory:
        fill(directory, 91, 120)
        acknowledged = digest_of(directory)
        directory.log.append([builders.entry(121, 3, EntryKind.NOOP)])
    others = [root / "first", root / "second", root / "other-cluster"]
    complete = _digest_of_a_copy(root / "crashed", root / "copy")
    return Original(root / "crashed", {acknowledged, complete}, others)


def _original_from_recording(recorded: Path, root: Path) -> Original:
    """Use the directory of a killed node, whose log may end in a torn record."""
    path = recorded / "node1"
    complete = _digest_of_a_copy(path, root / "copy")
    (log,) = (file for file in path.glob("raft.db/*.log") if file.stat().st_size)
    torn = log.read_bytes()[:-1]
    shutil.copytree(path, root / "torn")
    (root / "torn" / "raft.db" / log.name).write_bytes(torn)
    valid_digests = {complete}
    with suppress(CorruptionError):  # The last record is required if it was synced.
        valid_digests.add(_digest_of_a_copy(root / "torn", root / "torn-copy"))
    return Original(path, valid_digests, [recorded / "node2"])


def _digest_of_a_copy(path: Path, copy: Path) -> str:
    shutil.copytree(path, copy)
    with builders.opened(copy) as directory:
        digest = digest_of(directory)
    shutil.rmtree(copy)
    return digest


def _copy(source: str, target: str) -> None:
    """Copy a file. Hard-link tables instead, since RocksDB never modifies them."""
    if source.endswith(".sst"):
        Path(target).hardlink_to(source)
    else:
        shutil.copyfile(source, target)
