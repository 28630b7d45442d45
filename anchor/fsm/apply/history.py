"""Records each entry's changes in the MVCC history, and compacts the history.

A :class:`~anchor.fsm.commands.Compact` command makes old revisions unreadable immediately. Their
records are then removed (trimmed) a bounded number at a time, so that no command takes long.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm.commands import Compact, Status
from anchor.fsm.encoding.records import (
    APPLIED_KEY,
    CHANGES_PREFIX,
    DELETION_PREFIX,
    KEY_PREFIX,
    UNSAVED_ACCESS_PREFIX,
    decode_applied,
    encode_applied,
)
from anchor.fsm.mvcc.records import (
    changes_key,
    decode_changes,
    deletion_key,
    encode_changes,
    encode_no_changes,
    last_revision_of,
    read_about,
)
from anchor.fsm.mvcc.revision_bump import unseen_revision

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.fsm.apply.context import EntryContext
    from anchor.fsm.apply.kv import ValuesDraft
    from anchor.fsm.commands import Leap, ResultFields
    from anchor.fsm.encoding.records import Applied
    from anchor.fsm.mvcc.reader import Readable
    from anchor.fsm.mvcc.records import About, Change

# The most history records, and bytes, that one Compact command removes.
TRIMMED_AT_ONCE, TRIMMED_BYTES_AT_ONCE = 1000, 4 << 20

# Entries are large if one of them deletes this many keys, or if they process this many bytes.
LARGE_DELETION_KEYS, LARGE_WORK_BYTES = 2000, 8 << 20


class HistoryDraft:
    """Staged changes to the history."""

    def __init__(self, applied: Applied, values: ValuesDraft) -> None:
        self._values = values
        self.compacted = applied.compacted
        self.trimmed = applied.trimmed
        self.written_bytes = applied.written_bytes
        self.began_at = 0  # the first revision, if these entries enabled revisions
        self.has_leapt = False
        self.work_bytes = 0  # of the records that these entries replaced, deleted or compacted
        # The changes of each entry that made any, with the approximate size of their records.
        self.recent: list[tuple[list[Change], int]] = []
        self._deferred: tuple[EntryContext, int, bool] | None = None  # the arguments of ``add``
        self._has_large_deletion = False

    @property
    def is_large(self) -> bool:
        """Whether these entries are too much work for one event loop iteration."""
        return self._has_large_deletion or self.work_bytes > LARGE_WORK_BYTES

    def begin(self, context: EntryContext, by_clock: int, *, is_written: bool) -> None:
        """Enable revisions, unless they are already enabled.

        A new store starts at revision 1. In an existing store, log indexes serve as the revisions
        of old keys, so the first real revision must be higher than the current index.
        """
        values = self._values
        if not values.revision:
            is_new = not is_written and next(values.iterate(KEY_PREFIX), None) is None
            self.began_at = 1 if is_new else unseen_revision(context.index, by_clock)
            self.trimmed = self.began_at - 1
            self._go_on_from(self.began_at, context)

    def _go_on_from(self, revision: int, context: EntryContext) -> None:
        """Compact all history and continue at ``revision``, which gets an empty record."""
        self._values.revision = self.compacted = revision
        record = encode_no_changes(context.clock_ms, self.written_bytes, revision)
        self.written_bytes += len(record)
        self._values.changes[changes_key(revision)] = record

    def add(self, context: EntryContext, payload_bytes: int, *, keeps: bool = True) -> None:
        """Record the entry's changes. If ``keep_history`` is false, compact everything instead.

        ``payload_bytes`` bounds the size of the new values. A large deletion is deferred to
        ``complete``.
        """
        values = self._values
        if values.has_deleted and len(values.happened) >= LARGE_DELETION_KEYS:
            self._deferred, self._has_large_deletion = (context, payload_bytes, keeps), True
        else:
            self._add(context, payload_bytes, keeps=keeps)

    def complete(self) -> None:
        """Do what ``add`` has deferred. Call it before the next entry, and after the last one."""
        if self._deferred is not None:
            (context, payload_bytes, keeps), self._deferred = self._deferred, None
            self._add(context, payload_bytes, keeps=keeps)

    def _add(self, context: EntryContext, payload_bytes: int, *, keeps: bool) -> None:
        values = self._values
        happened = values.happened
        if not happened:
            return
        values.happened = []
        if not keeps:
            replaced_bytes = sum([len(before or b"") for _, _, _, before in happened])
            self.recent.append((happened, payload_bytes + replaced_bytes))
            self.work_bytes += replaced_bytes
            self.compacted = values.revision
            return
        record = encode_changes(context.clock_ms, self.written_bytes, happened)
        self.written_bytes += len(record)
        self.work_bytes += len(record)
        self.recent.append((happened, payload_bytes + len(record)))
        values.changes[changes_key(values.revision)] = record
        if values.has_deleted:
            values.has_deleted = False
            for revision, stored_key, after, _ in happened:
                if after is None:
                    values.changes[deletion_key(stored_key, revision)] = b""

    def do(self, command: Compact | Leap, context: EntryContext) -> ResultFields:
        """Execute a Compact or BumpRevision command."""
        values = self._values
        if isinstance(command, Compact):
            self._compact(command, context)
        elif values.revision:
            self.has_leapt = True
            self._go_on_from(unseen_revision(values.revision, command.by_clock), context)
        context.trace.append(b"c%d %d " % (values.revision, self.compacted))
        return Status.DONE << 1, 0, context.index, 0, values.revision, b""

    def _compact(self, command: Compact, context: EntryContext) -> None:
        """Advance the compaction revision and remove a bounded number of compacted records."""
        values = self._values
        self.compacted = max(self.compacted, min(command.revision, values.revision))
        removed = removed_bytes = 0
        for key, record in values.iterate(CHANGES_PREFIX, changes_key(self.trimmed + 1)):
            last = last_revision_of(key)
            now = values.revision, context.clock_ms, self.written_bytes
            # The changes at the compaction revision stay, for watches that start there.
            if last >= self.compacted and not _is_beyond(command, last, read_about(record), now):
                break
            if removed == TRIMMED_AT_ONCE or removed_bytes > TRIMMED_BYTES_AT_ONCE:
                break
            removed, removed_bytes = removed + 1, removed_bytes + len(record)
            self.work_bytes += len(record)
            self._remove(key, record)
            self.trimmed = last
            self.compacted = max(self.compacted, last)

    def _remove(self, key: bytes, record: bytes) -> None:
        changes = self._values.changes
        changes[key] = None
        for revision, stored_key, is_deletion, _ in decode_changes(record, with_previous=False):
            if is_deletion:
                changes[deletion_key(stored_key, revision)] = None


def would_forget(store: Readable, applied: Applied, limits: Compact) -> bool:
    """Return whether the command would compact or remove anything."""
    if applied.compacted < min(limits.revision, applied.revision):
        return True
    start = changes_key(applied.trimmed + 1)
    for key, record in store.iterate(CHANGES_PREFIX, start):
        last = last_revision_of(key)
        now = applied.revision, applied.clock_ms, applied.written_bytes
        return last < applied.compacted or _is_beyond(limits, last, read_about(record), now)
    return False


def history_bytes(store: Readable, applied: Applied) -> int:
    """Return the uncompressed size of the history records."""
    for _, record in store.iterate(CHANGES_PREFIX, changes_key(applied.trimmed + 1)):
        return applied.written_bytes - read_about(record).bytes_before
    return 0


def forgotten_keys(applied: Applied) -> tuple[bytes, bytes]:
    """Return the key range of trimmed records, which use space until RocksDB compacts it."""
    return CHANGES_PREFIX, changes_key(applied.trimmed + 1)


def _is_beyond(limits: Compact, last: int, about: About, now: tuple[int, int, int]) -> bool:
    """Return whether the record that ends at revision ``last`` exceeds the retention limits.

    ``now`` is the current revision, clock and ``written_bytes``.
    """
    revision, now_ms, written_bytes = now
    if last == revision:  # keep it, so that a client can watch from the current revision
        return False
    if 0 < limits.kept_bytes < written_bytes - about.bytes_before:
        return True
    is_old = limits.kept_ms > 0 and about.clock_ms + limits.kept_ms <= now_ms
    return is_old and last + limits.kept_revisions <= revision


def without_past(store: Readable) -> Iterator[tuple[bytes, bytes]]:
    """Yield the records for a backup: the state as if all history were compacted.

    Access records that apply only to the current members, or are recreated when missing, are
    omitted.
    """
    start: bytes | None = b""
    while start is not None:
        begin, start = start, None
        for key, record in store.iterate(b"", begin):
            if key[:1] in (CHANGES_PREFIX, DELETION_PREFIX):
                start = bytes((key[0] + 1,))
                break
            if not key.startswith(UNSAVED_ACCESS_PREFIX):
                yield key, _forgetful(record) if key == APPLIED_KEY else record


def _forgetful(record: bytes) -> bytes:
    applied = decode_applied(record)
    return encode_applied(
        applied._replace(compacted=applied.revision, trimmed=applied.revision, written_bytes=0)
    )
