"""A naive reference model of revisions, transactions and history that copies the whole state."""

from __future__ import annotations

import operator
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from anchor.fsm import (
    AbortReason,
    BumpRevision,
    Command,
    Compact,
    Comparison,
    DeleteRange,
    Expiry,
    KeyValue,
    Lifetime,
    Operation,
    Put,
    Range,
    Relation,
    Result,
    SetAccess,
    Status,
    Target,
    Transaction,
    Write,
)


@dataclass
class Model:
    """Keeps the full state at every revision."""

    keys: dict[bytes, KeyValue] = field(default_factory=dict)
    states: dict[int, dict[bytes, KeyValue]] = field(default_factory=dict)
    changes: list[tuple[int, bytes, KeyValue | None, KeyValue | None]] = field(default_factory=list)
    revision: int = 0
    compacted: int = 0
    index: int = 0
    lowest_etag: int = 0
    has_writes: bool = False  # true even if all keys were deleted since
    clock_ms: int = 0
    expired: set[int] = field(default_factory=set)  # the revisions at which keys expired
    sessions: dict[int, bytes] = field(default_factory=dict)  # session IDs by number
    access: dict[bytes, bytes] = field(default_factory=dict)
    access_version: int = 0

    @property
    def mod_index(self) -> int:
        """The ETag of the current entry's writes."""
        return max(self.index, self.lowest_etag)

    def choose_etag(self, *, is_unique: bool) -> None:
        """Let the current entry's ETag follow the revision, if it asks to and that has jumped."""
        self.lowest_etag = self.revision + 1 if is_unique and self.revision >= 10**9 else 0

    def enable_revisions(self, by_clock: int) -> None:
        """Enable revisions."""
        if not self.revision:
            self.bump_revision(self.index, by_clock)
            if not self.keys and not self.has_writes:
                self.revision = 1
            self.compacted = self.revision
            self.record_state()

    def bump_revision(self, known: int, by_clock: int) -> None:
        """Jump to an unused revision."""
        self.revision = by_clock if by_clock > known else known + 1_000_000_000

    def record_state(self) -> None:
        """Record the keys at the current revision."""
        self.states[self.revision] = dict(self.keys)

    def expire(self, keys: Iterable[bytes]) -> None:
        """Expire these keys at one revision."""
        self.revision += 1
        self.expired.add(self.revision)
        for key in sorted(keys):
            self.put(key, None, self.revision)
        self.record_state()

    def compute_expiry(self, lifetime: Lifetime, before: KeyValue | None) -> Expiry:
        """Return a key's expiry. Its queue position stays unless that would be too late."""
        if lifetime.session:
            number = int.from_bytes(lifetime.session[:8], "big")
            return Expiry(session=self.sessions.get(number, lifetime.session))
        expires_at_ms = self.clock_ms + lifetime.ttl_ms
        due_ms = before.expiry.due_ms if before and before.expiry else 0
        return Expiry(lifetime.ttl_ms, self.clock_ms, min(due_ms or expires_at_ms, expires_at_ms))

    def put(
        self, key: bytes, value: bytes | None, revision: int, lifetime: Lifetime | None = None
    ) -> int:
        """Put or delete a key and return its version."""
        before = self.keys.get(key)
        if value is None:
            after = None
            self.keys.pop(key, None)
        else:
            first = (self.mod_index, revision) if before is None else (before[1], before[4])
            version = 1 if before is None else before.version + 1
            expiry = None if lifetime is None else self.compute_expiry(lifetime, before)
            after = KeyValue(value, first[0], self.mod_index, version, first[1], revision, expiry)
            self.keys[key] = after
        if before or after:
            self.changes.append((revision, key, after, before))
        return after.version if after else 0

    def write_without_revisions(self, commands: Iterable[Command]) -> None:
        """Write before revisions are enabled, using log indexes as revisions."""
        for command in commands:
            if isinstance(command, Write):
                self.put(command.key, command.value, self.index)
        self.changes.clear()

    def within(self, key: bytes, range_end: bytes) -> list[bytes]:
        """Return the existing keys in a range."""
        if not range_end:
            return [key] if key in self.keys else []
        return sorted(
            each for each in self.keys if key <= each and (range_end == b"\0" or each < range_end)
        )

    def execute(self, command: Command) -> Result | None:
        """Execute a command. Return its result, or None if the model does not predict one."""
        if isinstance(command, Write):
            return self.write(command)
        if isinstance(command, Transaction):
            return self.transact(command)
        if isinstance(command, SetAccess):
            return self.set_access(command)
        if isinstance(command, Compact):
            self.compacted = max(self.compacted, min(command.revision, self.revision))
        elif isinstance(command, BumpRevision):
            self.bump_revision(self.revision, command.by_clock)
            self.compacted = self.revision
            self.record_state()
        return None

    def set_access(self, command: SetAccess) -> Result:
        """Update the access records if the command has the current version."""
        if command.version != self.access_version:
            status, index = Status.CONDITION_FAILED, 0
        else:
            status, index = Status.DONE, self.index
            self.access_version += 1
            self.access |= dict(command.changes)
            self.access = {name: record for name, record in self.access.items() if record}
        version = self.access_version
        return Result(
            existed=False,
            create_index=0,
            mod_index=index,
            version=version,
            status=status,
            revision=self.revision,
        )

    def write(self, write: Write) -> Result:
        """Write a key."""
        existed = write.key in self.keys
        if write.value is not None or existed:
            self.revision += 1
        version = self.put(write.key, write.value, self.revision, write.lifetime)
        self.record_state()
        current = self.keys.get(write.key)
        create_index = current.create_index if current else 0
        return Result(existed, create_index, self.mod_index, version, revision=self.revision)

    def transact(self, transaction: Transaction) -> Result:
        """Execute a transaction atomically."""
        steps: list[bool | Operation] = []
        holds = self.choose(transaction, steps)
        for step in sorted(steps, key=lambda step: isinstance(step, Range)):
            reason = self.abort_reason(step)
            if reason is not None:
                return Result(
                    existed=False,
                    create_index=0,
                    mod_index=0,
                    version=reason,
                    status=Status.ABORTED,
                    revision=self.revision,
                )
        known = len(self.changes)
        counts = [self.execute_step(step, self.revision + 1) for step in steps]
        self.revision += len(self.changes) > known
        self.record_state()
        result = Result(holds, 0, self.mod_index, 0, revision=self.revision)
        return result._replace(counts=b"".join(count.to_bytes(8, "big") for count in counts))

    def choose(self, transaction: Transaction, steps: list[bool | Operation]) -> bool:
        """Select the branches before any operation runs."""
        holds = all(map(self.holds, transaction.comparisons))
        for operation in transaction.success if holds else transaction.failure:
            if isinstance(operation, Transaction):
                inner: list[bool | Operation] = []
                steps.append(self.choose(operation, inner))
                steps += inner
            else:
                steps.append(operation)
        return holds

    def holds(self, comparison: Comparison) -> bool:
        """Return whether the comparison holds for all keys in its range."""
        relation = {
            Relation.EQUAL: operator.eq,
            Relation.GREATER: operator.gt,
            Relation.LESS: operator.lt,
            Relation.NOT_EQUAL: operator.ne,
        }[comparison.relation]
        keys = self.within(comparison.key, comparison.range_end) or [b"nobody"]
        for key in keys:
            current = self.keys.get(key)
            found: Any = 0
            if current is not None:
                found = {
                    Target.VERSION: current.version,
                    Target.CREATE_REVISION: current.create_revision,
                    Target.MOD_REVISION: current.mod_revision,
                    Target.MOD_INDEX: current.mod_index,
                    Target.VALUE: current.value,
                    Target.LEASE: current.expiry.lease if current.expiry else 0,
                }[comparison.target]
            elif comparison.target is Target.VALUE:
                return False
            if not relation(found, comparison.operand):
                return False
        return True

    def abort_reason(self, step: bool | Operation) -> AbortReason | None:  # noqa: FBT001 - a step
        """Return why the step aborts the transaction, or None."""
        if isinstance(step, Put) and step.value is None and step.key not in self.keys:
            return AbortReason.NO_VALUE
        if isinstance(step, Range) and step.revision > self.revision:
            return AbortReason.FUTURE_REVISION
        if isinstance(step, Range) and 0 < step.revision < self.compacted:
            return AbortReason.COMPACTED
        return None

    def execute_step(self, step: bool | Operation, revision: int) -> int:  # noqa: FBT001 - a step
        """Execute a step and return its count."""
        if isinstance(step, Put):
            value = self.keys[step.key].value if step.value is None else step.value
            return self.put(step.key, value, revision, step.lifetime)
        if isinstance(step, DeleteRange):
            keys = self.within(step.key, step.range_end)[: step.limit or None]
            for key in keys:
                self.put(key, None, revision)
            return len(keys)
        return int(step is True)
