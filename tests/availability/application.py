"""An application that uses both Python clients with their defaults, in any version of anchor.

    python application.py PREFIX START=ENDPOINTS...

Every activity has its own client, so that none learns of a fault from another. It prints its name,
such as ``put/asyncio/START``, after each success, and its name and the error after a failure.
It also prints its name after the pause that follows a success, so that the pause adds to no gap.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
import time
from collections.abc import Awaitable, Callable

from anchor.client import Client, ClientError, aio

WATCHED = "probes/"
PAUSE_SECONDS, HOLD_SECONDS = 0.5, 0.8


def report(line: str) -> None:
    """Print a line in one piece."""
    os.write(1, f"{line}\n".encode())


def _put(client: Client, name: str, key: str) -> None:
    client.put(key, "value")
    report(name)
    time.sleep(PAUSE_SECONDS)
    report(name)


def _watch(client: Client, name: str, _key: str) -> None:
    with client.watch(prefix=WATCHED) as changes:
        for _ in changes:
            report(name)


def _config(client: Client, name: str, _key: str) -> None:
    with client.config(WATCHED, on_change=lambda _: report(name)):
        threading.Event().wait()


def _lock(client: Client, name: str, key: str) -> None:
    with client.lock(key):
        report(name)
        time.sleep(HOLD_SECONDS)
        report(name)


async def _async_put(client: aio.Client, name: str, key: str) -> None:
    await client.put(key, "value")
    report(name)
    await asyncio.sleep(PAUSE_SECONDS)
    report(name)


async def _async_watch(client: aio.Client, name: str, _key: str) -> None:
    async with client.watch(prefix=WATCHED) as changes:
        async for _ in changes:
            report(name)


async def _async_config(client: aio.Client, name: str, _key: str) -> None:
    async with client.config(WATCHED, on_change=lambda _: report(name)):
        await asyncio.Event().wait()


async def _async_lock(client: aio.Client, name: str, key: str) -> None:
    async with client.lock(key):
        report(name)
        await asyncio.sleep(HOLD_SECONDS)
        report(name)


ACTIVITIES = (
    ("put", _put, _async_put),
    ("watch", _watch, _async_watch),
    ("config", _config, _async_config),
    ("lock", _lock, _async_lock),
    ("lock", _lock, _async_lock),  # two clients take turns, so that one is always waiting
)


def _repeat(activity: Callable[..., None], endpoints: str, prefix: str, name: str) -> None:
    client = Client(endpoints)
    while True:
        try:
            activity(client, name, prefix + name)
        except ClientError as error:
            report(f"{name} {error!r}")
            time.sleep(PAUSE_SECONDS)


async def _async_repeat(
    activity: Callable[..., Awaitable[None]], endpoints: str, prefix: str, name: str
) -> None:
    client = aio.Client(endpoints)
    while True:
        try:
            await activity(client, name, prefix + name)
        except ClientError as error:
            report(f"{name} {error!r}")
            await asyncio.sleep(PAUSE_SECONDS)


async def main(prefix: str, *starts: str) -> None:
    """Run all activities until the process is killed."""
    tasks = []
    for start, endpoints in (each.split("=") for each in starts):
        for kind, blocking, coroutine in ACTIVITIES:
            arguments = blocking, endpoints, prefix, f"{kind}/blocking/{start}"
            threading.Thread(target=_repeat, args=arguments, daemon=True).start()
            tasks.append(_async_repeat(coroutine, endpoints, prefix, f"{kind}/asyncio/{start}"))
    await asyncio.gather(*tasks)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
