"""anchor returns the same error codes and messages as etcd, because clients compare both."""

from __future__ import annotations

from pathlib import Path

import pytest
from google.protobuf.message import Message

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from tests.support.cluster.processes import running_cluster
from tests.support.etcd.servers import Stubs, running_anchor, running_etcd

pytestmark = pytest.mark.system

MIB = 1 << 20


def _txn(*puts: pb.PutRequest) -> pb.TxnRequest:
    return pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts])


PUT = pb.PutRequest(key=b"k", value=b"v")
PREPARED: list[Message] = [PUT, PUT, PUT, pb.LeaseGrantRequest(ID=7, TTL=100)]
PREPARED += [pb.CompactionRequest(revision=3)]
ERROR_CASES: list[tuple[Message, Code, str]] = [
    (pb.RangeRequest(), Code.INVALID_ARGUMENT, "key is not provided"),
    (pb.PutRequest(), Code.INVALID_ARGUMENT, "key is not provided"),
    (pb.PutRequest(key=b"no", ignore_value=True), Code.INVALID_ARGUMENT, "key not found"),
    (pb.TxnRequest(success=[pb.RequestOp()]), Code.INVALID_ARGUMENT, "key not found"),
    (
        pb.PutRequest(key=b"k", value=b"v", ignore_value=True),
        Code.INVALID_ARGUMENT,
        "value is provided",
    ),
    (
        pb.PutRequest(key=b"k", lease=7, ignore_lease=True),
        Code.INVALID_ARGUMENT,
        "lease is provided",
    ),
    (_txn(*[PUT] * 129), Code.INVALID_ARGUMENT, "too many operations in txn request"),
    (_txn(PUT, PUT), Code.INVALID_ARGUMENT, "duplicate key given in txn request"),
    (
        pb.PutRequest(key=b"k", value=bytes(3 * MIB // 2 + 1)),
        Code.INVALID_ARGUMENT,
        "request is too large",
    ),
    (pb.PutRequest(key=b"k", lease=8), Code.NOT_FOUND, "requested lease not found"),
    (pb.LeaseRevokeRequest(ID=8), Code.NOT_FOUND, "requested lease not found"),
    (pb.LeaseGrantRequest(ID=7, TTL=5), Code.FAILED_PRECONDITION, "lease already exists"),
    (pb.LeaseGrantRequest(TTL=9_000_000_001), Code.OUT_OF_RANGE, "too large lease TTL"),
    (
        pb.AuthenticateRequest(name="root"),
        Code.FAILED_PRECONDITION,
        "authentication is not enabled",
    ),
    (
        pb.RangeRequest(key=b"k", revision=2),
        Code.OUT_OF_RANGE,
        "mvcc: required revision has been compacted",
    ),
    (
        pb.CompactionRequest(revision=2),
        Code.OUT_OF_RANGE,
        "mvcc: required revision has been compacted",
    ),
    (
        pb.RangeRequest(key=b"k", revision=99),
        Code.OUT_OF_RANGE,
        "mvcc: required revision is a future revision",
    ),
]


def _error_of(stubs: Stubs, request: Message) -> tuple[Code, str]:
    with pytest.raises(EtcdError) as raised:
        stubs.call(request)
    return raised.value.code, raised.value.text


def _fill(stubs: Stubs) -> None:
    for number in range(1000):
        stubs.call(pb.PutRequest(key=b"%d" % number, value=bytes(MIB // 4)))


def test_errors_match_etcd_exactly(tmp_path: Path) -> None:
    with running_etcd(tmp_path / "etcd") as etcd, running_anchor(tmp_path / "anchor") as (anchor,):
        for stubs in (etcd, anchor):
            for request in PREPARED:
                stubs.call(request)
        for request, code, text in ERROR_CASES:
            expected = code, f"etcdserver: {text}"
            assert _error_of(etcd, request) == expected
            assert _error_of(anchor, request) == expected


def test_full_store_rejects_writes_like_etcd_but_allows_deletes(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, "--quota-bytes", "1MiB") as cluster:
        (node,) = cluster.nodes
        with Stubs(f"127.0.0.1:{node.http_port}") as stubs:
            full = Code.RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded"
            with pytest.raises(EtcdError) as raised:
                _fill(stubs)
            assert (raised.value.code, raised.value.text) == full
            assert stubs.call(pb.DeleteRangeRequest(key=b"0")) != pb.DeleteRangeResponse()


def test_largest_etcd_value_can_be_exported_and_imported(tmp_path: Path) -> None:
    # leaves room for the rest of the request
    largest = pb.PutRequest(key=b"k", value=bytes(3 * MIB // 2 - 10))
    lines = "application/x-ndjson"
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        with Stubs(f"127.0.0.1:{node.http_port}") as stubs:
            stubs.call(largest)
        _, _, export = node.request("GET", "/kv?prefix=", headers={"Accept": lines})
        assert node.request("DELETE", "/kv/k")[0] == 200
        status, _, body = node.request("POST", "/kv", export, {"Content-Type": lines})
        assert (status, node.request("GET", "/kv/k")[2]) == (200, largest.value), body


def test_max_value_bytes_applies_to_puts_and_nested_transactions(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, "--max-value-bytes", "1KiB") as cluster:
        (node,) = cluster.nodes
        accepted, rejected = (pb.PutRequest(key=b"k", value=bytes(size)) for size in (1024, 1025))
        with Stubs(f"127.0.0.1:{node.http_port}") as stubs:
            for put in (accepted, rejected):
                once = _txn(put)
                twice = pb.TxnRequest(success=[pb.RequestOp(request_txn=once)])
                for request in (put, once, twice):
                    if put is accepted:
                        stubs.call(request)
                        continue
                    with pytest.raises(EtcdError, match=r"^etcdserver: request is too large$"):
                        stubs.call(request)
