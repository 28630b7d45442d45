"""The dashboard's key watch: resuming, restarting and rate limiting."""

from __future__ import annotations

import json
import queue
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from anchor.tui.model import watcher
from anchor.tui.model.watcher import MAX_LINES, KeysChanged, KeyWatch, WatchThread
from tests.support.client.fakes import FakeNode, Reply, json_reply, repeating_last

TIMEOUT_SECONDS = 60.0


class ChangeLog:
    """Collects the reported changes for a test to wait for."""

    def __init__(self) -> None:
        self._changes: queue.Queue[KeysChanged] = queue.Queue()

    def __call__(self, change: KeysChanged, /, *, wakes: bool = True) -> None:  # noqa: ARG002 - the test always waits
        self._changes.put(change)

    def next(self) -> list[str] | None:
        """Wait for the next change and return its keys."""
        change = self._changes.get(timeout=TIMEOUT_SECONDS)
        return None if change.keys is None else [key.decode() for key in change.keys]


def stream(*lines: Mapping[str, object], revision: int = 5) -> Reply:
    """Return a watch response that breaks off after these lines."""
    body = b"".join(json.dumps(line).encode() + b"\n" for line in lines)
    return Reply(200, body, {"X-Revision": str(revision)})


def put(revision: int, key: str, **more: object) -> dict[str, object]:
    """Return a put event."""
    numbers = dict.fromkeys(("revision", "create_index", "mod_index"), revision)
    return {"type": "put", "key": key, "value": "x", "version": 1, **numbers, **more}


@contextmanager
def watching(*replies: Reply) -> Iterator[tuple[FakeNode, ChangeLog]]:
    """Watch ``a/`` on a node that gives these replies in order, repeating the last."""
    log = ChangeLog()
    with FakeNode(repeating_last(*replies)) as node:
        thread = WatchThread(node.endpoint, b"a/", log)
        try:
            yield node, log
        finally:
            thread.stop()


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the retry delays, and stop the clock of the rate limit."""
    monkeypatch.setattr(watcher, "time", SimpleNamespace(monotonic=lambda: 0.0))
    for name in ("RETRY_SECONDS", "PAUSE_SECONDS"):
        monkeypatch.setattr(watcher, name, 0.001)


def test_a_watch_resumes_from_the_last_complete_revision() -> None:
    """It first reports that any key may have changed before it started."""
    lines = put(6, "a/1"), {"revision": 8}, put(9, "YS8y", key_encoding="base64", more=True)
    with watching(stream(*lines), stream(put(9, "a/2"))) as (node, log):
        assert [log.next() for _ in range(3)] == [None, ["a/1"], ["a/2"]]
    assert [seen.target for seen in node.seen[:2]] == [
        "/watch?prefix=a%2F", "/watch?prefix=a%2F&since=8",
    ]  # fmt: skip


def test_a_watch_restarts_if_the_node_has_not_reached_its_revision() -> None:
    """The node signals that with whitespace."""
    waiting = Reply(200, b" ", {"X-Revision": "6"})
    with watching(stream(put(6, "a/1")), waiting, stream(revision=3)) as (node, log):
        assert [log.next() for _ in range(4)] == [None, ["a/1"], None, None]
    assert "since" not in node.seen[2].target


@pytest.mark.parametrize("is_at_once", [True, False])
def test_a_watch_restarts_after_compaction(*, is_at_once: bool) -> None:
    ending = [] if is_at_once else [{"error": "compacted"}]
    compacted = json_reply({"code": "compacted", "oldest_revision": 70}, 410)
    replies = stream(put(6, "a/1"), *ending), compacted, stream(revision=70)
    with watching(*replies) as (node, log):
        assert [log.next() for _ in range(3)] == [None, ["a/1"], None]
    assert "since" not in node.seen[2].target


@pytest.mark.parametrize(
    "lines",
    [
        [put(6, "a/1", value="x" * 1_000_000)],
        [put(6, "a/1")] * 5000,
        [put(6, "a/1", more=True)] * 5000,
    ],
    ids=["a large value", "many revisions", "a large revision"],
)
def test_too_many_changes_pause_the_watch_and_invalidate_all_keys(lines: list[dict]) -> None:
    with watching(stream(*lines), stream(revision=9000)) as (node, log):
        log.next()
        count = 0
        while log.next() is not None:
            count += 1
        assert count <= MAX_LINES
        assert log.next() is None
    assert "since" not in node.seen[1].target


def test_the_revision_carries_over_to_another_node_but_not_to_another_prefix() -> None:
    log = ChangeLog()
    key_watch = KeyWatch(log)
    with (
        FakeNode(stream(put(8, "a/1"))) as one,
        FakeNode(stream(put(9, "a/2"))) as other,
    ):
        key_watch.watch(one.endpoint, b"a/")
        assert [log.next(), log.next()] == [None, ["a/1"]]
        key_watch.watch(other.endpoint, b"a/")
        while log.next() != ["a/2"]:
            pass
        key_watch.watch(other.endpoint, b"b/")
        while log.next() is not None:
            pass
        key_watch.stop()
    targets = [seen.target for seen in other.seen]
    assert targets[0] == "/watch?prefix=a%2F&since=8"
    assert "/watch?prefix=b%2F" in targets
