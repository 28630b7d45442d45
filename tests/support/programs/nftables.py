"""Runs nftables, from the system or from Debian's packages, to set packet filter rules."""

from __future__ import annotations

import os
import shutil
import subprocess
from functools import cache

from tests.support.programs.debian import unpack_packages

# nftables and its libraries, for a machine on which it is not installed.
PACKAGES = (
    "nftables", "libnftables1", "libnftnl11", "libmnl0", "libxtables12", "libjansson4", "libedit2",
    "libbsd0", "libmd0", "libtinfo6", "libgmp10",
)  # fmt: skip


class RulesRejectedError(RuntimeError):
    """nftables rejected the rules."""


def nft(command: str) -> str:
    """Run nftables commands atomically and return their output.

    Raises :exc:`RulesRejectedError`, or :exc:`tests.support.programs.debian.NotFoundError` if
    nftables is unavailable.
    """
    program, environment = find_nft()
    result = subprocess.run(
        [program, "-f", "-"],
        input=command,
        env=os.environ | environment,
        capture_output=True,
        text=True,
        check=False,
    )
    if result.returncode:
        raise RulesRejectedError(f"{result.stderr.strip()}\n{command}")
    return result.stdout


@cache
def find_nft() -> tuple[str, dict[str, str]]:
    """Return the path of ``nft`` and the environment variables that it needs."""
    if installed := shutil.which("nft"):
        return installed, {}
    root = unpack_packages("bookworm", *PACKAGES)
    libraries = {library.parent for library in root.rglob("lib*.so.*")}
    return str(root / "usr/sbin/nft"), {
        "LD_LIBRARY_PATH": ":".join(map(str, sorted(libraries))),
    }
