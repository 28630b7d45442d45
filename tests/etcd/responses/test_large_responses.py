"""Large responses are produced in chunks and have the same content as unchunked ones."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from contextlib import closing
from operator import attrgetter
from pathlib import Path

import gevent
import pytest
from google.protobuf.message import Message

from anchor.api.kv.transactions import get_result
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.error_mapping import error_after_write
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.gateway.encoding import encode_large_response, encode_response
from anchor.etcd.responses import large, sorting
from anchor.etcd.responses.chunked import ChunkedMessage
from anchor.etcd.responses.large import LargeResponse, serialize
from anchor.event_loop import yielding
from anchor.event_loop.request_trace import current_requester
from anchor.node.node import Node
from anchor.node.reads import context
from anchor.node.reads.context import CACHE_BYTES, CHUNK_BYTES, SCAN_SLOTS, SPARE_BYTES
from anchor.storage import rocks
from tests.support.etcd.nodes import TIMEOUT_SECONDS, BufferingService, materialize, running_node
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

ALL = b"\0"
EVERYTHING = pb.RangeRequest(key=ALL, range_end=ALL)
SORT_FIELDS = {
    pb.RangeRequest.KEY: "key",
    pb.RangeRequest.VERSION: "version",
    pb.RangeRequest.CREATE: "create_revision",
    pb.RangeRequest.MOD: "mod_revision",
    pb.RangeRequest.VALUE: "value",
}


@pytest.fixture
def service(node: Node, monkeypatch: pytest.MonkeyPatch) -> Iterator[BufferingService]:
    """Return a service without keys, whose limits are so low that little data reaches them."""
    service = BufferingService(node)
    service.delete_range(pb.DeleteRangeRequest(key=ALL, range_end=ALL))
    monkeypatch.setattr(sorting, "WINDOW_BYTES", 200_000)
    for module in (large, context):
        monkeypatch.setattr(module, "MAX_CACHED_BYTES", 300_000)
    monkeypatch.setattr(SPARE_BYTES, "limit", 200_000)
    monkeypatch.setattr(context, "STALL_SECONDS", 0.0)
    yield service
    node.scanner.caches.close()
    assert (SCAN_SLOTS.used, CACHE_BYTES.used, SPARE_BYTES.used) == (0, 0, 0)


def _fill(service: BufferingService) -> list[bytes]:
    """Write about 2 MB with values of many sizes, and return the sorted keys."""
    rng = random.Random(1)
    lease = service.lease_grant(
        pb.LeaseGrantRequest(TTL=600, ID=-service.put(_PUT).header.revision)
    )
    keys = {_PUT.key}
    for _ in range(12):
        puts = [
            pb.PutRequest(
                key=b"k%04d" % number,
                value=rng.randbytes(2) * rng.choices((0, 1, 64, 900, 30_000), (9, 9, 9, 9, 1))[0],
                lease=rng.choice((0, lease.ID)),
            )
            for number in rng.sample(range(2000), 100)
        ]
        keys |= {put.key for put in puts}
        service.txn(pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts]))
    return sorted(keys)


def _fill_and_get(service: BufferingService) -> list[pb.KeyValue]:
    """Return the keys of ``_fill`` as single gets see them."""
    return [service.range(pb.RangeRequest(key=key)).kvs[0] for key in _fill(service)]


_PUT = pb.PutRequest(key=b"a", value=b"first")


@pytest.mark.parametrize("is_suspended", [False, True])
@pytest.mark.parametrize(
    "options",
    [{}, {"limit": 3}, {"limit": 700}, {"keys_only": True}, {"count_only": True},
     {"sort_order": pb.RangeRequest.DESCEND}, {"min_mod_revision": 5}],
    ids=str,
)  # fmt: skip
def test_the_parts_of_a_range_stream_merge_into_the_range(service, options, is_suspended):
    """Writes during the stream are not in it, and a client that stops reading holds no memory."""
    _fill(service)
    request = pb.RangeRequest(key=ALL, range_end=ALL, **options)
    expected, parts = service.range(request), []

    def send(message):
        if isinstance(message, ChunkedMessage):
            message = pb.RangeStreamResponse.FromString(b"".join(message.chunks))
        parts.append(message.range_response)
        service.put(pb.PutRequest(key=b"z%d" % len(parts)))
        if is_suspended and SCAN_SLOTS.used:
            with closing(context.ReadContext()) as other, monkeypatch.context() as patch:
                patch.setattr(SCAN_SLOTS, "limit", 1)
                other.take_scan_slot()

    monkeypatch = pytest.MonkeyPatch()
    service.range_stream(iter([request]), send)
    merged = pb.RangeResponse()
    for part in parts:
        merged.MergeFrom(part)
    assert merged == expected
    assert not any(part.HasField("header") or part.count or part.more for part in parts[:-1])
    assert parts[-1].kvs[-1:] == merged.kvs[-1:]
    assert max(part.ByteSize() for part in parts) < 200_000


def _chunked(result: Message | LargeResponse) -> ChunkedMessage:
    message = serialize(result)
    assert isinstance(message, ChunkedMessage)
    return message


def _read_with_suspensions(result: Message | LargeResponse) -> bytes:
    """Read a response whose memory is reclaimed after every chunk."""
    assert isinstance(result, LargeResponse)
    message, chunks = _chunked(result), []
    for chunk in message.chunks:
        assert 0 < len(chunk) <= CHUNK_BYTES
        chunks.append(chunk)
        result.context.reclaim()
        assert (SCAN_SLOTS.used, CACHE_BYTES.used, result.context.cache) == (0, 0, {})
    message.close()
    assert sum(map(len, chunks)) == message.length
    return b"".join(chunks)


def _expected(request: pb.RangeRequest, everything: list[pb.KeyValue]) -> list[pb.KeyValue]:
    found = [each for each in everything if each.mod_revision >= request.min_mod_revision]
    descends = request.sort_order == pb.RangeRequest.DESCEND
    found.sort(key=attrgetter(SORT_FIELDS[request.sort_target]), reverse=descends)
    found = [pb.KeyValue.FromString(each.SerializeToString()) for each in found]
    for each in found if request.keys_only else ():
        each.ClearField("value")
    return found[: request.limit or None]


def test_every_order_limit_and_filter_gives_the_keys_of_single_gets(
    service: BufferingService,
) -> None:
    """The present and a past revision are read, and sorting takes several windows."""
    everything = _fill_and_get(service)
    revision = max(each.mod_revision for each in everything)
    for is_past in (False, True):
        for target in SORT_FIELDS:
            for order in (pb.RangeRequest.ASCEND, pb.RangeRequest.DESCEND):
                for limit, min_mod, keys_only in ((0, 0, False), (400, 6, False), (0, 6, True)):
                    request = pb.RangeRequest(
                        key=ALL,
                        range_end=ALL,
                        revision=revision if is_past else 0,
                        limit=limit,
                        sort_target=target,
                        sort_order=order,
                        keys_only=keys_only,
                        min_mod_revision=min_mod and revision - min_mod,
                    )
                    response = service.range(request)
                    assert list(response.kvs) == _expected(request, everything), request
                    assert (response.count, response.more) == (len(everything), limit > 0)
        _fill(service)


@pytest.mark.parametrize("target", [pb.RangeRequest.KEY, pb.RangeRequest.VALUE])
def test_a_suspended_range_continues_at_its_revision(
    service: BufferingService, target: pb.RangeRequest.SortTarget
) -> None:
    """It resumes in the middle of a value too, and does not see later writes."""
    everything = _fill_and_get(service)
    request = pb.RangeRequest(key=ALL, range_end=ALL, sort_target=target, limit=800)
    result = service.streamed_range(request)
    service.delete_range(pb.DeleteRangeRequest(key=b"k05", range_end=b"k1"))
    _fill(service)
    response = pb.RangeResponse.FromString(_read_with_suspensions(result))
    assert list(response.kvs) == _expected(request, everything)


def _mixed_transaction() -> pb.TxnRequest:
    read = pb.RequestOp(request_range=EVERYTHING)
    put = pb.RequestOp(request_put=pb.PutRequest(key=b"big", value=b"new", prev_kv=True))
    delete = pb.DeleteRangeRequest(key=b"k", range_end=b"l", prev_kv=True)
    nested = pb.TxnRequest(success=[pb.RequestOp(request_delete_range=delete), read])
    return pb.TxnRequest(success=[read, put, pb.RequestOp(request_txn=nested)])


def test_a_large_transaction_reads_before_and_after_its_writes(service: BufferingService) -> None:
    """Ranges, previous values and nested responses survive suspensions."""
    first, *others = _fill_and_get(service)
    service.put(pb.PutRequest(key=b"big", value=bytes(200_000)))
    (big,) = service.range(pb.RangeRequest(key=b"big")).kvs
    encoded = _read_with_suspensions(service.streamed_txn(_mixed_transaction()))
    before, put, nested = pb.TxnResponse.FromString(encoded).responses
    deleted, after = nested.response_txn.responses
    assert list(before.response_range.kvs) == [first, big, *others]
    assert put.response_put.prev_kv == big
    assert list(deleted.response_delete_range.prev_kvs) == others
    assert [each.value for each in after.response_range.kvs] == [b"first", b"new"]


def test_streamed_json_equals_the_json_of_the_whole_message(service: BufferingService) -> None:
    """The text is the same byte for byte."""
    _fill(service)
    service.put(pb.PutRequest(key=b"big", value=bytes(200_000)))
    result = service.streamed_txn(_mixed_transaction())
    assert isinstance(result, LargeResponse)
    text = b"".join(encode_large_response(result))
    result.context.pause()
    assert text == encode_response(materialize(pb.TxnResponse, result))


def test_stalled_clients_do_not_starve_others_and_can_continue(service: BufferingService) -> None:
    """There are three times as many of them as there are scan slots."""
    everything = _fill_and_get(service)
    stalled = []
    for _ in range(3 * SCAN_SLOTS.limit):
        message = _chunked(service.streamed_range(EVERYTHING))
        stalled.append((next(message.chunks), message))
        assert SCAN_SLOTS.used <= SCAN_SLOTS.limit
    assert list(service.range(EVERYTHING).kvs) == everything
    for first, message in stalled:
        assert (
            list(pb.RangeResponse.FromString(b"".join((first, *message.chunks))).kvs) == everything
        )


def test_a_long_queue_shortens_the_time_that_a_stalled_client_gets(
    service: BufferingService, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With the full time for each, only four of them would get their turn."""
    service.put(pb.PutRequest(key=b"a", value=bytes(100_000)))
    monkeypatch.setattr(CACHE_BYTES, "limit", 1)
    monkeypatch.setattr(context, "STALL_SECONDS", TIMEOUT_SECONDS / 4)
    monkeypatch.setattr(context, "SLOW_SECONDS", TIMEOUT_SECONDS)
    messages: list[ChunkedMessage] = []
    get = pb.RangeRequest(key=b"a")
    readers = [
        gevent.spawn(lambda: messages.append(_chunked(service.streamed_range(get))))
        for _ in range(400)
    ]
    try:
        with gevent.Timeout(TIMEOUT_SECONDS):
            assert len(gevent.wait(readers, count=6)) == 6
    finally:
        gevent.killall(readers)
        for message in messages:
            message.close()


def test_small_requests_pass_and_writes_go_first_while_large_reads_wait(
    service: BufferingService, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A read that has waited gets the newest revision."""
    _fill(service)
    monkeypatch.setattr(SCAN_SLOTS, "limit", 1)
    active = service.streamed_range(EVERYTHING)
    assert isinstance(active, LargeResponse)
    finished: list[str] = []
    put = pb.RequestOp(request_put=pb.PutRequest(key=b"z"))
    write = pb.TxnRequest(success=[put, pb.RequestOp(request_range=EVERYTHING)])
    reading, writing = gevent.spawn(service.range, EVERYTHING), gevent.spawn(service.txn, write)
    reading.rawlink(lambda _: finished.append("read"))
    writing.rawlink(lambda _: finished.append("write"))
    with gevent.Timeout(TIMEOUT_SECONDS):
        while SCAN_SLOTS.waiting < 2:
            assert service.range(pb.RangeRequest(key=b"a", range_end=b"b")).count == 1
            gevent.sleep(0.001)
    active.context.close()
    assert reading.get().kvs[-1].key == b"z"
    writing.get()
    assert finished == ["write", "read"]


class _Client:
    """A connection that sends each request on a greenlet of its own."""

    def __init__(self) -> None:
        self.connection_id = id(self)
        self.is_gone = False

    def has_cancelled(self, *, others_wait: bool) -> bool:  # noqa: ARG002
        return self.is_gone

    def range(self, service: BufferingService) -> gevent.Greenlet[[], pb.RangeResponse | EtcdError]:
        def run() -> pb.RangeResponse | EtcdError:
            current_requester.set(self)
            try:
                return service.range(EVERYTHING)
            except EtcdError as error:
                return error

        return gevent.spawn(run)


def _wait_until(condition: Callable[[], bool]) -> None:
    eventually("the requests get there", condition, TIMEOUT_SECONDS, 1e-6, gevent.sleep)


def test_connections_take_turns_and_cancelled_requests_leave_the_queue(
    service: BufferingService, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The request that came last runs second, and a cancelled one ends without getting a slot."""
    _fill(service)
    monkeypatch.setattr(SCAN_SLOTS, "limit", 1)
    active = service.streamed_range(EVERYTHING)
    assert isinstance(active, LargeResponse)
    busy, gone = _Client(), _Client()
    many, cancelled = [busy.range(service) for _ in range(5)], gone.range(service)
    _wait_until(lambda: SCAN_SLOTS.waiting == 6)
    last = _Client().range(service)
    _wait_until(lambda: SCAN_SLOTS.waiting == 7)
    gone.is_gone = True
    assert isinstance(cancelled.get(timeout=TIMEOUT_SECONDS), EtcdError)
    active.context.close()
    assert isinstance(last.get(), pb.RangeResponse)
    assert sum(each.dead for each in many) == 1
    assert all(isinstance(each.get(), pb.RangeResponse) for each in many)


def test_a_cancelled_transaction_skips_its_remaining_reads(service, monkeypatch):
    """Its write stays, so the error must not invite a retry."""
    client, yields = _Client(), []

    def cancel_during_yield(_):
        client.is_gone = True
        yields.append(None)
        return True

    def run():
        current_requester.set(client)
        operations = [{"request_put": {"key": b"k"}}, *[{"request_range": {"key": b"k"}}] * 30]
        with pytest.raises(EtcdError) as raised:
            service.txn(pb.TxnRequest(success=operations))
        return raised.value

    monkeypatch.setattr("anchor.node.requests.cancellation.MIN_WAIT_SECONDS", 0)
    monkeypatch.setattr(yielding.Yielder, "maybe_yield", cancel_during_yield)
    assert gevent.spawn(run).get().text == error_after_write().text
    assert len(yields) == 1
    assert service.range(pb.RangeRequest(key=b"k")).count == 1


def test_a_cancelled_request_ends_its_scan(
    service: BufferingService, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It has its slot already."""
    _fill(service)
    monkeypatch.setattr(yielding, "YIELD_INTERVAL_SECONDS", 0.0)
    client = _Client()
    scanning = client.range(service)
    _wait_until(lambda: SCAN_SLOTS.used == 1)
    client.is_gone = True
    assert isinstance(scanning.get(), EtcdError)


def test_a_compaction_ends_only_a_suspended_response(service: BufferingService, node: Node) -> None:
    """A response that still has its snapshot is completed."""
    everything = _fill_and_get(service)
    healthy, suspended = service.streamed_range(EVERYTHING), service.streamed_range(EVERYTHING)
    assert isinstance(healthy, LargeResponse)
    assert isinstance(suspended, LargeResponse)
    messages = _chunked(healthy), _chunked(suspended)
    suspended.context.reclaim()
    for _ in range(10):  # This is more than the state machine keeps in memory.
        service.put(pb.PutRequest(key=b"a", value=bytes(1 << 20)))
    service.compact(pb.CompactionRequest(revision=node.state.revision))
    healthy.context.reclaim()
    assert list(pb.RangeResponse.FromString(b"".join(messages[0].chunks)).kvs) == everything
    with pytest.raises(EtcdError) as error:
        list(messages[1].chunks)
    assert error.value.code is Code.UNAVAILABLE
    messages[1].close()


def _compact_all(service: BufferingService, node: Node) -> None:
    for _ in range(10):  # This is more than the state machine keeps in memory.
        service.put(pb.PutRequest(key=b"other", value=bytes(1 << 20)))
    service.compact(pb.CompactionRequest(revision=node.state.revision))


def test_a_get_that_waits_through_a_compaction_returns_the_newest_value(
    service: BufferingService, node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The value that it saw before the wait no longer exists."""
    service.put(pb.PutRequest(key=b"a", value=bytes(100_000)))
    monkeypatch.setattr(CACHE_BYTES, "limit", 1)
    active = service.streamed_range(pb.RangeRequest(key=b"a"))
    assert isinstance(active, LargeResponse)
    waiting = gevent.spawn(service.range, pb.RangeRequest(key=b"a"))
    _wait_until(lambda: CACHE_BYTES.waiting == 1)
    service.put(pb.PutRequest(key=b"a", value=b"n" * 200_000))
    _compact_all(service, node)
    active.context.close()
    assert waiting.get().kvs[0].value == b"n" * 200_000


def test_a_suspended_get_survives_a_compaction_if_its_key_is_unchanged(
    service: BufferingService, node: Node
) -> None:
    """A changed key must fail, since a part of its old value may have been sent."""
    for key in (b"a", b"b"):
        service.put(pb.PutRequest(key=key, value=key * 100_000))
    same, changed = (service.streamed_range(pb.RangeRequest(key=key)) for key in (b"a", b"b"))
    for each in (same, changed):
        assert isinstance(each, LargeResponse)
        each.context.pause()
        each.context.reclaim()
    service.put(pb.PutRequest(key=b"b", value=b"n" * 100_000))
    _compact_all(service, node)
    assert materialize(pb.RangeResponse, same).kvs[0].value == b"a" * 100_000
    with pytest.raises(EtcdError):
        materialize(pb.RangeResponse, changed)


def test_the_only_get_of_a_native_transaction_is_charged(
    service: BufferingService, node: Node
) -> None:
    """No later operation reaches a checkpoint for it."""
    revision = service.put(pb.PutRequest(key=b"a", value=bytes(100_000))).header.revision
    with closing(context.ReadContext()) as reading:
        get_result(node.store, b"a", revision, reading)
        assert CACHE_BYTES.used >= 100_000


def test_a_node_without_history_returns_all_deleted_values(tmp_path: Path) -> None:
    """The deletion takes several revisions, none of which can be read again."""
    with running_node(tmp_path, history_ms=0) as node:
        service = BufferingService(node)
        values = [bytes((number,)) * (1 << 20) for number in range(20)]
        for value in values:
            service.put(pb.PutRequest(key=b"k" + value[:1], value=value))
        deleted = service.delete_range(pb.DeleteRangeRequest(key=ALL, range_end=ALL, prev_kv=True))
        assert [each.value for each in deleted.prev_kvs] == values


@pytest.mark.parametrize("spare_bytes", [0, 500_000, 64 << 20])
def test_a_long_range_is_read_again_only_beyond_the_spare_budget(service, monkeypatch, spare_bytes):
    value, reads = bytes(20_000), []
    keys = [b"k%03d" % number for number in range(100)]
    for start in (0, 50):
        puts = [pb.PutRequest(key=key, value=value) for key in keys[start : start + 50]]
        service.txn(pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts]))
    iterate = rocks.iterate

    def counting(*arguments):
        for key, record in iterate(*arguments):
            if key.startswith(b"kk"):
                reads.append(key)
            yield key, record

    monkeypatch.setattr(rocks, "iterate", counting)
    monkeypatch.setattr(SPARE_BYTES, "limit", spare_bytes)
    with closing(_chunked(service.streamed_range(EVERYTHING))) as message:
        assert min(spare_bytes, 400_000) <= SPARE_BYTES.used <= spare_bytes
        kvs = pb.RangeResponse.FromString(b"".join(message.chunks)).kvs
    assert [(each.key, each.value) for each in kvs] == [(key, value) for key in keys]
    cached = min(100, max(300_000, spare_bytes) // len(value))
    assert 0 < len(reads) <= (100 if cached == 100 else 210 - cached)


@pytest.mark.parametrize("limit", [3, 700])
def test_a_client_that_stops_reading_at_a_full_page_has_the_header(service, limit):
    """Kubernetes 1.37 reads a range stream in this way."""
    _fill(service)
    request, page = pb.RangeRequest(key=ALL, range_end=ALL, limit=limit), pb.RangeResponse()

    def send(message):
        if isinstance(message, ChunkedMessage):
            message = pb.RangeStreamResponse.FromString(b"".join(message.chunks))
        page.MergeFrom(message.range_response)
        if len(page.kvs) == limit:
            raise ConnectionResetError

    with pytest.raises(ConnectionResetError):
        service.range_stream(iter([request]), send)
    assert page.header.revision
    assert page.more
    assert page.count > limit
