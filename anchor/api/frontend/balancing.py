"""Decides whether the main process or a frontend serves a connection.

With few active clients, the main process responds sooner because there is no extra hop. With many,
frontends save it CPU time. Idle connections, such as watches, do not count as active.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from anchor.api.net.shared_counters import SharedCounters

FEW_CLIENTS = 4
"""With fewer active clients, connections go to the main process. The count lags, so a frontend
offers at most this many between two counts."""
MANY_CLIENTS = 8
"""With more active clients, the main process hands connections back."""
MAX_MAIN_TLS_CONNECTIONS = 4
"""The most TLS connections that the main process terminates. It cannot hand these back."""
CHECK_EVERY_REQUESTS = 64
"""After this many requests, a frontend considers offering the connection to the main process."""
HAND_BACK_AFTER_REQUESTS = 8
"""After this many consecutive single-key requests, more are likely, and a hand-back pays off."""


def has_few_clients(counters: SharedCounters) -> bool:
    """Whether so few clients are active that the main process should serve them."""
    return counters.count_active() < FEW_CLIENTS


def has_many_clients(counters: SharedCounters) -> bool:
    """Whether so many clients are active that frontends should serve them."""
    return counters.count_active() > MANY_CLIENTS


def main_may_terminate_tls(counters: SharedCounters) -> bool:
    """Whether the main process may terminate TLS for one more connection."""
    return counters.main.relayed_tls < MAX_MAIN_TLS_CONNECTIONS
