"""Differential test: random requests get the same responses from etcd and anchor.

Responses are compared field by field, except for IDs and terms. For a longer run: ``python -m
tests.etcd.compatibility.test_kv --requests 100000``.
"""

from __future__ import annotations

import argparse
import random
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeAlias

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from tests.etcd.real import Stubs, running_anchor, running_etcd
from tests.etcd.requests import Drawing, Request

if TYPE_CHECKING:
    from google.protobuf.message import Message

Answer: TypeAlias = "Message | tuple[int, str]"

REQUESTS = 1000
DUPLICATE = Code.INVALID_ARGUMENT, "etcdserver: duplicate key given in txn request"
PUT_REFUSALS = [
    (Code.INVALID_ARGUMENT, "etcdserver: key not found"),
    (Code.NOT_FOUND, "etcdserver: requested lease not found"),
]


@pytest.mark.parametrize("members", [1, 3])
def test_answers_are_those_of_etcd(tmp_path: Path, members: int) -> None:
    """A failure prints its seed."""
    compare(tmp_path, random.SystemRandom().randrange(10**6), REQUESTS, members)


def compare(directory: Path, seed: int, requests: int, members: int) -> None:
    """Send requests to etcd and to anchor's members in turn, until the first difference."""
    ours_at = directory / "anchor"
    with running_etcd(directory / "etcd") as etcd, running_anchor(ours_at, members) as anchors:
        drawing = Drawing(random.Random(seed))
        for number in range(requests):
            request = drawing.draw()
            if members > 1 and isinstance(request, pb.RangeRequest):
                request.serializable = False  # a follower could be slightly behind
            ours = _answer(anchors[number % members], request)
            if ours == DUPLICATE and isinstance(request, pb.TxnRequest):
                request = _never_done(request)
            theirs = _answer(etcd, request)
            if ours == DUPLICATE and theirs != DUPLICATE and _has_odd_overlaps(request):
                continue
            if ours in PUT_REFUSALS and theirs in PUT_REFUSALS:
                continue  # the request has two errors, and either may be reported
            assert ours == theirs, (
                f"seed {seed}, request {number}, {type(request).__name__}:\n{request}\n"
                f"etcd:\n{theirs}\nanchor:\n{ours}"
            )
            drawing.follow(request, ours)


def _never_done(request: pb.TxnRequest) -> pb.TxnRequest:
    """Wrap a transaction so that it is validated but not executed."""
    around = pb.TxnRequest()
    around.failure.add().request_txn.CopyFrom(request)
    return around


def _has_odd_overlaps(request: Request) -> bool:
    """Return whether etcd may miss that a key is both put and deleted.

    It does so for an open-ended delete, and for a put and a delete in different nested
    transactions. anchor rejects both.
    """
    assert isinstance(request, pb.TxnRequest)
    operations = [*request.success, *request.failure]
    ends = [each.request_delete_range.range_end for each in operations]
    nested = [each.request_txn for each in operations if each.HasField("request_txn")]
    return b"\0" in ends or len(nested) > 1 or any(map(_has_odd_overlaps, nested))


def _answer(stubs: Stubs, request: Request) -> Answer:
    try:
        answer = stubs.ask(request)
    except EtcdError as error:
        return error.code, error.text
    _forget_who(answer)
    if isinstance(answer, pb.LeaseTimeToLiveResponse):
        answer.TTL = min(answer.TTL, 0)  # the remaining time depends on timing
        answer.keys.sort()  # etcd returns them unordered
    if isinstance(answer, pb.LeaseLeasesResponse):
        # expiry times are too close to compare the order
        answer.leases.sort(key=lambda lease: lease.ID)
    return answer


def _forget_who(answer: Any) -> None:  # noqa: ANN401 - any message
    """Clear the cluster ID, member ID and term in all headers."""
    for field, value in answer.ListFields():
        if isinstance(value, pb.ResponseHeader):
            value.cluster_id = value.member_id = value.raft_term = 0
        elif field.name == "responses":
            for each in value:
                _forget_who(getattr(each, each.WhichOneof("response")))


def main() -> None:
    """Run the comparison with the command line's settings."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--requests", type=int, default=REQUESTS)
    parser.add_argument("--members", type=int, default=3)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(10**6))
    asked = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        compare(Path(directory), asked.seed, asked.requests, asked.members)
    print(f"{asked.requests} requests of seed {asked.seed}: no other difference")


if __name__ == "__main__":
    main()
