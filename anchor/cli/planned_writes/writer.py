"""Writes the pending steps of a plan, and stops at the first conflict.

The steps are split into transactions within a node's limits, and sent to ``POST /txn``.
"""

from __future__ import annotations

import json
import time
from base64 import b64encode
from itertools import islice
from typing import TYPE_CHECKING

from anchor.cli.planned_writes.plan import State
from anchor.cli.terminal.errors import print_error
from anchor.client import Compacted, PreconditionFailed, Refused
from anchor.client.core.backoff import MAX_BACKOFF_SECONDS, Delays
from anchor.conventions.effects import Effect
from anchor.reports.lines import show_key

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from anchor.cli.planned_writes.conflicts import Checker
    from anchor.cli.planned_writes.plan import Plan, Step
    from anchor.cli.planned_writes.runs import UndoableRun
    from anchor.client import Client

_GUARDED_ATTEMPTS = 3
"""Keys that expire are no conflict, but a write to one fails the condition on the whole prefix."""
_QUOTA_POLL_SECONDS = 0.25


class Writer:
    """Writes a plan. ``written`` counts the keys, and ``run`` has the revisions.

    A node over its quota rejects new data. With ``frees_quota``, a plan of several batches
    then writes its deletions first.
    """

    def __init__(
        self, client: Client, plan: Plan, checker: Checker, run: UndoableRun, *, frees_quota: bool
    ) -> None:
        self.written = 0
        self.run = run
        self._client = client
        self._plan = plan
        self._checker = checker
        self._guarded_attempts = 0
        self._frees_quota = frees_quota

    def write(self, on_progress: Callable[[int], None]) -> bool:
        """Return False after a conflict. ``on_progress`` gets byte counts. Raises ClientError."""
        is_atomic = len(list(islice(self._batches(), 2))) <= 1
        if not is_atomic:
            self._check_permissions()
            self._check_largest_value()
        elif self._checker.guarded_prefix:
            self._guarded_attempts = _GUARDED_ATTEMPTS
        self._checker.advance()
        try:
            return self._write_pending(on_progress)
        except Refused as error:
            if error.code != "quota_exceeded" or is_atomic or not self._frees_quota:
                raise
            if next(self._batches(only_deletions=True), None) is None:
                raise
        if not self._write_pending(on_progress, only_deletions=True):
            return False
        return self._write_once_below_quota(on_progress)

    def _write_once_below_quota(self, on_progress: Callable[[int], None]) -> bool:
        """Write the rest, and give the node until the timeout to measure its data again."""
        deadline = time.monotonic() + self._client.timeout
        delays = Delays(_QUOTA_POLL_SECONDS, MAX_BACKOFF_SECONDS)
        while True:
            try:
                return self._write_pending(on_progress)
            except Refused as error:
                if error.code != "quota_exceeded" or time.monotonic() >= deadline:
                    raise
            time.sleep(delays.next())

    def _write_pending(
        self, on_progress: Callable[[int], None], *, only_deletions: bool = False
    ) -> bool:
        """Return False after a conflict."""
        start = 0
        while not self._checker.has_conflicts():
            batch = next(self._batches(start, only_deletions=only_deletions), None)
            if batch is None:
                return True
            if self._write_batch(batch):
                start = batch[-1].number + 1
                on_progress(sum(step.size_bytes for step in batch))
            elif not self._may_retry(batch):
                break
        return False

    def _batches(self, start: int = 0, *, only_deletions: bool = False) -> Iterator[list[Step]]:
        steps = self._plan.steps(State.PENDING, start=start)
        return batches(step for step in steps if step.value is None or not only_deletions)

    def _check_permissions(self) -> None:
        """Raise Refused now if a later batch would be denied. Usually one request is enough."""
        if prefix := self._plan.common_prefix():
            try:
                self._client.txn_json(probe([deletion(prefix, is_prefix=True)]))
            except Refused as error:
                if error.code != "forbidden":
                    raise
            else:
                return
        for batch in self._batches():
            self._client.txn_json(probe(deletion(step.key) for step in batch))

    def _check_largest_value(self) -> None:
        """Raise Refused now if ``--max-value-bytes`` was lowered below one of the old values."""
        largest = max(self._plan.steps(State.PENDING), key=lambda step: len(step.value or b""))
        if largest.value and fits([largest]):
            try:
                self._client.txn_json(probe([operation(largest)]))
            except Refused as error:
                if error.code == "quota_exceeded" and self._frees_quota:
                    return  # the size is checked before the quota
                if error.code != "value_too_large":
                    raise
                detail = (
                    f"the old value of {show_key(largest.key)} has {len(largest.value)} bytes; "
                    f"{Effect.NONE.phrase('changed')}; raise --max-value-bytes on the nodes"
                )
                raise Refused(error.code, detail, error.status) from None

    def _write_batch(self, batch: Sequence[Step]) -> bool:
        """Return whether the batch's conditions held."""
        with self.run.sending():
            if (revision := self._send(batch)) is None:
                return False
            self.written += len(batch)
            self.run.record(revision)
        try:
            self._checker.advance(revision - 1)  # no request unless another client wrote
        except Compacted:
            # The old values are gone from the history too, so a second run could not finish.
            print_error("warning: the history was compacted; checking only the keys to be written")
        self._checker.revision = revision
        for step in batch:
            if self._plan.states[step.number] != State.CONFLICT:
                self._plan.states[step.number] = State.WRITTEN
        return True

    def _send(self, batch: Sequence[Step]) -> int | None:
        """Return the revision of the write, or None if a condition failed."""
        if not fits(batch):
            return self._put_large_value(batch[0])
        prefix = self._checker.guarded_prefix
        if self._guarded_attempts and fits(batch, prefix):
            guard = unmodified_since(prefix, self._checker.revision)
            try:
                return self._transact(transaction(batch, guard))
            except Refused as error:
                if error.code != "transaction_too_large":  # the prefix is too large to compare
                    raise
        self._guarded_attempts = 0
        return self._transact(transaction(batch))

    def _transact(self, transaction: bytes) -> int | None:
        outcome = self._client.txn_json(transaction, message=self.run.message)
        return int(outcome["revision"]) if outcome["succeeded"] else None

    def _put_large_value(self, step: Step) -> int | None:
        key, value = step.key, step.value or b""
        try:
            return self._client.put_if(
                key, value, step.mod_index, message=self.run.message
            ).revision
        except PreconditionFailed:
            return None

    def _may_retry(self, batch: Sequence[Step]) -> bool:
        """Find out why a condition failed, and return whether the next attempt would differ."""
        try:
            self._checker.advance()
        except Compacted:
            if self._find_changed_keys(batch):
                return False
            raise
        if self._guarded_attempts:
            self._guarded_attempts -= 1
            return True
        if any(self._plan.states[step.number] != State.PENDING for step in batch):
            return True
        if not self._checker.has_conflicts():  # the change was in a part that was compacted
            self._find_changed_keys(batch)
        return False

    def _find_changed_keys(self, batch: Sequence[Step]) -> bool:
        """Record the conflicts of a batch without the history, and return whether it has any."""
        for step in batch:
            entry = self._client.entry(step.key)
            if step.mod_index != (0 if entry is None else entry.mod_index):
                self._checker.add_conflict(step)
        return self._checker.has_conflicts()


if TYPE_CHECKING:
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
    value = {"value": b64encode(step.value).decode(), "encoding": "base64"}
    return {**_key("put", step.key), **value, **step.expiry}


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
