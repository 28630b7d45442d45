"""Retry-safe writes: with sessions, with idempotency keys, and without either."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from anchor.client import Client, CommitUnknown, NoLeader, PreconditionFailed, Refused, Unreachable
from anchor.client.clock import clock
from anchor.client.core.backoff import MAX_BACKOFF_SECONDS
from anchor.client.http.responses import is_transient
from tests.support.client.fakes import (
    Act,
    FakeCluster,
    FakeNode,
    ReceivedRequest,
    RecordedSleep,
    Reply,
    SuspendableMachine,
    problem,
    repeating_last,
)
from tests.support.stopwatch import Stopwatch

NO_LEADER = problem(503, "no_leader", retryable=True)
UNKNOWN = problem(504, "commit_unknown")
ENTRY = (
    b'{"key":"k","key_encoding":"utf-8","value":"%b","encoding":"%b",'
    b'"create_index":1,"mod_index":1,"version":1}'
)
UNKNOWN_OUTCOMES = [
    Act.LOSE, Act.CLOSE, Act.CUT_HEAD, Act.TRUNCATE, Act.GARBAGE,
    UNKNOWN, Reply(500), Reply(502), Reply(503), Reply(504), problem(500, "internal"),
]  # fmt: skip


# --------------------------------------------------------------------- conditions and indexes


def test_write_returns_the_mod_index_for_the_next_conditional_write() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        first = client.put("k", "1")
        second = client.put_if("k", "2", mod_index=first)
        entry = client.entry("k")
        assert entry is not None
        assert (entry.key, entry.value) == (b"k", b"2")
        assert (entry.create_index, entry.mod_index, entry.version) == (first, second, 2)
        client.delete_if("k", second)
        assert client.entry("k") is None


def test_entry_supports_binary_keys_and_values() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        client.put(b"\xff/k", b"\x00\xfe")
        entry = client.entry(b"\xff/k")
        assert entry is not None
        assert (entry.key, entry.value) == (b"\xff/k", b"\x00\xfe")


@pytest.mark.parametrize("sessions", [True, False])
def test_failed_precondition_changes_nothing_and_reports_the_mod_index(sessions: bool) -> None:  # noqa: FBT001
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


def test_invalid_mod_index_raises_value_error() -> None:
    client = Client("a:1")
    for invalid_call in (lambda: client.put_if("k", "", -1), lambda: client.delete_if("k", 0)):
        with pytest.raises(ValueError, match="at least 1"):
            invalid_call()


def test_put_response_without_an_etag_is_not_a_success() -> None:
    with FakeNode(Reply()) as node, Client(node.endpoint) as client:
        with pytest.raises(CommitUnknown, match="ETag"):
            client.put("k", "v")
        client.delete("k")
    with FakeNode(problem(404, "not_found")) as node, Client(node.endpoint) as client:
        for call in (lambda: client.put("k", "v"), lambda: client.delete("k")):
            with pytest.raises(Refused, match="not_found"):
                call()


def test_weak_etag_is_accepted() -> None:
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
def test_malformed_entry_raises_refused(body: bytes) -> None:
    with (
        FakeNode(Reply(200, body)) as node,
        Client(node.endpoint) as client,
        pytest.raises(Refused, match="not_anchor"),
    ):
        client.entry("k")


# --------------------------------------------------------------------- retries


@pytest.mark.system
@pytest.mark.parametrize("sessions", [True, False])
@pytest.mark.parametrize("lost", UNKNOWN_OUTCOMES)
def test_write_with_an_unknown_outcome_is_retried_and_applied_once(
    lost: Act | Reply,
    sessions: bool,  # noqa: FBT001
    short_sleep: RecordedSleep,
) -> None:
    cluster = FakeCluster()
    with (
        FakeNode([lost, Act.LOSE, lost, Act.SERVE, Act.SERVE], cluster=cluster) as node,
        Client(node.endpoint, sleep=short_sleep, sessions=sessions) as client,
    ):
        assert client.put_if("k", b"v", mod_index=0) == 1
        assert cluster.applied == 1
        header = "X-Sequence" if sessions else "Idempotency-Key"
        assert len({seen.headers[header] for seen in node.seen}) == 1
        client.put("k", b"w")
        assert len({seen.headers[header] for seen in node.seen}) == 2
        assert cluster.entries["/kv/k"].value == b"w"


def test_lost_precondition_failure_is_replayed(short_sleep: RecordedSleep) -> None:
    """A 412 consumes its sequence number, like a success."""
    with (
        FakeNode([Act.SERVE, Act.LOSE, Act.SERVE, Act.SERVE]) as node,
        Client(node.endpoint, sleep=short_sleep) as client,
    ):
        first = client.put("k", b"1")
        with pytest.raises(PreconditionFailed) as failed:
            client.put_if("k", b"2", mod_index=first + 5)
        assert failed.value.mod_index == first
        client.put("k", b"3")
        assert [number for _, number in node.sequences] == ["1", "2", "2", "3"]


def test_next_write_acknowledges_the_previous_response() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        for _ in range(3):
            client.put("k", b"v")
        assert [seen.headers["X-Acked"] for seen in node.seen] == ["0", "1", "2"]
        assert len(node.cluster.sessions) == 1


def test_write_fails_over_from_a_paused_endpoint_with_the_same_sequence_number() -> None:
    cluster = FakeCluster()
    with (
        FakeNode(repeating_last(Act.SERVE, Act.HANG), cluster=cluster) as unresponsive,
        FakeNode(cluster=cluster, node_id="n2") as node,
        Client([unresponsive.endpoint, node.endpoint], timeout=5) as client,
    ):
        client.put("k", b"1")
        client.put("k", b"2")
        assert unresponsive.sequences[1] == node.sequences[0]
        assert cluster.applied == 2


def test_commit_unknown_is_raised_only_at_the_deadline_and_abandons_the_session(
    short_sleep: RecordedSleep,
) -> None:
    with (
        FakeNode([Act.SERVE, *[UNKNOWN] * 5000]) as node,
        Client(node.endpoint, sleep=short_sleep) as client,
    ):
        client.put("k", b"1")
        started_at = time.monotonic()
        with pytest.raises(CommitUnknown, match="why"):
            client.put("k", b"2", timeout=1)
        assert time.monotonic() - started_at >= 1
        assert len(node.seen) > 3
        node.script = lambda _: Act.SERVE
        client.put("k", b"3")
        assert len({session for session, _ in node.sequences}) == 2
        assert node.sequences[-1][1] == "1"


@pytest.mark.costly
@pytest.mark.parametrize(
    "other",
    [NO_LEADER, problem(413, "value_too_large"), problem(507, "disk_full"), Reply(404, b"?")],
)
def test_errors_of_later_attempts_do_not_resolve_an_unknown_outcome(
    other: Reply, short_sleep: RecordedSleep
) -> None:
    for ending in (Act.SERVE, other):
        script: list[Act | Reply] = [Act.LOSE, other, other, other]
        script += [ending] * 20_000
        cluster = FakeCluster()
        with (
            FakeNode(script, cluster=cluster) as node,
            Client(
                node.endpoint, sleep=short_sleep, timeout=30 if ending is Act.SERVE else 1
            ) as client,
        ):
            if ending is Act.SERVE:
                assert client.put("k", b"v") == 1
            else:
                with pytest.raises(CommitUnknown, match=r"earlier attempt.*may have happened"):
                    client.put("k", b"v")
        assert cluster.applied == 1


def test_unknown_outcome_retries_endpoints_that_rejected_the_write_before(
    short_sleep: RecordedSleep,
) -> None:
    cluster = FakeCluster()
    full = problem(507, "disk_full", retryable=True)
    with (
        FakeNode([full, Act.SERVE], cluster=cluster) as one,
        FakeNode([Act.LOSE, *[NO_LEADER] * 9999], cluster=cluster, node_id="n2") as other,
        Client([one.endpoint, other.endpoint], sleep=short_sleep) as client,
    ):
        assert client.put("k", b"v") == 1
        assert cluster.applied == 1


def test_unknown_outcome_is_retried_until_the_very_deadline(machine: SuspendableMachine) -> None:
    """An interrupted attempt can no longer make the outcome less certain."""

    def script(seen: ReceivedRequest) -> Reply | Act:
        if not seen.target.startswith("/kv/"):
            return Act.SERVE
        if len(node.seen) > 1:
            return UNKNOWN
        machine.sleep(3)
        return NO_LEADER

    with FakeNode(script) as node, Client(node.endpoint, sleep=machine.sleep, timeout=20) as client:
        started_at = clock()
        with pytest.raises(CommitUnknown):
            client.put("k", b"v")
        assert clock() - started_at >= 20


def test_rejected_write_does_not_consume_its_sequence_number() -> None:
    script: list[Reply | Act]
    script = [problem(413, "value_too_large"), Act.SERVE, Reply(413), Act.SERVE]
    with FakeNode(script) as node, Client(node.endpoint) as client:
        with pytest.raises(Refused):
            client.put("k", b"1")
        client.put("k", b"2")
        with pytest.raises(Refused):
            client.put("k", b"3")  # a proxy's error: the outcome is uncertain
        client.put("k", b"4")
        sessions = [session for session, _ in node.sequences]
        assert [number for _, number in node.sequences] == ["1", "1", "2", "1"]
        assert sessions[0] == sessions[1] == sessions[2] != sessions[3]


def test_slow_no_leader_response_is_not_retried_into_an_unknown_outcome() -> None:

    def slow_no_leader(seen: ReceivedRequest) -> Reply | Act:
        if not seen.target.startswith("/kv/"):
            return Act.SERVE
        time.sleep(1)
        return NO_LEADER

    for sessions in (True, False):
        with (
            FakeNode(slow_no_leader) as node,
            Client(node.endpoint, timeout=2, sessions=sessions) as client,
        ):
            node.cluster.leader_id = ""
            with pytest.raises(NoLeader):
                client.put("k", b"v")
            assert len(node.seen) == 1


def test_write_without_effect_keeps_its_session_and_sequence_number(
    virtual_sleep: RecordedSleep,
) -> None:
    with (
        FakeNode(NO_LEADER) as node,
        Client(node.endpoint, sleep=virtual_sleep, timeout=20) as client,
    ):
        for _ in range(2):
            with pytest.raises(NoLeader):
                client.put("k", b"v")
        assert len(node.seen) >= 2
        assert len(set(node.sequences)) == 1


@pytest.mark.system
def test_failure_to_open_a_session_is_never_commit_unknown(virtual_sleep: RecordedSleep) -> None:

    def script(seen: ReceivedRequest) -> Reply | Act:
        return UNKNOWN if seen.target == "/sessions" else Act.SERVE

    with FakeNode(script) as node, Client(node.endpoint, timeout=20, sleep=virtual_sleep) as client:
        with pytest.raises(NoLeader):
            client.put("k", b"v")
        assert node.seen == []
    with (
        FakeNode(lambda _: Act.CLOSE) as node,
        Client(node.endpoint, timeout=20, sleep=virtual_sleep) as client,
        pytest.raises(Unreachable),
    ):
        client.put("k", b"v")


@pytest.mark.parametrize(
    "full",
    [problem(503, "overloaded", retryable=True, limit="sessions"), Reply(404, b"Not Found")],
    ids=["at the limit", "behind a proxy without the route"],
)
def test_without_a_session_a_retried_write_is_applied_once(full) -> None:
    requests: list[ReceivedRequest] = []

    def script(seen: ReceivedRequest) -> Reply | Act:
        if seen.method == "GET":
            return Act.SERVE
        requests.append(seen)
        if seen.target == "/sessions":
            return full
        return Act.LOSE if len(requests) == 2 else Act.SERVE

    with FakeNode(script) as node, Client(node.endpoint) as client:
        client.put("k", b"v")
        entry = client.entry("k")
    assert entry is not None
    assert entry.version == 1
    assert [each.method for each in requests] == ["POST", "PUT", "PUT"]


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
def test_lost_session_is_replaced_unless_the_write_may_have_been_applied(
    lost: Reply, short_sleep: RecordedSleep
) -> None:
    script: list[Reply | Act]
    script = [Act.SERVE, lost, Act.SERVE, NO_LEADER, lost, Act.SERVE, UNKNOWN, lost, Act.SERVE]
    with FakeNode(script) as node, Client(node.endpoint, sleep=short_sleep) as client:
        client.put("k", b"1")
        client.put("k", b"2")
        client.put("k", b"3")
        assert [number for _, number in node.sequences] == ["1", "2", "1", "2", "2", "1"]
        with pytest.raises(CommitUnknown, match="earlier attempt"):
            client.put("k", b"4")
        client.put("k", b"5")
        assert node.sequences[-1] == (f"{4:032x}", "1")
        assert len(node.cluster.sessions) == 4


def test_repeatedly_expiring_sessions_fail_the_call_without_effect(
    virtual_sleep: RecordedSleep,
) -> None:
    with (
        FakeNode(problem(410, "session_expired")) as node,
        Client(node.endpoint, sleep=virtual_sleep, timeout=20) as client,
    ):
        with pytest.raises((Refused, Unreachable), match=r"session_expired|time"):
            client.put("k", b"v")
        assert virtual_sleep.seconds


@pytest.mark.blocking
@pytest.mark.parametrize("code", ["session_expired", "sequence_gap"])
def test_schedules_and_locks_may_retry_a_write_that_lost_its_session(code: str) -> None:
    assert is_transient(Refused(code, "there was no time left to open another", 410))


def test_idle_session_is_replaced_before_it_can_expire() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        client.put("k", b"1")
        assert client._operations._sessions is not None
        (session,) = client._operations._sessions._idle
        for _ in range(2):
            session.used_at -= 20
            client.put("k", b"2")
        session.used_at -= 31
        client.put("k", b"3")
        assert [number for _, number in node.sequences] == ["1", "2", "3", "1"]


def test_session_ages_during_system_suspend(machine: SuspendableMachine) -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        client.put("k", b"1")
        machine.sleep(31)
        client.put("k", b"2")
        assert [number for _, number in node.sequences] == ["1", "1"]


def test_stale_pooled_sessions_are_dropped_without_delete_requests() -> None:
    with FakeNode() as node, Client(node.endpoint) as client:
        barrier = threading.Barrier(5)

        def script(seen: ReceivedRequest) -> Act:
            if seen.method == "PUT":
                barrier.wait(10)
            return Act.SERVE

        node.script = script
        with ThreadPoolExecutor(5) as pool:
            list(pool.map(lambda number: client.put(f"k{number}", b"v"), range(5)))
        node.script = lambda _: Act.SERVE
        assert client._operations._sessions is not None
        *old, recent, fresh = client._operations._sessions._idle
        for session in old:
            session.used_at -= 31
        client.put("k", b"v")
        assert client._operations._sessions._idle == [recent, fresh]
        recent.used_at -= 31
        client.close()
        assert [each.target for each in node.all_seen if each.method == "DELETE"] == [
            f"/sessions/{fresh.id}"
        ]


def test_session_ttl_grows_with_the_timeout() -> None:
    for timeout, ttl_seconds in ((5, 60.0), (100, 400.0), (1e6, 86_400.0)):
        with FakeNode() as node, Client(node.endpoint, timeout=timeout) as client:
            client.put("k", b"v")
            (session,) = node.cluster.sessions.values()
            assert session.ttl_seconds == ttl_seconds


def test_close_deletes_the_sessions_and_later_writes_use_keys() -> None:
    with FakeNode() as node:
        client = Client(node.endpoint)
        client.put("k", b"1")
        client.close()
        assert all(session.ended for session in node.cluster.sessions.values())
        client.put("k", b"2")
        assert "Idempotency-Key" in node.seen[-1].headers
        assert len(node.cluster.sessions) == 1


def test_close_has_a_short_timeout() -> None:

    def script(seen: ReceivedRequest) -> Reply | Act:
        return Act.HANG if seen.method == "DELETE" else Act.SERVE

    with FakeNode(script) as node:
        client = Client(node.endpoint)
        client.put("k", b"1")
        with Stopwatch() as watch:
            client.close()
        assert watch.seconds < 5


# --------------------------------------------------------------------- idempotency keys


def test_each_write_without_sessions_has_its_own_idempotency_key() -> None:
    with FakeNode() as node, Client(node.endpoint, sessions=False) as client:
        client.put("k", b"1")
        client.delete("k")
        client.put("k", b"1")
        keys = [seen.headers["Idempotency-Key"] for seen in node.seen]
        assert len(set(keys)) == 3
        assert [seen.target for seen in node.all_seen] == ["/kv/k"] * 3
        assert node.cluster.sessions == {}


def test_write_is_not_retried_once_its_idempotency_key_may_have_expired(
    virtual_sleep: RecordedSleep, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("anchor.client.core.attempts.KEY_RETRY_SECONDS", 10)
    with (
        FakeNode(UNKNOWN) as node,
        Client(node.endpoint, sleep=virtual_sleep, sessions=False, timeout=300) as client,
    ):
        with pytest.raises(CommitUnknown):
            client.put("k", b"v")
        assert sum(virtual_sleep.seconds) <= 10 + MAX_BACKOFF_SECONDS
        assert len(node.seen) > 1


def test_idempotency_key_ages_during_system_suspend(
    machine: SuspendableMachine, short_sleep: RecordedSleep
) -> None:

    def script(seen: ReceivedRequest) -> Act:
        if seen.method != "PUT" or len(node.seen) > 1:
            return Act.SERVE
        machine.sleep(600)
        return Act.LOSE

    with (
        FakeNode(script) as node,
        Client(node.endpoint, sleep=short_sleep, sessions=False, timeout=3600) as client,
    ):
        with pytest.raises(CommitUnknown):
            client.put("k", b"v")
        assert len(node.seen) == 1


# --------------------------------------------------------------------- starting nodes


@pytest.mark.parametrize("sessions", [True, False])
def test_client_waits_for_a_restarted_node_instead_of_dropping_deduplication(
    sessions: bool,  # noqa: FBT001
    short_sleep: RecordedSleep,
) -> None:
    with FakeNode() as node, Client(node.endpoint, sleep=short_sleep, sessions=sessions) as client:
        client.put("k", b"1")
        _simulate_restart(node)
        client.put("k", b"2")
        if client._operations._sessions is not None:
            client._operations._sessions._idle.clear()
        _simulate_restart(node)
        client.put("k", b"3")
        header = "X-Session" if sessions else "Idempotency-Key"
        assert all(header in seen.headers for seen in node.seen)
        assert node.cluster.applied == 3


def _simulate_restart(node: FakeNode) -> None:
    """Reject three requests, like a node that is replaying its log."""
    node.cluster.is_starting = True
    node.script = _catching_up(node.cluster, 3)


def _catching_up(cluster: FakeCluster, requests: int) -> Callable[[ReceivedRequest], Act]:
    """Return a script that ends the start after this many requests."""
    counted = iter(range(requests))

    def script(_: ReceivedRequest) -> Act:
        if next(counted, None) is None:
            cluster.is_starting = False
        return Act.SERVE

    return script


def test_membership_change_with_an_unknown_outcome_is_not_retried(
    short_sleep: RecordedSleep,
) -> None:
    with FakeNode(Act.CLOSE) as node, Client(node.endpoint, sleep=short_sleep) as client:
        with pytest.raises(CommitUnknown):
            client.remove("n9")
        assert len(node.seen) == 1
