"""A record in a directory that several hosts share, with a compare-and-swap that takes no lock.

Each version is a directory, and the one with the highest number is current::

    LOCATION/anchor-record/LINEAGE.7/record.json

A swap writes a draft of version 8 inside version 7, and renames it to ``LINEAGE.8``. That rename is
the only step that decides, so a writer that dies or freezes blocks nobody. The file server checks
both of its conditions, whatever a client has cached:

1. The target must be absent or empty, so only one of several drafts wins. To require only that the
   source exists would not do: SMB renames an open handle, so two clients could both succeed.
2. The source must exist. Versions are removed oldest first, so by the time that the name of version
   8 is free again, version 7 is gone with all its drafts. A very late swap therefore fails.

``anchor-record`` is created by a rename too. Its random lineage keeps a late swap out of a record
that was deleted and created again. No descriptor stays open between calls.

A dead host can block the removal of a file that it has used (``cleaner.py``). The calls therefore
only create files and rename directories, and they do not enter a version that has been replaced.
Old versions may remain for any time. They must be emptied where they are: a late swap would still
find its draft in a version that was merely renamed.
"""

from __future__ import annotations

import errno
import hashlib
import os
import re
import shutil
import stat
import time
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from anchor.backup.locations.directory import sync_location
from anchor.node.witness.stores.cleaner import Cleaner
from anchor.node.witness.stores.interface import MAX_RECORD_BYTES, Stored, WitnessError
from anchor.system import fsync, mounts, shared_directory
from anchor.system.file_status import exists
from anchor.system.fsync import sync_directory

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

RECORD_DIRECTORY = "anchor-record"
RECORD_FILE = "record.json"
ABANDONED_SECONDS = 86_400.0  # the scratch files of a killed process are deleted after this long

_DAMAGED = Stored(b"", "")
_READ_ATTEMPTS = 50
_CONFIRMATIONS = 3  # equal results that distinguish damage from a listing during a swap
_PAUSE_SECONDS = 0.01
_GONE = (errno.ENOENT, errno.ESTALE)
_HINTS = {
    errno.EACCES: "; the users of all nodes need to read and write it",
    errno.EROFS: "; mount it for writing, and for a systemd service run 'install --witness'",
    errno.ENOSPC: "; free some space",
}

CLEANER = Cleaner()


class _Version(NamedTuple):
    lineage: str
    number: int

    @property
    def name(self) -> str:
        return f"{self.lineage}.{self.number}"


class DirectoryBackend:
    """A :class:`~anchor.node.witness.stores.interface.Backend` whose calls have no timeout."""

    def __init__(self, location: Path, name: str = RECORD_DIRECTORY) -> None:
        self._location = location
        self._root = location / name
        self._durable_tag = ""

    def sibling(self, suffix: str) -> DirectoryBackend:
        return DirectoryBackend(self._location, self._root.name + suffix)

    def prepare(self) -> None:
        with _translated("create"):
            make_directory(self._location)
            self._remove_abandoned()

    def identify(self) -> str:
        with _translated("read"):  # Inode numbers are not stable on all network file systems.
            return f"{self._location.stat().st_dev}:{self._location.resolve()}"

    def read(self) -> Stored | None:
        with _translated("read"):
            return self._read()

    def create(self, data: bytes) -> bool:
        with _translated("write to"):
            draft = self._location / _scratch_name()
            try:
                _make_directory(draft)
                _write_version(draft / _Version(os.urandom(8).hex(), 1).name, data)
                sync_location(draft)
                with suppress(OSError):  # SMB does not rename onto an empty directory
                    self._root.rmdir()
                draft.rename(self._root)
            except OSError:
                CLEANER.submit(partial(_discard, draft))
                if self._read() is None:
                    raise
                return False
            sync_location(self._location)
            return True

    def swap(self, tag: str, data: bytes) -> bool:
        with _translated("write to"):
            if not self._has_tag(tag):
                return False
            (old,) = _versions([tag.partition(":")[0]])
            new = _Version(old.lineage, old.number + 1)
            draft = self._root / old.name / _scratch_name()
            try:
                _write_version(draft, data)
                draft.rename(self._root / new.name)
            except OSError:  # file systems report a lost race with many different errors
                CLEANER.submit(partial(_discard, draft))
                if self._has_tag(tag):
                    raise
                return False
            sync_location(self._root)
        CLEANER.submit(partial(self._remove_versions_before, new))
        return True

    def delete(self) -> None:
        CLEANER.wait()  # SMB does not rename a directory while something in it is open
        with _translated("write to"):
            check_mounted(self._location)
            if self._root.name in (_list(self._location) or ()):
                with suppress(FileNotFoundError):
                    CLEANER.submit(partial(_remove, _set_aside(self._root)))
                sync_location(self._location)
        CLEANER.wait()  # the caller may end this process next

    def _has_tag(self, tag: str) -> bool:
        stored = self._read()
        return bool(tag) and stored is not None and stored.tag == tag

    def _read(self) -> Stored | None:
        """A listing is not atomic, so an absent or damaged record must be seen repeatedly."""
        previous, repeats = None, 0
        for _ in range(_READ_ATTEMPTS):
            try:
                names, stored = self._read_once()
            except OSError as error:
                if error.errno not in _GONE:
                    raise
                repeats = 0  # a swap has just removed that version
            else:
                if stored is not None and stored.data:
                    return stored
                previous, repeats = names, repeats + 1 if names == previous else 1
                if repeats == _CONFIRMATIONS:
                    check_mounted(self._location)
                    return stored
            time.sleep(_PAUSE_SECONDS)
        raise WitnessError("the directory lists files that cannot be opened; check the mount")

    def _read_once(self) -> tuple[list[str], Stored | None]:
        is_present = self._root.name in (_list(self._location) or ())
        names = sorted(_list(self._root) or ()) if is_present else []
        if not names:
            return names, None
        versions = _versions(names)
        if len({version.lineage for version in versions}) != 1:
            return names, _DAMAGED
        directory = self._root / versions[-1].name
        try:
            with shared_directory.open_file(directory / RECORD_FILE) as file:
                data = file.read(MAX_RECORD_BYTES)
        except FileNotFoundError:
            if RECORD_FILE in os.listdir(directory):  # noqa: PTH208 - only names are needed
                raise
            return names, _DAMAGED
        tag = f"{directory.name}:{hashlib.blake2s(data, digest_size=8).hexdigest()}"
        if tag != self._durable_tag:  # its writer may have died before the sync
            sync_location(self._root)
            self._durable_tag = tag
        return names, Stored(data, tag)

    def _remove_versions_before(self, newest: _Version) -> None:
        """Remove them oldest first, and stop at the first failure. The next swap continues."""
        for version in _versions(_list(self._root) or []):
            if version.lineage == newest.lineage and version.number < newest.number:
                directory = self._root / version.name
                for name in _list(directory) or ():
                    with suppress(FileNotFoundError):
                        _discard(directory / name)
                with suppress(FileNotFoundError):
                    directory.rmdir()

    def _remove_abandoned(self) -> None:
        for name in _list(self._location) or ():
            if re.fullmatch(rf"(\.scratch|{RECORD_DIRECTORY}\.probe)-[0-9a-f]{{16}}", name):
                with suppress(OSError):
                    if (self._location / name).stat().st_mtime < time.time() - ABANDONED_SECONDS:
                        CLEANER.submit(partial(_discard, self._location / name))


def _versions(names: list[str]) -> list[_Version]:
    """Return the versions among a directory's entries, oldest first."""
    matches = (re.fullmatch(r"([0-9a-f]{16})\.([1-9][0-9]{0,18})", name) for name in names)
    return sorted(_Version(match[1], int(match[2])) for match in matches if match)


def _list(directory: Path) -> list[str] | None:
    """List a directory as the server has it, or return None if it does not exist.

    An NFS client drops its cached listing when it changes the directory's attributes. The change
    also reveals a missing write permission now, and not during a failover.
    """
    try:
        try:
            os.utime(directory)
        except OSError as error:
            if error.errno not in {errno.ENOSYS, errno.ENOTSUP, errno.EPERM}:
                raise
        return os.listdir(directory)  # noqa: PTH208 - only names are needed
    except FileNotFoundError:
        return None


def _scratch_name() -> str:
    return f".scratch-{os.urandom(8).hex()}"


def _make_directory(path: Path) -> None:
    """Create a directory with its parent's permissions, which another host's user may rely on."""
    shared_directory.make_directory(path, path.parent.stat().st_mode & 0o777)


def _write_version(directory: Path, data: bytes) -> None:
    _make_directory(directory)
    mode = directory.stat().st_mode & 0o666
    with os.fdopen(shared_directory.create_file(directory / RECORD_FILE, mode), "wb") as file:
        file.write(data)
        file.flush()
        fsync.sync(file.fileno())
    sync_location(directory)


def _discard(path: Path) -> None:
    """Delete a file or a tree.

    A cached name can still lead to a draft that has become the current version. The rename fails in
    that case, because the server looks the name up.
    """
    _remove(_set_aside(path))


def _set_aside(path: Path) -> Path:
    return path.rename(path.with_name(_scratch_name()))


def _remove(trash: Path) -> None:
    shutil.rmtree(trash, ignore_errors=True)
    with suppress(OSError):
        trash.unlink()


@contextmanager
def _translated(verb: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        reason = (error.strerror or str(error)).lower() + _HINTS.get(error.errno or 0, "")
        raise WitnessError(f"cannot {verb} the directory: {reason}") from None


def check_mounted(location: Path) -> None:
    """Raise WitnessError if a record at this path would be in an unused mount point."""
    try:
        mounts.check_mounted(location)
    except OSError as error:
        raise WitnessError(str(error.strerror)) from None


def make_directory(location: Path) -> None:
    """Create the last component of the path, unless its parent may be an unused mount point."""
    check_mounted(location)
    if exists(location):
        return
    parent = location.parent
    if not exists(parent) or not (parent.resolve().is_mount() or any(parent.iterdir())):
        state = "is empty" if exists(parent) else "does not exist"
        raise WitnessError(f"{parent} {state}; mount the shared storage, or create {location}")
    with suppress(FileExistsError):
        shared_directory.make_directory(
            location, 0o770 if parent.stat().st_mode & stat.S_IWGRP else 0o700
        )
    with suppress(OSError):  # not all network file systems support it
        sync_directory(parent)
