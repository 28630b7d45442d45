"""Chooses a cache directory for anchor.pyz, and runs the program.

Python cannot load extension modules from a zip file, and decompressing bytecode at each start would
be slow. So ``anchor_bundle.py`` unpacks the files that a command loads into
``anchor.pyz_<build id>_<architecture>-<Python version>/``, in the first usable one of these
directories:

1. ``$SHIV_ROOT``
2. ``$XDG_CACHE_HOME/anchor``
3. ``$HOME/.cache/anchor``
4. ``$CACHE_DIRECTORY`` (systemd)
5. ``anchor-<user id>`` in ``$TMPDIR``, /tmp or /var/tmp

A directory is usable if this user owns it, others cannot write to it, it is not mounted ``noexec``,
and it has free space. A directory that another user planted is skipped. A read-only directory owned
by root is also usable if the build is already unpacked there, as in a container image.

The first start puts a copy of the archive there, and records the copy's size and change time in
the file ``.unpacked``. If those differ, and after a boot (a power failure may leave files empty),
``unpacking.py`` verifies the copy. ``anchor.pyz --version`` unpacks all files, so that the
directory can be made read-only afterwards.

In a standalone file, ``header.sh`` has first unpacked the interpreter by the same rules.
"""

from __future__ import annotations

import marshal
import os
import stat
import sys

import anchor_bundle
from anchor_bundle import RUNTIME, Bundle, hold, read_or_empty

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from typing import Any

    from anchor_bundle import Index

MACHINE = os.uname().machine
BOOT_ID_PATH = "/proc/sys/kernel/random/boot_id"
LOCAL_HEADER_BYTES = 30  # of a zip entry, without its name
PACKAGES = "packages.zip"  # the inner archive; see bundling.py
MARKER = ".unpacked"
# Unlike anchor.pyz itself, this copy is not overwritten by an upgrade with ``cp``.
ARCHIVE_COPY = ".archive"


class Unusable(Exception):  # noqa: N818 - reads as a condition
    """The directory cannot be used; the message says why."""


def launch(archive_path: str) -> None:
    """Prepare a cache directory, and run the program. Does not return."""
    if os.getpid() == 1:
        exit_on_sigterm()
    # Children are started as [sys.executable, sys.argv[0], …], maybe from another directory.
    sys.argv[0] = archive_path = os.path.abspath(archive_path)
    name, entry_point = settings(archive_path)
    index, start = read_index()
    archive = hold(archive_path)
    anchor_bundle.SOURCE = outer_archive().get_data("anchor_bundle.py")
    skipped = []
    for root in candidates(os.environ):
        target = os.path.join(root, name)
        bundle = Bundle(target, index, start, [archive])
        try:
            prepare(archive_path, bundle, is_whole=sys.argv[1:] == ["--version"])
        except (Unusable, OSError) as error:
            reason = getattr(error, "strerror", None) or error
            skipped.append(f"{root} ({reason})")
            continue
        set_up_imports(bundle)
        if RUNTIME:
            RUNTIME.restore_environment()
        run(entry_point)
    exit_with_error(archive_path, skipped)


def exit_on_sigterm() -> None:
    """Exit on SIGTERM while unpacking. PID 1 ignores signals for which it has no handler."""
    signal = sys.modules["_signal"]  # a standalone file cannot import the public module yet
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))


def set_up_imports(bundle: Bundle) -> None:
    """Make imports independent of the paths that may change while the program runs."""
    try:  # noqa: SIM105 - contextlib is slow to import
        bundle.archives.append(hold(os.path.join(bundle.target, ARCHIVE_COPY)))
    except OSError:  # the cache may be cleaned at any time
        pass
    # The standard library may be behind a link that an upgrade of Python changes.
    for paths in (sys.path, sys.modules["encodings"].__path__):
        paths[:] = map(os.path.realpath, filter(os.path.isdir, paths))
    anchor_bundle.install(bundle)


def run(entry_point: str) -> None:
    """Call the entry point directly; shiv's bootstrap would spend 60 ms reopening the archive."""
    module, _, function = entry_point.partition(":")
    sys.exit(getattr(__import__(module, fromlist=[function]), function)())


def exit_with_error(archive_path: str, skipped: list[str]) -> None:
    """Exit with one line that lists the directories tried and the remedy."""
    tried = ", ".join(skipped)
    sys.exit(
        f"{os.path.basename(archive_path)}: found no directory to unpack to and run from: {tried}; "
        f"{'free some space, or ' if 'space' in tried else ''}set SHIV_ROOT to one"
    )


def settings(archive_path: str) -> tuple[str, str]:
    """Return the unpack directory's name and the entry point."""
    # This JSON has no escapes. Importing ``json`` would take a seventh of the time of a ``get``.
    strings = outer_archive().get_data("environment.json").decode().split('"')
    build_id, entry_point = (strings[strings.index(key) + 2] for key in ("build_id", "entry_point"))
    file = os.path.basename(os.path.realpath(archive_path))
    return f"{file}_{build_id}_{MACHINE}-3.{sys.version_info.minor}", entry_point


def read_index() -> tuple[Index, int]:
    """Return this machine's index, and the offset of the inner archive."""
    archive = outer_archive()
    header_offset = archive._get_files()[PACKAGES][4]  # noqa: SLF001 - the Python version is fixed
    index = marshal.loads(archive.get_data(f"index/{MACHINE}"))  # noqa: S302 - ours
    return index, header_offset + LOCAL_HEADER_BYTES + len(PACKAGES)


def outer_archive() -> Any:  # noqa: ANN401 - its private method has no type stub
    """Return Python's importer of anchor.pyz. A new one would read the directory again."""
    return sys.modules["__main__"].__loader__


def candidates(environment: Mapping[str, str]) -> Iterator[str]:
    """Yield the candidate directories in order of preference."""

    def absolute_path(name: str) -> str:
        # An empty or relative path in these is to be ignored (XDG base directories, 0.8).
        value = environment.get(name, "").partition(":")[0]
        return os.path.normpath(value) if os.path.isabs(value) else ""

    if environment.get("SHIV_ROOT"):
        yield os.path.abspath(os.path.expanduser(environment["SHIV_ROOT"]))
    if absolute_path("XDG_CACHE_HOME"):
        yield os.path.join(absolute_path("XDG_CACHE_HOME"), "anchor")
    if absolute_path("HOME"):
        yield os.path.join(absolute_path("HOME"), ".cache", "anchor")
    if absolute_path("CACHE_DIRECTORY"):
        yield absolute_path("CACHE_DIRECTORY")
    for directory in (absolute_path("TMPDIR"), "/tmp", "/var/tmp"):
        if directory:
            yield os.path.join(directory, f"anchor-{os.geteuid()}")


def prepare(archive_path: str, bundle: Bundle, *, is_whole: bool = False) -> None:
    """Make the bundle's directory usable; with ``is_whole``, also unpack all of its files.

    Raises Unusable or OSError.
    """
    root = os.path.dirname(bundle.target)
    os.makedirs(root, mode=0o700, exist_ok=True)
    check_safe(root)
    check_executable(root)
    if not os.access(root, os.W_OK | os.X_OK):
        if not os.path.exists(os.path.join(bundle.target, MARKER)):
            raise Unusable("not writable")
        return
    if is_verified(bundle.target) and not is_whole:
        return
    if RUNTIME and not hasattr(anchor_bundle, "current"):
        # The standard library is in the archive. This directory may yet prove to be unusable.
        anchor_bundle.install(bundle)
        sys.path.append(archive_path)
    import unpacking

    unpacking.prepare(archive_path, bundle, is_whole=is_whole)


def check_safe(root: str) -> None:
    """Reject a directory in which another user could plant code."""
    status = os.stat(root)
    if status.st_uid not in (os.geteuid(), 0):
        raise Unusable("belongs to another user")
    if status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        raise Unusable("others can write to it")


def check_executable(root: str) -> None:
    """Reject a file system from which extension modules cannot be loaded."""
    if os.statvfs(root).f_flag & getattr(os, "ST_NOEXEC", 0):
        raise Unusable("mounted noexec")


def is_verified(target: str) -> bool:
    """Return whether the copy of the archive was verified since its last change and the boot."""
    try:
        return read_or_empty(os.path.join(target, MARKER)) == stamp_of(target)
    except OSError:
        return False


def stamp_of(target: str) -> bytes:
    """Return a text that changes with the copy of the archive and at each boot. Raises OSError."""
    status = os.stat(os.path.join(target, ARCHIVE_COPY))
    return b"%d %d %s" % (status.st_size, status.st_ctime_ns, read_or_empty(BOOT_ID_PATH))
