"""The same JSON requests get the same responses from etcd and anchor, including field order.

Cluster-specific IDs and the messages for unparsable requests are ignored.
"""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

import pytest

from tests.support.cluster.processes import running_cluster
from tests.support.etcd.servers import running_etcd

pytestmark = pytest.mark.system

type Fields = dict[str, Any]


def b(text: str | bytes) -> str:
    """Encode as base64."""
    return b64encode(text if isinstance(text, bytes) else text.encode()).decode()


def put(key: str, value: str, **extra: object) -> Fields:
    """Return the fields of a put."""
    return {"key": b(key), "value": b(value), **extra}


ALL = {"key": "AA==", "range_end": "AA=="}
CREATE = {"key": b("lock"), "result": "EQUAL", "target": "CREATE", "create_revision": 0}
REQUESTS: list[tuple[str, object]] = [
    ("kv/range", ""),
    ("kv/range", {"key": b("a")}),
    ("kv/put", put("a", "1")),
    ("kv/put", put("a", "2", prev_kv=True)),
    ("kv/put", put("b", "")),
    ("kv/put", put("c", "<&>\u00e9", prevKv=True)),
    ("kv/put", {"key": b("a"), "ignore_value": True}),
    ("kv/put", {"key": b("no"), "ignoreValue": True}),
    ("kv/put", put("a", "3", lease="12345")),
    ("kv/put", ""),
    ("kv/range", {"key": b("a")}),
    ("kv/range", {"key": b("a"), "range_end": b("z"), "limit": "1"}),
    ("kv/range", {"key": "AA==", "rangeEnd": "AA==", "sort_order": 2}),
    ("kv/range", {**ALL, "sort_target": "MOD", "sort_order": "DESCEND"}),
    ("kv/range", {**ALL, "count_only": True}),
    ("kv/range", {**ALL, "keys_only": True}),
    ("kv/range", {"key": b("a"), "revision": 2}),
    ("kv/range", {"key": b("a"), "revision": "999"}),
    ("kv/range", {"key": b("z"), "serializable": True}),
    ("kv/range", '{"key": "YQ"}'),
    ("kv/range", '{"key": "YQ==", "limit": 1e0, "more": [1.5]} ...'),
    ("kv/range", '{"key": 5}'),
    ("kv/range", '{"key": "YQ==", "limit": "x"}'),
    ("kv/range", '{"key": "YQ==", "limit": 99999999999999999999}'),
    ("kv/range", '{"key": "YQ==", "serializable": "true"}'),
    ("kv/range", '{"key":'),
    ("kv/range", "[]"),
    ("kv/txn", ""),
    ("kv/txn", {"compare": [CREATE], "success": [{"request_put": put("lock", "me")}]}),
    ("kv/txn", {"compare": [CREATE], "failure": [{"requestRange": {"key": b("lock")}}]}),
    (
        "kv/txn",
        {
            "compare": [{"key": b("a"), "target": "VALUE", "value": b("2")}],
            "success": [
                {"request_delete_range": {"key": b("a"), "prev_kv": True}},
                {"request_txn": {"success": [{"request_range": {"key": b("a")}}]}},
            ],
        },
    ),
    ("kv/txn", {"success": [{"request_put": put("d", "1")}, {"request_put": put("d", "2")}]}),
    ("kv/txn", {"success": [{}]}),
    ("kv/txn", {"success": [{"request_range": {"key": b("a")}, "request_put": put("d", "1")}]}),
    ("kv/deleterange", {"key": b("b"), "prev_kv": True}),
    ("kv/deleterange", {"key": b("b")}),
    ("kv/deleterange", {"key": b("b"), "range_end": b("zz")}),
    ("kv/compaction", {"revision": 3}),
    ("kv/compaction", {"revision": "3"}),
    ("kv/compaction", {"revision": "99"}),
    ("kv/range", {"key": b("a"), "revision": 2}),
    ("maintenance/alarm", {}),
    ("maintenance/alarm", {"action": "GET", "alarm": "NOSPACE"}),
    ("auth/status", {}),
    ("auth/authenticate", {"name": "n", "password": "p"}),
    ("nothing", {}),
    ("lease/leases", ""),
    ("lease/grant", {"TTL": 60, "ID": 77}),
    ("lease/grant", {"TTL": "60", "ID": "77"}),
    ("lease/grant", {"TTL": 99999999999}),
    ("kv/put", put("held", "1", lease=77)),
    ("kv/range", {"key": b("held")}),
    ("lease/keepalive", {"ID": 77}),
    ("lease/keepalive", '{"ID": 77} {"ID": "78"}'),
    ("lease/keepalive", ""),
    ("lease/leases", ""),
    ("lease/timetolive", {"ID": 78, "keys": True}),
    ("kv/lease/revoke", {"ID": 77}),
    ("lease/revoke", {"ID": 77}),
    ("kv/range", {"key": b("held")}),
]  # fmt: skip


BEFORE_COMPACTION = [path for path, _ in REQUESTS].index("kv/compaction")


def post(port: int, path: str, body: object) -> tuple[int, list[Fields]]:
    """Post a request, and return the status and the JSON objects of the response."""
    connection = HTTPConnection("127.0.0.1", port, timeout=60)
    try:
        connection.request(
            "POST", f"/v3/{path}", body if isinstance(body, str) else json.dumps(body)
        )
        response = connection.getresponse()
        return response.status, [json.loads(line) for line in response.read().splitlines()]
    finally:
        connection.close()


def comparable(status: int, objects: list[Fields]) -> tuple[int, str]:
    """Remove cluster-specific fields and the messages for unparsable requests."""
    for fields in objects:
        header = fields.get("result", fields).get("header", {})
        for name in ("cluster_id", "member_id", "raft_term"):
            assert int(header.pop(name, 1)) > 0
        fields.pop("error", None)  # newer gateways omit it, but some clients read it
        fields.pop("authRevision", None)
        if status == 400 and not fields["message"].startswith("etcdserver: "):
            del fields["message"]
    return status, json.dumps([sorted(o.items()) if status > 200 else o for o in objects])


def watch_history(port: int, events: int) -> list[str]:
    """Watch all keys from revision 1, and return the responses up to this many events."""
    create = {"create_request": {**ALL, "start_revision": 1, "prev_kv": True, "watch_id": "5"}}
    found: list[str] = []
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("POST", "/v3/watch", json.dumps(create))
        response = connection.getresponse()
        while len(found) <= events:
            result = json.loads(response.readline())["result"]
            del result["header"]
            found += [json.dumps(event) for event in result.pop("events", [])] or [
                json.dumps(result)
            ]
        response.close()
    return found


@pytest.fixture(scope="module")
def ports(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[int, int]]:
    """Yield the client ports of etcd and anchor."""
    directory = tmp_path_factory.mktemp("both")
    with running_etcd(directory / "etcd") as etcd, running_cluster(directory, 1) as cluster:
        yield int(etcd.address.rpartition(":")[2]), cluster.nodes[0].http_port


def test_json_responses_and_watch_events_match_etcd(ports: tuple[int, int]) -> None:
    different = []
    for number, (path, body) in enumerate(REQUESTS):
        if number == BEFORE_COMPACTION:
            theirs, ours = (watch_history(port, 10) for port in ports)
            assert theirs == ours
        responses = [comparable(*post(port, path, body)) for port in ports]
        if responses[0] != responses[1]:
            different.append(f"{path} {body}\netcd:   {responses[0]}\nanchor: {responses[1]}")
    assert not different, "\n\n".join(different)
