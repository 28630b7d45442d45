"""The blocking ``Client``, for threads and greenlets."""

from __future__ import annotations

import functools
import math
import time
from functools import partial
from typing import TYPE_CHECKING, Any, Concatenate

from anchor.client.config.blocking import Config
from anchor.client.config.guard import Decryptor, Guard
from anchor.client.core.callbacks import reject_async, synchronous
from anchor.client.core.operations import TIMEOUT_SECONDS
from anchor.client.discovery.blocking import (
    FloorService,
    Registration,
    Service,
    close_registrations,
)
from anchor.client.factories import Factories
from anchor.client.http.credentials import find_credentials
from anchor.client.http.endpoints import FROM_ENVIRONMENT, parse_endpoints, variable_of
from anchor.client.http.pool import ConnectionPool
from anchor.client.iterators import History, Items, Ticks, Watch
from anchor.client.lock import Election, Lock
from anchor.client.sync_io import Closing, as_async_sleep, connect, connect_async, run_sync
from anchor.conventions.defaults import INSTANCE_TTL_SECONDS, SERVICES_PREFIX

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterable, Mapping

    from anchor.client.config.snapshot import ConfigSnapshot, ConfigUpdate
    from anchor.client.entries import Difference, HistoryChange  # noqa: F401 - in a quoted base class
    from anchor.client.errors import ClientError
    from anchor.client.http.credentials import StrPath
    from anchor.conventions.instances import Instance


class _Operations(
    Factories[
        "Watch",
        "Items",
        "History[HistoryChange]",
        "History[Difference]",
        "Lock",
        "Election",
        "Ticks",
    ]
):
    """The calls of the blocking client, before ``Client`` makes its coroutines block."""

    _adapt_callback = staticmethod(synchronous)
    _make_items = Items
    _make_log = History
    _make_diff = History
    _make_lock = Lock
    _make_election = Election
    _make_ticks = Ticks

    has_registered = False


def _sleep(seconds: float) -> None:
    time.sleep(seconds)  # looked up at call time, in case gevent patched it


def _delegated[**P, T](
    method: Callable[Concatenate[_Operations, P], T],
) -> Callable[Concatenate[Client, P], T]:
    """Turn a method of ``Operations`` into a ``Client`` method with the same signature."""

    @functools.wraps(method)
    def call(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return method(client._operations, *args, **kwargs)  # noqa: SLF001 - becomes a method of Client

    return call


def _blocking[**P, T](
    method: Callable[Concatenate[_Operations, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Client, P], T]:
    """Turn a coroutine method of ``Operations`` into a blocking ``Client`` method."""

    @functools.wraps(method)
    def call(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return run_sync(method(client._operations, *args, **kwargs))  # noqa: SLF001 - becomes a method of Client

    return call


class Client(Closing):
    """A client that uses any node of a cluster. :mod:`anchor.client` lists its guarantees.

    ``endpoints`` are HTTP addresses: ``"host1:8001,host2:8001"`` or an iterable. The default is
    ``$ANCHOR_ENDPOINTS``, or else ``localhost:8001``. ``timeout`` limits a whole call, including
    retries, in seconds. ``patience`` is a shorter limit that applies while no endpoint accepts a
    connection. ``sessions=False`` suits a program that writes once and exits, because it opens no
    session. Tests can replace ``sleep``.

    ``ca`` is the CA certificate file for verifying nodes. The client authenticates with ``token``,
    ``token_file``, the output of the shell command ``token_command``, or a client certificate in
    ``cert`` and ``key``. See :mod:`anchor.client.http.credentials` for the defaults.
    """

    def __init__(  # noqa: PLR0913 - the client's options
        self,
        endpoints: str | Iterable[str] = FROM_ENVIRONMENT,
        *,
        timeout: float = TIMEOUT_SECONDS,
        patience: float = math.inf,
        sessions: bool = True,
        sleep: Callable[[float], None] = _sleep,
        ca: StrPath | None = None,
        cert: StrPath | None = None,
        key: StrPath | None = None,
        token: str | None = None,
        token_file: StrPath | None = None,
        token_command: str | None = None,
    ) -> None:
        if sleep is not _sleep:
            reject_async(sleep)
        tokens = {"token": token, "token_file": token_file, "token_command": token_command}
        options = {"ca": ca, "cert": cert, "key": key, **tokens}
        resolved, credentials = find_credentials(parse_endpoints(endpoints), options)
        self._credentials = credentials
        self.connect = partial(connect, credentials=credentials)
        self._operations = _Operations(
            resolved,
            timeout=timeout,
            patience=patience,
            sessions=sessions,
            sleep=as_async_sleep(sleep),
            connections=ConnectionPool(partial(connect_async, credentials=credentials)),
            credentials=credentials,
            make_watch=Watch,
            variable=variable_of(endpoints),
        )

    @property
    def endpoints(self) -> tuple[str, ...]:
        """The endpoints with which the client was created."""
        return self._operations.endpoints

    @property
    def timeout(self) -> float:
        """The default timeout of a call, in seconds."""
        return self._operations.timeout

    @timeout.setter
    def timeout(self, seconds: float) -> None:
        self._operations.timeout = seconds

    @property
    def patience(self) -> float:
        """The timeout that applies while no endpoint accepts a connection, in seconds."""
        return self._operations.patience

    @patience.setter
    def patience(self, seconds: float) -> None:
        self._operations.patience = seconds

    def config[K: (str, bytes), V = None](  # noqa: PLR0913 - the options and two callbacks
        self,
        prefix: K | list[K] | tuple[K, ...],
        *,
        parse: Callable[[dict[str, Any]], V] | None = None,
        report: str | None = None,
        on_change: Callable[[ConfigUpdate[K, V]], object] | None = None,
        on_error: Callable[[ClientError], object] | None = None,
        validate: Callable[[ConfigSnapshot[K]], object] | None = None,
        cache: StrPath | None = None,
        consistency: str | None = None,
        identity: StrPath | None = None,
    ) -> Config[K, V]:
        """Load the keys below a prefix into a read-only mapping that keeps itself current.

        Its keys lack the prefix, and its values are bytes. Several prefixes are read at one
        revision, and a later one wins. ``on_change`` is called after later changes, and
        ``on_error`` when updates are interrupted, both from a background thread. Raises
        ClientError if the keys cannot be loaded.

        ``parse`` gets the keys as nested dictionaries of text, and its result becomes ``value``. A
        snapshot never becomes visible if ``parse`` or ``validate`` raises, or ``validate`` returns
        False. The file ``cache`` keeps the last good one for a start during an outage. With
        ``consistency="stale"``, the first keys come from a single node if there is no quorum.

        ``report`` names a rollout, such as ``rollouts/shop``, in which this process records what it
        has accepted or rejected. A failure to do so is only logged.

        Encrypted values are decrypted with the file ``identity``, or that in ``ANCHOR_IDENTITY``.
        If that fails, the error is a DecryptionError, and the snapshot never becomes visible.
        """
        reject_async(validate)
        guard = Guard(
            prefix,
            Decryptor(identity),
            validate=validate,
            parse=parse,
            report=report,
            cache=cache,
            consistency=consistency,
        )
        return Config(self._operations, self._credentials, prefix, on_change, on_error, guard)

    def register(  # noqa: PLR0913 - the registration's options
        self,
        service: str,
        address: str,
        *,
        meta: Mapping[str, str] | None = None,
        ttl: float = INSTANCE_TTL_SECONDS,
        prefix: str = SERVICES_PREFIX,
        healthy: bool = True,
        on_error: Callable[[ClientError], object] | None = None,
    ) -> Registration:
        """Register ``HOST:PORT`` as an instance of a service, until the result is closed.

        The key exists while the instance is healthy, and expires ``ttl`` seconds after the process
        dies. This call waits up to 2 s for it, and never raises ClientError: background threads
        retry, restore a lost key, and call ``on_error`` once for each kind of failure. The user
        must be allowed to read and write the key.
        """
        reject_async(on_error)
        on_error = synchronous(on_error)
        registration = Registration(service, address, meta, ttl, prefix, healthy, on_error)
        self._operations.has_registered = True
        return registration._start(self._operations, self._credentials)  # noqa: SLF001 - not for applications

    def service(  # noqa: PLR0913 - the options and two callbacks
        self,
        name: str,
        *,
        prefix: str = SERVICES_PREFIX,
        min_healthy: float | str | None = None,
        on_change: Callable[[tuple[Instance, ...]], object] | None = None,
        on_error: Callable[[ClientError], object] | None = None,
        consistency: str | None = None,
    ) -> Service:
        """Load a service's instances into a view that keeps itself current, as ``config`` does.

        ``on_change`` is called with the instances after later changes. Malformed values are logged
        and skipped. Raises ClientError if the keys cannot be loaded.

        While less than the share ``min_healthy`` (``"50%"`` or 0.5) is healthy, the instances that
        failed or were lost most recently stay listed, up to that share.
        """
        reject_async(on_change)
        open_config = partial(self.config, consistency=consistency)
        arguments = open_config, name, prefix, synchronous(on_change), on_error
        if min_healthy is None:
            return Service(*arguments)
        return FloorService(self._operations, min_healthy, *arguments)

    def close(self) -> None:
        """Close the registrations, delete the sessions and close idle connections.

        That takes a few seconds at most. The client remains usable, but no longer keeps sessions
        or connections.
        """
        try:
            if self._operations.has_registered:
                close_registrations(self._operations, "the client was closed")
        finally:
            run_sync(self._operations.close())

    get = _blocking(_Operations.get)
    entry = _blocking(_Operations.entry)
    keys = _blocking(_Operations.keys)
    revision_at = _blocking(_Operations.revision_at)
    put = _blocking(_Operations.put)
    put_if = _blocking(_Operations.put_if)
    delete = _blocking(_Operations.delete)
    delete_if = _blocking(_Operations.delete_if)
    delete_prefix = _blocking(_Operations.delete_prefix)
    txn = _blocking(_Operations.txn)
    txn_json = _blocking(_Operations.txn_json)
    load = _blocking(_Operations.load)

    watch = _delegated(_Operations.watch)
    items = _delegated(_Operations.items)
    log = _delegated(_Operations.log)
    diff = _delegated(_Operations.diff)
    lock = _delegated(_Operations.lock)
    semaphore = _delegated(_Operations.semaphore)
    election = _delegated(_Operations.election)
    ticks = _delegated(_Operations.ticks)

    status = _blocking(_Operations.status)
    ping = _blocking(_Operations.ping)
    why_not_ready = _blocking(_Operations.why_not_ready)
    events = _blocking(_Operations.events)
    members = _blocking(_Operations.members)
    join = _blocking(_Operations.join)
    remove = _blocking(_Operations.remove)
    promote = _blocking(_Operations.promote)
    replace_members = _blocking(_Operations.replace_members)
    leader = _blocking(_Operations.leader)
    transfer_leadership = _blocking(_Operations.transfer_leadership)
    administer = _blocking(_Operations.administer)

    _call = _blocking(_Operations._call)  # noqa: SLF001 - lets subclasses send other requests
