"""Who is told what became of his request, when many are told at a time."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import gevent

from anchor.node.requests.callbacks import TOLD_AT_ONCE, Asked, Line, tell

if TYPE_CHECKING:
    from collections.abc import Sequence

    import pytest


class Request(Asked):
    """Remembers what it is told."""

    def __init__(self, line: Line) -> None:
        super().__init__(b"key")
        self.told: list[object] = []
        self.wait_in(line, 1)

    def found(self, record: bytes | None, revision: int) -> None:
        if record == b"damaged":
            raise ValueError(record)
        self.told.append((record, revision))

    def broke(self) -> None:
        self.told.append("broke")


class Lines:
    """A line, and how many were told at a time."""

    def __init__(self) -> None:
        self.line = Line(self._tell)
        self.turns: list[int] = []

    def _tell(self, some: Sequence[tuple[Asked, Any]]) -> None:
        self.turns.append(len(some))
        for asked, record in some:
            tell(asked, asked.found, record, 7)


def test_only_the_first_outcome_counts() -> None:
    """Whoever gives up for all may not know who was answered."""
    line = Lines().line
    request = Request(line)
    request.resolve(b"1")
    request.resolve(b"2")
    gevent.sleep(0)
    request.resolve(b"3")
    gevent.sleep(0)
    assert request.told == [(b"1", 7)]


def test_an_error_of_one_is_no_others(caplog: pytest.LogCaptureFixture) -> None:
    """Nobody would look after them: they would wait for ever."""
    line = Lines().line
    requests = [Request(line) for _ in range(3)]
    for request, record in zip(requests, (b"1", b"damaged", b"3"), strict=True):
        request.resolve(record)
    gevent.sleep(0)
    assert [request.told for request in requests] == [[(b"1", 7)], ["broke"], [(b"3", 7)]]
    assert "damaged" in caplog.text


def test_many_are_told_some_at_a_time() -> None:
    """The hub looks at others in between; all get their turn."""
    lines = Lines()
    requests = [Request(lines.line) for _ in range(2 * TOLD_AT_ONCE + 1)]
    for request in requests:
        request.resolve(b"1")
    with gevent.Timeout(10):
        while not all(request.told for request in requests):
            gevent.sleep(0)
    assert lines.turns == [TOLD_AT_ONCE, TOLD_AT_ONCE, 1]
    assert not lines.line.is_of_one(0)
