"""Writes keys, certificates and tokens so that a power cut leaves all old files or all new ones.

Everything is durable when a function returns. Only certificates are readable by other users.

A key and its certificate are two files, but a rename replaces only one. Their directory cannot be
swapped either, because it may be mounted into a container. So, for the moment of the replacement,
both become symbolic links through one further link, as in a Kubernetes volume:

1. ``.replacing/current`` points to a copy of the old files.
2. Each file becomes a link to ``.replacing/current/NAME``, which does not change its content.
3. ``current`` points to the new files. This rename changes all contents at once.
4. Each link becomes a regular file again, and ``.replacing`` is removed.

Each step is synced before the next. A later replacement can start from any of these states.
"""

from __future__ import annotations

import os
import secrets
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path

from anchor.system.file_status import exists
from anchor.system.fsync import sync, sync_ancestors, sync_directory

Contents = dict[str, bytes]

_CURRENT = Path(".replacing/current")


def create_directory(directory: Path, contents: Contents) -> None:
    """Atomically create a private directory with these files."""
    directory.parent.mkdir(parents=True, exist_ok=True)
    staging = Path(tempfile.mkdtemp(prefix=f".{directory.name}-", dir=directory.parent))
    try:
        for name, content in contents.items():
            _write(staging / name, content, directory / name)
        sync_directory(staging)
        staging.rename(directory)
    except OSError:
        shutil.rmtree(staging, ignore_errors=True)
        raise
    sync_ancestors(directory)


def replace_files(directory: Path, contents: Contents) -> None:
    """Replace or create these files, all at once if the file system has symbolic links."""
    staged = {name: directory / f".{name}.new" for name in contents}
    for name, path in staged.items():
        path.unlink(missing_ok=True)
        _write(path, contents[name], directory / name)
    if len(contents) > 1:
        with suppress(OSError):  # FAT has no links. A failing disk also fails the steps below.
            _switch_through_links(directory, contents)
    for name, path in staged.items():
        path.replace(directory / name)
    sync_directory(directory)
    if len(contents) > 1:
        shutil.rmtree(directory / _CURRENT.parent, ignore_errors=True)


def _switch_through_links(directory: Path, contents: Contents) -> None:
    paths = [directory / name for name in contents]
    _make_current(directory, {path.name: path.read_bytes() for path in paths if exists(path)})
    for path in paths:
        _link(path, _CURRENT / path.name)
    _make_current(directory, contents)


def _make_current(directory: Path, contents: Contents) -> None:
    copy = directory / _CURRENT.with_name(secrets.token_hex(8))
    for each in copy.parent, copy:
        with suppress(FileExistsError):
            each.mkdir()
            each.chmod(0o755)  # for a node that runs as another user
    for name, content in contents.items():
        _write(copy / name, content, directory / name)
    for each in copy, copy.parent, directory:
        sync_directory(each)
    _link(directory / _CURRENT, Path(copy.name))


def _link(path: Path, target: Path) -> None:
    temporary = path.with_name(f".{path.name}.link")
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(target)
    temporary.replace(path)
    sync_directory(path.parent)


def _write(path: Path, content: bytes, destination: Path) -> None:
    """Write and sync a new file that will take the place of ``destination``."""
    mode = 0o644 if destination.suffix == ".crt" else 0o600
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
        if exists(destination) and os.geteuid() == 0:  # the node may run as another user
            previous = destination.stat()
            with suppress(OSError):
                os.fchown(file.fileno(), previous.st_uid, previous.st_gid)
        file.write(content)
        file.flush()
        sync(file.fileno())
