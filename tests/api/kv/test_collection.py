"""``/kv``: listing, export and bulk import."""

from __future__ import annotations

import json
from typing import Any

import pytest
from falcon.testing import Result, TestClient

from anchor.api.app import create_app
from anchor.api.kv.bulk_import import ENTRY_BYTES, ENTRY_LINES
from anchor.api.kv.collection import NDJSON
from anchor.api.kv.ndjson import write_line, write_lines
from anchor.api.limits import Limits
from anchor.node.consistency import Consistency
from anchor.replica.errors import CommitUnknown, NodeError, NoLeader
from tests.api.problems import problem
from tests.support.api.stores import NodeStore
from tests.support.api.users import as_plain_node


@pytest.fixture
def client(store: NodeStore) -> TestClient:
    return TestClient(create_app(as_plain_node(store)))


def put_all(client: TestClient, *keys: str) -> None:
    for key in keys:
        assert client.simulate_put(f"/kv/{key}", body=b"value").status_code == 200


def list_keys(client: TestClient, query: str = "") -> Any:
    """Return the JSON response of a listing."""
    response = client.simulate_get("/kv", query_string=query)
    assert response.status_code == 200
    return response.json


# --------------------------------------------------------------------------- listing


def test_listing_includes_values_only_on_request(client: TestClient) -> None:
    put_all(client, "a")
    (plain,) = list_keys(client, "values=false")["entries"]
    assert "value" not in plain
    added = {"value": "value", "encoding": "utf-8", "create_index": plain["mod_index"]}
    assert list_keys(client, "values=true")["entries"] == [plain | added]
    assert client.simulate_get("/kv", query_string="values=1").status_code == 400


def test_keys_are_listed_in_order_with_their_metadata(client: TestClient) -> None:
    """Binary keys are in base64."""
    put_all(client, "b", "a", "%FF")
    response = client.simulate_get("/kv")
    assert response.json == {
        "entries": [
            {
                "key": key,
                "key_encoding": encoding,
                "mod_index": number + 1,
                "version": 1,
                "size_bytes": 5,
                "create_revision": number,
                "mod_revision": number,
            }
            for key, encoding, number in (
                ("a", "utf-8", 3),
                ("b", "utf-8", 2),
                ("/w==", "base64", 4),
            )
        ],
        "next": None,
        "next_encoding": None,
    }
    assert response.headers["x-applied-index"] == "5"
    assert response.headers["x-consistency"] == "linearizable"
    assert response.headers["x-raft-leader"] == "node1"
    assert response.headers["x-raft-term"] == "2"
    assert response.headers["cache-control"] == "no-store"


def test_next_continues_a_listing_and_is_null_on_the_last_page(client: TestClient) -> None:
    put_all(client, "a", "b", "c")
    first = list_keys(client, "limit=2")
    assert [entry["key"] for entry in first["entries"]] == ["a", "b"]
    assert (first["next"], first["next_encoding"]) == ("b", "utf-8")
    second = list_keys(client, "limit=2&after=b")
    assert [entry["key"] for entry in second["entries"]] == ["c"]
    assert second["next"] is None
    assert list_keys(client, "limit=3")["next"] is None


def test_a_delimiter_groups_keys_like_directories(client: TestClient) -> None:
    """Parameters are form-encoded bytes."""
    put_all(client, "a%20b/1", "a%20b/c/2", "a%20b/c/3", "z")
    assert list_keys(client, "prefix=a%20b/&delimiter=%2F")["entries"][1] == {
        "prefix": "a b/c/",
        "key_encoding": "utf-8",
    }
    assert len(list_keys(client, "prefix=a+b/")["entries"]) == 3
    assert list_keys(client, "delimiter=/&limit=1")["next"] == "a b/"
    after = list_keys(client, "delimiter=/&after=a%20b/")
    assert [entry["key"] for entry in after["entries"]] == ["z"]


@pytest.mark.usefixtures("shared_node")
@pytest.mark.parametrize(
    "query",
    ["limit=0", "limit=1001", "limit=x", "limit=", "prefx=a", "prefix=a&prefix=b", "prefix=%zz"],
)
def test_invalid_listing_parameters_are_rejected(client: TestClient, query: str) -> None:
    assert problem(client.simulate_get("/kv", query_string=query)) == (400, "bad_request")


def test_a_listing_honours_the_consistency_header(client: TestClient, store: NodeStore) -> None:
    client.simulate_get("/kv", headers={"X-Consistency": "stale"})
    assert Consistency.STALE in store.calls[-1]
    response = client.simulate_get("/kv", headers={"X-Consistency": "fresh"})
    assert problem(response) == (400, "bad_request")


# --------------------------------------------------------------------------- exporting


def test_an_export_can_be_imported_again(client: TestClient, store: NodeStore) -> None:
    put_all(client, "a/%FF", "a/%0A%22", "a", "b")
    client.simulate_put("/kv/a/%00", body=b"\x80")
    response = client.simulate_get("/kv?prefix=a/", headers={"Accept": "text/plain, " + NDJSON})
    assert response.headers["content-type"] == NDJSON
    assert response.headers["x-applied-index"] == "7"
    assert response.headers["x-consistency"] == "linearizable"
    assert [json.loads(each) for each in response.text.splitlines()] == [
        {"key": "a/\0", "value": "gA==", "encoding": "base64"},
        {"key": 'a/\n"', "value": "value"},
        {"key": "YS//", "key_encoding": "base64", "value": "value"},
    ]
    before = {key: entry.value for key, entry in store.values.items()}
    assert client.simulate_post("/kv", body=response.content, headers={"Content-Type": NDJSON}).json
    assert {key: entry.value for key, entry in store.values.items()} == before
    assert not store.records.views


def test_an_export_rejects_pagination(client: TestClient) -> None:
    response = client.simulate_get("/kv?limit=5", headers={"Accept": NDJSON})
    assert problem(response) == (400, "bad_request")


# --------------------------------------------------------------------------- bulk import


def import_lines(client: TestClient, *lines: str, **headers: str) -> Result:
    """Import these lines."""
    body = "\n".join(lines).encode()
    return client.simulate_post("/kv", body=body, headers={"Content-Type": NDJSON, **headers})


def line(key: str, value: str = "v") -> str:
    """Return the line that sets a key."""
    return json.dumps({"key": key, "value": value})


def test_lines_are_applied_in_order(client: TestClient, store: NodeStore) -> None:
    """Lines for the same key may share one log entry."""
    lines = [line("a", "1"), line("b"), line("a", "ä"), '{"delete": "b"}', line("c")]
    response = import_lines(client, *lines)
    assert response.json == {"lines_done": 5, "deleted": 1}
    assert {key: entry.value for key, entry in store.values.items()} == {
        b"a": "ä".encode(),
        b"c": b"v",
    }
    assert (store.values[b"a"].mod_index, store.values[b"a"].version) == (3, 2)
    assert response.headers["x-applied-index"] == "3"
    assert response.headers["x-raft-leader"] == "node1"


def test_lines_may_have_base64_any_field_order_and_extra_whitespace(
    client: TestClient, store: NodeStore
) -> None:
    response = import_lines(
        client,
        '{"value": "/w==", "encoding": "base64", "key": "/2s=", "key_encoding": "base64"}',
        "",
        ' {"key" : "b", "value":"", "encoding": "utf-8"} \r',
        '{"delete": "/2w=", "key_encoding": "base64"}',
    )
    assert response.json == {"lines_done": 4, "deleted": 1}
    assert {key: entry.value for key, entry in store.values.items()} == {
        b"\xffk": b"\xff",
        b"b": b"",
    }


def test_empty_lines_are_counted_and_skipped_in_bulk(client: TestClient, store: NodeStore) -> None:
    body = b"\n" * 200_000 + line("a").encode() + b"\n \r\n" * 1000
    response = client.simulate_post("/kv", body=body, headers={"Content-Type": NDJSON})
    assert response.json == {"lines_done": 202_000, "deleted": 0}
    assert set(store.values) == {b"a"}


def test_lines_are_batched_into_entries_of_bounded_size(
    client: TestClient, store: NodeStore
) -> None:
    import_lines(client, *(line(f"{i}") for i in range(2 * ENTRY_LINES + 1)))
    import_lines(client, *(line(f"{i}", "v" * (ENTRY_BYTES // 2)) for i in range(2)))
    counts = [count for method, count, _ in store.calls if method == "write_all"]
    assert counts == [ENTRY_LINES, ENTRY_LINES, 1, 1, 1]


@pytest.mark.costly
@pytest.mark.parametrize(
    ("bad", "code", "detail"),
    [
        ("{", "bad_request", "line 3: it is not JSON: "),
        (
            '"a',
            "bad_request",
            "line 3: it is not JSON: Unterminated string starting at character 1",
        ),
        ('{"key": "a"} {}', "bad_request", "line 3: it is not JSON: Extra data at character 14"),
        ('{"key": "a",\n"value": "b"}', "bad_request", "line 3: it is not JSON"),
        ('{"key": "a",\n"value": "b"}, {"key": "c", "value": "d"}', "bad_request", "line 3: "),
        ('{"key": "a}\n{", "value": "b"}, {"key": "c", "value": "d"}', "bad_request", "line 3: "),
        ('{"key": [{}\n{}], "value": ""}, {"delete": "a"}', "bad_request", "line 3: "),
        ("[]", "bad_request", "line 3: it is not {"),
        ('[["key", "a"], ["value", "b"]]', "bad_request", "line 3: it is not {"),
        ("{}", "bad_request", "line 3: it is not {"),
        ('{"key": "a"}', "bad_request", "line 3: it is not {"),
        ('{"key": "a", "value": 1}', "bad_request", "line 3: it is not {"),
        ('{"key": "a", "value": "", "lease": "1"}', "bad_request", "line 3: it is not {"),
        ('{"key": "a", "value": "", "value": "b"}', "bad_request", "line 3: it is not {"),
        ('{"key": "a", "key": "b"}', "bad_request", "line 3: it is not {"),
        ('{"delete": "a", "value": ""}', "bad_request", "line 3: it is not {"),
        ('{"key": "\\ud800", "value": ""}', "bad_request", "line 3: the text cannot be"),
        ('{"delete": "a", "key_encoding": "hex"}', "bad_request", "line 3: an encoding is"),
        (
            '{"delete": "a", "key_encoding": "base64"}',
            "bad_request",
            "line 3: the text is not valid",
        ),
        ('{"key": "", "value": ""}', "bad_request", "line 3: the key is empty"),
        ('{"delete": "' + 5000 * "a" + '"}', "key_too_large", "line 3: the key has 5000 bytes"),
        (line("a", 2000 * "a"), "value_too_large", "line 3: a value may have at most 1000 bytes"),
        (150_000 * " ", "bad_request", "line 3: it has more than 30704 bytes"),
        ("[" * 20_000, "bad_request", "line 3: it is nested too deep: the limit is 64"),
    ],
)
def test_an_import_stops_at_the_first_invalid_line_and_names_it(
    store: NodeStore, bad: str, code: str, detail: str
) -> None:
    client = TestClient(create_app(as_plain_node(store), Limits(max_value_bytes=1000)))
    response = import_lines(client, line("1"), line("2"), bad, *(line("3") for _ in range(3000)))
    error = response.json
    assert (error["code"], error["lines_done"]) == (code, 2)
    assert error["detail"].startswith(detail)
    assert set(store.values) == {b"1", b"2"}


@pytest.mark.costly
@pytest.mark.parametrize(("error", "unknown"), [(NoLeader, 0), (CommitUnknown, ENTRY_LINES)])
def test_a_failed_commit_reports_the_applied_and_the_uncertain_lines(
    client: TestClient, store: NodeStore, error: type[NodeError], unknown: int
) -> None:
    """Nothing after the failed batch is applied."""
    tries = 0

    def fail_in_third(_key: bytes) -> None:
        nonlocal tries
        tries += 1
        if tries == 3:
            raise error("why")

    store.before = fail_in_third
    response = import_lines(client, *(line(f"{i}") for i in range(5 * ENTRY_LINES)))
    assert (response.status_code, response.json["code"]) == (error.status, error.code)
    assert response.json["lines_done"] == 2 * ENTRY_LINES
    assert response.json["lines_unknown"] == unknown
    assert response.json["detail"] == "why; part of the request was applied"
    assert (tries, len(store.values)) == (3, 2 * ENTRY_LINES)


def test_an_import_rejects_headers_and_parameters_that_it_would_ignore(
    client: TestClient, store: NodeStore
) -> None:
    assert problem(import_lines(client, line("a"), **{"If-Match": "*"})) == (501, "not_implemented")
    assert problem(import_lines(client, line("a"), **{"X-Session": "1"})) == (
        501,
        "not_implemented",
    )
    response = client.simulate_post("/kv", body=line("a").encode())
    assert problem(response) == (415, "unsupported_media_type")
    response = client.simulate_post("/kv?prefix=a", headers={"Content-Type": NDJSON})
    assert problem(response) == (400, "bad_request")
    assert store.values == {}


@pytest.mark.parametrize("value", ['\u00e9\n"\\\0' * 299_999, b"\xff\0a" * 299_999, b"\xff"])
@pytest.mark.parametrize("key", [b"k", b'","value":""', b"\xff"])
def test_a_long_line_is_encoded_in_chunks_with_the_same_result(
    key: bytes, value: str | bytes
) -> None:
    entry = key, value if isinstance(value, bytes) else value.encode()
    parts = list(write_line(entry))
    assert b"".join(parts) == write_lines([entry])
    assert len(parts) > 3 or len(value) == 1
