"""Semaphores of both clients, against a cluster of real processes."""

import asyncio
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from anchor.client import Client, Key, Locked, aio
from anchor.client.core.lock_queue import LockQueue
from anchor.tui.model.locks import parse_locks
from tests.support.client.blocking_adapter import client_kind, pytest_generate_tests
from tests.support.cluster.programs import endpoints
from tests.support.etcd.lock_clients import GrpcClient
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

# run each test with the blocking and the asyncio client
__all__ = ["client_kind", "pytest_generate_tests"]

SECONDS = 60


def listed(client, name):
    """Return the values of the holders and of the waiters, as the dashboard shows them."""
    entries = parse_locks(client.administer("GET", f"/locks?prefix={name}")).entries
    return tuple(
        "".join(each.label.decode() for each in entries if each.holds is holds)
        for holds in (True, False)
    )


class Contenders:
    """Contenders for one name, each known by a letter."""

    def __init__(self, client, name):
        self.locks, self._acquired = {}, {}
        self._client, self._name = client, name
        self._pool = ThreadPoolExecutor(10)

    def join(self, letters, limit):
        for letter in letters:
            lock = self._client.semaphore(self._name, limit, value=letter, ttl=3600, wait=SECONDS)
            self.locks[letter], self._acquired[letter] = lock, self._pool.submit(lock.acquire)
            eventually("it is queued", lambda: letter in "".join(listed(self._client, self._name)))  # noqa: B023

    def release(self, letters):
        for letter in letters:
            self.locks.pop(letter).release()

    def expect(self, holders, waiters):
        for letter in holders:
            self._acquired[letter].result(SECONDS)
        assert listed(self._client, self._name) == (holders, waiters)
        assert "".join(letter for letter, lock in self.locks.items() if not lock.lost) == holders

    def close(self):
        for letter in list(self.locks):
            self._acquired[letter].result(SECONDS)
            self.release(letter)
        self._pool.shutdown()
        assert not self._client.keys(f"{self._name}/").entries


def test_release_of_any_holder_admits_the_first_waiter_without_a_request(cluster, monkeypatch):
    opened, open_turn = Counter(), LockQueue.open_turn

    async def counted(queue, *arguments):
        turn = await open_turn(queue, *arguments)
        opened[queue] += 1
        return turn

    monkeypatch.setattr(LockQueue, "open_turn", counted)
    with Client(endpoints(cluster)) as client, closing(Contenders(client, "any")) as queue:
        queue.join("abcdefghi", 3)
        queue.expect("abc", "defghi")
        eventually("all but the first have asked", lambda: len(opened) == 8)
        queue.release("b")
        queue.expect("acd", "efghi")
        queue.release("a")
        queue.expect("cde", "fghi")
        queue.release("edc")
        queue.expect("fgh", "i")
        tokens = [queue.locks[letter].token for letter in "fgh"]
        assert (tokens, set(opened.values())) == (sorted(set(tokens)), {1})


def test_no_holders_limit_is_exceeded_when_limits_differ(cluster):
    with Client(endpoints(cluster)) as client, closing(Contenders(client, "mixed")) as queue:
        for letters, limit in (("a", 2), ("bcd", 4), ("e", 2), ("f", 1), ("gh", 4)):
            queue.join(letters, limit)
        queue.expect("ab", "cdefgh")
        queue.release("a")
        queue.expect("bcd", "efgh")
        queue.release("cd")
        queue.expect("be", "fgh")
        queue.release("be")
        queue.expect("f", "gh")
        queue.release("f")
        queue.expect("gh", "")


@pytest.mark.blocking
def test_etcd_lock_and_semaphore_exclude_each_other(cluster):
    with (
        Client(endpoints(cluster)) as client,
        closing(GrpcClient(client.endpoints[0])) as etcd,
        closing(Contenders(client, "etcd")) as queue,
    ):
        queue.join("ab", 5)
        pending = etcd.start("lock", name=b"etcd", lease=etcd.lease())
        eventually("it is queued", lambda: len(etcd.keys(b"etcd")) == 5)
        queue.join("c", 5)
        queue.expect("ab", "c")
        queue.release("a")
        queue.release("b")
        held = pending.result()
        assert held.header.revision == client.keys("etcd/").revision  # after both releases
        queue.expect("", "c")
        etcd.call("unlock", key=held.key)
        queue.expect("c", "")


def test_waiter_behind_a_dead_waiter_gets_a_free_slot(cluster):
    """The dead one keeps a slot until its session expires, but blocks no other."""
    with Client(endpoints(cluster)) as client, closing(Contenders(client, "dead")) as queue:
        queue.join("ab", 2)
        session = client.administer("POST", "/sessions", {"ttl_seconds": 3600})["session"]
        keys = f"dead/{session[:16]}", f"dead/{session[:16]}.limit=2"
        client.txn(then=[{"put": key, "value": "", "session": session} for key in keys])
        queue.join("c", 2)
        queue.expect("ab", "c")
        queue.release("ab")
        queue.expect("c", "")
        client.txn(then=[Key(key).delete() for key in keys])


def test_timed_out_waiter_learns_the_holders_and_leaves_no_key(cluster):
    with Client(endpoints(cluster)) as client, closing(Contenders(client, "full")) as queue:
        queue.join("ab", 2)
        for seconds in (0, 0.1):
            with pytest.raises(Locked, match="held by 'a' and 1 more") as locked:
                client.semaphore("full", 2, wait=seconds).acquire()
            assert (locked.value.holder, locked.value.holder_count) == (b"a", 2)
        queue.expect("ab", "")
        queue.release("b")
        with pytest.raises(Locked, match=r"held by 'a'$"):
            client.lock("full", wait=0).acquire()
        with client.semaphore("full", 2, wait=0) as slot:
            assert slot.token > queue.locks["a"].token


@pytest.mark.blocking
def test_holder_whose_key_is_deleted_loses_only_its_own_slot(cluster):
    lost = threading.Event()
    with (
        Client(endpoints(cluster)) as client,
        client.semaphore("broken", 2) as kept,
        client.semaphore("broken", 2, ttl=3, on_lost=lost.set) as slot,
    ):
        assert client.txn(if_=[slot.condition]).succeeded
        client.delete(slot.condition["key"])
        with client.semaphore("broken", 2, wait=0):
            assert not client.txn(if_=[slot.condition]).succeeded
        assert lost.wait(SECONDS)
        assert (slot.lost, kept.lost) == (True, False)


def test_canceled_waiter_leaves_and_tasks_cannot_share_one_slot(cluster):
    async def contend():
        async with aio.Client(endpoints(cluster)) as client, client.semaphore("tasks", 2):
            shared = client.semaphore("tasks", 2)
            results = await asyncio.gather(
                shared.acquire(), shared.acquire(), return_exceptions=True
            )
            assert results[0] is True
            assert "separately in each thread or task" in str(results[1])
            async with client.watch(prefix="tasks/") as changes:
                waiter = asyncio.create_task(client.semaphore("tasks", 2).acquire())
                await anext(changes)
            waiter.cancel()
            await asyncio.wait([waiter])
            assert waiter.cancelled()
            assert not shared.lost
            await shared.release()
            async with await shared:
                pass
            await shared
            with pytest.raises(RuntimeError, match="already held"):
                await shared
            await shared.release()
            assert len((await client.keys("tasks/")).entries) == 2

    asyncio.run(contend())


@pytest.mark.parametrize("limit", [0, -1, 100_001, 2.0, "2", None, True])
def test_invalid_limit_is_rejected(cluster, limit):
    error = ValueError if type(limit) is int else TypeError
    with (
        Client(endpoints(cluster)) as client,
        pytest.raises(error, match=f"limit must .* {limit!r}$"),
    ):
        client.semaphore("n", limit)
