"""Round trips of peer messages, and validation of malformed ones."""

from __future__ import annotations

import contextlib
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.raft.entry import Entry, EntryKind
from anchor.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    FreeSpace,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from anchor.transport import AdminRequest, TargetMember, codec, raft_pb2, requests
from anchor.transport.codec import Malformed

INCARNATION = 2**64 - 1  # the sender's incarnation
HEADER = codec.header("c", "a", INCARNATION, "b", 7)
TERM = st.integers(1, 2**63 - 1)
INDEX = st.integers(0, 2**62)
ANY = st.integers(0, 2**64 - 1)


@st.composite
def appends(draw: st.DrawFn) -> AppendEntries:
    """Generate a valid AppendEntries."""
    terms = sorted(draw(st.lists(TERM, max_size=4)))
    prev_log_index = draw(INDEX)
    entries = tuple(
        Entry(index, term, draw(st.sampled_from(EntryKind)), draw(st.binary(max_size=20)))
        for index, term in enumerate(terms, prev_log_index + 1)
    )
    newest = terms[-1] if terms else 1
    return AppendEntries(
        draw(st.integers(newest, 2**63 - 1)),
        "a",
        "b",
        prev_log_index,
        draw(st.integers(0, terms[0] if terms else 1)),
        entries,
        draw(INDEX),
        draw(ANY),
        draw(ANY),
    )


@pytest.mark.system
@given(appends())
def test_append_round_trips(message: AppendEntries) -> None:
    header, decoded = codec.decode_append(codec.encode_append(HEADER, message))
    assert decoded == message
    assert header == HEADER


def test_stream_encoders_keep_nothing_of_the_previous_message() -> None:
    requests, responses = codec.AppendEncoder(HEADER), codec.AppendResponseEncoder(HEADER)
    entries = (Entry(5, 3, EntryKind.COMMAND, b"x"),)
    for request in (
        AppendEntries(3, "a", "b", 4, 2, entries, 5, 6, 7, waives_lease=True, durable_index=8),
        AppendEntries(1, "a", "b", 0, 0, (), 0, 0, 0),
    ):
        assert codec.decode_append(b"".join(requests.encode(request))) == (HEADER, request)
    for response in (
        AppendEntriesResponse(3, "a", "b", True, 1, 2, 3, 4, 5, 6, FreeSpace.VOTES_ONLY, True),
        AppendEntriesResponse(2, "a", "b", True, 6, 5, 4, 3, 2, 1, FreeSpace.LOW, True, 7),
        AppendEntriesResponse(1, "a", "b", False, 0, 0, 0, 0, 0, 0),
    ):
        assert codec.decode_append_response(responses.encode(response)) == (HEADER, response)


BOOLEAN = st.booleans()


@given(
    st.builds(
        AppendEntriesResponse,
        *[TERM, st.just("a"), st.just("b"), BOOLEAN, INDEX, INDEX, INDEX, INDEX, ANY, ANY],
    )
)
def test_append_response_round_trips(message: AppendEntriesResponse) -> None:
    wire = codec.AppendResponseEncoder(HEADER).encode(message)
    assert codec.decode_append_response(wire) == (HEADER, message)


@given(
    st.builds(
        RequestVote,
        *[TERM, st.just("a"), st.just("b"), INDEX, INDEX, BOOLEAN, BOOLEAN, st.just(INCARNATION)],
    ),
    st.builds(
        RequestVoteResponse,
        *[TERM, st.just("a"), st.just("b"), BOOLEAN, BOOLEAN, st.just(INCARNATION)],
    ),
)
def test_votes_and_timeout_now_round_trip(vote: RequestVote, response: RequestVoteResponse) -> None:
    assert codec.decode_vote(codec.encode_vote(HEADER, vote)) == (HEADER, vote)
    wire = codec.encode_vote_response(HEADER, response)
    assert codec.decode_vote_response(wire) == (HEADER, response)
    timeout_now = TimeoutNow(vote.term, "a", "b")
    wire = codec.encode_timeout_now(HEADER, timeout_now)
    assert codec.decode_timeout_now(wire) == (HEADER, timeout_now)


def raw_append(**fields: object) -> bytes:
    """Encode an AppendEntriesRequest with these fields, without validation."""
    fields = {"header": HEADER, "term": 5, "prev_log_index": 3, "prev_log_term": 2} | fields
    return raft_pb2.AppendEntriesRequest(**fields).SerializeToString()


VALID_ENTRY = Entry(4, 5, EntryKind.COMMAND, b"x").encode()


@pytest.mark.parametrize(
    ("reason", "wire"),
    [
        ("not a valid AppendEntries", b"\xff garbage \x00"),
        ("term 0 is out of range", raw_append(term=0)),
        ("is out of range", raw_append(term=2**63)),
        ("is out of range", raw_append(term=2**64 - 1)),
        ("index .* is out of range", raw_append(prev_log_index=2**63)),
        ("index .* is out of range", raw_append(prev_log_index=2**63 - 1, entries=[VALID_ENTRY])),
        ("index .* is out of range", raw_append(commit_index=2**63)),
        ("prev_log_term 9 is above term 5", raw_append(prev_log_term=9)),
        ("entry 4 cannot be decoded", raw_append(entries=[b""])),
        ("entry 4 cannot be decoded", raw_append(entries=[b"\x01short"])),
        ("entry 4 cannot be decoded", raw_append(entries=[b"\x63" + VALID_ENTRY[1:]])),
        ("entry 4 .* term 6", raw_append(entries=[Entry(4, 6, EntryKind.NOOP, b"").encode()])),
        ("entry 4 .* term 1", raw_append(entries=[Entry(4, 1, EntryKind.NOOP, b"").encode()])),
        (
            "entry 5 .* term 4",
            raw_append(entries=[VALID_ENTRY, Entry(5, 4, EntryKind.NOOP, b"").encode()]),
        ),
    ],
)
def test_invalid_append_is_malformed(reason: str, wire: bytes) -> None:
    with pytest.raises(Malformed, match=reason):
        codec.decode_append(wire)


DECODERS: list[Callable[[bytes], object]] = [
    codec.decode_append,
    codec.decode_append_response,
    codec.decode_compare_digest,
    codec.decode_digest,
    codec.decode_forward,
    codec.decode_forward_response,
    codec.decode_identification,
    codec.decode_identify,
    codec.decode_join,
    codec.decode_join_response,
    codec.decode_admin_request,
    codec.decode_admin_response,
    codec.decode_invite,
    codec.decode_invite_response,
    codec.decode_remove,
    codec.decode_remove_response,
    codec.decode_timeout_now,
    codec.decode_vote,
    codec.decode_vote_response,
]


@pytest.mark.system
@pytest.mark.parametrize("decode", DECODERS, ids=lambda decode: decode.__name__)
@given(st.binary(max_size=80))
def test_decoders_raise_only_malformed_for_random_bytes(
    decode: Callable[[bytes], object], wire: bytes
) -> None:
    with contextlib.suppress(Malformed):
        decode(wire)


@pytest.mark.parametrize("term", [0, 2**63, 2**64 - 1])
def test_vote_and_timeout_now_with_term_out_of_range_are_malformed(term: int) -> None:
    with pytest.raises(Malformed, match="out of range"):
        codec.decode_vote(codec.encode_vote(HEADER, RequestVote(term, "a", "b", 0, 0)))
    with pytest.raises(Malformed, match="out of range"):
        codec.decode_timeout_now(codec.encode_timeout_now(HEADER, TimeoutNow(term, "a", "b")))


def test_unsupported_protocol_version_is_named_in_the_error() -> None:
    wire = raft_pb2.IdentifyResponse(protocol_version=9, id="z").SerializeToString()
    with pytest.raises(Malformed, match="version 9"):
        codec.decode_identification(wire)


@pytest.mark.parametrize(
    "field", ["remembered_term", "remembered_match_index", "remembered_committed_index"]
)
def test_remembered_state_out_of_range_is_malformed(field: str) -> None:
    """A node that believed it would consider its own data directory stale."""
    fields = {"protocol_version": 1, "id": "z", field: 2**63}
    with pytest.raises(Malformed, match=f"{field} {2**63} is out of range"):
        codec.decode_identification(raft_pb2.IdentifyResponse(**fields).SerializeToString())


def test_empty_forward_request_is_malformed() -> None:
    with pytest.raises(Malformed, match="empty"):
        codec.decode_forward(b"")


OPERATIONS: list[requests.AdminOperation] = [
    requests.Promote("n1"),
    requests.Transfer(),
    requests.Replace((TargetMember("n1", "a:1", "h:1", voter=False),), force=True),
    requests.Replace(()),
]


@pytest.mark.parametrize(
    "order",
    [
        *OPERATIONS,
        requests.Move("n1", INCARNATION, "a:1", "h:1"),
        requests.PlanMove("n1", "a:2"),
        requests.ChangeWitness(requests.WitnessAction.SET, "/mnt/w", force=True),
    ],
)
@pytest.mark.parametrize("forwarded", [False, True])
def test_admin_requests_round_trip(order: requests.AdminOperation, *, forwarded: bool) -> None:
    request = AdminRequest(order, forwarded)
    assert codec.decode_admin_request(codec.encode_admin_request(HEADER, request)) == (
        HEADER,
        request,
    )
