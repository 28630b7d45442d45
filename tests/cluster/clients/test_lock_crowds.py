"""Many waiters for one semaphore, also while the leader fails."""

import asyncio
import math
import resource
import socket
from contextlib import AsyncExitStack

import pytest

from anchor.client import aio
from anchor.client.aio.lock import MAX_JOINING, _pace, _Slots
from anchor.client.core.lock_protocol import HOLDING, LockProtocol
from anchor.client.core.lock_queue import LockQueue
from tests.support.cluster.processes import running_cluster
from tests.support.cluster.programs import endpoints

pytestmark = pytest.mark.system

LIMIT = 5


async def serve_crowd(cluster, count, client_count, fault):
    """Queue all waiters, inject the fault, and then let each holder leave at once."""
    is_open, holders, served, lost = asyncio.Event(), set(), [], []

    async def contend(client):
        async with client.semaphore("crowd", LIMIT, ttl=15) as slot:
            holders.add(slot)
            unaware = [each.token for each in holders if not each.lost]
            assert len(unaware) <= LIMIT, "holders overlap, and none of them was told"
            served.append(slot.token)
            await is_open.wait()
            await asyncio.sleep(0)
            if slot.lost:
                lost.append(slot.token)
            holders.remove(slot)

    async with AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(aio.Client(endpoints(cluster)))
            for _ in range(client_count)
        ]
        group = await stack.enter_async_context(asyncio.TaskGroup())
        for number in range(count):
            group.create_task(contend(clients[number % client_count]))
        waiting = 0
        while waiting < count - LIMIT:
            await asyncio.sleep(0.2)
            waiting = (await clients[0].administer("GET", "/locks/holders?name=crowd"))["waiting"]
        last_token = await clients[0].revision_at("0s")
        await fault()
        is_open.set()
    assert not lost, "holders were told that they had lost their slots"
    assert len(set(served)) == count
    assert max(served) <= last_token, "a waiter has lost its position"


@pytest.mark.parametrize(
    ("count", "client_count", "fault"),
    [
        (300, 1, "kill"),  # Larger crowds need more CPU time than parallel tests leave them.
        *(
            pytest.param(*each, marks=[pytest.mark.extended, pytest.mark.exclusive])
            for each in (
                (1500, 1, "kill"),
                (1500, 1500, "kill"),
                (1500, 1, "pause"),
                (5000, 1, "kill"),
            )
        ),
    ],
)
def test_every_waiter_is_served_from_its_position(tmp_path, request, count, client_count, fault):
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    request.addfinalizer(lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard)))
    with running_cluster(tmp_path, 3) as cluster:
        leader = cluster.leader()
        cluster.nodes.sort(key=lambda each: each is not leader)  # The clients use the first.

        async def fail_leader():
            getattr(leader, fault)()
            await asyncio.sleep(0 if count * client_count <= 1500 and fault == "kill" else 20)

        asyncio.run(serve_crowd(cluster, count, client_count, fail_leader))


def test_a_waiter_that_cannot_open_its_stream_yet_renews_its_session(cluster, monkeypatch):
    """If it opened the stream anyway, a crowd would do so at once and delay every renewal."""
    opening, waits, has_returned, may_open = [], {}, asyncio.Event(), asyncio.Event()
    open_turn = LockQueue.open_turn

    async def open_later(queue, key, *arguments):
        opening.append(key)
        await may_open.wait()
        return await open_turn(queue, key, *arguments)

    def report_wait(kind, since, deadline):
        if deadline > waits.setdefault(since, deadline):  # the same position, a renewed session
            has_returned.set()
        return _pace(kind, since, deadline)

    async def wait_for_lock(client):
        async with client.lock("paced", ttl=5):
            pass

    async def contend():
        async with (
            asyncio.timeout(60),
            aio.Client(endpoints(cluster)) as client,
            asyncio.TaskGroup() as group,
            client.lock("paced", ttl=60),
        ):
            for _ in range(MAX_JOINING + 1):
                group.create_task(wait_for_lock(client))
            await has_returned.wait()
            assert len(opening) == MAX_JOINING
            may_open.set()

    monkeypatch.setattr("anchor.client.aio.lock._MAX_SLOT_SECONDS", 600)
    monkeypatch.setattr(LockQueue, "open_turn", open_later)
    monkeypatch.setattr("anchor.client.aio.lock._pace", report_wait)
    asyncio.run(contend())


def test_a_waiter_whose_turn_has_come_goes_first_even_after_a_failed_stream(cluster, monkeypatch):
    positions, await_turn = [], LockProtocol._await_turn

    async def contend():
        async def confirm_late(protocol, session, since, *arguments):
            positions.append(since)
            if len(positions) == 1:
                await first.release()
                session.used_at -= session.ttl_seconds / 2  # It must renew and ask again.
                return HOLDING
            if len(positions) == 2:
                return None  # The stream failed.
            return await await_turn(protocol, session, since, *arguments)

        monkeypatch.setattr(LockProtocol, "_await_turn", confirm_late)
        async with aio.Client(endpoints(cluster)) as client:
            first = await client.lock("turn", ttl=60)
            async with client.lock("turn", ttl=60, wait=60):
                assert positions[1:3] == [-math.inf, -math.inf]

    asyncio.run(contend())


def test_slots_go_to_the_longest_waits_and_survive_cancellation():
    async def contend():
        slots = _Slots()
        for _ in range(MAX_JOINING):
            await slots.acquire(0)
        tasks = {since: asyncio.create_task(slots.acquire(since)) for since in (4, 3, 2, 1)}
        await asyncio.sleep(0)
        tasks[1].cancel()
        slots.release()
        tasks[2].cancel()  # It has the slot, and must pass it on.
        await asyncio.wait_for(tasks[3], 20)
        assert not tasks[4].done()

    asyncio.run(contend())


def test_tasks_that_join_at_a_silent_cluster_do_not_delay_another_cluster(cluster):
    async def contend(silent_url):
        async with aio.Client(silent_url) as silent, aio.Client(endpoints(cluster)) as client:
            stuck = [
                asyncio.create_task(silent.lock("l").acquire()) for _ in range(60 * MAX_JOINING)
            ]
            await asyncio.sleep(0)
            async with asyncio.timeout(20), client.lock("free") as lock:
                token = lock.token
            for task in stuck:
                task.cancel()
            await asyncio.wait(stuck)
        return token

    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert asyncio.run(contend(f"127.0.0.1:{listener.getsockname()[1]}")) > 0
