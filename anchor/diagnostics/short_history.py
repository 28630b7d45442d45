"""Finds out how far back the history reaches, and what fills one that a size limit cuts short.

Writes keep no counters for this. Each history record has the total size of those before it, so a
binary search finds the change at any byte offset. Evenly spaced offsets then sample the keys in
proportion to their bytes, with a bounded number of reads.
"""

from __future__ import annotations

import random
import re
import time
from collections import Counter
from contextlib import closing
from typing import TYPE_CHECKING, Any

from anchor.conventions.points import Point
from anchor.event_loop.yielding import yield_fairly
from anchor.fsm import KEY_PREFIX
from anchor.fsm.encoding.records import HISTORY_PREFIX
from anchor.fsm.mvcc.records import (
    decode_changes,
    decode_history_header,
    history_key,
    last_revision_of,
    revoked_session,
    whole_bytes,
)
from anchor.node.consistency import Consistency
from anchor.replica.errors import NodeError
from anchor.storage.state.view import StateView

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.dependencies import NodeDependencies
    from anchor.node.node import Node

SAMPLES = 32
SAMPLING_SECONDS = 1.0  # on a slow disk, fewer samples must do
MIN_KEY_SHARE = 0.2  # a key or prefix with less is not the cause
FULL_SHARE = 0.9  # of a limit, for the size and for the age

# Records are removed whole, so a full history can be this far below its limit, or half of it.
_LARGE_RECORD_BYTES = 4 << 20

_SEGMENT = re.compile(rb"[/:]*[^/:]*[/:]?")
_MAX_SEGMENTS = 16


def describe_history(node: Node, deps: NodeDependencies) -> dict[str, object]:
    """Return a report's fields about the history. Blocks the greenlet."""
    seconds, trimmed_at = _history_seconds(node), node.history_trimmer.trimmed_at
    return {
        "early_trim_age_seconds": None if trimmed_at is None else time.monotonic() - trimmed_at,
        "history_reach": {"seconds": seconds, "is_complete": deps.machine.compacted == 1},
        "history": None if seconds is None else _describe_short_history(node, deps, seconds),
    }


def _describe_short_history(
    node: Node, deps: NodeDependencies, seconds: float
) -> dict[str, object] | None:
    """Return the ``history`` field of a report, or None if the history is not cut short.

    A history that a client has compacted is short on purpose.
    """
    machine, limits = deps.machine, deps.history
    room_bytes = node.history_trimmer.max_bytes()
    limit_bytes = min(limits.kept_bytes or room_bytes, room_bytes)
    size_bytes = machine.history_bytes()
    full_bytes = max(limit_bytes / 2, FULL_SHARE * limit_bytes - _LARGE_RECORD_BYTES)
    if not machine.trimmed_history()[0] or 1000 * seconds >= FULL_SHARE * limits.kept_ms:
        return None
    machine.flush()
    with closing(StateView(deps.directory.state, lambda _: yield_fairly())) as view:
        first, last = machine.compacted + 1, machine.revision
        # The newest record may have pushed out all others.
        newest_bytes = len(_record_at(view, last)[1])
        if size_bytes + newest_bytes < full_bytes:
            return None
        keys = _sample_keys(view, min(first, last), last)
    name, share = busiest_prefix(keys)
    return {
        "seconds": seconds,
        "wanted_seconds": limits.kept_ms / 1000,
        "limit_bytes": limit_bytes,
        "is_disk_low": limit_bytes != limits.kept_bytes,
        "key": name.hex() if name else None,  # a key or a prefix
        "is_prefix": name not in keys,
        "share": share if name else None,
    }


def busiest_prefix(keys: Counter[bytes]) -> tuple[bytes, float]:
    """Return the prefix or key with the most samples and its share, or b"" if none stands out.

    A prefix grows by one segment as long as it keeps more than half of its samples.
    """
    prefix, share = b"", 0.0
    for _ in range(_MAX_SEGMENTS):
        children: Counter[bytes] = Counter()
        for key, count in keys.items():
            if key and key.startswith(prefix) and (segment := _SEGMENT.match(key, len(prefix))):
                children[key[: segment.end()]] += count
        child, count = max(children.items(), key=lambda item: item[1], default=(b"", 0))
        child_share = count / max(1, keys.total())
        if child_share < MIN_KEY_SHARE or child_share <= share / 2:
            break
        prefix, share = child, child_share
        if not prefix.endswith((b"/", b":")):
            break
    return prefix, share


def hide_unreadable_key(history: dict[str, Any] | None, may_read: Callable[[bytes], bool]) -> None:
    """Remove the key from the ``history`` field of a report, unless the caller may read it."""
    if history and history["key"] is not None and not may_read(bytes.fromhex(history["key"])):
        history["key"] = None


def _history_seconds(node: Node) -> float | None:
    """Return the age of the oldest change that can still be undone, if it is known."""
    state = node.store.state
    point = Point(min(state.compacted + 1, state.revision))
    try:
        oldest_ms = node.store.reads.resolve_point(point, Consistency.STALE, 1.0).time_ms
    except NodeError:
        return None
    return None if oldest_ms is None else max(0.0, time.time() - oldest_ms / 1000)


def _sample_keys(view: StateView, first: int, last: int) -> Counter[bytes]:
    """Count the keys at evenly spaced bytes of these revisions' records. Unknown ones are b""."""
    keys: Counter[bytes] = Counter()
    oldest, newest = _record_at(view, first)[1], _record_at(view, last)[1]
    if not oldest or not newest:
        return keys
    start = decode_history_header(oldest).bytes_before
    size_bytes = decode_history_header(newest).bytes_before + whole_bytes(newest) - start
    deadline = time.monotonic() + SAMPLING_SECONDS
    for sample in random.sample(range(SAMPLES), SAMPLES):
        offset = start + int(size_bytes * (sample + random.random()) / SAMPLES)  # noqa: S311
        record = _record_with(view, offset, first, last)
        changes = [] if revoked_session(record) else decode_changes(record)
        sizes = [len(each.stored_key) + len(each.previous or b"") for each in changes]
        stored_key = random.choices(changes, sizes)[0].stored_key if changes else b""  # noqa: S311
        keys[stored_key[len(KEY_PREFIX) :] if stored_key.startswith(KEY_PREFIX) else b""] += 1
        if time.monotonic() > deadline and keys.total() >= SAMPLES // 4:
            break
    return keys


def _record_with(view: StateView, offset: int, first: int, last: int) -> bytes:
    """Return the record, among those of these revisions, that holds the byte at ``offset``."""
    while True:
        yield_fairly()
        revision, record = _record_at(view, (first + last) // 2)
        header = decode_history_header(record)
        if offset < header.bytes_before:
            last = min(header.first_revision, (first + last) // 2) - 1
        elif offset >= header.bytes_before + whole_bytes(record):
            first = revision + 1
        else:
            return record
        if first > last:  # the offset is among the keys and tombstones between two records
            return record


def _record_at(view: StateView, revision: int) -> tuple[int, bytes]:
    """Return the first record that ends at or after a revision, behind its last revision."""
    for key, record in view.iterate(HISTORY_PREFIX, history_key(revision)):
        return last_revision_of(key), record
    return revision, b""
