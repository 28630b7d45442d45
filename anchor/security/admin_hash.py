"""Reads the hash of the administrator token from a node's directory."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

HASH_BYTES = 32  # of SHA-256


def hash_in(path: Path | None) -> bytes:
    """Return the hash, or b"" if the file does not exist. Raises ValueError with a hint."""
    if path is None:
        return b""
    cure = "copy it from the directory that secure new created"
    try:
        hashed = bytes.fromhex(path.read_text("ascii"))
    except FileNotFoundError:
        return b""
    except OSError as error:
        raise ValueError(f"{path} cannot be read: {error.strerror}") from None
    except ValueError:
        hashed = b""
    if len(hashed) != HASH_BYTES:
        raise ValueError(f"{path} does not contain a token hash; {cure}")
    return hashed
