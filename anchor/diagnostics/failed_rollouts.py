"""Finds the failed rollouts below ``rollouts/`` in the local state, for ``doctor`` and metrics.

A verdict depends on which of a rollout's records and prefixes the caller may read, as it does in
``GET /rollouts``. Callers who may read the same ones share it, until one of them changes.
"""

from __future__ import annotations

import math
import os
import re
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, Any

from anchor.conventions.rollouts import (
    BROKEN,
    CURRENT,
    PARTS,
    TURN,
    USUAL_PREFIX,
    Attempt,
    Status,
    parse_record,
    state_of,
)
from anchor.diagnostics import local_rollouts
from anchor.diagnostics.local_rollouts import Rollout, current_digest, range_of
from anchor.diagnostics.record_index import RecordIndex, has_changed
from anchor.event_loop.yielding import yielding
from anchor.security.permissions import (
    contains_key,
    contains_range,
    intersect_ranges,
    merge_ranges,
    prefix_range,
)

if TYPE_CHECKING:
    from anchor.conventions.rollout_causes import Snapshot
    from anchor.conventions.rollouts import AnyRecord
    from anchor.fsm import KeyRange
    from anchor.node.store import Store

MAX_RECORDS = 30_000  # A host has up to three: its status, its turn and its will.
_MAX_REASONS = 3  # for the pause of one rollout

type _Ranges = tuple[KeyRange, ...]
type _Verdict = dict[str, list[dict[str, object]]]
"""What one rollout adds to each list of a view."""


class RolloutSearch:
    """The ``failed``, ``paused`` and ``broken`` rollouts, and the numbers ``ok`` and ``total``."""

    def __init__(self) -> None:
        self.ranges: _Ranges = (prefix_range(USUAL_PREFIX),)
        self.is_truncated, self.expires = False, math.inf
        self._index = RecordIndex(USUAL_PREFIX, MAX_RECORDS, _may_be_record, _parse)
        self._rollouts: dict[bytes, _Shared] = {}
        self._digests: dict[str, str | None] = {}
        self._revision = -1  # of the digests

    def update(self, store: Store, revision: int) -> None:
        """Read the records and the prefixes that have changed."""
        index = self._index
        index.update(store, revision)
        rollouts = {}
        for root in yielding(sorted(index.groups)):
            if root in index.stale:
                if not (index.end and index.end.startswith(root)):  # Otherwise, it is incomplete.
                    rollouts[root] = _Shared.of(root, index.groups[root])
            elif root in self._rollouts:
                rollouts[root] = self._rollouts[root]
        prefixes = {p: r for each in yielding(rollouts.values()) for p, r in each.prefixes.items()}
        digests = self._read_digests(store, prefixes, revision)
        index.stale.clear()
        self._rollouts, self._digests, self._revision = rollouts, digests, revision
        self.is_truncated = index.end is not None or len(digests) < len(prefixes)

    def _read_digests(
        self, store: Store, prefixes: dict[str, KeyRange], revision: int
    ) -> dict[str, str | None]:
        wanted = dict(islice(prefixes.items(), local_rollouts.MAX_PREFIXES))
        has_any = has_changed(store, merge_ranges(wanted.values()), self._revision, revision)
        digests = {}
        for prefix, keys in yielding(wanted.items()):
            is_new = prefix not in self._digests
            if is_new or (has_any and has_changed(store, (keys,), self._revision, revision)):
                digests[prefix] = current_digest(store, prefix)
            else:
                digests[prefix] = self._digests[prefix]
        return digests

    def view(self, readable: _Ranges) -> dict[str, Any]:
        """Return the result for the readable records."""
        found: _Verdict = {"failed": [], "paused": [], "broken": [], "ok": [], "total": []}
        digests, within = self._digests, intersect_ranges(readable, self.ranges)
        for rollout in yielding(self._rollouts.values() if within else ()):
            for name, items in rollout.verdict(within, readable, digests).items():
                found[name] += items
        return found | {"ok": len(found["ok"]), "total": len(found["total"])}


@dataclass
class _Shared:
    """A rollout's records, which never change, and the verdicts that callers have needed."""

    root: bytes
    records: dict[bytes, AnyRecord | None]
    prefixes: dict[str, KeyRange]
    _verdicts: dict[object, tuple[object, _Verdict]] = field(default_factory=dict)

    @classmethod
    def of(cls, root: bytes, records: dict[bytes, AnyRecord | None]) -> _Shared:
        users = (each for each in yielding(records.values()) if isinstance(each, Status | Attempt))
        prefixes = sorted({prefix for each in users for prefix in each.prefixes})
        return cls(root, dict(records), {each: range_of(each) for each in yielding(prefixes)})

    def verdict(
        self, within: _Ranges, readable: _Ranges, digests: dict[str, str | None]
    ) -> _Verdict:
        own = intersect_ranges(within, (prefix_range(self.root),))
        if not own:
            return {}
        visible = {
            prefix: digests.get(prefix)
            for prefix, keys in yielding(self.prefixes.items())
            if contains_range(readable, keys)
        }
        permissions = own, *visible
        used, verdict = self._verdicts.get(permissions, (None, {}))
        if used != visible:
            records = (each for key, each in self.records.items() if contains_key(own, key))
            rollout = Rollout(
                self.root,
                records,
                lambda turn: turn not in self.records and contains_key(own, turn),
            )
            verdict = _decide(os.fsdecode(self.root[:-1]), rollout.snapshot(0, visible.get)[0])
            self._verdicts[permissions] = visible, verdict
        return verdict


def _decide(name: str, snapshot: Snapshot) -> _Verdict:
    named: dict[str, object] = {"name": name}
    verdict: _Verdict = {"total": [named] if snapshot.hosts else []}
    if host := snapshot.obstacle:
        return verdict | {"failed": [named | {"host": host.host, "state": host.state}]}
    if hosts := [each.host for each in yielding(snapshot.hosts) if each.state == BROKEN]:
        verdict["broken"] = [named | {"host": hosts[0], "others": len(hosts) - 1}]
    verdict["paused"] = [named | {"reason": each} for each in snapshot.pauses[:_MAX_REASONS]]
    verdict["ok"] = [named] if state_of(snapshot.hosts) == CURRENT else []
    return verdict


_may_be_record = re.compile(b"/(?:%b)" % b"|".join(PARTS)).search


def _parse(key: bytes, value: bytes) -> tuple[bytes, AnyRecord | None] | None:
    """Return the root and the record, which is None for a turn."""
    directory = key.rpartition(b"/")[0] + b"/"
    is_turn = directory.endswith(b"/" + TURN)
    return parse_record(key, value) or ((directory.removesuffix(TURN), None) if is_turn else None)
