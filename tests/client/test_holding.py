"""Specific interleavings of the lock protocol. The simulation covers the rest."""

from __future__ import annotations

import asyncio
import json
from http.client import HTTPMessage
from typing import TYPE_CHECKING

import pytest

from anchor.client.connections import Answer, Request
from anchor.client.core.lock_protocol import Holding, Lines
from anchor.client.core.responses import SessionLost
from anchor.client.errors import Refused

if TYPE_CHECKING:
    from anchor.client.core.retry import Span


class SlowToRenew:
    """An uncontended cluster that rejects a renewal once the test lets it respond."""

    def __init__(self) -> None:
        self.is_asked, self.may_answer = asyncio.Event(), asyncio.Event()
        self._sessions = 0

    async def call(self, request: Request, _: Span) -> Answer:
        """Respond as a node would."""
        self._sessions += request.path == "/sessions"
        told: dict[str, object] = {"session": f"{self._sessions:032x}", "ttl_seconds": 15}
        told |= {"succeeded": True, "results": []}
        if request.path == "/txn" and "then" not in json.loads(request.body or b""):
            self.is_asked.set()
            await self.may_answer.wait()
            raise SessionLost(Refused("session_expired", "it has ended", 410))
        body = json.dumps({**told, "revision": self._sessions}).encode()
        return Answer(200, HTTPMessage(), body)


async def take_again_while_renewing() -> Holding:
    """Release a lock during a renewal, and reacquire it before the renewal fails."""
    cluster = SlowToRenew()
    holding = Holding(cluster, Lines(cluster, "nightly", (5.0, 5.0)), "me", 15.0)
    is_over = False

    async def is_released(_: float) -> bool:
        return is_over

    await holding.acquire(None)
    keeping = asyncio.create_task(holding.keep(is_released))
    await cluster.is_asked.wait()
    is_over = True
    await holding.release()
    await holding.acquire(None)
    cluster.may_answer.set()
    assert await keeping
    return holding


def test_a_lock_taken_again_is_not_lost_with_the_one_before() -> None:
    assert asyncio.run(take_again_while_renewing()).seconds_left > 0


async def take_again_when_lost() -> None:
    """Lose a lock and acquire it again without releasing it."""
    cluster = SlowToRenew()
    cluster.may_answer.set()
    holding = Holding(cluster, Lines(cluster, "nightly", (5.0, 5.0)), "me", 15.0)

    async def is_released(_: float) -> bool:
        return False

    await holding.acquire(None)
    assert not await holding.keep(is_released)
    await holding.acquire(None)


def test_a_lost_lock_is_released_before_it_is_taken_again() -> None:
    """Otherwise it would keep its old token and not wait for the current holder."""
    with pytest.raises(RuntimeError, match="release it first"):
        asyncio.run(take_again_when_lost())


class Relocked:
    """A cluster whose holder releases the lock and queues again before the waiter notices.

    etcd clients do this with the same key each time.
    """

    def __init__(self) -> None:
        self._revision = 2

    async def call(self, request: Request, _: Span) -> Answer:
        """Respond as a node would."""
        await asyncio.sleep(0)
        ours, theirs = (f"{number:016x}" for number in (1, 2))
        is_renewal = b'"then"' not in (request.body or b"")
        told: dict[str, object] = {"session": 2 * ours, "ttl_seconds": 15, "results": []}
        told["succeeded"] = is_renewal
        if request.path.startswith("/kv?"):
            places = ((theirs, self._revision), (ours, 3))
            told = {"entries": [self._place(*each) for each in places], "next": None}
        elif request.path.startswith("/kv/"):
            self._revision = 5
            told = self._place(theirs, self._revision)
        return Answer(200, HTTPMessage(), json.dumps({**told, "revision": 3}).encode())

    def _place(self, session: str, revision: int) -> dict[str, object]:
        key = {"key": f"nightly/{session}", "key_encoding": "utf-8", "create_revision": revision}
        sizes = {"create_index": 1, "mod_index": 1, "version": 1, "size_bytes": 0, "value": ""}
        return {**key, **sizes, "ends": {"session": session, "seconds_left": 9}}


def test_whoever_comes_back_stands_behind_who_waited() -> None:
    """Otherwise each would wait for the other forever."""
    cluster = Relocked()
    holding = Holding(cluster, Lines(cluster, "nightly", (5.0, 5.0)), "me", 15.0)
    asyncio.run(asyncio.wait_for(holding.acquire(None), 8))
    assert holding.token == 3
