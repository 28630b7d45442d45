"""Fails calls while this node has no leader, if the client requests that.

etcd clients do so with ``hasleader: true`` in the metadata of any call (``WithRequireLeader``).
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Protocol

from gevent import get_hub, getcurrent

from anchor.etcd.errors import Code, server_error
from anchor.replica.errors import NodeError, NoLeader

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.node.store import NodeState
    from anchor.node.watch.fan_out import WatchHub

UNREACHABLE_REVISION = 2**64
"""A revision that is never reached. Its callbacks run only when the node cancels all watches."""


class LeaderSource(Protocol):
    """The parts of a store that tell whether there is a leader. The gRPC server has no others."""

    state: NodeState
    watches: WatchHub


def check_leader(store: LeaderSource) -> None:
    """Raise etcd's ``no leader`` error if this node knows no leader."""
    if store.state.leader_id is None:
        raise server_error(Code.UNAVAILABLE, "no leader")


@contextmanager
def require_leader(store: LeaderSource) -> Iterator[None]:
    """Raise ``no leader`` once this node has had none for three election timeouts.

    The error is raised now, or later at whatever point this greenlet is blocked. This is for
    streams; a unary call needs only ``check_leader``.

    Unlike in etcd, a new stream gets that time too. Clients of a stopping leader reconnect during
    its leadership transfer, and the error would make kube-apiserver rebuild its watch caches.
    """
    watches, greenlet = store.watches, getcurrent()
    try:
        watches.check()
    except NodeError:
        check_leader(store)
    callbacks = []

    def on_watches_cancelled() -> None:
        try:
            watches.check()
        except NoLeader:
            error = server_error(Code.UNAVAILABLE, "no leader")
            callbacks.append(get_hub().loop.run_callback(greenlet.throw, error))
        except NodeError:
            pass  # the call reports this error itself

    watches.call_at(UNREACHABLE_REVISION, on_watches_cancelled)
    try:
        yield
    finally:
        watches.cancel_call(on_watches_cancelled)
        for callback in callbacks:
            callback.stop()
