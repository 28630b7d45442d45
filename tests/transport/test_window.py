"""The receive window adapts to what the link delivers in half a second."""

from __future__ import annotations

import pytest

from anchor.transport.rpc.window import INITIAL_WINDOW_BYTES, ReceiveWindow

MOST_BYTES = 5 << 20


@pytest.mark.parametrize(
    ("bytes_per_second", "window_bytes"),
    [(30_000, INITIAL_WINDOW_BYTES), (1 << 20, 1 << 19), (1 << 30, MOST_BYTES)],
)
def test_a_window_suits_the_link(
    monkeypatch: pytest.MonkeyPatch, bytes_per_second: int, window_bytes: int
) -> None:
    now = 100.0
    monkeypatch.setattr("anchor.transport.rpc.window.time.monotonic", lambda: now)
    window, open_bytes = ReceiveWindow(MOST_BYTES), INITIAL_WINDOW_BYTES
    for _ in range(1000):
        piece_bytes = window.update_bytes
        assert piece_bytes <= open_bytes / 4
        now += piece_bytes / bytes_per_second
        open_bytes += window.credit(piece_bytes) - piece_bytes
    assert open_bytes == window_bytes
