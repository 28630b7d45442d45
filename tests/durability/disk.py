"""A model of a disk that keeps only what was synced, with the rules for a program on it.

A file's content is durable after a sync of the file. A new or deleted name is durable after a sync
of its directory. Whatever existed at the start is durable. The rules are:

``publish``    What is renamed or linked to its final name is durable, with everything below it.
               So is the target of such a symbolic link.
``overwrite``  No file is emptied in order to be written again.
``delete``     A thread deletes nothing while a name that it has published is not durable.
``commit``     A thread does not sync the Raft log while a name that it has made is not durable,
               because the log may now refer to it.
``finish``     What a program has written or deleted is durable once it has exited or is idle.

The rules hold for every file, except for those that the patterns below name.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Container, Iterable
    from pathlib import Path


def _any_component(*names: str) -> re.Pattern[str]:
    """Return a pattern for the paths that lead to or through one of these names."""
    return re.compile(rf"(^|/)({'|'.join(names)})(/|$)")


# These get their final name once they are complete, or are about to be deleted.
_TEMPORARY = _any_component(
    r"\.(?!git\b|replacing\b|anchor-\D[^/]*\.(state|revision))[^/]*",  # most hidden names
    "making", "receiving", "removing-[^/]*", "original-partial", r"[^/]*\.dbtmp",
)  # fmt: skip
_DISPENSABLE = _any_component(
    r"LOG(\.old\.\d+)?", r"OPTIONS-\d+", r"rocksdict-config\.json",  # RocksDB's reports
    "LOCK", "lock",
    "ballast",  # reserves space
    "synced", "reclaimed",  # marks that may lag
    "restore-check",  # a trial, whose result is deleted
)  # fmt: skip
# Nothing is lost if a deleted file returns in these.
_GARBAGE = _any_component(r"\.replacing", r"raft\.db", "state", "snapshots", "backups", "witness")
# RocksDB creates these in one thread, and may sync their names in another.
_ROCKSDB_DATA = re.compile(r"/\d+\.(log|sst|blob)$")
_RAFT_LOG = re.compile(r"(^|/)raft\.db/\d+\.log$")


class Violation(NamedTuple):
    """A rule that was broken, because a part of a file was at risk."""

    rule: str
    part: str
    """``content``, ``name`` or ``deletion``."""
    path: str
    """Relative to the disk's root."""


@dataclass
class _Inode:
    is_synced: bool = True
    syncs_each_write: bool = False
    link_text: str = ""


class _NewName(NamedTuple):
    thread: int
    is_published: bool


class Disk:
    """The files below ``root``. The methods are a program's successful calls, in their order."""

    def __init__(self, root: Path, existing: Iterable[Path] = ()) -> None:
        self.root = root
        self.violations: set[Violation] = set()
        self.changed: set[Path] = set()
        """Every path that was created or written."""
        self._inodes = {path: _Inode() for path in existing}
        self._new_names: dict[Path, _NewName] = {}
        self._deleted_names: set[Path] = set()

    @property
    def paths(self) -> set[Path]:
        """What the program sees."""
        return set(self._inodes)

    def create(self, thread: int, path: Path, link_text: str = "") -> None:
        """Create a file, a directory or a symbolic link, unless it exists."""
        if path not in self._inodes:
            self._add(path, _Inode(link_text=link_text), _NewName(thread, is_published=False))

    def open(self, thread: int, path: Path, flags: Container[str]) -> None:
        """Open a file with flags such as ``O_CREAT``."""
        if "O_TRUNC" in flags and path in self._inodes and not self._matches(_TEMPORARY, path):
            self._report("overwrite", "content", path)
        if "O_CREAT" in flags:
            self.create(thread, path)
        if "O_RDONLY" not in flags and path in self._inodes:
            self._inodes[path].syncs_each_write = "O_DSYNC" in flags

    def write(self, path: Path) -> None:
        """Change a file's content. A file without a name is ignored."""
        if inode := self._inodes.get(path):
            inode.is_synced = inode.is_synced and inode.syncs_each_write
            self.changed.add(path)

    def sync(self, thread: int, path: Path) -> None:
        """Sync a file or a directory."""
        if inode := self._inodes.get(path):
            inode.is_synced = True
        self._new_names = {each: by for each, by in self._new_names.items() if each.parent != path}
        self._deleted_names = {each for each in self._deleted_names if each.parent != path}
        # A log whose own directory may be lost commits nothing yet.
        if self._matches(_RAFT_LOG, path) and path.parent not in self._new_names:
            for each in self._new_names_of(thread):
                if not self._matches(_ROCKSDB_DATA, each):
                    self._report("commit", "name", each)

    def link(self, thread: int, old: Path, new: Path) -> None:
        """Give a file a further name. That publishes it, if it had only a temporary one."""
        self._give_name(old, new, _NewName(thread, self._matches(_TEMPORARY, old)))

    def rename(self, thread: int, old: Path, new: Path) -> None:
        """Move a file, or a directory with everything in it."""
        self._give_name(old, new, _NewName(thread, is_published=True))
        self._remove(old)

    def delete(self, thread: int, path: Path) -> None:
        """Delete a file or an empty directory."""
        is_needed = not (self._matches(_TEMPORARY, path) or self._matches(_DISPENSABLE, path))
        if is_needed and path not in self._new_names:
            if not self._matches(_GARBAGE, path):
                self._deleted_names.add(path)
            for each in self._new_names_of(thread):
                if self._new_names[each].is_published:
                    self._report("delete", "name", each)
        self._remove(path)

    def finish(self) -> None:
        """Note that the program has exited or is idle."""
        for part, path in self._at_risk(self.root):
            if not self._matches(_TEMPORARY, path):
                self._report("finish", part, path)
        for path in self._deleted_names:
            if path.parent in self._inodes or path.parent == self.root:
                self._report("finish", "deletion", path)

    def _give_name(self, old: Path, new: Path, name: _NewName) -> None:
        inode = self._inodes.get(old, _Inode())  # Another process may have made it.
        if not (self._matches(_TEMPORARY, new) or self._matches(_DISPENSABLE, new)):
            for part, path in self._at_risk(old):
                if (part, path) != ("name", old):
                    self._report("publish", part, new / path.relative_to(old))
            if inode.link_text:
                for part, path in self._at_risk(new.parent / inode.link_text):
                    self._report("publish", part, path)
        self._remove(new)
        for path in self._below(old):
            moved = new / path.relative_to(old)
            self._add(moved, self._inodes[path], self._new_names.get(path))
        self._add(new, inode, name)

    def _add(self, path: Path, inode: _Inode, name: _NewName | None) -> None:
        self._inodes[path] = inode
        self.changed.add(path)
        if name:
            self._new_names[path] = name

    def _remove(self, top: Path) -> None:
        for path in self._below(top):
            del self._inodes[path]
            self._new_names.pop(path, None)

    def _below(self, top: Path) -> list[Path]:
        return [path for path in self._inodes if f"{path}/".startswith(f"{top}/")]

    def _at_risk(self, top: Path) -> list[tuple[str, Path]]:
        paths = self._below(top)
        contents = [("content", path) for path in paths if not self._inodes[path].is_synced]
        return contents + [("name", path) for path in paths if path in self._new_names]

    def _new_names_of(self, thread: int) -> list[Path]:
        paths = (path for path, name in self._new_names.items() if name.thread == thread)
        return [path for path in paths if not self._matches(_TEMPORARY, path)]

    def _matches(self, pattern: re.Pattern[str], path: Path) -> bool:
        return bool(pattern.search(str(path).removeprefix(str(self.root))))

    def _report(self, rule: str, part: str, path: Path) -> None:
        if not self._matches(_DISPENSABLE, path):
            self.violations.add(Violation(rule, part, str(path.relative_to(self.root))))
