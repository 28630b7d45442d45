"""The clients that a node or cluster has handed out, and closes with itself."""

from __future__ import annotations

import weakref
from typing import TYPE_CHECKING, Any

from anchor.client import Client, internal
from anchor.client.config.blocking import close_all_of
from anchor.client.discovery.blocking import close_registrations
from anchor.client.discovery.manager import WAIT_SECONDS

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.client import aio
    from anchor.client.core.operations import Operations
    from anchor.client.core.watch_resume import ResumingWatch
    from anchor.client.http.pool import ConnectionPool


class Clients:
    """Creates clients for URLs. With an explicit scheme, no default credentials apply."""

    def __init__(self, urls: Sequence[str]) -> None:
        self._urls = urls
        self._open: dict[ConnectionPool, Client | aio.Client] = {}
        self._pools: weakref.WeakSet[ConnectionPool] = weakref.WeakSet()  # also of closed clients
        self._watches: weakref.WeakSet[ResumingWatch] = weakref.WeakSet()

    def blocking(self, options: dict[str, Any]) -> Client:
        client = Client(self._urls, **options)
        self._add(internal.operations_of(client), client)
        return client

    def asynchronous(self, options: dict[str, Any]) -> aio.Client:
        from anchor.client import aio  # noqa: PLC0415 - importing asyncio is slow

        client = aio.Client(self._urls, **options)
        self._add(client, client)
        return client

    def _add(self, operations: Operations[Any], client: Client | aio.Client) -> None:
        pool = internal.pool_of(operations)
        internal.track_watches(operations, self._watches.add)
        for each in list(self._open):
            if each.is_closed:
                self._open.pop(each, None)
        self._open[pool] = client
        self._pools.add(pool)

    def close(self, *, deletes_sessions: bool) -> None:
        """Disconnect all clients for good, so that a leftover thread cannot reach a later test.

        The sessions of asyncio clients always remain, because no event loop may be running.
        """
        clients, self._open = self._open, {}
        for client in clients.values():
            if isinstance(client, Client):
                # Configurations and registrations have their own connections and threads.
                close_all_of(internal.operations_of(client))
                seconds = WAIT_SECONDS if deletes_sessions else 0.0
                close_registrations(internal.operations_of(client), "the test ended", seconds)
                if deletes_sessions:
                    client.close()
        for pool in list(self._pools):
            pool.disable("this client was closed together with its node or test")
        self._pools.clear()
        for watch in list(self._watches):
            watch.close()
        self._watches.clear()
