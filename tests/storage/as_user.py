"""Uses a directory as another user: ``python -m tests.storage.as_user UID GID DIRECTORY INDEX``.

It runs the start-up checks, opens the directory, appends up to INDEX, takes a snapshot and prints
the warnings. Privileges are dropped after all imports, because the user may be unable to read
Python's own files.
"""

from __future__ import annotations

import encodings.ascii  # noqa: F401 - it would otherwise be imported lazily, after dropping privileges
import os
import subprocess
import sys
from pathlib import Path

import pytest

from anchor.cli.serve import preflight
from anchor.storage import StorageError
from tests.support.storage.builders import opened
from tests.support.storage.snapshots import grow

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can be another user")


def run_as(uid: int, gid: int, directory: Path, last_index: int) -> list[str]:
    """Run this module as the user; return its output lines."""
    arguments = [str(uid), str(gid), str(directory), str(last_index)]
    result = subprocess.run(
        [sys.executable, "-m", "tests.storage.as_user", *arguments],
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout.splitlines()


def main(uid: int, gid: int, path: Path, last_index: int) -> None:
    """Switch to the user and use the directory."""
    os.setgroups([])
    os.setgid(gid)
    os.setuid(uid)
    os.umask(0o077)  # the node's umask
    try:
        preflight.check_directory(path)
        preflight.wait_for_directory_lock(path)
        with opened(path) as directory:
            grow(directory, last_index)
            directory.create_snapshot().verify()
            print(*directory.warnings, sep="\n", end="")
    except StorageError as error:
        print(f"refused: {error}")


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]), Path(sys.argv[3]), int(sys.argv[4]))
