"""A completion queue for tests that run without a node."""

from __future__ import annotations

from collections.abc import Callable

from anchor.event_loop.permanent import notify
from anchor.node.requests.completions import Completion, CompletionQueue


def call_back(completions: list[Completion]) -> int:
    """Deliver each outcome as it is."""
    for _, on_done, _, outcome in completions:
        notify(on_done, outcome)
    return 0


def completion_queue(deliver: Callable[[list[Completion]], int] = call_back) -> CompletionQueue:
    """Return a queue whose requests spend no time in any stage."""
    return CompletionQueue(deliver, lambda *_: (0.0, 0.0, 0.0))
