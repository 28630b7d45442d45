"""A request without a response is also sent on a new connection, and the original still counts."""

from __future__ import annotations

import threading

import pytest

from anchor.client import Client, CommitUnknown, Unreachable
from anchor.client.http import pool
from tests.support.client.fakes import Act, FakeNode, ReceivedRequest, Reply, Script, problem

NO_LEADER = problem(503, "no_leader", retryable=True)


@pytest.fixture(autouse=True)
def short_silence(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pool, "SILENCE_SECONDS", 0.1)


def after_a_copy(original: Act, later: Act | Reply) -> Script:
    """Hold a write of the key ``slow`` until it has a copy, then treat the two differently.

    A copy can arrive first, so the original is the request on the oldest connection.
    """
    connections: list[int] = []
    is_copied = threading.Event()

    def script(seen: ReceivedRequest) -> Act | Reply:
        if seen.target != "/kv/slow":
            return Act.SERVE
        connections.append(seen.connection)
        if len(connections) > 1:
            is_copied.set()
        assert is_copied.wait(20)
        return original if seen.connection == min(connections) else later

    return script


@pytest.mark.parametrize(
    ("original", "later"),
    [
        (Act.SERVE, Act.HANG),
        (Act.SERVE, Act.CLOSE),
        (Act.SERVE, NO_LEADER),
        (Act.HANG, Act.SERVE),
        (Act.CLOSE, Act.SERVE),
        (Act.LOSE, Act.SERVE),
        (Act.SERVE, Act.SERVE),
    ],
)
def test_slow_write_is_applied_once_if_the_original_or_a_later_request_is_served(
    original: Act, later: Act | Reply
) -> None:
    with FakeNode(after_a_copy(original, later)) as node, Client(node.endpoint) as client:
        client.put("k", "v")
        client.put("slow", "v")
        assert len(set(node.sequences)) == 2
        assert node.cluster.applied == 2


def test_error_for_a_copy_does_not_settle_the_original() -> None:
    with (
        FakeNode([Act.SERVE, Act.HANG, *[NO_LEADER] * 50]) as node,
        Client(node.endpoint) as client,
    ):
        client.put("k", "1")
        with pytest.raises(CommitUnknown):
            client.put("k", "2", timeout=0.6)


def test_slow_node_gets_few_copies(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pool, "SILENCE_SECONDS", 0.02)
    with FakeNode(Act.HANG) as node, Client(node.endpoint, timeout=1.2) as client:
        with pytest.raises(Unreachable):
            client.get("k")
        assert len(node.seen) <= 7


def test_write_that_cannot_be_deduplicated_is_not_copied() -> None:
    with FakeNode(Act.HANG) as node, Client(node.endpoint, timeout=1.2) as client:
        with pytest.raises(CommitUnknown):
            client.remove("n2")
        assert len(node.seen) == 1
