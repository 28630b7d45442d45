"""Unpacks anchor.pyz into a cache directory and runs the program from there.

Python cannot load extension modules from a zip file, so a build's first start unpacks it into
``anchor.pyz_<build id>_<architecture>-<Python version>/``, with the extension modules for that
Python, and compiles it there. It uses the first usable one of these directories:

1. ``$SHIV_ROOT``
2. ``$XDG_CACHE_HOME/anchor``
3. ``$HOME/.cache/anchor``
4. ``$CACHE_DIRECTORY`` (systemd)
5. ``anchor-<user id>`` in ``$TMPDIR``, /tmp or /var/tmp

A directory is usable if this user owns it, others cannot write to it, it is not mounted ``noexec``,
and it has free space. A directory that another user planted is skipped. A read-only directory owned
by root is also usable if the build is already unpacked there, as in a container image.

Unpacked files are trusted until the next boot, because a power failure may leave them empty. After
a boot, and always in temporary directories (which are cleaned file by file), each file is compared
with the archive and rewritten if it differs. Bytecode ends with its own checksum, which Python
ignores. This also repairs an interrupted first start. A lock serializes concurrent first starts.
Unpacked builds are never removed, because an older anchor may be running from one.
"""

from __future__ import annotations

import os
import stat
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

BOOT_ID_PATH = "/proc/sys/kernel/random/boot_id"
MACHINE = os.uname().machine
TARGET = f"{MACHINE}-3.{sys.version_info.minor}"


class Unusable(Exception):  # noqa: N818 - reads as a condition
    """The directory cannot be used; the message says why."""


def launch(archive_path: str) -> None:
    """Unpack the archive if necessary, and run it. Does not return."""
    if os.getpid() == 1:
        exit_on_sigterm()
    # Children are started as [sys.executable, sys.argv[0], …], maybe from another directory.
    sys.argv[0] = archive_path = os.path.abspath(archive_path)
    name, entry_point = settings(archive_path)
    skipped = []
    for root, temporary in candidates(os.environ):
        try:
            ensure_unpacked(archive_path, root, name, temporary=temporary)
        except (Unusable, OSError) as error:
            reason = getattr(error, "strerror", None) or error
            skipped.append(f"{root} ({reason})")
            continue
        run(root, name, entry_point)
    exit_with_error(archive_path, skipped)


def exit_on_sigterm() -> None:
    """Exit on SIGTERM while unpacking. PID 1 ignores signals for which it has no handler."""
    import signal

    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))


def run(root: str, name: str, entry_point: str) -> None:
    """Call the entry point directly; shiv's bootstrap would spend 60 ms reopening the archive."""
    # Variables meant for another shiv archive, such as SHIV_INTERPRETER, must not reach children.
    for variable in [name for name in os.environ if name.startswith("SHIV_")]:
        del os.environ[variable]
    os.environ["SHIV_ROOT"] = root
    sys.path.append(os.path.join(root, name, "site-packages"))
    module, _, function = entry_point.partition(":")
    sys.exit(getattr(__import__(module, fromlist=[function]), function)())


def exit_with_error(archive_path: str, skipped: list[str]) -> None:
    """Exit with one line that lists the directories tried and the remedy."""
    tried = ", ".join(skipped)
    sys.exit(
        f"{os.path.basename(archive_path)}: found no directory to unpack to and run from: {tried}; "
        f"set SHIV_ROOT to one"
    )


def settings(archive_path: str) -> tuple[str, str]:
    """Return the unpack directory's name and the entry point."""
    import zipimport

    # This JSON has no escapes. Importing ``json`` would take a seventh of the time of a ``get``.
    strings = zipimport.zipimporter(archive_path).get_data("environment.json").decode().split('"')
    build_id, entry_point = (strings[strings.index(key) + 2] for key in ("build_id", "entry_point"))
    return f"{os.path.basename(os.path.realpath(archive_path))}_{build_id}_{TARGET}", entry_point


def candidates(environment: Mapping[str, str]) -> Iterator[tuple[str, bool]]:
    """Yield the candidate directories in order of preference, and whether each is temporary."""

    def absolute_path(name: str) -> str:
        # An empty or relative path in these is to be ignored (XDG base directories, 0.8).
        value = environment.get(name, "").partition(":")[0]
        return value if os.path.isabs(value) else ""

    if environment.get("SHIV_ROOT"):
        yield os.path.abspath(os.path.expanduser(environment["SHIV_ROOT"])), False
    if absolute_path("XDG_CACHE_HOME"):
        yield os.path.join(absolute_path("XDG_CACHE_HOME"), "anchor"), False
    if absolute_path("HOME"):
        yield os.path.join(absolute_path("HOME"), ".cache", "anchor"), False
    if absolute_path("CACHE_DIRECTORY"):
        yield absolute_path("CACHE_DIRECTORY"), False
    for directory in (absolute_path("TMPDIR"), "/tmp", "/var/tmp"):
        if directory:
            yield os.path.join(directory, f"anchor-{os.geteuid()}"), True


def ensure_unpacked(archive_path: str, root: str, name: str, *, temporary: bool) -> None:
    """Make sure that the archive is unpacked below ``root``, or raise Unusable or OSError."""
    target = os.path.join(root, name)
    marker = os.path.join(target, ".unpacked")
    if not os.path.isdir(root):
        os.makedirs(root, mode=0o700)
    check_safe(root)
    check_executable(root)
    ready = is_marked(marker) and not temporary
    if ready or (os.path.exists(marker) and not os.access(root, os.W_OK)):
        return
    if not os.access(root, os.W_OK | os.X_OK):
        raise Unusable("not writable")
    unpack_once(archive_path, root, target, marker, temporary=temporary)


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


def boot_id() -> str:
    """Return the kernel's boot ID, or "" if it is unavailable."""
    try:
        with open(BOOT_ID_PATH, encoding="ascii") as file:
            return file.read().strip()
    except OSError:
        return ""


def is_marked(marker: str) -> bool:
    """Return whether the files were unpacked or verified since the last boot."""
    try:
        with open(marker, encoding="ascii", errors="replace") as file:
            return file.read() == boot_id()
    except OSError:
        return False


def unpack_once(archive_path: str, root: str, target: str, marker: str, *, temporary: bool) -> None:
    """Unpack under a lock, unless another process has done so meanwhile."""
    import fcntl

    from unpacking import unpack

    with open(os.path.join(root, f".{os.path.basename(target)}.lock"), "a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if is_marked(marker) and not temporary:
            return
        # readable by all if the root directory is; writable only by the owner
        umask = os.umask(0o022)
        try:
            unpack(
                archive_path, ("site-packages/", f"native/{MACHINE}/", f"native/{TARGET}/"), target
            )
            with open(marker, "w", encoding="ascii") as file:
                file.write(boot_id())
        finally:
            os.umask(umask)
