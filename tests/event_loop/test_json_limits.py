"""Requests with too many parts are rejected before they are parsed."""

from __future__ import annotations

import json
import tracemalloc
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.api.http.body import parse_json
from anchor.api.http.responses import Problem
from anchor.api.kv.ndjson import NdjsonReader
from anchor.api.limits import Limits
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from anchor.etcd.gateway.decoding import parse_request
from anchor.etcd.methods import METHODS
from anchor.event_loop import json_limits
from anchor.event_loop.json_limits import JsonLimitError, check_json_limits

PARSERS: dict[str, Callable[[bytes], object]] = {
    "native": parse_json,
    "lines": lambda body: list(NdjsonReader(Limits()).read(body + b"\n")),
    "gateway": lambda body: parse_request(pb.TxnRequest, body),
}
BODIES = {
    "objects": b'{"success":[' + b"{}," * 1_000_000 + b"{}]}",
    "numbers": b'{"success":[' + b"1.5," * 750_000 + b"1]}",
    "lists": b'{"success":' + b"[" * 100_000 + b"]" * 100_000 + b"}",
    "nesting": b'{"a":' * 2000 + b"1" + b"}" * 2000,
}
_TEXTS = st.text('\\"{}[],x', max_size=8)
_JSON = st.recursive(
    _TEXTS, lambda inner: st.lists(inner, min_size=1) | st.dictionaries(_TEXTS, inner, min_size=1)
)


@pytest.mark.costly
@pytest.mark.parametrize("body", BODIES)
@pytest.mark.parametrize("parser", PARSERS)
def test_json_over_a_limit_is_rejected_cheaply(parser: str, body: str) -> None:
    """The error names the limit, and the parser takes no more than a few copies of the text."""
    tracemalloc.start()
    try:
        with pytest.raises((Problem, EtcdError), match=r"the limit is \d+"):
            PARSERS[parser](BODIES[body])
        assert tracemalloc.get_traced_memory()[1] < 4 * len(BODIES[body]) + (1 << 20)
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(
    ("value", "limit"),
    [
        (b"[" * 64 + b"]" * 64, "64 levels"),
        (b"[" * 900 + b"]" * 900, "64 levels"),
        (b"[" + b"1," * 10_000 + b"1]", "10000"),
    ],
    ids=["65 levels", "901 levels", "many values"],
)
def test_a_line_that_the_interpreter_can_parse_gets_the_same_limits(
    value: bytes, limit: str
) -> None:
    block = b'{"key":"a","value":"b"}\n{"key":"c","value":%b}\n' % value
    with pytest.raises(Problem, match=f"line 2: .* the limit is {limit}"):
        list(NdjsonReader(Limits()).read(block))


def _shape(value: object) -> tuple[int, int]:
    """Return the depth of a value and the number of values in it."""
    if not isinstance(value, list | dict):
        return 0, 0
    shapes = [_shape(each) for each in (value.values() if isinstance(value, dict) else value)]
    return 1 + max(depth for depth, _ in shapes), sum(1 + count for _, count in shapes)


@pytest.mark.system
@given(_JSON, st.integers(1, 9))
def test_only_structure_outside_of_strings_counts(value: object, window_bytes: int) -> None:
    """Escapes may be split between the windows of the check."""
    text, (depth, count) = json.dumps([value]).encode(), _shape([value])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(json_limits, "_WINDOW_BYTES", window_bytes)
        check_json_limits(text + text, depth, count, lambda: None)
        for limits in ((depth - 1, count), (depth, count - 1)):
            with pytest.raises(JsonLimitError):
                check_json_limits(text, *limits, lambda: None)


def _nested(inner: pb.TxnRequest, count: int) -> pb.TxnRequest:
    return pb.TxnRequest(failure=[pb.RequestOp(request_txn=inner)] * count)


def test_protobuf_operations_are_counted_before_they_are_parsed() -> None:
    """They may be in one list, in a nested one, or spread over many."""
    parse_txn = METHODS["/etcdserverpb.KV/Txn"].parse
    flat = pb.TxnRequest.FromString(b"\x12\x00" * 100_000)
    short = pb.TxnRequest(success=[pb.RequestOp()] * 40)
    for request in (flat, _nested(flat, 1), _nested(_nested(short, 40), 40)):
        with pytest.raises(EtcdError, match="too many operations"):
            parse_txn(request.SerializeToString())
    put = pb.RequestOp(request_put=pb.PutRequest(key=b"k", value=b"\x12\x00"))
    valid = _nested(pb.TxnRequest(success=[put] * 63, failure=[put] * 63), 62)
    assert parse_txn(valid.SerializeToString()) == valid
