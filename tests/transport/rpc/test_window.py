"""The receive window adapts to what the link delivers in half a second."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from anchor.transport.rpc.call import INITIAL_WINDOW_BYTES, ReceiveWindow

MAX_BYTES = 5 << 20


@pytest.mark.parametrize(
    ("bytes_per_second", "window_bytes"),
    [(30_000, INITIAL_WINDOW_BYTES), (1 << 20, 1 << 19), (1 << 30, MAX_BYTES)],
)
def test_window_matches_the_link_rate_within_its_bounds(
    monkeypatch: pytest.MonkeyPatch, bytes_per_second: int, window_bytes: int
) -> None:
    now = 100.0
    monkeypatch.setattr("anchor.transport.rpc.call.time.monotonic", lambda: now)
    window, open_bytes = ReceiveWindow(MAX_BYTES), INITIAL_WINDOW_BYTES
    for _ in range(1000):
        update_bytes = window.update_bytes
        assert update_bytes <= open_bytes / 4
        now += update_bytes / bytes_per_second
        open_bytes += window.credit(update_bytes) - update_bytes
    assert open_bytes == window_bytes


def test_a_large_window_is_updated_early_once_its_link_is_slow(monkeypatch):
    monkeypatch.setattr("anchor.transport.rpc.call.time", clock := Mock(monotonic=lambda: 1.0))
    window = ReceiveWindow(4 << 20)
    for _ in range(10):
        window.credit(window.update_bytes)
    assert not window.is_update_due(100_000)
    assert window.is_update_due(2 << 20)
    clock.monotonic = lambda: 1.1
    assert window.is_update_due(100_000)
    assert not window.is_update_due(1000)
