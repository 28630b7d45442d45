"""Builders for log entries."""

from __future__ import annotations

from collections.abc import Sequence

from anchor.fsm import (
    Command,
    Comparison,
    KeyValue,
    Lifetime,
    Put,
    Range,
    Relation,
    Target,
    Transaction,
    clock_suffix,
    encode_batch,
    encode_command,
    encode_delete,
    encode_put,
    revisions_suffix,
)
from anchor.fsm.apply.batch import EntryKind
from anchor.raft.entry import Entry
from anchor.raft.entry import EntryKind as LogEntryKind

BY_CLOCK = 2000
"""The first revision of a store that is not new."""

Operation = tuple[bytes, bytes | None]


def put(key: bytes, value: bytes) -> Operation:
    """Write a key."""
    return key, value


def delete(key: bytes) -> Operation:
    """Delete a key."""
    return key, None


def payload(operations: Sequence[Operation], *, origin: int = 7, number: int = 1) -> bytes:
    """Encode a batch of operations."""
    commands = [
        encode_delete(key) if value is None else encode_put(key, value) for key, value in operations
    ]
    return encode_batch(origin, number, commands)


def command(index: int, *operations: Operation, origin: int = 7, number: int = 0) -> Entry:
    """Make a command entry of term 1. The batch number defaults to the index."""
    encoded = payload(operations, origin=origin, number=number or index)
    return Entry(index, 1, LogEntryKind.COMMAND, encoded)


def entry(index: int, kind: EntryKind, content: bytes = b"", *, term: int = 1) -> Entry:
    """Make an entry of any kind."""
    return Entry(index, term, LogEntryKind(kind), content)


def entry_of(
    index: int,
    *commands: Command,
    origin: int = 0,
    number: int = 0,
    clock_ms: int = 0,
    term: int = 1,
    has_revisions: bool = False,
) -> Entry:
    """Make an entry with commands of any type and the leader's timestamp."""
    encoded = [encode_command(each) for each in commands]
    content = encode_batch(origin, number, encoded) + (clock_suffix(clock_ms) if clock_ms else b"")
    content += revisions_suffix(BY_CLOCK) if has_revisions else b""
    return Entry(index, term, LogEntryKind.COMMAND, content)


def legacy_value(value: bytes, create_index: int, mod_index: int, version: int) -> KeyValue:
    """Return the KeyValue of a key that was written before revisions were enabled."""
    return KeyValue(value, create_index, mod_index, version, create_index, mod_index)


def update(
    key: bytes, revision: int, value: bytes, lifetime: Lifetime | None = None, *, reads: bool = True
) -> Transaction:
    """Return Kubernetes' update of a key. Without ``reads``, it is its create."""
    comparison = Comparison(key, Target.MOD_REVISION, Relation.EQUAL, revision)
    return Transaction((comparison,), (Put(key, value, lifetime),), (Range(key),) if reads else ())
