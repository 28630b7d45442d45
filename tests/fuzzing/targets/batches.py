"""Command batches, as forwarded to the leader or stored in the log."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

from anchor.fsm import (
    CloseSession,
    Condition,
    FsmError,
    IdempotencyKey,
    KeepAlive,
    Lifetime,
    MalformedPayloadError,
    OpenSession,
    SessionSequence,
    StateMachine,
    Write,
    check_batch,
    clock_suffix,
    session_id,
)
from anchor.fsm.commands import write_from_fields
from anchor.fsm.encoding import batches
from anchor.raft import Entry, EntryKind
from tests.fuzzing.support import recording
from tests.fuzzing.target import Target, kind_of, require
from tests.support.fsm.entries import entry_of, update
from tests.support.fsm.stores import DictStore

TOKEN = 77
SESSION = 1 << 20  # opened by the first entry
SESSION_ID = session_id(SESSION, TOKEN)
DIGEST = b"d" * 16
CLOCK_MS = 5000
HISTORY = [
    entry_of(1, OpenSession(60_000, TOKEN, 9), OpenSession(1000, TOKEN, 9), clock_ms=10),
    entry_of(2, Write(b"a", b"1"), Write(b"b", b"2", None, IdempotencyKey(DIGEST, 5)), clock_ms=20),
    entry_of(3, Write(b"a", b"3", None, SessionSequence(SESSION_ID, 1, 1, 5)), origin=7, number=3),
    entry_of(4, Write(b"d", b"4", lifetime=Lifetime(1000)), clock_ms=30, has_revisions=True),
    entry_of(5, Write(b"e", b"5", lifetime=Lifetime(0, SESSION_ID))),
    entry_of(6, OpenSession(60_000, TOKEN, 9, 7, b"billing")),
]
FORWARDED = [
    entry_of(4, Write(b"a", b"4"), Write(b"c", None), origin=7, number=4),
    entry_of(4, Write(b"a", b"4", Condition((3, 9))), origin=2**64 - 1, number=1),
    entry_of(4, Write(b"b", None, Condition(present=True), IdempotencyKey(b"e" * 16, 6)), number=1),
    entry_of(4, Write(b"a", b"5", None, SessionSequence(SESSION_ID, 2, 1, 6)), number=2),
    entry_of(4, Write(b"a", b"3", Condition(absent=True), SessionSequence(SESSION_ID, 1, 1, 5))),
    entry_of(
        4,
        Write(b"a", b"4", lifetime=Lifetime(5000)),
        Write(b"d", b"4", lifetime=Lifetime(0, SESSION_ID)),
    ),
    entry_of(4, OpenSession(1000, 5, 2), KeepAlive(SESSION, TOKEN), CloseSession(SESSION, TOKEN)),
    entry_of(4, OpenSession(1000, 5, 2, 2**63), KeepAlive(SESSION), CloseSession(2**63)),
    entry_of(4, Write(b"d", b"4", lifetime=Lifetime(0, session_id(SESSION)))),
    entry_of(4, Write(b"b", b"2", None, IdempotencyKey(b"e" * 16, 5, DIGEST))),
    entry_of(4, OpenSession(1000, 5, 9, 0, b"billing"), CloseSession(7)),
    entry_of(4, update(b"a", 1, b"4"), update(b"new", 0, b"5" * 200, reads=False)),
    entry_of(4, update(b"f", 0, b""), update(b"f", 0, b"6", Lifetime(0, SESSION_ID))),
]


@contextmanager
def open_target(recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with batches of all kinds as seeds."""
    seeds = [entry.payload for entry in FORWARDED]
    yield Target(fuzz, seeds + ([] if recorded is None else list(recording.payloads(recorded))))


def fuzz(data: bytes) -> set[str]:
    """Apply a payload. Declared: MalformedPayloadError; FsmError from ``apply``.

    A batch that passes ``check_batch`` must apply identically on all members, also after a restart.
    A rejected batch must change nothing. The fast decoder must agree with protobuf.
    """
    labels = _applied_unchecked(data)
    require(_read(data) == _read_by_protobuf(data), "the fast decoder disagrees")
    try:
        check_batch(data)
    except MalformedPayloadError as error:
        return labels | {f"checked: {kind_of(error)}"}
    payload = data + clock_suffix(CLOCK_MS)
    one, other = machine(), machine()
    (outcome,) = one.apply([_entry(one, payload)])
    other.apply([_entry(other, payload)])
    require(outcome is not None and one.digest == other.digest, "members differ", one.digest)
    restarted = StateMachine(DictStore(dict(_store(one).records)))
    restarted.apply([_entry(restarted, payload)])
    one.apply([_entry(one, payload)])
    require(restarted.digest == one.digest, "a member that was restarted differs")
    assert outcome is not None
    return labels | {f"did {getattr(result, 'status', '')!r}" for result in outcome.results}


def _read(data: bytes) -> object:
    """Return the decoded batch, or None if it is malformed."""
    try:
        batch = batches.decode_batch(data)
    except MalformedPayloadError:
        return None
    return (*batch[:3], [*map(write_from_fields, batch.writes), *batch.others])


def _read_by_protobuf(data: bytes) -> object:
    """Decode with protobuf only, without the fast path."""
    with (
        mock.patch.object(batches, "read_writes", return_value=([], 0)),
        mock.patch.object(batches, "read_updates", return_value=([], data)),
    ):
        return _read(data)


def _applied_unchecked(data: bytes) -> set[str]:
    """Apply the payload as a log entry, which is not validated again."""
    one = machine()
    store = _store(one)
    before, digest = dict(store.records), one.digest
    try:
        one.apply([_entry(one, data)])
    except FsmError as error:
        unchanged = (store.records, one.digest, one.applied_index) == (before, digest, len(HISTORY))
        require(unchanged, "a rejected batch changed the state")
        return {f"applied: {kind_of(error)}"}
    StateMachine(store).apply(
        [entry_of(len(HISTORY) + 2, Write(b"x", b"y", None, IdempotencyKey(b"f" * 16, 1)))]
    )
    return {"applied"}


def machine() -> StateMachine:
    """Return a state machine with sessions, keys and an idempotency record."""
    return StateMachine(DictStore(dict(_RECORDS)))


def _store(machine: StateMachine) -> DictStore:
    store = machine._store._store
    assert isinstance(store, DictStore)
    return store


def _entry(machine: StateMachine, payload: bytes) -> Entry:
    return Entry(machine.applied_index + 1, 1, EntryKind.COMMAND, payload)


def _records() -> dict[bytes, bytes]:
    store = DictStore()
    StateMachine(store).apply(HISTORY)
    return store.records


_RECORDS = _records()
