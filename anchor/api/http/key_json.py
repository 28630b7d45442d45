"""Bytes from JSON text, and a key as JSON for clients that request it (RFC 9110 §12.5.1)."""

from __future__ import annotations

import json
import re
from binascii import Error as NotBase64
from binascii import a2b_base64
from types import MappingProxyType
from typing import TYPE_CHECKING

from anchor.api.http.responses import bad_request
from anchor.conventions.json_fields import bytes_to_text, metadata_fields

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.fsm import KeyValue

NO_FIELDS: Mapping[str, object] = MappingProxyType({})

_QUALITY = re.compile(r"0(?:\.[0-9]{0,3})?|1(?:\.0{0,3})?")

_JSON = "application/json"
# The media ranges that match a raw value, most specific first.
_RAW = ("application/octet-stream", "application/*", "*/*")


def wants_json(accept: bytes | None) -> bool:
    """Return whether an Accept header names JSON with at least the weight of the raw value."""
    if accept is None or accept == b"*/*":
        return False
    qualities: dict[str, float] = {}
    for element in accept.decode("latin-1").split(","):
        media_range, *parameters = (part.strip(" \t").lower() for part in element.split(";"))
        quality = _quality(parameters)
        if quality is not None:
            qualities[media_range] = max(quality, qualities.get(media_range, 0.0))
    json_quality = qualities.get(_JSON, 0.0)
    raw_quality = next((qualities[name] for name in _RAW if name in qualities), 0.0)
    return json_quality > 0 and json_quality >= raw_quality


def _quality(parameters: list[str]) -> float | None:
    """Return the weight (§12.4.2) among an element's parameters; None if it is malformed."""
    for parameter in parameters:
        if parameter.startswith("q="):
            return float(parameter[2:]) if _QUALITY.fullmatch(parameter[2:]) else None
    return 1.0


def encode_key_json(key: bytes, entry: KeyValue, expiry: Mapping[str, object] = NO_FIELDS) -> bytes:
    """Encode a key, its value and its metadata. ``expiry`` has the ``ends`` field, if any."""
    key_text, key_encoding = bytes_to_text(key)
    text, encoding = bytes_to_text(entry.value)
    content = {
        "key": key_text,
        "key_encoding": key_encoding,
        "value": text,
        "encoding": encoding,
        **metadata_fields(entry),
        **expiry,
    }
    return json.dumps(content, ensure_ascii=False).encode() + b"\n"


def encode_utf8(text: str) -> bytes:
    """Encode text from a request; raises Problem if it is not valid Unicode."""
    try:
        return text.encode()
    except UnicodeEncodeError:  # "\ud800" is valid JSON but an unpaired surrogate
        raise bad_request("the text cannot be encoded as UTF-8; use base64") from None


def text_to_bytes(text: str, encoding: str | None) -> bytes:
    """Convert text in an encoding, UTF-8 by default, to bytes; raises Problem."""
    if encoding in {None, "utf-8"}:
        return encode_utf8(text)
    if encoding != "base64":
        raise bad_request("an encoding is utf-8 or base64")
    try:
        return a2b_base64(text, strict_mode=True)
    except NotBase64, ValueError:
        raise bad_request("the text is not valid base64") from None
