"""Locks and elections on a real cluster."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest

from anchor.client import Client, Locked
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.services.lock_waiters import MAX_WAITING_BYTES
from tests.support.cluster.processes import running_cluster
from tests.support.etcd.lock_clients import GrpcClient, JsonClient, await_queue, enqueue
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

MAX_SESSIONS = 40


def address(node):
    return f"127.0.0.1:{node.http_port}"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    flags = "--max-sessions", str(MAX_SESSIONS)
    with running_cluster(tmp_path_factory.mktemp("locks"), 3, *flags) as running:
        yield running


@pytest.fixture(params=[GrpcClient, JsonClient])
def client(request, cluster):
    with closing(request.param(address(cluster.nodes[0]))) as connected:
        yield connected


@pytest.fixture
def other(cluster):
    with closing(GrpcClient(address(cluster.nodes[1]))) as connected:
        yield connected


@pytest.fixture
def name(request, other):
    yield request.node.name.encode()
    other.call("delete_range", key=b"\0", range_end=b"\0")
    for lease in other.call("lease_leases").leases:
        with suppress(EtcdError):  # It may have expired since.
            other.call("lease_revoke", ID=lease.ID)


def test_waiters_are_served_in_order_and_a_cancelled_one_leaves(client, other, name):
    held = other.call("lock", name=name, lease=other.lease())
    first, cancelled, last = (enqueue(client, name) for _ in range(3))
    queue = client.keys(name)
    cancelled.cancel()
    await_queue(client, name, 3)
    released = client.call("unlock", key=held.key).header.revision
    granted = first.result()
    assert (granted.key, granted.header.revision) == (queue[1], released)
    released = client.call("unlock", key=granted.key).header.revision
    granted = last.result()
    assert (granted.key, granted.header.revision) == (queue[3], released)


@pytest.mark.parametrize("method", ["lock", "campaign"])
def test_waiter_fails_as_soon_as_its_lease_is_revoked(client, name, method):
    client.call(method, name=name)
    lease = client.lease()
    waiting = enqueue(client, name, method, lease=lease)
    client.call("lease_revoke", ID=lease)
    with pytest.raises(EtcdError, match="session is expired"):
        waiting.result()


def attach_short_lease(client, key):
    """Return False if the lease expired before the key was attached to it."""
    try:
        client.call("put", key=key, lease=client.lease(1))
    except EtcdError as error:
        if error.code is not Code.NOT_FOUND:
            raise
        return False
    return True


def test_expiry_ends_a_waiter_and_releases_a_holder(other, name):
    held = other.call("lock", name=name)
    expiring = other.start("lock", name=name, lease=other.lease(1))
    with pytest.raises(EtcdError, match=r"session is expired|lease not found"):
        expiring.result()
    lease = other.lease()
    waiting = enqueue(other, name, lease=lease)
    eventually("the holder has a short lease", lambda: attach_short_lease(other, held.key))
    assert waiting.result().key == b"%b/%x" % (name, lease)


def test_expired_deadline_removes_the_waiter(cluster, other, name):
    other.call("lock", name=name)
    with closing(GrpcClient(address(cluster.nodes[0]), timeout=0.3)) as hasty:
        with pytest.raises(EtcdError) as raised:
            hasty.call("lock", name=name, lease=other.lease())
        assert raised.value.code is Code.DEADLINE_EXCEEDED
        await_queue(other, name, 1)


def test_repeated_call_keeps_its_position_when_the_first_is_cancelled(client, other, name):
    held, lease = other.call("lock", name=name), other.lease()
    first = enqueue(client, name, lease=lease)
    behind, key = enqueue(other, name), other.keys(name)[1]
    repeated = other.start("lock", name=name, lease=lease)
    eventually("it is written again", lambda: other.call("range", key=key).kvs[0].version == 2)
    first.cancel()
    client.call("unlock", key=held.key)
    assert repeated.result().key == key
    assert client.call("lock", name=name, lease=lease).key == key
    assert other.keys(name)[0] == key
    behind.cancel()


@pytest.mark.parametrize("lease", [0, -5])
def test_service_and_python_client_exclude_each_other(client, name, lease):
    if lease:
        client.call("lease_grant", ID=lease, TTL=600)
    held = client.call("lock", name=name, lease=lease)
    with Client(client.address) as native:
        with pytest.raises(Locked):
            native.lock(name, wait=0).acquire()
        client.call("unlock", key=held.key)
        with native.lock(name) as lock:
            waiting = enqueue(client, name, lease=lease)
            inside = client.call("put", key=name).header.revision
        assert waiting.result().header.revision > inside > lock.token
    if lease:
        client.call("lease_revoke", ID=lease)


def test_observer_sees_every_leader_and_value(client, other, name):
    observer = client.start("observe", name=name)
    ann = other.call("campaign", name=name, value=b"ann").leader
    assert observer.result().kv.value == b"ann"
    bob = enqueue(client, name, "campaign", value=b"bob")
    values = [b"1", b"2", bytes(200_000), b"3"]
    for value in values:
        client.call("proclaim", leader=ann, value=value)
    assert [observer.result().kv.value for _ in values] == values
    client.call("resign", leader=ann)
    bob = bob.result().leader
    assert observer.result().kv.key == client.call("leader", name=name).kv.key == bob.key
    with pytest.raises(EtcdError, match="election: not leader"):
        client.call("proclaim", leader=ann, value=b"again")
    with Client(client.address) as native:
        assert native.election(name).leader().token == bob.rev
        client.call("resign", leader=bob)
        with native.election(name).campaign("cy"):
            assert observer.result().kv.value == b"cy"


def test_contenders_on_all_nodes_never_overlap(cluster, other, name):
    def increment(node):
        with closing(GrpcClient(address(node))) as client:
            lease = client.lease()
            for _ in range(5):
                key = client.call("lock", name=name, lease=lease).key
                count = int(client.call("range", key=name).kvs[0].value)
                client.call("put", key=name, value=b"%d" % (count + 1))
                client.call("unlock", key=key)

    other.call("put", key=name, value=b"0")
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(increment, cluster.nodes * 2))
    assert other.call("range", key=name).kvs[0].value == b"30"


@pytest.mark.parametrize(
    ("size", "limit"), [(0, MAX_SESSIONS), (1 << 20, (MAX_WAITING_BYTES >> 20) - 1)]
)
def test_waiting_calls_are_limited_in_number_and_bytes(cluster, name, size, limit):
    with closing(GrpcClient(address(cluster.nodes[2]))) as client:
        client.call("lock", name=name)
        fields = {"name": name, "lease": client.lease(), "value": bytes(size)}
        key = b"%b/%x" % (name, fields["lease"])
        waiting = [client.start("campaign", **fields) for _ in range(limit)]

        def versions():
            return [each.version for each in client.call("range", key=key, keys_only=True).kvs]

        eventually("all wait", lambda: versions() == [limit])
        with pytest.raises(EtcdError, match="too many requests"):
            client.call("campaign", **fields)
        client.call("lease_revoke", ID=fields["lease"])
        for pending in waiting:
            with pytest.raises(EtcdError, match="session is expired"):
                pending.result()
        assert client.call("campaign", name=name + b"2", value=bytes(size)).leader.rev


def test_calls_outlast_a_failover_and_the_loss_of_the_quorum(cluster, name):
    leader = cluster.leader()
    survivor, third = (node for node in cluster.nodes if node is not leader)
    with (
        closing(GrpcClient(address(survivor))) as client,
        closing(GrpcClient(address(survivor), metadata=[("hasleader", "true")])) as strict,
        closing(GrpcClient(address(leader))) as doomed,
    ):
        held, lease = client.call("campaign", name=name, lease=client.lease()), client.lease()
        observer = client.start("observe", name=name)
        assert observer.result().kv.key == held.leader.key
        interrupted = enqueue(doomed, name, lease=lease)
        cancelled, impatient, patient = (enqueue(each, name) for each in (client, strict, client))
        queue = client.keys(name)
        leader.kill()
        third.pause()
        try:
            for pending in (interrupted, impatient):
                with pytest.raises(EtcdError) as raised:
                    pending.result()
                assert raised.value.code is Code.UNAVAILABLE
            assert raised.value.text == "etcdserver: no leader"
            cancelled.cancel()
        finally:
            third.resume()
            leader.start()
            cluster.wait_until_healthy()
        await_queue(client, name, 3)
        retried = client.start("lock", name=name, lease=lease)
        client.call("resign", leader=held.leader)
        assert retried.result().key == observer.result().kv.key == queue[1]
        client.call("unlock", key=queue[1])
        assert patient.result().key == queue[4]
