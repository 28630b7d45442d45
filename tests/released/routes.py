"""A scenario that requests every HTTP route and provokes every reproducible response."""

from __future__ import annotations

import http.client
import json
import re
import socket
from typing import TYPE_CHECKING, Any

from prometheus_client.parser import text_string_to_metric_families

from tests.released.transcripts import Step
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tests.support.cluster.processes import NodeProcess

JSON_LINES = "application/x-ndjson"
FRAMING = {"Date", "Content-Length", "Connection", "Server", "Transfer-Encoding"}


class RouteRecorder:
    """Sends requests and records the responses.

    ``names`` maps values that are specific to this run, such as session IDs, to placeholders.
    """

    def __init__(self) -> None:
        self.steps: list[Step] = []
        self.names: dict[str, str] = {}

    def request(
        self,
        node: NodeProcess,
        method: str,
        target: str,
        body: bytes | Iterable[bytes] | None = None,
        **fields: str,
    ) -> tuple[dict[str, str], Any]:
        """Send one request. ``fields`` are headers, with ``_`` in place of ``-``."""
        headers = {name.replace("_", "-"): value for name, value in fields.items()}
        connection = node.connection(60)
        token = {"Authorization": f"Bearer {node.token}"} if node.token else {}
        try:
            connection.request(method, target, body, token | headers)
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()
        with_headers = "".join(f", {name}: {value[:40]}" for name, value in headers.items())
        label = f"{node.node_id}: {method} {target[:80]}{with_headers}"
        return self._record(re.sub('"[0-9]+"', '"N"', label), response, content)

    def send_raw(self, node: NodeProcess, request: bytes) -> None:
        """Send raw bytes and record the response."""
        with socket.create_connection((node.host, node.http_port), timeout=60) as connection:
            connection.sendall(request)
            with http.client.HTTPResponse(connection) as response:
                response.begin()
                self._record(f"{node.node_id}: {request.decode()!r}", response, response.read())

    def read_first_event(self, node: NodeProcess) -> None:
        """Record the first server-sent event of ``/events``."""
        request = b"GET /events HTTP/1.1\r\nHost: a\r\nAccept: text/event-stream\r\n\r\n"
        with socket.create_connection((node.host, node.http_port), timeout=60) as connection:
            connection.sendall(request)
            with http.client.HTTPResponse(connection) as response:
                response.begin()
                greeting, *lines = (response.readline().decode() for _ in range(5))
                fields = dict(line.rstrip().split(": ", 1) for line in (greeting, *lines[1:]))
                event = {**fields, "id": int(fields["id"]) > 0, "data": json.loads(fields["data"])}
                self._record(f"{node.node_id}: what happens", response, event)

    def _record(
        self, label: str, response: http.client.HTTPResponse, content: bytes | dict[str, Any]
    ) -> tuple[dict[str, str], Any]:
        headers = {name: each for name, each in response.getheaders() if name not in FRAMING}
        body = parse_body(headers, content) if isinstance(content, bytes) else content
        self.steps.append(
            Step(label, {"status": response.status, "headers": headers, "body": body})
        )
        return headers, body


def parse_body(headers: dict[str, str], body: bytes) -> Any:
    """Parse a body as a program would, ignoring human-readable sentences."""
    content_type, text = headers.get("Content-Type", ""), body.decode("latin-1")
    if JSON_LINES in content_type:
        return [json.loads(line) for line in body.splitlines()]
    if "json" in content_type and body:
        content = json.loads(body)
        return first_of_each_kind(content["events"]) if "events" in content else content
    if "version=" in content_type:  # Prometheus's
        return families(text)
    checks = re.findall(r"^\[([+-])\] (\w+): .+$", text, re.MULTILINE)
    return {name: sign for sign, name in checks} if checks else text


def first_of_each_kind(events: list[dict[str, Any]]) -> dict[str, dict[str, Any]]:
    """Return the first event of each kind that every node has; later ones depend on timing."""
    found = {event["kind"]: event for event in reversed(events)}
    return {kind: found[kind] for kind in ("node", "membership", "election")}


def families(text: str) -> dict[str, dict[str, object]]:
    """Return the type and label names of each metric family."""
    return {
        family.name: {
            "type": family.type,
            "labels": {label: True for sample in family.samples for label in sample.labels},
        }
        for family in text_string_to_metric_families(text)
    }


# --------------------------------------------------------------------- the scenario


def exercise_all_routes(
    routes: RouteRecorder, nodes: list[NodeProcess], extra: NodeProcess
) -> None:
    """Run the scenario on an empty cluster led by its first node. ``extra`` is a learner."""
    leader, follower, _ = nodes
    _exercise_single_keys(routes, leader, follower)
    _exercise_lists_and_imports(routes, leader, follower)
    _exercise_conditions(routes, leader, follower)
    _exercise_invalid_requests(routes, follower)
    _exercise_status_routes(routes, leader, follower)
    _exercise_membership(routes, nodes, extra)


def _exercise_single_keys(
    routes: RouteRecorder, leader: NodeProcess, follower: NodeProcess
) -> None:
    request = routes.request
    request(leader, "PUT", "/kv/a", b"1")
    request(follower, "POST", "/kv/a", b"2")
    for node in (leader, follower):
        for consistency in ("linearizable", "lease", "stale"):
            request(node, "GET", "/kv/a", X_Consistency=consistency)
    request(follower, "HEAD", "/kv/a")
    headers, _ = request(follower, "GET", "/kv/a", Accept="application/json")
    request(follower, "GET", "/kv/a", If_None_Match=headers["ETag"])
    request(follower, "GET", "/kv/a", If_None_Match='"1", W/"2"')
    request(follower, "PUT", "/kv/%FF%00/../b", bytes(range(256)), Content_Type="text/html")
    request(follower, "GET", "/kv/%FF%00/../b")
    request(follower, "GET", "/kv/%FF%00/../b", Accept="application/json, */*;q=0.1")
    request(follower, "PUT", "/kv/empty", b"")
    request(follower, "GET", "/kv/empty")
    request(follower, "PUT", "/kv/chunks", iter([b"one", b"two"]))
    request(follower, "GET", "/kv/chunks")
    request(follower, "DELETE", "/kv/a")
    request(follower, "DELETE", "/kv/a")
    request(follower, "GET", "/kv/a")
    request(follower, "HEAD", "/kv/a")
    request(follower, "PUT", "/kv/large", bytes((3 << 19) + 1))


def _exercise_lists_and_imports(
    routes: RouteRecorder, leader: NodeProcess, follower: NodeProcess
) -> None:
    request = routes.request

    def load(*lines: dict[str, str]) -> None:
        body = b"".join(json.dumps(line).encode() + b"\n" for line in lines)
        request(follower, "POST", "/kv", body, Content_Type=JSON_LINES)

    # How many lines share a log index depends on timing, so load each surviving key separately.
    load({"key": "gone", "value": "1"}, {"delete": "gone"}, {"delete": "never there"})
    load({"key": "/w==", "key_encoding": "base64", "value": "x"})
    for number in range(6):
        load({"key": f"many/{number % 3}/{number}", "value": str(number)})
    request(leader, "POST", "/kv", b'{"key":"c","value":"1"}\n{"key":1}\n', Content_Type=JSON_LINES)
    request(leader, "POST", "/kv", b"x", Content_Type="text/plain")
    request(leader, "POST", "/kv", b"", Content_Type=JSON_LINES, If_Match="*")
    for query in (
        "", "?prefix=many/", "?prefix=many/&delimiter=/", "?prefix=many/&limit=2",
        "?after=many/1/1&limit=2", "?limit=0", "?limit=x", "?nonsense=1", "?prefix=%FF",
    ):  # fmt: skip
        request(follower, "GET", f"/kv{query}", X_Consistency="lease")
    request(follower, "HEAD", "/kv")
    request(follower, "GET", "/kv?prefix=many/", Accept=JSON_LINES)


def _exercise_conditions(routes: RouteRecorder, leader: NodeProcess, follower: NodeProcess) -> None:
    """Exercise conditional writes, idempotency keys and sessions."""
    request = routes.request
    headers, _ = request(leader, "PUT", "/kv/t", b"1", If_None_Match="*")
    request(follower, "PUT", "/kv/t", b"2", If_None_Match="*")
    request(follower, "PUT", "/kv/t", b"2", If_Match=headers["ETag"])
    request(follower, "PUT", "/kv/t", b"3", If_Match=headers["ETag"])
    request(follower, "PUT", "/kv/nothing", b"3", If_Match="*")
    request(follower, "PUT", "/kv/t", b"3", If_Match="*", If_None_Match="*")
    request(follower, "PUT", "/kv/t", b"3", If_Match="nonsense")
    request(follower, "PUT", "/kv/t", b"3", If_Unmodified_Since="Sun, 20 Dec 2026 09:55:14 GMT")
    for node, body in ((leader, b"4"), (follower, b"4"), (follower, b"5")):
        request(node, "PUT", "/kv/t", body, Idempotency_Key="one")
    for node in (leader, follower):
        request(node, "PUT", "/kv/t", b"4", Idempotency_Key='"quoted"')
    request(follower, "PUT", "/kv/t", b"4", Idempotency_Key="a, b")
    request(follower, "POST", "/sessions", b'{"ttl_seconds": 0}')
    request(follower, "POST", "/sessions", b"[")
    session = _open_session(routes, follower)

    def in_session(sequence: int, body: bytes, **more: str) -> None:
        conditions = {"X_Session": session, "X_Sequence": str(sequence), **more}
        request(leader, "PUT", "/kv/s", body, **conditions)

    for sequence, body in ((1, b"1"), (1, b"1"), (1, b"2"), (3, b"3"), (2, b"2")):
        in_session(sequence, body)
    in_session(3, b"3", X_Acked="2")
    in_session(1, b"1")
    in_session(4, b"4", X_Acked="9")
    in_session(4, b"4", Idempotency_Key="two")
    in_session(4, b"4", If_Match='"1"')
    request(follower, "PUT", "/kv/s", b"4", X_Session=session)
    request(follower, "PUT", "/kv/s", b"4", X_Session=session, X_Sequence="x")
    request(follower, "PUT", "/kv/s", b"4", X_Session="x", X_Sequence="4")
    request(follower, "POST", f"/sessions/{session}/keepalive")
    request(follower, "DELETE", f"/sessions/{session}")
    request(follower, "DELETE", f"/sessions/{session}")
    request(follower, "POST", f"/sessions/{session}/keepalive")
    in_session(4, b"4")
    unknown = f"{'f' * 16}{session[16:]}"
    routes.names[unknown] = "<no session>"
    for other in (unknown, "0" * 32, "x"):
        request(follower, "POST", f"/sessions/{other}/keepalive")


def _open_session(routes: RouteRecorder, node: NodeProcess) -> str:
    """Open a session and register a placeholder for its ID."""
    _, body = routes.request(node, "POST", "/sessions", b'{"ttl_seconds": 3600}')
    session = str(body["session"])
    routes.names[session] = "<session>"
    return session


def _exercise_invalid_requests(routes: RouteRecorder, node: NodeProcess) -> None:
    request = routes.request
    for method, target in (
        ("GET", "/"), ("GET", "/nonsense"), ("PATCH", "/kv/a"), ("DELETE", "/kv"),
        ("DELETE", "/status"), ("PUT", "/sessions"), ("OPTIONS", "*"), ("GET", "/kv/"),
        ("GET", f"/kv/{'k' * 4097}"), ("GET", f"/kv/{'k' * 70_000}"), ("GET", "/kv/%F"),
    ):  # fmt: skip
        request(node, method, target)
    request(node, "GET", "/kv/a", X_Consistency="nonsense")
    request(node, "GET", "/kv/a", X_Long="x" * 70_000)
    request(node, "PUT", "/kv/a", b"part", Content_Range="bytes 0-3/10")
    routes.send_raw(node, b"GET /kv/a HTTP/1.1\r\n\r\n")
    routes.send_raw(node, b"GET /kv/a HTTP/1.0\r\n\r\n")
    routes.send_raw(
        node, b"PUT /kv/a HTTP/1.1\r\nHost: a\r\nExpect: it\r\nContent-Length: 1\r\n\r\nx"
    )


def _exercise_status_routes(
    routes: RouteRecorder, leader: NodeProcess, follower: NodeProcess
) -> None:
    for node in (leader, follower):
        for target in (
            "/status", "/members", "/leader", "/livez", "/livez?verbose", "/readyz",
            "/readyz?verbose", "/version", "/metrics",
        ):  # fmt: skip
            routes.request(node, "GET", target)
    routes.request(follower, "GET", "/events")
    routes.request(follower, "GET", "/events?since=x")
    routes.read_first_event(follower)


def _exercise_membership(
    routes: RouteRecorder, nodes: list[NodeProcess], extra: NodeProcess
) -> None:
    """Transfer leadership and change membership, then restore the original state."""
    leader, follower, third = nodes

    def post(target: str, content: object) -> None:
        routes.request(follower, "POST", target, json.dumps(content).encode())

    member: dict[str, object] = {
        "id": extra.node_id,
        "addr": extra.address,
        "http_addr": f"{extra.host}:{extra.http_port}",
    }
    post("/join", {**member, "voter": False})
    post("/join", {"id": extra.node_id, "addr": third.address})
    post("/join", {"id": "other", "addr": extra.address})
    post("/join", {"id": "other", "addr": "127.0.0.1:1"})
    post("/join", {"id": "other"})
    post("/join", {"id": "o" * 70_000})
    post("/leader", {"id": extra.node_id})
    post(f"/members/{extra.node_id}/promote", {})
    post("/members/nobody/promote", {})
    voters: list[dict[str, object]] = [{"id": each.node_id, "addr": each.address} for each in nodes]
    post("/members", [*voters, member])
    post("/members", [])
    post("/members", {"members": [*voters, {**member, "voter": False}], "force": False})
    post("/leader", {"id": third.node_id})
    post("/leader", {"id": leader.node_id})
    post("/leader", {"id": "nobody"})
    post("/remove", {"id": "nobody"})


def exercise_removed_node(routes: RouteRecorder, extra: NodeProcess) -> None:
    """Query a removed node once it has learned of its removal."""
    eventually("it is removed", lambda: (extra.status() or {}).get("role") == "removed")
    # Responses name the last leader for one election timeout; wait for the lasting state.
    eventually("it has no leader", lambda: not (extra.status() or {})["leader_id"])
    for target in ("/kv/a", "/readyz", "/readyz?verbose", "/status"):
        routes.request(extra, "GET", target)


def exercise_without_leader(routes: RouteRecorder, survivor: NodeProcess) -> None:
    """Query the last running node after it has noticed that there is no leader."""
    for target in ("/leader", "/readyz", "/readyz?verbose", "/status", "/members"):
        routes.request(survivor, "GET", target)
    routes.request(survivor, "GET", "/kv/empty", X_Consistency="stale")
    routes.request(survivor, "PUT", "/kv/empty", b"1")
