"""A FastAPI service with live settings, a migration, a leader, a scheduled job and discovery.

It needs Python 3.15. ``anchor.pyz help python`` explains it, and shows how to store its settings.
Start each instance with the address at which the others reach it::

    python shop.py 127.0.0.1 8080
"""

import asyncio
import logging
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import datetime

import uvicorn
from fastapi import FastAPI
from pydantic import BaseModel, PositiveInt, SecretStr

from anchor.client.aio import Client

log = logging.getLogger("shop")


class Database(BaseModel):
    """The keys below ``db/``."""

    pool: PositiveInt
    password: SecretStr


class Settings(BaseModel):
    """The keys below ``common/`` and ``prod/shop/``."""

    db: Database
    greeting: str = "hello"
    cleanup_seconds: PositiveInt = 60  # read only at the start


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Load the settings and migrate the database, before the first request."""
    async with (
        Client() as client,
        client.config(
            ["common/", "prod/shop/"], parse=Settings.model_validate, report="rollouts/shop"
        ) as live,
        client.service("shop") as shops,
    ):
        async with client.lock("shop/migration", cancel=True) as lock:
            await migrate(live.value.db, lock.token)
        app.state.client, app.state.live, app.state.shops = client, live, shops
        yield


app = FastAPI(lifespan=lifespan)


@app.get("/")
async def index() -> dict[str, object]:
    """Show the current settings and instances. Neither read waits for the network."""
    settings: Settings = app.state.live.value
    addresses = [each.address for each in app.state.shops.instances]
    return {"greeting": settings.greeting, "pool": settings.db.pool, "instances": addresses}


async def lead(client: Client, address: str) -> None:
    """Relay the orders while this instance is the leader."""
    while True:
        try:
            async with client.election("shop/leader").campaign(address, cancel=True) as leading:
                await relay_orders(leading.token)
        except Exception:  # LockLost, a long outage, or a failure of the work
            log.exception("not leading; campaigning again")
            await asyncio.sleep(1)


async def schedule(client: Client, seconds: int) -> None:
    """Clean up at each scheduled time that this instance claims."""
    async with client.ticks("jobs/shop-cleanup", every=seconds) as ticks:
        async for tick in ticks:
            try:
                await clean_up(tick.time)
            except Exception:
                log.exception("the cleanup failed")
                await ticks.report(1)


class Server(uvicorn.Server):
    """uvicorn runs ``main_loop`` from when it listens until it receives a signal to stop."""

    async def main_loop(self) -> None:
        client, address = app.state.client, f"{self.config.host}:{self.config.port}"
        async with client.register("shop", address), asyncio.TaskGroup() as tasks:
            tasks.create_task(lead(client, address))
            tasks.create_task(schedule(client, app.state.live.value.cleanup_seconds))
            await super().main_loop()
            tasks.cancel()  # type: ignore[attr-defined]  # new in Python 3.15


async def migrate(db: Database, token: int) -> None:
    """Stand in for a migration that skips the steps which are already applied."""
    log.info("migrating with token %d and a password of %d characters", token, len(db.password))


async def relay_orders(token: int) -> None:
    """Stand in for continuous work that only one instance may do."""
    log.info("leading with token %d", token)
    await asyncio.Event().wait()


async def clean_up(until: datetime) -> None:
    """Stand in for a periodic job."""
    log.info("cleaning up until %s", until)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    host, port = sys.argv[1:]
    # The lame duck keeps serving after the registration has ended, until the callers have noticed.
    Server(uvicorn.Config(app, host, int(port), timeout_lame_duck=3)).run()
