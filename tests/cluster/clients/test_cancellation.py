"""A task that AnyIO cancels at every ``await`` leaves no key, session or task behind."""

from __future__ import annotations

import asyncio
import contextlib
import types
from itertools import count

import anyio
import pytest

from anchor.client import Client, aio
from anchor.client.aio import tasks
from anchor.testing import Node

pytestmark = pytest.mark.system

TTL = 600  # Nothing expires during a test.
LOCKS = {
    "lock": lambda client: client.lock("l", ttl=TTL),
    "semaphore": lambda client: client.semaphore("l", 2, ttl=TTL),
    "election": lambda client: client.election("l", ttl=TTL).campaign("v"),
}
CONTEXTS = LOCKS | {
    "registration": lambda client: client.register("web", "127.0.0.1:1", ttl=TTL),
    "watch": lambda client: client.watch(),
    "observer": lambda client: client.election("l").observe(),
    "config": lambda client: client.config("app/"),
    "service": lambda client: client.service("web"),
    "floor": lambda client: client.service("web", min_healthy=0.5),
}


@pytest.fixture(scope="module")
def shared_node():
    with Node() as node:
        assert node.wait_ready()
        yield node


@pytest.fixture
def node(shared_node):
    """A node on which the test must leave no key."""
    yield shared_node
    with Client(shared_node.endpoint) as client:
        left = [each.key for each in client.items()]
        for key in left:
            client.delete(key)
    assert left == []


@types.coroutine
def canceled_at(number, scope, coroutine):
    """Await a coroutine, and cancel the scope at its nth suspension."""
    step, argument = coroutine.send, None
    for suspension in count(1):
        try:
            awaited = step(argument)
        except StopIteration:
            return
        if suspension == number:
            scope.cancel()
        try:
            step, argument = coroutine.send, (yield awaited)
        except asyncio.CancelledError as error:
            step, argument = coroutine.throw, error


async def use(context):
    async with context:
        await asyncio.sleep(0)


async def background_work():
    async with asyncio.timeout(10):
        while others := asyncio.all_tasks() - {asyncio.current_task()}:
            await asyncio.wait(others)


@pytest.mark.parametrize("kind", CONTEXTS)
def test_block_can_be_canceled_at_every_await(node, kind):
    async def main(number):
        async with aio.Client(node.endpoint) as client:
            with anyio.CancelScope() as scope:
                await canceled_at(number, scope, use(CONTEXTS[kind](client)))
            await background_work()
            assert (await client.keys()).entries == (), f"at suspension {number}"
        return scope.cancel_called

    assert next(number for number in count(1) if not anyio.run(main, number)) > 2


@pytest.mark.parametrize("kind", LOCKS)
def test_canceled_waiter_has_left_the_queue_after_its_scope(node, kind, monkeypatch):
    monkeypatch.setattr(tasks, "CANCELED_WAIT_SECONDS", 30)

    async def main():
        async with aio.Client(node.endpoint) as client, client.lock("l"):
            async with client.watch(prefix="l/") as changes, anyio.create_task_group() as group:
                group.start_soon(use, LOCKS[kind](client))
                await anext(changes)
                await client.keys()
                group.cancel_scope.cancel()
            assert len(node.client().keys("l/").entries) == 1

    anyio.run(main)


def test_canceled_block_closes_its_client(node):
    async def main():
        with anyio.CancelScope() as scope:
            async with aio.Client(node.endpoint) as client:
                await asyncio.gather(*(client.delete("k") for _ in range(3)))
                await CONTEXTS["registration"](client)
                scope.cancel()
        await background_work()

    before = node.client().status()["sessions"]
    anyio.run(main)
    assert node.client().status()["sessions"] <= before


def test_unresponsive_cluster_does_not_hold_up_a_canceled_task(node, monkeypatch):
    monkeypatch.setattr(tasks, "CANCELED_WAIT_SECONDS", 0.01)

    async def main():
        async with aio.Client(node.endpoint) as client:
            with anyio.CancelScope() as scope:
                async with LOCKS["lock"](client):
                    node.pause()
                    scope.cancel()
            node.resume()
            assert len(asyncio.all_tasks()) == 2
            await background_work()

    anyio.run(main)


@pytest.mark.parametrize("iterations", range(1, 7))
def test_canceled_release_outlasts_the_end_of_the_program(node, iterations):
    """This needs no AnyIO. See https://github.com/redis/redis-py/issues/3847."""

    async def main():
        async with aio.Client(node.endpoint) as client:
            lock = await LOCKS["lock"](client)
        release = asyncio.create_task(lock.release())  # It needs a new connection.
        for _ in range(iterations):
            await asyncio.sleep(0)
        release.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await release

    asyncio.run(main())
