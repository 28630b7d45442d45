"""Keys for tests of encrypted backups, and the standard ``age`` tool."""

from __future__ import annotations

from pathlib import Path

import pyrage

from tests.support.programs.debian import require_packages


def new_identity(path: Path) -> str:
    """Write an identity file as ``age-keygen`` does, and return its public key."""
    identity = pyrage.x25519.Identity.generate()
    path.write_text(f"# public key: {identity.to_public()}\n{identity}\n")
    return str(identity.to_public())


def age_program(name: str = "age") -> Path:
    return require_packages("bookworm", "age") / "usr" / "bin" / name
