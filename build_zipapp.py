"""Build ``anchor.pyz``: anchor and its dependencies in one executable zip file.

``anchor/manual/start.md`` states what the build needs, and ``.build/interpreters.py`` chooses the
Python that runs it.

1. Create a private virtual environment with pip and the tools in ``.build/tools.txt``.
2. Download the wheels for each architecture, verifying the hashes in
   ``.build/runtime.txt``. Leave out what is not needed at run time (tests, C sources, type stubs).
3. Pack anchor and the files that all architectures share with shiv, as ``site-packages/``.
4. Rewrite the archive with ``.build/main.py`` and ``.build/launcher.py`` instead of shiv's
   bootstrap, and with fixed times, modes and order. The other files go below ``native/``, by
   architecture (``native/x86_64/``).

That is the plain file. By default, ``.build/standalone.py`` adds the interpreter itself.

``.build/bundling.py`` adds the bytecode, and moves the packages into an inner archive. The build is
reproducible: the same checkout and zlib give the same bytes. The plain file also depends on the
release of the Python that compiles it.

Annotations are quoted so that Python 3.6 and later can parse this file and look for a newer one.
"""

import argparse
import hashlib
import json
import os
import platform
import shutil
import struct
import sys
import tarfile
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatchcase
from pathlib import Path
from typing import TYPE_CHECKING

sys.path.insert(0, str(Path(__file__).resolve().parent / ".build"))

import cpython
from archives import archive_bytes, filled_in, read_archive
from environments import (
    LOCKS,
    ROOT,
    BuildError,
    create_environment,
    fetch,
    install,
    pip_command,
    report,
    run,
)
from interpreters import GLIBC, MACHINES, check_has_wheels, switch_if_needed

if TYPE_CHECKING:
    from typing import Any

    from archives import Files

FILE = ROOT / "anchor.pyz"
# `docker build examples/docker` can only use files in that directory.
CONTEXT = ROOT / "examples" / "docker"

# Isolates the program from installed packages. .build/main.py does the same if the file is started
# without its shebang.
SHEBANG = "/usr/bin/env -S python3 -I -S"
ENTRY_POINT = "anchor.__main__:main"
# How long conda-forge may take to respond before the build falls back to the plain file.
FALLBACK_SECONDS = 15
PLAIN_FILE = f"the plain file, which needs CPython {cpython.VERSION} on each host"

# Omitted from the archive: files that only developers of these packages use, …
UNWANTED_TREES = (
    "asciimatics/renderers",  # the dashboard uses only the screen and its events
    "asciimatics/widgets",
    "cffi",  # cryptography needs only the compiled backend, which is outside this directory
    "falcon/asgi",
    "falcon/bench",
    "falcon/testing",
    "gevent/libuv",  # needs cffi; anchor runs on libev
    "gevent/testing",
    "gevent/tests",
    "google/protobuf/testdata",
    "gunicorn/asgi",
    "greenlet/tests",
    "packaging/licenses",  # a module that parses licence names
    "obstore/auth",  # needs the cloud providers' own libraries
    "zope/interface/common/tests",
    "zope/interface/tests",
)
# … gevent's unused alternative backends, wcwidth's optional extension and its tables for rare
# characters, and all of packaging that Gunicorn does not need to compare versions, …
UNWANTED_FILES = (
    "asciimatics/effects.py",  # animations, which need the renderers
    "asciimatics/particles.py",
    "asciimatics/sprites.py",
    "falcon/cyutil/reader.*",  # speeds up multipart forms, which anchor does not read
    "gevent/libev/_corecffi*",
    "gevent/resolver/cares*",
    "obstore/fsspec.py",
    "packaging/_[empr]*.py",
    "packaging/[!_v]*.py",
    "wcwidth/_wcwidth_c.*",
    "wcwidth/table_grapheme_overrides/_known_*",
)
# … sources of compiled extensions, …
UNWANTED_SUFFIXES = frozenset(
    {".asm", ".c", ".cc", ".cmd", ".cpp", ".h", ".hpp", ".obj", ".pxd", ".pyi", ".pyx", ".typed"}
)
# … and installer metadata.
UNWANTED_NAMES = frozenset({"RECORD", "WHEEL"})
SHF_ALLOC = 2  # the flag of an ELF section that is loaded into memory


def main(arguments: "list[str] | None" = None) -> int:
    """Build the file and print its size. A failure prints a message and returns 1."""
    arguments = sys.argv[1:] if arguments is None else arguments
    options = parse(arguments)
    output: Path = options.output.absolute()
    started = time.monotonic()
    try:
        check_output(output)
        switch_if_needed([__file__, *arguments])
        is_standalone = fetch_runtime(options)
        build(output, options.arch, is_standalone=is_standalone)
    except (BuildError, OSError) as error:
        print(f"build_zipapp.py: {error}", file=sys.stderr)
        return 1
    size_mb = output.stat().st_size / 1e6
    digest = hashlib.sha256(output.read_bytes()).hexdigest()
    print(f"{output}: {size_mb:.1f} MB in {time.monotonic() - started:.0f} s, sha256 {digest}")
    if not is_standalone:
        print(f"This is {PLAIN_FILE}.")
    return 0


def parse(arguments: "list[str]") -> argparse.Namespace:
    """Return the options, with ``plain`` also set if it is implied. A usage error exits."""
    parser = argparse.ArgumentParser(
        description=f"Build anchor.pyz. By default, it contains CPython {cpython.VERSION} from "
        "conda-forge, so that hosts need no Python."
    )
    parser.add_argument("--output", type=Path, default=FILE, metavar="FILE")
    parser.add_argument(
        "--arch",
        type=lambda name: {"amd64": "x86_64", "arm64": "aarch64"}.get(name, name),
        choices=(*MACHINES, "all"),
        help="the architecture of the Linux hosts (default: this machine's)",
    )
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument(
        "--plain",
        action="store_true",
        help=f"build {PLAIN_FILE} (implied by --arch all, and on macOS)",
    )
    kind.add_argument(
        "--standalone",
        action="store_true",
        help="fail if conda-forge cannot be reached, instead of building the plain file",
    )
    options = parser.parse_args(arguments)
    if options.standalone and options.arch == "all":
        parser.error("a standalone file is for one architecture: build one for each --arch")
    if options.standalone and sys.platform != "linux":
        parser.error("--standalone runs Linux's CPython: build on Linux, or in a container")
    options.plain |= options.arch == "all" or sys.platform != "linux"
    return options


def fetch_runtime(options: argparse.Namespace) -> bool:
    """Fetch the CPython of a standalone file, or return False if the file is to be plain.

    Only a file for this machine falls back, because only here is a CPython known to run it. If that
    were the pinned one, its packages would be in the cache, and nothing would be downloaded.
    """
    if options.plain:
        return False
    machine = options.arch or platform.machine()
    if options.standalone or machine != platform.machine():
        cpython.fetch(machine)
        return True
    try:
        cpython.fetch(machine, FALLBACK_SECONDS)
    except cpython.DownloadError as error:
        print(f"warning: {error}", file=sys.stderr)
        report("conda-forge cannot be reached, so building the plain file instead")
        return False
    return True


def build(output: Path, arch: "str | None" = None, *, is_standalone: bool = False) -> None:
    """Build the archive and move it to ``output`` atomically."""
    system = "linux" if arch else sys.platform
    check_has_wheels(system)
    machines = MACHINES if arch == "all" else (arch or platform.machine(),)
    built_for = {"system": system, "machines": machines, "python": cpython.VERSION, "glibc": GLIBC}
    with tempfile.TemporaryDirectory(prefix="anchor-build-") as directory:
        work = Path(directory)
        report("creating a private virtual environment")
        python = create_environment(work / "environment")
        report("fetching the dependencies")
        with ThreadPoolExecutor(1) as pool:
            tools = pool.submit(install, python, "tools")
            wheels = {machine: download(python, work, system, machine) for machine in machines}
            tools.result()
        report("packing")
        layers = split_into_layers(wheels)
        contents = pack(python, layers.pop(""), work)
        for layer, files in layers.items():
            contents.update({f"native/{layer}/{name}": files[name] for name in files})
        finished = work / "finished.pyz"
        if is_standalone:
            import standalone  # noqa: PLC0415 - an older Python cannot load it

            standalone.add_runtime(contents, machines[0], work)
            built_for["runtime"] = standalone.runtime_name(contents)
            contents = with_launcher(contents, built_for, cpython.interpreter(), work)
            finished.write_bytes(standalone.file_bytes(contents, machines[0]))
        else:
            contents = with_launcher(contents, built_for, python, work)
            header = f"#!{SHEBANG}\n".encode()
            finished.write_bytes(archive_bytes(contents, header, tuple(sorted(contents))))
        finished.chmod(0o755)
        move_into_place(finished, output)
        if output == FILE:
            fill_context(CONTEXT, finished if is_standalone else None)


def check_output(output: Path) -> None:
    """Reject an unwritable output path before starting the slow build."""
    if output.is_dir() or not os.access(f"{output.parent}/", os.W_OK):
        raise BuildError(f"cannot write {output}: choose another --output")


def download(python: Path, work: Path, system: str, machine: str) -> "list[Path]":
    """Return the wheels for one architecture."""
    target = wheel_options(machine) if system == "linux" else []
    command = pip_command(python, "download", LOCKS / "runtime.txt")
    fetch([*command, *target, "--dest", work / machine])
    return sorted((work / machine).glob("*.whl"))


def wheel_options(machine: str) -> "list[str]":
    """Return the options with which pip selects wheels for a Linux with the oldest glibc."""
    glibcs = [*(f"_2_{minor}" for minor in range(GLIBC[1], 16, -1)), "2014"]
    return [f"--platform=manylinux{glibc}_{machine}" for glibc in glibcs]


def split_into_layers(wheels: "dict[str, list[Path]]") -> "dict[str, Files]":
    """Return the files that all architectures share under "", and the others by architecture."""
    layers = {
        machine: {name: content for wheel in own for name, content in read_wheel(wheel).items()}
        for machine, own in wheels.items()
    }
    first, *others = layers.values()
    shared = {
        name: content
        for name, content in first.items()
        if all(files.get(name) == content for files in others)
    }
    for files in layers.values():
        for name in shared:
            del files[name]
    return {"": shared, **layers}


def read_wheel(wheel: Path) -> "Files":
    """Return the files that are needed at run time, and the licence if the wheel omits it."""
    files = {
        name: without_debug_sections(content)
        for name, content in read_archive(wheel).items()
        if is_wanted(name)
    }
    name, version = wheel.name.split("-")[:2]
    licence = LOCKS / "licenses" / name
    if licence.exists():
        files[f"{name}-{version}.dist-info/LICENSE"] = licence.read_bytes()
    return files


def without_debug_sections(content: bytes) -> bytes:
    """Zero the ``.debug_*`` sections of a 64-bit ELF file, so that they compress to almost nothing.

    The symbols remain for profilers and backtraces. See elf(5) for the layout.
    """
    if not content.startswith(b"\x7fELF\x02\x01"):
        return content
    table, step, count, names_index = struct.unpack_from("<40xQ10xHHH", content)
    sections = [struct.unpack_from("<I4xQ8xQQ", content, table + step * n) for n in range(count)]
    result = bytearray(content)
    for name, flags, offset, size in sections:
        _, _, names_offset, _ = sections[names_index]
        if content.startswith(b".debug_", names_offset + name) and not flags & SHF_ALLOC:
            result[offset : offset + size] = bytes(size)
    return bytes(result)


def is_wanted(name: str) -> bool:
    """Return whether a file of a wheel is needed at run time."""
    path = Path(name)
    return not (
        path.suffix in UNWANTED_SUFFIXES
        or path.name in UNWANTED_NAMES
        or path.parts[0].endswith(".data")  # scripts and headers
        or any(name.startswith(f"{tree}/") for tree in UNWANTED_TREES)
        or any(fnmatchcase(name, pattern) for pattern in UNWANTED_FILES)
    )


def pack(python: Path, shared: "Files", work: Path) -> "Files":
    """Pack anchor and the shared files with shiv, and return the contents without its bootstrap."""
    staging, packed = work / "staging", work / "packed.pyz"
    ignored = shutil.ignore_patterns("__pycache__", "*.pyi", "py.typed")
    shutil.copytree(ROOT / "anchor", staging / "anchor", ignore=ignored)
    for name, content in shared.items():
        (staging / name).parent.mkdir(parents=True, exist_ok=True)
        (staging / name).write_bytes(content)
    options = ["--reproducible", "--uncompressed", "--entry-point", ENTRY_POINT]
    run([python, "-m", "shiv", *options, "--site-packages", staging, "--output-file", packed])
    contents = read_archive(packed)
    return {name: contents[name] for name in contents if not name.startswith("_bootstrap/")}


def with_launcher(
    contents: "Files", built_for: "dict[str, Any]", python: Path, work: Path
) -> "Files":
    """Return the finished contents, with our launcher, the bytecode from ``python`` and an ID."""
    from bundling import bundled  # noqa: PLC0415 - an older Python cannot load it

    contents["__main__.py"] = filled_in("main.py", "BUILT_FOR", built_for)
    for name in ("anchor_bundle.py", "launcher.py", "search.py", "unpacking.py"):
        contents[name] = (LOCKS / name).read_bytes()
    contents["build_cache.py"] = contents["site-packages/anchor/system/build_cache.py"]
    settings = json.loads(contents.pop("environment.json"))
    contents = bundled(contents, built_for["machines"], python, work)
    settings["build_id"] = build_id(contents)
    contents["environment.json"] = json.dumps(settings, sort_keys=True).encode()
    return contents


def build_id(contents: "Files") -> str:
    """Return a hash of the contents, so that different builds unpack to different directories."""
    digest = hashlib.sha256()
    for name, content in sorted(contents.items()):
        digest.update(f"{name}\0{len(content)}\0".encode())
        digest.update(content)
    return digest.hexdigest()[:16]


def fill_context(context: Path, standalone: "Path | None") -> None:
    """Give ``docker build`` the standalone file, or else the source from which to build one."""
    for name in (FILE.name, "source.tar"):
        (context / name).unlink(missing_ok=True)
    if standalone:
        move_into_place(standalone, context / FILE.name)
        return
    with tarfile.open(context / "source.tar", "w", dereference=True) as source:
        for name in ("build_zipapp.py", ".build", "anchor"):
            source.add(ROOT / name, name, filter=lambda e: None if "__pycache__" in e.name else e)


def move_into_place(finished: Path, output: Path) -> None:
    """Copy the file to ``output`` atomically, which is safe while an older one is running."""
    temporary = output.with_name(f".{output.name}.{os.getpid()}")
    try:
        shutil.copy(finished, temporary)
        temporary.replace(output)
    except OSError as error:
        temporary.unlink(missing_ok=True)
        raise BuildError(f"cannot write {output}: {error.strerror}") from error


if __name__ == "__main__":
    sys.exit(main())
