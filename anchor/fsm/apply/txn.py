"""Executes transactions atomically.

The branch is chosen and all of its operations are checked before the first one runs. Range
operations read nothing here: the node that received the request reads them later from the history.
"""

from __future__ import annotations

import operator
from typing import TYPE_CHECKING, Any

from anchor.fsm.apply.expiry import ExpiringKeys
from anchor.fsm.commands import (
    EXISTED,
    RESULT_VERSION,
    AbortReason,
    Status,
)
from anchor.fsm.encoding.records import (
    KEY_PREFIX,
    Expiry,
    expires,
    expiry_of,
    unpack_header,
    value_of,
)
from anchor.fsm.store import ITEM_RECORD
from anchor.fsm.transaction import (
    MAX_SCANNED_KEYS,
    Comparison,
    DeleteRange,
    Put,
    Range,
    Relation,
    Target,
    Transaction,
    encode_counts,
    key_range_of,
)
from anchor.fsm.write_options import Lifetime

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.fsm.apply.context import EntryContext
    from anchor.fsm.apply.history import StagedHistory
    from anchor.fsm.apply.kv import StagedKv
    from anchor.fsm.apply.sessions import Sessions
    from anchor.fsm.commands import ResultFields
    from anchor.fsm.transaction import Operation

MAX_SCANNED_BYTES = 16 << 20
"""The most record bytes that one transaction may scan or delete."""

_COMPARE: dict[Relation, Callable[[Any, Any], bool]] = {
    Relation.EQUAL: operator.eq,
    Relation.GREATER: operator.gt,
    Relation.LESS: operator.lt,
    Relation.NOT_EQUAL: operator.ne,
}
# The position of each comparison target in a value header.
_HEADER_POSITIONS = {
    Target.MOD_INDEX: 1,
    Target.VERSION: 2,
    Target.CREATE_REVISION: 3,
    Target.MOD_REVISION: 4,
}
_ABSENT = 0, 0, 0, 0, 0

type Step = Put | dict[bytes, bytes] | int
"""A put, the records to delete by stored key, or the result of a range or a nested transaction."""


class AbortError(Exception):
    """The transaction must be aborted without any effect."""

    def __init__(self, reason: AbortReason) -> None:
        super().__init__(reason.name)
        self.reason = reason


class TransactionExecutor:
    """Executes transactions against the staged keys."""

    def __init__(self, kv: StagedKv, history: StagedHistory, sessions: Sessions) -> None:
        self._kv = kv
        self._history = history
        self._sessions = sessions
        self._expiring_keys = ExpiringKeys(kv, history, sessions)

    def write(self, transaction: Transaction, context: EntryContext) -> ResultFields:
        """Execute a transaction and return its result."""
        kv = self._kv
        comparisons, success, failure, _ = transaction
        if len(comparisons) == 1 == len(success):
            result = self._swap(comparisons[0], success[0], failure, context)
            if result is not None:
                return result
        plan = _Plan(kv, self._sessions)
        try:  # If several errors apply, etcd reports the first in this order.
            holds = plan.choose(transaction)
            if plan.puts_to_check:
                self._check_puts(plan.puts_to_check, context)
            for revision in plan.read_revisions:
                self._check_revision(revision)
        except AbortError as error:
            return Status.ABORTED << 1, 0, 0, error.reason, kv.revision, b""
        counts = self._execute(plan.steps, context)
        flags = EXISTED if holds else 0
        return flags, 0, context.mod_index, 0, kv.revision, encode_counts(counts)

    def _swap(
        self,
        comparison: Comparison,
        put: Operation,
        failure: tuple[Operation, ...],
        context: EntryContext,
    ) -> ResultFields | None:
        """Put a key if a comparison of that key holds, or else read. None means a plan is needed.

        This is what most transactions do, and it needs neither a plan nor a second lookup.
        """
        if type(put) is not Put:
            return None
        key, value, lifetime, keeps_lifetime = put
        if value is None or keeps_lifetime or key != comparison.key or comparison.range_end:
            return None
        record = _compared_record(self._kv, comparison)
        if not matches(record, comparison):
            for each in failure:
                if type(each) is not Range or each.revision:
                    return None
            return 0, 0, context.mod_index, 0, self._kv.revision, encode_counts([0] * len(failure))
        kv, stored_key = self._kv, KEY_PREFIX + key
        if lifetime and (lifetime := self._sessions.with_full_id(lifetime)):
            if self._expiring_keys.abort_reason([(key, len(value), lifetime)], context):
                return None
            record = kv.record(stored_key)  # The history takes a stub, not the compared value.
        version = kv.replace(stored_key, record, value, None, context, lifetime)[RESULT_VERSION]
        return EXISTED, 0, context.mod_index, 0, kv.revision, encode_counts([version])

    def _execute(self, steps: list[Step], context: EntryContext) -> list[int]:
        """Run the steps at one revision, and return the result of each."""
        kv, counts = self._kv, []
        kv.begin_shared_revision()
        for step in steps:
            if isinstance(step, Put):
                key, value, lifetime, keeps_lifetime = step
                if value is None:
                    value = self._value_of(key)
                if keeps_lifetime:
                    lifetime = self._lifetime_of(key)
                stored_key = KEY_PREFIX + key
                previous = kv.record(stored_key)
                result = kv.replace(stored_key, previous, value, None, context, lifetime)
                counts.append(result[RESULT_VERSION])
            elif isinstance(step, int):
                counts.append(step)
            else:
                kv.delete_many(step, context)
                counts.append(len(step))
        kv.end_shared_revision()
        return counts

    def _check_puts(self, puts: list[Put], context: EntryContext) -> None:
        """Raise AbortError if a put needs a missing key, or its session is missing or full."""
        expiring = []
        for key, value, new_lifetime, keeps_lifetime in puts:
            needs_key = value is None or keeps_lifetime
            if needs_key and self._kv.record(KEY_PREFIX + key) is None:
                raise AbortError(AbortReason.NO_VALUE)
            lifetime = self._lifetime_of(key) if keeps_lifetime else new_lifetime
            if lifetime is not None:
                value_bytes = len(self._value_of(key) if value is None else value)
                expiring.append((key, value_bytes, lifetime))
        if reason := self._expiring_keys.abort_reason(expiring, context):
            raise AbortError(reason)

    def _check_revision(self, revision: int) -> None:
        """Raise AbortError if a range cannot read this revision."""
        if revision > self._kv.revision:
            raise AbortError(AbortReason.FUTURE_REVISION)
        if revision < self._history.compacted:
            raise AbortError(AbortReason.COMPACTED)

    def _value_of(self, key: bytes) -> bytes:
        return value_of(self._kv.whole_record(KEY_PREFIX + key) or b"")

    def _lifetime_of(self, key: bytes) -> Lifetime | None:
        """Return the lifetime of a key, or None if it is permanent."""
        record = self._kv.record(KEY_PREFIX + key)
        if record is None or not expires(record):
            return None
        expiry = expiry_of(record)
        return Lifetime(expiry.ttl_ms, expiry.session)


class _Plan:
    """The operations that a transaction will run, determined before any of them does."""

    # These defaults spare most transactions the assignments.
    _scanned_keys = _scanned_bytes = 0

    def __init__(self, kv: StagedKv, sessions: Sessions) -> None:
        self._kv = kv
        self._sessions = sessions
        self.steps: list[Step] = []
        self.puts_to_check: list[Put] = []  # those that depend on a key or have a lifetime
        self.read_revisions: list[int] = []  # of the ranges that name one
        self._deleted: set[bytes] = set()

    def choose(self, transaction: Transaction) -> bool:
        """Select the branches, with all comparisons seeing the state before the transaction."""
        steps, holds = self.steps, self._all_hold(transaction.comparisons)
        for operation in transaction.success if holds else transaction.failure:
            if isinstance(operation, Put):
                put = operation
                key, value, lifetime, keeps_lifetime = put
                if value is None or lifetime or keeps_lifetime:
                    lifetime = self._sessions.with_full_id(lifetime)
                    put = Put(key, value, lifetime, keeps_lifetime)
                    self.puts_to_check.append(put)
                steps.append(put)
            elif isinstance(operation, Range):
                if operation.revision:
                    self.read_revisions.append(operation.revision)
                steps.append(0)
            elif isinstance(operation, DeleteRange):
                steps.append(self._to_delete(operation))
            else:
                position = len(steps)
                steps.append(0)
                steps[position] = int(self.choose(operation))
        return holds

    def _all_hold(self, comparisons: tuple[Comparison, ...]) -> bool:
        for comparison in comparisons:
            if comparison.range_end:
                holds = self._holds_in_range(comparison)
            else:
                holds = matches(_compared_record(self._kv, comparison), comparison)
            if not holds:
                return False
        return True

    def _holds_in_range(self, comparison: Comparison) -> bool:
        found = False
        for _, record in self._scan(comparison.key, comparison.range_end):
            found = True
            if not matches(record, comparison):
                return False
        return found or matches(None, comparison)

    def _to_delete(self, operation: DeleteRange) -> dict[bytes, bytes]:
        """Return the records, by stored key, that exist and that no earlier operation deletes."""
        key, range_end, limit = operation
        found: dict[bytes, bytes] = {}
        if not range_end:
            stored_key = KEY_PREFIX + key
            record = None if stored_key in self._deleted else self._kv.record(stored_key)
            if record is not None:
                found[stored_key] = record
        else:
            before_bytes = self._scanned_bytes
            for stored_key, record in self._scan(key, range_end):
                if stored_key not in self._deleted:
                    found[stored_key] = record
                # A client that sets a limit deletes in pages, so a shorter page is acceptable.
                if limit and (
                    len(found) == limit
                    or self._scanned_bytes - before_bytes > MAX_SCANNED_BYTES // 2
                ):
                    break
        self._deleted.update(found)
        return found

    def _scan(self, key: bytes, range_end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the stored keys and records of a range, as far as one command may read them."""
        start, end = key_range_of(key, range_end)
        stored_end = None if end is None else KEY_PREFIX + end
        for item in self._kv.iterate(KEY_PREFIX, KEY_PREFIX + start, stored_end):
            self._scanned_keys += 1
            self._scanned_bytes += len(item[ITEM_RECORD])
            if self._scanned_keys > MAX_SCANNED_KEYS or self._scanned_bytes > MAX_SCANNED_BYTES:
                raise AbortError(AbortReason.TOO_LARGE)
            yield item


def _compared_record(kv: StagedKv, comparison: Comparison) -> bytes | None:
    """Return the record of a comparison's key, with a large value only if that is compared."""
    read = kv.whole_record if comparison.target is Target.VALUE else kv.record
    return read(KEY_PREFIX + comparison.key)


def matches(record: bytes | None, comparison: Comparison) -> bool:
    """Return whether a comparison holds for a key's record, which is None if it is absent."""
    _, target, relation, operand, _ = comparison
    position = _HEADER_POSITIONS.get(target)
    if position is not None:
        header = _ABSENT if record is None else unpack_header(record)
        return _COMPARE[relation](header[position], operand)
    if target is Target.VALUE:
        return record is not None and _COMPARE[relation](value_of(record), operand)
    expiry = Expiry() if record is None or not expires(record) else expiry_of(record)
    return _COMPARE[relation](expiry.lease, operand)
