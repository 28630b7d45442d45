"""What anchor's own tools need of a client beyond its public interface.

The command line, the agent, the dashboard and :mod:`anchor.testing` call these functions instead of
using private attributes. Applications must not use them, because any release may change them.
Every function that sends a request may raise ClientError.
"""

# ruff: noqa: SLF001 - this module is the one place that uses these attributes

from __future__ import annotations

import copy
from typing import TYPE_CHECKING, Any

from anchor.client.sync_io import run_sync

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.client.client import Client
    from anchor.client.config.blocking import Config
    from anchor.client.config.mirror import Mirror
    from anchor.client.config.snapshot import ConfigSnapshot
    from anchor.client.core.operations import Operations
    from anchor.client.core.retry import TimeBudget
    from anchor.client.core.sessions import Session
    from anchor.client.core.watch_resume import ResumingWatch
    from anchor.client.discovery.blocking import Registration
    from anchor.client.errors import Refused
    from anchor.client.http.connections import Request, Response
    from anchor.client.http.credentials import Credentials
    from anchor.client.http.pool import ConnectionPool
    from anchor.client.iterators import Ticks, Watch
    from anchor.client.lock import Lock
    from anchor.client.ticks.protocol import TickProtocol

# Requests


def call(client: Client, request: Request, timeout: float | None = None) -> Response:
    """Send a request, with retries and failover."""
    return run_sync(client._operations._call(request, timeout))


def write(client: Client, request: Request) -> Response:
    """Send a write that is applied at most once. Raises PreconditionFailed for the status 412."""
    return run_sync(client._operations._write(request, None))


def send_once(client: Client, endpoint: str, request: Request, seconds: float) -> Response:
    """Send a request to one endpoint, without retries."""
    return run_sync(client._operations._send_once(endpoint, request, seconds))


def open_session(client: Client, ttl_seconds: float, budget: TimeBudget) -> Session:
    """Open a session that the caller renews and closes."""
    return run_sync(client._operations._open_session(ttl_seconds, budget))


def may_see_state(client: Client, timeout: float | None = None) -> bool:
    """Return False if ``status`` would be denied, without causing that denial."""
    return run_sync(client._operations._may_see_state(timeout))


def read_permission(client: Client) -> Callable[[bytes], bool]:
    """Return a function that is False for the keys whose reading would be denied."""
    return run_sync(client._operations._read_permission())


# Clients


def operations_of(client: Client | Config[Any]) -> Operations[Any]:
    """Return the API calls as coroutines, for ``run_sync``."""
    return client._operations


def credentials_of(client: Client) -> Credentials | None:
    """Return the TLS settings and the token's source, if the client has any."""
    return client._credentials


def with_consistency(client: Client, consistency: str) -> Client:
    """Return a view of a client, whose reads have this consistency. It needs no ``close``."""
    view = copy.copy(client)
    view._operations = client._operations.with_consistency(consistency)
    return view


def set_next_idempotency_key(client: Client, key: str) -> None:
    """Make the next write a retry of the write with this key. An empty key has no effect."""
    client._operations._writer.next_key = key


def pool_of(operations: Operations[Any]) -> ConnectionPool:
    """Return the connections of a blocking or an asyncio client."""
    return operations._connections


def track_watches(operations: Operations[Any], on_watch: Callable[[ResumingWatch], None]) -> None:
    """Call ``on_watch`` with each watch that the application starts from now on."""
    make_watch = operations._make_watch

    def make_tracked_watch(watch: ResumingWatch) -> object:
        on_watch(watch)
        return make_watch(watch)

    operations._make_watch = make_tracked_watch


# The objects that a client returns


def check_chunks(watch: Watch, check: Callable[[bytes], None]) -> None:
    """Call ``check`` with each chunk of the watch's stream. It may raise, to limit the stream."""
    watch._source.check_chunk = check


def silenced(lock: Lock) -> Lock:
    """Make a lock neither log nor raise its loss, which the caller handles, and return it."""
    lock._reports_loss = False
    return lock


def rejection_of(lock: Lock) -> Refused | None:
    """Return the error response that ended the lock's renewals, if any."""
    return lock._protocol.rejection


def mirror_of(config: Config[Any]) -> Mirror[Any]:
    """Return the configuration's snapshots, including one that ``validate`` has rejected."""
    return config._mirror


def expiring_names(snapshot: ConfigSnapshot[bytes]) -> list[bytes]:
    """Return the names in a mirror's snapshot whose keys have a TTL or a lease."""
    leaves = snapshot._tree.leaves
    return [name for leaf in leaves for name, (_, _, expires) in leaf.items() if expires]


def set_failing(registration: Registration, reason: str, output: str) -> None:
    """Mark the instance as unhealthy. ``output`` goes only into its state record."""
    registration._set_failing(reason, output)


def set_lost(registration: Registration, reason: str) -> None:
    """Record a crash without closing the registration, so that an orderly close can retract it."""
    registration._set_failing(reason, state="lost")


def close_registration(registration: Registration, reason: str, *, is_crash: bool) -> None:
    """Close the registration. A crash is recorded as when an exception leaves its ``with``."""
    registration._has_crashed = is_crash
    registration.close(reason)


# Schedules


def tick_protocol(ticks: Ticks) -> TickProtocol:
    """Return the protocol of an iterator, through which ``cron`` reports its runs."""
    return ticks._protocol
