"""Compiles the modules of anchor.pyz, and arranges its contents so that it starts quickly.

Python reads a zip archive's whole directory before it runs ``__main__``, which would take 14 ms for
all of our files. So those are in an inner archive, and the outer one is small and uncompressed:

``packages.zip``   ``site-packages/`` and ``native/MACHINE/``, with bytecode in ``__pycache__/``
``index/MACHINE``  where that machine's files are in ``packages.zip``; see ``anchor_bundle.Index``
``*.py``, ``*.pyc``  the launcher. Any other version of Python ignores the bytecode.
"""

from __future__ import annotations

import io
import marshal
import zipfile
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import cpython
from archives import LOCAL_HEADER_BYTES, archive_bytes
from environments import LOCKS, run

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from anchor_bundle import Entry
    from archives import Files

PACKAGES = "packages.zip"
BYTECODE_SUFFIX = f".cpython-{cpython.VERSION.replace('.', '')}.pyc"
# ``install`` reads the installed file's version here, also in earlier releases.
VERSION_FILE = "site-packages/anchor/settings.py"
# What ``marshal`` writes depends on the objects that a process has loaded before. So the division
# into processes must not depend on the machine.
COMPILERS = 4
PLAIN_MARSHAL = 2  # the last version without references, so equal values give equal bytes


def bundled(contents: Files, machines: Iterable[str], python: Path, work: Path) -> Files:
    """Return the contents of the outer archive. ``python`` compiles the modules."""
    inner = {
        name: content
        for name, content in contents.items()
        if name.startswith(("site-packages/", "native/"))
    }
    outer = {name: contents[name] for name in contents if name not in inner or name == VERSION_FILE}
    outer |= beside_sources({name: outer[name] for name in outer if "/" not in name}, python, work)
    for name, bytecode in compiled(inner, python, work).items():
        directory, _, file = name.rpartition("/")
        inner[f"{directory}/__pycache__/{file.removesuffix('.py')}{BYTECODE_SUFFIX}"] = bytecode
    outer[PACKAGES] = archive_bytes(inner, b"")
    for machine in machines:
        outer[f"index/{machine}"] = index_of(entries(outer), machine)
    return outer


def beside_sources(files: Files, python: Path, work: Path) -> Files:
    """Return the modules' bytecode under the names at which ``zipimport`` looks for it."""
    return {f"{name}c": bytecode for name, bytecode in compiled(files, python, work).items()}


def compiled(files: Files, python: Path, work: Path) -> Files:
    """Return the bytecode by the source's name. It is the same for all architectures."""
    names = sorted(name for name in files if name.endswith(".py"))

    def compile_part(number: int) -> Files:
        sources, output = work / f"sources-{number}", work / f"bytecode-{number}"
        part = {name: files[name] for name in names[number::COMPILERS]}
        sources.write_bytes(marshal.dumps(part, PLAIN_MARSHAL))
        run([python, "-I", "-S", "-B", LOCKS / "bytecode.py", sources, output])
        return marshal.loads(output.read_bytes())  # type: ignore[no-any-return]  # noqa: S302 - ours

    with ThreadPoolExecutor(COMPILERS) as pool:
        parts = pool.map(compile_part, range(COMPILERS))
        return {name: part[name] for part in parts for name in part}


def entries(outer: Files) -> list[zipfile.ZipInfo]:
    """Return the entries of the inner archive."""
    with zipfile.ZipFile(io.BytesIO(outer[PACKAGES])) as archive:
        return archive.infolist()


def index_of(inner: list[zipfile.ZipInfo], machine: str) -> bytes:
    """Return the marshalled ``anchor_bundle.Index`` of the files that a machine needs."""
    directories: dict[str, dict[str, Entry]] = defaultdict(dict)
    for entry in inner:
        for layer in ("site-packages/", f"native/{machine}/"):
            if entry.filename.startswith(layer):
                directory, _, name = f"/{entry.filename.removeprefix(layer)}".rpartition("/")
                offset = entry.header_offset + LOCAL_HEADER_BYTES + len(entry.filename.encode())
                directories[directory][name] = (
                    offset, entry.compress_size, entry.file_size, entry.CRC,
                )  # fmt: skip
    for directory in list(directories):
        while directory := directory.rpartition("/")[0]:
            directories.setdefault(directory, {})  # a namespace package may have no files
    index = {name: marshal.dumps(files, PLAIN_MARSHAL) for name, files in directories.items()}
    return marshal.dumps(index, PLAIN_MARSHAL)
