"""The priority of each kind of request, and the count of refusals."""

import pytest

from anchor.admission.priorities import Priority, priority_of_call, priority_of_request
from anchor.admission.refusals import Refusals
from anchor.etcd import etcd_pb2 as pb

LINES = {
    Priority.EXEMPT: "POST /sessions/0a/keepalive, POST /v3/lease/keepalive, PRI *",
    Priority.URGENT: "DELETE /sessions/0a, POST /v3/lock/unlock, POST /v3/kv/lease/revoke, "
    "POST /v3beta/election/resign, GET /readyz, GET /doctor, GET /top?seconds=5, GET /metrics, "
    "POST /leader, POST /v3/maintenance/status, DELETE /tokens/1",
    Priority.ORDINARY: "PUT /kv/status, GET /kv?prefix=a, POST /txn, POST /sessions, GET /watch?, "
    "GET /services, POST /v3/kv/txn, POST /v3beta/lease/grant, POST /v3/lock/lock, GET /locks/wait",
}


@pytest.mark.parametrize("priority", LINES)
def test_priorities_of_routes(priority):
    for line in LINES[priority].split(", "):
        assert priority_of_request(f"{line} HTTP/1.1\r\n".encode()) is priority, line


@pytest.mark.parametrize(
    ("key", "range_end", "priority"),
    [
        (b"/locks/a/694d7a3c1b2e0f05", b"", Priority.URGENT),
        (b"a" * 200 + b"/94d7a3c1b2e0f05", b"", Priority.URGENT),
        (b"/locks/a/694d7a3c1b2e0f05", b"/locks/b/694d7a3c1b2e0f05", Priority.ORDINARY),
        (b"jobs/17", b"", Priority.ORDINARY),
    ],
)
def test_the_go_clients_release_of_a_lock_or_an_election_is_urgent(key, range_end, priority):
    unlock = pb.DeleteRangeRequest(key=key, range_end=range_end)
    resign = pb.TxnRequest(compare=[{"key": key}], success=[{"request_delete_range": unlock}])
    assert priority_of_call("delete_range", unlock.SerializeToString()) is priority
    assert priority_of_call("txn", resign.SerializeToString()) is priority


def test_the_transaction_that_renews_a_lock_is_urgent():
    head = b"POST /txn HTTP/1.1\r\nX-Session: 0a\r\n\r\n"
    check = b'{"if": [{"key": "a/01", "version": {"!=": 0}}]'
    assert priority_of_request(head + check + b"}") is Priority.URGENT
    assert priority_of_request(head + check + b', "then": [{"get": "a"}]}') is Priority.ORDINARY


def test_the_heaviest_of_many_clients_is_reported_for_a_while():
    refusals = Refusals()
    assert refusals.recent(0) is None
    for number in range(3000):
        refusals.add("heavy" if number % 3 == 0 else f"host {number}", 10)
    assert refusals.recent(15) == (3000, "heavy", 1000, 5)
    refusals.add("later", 100)
    assert refusals.recent(100) == (1, "later", 1, 0)
    assert refusals.recent(401) is None
    assert refusals.total == 3001
