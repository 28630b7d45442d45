"""The results of the gets of ``POST /txn``. Large values are read again while they are sent."""

from __future__ import annotations

import json
from itertools import islice
from typing import TYPE_CHECKING

from anchor.api.http.key_json import bytes_field
from anchor.api.kv.watch_format import value_fields
from anchor.fsm import decode_value, key_range_of
from anchor.node.reads.context import INLINE_BYTES
from anchor.node.reads.stream import ResponseStream

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from anchor.fsm import KeyValue
    from anchor.node.reads.context import ReadContext
    from anchor.node.reads.stream import Section
    from anchor.node.store import Store

_BLOCK_CHARACTERS = 64 << 10


class LargeGet(dict[str, object]):
    """The result of a get without its value. ``blocks`` reads the value when it is sent."""

    def __init__(self, store: Store, key: bytes, revision: int, context: ReadContext) -> None:
        super().__init__(bytes_field("get", "key_encoding", key))
        self._store = store
        self._key = key
        self._revision = revision
        self._context = context

    def read(self) -> KeyValue | None:
        """Read the value. This may wait for a scan slot, and raises a NodeError."""
        key_range = key_range_of(self._key, b"")
        for _, record in self._store.reads.between(key_range, self._revision, self._context):
            return decode_value(record)
        return None

    def blocks(self, position: int | None) -> Iterator[tuple[int, bytes]]:
        """Yield the JSON of the result. A position is the number of blocks before it."""
        return islice(enumerate(self._blocks(), 1), position, None)

    def _blocks(self) -> Iterator[bytes]:
        entry = self.read()
        if entry is None:
            raise LookupError(f"a key is missing from revision {self._revision}")
        fields = value_fields(entry)
        del entry
        text = str(fields.pop("value"))
        yield json.dumps(self).encode()[:-1] + b', "value": "'
        # A byte can take six in JSON, so that a whole value could take too long.
        for start in range(0, len(text), _BLOCK_CHARACTERS):
            yield json.dumps(text[start : start + _BLOCK_CHARACTERS])[1:-1].encode()
        yield b'", ' + json.dumps(fields).encode()[1:]


def get_result(
    store: Store, key: bytes, revision: int, context: ReadContext | None
) -> dict[str, object]:
    """Return the result of a get. Without a context it always contains the value."""
    if context is None:
        entry = store.reads.get_as_of(key, revision)
    else:
        context.yielder.maybe_yield()
        large = LargeGet(store, key, revision, context)
        entry = large.read()
        if entry is not None:
            if context.inline_bytes + len(entry.value) > INLINE_BYTES:
                context.cached_bytes = max(context.cached_bytes, len(entry.value))
                del entry
                context.checkpoint()
                return large
            context.inline_bytes += len(entry.value)
    fields = {"value": None} if entry is None else value_fields(entry)
    return {**bytes_field("get", "key_encoding", key), **fields}


def stream_results(
    content: Mapping[str, object], results: list[dict[str, object]], context: ReadContext
) -> ResponseStream:
    """Return the chunks of a JSON object with this content and these ``results``."""
    sections: list[Section] = [json.dumps(content).encode()[:-1] + b', "results": [']
    for number, result in enumerate(results):
        sections.append(b", " if number else b"")
        sections.append(
            result.blocks if isinstance(result, LargeGet) else json.dumps(result).encode()
        )
    sections.append(b"]}\n")
    return ResponseStream(context, sections)
