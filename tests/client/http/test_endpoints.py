"""Endpoint order and member discovery."""

from __future__ import annotations

import time
from collections.abc import Callable
from threading import Event
from typing import Any

import pytest

from anchor.client import Client, Unreachable, aio
from anchor.client.clock import clock
from anchor.client.core.retry import DISCOVERY_TIMEOUT_SECONDS
from anchor.client.http.connections import Request, Response
from tests.support.client.fakes import (
    Act,
    FakeCluster,
    FakeNode,
    ReceivedRequest,
    RecordedSleep,
    Reply,
    json_reply,
    problem,
)
from tests.support.stopwatch import Stopwatch

NO_LEADER = problem(503, "no_leader", retryable=True)

pytestmark = pytest.mark.usefixtures("long_discovery_timeout")


def test_client_fails_over_to_discovered_members() -> None:
    cluster = FakeCluster()
    with (
        FakeNode(cluster=cluster) as configured,
        FakeNode(cluster=cluster, node_id="n2") as other,
        FakeNode(cluster=cluster, node_id="n3"),
        Client(configured.endpoint, timeout=5) as client,
    ):
        client.put("k", b"1")
        configured.stop()
        client.put("k", b"2")
        assert client.get("k") == b"2"
        assert other.methods == ["PUT", "GET"]


def test_discovery_falls_back_to_members_when_status_is_forbidden() -> None:
    forbidden = problem(403, "forbidden")

    def script_for(node: FakeNode) -> Callable[[ReceivedRequest], Reply | Act]:
        def respond(seen: ReceivedRequest) -> Reply | Act:
            if seen.target == "/status":
                return forbidden
            return (
                json_reply(members | {"node_id": node.node_id})
                if "members" in seen.target
                else Act.SERVE
            )

        return respond

    cluster = FakeCluster()
    with (
        FakeNode(cluster=cluster) as configured,
        FakeNode(cluster=cluster, node_id="n2") as other,
        Client(configured.endpoint, timeout=5) as client,
    ):
        records = [
            {"id": node.node_id, "http_address": node.endpoint} for node in (configured, other)
        ]
        members = {"cluster_id": "c1", "leader_id": "n1", "members": records}
        configured.script, other.script = script_for(configured), script_for(other)
        client.put("k", b"1")
        configured.stop()
        client.put("k", b"2")
        assert client.get("k") == b"2"
        assert [seen.target for seen in configured.all_seen].count("/status") == 1
        assert client.members() == records


def test_read_only_client_discovers_members_when_its_endpoints_fail(
    short_sleep: RecordedSleep,
) -> None:
    cluster = FakeCluster()
    with (
        FakeNode(NO_LEADER, cluster=cluster) as cut_off,
        FakeNode(cluster=cluster, node_id="n2"),
        Client(cut_off.endpoint, sleep=short_sleep, sessions=False) as client,
    ):
        assert client.get("k") is None


def test_calls_stay_with_the_last_successful_endpoint() -> None:
    cluster = FakeCluster()
    with (
        FakeNode([Act.SERVE, NO_LEADER], cluster=cluster) as first,
        FakeNode(cluster=cluster, node_id="n2") as second,
        Client([first.endpoint, second.endpoint]) as client,
    ):
        for _ in range(4):
            client.put("k", b"v")
        assert (len(first.seen), len(second.seen)) == (2, 3)


def test_retry_prefers_the_leader(short_sleep: RecordedSleep) -> None:
    cluster = FakeCluster()
    cluster.leader_id = "n3"
    with (
        FakeNode([Act.SERVE, Act.LOSE], cluster=cluster) as first,
        FakeNode(cluster=cluster, node_id="n2") as second,
        FakeNode(cluster=cluster, node_id="n3") as third,
        Client([first.endpoint, second.endpoint, third.endpoint], sleep=short_sleep) as client,
    ):
        client.put("k", b"1")
        client.put("k", b"2")
        assert (second.methods, third.methods) == ([], ["PUT"])


def test_retry_prefers_a_discovered_leader_to_configured_followers(
    short_sleep: RecordedSleep,
) -> None:
    cluster = FakeCluster()
    cluster.leader_id = "n3"
    with (
        FakeNode([Act.SERVE, Act.LOSE], cluster=cluster) as first,
        FakeNode(cluster=cluster, node_id="n2") as second,
        FakeNode(cluster=cluster, node_id="n3") as third,
        Client([first.endpoint, second.endpoint], sleep=short_sleep) as client,
    ):
        client.put("k", b"1")
        client.put("k", b"2")
        assert (second.methods, third.methods) == ([], ["PUT"])


@pytest.mark.costly
@pytest.mark.parametrize("responder", ["another cluster", "another member", "no node"])
def test_discovered_endpoint_with_the_wrong_identity_is_not_used(
    responder: str, virtual_sleep: RecordedSleep
) -> None:
    """An advertised address such as 127.0.0.1 may lead elsewhere from the client."""
    foreign = FakeCluster()
    foreign.cluster_id = "c1" if responder == "another member" else "c2"
    foreign.addresses["n2"] = "h:1"

    def garbled(_: ReceivedRequest) -> Reply:
        return json_reply([])

    script = garbled if responder == "no node" else None
    node_id = "n9" if responder == "another member" else "n2"
    with (
        FakeNode() as configured,
        FakeNode(script, cluster=foreign, node_id=node_id) as impostor,
        Client(configured.endpoint, timeout=20, sleep=virtual_sleep) as client,
    ):
        configured.cluster.addresses["n2"] = impostor.endpoint
        client.put("k", b"1")
        configured.stop()
        with pytest.raises(Unreachable):
            client.get("k")
        with pytest.raises(Unreachable):
            client.put("k", b"2")
        assert impostor.all_seen
        assert impostor.seen == []


def test_malformed_member_records_are_ignored() -> None:

    def script(seen: ReceivedRequest) -> Reply | Act:
        if seen.target != "/status":
            return Act.SERVE
        peers = [1, {"id": 1}, {"id": "a", "http_address": "?"}, {"id": "b", "http_address": 7}]
        return json_reply({"node_id": "n1", "cluster_id": "c1", "leader_id": 5, "peers": peers})

    with FakeNode(script) as node, Client(node.endpoint) as client:
        client.put("k", b"1")
        assert client._operations._caller._endpoints.all() == [node.endpoint]


def test_discovery_runs_once_a_minute_and_not_for_short_lived_clients() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        for _ in range(5):
            client.put("k", b"1")
            client.get("k")
        targets = [seen.target for seen in node.all_seen]
        assert targets.count("/status") == 1
        client._operations._caller._endpoints.discovered_at -= 61
        client.get("k")
        assert [seen.target for seen in node.all_seen].count("/status") == 2
    with FakeNode() as node, Client(node.endpoint, sessions=False) as client:
        client.get("k")
        assert [seen.target for seen in node.all_seen] == ["/kv/k"]


def test_hanging_discovery_does_not_fail_the_call(monkeypatch: pytest.MonkeyPatch) -> None:
    """With the default timeout, which this module imports before the fixture replaces it."""
    monkeypatch.setattr(
        "anchor.client.core.retry.DISCOVERY_TIMEOUT_SECONDS", DISCOVERY_TIMEOUT_SECONDS
    )

    def script(seen: ReceivedRequest) -> Reply | Act:
        return Act.HANG if seen.target == "/status" else Act.SERVE

    with FakeNode(script) as node, Client(node.endpoint) as client:
        with Stopwatch() as watch:
            client.put("k", b"1")
            client.put("k", b"2")
        assert watch.seconds < 5
        assert client.get("k") == b"2"


def test_a_response_that_arrives_during_a_failing_liveness_check_is_used(monkeypatch):
    monkeypatch.setattr("anchor.client.http.pool.SILENCE_SECONDS", 0.01)
    monkeypatch.setattr("anchor.client.core.retry.DISCOVERY_TIMEOUT_SECONDS", 2)
    checked = Event()

    def script(seen):
        if seen.target == "/status":
            checked.set()
            return Act.HANG
        checked.wait(60)
        return Reply(200, b"late")

    with (
        FakeNode(script) as busy,
        FakeNode(Reply(200, b"repeated")) as other,
        Client([busy.endpoint, other.endpoint], timeout=60, sessions=False) as client,
    ):
        assert client.get("k") == b"late"


def test_failed_discovery_is_repeated_soon_and_then_less_often() -> None:
    def script(seen: ReceivedRequest) -> Reply | Act:
        return problem(503, "overloaded", retryable=True) if seen.target == "/status" else Act.SERVE

    cluster = FakeCluster()
    with (
        FakeNode(script, cluster=cluster) as node,
        FakeNode(cluster=cluster, node_id="n2") as other,
        Client(node.endpoint) as client,
    ):
        endpoints = client._operations._caller._endpoints

        def discoveries_after(seconds: float) -> int:
            endpoints.discovered_at = clock() - seconds
            client.get("k")
            return [seen.target for seen in node.all_seen].count("/status")

        assert [*map(discoveries_after, (60, 0, 5, 5, 10))] == [1, 1, 2, 2, 3]
        node.script = lambda _: Act.SERVE
        assert [*map(discoveries_after, (15, 30))] == [4, 4]
        assert endpoints.all() == [node.endpoint, other.endpoint]


def test_identity_check_counts_against_the_call_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = FakeCluster()
    with (
        FakeNode(cluster=cluster) as configured,
        FakeNode(cluster=cluster, node_id="n2") as discovered,
        Client(configured.endpoint) as client,
    ):
        client.get("k")
        configured.stop()

        def slow(seen: ReceivedRequest) -> Reply | Act:
            time.sleep(0.1)
            return Act.SERVE if seen.target == "/status" else Reply()

        discovered.script = slow
        exchange, limits = client._operations._connections.exchange, []

        async def recording_exchange(
            endpoint: str, request: Request, seconds: float, *rest: Any
        ) -> Response:
            limits.append((request.path, seconds))
            return await exchange(endpoint, request, seconds, *rest)

        monkeypatch.setattr(client._operations._connections, "exchange", recording_exchange)
        client.remove("n9", timeout=60)
        assert [path for path, _ in limits] == ["/remove", "/status", "/remove"]
        assert limits[-1][1] <= 59.9


def test_discovery_replaces_removed_members() -> None:
    cluster = FakeCluster()
    with (
        FakeNode(cluster=cluster) as configured,
        FakeNode(cluster=cluster, node_id="n2") as leaving,
        FakeNode(cluster=cluster, node_id="n3") as joining,
        Client(configured.endpoint) as client,
    ):
        del cluster.addresses["n3"]
        client.put("k", b"1")
        assert client._operations._caller._endpoints.all() == [
            configured.endpoint,
            leaving.endpoint,
        ]
        cluster.addresses["n3"] = joining.endpoint
        del cluster.addresses["n2"]
        client._operations._caller._endpoints.discovered_at -= 61
        client.get("k")
        assert client._operations._caller._endpoints.all() == [
            configured.endpoint,
            joining.endpoint,
        ]


def test_new_cluster_id_at_a_configured_endpoint_resets_the_members(closed_endpoint: str) -> None:
    cluster = FakeCluster()
    cluster.addresses["n2"] = closed_endpoint
    with FakeNode(cluster=cluster) as configured, Client(configured.endpoint) as client:
        client.put("k", b"1")
        assert closed_endpoint in client._operations._caller._endpoints.all()
        cluster.cluster_id = "c2"
        cluster.sessions.clear()
        del cluster.addresses["n2"]
        client._operations._caller._endpoints.discovered_at -= 61
        client.put("k", b"2")
        assert client._operations._caller._endpoints.all() == [configured.endpoint]
        assert configured.sequences[-1][1] == "1"


@pytest.mark.parametrize("make", [Client, aio.Client])
def test_the_default_endpoints_are_those_of_the_subcommands(make, monkeypatch):
    assert make().endpoints == ("localhost:8001",)
    monkeypatch.setenv("ANCHOR_ENDPOINTS", "127.0.0.1:1, 127.0.0.1:2")
    assert make().endpoints == ("127.0.0.1:1", "127.0.0.1:2")
    assert make("127.0.0.1:3").endpoints == ("127.0.0.1:3",)
    monkeypatch.setenv("ANCHOR_ENDPOINTS", "ftp://127.0.0.1:1")
    with pytest.raises(ValueError, match="ANCHOR_ENDPOINTS: only http"):
        make()
