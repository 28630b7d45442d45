"""Differential test: random requests get the same responses from etcd and anchor.

Responses are compared field by field, except for IDs and terms. For a longer run: ``python -m
tests.compatibility.responses.test_kv --requests 100000``.
"""

from __future__ import annotations

import argparse
import random
import tempfile
from pathlib import Path

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code
from tests.support.etcd.random_requests import Request, RequestGenerator
from tests.support.etcd.servers import running_anchor, running_etcd
from tests.support.etcd.uniform_clients import normalized_call

pytestmark = pytest.mark.system


REQUESTS = 500
DUPLICATE = Code.INVALID_ARGUMENT, "etcdserver: duplicate key given in txn request"
PUT_ERRORS = [
    (Code.INVALID_ARGUMENT, "etcdserver: key not found"),
    (Code.NOT_FOUND, "etcdserver: requested lease not found"),
]


@pytest.mark.parametrize("members", [1, 3])
def test_random_requests_get_the_same_responses_as_from_etcd(tmp_path: Path, members: int) -> None:
    """A failure prints its seed."""
    compare(tmp_path, random.randrange(10**6), REQUESTS, members)


def compare(directory: Path, seed: int, requests: int, members: int) -> None:
    """Send requests to etcd and to anchor's members in turn, until the first difference."""
    anchor_directory = directory / "anchor"
    with (
        running_etcd(directory / "etcd") as etcd,
        running_anchor(anchor_directory, members) as anchors,
    ):
        for revision in (-1, 2, 0, 1):  # of a new store
            compaction = pb.CompactionRequest(revision=revision)
            assert normalized_call(anchors[0], compaction) == normalized_call(etcd, compaction)
        generator = RequestGenerator(random.Random(seed))
        for number in range(requests):
            request = generator.draw()
            if members > 1:
                _make_linearizable(request)  # a follower could be slightly behind
            ours = normalized_call(anchors[number % members], request)
            if ours == DUPLICATE and isinstance(request, pb.TxnRequest):
                request = _in_untaken_branch(request)
            theirs = normalized_call(etcd, request)
            if ours == DUPLICATE and theirs != DUPLICATE and _has_odd_overlaps(request):
                continue
            if ours in PUT_ERRORS and theirs in PUT_ERRORS:
                continue  # the request has two errors, and either may be reported
            assert ours == theirs, (
                f"seed {seed}, request {number}, {type(request).__name__}:\n{request}\n"
                f"etcd:\n{theirs}\nanchor:\n{ours}"
            )
            generator.observe(request, ours)


def _make_linearizable(request: Request) -> None:
    if isinstance(request, pb.RangeRequest):
        request.serializable = False
    elif isinstance(request, pb.TxnRequest):
        for operation in (*request.success, *request.failure):
            if kind := operation.WhichOneof("request"):
                _make_linearizable(getattr(operation, kind))


def _in_untaken_branch(request: pb.TxnRequest) -> pb.TxnRequest:
    """Wrap a transaction so that it is validated but not executed."""
    wrapper = pb.TxnRequest()
    wrapper.failure.add().request_txn.CopyFrom(request)
    return wrapper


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


def main() -> None:
    """Run the comparison with the command line's settings."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--requests", type=int, default=REQUESTS)
    parser.add_argument("--members", type=int, default=3)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(10**6))
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        compare(Path(directory), arguments.seed, arguments.requests, arguments.members)
    print(f"{arguments.requests} requests of seed {arguments.seed}: no other difference")


if __name__ == "__main__":
    main()
