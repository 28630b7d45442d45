"""The receive window adapts to what the link delivers in half a second."""

from __future__ import annotations

import pytest

from anchor.transport.rpc.window import INITIAL_WINDOW_BYTES, ReceiveWindow

MAX_BYTES = 5 << 20


@pytest.mark.parametrize(
    ("bytes_per_second", "window_bytes"),
    [(30_000, INITIAL_WINDOW_BYTES), (1 << 20, 1 << 19), (1 << 30, MAX_BYTES)],
)
def test_window_matches_the_link_rate_within_its_bounds(
    monkeypatch: pytest.MonkeyPatch, bytes_per_second: int, window_bytes: int
) -> None:
    now = 100.0
    monkeypatch.setattr("anchor.transport.rpc.window.time.monotonic", lambda: now)
    window, open_bytes = ReceiveWindow(MAX_BYTES), INITIAL_WINDOW_BYTES
    for _ in range(1000):
        update_bytes = window.update_bytes
        assert update_bytes <= open_bytes / 4
        now += update_bytes / bytes_per_second
        open_bytes += window.credit(update_bytes) - update_bytes
    assert open_bytes == window_bytes
