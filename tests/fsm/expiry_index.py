"""Checks that the expiry index records are consistent with the keys."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from anchor.fsm.encoding.records import (
    ATTACHED_PREFIX,
    KEY_PREFIX,
    SESSION_PREFIX,
    TTL_QUEUE_PREFIX,
    decode_value,
)
from anchor.fsm.encoding.session_records import NO_KEYS, AttachedKeys, decode_attached


def check_expiry_index(records: Mapping[bytes, bytes]) -> None:
    """Check that exactly the expiring keys are indexed, and that sessions' totals are right."""
    index_keys: set[bytes] = set()
    attached: dict[bytes, AttachedKeys] = defaultdict(lambda: NO_KEYS)
    for stored_key, record in records.items():
        if not stored_key.startswith(KEY_PREFIX):
            continue
        expiry = decode_value(record).expiry
        if expiry is None:
            continue
        if expiry.ttl_ms:
            index_keys.add(TTL_QUEUE_PREFIX + expiry.due_ms.to_bytes(8, "big") + stored_key)
        else:
            index_keys.add(ATTACHED_PREFIX + expiry.session + stored_key)
            keys, size_bytes = attached[expiry.session]
            attached[expiry.session] = AttachedKeys(keys + 1, size_bytes + len(record))
    assert index_keys == {
        key for key in records if key.startswith((TTL_QUEUE_PREFIX, ATTACHED_PREFIX))
    }
    counted = {
        key[1:]: decode_attached(record)
        for key, record in records.items()
        if key.startswith(SESSION_PREFIX)
    }
    assert {full_id: each for full_id, each in counted.items() if each.keys} == dict(attached)
