"""Parsers for backup locations and age recipients, like those in ``value_types.py``."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from anchor.cli.config import value_types
from anchor.settings import S3_SCHEME

if TYPE_CHECKING:
    from pathlib import Path

_BECH32_ALPHABET = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
_BECH32_GENERATOR = (0x3B6A57B2, 0x26508E6D, 0x1EA119FA, 0x3D4233DD, 0x2A1462B3)
_SECRETS = re.compile(r"(?<=AGE-SECRET-KEY-)\S+|(?<=://)\S*:\S*(?=@)|(?<=\?)\S+=\S+", re.IGNORECASE)


def without_secrets(text: str) -> str:
    """Hide private keys and the credentials in URLs, so that a message can quote a wrong value."""
    return _SECRETS.sub("***", text)


_END_OF_TIME_MS = 2**48


def location(text: str) -> Path | str:
    """Parse a directory into a path, or ``s3://BUCKET/PREFIX`` into a string."""
    match = re.fullmatch(r"([A-Za-z][A-Za-z0-9+]*://)([^/]*)(.*)", text, re.DOTALL)
    if match is None:
        return value_types.directory(text)
    scheme, bucket, prefix = match[1].lower(), match[2], match[3].rstrip("/")
    if scheme != S3_SCHEME:
        raise ValueError(
            "expected a directory or s3://BUCKET/PREFIX; the server's URL goes in AWS_ENDPOINT_URL"
        )
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,254}", bucket):
        raise ValueError(
            "expected s3://BUCKET/PREFIX; the server's URL and the credentials go in "
            "AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        )
    if not re.fullmatch(r"(/(?!\.\.?(/|$))[A-Za-z0-9._=@+-]+)*", prefix):
        raise ValueError("the prefix must be names of A-Z, a-z, 0-9 and ._=@+- between slashes")
    return scheme + bucket + prefix


def cluster_id(text: str) -> str:
    """Parse a cluster's ID, or its beginning."""
    if not re.fullmatch(r"\w{1,64}", text, re.ASCII):
        raise ValueError("expected a cluster's ID or its beginning, as 'snapshot info' shows it")
    return text


def restore_point(text: str) -> object:
    """Parse a ``Point``. A future time passes, so that its error can give the archive's range."""
    from anchor.client.history.points import parse_point  # noqa: PLC0415 - imports the client

    return parse_point(text, now_ms=_END_OF_TIME_MS)


def recipients(text: str) -> tuple[str, ...]:
    """Parse one or more comma-separated age public keys."""
    keys = tuple(dict.fromkeys(filter(None, map(str.strip, text.split(",")))))
    for key in keys or ("",):
        if "AGE-SECRET-KEY-" in key.upper():
            raise ValueError("this is a private key; use the public key from 'age-keygen -y FILE'")
        if not re.fullmatch(f"age1[{_BECH32_ALPHABET}]{{58}}", key):
            raise ValueError("expected a public key from age-keygen: age1 and 58 more characters")
        if not _has_valid_checksum(key):
            raise ValueError(f"the key that ends in {key[-6:]} has a typo; copy it again")
    return keys


def _has_valid_checksum(key: str) -> bool:
    """Verify a Bech32 string with the prefix ``age1`` (BIP 173)."""
    values = [*(byte >> 5 for byte in b"age"), 0, *(byte & 31 for byte in b"age")]
    checksum = 1
    for value in (*values, *map(_BECH32_ALPHABET.index, key.removeprefix("age1"))):
        top, checksum = checksum >> 25, (checksum & 0x1FFFFFF) << 5 ^ value
        for bit, term in enumerate(_BECH32_GENERATOR):
            checksum ^= term * (top >> bit & 1)
    return checksum == 1
