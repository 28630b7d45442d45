"""Calls with ``hasleader`` in their metadata."""

from __future__ import annotations

import gevent
import pytest
from gevent.event import Event

from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.require_leader import check_leader, require_leader
from anchor.replica.errors import NoLeader, Stopping
from tests.api.fakes import FakeStore


def test_call_fails_immediately_without_a_leader() -> None:
    store = FakeStore()
    check_leader(store)
    store.leader_id = None
    with pytest.raises(EtcdError, match=r"^etcdserver: no leader$") as failure:
        check_leader(store)
    assert failure.value.code is Code.UNAVAILABLE
    with pytest.raises(EtcdError, match="no leader"), require_leader(store):
        pytest.fail("it had begun")


def test_blocked_stream_fails_when_the_node_gives_up_on_a_leader() -> None:
    store = FakeStore()
    started = Event()

    def stream() -> None:
        with require_leader(store):
            started.set()
            Event().wait()

    greenlet = gevent.spawn(stream)
    started.wait(timeout=60)
    store.watches.cancel_all(NoLeader("none is known"))
    with pytest.raises(EtcdError, match="no leader"):
        greenlet.get(timeout=60)


def test_finished_stream_and_other_errors_are_not_interrupted() -> None:
    store = FakeStore()
    with require_leader(store):
        store.watches.cancel_all(NoLeader("none is known"))
    gevent.sleep(0)
    assert not store.watches.has_subscribers
    with require_leader(store):
        store.watches.cancel_all(Stopping("the node is stopping"))
        gevent.sleep(0)
