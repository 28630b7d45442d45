"""Fetches strace from Debian's packages."""

from __future__ import annotations

from functools import cache

import pytest

from tests.support.programs.debian import NotFoundError, unpack_packages


@cache
def command() -> tuple[str, ...]:
    """Return the command that starts strace, or skip the test if it cannot be fetched."""
    try:
        root = unpack_packages("bookworm", "strace", with_libraries=True)
    except NotFoundError as error:
        pytest.skip(str(error))
    libraries = ":".join(map(str, root.glob("**/lib/*-linux-gnu")))
    program = str(root / "usr/bin/strace")
    # The traced program keeps the libraries of this machine.
    return "env", f"LD_LIBRARY_PATH={libraries}", program, "--env=LD_LIBRARY_PATH"
