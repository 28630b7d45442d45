"""Records a program's system calls with strace, and replays them on a ``Disk``."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from tests.durability.disk import Disk
from tests.support.programs import strace

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_OPENS = {"open", "openat"}
_CREATIONS = {"mkdir", "mkdirat", "symlink", "symlinkat"}
_WRITES = {"write", "writev", "pwrite64", "pwritev", "pwritev2", "sendfile", "copy_file_range"}
_SYNCS = {"fsync", "fdatasync", "io_submit"}  # a node submits nothing but syncs of its log
_LINKS = {"link", "linkat"}
_RENAMES = {"rename", "renameat", "renameat2"}
_DELETIONS = {"unlink", "unlinkat", "rmdir"}
_CALLS = _OPENS | _CREATIONS | _WRITES | _SYNCS | _LINKS | _RENAMES | _DELETIONS

_UNFINISHED = " <unfinished ...>"
_RESUMED = re.compile(r"<\.\.\. \w+ resumed>")
_SUCCESS = re.compile(r"(\w+)\((.*)\) += \d+(?:<(.*)>)?")
_DESCRIPTOR = re.compile(r"\d+<([^>]*)>")
_NAME = re.compile(r'(?:<([^>]*)>, )?"([^"]*)"')  # after the directory to which it is relative


class _Call(NamedTuple):
    thread: int
    name: str
    arguments: str
    opened: str | None


class Trace:
    """What one program does below ``root`` from now on. It must be given absolute paths."""

    def __init__(self, root: Path, output: Path) -> None:
        self._root = root
        self._existing = list(root.rglob("*"))
        self._output = output

    @property
    def command_prefix(self) -> list[str]:
        """What precedes the program's command line."""
        calls = ",".join(f"?{name}" for name in _CALLS)  # some are missing on some processors
        return [
            *strace.command(), "--follow-forks", "--seccomp-bpf", "-qq", "--decode-fds=path",
            "--string-limit=1", "--signal=none", f"--trace={calls}", f"--output={self._output}",
            "setpriv", "--pdeathsig=KILL",  # The program would survive if strace were killed.
        ]  # fmt: skip

    def disk(self) -> Disk:
        """Return the disk after the calls so far."""
        disk = Disk(self._root, self._existing)
        *complete_lines, _ = self._output.read_text().split("\n")
        replay(complete_lines, disk)
        return disk


def replay(lines: Iterable[str], disk: Disk) -> None:
    """Apply the calls in strace's output that concern the disk."""
    for call in _successful_calls(lines):
        paths = _paths_in(call)
        if not all(path.is_relative_to(disk.root) for path in paths):
            continue
        if call.name in _OPENS:
            disk.open(call.thread, paths[0], flags=re.findall(r"\bO_[A-Z]+", call.arguments))
        elif call.name in _CREATIONS:
            *link_text, _ = (name for _, name in _NAME.findall(call.arguments))
            disk.create(call.thread, paths[0], *link_text)
        elif call.name in _WRITES:
            disk.write(*paths)
        elif call.name in _SYNCS:
            disk.sync(call.thread, *paths)
        elif call.name in _LINKS:
            disk.link(call.thread, *paths)
        elif call.name in _RENAMES:
            disk.rename(call.thread, *paths)
        else:
            disk.delete(call.thread, *paths)


def _successful_calls(lines: Iterable[str]) -> Iterator[_Call]:
    """Yield the calls in the order in which they returned."""
    unfinished: dict[str, str] = {}
    for line in lines:
        thread, text = line.split(maxsplit=1)
        if resumed := _RESUMED.match(text):
            text = unfinished.pop(thread, "") + text[resumed.end() :]
        if text.endswith(_UNFINISHED):
            unfinished[thread] = text.removesuffix(_UNFINISHED)
        elif call := _SUCCESS.match(text):
            yield _Call(int(thread), call[1], call[2], call[3])


def _paths_in(call: _Call) -> list[Path]:
    """Return the old and the new path of a link or a rename, and the one path of another call."""
    if call.name in _OPENS:
        return [Path(call.opened or "")]
    if call.name in _WRITES | _SYNCS:
        files = _DESCRIPTOR.findall(call.arguments) or [""]
        return [Path(files[-1] if call.name == "copy_file_range" else files[0])]
    names = _NAME.findall(call.arguments)
    paths = [Path(os.path.normpath(Path(directory, name))) for directory, name in names]
    return paths[-1:] if call.name in _CREATIONS else paths  # a symbolic link's text comes first
