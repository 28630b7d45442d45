"""A request without a response is also sent on a new connection, and the original still counts."""

from __future__ import annotations

import threading

import pytest

from anchor.client import Client, CommitUnknown, Unreachable
from anchor.client.http import pool
from tests.support.client.fakes import Act, FakeNode, ReceivedRequest, Reply, problem

NO_LEADER = problem(503, "no_leader", retryable=True)


@pytest.fixture(autouse=True)
def short_silence(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pool, "SILENCE_SECONDS", 0.1)


@pytest.mark.parametrize("copy", [Act.HANG, Act.CLOSE, NO_LEADER])
def test_slow_write_succeeds_whatever_happens_to_its_copy(copy: Act | Reply) -> None:
    is_copied = threading.Event()

    def script(seen: ReceivedRequest) -> Act | Reply:
        if seen.target != "/kv/slow":
            return Act.SERVE
        if seen is not node.seen[1]:
            is_copied.set()
            return copy
        assert is_copied.wait(20)
        return Act.SERVE

    with FakeNode(script) as node, Client(node.endpoint) as client:
        client.put("k", "v")
        client.put("slow", "v")
        assert node.sequences[1] == node.sequences[2]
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
    with FakeNode(Act.HANG) as node, Client(node.endpoint, timeout=0.6) as client:
        with pytest.raises(CommitUnknown):
            client.remove("n2")
        assert len(node.seen) == 1
