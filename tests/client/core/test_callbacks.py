"""Neither client drops a callback's coroutine in silence."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest

from anchor.client import Client, aio
from tests.support.client.fakes import Act, FakeNode
from tests.support.client.replies import line, put, watch_reply

pytestmark = pytest.mark.blocking  # Each test chooses its client.

TAKE_CALLBACK = [
    lambda client, callback: client.config("app/", on_change=callback),
    lambda client, callback: client.config("app/", on_error=callback),
    lambda client, callback: client.service("web", on_change=callback),
    lambda client, callback: client.service("web", on_error=callback),
    lambda client, callback: client.register("web", "127.0.0.1:1", on_error=callback),
]


class Handler:
    """Records its arguments, if it is awaited."""

    def __init__(self):
        self.calls = []

    async def __call__(self, argument):
        await asyncio.sleep(0)
        self.calls.append(argument)


@pytest.mark.parametrize("callback", [asyncio.sleep, partial(asyncio.sleep, 0)])
def test_blocking_client_rejects_a_coroutine_function_before_it_sends_anything(callback):
    with FakeNode() as node, Client(node.endpoint) as client:
        for call in TAKE_CALLBACK:
            with pytest.raises(TypeError, match="async def needs"):
                call(client, callback)
    assert node.all_seen == []


def test_blocking_watch_runs_a_coroutine_that_its_callback_returns():
    on_quiet = Handler()
    with (
        FakeNode(watch_reply(line(2) + put(3, "k"))) as node,
        Client(node.endpoint) as client,
        client.watch(on_quiet=on_quiet) as changes,
    ):
        next(changes)
    assert on_quiet.calls == [2]


def test_asyncio_watch_awaits_its_callbacks_which_may_close_it(machine):
    async def sleep(seconds):
        machine.sleep(seconds)

    async def main():
        async def on_lost(_error):
            await changes.close()

        async with (
            asyncio.timeout(10),
            aio.Client(node.endpoint, sleep=sleep) as client,
            client.watch(on_lost=on_lost, on_quiet=on_quiet) as changes,
        ):
            node.script = lambda _: Act.CLOSE
            return [change.revision async for change in changes]

    on_quiet = Handler()
    with FakeNode(watch_reply(line(2) + put(3, "k"))) as node:
        assert asyncio.run(main()) == [3]
    assert on_quiet.calls == [2]


def test_asyncio_watch_does_not_wait_for_a_task_that_its_callback_starts():
    async def main():
        async with (
            asyncio.timeout(10),
            aio.Client(node.endpoint) as client,
            client.watch(on_quiet=lambda _: asyncio.create_task(asyncio.sleep(60))) as changes,
        ):
            return await anext(changes)

    with FakeNode(watch_reply(line(2) + put(3, "k"))) as node:
        assert asyncio.run(main()).revision == 3
