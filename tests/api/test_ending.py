"""Key expiry through the HTTP API: TTLs and keys attached to sessions."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import pytest
from falcon.testing import TestClient

from anchor.api.app import create_app
from anchor.api.kv.watch_format import ChangeFormat
from anchor.api.limits import Limits
from anchor.fsm.apply import expiry
from anchor.fsm.encoding.session_records import AttachedKeys
from tests.api.fakes import FakeStore
from tests.api.test_two_paths import plain

if TYPE_CHECKING:
    from falcon.testing import Result as Response

    from tests.api.serving import Server

JSON = {"Accept": "application/json"}
UNKNOWN = "f" * 16


@pytest.fixture
def store() -> FakeStore:
    return FakeStore()


@pytest.fixture
def client(store: FakeStore) -> TestClient:
    """Return a client of an application that allows two sessions."""
    return TestClient(create_app(store, Limits(max_sessions=2)))


def opened(client: TestClient, ttl_seconds: int = 60) -> str:
    """Open a session and return its id."""
    body = json.dumps({"ttl_seconds": ttl_seconds})
    return str(client.simulate_post("/sessions", body=body).json["session"])


def put(client: TestClient, query: str, key: str = "k", **headers: str) -> Response:
    """Write a key."""
    target = f"/kv/{key}?{quote(query, '=&')}"
    return client.simulate_put(target, body="v", headers=headers, extras={"RAW_URI": target})


def ends(client: TestClient) -> Any:
    """Return the ``ends`` field of the key ``k``."""
    return client.simulate_get("/kv/k", headers=JSON).json.get("ends")


def pass_time(client: TestClient, store: FakeStore, seconds: int) -> None:
    """Advance the leader's clock, and replicate it by writing another key."""
    store.clock_ms += seconds * 1000
    assert client.simulate_put("/kv/other", body="").status_code == 200


def told(store: FakeStore) -> list[dict[str, object]]:
    """Return all watch events of the key ``k``."""
    form = ChangeFormat(chunked=False)
    lines = b"".join(
        b"".join(form.changes(changes))
        for _, changes in store.machine.changes_after(1, b"kk".__eq__)
    )
    return [json.loads(line) for line in lines.splitlines()]


def test_a_key_with_a_ttl_ends_so_long_after_it_was_written_last(
    client: TestClient, store: FakeStore
) -> None:
    """Its JSON shows the time left, and a watch reports the expiry."""
    assert put(client, "ttl=15s").status_code == 200
    store.clock_ms += 5000
    assert ends(client) == {"ttl_seconds": 15, "seconds_left": 10.0}
    assert put(client, "ttl=15.5").status_code == 200
    pass_time(client, store, 14)
    assert ends(client) == {"ttl_seconds": 15.5, "seconds_left": 1.5}
    pass_time(client, store, 3)
    assert client.simulate_get("/kv/k").status_code == 404
    first, second, last = told(store)
    assert (first["type"], first["ends"]) == ("put", {"ttl_seconds": 15})
    assert second["ends"] == {"ttl_seconds": 15.5}
    assert last == {"revision": last["revision"], "type": "expire", "key": "k"}


def test_a_key_ends_with_its_session_of_which_only_the_number_is_told(
    client: TestClient, store: FakeStore
) -> None:
    """Responses show only the session's number, because the rest of the id is a secret."""
    session = opened(client)
    answer = put(client, f"session={session}")
    assert answer.status_code == 200
    assert ends(client) == {"session": session[:16], "seconds_left": 60.0}
    assert client.simulate_delete(f"/sessions/{session}").status_code == 200
    assert client.simulate_get("/kv/k").status_code == 404
    assert [change["type"] for change in told(store)] == ["put", "expire"]
    target = f"/kv/k?revision={answer.headers['x-revision']}"
    past = client.simulate_get(target, headers=JSON, extras={"RAW_URI": target})
    assert past.json["ends"] == {"session": session[:16]}


def test_a_write_that_says_nothing_makes_a_key_that_stays(client: TestClient) -> None:
    put(client, "ttl=15s")
    client.simulate_put("/kv/k", body="v")
    assert ends(client) is None


@pytest.mark.parametrize(
    "ttl", ["0", "0s", "-5", "-5s", "5 minutes", "8761h", "1e9", "", "500ms", "1d", "99999999999s"]
)
def test_a_ttl_that_is_none_is_refused_with_what_is_taken(client: TestClient, ttl: str) -> None:
    line = json.dumps({"key": "k", "value": "v", "ttl": ttl})
    transaction = json.dumps({"then": [{"put": "k", "value": "v", "ttl": ttl}]})
    for answer in (
        put(client, f"ttl={ttl}"),
        client.simulate_post("/kv", body=line, headers={"Content-Type": "application/x-ndjson"}),
        client.simulate_post("/txn", body=transaction),
    ):
        assert (answer.status_code, answer.json["code"]) == (400, "bad_request")
        assert "from 1s to 8760h, such as 15s or 5m" in answer.json["detail"]
    assert client.simulate_get("/kv/k").status_code == 404


@pytest.mark.parametrize(
    ("query", "detail"),
    [
        (f"ttl=5s&session={'0' * 32}", "but not both"),
        ("session=me", "32 hexadecimal digits"),
        ("lease=5", "there are ttl, session"),
        ("", "give either ttl or session"),
        ("ttl=5s&ttl=6s", "twice"),
    ],
)
def test_what_makes_no_sense_is_refused(client: TestClient, query: str, said: str) -> None:
    answer = put(client, query)
    assert answer.status_code == 400
    assert said in answer.json["detail"]
    assert client.simulate_get("/kv/k").status_code == 404


@pytest.mark.parametrize("where", ["query", "line", "transaction"])
def test_nothing_is_written_with_a_session_that_is_not_there(
    client: TestClient, store: FakeStore, where: str
) -> None:
    """The codes start with ``key_``, or a client would conclude that its own session is lost."""
    ended = opened(client)
    client.simulate_delete(f"/sessions/{ended}")
    never = UNKNOWN + ended[16:]
    foreign = ended[:16] + UNKNOWN
    before = store.content()
    for session, status, code in (
        (ended, 410, "key_session_expired"),
        (never, 404, "key_session_unknown"),
        (foreign, 404, "key_session_foreign"),
    ):
        fields = {"value": "v", "session": session}
        if where == "query":
            answer = put(client, f"session={session}")
        elif where == "line":
            answer = client.simulate_post(
                "/kv",
                body=json.dumps({"key": "k", **fields}),
                headers={"Content-Type": "application/x-ndjson"},
            )
            assert answer.json["lines_done"] == 0
            assert answer.json["detail"].startswith("line 1: ")
        else:
            nested = {"then": [{"put": "other", "value": "v"}, {"put": "k", **fields}]}
            answer = client.simulate_post("/txn", body=json.dumps(nested))
        assert (answer.status_code, answer.json["code"]) == (status, code)
    assert store.content() == before


def test_a_line_that_cannot_be_done_says_where_the_load_got_to(client: TestClient) -> None:
    """Earlier lines are applied. Later ones may be, and are safe to resend."""
    session = opened(client)
    lines = [
        {"key": "a", "value": "v", "ttl": "5m"},
        {"key": "b", "value": "v", "session": session},
        {"key": "c", "value": "v", "session": UNKNOWN + session[16:]},
        {"key": "d", "value": "v"},
    ]
    answer = client.simulate_post(
        "/kv",
        body="\n\n".join(map(json.dumps, lines)),
        headers={"Content-Type": "application/x-ndjson"},
    )
    assert answer.status_code == 404
    assert (answer.json["lines_done"], answer.json["lines_unknown"]) == (4, 3)
    assert answer.json["detail"].startswith("line 5: ")


def test_a_write_in_a_session_may_hold_a_key_with_it(client: TestClient) -> None:
    """A retry with another TTL counts as a different request."""
    session = opened(client)
    place = {"X-Session": session, "X-Sequence": "1", "X-Acked": "0"}
    for replayed in (None, "true"):
        answer = put(client, f"session={session}", **place)
        assert (answer.status_code, answer.headers.get("x-replayed")) == (200, replayed)
    assert put(client, "ttl=5s", **place).json["code"] == "sequence_reused"
    taken = put(client, f"session={session}", **{"If-None-Match": "*"})
    assert taken.status_code == 412
    by_key = {"Idempotency-Key": "once"}
    assert [put(client, "ttl=5s", **by_key).status_code for _ in range(2)] == [200, 200]
    assert put(client, "ttl=6s", **by_key).json["code"] == "idempotency_key_reused"


def test_a_full_session_says_so(client: TestClient, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(expiry, "MAX_ATTACHED", AttachedKeys(0, 0))
    session = opened(client)
    answer = put(client, f"session={session}")
    assert (answer.status_code, answer.json["code"]) == (409, "session_full")
    body = json.dumps({"then": [{"put": "k", "value": "v", "session": session}]})
    assert client.simulate_post("/txn", body=body).json["code"] == "session_full"


def test_where_all_sessions_hold_keys_there_is_no_room_for_one_more(client: TestClient) -> None:
    for key in "ab":
        assert put(client, f"session={opened(client)}", key).status_code == 200
    answer = client.simulate_post("/sessions")
    assert (answer.status_code, answer.json["code"]) == (503, "overloaded")
    assert answer.json["retryable"]
    assert "--max-sessions" in answer.json["detail"]
    assert client.simulate_get("/kv/a").status_code == 200


def test_a_transaction_says_what_its_keys_end_by(client: TestClient, store: FakeStore) -> None:
    body = {"then": [{"put": "k", "value": "v", "ttl": "1m"}, {"get": "k"}]}
    answer = client.simulate_post("/txn", body=json.dumps(body))
    assert answer.json["results"][1]["ends"] == {"ttl_seconds": 60}
    number = json.dumps({"then": [{"put": "k", "value": "v", "ttl": 60}]})
    refused = client.simulate_post("/txn", body=number)
    assert (refused.status_code, '"ttl" is text' in refused.json["detail"]) == (400, True)
    pass_time(client, store, 62)
    assert "k" not in [each["key"] for each in client.simulate_get("/kv").json["entries"]]


def test_an_export_leaves_out_what_ends(client: TestClient) -> None:
    """An import would make them permanent."""
    put(client, "ttl=15s")
    client.simulate_put("/kv/stays", body="v")
    lines = client.simulate_get("/kv", headers={"Accept": "application/x-ndjson"}).text.splitlines()
    assert [json.loads(line)["key"] for line in lines] == ["stays"]


@pytest.mark.parametrize("where", ["query", "line", "transaction"])
def test_until_all_members_know_of_it_no_key_ends(where: str) -> None:
    store = FakeStore()
    store.speaks_history = False
    client = TestClient(create_app(store))
    fields = {"value": "v", "ttl": "15s"}
    if where == "query":
        answer = put(client, "ttl=15s")
    elif where == "line":
        headers = {"Content-Type": "application/x-ndjson"}
        answer = client.simulate_post(
            "/kv", body=json.dumps({"key": "k", **fields}), headers=headers
        )
    else:
        answer = client.simulate_post("/txn", body=json.dumps({"then": [{"put": "k", **fields}]}))
    assert (answer.status_code, answer.json["code"]) == (503, "upgrade_in_progress")
    assert store.values == {}


def test_a_real_server_takes_a_write_of_a_key_that_ends(server: Server) -> None:
    with server.client() as client:
        for target, value in (("k?ttl=15s", b"ends"), ("stays", b"stays")):
            assert client.ask(plain("PUT", target, value)).status == 200
        for name, value in (("k", b"ends"), ("stays", b"stays")):
            assert client.ask(plain("GET", name)).body == value
        found = client.ask(plain("GET", "k", None, "Accept: application/json")).problem
        assert found["ends"] == {"ttl_seconds": 15, "seconds_left": 15.0}
        refused = client.ask(plain("PUT", "k?ttl=5%20minutes", b"no"))
        assert (refused.status, refused.problem["code"]) == (400, "bad_request")


def test_a_listing_says_which_keys_end(client: TestClient, store: FakeStore) -> None:
    """At an earlier revision, it shows the TTL but not the time left."""
    put(client, "ttl=15s")
    client.simulate_put("/kv/stays", body="v")
    revision = store.revision
    store.clock_ms += 5000
    entries = client.simulate_get("/kv").json["entries"]
    assert [each.get("ends") for each in entries] == [ends(client), None]
    assert ends(client)["seconds_left"] == 10.0
    client.simulate_put("/kv/k", body="v")
    past = client.simulate_get("/kv", query_string=f"revision={revision}").json["entries"]
    assert past[0]["ends"] == {"ttl_seconds": 15}
