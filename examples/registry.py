"""A service registry: register instances, list them, and watch them change.

    python examples/registry.py localhost:8001,localhost:8002 register web 10.0.0.7:80
    python examples/registry.py localhost:8001,localhost:8002 instances web
    python examples/registry.py localhost:8001,localhost:8002 follow web db

An instance renews its registration every 5 seconds and expires 15 seconds after the last renewal.
The first two commands use the blocking client. The third uses the asyncio client to watch several
services at once.
"""

import asyncio
import sys
import time
from collections.abc import AsyncIterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))  # to run it from a checkout

from anchor.client import Client, aio

TTL_SECONDS = 15.0


def register(client: Client, service: str, address: str) -> None:
    """Register an instance for the next 15 seconds."""
    client.put(f"services/{service}/{address}", "", ttl=TTL_SECONDS)


def instances(client: Client, service: str) -> list[str]:
    """Return the addresses of the registered instances (the first page only)."""
    prefix = f"services/{service}/"
    return [entry.key.decode().removeprefix(prefix) for entry in client.keys(prefix).entries]


async def follow(client: aio.Client, service: str) -> AsyncIterator[set[str]]:
    """Yield the registered addresses now and after every change."""
    prefix = f"services/{service}/"
    async with client.watch(prefix=prefix) as changes:
        page = await client.keys(prefix, revision=changes.revision)
        addresses = {entry.key.decode().removeprefix(prefix) for entry in page.entries}
        yield set(addresses)
        async for change in changes:
            address = change.key.decode().removeprefix(prefix)
            if (address in addresses) is (change.value is None):  # otherwise only a renewal
                addresses ^= {address}
                yield set(addresses)


async def print_all(endpoints: str, services: list[str]) -> None:
    """Watch several services at once, until Ctrl-C."""

    async def print_one(service: str) -> None:
        async for addresses in follow(client, service):
            print(f"{service}: {', '.join(sorted(addresses)) or 'none'}", flush=True)

    async with aio.Client(endpoints) as client, asyncio.TaskGroup() as tasks:
        for service in services:
            tasks.create_task(print_one(service))


def main(endpoints: str, command: str, *words: str) -> None:
    """Run the command."""
    if command == "follow":
        asyncio.run(print_all(endpoints, list(words)))
        return
    with Client(endpoints) as client:
        if command == "instances":
            print("\n".join(instances(client, *words)))
        while command == "register":
            register(client, *words)
            time.sleep(TTL_SECONDS / 3)


if __name__ == "__main__":
    if len(sys.argv) < 4 or sys.argv[2] not in {"register", "instances", "follow"}:
        sys.exit(__doc__)
    try:
        main(*sys.argv[1:])
    except KeyboardInterrupt:
        sys.exit(0)
