"""Creates and verifies a build's directory in the cache. Most starts do not need this module."""

from __future__ import annotations

import fcntl
import os
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from anchor_bundle import PARTIAL_PREFIX, check_space, checksum, chunks, make_directory, write
from launcher import ARCHIVE_COPY, MARKER, is_verified, stamp_of

if TYPE_CHECKING:
    from anchor_bundle import Bundle


def prepare(archive_path: str, bundle: Bundle, *, is_whole: bool) -> None:
    """Verify the copy of the archive; with ``is_whole``, also unpack all files. Raises OSError."""
    root, name = os.path.split(bundle.target)
    with open(os.path.join(root, f".{name}.lock"), "a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not is_verified(bundle.target):  # Another process may have done that meanwhile.
            verify_copy(archive_path, bundle)
        if is_whole:
            unpack_all(bundle)


def verify_copy(archive_path: str, bundle: Bundle) -> None:
    """Copy the archive unless its copy is intact, and record that. Raises OSError.

    Unused builds are removed first, which may free the necessary space; see
    ``anchor.system.build_cache``.
    """
    from build_cache import prune_idle  # type: ignore[import-not-found]  # slow to import

    target, copy = bundle.target, os.path.join(bundle.target, ARCHIVE_COPY)
    prune_idle(*os.path.split(target))
    remove_partial_files(target)
    crc = checksum(copy)
    if crc is None or crc != checksum(archive_path):
        sizes = [os.path.getsize(archive_path), *missing_files(bundle).values()]
        check_space(os.path.dirname(target), sizes)
        make_directory(target)
        write(target, copy, lambda file: file.writelines(chunks(archive_path)))
    with suppress(OSError):  # An intact copy is usable on a full disk too.
        write(target, os.path.join(target, MARKER), lambda file: file.write(stamp_of(target)))


def remove_partial_files(target: str) -> None:
    """Remove what killed processes have left. A process that is still writing does without."""
    with suppress(FileNotFoundError):
        for name in os.listdir(target):
            if name.startswith(PARTIAL_PREFIX):
                os.unlink(os.path.join(target, name))


def unpack_all(bundle: Bundle) -> None:
    """Unpack the ``missing_files``. Raises OSError."""
    missing = missing_files(bundle)
    check_space(bundle.target, missing.values())
    for path in missing:
        write(bundle.target, path, partial(bundle.extract, path))


def missing_files(bundle: Bundle) -> dict[str, int]:
    """Return the sizes of the files that are missing or truncated. An import finds other damage."""
    return {
        path: size_bytes
        for path, (_, _, size_bytes, _) in bundle.files_below(bundle.packages).items()
        if size_of(path) != size_bytes
    }


def size_of(path: str) -> int | None:
    """Return a file's size, or None if it is missing."""
    try:
        return os.stat(path).st_size
    except OSError:
        return None
