"""The dashboard's key watch: resuming, restarting and rate limiting."""

from __future__ import annotations

import json
import queue
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest

from anchor.tui.model import watcher
from anchor.tui.model.watcher import LINES_MAX, Changed, Follower, Following
from tests.client.fakes import FakeNode, Reply, problem

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

PATIENCE_SECONDS = 60.0


class Heard:
    """Collects the reported changes for a test to wait for."""

    def __init__(self) -> None:
        self._news: queue.Queue[Changed] = queue.Queue()

    def __call__(self, news: Changed, /, *, wakes: bool = True) -> None:  # noqa: ARG002 - the test always waits
        self._news.put(news)

    def next(self) -> tuple[list[str] | None, int]:
        """Wait for the next change and return its keys and revision."""
        news = self._news.get(timeout=PATIENCE_SECONDS)
        keys = None if news.keys is None else [key.decode() for key in news.keys]
        return keys, news.revision


def told(*lines: Mapping[str, object], revision: int = 5) -> Reply:
    """Return a watch response that breaks off after these lines."""
    body = b"".join(json.dumps(line).encode() + b"\n" for line in lines)
    return Reply(200, body, {"X-Revision": str(revision)})


def put(revision: int, key: str, **more: object) -> dict[str, object]:
    """Return a put event."""
    return {"revision": revision, "type": "put", "key": key, "value": "x", **more}


@contextmanager
def followed(*replies: Reply) -> Iterator[tuple[FakeNode, Heard]]:
    """Watch ``a/`` on a node that gives these replies in order, repeating the last."""
    heard = Heard()
    with FakeNode(lambda _: remaining.pop(0) if len(remaining) > 1 else remaining[0]) as node:
        remaining = list(replies)
        follower = Follower(node.endpoint, b"a/", heard)
        try:
            yield node, heard
        finally:
            follower.stop()


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the retry delays."""
    for name in ("RETRY_SECONDS", "DEAF_SECONDS"):
        monkeypatch.setattr(watcher, name, 0.001)


def test_it_goes_on_from_the_last_revision_that_was_told_whole() -> None:
    """It first reports that any key may have changed before it started."""
    lines = put(6, "a/1"), {"revision": 8}, put(9, "YS8y", key_encoding="base64", more=True)
    with followed(told(*lines), told(put(9, "a/2"))) as (node, heard):
        assert [heard.next() for _ in range(5)] == [
            (None, 5), (["a/1"], 6), ([], 8), (["a/2"], 9), (["a/2"], 9),
        ]  # fmt: skip
    assert [seen.target for seen in node.all_seen[:2]] == [
        "/watch?prefix=a%2F", "/watch?prefix=a%2F&since=8",
    ]  # fmt: skip


def test_a_revision_that_only_another_store_had_is_not_waited_for() -> None:
    """The node signals that with whitespace."""
    waiting = Reply(200, b" ", {"X-Revision": "6"})
    with followed(told(put(6, "a/1")), waiting, told(revision=3)) as (node, heard):
        assert [heard.next() for _ in range(3)] == [(None, 5), (["a/1"], 6), (None, 3)]
    assert "since" not in node.all_seen[2].target


@pytest.mark.parametrize("is_at_once", [True, False])
def test_what_is_forgotten_is_not_waited_for(*, is_at_once: bool) -> None:
    compacted = problem(410, "compacted") if is_at_once else told({"error": "compacted"})
    with followed(told(put(6, "a/1")), compacted, told(revision=70)) as (node, heard):
        assert [heard.next() for _ in range(3)] == [(None, 5), (["a/1"], 6), (None, 70)]
    assert "since" not in node.all_seen[2].target


@pytest.mark.parametrize(
    "rejection", [problem(404, "not_found"), problem(503, "upgrade_in_progress")]
)
def test_a_node_that_knows_no_watches_is_left_alone(
    refusal: Reply, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watcher, "RETRY_SECONDS", 1000.0)
    monkeypatch.setattr(watcher, "NO_WATCH_SECONDS", 0.001)
    with followed(refusal, refusal, told(revision=7)) as (_, heard):
        assert heard.next() == (None, 7)


@pytest.mark.parametrize("is_long", [True, False])
def test_who_is_told_too_much_listens_no_more_for_a_while(*, is_long: bool) -> None:
    lines = [put(6, "a/1", value="x" * 1_000_000)] if is_long else [put(6, "a/1")] * 5000
    with followed(told(*lines), told(revision=9000)) as (node, heard):
        heard.next()
        taken = 0
        while heard.next()[0] is not None:
            taken += 1
        assert taken == (0 if is_long else LINES_MAX)
        assert heard.next() == (None, 9000)
    assert "since" not in node.all_seen[1].target


def test_another_node_is_told_from_where_one_was() -> None:
    heard = Heard()
    both = Following(heard)
    with (
        FakeNode(lambda _: told({"revision": 8})) as one,
        FakeNode(lambda _: told({"revision": 9})) as other,
    ):
        both.follow(one.endpoint, b"a/")
        assert [heard.next(), heard.next()] == [(None, 5), ([], 8)]
        both.follow(other.endpoint, b"a/")
        while heard.next() != ([], 9):
            pass
        both.follow(other.endpoint, b"b/")
        while heard.next() != (None, 5):
            pass
        both.stop()
    asked = [seen.target for seen in other.all_seen]
    assert asked[0] == "/watch?prefix=a%2F&since=8"
    assert "/watch?prefix=b%2F" in asked
