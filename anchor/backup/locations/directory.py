"""A location in a local or mounted directory. Calls have no timeout.

The directory itself is never created, because a missing one usually means a missing mount. Nothing
is written below an unused mount point, but backups that are already there can be read.
Subdirectories come and go with their objects. An object is written under a hidden name first.
"""

from __future__ import annotations

import errno
import os
import time
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from anchor.backup.locations.interface import CHUNK_BYTES, LocationError, Problem, StoredObject
from anchor.system import mounts, shared_directory
from anchor.system.file_status import exists, glob, is_dir
from anchor.system.fsync import sync, sync_directory

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator
    from pathlib import Path

ABANDONED_SECONDS = 86_400.0  # a partial file is deleted after this long unchanged

_PROBLEMS = {
    **dict.fromkeys((errno.ENOENT, errno.ENOTDIR), Problem.MISSING),
    **dict.fromkeys((errno.EACCES, errno.EPERM, errno.EROFS), Problem.DENIED),
    **dict.fromkeys((errno.ENOSPC, errno.EDQUOT, errno.EFBIG), Problem.FULL),
}


class DirectoryLocation:
    """A :class:`~anchor.backup.locations.Location` whose files only their owner can read.

    If the directory has the mode 2770, its group can use them too.
    """

    def __init__(self, path: Path) -> None:
        self.path = path

    def __str__(self) -> str:
        return str(self.path)

    def create(self, name: str, chunks: Iterable[bytes]) -> bool:
        with self._drafted(name, chunks) as temporary, self._translated(name):
            is_new = _publish(temporary, self.path / name)
            sync_location(temporary.parent)
            return is_new

    def replace(self, name: str, content: bytes) -> None:
        with self._drafted(name, [content]) as temporary, self._translated(name):
            temporary.replace(self.path / name)
            sync_location(temporary.parent)

    def create_file(self, path: Path) -> int:
        """Create a file with the location's permissions; return its descriptor. Raises OSError."""
        return shared_directory.create_file(path, self._mode & 0o660)

    @property
    def _mode(self) -> int:
        return 0o770 if shared_directory.is_shared(self.path) else 0o700

    @contextmanager
    def _drafted(self, name: str, chunks: Iterable[bytes]) -> Iterator[Path]:
        """Yield a durable, hidden file. It is closed, because FUSE mounts upload a file then."""
        path = self.path / name
        temporary = path.with_name(f".{path.name}.{int.from_bytes(os.urandom(6))}.part")
        with self._translated(name):
            mounts.check_mounted(self.path)
            self._make_directory(path.parent)
            file = self.create_file(temporary)
        try:
            try:
                for chunk in chunks:
                    with self._translated(name):
                        rest = memoryview(chunk)
                        while rest:
                            rest = rest[os.write(file, rest) :]
                with self._translated(name):
                    sync(file)
            finally:
                with self._translated(name):
                    os.close(file)
            yield temporary
        finally:
            with suppress(OSError):
                temporary.unlink()

    def read(self, name: str) -> Generator[bytes]:
        with self._translated(name), shared_directory.open_file(self.path / name) as file:
            while chunk := file.read(CHUNK_BYTES):
                yield chunk

    def list(self, prefix: str = "", start_after: str = "") -> Generator[StoredObject]:
        with self._translated():
            yield from self._walk("", prefix, max(prefix, start_after))

    def delete(self, *names: str) -> None:
        for name in names:
            with self._translated(name):
                (self.path / name).unlink(missing_ok=True)
        for parent in {name.rpartition("/")[0] for name in names}:
            with suppress(OSError):  # it still has objects
                self._remove_directory(parent)

    def _walk(self, parent: str, prefix: str, after: str) -> Iterator[StoredObject]:
        with os.scandir(self.path / parent) as entries:
            names = sorted(
                name
                for entry in entries
                if not entry.name.startswith(".") and entry.name != "lost+found"
                for name in [parent + entry.name + "/" * entry.is_dir()]
                if _may_match(name, prefix, after)
            )
        for name in names:
            with suppress(FileNotFoundError):  # deleted by another node
                if name.endswith("/"):
                    yield from self._walk(name, prefix, after)
                else:
                    status = (self.path / name).stat()
                    yield StoredObject(name, status.st_size, status.st_mtime)

    def _make_directory(self, path: Path) -> None:
        if path != self.path and not is_dir(path):
            self._make_directory(path.parent)
            with suppress(FileExistsError):
                shared_directory.make_directory(path, self._mode)
            sync_location(path.parent)

    def _remove_directory(self, name: str) -> None:
        """Remove a subdirectory's abandoned files, and then the subdirectory if it is empty."""
        if name:
            for partial in glob(self.path / name, ".*.part"):
                if partial.stat().st_mtime < time.time() - ABANDONED_SECONDS:
                    partial.unlink()
            (self.path / name).rmdir()
            self._remove_directory(name.rpartition("/")[0])

    @contextmanager
    def _translated(self, name: str = "") -> Iterator[None]:
        try:
            yield
        except OSError as error:
            problem = _PROBLEMS.get(error.errno or 0, Problem.DOWN)
            reason = error.strerror or str(error)
            if problem is Problem.MISSING and not is_dir(self.path):
                name, reason = "", f"{reason}; create or mount it"
            elif error.errno == errno.EACCES and os.geteuid() == 0:
                reason += "; NFS denies root by default (root_squash), so run as the files' owner"
            elif error.errno == errno.EACCES:
                reason += f"; if the nodes' UIDs differ, they need {shared_directory.GROUP_ADVICE}"
            raise LocationError(problem, str(self.path / name), reason) from None


def sync_location(directory: Path) -> None:
    """Sync a directory, unless its file system does not support that, like SMB and some of FUSE."""
    try:
        sync_directory(directory)
    except OSError as error:
        if error.errno not in {errno.EINVAL, errno.ENOSYS, errno.ENOTSUP}:
            raise


def _may_match(name: str, prefix: str, after: str) -> bool:
    """Return whether a file is listed, or whether a directory can hold one that is."""
    if not name.endswith("/"):
        return name.startswith(prefix) and name > after
    return (name.startswith(prefix) or prefix.startswith(name)) and name >= after[: len(name)]


def _publish(temporary: Path, path: Path) -> bool:
    """Give a file its final name; return False if that is taken."""
    try:
        os.link(temporary, path)
    except FileExistsError:
        return False
    except OSError:  # the file system has no hard links
        if exists(path):
            return False
        temporary.rename(path)
    return True
