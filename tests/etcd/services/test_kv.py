"""The KV service on a real node. ``tests/compatibility/responses`` compares it with etcd."""

from __future__ import annotations

from typing import Any

import gevent
import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.services import txn_response
from anchor.etcd.services.range import build_range_response
from anchor.event_loop import yielding
from anchor.fsm import MAX_SCANNED_KEYS, encode_put
from anchor.fsm.mvcc.recent_changes import MAX_CHANGES
from anchor.node.node import Node
from anchor.replica.errors import CommitUnknown
from anchor.settings import MAX_KEY_BYTES
from anchor.storage.state import separation
from tests.support.etcd.nodes import BufferingService, failing_submit

ALL = b"\0"
"""As both key and ``range_end``, it selects all keys."""


@pytest.fixture
def service(node: Node) -> BufferingService:
    """Return the service of a node without keys."""
    service = BufferingService(node)
    service.delete_range(pb.DeleteRangeRequest(key=ALL, range_end=ALL))
    return service


def _put_many(node: Node, count: int) -> None:
    node.store.write_all([encode_put(b"%06d" % each, b"value") for each in range(count)], 10)


def test_put_with_unknown_outcome_is_unavailable(
    service: BufferingService, node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The Go client repeats any write that fails with DEADLINE_EXCEEDED or CANCELLED."""
    lose = failing_submit(lambda: CommitUnknown("it may happen yet"))
    monkeypatch.setattr(node.store, "submit", lose)
    with pytest.raises(EtcdError) as raised:
        service.put(pb.PutRequest(key=b"a"))
    assert raised.value.code is Code.UNAVAILABLE
    assert raised.value.text == "etcdserver: request timed out"


def test_key_size_limit_is_that_of_the_http_api(service: BufferingService, node: Node) -> None:
    """Otherwise HTTP could not read, delete or import such keys."""
    longest = b"k" * MAX_KEY_BYTES
    assert service.put(pb.PutRequest(key=longest)).header.revision == node.state.revision
    revision, longer = node.state.revision, pb.PutRequest(key=longest + b"k")
    in_transaction = pb.TxnRequest(success=[pb.RequestOp(request_put=longer)])
    for write in (lambda: service.put(longer), lambda: service.txn(in_transaction)):
        with pytest.raises(EtcdError, match=r"^etcdserver: request is too large$") as raised:
            write()
        assert raised.value.code is Code.INVALID_ARGUMENT
    assert node.state.revision == revision


@pytest.mark.costly
@pytest.mark.parametrize("later_puts", [0, 1, MAX_CHANGES + 1])
def test_large_range_is_read_at_one_revision_despite_concurrent_writes(
    service: BufferingService, node: Node, monkeypatch: pytest.MonkeyPatch, later_puts: int
) -> None:
    _put_many(node, 2000)
    revision, is_historical = node.state.revision, later_puts > 0
    if is_historical:
        service.delete_range(pb.DeleteRangeRequest(key=b"001", range_end=b"002"))
        _put_many(node, later_puts)
    expected_revision = node.state.revision
    monkeypatch.setattr(yielding, "YIELD_INTERVAL_SECONDS", 0.0)
    range_request = pb.RangeRequest(
        key=ALL, range_end=ALL, revision=revision if is_historical else 0, limit=1500
    )
    reading = gevent.spawn(service.range, range_request)
    while node.state.revision == expected_revision:
        service.put(pb.PutRequest(key=b"000000", value=b"later"))
        service.put(pb.PutRequest(key=b"0"))
    response = reading.get()
    assert response.header.revision >= expected_revision
    assert (response.count, len(response.kvs), response.more) == (2000, 1500, True)
    assert {each.value for each in response.kvs} == {b"value"}


@pytest.mark.system
def test_large_delete_is_split_and_reports_the_last_revision(
    service: BufferingService, node: Node
) -> None:
    _put_many(node, MAX_SCANNED_KEYS + 5)
    range_request = pb.DeleteRangeRequest(key=b"000001", range_end=b"\0", prev_kv=True)
    response = service.delete_range(range_request)
    assert response.deleted == len(response.prev_kvs) == MAX_SCANNED_KEYS + 4
    assert response.header.revision == node.state.revision
    assert [each.key for each in service.range(pb.RangeRequest(key=ALL, range_end=ALL)).kvs] == [
        b"000000"
    ]


@pytest.mark.system
def test_concurrent_transactions_each_read_at_their_own_revision(service: BufferingService) -> None:

    def add(number: int) -> tuple[int, int, int]:
        request = pb.TxnRequest()
        request.success.add().request_range.CopyFrom(pb.RangeRequest(key=ALL, range_end=ALL))
        request.success.add().request_put.CopyFrom(pb.PutRequest(key=b"%d" % number))
        request.success.add().request_range.CopyFrom(
            pb.RangeRequest(key=ALL, range_end=ALL, count_only=True)
        )
        response = service.txn(request)
        before, _, after = response.responses
        return (
            response.header.revision,
            len(before.response_range.kvs),
            after.response_range.count,
        )

    first = service.range(pb.RangeRequest(key=ALL, range_end=ALL)).header.revision
    seen = sorted(each.get() for each in [gevent.spawn(add, number) for number in range(100)])
    assert seen == [(first + 1 + count, count, count + 1) for count in range(100)]


def test_transaction_reads_one_revision_despite_a_concurrent_compaction(
    service: BufferingService, node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    _put_many(node, 2000)

    def read_then_compact(*arguments: Any) -> object:
        monkeypatch.setattr(txn_response, "build_range_response", build_range_response)
        response = build_range_response(*arguments)
        for value in (b"later", b"latest"):
            service.put(pb.PutRequest(key=b"000000", value=value))
        service.compact(pb.CompactionRequest(revision=node.state.revision))
        return response

    monkeypatch.setattr(txn_response, "build_range_response", read_then_compact)
    request = pb.TxnRequest()
    for _ in range(2):
        request.success.add().request_range.CopyFrom(pb.RangeRequest(key=ALL, range_end=ALL))
    first, second = service.txn(request).responses
    assert len(first.response_range.kvs) == 2000
    assert second == first


def test_empty_delete_with_prev_kv_needs_no_history(service: BufferingService) -> None:
    revision = service.put(pb.PutRequest(key=b"a")).header.revision
    service.compact(pb.CompactionRequest(revision=revision))
    request = pb.TxnRequest()
    request.success.add().request_delete_range.CopyFrom(
        pb.DeleteRangeRequest(key=b"nobody", prev_kv=True)
    )
    response = service.txn(request)
    assert response.responses[0].response_delete_range.deleted == 0
    assert response.header.revision == revision


def test_unknown_sort_target_is_refused(service: BufferingService) -> None:
    """As in etcd 3.6."""
    range_request = pb.RangeRequest.FromString(
        pb.RangeRequest(key=ALL, range_end=ALL).SerializeToString() + b"\x30\x63"
    )
    assert range_request.sort_target == 0x63
    with pytest.raises(EtcdError, match="invalid sort option"):
        service.range(range_request)


@pytest.mark.system
@pytest.mark.parametrize("keys", [3, 600], ids=["at once", "from a snapshot"])
def test_keys_only_and_counts_do_not_read_large_values(service, node, monkeypatch, keys):
    values = {b"%06d" % each: b"%06d" % -each * 1500 for each in range(keys)}
    puts = [encode_put(key, value) for key, value in values.items()]
    for first in range(0, keys, 300):  # A log entry has at most 4 MiB.
        node.store.write_all(puts[first : first + 300], 10)
    then = node.state.revision
    service.put(pb.PutRequest(key=b"000001", value=b"x" * 9000))
    node.reads.pin_state().close()  # This moves the buffered writes to RocksDB.

    def read(**options):
        return service.range(pb.RangeRequest(key=ALL, range_end=ALL, **options))

    assert {each.key: each.value for each in read(revision=then).kvs} == values
    by_value = read(revision=then, keys_only=True, sort_target=pb.RangeRequest.VALUE)
    assert [each.key for each in by_value.kvs] == sorted(values, key=values.get)

    def refuse_bodies(items, *_):
        for item in items:
            assert not separation.is_stub(*item)
            yield item

    with monkeypatch.context() as patch:
        patch.setattr(separation, "with_bodies", refuse_bodies)
        assert read(count_only=True).count == keys
        assert [each.version for each in read(keys_only=True).kvs] == [1, 2] + [1] * (keys - 2)
        assert [each.key for each in read(keys_only=True, revision=then).kvs] == [*values]
        descending = read(keys_only=True, sort_order=pb.RangeRequest.DESCEND)
        assert [(each.key, each.value) for each in descending.kvs] == [
            (key, b"") for key in reversed(values)
        ]
        with pytest.raises(AssertionError):
            read(sort_order=pb.RangeRequest.DESCEND)
