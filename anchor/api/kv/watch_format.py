"""Changes as lines of JSON, or as server-sent events (WHATWG HTML §9.2).

Each names its revision. Where a transaction made several changes, all but the last say that there
is ``more``: who comes back with ``since`` should have seen a revision whole.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, NamedTuple

from anchor.api.http.key_json import named, numbers_of
from anchor.api.kv.ttl import described
from anchor.fsm import KEY_PREFIX, decode_value, has_ended
from anchor.node.watch.fan_out import in_steps

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.fsm import Change, KeyValue
    from anchor.replica.errors import NodeError

_encode = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


class ChangeFormat(NamedTuple):
    """How somebody is told of changes: a :class:`anchor.node.watch.fan_out.Format`.

    ``previous``: with what each replaced. ``chunked``: each time as a chunk of an answer (RFC 9112
    §7.1).
    """

    previous: bool = False
    as_events: bool = False
    chunked: bool = True

    def changes(self, changes: Sequence[Change]) -> Iterator[bytes]:
        """Encode these changes."""
        lines: list[bytes] = []
        for step in in_steps(changes):
            if lines:
                yield b""
            for change in step:
                document, following = self._document_of(change), len(lines) + 1
                if following < len(changes) and changes[following][0] == change[0]:
                    document["more"] = True
                lines.append(self._written(document))
        if self.chunked and lines:
            lines = [b"%x\r\n" % sum(map(len, lines)), *lines, b"\r\n"]
        yield from lines

    def reached(self, revision: int) -> bytes:
        """Say that all changes up to there have been told."""
        if self.as_events:
            return self.framed(
                b'event: progress\nid: %d\ndata: {"revision":%d}\n\n' % ((revision,) * 2)
            )
        return self.framed(b'{"revision":%d}\n' % revision)

    def awaited(self, revision: int) -> bytes:
        """Give a sign of life before that revision is there, of which nothing can be said yet.

        Neither is news to anybody: white space before a line of JSON (RFC 8259 §2), or a comment,
        and where a browser that is cut off comes back to.
        """
        return self.framed(b":\nid: %d\n" % revision if self.as_events else b" ")

    def ended(self, why: NodeError) -> bytes:
        """Say why no more will be told here."""
        document = {"error": why.code, "detail": str(why), "retryable": why.retryable, **why.more}
        line = _encode(document).encode()
        return self.framed(b"event: end\ndata: %b\n\n" % line if self.as_events else line + b"\n")

    def framed(self, payload: bytes) -> bytes:
        """Put a chunk's length around it."""
        return b"%x\r\n%b\r\n" % (len(payload), payload) if self.chunked and payload else payload

    def _document_of(self, change: Change) -> dict[str, object]:
        revision, stored_key, after, before = change
        kind = "put"
        if after is None:
            kind = "expire" if before is not None and has_ended(before) else "delete"
        document: dict[str, object] = {"revision": revision, "type": kind}
        document |= named("key", "key_encoding", stored_key[len(KEY_PREFIX) :])
        if after is not None:
            document |= fields_of(decode_value(after))
        if self.previous and before is not None:
            document["previous"] = fields_of(decode_value(before))
        return document

    def _written(self, document: dict[str, object]) -> bytes:
        line = _encode(document).encode()
        if not self.as_events:
            return line + b"\n"
        if "more" in document:
            return b"data: %b\n\n" % line
        return f"id: {document['revision']}\ndata: ".encode() + line + b"\n\n"


def fields_of(found: KeyValue) -> dict[str, object]:
    """Give a value and what is known of it, as fields of an object."""
    value = named("value", "encoding", found.value)
    return {**value, **numbers_of(found), **described(found.ending)}
