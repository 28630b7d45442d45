"""Transactions without writes, which are served as reads."""

import json
import random

import pytest
from falcon.testing import TestClient

from anchor.api.app import create_app
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.service import EtcdService
from anchor.etcd.services.txn import to_transaction
from anchor.fsm import MAX_SCANNED_KEYS, encode_command, encode_put
from anchor.node.consistency import Consistency
from anchor.node.read_only_txn import evaluate_read_only
from anchor.replica.errors import Compacted
from anchor.security.access_policy import NO_CALLER, current_caller
from tests.etcd.services.watch.memory_node import running_memory_node
from tests.support.api.secured_app import SecuredApp
from tests.support.api.users import as_plain_node, plain_service
from tests.support.etcd.random_requests import KEYS, VALUES, RequestGenerator
from tests.support.scale import scaled

STALE, LINEARIZABLE = Consistency.STALE, Consistency.LINEARIZABLE


@pytest.fixture
def store():
    with running_memory_node() as running:
        yield running


def get(key=b"a", **fields):
    return pb.RequestOp(request_range=pb.RangeRequest(key=key, **fields))


def test_no_api_appends_a_log_entry(node, service):
    service.put(pb.PutRequest(key=b"a", value=b"1"))
    index, http = (
        node.state.applied_index,
        TestClient(create_app(as_plain_node(node.store))),
    )
    nested = pb.RequestOp(request_txn=pb.TxnRequest(success=[get()]))
    response = service.txn(pb.TxnRequest(compare=[pb.Compare(key=b"a")], failure=[nested]))
    assert response.responses[0].response_txn.responses[0].response_range.kvs[0].value == b"1"
    in_json = http.simulate_post(
        "/v3/kv/txn", json={"success": [{"request_range": {"key": "YQ=="}}]}
    )
    assert in_json.json["responses"][0]["response_range"]["count"] == "1"
    native = http.simulate_post("/txn", json={"then": [{"get": "a"}]})
    assert (native.json["results"][0]["value"], native.json["revision"]) == (
        "1",
        node.state.revision,
    )
    assert node.state.applied_index == index


def test_a_transaction_with_an_idempotency_key_is_still_replayed(node, service):
    http = TestClient(create_app(as_plain_node(node.store)))
    for value in (b"first", b"second"):
        service.put(pb.PutRequest(key=b"a", value=value))
        response = http.simulate_post(
            "/txn", json={"then": [{"get": "a"}]}, headers={"Idempotency-Key": "once"}
        )
        assert response.json["results"][0]["value"] == "first"


@pytest.mark.parametrize(
    ("fields", "consistency"),
    [
        ({"success": [get(serializable=True)]}, STALE),
        ({"success": [get(serializable=True)], "failure": [get()]}, LINEARIZABLE),
        (
            {"success": [get(serializable=True), {"request_txn": {"success": [get()]}}]},
            LINEARIZABLE,
        ),
        ({"compare": [{"key": b"a"}]}, LINEARIZABLE),
    ],
)
def test_only_a_transaction_of_serializable_ranges_skips_the_read_index(store, fields, consistency):
    store.calls.clear()
    plain_service(store).txn(pb.TxnRequest(**fields))
    assert [call[:3] for call in store.calls] == [("read", b"", consistency)]


def test_a_serializable_transaction_catches_up_before_it_reports_a_future_revision(store):
    def catch_up(_key):
        if LINEARIZABLE in store.calls[-1]:
            store.put(b"a")

    store.before = catch_up
    request = pb.TxnRequest(success=[get(serializable=True, revision=store.state.revision + 1)])
    assert plain_service(store).txn(request).responses[0].response_range.count == 1


def test_the_result_is_that_of_the_state_machine(store):
    rng = random.Random(1)
    generator = RequestGenerator(rng)
    for number in range(scaled(500)):
        store.put(rng.choice(KEYS), rng.choice(VALUES))
        store.delete(rng.choice(KEYS))
        if number % 20 == 0:
            store.compact(store.state.revision - 1)
        generator.observe(None, pb.PutResponse(header={"revision": store.state.revision}))
        try:
            transaction = to_transaction(generator._read_only_txn())
        except EtcdError:
            continue
        logged = store.transact(encode_command(transaction), frozenset(), 1)
        assert evaluate_read_only(store, transaction, STALE, 1) == logged._replace(mod_index=0)


def test_comparisons_see_one_revision_and_restart_if_it_is_compacted(store, monkeypatch):
    store.put_in_txn((b"a", b"v"), (b"b", b"v"))
    scan, calls = store.reads.scan, []

    def write_between_comparisons(*arguments):
        calls.append(store.put_in_txn((b"a", b"v"), (b"b", b"v")))
        if len(calls) == 1:
            raise Compacted(store.state.revision)
        return scan(*arguments)

    monkeypatch.setattr(store.reads, "scan", write_between_comparisons)
    request = pb.TxnRequest(compare=[pb.Compare(key=key, version=2) for key in (b"a", b"b")])
    response = plain_service(store).txn(request)
    assert (response.succeeded, response.header.revision) == (True, calls[0])


def test_a_range_comparison_has_the_same_limit_as_in_a_write(node, service):
    node.store.write_all(
        [encode_put(b"n%06d" % each, b"") for each in range(MAX_SCANNED_KEYS + 1)], 60
    )
    compare = pb.Compare(key=b"n000001", range_end=b"o", version=1)
    assert service.txn(pb.TxnRequest(compare=[compare])).succeeded
    compare.key = b"n"
    with pytest.raises(EtcdError) as raised:
        service.txn(pb.TxnRequest(compare=[compare]))
    assert raised.value.text == "etcdserver: request is too large"


def test_the_branch_that_is_not_taken_needs_read_permission_too(store):
    app = SecuredApp(store)
    body = json.dumps({"then": [{"get": "app/k"}], "else": [{"get": "other/k"}]})
    try:
        assert app.request("reader", "POST", "/txn", body).status_code == 403
        app.authorizer.authorize(b"reader", None)
        request = pb.TxnRequest(success=[get(b"app/k")], failure=[get(b"other/k")])
        with pytest.raises(EtcdError) as raised:
            EtcdService(app.authorized_store, user_admin=app.user_admin).txn(request)
        assert raised.value.code is Code.PERMISSION_DENIED
    finally:
        current_caller.set(NO_CALLER)
