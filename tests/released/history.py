"""A scenario for what protocol 4 added: history, watches, transactions, locks, users, etcd's JSON.

It runs against one new node with TLS, so that both versions give the same revisions.
"""

from __future__ import annotations

import json
from base64 import b64encode
from contextlib import closing
from typing import TYPE_CHECKING, Any

from tests.released.transcripts import Step
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from tests.released.routes import RouteRecorder
    from tests.support.cluster.processes import NodeProcess

TRANSACTION = json.dumps(
    {
        "if": [{"key": "t/a", "version": 0}],
        "then": [{"put": "t/a", "value": "1"}, {"put": "t/b", "value": "2"}, {"delete": "h/b"}],
        "else": [{"get": "t/a"}, {"delete": "t/b", "prefix": True}],
    }
)
LEASE = "4711"


def _encoded(text: str) -> str:
    return b64encode(text.encode()).decode()


def _post(routes: RouteRecorder, node: NodeProcess, target: str, **content: object) -> Any:
    return routes.request(node, "POST", target, json.dumps(content).encode())[1]


def write_history(routes: RouteRecorder, node: NodeProcess) -> str:
    """Store one of everything that protocol 4 added, and return the token of the user ``app``."""
    for key, value in (("h/a", b"1"), ("h/a", b"2"), ("h/b", b"3"), ("h/c?ttl=1h", b"4")):
        routes.request(node, "PUT", f"/kv/{key}", value)
    for body in (TRANSACTION, TRANSACTION, '{"then": [{"put": "x"}]}'):
        routes.request(node, "POST", "/txn", body.encode())
    routes.request(node, "PUT", "/kv/old/1", b"5")
    routes.request(node, "DELETE", "/kv?prefix=old/")
    _post(routes, node, "/compact", revision=3)
    _post(routes, node, "/v3/lease/grant", ID=LEASE, TTL=3600)
    _post(routes, node, "/v3/kv/put", key=_encoded("lock/1267"), value=_encoded("me"), lease=LEASE)
    kept = _post(routes, node, "/users/app/tokens", read=[{"prefix": "h/"}])
    # Before the second token exists: the response lists tokens in the order of their random IDs.
    _post(routes, node, "/users/app", grant={"write": [{"key": "h/w"}]})
    revoked = _post(routes, node, "/users/app/tokens")
    for number, token_response in enumerate((kept, revoked)):
        routes.names |= {
            token_response["token"]: f"<token {number}>",
            token_response["id"]: f"<id {number}>",
        }
    routes.request(node, "DELETE", f"/tokens/{revoked['id']}")
    return str(kept["token"])


def read_history(routes: RouteRecorder, node: NodeProcess, token: str) -> None:
    """Read back what :func:`write_history` stored, without changing anything."""
    # A node that has just started leads before it reports that it has caught up.
    eventually("the node is ready", lambda: node.request("GET", "/readyz")[0] == 200)
    for target in (
        "/kv/h/a?revision=2", "/kv/h/a?revision=3", "/kv/h/a?revision=999", "/kv/h/c",
        "/kv?prefix=h/&revision=5", "/kv/t/a?wait=1m&since=3",
        "/watch?since=1", "/locks", "/users/app", "/users/nobody", "/health",
    ):  # fmt: skip
        routes.request(node, "GET", target, Accept="application/json")
    _post(routes, node, "/v3/kv/range", key=_encoded("h/"), range_end=_encoded("m"))
    _post(routes, node, "/v3beta/kv/range", key=_encoded("h/a"), revision=2)
    _post(routes, node, "/v3/lease/leases")
    routes.steps.append(_watch(node, "/watch?since=3&previous=true", events=9))
    administrator, node.token = node.token, token
    for target in ("/kv/h/a", "/kv/t/a", "/status", "/users"):
        routes.request(node, "GET", target)
    node.token = ""
    routes.request(node, "GET", "/kv/h/a")
    node.token = administrator


def _watch(node: NodeProcess, target: str, events: int) -> Step:
    with closing(node.connection(60)) as connection:
        connection.request("GET", target, headers={"Authorization": f"Bearer {node.token}"})
        response = connection.getresponse()
        return Step(target, [json.loads(response.readline()) for _ in range(events)])


def history_commands(node: NodeProcess, certificates: Path) -> list[tuple[str, str]]:
    """Return command lines of the subcommands that protocol 4 added, with their standard input."""
    flags = (
        f"--endpoints {node.host}:{node.http_port} --ca {certificates}/ca.crt "
        f"--token-file {certificates}/admin.token"
    )
    lines = (
        "ready", "get h/a --revision 3", "get h/a --revision 2", "ls h/ --revision 5",
        "put e 1 --ttl 1h", "del --prefix t/", "watch h/a --since 1", "user grant app --read t/",
        "user revoke app --read h/", "user remove app", "user show app",
    )  # fmt: skip
    return [
        *((f"{line} {flags}", "") for line in lines),
        *[(f"txn {flags}", TRANSACTION)] * 2,
        (f"lock job {flags} -- echo locked", ""),
        (f"elect job {flags} -- echo elected", ""),
        (f"lock lock --wait 0 {flags} -- echo locked", ""),
    ]
