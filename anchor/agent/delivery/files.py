"""Replaces a file, or files in a directory, so that no reader sees a part of one.

All new files are first written and synced under hidden names, and only then renamed. A full disk
therefore changes nothing. A file keeps its mode, owner and extended attributes.

``sync`` compares its files every few seconds, but does not read one whose status is as before. A
program can set the modification time, but not the change time. That time has a granularity, so a
status counts only if the file was read well after the status was first seen. The file system's
clock is never compared with ours, because it may be another host's.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import shutil
import stat
from collections import deque
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from anchor.agent.delivery.target import DeliveryError
from anchor.client.clock import clock
from anchor.conventions.files import MAX_WRITTEN_BYTES, read_bytes
from anchor.conventions.text import printable
from anchor.formats.keys import Keys, RenderError
from anchor.formats.writers import content_of
from anchor.system import fsync
from anchor.system.file_access import copy_extended_attributes
from anchor.system.file_status import exists, is_dir, is_file

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

type Content = bytes | dict[str, bytes]
"""That of a file, or those of a directory's files by their relative paths."""

PRIVATE = 0o600
OWN_PREFIX = ".anchor-"
"""Begins the names of our own files, which a pattern such as ``*.conf`` does not match."""

SYNC_THREADS = 8
"""Each file waits for the disk, which serves concurrent syncs with one flush."""

GRANULARITY_SECONDS = 3.0  # exceeds that of the timestamps of every file system; FAT has 2 s
REREAD_SECONDS = 600.0
"""Each file is read this often anyway, because a write through ``mmap`` may change no timestamp."""

_ADVICE = {
    errno.EBUSY: "a file that is a mount point cannot be replaced, so mount its directory instead",
    errno.ENOSPC: "free some space on that disk",
    errno.EDQUOT: "free some space on that disk",
    errno.EROFS: "choose a writable directory, or list it in ReadWritePaths= under systemd",
    errno.EACCES: "this user must be able to read it, and to create files in its directory",
    errno.ENOENT: "create its directory first",
}


class File(NamedTuple):
    """A file's content, and the attributes that it gets unless it replaces another file."""

    data: bytes
    mode: int
    user: int = -1
    group: int = -1


class _Reading(NamedTuple):
    """A file had ``data`` at ``read_at``, and has had its ``stamp`` since ``first_seen_at``."""

    stamp: tuple[int, ...]
    data: bytes
    first_seen_at: float
    read_at: float

    def is_current(self, now: float) -> bool:
        """Return whether a file that still has the stamp is taken to have the data too."""
        is_settled = self.read_at - self.first_seen_at >= GRANULARITY_SECONDS
        return is_settled and now - self.read_at < REREAD_SECONDS


class _Locator:
    """Finds the files of a destination during one pass, which checks each directory only once."""

    def __init__(self, path: Path) -> None:
        self._root = os.path.realpath(path)
        self._directories = {""}  # the relative names of those that were checked

    def locate(self, name: str) -> tuple[str, os.stat_result | None]:
        """Return a name's path, and its status if it is a regular file. Raises DeliveryError."""
        path = f"{self._root}/{name}" if name else self._root
        if name.startswith(OWN_PREFIX):
            raise DeliveryError(f"cannot write {path}: names with {OWN_PREFIX} are reserved")
        directory = name.rpartition("/")[0]
        while directory not in self._directories:
            _status_inside(self._root, directory, path)
            self._directories.add(directory)
            directory = directory.rpartition("/")[0]
        status = _status_inside(self._root, name, path)
        return path, status if status and stat.S_ISREG(status.st_mode) else None


def render(kind: str, keys: Keys, *, typed: bool = False, keep_case: bool = False) -> Content:
    """Return the keys in one of the writers' formats. Raises DeliveryError."""
    try:
        return content_of(kind, keys, typed=typed, keep_case=keep_case)
    except RenderError as error:
        raise DeliveryError(str(error)) from None


def write_destination(path: Path, content: Content, mode: int | None = None) -> None:
    """Write a file or a directory, whose other files stay. Raises DeliveryError.

    ``mode`` is that of new files, which are otherwise private.
    """
    with explained(path):
        destination = Destination(path, mode, is_directory=isinstance(content, dict))
        destination.write(destination.files_of(content))


def write_files(directory: Path, files: dict[str, bytes]) -> None:
    """Add or replace files in a directory, and keep its other files. Raises DeliveryError.

    Nothing is written if something else is in the way of a file.
    """
    for path in (directory / name for name in files):
        is_taken = exists(path) and not is_file(path)
        if is_taken or any(exists(each) and not is_dir(each) for each in path.parents):
            raise DeliveryError(
                f"cannot write {printable(str(path), 300)}: it is not a regular file, or a file is "
                "in the place of its directory; remove that, or name another directory"
            )
    write_destination(directory, files)


@contextlib.contextmanager
def explained(path: Path) -> Iterator[None]:
    """Turn an OSError into a DeliveryError that says what to do."""
    try:
        yield
    except OSError as error:
        advice = f"; {_ADVICE[error.errno]}" if error.errno in _ADVICE else ""
        raise DeliveryError(f"cannot write {path}: {error.strerror or error}{advice}") from None


class Destination:
    """A directory of files by relative name, or one file with the name "".

    The methods raise OSError and DeliveryError.
    """

    def __init__(self, path: Path, mode: int | None, *, is_directory: bool) -> None:
        self.path = path
        self.is_directory = is_directory
        self.mode = PRIVATE if mode is None else mode  # of new files
        self._readings: dict[str, _Reading] = {}  # of the files that were last found to be right

    @property
    def real_path(self) -> Path:
        """Where the path leads now, if it is a symbolic link."""
        return Path(os.path.realpath(self.path))

    def check_type(self) -> None:
        """Raise DeliveryError if something of another type has the path."""
        if self.is_directory and exists(self.path) and not is_dir(self.path):
            raise DeliveryError(f"{self.path} is not a directory, which --format dir needs")
        if not self.is_directory and exists(self.path) and not is_file(self.path):
            raise DeliveryError(f"{self.path} is not a regular file; name one, or use --format dir")

    def files_of(self, content: Content) -> dict[str, File]:
        """Return the files that hold the content."""
        named = content if isinstance(content, dict) else {"": content}
        return {name: File(data, self.mode) for name, data in named.items()}

    def read(self, name: str) -> File | None:
        """Return a file, or None if no regular file has that name."""
        path, status = _Locator(self.path).locate(name)
        return None if status is None else _read(path, status)

    def modes_of(self, names: Iterable[str]) -> list[int]:
        """Return each file's present mode, or 0 if no regular file has that name."""
        located = map(_Locator(self.path).locate, names)
        return [stat.S_IMODE(status.st_mode) if status else 0 for _, status in located]

    def differences(self, files: Mapping[str, File | None]) -> dict[str, File | None]:
        """Return the present state of those files whose content is not as given."""
        self.check_type()
        locator, readings = _Locator(self.path), {}
        found: dict[str, File | None] = {}
        for name, file in files.items():
            path, status = locator.locate(name)
            if status is None:
                if file is not None:
                    found[name] = None
            elif file is not None and (reading := self._match(name, path, status, file.data)):
                readings[name] = reading
            else:
                found[name] = _read(path, status)
        self._readings = readings
        return found

    def _match(self, name: str, path: str, status: os.stat_result, data: bytes) -> _Reading | None:
        """Return the reading which shows that a file has this data, or None if it has other."""
        stamp = status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
        now = first_seen_at = clock()
        if (last := self._readings.get(name)) and (last.stamp, last.data) == (stamp, data):
            if last.is_current(now):
                return last
            first_seen_at = last.first_seen_at
        is_same = read_bytes(path, MAX_WRITTEN_BYTES) == data
        return _Reading(stamp, data, first_seen_at, now) if is_same else None

    def write(self, files: Mapping[str, File | None]) -> None:
        """Durably replace the files that differ, and delete those that are None."""
        self.replace({name: files[name] for name in self.differences(files)})

    def replace(self, files: Mapping[str, File | None]) -> None:
        """Like ``write``, but also for files that have this content already."""
        locator = _Locator(self.path)
        changed = {Path(locator.locate(name)[0]): file for name, file in files.items()}
        root = self.real_path if self.is_directory else self.real_path.parent
        if self.is_directory and not exists(root):
            self._make_directory(root)
            fsync.sync_directory(root.parent)
        written = {path: file for path, file in changed.items() if file is not None}
        staged = {path: root / self._temporary_name(n) for n, path in enumerate(written)}
        below = {path.parent: path for path in changed}  # a file of each directory
        parents = {directory: _parents_below(root, path) for directory, path in below.items()}
        try:
            _concurrently(lambda path: _create(staged[path], written[path], path), [*written])
            for path in changed.keys() - staged.keys():  # first, as ``a/b`` may replace ``a``
                _delete(root, path)
            for path, temporary in staged.items():
                with explained(path):
                    for parent in reversed(parents[path.parent]):
                        self._make_directory(parent)
                    temporary.replace(path)
        except BaseException:
            for temporary in staged.values():
                _remove(temporary)
            raise
        directories = {each for chain in parents.values() for each in (root, *chain)}
        _concurrently(fsync.sync_directory, [*filter(is_dir, directories)])

    @contextlib.contextmanager
    def candidate(self, content: Content, directory: Path) -> Iterator[Path]:
        """Yield a hidden copy of the content, whose name ends as the destination's does."""
        path = directory / self._temporary_name(0)
        try:
            if isinstance(content, bytes):
                _create(path, File(content, self.mode), self.real_path)
            else:
                path.mkdir(0o700)  # The destination may rely on its directory to be private.
                write_destination(path, content, self.mode)
            yield path
        finally:
            _remove(path)

    def remove_temporary_files(self, directory: Path) -> None:
        """Remove what a killed writer of this destination has left in a directory."""
        pattern = re.compile(rf"{re.escape(OWN_PREFIX)}\d+-\d+\.{re.escape(self.path.name)}")
        for path in directory.glob(f"{OWN_PREFIX}*"):  # best effort: it may be write-only
            if pattern.fullmatch(path.name):
                _remove(path)

    def _temporary_name(self, number: int) -> str:
        return f"{OWN_PREFIX}{os.getpid()}-{number}.{self.path.name}"

    def _make_directory(self, path: Path) -> None:
        """Create a directory that those can enter who may read the new files."""
        if not is_dir(path):
            path.mkdir(0o700)
            readers = self.mode & 0o044
            path.chmod(path.stat().st_mode & stat.S_ISGID | 0o700 | readers | readers >> 2)


def _concurrently(function: Callable[[Path], None], paths: list[Path]) -> None:
    """Call a function for each path. An error ends that early, once the running calls return."""
    if len(paths) <= SYNC_THREADS:
        for path in paths:
            function(path)
        return
    from concurrent import futures  # noqa: PLC0415 - most destinations have one file

    remaining = iter(paths)

    def work() -> None:
        try:
            for path in remaining:
                function(path)
        finally:
            deque(remaining, maxlen=0)  # leaves no path for the other workers

    workers: list[futures.Future[None]] = []
    with futures.ThreadPoolExecutor(SYNC_THREADS - 1) as pool:
        with contextlib.suppress(RuntimeError):  # The limit on processes may allow fewer, or none.
            while len(workers) < SYNC_THREADS - 1:
                workers.append(pool.submit(work))
        work()
    for worker in workers:
        worker.result()


def _read(path: str, status: os.stat_result) -> File:
    data = read_bytes(path, MAX_WRITTEN_BYTES)
    return File(data, stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid)


def _parents_below(root: Path, path: Path) -> list[Path]:
    return [root / parent for parent in path.relative_to(root).parents[:-1]]


def _status_inside(root: str, name: str, file: str) -> os.stat_result | None:
    """Return the status of a file or of one of its directories, unless the name leads out."""
    try:
        status = os.lstat(f"{root}/{name}" if name else root)
    except FileNotFoundError, NotADirectoryError:
        status = None
    is_link = status is not None and stat.S_ISLNK(status.st_mode)
    if is_link or name.startswith("/") or name.rpartition("/")[2] == "..":
        reason = "it could lead out of the directory; remove the symbolic link in its path"
        raise DeliveryError(f"cannot write {file}: {reason}")
    return status


def _status_of(path: Path) -> os.stat_result | None:
    try:
        status = path.stat()
    except FileNotFoundError, NotADirectoryError:
        return None
    return status if stat.S_ISREG(status.st_mode) else None


def _create(path: Path, file: File, replaced: Path) -> None:
    """Write a durable new file, with the attributes of the one that it will replace."""
    if (old := _status_of(replaced)) is not None:
        file = File(file.data, stat.S_IMODE(old.st_mode), old.st_uid, old.st_gid)
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, PRIVATE)
    with os.fdopen(descriptor, "wb") as output:
        output.write(file.data)
        output.flush()
        try:
            os.fchown(descriptor, file.user, file.group)
        except PermissionError:
            reason = f"cannot keep the owner {file.user}:{file.group} of {replaced}"
            raise DeliveryError(f"{reason}; run as that user and group, or as root") from None
        if old is not None:
            copy_extended_attributes(descriptor, replaced)
        os.fchmod(descriptor, file.mode)
        fsync.sync(descriptor)


def _delete(root: Path, path: Path) -> None:
    """Delete a file, and the directories below ``root`` that become empty."""
    path.unlink()
    with contextlib.suppress(OSError):  # it is not empty
        for parent in _parents_below(root, path):
            parent.rmdir()


def _remove(path: Path) -> None:
    with contextlib.suppress(OSError):
        if is_dir(path):
            shutil.rmtree(path)
        else:
            path.unlink()
