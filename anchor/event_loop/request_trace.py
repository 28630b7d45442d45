"""Accounts for the time of one client request: see :mod:`anchor.node.recorders.slow_requests`.

Code that blocks a request's greenlet says what it waits for, with :class:`Queueing` or
:class:`Sending`. The time that remains is the request's own work, which counts as ``apply``.
"""

from __future__ import annotations

from contextvars import ContextVar, copy_context
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple, Protocol

import gevent

if TYPE_CHECKING:
    from collections.abc import Callable

type WaitStages = tuple[float, float, float]
"""The seconds of replication, disk and apply in one wait for the store. The rest is queueing."""

# A younger request is probably fast, so its waits are not split yet.
_SPLIT_AFTER_SECONDS = 0.05


class Stages(NamedTuple):
    """The seconds that a request spent in each stage."""

    queueing: float
    replication: float
    disk: float
    apply: float
    sending: float


class StoreWait(Protocol):
    """A completed wait for the store: a ``PendingRequest``."""

    started_at: float

    def stages(self) -> WaitStages:
        """Split the wait. This is accurate only soon after it has ended."""


class Delivery:
    """Describes the store request whose callback is running, so that callbacks need no argument."""

    __slots__ = ("completion", "lookup_seconds")

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        """Record that no callback is running."""
        self.completion: tuple[object, object, StoreWait | None, object] | None = None
        self.lookup_seconds = 0.0


delivery = Delivery()


class Trace:
    """The times of one request, on the monotonic clock, and its key or key range if known."""

    __slots__ = ("_split", "_waits", "key", "range_end", "sending", "started_at", "waited")

    def __init__(self, started_at: float) -> None:
        self.started_at = started_at
        self.waited = 0.0  # seconds in queues and for the store
        self.sending = 0.0  # seconds for the client
        self.key = self.range_end = b""
        self._waits: list[StoreWait] = []
        self._split: WaitStages = (0.0, 0.0, 0.0)  # of the waits that have left that list

    @classmethod
    def of_callback(cls, started_at: float, sending: float = 0.0) -> Trace:
        """Return the trace of a request that has had no greenlet so far. Call it in a callback."""
        trace, now = current_trace.get() or cls(started_at), monotonic()  # see ``ensure_trace``
        trace.started_at = started_at
        trace.waited, trace.sending = now - started_at - sending, sending
        trace.add_delivery(now)
        return trace

    def add_delivery(self, now: float, *, is_last: bool = False) -> None:
        """Add the wait of the store request whose callback is running. ``waited`` includes it.

        The last wait of a request is split only if ``stages`` is called, which must happen at once.
        """
        if delivery.completion is None:
            return
        request, _, wait, _ = delivery.completion
        if not self.key:
            self.key = _key_of(request)
        if delivery.lookup_seconds:
            replication, disk, apply = self._split
            self._split = replication, disk, apply + delivery.lookup_seconds
        if wait is not None:
            self._waits.append(wait)
            if now - self.started_at > _SPLIT_AFTER_SECONDS and not is_last:
                self._split_waits()

    def _split_waits(self) -> None:
        parts = [self._split, *(wait.stages() for wait in self._waits)]
        replication, disk, apply = map(sum, zip(*parts, strict=True))
        self._split, self._waits = (replication, disk, apply), []

    def stages(self, total: float) -> Stages:
        """Split the request's total seconds. Where waits overlap, the store's are counted."""
        self._split_waits()
        in_store = sum(self._split)
        scale = total / in_store if in_store > total else 1.0
        replication, disk, apply = (seconds * scale for seconds in self._split)
        rest = max(0.0, total - in_store)
        queueing = min(rest, max(0.0, self.waited - in_store))
        sending = min(rest - queueing, self.sending)
        return Stages(queueing, replication, disk, apply + rest - queueing - sending, sending)


def _key_of(request: object) -> bytes:
    """Return the key of a read or write, or the lowest key that a transaction writes."""
    key: bytes = getattr(request, "key", None) or min(getattr(request, "keys", None) or (b"",))
    return key


current_trace: ContextVar[Trace | None] = ContextVar("trace", default=None)
"""The trace of the request that is being served. The event loop's own context has none."""

stream_reporter: ContextVar[Callable[[Trace, int], None] | None] = ContextVar(
    "stream_reporter", default=None
)
"""In a gRPC stream, takes the trace and the status code of one request that the stream carried."""


def ensure_trace() -> None:
    """Trace the greenlet that continues a callback's request, for ``Trace.of_callback``."""
    if current_trace.get() is None:
        current_trace.set(Trace(monotonic()))


def note_keys(key: bytes, range_end: bytes) -> None:
    """Name the key, or the etcd-style range, of the current request."""
    if (trace := current_trace.get()) is not None:
        trace.key, trace.range_end = key, range_end


class Queueing:
    """A block in which the current request waits for its turn. Such blocks may be nested."""

    __slots__ = ("_offset", "_trace")

    def __enter__(self) -> None:
        self._trace = trace = current_trace.get()
        if trace is not None:
            self._offset = trace.waited - monotonic()

    def __exit__(self, *_: object) -> None:
        if (trace := self._trace) is not None:
            trace.waited = max(trace.waited, self._offset + monotonic())


class Sending:
    """A block in which the current request waits for its client to send or to read."""

    __slots__ = ("_began_at", "_trace")

    def __enter__(self) -> None:
        self._trace, self._began_at = current_trace.get(), monotonic()

    def __exit__(self, *_: object) -> None:
        if self._trace is not None:
            self._trace.sending += monotonic() - self._began_at


class Requester(Protocol):
    """The gRPC call or the HTTP connection that a request came from."""

    @property
    def connection_id(self) -> int:
        """A number that is the same for all requests of one connection."""

    def has_cancelled(self, *, others_wait: bool) -> bool:
        """Return whether the client gave up. An uncertain sign counts only if ``others_wait``."""


current_requester: ContextVar[Requester | None] = ContextVar("requester", default=None)

client_address: ContextVar[str] = ContextVar("client_address", default="")
"""The IP address of the client whose request is being served."""

current_message: ContextVar[str] = ContextVar("message", default="")
"""The message that the client has attached to this request, for the history."""

long_wait_listener: ContextVar[Callable[[], None] | None] = ContextVar("long_wait", default=None)


def note_long_wait() -> None:
    """Report that the current request waits for an event, so that others are admitted instead."""
    if (listener := long_wait_listener.get()) is not None:
        listener()


def spawn_with_context[T](
    function: Callable[..., T], *arguments: object
) -> gevent.Greenlet[..., T]:
    """Spawn a greenlet with a copy of the context variables, such as the authenticated user.

    ``gevent.spawn`` starts with an empty context.
    """
    return gevent.spawn(copy_context().run, function, *arguments)
