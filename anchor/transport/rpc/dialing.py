"""Dials a host name, which may resolve to several addresses or to none.

A DNS lookup occupies one of gevent's few threads, for many seconds if the name servers are down.
Concurrent lookups of one name are therefore shared, which leaves threads for snapshots and other
work.

DNS may be stale for some seconds after a node has moved, so the caller can supply a host at which
the node was recently seen.

A missing SYN-ACK may be lost or just slow on a congested link. Attempts therefore overlap, and the
first to succeed wins.
"""

from __future__ import annotations

import socket
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import gevent
from gevent.queue import Empty, Queue
from gevent.socket import getaddrinfo
from gevent.socket import socket as Socket  # noqa: N812 - a class

from anchor.http2.grpc_status import CallFailed, Status

if TYPE_CHECKING:
    AddressInfos = list[tuple[Any, ...]]  # results of getaddrinfo

_CONNECT_SECONDS = 1.0  # a new attempt is faster than TCP's SYN retries after 1 s and 2 s
_ROUNDS = 3  # attempts per address, ``_CONNECT_SECONDS`` apart
_LOOKUP_SECONDS = 0.25  # the DNS timeout if there is an alternative host
_IPV4_MAPPED_PREFIX = "::ffff:"  # prefix of IPv4 addresses on an IPv6 socket

_lookups: dict[tuple[str, int], gevent.Greenlet[..., AddressInfos]] = {}


def connect(target: tuple[str, int], last_seen_host: str = "") -> socket.socket:
    """Connect to a host and port. Raises OSError, or CallFailed if the DNS lookup fails.

    ``last_seen_host`` is another IP address at which to try the same port.
    """
    race = _Race(_candidate_addresses(target, last_seen_host))
    try:
        return race.run()
    finally:
        race.close()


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
                failure, failures = result, failures + 1
                if failures == len(self._attempts) >= len(self._addresses):
                    break  # every address has failed, and no attempt is pending
        raise failure

    def _attempt(self, family: int, kind: int, protocol: int, _name: str, address: Any) -> None:  # noqa: ANN401 - its type depends on the family
        sock = Socket(family, kind, protocol)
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
    """Return the resolved addresses, followed by ``last_seen_host`` if it is not among them."""
    if not last_seen_host:
        return _resolve(target, _CONNECT_SECONDS)
    host = last_seen_host.removeprefix(_IPV4_MAPPED_PREFIX)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    fallback: AddressInfos = [(family, socket.SOCK_STREAM, 0, "", (host, target[1]))]
    try:
        addresses = _resolve(target, _LOOKUP_SECONDS)
    except CallFailed:
        return fallback
    return (
        addresses if any(address[0] == host for *_, address in addresses) else addresses + fallback
    )


def _resolve(target: tuple[str, int], seconds: float) -> AddressInfos:
    lookup = _lookups.get(target)
    if lookup is None:
        lookup = _lookups[target] = gevent.spawn(getaddrinfo, *target, type=socket.SOCK_STREAM)
        lookup.link(lambda _: _lookups.pop(target))
    try:
        return lookup.get(timeout=seconds)
    except gevent.Timeout:
        raise CallFailed(Status.UNAVAILABLE, f"DNS lookup of {target[0]!r} timed out") from None
    except socket.gaierror as error:
        raise CallFailed(
            Status.UNAVAILABLE, f"{target[0]!r} has no address: {error.strerror}"
        ) from None
