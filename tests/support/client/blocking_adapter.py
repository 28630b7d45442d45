"""Wraps the asyncio client in the blocking interface, so that the same tests cover both.

A test module opts in by importing ``pytest_generate_tests`` and ``client_kind`` from here, directly
or in its ``conftest.py``.
"""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections.abc import Callable, Coroutine, Iterator, Mapping
from functools import partial
from types import CodeType
from typing import Any, Self

import pytest

from anchor.client import Client, aio
from anchor.client.aio.lock import Lock


class BackgroundLoop:
    """An event loop in a background thread, usable from any other thread."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()

    def run(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        """Run a coroutine in the loop, and return its result or raise its exception."""
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    def close(self) -> None:
        """Stop the loop. Raises AssertionError if tasks are still running."""
        remaining = self.run(_other_tasks())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()
        assert remaining == []


async def _other_tasks() -> list[asyncio.Task[Any]]:
    return [task for task in asyncio.all_tasks() if task is not asyncio.current_task()]


class BlockingClient:
    """An asyncio client whose calls block the calling thread."""

    def __init__(
        self,
        loop: BackgroundLoop,
        *arguments: Any,
        sleep: Callable[[float], None] | None = None,
        **keywords: Any,
    ) -> None:
        if sleep is not None:

            async def async_sleep(seconds: float) -> None:
                sleep(seconds)

            keywords["sleep"] = async_sleep
        self._loop = loop
        self._operations = aio.Client(*arguments, **keywords)

    def __setattr__(self, name: str, value: object) -> None:
        is_option = name in {"timeout", "patience"}
        object.__setattr__(self._operations if is_option else self, name, value)

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._operations, name)
        if not inspect.iscoroutinefunction(attribute):
            return attribute
        return lambda *arguments, **keywords: self._loop.run(attribute(*arguments, **keywords))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def watch(self, *arguments: Any, **keywords: Any) -> BlockingWatch:
        """Start a watch immediately, as the blocking client does."""
        return BlockingWatch(self._loop, self._operations.watch(*arguments, **keywords))

    def items(self, *arguments: Any, **keywords: Any) -> BlockingWatch:
        """Read the first page immediately, as the blocking client does."""
        return BlockingWatch(self._loop, self._operations.items(*arguments, **keywords))

    def log(self, *arguments, **keywords):
        return BlockingWatch(self._loop, self._operations.log(*arguments, **keywords))

    def diff(self, *arguments, **keywords):
        return BlockingWatch(self._loop, self._operations.diff(*arguments, **keywords))

    def ticks(self, *arguments: Any, **keywords: Any) -> BlockingWatch:
        """Return an iterator over ticks."""
        return BlockingTicks(self._loop, self._operations.ticks(*arguments, **keywords))

    def lock(self, *arguments: Any, **keywords: Any) -> BlockingLock:
        """Return a lock."""
        return BlockingLock(self._loop, self._operations.lock(*arguments, **keywords))

    def semaphore(self, *arguments: Any, **keywords: Any) -> BlockingLock:
        """Return a semaphore."""
        return BlockingLock(self._loop, self._operations.semaphore(*arguments, **keywords))

    def config(self, *arguments: Any, **keywords: Any) -> BlockingConfig:
        """Load a configuration immediately, as the blocking client does."""
        return BlockingConfig(self._loop, self._operations.config(*arguments, **keywords))

    def register(self, *arguments: Any, **keywords: Any) -> BlockingContext:
        """Register immediately, as the blocking client does."""
        return BlockingContext(self._loop, self._operations.register(*arguments, **keywords))

    def service(self, *arguments: Any, **keywords: Any) -> BlockingContext:
        """Load a service's instances immediately, as the blocking client does."""
        return BlockingContext(self._loop, self._operations.service(*arguments, **keywords))

    def election(self, *arguments: Any, **keywords: Any) -> BlockingElection:
        """Return an election."""
        return BlockingElection(self._loop, self._operations.election(*arguments, **keywords))


class BlockingLock:
    """An asyncio lock with the blocking interface."""

    def __init__(self, loop: BackgroundLoop, lock: Lock) -> None:
        self._loop = loop
        self._lock = lock

    def __getattr__(self, name: str) -> Any:
        return getattr(self._lock, name)

    def __enter__(self) -> Self:
        self._loop.run(self._lock.__aenter__())
        return self

    def __exit__(self, *exception: object) -> None:
        self._loop.run(self._lock.__aexit__(*exception))

    def acquire(self) -> bool:
        """Acquire the lock."""
        return self._loop.run(self._lock.acquire())

    def release(self) -> None:
        """Release the lock."""
        self._loop.run(self._lock.release())


class BlockingConfig(Mapping):
    """An asyncio configuration with the blocking interface."""

    def __init__(self, loop: BackgroundLoop, config: aio.Config) -> None:
        self._loop = loop
        self._config = loop.run(config.__aenter__())

    def __getattr__(self, name: str) -> Any:
        return getattr(self._config, name)

    def __getitem__(self, key: str | bytes) -> bytes:
        return self._config[key]

    def __iter__(self) -> Iterator[Any]:
        return iter(self._config)

    def __len__(self) -> int:
        return len(self._config)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.run(self._config.close())

    def items(self) -> Any:
        return self._config.items()

    def wait_for(self, *arguments: Any, **keywords: Any) -> Any:
        """Wait for a revision."""
        return self._loop.run(self._config.wait_for(*arguments, **keywords))


class BlockingContext:
    """An asyncio registration or service view whose methods run in the loop."""

    def __init__(self, loop: BackgroundLoop, context: Any) -> None:
        self._loop = loop
        self._context = loop.run(context.__aenter__())

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._context, name)

        async def call(*arguments: Any) -> Any:
            result = attribute(*arguments)
            return await result if inspect.isawaitable(result) else result

        return (lambda *each: self._loop.run(call(*each))) if callable(attribute) else attribute

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self._loop.run(self._context.__aexit__(*exception))


class BlockingElection:
    """An asyncio election with the blocking interface."""

    def __init__(self, loop: BackgroundLoop, election: aio.Election) -> None:
        self._loop = loop
        self._election = election

    def campaign(self, *arguments: Any, **keywords: Any) -> BlockingLock:
        """Wait until elected."""
        won = self._loop.run(self._election.campaign(*arguments, **keywords))
        return BlockingLock(self._loop, won)

    def resign(self) -> None:
        """Give up leadership."""
        self._loop.run(self._election.resign())

    def leader(self) -> Any:
        """Return the current leader."""
        return self._loop.run(self._election.leader())

    def observe(self) -> BlockingWatch:
        """Return an iterator over the leaders."""
        return BlockingWatch(self._loop, self._election.observe())


class BlockingWatch:
    """An asyncio watch, leader observer or ``Items`` as a blocking iterator."""

    def __init__(self, loop: BackgroundLoop, watch: Any) -> None:
        self._loop = loop
        self._watch = watch
        loop.run(watch.__aenter__())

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
            change = self._loop.run(self._watch.__anext__())
        except StopAsyncIteration:
            raise StopIteration from None
        return change

    def close(self) -> None:
        """Close the iterator."""
        self._loop.run(self._watch.close())

    def restart(self) -> None:
        """Restart after Compacted."""
        self._loop.run(self._watch.restart())


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run each test that uses ``Client`` with both clients, unless it is marked ``blocking``."""
    uses_client = getattr(metafunc.module, "Client", None) is Client
    creates_client = uses_client and "Client" in _names_in(metafunc.function.__code__)
    if creates_client and metafunc.definition.get_closest_marker("blocking") is None:
        metafunc.parametrize("client_kind", ["blocking", "asyncio"], indirect=True)


def _names_in(code: CodeType) -> set[str]:
    """Return the names that a function and its nested functions use."""
    inside = [each for each in code.co_consts if isinstance(each, CodeType)]
    return set(code.co_names).union(*map(_names_in, inside))


@pytest.fixture(autouse=True)
def client_kind(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Make the test module's ``Client`` the blocking or the wrapped asyncio client."""
    if getattr(request, "param", "blocking") == "blocking":
        yield
        return
    loop = BackgroundLoop()
    monkeypatch.setattr(request.module, "Client", partial(BlockingClient, loop))
    yield
    loop.close()


class BlockingTicks(BlockingWatch):
    """An asyncio iterator over ticks with the blocking interface."""

    def __exit__(self, *exception: object) -> None:
        self._loop.run(self._watch.__aexit__(*exception))

    def report(self, exit_code: int) -> None:
        """Record the outcome of the latest tick."""
        self._loop.run(self._watch.report(exit_code))
