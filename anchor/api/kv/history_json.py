"""The JSON form of changes and differences."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.kv.watch_format import value_fields
from anchor.conventions.json_fields import bytes_field
from anchor.fsm import decode_value
from anchor.node.reads.history import time_text
from anchor.settings import split_run

if TYPE_CHECKING:
    from anchor.fsm.queries import Difference, LoggedChange


def change_fields(change: LoggedChange) -> dict[str, object]:
    """Return a change in the form of a watch event, with its time, author and message."""
    revision, key, kind, stamp, record, previous = change
    message, run_id = split_run(stamp.message)
    document: dict[str, object] = {
        "revision": revision,
        "time": time_text(stamp.time_ms),
        "author": stamp.author,
        "message": message or None,
        "type": kind,
        **bytes_field("key", "key_encoding", key),
    }
    if run_id:
        document["run"] = run_id
    if record is not None:
        document |= value_fields(decode_value(record))
    if previous is not None:
        document["previous"] = value_fields(decode_value(previous))
    return document


def difference_fields(difference: Difference) -> dict[str, object]:
    """Return a key with its value and metadata on both sides."""
    key, old, new = difference
    return {
        "type": "added" if old is None else "removed" if new is None else "changed",
        **bytes_field("key", "key_encoding", key),
        "old": old and value_fields(decode_value(old)),
        "new": new and value_fields(decode_value(new)),
    }
