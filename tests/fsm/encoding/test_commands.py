"""The encoding of commands and batches."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.fsm import (
    MAX_TTL_MS,
    BumpRevision,
    CloseSession,
    Compact,
    Condition,
    DeleteRange,
    IdempotencyKey,
    KeepAlive,
    Lifetime,
    MalformedPayloadError,
    OpenSession,
    Put,
    Range,
    SessionSequence,
    SetAccess,
    Transaction,
    Write,
    batch_takes_space,
    check_batch,
    clock_suffix,
    decode_command,
    decode_write_options,
    encode_batch,
    encode_command,
    encode_delete,
    encode_put,
    encode_write_options,
    keys_written,
    may_delay,
    session_of_options,
    takes_space,
    write_options_offset,
)
from anchor.fsm import Command as AnyCommand
from anchor.fsm.commands import ANY_TOKEN, MAX_SESSIONS, write_from_fields
from anchor.fsm.encoding import batches, fast_path
from anchor.fsm.encoding.batches import MAX_CLOCK_MS, decode_batch
from anchor.fsm.encoding.commands import WriteOptions, decode_renewal, encode_renewal, encode_write
from anchor.fsm.encoding.fast_path import read_varint, read_writes
from anchor.fsm.fsm_pb2 import Batch, Command
from tests.support.fsm.encoding import decode_and_check, read
from tests.support.fsm.entries import entry_of, payload, update
from tests.support.fsm.mvcc import transactions

OPERATIONS = st.lists(st.tuples(st.binary(max_size=300), st.none() | st.binary(max_size=300)))
NUMBERS = st.integers(0, 2**64 - 1)
CONDITIONS = st.builds(
    Condition, st.lists(NUMBERS, max_size=3).map(tuple), st.booleans(), st.booleans()
)
DEDUP = st.builds(
    SessionSequence,
    st.binary(min_size=16, max_size=16),
    NUMBERS,
    st.integers(0, 255),
    st.integers(0, 2**32 - 1),
) | st.builds(
    IdempotencyKey,
    st.binary(min_size=16, max_size=16),
    NUMBERS,
    st.just(b"") | st.binary(min_size=16, max_size=16),
)
LIFETIMES = (
    st.none()
    | st.builds(Lifetime, st.integers(1, MAX_TTL_MS), st.just(b""))
    | st.builds(Lifetime, st.just(0), st.binary(min_size=16, max_size=16))
)
WRITES = st.builds(
    Write,
    st.binary(),
    st.none() | st.binary(),
    st.none() | CONDITIONS,
    st.none() | DEDUP,
    st.none(),
) | st.builds(Write, st.binary(), st.binary(), st.none() | CONDITIONS, st.none() | DEDUP, LIFETIMES)
COMMANDS = (
    WRITES
    | st.builds(OpenSession, NUMBERS, NUMBERS, NUMBERS, NUMBERS, st.binary())
    | st.builds(KeepAlive, NUMBERS, NUMBERS)
    | st.builds(CloseSession, NUMBERS, NUMBERS)
    | st.builds(Compact, NUMBERS, NUMBERS, NUMBERS, NUMBERS)
    | st.builds(BumpRevision, NUMBERS)
    | st.builds(
        SetAccess, NUMBERS, st.lists(st.tuples(st.binary(), st.binary()), max_size=3).map(tuple)
    )
    | st.builds(Transaction._replace, transactions(), dedup=st.none() | DEDUP)
)


@pytest.mark.system
@given(NUMBERS, NUMBERS, OPERATIONS)
def test_a_batch_round_trips(
    origin: int, number: int, operations: list[tuple[bytes, bytes | None]]
) -> None:
    encoded = payload(operations, origin=origin, number=number)
    assert read(encoded) == (origin, number, 0, [Write(*each) for each in operations])


@pytest.mark.system
@given(NUMBERS, NUMBERS, OPERATIONS)
def test_a_hand_encoded_batch_equals_protobufs_encoding(
    origin: int, number: int, operations: list[tuple[bytes, bytes | None]]
) -> None:
    encoded = payload(operations, origin=origin, number=number)
    assert Batch.FromString(encoded).SerializeToString() == encoded


SHORT_WRITES = st.builds(
    Write,
    st.binary(min_size=1, max_size=20),
    st.none() | st.binary(min_size=1, max_size=20),
    st.none(),
    st.none() | DEDUP,
    st.none(),
) | st.builds(Write, st.just(b"key"), st.just(b"value"), st.none(), st.none(), LIFETIMES)
LONGER_WRITES = st.builds(
    Write,
    st.builds(bytes.ljust, st.binary(min_size=1, max_size=20), st.sampled_from([0, 127, 128])),
    st.builds(
        bytes.ljust,
        st.binary(min_size=1, max_size=3),
        st.integers(90, 300) | st.integers(16_200, 16_400),
    ),
    st.none(),
    st.none() | DEDUP,
    st.none(),
)
UPDATES = st.builds(
    update,
    st.binary(max_size=20),
    st.integers(-1, 2**63 - 1),
    st.binary(max_size=200),
    LIFETIMES,
    reads=st.booleans(),
)


@pytest.mark.system
@given(
    st.lists(SHORT_WRITES | LONGER_WRITES | UPDATES | COMMANDS, max_size=4),
    st.integers(0, 200),
    st.integers(0, 3),
    st.binary(max_size=3),
)
def test_the_fast_path_decodes_like_protobuf(
    commands: list[AnyCommand], at: int, replaced: int, noise: bytes
) -> None:
    """Intact or corrupt input gives the same commands or the same error."""
    whole = entry_of(1, *commands, origin=5, number=6).payload
    encoded = whole[:at] + noise + whole[at + replaced :]
    fast_path_outcome = decode_and_check(encoded)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(batches, "read_writes", lambda _: ([], 0))
        patch.setattr(batches, "read_updates", lambda batch, _: ([], batch))
        assert decode_and_check(encoded) == fast_path_outcome


IN_SESSION = SessionSequence(bytes(16), 3, 4, 5)
BY_KEY = IdempotencyKey(bytes(16), 5)


@pytest.mark.parametrize(
    "write",
    [
        pytest.param(Write(b"k", b"v"), id="put"),
        pytest.param(Write(b"k", None), id="delete"),
        pytest.param(Write(b"k", b"v", None, IN_SESSION), id="in a session"),
        pytest.param(Write(b"k", None, None, BY_KEY), id="by key"),
        pytest.param(Write(b"k" * 50, b"v" * 71), id="as long as a short one can be"),
        pytest.param(Write(b"k", b"v" * 127), id="longer, but for the value's size"),
        pytest.param(Write(b"k", b"v" * 128), id="longer"),
        pytest.param(Write(b"k", b"v" * 1024, None, IN_SESSION), id="longer, in a session"),
        pytest.param(Write(b"k", b"v" * 1024, None, BY_KEY), id="longer, by key"),
        pytest.param(Write(b"k" * 127, b"v" * 16_247), id="with lengths of two bytes"),
        pytest.param(Write(b"k", b"v", lifetime=Lifetime(15_000)), id="with a TTL"),
        pytest.param(
            Write(b"k", b"v", lifetime=Lifetime(0, b"s" * 16)), id="attached to a session"
        ),
        pytest.param(Write(b"k", b"v" * 999, lifetime=Lifetime(15_000)), id="longer, with a TTL"),
    ],
)
def test_common_writes_use_the_fast_path(write: Write) -> None:
    encoded = encode_batch(0, 0, [encode_write(write)])
    writes, end = read_writes(encoded * 3)
    assert ([*map(write_from_fields, writes)], end) == ([write] * 3, 3 * len(encoded))


def test_the_cache_of_longer_layouts_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fast_path, "_longer_layouts", {})
    monkeypatch.setattr(fast_path, "_MAX_LONGER_LAYOUTS", 2)
    encoded = [encode_batch(0, 0, [encode_put(b"k", bytes(size))]) for size in (200, 201, 202)]
    for batch in 2 * encoded:
        assert len(read_writes(batch)[0]) == 1
        assert len(fast_path._longer_layouts) <= 2


@pytest.mark.parametrize("key_bytes", [1, 50, 127, 128, 20_000])
def test_puts_are_decoded_around_each_boundary_of_a_length(key_bytes: int) -> None:
    key = b"k" * key_bytes
    for value_bytes in (*range(1, 140), *range(16_230, 16_400), 1 << 20):
        encoded = encode_batch(0, 0, [encode_put(key, bytes(value_bytes))])
        assert read_writes(encoded) == ([(key, bytes(value_bytes), None, None)], len(encoded))


@pytest.mark.parametrize("value", [b"value", b"v" * 200], ids=["short", "longer"])
def test_a_truncated_write_is_left_to_protobuf(value: bytes) -> None:
    """The complete write before it is still decoded."""
    whole = encode_batch(0, 0, [encode_write(Write(b"key", value, None, IN_SESSION))])
    for size in range(len(whole)):
        assert len(read_writes(whole + whole[:size])[0]) == 1


@pytest.mark.parametrize(
    "unusual",
    [
        pytest.param(encode_write(Write(b"k", b"v" * (1 << 21))), id="too long"),
        pytest.param(encode_write(Write(b"k" * 127, b"")), id="a long key without a value"),
        pytest.param(encode_write(Write(b"k" * 200, None)), id="a deletion of a long key"),
        pytest.param(
            encode_write(Write(b"k", b"v" * 127)).replace(b"\x0a\x84", b"\x0a\x85") + b"v",
            id="an impossible value size",
        ),
        pytest.param(
            encode_write(Write(b"k", b"v" * 200, None, IdempotencyKey(bytes(15), 1))),
            id="longer, with a short digest",
        ),
        pytest.param(encode_write(Write(b"", b"v")), id="without a key"),
        pytest.param(encode_write(Write(b"key", b"")), id="without a value"),
        pytest.param(encode_write(Write(b"k", b"v", Condition(absent=True))), id="on a condition"),
        pytest.param(
            encode_write(Write(b"k", b"v", None, IdempotencyKey(bytes(15), 1))), id="a short digest"
        ),
        pytest.param(
            encode_write(Write(b"k", b"v", None, IdempotencyKey(bytes(16), 0))), id="no fingerprint"
        ),
        pytest.param(b"\x0a\x08\x0a\x01k\x12\x02v\x12\x00", id="a length that is wrong"),
        pytest.param(b"\x12\x06\x0a\x01k\x12\x01v", id="a deletion with a value"),
        pytest.param(b"\x1a\x04\x0a\x02kk", id="another operation"),
        *(
            pytest.param(
                encode_write(Write(b"k", b"v", None, dedup)).replace(known, other),
                id=f"another {what}",
            )
            for dedup, known, other, what in (
                (IN_SESSION, b"\x12\x01v", b"\x12\x02v", "size of the value, in a session"),
                (BY_KEY, b"\x12\x01v", b"\x12\x02v", "size of the value, by key"),
                (IN_SESSION, b"\x3a", b"\x4a", "field than the session sequence"),
                (BY_KEY, b"\x42", b"\x4a", "field than the key"),
                (BY_KEY, b"\x11", b"\x19", "field than the fingerprint"),
            )
        ),
        *(
            pytest.param(
                encode_write(Write(b"k", b"v", lifetime=lifetime)).replace(known, other),
                id=f"expires {how}",
            )
            for lifetime, known, other, how in (
                (Lifetime(5), b"\x12\x01v", b"\x12\x02v", "with another size of the value"),
                (Lifetime(5), b"\x61", b"\x69", "in another field"),
                (Lifetime(5), b"\x61\x05", b"\x61\x00", "at once"),
                (Lifetime(2**60), b"", b"", "never"),
                (Lifetime(0, bytes(16)), b"\x6a\x10", b"\x72\x10", "with another field"),
            )
        ),
    ],
)
def test_other_commands_and_all_after_them_are_left_to_protobuf(unusual: bytes) -> None:
    common = encode_batch(0, 0, [encode_put(b"k", b"v")])
    batch = common + encode_batch(1, 1, [unusual, encode_put(b"k", b"v")])
    assert read_writes(batch) == ([(b"k", b"v", None, None)], len(common))


@given(st.binary(max_size=80))
def test_arbitrary_bytes_decode_or_raise_malformed_payload(noise: bytes) -> None:
    try:
        batch = decode_batch(noise)
    except MalformedPayloadError:
        return
    assert batch.number >= 0


def test_an_unknown_operation_is_rejected() -> None:
    unknown = b"\x62\x03\x0a\x01k"  # field 12, as a future version might add
    for command in (unknown, b""):
        with pytest.raises(MalformedPayloadError, match="does not know"):
            check_batch(encode_batch(1, 1, [encode_put(b"k", b"v"), command]))


@pytest.mark.parametrize(
    "addition",
    [
        pytest.param(lambda batch: batch + b"\x78\x01", id="in the batch"),
        pytest.param(
            lambda _: encode_batch(1, 1, [b"\x0a\x05\x0a\x01k\x18\x09"]), id="in an operation"
        ),
    ],
)
def test_an_unknown_field_is_rejected(addition: object) -> None:
    """Ignoring it could give a different state than on a member that knows it."""
    assert callable(addition)
    with pytest.raises(MalformedPayloadError, match="fields this version does not know"):
        check_batch(addition(encode_batch(1, 1, [encode_delete(b"k")])))


def test_a_valid_batch_passes_the_check() -> None:
    check_batch(payload([(b"k", b"v"), (b"l", None)]))
    assert Command.FromString(encode_put(b"k", b"v")).put.value == b"v"


@pytest.mark.parametrize("key", [b"", b"k", b"\x12" * 200])
def test_takes_space_distinguishes_puts_from_deletes_for_any_key(key: bytes) -> None:
    assert not takes_space(encode_delete(key))
    assert takes_space(encode_put(key, b"value"))


@pytest.mark.system
@given(st.lists(COMMANDS, max_size=5), NUMBERS, NUMBERS, st.integers(0, MAX_CLOCK_MS))
def test_commands_of_all_types_round_trip(
    commands: list[AnyCommand], origin: int, number: int, clock_ms: int
) -> None:
    entry = entry_of(1, *commands, origin=origin, number=number, clock_ms=clock_ms)
    assert read(entry.payload) == (origin, number, clock_ms, commands)
    assert Batch.FromString(entry.payload).SerializeToString() == entry.payload


def test_a_forwarded_batch_must_not_have_a_clock() -> None:
    with pytest.raises(MalformedPayloadError, match="only the leader"):
        check_batch(payload([(b"k", b"v")]) + clock_suffix(5))


def test_a_clock_out_of_range_is_rejected() -> None:
    """Expiry times derived from it would overflow."""
    batch = payload([(b"k", b"v")])
    assert decode_batch(batch + clock_suffix(MAX_CLOCK_MS)).clock_ms == MAX_CLOCK_MS
    with pytest.raises(MalformedPayloadError, match="out of range"):
        decode_batch(batch + clock_suffix(MAX_CLOCK_MS + 1))


def test_a_session_command_with_conditions_is_rejected() -> None:
    unusual = Command(in_session=bytes(29))
    unusual.keep_alive.session = 1
    with pytest.raises(MalformedPayloadError, match="conditions"):
        check_batch(encode_batch(1, 1, [unusual.SerializeToString()]))


def test_a_session_sequence_of_the_wrong_length_is_rejected() -> None:
    unusual = Command(in_session=bytes(28))
    unusual.put.key = b"k"
    with pytest.raises(MalformedPayloadError, match="28 bytes"):
        check_batch(encode_batch(1, 1, [unusual.SerializeToString()]))


@pytest.mark.parametrize("digests", [(bytes(15), 1), (bytes(16), 1, bytes(15))])
def test_a_digest_of_the_wrong_length_is_rejected(digests: tuple[bytes, int]) -> None:
    with pytest.raises(MalformedPayloadError, match="15 bytes"):
        check_batch(entry_of(1, Write(b"k", b"v", None, IdempotencyKey(*digests))).payload)


@pytest.mark.parametrize(
    "command",
    [
        pytest.param(OpenSession(0, 1, 1), id="zero TTL"),
        pytest.param(OpenSession(MAX_TTL_MS + 1, 1, 1), id="TTL too long"),
        pytest.param(OpenSession(1, 1, 0), id="zero session limit"),
        pytest.param(OpenSession(1, 1, MAX_SESSIONS + 1), id="session limit too high"),
        pytest.param(OpenSession(1, ANY_TOKEN, 1), id="wildcard token"),
        pytest.param(OpenSession(1, 1, 1, 0, b"o" * 256), id="owner too long"),
    ],
)
def test_an_invalid_open_session_is_rejected(command: OpenSession) -> None:
    """Otherwise a forwarded command could stall every member."""
    with pytest.raises(MalformedPayloadError, match="invalid session"):
        check_batch(entry_of(1, command).payload)
    check_batch(entry_of(1, OpenSession(MAX_TTL_MS, 1, MAX_SESSIONS)).payload)


@pytest.mark.parametrize("value", [None, b"", b"v" * 99, b"v" * 130, b"v" * 20_000, b"v" * 2**21])
@pytest.mark.parametrize(
    "options", [(None, None, None), (Condition((5,)), BY_KEY, None), (None, IN_SESSION, None)]
)
def test_write_options_round_trip_for_any_value_size(
    value: bytes | None, options: WriteOptions
) -> None:
    command = encode_write(Write(b"key", value, *options))
    offset = write_options_offset(command)
    assert command[:offset] == encode_write(Write(b"key", value))
    assert decode_write_options(command[offset:]) == options
    assert encode_write_options(*options) == command[offset:]
    assert session_of_options(command[offset:]) == (bytes(16) if options[1] is IN_SESSION else b"")


def test_keys_written_accepts_only_puts_and_deletes() -> None:
    writes = [Write(b"a", b"1"), Write(b"b", None), Write(b"c", b"2", Condition((5,)))]
    assert keys_written([encode_write(each) for each in writes]) == [b"a", b"b", b"c"]
    with pytest.raises(MalformedPayloadError, match="not a put or delete"):
        keys_written([encode_command(KeepAlive(1, 1))])
    assert decode_command(encode_command(KeepAlive(1, 1))) == KeepAlive(1, 1)


def test_the_commands_per_batch_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise two sessions could get the same number."""
    monkeypatch.setattr(batches, "MAX_BATCH_COMMANDS", 2)
    check_batch(payload([(b"a", b"v"), (b"b", b"v")]))
    with pytest.raises(MalformedPayloadError, match="commands in a batch: 3"):
        check_batch(payload([(b"a", b"v"), (b"b", b"v"), (b"c", b"v")]))


def test_a_non_canonical_batch_is_rejected() -> None:
    """A shorter encoding could hide unknown fields."""
    unpacked = b"\x32\x02\x08\x05"  # one byte less than a packed list of one
    commands = [encode_put(key, b"v") + unpacked for key in (b"a", b"b")]
    unknown = b"\x78\x01"
    with pytest.raises(MalformedPayloadError, match="not canonically encoded"):
        check_batch(encode_batch(1, 1, commands) + unknown)


@pytest.mark.parametrize("before", [[], [KeepAlive(1, 1)]])
def test_a_batch_takes_space_if_any_command_does(before: list[AnyCommand]) -> None:
    deletion, value = Write(b"k", None), Write(b"k", b"v")
    assert not batch_takes_space(entry_of(1, *before, deletion).payload)
    assert batch_takes_space(entry_of(1, *before, deletion, value).payload)
    assert not batch_takes_space(entry_of(1, *before).payload)


def test_only_batches_with_values_and_without_session_commands_may_be_delayed() -> None:
    value, deletion, kept = (
        entry_of(1, command).payload
        for command in (Write(b"k", b"v"), Write(b"k", None), KeepAlive(1, 2))
    )
    assert may_delay([deletion, value])
    assert not may_delay([deletion])
    assert not may_delay([value, kept])


def test_a_transaction_takes_space_if_any_branch_has_a_put() -> None:
    no_puts = Transaction((), (Range(b"k"), DeleteRange(b"k")))
    inner = Transaction((), (no_puts,), (Put(b"k", b"v"),))
    assert not takes_space(encode_command(no_puts))
    assert takes_space(encode_command(Transaction((), (no_puts,), (inner,))))
    assert not batch_takes_space(entry_of(1, no_puts).payload)


@pytest.mark.parametrize(
    "command", [BumpRevision(1), Transaction((), (Put(b"k", b"v"), Put(b"k", b"w")))]
)
def test_commands_that_no_node_would_forward_are_rejected(command: AnyCommand) -> None:
    """They would skip revisions or write a key twice."""
    with pytest.raises(MalformedPayloadError):
        check_batch(entry_of(1, command).payload)


@pytest.mark.parametrize(
    "unusual",
    [
        pytest.param({"comparisons": [{"target": 6}]}, id="unknown target"),
        pytest.param({"success": [{}]}, id="unknown operation"),
    ],
)
def test_a_transaction_with_unknown_parts_is_rejected(unusual: dict[str, object]) -> None:
    command = Command(transaction=unusual)
    with pytest.raises(MalformedPayloadError, match="this version does not know"):
        decode_batch(encode_batch(1, 1, [command.SerializeToString()]))


def test_a_varint_has_at_most_ten_bytes() -> None:
    assert read_varint(b"\xff" * 9 + b"\x01") == (2**64 - 1, 10)
    with pytest.raises(ValueError, match="more than 10 bytes"):
        read_varint(b"\xff" * 10 + b"\x01")


def test_only_a_renewal_is_decoded_as_one() -> None:
    for renewal in KeepAlive(0, 0), KeepAlive(7, 0), KeepAlive(2**64 - 1, 9):
        assert decode_renewal(encode_renewal(*renewal)) == renewal
    assert decode_renewal(encode_command(CloseSession(7, 0))) is None
