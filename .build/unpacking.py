"""Extracts, compiles and repairs the files of anchor.pyz.

This is apart from ``launcher.py``, whose source Python has to compile at every start.
"""

import marshal
import os
import warnings
import zipfile
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from importlib.util import MAGIC_NUMBER, cache_from_source, source_hash
from typing import IO

CHUNK_BYTES = 1 << 16
MAX_COMPILERS = 4
UNCHECKED_BYTECODE = (1).to_bytes(4, "little")  # the flags of PEP 552


def unpack(archive_path: str, layers: tuple[str, ...], target: str) -> None:
    """Merge these directories of the archive into ``target``, and compile it. Raises OSError."""
    with zipfile.ZipFile(archive_path) as archive:
        sources = extract(archive, layers, target)
    compile_all([source for source in sources if not is_compiled(source)])


def extract(archive: zipfile.ZipFile, layers: tuple[str, ...], target: str) -> list[str]:
    """Write the files that are not intact, and return all Python sources."""
    sources = []
    for entry in archive.infolist():
        layer = next(filter(entry.filename.startswith, layers), None)
        if layer is None:
            continue
        path = os.path.join(target, "site-packages", entry.filename.removeprefix(layer))
        if not is_intact(path, entry):
            with archive.open(entry) as content:
                write(path, chunks(content), entry.external_attr >> 16)
        if path.endswith(".py"):
            sources.append(path)
    return sources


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
    write(cache_from_source(source), [bytecode, zlib.crc32(bytecode).to_bytes(4)], 0o644)


def is_compiled(source: str) -> bool:
    """Return whether a module has intact bytecode for this interpreter."""
    try:
        with open(cache_from_source(source), "rb") as file:
            content = file.read()
    except OSError:
        return False
    return content.startswith(MAGIC_NUMBER) and zlib.crc32(content[:-4]).to_bytes(4) == content[-4:]


def is_intact(path: str, entry: zipfile.ZipInfo) -> bool:
    """Return whether the file exists with the size and CRC recorded in the archive."""
    try:
        if os.stat(path).st_size != entry.file_size:
            return False
        crc = 0
        with open(path, "rb") as file:
            for chunk in chunks(file):
                crc = zlib.crc32(chunk, crc)
    except OSError:
        return False
    return crc == entry.CRC


def chunks(file: IO[bytes]) -> Iterator[bytes]:
    """Read a file in chunks; reading the largest at once would permanently grow this process."""
    return iter(lambda: file.read(CHUNK_BYTES), b"")


def write(path: str, content: Iterable[bytes], mode: int) -> None:
    """Replace a file atomically, so that a running program never sees a partial one."""
    os.makedirs(os.path.dirname(path), exist_ok=True)
    temporary = f"{path}.partial"
    with open(temporary, "wb") as file:
        file.writelines(content)
    os.chmod(temporary, mode & 0o777)
    os.replace(temporary, path)
