"""Replays archived log entries on the state of a backup.

A replay gives the same keys, sessions, access records and digest as the original, although a backup
omits some records:

- The history decides nothing from protocol 5 on. Only the compaction revision does, which the
  backup's header has and :func:`set_compacted` puts back.
- The keys of ended sessions are hidden from all commands anyway.
- Access records are opaque, and their version is in the backup.

A replay keeps either no history or all of it, whatever the entries say, and tracks the compaction
revision only as a number. It can stop at any revision, also within an entry.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from anchor.fsm.apply.batch import StagedEntries
from anchor.fsm.apply.expiry import ExpiringKeys
from anchor.fsm.apply.history import StagedHistory
from anchor.fsm.encoding.records import APPLIED_KEY, decode_applied, encode_applied
from anchor.fsm.machine import StateMachine

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.fsm.apply.batch import AppliedEntry
    from anchor.fsm.apply.context import EntryContext
    from anchor.fsm.apply.kv import StagedKv
    from anchor.fsm.apply.sessions import Sessions
    from anchor.fsm.commands import Compact, ResultFields, SessionResult
    from anchor.fsm.encoding.batches import Batch
    from anchor.fsm.encoding.records import AppliedState
    from anchor.fsm.store import StateStore

NO_LIMIT = 2**64
"""A revision or index that no log reaches."""

# Entries are staged in groups. Larger ones would slow down scans, which sort the staged changes.
GROUP_ENTRIES, GROUP_BYTES = 200, 4 << 20


def set_compacted(store: StateStore, revision: int) -> None:
    """Overwrite the compaction revision of a store that has applied an entry."""
    applied = decode_applied(store.get(APPLIED_KEY) or b"")
    store.write({APPLIED_KEY: encode_applied(applied._replace(compacted=revision))})


class ReplayMachine(StateMachine):
    """A state machine for a replay. The store is current after each call.

    It keeps no recent changes, so read the history from the store.
    """

    def __init__(self, store: StateStore, *, keeps_history: bool = False) -> None:
        super().__init__(store)
        self._staged_type = partial(_ReplayedEntries, keeps_history=keeps_history)
        self._last_revision = NO_LIMIT
        self.limit_apply(GROUP_BYTES)

    def replay(self, entries: Sequence[AppliedEntry], last_revision: int = NO_LIMIT) -> int:
        """Apply entries until one has made ``last_revision`` or would exceed it; count them."""
        self._last_revision = last_revision
        done, end = 0, len(entries)
        while done < end:
            try:
                done += len(self.apply(entries[done : min(end, done + GROUP_ENTRIES)]))
            except _ExceededError as error:
                end = done + error.position
            while self.purge():
                pass
        return done

    def replay_part(self, entry: AppliedEntry, last_revision: int) -> None:
        """Apply an entry until it has made ``last_revision``. No other entry may follow."""
        self._staged_type = partial(_CutEntry, last_revision=last_revision)
        self.replay([entry])

    def _extend(self, staged: StagedEntries, entries: Sequence[AppliedEntry]) -> None:
        for position, entry in enumerate(entries):
            if staged.history.work_bytes > self._max_apply_bytes:
                return
            if staged.revision >= self._last_revision:
                raise _ExceededError(position)
            staged.append(entry)
            if staged.revision > self._last_revision:
                raise _ExceededError(position)


class _ExceededError(Exception):
    """The entry at this position of a group lies beyond the last revision, at least in part."""

    def __init__(self, position: int) -> None:
        super().__init__(position)
        self.position = position


class _ReplayedHistory(StagedHistory):
    """Records all changes or none, and advances the compaction revision as the original did."""

    is_kept = False

    def _add(self, context: EntryContext, payload_bytes: int, *, keep_history: bool) -> None:
        compacted = self._kv.revision if self._kv.events and not keep_history else self.compacted
        super()._add(context, payload_bytes, keep_history=self.is_kept)
        self.compacted = compacted
        self.recent.clear()

    def add_revocation(self, session: bytes, size_bytes: int, context: EntryContext) -> None:
        compacted = self.compacted
        super().add_revocation(session, size_bytes, replace(context, keeps_history=self.is_kept))
        self.compacted = compacted if context.keeps_history else self._kv.revision

    def _compact(self, command: Compact, context: EntryContext) -> None:  # noqa: ARG002
        self.compacted = max(self.compacted, min(command.revision, self._kv.revision))


class _ReplayedEntries(StagedEntries):
    def __init__(self, *arguments: Any, keeps_history: bool = False) -> None:  # noqa: ANN401
        self._keeps_history = keeps_history
        super().__init__(*arguments)

    def _new_history(self, applied: AppliedState) -> StagedHistory:
        history = _ReplayedHistory(applied, self._kv)
        history.is_kept = self._keeps_history
        return history


class _CutEntry(_ReplayedEntries):
    """An entry whose expiries and commands end with the one that makes ``last_revision``."""

    def __init__(self, *arguments: Any, last_revision: int) -> None:  # noqa: ANN401
        super().__init__(*arguments)
        self._last_revision = last_revision

    @property
    def _expiring_keys(self) -> ExpiringKeys:
        return _CutExpiry(self._kv, self.history, self.sessions, self._last_revision)

    def _execute_commands(
        self, batch: Batch, context: EntryContext
    ) -> list[ResultFields | SessionResult]:
        for write in batch.writes:
            if self.revision < self._last_revision:
                self._execute_writes([write], context)
        for position, command in enumerate(batch.others, len(batch.writes)):
            if self.revision < self._last_revision:
                self._execute(command, position, context)
        return []


class _CutExpiry(ExpiringKeys):
    """Leaves the sessions and keys that would expire after ``last_revision``."""

    def __init__(
        self, kv: StagedKv, history: StagedHistory, sessions: Sessions, last_revision: int
    ) -> None:
        super().__init__(kv, history, sessions)
        self._last_revision = last_revision

    def _end_sessions(self, sessions: Sequence[bytes], context: EntryContext) -> None:
        for full_id in sessions:
            if self._kv.revision < self._last_revision:
                super()._end_sessions([full_id], context)

    def _expire_or_requeue(self, queue_key: bytes, due_ms: int, context: EntryContext) -> int:
        if self._kv.revision < self._last_revision:
            return super()._expire_or_requeue(queue_key, due_ms, context)
        return 0
