"""Formats text for messages, terminals and logs, and recognizes encrypted values."""

from __future__ import annotations

import binascii
import re
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable


# Characters that could forge or hide a log line, or fail to encode: control characters, line and
# paragraph separators, bidirectional controls and lone surrogates.
_CONTROLS = r"\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff"
_ESCAPES = {"\n": r"\n", "\r": r"\r", "\t": r"\t"}

ENCRYPTION_MARKER = b"anchor-age-v1:"
ENCRYPTED_PREFIX = ENCRYPTION_MARKER + b"YWdlLWVuY3J5cHRpb24ub3JnL3Yx"  # age's header in Base64
_WORD_START = ENCRYPTION_MARKER + b"YWdl"
UTF_16_PREFIX = b"\0".join(bytes([each]) for each in ENCRYPTED_PREFIX)  # in either byte order
_MIN_AGE_TAIL_BYTES = 44 + 16 + 16  # the header's MAC and newline, the nonce, and one chunk's tag
_NOT_ONE_WORD = "it is truncated, or other text follows the ciphertext"


def printable(text: str, limit: int | None = None) -> str:
    """Escape control characters, and truncate the text to ``limit`` characters."""
    if limit is not None and len(text) > limit:
        text = text[: limit - 1] + "…"
    return text if text.isprintable() else re.sub(rf"[\t\n{_CONTROLS}]", _escaped, text)


def printable_lines(text: str) -> str:
    """Escape control characters, except for newlines and tabs."""
    if text.replace("\n", "").isprintable():  # Compiling the pattern takes 1 ms.
        return text
    return re.sub(f"[{_CONTROLS}]", _escaped, text)


def _escaped(match: re.Match[str]) -> str:
    character = match[0]
    code = ord(character)
    if character in _ESCAPES:
        return _ESCAPES[character]
    if 0xDC80 <= code <= 0xDCFF:  # a byte that was not UTF-8 (PEP 383)
        return f"\\x{code - 0xDC00:02x}"
    return f"\\x{code:02x}" if code < 0x100 else f"\\u{code:04x}"


def counted(count: int, singular: str, plural: str = "") -> str:
    """Return ``1 key`` or ``2 keys``. Pass ``plural`` unless it only adds an "s".

    Both forms may include a verb: ``counted(count, "key is", "keys are")``.
    """
    return f"{count} {singular if count == 1 else plural or singular + 's'}"


def joined(parts: Iterable[str]) -> str:
    """Return ``a``, ``a and b`` or ``a, b and c``. There must be at least one part."""
    *others, last = parts
    return f"{', '.join(others)} and {last}" if others else last


def is_encrypted(value: bytes) -> bool:
    """Return whether a value has the format of :mod:`anchor.client.encryption`."""
    return value.startswith(ENCRYPTED_PREFIX)


def first_word(value: bytes) -> bytes:
    """Return an encrypted value up to the end of its Base64 padding, or all of it if it has none.

    That drops a comment or a stray quote, at which only older versions of ``b64decode`` stop.
    Raises ValueError if the text goes on, because a program must not get only the password of
    ``CIPHERTEXT@db/shop``.
    """
    padded = re.match(rb"[^=]*=(?:[\s\\=]*=)?", value)  # The padding may be wrapped or escaped.
    word = padded[0] if padded else value
    if re.match(rb"[^\s\\]*[A-Za-z0-9]", value[len(word) :]):
        raise ValueError(_NOT_ONE_WORD)
    return word


def check_whole_word(value: bytes) -> None:
    """Raise ValueError unless a value is exactly one ciphertext.

    White space is ignored, and so are the backslashes that JSON and Java properties add. Only
    decryption detects some truncations near the end.
    """
    text = re.sub(rb"\s|\\(?=[/=])", b"", value.removeprefix(ENCRYPTION_MARKER))
    with suppress(binascii.Error):
        file = binascii.a2b_base64(text)  # This may ignore what follows the padding.
        is_all_text = binascii.b2a_base64(file, newline=False) == text
        has_payload = len(file.partition(b"\n--- ")[2]) >= _MIN_AGE_TAIL_BYTES
        if is_encrypted(value) and is_all_text and has_payload:
            return
    raise ValueError(_NOT_ONE_WORD)


def describe_unusable_secret(value: bytes) -> str | None:
    """Return the problem if a value has a ciphertext, or its start, but is not just that.

    The text continues a sentence whose subject is the value.
    """
    advice = "give the secret its own key, or encrypt the whole value"
    if value.startswith(_WORD_START):
        try:
            check_whole_word(value)
        except ValueError as error:
            return f"is not one secret: {error}; if it is part of a longer text, {advice}"
    elif ENCRYPTED_PREFIX in value:
        return (
            "has an encrypted value inside a list or other text, which programs get as "
            f"ciphertext; {advice}"
        )
    elif UTF_16_PREFIX in value:
        return (
            "has an encrypted value in UTF-16, which programs get as ciphertext; save the "
            "file as UTF-8 without a byte order mark"
        )
    return None
