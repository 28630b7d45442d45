"""A one-line progress indicator, shown only on a terminal."""

from __future__ import annotations

import contextlib
import sys
import time
from typing import TYPE_CHECKING, Self

from anchor.conventions.units import format_size

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from typing import TextIO

REDRAW_SECONDS = 0.1
BAR_CELLS = 24


class StatusLine:
    """A line on standard error that is overwritten in place, and erased at the end."""

    def __init__(self, stream: TextIO | None = None) -> None:
        self._stream = sys.stderr if stream is None else stream
        self._width = 0
        self._is_terminal = self._stream.isatty()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.erase()

    def erase(self) -> None:
        """Erase the line."""
        if self._width:
            self._write("\r" + " " * self._width + "\r")
            self._width = 0

    def show(self, line: str) -> None:
        """Replace the line, if the stream is a terminal."""
        if self._is_terminal:
            self._write("\r" + line.ljust(self._width))
            self._width = max(self._width, len(line))

    def _write(self, text: str) -> None:
        with contextlib.suppress(OSError, ValueError):
            self._stream.write(text)
            self._stream.flush()


class Progress(StatusLine):
    """Counts transferred bytes, and draws a bar if ``total_bytes`` is known."""

    def __init__(
        self,
        label: str,
        total_bytes: int | None = None,
        *,
        stream: TextIO | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        super().__init__(stream)
        self._label = label
        self._total_bytes = total_bytes
        self._clock = clock
        self._started_at = clock()
        self._next_redraw_at = self._started_at + REDRAW_SECONDS  # short transfers show nothing
        self._bytes = 0

    def add(self, size_bytes: int) -> None:
        """Record that ``size_bytes`` more were transferred."""
        self._bytes += size_bytes
        if self._is_terminal and self._clock() >= self._next_redraw_at:
            self._next_redraw_at = self._clock() + REDRAW_SECONDS
            self.show(self._line())

    def counting(self, blocks: Iterable[bytes]) -> Iterator[bytes]:
        """Yield the blocks, and record each as transferred."""
        for block in blocks:
            self.add(len(block))
            yield block

    def _line(self) -> str:
        rate = f"{format_size(int(self._bytes / max(self._clock() - self._started_at, 0.001)))}/s"
        if not self._total_bytes:
            return f"{self._label}  {format_size(self._bytes)}  {rate}"
        bar = progress_bar(min(1.0, self._bytes / self._total_bytes))
        size = f"{format_size(self._bytes)} of {format_size(self._total_bytes)}"
        return f"{self._label}  {bar}  {size}  {rate}"


def progress_bar(fraction: float) -> str:
    """Return a bar and a percentage."""
    return f"[{('#' * int(fraction * BAR_CELLS)).ljust(BAR_CELLS, '.')}] {fraction:4.0%}"
