"""Calls with ``hasleader`` in their metadata."""

from __future__ import annotations

import gevent
import grpc
import pytest
from gevent.event import Event

from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.require_leader import check_leader, require_leader
from anchor.replica.errors import NoLeader, Stopping
from tests.support.api.stores import NodeStore, running_store
from tests.support.cluster.processes import RESPONSE_SECONDS, Cluster
from tests.support.waiting import eventually


@pytest.fixture
def store():
    with running_store() as running:
        yield running


def test_call_fails_immediately_without_a_leader(store: NodeStore) -> None:
    check_leader(store)
    store.state.leader_id = None
    with pytest.raises(EtcdError, match=r"^etcdserver: no leader$") as failure:
        check_leader(store)
    assert failure.value.code is Code.UNAVAILABLE


def test_new_stream_is_accepted_during_an_election_until_the_node_gives_up(
    store: NodeStore,
) -> None:
    store.state.leader_id = None
    with require_leader(store):
        gevent.sleep(0)
    store.watches.cancel_all(NoLeader("none is known"))
    with pytest.raises(EtcdError, match="no leader"), require_leader(store):
        pytest.fail("it had begun")


def test_blocked_stream_fails_when_the_node_gives_up_on_a_leader(store: NodeStore) -> None:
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


def test_finished_stream_and_other_errors_are_not_interrupted(store: NodeStore) -> None:
    with require_leader(store):
        store.watches.cancel_all(NoLeader("none is known"))
    gevent.sleep(0)
    assert not store.watches.has_subscribers
    with require_leader(store):
        store.watches.cancel_all(Stopping("the node is stopping"))
        gevent.sleep(0)


@pytest.mark.system
def test_stream_that_requires_a_leader_fails_before_the_bootstrap(tmp_path) -> None:
    node = Cluster(tmp_path, 3, "--election-timeout=200ms", "--heartbeat=50ms").nodes[0]
    node.start()
    try:
        eventually("the node responds", node.status)
        with grpc.insecure_channel(f"127.0.0.1:{node.http_port}") as channel:
            watch = channel.stream_stream("/etcdserverpb.Watch/Watch")
            for _ in range(2):  # the second stream starts after the node has given up
                stream = watch(iter(()), RESPONSE_SECONDS, metadata=[("hasleader", "true")])
                assert stream.details() == "etcdserver: no leader"
    finally:
        node.kill()
