"""The client's basic calls, deadline, failover and error handling."""

from __future__ import annotations

import os
import select
import socket
import time
from collections.abc import Callable
from urllib.parse import unquote_to_bytes

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.api.http.target import path_form
from anchor.client import Client, ClientError, CommitUnknown, NoLeader, Refused, Unreachable
from anchor.client.core.backoff import BACKOFF_SECONDS, MAX_BACKOFF_SECONDS
from anchor.client.download import open_download
from anchor.client.http.connections import Request
from anchor.settings import split_address
from tests.support.client.fakes import (
    Act,
    FakeCluster,
    FakeNode,
    RecordedSleep,
    Reply,
    SuspendableMachine,
    json_reply,
    problem,
)
from tests.support.stopwatch import Stopwatch

NO_LEADER = problem(503, "no_leader", retryable=True)


# --------------------------------------------------------------------- basic calls


def test_put_get_and_delete() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        assert client.get("k") is None
        client.put("k", "välue")
        assert client.get(b"k") == "välue".encode()
        client.put("k", b"\x00\xff")
        assert client.get("k") == b"\x00\xff"
        client.put("k", b"")
        assert client.get("k") == b""
        client.delete("k")
        client.delete("k")
        assert client.get("k") is None


def test_ttl_is_sent_in_seconds() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        client.put("k", "v", ttl=15)
        client.put_if("l", "v", 0, ttl=0.5)
        assert [seen.target for seen in node.seen if seen.method == "PUT"] == [
            "/kv/k?ttl=15.000s",
            "/kv/l?ttl=0.500s",
        ]


def test_interim_responses_are_skipped() -> None:
    with FakeNode([Act.INTERIM]) as node, Client(node.endpoint) as client:
        assert client.get("k") == b"v"


@pytest.mark.usefixtures("long_discovery_timeout")
def test_calls_reuse_one_connection() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        for _ in range(3):
            client.put("k", b"v")
            client.get("k")
            client.get("missing")
        assert {seen.connection for seen in node.seen} == {0}


@given(st.binary(min_size=1, max_size=40))
def test_any_key_is_percent_encoded_losslessly(key: bytes) -> None:
    target = path_form(_target_of(key).encode()).decode()
    assert unquote_to_bytes(target.removeprefix("/kv/")) == key
    assert target.isascii()
    assert not set(target) & set(' ?#\r\n\t"<>')


def _target_of(key: bytes) -> str:
    from anchor.client.core.operations.keys import _path  # noqa: PLC0415 - the only use of internals

    return _path(key)


def test_keys_that_a_proxy_could_normalize_are_sent_in_the_query() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        keys = "../a", "a//b", "/", ".", "a/../b", "a/"
        for key in (*keys, "%2F", "a/b.c"):
            client.put(key, key)
        targets = [*(f"/kv/?key={key}" for key in keys), "/kv/?key=%252F", "/kv/a/b.c"]
        assert [seen.target for seen in node.seen] == targets


def test_empty_key_raises_value_error() -> None:
    with pytest.raises(ValueError, match="at least one byte"):
        Client("a:1").get("")


def test_consistency_header_is_sent_only_when_given() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        client.get("k", consistency="stale")
        client.get("k")
        assert node.seen[0].headers["X-Consistency"] == "stale"
        assert "X-Consistency" not in node.seen[1].headers


def test_endpoints_are_validated_by_the_constructor() -> None:
    assert Client("a:1, http://b:2/,a:1").endpoints == ("a:1", "b:2")
    assert Client(["[::1]:1"]).endpoints == ("[::1]:1",)
    for invalid in ("", ",", "a", "a:b"):
        with pytest.raises(ValueError, match=r"endpoint|port"):
            Client(invalid)


# --------------------------------------------------------------------- retries and failover


def test_unreachable_endpoint_is_skipped_without_backoff(
    closed_endpoint: str, short_sleep: RecordedSleep
) -> None:
    with FakeNode() as node, Client([closed_endpoint, node.endpoint], sleep=short_sleep) as client:
        client.put("k", b"v")
        assert client.get("k") == b"v"
        assert short_sleep.seconds == []
        assert len(node.seen) == 2


@pytest.mark.parametrize(
    "transient",
    [
        NO_LEADER,
        problem(503, "overloaded", retryable=True),
        problem(503, "rights_changed", retryable=True),
        problem(503, "stopping", retryable=True),
        problem(408, "request_timeout"),
    ],
)
def test_write_is_retried_after_an_error_without_effect(
    transient: Reply, short_sleep: RecordedSleep
) -> None:
    with (
        FakeNode([transient, transient, Act.SERVE]) as node,
        Client(node.endpoint, sleep=short_sleep) as client,
    ):
        client.put("k", b"v")
        assert node.methods == ["PUT"] * 3
        assert len(short_sleep.seconds) == 2
        assert len(set(node.sequences)) == 1


def test_read_is_retried_after_any_transient_failure(short_sleep: RecordedSleep) -> None:
    script: list[Reply | Act] = [
        Act.CLOSE,
        Act.CUT_HEAD,
        Act.TRUNCATE,
        Reply(502),
        problem(504, "timeout", retryable=True),
        Reply(200, b"v"),
    ]
    with FakeNode(script) as node, Client(node.endpoint, sleep=short_sleep) as client:
        assert client.get("k") == b"v"
        assert len(node.seen) == 6


def test_read_fails_over_from_an_unresponsive_endpoint() -> None:
    with (
        FakeNode(Act.HANG) as unresponsive,
        FakeNode(Reply(200, b"v")) as node,
        Client([unresponsive.endpoint, node.endpoint], timeout=3) as client,
    ):
        assert client.get("k") == b"v"


def test_backoff_uses_full_jitter_with_a_doubling_bound(
    closed_endpoint: str, virtual_sleep: RecordedSleep
) -> None:
    client = Client(closed_endpoint, timeout=20, sleep=virtual_sleep)
    with pytest.raises(Unreachable):
        client.get("k")
    bounds = [
        min(MAX_BACKOFF_SECONDS, BACKOFF_SECONDS * 2**n) for n in range(len(virtual_sleep.seconds))
    ]
    assert len(virtual_sleep.seconds) > 5
    assert all(
        0 <= delay <= bound for delay, bound in zip(virtual_sleep.seconds, bounds, strict=True)
    )
    assert len(set(virtual_sleep.seconds)) == len(virtual_sleep.seconds)


# --------------------------------------------------------------------- deadlines


def test_unreachable_is_raised_at_the_deadline(closed_endpoint: str) -> None:
    started_at = time.monotonic()
    with Stopwatch() as watch, pytest.raises(Unreachable, match="connection refused"):
        Client(closed_endpoint, timeout=0.2).put("k", b"v")
    assert time.monotonic() - started_at > 0.15
    assert watch.seconds < 2


def test_patience_ends_a_call_early_if_no_endpoint_connects(closed_endpoint: str) -> None:
    with Stopwatch() as watch, pytest.raises(Unreachable):
        Client(closed_endpoint, timeout=30, patience=0.1).get("k")
    assert watch.seconds < 5


def test_patience_does_not_apply_once_a_node_responds(short_sleep: RecordedSleep) -> None:
    script = [NO_LEADER] * 20 + [Reply(200, b"v")]
    with (
        FakeNode(script) as node,
        Client(node.endpoint, patience=0.001, sleep=short_sleep) as client,
    ):
        assert client.get("k") == b"v"


def test_no_leader_is_reported_in_preference_to_an_unreachable_endpoint(
    closed_endpoint: str, virtual_sleep: RecordedSleep
) -> None:
    with (
        FakeNode(NO_LEADER) as node,
        Client([node.endpoint, closed_endpoint], timeout=20, sleep=virtual_sleep) as client,
    ):
        with pytest.raises(NoLeader, match="why"):
            client.get("k")
        with pytest.raises(NoLeader, match="why"):
            client.put("k", b"v")


def test_unresponsive_endpoint_raises_unreachable_after_the_call_timeout() -> None:
    with (
        FakeNode(Act.HANG) as node,
        Client(node.endpoint) as client,
        pytest.raises(Unreachable, match="in time"),
    ):
        client.get("k", timeout=0.1)


@pytest.mark.parametrize("dripping", [Act.DRIP_HEAD, Act.DRIP_BODY])
def test_trickled_response_does_not_extend_the_deadline(dripping: Act) -> None:
    with FakeNode(lambda _: dripping) as node, Client(node.endpoint, timeout=0.3) as client:
        calls: list[tuple[type[ClientError], Callable[[], object]]] = [
            (Unreachable, lambda: client.get("k")),
            (Unreachable, lambda: client.status(node.endpoint)),
            (CommitUnknown, lambda: client.remove("n2")),
        ]
        for error, call in calls:
            with Stopwatch() as watch, pytest.raises(error, match="in time"):
                call()
            assert watch.seconds < 2


@pytest.mark.blocking
def test_download_timeout_applies_to_the_head_and_to_each_chunk(
    machine: SuspendableMachine,
) -> None:
    request = Request("GET", "/snapshot")
    with FakeNode(lambda _: Act.DRIP_HEAD) as node, Client(node.endpoint, timeout=0.3) as client:
        with Stopwatch() as watch, pytest.raises(Unreachable, match="in time"):
            open_download(client, request)
        assert watch.seconds < 2
        node.script, client.timeout = lambda _: Act.DRIP_BODY, 60
        with open_download(client, request) as download:
            for _ in range(3):
                machine.sleep(50)
                assert set(download.read(1 << 16)) == set(b"x")


def _resolve_all_names_to(monkeypatch: pytest.MonkeyPatch, *addresses: tuple[str, int]) -> None:
    entries = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", address) for address in addresses]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: list(entries))


def test_all_addresses_of_a_host_share_one_deadline(
    hanging_address: tuple[str, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    with Client("name:1", timeout=0.4) as client:
        _resolve_all_names_to(monkeypatch, *[hanging_address] * 8)
        with Stopwatch() as watch, pytest.raises(Unreachable, match="in time"):
            client.get("k")
        assert watch.seconds < 1.5


def test_hanging_address_leaves_time_for_the_next_one(
    hanging_address: tuple[str, int], closed_endpoint: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """For example, a host name may have an unroutable IPv6 address."""
    with FakeNode(Reply(200, b"v")) as node, Client("name:1", timeout=3) as client:
        addresses = [split_address(each) for each in (closed_endpoint, node.endpoint)]
        _resolve_all_names_to(monkeypatch, hanging_address, *addresses)
        assert client.get("k") == b"v"


# --------------------------------------------------------------------- responses


@pytest.mark.usefixtures("long_discovery_timeout")
def test_closed_idle_connection_is_not_reused() -> None:
    """Otherwise the first write after a node's restart would have an unknown outcome."""
    closing = Reply(200, b"v")

    with FakeNode([closing, Act.SERVE]) as node, Client(node.endpoint) as client:
        client.get("k")
        ((_, connection),) = client._operations._connections._idle[node.endpoint]
        with socket.socket(fileno=os.dup(connection.fileno())) as sock:
            sock.shutdown(socket.SHUT_WR)  # the node sees EOF and closes its side
            select.select([sock], [], [])
        client.put("k", b"v")
        assert [seen.connection for seen in node.seen] == [0, 1]


@pytest.mark.parametrize(
    ("reply", "code"),
    [
        (problem(400, "bad_request"), "bad_request"),
        (problem(413, "value_too_large"), "value_too_large"),
        (problem(507, "disk_full"), "disk_full"),
        (problem(410, "removed"), "removed"),
        (problem(507, "quota_exceeded"), "quota_exceeded"),
        (Reply(404, b"nginx"), "http_404"),
        (Reply(301), "http_301"),
        (Reply(400, b"{", {"Content-Type": "application/problem+json"}), "http_400"),
        (Reply(400, b"[" * 5000, {"Content-Type": "application/json"}), "http_400"),
    ],
)
def test_permanent_error_raises_refused_without_a_retry(reply: Reply, code: str) -> None:
    with FakeNode(reply) as node, Client(node.endpoint) as client:
        for call in (lambda: client.put("k", b"v"), lambda: client.get("k")):
            node.all_seen.clear()
            with pytest.raises(Refused) as caught:
                call()
            assert (caught.value.code, caught.value.status) == (code, reply.status)
            assert len(node.seen) == 1


@pytest.mark.parametrize("code", ["removed", "disk_full", "wrong_cluster"])
def test_node_specific_error_fails_over_and_tries_each_node_once(code: str) -> None:
    rejection = problem(507, code, retryable=code != "removed")
    cluster = FakeCluster()
    with (
        FakeNode(rejection, cluster=cluster) as one,
        FakeNode(rejection, cluster=cluster, node_id="n2") as other,
    ):
        with Client([one.endpoint, other.endpoint]) as client, pytest.raises(Refused, match=code):
            client.put("k", b"v")
        assert [one.methods, other.methods] == [["PUT"], ["PUT"]]
        del cluster.addresses["n2"]
        with (
            FakeNode(cluster=cluster, node_id="n3") as third,
            Client([one.endpoint, third.endpoint]) as client,
        ):
            client.put("k", b"v")
            assert client.get("k") == b"v"
            with Client([one.endpoint, third.endpoint]) as reader:
                assert reader.get("k") == b"v"
            assert one.methods[-1] == "GET"


def test_every_error_is_a_client_error() -> None:
    assert all(issubclass(each, ClientError) for each in (NoLeader, Unreachable, CommitUnknown))
    assert str(Refused("code", "detail", 400)) == "code: detail"


# --------------------------------------------------------------------- status and members

STATUS = {
    "node_id": "n1", "role": "leader", "leader_id": "n1", "last_log_index": 9,
    "peers": [{"id": "n2", "role": "follower", "connected": True, "match_index": 7}],
    "replication_lag": {"n2": 2},
}  # fmt: skip


def test_members_include_the_node_itself_and_the_lag() -> None:
    with FakeNode(lambda _: json_reply(STATUS)) as node, Client(node.endpoint) as client:
        own, other = client.members()
        assert (own["id"], own["role"], own["match_index"]) == ("n1", "leader", 9)
        assert (other["id"], other["lag"], other["match_index"]) == ("n2", 2, 7)


def test_members_are_fetched_from_the_leader() -> None:
    with FakeNode(lambda _: json_reply(STATUS)) as leader:
        peers = [{"id": "n1", "role": "leader", "http_address": leader.endpoint}]
        follower_status = {"node_id": "n2", "leader_id": "n1", "role": "follower", "peers": peers}
        with (
            FakeNode(lambda _: json_reply(follower_status)) as follower,
            Client(follower.endpoint) as client,
        ):
            assert client.members()[1]["lag"] == 2


def test_members_fall_back_to_a_follower_if_the_leader_is_unreachable(closed_endpoint: str) -> None:
    peers = [{"id": "n1", "role": "leader", "http_address": closed_endpoint}]
    status = {"node_id": "n2", "leader_id": "n1", "role": "follower", "peers": peers}
    with FakeNode(lambda _: json_reply(status)) as follower, Client(follower.endpoint) as client:
        assert [member["id"] for member in client.members()] == ["n2", "n1"]


WRONG_CLUSTER = json_reply(
    {
        "node_id": "n1", "role": "leader", "leader_id": "n1", "cluster_id": "c0", "peers": [],
        "wrong_cluster": "n2 misses it",
    }
)  # fmt: skip


def test_status_of_a_node_in_the_wrong_cluster_is_used_last(closed_endpoint: str) -> None:
    cluster = FakeCluster()
    with (
        FakeNode(lambda _: WRONG_CLUSTER) as misplaced,
        FakeNode(cluster=cluster, node_id="n2") as good,
        Client([misplaced.endpoint, good.endpoint]) as client,
    ):
        cluster.addresses["n1"] = closed_endpoint
        assert [member["id"] for member in client.members()] == ["n2", "n1"]
        assert client.status()["node_id"] == "n2"
        cluster.leader_id = ""  # a leaderless status is still preferred
        assert client.status()["node_id"] == "n2"


def test_members_raises_if_only_a_node_in_the_wrong_cluster_responds() -> None:
    with FakeNode(lambda _: WRONG_CLUSTER) as misplaced, Client(misplaced.endpoint) as client:
        assert client.status()["node_id"] == "n1"
        with pytest.raises(Refused, match="wrong_cluster: n2 misses it"):
            client.members()


@pytest.mark.parametrize(
    "reply", [Reply(200, b"hello"), Reply(200, b"[1]"), Reply(200, b"[" * 9999)]
)
def test_status_that_is_not_a_json_object_raises_refused(reply: Reply) -> None:
    with FakeNode(lambda _: reply) as node, Client(node.endpoint) as client:
        with pytest.raises(Refused, match="is this the HTTP port"):
            client.status()
        with pytest.raises(Refused):
            client.status(node.endpoint)


def test_status_of_a_given_endpoint_does_not_fail_over(closed_endpoint: str) -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        assert client.status(node.endpoint)["node_id"] == "n1"
        with pytest.raises(Unreachable):
            client.status(closed_endpoint, timeout=0.2)


def test_closed_client_works_without_pooling_connections() -> None:
    with FakeNode() as node:
        client = Client(node.endpoint)
        client.get("k")
        client.close()
        client.get("k")
        client.get("k")
        assert [seen.connection for seen in node.seen] == [0, 1, 2]
