"""Locks and elections of both clients, against a cluster of real processes."""

from __future__ import annotations

import os
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from anchor.client import Client, Entry, Key, Locked
from anchor.client.core.lock_queue import LockQueue
from anchor.client.core.retry import RetryingCaller, TimeBudget
from anchor.client.http.connections import Request, Response
from tests.support.client.blocking_adapter import client_kind, pytest_generate_tests
from tests.support.cluster.processes import Cluster
from tests.support.cluster.programs import endpoints, paused
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

# run each test with the blocking and the asyncio client
__all__ = ["client_kind", "pytest_generate_tests"]


def lock_queue(client: Client, name: str) -> list[bytes]:
    """Return the values of the lock's holder and waiters, in queue order."""
    entries = sorted(client.keys(f"{name}/").entries, key=lambda each: each.create_revision)
    return [client.get(each.key) or b"" for each in entries]


def test_lock_is_granted_in_queue_order_with_increasing_tokens(cluster: Cluster) -> None:
    held: list[tuple[str, int]] = []
    with Client(endpoints(cluster)) as client, ThreadPoolExecutor(5) as pool:

        def hold(name: str) -> None:
            with client.lock("served", value=name) as lock:
                assert not lock.lost
                held.append((name, lock.token))
                assert lock_queue(client, "served")[0] == name.encode()

        names = [f"w{number}" for number in range(5)]
        with client.lock("served") as first:
            waiting = []
            for name in names:
                waiting.append(pool.submit(hold, name))
                eventually(f"{name} waits", lambda: name.encode() in lock_queue(client, "served"))  # noqa: B023
            assert held == []
        for each in waiting:
            each.result()
        assert [name for name, _ in held] == names
        tokens = [first_token := held[0][1], *(token for _, token in held[1:])]
        assert first.token == 0 < first_token
        assert tokens == sorted(set(tokens))
        assert lock_queue(client, "served") == []


def test_uncontended_lock_takes_four_round_trips(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Open a session, create the queue entry, read it at the end, and close the session."""
    requests: list[str] = []
    call = RetryingCaller.call

    async def counted(calls: RetryingCaller, request: Request, span: TimeBudget) -> Response:
        requests.append(f"{request.method} {request.path[:9]}")
        return await call(calls, request, span)

    monkeypatch.setattr(RetryingCaller, "call", counted)
    with Client(endpoints(cluster)) as client:
        with client.lock("unwanted") as lock:
            assert lock.token
        assert requests == ["POST /sessions", "POST /txn", "GET /kv/unwan", "DELETE /sessions"]


def test_timed_out_waiter_learns_the_holder_and_leaves_no_entry(cluster: Cluster) -> None:
    """Unrelated keys under the lock's prefix do not block anyone."""
    with Client(endpoints(cluster)) as client:
        client.put("busy/settings", "1")
        client.put("busy/00112233aabbccdd", "0")  # named like a queue entry
        with client.lock("busy", value="ann"):
            for seconds in (0, 0.2):
                with (
                    pytest.raises(Locked, match="'ann'") as locked,
                    client.lock("busy", wait=seconds),
                ):
                    pass
                assert locked.value.holder == b"ann"
            assert sorted(lock_queue(client, "busy")) == [b"0", b"1", b"ann"]
        with client.lock("busy", wait=0) as lock:
            assert lock.token


@pytest.mark.blocking
def test_waiter_that_times_out_as_the_lock_is_released_acquires_it(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The waiter must not get an error that names itself as the holder."""
    read_holders = LockQueue.read_holders

    async def read_after_release(lines: LockQueue) -> tuple[Entry | None, list[bytes]]:
        other.release()
        return await read_holders(lines)

    with Client(endpoints(cluster)) as client:
        other = client.lock("just then", value="ann")
        other.acquire()
        monkeypatch.setattr(LockQueue, "read_holders", read_after_release)
        with client.lock("just then", wait=0, value="bob") as lock:
            assert lock.token


def test_lock_is_lost_when_its_key_is_deleted(cluster: Cluster) -> None:
    """The holder notices at its next renewal."""
    lost = threading.Event()
    with (
        Client(endpoints(cluster)) as client,
        client.lock("taken", ttl=3, on_lost=lost.set) as lock,
    ):
        token = lock.token
        assert client.txn(if_=[lock.condition], then=[Key("late").delete()]).succeeded
        client.delete_prefix("taken/")
        assert lost.wait(30)
        assert (lock.lost, lock.token) == (True, token)
        assert not client.txn(if_=[lock.condition], then=[Key("late").put("1")]).succeeded


@pytest.mark.blocking
def test_lock_of_a_dead_holder_is_released_after_its_ttl(cluster: Cluster) -> None:
    """A forked child does not inherit the lock."""
    with Client(endpoints(cluster)) as client:
        read_end, write_end = os.pipe()
        child = os.fork()
        if not child:
            lock = client.lock("dead", ttl=5)
            lock.acquire()
            grandchild = os.fork()
            if not grandchild:
                os.write(write_end, b"held" if not lock.lost else b"lost")
                lock.release()  # must not affect the parent
                os._exit(0)
            os.waitpid(grandchild, 0)
            os.write(write_end, b"lost" if lock.lost else b"held")
            os._exit(0)
        os.waitpid(child, 0)
        assert os.read(read_end, 8) == b"lostheld"
        for end in (read_end, write_end):
            os.close(end)
        with pytest.raises(Locked):
            client.lock("dead", wait=0).acquire()
        with client.lock("dead") as lock:
            assert lock.token


def test_holder_without_a_quorum_reports_the_loss_before_the_lock_is_regranted(
    cluster: Cluster,
) -> None:
    lost = threading.Event()
    with Client(endpoints(cluster), timeout=3) as client, ThreadPoolExecutor(1) as pool:
        with client.lock("cut off", ttl=6, on_lost=lost.set) as lock:
            other = client.lock("cut off", ttl=30)
            waiting = pool.submit(other.acquire)
            eventually("the waiter is queued", lambda: len(lock_queue(client, "cut off")) == 2)
            with paused(cluster.nodes[0]), paused(cluster.nodes[1]):
                assert lost.wait(30)
                assert lock.lost
                assert not waiting.done()
            waiting.result()
        other.release()
        assert lock_queue(client, "cut off") == []


def test_election_is_observable_and_the_successor_has_a_higher_token(cluster: Cluster) -> None:
    with Client(endpoints(cluster)) as client, ThreadPoolExecutor(1) as pool:
        election, other = client.election("leader"), client.election("leader")
        assert election.leader() is None
        first = election.campaign("ann")
        with other.observe() as leaders:
            assert next(leaders) == other.leader()
            waiting = pool.submit(other.campaign, "bob")
            token = first.token
            eventually("bob campaigns", lambda: b"bob" in lock_queue(client, "leader"))
            election.resign()
            election.resign()
            assert first.lost
            bob = next(leaders)
            assert (bob.value, bob.token > token) == (b"bob", True)
            with waiting.result() as second:
                assert second.token == bob.token
        assert election.leader() is None
