"""A node's disk work as another user: ``python -m tests.storage.as_user UID GID DIRECTORY INDEX``.

Does what a start does, opens the directory, makes its log go up to INDEX and takes a snapshot.
Prints what it warned of. Rights are given up once all is imported: the user may not be able to
read Python itself.
"""

from __future__ import annotations

import encodings.ascii  # noqa: F401 - else it is loaded when it is wanted, and that is too late
import os
import subprocess
import sys
from pathlib import Path

import pytest

from anchor.cli import preflight
from anchor.storage import StorageError
from tests.storage.builders import opened
from tests.storage.snapshots.test_store import grow

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can be another user")


def run_as(uid: int, gid: int, directory: Path, last_index: int) -> list[str]:
    """Do it in a process of its own; the lines that it printed."""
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
    """Be this user, and work."""
    os.setgroups([])
    os.setgid(gid)
    os.setuid(uid)
    os.umask(0o077)  # as a node has it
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
