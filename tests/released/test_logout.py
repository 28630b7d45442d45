"""The console's logins while a load balancer sends its requests to nodes of both versions."""

import json

import pytest

from tests.support.cluster.processes import running_cluster
from tests.support.etcd.logins import PASSWORD, Client, enable_auth
from tests.support.released.running import only_last

pytestmark = [pytest.mark.system, only_last]


def log_in(node):
    body = json.dumps({"name": "app", "password": PASSWORD}).encode()
    return json.loads(node.request("POST", "/v3/auth/authenticate?revocable=true", body)[2])[
        "token"
    ]


def status(node, token, method="GET", path="/members"):
    return node.request(method, path, b"", {"Authorization": f"Bearer {token}"})[0]


def test_a_login_works_on_all_nodes_and_is_revocable_once_all_are_upgraded(tmp_path, sources):
    with running_cluster(tmp_path, 2, sources=sources) as cluster:
        one, two = cluster.nodes
        with Client(f"{one.host}:{one.http_port}") as root:
            enable_auth(root)
            one.token = two.token = root.token

        def restart(node, version):
            node.stop()
            node.sources = version
            node.start()
            cluster.wait_until_healthy()

        restart(one, None)
        shared = log_in(one)
        assert log_in(two) == shared
        assert [status(node, shared) for node in (one, two)] == [200, 200]
        assert [status(node, shared, "POST", "/logout") for node in (one, two)] == [400, 404]

        restart(two, None)
        token = log_in(one)
        assert status(two, token) == 200
        assert status(one, token, "POST", "/logout") == 200
        assert two.request("GET", "/users")[0] == 200  # a linearizable read
        assert status(two, token) == 401

        restart(two, sources)
        assert [status(node, token) for node in (one, two)] == [401, 401]
        assert [status(node, log_in(one)) for node in (one, two)] == [200, 200]
