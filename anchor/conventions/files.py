"""Reads a user's file up to a limit, and turns its bytes into text.

``json.detect_encoding`` tells UTF-8, UTF-16 and UTF-32 apart by the first four bytes. Every failure
is an OSError, so a caller reports a file that is too large or not text as it reports a missing one.
"""

from __future__ import annotations

import errno
import os
from json import detect_encoding

MAX_FILE_BYTES = 16 << 20
"""For settings, certificates, tokens, keys and templates."""

MAX_WRITTEN_BYTES = 1 << 30
"""For a regular file that anchor has written from keys, such as a cache."""

KEEP_BYTES = "surrogateescape"
"""The ``errors`` for a format whose comments may be in any encoding (PEP 383)."""


def read_bytes(path: str | os.PathLike[str], limit_bytes: int = MAX_FILE_BYTES) -> bytes:
    """Return the content of a file or a pipe."""
    with open(path, "rb") as file:  # noqa: PTH123 - the path may be a string
        check_size(os.fstat(file.fileno()).st_size, limit_bytes, path)
        content = file.read(-1 if os.path.isfile(path) else limit_bytes + 1)  # noqa: PTH113 - the same
    check_size(len(content), limit_bytes, path)
    return content


def check_size(size_bytes: int, limit_bytes: int, name: object) -> None:
    """Raise OSError if a file exceeds its limit."""
    if size_bytes > limit_bytes:
        reason = f"it has more than {limit_bytes >> 20} MiB; check that it is the right file"
        raise OSError(errno.EFBIG, reason, str(name))


def read_text(path: str | os.PathLike[str], errors: str = "strict") -> str:
    """Return the text of a file, with its own line endings."""
    return decode(read_bytes(path), errors, path)


def decode(content: bytes, errors: str = "strict", name: object = "") -> str:
    """Return the text without a byte order mark. The OSError names the line."""
    encoding = detect_encoding(content)
    try:
        return content.decode(encoding, errors)
    except UnicodeDecodeError as error:
        line = error.object[: error.start].decode(encoding, "replace").count("\n") + 1
        reason = f"line {line} is not valid {error.encoding.upper()}; save the file as UTF-8"
        raise OSError(errno.EILSEQ, reason, str(name)) from None


def encode_like(text: str, original: bytes) -> bytes:
    """Encode the changed text of a file with that file's encoding and byte order mark."""
    if original.startswith(b"\xfe\xff"):  # The codec utf-16 would write this host's byte order.
        return f"\ufeff{text}".encode("utf-16-be")
    return text.encode(detect_encoding(original), KEEP_BYTES)


def is_wide(head: bytes) -> bool:
    """Return whether a file that starts like this is in UTF-16 or UTF-32."""
    return not detect_encoding(head).startswith("utf-8")


def read_pem(path: str | os.PathLike[str]) -> bytes:
    """Return a PEM file in ASCII. A bundle may have a byte order mark before each of its parts."""
    return read_text(path, KEEP_BYTES).replace("\ufeff", "").encode("ascii", "replace")


def check_for_openssl(path: str | os.PathLike[str]) -> None:
    """Raise OSError for a PEM file that OpenSSL could not load by its path. Leave a pipe unread."""
    if os.path.isfile(path) and is_wide(read_bytes(path)):  # noqa: PTH113 - the path may be a string
        raise OSError(
            errno.EILSEQ, "it is not in UTF-8, which OpenSSL needs; convert it", str(path)
        )
