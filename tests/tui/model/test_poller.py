"""Polling a node for its status and events."""

from __future__ import annotations

import queue
from typing import Any

from anchor.client import Unreachable
from anchor.tui.model.poller import (
    FAST_POLL_SECONDS,
    EventsReceived,
    Poller,
    PollFailed,
    PollResult,
    StatusReceived,
)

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
