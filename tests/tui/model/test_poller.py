"""Polling a node for its status and events."""

from __future__ import annotations

import queue
import socket
from typing import Any

from anchor.client import Client, Unreachable
from anchor.tui.model.cluster import FailureCause
from anchor.tui.model.poller import (
    FAST_POLL_SECONDS,
    EventsReceived,
    Poller,
    PollFailed,
    PollResult,
    StatusReceived,
)
from tests.support.client.fakes import FakeNode, problem

TIMEOUT_SECONDS = 20.0


class FakeNodeClient:
    """A fake client whose responses the test sets."""

    def __init__(self) -> None:
        self.is_up = True
        self.events_response: dict[str, Any] = {}
        self.event_requests: list[int] = []

    def status(self, endpoint: str, *, timeout: float) -> dict[str, Any]:  # noqa: ARG002 - it never blocks
        if not self.is_up:
            raise Unreachable(f"{endpoint}: connection refused")
        return {"node_id": "node1"}

    def events(self, _endpoint: str, since: int, *, wait: float) -> dict[str, Any]:  # noqa: ARG002 - it never blocks
        self.event_requests.append(since)
        return self.events_response

    def close(self) -> None:
        """Do nothing."""


def start_poller(node: FakeNodeClient) -> tuple[Poller, queue.Queue[PollResult]]:
    """Start a poller with the short interval; return it and the queue of its results."""
    results: queue.Queue[PollResult] = queue.Queue()
    poller = Poller("a:1", results.put, node)
    poller.interval_seconds = FAST_POLL_SECONDS
    return poller, results


def test_polling_continues_through_failures() -> None:
    node = FakeNodeClient()
    poller, results = start_poller(node)
    for is_up in (True, False, True):
        node.is_up = is_up
        poller.poll_now()
        expected = StatusReceived if is_up else PollFailed
        while not isinstance(results.get(timeout=TIMEOUT_SECONDS), expected):
            pass
    poller.stop()


def test_an_empty_event_response_does_not_cause_a_busy_loop() -> None:
    """A stopping node returns one immediately."""
    node = FakeNodeClient()
    poller, results = start_poller(node)
    for _ in range(3):
        assert isinstance(results.get(timeout=TIMEOUT_SECONDS), StatusReceived)
    assert len(node.event_requests) <= 2
    poller.stop()


def test_event_polls_continue_from_the_last_number() -> None:
    node = FakeNodeClient()
    node.events_response = {"events": [{"message": "x"}], "next": 5}
    poller, results = start_poller(node)
    while not isinstance(results.get(timeout=TIMEOUT_SECONDS), EventsReceived):
        pass
    node.events_response = {"events": [], "next": 6}
    while len(node.event_requests) < 2:
        results.get(timeout=TIMEOUT_SECONDS)
    poller.stop()
    assert node.event_requests[:2] == [0, 5]


def cause_of_failure(endpoint: str) -> FailureCause:
    results: queue.Queue[PollResult] = queue.Queue()
    poller = Poller(endpoint, results.put, Client(endpoint, sessions=False))
    try:
        return results.get(timeout=TIMEOUT_SECONDS).cause
    finally:
        poller.stop()


def test_a_failed_poll_has_its_cause(monkeypatch) -> None:
    monkeypatch.setattr("anchor.tui.model.poller.STATUS_TIMEOUT_SECONDS", TIMEOUT_SECONDS)
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        assert cause_of_failure(f"127.0.0.1:{bound.getsockname()[1]}") is FailureCause.NOT_LISTENING
    with FakeNode(lambda _: problem(403, "forbidden")) as node:
        assert cause_of_failure(node.endpoint) is FailureCause.FORBIDDEN
    with FakeNode(lambda _: problem(401, "unauthenticated")) as node:
        assert cause_of_failure(node.endpoint) is FailureCause.UNAUTHENTICATED
    with FakeNode(lambda _: problem(404, "not_found")) as node:
        assert cause_of_failure(node.endpoint) is FailureCause.OTHER
