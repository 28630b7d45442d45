"""The progress indicator."""

from __future__ import annotations

import io

import pytest

from anchor.cli.terminal.progress import Progress
from anchor.conventions.units import format_size
from tests.support.clock import Clock


class Terminal(io.StringIO):
    """A stream that claims to be a terminal."""

    def isatty(self) -> bool:
        return True


def test_bar_shows_percentage_size_and_rate_and_is_erased_at_the_end() -> None:
    terminal, clock = Terminal(), Clock()
    with Progress("restoring", 4 << 20, stream=terminal, clock=clock) as progress:
        clock.now = 2.0
        progress.add(1 << 20)
        shown = "restoring  [######..................]  25%  1.0 MiB of 4.0 MiB  512.0 KiB/s"
        assert terminal.getvalue() == "\r" + shown
    assert terminal.getvalue().endswith("\r" + " " * len(shown) + "\r")


def test_unknown_total_shows_size_and_rate_without_a_bar() -> None:
    terminal, clock = Terminal(), Clock()
    progress = Progress("saving", stream=terminal, clock=clock)
    clock.now = 1.0
    progress.add(2048)
    assert terminal.getvalue() == "\rsaving  2.0 KiB  2.0 KiB/s"


def test_shorter_line_is_padded_to_overwrite_the_previous_one() -> None:
    terminal, clock = Terminal(), Clock()
    progress = Progress("saving", stream=terminal, clock=clock)
    for now, size_bytes in ((1.0, 1_000_000), (100.0, 48_576)):
        clock.now = now
        progress.add(size_bytes)
    first, second = terminal.getvalue().split("\r")[1:]
    assert len(second) == len(first)


def test_short_transfer_draws_nothing() -> None:
    terminal, clock = Terminal(), Clock()
    with Progress("saving", stream=terminal, clock=clock) as progress:
        for _ in range(1000):
            clock.now += 0.00009
            progress.add(1)
    assert terminal.getvalue() == ""


def test_nothing_is_written_to_a_pipe() -> None:
    pipe, clock = io.StringIO(), Clock()
    with Progress("saving", stream=pipe, clock=clock) as progress:
        clock.now = 5.0
        progress.add(1)
    assert pipe.getvalue() == ""


@pytest.mark.parametrize(
    ("size_bytes", "text"),
    [
        (0, "0 B"),
        (1023, "1023 B"),
        (1536, "1.5 KiB"),
        (5 << 30, "5.0 GiB"),
        (1 << 60, "1048576.0 TiB"),
    ],
)
def test_format_size_picks_the_unit(size_bytes: int, text: str) -> None:
    assert format_size(size_bytes) == text
