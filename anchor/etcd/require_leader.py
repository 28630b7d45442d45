"""Calls that would rather fail than stay with a node that knows no leader.

A client asks for that with ``hasleader: true`` in a call's metadata, whatever the call. The door
has such a call under way only inside of ``with needing_leader(store)``.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from gevent import get_hub, getcurrent

from anchor.etcd.errors import Code, failed
from anchor.replica.errors import NodeError, NoLeader

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.etcd.store import Store

NEVER = 2**64
"""A revision that there will not be: who waits for it is called when the node ends all watches."""


def check_leader(store: Store) -> None:
    """Raise ``no leader`` if there is none."""
    if store.leader_id is None:
        raise failed(Code.UNAVAILABLE, "no leader")


@contextmanager
def needing_leader(store: Store) -> Iterator[None]:
    """Raise ``no leader`` if there is none, or later, wherever this greenlet waits then.

    For streams: later is when there has been none for three election timeouts. For a call with one
    answer ``check_leader`` does.
    """
    check_leader(store)
    watches, greenlet = store.watches, getcurrent()
    thrown = []

    def look() -> None:
        try:
            watches.check()
        except NoLeader:
            error = failed(Code.UNAVAILABLE, "no leader")
            thrown.append(get_hub().loop.run_callback(greenlet.throw, error))
        except NodeError:
            pass  # the call itself says so

    watches.call_at(NEVER, look)
    try:
        yield
    finally:
        watches.forget(look)
        for callback in thrown:
            callback.stop()
