"""The blocking ``Client``, for threads and greenlets."""

from __future__ import annotations

import functools
import math
import time
from functools import partial
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Self, TypeAlias, TypeVar

from anchor.client.connections import Connections
from anchor.client.core.credentials import find_credentials
from anchor.client.core.lock_protocol import TTL_SECONDS as LOCK_TTL_SECONDS
from anchor.client.core.operations import TIMEOUT_SECONDS, Asking
from anchor.client.endpoints import parse_endpoints
from anchor.client.lock import Election, Lock
from anchor.client.sync_io import at_once, connect, connected, sleeping
from anchor.client.watch import Watch

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterable
    from types import TracebackType

    from anchor.client.core.credentials import StrPath

P = ParamSpec("P")
T = TypeVar("T")

_Asking: TypeAlias = Asking[Watch]


def _sleep(seconds: float) -> None:
    time.sleep(seconds)  # looked up at call time, in case gevent patched it


def _same(ask: Callable[Concatenate[_Asking, P], T]) -> Callable[Concatenate[Client, P], T]:
    """Turn a method of ``Operations`` into a ``Client`` method with the same signature."""

    @functools.wraps(ask)
    def call(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return ask(client._asking, *args, **kwargs)  # noqa: SLF001 - becomes a method of Client

    return call


def _blocking(
    ask: Callable[Concatenate[_Asking, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Client, P], T]:
    """Turn a coroutine method of ``Operations`` into a blocking ``Client`` method."""

    @functools.wraps(ask)
    def call(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return at_once(ask(client._asking, *args, **kwargs))  # noqa: SLF001 - becomes a method of Client

    return call


class Client:
    """A client that uses any node of a cluster. :mod:`anchor.client` lists its guarantees.

    ``endpoints`` are HTTP addresses: ``"host1:8001,host2:8001"`` or an iterable. ``timeout`` limits
    a whole call, including retries, in seconds. ``patience`` is a shorter limit that applies while
    no endpoint accepts a connection. ``sessions=False`` suits a program that writes once and exits,
    because it opens no session. Tests can replace ``sleep``.

    ``ca`` is the CA certificate file for verifying nodes. The client authenticates with ``token``,
    ``token_file``, or a client certificate in ``cert`` and ``key``. See
    :mod:`anchor.client.core.credentials` for the defaults.
    """

    def __init__(  # noqa: PLR0913 - the client's options
        self,
        endpoints: str | Iterable[str],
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
    ) -> None:
        given = {"ca": ca, "cert": cert, "key": key, "token": token, "token_file": token_file}
        named, credentials = find_credentials(parse_endpoints(endpoints), given)
        self.connect = partial(connect, credentials=credentials)
        self._asking = Asking(
            named,
            timeout=timeout,
            patience=patience,
            sessions=sessions,
            sleep=sleeping(sleep),
            connections=Connections(partial(connected, credentials=credentials)),
            credentials=credentials,
            watch_of=Watch,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    @property
    def endpoints(self) -> tuple[str, ...]:
        """The endpoints passed to the constructor."""
        return self._asking.endpoints

    @property
    def timeout(self) -> float:
        """The default timeout of a call, in seconds."""
        return self._asking.timeout

    @timeout.setter
    def timeout(self, seconds: float) -> None:
        self._asking.timeout = seconds

    @property
    def patience(self) -> float:
        """The timeout that applies while no endpoint accepts a connection, in seconds."""
        return self._asking.patience

    @patience.setter
    def patience(self, seconds: float) -> None:
        self._asking.patience = seconds

    def lock(
        self,
        name: str | bytes,
        *,
        wait: float | None = None,
        ttl: float = LOCK_TTL_SECONDS,
        value: str | bytes | None = None,
        on_lost: Callable[[], None] | None = None,
    ) -> Lock:
        """Return a lock, to be acquired with ``with`` or ``acquire``.

        Acquiring raises Locked after ``wait`` seconds; by default it waits indefinitely. If the
        holder dies, the lock is released after ``ttl`` seconds. ``value`` identifies the holder to
        other clients. ``on_lost`` is called from a background thread if the lock is lost.
        """
        return Lock(self._asking.holding(name, value, ttl), wait, on_lost)

    def election(self, name: str | bytes, *, ttl: float = LOCK_TTL_SECONDS) -> Election:
        """Return an election. The winner leads until it resigns or is dead for ``ttl`` seconds."""
        return Election(self._asking, name, ttl)

    close = _blocking(_Asking.close)

    get = _blocking(_Asking.get)
    entry = _blocking(_Asking.entry)
    keys = _blocking(_Asking.keys)
    put = _blocking(_Asking.put)
    put_if = _blocking(_Asking.put_if)
    delete = _blocking(_Asking.delete)
    delete_if = _blocking(_Asking.delete_if)
    delete_prefix = _blocking(_Asking.delete_prefix)
    txn = _blocking(_Asking.txn)
    txn_json = _blocking(_Asking.txn_json)
    watch = _same(_Asking.watch)
    load = _blocking(_Asking.load)

    status = _blocking(_Asking.status)
    see_that_it_works = _blocking(_Asking.see_that_it_works)
    why_not_ready = _blocking(_Asking.why_not_ready)
    events = _blocking(_Asking.events)
    members = _blocking(_Asking.members)
    join = _blocking(_Asking.join)
    remove = _blocking(_Asking.remove)
    promote = _blocking(_Asking.promote)
    replace_members = _blocking(_Asking.replace_members)
    leader = _blocking(_Asking.leader)
    transfer_leadership = _blocking(_Asking.transfer_leadership)
    administer = _blocking(_Asking.administer)

    _call = _blocking(_Asking._call)  # noqa: SLF001 - lets subclasses send other requests
