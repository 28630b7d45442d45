"""Polling a node for its status and events."""

from __future__ import annotations

import queue
from typing import Any

from anchor.client import Unreachable
from anchor.tui.model.poller import HASTY_BEAT_SECONDS, Answered, Failed, Fetcher, Finding, Happened

PATIENCE_SECONDS = 20.0


class Node:
    """A fake client whose responses the test sets."""

    def __init__(self) -> None:
        self.is_there = True
        self.told: dict[str, Any] = {}
        self.asked_for_events: list[int] = []

    def status(self, endpoint: str, *, timeout: float) -> dict[str, Any]:  # noqa: ARG002 - it never blocks
        if not self.is_there:
            raise Unreachable(f"{endpoint}: connection refused")
        return {"node_id": "node1"}

    def events(self, _endpoint: str, since: int, *, wait: float) -> dict[str, Any]:  # noqa: ARG002 - it never blocks
        self.asked_for_events.append(since)
        return self.told

    def close(self) -> None:
        """Do nothing."""


def begin(node: Node) -> tuple[Fetcher, queue.Queue[Finding]]:
    """Start a poller with the short interval; return it and the queue of its results."""
    found: queue.Queue[Finding] = queue.Queue()
    fetcher = Fetcher("a:1", found.put, node)
    fetcher.beat_seconds = HASTY_BEAT_SECONDS
    return fetcher, found


def test_a_node_is_asked_for_ever() -> None:
    node = Node()
    fetcher, found = begin(node)
    for is_there in (True, False, True):
        node.is_there = is_there
        fetcher.hurry()
        expected = Answered if is_there else Failed
        while not isinstance(found.get(timeout=PATIENCE_SECONDS), expected):
            pass
    fetcher.stop()


def test_a_node_that_does_not_wait_is_not_asked_without_pause() -> None:
    """A stopping node returns one immediately."""
    node = Node()
    fetcher, found = begin(node)
    for _ in range(3):
        assert isinstance(found.get(timeout=PATIENCE_SECONDS), Answered)
    assert len(node.asked_for_events) <= 2
    fetcher.stop()


def test_events_are_asked_for_from_where_one_was() -> None:
    node = Node()
    node.told = {"events": [{"message": "x"}], "next": 5}
    fetcher, found = begin(node)
    while not isinstance(found.get(timeout=PATIENCE_SECONDS), Happened):
        pass
    node.told = {"events": [], "next": 6}
    while len(node.asked_for_events) < 2:
        found.get(timeout=PATIENCE_SECONDS)
    fetcher.stop()
    assert node.asked_for_events[:2] == [0, 5]
