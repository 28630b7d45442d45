"""Checks whether a host accepts TCP connections on a port, which needs only its kernel."""

from __future__ import annotations

from enum import Enum

import gevent

from anchor.settings import split_address
from anchor.transport.rpc import CallFailed
from anchor.transport.rpc.client import connect


class ProbeResult(Enum):
    """The outcome of a connection attempt."""

    ACCEPTED = "accepted"
    FAILED = "failed"  # the connection was refused, or the host has no address or route
    TIMED_OUT = "timed out"


def probe(address: str, timeout_seconds: float) -> ProbeResult:
    """Connect to ``host:port``, and close the connection without sending anything."""
    try:
        with gevent.Timeout(timeout_seconds, TimeoutError):
            connect(split_address(address)).close()
    except TimeoutError:
        return ProbeResult.TIMED_OUT
    except (OSError, ValueError, CallFailed):
        return ProbeResult.FAILED
    return ProbeResult.ACCEPTED
