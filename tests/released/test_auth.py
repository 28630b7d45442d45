"""Users, leases and tokens in a cluster with ``auth enable`` that is upgraded from a release."""

import json
from contextlib import ExitStack

import pytest

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.etcd import etcd_pb2 as pb
from tests.cluster.processes import running_cluster
from tests.etcd.logins import PASSWORD, Client, create_watch, enable_auth
from tests.released.running import restart
from tests.released.versions import PROTOCOL_6
from tests.support.waiting import eventually

pytestmark = pytest.mark.parametrize("released", [PROTOCOL_6], ids=str)
DENIED = "PERMISSION_DENIED: etcdserver: permission denied"


@pytest.fixture
def mixed(tmp_path, sources):
    """Yield a cluster of a new and an old member, and a function that connects to one."""
    with running_cluster(tmp_path, 2, sources=sources) as cluster, ExitStack() as clients:

        def connect(node, token=""):
            client = clients.enter_context(Client(f"{node.host}:{node.http_port}"))
            client.token = token
            return client

        restart(cluster.nodes[0], None)
        cluster.wait_until_healthy()
        yield cluster, connect


def request(node, token, method, path, body=None):
    headers = {"Authorization": f"Bearer {token}"}
    status, _, content = node.request(
        method, path, json.dumps(body).encode() if body else b"", headers
    )
    return status, json.loads(content)


def test_an_old_member_does_not_enable_auth_for_a_root_without_password(mixed):
    cluster, connect = mixed
    new, old = map(connect, cluster.nodes)
    new.do("user_add", name="root", options={"no_password": True})
    new.do("user_grant_role", user="root", role="root")
    for client in (new, old):
        assert "invalid auth management" in str(client.call("auth_enable"))


def test_logins_tokens_and_leases_work_on_both_versions_and_after_the_upgrade(mixed):
    cluster, connect = mixed
    new, old = cluster.nodes
    root, app = connect(new), connect(old)
    enable_auth(root)
    assert not app.log_in("app")
    root.do("user_add", name="certified", options={"no_password": True})
    tokens = [app.token]
    for node in cluster.nodes:
        assert "authentication failed" in connect(node).log_in("certified")
        tokens.append(request(node, root.token, "POST", "/users/app/tokens")[1]["token"])
    for lease, node in enumerate(cluster.nodes, 1):
        connect(node, app.token).do("lease_grant", ID=lease, TTL=600)
    assert request(new, root.token, "POST", "/users/app/tokens", {"ttl": "1d"})[0] == 503
    assert isinstance(root.call("user_add", name="team/app", password=PASSWORD), str)

    def use_leases():
        for node in cluster.nodes:
            for token in tokens:
                for lease in (1, 2):
                    connect(node, token).do("put", key=b"app/%d" % lease, lease=lease)

    use_leases()
    watch = connect(new, app.token).start("watch", create_watch(b"app/1"))
    assert not watch.read().canceled
    restart(old, None)
    eventually(
        "the protocol is upgraded",
        lambda: (
            request(new, root.token, "GET", "/status")[1]["protocol_version"] == NEWEST_PROTOCOL
        ),
    )
    root.do("user_change_password", name="certified", password=PASSWORD)
    assert "authentication failed" in connect(old).log_in("certified")
    use_leases()
    assert watch.read().events

    root.do("user_delete", name="app")
    root.do("user_add", name="app", password=PASSWORD)
    root.do("user_grant_role", user="app", role="app")
    successor = connect(old)
    assert not successor.log_in("app")
    assert successor.call("lease_revoke", ID=1) == DENIED
    assert successor.start("lease_keep_alive", pb.LeaseKeepAliveRequest(ID=2)).read().TTL == 0
    for token in tokens:
        assert "invalid auth token" in connect(old, token).call("range", key=b"app/1")
