"""Reads the hash of the administrator token from a node's directory."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.files import read_text

if TYPE_CHECKING:
    from pathlib import Path

HASH_BYTES = 32  # of SHA-256


def read_admin_hash(path: Path | None) -> bytes:
    """Return the hash, or b"" if the file does not exist. Raises ValueError with a hint."""
    if path is None:
        return b""
    hint = "copy it from the directory that secure new created"
    try:
        token_hash = bytes.fromhex(read_text(path, "replace"))
    except FileNotFoundError:
        return b""
    except OSError as error:
        raise ValueError(f"{path} cannot be read: {error.strerror}") from None
    except ValueError:
        token_hash = b""
    if len(token_hash) != HASH_BYTES:
        raise ValueError(f"{path} does not contain a token hash; {hint}")
    return token_hash
