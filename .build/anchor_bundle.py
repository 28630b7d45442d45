"""Imports the modules of anchor.pyz, and unpacks each into the cache when it is first needed.

A process may import a module or start a child weeks after its start. By then the cache directory
may have been cleaned, and anchor.pyz replaced. So the process keeps the archive open, and has its
index in memory. The index alone decides which modules exist.

An unpacked file is used only if its checksum is right. Otherwise it is read from the archive, and
written to the cache if that is possible. This one rule fills a new cache and repairs a damaged one.
It needs no lock, because each file appears by a rename, and all writers have the same content. If
the cache is gone, read-only or short of space, the module is loaded from memory.

:mod:`anchor.system.interpreter` hands the bundle on to children.

Every command loads this file, so it imports little: ``importlib`` and ``contextlib`` are too slow.
"""

from __future__ import annotations

import _imp
import errno
import fcntl
import io
import marshal
import os
import sys
import zlib
from _frozen_importlib import ModuleSpec
from _frozen_importlib_external import (
    EXTENSION_SUFFIXES,
    ExtensionFileLoader,
    SourceFileLoader,
    spec_from_file_location,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator
    from types import CodeType, ModuleType
    from typing import BinaryIO

    Entry = tuple[int, int, int, int]
    """A file's offset in the inner archive, its compressed size, its size and its CRC."""
    Index = dict[str, bytes]
    """The marshalled entries of each directory, such as "/anchor/cli". A command needs few."""

BYTECODE_SUFFIX = f".{sys.implementation.cache_tag}.pyc"
BYTECODE_HEADER_BYTES = 16
CHUNK_BYTES = 1 << 16
BLOCK_BYTES = 4096
# An import leaves this much of the disk free, because a node may have its data there.
SPARE_BYTES = 64 << 20
PARTIAL_PREFIX = ".partial."
FIRST_DESCRIPTOR = 20  # clear of closed standard streams, and of the numbers that a child gets

SOURCE = b""  # of this file, for children; the code that loads it sets this
RUNTIME = sys.modules.get("anchor_runtime")  # only a standalone file has it
current: Bundle


def install(bundle: Bundle) -> None:
    """Make the bundle's modules importable."""
    global current
    current, packages = bundle, bundle.packages
    for descriptor in bundle.archives:
        os.set_inheritable(descriptor, False)
    sys.path_hooks.insert(0, Finder)
    sys.path.append(packages)
    if RUNTIME:  # All other modules are in the bundle, also those of packages that are loaded.
        sys.path[:] = [packages]
        for name, module in sys.modules.items():
            if "__path__" in vars(module):
                module.__path__ = [os.path.join(packages, *name.split("."))]


class Bundle:
    """The files of one build. Methods take the paths of the unpacked files, below ``packages``.

    ``target`` is the build's directory in the cache. ``archives`` are open copies of anchor.pyz,
    whose inner archive is at the offset ``start``.
    """

    def __init__(self, target: str, index: Index, start: int, archives: list[int]) -> None:
        self.target, self.packages = target, f"{target}/site-packages"
        self.archives = archives
        self._index, self._start = index, start
        self._listings: dict[str, dict[str, Entry]] = {}
        self._exported: int | None = None

    def export(self) -> list[int]:
        """Return a file with our source and the arguments of this object, and then the archives."""
        if self._exported is None:
            state = marshal.dumps((SOURCE, self.target, self._index, self._start))
            self._exported = anonymous_file("anchor", state)
        return [self._exported, *self.archives]

    def listing(self, directory: str) -> dict[str, Entry] | None:
        """Return the entries of a directory's files by name, or None if there is no directory."""
        if directory not in self._listings:
            if not (files := self._index.get(directory[len(self.packages) :])):
                return None
            self._listings[directory] = marshal.loads(files)  # noqa: S302 - ours
        return self._listings[directory]

    def entry(self, path: str) -> Entry | None:
        """Return a file's entry in the index, if it has one."""
        directory, _, name = path.rpartition("/")
        return (self.listing(directory) or {}).get(name)

    def files_below(self, path: str) -> dict[str, Entry]:
        """Return the files in a directory and its subdirectories, by path."""
        return {
            f"{directory}/{name}": entry
            for directory in (self.packages + each for each in self._index)
            if f"{directory}/".startswith(f"{path}/")
            for name, entry in (self.listing(directory) or {}).items()
        }

    def read(self, path: str) -> bytes:
        """Return a file's content from the archive. Raises OSError."""
        self.extract(path, file := io.BytesIO())
        return file.getvalue()

    def extract(self, path: str, file: BinaryIO) -> None:
        """Copy a file from the archive into an empty file. Raises OSError."""
        if not (entry := self.entry(path)):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        offset, compressed_bytes, size_bytes, wanted_crc = entry
        for archive in self.archives:
            crc = 0
            for chunk in inflated(archive, self._start + offset, compressed_bytes):
                file.write(chunk)
                crc = zlib.crc32(chunk, crc)
            if (file.tell(), crc) == (size_bytes, wanted_crc):
                return
            file.seek(0)
            file.truncate()
        raise FileNotFoundError(f"{path} is missing, and anchor.pyz has changed; restart anchor")

    def code(self, path: str) -> CodeType:
        """Return the code of a Python source file. Raises OSError."""
        directory, _, name = path.rpartition("/")
        cached = f"{directory}/__pycache__/{name.removesuffix('.py')}{BYTECODE_SUFFIX}"
        if not (entry := self.entry(cached)):  # in a child that has to run on another Python
            return compile(self.read(path), path, "exec", dont_inherit=True)
        bytecode = read_or_empty(cached)
        if zlib.crc32(bytecode) != entry[3] or not self._is_private():
            bytecode = self.read(cached)
            self._keep(cached, len(bytecode), lambda file: file.write(bytecode))
        code: CodeType = marshal.loads(bytecode[BYTECODE_HEADER_BYTES:])  # noqa: S302 - ours
        _imp._fix_co_filename(code, path)  # type: ignore[attr-defined]  # noqa: SLF001 - as importlib does
        return code

    def unpack(self, path: str) -> bool:
        """Unpack a file unless it is intact in the cache, and return whether it is there now."""
        if not (entry := self.entry(path)):
            return False
        _, _, size_bytes, crc = entry
        if self._is_private() and checksum(path) == crc:
            return True
        return self._keep(path, size_bytes, lambda file: self.extract(path, file))

    def load_library[Loaded](self, path: str, load: Callable[[str], Loaded]) -> Loaded:
        """Call ``load`` with the unpacked library, or else with a copy in memory."""
        if self.unpack(path):
            try:
                return load(path)
            except ImportError:  # it may have been deleted since the check; other errors recur
                pass
        # The file stays open, because the dynamic linker identifies a library by its path.
        descriptor = anonymous_file(os.path.basename(path), self.read(path))
        return load(f"{'/proc/self/fd' if sys.platform == 'linux' else '/dev/fd'}/{descriptor}")

    def _keep(self, path: str, size_bytes: int, fill: Callable[[BinaryIO], object]) -> bool:
        """Write a file to the cache, and return whether that was possible."""
        try:
            check_space(self.target, [size_bytes + SPARE_BYTES])
            write(self.target, path, fill)
        except OSError:
            return False
        return self._is_private()

    def _is_private(self) -> bool:
        """Return whether the cache is still ours. In /tmp, anybody can recreate a deleted one."""
        try:
            return os.lstat(self.target.rpartition("/")[0]).st_uid in (0, os.geteuid())
        except OSError:
            return False


class Finder:
    """The path entry finder (PEP 302) for a directory of the bundle."""

    def __init__(self, directory: str) -> None:
        if not f"{directory}/".startswith(f"{current.packages}/"):
            raise ImportError(directory)
        self._directory = directory

    def find_spec(self, name: str, _target: ModuleType | None = None) -> ModuleSpec | None:
        """Search in Python's order: a package, an extension, a source, a namespace package."""
        stem = f"{self._directory}/{name.rpartition('.')[2]}"
        is_directory = current.listing(stem) is not None
        package = [(f"{stem}/__init__", [stem])] if is_directory else []
        for base, locations in (*package, (stem, None)):
            for suffix in (*EXTENSION_SUFFIXES, ".py"):
                if current.entry(path := base + suffix):
                    loader = (SourceLoader if suffix == ".py" else LibraryLoader)(name, path)
                    return spec_from_file_location(
                        name, path, loader=loader, submodule_search_locations=locations
                    )
        if not is_directory:
            return None
        namespace = ModuleSpec(name, None)
        namespace.submodule_search_locations = [stem]
        return namespace


class SourceLoader(SourceFileLoader):
    """Loads a Python module of the bundle."""

    def get_code(self, _name: str) -> CodeType:
        """Return the module's code."""
        return current.code(self.path)

    def get_data(self, path: str) -> bytes:
        """Return a file's content, such as the source for a traceback."""
        return current.read(path)


class LibraryLoader(ExtensionFileLoader):
    """Loads an extension module of the bundle."""

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Load the module, after the bundled libraries that it needs."""

        def create(path: str) -> ModuleType:
            spec.origin = path
            return ExtensionFileLoader.create_module(self, spec)

        if RUNTIME:
            for name in RUNTIME.NEEDED.get(self.path[len(current.packages) + 1 :], ()):
                if name not in RUNTIME.loaded:
                    path = f"{current.packages}/{RUNTIME.LIBRARY_DIRECTORY}/{name}"
                    current.load_library(path, RUNTIME.load_library)
                    RUNTIME.loaded.add(name)
        return current.load_library(self.path, create)


def hold(path: str) -> int:
    """Open a file for the life of this process. Raises OSError."""
    with open(path, "rb", buffering=0) as file:
        return fcntl.fcntl(file, fcntl.F_DUPFD_CLOEXEC, FIRST_DESCRIPTOR)


def anonymous_file(name: str, content: bytes) -> int:
    """Return the descriptor of a new file that no directory lists."""
    if memfd_create := getattr(RUNTIME or os, "memfd_create", None):
        descriptor = memfd_create(name)
    else:
        import tempfile

        descriptor, path = tempfile.mkstemp(name)
        os.unlink(path)
    with open(descriptor, "wb") as file:
        file.write(content)
        return fcntl.fcntl(file, fcntl.F_DUPFD_CLOEXEC, FIRST_DESCRIPTOR)


def inflated(archive: int, offset: int, size_bytes: int) -> Iterator[bytes]:
    """Decompress a part of an archive in chunks, and stop early if it is damaged."""
    inflater, end = zlib.decompressobj(wbits=-15), offset + size_bytes
    try:
        for position in range(offset, end, CHUNK_BYTES):
            yield inflater.decompress(os.pread(archive, min(CHUNK_BYTES, end - position), position))
    except OSError, zlib.error:
        return


def check_space(directory: str, sizes: Collection[int]) -> None:
    """Raise OSError if files of these sizes would not fit.

    Filling the disk even for a moment could stop a node that has its data there.
    """
    needed_bytes = sum(size + BLOCK_BYTES // 2 for size in sizes)
    disk = os.statvfs(directory)
    free_bytes = (disk.f_bavail if os.geteuid() else disk.f_bfree) * disk.f_frsize
    if disk.f_blocks and free_bytes < needed_bytes:  # some file systems report no size
        needs = f"needs {needed_bytes // 10**6 + 1} MB of free space"
        raise OSError(errno.ENOSPC, f"{needs}, and has {free_bytes // 10**6} MB")
    if disk.f_files and disk.f_favail < len(sizes):
        needs = f"needs space for {len(sizes)} files"
        raise OSError(errno.ENOSPC, f"{needs}, and has {disk.f_favail} free inodes")


def write(target: str, path: str, fill: Callable[[BinaryIO], object]) -> None:
    """Atomically replace a file below a build's directory ``target``. Raises OSError.

    Another user may recreate a deleted cache in /tmp at any time. So all paths are relative to the
    open directory whose owner was checked.
    """
    name, partial = path[len(target) + 1 :], PARTIAL_PREFIX + os.urandom(8).hex()
    directory = os.open(target, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        if os.fstat(directory).st_uid != os.geteuid():
            raise PermissionError(errno.EPERM, "belongs to another user")
        descriptor = os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=directory)
        try:
            with open(descriptor, "wb") as file:
                fill(file)
                os.chmod(descriptor, 0o644)
            make_directory(os.path.dirname(name), directory)
            os.replace(partial, name, src_dir_fd=directory, dst_dir_fd=directory)
        except BaseException:
            os.unlink(partial, dir_fd=directory)
            raise
    finally:
        os.close(directory)


def make_directory(path: str, base: int | None = None) -> None:
    """Create a directory and its parents, readable by all under any umask. Raises OSError."""
    if not path or os.access(path, os.F_OK, dir_fd=base):
        return
    make_directory(os.path.dirname(path), base)
    try:
        os.mkdir(path, 0o755, dir_fd=base)
    except FileExistsError:  # Another process was faster.
        return
    os.chmod(path, 0o755, dir_fd=base)  # noqa: S103 - the cache's root decides who can read


def read_or_empty(path: str) -> bytes:
    """Return a file's content, or b"" if it cannot be read."""
    try:
        with open(path, "rb", buffering=0) as file:
            return file.read()
    except OSError:
        return b""


def checksum(path: str) -> int | None:
    """Return a file's CRC, or None if it cannot be read."""
    crc = 0
    try:
        for chunk in chunks(path):
            crc = zlib.crc32(chunk, crc)
    except OSError:
        return None
    return crc


def chunks(path: str) -> Iterator[bytes]:
    """Read a file in chunks; reading the largest at once would permanently grow this process."""
    with open(path, "rb", buffering=0) as file:
        while chunk := file.read(CHUNK_BYTES):
            yield chunk
