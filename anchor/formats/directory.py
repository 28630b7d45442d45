"""Reads and writes a directory: one key for each file, named by its relative path.

Kubernetes keeps each version of a ConfigMap, a Secret or a projected volume in a directory such as
``..2025_01_31_12_00_00.123``. The link ``..data`` points to the current one, and each visible name
is a link through ``..data``. An update replaces ``..data``, then adjusts the visible names, and
then deletes the old version. So a version was read whole if ``..data`` still points to it
afterwards.
"""

from __future__ import annotations

import os
import stat
import tempfile
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.defaults import MAX_VALUE_BYTES_LIMIT
from anchor.conventions.text import printable
from anchor.formats.text import Findings, ImportFormatError, binary_line
from anchor.system.file_status import glob, is_dir, is_file

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.formats.keys import Keys

_DATA = "..data"
_MAX_ATTEMPTS = 5
_MAX_FILE_NAME_BYTES = 255
_MAX_PATHS_TO_LINK = 100  # Chains of links multiply the paths, to millions in a pnpm workspace.
_MEMORY_BYTES = 16 << 20


class _Walk(NamedTuple):
    root: Path
    followed: Counter[Path] | None
    """How often each link to a directory was followed, or None if such links are ignored."""


def convert_directory(root: Path, findings: Findings) -> Iterator[bytes]:
    """Yield one line for each file, with its exact bytes. Raises ImportFormatError or OSError."""
    for line in convert_small_files(root, findings, follows_links=True):
        if findings.large_files:
            break
        yield line
    if findings.large_files:
        raise ImportFormatError(
            f"{findings.large_files[0]} exceeds the maximum size of a value, 3 MiB"
        )


def convert_small_files(root: Path, findings: Findings, *, follows_links: bool) -> Iterator[bytes]:
    """Like ``convert_directory``, but only record the files that are too large for a value.

    Without ``follows_links``, each directory is read once, under its real name.
    """
    walk = _Walk(root, Counter() if follows_links else None)

    def read(real: Path, found: Findings) -> Iterator[bytes]:
        return _directory(walk, Path(), (real,), found)

    is_in_volume = any(part.startswith("..") for part in _real(root).parts)
    yield from _one_version(root, read, findings) if is_in_volume else read(_real(root), findings)


def _directory(
    walk: _Walk, name: Path, ancestors: tuple[Path, ...], findings: Findings
) -> Iterator[bytes]:
    """Convert ``walk.root / name``. ``ancestors`` are the real paths from the root to it."""
    directory = ancestors[-1]

    def read(version: Path, found: Findings) -> Iterator[bytes]:
        return _entries(walk, name, _volume_entries(directory, version), ancestors, found)

    data = directory / _DATA
    is_copy = is_dir(data) and any(glob(directory, "..[0-9]*_*"))  # as by cp -rL
    if (data.is_symlink() or is_copy) and _real(data).parent == directory:
        return _one_version(data, read, findings)
    return _entries(walk, name, directory.iterdir(), ancestors, findings)


def _volume_entries(directory: Path, version: Path) -> Iterable[Path]:
    """Return the entries of a version, and whatever else is mounted in the volume."""
    entries = {path.name: path for path in version.iterdir()}
    for path in directory.iterdir():
        with suppress(FileNotFoundError):  # The visible names change after ``..data``.
            target = path.readlink() if stat.S_ISLNK(path.lstat().st_mode) else Path()
            is_internal = path.name.startswith("..") or path == version
            if not is_internal and target.parts[-2:] != (_DATA, path.name):
                entries[path.name] = path
    return entries.values()


def _one_version(
    link: Path, read: Callable[[Path, Findings], Iterator[bytes]], findings: Findings
) -> Iterator[bytes]:
    """Yield the lines that ``read`` gives for the link's target, if the link stays unchanged."""
    for _ in range(_MAX_ATTEMPTS):
        version, found = _real(link), Findings()
        with tempfile.SpooledTemporaryFile(_MEMORY_BYTES) as spool:
            try:
                for line in read(version, found):
                    spool.write(line)
            except FileNotFoundError:
                if _real(link) == version:
                    raise
            if _real(link) == version:
                findings.skipped_paths |= found.skipped_paths
                findings.large_files += found.large_files
                for warning in found.warnings:
                    findings.warn(warning)
                spool.seek(0)
                yield from spool
                return
    raise ImportFormatError(f"{link} changed each time it was read; run the import again")


def _entries(
    walk: _Walk, parent: Path, paths: Iterable[Path], ancestors: tuple[Path, ...], found: Findings
) -> Iterator[bytes]:
    for path in sorted(paths, key=lambda each: each.name):
        if path.name == ".git":
            continue
        name, real, reason = parent / path.name, _real(path), ""
        if not real.is_relative_to(ancestors[0]) or ".git" in real.relative_to(ancestors[0]).parts:
            reason = "it is a link out of the directory"
        elif real in ancestors:
            reason = "it is a link to a directory that contains it"
        elif is_dir(path):
            if not path.is_symlink() or _follows(walk, path):
                yield from _directory(walk, name, (*ancestors, real), found)
        elif is_file(path):
            with path.open("rb") as file:
                value = file.read(MAX_VALUE_BYTES_LIMIT + 1)
            if len(value) > MAX_VALUE_BYTES_LIMIT:
                found.large_files.append(walk.root / name)
            else:
                yield binary_line(os.fsencode(name), value)
        else:
            reason = "it is not a regular file"
        if reason:
            found.skipped_paths.add(os.fsencode(name))
            found.warn(f"{printable(str(walk.root / name), 200)} was skipped: {reason}")


def _follows(walk: _Walk, link: Path) -> bool:
    """Return whether to follow a link to a directory, and count it. Raises ImportFormatError."""
    if walk.followed is None:
        return False
    walk.followed[link] += 1
    if walk.followed[link] > _MAX_PATHS_TO_LINK:
        raise ImportFormatError(
            f"more than {_MAX_PATHS_TO_LINK} paths lead through the link {link}, and each would "
            "repeat its files as keys; import only the subdirectory that has the settings"
        )
    return True


def _real(path: Path) -> Path:
    """Unlike ``Path.resolve``, this accepts a loop of links."""
    return Path(os.path.realpath(path))


def write_directory(keys: Keys) -> dict[str, bytes]:
    """Return the files by relative path. Raises RenderError."""
    checked = set[bytes]()  # directories, each with its final /
    for name in keys.keys:
        last = name.rpartition(b"/")[2]
        is_checked = (directory := name.removesuffix(last)) in checked
        for part in (last,) if is_checked else name.split(b"/"):
            if not part:
                reason = "is empty, or has a / at its start, at its end or after another"
            elif part in {b".", b".git"} or part.startswith(b".."):  # ``import`` skips these too
                reason = f"has the reserved part '{printable(os.fsdecode(part), 40)}'"
            elif b"\0" in part or len(part) > _MAX_FILE_NAME_BYTES:
                reason = f"has a NUL byte, or a part of more than {_MAX_FILE_NAME_BYTES} bytes"
            else:
                continue
            advice = "rename it, or change the prefix"
            raise keys.error(name, f"cannot be a file: its relative name {reason}; {advice}")
        if not is_checked:
            keys.check_nesting(name)
            checked.add(directory)
    return {os.fsdecode(name): value for name, value in keys.keys.items()}
