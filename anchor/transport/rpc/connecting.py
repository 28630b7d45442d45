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

from anchor.transport.rpc.status import CallFailed, Status

if TYPE_CHECKING:
    Found = list[tuple[Any, ...]]  # results of getaddrinfo

_CONNECT_SECONDS = 1.0  # a new attempt is faster than TCP's SYN retries after 1 s and 2 s
_ROUNDS = 3  # attempts per address, ``_CONNECT_SECONDS`` apart
_LOOKUP_SECONDS = 0.25  # the DNS timeout if there is an alternative host
_MAPPED = "::ffff:"  # prefix of IPv4 addresses on an IPv6 socket

_lookups: dict[tuple[str, int], gevent.Greenlet[..., Found]] = {}


def connect(where: tuple[str, int], met_at: str = "") -> socket.socket:
    """Connect to a host and port. Raises OSError, or CallFailed if the DNS lookup fails.

    ``last_seen_host`` is another IP address at which to try the same port.
    """
    race = _Race(_ways_to(where, met_at))
    try:
        return race.run()
    finally:
        race.end()


class _Race:
    """Overlapping connection attempts to several addresses, any of which may be unreachable."""

    def __init__(self, found: Found) -> None:
        self._found = found
        self._attempts: list[gevent.Greenlet[..., None]] = []
        self._outcomes: Queue[socket.socket | OSError] = Queue()
        self._is_over = False

    def run(self) -> socket.socket:
        """Return the first socket that connects. Raises OSError."""
        failure: OSError = TimeoutError()
        failures = 0
        for number in range(_ROUNDS * len(self._found)):
            address = self._found[number % len(self._found)]
            self._attempts.append(gevent.spawn(self._attempt, *address))
            with suppress(Empty):
                outcome = self._outcomes.get(timeout=_CONNECT_SECONDS / len(self._found))
                if not isinstance(outcome, OSError):
                    return outcome
                failure, failures = outcome, failures + 1
                if failures == len(self._attempts) >= len(self._found):
                    break  # every address has failed, and no attempt is pending
        raise failure

    def _attempt(self, family: int, kind: int, protocol: int, _name: str, address: Any) -> None:  # noqa: ANN401 - its type depends on the family
        sock = Socket(family, kind, protocol)
        try:
            sock.connect(address)
        except OSError as error:
            sock.close()
            self._outcomes.put(error)
        except gevent.GreenletExit:
            sock.close()
        else:
            if self._is_over:
                sock.close()
            else:
                self._is_over = True
                self._outcomes.put(sock)

    def end(self) -> None:
        """Cancel pending attempts, and close sockets that connected too late."""
        self._is_over = True
        gevent.killall(self._attempts, block=False)
        while not self._outcomes.empty():
            outcome = self._outcomes.get()
            if not isinstance(outcome, OSError):
                outcome.close()


def _ways_to(where: tuple[str, int], met_at: str) -> Found:
    """Return the resolved addresses, followed by ``last_seen_host`` if it is not among them."""
    if not met_at:
        return _look_up(where, _CONNECT_SECONDS)
    host = met_at.removeprefix(_MAPPED)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    met: Found = [(family, socket.SOCK_STREAM, 0, "", (host, where[1]))]
    try:
        found = _look_up(where, _LOOKUP_SECONDS)
    except CallFailed:
        return met
    return found if any(address[0] == host for *_, address in found) else found + met


def _look_up(where: tuple[str, int], seconds: float) -> Found:
    lookup = _lookups.get(where)
    if lookup is None:
        lookup = _lookups[where] = gevent.spawn(getaddrinfo, *where, type=socket.SOCK_STREAM)
        lookup.link(lambda _: _lookups.pop(where))
    try:
        return lookup.get(timeout=seconds)
    except gevent.Timeout:
        raise CallFailed(Status.UNAVAILABLE, f"DNS lookup of {where[0]!r} timed out") from None
    except socket.gaierror as error:
        raise CallFailed(
            Status.UNAVAILABLE, f"{where[0]!r} has no address: {error.strerror}"
        ) from None
