"""Watches deliver each change once and in order, despite failures."""

from __future__ import annotations

import json
import random
import threading
import time
from dataclasses import replace
from urllib.parse import parse_qs, urlsplit

import pytest

from anchor.client import Change, Client, ClientError, Compacted, Entry, Refused, Unreachable
from anchor.client.core import watch_resume as watching_module
from tests.client.fakes import Act, FakeNode, Reply, Seen, json_reply, problem

NUMBERS = {
    "create_index": 1, "mod_index": 2, "version": 2, "create_revision": 2, "mod_revision": 3,
}  # fmt: skip


def line(revision: int, **fields: object) -> bytes:
    """Return a line of a watch response."""
    return json.dumps({"revision": revision, **fields}).encode() + b"\n"


def put(revision: int, key: str, *, more: bool = False) -> bytes:
    """Return the line for a put."""
    told = {"type": "put", "key": key, "value": str(revision), **NUMBERS}
    return line(revision, **told, **({"more": True} if more else {}))


def told(body: bytes, since: int = 1) -> Reply:
    """Return a watch response that ends after this body."""
    headers = {"Content-Type": "application/x-ndjson", "X-Revision": str(since)}
    return Reply(200, body, headers)


class History:
    """A script that streams a history of transactions and cuts each response at a random byte."""

    def __init__(self, seed: int, revisions: int) -> None:
        self._rng = random.Random(seed)
        self._lock = threading.Lock()
        self.keys = [
            (revision, f"{revision}/{number}")
            for revision in range(2, revisions + 2)
            for number in range(self._rng.choice([0, 1, 1, 3]))
        ]

    def __call__(self, seen: Seen) -> Reply | Act:
        """Respond to a request."""
        if not seen.target.startswith("/watch"):
            return Act.SERVE
        with self._lock:
            chance = self._rng.random()
            if chance < 0.2:
                return Act.CLOSE if chance < 0.1 else problem(503, "no_leader", retryable=True)
            since = int(parse_qs(urlsplit(seen.target).query)["since"][0])
            body = self._after(since)
            body = body[: self._rng.randrange(min(len(body), 2000) + 1)]
            if chance < 0.4:
                body = body[: body.rfind(b"\n") + 1]
                body += line(0, error="stopping", detail="it stops", retryable=True)
            return told(body, since)

    def _after(self, since: int) -> bytes:
        lines, last = [], self.keys[-1][0]
        for revision in range(since + 1, last + 1):
            keys = [key for each, key in self.keys if each == revision]
            lines += [put(revision, key, more=key != keys[-1]) for key in keys]
            if not keys:
                lines.append(line(revision))
        return b"".join(lines)


@pytest.mark.parametrize("seed", range(5))
def test_each_change_comes_once_wherever_answers_end(seed: int) -> None:
    history = History(seed, 30)
    with (
        FakeNode(history) as one,
        FakeNode(history, cluster=one.cluster, node_id="n2") as other,
        Client([one.endpoint, other.endpoint], sleep=lambda _: None) as client,
        client.watch(since=1) as watch,
    ):
        seen = [next(watch) for _ in history.keys]
        assert [(change.revision, change.key.decode()) for change in seen] == history.keys
        assert watch.revision == history.keys[-1][0]


def test_a_revision_is_seen_once_its_last_change_was_given_out() -> None:
    body = line(4) + put(5, "a", more=True) + put(5, "b") + put(6, "c", more=True)
    with (
        FakeNode([told(body), Act.FALL_SILENT]) as node,
        Client(node.endpoint) as client,
        client.watch(prefix="é/", previous=True) as watch,
    ):
        assert watch.revision == 1
        revisions = [(next(watch).more, watch.revision) for _ in range(2)]
        assert revisions == [(True, 4), (False, 5)]
        threading.Timer(0.1, watch.close).start()
        assert list(watch) == []  # revision 6 is incomplete
    assert [seen.target for seen in node.seen] == [
        "/watch?prefix=%C3%A9%2F&previous=true",
        "/watch?prefix=%C3%A9%2F&previous=true&since=5",
    ]


def test_a_change_says_what_a_key_became_and_what_it_was() -> None:
    was = {"value": "/w==", "encoding": "base64", **NUMBERS}
    body = line(
        3, type="put", key="/w==", key_encoding="base64", value="é", **NUMBERS, previous=was
    )
    body += line(4, type="delete", key="k", previous={**was, "version": 9})
    body += line(5, type="expire", key="k")
    with FakeNode(told(body)) as node, Client(node.endpoint) as client, client.watch() as watch:
        changes = [next(watch) for _ in range(3)]
    entry = Entry(b"\xff", "é".encode(), 1, 2, 2, 2, 3)
    previous = replace(entry, value=b"\xff")
    assert changes == [
        Change(3, b"\xff", entry, previous),
        Change(4, b"k", None, replace(previous, key=b"k", version=9)),
        Change(5, b"k", None, expired=True),
    ]
    assert (changes[0].value, changes[1].value) == ("é".encode(), None)
    assert (entry.create_revision, entry.mod_revision) == (2, 3)


def test_what_is_forgotten_is_an_error_and_no_gap() -> None:
    fields = {"code": "compacted", "detail": "it is gone", "oldest_revision": 70}
    refused = json_reply(fields, 410)
    ended = line(0, error="compacted", detail="it is gone", retryable=False, oldest_revision=70)
    with (
        FakeNode(refused) as node,
        Client(node.endpoint) as client,
        pytest.raises(Compacted, match="it is gone"),
    ):
        client.watch("k", since=3)
    with (
        FakeNode([told(put(4, "k") + ended), refused]) as node,
        Client(node.endpoint) as client,
        client.watch("k", since=3) as watch,
    ):
        assert next(watch).revision == 4
        with pytest.raises(Compacted) as compacted:
            next(watch)
        assert compacted.value.oldest_revision == 70
        assert list(watch) == []


def test_who_refuses_at_first_is_heard_at_once() -> None:
    upgrading = problem(503, "upgrade_in_progress", retryable=True)
    for reply in (problem(404, "not_found"), upgrading, Reply(200, b"hello")):
        with FakeNode(reply) as node, Client(node.endpoint) as client, pytest.raises(Refused):
            next(client.watch())
    with pytest.raises(ValueError, match="either"):
        Client("h:1").watch("k", "p")


def test_a_node_that_says_nothing_any_more_is_left(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watching_module, "SILENCE_SECONDS_MAX", 0.1)
    silent = [Act.FALL_SILENT] * 2
    with (
        FakeNode([*silent, told(put(4, "k"))]) as node,
        Client(node.endpoint) as client,
        client.watch("k") as watch,
    ):
        assert next(watch).revision == 4
        assert watch._following._silence_seconds >= 0.4


def test_after_a_silence_another_node_is_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    """The silent nodes still accept connections and report their status."""
    monkeypatch.setattr(watching_module, "SILENCE_SECONDS_MAX", 0.1)
    with (
        FakeNode(Act.FALL_SILENT) as one,
        FakeNode(Act.FALL_SILENT, cluster=one.cluster, node_id="n2") as other,
        FakeNode(told(put(4, "k")), cluster=one.cluster, node_id="n3") as third,
        Client([one.endpoint, other.endpoint, third.endpoint]) as client,
        client.watch("k") as watch,
    ):
        assert next(watch).revision == 4
        assert [len(node.seen) for node in (one, other, third)] == [1, 1, 1]


def test_white_space_is_a_sign_of_life() -> None:
    with (
        FakeNode([told(b"  " + put(4, "k") + b" "), told(b" \t" + put(5, "k"))]) as node,
        Client(node.endpoint) as client,
        client.watch("k") as watch,
    ):
        assert [next(watch).revision, next(watch).revision] == [4, 5]


def test_who_wants_to_know_is_told_up_to_where_nothing_is_missing() -> None:
    given: list[object] = []
    with (
        FakeNode(told(line(3) + put(4, "k") + line(7) + put(8, "k"))) as node,
        Client(node.endpoint) as client,
        client.watch("k", on_quiet=given.append) as watch,
    ):
        given += [next(watch).key]
        given += [next(watch).key]
    assert given == [3, b"k", 7, b"k"]


def test_who_has_missed_changes_may_begin_anew_however_long_that_takes() -> None:
    lost: list[float] = []
    gone = json_reply({"code": "compacted", "detail": "gone", "oldest_revision": 70}, 410)

    def answer(seen: Seen) -> Reply | Act:
        if not seen.target.startswith("/watch"):
            return Act.SERVE
        if "since=70" in seen.target:
            return told(put(71, "k"))
        if "since=" in seen.target:
            return gone
        if len(node.seen) == 1:
            return told(put(4, "k"))
        is_well = lost and time.monotonic() > lost[0] + 0.8  # after several failed calls
        return told(line(70), 70) if is_well else problem(503, "no_leader", retryable=True)

    with (
        FakeNode(answer) as node,
        Client(node.endpoint, timeout=0.4) as client,
        client.watch("k", on_lost=lambda _: lost.append(time.monotonic())) as watch,
    ):
        assert next(watch).revision == 4
        with pytest.raises(Compacted):
            next(watch)
        lost.clear()  # on a busy machine, earlier responses may have timed out
        watch.begin_anew()
        assert (watch.revision, len(lost)) == (70, 1)
        assert next(watch).revision == 71
        watch.close()
        watch.begin_anew()
        assert list(watch) == []


def test_a_cluster_that_is_away_is_waited_for_and_told_of_once(nowhere: str) -> None:
    lost: list[ClientError] = []
    with FakeNode([told(put(4, "k"))]) as node:
        client = Client([node.endpoint, nowhere], timeout=0.4)
        watch = client.watch("k", on_lost=lost.append)
        assert next(watch).revision == 4
        node.stop()
        del node.cluster.addresses[node.node_id]
    threading.Timer(1.0, watch.close).start()
    assert list(watch) == []
    assert [type(error) for error in lost] == [Unreachable]


@pytest.mark.parametrize("revision", ["", "x", "-1", "\u00b2"])
def test_who_does_not_say_where_a_watch_begins_is_no_node(revision: str) -> None:
    with (
        FakeNode(Reply(200, b"", {"X-Revision": revision})) as node,
        Client(node.endpoint) as client,
        pytest.raises(Refused, match="not_anchor"),
    ):
        client.watch()
