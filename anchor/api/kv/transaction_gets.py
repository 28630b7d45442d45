"""The results of the gets of ``POST /txn``. Large values are read again while they are sent."""

from __future__ import annotations

import json
from itertools import islice
from typing import TYPE_CHECKING

from anchor.api.http.key_json import named
from anchor.api.kv.watch_format import fields_of
from anchor.fsm import decode_value, span_of
from anchor.node.reads.context import INLINE_BYTES
from anchor.node.reads.stream import ResponseStream

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from anchor.api.store import Store
    from anchor.fsm import KeyValue
    from anchor.node.reads.context import ReadContext
    from anchor.node.reads.stream import Section

_BLOCK_CHARACTERS = 64 << 10


class LargeGet(dict[str, object]):
    """The result of a get without its value. ``blocks`` reads the value when it is sent."""

    def __init__(self, store: Store, key: bytes, revision: int, context: ReadContext) -> None:
        super().__init__(named("get", "key_encoding", key))
        self._store = store
        self._key = key
        self._revision = revision
        self._context = context

    def read(self) -> KeyValue | None:
        """Read the value. This may wait for a scan slot, and raises a NodeError."""
        span = span_of(self._key, b"")
        for _, record in self._store.between(span, self._revision, self._context):
            return decode_value(record)
        return None

    def blocks(self, position: int | None) -> Iterator[tuple[int, bytes]]:
        """Yield the JSON of the result. A position is the number of blocks before it."""
        return islice(enumerate(self._blocks(), 1), position, None)

    def _blocks(self) -> Iterator[bytes]:
        found = self.read()
        if found is None:
            raise LookupError(f"a key is missing from revision {self._revision}")
        fields = fields_of(found)
        del found
        text = str(fields.pop("value"))
        yield json.dumps(self).encode()[:-1] + b', "value": "'
        # A byte can take six in JSON, so that a whole value could take too long.
        for start in range(0, len(text), _BLOCK_CHARACTERS):
            yield json.dumps(text[start : start + _BLOCK_CHARACTERS])[1:-1].encode()
        yield b'", ' + json.dumps(fields).encode()[1:]


def result_of_get(
    store: Store, key: bytes, revision: int, context: ReadContext | None
) -> dict[str, object]:
    """Return the result of a get. Without a context it always contains the value."""
    if context is None:
        found = store.get_as_of(key, revision)
    else:
        context.turns.take_turns()
        large = LargeGet(store, key, revision, context)
        found = large.read()
        if found is not None:
            if context.inline_bytes + len(found.value) > INLINE_BYTES:
                context.cached_bytes = max(context.cached_bytes, len(found.value))
                del found
                context.checkpoint()
                return large
            context.inline_bytes += len(found.value)
    fields = {"value": None} if found is None else fields_of(found)
    return {**named("get", "key_encoding", key), **fields}


def stream_of(
    content: Mapping[str, object], results: list[dict[str, object]], context: ReadContext
) -> ResponseStream:
    """Return the chunks of a JSON object with this content and these ``results``."""
    sections: list[Section] = [json.dumps(content).encode()[:-1] + b', "results": [']
    for number, each in enumerate(results):
        sections.append(b", " if number else b"")
        sections.append(each.blocks if isinstance(each, LargeGet) else json.dumps(each).encode())
    sections.append(b"]}\n")
    return ResponseStream(context, sections)
