"""Retry-safe writes: with sessions, with idempotency keys, and without either."""

from __future__ import annotations

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import pytest

from anchor.client import Client, CommitUnknown, NoLeader, PreconditionFailed, Refused, Unreachable
from anchor.client.core import retry as retrying_module
from tests.client.fakes import Act, FakeCluster, FakeNode, Reply, Seen, problem
from tests.stopwatch import Stopwatch

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.client.conftest import Naps, SleepingMachine

NO_LEADER = problem(503, "no_leader", retryable=True)
UNKNOWN = problem(504, "commit_unknown")
ENTRY = (
    b'{"key":"k","key_encoding":"utf-8","value":"%b","encoding":"%b",'
    b'"create_index":1,"mod_index":1,"version":1}'
)
OPEN_FATES = [
    Act.LOSE, Act.CLOSE, Act.CUT_HEAD, Act.TRUNCATE, Act.GARBAGE,
    UNKNOWN, Reply(500), Reply(502), Reply(503), Reply(504), problem(500, "internal"),
]  # fmt: skip


# --------------------------------------------------------------------- conditions and indexes


def test_a_write_returns_the_index_that_the_next_one_may_expect() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        first = client.put("k", "1")
        second = client.put_if("k", "2", mod_index=first)
        entry = client.entry("k")
        assert entry is not None
        assert (entry.key, entry.value) == (b"k", b"2")
        assert (entry.create_index, entry.mod_index, entry.version) == (first, second, 2)
        client.delete_if("k", second)
        assert client.entry("k") is None


def test_an_entry_has_bytes_whatever_they_are() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        client.put(b"\xff/k", b"\x00\xfe")
        entry = client.entry(b"\xff/k")
        assert entry is not None
        assert (entry.key, entry.value) == (b"\xff/k", b"\x00\xfe")


@pytest.mark.parametrize("sessions", [True, False])
def test_a_write_that_expects_something_else_changes_nothing(sessions: bool) -> None:  # noqa: FBT001
    with FakeNode() as node, Client(node.endpoint, sessions=sessions) as client:
        with pytest.raises(PreconditionFailed) as failed:
            client.put_if("k", "1", mod_index=7)
        assert failed.value.mod_index is None
        with pytest.raises(PreconditionFailed, match="does not exist"):
            client.delete_if("k", 7)
        created = client.put_if("k", "1", mod_index=0)
        for call in (
            lambda: client.put_if("k", "2", mod_index=0),
            lambda: client.put_if("k", "2", mod_index=created + 1),
            lambda: client.delete_if("k", created + 1),
        ):
            with pytest.raises(PreconditionFailed) as failed:
                call()
            assert failed.value.mod_index == created
        assert client.get("k") == b"1"


def test_an_index_that_cannot_be_never_leaves() -> None:
    client = Client("a:1")
    for wrong in (lambda: client.put_if("k", "", -1), lambda: client.delete_if("k", 0)):
        with pytest.raises(ValueError, match="at least 1"):
            wrong()


def test_an_answer_without_an_index_is_not_taken_for_done() -> None:
    with FakeNode(Reply()) as node, Client(node.endpoint) as client:
        with pytest.raises(CommitUnknown, match="ETag"):
            client.put("k", "v")
        client.delete("k")
    with FakeNode(problem(404, "not_found")) as node, Client(node.endpoint) as client:
        for call in (lambda: client.put("k", "v"), lambda: client.delete("k")):
            with pytest.raises(Refused, match="not_found"):
                call()


def test_an_index_may_be_weakened_on_the_way() -> None:
    """Compressing proxies weaken ETags."""
    with FakeNode(Reply(headers={"ETag": 'W/"7"'})) as node, Client(node.endpoint) as client:
        assert client.put("k", "v") == 7


@pytest.mark.parametrize(
    "body",
    [
        b"v",
        b"{}",
        b"[]",
        ENTRY % (b"%", b"base64"),
        ENTRY % (b"v", b"latin-1"),
    ],
)
def test_an_entry_that_is_none_is_refused(body: bytes) -> None:
    """An older node responds with the bare value."""
    with (
        FakeNode(Reply(200, body)) as node,
        Client(node.endpoint) as client,
        pytest.raises(Refused, match="not_anchor"),
    ):
        client.entry("k")


# --------------------------------------------------------------------- retries


@pytest.mark.parametrize("sessions", [True, False])
@pytest.mark.parametrize("lost", OPEN_FATES)
def test_a_write_without_a_clear_answer_is_sent_again_and_done_once(
    lost: Act | Reply,
    sessions: bool,  # noqa: FBT001
    naps: Naps,
) -> None:
    cluster = FakeCluster()
    with (
        FakeNode([lost, Act.LOSE, lost, Act.SERVE, Act.SERVE], cluster=cluster) as node,
        Client(node.endpoint, sleep=naps, sessions=sessions) as client,
    ):
        assert client.put_if("k", b"v", mod_index=0) == 1
        assert cluster.applied == 1
        mark = "X-Sequence" if sessions else "Idempotency-Key"
        assert len({seen.headers[mark] for seen in node.seen}) == 1
        client.put("k", b"w")
        assert len({seen.headers[mark] for seen in node.seen}) == 2
        assert cluster.entries["/kv/k"].value == b"w"


def test_a_lost_refusal_is_told_again(naps: Naps) -> None:
    """A 412 consumes its sequence number, like a success."""
    with (
        FakeNode([Act.SERVE, Act.LOSE, Act.SERVE, Act.SERVE]) as node,
        Client(node.endpoint, sleep=naps) as client,
    ):
        first = client.put("k", b"1")
        with pytest.raises(PreconditionFailed) as failed:
            client.put_if("k", b"2", mod_index=first + 5)
        assert failed.value.mod_index == first
        client.put("k", b"3")
        assert [number for _, number in node.numbers] == ["1", "2", "2", "3"]


def test_what_was_answered_is_acknowledged_with_the_next_write() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        for _ in range(3):
            client.put("k", b"v")
        assert [seen.headers["X-Acked"] for seen in node.seen] == ["0", "1", "2"]
        assert len(node.cluster.sessions) == 1


def test_a_paused_endpoint_does_not_eat_the_deadline_of_a_write() -> None:
    cluster = FakeCluster()
    with (
        FakeNode([Act.SERVE, Act.HANG], cluster=cluster) as mute,
        FakeNode(cluster=cluster, node_id="n2") as node,
        Client([mute.endpoint, node.endpoint], timeout=3) as client,
    ):
        client.put("k", b"1")
        client.put("k", b"2")
        assert mute.numbers[1] == node.numbers[0]
        assert cluster.applied == 2


def test_a_write_is_unknown_only_once_the_time_is_up(naps: Naps) -> None:
    with (
        FakeNode([Act.SERVE, *[UNKNOWN] * 5000]) as node,
        Client(node.endpoint, sleep=naps) as client,
    ):
        client.put("k", b"1")
        began = time.monotonic()
        with pytest.raises(CommitUnknown, match="why"):
            client.put("k", b"2", timeout=1)
        assert time.monotonic() - began >= 1
        assert len(node.seen) > 3
        node.script = lambda _: Act.SERVE
        client.put("k", b"3")
        assert len({session for session, _ in node.numbers}) == 2
        assert node.numbers[-1][1] == "1"


@pytest.mark.parametrize(
    "other",
    [NO_LEADER, problem(413, "value_too_large"), problem(507, "disk_full"), Reply(404, b"?")],
)
def test_once_the_fate_is_open_no_other_answer_settles_it(other: Reply, naps: Naps) -> None:
    for ending in (Act.SERVE, other):
        script: list[Act | Reply] = [Act.LOSE, other, other, other]
        script += [ending] * 20_000
        cluster = FakeCluster()
        with (
            FakeNode(script, cluster=cluster) as node,
            Client(node.endpoint, sleep=naps, timeout=30 if ending is Act.SERVE else 1) as client,
        ):
            if ending is Act.SERVE:
                assert client.put("k", b"v") == 1
            else:
                with pytest.raises(CommitUnknown, match="an earlier attempt may have happened"):
                    client.put("k", b"v")
        assert cluster.applied == 1


def test_once_the_fate_is_open_every_endpoint_is_asked_again(naps: Naps) -> None:
    cluster = FakeCluster()
    full = problem(507, "disk_full", retryable=True)
    with (
        FakeNode([full, Act.SERVE], cluster=cluster) as one,
        FakeNode([Act.LOSE, *[NO_LEADER] * 9999], cluster=cluster, node_id="n2") as other,
        Client([one.endpoint, other.endpoint], sleep=naps) as client,
    ):
        assert client.put("k", b"v") == 1
        assert cluster.applied == 1


def test_once_the_fate_is_open_all_of_the_time_is_used(naps: Naps) -> None:
    """An interrupted attempt can no longer make the outcome less certain."""

    def script(seen: Seen) -> Reply | Act:
        if not seen.target.startswith("/kv/"):
            return Act.SERVE
        if len(node.seen) > 1:
            return UNKNOWN
        time.sleep(0.2)
        return NO_LEADER

    with FakeNode(script) as node, Client(node.endpoint, sleep=naps, timeout=1.5) as client:
        began = time.monotonic()
        with pytest.raises(CommitUnknown):
            client.put("k", b"v")
        assert time.monotonic() - began >= 1.5


def test_a_write_that_was_refused_leaves_its_number_to_the_next() -> None:
    script: list[Reply | Act]
    script = [problem(413, "value_too_large"), Act.SERVE, Reply(413), Act.SERVE]
    with FakeNode(script) as node, Client(node.endpoint) as client:
        with pytest.raises(Refused):
            client.put("k", b"1")
        client.put("k", b"2")
        with pytest.raises(Refused):
            client.put("k", b"3")  # a proxy's error: the outcome is uncertain
        client.put("k", b"4")
        sessions = [session for session, _ in node.numbers]
        assert [number for _, number in node.numbers] == ["1", "1", "2", "1"]
        assert sessions[0] == sessions[1] == sessions[2] != sessions[3]


def test_a_leaderless_cluster_is_said_to_be_one_while_there_is_time_for_an_answer() -> None:

    def slow_no_leader(seen: Seen) -> Reply | Act:
        if not seen.target.startswith("/kv/"):
            return Act.SERVE
        time.sleep(1)
        return NO_LEADER

    for sessions in (True, False):
        with (
            FakeNode(slow_no_leader) as node,
            Client(node.endpoint, timeout=2, sessions=sessions) as client,
        ):
            with pytest.raises(NoLeader):
                client.put("k", b"v")
            assert len(node.seen) == 1


def test_a_write_that_had_no_effect_leaves_its_number_to_the_next(naps: Naps) -> None:
    with FakeNode(NO_LEADER) as node, Client(node.endpoint, sleep=naps, timeout=1) as client:
        for _ in range(2):
            with pytest.raises(NoLeader):
                client.put("k", b"v")
        assert len(node.seen) >= 2
        assert len(set(node.numbers)) == 1


def test_a_session_that_cannot_be_opened_leaves_no_doubt(leaps: Naps) -> None:

    def script(seen: Seen) -> Reply | Act:
        return UNKNOWN if seen.target == "/sessions" else Act.SERVE

    with FakeNode(script) as node, Client(node.endpoint, timeout=20, sleep=leaps) as client:
        with pytest.raises(NoLeader):
            client.put("k", b"v")
        assert node.seen == []
    with (
        FakeNode(lambda _: Act.CLOSE) as node,
        Client(node.endpoint, timeout=20, sleep=leaps) as client,
        pytest.raises(Unreachable),
    ):
        client.put("k", b"v")


# --------------------------------------------------------------------- session expiry


@pytest.mark.parametrize(
    "lost",
    [
        problem(410, "session_expired"),
        problem(404, "session_unknown"),
        problem(404, "session_foreign"),
        problem(409, "sequence_gap"),
        problem(409, "sequence_forgotten"),
        problem(422, "sequence_reused"),
    ],
)
def test_a_session_that_is_lost_is_replaced_unless_the_write_may_have_been_done(
    lost: Reply, naps: Naps
) -> None:
    script: list[Reply | Act]
    script = [Act.SERVE, lost, Act.SERVE, NO_LEADER, lost, Act.SERVE, UNKNOWN, lost, Act.SERVE]
    with FakeNode(script) as node, Client(node.endpoint, sleep=naps) as client:
        client.put("k", b"1")
        client.put("k", b"2")
        client.put("k", b"3")
        assert [number for _, number in node.numbers] == ["1", "2", "1", "2", "2", "1"]
        with pytest.raises(CommitUnknown, match="earlier attempt"):
            client.put("k", b"4")
        client.put("k", b"5")
        assert node.numbers[-1] == (f"{4:032x}", "1")
        assert len(node.cluster.sessions) == 4


def test_sessions_that_end_one_after_the_other_end_the_call_in_time(leaps: Naps) -> None:
    with (
        FakeNode(problem(410, "session_expired")) as node,
        Client(node.endpoint, sleep=leaps, timeout=20) as client,
    ):
        with pytest.raises((Refused, Unreachable), match=r"session_expired|time"):
            client.put("k", b"v")
        assert leaps.seconds


def test_a_session_that_was_idle_is_replaced_rather_than_trusted() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        client.put("k", b"1")
        assert client._asking._sessions is not None
        (session,) = client._asking._sessions._idle
        for _ in range(2):
            session.used_at -= 20
            client.put("k", b"2")
        session.used_at -= 31
        client.put("k", b"3")
        assert [number for _, number in node.numbers] == ["1", "2", "3", "1"]


def test_a_session_ages_while_the_machine_sleeps(machine: SleepingMachine) -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        client.put("k", b"1")
        machine.sleep(31)
        client.put("k", b"2")
        assert [number for _, number in node.numbers] == ["1", "1"]


def test_sessions_of_a_burst_are_forgotten_when_they_are_too_old() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        together = threading.Barrier(5)

        def script(seen: Seen) -> Act:
            if seen.method == "PUT":
                together.wait(10)
            return Act.SERVE

        node.script = script
        with ThreadPoolExecutor(5) as pool:
            list(pool.map(lambda number: client.put(f"k{number}", b"v"), range(5)))
        node.script = lambda _: Act.SERVE
        assert client._asking._sessions is not None
        *old, recent, fresh = client._asking._sessions._idle
        for session in old:
            session.used_at -= 31
        client.put("k", b"v")
        assert client._asking._sessions._idle == [recent, fresh]
        recent.used_at -= 31
        client.close()
        assert [each.target for each in node.all_seen if each.method == "DELETE"] == [
            f"/sessions/{fresh.id}"
        ]


def test_a_session_outlives_the_longest_call() -> None:
    for timeout, ttl_seconds in ((5, 60.0), (100, 400.0), (1e6, 86_400.0)):
        with FakeNode() as node, Client(node.endpoint, timeout=timeout) as client:
            client.put("k", b"v")
            (session,) = node.cluster.sessions.values()
            assert session.ttl_seconds == ttl_seconds


def test_closing_deletes_the_sessions() -> None:
    with FakeNode() as node:
        client = Client(node.endpoint)
        client.put("k", b"1")
        client.close()
        assert all(session.ended for session in node.cluster.sessions.values())
        client.put("k", b"2")
        assert "Idempotency-Key" in node.seen[-1].headers
        assert len(node.cluster.sessions) == 1


def test_closing_does_not_wait_for_long() -> None:

    def script(seen: Seen) -> Reply | Act:
        return Act.HANG if seen.method == "DELETE" else Act.SERVE

    with FakeNode(script) as node:
        client = Client(node.endpoint)
        client.put("k", b"1")
        with Stopwatch() as watch:
            client.close()
        assert watch.seconds < 5


# --------------------------------------------------------------------- idempotency keys


def test_without_sessions_each_write_has_a_key_of_its_own() -> None:
    with FakeNode() as node, Client(node.endpoint, sessions=False) as client:
        client.put("k", b"1")
        client.delete("k")
        client.put("k", b"1")
        keys = [seen.headers["Idempotency-Key"] for seen in node.seen]
        assert len(set(keys)) == 3
        assert [seen.target for seen in node.all_seen].count("/status") == 1
        assert node.cluster.sessions == {}


def test_a_write_is_not_sent_again_when_its_key_may_be_forgotten(
    naps: Naps, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(retrying_module, "KEY_SECONDS", 0.2)
    with (
        FakeNode(UNKNOWN) as node,
        Client(node.endpoint, sleep=naps, sessions=False, timeout=30) as client,
    ):
        with Stopwatch() as watch, pytest.raises(CommitUnknown):
            client.put("k", b"v")
        assert watch.seconds < 5
        assert len(node.seen) > 1


def test_a_key_ages_while_the_machine_sleeps(machine: SleepingMachine, naps: Naps) -> None:

    def script(seen: Seen) -> Act:
        if seen.method != "PUT" or len(node.seen) > 1:
            return Act.SERVE
        machine.sleep(600)
        return Act.LOSE

    with (
        FakeNode(script) as node,
        Client(node.endpoint, sleep=naps, sessions=False, timeout=3600) as client,
    ):
        with pytest.raises(CommitUnknown):
            client.put("k", b"v")
        assert len(node.seen) == 1


# --------------------------------------------------------------------- older clusters


@pytest.mark.parametrize("sessions", [True, False])
@pytest.mark.parametrize("protocol_version", [1, 2])
def test_a_cluster_that_is_being_upgraded_takes_writes(
    protocol_version: int,
    sessions: bool,  # noqa: FBT001
    naps: Naps,
) -> None:
    cluster = FakeCluster(protocol_version=protocol_version)
    with (
        FakeNode([Act.SERVE, NO_LEADER, Act.SERVE, Act.LOSE], cluster=cluster) as node,
        Client(node.endpoint, sleep=naps, sessions=sessions) as client,
    ):
        client.put("k", b"1")
        client.put("k", b"2")
        with pytest.raises(CommitUnknown):
            client.put("k", b"3")
        assert cluster.applied == 3
        assert not any(seen.headers.keys() & {"X-Session", "Idempotency-Key"} for seen in node.seen)


def test_an_upgrade_with_a_node_down_is_no_hindrance(nowhere: str) -> None:
    cluster = FakeCluster(protocol_version=2)
    with FakeNode(cluster=cluster) as node, Client([nowhere, node.endpoint]) as client:
        with Stopwatch() as watch:
            client.put("k", b"1")
        assert watch.seconds < 5


@pytest.mark.parametrize("sessions", [True, False])
def test_a_node_that_does_not_know_yet_what_the_cluster_speaks_is_waited_for(
    sessions: bool,  # noqa: FBT001
    naps: Naps,
) -> None:
    with FakeNode() as node, Client(node.endpoint, sleep=naps, sessions=sessions) as client:
        client.put("k", b"1")
        _start_again(node)
        client.put("k", b"2")
        if client._asking._sessions is not None:
            client._asking._sessions._idle.clear()
        _start_again(node)
        client.put("k", b"3")
        mark = "X-Session" if sessions else "Idempotency-Key"
        assert all(mark in seen.headers for seen in node.seen)
        assert node.cluster.applied == 3


def _start_again(node: FakeNode) -> None:
    """Report an old protocol for three requests, like a node that is replaying its log."""
    node.cluster.protocol_version = 2
    node.script = _catching_up(node.cluster, 3)


def _catching_up(cluster: FakeCluster, requests: int) -> Callable[[Seen], Act]:
    """Return a script that switches to protocol 3 after this many requests."""
    counted = iter(range(requests))

    def script(_: Seen) -> Act:
        if next(counted, None) is None:
            cluster.protocol_version = 3
        return Act.SERVE

    return script


def test_sessions_are_used_once_the_upgrade_is_done(
    naps: Naps, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = FakeCluster(protocol_version=2)
    with FakeNode(cluster=cluster) as node, Client(node.endpoint, sleep=naps) as client:
        client.put("k", b"1")
        cluster.protocol_version = 3
        client.put("k", b"2")
        assert node.numbers == []
        monkeypatch.setattr(client._asking._writes, "_unmarked_until", 0.0)
        client.put("k", b"3")
        assert len(node.numbers) == 1


def test_changes_of_the_members_are_not_sent_again_in_doubt(naps: Naps) -> None:
    with FakeNode(Act.CLOSE) as node, Client(node.endpoint, sleep=naps) as client:
        with pytest.raises(CommitUnknown):
            client.remove("n9")
        assert len(node.seen) == 1
