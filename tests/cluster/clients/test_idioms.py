"""Ordinary Python idioms do what their reader expects, in both clients."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from anchor.client import Client, Key, Locked, aio
from tests.support.client.blocking_adapter import client_kind, pytest_generate_tests
from tests.support.cluster.programs import endpoints

pytestmark = pytest.mark.system

__all__ = ["client_kind", "pytest_generate_tests"]


def test_result_is_true_only_after_success(cluster):
    with Client(endpoints(cluster)) as client:
        key = Key("truth")
        assert not client.keys("truth")
        assert client.txn([key.version == 0], [key.put("")])
        assert not client.txn([key.version == 0], [key.put("")], [key.get()])
        assert client.keys("truth")
        assert client.entry("truth")
        assert client.delete("truth") is True
        assert client.delete("truth") is False
        assert client.delete_if("truth", client.put_if("truth", "", 0)) is True
        for lock in client.lock("truth"), client.semaphore("truth", 2):
            assert lock.acquire() is True
            lock.release()


def test_wait_for_a_registration_returns_true(cluster):
    with Client(endpoints(cluster)) as client, client.register("web", "127.0.0.1:1") as instance:
        assert instance.wait_registered() is True


def test_repeated_delete_reports_the_result_of_its_first_attempt(cluster, request):
    with Client(endpoints(cluster), sessions=False) as client:
        client.put("twice", "")
        for existed in (True, True, False, False):
            client._operations._writer.next_key = f"{request.node.callspec.id}-{existed}"
            assert client.delete("twice") is existed


def test_wait_true_has_no_limit(cluster):
    with Client(endpoints(cluster)) as client, ThreadPoolExecutor(1) as pool:
        with client.lock("patient"):
            waiter = pool.submit(client.election("patient").campaign, "v", wait=True)
            with pytest.raises(Locked):
                client.lock("patient", wait=1.3).acquire()
        waiter.result().release()


@pytest.mark.blocking
def test_async_on_lost_runs_to_its_end_and_its_error_is_logged(cluster, caplog):
    async def main():
        started, released, finished = asyncio.Event(), asyncio.Event(), asyncio.Event()

        async def on_lost():
            started.set()
            await released.wait()
            await lock.release()
            finished.set()
            raise ValueError("from the callback")

        async with asyncio.timeout(20), aio.Client(endpoints(cluster)) as client:
            async with client.lock("revoked", ttl=2, on_lost=on_lost) as lock:
                await client.delete_prefix("revoked/")
                await started.wait()
            released.set()
            await finished.wait()

    asyncio.run(main())
    loss, *errors = caplog.records
    assert "may have had another holder" in loss.message
    assert [(each.name, each.exc_info[0]) for each in errors] == [("anchor.client", ValueError)]


@pytest.mark.blocking
def test_blocking_lock_runs_an_async_on_lost_in_the_event_loop_of_its_caller(cluster):
    async def main():
        lost = asyncio.Future()

        async def on_lost():
            lost.set_result(asyncio.get_running_loop())

        with Client(endpoints(cluster)) as client, client.lock("gone", ttl=2, on_lost=on_lost):
            client.delete_prefix("gone/")
            assert await asyncio.wait_for(lost, 20) is asyncio.get_running_loop()

    asyncio.run(main())
