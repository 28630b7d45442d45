"""``GET /locks``."""

from __future__ import annotations

import json
from typing import Any

import pytest
from falcon.testing import TestClient

from anchor.api.app import create_app
from anchor.fsm.locks import MAX_VALUE_BYTES
from anchor.node.consistency import Consistency
from anchor.replica.errors import NoLeader
from tests.api.kv.support import open_session, put
from tests.support.api.stores import NodeStore
from tests.support.api.users import as_plain_node


@pytest.fixture
def client(store: NodeStore) -> TestClient:
    return TestClient(create_app(as_plain_node(store)))


def join_queue(client: TestClient, name: str, value: str = "v") -> str:
    """Join a lock's queue as a client does, and return the session id."""
    session = open_session(client)
    operation = {"put": f"{name}/{session[:16]}", "value": value, "session": session}
    assert client.simulate_post("/txn", body=json.dumps({"then": [operation]})).status_code == 200
    return session


def locks(client: TestClient, query: str = "") -> Any:
    """Return the JSON response of ``/locks``."""
    return client.simulate_get("/locks", query_string=query).json


def names(client: TestClient, query: str = "") -> list[str]:
    """Return the names of the listed locks."""
    return [lock["name"] for lock in locks(client, query)["locks"]]


def test_a_lock_lists_its_holder_and_waiters_in_order(client: TestClient) -> None:
    """Each has its value, fencing token and session expiry."""
    sessions = [join_queue(client, "jobs/nightly", label) for label in ("ann", "bob", "cid")]
    response = client.simulate_get("/locks")
    (lock,) = response.json["locks"]
    queue = [lock["holder"], *lock["waiting"]]
    assert (lock["name"], response.json["next"]) == ("jobs/nightly", None)
    assert [entry["value"] for entry in queue] == ["ann", "bob", "cid"]
    assert queue[0] == {
        "key": f"jobs/nightly/{sessions[0][:16]}",
        "key_encoding": "utf-8",
        "value": "ann",
        "encoding": "utf-8",
        "token": 2,
        "limit": 1,
        "ends": {"session": sessions[0][:16], "seconds_left": 60.0},
    }
    assert response.headers["x-revision"] == "4"
    client.simulate_delete(f"/sessions/{sessions[0]}")
    (lock,) = locks(client)["locks"]
    assert (lock["holder"]["value"], len(lock["waiting"])) == ("bob", 1)


def test_other_keys_attached_to_sessions_are_not_locks(client: TestClient) -> None:
    session = open_session(client)
    for key in ("workers/8", f"workers/{'0' * 16}", "z", session[:16]):
        put(client, f"session={session}", key)
    put(client, "ttl=15s", f"a/{session[:16]}")
    client.simulate_put(f"/kv/b/{session[:16]}", body="")
    join_queue(client, "after")
    assert names(client) == ["after"]


def test_locks_are_paginated_in_name_order(client: TestClient) -> None:
    for name in ("b/2", "a", "b/1", "c"):
        join_queue(client, name)
    assert names(client) == ["a", "b/1", "b/2", "c"]
    assert names(client, "prefix=b/") == ["b/1", "b/2"]
    assert names(client, "limit=2") == ["a", "b/1"]
    assert locks(client, "limit=2")["next"] == "b/1"
    assert names(client, "after=b/1") == ["b/2", "c"]
    assert client.simulate_get("/locks", query_string="limit=0").status_code == 400


def test_without_a_limit_only_its_size_ends_a_page(
    client: TestClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each page visits all sessions, so small pages would make a whole listing quadratic."""
    monkeypatch.setattr("anchor.api.kv.listing.MAX_PAGE_SIZE", 1)
    monkeypatch.setattr("anchor.node.reads.listing.PAGE_BYTES", 2 * MAX_VALUE_BYTES)
    for name in "abc":
        join_queue(client, name, "x" * MAX_VALUE_BYTES)
    assert (names(client), locks(client)["next"]) == (["a", "b"], "b")
    assert names(client, "after=b") == ["c"]


def test_long_values_are_omitted(client: TestClient) -> None:
    join_queue(client, "a", "x" * MAX_VALUE_BYTES)
    join_queue(client, "b", "x" * (MAX_VALUE_BYTES + 1))
    assert [lock["holder"]["value"] is None for lock in locks(client)["locks"]] == [False, True]


def test_locks_honour_the_consistency_header(store: NodeStore) -> None:
    client = TestClient(create_app(as_plain_node(store)))
    response = client.simulate_get("/locks", headers={"X-Consistency": "stale"})
    assert Consistency.STALE in store.calls[-1]
    assert response.headers["x-consistency"] == "stale"


def test_a_node_without_a_leader_rejects_a_waiter_before_it_reads_the_queue(
    client: TestClient, store: NodeStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That read would wait for a leader, and keep the client from trying another node."""
    session = join_queue(client, "job")
    store.watches.cancel_all(NoLeader("no leader is known here"))
    monkeypatch.delattr("anchor.api.kv.locks._open_queue")
    response = client.simulate_get("/locks/wait", params={"key": f"job/{session[:16]}"})
    assert (response.status_code, response.json["code"]) == (503, "no_leader")
