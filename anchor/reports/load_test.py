"""The load test behind ``anchor.pyz bench`` and ``POST /bench``.

1. Make a :class:`Plan`. A node does that, because it knows how much room the cluster has.
2. Create a :class:`Benchmark` with a :class:`Target`, which sends the requests:
   over the network in the command line, and within the process on a node.
3. Call ``start``, then ``wait`` and ``progress`` until it has finished, and then ``result``.

:mod:`anchor.reports.bench` formats the result.
"""

from __future__ import annotations

import contextlib
import contextvars
import os
import threading
import time
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol
from urllib.parse import quote

from anchor.reports.latencies import Latencies

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping


MAX_CLIENTS = 256
MIN_DURATION_SECONDS, MAX_DURATION_SECONDS = 0.1, 60
MAX_VALUE_BYTES = 1 << 20
MAX_IN_FLIGHT_BYTES = 16 << 20
DEFAULT_MAX_BYTES, HIGHEST_MAX_BYTES = 16 << 20, 1 << 30

PROGRESS_SECONDS = 0.2

# The keys are overwritten in turn. They are few enough to be deleted in one step with the session.
MAX_KEYS = 1000
MAX_LIVE_BYTES = 1 << 20

_CHANGE_BYTES = 140  # what the history needs for a change, besides the key and the value
# A write is stored in the log, the state and the history, and overwritten values count against the
# quota until RocksDB has compacted them.
_SPACE_DIVISOR = 8
_HISTORY_DIVISOR = 64
_MIN_WRITES = 1000


class Plan(NamedTuple):
    """What a load test does. It writes and reads only keys below ``prefix``.

    Each of its two phases lasts for ``duration_seconds``, but writing ends early at ``max_bytes``.
    ``limited_by`` names what has lowered that bound: ``quota``, ``disk`` or ``history``.
    """

    prefix: bytes
    clients: int = 16
    value_bytes: int = 100
    duration_seconds: float = 3
    consistency: str = "linearizable"
    max_bytes: int = DEFAULT_MAX_BYTES
    limited_by: str | None = None
    may_read: bool = True

    @property
    def write_bytes(self) -> int:
        """What one write counts against ``max_bytes``: about its size in the history."""
        return len(self.key(0)) + self.value_bytes + _CHANGE_BYTES

    @property
    def max_writes(self) -> int:
        return self.max_bytes // self.write_bytes

    @property
    def keys(self) -> int:
        """The number of distinct keys."""
        return max(1, min(MAX_KEYS, MAX_LIVE_BYTES // self.write_bytes, self.max_writes))

    def key(self, number: int) -> bytes:
        return b"%s%03d" % (self.prefix, number)

    def fields(self) -> dict[str, Any]:
        """Return the plan as JSON fields, except for the prefix, which needs an encoding."""
        fields = self._asdict()
        del fields["prefix"]
        return {**fields, "keys": self.keys, "max_writes": self.max_writes}

    def error(self) -> str | None:
        """Return why the parameters, each valid alone, do not fit together; None if they do."""
        if self.clients * self.value_bytes > MAX_IN_FLIGHT_BYTES:
            return (
                f"{self.clients} clients with values of {self.value_bytes} bytes would send more "
                f"than {MAX_IN_FLIGHT_BYTES >> 20} MiB at once; use at most "
                f"{MAX_IN_FLIGHT_BYTES // self.value_bytes} clients, or smaller values"
            )
        if not self.max_writes:
            return (
                f"a limit of {self.max_bytes} bytes allows no write, which counts as "
                f"{self.write_bytes} bytes; raise the limit"
            )
        return None


def unused_prefix(parent: bytes) -> bytes:
    """Return a random prefix below ``parent``, so that a test meets no key of anyone else."""
    return b"%sanchor-bench-%s/" % (parent, os.urandom(6).hex().encode())


def within_room(plan: Plan, rooms: Iterable[Mapping[str, Any]], *, spares_history: bool) -> Plan:
    """Lower ``max_bytes`` to what every member has room for. It may then allow no write.

    ``rooms`` are the members' reports; see :mod:`anchor.diagnostics.bench_capacity`.
    """
    limits = []
    for room in rooms:
        limits.append((_share(room["disk_bytes"], _SPACE_DIVISOR), "disk"))
        if room["quota_bytes"] is not None:
            limits.append((_share(room["quota_bytes"], _SPACE_DIVISOR), "quota"))
        if spares_history:
            history_bytes = room["history_bytes"] // _HISTORY_DIVISOR
            limits.append((max(history_bytes, plan.write_bytes), "history"))
        if spares_history and room["revisions"] is not None:
            limits.append((max(_MIN_WRITES, room["revisions"] // 2) * plan.write_bytes, "history"))
    max_bytes, limited_by = min(limits, default=(plan.max_bytes, ""))
    if max_bytes >= plan.max_bytes:
        return plan
    return plan._replace(max_bytes=max_bytes, limited_by=limited_by)


def _share(room_bytes: int, divisor: int) -> int:
    """Divide and round down to a power of two, since not every caller may see the exact figure."""
    return 1 << max(0, room_bytes // divisor).bit_length() >> 1


SESSION_TTL_SECONDS = 10
_RENEW_SECONDS = 2.0
_POLL_SECONDS = 0.05
_PAUSE_AFTER_ERROR_SECONDS = 0.1  # so that clients do not spin while a node is down


class RequestError(Exception):
    """A request failed. ``status`` is the HTTP status, or 0 if there was no response."""

    def __init__(self, status: int, code: str, detail: str) -> None:
        super().__init__(detail)
        self.status = status
        self.code = code

    @property
    def is_transient(self) -> bool:
        """Whether the test can go on, as during an election, rather than on a full disk."""
        return self.status == 0 or 500 <= self.status <= 504

    def fields(self) -> dict[str, str]:
        return {"code": self.code, "detail": str(self)}


class Connection(Protocol):
    """One client's connection."""

    def request(self, method: bytes, target: bytes, body: bytes) -> None:
        """Send a request below ``/kv/`` and wait for its success. Raises RequestError."""

    def close(self) -> None:
        """Release the connection."""


class Target(Protocol):
    """The cluster under test. Except in ``open_session``, a failure raises RequestError."""

    def open_session(self, ttl_seconds: int) -> str:
        """Open a session and return its id."""

    def keep_alive(self, session: str, /) -> None:
        """Renew the session."""

    def close_session(self, session: str, /) -> None:
        """Close the session, which deletes its keys."""

    def connect(self, client: int) -> Connection:
        """Return a connection for the client with this number."""


class _Phase:
    """The state of the writes or of the reads. The lock of the benchmark guards it."""

    def __init__(self, name: str, seconds: float, max_requests: float) -> None:
        self.name = name
        self.seconds = seconds
        self.max_requests = max_requests
        self.started_at = self.active_at = time.monotonic()
        self.sent = self.errors = 0
        self.last_error: RequestError | None = None
        self.latencies = Latencies()

    def figures(self) -> dict[str, Any]:
        seconds = self.active_at - self.started_at
        return {
            "requests": self.latencies.count,
            "errors": self.errors,
            "seconds": round(seconds, 3),
            "per_second": round(self.latencies.count / seconds, 1) if seconds else 0.0,
        }

    def result(self) -> dict[str, Any]:
        return {
            **self.figures(),
            "last_error": self.last_error and self.last_error.fields(),
            "latency_ms": self.latencies.summary_ms(),
            "histogram": self.latencies.histogram(),
        }


class Benchmark:
    """One run of a plan. Its threads inherit the context variables of the caller of ``start``.

    Each client is a thread, or a greenlet on a node, that sends its next request when it has the
    previous response. Every key is attached to one session, which a coordinator thread renews and
    finally closes. That deletes all keys at once, and makes a write that is still in flight fail.
    If the process dies instead, the session expires.
    """

    def __init__(self, plan: Plan, target: Target) -> None:
        self._plan = plan
        self._target = target
        self._lock = threading.Lock()
        self._finished = threading.Event()
        self._phases: dict[str, _Phase] = {}
        self._targets = [b"/kv/" + quote(plan.key(each)).encode() for each in range(plan.keys)]
        self._written: dict[bytes, None] = {}  # the targets of the keys that exist
        self._value = os.urandom(plan.value_bytes)  # compression would flatter the result
        self._session = ""
        self._renew_at = 0.0
        self._error: RequestError | None = None
        self._is_stopped = self._is_cleaned_up = False

    def start(self) -> None:
        """Open the session and start the test. Raises what ``Target.open_session`` raises."""
        self._session = self._target.open_session(SESSION_TTL_SECONDS)
        self._renew_at = time.monotonic() + _RENEW_SECONDS
        _spawn(self._run)

    @property
    def has_started(self) -> bool:
        """Whether the session is open, so that there may be keys to clean up."""
        return bool(self._session)

    def stop(self) -> None:
        """Send no more requests, and go on to the cleanup. A signal handler may call this."""
        self._is_stopped = True

    def wait(self, seconds: float | None) -> bool:
        """Wait for the end of the cleanup, and return whether it has come."""
        return self._finished.wait(seconds)

    def progress(self) -> dict[str, Any]:
        """Return the current phase, the fraction of it that is done, and its figures so far."""
        with self._lock:
            phase = next(reversed(self._phases.values()), None) or _Phase("writes", 1, 1)
            elapsed = (time.monotonic() - phase.started_at) / phase.seconds
            fraction = min(1.0, max(elapsed, phase.sent / phase.max_requests))
            return {"phase": phase.name, "fraction": round(fraction, 3), **phase.figures()}

    def result(self) -> dict[str, Any]:
        """Return the results of both phases. A phase that did not run is None."""
        with self._lock:
            phases = {name: phase.result() for name, phase in self._phases.items()}
        return {
            "writes": phases.get("writes"),
            "reads": phases.get("reads"),
            "error": self._error and self._error.fields(),
            "cleaned_up": self._is_cleaned_up,
        }

    def _run(self) -> None:
        plan = self._plan
        try:
            query = b"?session=" + self._session.encode()
            self._run_phase("writes", b"PUT", self._targets, query, plan.max_writes)
            if plan.may_read and self._written and not self._is_stopped:
                self._run_phase("reads", b"GET", list(self._written), b"", float("inf"))
        except RuntimeError as error:  # no more threads can be started
            self._fail(RequestError(0, "overloaded", f"{error}; use fewer clients"))
        finally:
            self.stop()
            try:
                with contextlib.suppress(RequestError):  # the session expires instead
                    self._target.close_session(self._session)
                    self._is_cleaned_up = True
            finally:
                self._finished.set()

    def _run_phase(
        self, name: str, method: bytes, targets: list[bytes], query: bytes, max_requests: float
    ) -> None:
        """Connect all clients first, so that no handshake counts as latency, and then run them."""
        connected, may_start = threading.Semaphore(0), threading.Event()
        phase = _Phase(name, self._plan.duration_seconds, max_requests)

        def run_client(number: int) -> None:
            try:
                connection = self._target.connect(number)
            finally:
                connected.release()
            with contextlib.closing(connection):
                may_start.wait()
                self._send_requests(phase, connection, method, targets, query)

        try:
            clients = [_spawn(run_client, number) for number in range(self._plan.clients)]
            for _ in clients:
                while not connected.acquire(timeout=_POLL_SECONDS) and not self._is_stopped:
                    self._renew_session()
            with self._lock:
                phase.started_at = phase.active_at = time.monotonic()
                self._phases[name] = phase
        finally:
            may_start.set()
        for client in clients:
            while client.is_alive() and not self._is_stopped:
                client.join(_POLL_SECONDS)
                self._renew_session()

    def _send_requests(
        self, phase: _Phase, connection: Connection, method: bytes, keys: list[bytes], query: bytes
    ) -> None:
        deadline = phase.started_at + phase.seconds
        is_write = method == b"PUT"
        body = self._value if is_write else b""
        while True:
            with self._lock:
                is_over = phase.sent >= phase.max_requests or self._is_stopped
                if is_over or (phase.sent and time.monotonic() >= deadline):
                    return
                key = keys[phase.sent % len(keys)]
                phase.sent += 1
            sent_at = time.monotonic()
            try:
                connection.request(method, key + query, body)
            except RequestError as error:
                self._record_error(phase, error)
                continue
            now = time.monotonic()
            with self._lock:
                phase.latencies.add(now - sent_at)
                phase.active_at = now
                if is_write:
                    self._written[key] = None

    def _record_error(self, phase: _Phase, error: RequestError) -> None:
        if self._is_stopped:  # the cleanup makes the requests in flight fail
            return
        with self._lock:
            phase.errors += 1
            phase.last_error = error
            phase.active_at = time.monotonic()
        if error.is_transient:
            time.sleep(_PAUSE_AFTER_ERROR_SECONDS)
        else:
            self._fail(error)

    def _renew_session(self) -> None:
        if time.monotonic() < self._renew_at:
            return
        self._renew_at = time.monotonic() + _RENEW_SECONDS
        try:
            self._target.keep_alive(self._session)
        except RequestError as error:
            if not error.is_transient:
                self._fail(error)

    def _fail(self, error: RequestError) -> None:
        self._error = self._error or error
        self.stop()


def _spawn(function: Callable[..., None], *arguments: int) -> threading.Thread:
    run = contextvars.copy_context().run
    thread = threading.Thread(target=run, args=(function, *arguments), daemon=True)
    thread.start()
    return thread
