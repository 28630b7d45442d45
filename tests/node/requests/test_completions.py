"""Callbacks run once each, in order, and in chunks of bounded size."""

from __future__ import annotations

import gevent
import pytest

from anchor.node.requests import completions
from anchor.node.requests.completions import (
    BYTES_PER_COMPLETION,
    CHUNK_SIZE,
    MAX_ITERATION_SECONDS,
    Completion,
    PendingRequest,
)
from anchor.node.requests.request import WriteKey
from tests.node.requests.callbacks import call_back, completion_queue

REQUEST = WriteKey(b"", None, 1.0)


def test_only_the_first_outcome_counts() -> None:
    outcomes: list[object] = []
    pending = PendingRequest(REQUEST, outcomes.append, completion_queue())
    pending.resolve(1)
    pending.resolve(2)
    gevent.idle()
    pending.resolve(3)
    gevent.idle()
    assert outcomes == [1]


def test_a_failing_callback_affects_no_other(caplog: pytest.LogCaptureFixture) -> None:
    queue, results = completion_queue(), []
    for divisor in (1, 0, 2):
        PendingRequest(REQUEST, lambda outcome: results.append(2 // outcome), queue).resolve(
            divisor
        )
    gevent.idle()
    assert results == [2, 1]
    assert "ZeroDivisionError" in caplog.text


@pytest.mark.parametrize(
    ("value_bytes", "slow_count", "chunk_sizes"),
    [
        (1, 0, [CHUNK_SIZE] * 5 + [3]),
        (BYTES_PER_COMPLETION, 0, [CHUNK_SIZE, 1, 1, 1]),
        (1, CHUNK_SIZE + 2, [CHUNK_SIZE, 1, 1, *range(1, CHUNK_SIZE), CHUNK_SIZE, CHUNK_SIZE]),
    ],
)
def test_chunks_shrink_for_large_or_slow_completions(
    monkeypatch, value_bytes, slow_count, chunk_sizes
):
    sizes: list[int] = []
    outcomes: list[int] = []
    slow_seconds = 2 * MAX_ITERATION_SECONDS
    monkeypatch.setattr(
        completions, "monotonic", lambda: min(len(outcomes), slow_count) * slow_seconds
    )

    def deliver(chunk: list[Completion]) -> int:
        sizes.append(len(chunk))
        call_back(chunk)
        return len(chunk) * value_bytes

    queue, count = completion_queue(deliver), sum(chunk_sizes)
    for number in range(count):
        PendingRequest(REQUEST, outcomes.append, queue).resolve(number)
    with gevent.Timeout(10):
        while len(outcomes) < count:
            gevent.sleep(0)
    assert (sizes, outcomes) == (chunk_sizes, list(range(count)))
