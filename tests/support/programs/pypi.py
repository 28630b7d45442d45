"""Installs lock files of ``.build`` into separate environments, once, below ``.cache``."""

from __future__ import annotations

import hashlib
from pathlib import Path

from build_zipapp import LOCKS, create_environment, install
from tests.support.programs.debian import locked

CACHE = Path(__file__).parents[3] / ".cache"


def environment(lock: str, *, with_build_tools: bool = False) -> Path:
    """Return the directory of an environment with a lock file's packages. Raises BuildError."""
    digest = hashlib.sha256((LOCKS / f"{lock}.txt").read_bytes()).hexdigest()
    directory = CACHE / f"{lock}-{digest[:12]}"
    with locked(CACHE / lock):
        if not (directory / "finished").exists():
            python = create_environment(directory)
            if with_build_tools:
                install(python, "tools")
            install(python, lock)
            (directory / "finished").touch()
    return directory
