"""Wraps the asyncio client in the blocking interface, so that the same tests cover both.

A test module opts in by importing ``pytest_generate_tests`` and ``client_kind`` from here, directly
or in its ``conftest.py``.
"""

from __future__ import annotations

import asyncio
import inspect
import threading
from functools import partial
from types import CodeType
from typing import TYPE_CHECKING, Any, Self

import pytest

from anchor.client import Client, aio

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterator

    from anchor.client.aio.lock import Lock


class Loop:
    """An event loop in a background thread, usable from any other thread."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()

    def wait_for(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        """Run a coroutine in the loop, and return its result or raise its exception."""
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    def close(self) -> None:
        """Stop the loop. Raises AssertionError if tasks are still running."""
        left = self.wait_for(_others())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()
        assert left == []


async def _others() -> list[asyncio.Task[Any]]:
    return [task for task in asyncio.all_tasks() if task is not asyncio.current_task()]


class WaitingClient:
    """An asyncio client whose calls block the calling thread."""

    def __init__(
        self,
        loop: Loop,
        *arguments: Any,
        sleep: Callable[[float], None] | None = None,
        **named: Any,
    ) -> None:
        if sleep is not None:

            async def slept(seconds: float) -> None:
                sleep(seconds)

            named["sleep"] = slept
        self._loop = loop
        self._operations = aio.Client(*arguments, **named)

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._operations, name)
        if not inspect.iscoroutinefunction(found):
            return found
        return lambda *arguments, **named: self._loop.wait_for(found(*arguments, **named))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def watch(self, *arguments: Any, **named: Any) -> WaitingWatch:
        """Start a watch immediately, as the blocking client does."""
        return WaitingWatch(self._loop, self._operations.watch(*arguments, **named))

    def lock(self, *arguments: Any, **named: Any) -> WaitingLock:
        """Return a lock."""
        return WaitingLock(self._loop, self._operations.lock(*arguments, **named))

    def election(self, *arguments: Any, **named: Any) -> WaitingElection:
        """Return an election."""
        return WaitingElection(self._loop, self._operations.election(*arguments, **named))


class WaitingLock:
    """An asyncio lock with the blocking interface."""

    def __init__(self, loop: Loop, lock: Lock) -> None:
        self._loop = loop
        self._lock = lock

    def __getattr__(self, name: str) -> Any:
        return getattr(self._lock, name)

    def __enter__(self) -> Self:
        self._loop.wait_for(self._lock.__aenter__())
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def acquire(self) -> None:
        """Acquire the lock."""
        self._loop.wait_for(self._lock.acquire())

    def release(self) -> None:
        """Release the lock."""
        self._loop.wait_for(self._lock.release())


class WaitingElection:
    """An asyncio election with the blocking interface."""

    def __init__(self, loop: Loop, election: aio.Election) -> None:
        self._loop = loop
        self._election = election

    def campaign(self, *arguments: Any, **named: Any) -> WaitingLock:
        """Wait until elected."""
        won = self._loop.wait_for(self._election.campaign(*arguments, **named))
        return WaitingLock(self._loop, won)

    def resign(self) -> None:
        """Give up leadership."""
        self._loop.wait_for(self._election.resign())

    def leader(self) -> Any:
        """Return the current leader."""
        return self._loop.wait_for(self._election.leader())

    def observe(self) -> WaitingWatch:
        """Return an iterator over the leaders."""
        return WaitingWatch(self._loop, self._election.observe())


class WaitingWatch:
    """An asyncio watch or leader observer as a blocking iterator."""

    def __init__(self, loop: Loop, watch: Any) -> None:
        self._loop = loop
        self._watch = watch
        loop.wait_for(watch.__aenter__())

    def __getattr__(self, name: str) -> Any:
        return getattr(self._watch, name)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        try:
            change = self._loop.wait_for(self._watch.__anext__())
        except StopAsyncIteration:
            raise StopIteration from None
        return change

    def close(self) -> None:
        """Close the iterator."""
        self._loop.wait_for(self._watch.close())

    def begin_anew(self) -> None:
        """Restart after Compacted."""
        self._loop.wait_for(self._watch.begin_anew())


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run each test that uses ``Client`` with both clients, unless it is marked ``blocking``."""
    is_ours = getattr(metafunc.module, "Client", None) is Client
    makes_one = is_ours and "Client" in _names_in(metafunc.function.__code__)
    if makes_one and metafunc.definition.get_closest_marker("blocking") is None:
        metafunc.fixturenames.append("client_kind")
        metafunc.parametrize("client_kind", ["blocking", "asyncio"], indirect=True)


def _names_in(code: CodeType) -> set[str]:
    """Return the names that a function and its nested functions use."""
    inside = [each for each in code.co_consts if isinstance(each, CodeType)]
    return set(code.co_names).union(*map(_names_in, inside))


@pytest.fixture
def waits(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Make the test module's ``Client`` the blocking or the wrapped asyncio client."""
    if request.param == "blocking":
        yield
        return
    loop = Loop()
    monkeypatch.setattr(request.module, "Client", partial(WaitingClient, loop))
    yield
    loop.close()
