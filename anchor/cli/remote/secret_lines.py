"""Encrypts and decrypts the values in the JSON lines of ``import`` and ``export``."""

from __future__ import annotations

import json
from base64 import b64encode
from typing import TYPE_CHECKING, Any

from anchor.client.http.responses import bytes_of
from anchor.conventions.json_fields import parse_request
from anchor.conventions.text import is_encrypted

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator


def puts(chunks: Iterable[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """Yield the keys and values that valid lines set."""
    return (put[:2] for put in map(_parse_put, _lines(chunks)) if put)


def plain_keys(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the keys to which valid lines give a value that is not encrypted."""
    return (key for key, value in puts(chunks) if not is_encrypted(value))


def with_values(
    chunks: Iterable[bytes], convert: Callable[[bytes, bytes], bytes], block_bytes: int
) -> Iterator[bytes]:
    """Yield blocks of whole lines, in which ``convert(key, value)`` replaces each value."""
    block = bytearray()
    for line in _lines(chunks):
        block += with_value(line, convert)
        if len(block) >= block_bytes:
            yield bytes(block)
            block.clear()
    if block:
        yield bytes(block)


def with_value(line: bytes, convert: Callable[[bytes, bytes], bytes]) -> bytes:
    """Return a line with its value converted. Its other fields stay."""
    if (put := _parse_put(line)) is None:
        return line
    key, original, fields = put
    if (value := convert(key, original)) == original:
        return line
    try:
        fields["value"] = value.decode()
        if "encoding" in fields:
            fields["encoding"] = "utf-8"
    except UnicodeDecodeError:
        fields |= {"value": b64encode(value).decode(), "encoding": "base64"}
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":")).encode() + b"\n"


def _parse_put(line: bytes) -> tuple[bytes, bytes, dict[str, Any]] | None:
    """Return the key, the value and all fields, or None for a blank line or a deletion."""
    fields = parse_request(line)
    if "value" not in fields:
        return None
    key = bytes_of(fields["key"], fields.get("key_encoding", "utf-8"))
    return key, bytes_of(fields["value"], fields.get("encoding", "utf-8")), fields


def _lines(chunks: Iterable[bytes]) -> Iterator[bytes]:
    rest = b""
    for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        yield from (line + b"\n" for line in lines)
    if rest:
        yield rest
