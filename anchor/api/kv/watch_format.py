"""Encodes watch events as NDJSON or as server-sent events (WHATWG HTML §9.2).

Each event carries its revision. If a transaction made several changes, all but the last have
``more`` set, so that a client resumes with ``since`` only after a complete revision.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, NamedTuple

from anchor.api.kv.ttl import describe_expiry
from anchor.conventions.json_fields import bytes_field, metadata_fields
from anchor.fsm import KEY_PREFIX, decode_value, has_expired
from anchor.node.watch.fan_out import in_steps

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.fsm import Change, KeyValue
    from anchor.replica.errors import NodeError

_encode = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


class ChangeFormat(NamedTuple):
    """The :class:`anchor.node.watch.fan_out.WatchFormat` of HTTP watches.

    ``previous`` adds the previous value to each event. ``as_events`` selects server-sent events.
    ``chunked`` frames each batch as an HTTP chunk (RFC 9112 §7.1).
    """

    previous: bool = False
    as_events: bool = False
    chunked: bool = True

    @property
    def has_previous(self) -> bool:
        """Whether it encodes previous values."""
        return self.previous

    def changes(self, changes: Sequence[Change]) -> Iterator[bytes]:
        """Encode these changes."""
        lines: list[bytes] = []
        for step in in_steps(changes):
            if lines:
                yield b""
            for change in step:
                document, next_index = self._event_fields(change), len(lines) + 1
                if next_index < len(changes) and changes[next_index][0] == change[0]:
                    document["more"] = True
                lines.append(self._encode_event(document))
        if self.chunked and lines:
            lines = [b"%x\r\n" % sum(map(len, lines)), *lines, b"\r\n"]
        yield from lines

    def page(self, changes: Sequence[Change], *, is_first: bool, is_last: bool) -> bytes:  # noqa: ARG002
        """Encode a part of a large revision."""
        documents = [self._event_fields(change) | {"more": True} for change in changes]
        if is_last:
            del documents[-1]["more"]
        return self.frame(b"".join(map(self._encode_event, documents)))

    def head(self, revision: int, size: int) -> bytes:  # noqa: ARG002
        """Return no bytes: the pages of a large revision stand alone."""
        return b""

    def progress(self, revision: int) -> bytes:
        """Encode a progress event: all changes up to this revision have been sent."""
        if self.as_events:
            return self.frame(
                b'event: progress\nid: %d\ndata: {"revision":%d}\n\n' % ((revision,) * 2)
            )
        return self.frame(b'{"revision":%d}\n' % revision)

    def keepalive(self, revision: int) -> bytes:
        """Encode a keep-alive for a watch whose start revision this node has not reached yet.

        It carries no event: whitespace before a JSON line (RFC 8259 §2), or an SSE comment with the
        id from which a browser resumes.
        """
        return self.frame(b":\nid: %d\n" % revision if self.as_events else b" ")

    def error_event(self, error: NodeError) -> bytes:
        """Encode the error that ends the stream."""
        document = {
            "error": error.code,
            "detail": str(error),
            "retryable": error.retryable,
            **error.details,
        }
        line = _encode(document).encode()
        return self.frame(b"event: end\ndata: %b\n\n" % line if self.as_events else line + b"\n")

    def frame(self, payload: bytes) -> bytes:
        """Frame the payload as an HTTP chunk if the response is chunked."""
        return b"%x\r\n%b\r\n" % (len(payload), payload) if self.chunked and payload else payload

    def _event_fields(self, change: Change) -> dict[str, object]:
        revision, stored_key, after, before = change
        kind = "put"
        if after is None:
            kind = "expire" if before is not None and has_expired(before) else "delete"
        document: dict[str, object] = {"revision": revision, "type": kind}
        document |= bytes_field("key", "key_encoding", stored_key[len(KEY_PREFIX) :])
        if after is not None:
            document |= value_fields(decode_value(after))
        if self.previous and before is not None:
            document["previous"] = value_fields(decode_value(before))
        return document

    def _encode_event(self, document: dict[str, object]) -> bytes:
        line = _encode(document).encode()
        if not self.as_events:
            return line + b"\n"
        if "more" in document:
            return b"data: %b\n\n" % line
        return f"id: {document['revision']}\ndata: ".encode() + line + b"\n\n"


def value_fields(entry: KeyValue) -> dict[str, object]:
    """Return the JSON fields for a value, its metadata and its expiry."""
    value = bytes_field("value", "encoding", entry.value)
    return {**value, **metadata_fields(entry), **describe_expiry(entry.expiry)}
