"""Watches deliver each change once and in order, despite failures."""

from __future__ import annotations

import random
import threading
from dataclasses import replace
from urllib.parse import parse_qs, urlsplit

import pytest

from anchor.client import Change, Client, ClientError, Compacted, Entry, Refused, Unreachable
from anchor.client.clock import clock
from anchor.client.core import watch_resume
from tests.support.client.fakes import (
    Act,
    FakeNode,
    ReceivedRequest,
    RecordedSleep,
    Reply,
    json_reply,
    problem,
    repeating_last,
)
from tests.support.client.replies import NUMBERS, line, put, watch_reply
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled
from tests.support.waiting import eventually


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

    def __call__(self, seen: ReceivedRequest) -> Reply | Act:
        """Respond to a request."""
        if not seen.target.startswith("/watch"):
            return Act.SERVE
        with self._lock:
            chance = self._rng.random()
            if chance < 0.2:
                return Act.CLOSE if chance < 0.1 else problem(503, "no_leader", retryable=True)
            since = int(parse_qs(urlsplit(seen.target).query)["since"][0])
            body = self._after(since)
            # Without the margin, the last line would arrive only once in hundreds of responses.
            body = body[: self._rng.randrange(min(len(body) + 50, 2000))]
            if chance < 0.4:
                body = body[: body.rfind(b"\n") + 1]
                body += line(0, error="stopping", detail="it stops", retryable=True)
            return watch_reply(body, since)

    def _after(self, since: int) -> bytes:
        lines, last = [], self.keys[-1][0]
        for revision in range(since + 1, last + 1):
            keys = [key for each, key in self.keys if each == revision]
            lines += [put(revision, key, more=key != keys[-1]) for key in keys]
            if not keys:
                lines.append(line(revision))
        return b"".join(lines)


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(5)))
def test_each_change_is_delivered_once_wherever_responses_are_cut(seed: int) -> None:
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


def test_revision_advances_only_after_its_last_change() -> None:
    body = line(4) + put(5, "a", more=True) + put(5, "b") + put(6, "c", more=True)
    with (
        FakeNode([watch_reply(body), Act.FALL_SILENT]) as node,
        Client(node.endpoint) as client,
        client.watch(prefix="é/", previous=True) as watch,
    ):
        assert watch.revision == 1
        revisions = [(next(watch).more, watch.revision) for _ in range(2)]
        assert revisions == [(True, 4), (False, 5)]

        def close_once_resumed() -> None:
            eventually("the watch has resumed", lambda: len(node.seen) == 2)
            watch.close()

        threading.Thread(target=close_once_resumed).start()
        assert list(watch) == []  # revision 6 is incomplete
    assert [seen.target for seen in node.seen] == [
        "/watch?prefix=%C3%A9%2F&previous=true",
        "/watch?prefix=%C3%A9%2F&previous=true&since=5",
    ]


def test_change_has_the_new_and_previous_entry() -> None:
    previous_fields = {"value": "/w==", "encoding": "base64", **NUMBERS}
    body = line(
        3,
        type="put",
        key="/w==",
        key_encoding="base64",
        value="é",
        **NUMBERS,
        previous=previous_fields,
    )
    body += line(4, type="delete", key="k", previous={**previous_fields, "version": 9})
    body += line(5, type="expire", key="k")
    with (
        FakeNode(watch_reply(body)) as node,
        Client(node.endpoint) as client,
        client.watch() as watch,
    ):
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


def test_compaction_raises_at_the_start_or_on_resume_and_ends_the_watch() -> None:
    fields = {"code": "compacted", "detail": "it is gone", "oldest_revision": 70}
    rejection = json_reply(fields, 410)
    ended = line(0, error="compacted", detail="it is gone", retryable=False, oldest_revision=70)
    with (
        FakeNode(rejection) as node,
        Client(node.endpoint) as client,
        pytest.raises(Compacted, match="it is gone"),
    ):
        client.watch("k", since=3)
    with (
        FakeNode([watch_reply(put(4, "k") + ended), rejection]) as node,
        Client(node.endpoint) as client,
        client.watch("k", since=3) as watch,
    ):
        assert next(watch).revision == 4
        with pytest.raises(Compacted) as compacted:
            next(watch)
        assert compacted.value.oldest_revision == 70
        assert list(watch) == []


def test_initial_rejection_is_raised_immediately() -> None:
    upgrading = problem(503, "upgrade_in_progress", retryable=True)
    for reply in (problem(404, "not_found"), upgrading, Reply(200, b"hello")):
        with FakeNode(reply) as node, Client(node.endpoint) as client, pytest.raises(Refused):
            next(client.watch())
    with pytest.raises(ValueError, match="either"):
        Client("h:1").watch("k", "p")


def test_silent_node_is_abandoned_and_the_silence_limit_doubles(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(watch_resume, "MAX_SILENCE_SECONDS", 0.1)
    silent = [Act.FALL_SILENT] * 2
    with (
        FakeNode(repeating_last(*silent, watch_reply(put(4, "k")))) as node,
        Client(node.endpoint) as client,
        client.watch("k") as watch,
    ):
        assert next(watch).revision == 4
        assert watch._source._silence_seconds >= 0.4


def test_progress_restores_the_silence_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch_resume, "MAX_SILENCE_SECONDS", 0.1)
    progress = watch_reply(b'{"revision": 3}\n' + put(4, "k"))
    with (
        FakeNode(repeating_last(Act.FALL_SILENT, progress)) as node,
        Client(node.endpoint) as client,
        client.watch("k") as watch,
    ):
        assert next(watch).revision == 4
        assert watch._source._silence_seconds == 0.1


def test_another_node_is_tried_after_a_silence(monkeypatch: pytest.MonkeyPatch) -> None:
    """The silent nodes still accept connections and report their status."""
    monkeypatch.setattr(watch_resume, "MAX_SILENCE_SECONDS", 0.1)
    with (
        FakeNode(Act.FALL_SILENT) as one,
        FakeNode(Act.FALL_SILENT, cluster=one.cluster, node_id="n2") as other,
        FakeNode(watch_reply(put(4, "k")), cluster=one.cluster, node_id="n3") as third,
        Client([one.endpoint, other.endpoint, third.endpoint]) as client,
        client.watch("k") as watch,
    ):
        assert next(watch).revision == 4
        nodes = one, other, third  # If the third is slow too, the watch needs another round.
        eventually("equal numbers of attempts", lambda: len({len(n.seen) for n in nodes}) == 1)


def test_whitespace_keepalives_are_ignored() -> None:
    with (
        FakeNode(
            [watch_reply(b"  " + put(4, "k") + b" "), watch_reply(b" \t" + put(5, "k"))]
        ) as node,
        Client(node.endpoint) as client,
        client.watch("k") as watch,
    ):
        assert [next(watch).revision, next(watch).revision] == [4, 5]


def test_on_quiet_gets_progress_revisions_in_order_with_the_changes() -> None:
    events: list[object] = []
    with (
        FakeNode(watch_reply(line(3) + put(4, "k") + line(7) + put(8, "k"))) as node,
        Client(node.endpoint) as client,
        client.watch("k", on_quiet=events.append) as watch,
    ):
        events += [next(watch).key]
        events += [next(watch).key]
    assert events == [3, b"k", 7, b"k"]


def test_restart_waits_out_an_outage_and_does_not_reopen_a_closed_watch(
    virtual_sleep: RecordedSleep,
) -> None:
    lost: list[float] = []
    compacted_reply = json_reply(
        {"code": "compacted", "detail": "gone", "oldest_revision": 70}, 410
    )

    def respond(seen: ReceivedRequest) -> Reply | Act:
        if not seen.target.startswith("/watch"):
            return Act.SERVE
        if "since=70" in seen.target:
            return watch_reply(put(71, "k"))
        if "since=" in seen.target:
            return compacted_reply
        if len(node.seen) == 1:
            return watch_reply(put(4, "k"))
        has_recovered = lost and clock() > lost[0] + 20  # after several failed calls
        return (
            watch_reply(line(70), 70)
            if has_recovered
            else problem(503, "no_leader", retryable=True)
        )

    with (
        FakeNode(respond) as node,
        Client(node.endpoint, timeout=10, sleep=virtual_sleep) as client,
        client.watch("k", on_lost=lambda _: lost.append(clock())) as watch,
    ):
        assert next(watch).revision == 4
        with pytest.raises(Compacted):
            next(watch)
        watch.restart()
        assert (watch.revision, len(lost)) == (70, 1)
        assert next(watch).revision == 71
        watch.close()
        watch.restart()
        assert list(watch) == []


def test_on_lost_is_called_once_per_outage(
    closed_endpoint: str, virtual_sleep: RecordedSleep
) -> None:
    lost: list[ClientError] = []
    with FakeNode([watch_reply(put(4, "k"))]) as node:
        client = Client([node.endpoint, closed_endpoint], timeout=10, sleep=virtual_sleep)
        watch = client.watch("k", on_lost=lost.append)
        assert next(watch).revision == 4
        node.stop()
        del node.cluster.addresses[node.node_id]

    def close_after_further_failures() -> None:
        eventually("several calls have failed", lambda: sum(virtual_sleep.seconds) > 40)
        watch.close()

    threading.Thread(target=close_after_further_failures).start()
    assert list(watch) == []
    assert [type(error) for error in lost] == [Unreachable]


def test_closing_a_watch_ends_its_attempts_to_reconnect(virtual_sleep: RecordedSleep) -> None:
    lost: list[ClientError] = []

    def respond(seen: ReceivedRequest) -> Reply | Act:
        if not seen.target.startswith("/watch"):
            return Act.SERVE
        if len(node.seen) == 1:
            return watch_reply(put(4, "k"))
        watch.close()
        return problem(503, "no_leader", retryable=True)

    with (
        FakeNode(respond) as node,
        Client(node.endpoint, timeout=10, sleep=virtual_sleep) as client,
    ):
        watch = client.watch("k", on_lost=lost.append)
        assert [change.revision for change in watch] == [4]
    assert (len(node.seen), lost) == (2, [])


@pytest.mark.parametrize("revision", ["", "x", "-1", "\u00b2"])
def test_invalid_x_revision_header_raises_refused(revision: str) -> None:
    with (
        FakeNode(Reply(200, b"", {"X-Revision": revision})) as node,
        Client(node.endpoint) as client,
        pytest.raises(Refused, match="not_anchor"),
    ):
        client.watch()
