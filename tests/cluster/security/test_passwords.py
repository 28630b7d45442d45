"""etcd's recipe for users and passwords, on a cluster without ``--secure``."""

from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

from anchor.client import Client, Refused
from tests.cli import processes
from tests.cluster.harness.passwords import RECIPE, etcdctl, log_in, provision
from tests.cluster.processes import running_cluster


def test_auth_enable_closes_every_api_on_every_node_until_auth_disable(tmp_path):
    with running_cluster(tmp_path, 3) as cluster:
        first, second, third = cluster.nodes
        assert "root user does not exist" in etcdctl(first, "auth enable")
        provision(first, "put secret s", *RECIPE)
        assert "Status: false" in etcdctl(second, "auth status")
        with Client(third.url) as anonymous, anonymous.watch(prefix="") as watch:
            provision(first, "auth enable", "--user=root:pw put secret t")
            with pytest.raises(Refused):
                next(watch)

        second.stop()
        second.start()
        root_token = log_in(first, "root")
        with Client(second.url, token=root_token, timeout=60) as root:
            assert root.get("secret") == b"t"
        for node in (first, second, third):
            assert "user name is empty" in etcdctl(node, "get secret")
            assert "permission denied" in etcdctl(node, "--user=app:pw get secret")
            assert etcdctl(node, "--user=app:pw put app/k v") == "OK\n"
            for method, path in (("GET", "/kv/secret"), ("PUT", "/kv/x"), ("GET", "/metrics")):
                assert node.request(method, path)[0] == 401
            assert (
                b"user name is empty" in node.request("POST", "/v3/kv/range", b'{"key":"YQ=="}')[2]
            )
        assert "Status: true" in etcdctl(third, "--user=root:pw auth status")
        assert "Roles: app" in etcdctl(third, "--user=app:pw user get app")
        assert "permission denied" in etcdctl(third, "--user=app:pw auth disable")
        for line in ("user delete root", "role delete root", "user revoke-role root root"):
            assert "invalid auth management" in etcdctl(third, f"--user=root:pw {line}")

        def anchor(token, *words):
            endpoint = f"--endpoints={third.host}:{third.http_port}"
            return processes.run(*words, endpoint, ANCHOR_TOKEN=token)

        token = anchor(root_token, "token", "new", "app").stdout.decode().strip()
        assert anchor(token, "get", "app/k").stdout == b"v"
        assert b"the user app has no permission" in anchor(token, "get", "secret").stderr
        assert b"passwords, tokens and peer" in anchor(root_token, "doctor", "--json").stdout

        provision(second, "--user=root:pw auth disable")
        assert all(node.request("GET", "/kv/secret")[2] == b"t" for node in (first, second, third))


def test_changing_users_disturbs_no_client_of_an_open_cluster(tmp_path):
    def write(node):
        statuses = set()
        while not is_done.is_set():
            statuses.add(node.request("PUT", "/kv/k", b"v")[0])
        return statuses

    is_done = Event()
    with running_cluster(tmp_path, 3) as cluster, ThreadPoolExecutor(6) as pool:
        writers = [pool.submit(write, node) for node in cluster.nodes * 2]
        try:
            for number in range(50):
                assert cluster.leader().request("POST", f"/users/u{number}/tokens")[0] == 201
        finally:
            is_done.set()
        assert [writer.result() for writer in writers] == [{200}] * 6
