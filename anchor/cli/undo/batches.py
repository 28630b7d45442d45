"""Splits steps into transactions within a node's limits, and encodes them for ``POST /txn``."""

from __future__ import annotations

import json
from base64 import b64encode
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from anchor.cli.undo.plan import Step

    Json = Mapping[str, object]

MAX_OPERATIONS = 128
MAX_TRANSACTION_BYTES = 3 << 20
"""The limit on a transaction in the log. In base64, it is well within the limit on its JSON."""

# Upper bounds on what the log's encoding adds to the keys and values.
_STEP_OVERHEAD_BYTES = 40
_TRANSACTION_OVERHEAD_BYTES = 128


def batches(steps: Iterable[Step]) -> Iterator[list[Step]]:
    """Yield the steps in the fewest batches. A step that fits no transaction is a batch alone."""
    batch: list[Step] = []
    size_bytes = _TRANSACTION_OVERHEAD_BYTES
    for step in steps:
        size_bytes += _encoded_size(step)
        if batch and (len(batch) == MAX_OPERATIONS or size_bytes > MAX_TRANSACTION_BYTES):
            yield batch
            batch, size_bytes = [], _TRANSACTION_OVERHEAD_BYTES + _encoded_size(step)
        batch.append(step)
    if batch:
        yield batch


def fits(batch: Sequence[Step], guarded_prefix: bytes = b"") -> bool:
    """Return whether a batch is a valid transaction, with a condition on a prefix if given."""
    size_bytes = _TRANSACTION_OVERHEAD_BYTES + sum(map(_encoded_size, batch))
    if guarded_prefix:
        size_bytes += 2 * len(guarded_prefix) + _STEP_OVERHEAD_BYTES
    count = len(batch) + bool(guarded_prefix)
    return count <= MAX_OPERATIONS and size_bytes <= MAX_TRANSACTION_BYTES


def _encoded_size(step: Step) -> int:
    return len(step.key) + step.size_bytes + _STEP_OVERHEAD_BYTES  # the condition repeats the key


def transaction(batch: Sequence[Step], *more_conditions: Json) -> bytes:
    """Encode a batch. Text is in base64 too, because JSON escapes can be six times as long."""
    conditions = [{**_key("key", step.key), "mod_index": step.mod_index} for step in batch]
    operations = list(map(operation, batch))
    return json.dumps({"if": [*conditions, *more_conditions], "then": operations}).encode()


def operation(step: Step) -> Json:
    """Return the operation of a step."""
    if step.value is None:
        return deletion(step.key)
    return {**_key("put", step.key), "value": b64encode(step.value).decode(), "encoding": "base64"}


def deletion(key: bytes, *, is_prefix: bool = False) -> Json:
    """Return the operation that deletes a key or a prefix."""
    return {**_key("delete", key), "prefix": is_prefix}


def unmodified_since(prefix: bytes, revision: int) -> Json:
    """Return the condition that no existing key with a prefix was written after a revision."""
    return {**_key("key", prefix), "prefix": True, "mod_revision": {"<": revision + 1}}


def probe(operations: Iterable[Json]) -> bytes:
    """Encode a transaction that a node validates and authorizes, but that changes nothing.

    Without conditions, a transaction never takes its ``else`` branch.
    """
    return json.dumps({"else": list(operations)}).encode()


def _key(field: str, key: bytes) -> Json:
    return {field: b64encode(key).decode(), "key_encoding": "base64"}
