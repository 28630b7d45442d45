"""etcd's recipe for users and passwords, on a cluster without ``--secure``."""

import json
import os
import re
import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

from anchor.client import Client, Refused
from anchor.security.users import hash_token, token_id
from tests.support.cli import processes
from tests.support.cluster.passwords import ETCDCTL_TIMEOUTS, RECIPE, etcdctl, log_in, provision
from tests.support.cluster.processes import running_cluster
from tests.support.etcd.servers import program
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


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


def test_user_revoke_always_revokes_and_names_the_role_that_keeps_the_access(tmp_path):
    with running_cluster(tmp_path, 1) as cluster:
        node = cluster.leader()
        provision(node, *RECIPE, "user add ops:pw", "user grant-role ops root", "auth enable")
        token = log_in(node, "root")

        def user(line):
            endpoint = f"--endpoints={node.host}:{node.http_port}"
            return processes.run("user", *line.split(), endpoint, ANCHOR_TOKEN=token)

        user("grant ops --admin --state")
        result = user("revoke ops --admin --state")
        assert (result.returncode, result.stdout) == (1, b"")
        assert user("show ops").stdout == b"MAY  WHAT\ndo   what the role root may\n"
        provision(node, f"--user=root:pw {result.stderr.decode().partition('run: etcdctl ')[2]}")
        assert user("revoke ops --admin").stdout == b"OK\n"

        user("grant app --write app/x/")
        result = user("revoke app --write app/x/")
        assert (result.returncode, result.stdout) == (0, b"OK\n")
        assert b"app may still write app/* through the role app" in result.stderr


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


def test_the_manual_recovers_a_lost_root_password_and_the_audit_log_shows_it(tmp_path):
    page = (processes.ROOT / "anchor/manual/reference-security.md").read_text()
    section = page.split("## Recovering a lost root password")[1].split("\n## ")[0]
    create, set_password, clean_up = re.findall(r"```sh\n(.*)\n```", section)

    def run(line):
        client = [os.fspath(program("etcdctl")), f"--endpoints={node.url}", *ETCDCTL_TIMEOUTS]
        line = line.replace("etcdctl", shlex.join(client))
        line = line.replace("./anchor.pyz", shlex.join(processes.COMMAND))
        variables = processes.environment()
        subprocess.run(["sh", "-c", line], input=b"new\n", cwd=tmp_path, env=variables, check=True)

    def restart(*flags):
        node.stop()
        node._flags = flags
        node.start()
        eventually("the node is ready", is_ready)

    def is_ready():
        try:
            return node.request("GET", "/readyz")[0] == 200
        except OSError:
            return False

    with running_cluster(tmp_path, 3, "--log-level=error", "--log-format=json") as cluster:
        node, other, _ = cluster.nodes
        flags = node._flags
        provision(node, "put secret s", *RECIPE, "auth enable")
        run(create.replace("node1=10.0.0.1", f"{node.node_id}={node.host}"))
        token = (tmp_path / "rescue/admin.token").read_text().strip()
        restart(*flags, f"--secure={tmp_path}/rescue/{node.node_id}", "--secure-mode=permissive")
        eventually("the token is active", lambda: "created the token" in node.log_path.read_text())
        run(f"{set_password} --interactive=false")
        assert [each.request("GET", "/kv/secret")[0] for each in cluster.nodes] == [401] * 3
        restart(*flags)
        run(clean_up.replace("--user root", "--user root:new"))
        assert etcdctl(other, "--user=root:new get secret") == "secret\ns\n"
        assert etcdctl(other, "--user=app:pw put app/k v") == "OK\n"
        for old in ("root:pw", f"admin:{token}"):
            assert "authentication failed" in etcdctl(other, f"--user={old} get secret")
        provision(node, f"--user=root:new snapshot save {tmp_path}/backup")
        assert "not found" in etcdctl(node, "--user=root:new member remove abc")
        node.stop()

    log, admin_id = node.log_path.read_text(), token_id(hash_token(token.encode()))
    assert token not in log
    lines = [json.loads(line) for line in log.splitlines() if '"sequence"' in line]
    records = {each["message"]: each["token"] for each in lines}
    assert f"secure admin at {node.node_id}: created the token {admin_id} for admin" in records
    change = 'changed the user root {"roles": ["root"], "password": "new"}'
    assert records[f"admin at 127.0.0.1: {change}"] == admin_id
    login_id = records["root at 127.0.0.1: logged in"]
    for call in ("snapshot: started", 'member_remove {"ID": "abc"}: NOT_FOUND'):
        assert records[f"root at 127.0.0.1: etcd's call {call}"] == login_id
    assert sum(each.get("count", 0) for each in lines if each["token"] == login_id) >= 3
