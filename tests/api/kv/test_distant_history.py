"""A read that has to search a long history lets other requests run, in every API."""

import gevent
import pytest
from falcon.testing import TestClient

from anchor.api.app import create_app
from anchor.etcd import etcd_pb2 as pb
from anchor.fsm import encode_put
from anchor.fsm.queries import HistorySource
from tests.support.api.stores import running_store
from tests.support.api.users import as_plain_node, plain_service

OLD = pb.RangeRequest(key=b"busy", revision=2)
GET, PUT = pb.RequestOp(request_range=OLD), pb.RequestOp(request_put=pb.PutRequest(key=b"other"))


@pytest.fixture(scope="module")
def distant():
    with running_store() as store:
        store.commit(encode_put(b"busy", b"old"))
        for key in (b"busy-neighbour", b"busy"):
            for _ in range(30):
                store.commit(*[encode_put(key, b"new")] * 100)
        yield store


def http_get(store):
    client, target = TestClient(create_app(as_plain_node(store))), "/kv/busy?revision=2"
    return client.simulate_get(target, extras={"RAW_URI": target}).content


def etcd_range(store):
    return plain_service(store, 60).range(OLD).kvs[0].value


def read_only_transaction(store, *writes):
    response = plain_service(store, 60).txn(pb.TxnRequest(success=[GET, *writes]))
    return response.responses[0].response_range.kvs[0].value


def write_transaction(store):
    return read_only_transaction(store, PUT)


@pytest.mark.parametrize("read", [http_get, etcd_range, read_only_transaction, write_transaction])
def test_a_long_search_yields_to_the_event_loop(distant, read, monkeypatch):
    steps, written_at = [0], HistorySource.written_at

    def count(*arguments):
        if not steps[-1]:
            gevent.get_hub().loop.run_callback(steps.append, 0)
        steps[-1] += 1
        return written_at(*arguments)

    monkeypatch.setattr(HistorySource, "written_at", count)
    monkeypatch.setattr("anchor.event_loop.yielding.YIELD_INTERVAL_SECONDS", 0)
    assert read(distant) == b"old"
    assert max(steps) < 100 < sum(steps)
