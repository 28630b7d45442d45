"""Dials a host name, which may resolve to several addresses or to none.

A DNS lookup occupies one of gevent's few threads, for many seconds if the name servers are down.
Concurrent lookups of one name are therefore shared, which leaves threads for snapshots and other
work.

A lookup can also take longer than a ping or a vote may. Its answer is kept, and is used when the
next lookup of that name is slow too. An outdated address does no harm, because every response
names the member that sent it.

DNS may be stale for some seconds after a node has moved, and a node may advertise an IP address
that its peers cannot reach. So the caller can supply a host at which the node was recently seen.

A missing SYN-ACK may be lost or just slow on a congested link. Attempts therefore overlap, and
the first to succeed wins.
"""

from __future__ import annotations

import socket
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import gevent
from gevent.queue import Empty, Queue
from gevent.socket import getaddrinfo
from gevent.socket import socket as Socket  # noqa: N812 - a class

from anchor.conventions.addresses import NO_ROUTE_ERRORS
from anchor.http2.grpc_framing import CallFailed, Status

if TYPE_CHECKING:
    AddressInfos = list[tuple[Any, ...]]  # results of getaddrinfo

Endpoint = tuple[int, Any]
"""An address family and a numeric socket address."""

_CONNECT_SECONDS = 1.0  # a new attempt is faster than TCP's SYN retries after 1 s and 2 s
_ROUNDS = 3  # attempts per address, ``_CONNECT_SECONDS`` apart
_LOOKUP_SECONDS = 0.25  # the DNS timeout if there is an earlier answer or an alternative host
_SLOW_LOOKUP_SECONDS = 10.0  # otherwise; a resolver asks its second name server after 5 s
_MAX_ANSWERS = 256
_IPV4_MAPPED_PREFIX = "::ffff:"  # prefix of IPv4 addresses on an IPv6 socket

_lookups: dict[tuple[str, int], tuple[gevent.Greenlet[..., str], float]] = {}
"""The lookups in progress, each with its start time."""

_answers: dict[tuple[str, int], AddressInfos] = {}  # oldest first


def connect(target: tuple[str, int], last_seen_host: str = "") -> socket.socket:
    """Connect to a host and port. Raises OSError, or CallFailed if the DNS lookup fails.

    ``last_seen_host`` is another IP address at which to try the same port.
    """
    race = _Race(_candidate_addresses(target, last_seen_host))
    try:
        return race.run()
    finally:
        race.close()


def await_first_lookup(target: tuple[str, int]) -> None:
    """Wait until a name has an address, so that a short call can follow. Raises CallFailed."""
    if target not in _answers:
        _resolve(target, _SLOW_LOOKUP_SECONDS)


class _Race:
    """Overlapping connection attempts to several addresses, any of which may be unreachable."""

    def __init__(self, addresses: AddressInfos) -> None:
        self._addresses = addresses
        self._attempts: list[gevent.Greenlet[..., None]] = []
        self._results: Queue[socket.socket | OSError] = Queue()
        self._is_done = False

    def run(self) -> socket.socket:
        """Return the first socket that connects. Raises OSError."""
        failure: OSError = TimeoutError()
        failures = 0
        for attempt in range(_ROUNDS * len(self._addresses)):
            address = self._addresses[attempt % len(self._addresses)]
            self._attempts.append(gevent.spawn(self._attempt, *address))
            with suppress(Empty):
                result = self._results.get(timeout=_CONNECT_SECONDS / len(self._addresses))
                if not isinstance(result, OSError):
                    return result
                if not failures or result.errno not in NO_ROUTE_ERRORS:
                    failure = result
                failures += 1
                if failures == len(self._attempts) >= len(self._addresses):
                    break  # every address has failed, and no attempt is pending
        raise failure

    def _attempt(self, family: int, kind: int, protocol: int, _name: str, address: Any) -> None:  # noqa: ANN401 - its type depends on the family
        try:
            sock = Socket(family, kind, protocol)
        except OSError as error:  # the kernel has no IPv6, or the process has no descriptors
            self._results.put(error)
            return
        try:
            sock.connect(address)
        except OSError as error:
            sock.close()
            self._results.put(error)
        except gevent.GreenletExit:
            sock.close()
        else:
            if self._is_done:
                sock.close()
            else:
                self._is_done = True
                self._results.put(sock)

    def close(self) -> None:
        """Cancel pending attempts, and close sockets that connected too late."""
        self._is_done = True
        gevent.killall(self._attempts, block=False)
        while not self._results.empty():
            result = self._results.get()
            if not isinstance(result, OSError):
                result.close()


def _candidate_addresses(target: tuple[str, int], last_seen_host: str) -> AddressInfos:
    """Return the resolved addresses, and ``last_seen_host`` if it is not among them."""
    if not last_seen_host:
        return _resolve(target, _SLOW_LOOKUP_SECONDS)
    host = last_seen_host.removeprefix(_IPV4_MAPPED_PREFIX)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    fallback: AddressInfos = [(family, socket.SOCK_STREAM, 0, "", (host, target[1]))]
    try:
        addresses = _resolve(target, _LOOKUP_SECONDS)
    except CallFailed:
        return fallback
    if any(address[0] == host for *_, address in addresses):
        return addresses
    is_earlier_answer = target in _lookups
    return fallback + addresses if is_earlier_answer else addresses + fallback


def _resolve(target: tuple[str, int], seconds: float) -> AddressInfos:
    """Return the addresses of a name, or its earlier ones if DNS is slow or down."""
    if target not in _lookups:
        _lookups[target] = gevent.spawn(_look_up, target), time.monotonic()
    lookup, started_at = _lookups[target]
    if target in _answers:
        seconds = max(0.0, started_at + _LOOKUP_SECONDS - time.monotonic())
    lookup.join(seconds)
    if target in _answers:
        return _answers[target]
    reason = lookup.get() if lookup.ready() else f"DNS lookup of {target[0]!r} timed out"
    raise CallFailed(Status.UNAVAILABLE, reason)


def _look_up(target: tuple[str, int]) -> str:
    """Update ``_answers``. Return the error message for the case that it has no answer."""
    try:
        addresses = getaddrinfo(*target, type=socket.SOCK_STREAM)
    except socket.gaierror as error:
        if error.errno != socket.EAI_AGAIN:
            _answers.pop(target, None)
        return f"{target[0]!r} has no address: {error.strerror}"
    finally:
        del _lookups[target]
    _answers.pop(target, None)
    _answers[target] = addresses
    if len(_answers) > _MAX_ANSWERS:
        del _answers[next(iter(_answers))]
    return f"too many DNS lookups besides that of {target[0]!r}"
