"""Imports the modules of anchor.pyz, whatever happens to their unpacked copies.

A process may import a module or start a child weeks after its start. By then the cache directory
may have been cleaned, and anchor.pyz replaced. So the process keeps the archive open, and has its
index in memory. The index alone decides which modules exist. An unpacked file is used only if its
checksum is right, and otherwise the module is loaded from the archive, with no need for disk space.

The index has the extension modules for every Python, so a child finds files that match even if it
has to run on another version. :mod:`anchor.system.interpreter` hands the bundle on to children.

Every command loads this file, so it imports little: ``importlib`` and ``contextlib`` are too slow.
"""

from __future__ import annotations

import fcntl
import marshal
import os
import sys
import zlib
from _frozen_importlib import ModuleSpec
from _frozen_importlib_external import (
    EXTENSION_SUFFIXES,
    MAGIC_NUMBER,
    ExtensionFileLoader,
    SourceFileLoader,
    cache_from_source,
    spec_from_file_location,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from types import CodeType, ModuleType

    Index = dict[str, tuple[int, int, int]]
    """The offset, compressed size and CRC of the archive's files, by name."""

MACHINE = os.uname().machine
TARGET = f"{MACHINE}-3.{sys.version_info.minor}"
LAYERS = ("site-packages/", f"native/{MACHINE}/")
CHUNK_BYTES = 1 << 16
BYTECODE_HEADER_BYTES = 16
FIRST_DESCRIPTOR = 20  # clear of closed standard streams, and of the numbers that a child gets

SOURCE: bytes = globals().get("SOURCE", b"")  # of this file, from the code that loads it
RUNTIME = sys.modules.get("anchor_runtime")  # only a standalone file has it
current: Bundle


def install(packages: str, index: Index, archives: list[int]) -> None:
    """Make the archive's modules importable as if from the directory ``packages``.

    ``archives`` are open copies of the archive.
    """
    global current  # noqa: PLW0603 - one for each process
    current = Bundle(packages, index, archives)
    for descriptor in archives:
        os.set_inheritable(descriptor, False)
    sys.path_hooks.insert(0, Finder)
    sys.path.append(packages)
    if RUNTIME:  # All other modules are in the bundle, also those of packages that are loaded.
        sys.path[:] = [packages]
        for name, module in sys.modules.items():
            if "__path__" in vars(module):
                module.__path__ = [os.path.join(packages, *name.split("."))]


class Bundle:
    """The files of one build. Methods take the paths of the unpacked files."""

    def __init__(self, packages: str, index: Index, archives: list[int]) -> None:
        self.packages = packages
        self.has_found_damage = False
        self._index, self._archives = index, archives
        self._names = "\n".join(index)
        self._exported: int | None = None

    def export(self) -> list[int]:
        """Return a file with our source and the arguments of ``install``, and then the archives."""
        if self._exported is None:
            state = marshal.dumps((SOURCE, self.packages, self._index))
            self._exported = anonymous_file("anchor", state)
        return [self._exported, *self._archives]

    def entry(self, path: str) -> tuple[int, int, int] | None:
        """Return a file's entry in the index, if it has one."""
        name = path[len(self.packages) + 1 :]
        for layer in LAYERS:
            if entry := self._index.get(layer + name):
                return entry
        return None

    def files_below(self, path: str) -> list[str]:
        """Return the paths of the archive's files in a directory and its subdirectories."""
        prefixes = (f"{layer}{path[len(self.packages) + 1 :]}/" for layer in LAYERS)
        return [
            f"{path}/{name[len(prefix) :]}"
            for prefix in prefixes
            if prefix in self._names  # Every import of a module that does not exist gets here.
            for name in self._index
            if name.startswith(prefix)
        ]

    def read(self, path: str) -> bytes:
        """Return a file's content from the archive. Raises OSError."""
        if entry := self.entry(path):
            offset, size_bytes, crc = entry
            for archive in self._archives:
                try:
                    content = zlib.decompress(os.pread(archive, size_bytes, offset), wbits=-15)
                except OSError, zlib.error:
                    continue
                if zlib.crc32(content) == crc:
                    return content
        raise FileNotFoundError(f"{path} is missing, and anchor.pyz has changed; restart anchor")

    def code(self, path: str) -> CodeType:
        """Return the code of a Python source file."""
        bytecode = read_checked(cache_from_source(path))
        if bytecode.startswith(MAGIC_NUMBER) and self._is_private():
            code: CodeType = marshal.loads(bytecode[BYTECODE_HEADER_BYTES:])  # noqa: S302 - ours
            return code
        self.has_found_damage = True
        return compile(self.read(path), path, "exec", dont_inherit=True)

    def is_intact(self, path: str) -> bool:
        """Return whether an unpacked file has the content that the archive has."""
        entry = self.entry(path)
        return entry is not None and self._is_private() and checksum(path) == entry[2]

    def load_library[Loaded](self, path: str, load: Callable[[str], Loaded]) -> Loaded:
        """Call ``load`` with the unpacked library, or else with a copy from the archive."""
        if self.is_intact(path):
            try:
                return load(path)
            except ImportError:  # it may have been deleted since the check; other errors recur
                pass
        self.has_found_damage = True
        # The file stays open, because the dynamic linker identifies a library by its path.
        descriptor = anonymous_file(os.path.basename(path), self.read(path))
        return load(f"{'/proc/self/fd' if sys.platform == 'linux' else '/dev/fd'}/{descriptor}")

    def _is_private(self) -> bool:
        """Return whether the cache is still ours. In /tmp, anybody can recreate a deleted one."""
        try:
            return os.lstat(self.packages.rsplit("/", 2)[0]).st_uid in (0, os.geteuid())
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
        for base, locations in ((f"{stem}/__init__", [stem]), (stem, None)):
            for suffix in (*EXTENSION_SUFFIXES, ".py"):
                if current.entry(path := base + suffix):
                    loader = (SourceLoader if suffix == ".py" else LibraryLoader)(name, path)
                    return spec_from_file_location(
                        name, path, loader=loader, submodule_search_locations=locations
                    )
        if not current.files_below(stem):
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


def read_checked(path: str) -> bytes:
    """Return the content of a file that ends with its own CRC, or b"" if it is damaged."""
    try:
        with open(path, "rb", buffering=0) as file:
            content = file.read()
    except OSError:
        return b""
    return content[:-4] if zlib.crc32(content[:-4]).to_bytes(4) == content[-4:] else b""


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
