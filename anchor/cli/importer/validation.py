"""Checks converted lines and transactions with the node's own parsers, before they are sent."""

from __future__ import annotations

import json
from collections import deque
from typing import TYPE_CHECKING, NamedTuple

from anchor.api.http.key_json import text_to_bytes
from anchor.api.http.responses import Problem
from anchor.api.http.strict_json import decode_json
from anchor.api.kv.ndjson import NdjsonReader
from anchor.api.kv.transaction_parser import TransactionParser
from anchor.api.limits import Limits
from anchor.conventions.defaults import MAX_VALUE_BYTES_LIMIT
from anchor.formats.text import ImportFormatError

if TYPE_CHECKING:
    from collections.abc import Iterable

LARGE_VALUE_BYTES = 1 << 20
"""No version of the node has a lower default for ``--max-value-bytes``."""

_LIMITS = Limits(max_value_bytes=MAX_VALUE_BYTES_LIMIT)


class LargeValue(NamedTuple):
    """A value that a node may reject, depending on its configuration."""

    size_bytes: int
    number: int
    key: bytes


def validate(blocks: Iterable[bytes], unit: str) -> LargeValue | None:
    """Parse blocks of JSON lines, and return the largest value above ``LARGE_VALUE_BYTES``.

    Raises ImportFormatError for a line that every node would reject.
    """
    reader = NdjsonReader(_LIMITS)
    largest: list[LargeValue] = []
    for block in blocks:
        first = reader.count + 1
        try:
            deque(reader.read(block), maxlen=0)
        except Problem as problem:
            reason = problem.reason
            if problem.other_format:  # The node's advice would recommend this very command.
                advice = "import each format separately"
                reason = f"{problem.other_format}, unlike the start of the file; {advice}"
            raise ImportFormatError(f"{unit} {problem.extra['line']}: {reason}") from None
        if len(block) > LARGE_VALUE_BYTES:
            largest = sorted([*largest, *_large_values(block, first)])[-1:]
    return largest[0] if largest else None


def transaction_error(body: bytes) -> str | None:
    """Return why every node would reject a transaction, or None."""
    try:
        TransactionParser(_LIMITS).parse(decode_json(body))
    except Problem as problem:
        return str(problem)
    return None


def _large_values(block: bytes, first: int) -> Iterable[LargeValue]:
    for number, line in enumerate(block.split(b"\n"), first):
        if len(line) > LARGE_VALUE_BYTES and line.rstrip().endswith(b"}"):
            fields = json.loads(line.decode("utf-8-sig"))
            size_bytes = len(text_to_bytes(fields.get("value", ""), fields.get("encoding")))
            if size_bytes > LARGE_VALUE_BYTES:
                key = text_to_bytes(fields["key"], fields.get("key_encoding"))
                yield LargeValue(size_bytes, number, key)
