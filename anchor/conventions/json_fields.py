"""The JSON fields for bytes and for a key's metadata, in the HTTP API and in the CLI's output."""

from __future__ import annotations

import base64
from typing import Protocol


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


def bytes_to_text(content: bytes) -> tuple[str, str]:
    """Return bytes as text, and the encoding used: UTF-8 if possible, otherwise base64."""
    try:
        return content.decode("utf-8"), "utf-8"
    except UnicodeDecodeError:
        return base64.b64encode(content).decode("ascii"), "base64"
