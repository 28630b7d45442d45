"""Reads from the kernel whether a client has left, and how long it has waited.

The end of a TCP stream is ambiguous: the client has either closed its socket, or only its sending
half, as ``nc -N`` and ``socat`` do. The time tells them apart. A half-close follows the request at
once, whereas a client that gives up has waited first. The kernel has those times even if the node
was busy or paused. Nothing here consumes input, which could be a pipelined request.

In case of doubt the request runs, for example if its timeout was very short, or if its client ended
TLS before the node read it.
"""

from __future__ import annotations

import _socket
import select
import socket
import struct
from functools import cache
from typing import TYPE_CHECKING, NamedTuple, cast

from gevent.monkey import get_original

if TYPE_CHECKING:
    from collections.abc import Callable

HALF_CLOSE_SECONDS = 0.075  # less than the shortest timeout in common use, which is 0.1 s
_PEER_CLOSED = getattr(select, "POLLRDHUP", select.POLLHUP)  # Only Linux has it.
# Linux's struct tcp_info: tcpi_last_data_sent, tcpi_last_data_recv and tcpi_last_ack_recv, in ms.
_TCP_INFO = struct.Struct("44xI4xII")


class Ages(NamedTuple):
    """The seconds since a connection last sent data, received data, and received any segment."""

    sent: float = 0.0
    received: float = 0.0
    segment: float = 0.0


def ages_of(descriptor: int) -> Ages:
    """Return the ages of a TCP connection, or zeros if the system does not report them."""
    if descriptor < 0:
        return Ages()
    sock = _socket.socket(socket.AF_INET, socket.SOCK_STREAM, 0, descriptor)
    try:
        info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    except AttributeError, OSError:
        return Ages()
    finally:
        sock.detach()
    sent, received, segment = _TCP_INFO.unpack(info)
    return Ages(sent / 1000, received / 1000, segment / 1000)


def is_reset(descriptor: int) -> bool:
    """Return whether a connection is certainly closed."""
    return bool(_poll(descriptor, 0))


def has_given_up(descriptor: int, request_age: float = 0.0) -> bool:
    """Return whether a connection is reset, or its client waited and then ended its stream.

    TLS ends a stream with data, so it needs ``request_age``: the seconds since the last read.
    """
    events = _poll(descriptor, _PEER_CLOSED)
    if events != _PEER_CLOSED:
        return bool(events)
    ages = ages_of(descriptor)
    # Sent data counts, because the last segment may only be its acknowledgement.
    silence = min(ages.sent, max(ages.received, request_age)) - ages.segment
    return silence > HALF_CLOSE_SECONDS


def has_hung_up(sock: socket.socket | None) -> bool:
    """Return whether the client has closed the connection, or its sending half, at any time."""
    return sock is not None and bool(_poll(sock.fileno(), _PEER_CLOSED))


def _poll(descriptor: int, events: int) -> int:
    poll = _unpatched_poll()()
    poll.register(descriptor, events)
    ready = poll.poll(0)
    return ready[0][1] if ready else 0


@cache
def _unpatched_poll() -> Callable[[], select.poll]:
    return cast("Callable[[], select.poll]", get_original("select", "poll"))
