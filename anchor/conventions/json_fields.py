"""The JSON fields for bytes and for a key's metadata, in the HTTP API and in the CLI."""

from __future__ import annotations

import base64
import json
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from anchor.documents.common import Encoding, KeyFields, PrefixFields


class _Metadata(Protocol):
    """A node's ``KeyValue`` or a client's ``Entry``."""

    @property
    def create_index(self) -> int: ...
    @property
    def mod_index(self) -> int: ...
    @property
    def version(self) -> int: ...
    @property
    def create_revision(self) -> int: ...
    @property
    def mod_revision(self) -> int: ...


def metadata_fields(entry: _Metadata) -> dict[str, int]:
    """Return the indexes, revisions and version of a key."""
    return {
        "create_index": entry.create_index,
        "mod_index": entry.mod_index,
        "version": entry.version,
        "create_revision": entry.create_revision,
        "mod_revision": entry.mod_revision,
    }


def bytes_field(name: str, encoding_name: str, content: bytes) -> dict[str, str]:
    """Return a JSON field for these bytes, plus an encoding field unless they are UTF-8."""
    text, encoding = bytes_to_text(content)
    return {name: text} if encoding == "utf-8" else {name: text, encoding_name: encoding}


def key_fields(key: bytes) -> KeyFields:
    """Like ``bytes_field``, for a document with a type."""
    text, encoding = bytes_to_text(key)
    return {"key": text} if encoding == "utf-8" else {"key": text, "key_encoding": encoding}


def prefix_fields(key: bytes) -> PrefixFields:
    """Like ``key_fields``, for a prefix."""
    text, encoding = bytes_to_text(key)
    return (
        {"prefix": text} if encoding == "utf-8" else {"prefix": text, "prefix_encoding": encoding}
    )


def bytes_to_text(content: bytes) -> tuple[str, Encoding]:
    """Return bytes as text, and the encoding used: UTF-8 if possible, otherwise base64."""
    try:
        return content.decode("utf-8"), "utf-8"
    except UnicodeDecodeError:
        return base64.b64encode(content).decode("ascii"), "base64"


def _without_nulls(fields: dict[str, object]) -> dict[str, object]:
    return {name: value for name, value in fields.items() if value is not None}


_DECODER = json.JSONDecoder(object_hook=_without_nulls)


def parse_request(body: bytes) -> Any:  # noqa: ANN401 - any JSON value
    """Parse a transaction or a line of an import. As on a node, a null field counts as omitted.

    A blank line has no fields. Raises ValueError or RecursionError.
    """
    return _DECODER.decode(body.decode().removeprefix("\ufeff").strip() or "{}")
