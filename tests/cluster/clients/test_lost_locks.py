"""A lost lock is never silent. The simulation checks that promise under random faults."""

from __future__ import annotations

import asyncio
import threading

import pytest

from anchor.client import Client, LockLost, aio
from tests.support.client.blocking_adapter import client_kind, pytest_generate_tests
from tests.support.cluster.programs import endpoints, paused
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

# run each test with the blocking and the asyncio client
__all__ = ["client_kind", "pytest_generate_tests"]

KINDS = {
    "lock": lambda client, name, ttl=15, **options: client.lock(name, ttl=ttl, **options),
    "semaphore": lambda client, name, ttl=15, **options: client.semaphore(
        name, 2, ttl=ttl, **options
    ),
    "election": lambda client, name, ttl=15, **options: client.election(name, ttl=ttl).campaign(
        "me", **options
    ),
}
each_kind = pytest.mark.parametrize("hold", KINDS.values(), ids=KINDS)


def losses(caplog):
    return [each for each in caplog.messages if "may have had another holder" in each]


@each_kind
def test_a_block_whose_lock_was_broken_raises_and_logs(cluster, caplog, hold):
    with Client(endpoints(cluster)) as client:
        with pytest.raises(LockLost, match=r"'broken'.*deleted") as lost, hold(client, "broken"):
            client.delete_prefix("broken/")
        assert lost.value.name == b"broken"
        assert all(each in lost.value.__notes__[0] for each in ("on_lost", "own prefix"))
        with hold(client, "broken", wait=0):
            pass
    assert losses(caplog) == [str(lost.value)]


def test_a_loss_is_only_logged_if_the_program_knows_or_has_left_the_block(cluster, caplog):
    called = threading.Event()
    with Client(endpoints(cluster)) as client:
        with client.lock("known", ttl=3) as lock:
            client.delete_prefix("known/")
            eventually("the loss is logged", lambda: losses(caplog))
            assert lock.lost
        with client.lock("known", ttl=3, on_lost=called.set):
            client.delete_prefix("known/")
            assert called.wait(30)
        with client.lock("known") as lock:
            client.delete_prefix("known/")
            lock.release()
        with pytest.raises(KeyError), client.lock("known"):
            raise KeyError(client.delete_prefix("known/"))
    assert len(losses(caplog)) == 4


def test_a_loss_that_was_only_logged_still_raises_at_the_end_of_the_block(cluster, caplog):
    with Client(endpoints(cluster)) as client:
        with pytest.raises(LockLost), client.lock("logged", ttl=3):  # noqa: PT012 - its end raises
            client.delete_prefix("logged/")
            eventually("the loss is logged", lambda: losses(caplog))
        assert len(losses(caplog)) == 1


def test_a_noticed_loss_does_not_excuse_the_next_one(cluster):
    with Client(endpoints(cluster)) as client:
        lock = client.lock("twice", ttl=3)
        with lock:
            client.delete_prefix("twice/")
            eventually("it is lost", lambda: lock.lost)
        with pytest.raises(LockLost), lock:
            client.delete_prefix("twice/")
        assert lock.lost  # between two blocks
        with pytest.raises(LockLost), lock:
            client.delete_prefix("twice/")


def test_a_block_does_not_raise_after_a_failover_or_with_a_closed_client(cluster, caplog):
    with Client(endpoints(cluster)) as client:
        leadership = client.election("kept").campaign("me")
        with paused(cluster.leader()), leadership:
            pass
        with client.lock("kept"):
            client.close()
    assert losses(caplog) == []


@pytest.mark.blocking
def test_a_release_that_cannot_confirm_the_lock_raises(cluster, monkeypatch):
    monkeypatch.setattr("anchor.client.core.lock_protocol.RELEASE_SECONDS", 0.2)
    monkeypatch.setattr("anchor.client.core.lock_protocol._MAX_CHECK_SECONDS", 0.2)
    with Client(endpoints(cluster)) as client:
        client.timeout = 1
        leadership = client.election("unconfirmed").campaign("me")
        with (
            paused(cluster.nodes[0]),
            paused(cluster.nodes[1]),
            paused(cluster.nodes[2]),
            pytest.raises(LockLost, match="could not confirm"),
            leadership,
        ):
            pass


@pytest.mark.blocking
def test_only_an_async_with_block_can_be_canceled(cluster):
    with Client(endpoints(cluster)) as client:
        for hold in KINDS.values():
            with pytest.raises(TypeError, match=r"needs anchor\.client\.aio"):
                hold(client, "uncanceled", cancel=True)
    lock = aio.Client(endpoints(cluster)).lock("uncanceled", cancel=True)
    with pytest.raises(RuntimeError, match="use async with"):
        asyncio.run(lock.acquire())


def run(cluster, program):
    async def main():
        async with aio.Client(endpoints(cluster)) as client, asyncio.timeout(60):
            await program(client)
            assert asyncio.current_task().cancelling() == 0

    asyncio.run(main())


@pytest.mark.blocking
def test_a_call_that_blocks_the_loop_until_another_client_has_the_lock_raises(cluster):
    async def program(client):
        async with client.lock("blocked", ttl=2):
            with Client(endpoints(cluster)) as other, other.lock("blocked"):
                pass

    with pytest.raises(LockLost, match="blocks the event loop"):
        run(cluster, program)


def test_a_block_that_outlasts_its_renewals_but_not_its_key_ends_normally(cluster, monkeypatch):
    async def program(client):
        async with client.lock("late", ttl=60) as lock:
            monkeypatch.setattr("anchor.client.core.lock_protocol.SAFE_FRACTION", 0)
            assert not lock.seconds_left

    run(cluster, program)


@each_kind
def test_cancel_interrupts_the_block_at_the_loss(cluster, caplog, hold):
    async def program(client):
        async with hold(client, "canceled", cancel=True):
            pass
        with pytest.raises(LockLost, match="deleted"):  # noqa: PT012 - it ends the block
            async with await hold(client, "canceled", ttl=3, cancel=True):
                await client.delete_prefix("canceled/")
                await asyncio.Event().wait()

    run(cluster, program)
    assert len(losses(caplog)) == 1


def test_cancel_applies_to_a_loss_before_the_block(cluster):
    async def program(client):
        lost = asyncio.Event()
        lock = await client.lock("early", ttl=3, on_lost=lost.set, cancel=True)
        await client.delete_prefix("early/")
        await lost.wait()
        with pytest.raises(LockLost):
            async with lock:
                await asyncio.Event().wait()

    run(cluster, program)


def test_another_cancellation_at_the_loss_is_not_swallowed(cluster):
    async def lead(client):
        async with client.lock("both", ttl=3, on_lost=asyncio.current_task().cancel, cancel=True):
            await client.delete_prefix("both/")
            await asyncio.Event().wait()

    async def program(client):
        await asyncio.wait([task := asyncio.create_task(lead(client))])
        assert task.cancelled()

    run(cluster, program)
