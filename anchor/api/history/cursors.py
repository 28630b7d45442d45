"""The text of ``next`` and ``after``.

A cursor has only revisions and a key that the request selects, so it discloses nothing. It grants
nothing either: each page is authorized and checked against the history again.
"""

from __future__ import annotations

import base64
import struct

from anchor.api.http.responses import bad_request
from anchor.node.reads.history import Cursor

ASCENDING, DESCENDING, DIFFERENCES = b"a", b"d", b"k"
"""The kinds of query. A cursor is valid only for its own."""

_HEAD = struct.Struct(">cQQQ")  # the kind, both revisions, and the revision of the position


def encode_cursor(kind: bytes, cursor: Cursor) -> str:
    """Return a text that needs no escaping in a URL."""
    revision, stored_key = cursor.position
    content = _HEAD.pack(kind, cursor.start, cursor.end, revision) + stored_key
    return base64.urlsafe_b64encode(content).rstrip(b"=").decode()


def decode_cursor(kind: bytes, text: bytes) -> Cursor:
    """Decode the output of ``encode_cursor``; raises Problem."""
    problem = bad_request(
        "after is not the next of an earlier page of this query; "
        "pass that unchanged and repeat the other parameters"
    )
    try:
        content = base64.b64decode(text + b"=" * (-len(text) % 4), b"-_", validate=True)
        found_kind, start, end, revision = _HEAD.unpack_from(content)
    except (ValueError, struct.error):
        raise problem from None
    is_within = revision == 0 if kind == DIFFERENCES else start < revision <= end + 1
    if found_kind != kind or start > end or not is_within:
        raise problem
    return Cursor(start, end, (revision, content[_HEAD.size :]))
