"""``GET /locks``."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from falcon.testing import TestClient

from anchor.api.app import create_app
from anchor.fsm.locks import MAX_VALUE_BYTES
from tests.api.fakes import FakeStore
from tests.api.test_ending import opened, put

if TYPE_CHECKING:
    from typing import Any


@pytest.fixture
def client() -> TestClient:
    return TestClient(create_app(FakeStore()))


def stand_in_line(client: TestClient, name: str, value: str = "v") -> str:
    """Join a lock's queue as a client does, and return the session id."""
    session = opened(client)
    operation = {"put": f"{name}/{session[:16]}", "value": value, "session": session}
    assert client.simulate_post("/txn", body=json.dumps({"then": [operation]})).status_code == 200
    return session


def locks(client: TestClient, query: str = "") -> Any:
    """Return the JSON response of ``/locks``."""
    return client.simulate_get("/locks", query_string=query).json


def names(client: TestClient, query: str = "") -> list[str]:
    """Return the names of the listed locks."""
    return [lock["name"] for lock in locks(client, query)["locks"]]


def test_a_lock_is_told_with_who_holds_it_and_who_waits_in_order(client: TestClient) -> None:
    """Each has its value, fencing token and session expiry."""
    sessions = [stand_in_line(client, "jobs/nightly", who) for who in ("ann", "bob", "cid")]
    answer = client.simulate_get("/locks")
    (lock,) = answer.json["locks"]
    line = [lock["holder"], *lock["waiting"]]
    assert (lock["name"], answer.json["next"]) == ("jobs/nightly", None)
    assert [place["value"] for place in line] == ["ann", "bob", "cid"]
    assert line[0] == {
        "key": f"jobs/nightly/{sessions[0][:16]}",
        "key_encoding": "utf-8",
        "value": "ann",
        "encoding": "utf-8",
        "token": 2,
        "ends": {"session": sessions[0][:16], "seconds_left": 60.0},
    }
    assert answer.headers["x-revision"] == "4"
    client.simulate_delete(f"/sessions/{sessions[0]}")
    (lock,) = locks(client)["locks"]
    assert (lock["holder"]["value"], len(lock["waiting"])) == ("bob", 1)


def test_what_ends_with_a_session_and_stands_in_no_line_is_no_lock(client: TestClient) -> None:
    session = opened(client)
    for key in ("workers/8", f"workers/{'0' * 16}", "z", session[:16]):
        put(client, f"session={session}", key)
    put(client, "ttl=15s", f"a/{session[:16]}")
    client.simulate_put(f"/kv/b/{session[:16]}", body="")
    stand_in_line(client, "after")
    assert names(client) == ["after"]


def test_locks_are_listed_a_page_at_a_time(client: TestClient) -> None:
    for name in ("b/2", "a", "b/1", "c"):
        stand_in_line(client, name)
    assert names(client) == ["a", "b/1", "b/2", "c"]
    assert names(client, "prefix=b/") == ["b/1", "b/2"]
    assert names(client, "limit=2") == ["a", "b/1"]
    assert locks(client, "limit=2")["next"] == "b/1"
    assert names(client, "after=b/1") == ["b/2", "c"]
    assert client.simulate_get("/locks", query_string="limit=0").status_code == 400


def test_a_long_value_is_left_to_who_reads_the_key(client: TestClient) -> None:
    stand_in_line(client, "a", "x" * MAX_VALUE_BYTES)
    stand_in_line(client, "b", "x" * (MAX_VALUE_BYTES + 1))
    assert [lock["holder"]["value"] is None for lock in locks(client)["locks"]] == [False, True]


def test_locks_are_as_fresh_as_asked() -> None:
    store = FakeStore()
    client = TestClient(create_app(store))
    answer = client.simulate_get("/locks", headers={"X-Consistency": "stale"})
    assert store.asked[-1][3].value == "stale"  # type: ignore[attr-defined]
    assert answer.headers["x-consistency"] == "stale"
