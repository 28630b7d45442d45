"""The state machine's core behaviour: writes, ordering, atomicity and digests."""

from __future__ import annotations

import random
from hashlib import blake2b, sha256

import pytest
from xxhash import xxh3_128_digest

from anchor.fsm import (
    FAST_DIGEST_SUFFIX,
    Condition,
    FsmError,
    MalformedPayloadError,
    MalformedStateError,
    OpenSession,
    Result,
    StateMachine,
    Write,
    check_batch,
    decode_value,
    encode_batch,
    encode_command,
    read_position,
)
from anchor.fsm.apply import batch as batch_module
from anchor.fsm.apply.batch import MAX_ORIGINS, EntryKind
from anchor.fsm.encoding.batches import LIMITS_GRACE_SUFFIX
from anchor.fsm.errors import OutOfOrderError
from anchor.fsm.machine import MAX_DIGESTS
from anchor.raft.entry import EntryKind as LogEntryKind
from tests.support.fsm.entries import Operation, command, delete, entry, entry_of, legacy_value, put
from tests.support.fsm.stores import DictStore


@pytest.fixture
def store() -> DictStore:
    """Return an empty store."""
    return DictStore()


@pytest.fixture
def machine(store: DictStore) -> StateMachine:
    """Return a state machine on the store."""
    return StateMachine(store)


def test_entry_kinds_match_the_raft_log() -> None:
    """The state machine's numbers and the log's are the same, so raft.Entry can be applied."""
    assert {kind.name: kind.value for kind in EntryKind} == {
        kind.name: kind.value for kind in LogEntryKind
    }


def test_an_empty_state_has_applied_nothing(machine: StateMachine) -> None:
    """A new state machine waits for entry 1."""
    assert (machine.applied_index, machine.applied_term) == (0, 0)
    assert machine.configuration is None
    assert machine.get(b"k") is None
    assert machine.apply([]) == []


def test_a_key_tracks_create_index_mod_index_and_version(machine: StateMachine) -> None:
    machine.apply([command(1, put(b"k", b"a")), command(2, put(b"k", b"b"))])
    assert machine.get(b"k") == legacy_value(b"b", 1, 2, 2)


def test_get_records_returns_records_in_request_order(machine: StateMachine) -> None:
    machine.apply([command(1, put(b"a", b"1")), command(2, put(b"b", b"2"))])
    found = machine.get_records([b"b", b"none", b"a"])
    assert [record and decode_value(record) for record in found] == [
        machine.get(b"b"),
        None,
        machine.get(b"a"),
    ]


def test_a_deleted_key_starts_over(machine: StateMachine) -> None:
    """Written again it has a new create_index and version 1."""
    outcomes = machine.apply(
        [command(1, put(b"k", b"a")), command(2, delete(b"k")), command(3, put(b"k", b"b"))]
    )
    assert machine.get(b"k") == legacy_value(b"b", 3, 3, 1)
    results = [outcome.results for outcome in outcomes if outcome]
    assert results == [
        [Result(existed=False, create_index=1, mod_index=1, version=1)],
        [Result(existed=True, create_index=0, mod_index=2, version=0)],
        [Result(existed=False, create_index=3, mod_index=3, version=1)],
    ]


def test_deleting_an_absent_key_reports_that_it_did_not_exist(
    machine: StateMachine, store: DictStore
) -> None:
    (outcome,) = machine.apply([command(1, delete(b"k"))])
    assert outcome is not None
    assert outcome.results == [Result(existed=False, create_index=0, mod_index=1, version=0)]
    assert not [key for key in store.records if key.startswith(b"k")]


def test_commands_of_one_batch_see_each_other(machine: StateMachine) -> None:
    machine.apply([command(1, put(b"k", b"a"), delete(b"k"), put(b"k", b"b"), put(b"k", b"c"))])
    assert machine.get(b"k") == legacy_value(b"c", 1, 1, 2)


def test_keys_and_values_are_any_bytes(machine: StateMachine) -> None:
    """Empty, NUL and long ones, kept apart from the state machine's own records."""
    for index, key in enumerate((b"", b"\0", b"mapplied", b"\xff" * 5000), start=1):
        machine.apply([command(index, put(key, key[::-1]))])
    assert machine.get(b"") == legacy_value(b"", 1, 1, 1)
    assert machine.get(b"\xff" * 5000) == legacy_value(b"\xff" * 5000, 4, 4, 1)
    assert machine.applied_index == 4


def test_entries_given_together_are_one_write(machine: StateMachine, store: DictStore) -> None:
    """Data, origins, configuration, digest and applied index reach the store at once."""
    machine.apply(
        [
            entry(1, EntryKind.CONFIGURATION, b"conf"),
            entry(2, EntryKind.NOOP),
            command(3, put(b"k", b"v")),
        ]
    )
    assert store.writes == 1
    again = StateMachine(store)
    assert (again.applied_index, again.applied_term) == (3, 1)
    assert (again.configuration, again.configuration_index) == (b"conf", 1)
    assert again.digest == machine.digest
    assert again.get(b"k") == legacy_value(b"v", 3, 3, 1)


def test_only_command_entries_have_outcomes(machine: StateMachine) -> None:
    """Each outcome is at its entry's position."""
    outcomes = machine.apply([entry(1, EntryKind.NOOP), command(2, put(b"k", b"v"), origin=5)])
    assert outcomes[0] is None
    assert outcomes[1] is not None
    assert (outcomes[1].origin, outcomes[1].number, outcomes[1].replayed) == (5, 2, False)


def test_a_duplicate_batch_is_applied_once(machine: StateMachine) -> None:
    """Pitfall 13: the second copy has no effect and is marked as replayed."""
    first, copy = command(1, put(b"k", b"v"), number=9), command(2, put(b"k", b"v"), number=9)
    (_, outcome) = machine.apply([first, copy])
    assert outcome is not None
    assert outcome.replayed
    assert outcome.results == []
    assert machine.get(b"k") == legacy_value(b"v", 1, 1, 1)


def test_duplicates_are_detected_after_a_restart(machine: StateMachine, store: DictStore) -> None:
    machine.apply([command(1, put(b"k", b"v"), number=9)])
    again = StateMachine(store)
    (old, new) = again.apply(
        [command(2, put(b"k", b"v"), number=8), command(3, put(b"k", b"w"), number=10)]
    )
    assert old is not None
    assert new is not None
    assert (old.replayed, new.replayed) == (True, False)


def test_the_least_recently_applied_origin_is_evicted(
    machine: StateMachine, store: DictStore
) -> None:
    for index in range(1, MAX_ORIGINS + 1):
        machine.apply([command(index, origin=index)])
    machine.apply([command(MAX_ORIGINS + 1, origin=1)])  # origin 1 is now the most recent
    again = StateMachine(store)  # the order survives
    again.apply([command(MAX_ORIGINS + 2, origin=9999)])
    origins = [key for key in store.records if key.startswith(b"o")]
    assert len(origins) == MAX_ORIGINS
    (kept, evicted) = again.apply(
        [
            command(MAX_ORIGINS + 3, put(b"k", b"v"), origin=1, number=1),
            command(MAX_ORIGINS + 4, put(b"k", b"v"), origin=2, number=2),
        ]
    )
    assert kept is not None
    assert evicted is not None
    assert (kept.replayed, evicted.replayed) == (True, False)


def test_the_newest_configuration_is_kept_with_its_index(machine: StateMachine) -> None:
    """The last configuration entry of those applied counts."""
    machine.apply(
        [entry(1, EntryKind.CONFIGURATION, b"a"), entry(2, EntryKind.CONFIGURATION, b"b")]
    )
    machine.apply([entry(3, EntryKind.NOOP)])
    assert (machine.configuration, machine.configuration_index) == (b"b", 2)


def test_a_stores_position_can_be_read_without_a_state_machine(
    store: DictStore, machine: StateMachine
) -> None:
    assert read_position(store) == (0, 0, None, 0)
    machine.apply([entry(1, EntryKind.CONFIGURATION, b"a"), command(2, put(b"k", b"v"))])
    assert read_position(store) == (2, machine.applied_term, b"a", 1)


@pytest.mark.parametrize("index", [0, 1, 2, 4, 100])
def test_an_entry_out_of_order_is_rejected(machine: StateMachine, index: int) -> None:
    machine.apply([entry(1, EntryKind.NOOP), entry(2, EntryKind.NOOP)])
    with pytest.raises(OutOfOrderError, match=f"entry {index} cannot follow"):
        machine.apply([entry(index, EntryKind.NOOP)])


def test_a_decreasing_term_is_rejected(machine: StateMachine) -> None:
    machine.apply([entry(1, EntryKind.NOOP, term=3)])
    with pytest.raises(OutOfOrderError, match="of term 2"):
        machine.apply([entry(2, EntryKind.NOOP, term=2)])


def test_a_malformed_payload_is_rejected_with_its_index(machine: StateMachine) -> None:
    with pytest.raises(MalformedPayloadError, match=r"^entry 1: "):
        machine.apply([entry(1, EntryKind.COMMAND, b"\xff")])


def test_an_unknown_entry_kind_is_rejected(machine: StateMachine) -> None:

    class NewerEntry:
        index, term, kind, payload = 1, 1, 9, b""

    with pytest.raises(FsmError, match="kind 9"):
        machine.apply([NewerEntry()])


def test_a_failed_apply_changes_nothing(machine: StateMachine, store: DictStore) -> None:
    """This covers both a bad entry after good ones and a full disk."""
    machine.apply([command(1, put(b"k", b"v"))])
    before = (dict(store.records), machine.digest, machine.applied_index)
    good = [command(2, put(b"k", b"w"), origin=1), entry(3, EntryKind.CONFIGURATION, b"c")]
    with pytest.raises(MalformedPayloadError):
        machine.apply([*good, entry(4, EntryKind.COMMAND, b"\xff")])
    store.fail_writes = True
    with pytest.raises(OSError, match="no space"):
        machine.apply(good)
    assert (store.records, machine.digest, machine.applied_index) == before
    assert machine.configuration is None
    store.fail_writes = False
    outcomes = machine.apply(good)
    assert outcomes[0] is not None
    assert not outcomes[0].replayed


def test_prepared_entries_are_invisible_until_applied(
    machine: StateMachine, store: DictStore
) -> None:
    """They affect neither reads nor the store and raise nothing, as they may never commit."""
    machine.apply([command(1, put(b"k", b"v"))])
    before = (dict(store.records), machine.digest, machine.applied_index)
    opened = encode_command(OpenSession(1000, 5, 10))
    session = entry(2, EntryKind.COMMAND, encode_batch(7, 2, [opened]))
    for entries in ([command(2, put(b"k", b"w"))], [session], [entry(2, EntryKind.COMMAND, b"?")]):
        machine.prepare(entries)
        assert machine.get(b"k") == legacy_value(b"v", 1, 1, 1)
        assert machine.session_count == 0
        machine.flush()
        assert (store.records, machine.digest, machine.applied_index) == before
        assert machine.session_count == 0
    machine.prepare([session])
    machine.apply([command(2, put(b"k", b"w"))])
    assert machine.session_count == 0
    assert machine.get(b"k") == legacy_value(b"w", 1, 2, 2)
    machine.prepare([command(3, put(b"k", b"x"))])
    store.fail_writes = True
    with pytest.raises(OSError, match="no space"):
        machine.apply([command(3, put(b"k", b"x"))])
    assert machine.get(b"k") == legacy_value(b"w", 1, 2, 2)


def test_prepared_entries_are_not_executed_again(machine: StateMachine, store: DictStore) -> None:
    entries = [command(index, put(b"k%d" % index, b"v")) for index in (1, 2, 3)]
    machine.prepare(entries[:2])
    looked_up: list[bytes] = []
    store.peek = looked_up.append  # type: ignore[method-assign,assignment]
    machine.apply(entries)
    assert looked_up == [b"kk3"]


def test_only_the_next_entries_are_prepared(store: DictStore) -> None:
    """Preparing flushes a write buffer that would soon be full."""
    machine = StateMachine(store, entries_per_write=4)
    entries = [command(index, put(b"k", b"%d" % index)) for index in (1, 2, 3)]
    machine.prepare(entries[1:])
    machine.apply(entries[:2])
    assert store.writes == 0
    machine.prepare(entries[2:])
    machine.prepare([])
    assert StateMachine(store).applied_index == 2
    machine.apply(entries[2:])
    assert machine.get(b"k") == legacy_value(b"3", 1, 3, 3)


def test_the_digest_covers_term_kind_and_payload() -> None:
    digests = {StateMachine(DictStore()).digest}
    for first in (
        entry(1, EntryKind.NOOP),
        entry(1, EntryKind.NOOP, term=2),
        entry(1, EntryKind.CONFIGURATION),
        entry(1, EntryKind.CONFIGURATION, b"c"),
        command(1, put(b"k", b"v")),
        command(1, put(b"k", b"w")),
        command(1, delete(b"k")),
    ):
        machine = StateMachine(DictStore())
        machine.apply([first])
        digests.add(machine.digest)
        machine.apply([entry(2, EntryKind.NOOP, term=2)])
        digests.add(machine.digest)
    assert len(digests) == 1 + 2 * 7


@pytest.mark.parametrize("operation", [put(b"k", b"v"), delete(b"k")])
def test_the_digest_covers_the_state_that_an_entry_touches(operation: Operation) -> None:
    digests = set()
    for record in (None, bytes([1]) + bytes(24), bytes([1]) + bytes(23) + b"\x05"):
        machine = StateMachine(DictStore({} if record is None else {b"kk": record}))
        machine.apply([command(1, operation)])
        digests.add(machine.digest)
    assert len(digests) == 3


@pytest.mark.parametrize("size", [1, 2000, 2047, 5000, 100_000])
def test_the_digest_definition_is_stable(machine: StateMachine, size: int) -> None:
    """Members of all versions compare digests."""
    batch = command(1, put(b"k", b"v" * size))
    machine.apply([batch])
    header = b"\x01" + 3 * (1).to_bytes(8, "big")
    hashed = b"1 1 1 %d " % len(batch.payload) + batch.payload + header + b"a"
    assert machine.digest == blake2b(bytes(16) + hashed, digest_size=16).digest()


@pytest.mark.parametrize("size", [1, 2047, 100_000])
def test_the_digest_is_sha256_once_protocol_5_is_enabled(machine: StateMachine, size: int) -> None:
    for index, suffix in enumerate((LIMITS_GRACE_SUFFIX, b""), 1):
        before = machine.digest
        payload = command(index, put(b"k", b"v" * size)).payload + suffix
        machine.apply([entry(index, EntryKind.COMMAND, payload)])
        header = b"\x01" + (1).to_bytes(8, "big") + 2 * index.to_bytes(8, "big")
        hashed = b"%d 1 1 %d " % (index, len(payload)) + payload + header + b"a"
        assert machine.digest == sha256(before + hashed).digest()[:16]


@pytest.mark.parametrize("size", [1, 65_536, 200_000])
def test_the_digest_takes_the_xxh3_of_a_flagged_batch(machine: StateMachine, size: int) -> None:
    value = random.Random(size).randbytes(size)
    payload = command(1, put(b"k", value)).payload + LIMITS_GRACE_SUFFIX + FAST_DIGEST_SUFFIX
    machine.apply([entry(1, EntryKind.COMMAND, payload)])
    header = b"\x01" + 3 * (1).to_bytes(8, "big")
    hashed = b"1 1 1 %d " % len(payload) + xxh3_128_digest(payload) + header + b"a"
    assert machine.digest == sha256(bytes(16) + hashed).digest()[:16]


def test_only_the_leader_flags_a_batch_for_the_fast_digest() -> None:
    with pytest.raises(MalformedPayloadError, match="only the leader may set"):
        check_batch(FAST_DIGEST_SUFFIX)


def test_recent_digests_are_retained(machine: StateMachine, store: DictStore) -> None:
    """Only the newest survives a restart."""
    digests = [machine.digest]
    count = MAX_DIGESTS + 5
    for index in range(1, count + 1):
        machine.apply([entry(index, EntryKind.NOOP)])
        digests.append(machine.digest)
    first = count - MAX_DIGESTS + 1
    assert [machine.digest_at(index) for index in range(first, count + 1)] == digests[first:]
    assert machine.digest_at(first - 1) is None
    assert machine.digest_at(count + 1) is None
    again = StateMachine(store)
    assert again.digest_at(count) == digests[-1]
    assert again.digest_at(count - 1) is None


@pytest.mark.parametrize(
    ("key", "record"),
    [
        (b"mapplied", b"\x01"),
        (b"mapplied", b"\x02" + bytes(32)),
        (b"mconfiguration", b"\x01"),
        (b"mconfiguration", b"\x02" + bytes(8)),
        (b"o" + bytes(8), b"\x01" + bytes(3)),
    ],
)
def test_corrupt_or_unknown_records_prevent_start_up(key: bytes, record: bytes) -> None:
    with pytest.raises(MalformedStateError):
        StateMachine(DictStore({key: record}))


@pytest.mark.parametrize("record", [b"", b"\x02" + bytes(30), b"\x03" + bytes(60)])
def test_a_value_of_an_unknown_format_is_neither_read_nor_overwritten(record: bytes) -> None:
    machine = StateMachine(DictStore({b"kk": record}))
    with pytest.raises(MalformedStateError):
        machine.get(b"k")
    with pytest.raises(MalformedStateError):
        machine.apply([command(1, put(b"k", b"v"))])


def test_load_replaces_all_state() -> None:
    machine = StateMachine(DictStore())
    machine.apply([command(1, put(b"old", b"v"), origin=5)])
    store = DictStore()
    ahead = StateMachine(store)
    ahead.apply([command(1, put(b"k", b"1")), command(2, put(b"k", b"2"))])
    machine.load(DictStore(dict(store.records)))
    assert machine.get(b"old") is None
    assert machine.get(b"k") == ahead.get(b"k")
    for both in (machine, ahead):
        both.apply([command(3, put(b"k", b"3"), origin=5)])
    assert (machine.applied_index, machine.digest) == (3, ahead.digest)
    assert machine.digest_at(1) is None


def test_the_last_batch_number_of_an_origin_survives_a_restart() -> None:
    store = DictStore()
    machine = StateMachine(store)
    machine.apply([command(1, put(b"k", b"v"), origin=7, number=3)])
    for each in (machine, StateMachine(store)):
        assert (each.last_number(7), each.last_number(8)) == (3, 0)


def test_bulk_writes_have_the_same_effect_as_single_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(5)
    writes = [
        Write(
            b"%d" % rng.randrange(12),
            rng.choice([None, b"", b"value"]),
            rng.choice([None, None, Condition(absent=True), Condition(present=True)]),
        )
        for _ in range(60)
    ]
    entries = [entry_of(i + 1, *writes[20 * i : 20 * i + 20]) for i in range(3)]
    seen = []
    for many in (1, 1000):
        monkeypatch.setattr(batch_module, "MIN_BULK_WRITES", many)
        store = DictStore()
        results = [outcome and outcome.results for outcome in StateMachine(store).apply(entries)]
        seen.append((results, store.records))
    assert seen[0] == seen[1]
