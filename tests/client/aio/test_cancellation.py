"""Canceling an asyncio call at any await point leaks nothing and corrupts nothing."""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Callable, Coroutine, Generator
from itertools import count
from typing import Any

import pytest

from anchor.client.aio import Client
from anchor.client.core import retry
from anchor.client.http import pool
from tests.support.client.fakes import Act, FakeNode, ReceivedRequest, Reply
from tests.support.client.replies import line, put, watch_reply


class CancelledAt:
    """Awaits a coroutine and cancels its task at the nth suspension."""

    def __init__(self, coroutine: Coroutine[Any, Any, Any], number: int) -> None:
        self._coroutine = coroutine
        self._number = number

    def __await__(self) -> Generator[Any, Any, Any]:
        """Drive the coroutine, forwarding its suspensions and exceptions."""
        task = asyncio.current_task()
        assert task is not None
        step: Callable[[], Any] = lambda: self._coroutine.send(None)  # noqa: E731 - replaced by a throw on errors
        for suspension in count(1):
            try:
                awaited = step()
            except StopIteration as end:
                return end.value
            if suspension == self._number:
                task.cancel()
            try:
                yield awaited
            except BaseException as error:  # noqa: BLE001 - forwarded to the coroutine
                step = _throwing(self._coroutine, error)
            else:
                step = lambda: self._coroutine.send(None)  # noqa: E731
        raise AssertionError


def _throwing(coroutine: Coroutine[Any, Any, Any], error: BaseException) -> Callable[[], Any]:
    return lambda: coroutine.throw(error)


async def was_cancelled(coroutine: Coroutine[Any, Any, Any], number: int) -> bool:
    """Cancel a coroutine at its nth suspension; return False if it finished first."""

    async def run() -> None:
        await CancelledAt(coroutine, number)

    task = asyncio.create_task(run())
    await asyncio.wait([task])
    if not task.cancelled():
        task.result()
    return task.cancelled()


CALLS: dict[str, Callable[[Client], Coroutine[Any, Any, Any]]] = {
    "get": lambda client: client.get("cancelled"),
    "put": lambda client: client.put("cancelled", "v"),
    "close": lambda client: client.close(),
}


@pytest.mark.parametrize(
    ("call", "is_fresh"),
    [("get", True), ("get", False), ("put", True), ("put", False), ("close", False)],
)
def test_canceled_call_does_not_affect_the_next_one(
    call: str,
    is_fresh: bool,  # noqa: FBT001
) -> None:
    """No sequence number is used for two writes, and no socket or task is left."""

    async def cancel_everywhere(node: FakeNode) -> int:
        for number in count(1):
            async with Client(node.endpoint) as client:
                if not is_fresh:
                    await client.put("k", "0")
                was_interrupted = await was_cancelled(CALLS[call](client), number)
                for value in (f"{number}", f"{number} again"):
                    await client.put("k", value)
                    assert await client.get("k") == value.encode()
                if call == "close" and was_interrupted:  # It continues in the background.
                    async with asyncio.timeout(30):
                        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})
                assert len(asyncio.all_tasks()) == 1
            if not was_interrupted:
                return number
        raise AssertionError

    with FakeNode() as node:
        assert asyncio.run(cancel_everywhere(node)) > 1
        written: dict[tuple[str, str], bytes] = {}
        for seen in node.seen:
            if "X-Session" in seen.headers:
                number = seen.headers["X-Session"], seen.headers["X-Sequence"]
                assert written.setdefault(number, seen.body) == seen.body
    gc.collect()  # a leaked socket would raise ResourceWarning


@pytest.mark.system
def test_call_can_be_canceled_during_the_liveness_check(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The check uses a second connection."""
    monkeypatch.setattr(pool, "SILENCE_SECONDS", 0.01)
    monkeypatch.setattr(retry, "DISCOVERY_TIMEOUT_SECONDS", 0.05)

    async def cancel_everywhere(one: FakeNode, other: FakeNode) -> int:
        for number in count(1):
            async with Client([one.endpoint, other.endpoint], timeout=20) as client:
                if not await was_cancelled(client.get("k"), number):
                    return number
                assert len(asyncio.all_tasks()) == 1
        raise AssertionError

    with FakeNode(lambda _: Act.HANG) as unresponsive, FakeNode(Reply(200, b"v")) as node:
        assert asyncio.run(cancel_everywhere(unresponsive, node)) > 5
    gc.collect()


@pytest.mark.system
def test_canceled_watch_still_delivers_each_change_once() -> None:
    changes = [*range(2, 7), *range(8, 12)]

    def script(seen: ReceivedRequest) -> Reply | Act:
        if not seen.target.startswith("/watch"):
            return Act.SERVE
        since = int(seen.target.partition("since=")[2])
        body = b"".join(
            line(each) if each == 7 else put(each, "k") for each in range(since + 1, 12)
        )
        return watch_reply(body[:700], since)  # a few lines and a partial one

    async def read_changes(node: FakeNode, number: int) -> tuple[list[int], int]:
        seen: list[int] = []
        cancelled = 0
        async with Client(node.endpoint) as client:
            watch = client.watch(since=1)
            while len(seen) < len(changes):

                async def read() -> None:
                    seen.append((await anext(watch)).revision)

                cancelled += await was_cancelled(read(), number)
                number += 1  # otherwise it would never make progress
            await watch.close()
            assert len(asyncio.all_tasks()) == 1
        return seen, cancelled

    with FakeNode(script) as node:
        for number in range(1, 12):
            seen, cancelled = asyncio.run(read_changes(node, number))
            assert seen == changes
            assert cancelled or number > 4  # Two connections, and a response on each.
    gc.collect()


def test_canceled_wait_for_a_change_keeps_the_connection() -> None:

    async def poll(node: FakeNode) -> None:
        async with Client(node.endpoint) as client, client.watch() as changes:
            for _ in range(5):
                with pytest.raises(TimeoutError):
                    async with asyncio.timeout(0.01):
                        await anext(changes)

    with FakeNode(Act.FALL_SILENT) as node:
        asyncio.run(poll(node))
        assert len(node.seen) == 1
