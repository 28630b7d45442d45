"""Prunes the directory into which ``anchor.pyz`` unpacks its builds and their interpreters.

A start records nothing for this purpose, so the rules cost it no time, and also hold for the builds
of earlier releases:

- Every process keeps a file of its build open, and Linux refuses a write lease on an open file (see
  fcntl(2)), even if the process is in another container. Without leases, nothing is removed.
- Every start reads a marker file, whose access time tells the last use to within a day. With
  ``noatime``, only the last verification is known.

A process that starts during the removal of its build loads the modules from ``anchor.pyz`` itself.
The launcher has a copy of this module, so it must import only the standard library.
"""

from __future__ import annotations

import fcntl
import os
import re
import shutil
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

IDLE_SECONDS = 2 * 24 * 3600

# These are the names that .build/launcher.py and .build/header.sh use.
_BUILD = re.compile(r"(?!runtime_).+_[0-9a-f]{16,}(_\w+-3\.[0-9]+)?")
_RUNTIME = re.compile(r"runtime_[0-9a-f]{16}")
_ARCHIVE, _BUILD_MARKER = ".archive", ".unpacked"
_RUNTIME_LIBRARY, _RUNTIME_MARKER = "zlib.so", ".verified"
_HEADER_BYTES = 8192


def prune_idle(root: str, current: str) -> None:
    """Remove the other builds that were not started for ``IDLE_SECONDS``, except for the latest.

    That exception keeps two builds from removing each other, however rarely they take turns.
    """
    with suppress(OSError):
        # SHIV_ROOT may also hold other programs, and old builds whose use cannot be detected.
        others = [
            path
            for path in _entries(Path(root), _BUILD)
            if path.name != current and (path / _ARCHIVE).exists()
        ]
        older = sorted(others, key=_last_use)[:-1]
        candidates = {*older, *_entries(Path(root), _RUNTIME)}
        cutoff = time.time() - IDLE_SECONDS
        prune(Path(root), lambda path: path in candidates and _last_use(path) < cutoff)


def prune(root: Path, is_obsolete: Callable[[Path], bool]) -> None:
    """Remove obsolete builds and interpreters, unless a process or a remaining build needs them."""
    for build in filter(is_obsolete, _entries(root, _BUILD)):
        is_unpacking = _may_be_open(root / f".{build.name}.lock")
        if not is_unpacking and not _may_be_open(build / _ARCHIVE):
            shutil.rmtree(build, ignore_errors=True)
    needed = set(map(_runtime_of, _entries(root, _BUILD)))
    for runtime in filter(is_obsolete, _entries(root, _RUNTIME)):
        if runtime.name not in needed and not _may_be_open(runtime / _RUNTIME_LIBRARY):
            shutil.rmtree(runtime, ignore_errors=True)


def _entries(root: Path, pattern: re.Pattern[str]) -> list[Path]:
    return [path for path in root.glob("*") if pattern.fullmatch(path.name)]


def _last_use(directory: Path) -> float:
    for marker in (_BUILD_MARKER, _RUNTIME_MARKER):
        with suppress(FileNotFoundError):
            return (directory / marker).stat().st_atime
    return directory.stat().st_mtime  # Its first start was interrupted.


def _runtime_of(build: Path) -> str:
    """Return the interpreter that a standalone build's shell script names, or ""."""
    with suppress(OSError), open(build / _ARCHIVE, "rb", opener=_open_directly) as file:
        if found := _RUNTIME.search(os.pread(file.fileno(), _HEADER_BYTES, 0).decode("latin-1")):
            return found[0]
    return ""


def _may_be_open(path: Path) -> bool:
    if sys.platform != "linux":
        return True
    try:
        with open(path, "rb", opener=_open_directly) as file:
            # Opening the file meanwhile causes a signal. The default, SIGIO, would be fatal.
            fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
    except OSError as error:
        return not isinstance(error, FileNotFoundError)
    return False


def _open_directly(path: str, flags: int) -> int:
    """Follow no link and wait for no pipe, because root prunes the cache of the service's user."""
    return os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK)
