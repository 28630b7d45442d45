"""Calls that are submitted without a greenlet behave as those of the ordinary handler."""

# ruff: noqa: S106 - the tokens are user names

from __future__ import annotations

import random
from collections import Counter
from contextlib import suppress
from functools import partial
from itertools import product

import gevent
import pytest

from anchor.api.store import with_authorization
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.grpc.writer import ResponseWriter
from anchor.etcd.methods import METHODS
from anchor.etcd.services import short_responses
from anchor.fsm import SetAccess, Write, encode_command
from anchor.node.consistency import Consistency
from anchor.security.access_policy import CALL_REQUIREMENTS, Policy, Requirement, current_caller
from anchor.security.permissions import Permissions, prefix_range
from anchor.security.users import USER, Token, User, hash_token, token_record_name
from tests.support.etcd.grpc.in_process import PATHS, grpc_client
from tests.support.etcd.grpc.raw_client import (
    WINDOW,
    frame,
)
from tests.support.etcd.nodes import TIMEOUT_SECONDS, BufferingService, running_node
from tests.support.etcd.random_requests import RequestGenerator
from tests.support.etcd.services import delete, put, update

KEY_REQUESTS = pb.RangeRequest, pb.PutRequest, pb.DeleteRangeRequest, pb.TxnRequest
APP = (prefix_range(b"app/"),)


def connected(node_store, *, is_secure=False):
    store = with_authorization(node_store, Policy(is_secure=is_secure), TIMEOUT_SECONDS)
    return grpc_client(store)


@pytest.fixture(autouse=True)
def _regardless_of_time(monkeypatch):
    """Let only the request and its keys decide whether a call needs a greenlet."""
    monkeypatch.setattr(short_responses, "MAX_SECONDS", TIMEOUT_SECONDS)
    monkeypatch.setattr(short_responses, "LONG_RANGE_SECONDS", 0)


def set_access(node, *changes):
    command = SetAccess(node.state.access_records.access_version, changes)
    node.store.write(encode_command(command), None, TIMEOUT_SECONDS)


@pytest.fixture
def secured(node, service):
    """A client of a node with authorization. Each user's token is its name."""
    service.put(pb.PutRequest(key=b"other", value=b"secret"))
    users = {"a": Permissions(APP, APP), "b": Permissions(APP, APP), "sender": Permissions((), APP)}
    users["reader"] = Permissions(APP, ())
    for name, permissions in users.items():
        token = token_record_name(hash_token(name.encode())), Token(name).encode()
        set_access(node, (USER + name.encode(), User(permissions).encode()), token)
    with connected(node.store, is_secure=True) as client:
        yield client


def test_a_stricter_requirement_also_holds_on_the_fast_path(request, monkeypatch):
    monkeypatch.setitem(CALL_REQUIREMENTS, "txn", Requirement.ADMINISTRATION)
    client = request.getfixturevalue("secured")
    with pytest.raises(EtcdError) as raised:
        client.call(update(b"app/stricter", 0), token="a")
    assert raised.value.code is Code.PERMISSION_DENIED


def outcome_of(call, request):
    try:
        response = call(request)
    except EtcdError as error:
        return error.code, error.text
    response.header.cluster_id = response.header.raft_term = 0
    return response


@pytest.mark.system
@pytest.mark.parametrize("max_keys", [2, short_responses.MAX_KEYS])
def test_random_requests_get_the_responses_of_the_ordinary_handler(tmp_path, monkeypatch, max_keys):
    monkeypatch.setattr(short_responses, "MAX_KEYS", max_keys)
    generator, without_greenlet = RequestGenerator(random.Random(39 + max_keys)), Counter()
    with running_node(tmp_path / "1") as first, running_node(tmp_path / "2") as second:
        ordinary = BufferingService(second)
        with connected(first.store) as client:
            client.send(frame(WINDOW, 0, 0, (1 << 24).to_bytes(4, "big")))
            for _ in range(1200):
                request = generator.draw()
                if not isinstance(request, (*KEY_REQUESTS, pb.LeaseGrantRequest)):
                    continue
                handler = getattr(ordinary, METHODS[PATHS[type(request)]].name)
                expected, before = outcome_of(handler, request), client.greenlets
                assert outcome_of(client.call, request) == expected, request
                generator.observe(request, expected)
                without_greenlet[type(request)] += client.greenlets == before
    assert all(without_greenlet[each] > 5 for each in KEY_REQUESTS), without_greenlet


def read(key, range_end=b"", **options):
    return pb.RequestOp(request_range=pb.RangeRequest(key=key, range_end=range_end, **options))


def test_each_range_of_a_short_transaction_sees_only_the_earlier_writes(secured):
    call, every = partial(secured.call, token="a"), read(b"app/s/", b"app/s0")
    call(pb.TxnRequest(success=[put(b"app/s/1", b"a"), put(b"app/s/2", b"b")]))
    writes = put(b"app/s/3", b"c"), delete(b"app/s/1"), put(b"app/s/2", b"B"), put(b"app/s/0", b"_")
    response = call(pb.TxnRequest(success=[every, *(op for w in writes for op in (w, every))]))
    seen = [b"".join(kv.value for kv in r.response_range.kvs) for r in response.responses[::2]]
    assert (seen, secured.greenlets) == ([b"ab", b"abc", b"bc", b"Bc", b"_Bc"], 0)


@pytest.mark.parametrize(("keys", "greenlets"), [(15, 0), (16, 2)])
def test_a_long_response_waits_for_no_second_read_index(
    secured, node, monkeypatch, keys, greenlets
):
    call, every = partial(secured.call, token="a"), read(b"app/%d/" % keys, b"app/%d0" % keys)
    call(pb.TxnRequest(success=[put(b"app/%d/%d" % (keys, n)) for n in range(keys)]))
    submit, modes = node.store.submit, []

    def record(request, on_done):
        modes.append(request.consistency)
        submit(request, on_done)

    monkeypatch.setattr(node.store, "submit", record)
    assert len(call(every.request_range).kvs) == keys
    assert call(pb.TxnRequest(success=[every])).responses[0].response_range.count == keys
    assert (modes.count(Consistency.LINEARIZABLE), secured.greenlets) == (2, greenlets)


@pytest.fixture
def short_reads(node, monkeypatch):
    """The ranges that are read on the event loop. Each takes a second on the response's clock."""
    key_ranges, read_few = [], node.store.reads.read_few

    def record(key_range, *arguments, **options):
        key_ranges.append(key_range)
        return read_few(key_range, *arguments, **options)

    monkeypatch.setattr(node.store.reads, "read_few", record)
    monkeypatch.setattr(short_responses, "monotonic", key_ranges.__len__)
    return key_ranges


def test_slow_reads_continue_on_a_greenlet(secured, short_reads, monkeypatch):
    monkeypatch.setattr(short_responses, "MAX_SECONDS", 1.5)
    response = secured.call(pb.TxnRequest(success=[read(b"app/x", b"app/y")] * 5), token="a")
    assert (len(response.responses), len(short_reads), secured.greenlets) == (5, 2, 1)


def test_a_long_range_is_tried_again_only_after_a_while(secured, short_reads, monkeypatch):
    monkeypatch.setattr(short_responses, "LONG_RANGE_SECONDS", 1)
    call, page = partial(secured.call, token="a"), read(b"app/p/", b"app/p0", limit=1)
    call(pb.TxnRequest(success=[put(b"app/p/%d" % n) for n in range(20)]))
    assert [call(page.request_range).count for _ in range(3)] == [20] * 3
    call(pb.TxnRequest(success=[put(b"app/p/0"), page]))
    assert len(short_reads) == 1
    short_reads.append("a second passes")
    call(page.request_range)
    assert len(short_reads) == 3


@pytest.mark.parametrize(
    "request_",
    [
        pb.RangeRequest(key=b"other", limit=1),
        pb.RangeRequest(key=b"app/", range_end=b"p"),
        pb.DeleteRangeRequest(key=b"other"),
        pb.TxnRequest(compare=[pb.Compare(key=b"other")], success=[read(b"app/a")]),
        pb.TxnRequest(success=[read(b"app/a")], failure=[read(b"other")]),
    ],
)
def test_a_short_response_needs_the_permissions_for_all_its_keys(secured, request_):
    with pytest.raises(EtcdError, match="permission denied"):
        secured.call(request_, token="a")


def test_kubernetes_writes_with_long_keys_need_no_greenlet(secured):
    call = partial(secured.call, token="a", hasleader="true")
    key, lease = b"app/" + b"k" * 300, call(pb.LeaseGrantRequest(TTL=600)).ID
    secured.greenlets = 0
    created = call(update(key, 0, b"1" * 12_000)).header.revision
    updated = call(update(key, created, b"2", lease)).header.revision
    assert (updated, secured.greenlets) == (created + 1, 0)
    conflict = call(update(key, created, b"3" * 12_000))
    (found,) = conflict.responses[0].response_range.kvs
    assert (conflict.succeeded, found.value, found.lease) == (False, b"2", lease)
    deletion = update(key, updated)
    deletion.success[0].request_delete_range.key = key
    assert call(deletion).responses[0].response_delete_range.deleted == 1
    assert secured.greenlets == 0


@pytest.mark.costly
@pytest.mark.parametrize("value_bytes", [1, 100, 2048, 12_000])
def test_updates_get_the_responses_of_the_ordinary_handler(tmp_path, value_bytes):
    with running_node(tmp_path / "1") as first, running_node(tmp_path / "2") as second:
        ordinary, value = BufferingService(second), b"v" * value_bytes
        with connected(first.store) as client:
            for request in (pb.LeaseGrantRequest(ID=7, TTL=600), pb.PutRequest(key=b"empty")):
                client.call(request)
                getattr(ordinary, METHODS[PATHS[type(request)]].name)(request)
            client.greenlets = 0
            client.send(frame(WINDOW, 0, 0, (1 << 24).to_bytes(4, "big")))
            for key, lease, reads in product((b"k", b"empty"), (8, 0, 7), (True, False)):
                found = ordinary.range(pb.RangeRequest(key=key)).kvs
                current = found[0].mod_revision if found else 0
                for revision in (current + 1, current):
                    request = update(key, revision, value, lease)
                    del request.failure[reads:]
                    assert outcome_of(client.call, request) == outcome_of(ordinary.txn, request)
            assert client.greenlets == 0


def after_the_next_write(node, monkeypatch, command):
    """Apply a command after the next write, but before that is answered."""
    submit = node.store.submit

    def finish(on_done, outcome):
        node.store.write(encode_command(command), None, TIMEOUT_SECONDS)
        gevent.get_hub().loop.run_callback(on_done, outcome)

    def submit_once(request, on_done):
        monkeypatch.setattr(node.store, "submit", submit)
        submit(request, partial(gevent.spawn, finish, on_done))

    monkeypatch.setattr(node.store, "submit", submit_once)


@pytest.mark.parametrize("later", [b"later", None])
def test_a_conflict_returns_the_key_as_of_its_revision(secured, node, monkeypatch, later):
    key = b"app/overtaken/" + (later or b"")
    created = secured.call(update(key, 0, b"1"), token="a").header.revision
    after_the_next_write(node, monkeypatch, Write(key, later))
    conflict = secured.call(update(key, 0), token="a")
    (found,) = conflict.responses[0].response_range.kvs
    assert (found.value, conflict.header.revision) == (b"1", created)
    assert (node.state.revision, secured.greenlets) == (created + 1, 0)


@pytest.fixture
def slow_reader(monkeypatch):
    """Make each large response take a greenlet, as if the client were behind with reading."""
    monkeypatch.setattr(ResponseWriter, "can_respond", lambda *_: False)


@pytest.mark.usefixtures("slow_reader")
@pytest.mark.parametrize("request_", [update(b"app/large", 0), pb.RangeRequest(key=b"app/large")])
def test_a_large_response_counts_for_its_own_user(secured, monkeypatch, request_):
    secured.call(pb.PutRequest(key=b"app/large", value=bytes(12_000)), token="a")
    secured.call(pb.LeaseGrantRequest(TTL=600), token="b")  # Its greenlet serves the next call.
    users = []
    monkeypatch.setattr(
        secured.server.accounting, "count", lambda *_: users.append(current_caller.get().name)
    )
    assert secured.call(request_, token="a").ByteSize() > 12_000
    assert users == ["a"]


@pytest.mark.usefixtures("slow_reader")
def test_a_get_that_waits_for_memory_keeps_no_response(secured, node, monkeypatch):
    key, held = b"app/waiting", []
    node.store.write(encode_command(Write(key, bytes(30_000))), None, TIMEOUT_SECONDS)
    secured.call(pb.PutRequest(key=b"app/connected"), token="a")
    (connection,) = secured.server._connections

    def reserve(_memory, call, _size):
        monkeypatch.undo()
        held.append(call.resume)
        node.store.write(encode_command(Write(key, b"later")), None, TIMEOUT_SECONDS)
        return True

    monkeypatch.setattr(type(connection.responses), "try_reserve", lambda *_: False)
    monkeypatch.setattr(type(connection.responses), "reserve", reserve)
    (found,) = secured.call(pb.RangeRequest(key=key), token="a").kvs
    assert (found.value, held) == (b"later", [None])


@pytest.mark.parametrize(
    "request_", [update(b"app/revoked", 0), pb.RangeRequest(key=b"app/rev", range_end=b"app/rew")]
)
def test_a_response_reveals_nothing_once_reading_is_forbidden(secured, node, monkeypatch, request_):
    secured.call(update(b"app/revoked", 0, b"1"), token="a")
    change = USER + b"a", User(Permissions((), APP)).encode()
    revocation = SetAccess(node.state.access_records.access_version, (change,))
    after_the_next_write(node, monkeypatch, revocation)
    with pytest.raises(EtcdError, match="permission denied"):
        secured.call(request_, token="a")


def test_every_key_and_lease_of_a_transaction_is_authorized(secured, node):
    lease = secured.call(pb.LeaseGrantRequest(TTL=600), token="b").ID
    compares, writes, reads, previous = (update(b"app/new", 0) for _ in range(4))
    compares.compare[0].key = writes.success[0].request_put.key = b"other"
    reads.failure[0].request_range.range_end = b"\0"
    del previous.compare[:], previous.failure[:]
    previous.success[0].request_put.prev_kv = True
    leased = update(b"app/new", 0, lease=lease)
    nested = pb.TxnRequest(success=[pb.RequestOp(request_txn=leased)])
    denied = [(each, "a") for each in (compares, writes, reads, leased, nested)]
    denied += [(update(b"other", 0), "a"), (update(b"app/new", 0), "reader")]
    revision = node.state.revision
    for request, user in [*denied, (update(b"app/new", 0), "sender"), (previous, "sender")]:
        with pytest.raises(EtcdError, match="permission denied"):
            secured.call(request, token=user)
    assert node.state.revision == revision


def test_results_are_read_as_the_caller_of_the_transaction(secured, monkeypatch):
    with suppress(EtcdError):  # This leaves a worker greenlet that has served another user.
        secured.call(pb.RangeRequest(key=b"app/", range_end=b"app0"), token="sender")
    secured.call(update(b"app/mine", 0, b"1"), token="a")
    monkeypatch.setattr(short_responses, "INLINE_BYTES", 0)
    conflict = secured.call(update(b"app/mine", 0), token="a")
    assert conflict.responses[0].response_range.kvs[0].value == b"1"


def test_a_lost_leader_rejects_new_transactions_but_not_applied_ones(node, service, monkeypatch):
    service.put(pb.PutRequest(key=b"led"))
    request = update(b"led", node.state.revision, b"applied")
    request.success.add().request_range.key = b"led"
    submit = node.store.submit

    def submit_and_lose_leader(*arguments):
        submit(*arguments)
        monkeypatch.setattr(type(node.state), "leader_id", None)

    monkeypatch.setattr(node.store, "submit", submit_and_lose_leader)
    with connected(node.store) as client:
        response = client.call(request, hasleader="true")
        assert response.responses[1].response_range.kvs[0].value == b"applied"
        with pytest.raises(EtcdError, match="no leader"):
            client.call(update(b"unled", 0), hasleader="true")
    assert node.state.revision == response.header.revision
