"""Executes transactions atomically.

The branch is chosen and all of its operations are checked before the first one runs. Range
operations read nothing here: the node that received the request reads them later from the history.
"""

from __future__ import annotations

import operator
from typing import TYPE_CHECKING, Any, TypeAlias

from anchor.fsm.apply.expiry import KeysThatEnd
from anchor.fsm.commands import EXISTED, Ends, Impossible, Status
from anchor.fsm.encoding.records import KEY_PREFIX, Ending, ending_of, ends, unpack_header, value_of
from anchor.fsm.transaction import (
    MOST_KEYS,
    Comparison,
    DeleteRange,
    Range,
    Relation,
    Store,
    Target,
    Transaction,
    encode_counts,
    span_of,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.fsm.apply.context import EntryContext
    from anchor.fsm.apply.history import HistoryDraft
    from anchor.fsm.apply.kv import ValuesDraft
    from anchor.fsm.apply.sessions import Sessions
    from anchor.fsm.commands import ResultFields

MOST_BYTES = 16 << 20
"""The most record bytes that one transaction may scan or delete."""

_COMPARE: dict[Relation, Callable[[Any, Any], bool]] = {
    Relation.EQUAL: operator.eq,
    Relation.GREATER: operator.gt,
    Relation.LESS: operator.lt,
    Relation.NOT_EQUAL: operator.ne,
}
# The position of each comparison target in a value header.
_PLACES = {
    Target.MOD_INDEX: 1,
    Target.VERSION: 2,
    Target.CREATE_REVISION: 3,
    Target.MOD_REVISION: 4,
}
_ABSENT = 0, 0, 0, 0, 0

Step: TypeAlias = "bool | Store | Range | dict[bytes, bytes]"
"""The branch that a nested transaction took, an operation, or records to delete by stored key."""


class ImpossibleError(Exception):
    """The transaction must be aborted without any effect."""

    def __init__(self, why: Impossible) -> None:
        super().__init__(why.name)
        self.why = why


class Transactions:
    """Executes transactions against the staged keys."""

    def __init__(self, values: ValuesDraft, history: HistoryDraft, sessions: Sessions) -> None:
        self._values = values
        self._history = history
        self._sessions = sessions

    def write(self, transaction: Transaction, context: EntryContext) -> ResultFields:
        """Execute a transaction and return its result."""
        values = self._values
        plan = _Plan(values, self._history)
        try:
            holds = plan.choose(transaction)
            # If several errors apply, etcd reports the first in this order.
            plan.check_stores()
            self._check_ends(plan.steps)
            plan.check_ranges()
        except ImpossibleError as error:
            return Status.IMPOSSIBLE << 1, 0, 0, error.why, values.revision, b""
        values.begin_together()
        try:
            counts = [self._do(step, context) for step in plan.steps]
        finally:
            values.end_together()
        flags = EXISTED if holds else 0
        return flags, 0, context.index, 0, values.revision, encode_counts(counts)

    def _do(self, step: Step, context: EntryContext) -> int:
        values = self._values
        if isinstance(step, Store):
            key, value = step[:2]
            if value is None:
                value = value_of(values.record(KEY_PREFIX + key) or b"")
            by = self._ends_of(step)
            if by is not None:
                return values.write_ending((key, value, None, None), by, context)[3]
            return values.write((key, value, None, None), context)[3]
        if isinstance(step, dict):
            values.delete_many(step, context)
            return len(step)
        return int(step is True)

    def _check_ends(self, steps: list[Step]) -> None:
        """Raise AbortError if a put's session does not exist or is full."""
        wanted = []
        for step in steps:
            if isinstance(step, Store) and (by := self._ends_of(step)) is not None:
                value = step.value
                if value is None:
                    value = value_of(self._values.record(KEY_PREFIX + step.key) or b"")
                wanted.append((step.key, len(value), by))
        if wanted and (why := KeysThatEnd(self._values, self._sessions).refusal(wanted)):
            raise ImpossibleError(why)

    def _ends_of(self, store: Store) -> Ends | None:
        """Return the lifetime that the key has after the put, or None if it is permanent."""
        if not store.keeps_ends:
            return self._sessions.with_whole_id(store.ends)
        record = self._values.record(KEY_PREFIX + store.key)
        if record is None or not ends(record):
            return None
        ending = ending_of(record)
        return Ends(ending.ttl_ms, ending.session)


class _Plan:
    """The operations that a transaction will run, determined before any of them does."""

    def __init__(self, values: ValuesDraft, history: HistoryDraft) -> None:
        self._values = values
        self._history = history
        self.steps: list[Step] = []
        self._doomed: set[bytes] = set()
        self._looked_at = self._passed_bytes = 0

    def choose(self, transaction: Transaction) -> bool:
        """Select the branches, with all comparisons seeing the state before the transaction."""
        holds = all(map(self._holds, transaction.comparisons))
        for operation in transaction.success if holds else transaction.failure:
            if isinstance(operation, Transaction):
                place = len(self.steps)
                self.steps.append(False)
                self.steps[place] = self.choose(operation)
            elif isinstance(operation, DeleteRange):
                self.steps.append(self._to_delete(operation))
            else:
                self.steps.append(operation)
        return holds

    def check_stores(self) -> None:
        """Raise AbortError if a put keeps the value or lifetime of a key that does not exist."""
        for store in [step for step in self.steps if isinstance(step, Store)]:
            keeps = store.value is None or store.keeps_ends
            if keeps and self._values.record(KEY_PREFIX + store.key) is None:
                raise ImpossibleError(Impossible.NO_VALUE)

    def check_ranges(self) -> None:
        """Raise AbortError if a range reads a compacted or future revision."""
        for step in self.steps:
            if isinstance(step, Range) and step.revision:
                if step.revision > self._values.revision:
                    raise ImpossibleError(Impossible.FUTURE_REVISION)
                if step.revision < self._history.compacted:
                    raise ImpossibleError(Impossible.COMPACTED)

    def _holds(self, comparison: Comparison) -> bool:
        if not comparison.range_end:
            return _matches(self._values.record(KEY_PREFIX + comparison.key), comparison)
        found = False
        for _, record in self._within(comparison.key, comparison.range_end):
            found = True
            if not _matches(record, comparison):
                return False
        return found or _matches(None, comparison)

    def _to_delete(self, operation: DeleteRange) -> dict[bytes, bytes]:
        """Return the records, by stored key, that exist and that no earlier operation deletes."""
        key, range_end, limit = operation
        found: dict[bytes, bytes] = {}
        if not range_end:
            stored_key = KEY_PREFIX + key
            record = None if stored_key in self._doomed else self._values.record(stored_key)
            if record is not None:
                found[stored_key] = record
        else:
            before_bytes = self._passed_bytes
            for stored_key, record in self._within(key, range_end):
                if stored_key not in self._doomed:
                    found[stored_key] = record
                # A client that sets a limit deletes in pages, so a shorter page is acceptable.
                if limit and (
                    len(found) == limit or self._passed_bytes - before_bytes > MOST_BYTES // 2
                ):
                    break
        self._doomed.update(found)
        return found

    def _within(self, key: bytes, range_end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the stored keys and records of a range, as far as one command may read them."""
        start, end = span_of(key, range_end)
        stored_end = None if end is None else KEY_PREFIX + end
        for item in self._values.iterate(KEY_PREFIX, KEY_PREFIX + start):
            if stored_end is not None and item[0] >= stored_end:
                return
            self._looked_at += 1
            self._passed_bytes += len(item[1])
            if self._looked_at > MOST_KEYS or self._passed_bytes > MOST_BYTES:
                raise ImpossibleError(Impossible.TOO_LARGE)
            yield item


def _matches(record: bytes | None, comparison: Comparison) -> bool:
    _, target, relation, wanted, _ = comparison
    if target is Target.VALUE:
        return record is not None and _COMPARE[relation](value_of(record), wanted)
    if target is Target.LEASE:
        ending = Ending() if record is None or not ends(record) else ending_of(record)
        return _COMPARE[relation](ending.lease, wanted)
    header = _ABSENT if record is None else unpack_header(record)
    return _COMPARE[relation](header[_PLACES[target]], wanted)
