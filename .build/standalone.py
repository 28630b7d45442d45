"""Adds the pinned CPython to the contents of anchor.pyz.

``runtime/``        the interpreter and its first libraries, uncompressed, for ``header.sh``
``site-packages/``  also the standard library, and the other libraries in ``runtime.libs/``
``licenses/``       the licences of CPython and those libraries

``anchor_runtime.py`` explains how the parts find each other.

``header.sh`` copies ``runtime/`` to ``runtime_HASH/`` in the cache, and verifies its SHA-256 after
a change or a boot. A shell changes the environment, so the script saves it and the launcher
restores it. The interpreter runs in Python's UTF-8 mode in every locale. CA certificates, terminfo
and time zones are the host's. Without ``/proc``, a child needs the cache.
"""

from __future__ import annotations

import hashlib
import json
import re
import struct
from fnmatch import fnmatchcase
from pathlib import Path
from typing import TYPE_CHECKING

import cpython
from anchor_runtime import FIRST_LIBRARIES, LIBRARY_DIRECTORY
from archives import STORED_DIRECTORY, archive_bytes, filled_in, stored_offsets
from bundling import beside_sources, entries
from environments import LOCKS, BuildError
from interpreters import GLIBC

if TYPE_CHECKING:
    from archives import Files

LOADERS = {"x86_64": "/lib64/ld-linux-x86-64.so.2", "aarch64": "/lib/ld-linux-aarch64.so.1"}
LIBRARY_PACKAGES = (
    "libzlib", "libffi", "libgcc", "libstdcxx", "libexpat", "libmpdec", "ncurses", "openssl",
)  # fmt: skip
# Each of these needs only earlier ones.
LIBRARIES = (
    "libz.so.1", "libffi.so.8", "libgcc_s.so.1", "libstdc++.so.6", "libexpat.so.1", "libmpdec.so.4",
    "libtinfow.so.6", "libncursesw.so.6", "libcrypto.so.3", "libssl.so.3",
)  # fmt: skip
# Tests, developers' tools, and optional modules that would need more libraries.
UNWANTED_MODULES = (
    "test", "_test*", "_ctypes_test", "*xx*", "config-*", "site-packages", "ensurepip", "venv",
    "idlelib", "pydoc_data", "unittest", "doctest", "_remote_debugging", "_sysconfigdata_[!_]*",
    "*tkinter", "turtle*", "*sqlite3", "*dbm", "readline", "_curses_panel", "_bz2", "_lzma",
    "_zstd", "_uuid",
)  # fmt: skip
# What Python imports before the bundle is installed, apart from its frozen modules.
FIRST_MODULES = (
    "__future__.py", "encodings/__init__.py", "encodings/aliases.py", "encodings/utf_8.py",
    "importlib/__init__.py", "importlib/_abc.py", "linecache.py", "types.py",
)  # fmt: skip
# Python looks here below PYTHONHOME, even if that is itself a zip archive.
FIRST_MODULES_PATH = f"lib/python{cpython.VERSION.replace('.', '')}.zip"

# Appended to ssl.py. OpenSSL has one default file, but the distributions do not agree on its path.
HOST_CERTIFICATES = b"""

def _set_default_verify_paths(self):
    _SSLContext.set_default_verify_paths(self)
    files = ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt",
             "/etc/ssl/ca-bundle.pem", "/etc/ssl/cert.pem")
    for file in () if "SSL_CERT_FILE" in os.environ else files:
        try:
            return self.load_verify_locations(file)
        except OSError:
            pass

SSLContext.set_default_verify_paths = _set_default_verify_paths
"""
CHANGES = """\
This file contains parts of the following packages of conda-forge, whose recipes name their sources.
Debugging information was removed, the paths of the build were replaced, and ssl.py was extended to
find the host's CA certificates.

"""
BLOCK_BYTES = 4096
PT_DYNAMIC = 2
RPATH_TAGS = (15, 29)  # DT_RPATH and DT_RUNPATH


def add_runtime(contents: Files, machine: str, work: Path) -> None:
    """Add the interpreter, its libraries and their licences to the contents of a plain file."""
    fetched = cpython.fetch(machine)
    packages = {name: fetched[name] for name in ("python", *LIBRARY_PACKAGES)}
    modules = standard_library(packages["python"])
    libraries = {name: read_library(name, packages) for name in LIBRARIES}
    contents |= {f"site-packages/{name}": content for name, content in modules.items()}
    first_modules = {name: modules[name] for name in FIRST_MODULES}
    first_modules["anchor_runtime.py"] = runtime_module(contents, libraries)
    first_modules = {f"{FIRST_MODULES_PATH}/{name}": first_modules[name] for name in first_modules}
    bytecode = dict(sorted(beside_sources(first_modules, cpython.interpreter(), work).items()))
    executable = read(packages["python"], f"bin/python{cpython.VERSION}")
    runtime = {
        "python3": archive_bytes(bytecode, executable, stored=tuple(bytecode)),
        "python3._pth": f"python3/{FIRST_MODULES_PATH}\n".encode(),  # all of sys.path
        **{name: (libraries | modules)[name] for name in FIRST_LIBRARIES},
    }
    contents |= {STORED_DIRECTORY + name: content for name, content in runtime.items()}
    contents |= {f"site-packages/{LIBRARY_DIRECTORY}/{name}": libraries[name] for name in libraries}
    contents |= licences(packages)


def runtime_name(contents: Files) -> str:
    """Return the name of the interpreter's directory in the cache, which depends on its files."""
    files = b"".join(contents[name] for name in stored_offsets(contents))
    return f"runtime_{hashlib.sha256(files).hexdigest()[:16]}"


def file_bytes(contents: Files, machine: str) -> bytes:
    """Return the standalone file: ``header.sh``, and the archive of the contents."""
    # The cache gets the interpreter, a copy of this file, and the inner archive's files.
    sizes = [len(contents[name]) for name in stored_offsets(contents)]
    sizes += [sum(map(len, contents.values())), *(entry.file_size for entry in entries(contents))]
    values = {
        "RUNTIME": runtime_name(contents),
        "MACHINE": machine,
        "GLIBC": ".".join(map(str, GLIBC)),
        "LOADER": LOADERS[machine],
        "UNPACKED_BYTES": str(sum(size + BLOCK_BYTES for size in sizes)),
        "UNPACKED_FILES": str(2 * len(sizes)),
    }

    def script(own_bytes: int, total_bytes: int) -> bytes:
        values["FILE_BYTES"] = f"{total_bytes:9}"
        values["FILES"] = " \\\n        ".join(
            f"{Path(name).name} {own_bytes + offset + 1:9} {len(contents[name])} "
            + hashlib.sha256(contents[name]).hexdigest()
            for name, offset in stored_offsets(contents).items()
        )
        template = (LOCKS / "header.sh").read_text()
        return re.sub("@([A-Z_]+)@", lambda match: values[match[1]], template).encode()

    size = len(script(0, 0))  # The numbers have a fixed width.
    first = stored_offsets(contents)
    stored = *first, *sorted(contents.keys() - first)
    file = archive_bytes(contents, bytes(size), stored)
    return script(size, len(file)) + file[size:]


def standard_library(package: Path) -> Files:
    """Return the wanted modules, with the extension modules beside the others as ``NAME.so``."""
    directory, modules = package / "lib" / f"python{cpython.VERSION}", {}
    paths = {str(path.relative_to(directory)): path for path in directory.rglob("*.py")}
    paths |= {f"{path.name.split('.')[0]}.so": path for path in directory.glob("lib-dynload/*.so")}
    for name, path in paths.items():
        top_level = re.split("[./]", name)[0]
        if not any(fnmatchcase(top_level, pattern) for pattern in UNWANTED_MODULES):
            modules[name] = read(package, str(path.relative_to(package)))
    modules["ssl.py"] += HOST_CERTIFICATES
    return modules


def read_library(name: str, packages: dict[str, Path]) -> bytes:
    """Return a shared library from the package that has it."""
    for package in packages.values():
        if (package / "lib" / name).exists():
            return read(package, f"lib/{name}")
    raise BuildError(f"no pinned package has {name}: update LIBRARIES in .build/standalone.py")


def read(package: Path, name: str) -> bytes:
    """Return a package's file without debugging information and the paths of its build."""
    content = (package / name).read_bytes()
    if content.startswith(b"\x7fELF"):
        content = without_rpath(stripped(content))
    return cpython.relocated(package, content)


def segments(elf: bytes) -> list[tuple[int, int, int]]:
    """Return the type, offset and size of each segment of a 64-bit ELF file; see elf(5)."""
    table, size, count = struct.unpack_from("<32xQ14xHH", elf)
    return [struct.unpack_from("<I4xQ16xQ", elf, table + size * index) for index in range(count)]


def stripped(elf: bytes) -> bytes:
    """Return only what the loader maps, which is a sixth of the interpreter.

    ``strip`` would have to be installed for each architecture, and its versions differ.
    """
    kept = bytearray(max(offset + size for _, offset, size in segments(elf)))
    for _, offset, size in segments(elf):
        kept[offset : offset + size] = elf[offset : offset + size]
    kept[40:48], kept[60:64] = bytes(8), bytes(4)  # There is no table of sections.
    return bytes(kept)


def without_rpath(elf: bytes) -> bytes:
    """Remove the relative paths in which the dynamic linker would look for libraries."""
    start, size = next((offset, size) for kind, offset, size in segments(elf) if kind == PT_DYNAMIC)
    entries = struct.iter_unpack("<QQ", elf[start : start + size])
    kept = b"".join(struct.pack("<QQ", *each) for each in entries if each[0] not in RPATH_TAGS)
    return elf[:start] + kept.ljust(size, b"\0") + elf[start + size :]


def runtime_module(contents: Files, libraries: Files) -> bytes:
    """Return anchor_runtime.py with the libraries that each extension module needs."""

    def needed_by(content: bytes) -> list[str]:
        users, names = [content], []
        for name in reversed(LIBRARIES):
            if any(f"{name}\0".encode() in user for user in users):
                users.append(libraries[name])
                names.append(name)
        return names[::-1]

    needed = {
        name.removeprefix("site-packages/"): names
        for name in sorted(contents)
        if name.endswith(".so") and (names := needed_by(contents[name]))
    }
    return filled_in("anchor_runtime.py", "NEEDED", needed)


def licences(packages: dict[str, Path]) -> Files:
    """Return the packages' licences, and a list of their versions."""
    files: Files = {}
    summary = CHANGES
    for name, package in packages.items():
        paths = [*package.glob("info/licenses/**/*"), *package.glob("share/licenses/**/*")]
        paths += LOCKS.glob(f"licenses/{name}/*")
        own = {
            f"licenses/{name}/{path.name}": path.read_bytes() for path in paths if path.is_file()
        }
        if not own:
            raise BuildError(f"{name} has no licence: add it to .build/licenses")
        files |= own
        about = json.loads((package / "info" / "index.json").read_bytes())
        summary += "{name} {version} {build}: {license}\n".format_map(about)
    return {**files, "licenses/README": summary.encode()}
