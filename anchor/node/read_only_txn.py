"""Evaluates a transaction without writes as a read, so that it needs no log entry.

All comparisons see one revision, even if the evaluation yields. The result is the one that the
state machine would return at that revision, with the same limits. As for any transaction, the
caller then reads the results of the ranges at the result's revision.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.event_loop.request_trace import current_requester
from anchor.fsm import (
    MAX_SCANNED_KEYS,
    AbortReason,
    Range,
    Result,
    Status,
    Transaction,
    key_range_of,
)
from anchor.fsm.apply.txn import MAX_SCANNED_BYTES, AbortError, matches
from anchor.fsm.commands import result_from_fields
from anchor.fsm.transaction import encode_counts
from anchor.node.consistency import Consistency
from anchor.node.reads.context import ReadContext
from anchor.replica.errors import Compacted

if TYPE_CHECKING:
    from anchor.fsm import Comparison
    from anchor.node.store import Store


def evaluate_read_only(
    store: Store, transaction: Transaction, consistency: Consistency, timeout_seconds: float
) -> Result:
    """Return the result of a transaction that has no puts or deletes. Raises a NodeError."""
    store.read(b"", consistency, timeout_seconds, current_requester.get())
    store.reads.authorize_reads(transaction)
    while True:
        context = ReadContext()
        try:
            result = _Evaluation(store, context).run(transaction)
        except Compacted:
            continue  # A compaction overtook it while it waited. Any later revision is as good.
        finally:
            context.close()
        if consistency is Consistency.STALE and result.abort_reason is AbortReason.FUTURE_REVISION:
            # This node may only be behind.
            return evaluate_read_only(store, transaction, Consistency.LINEARIZABLE, timeout_seconds)
        return result


class _Evaluation:
    """One attempt, at the store's current revision."""

    def __init__(self, store: Store, context: ReadContext) -> None:
        self._store = store
        self._context = context
        self._revision = store.state.revision
        self._counts: list[int] = []
        self._range_revisions: list[int] = []
        self._scanned_keys = self._scanned_bytes = 0

    def run(self, transaction: Transaction) -> Result:
        try:
            holds = self._choose(transaction)
            self._check_ranges()
        except AbortError as error:
            aborted = Status.ABORTED << 1, 0, 0, error.reason, self._revision, b""
            return result_from_fields(aborted)
        return Result(holds, 0, 0, 0, revision=self._revision, counts=encode_counts(self._counts))

    def _choose(self, transaction: Transaction) -> bool:
        """Select the branches, and record a count for each operation in them."""
        holds = all(map(self._holds, transaction.comparisons))
        for operation in transaction.success if holds else transaction.failure:
            position = len(self._counts)
            self._counts.append(0)
            if isinstance(operation, Transaction):
                self._counts[position] = self._choose(operation)
            elif isinstance(operation, Range):
                self._range_revisions.append(operation.revision)
            else:
                raise TypeError(f"a read-only transaction contains a {type(operation).__name__}")
        return holds

    def _check_ranges(self) -> None:
        for revision in self._range_revisions:
            if revision > self._revision:
                raise AbortError(AbortReason.FUTURE_REVISION)
            if 0 < revision < self._store.state.compacted:
                raise AbortError(AbortReason.COMPACTED)

    def _holds(self, comparison: Comparison) -> bool:
        self._context.maybe_yield()
        key_range, is_empty = key_range_of(comparison.key, comparison.range_end), True
        for _, record in self._store.reads.scan(key_range, self._revision, self._context).read():
            is_empty = False
            if comparison.range_end:
                self._scanned_keys += 1
                self._scanned_bytes += len(record)
                if self._scanned_keys > MAX_SCANNED_KEYS or self._scanned_bytes > MAX_SCANNED_BYTES:
                    raise AbortError(AbortReason.TOO_LARGE)
            if not matches(record, comparison):
                return False
        return not is_empty or matches(None, comparison)
