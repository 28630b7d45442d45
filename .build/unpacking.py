"""Extracts, compiles and repairs the files of anchor.pyz.

This is apart from ``launcher.py``, whose source Python has to compile at every start.
"""

from __future__ import annotations

import errno
import marshal
import os
import struct
import warnings
import zipfile
import zlib
from contextlib import suppress
from functools import partial
from importlib.util import MAGIC_NUMBER, cache_from_source, source_hash
from typing import TYPE_CHECKING

from anchor_bundle import CHUNK_BYTES, LAYERS, checksum, chunks, read_checked
from build_cache import prune_idle  # type: ignore[import-not-found]  # copied from anchor.system

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from anchor_bundle import Index

MAX_COMPILERS = 4
UNCHECKED_BYTECODE = (1).to_bytes(4, "little")  # the flags of PEP 552
BYTECODE_RATIO = 1.5  # of its size to the source's, at most, over all modules
BLOCK_BYTES = 4096
LOCAL_HEADER = struct.Struct("<26x2H")  # of a zip entry; ends with the sizes of two more fields


def unpack(archive_path: str, target: str, copy_name: str) -> tuple[Index, list[str]]:
    """Unpack, compile and copy the archive into ``target``, except for what is intact there.

    Unused builds are removed first, which may free the necessary space.
    Returns the index and the paths of all files. Raises OSError, after removing what it wrote.
    """
    prune_idle(*os.path.split(target))
    copy = os.path.join(target, copy_name)
    with zipfile.ZipFile(archive_path) as archive:
        entries = {
            os.path.join(target, "site-packages", entry.filename.removeprefix(layer)): entry
            for entry in archive.infolist()
            for layer in LAYERS
            if entry.filename.startswith(layer)
        }
        sources = [path for path in entries if path.endswith(".py")]
        damaged = [path for path, entry in entries.items() if checksum(path) != entry.CRC]
        uncompiled = [source for source in sources if not is_compiled(source)]
        sizes = {path: entries[path].file_size for path in damaged}
        for source in uncompiled:
            sizes[cache_from_source(source)] = int(entries[source].file_size * BYTECODE_RATIO)
        if checksum(copy) != checksum(archive_path):
            sizes[copy] = os.path.getsize(archive_path)
        try:
            check_space(os.path.dirname(target), sizes.values())
            for path in damaged:
                with archive.open(entries[path]) as file:
                    content = iter(partial(file.read, CHUNK_BYTES), b"")
                    write(path, content, entries[path].external_attr >> 16)
            if copy in sizes:
                write(copy, chunks(archive_path), 0o444)
            compile_all(uncompiled)
        except BaseException:
            clean_up(target, sizes)
            raise
        return index_of(archive), [*entries, *map(cache_from_source, sources), copy]


def index_of(archive: zipfile.ZipFile) -> Index:
    """Return where the files are that this machine needs."""
    index = {}
    with open(str(archive.filename), "rb", buffering=0) as file:
        for entry in archive.infolist():
            if entry.filename.startswith(LAYERS):
                header = os.pread(file.fileno(), LOCAL_HEADER.size, entry.header_offset)
                offset = entry.header_offset + len(header) + sum(LOCAL_HEADER.unpack(header))
                index[entry.filename] = offset, entry.compress_size, entry.CRC
    return index


def check_space(root: str, sizes: Collection[int]) -> None:
    """Raise OSError if files of these sizes would not fit.

    Filling the disk even for a moment could stop a node that has its data there.
    """
    needed_bytes = sum(size + BLOCK_BYTES // 2 for size in sizes)
    disk = os.statvfs(root)
    free_bytes = (disk.f_bavail if os.geteuid() else disk.f_bfree) * disk.f_frsize
    if disk.f_blocks and free_bytes < needed_bytes:  # some file systems report no size
        needs = f"needs {needed_bytes // 10**6 + 1} MB of free space"
        raise OSError(errno.ENOSPC, f"{needs}, and has {free_bytes // 10**6} MB")
    if disk.f_files and disk.f_favail < len(sizes):
        needs = f"needs space for {len(sizes)} files"
        raise OSError(errno.ENOSPC, f"{needs}, and has {disk.f_favail} free inodes")


def clean_up(target: str, paths: Iterable[str]) -> None:
    """Remove these files, and the directories that are then empty."""
    for path in paths:
        for name in (path, f"{path}.partial"):
            with suppress(OSError):
                os.unlink(name)
    for directory, _, _ in os.walk(target, topdown=False):
        with suppress(OSError):
            os.rmdir(directory)


def write_marker(path: str, record: bytes) -> None:
    """Record a complete check if possible. Intact files are usable on a full disk too."""
    try:
        write_checked(path, record)
    except OSError:
        with suppress(OSError):
            os.unlink(f"{path}.partial")


def compile_all(sources: list[str]) -> None:
    """Compile the sources in child processes, which keeps this one small. Raises OSError.

    Otherwise a node would stall at each first import, and a read-only copy would never be compiled.
    """
    count = min(os.cpu_count() or 1, MAX_COMPILERS, len(sources))
    parent, children = os.getpid(), []
    for number in range(count):
        if child := os.fork():
            children.append(child)
            continue
        try:
            for source in sources[number::count]:
                if os.getppid() == parent:  # an orphan would keep the lock
                    compile_source(source)
        finally:
            os._exit(0)
    for child in children:
        with suppress(ChildProcessError):  # it has ended, and SIGCHLD is ignored
            os.waitpid(child, 0)
    for source in sources:
        if not is_compiled(source):  # a child has failed, and this raises its error
            compile_source(source)


def compile_source(source: str) -> None:
    """Write a module's bytecode, which Python uses without looking at the source."""
    with open(source, "rb") as file, warnings.catch_warnings(action="ignore"):
        text = file.read()
        code = compile(text, source, "exec", dont_inherit=True, optimize=0)
    bytecode = MAGIC_NUMBER + UNCHECKED_BYTECODE + source_hash(text) + marshal.dumps(code)
    write_checked(cache_from_source(source), bytecode)


def is_compiled(source: str) -> bool:
    """Return whether a module has intact bytecode for this interpreter."""
    return read_checked(cache_from_source(source)).startswith(MAGIC_NUMBER)


def write_checked(path: str, content: bytes) -> None:
    """Write a file that ends with its own CRC. Python ignores the CRC after bytecode."""
    write(path, [content, zlib.crc32(content).to_bytes(4)], 0o644)


def write(path: str, content: Iterable[bytes], mode: int) -> None:
    """Replace a file atomically, so that a running program never sees a partial one."""
    os.makedirs(os.path.dirname(path), exist_ok=True)
    temporary = f"{path}.partial"
    with suppress(FileNotFoundError):  # an interrupted start may have left it read-only
        os.unlink(temporary)
    with open(temporary, "wb") as file:
        file.writelines(content)
    os.chmod(temporary, mode & 0o777)
    os.replace(temporary, path)
