"""Writes changes and differences as JSON lines, with the fields of ``/history`` and ``/diff``."""

from __future__ import annotations

import json
import sys
from typing import TYPE_CHECKING

from anchor.api.http.key_json import bytes_field, metadata_fields
from anchor.client.history.points import format_time

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.client import Difference, Entry, HistoryChange


def write_json_lines(documents: Iterable[dict[str, object]]) -> None:
    """Write one object per line. A terminal gets ASCII, so that nothing needs another escape."""
    encode = json.JSONEncoder(ensure_ascii=sys.stdout.isatty(), separators=(",", ":")).encode
    try:
        for document in documents:
            sys.stdout.buffer.write(encode(document).encode() + b"\n")
    finally:
        sys.stdout.buffer.flush()


def change_fields(change: HistoryChange) -> dict[str, object]:
    """Return the object for a change."""
    fields: dict[str, object] = {
        "revision": change.revision,
        "time": change.time and format_time(change.time),
        "author": change.author,
        "type": change.type,
        **bytes_field("key", "key_encoding", change.key),
    }
    if change.message:
        fields["message"] = change.message
    if change.entry is not None:
        fields |= _entry_fields(change.entry)
    if change.previous is not None:
        fields["previous"] = _entry_fields(change.previous)
    return fields


def difference_fields(difference: Difference) -> dict[str, object]:
    """Return the object for a difference."""
    return {
        "type": difference.type,
        **bytes_field("key", "key_encoding", difference.key),
        "old": difference.old and _entry_fields(difference.old),
        "new": difference.new and _entry_fields(difference.new),
    }


def _entry_fields(entry: Entry) -> dict[str, object]:
    expiry = {"expires": True} if entry.expires else {}
    return {**bytes_field("value", "encoding", entry.value), **metadata_fields(entry), **expiry}
