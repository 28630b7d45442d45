"""Rights on a real cluster: the same on every node, at once, and after restarts."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest

from anchor.client import Client, Refused
from anchor.security.pki_directory import replace_administrator
from tests.cluster.first_hour import begun_by_the_manual
from tests.cluster.processes import NodeProcess, eventually
from tests.cluster.secure import ask, cut_log, new_token
from tests.cluster.test_backups import run
from tests.ports import free_ports

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.cluster.processes import Cluster


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Give the place where the certificates of three nodes will be."""
    return tmp_path_factory.mktemp("rights") / "secure"


@pytest.fixture(scope="module")
def cluster(folder: Path) -> Iterator[Cluster]:
    """Give three nodes that were never open, asked by the administrator."""
    with begun_by_the_manual(folder.parent, "--snapshot-entries=10") as running:
        yield running


def test_a_token_works_at_once_on_every_node_and_is_gone_at_once(cluster: Cluster) -> None:
    """However far the others have got by then."""
    for number in range(10):
        first, second, third = cluster.nodes[number % 3 :] + cluster.nodes[: number % 3]
        made = new_token(first, f"user{number}", "app/")
        token = made["token"]
        assert ask(second, token, "PUT", "/kv/app/k", "x") == 200
        assert ask(third, token, "GET", "/kv/app/k") == 200
        assert ask(third, token, "GET", "/kv/other") == 403
        assert first.request("DELETE", f"/tokens/{made['id']}")[0] == 200
        assert ask(second, token, "PUT", "/kv/app/k", "y") == 401
        assert ask(third, token, "GET", "/kv/app/k") == 401
        assert first.request("GET", "/kv/app/k")[2] == b"x"


def test_rights_outlive_a_leader_and_a_restart(cluster: Cluster) -> None:
    """A request that waits for the next one is judged by what there is then."""
    token = new_token(cluster.nodes[0], "lasting", "app/")["token"]
    leader = cluster.leader()
    leader.stop()
    other = next(node for node in cluster.nodes if node is not leader)
    eventually("a write is done", lambda: ask(other, token, "PUT", "/kv/app/k", "z") == 200)
    assert ask(other, token, "PUT", "/kv/k", "z") == 403
    leader.start()
    cluster.wait_until_whole()
    assert ask(leader, token, "GET", "/kv/app/k") == 200
    assert ask(leader, "wrong", "GET", "/kv/app/k") == 401
    assert ask(leader, "", "GET", "/version") == 200  # probes have no token


def test_who_has_the_machine_gets_back_in(cluster: Cluster, folder: Path) -> None:
    """With a new token in the folder of one node, while all run; the old one may be taken back."""
    replace_administrator(folder / "node2")
    token = (folder / "node2" / "admin.token").read_text().strip()
    for node in cluster.nodes:
        eventually("it is known", lambda: ask(node, token, "GET", "/users") == 200)  # noqa: B023


def test_a_client_goes_on_when_the_node_that_it_knows_dies(cluster: Cluster, folder: Path) -> None:
    """Encrypted, with a token, to members that it was not told of; it sees the state, or not."""
    leader = cluster.leader()
    endpoint = f"https://localhost:{leader.http_port}"
    with ExitStack() as stack:
        clients = []
        for sees_state in (True, False):
            token = new_token(leader, f"going{sees_state}", "app/", sees_state=sees_state)["token"]
            client = Client(endpoint, ca=folder / "ca.crt", token=token, timeout=30)
            clients.append(stack.enter_context(client))
            client.put("app/going", b"1")
        leader.kill()
        for client in clients:
            client.put("app/going", b"2")
            assert client.get("app/going") == b"2"
            with pytest.raises(Refused, match="forbidden"):
                client.get("going")
    leader.start()
    cluster.wait_until_whole()


def test_a_right_that_is_taken_while_nobody_leads_is_gone_for_who_waits(cluster: Cluster) -> None:
    """Its write is done before that, or not at all; and it may be that nobody can tell."""
    made = new_token(cluster.nodes[0], "waiting", "app/")
    leader = cluster.leader()
    one, other = (node for node in cluster.nodes if node is not leader)
    leader.pause()
    try:
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(ask, one, made["token"], "PUT", "/kv/app/waits", "x")
            path = f"/tokens/{made['id']}"
            eventually("it is taken", lambda: other.request("DELETE", path)[0] in {200, 404})
            assert ask(one, made["token"], "PUT", "/kv/app/later", "x") == 401
            is_there = one.request("GET", "/kv/app/waits")[0] == 200
            assert waiting.result() in ({200, 504} if is_there else {401, 504})
    finally:
        leader.resume()
    cluster.wait_until_whole()


def test_rights_are_there_after_a_restore_and_a_recovery(
    cluster: Cluster, folder: Path, tmp_path: Path
) -> None:
    """As they were when the backup was made; who brings nothing is let in at no time."""
    first = cluster.nodes[0]
    kept, taken = (new_token(first, name, "app/") for name in ("kept", "taken"))
    assert ask(first, kept["token"], "PUT", "/kv/app/k", "saved") == 200
    proof = "--ca", folder / "ca.crt", "--token-file", folder / "admin.token"
    at = f"https://localhost:{first.http_port}"
    assert run("snapshot", "save", tmp_path / "f", "--endpoints", at, *proof).returncode == 0
    assert first.request("DELETE", f"/tokens/{taken['id']}")[0] == 200

    port, http_port = free_ports(2)
    secure = f"--secure={folder / first.node_id}"
    node = NodeProcess(first.node_id, (port, http_port), tmp_path / "new", [], secure)
    node.trust, node.token = first.trust, first.token
    where = ("--id", node.node_id, "--port", port, "--http-port", http_port)
    restored = run("snapshot", "restore", tmp_path / "f", *where, "--dir", node.directory)
    assert "see token list" in restored.stdout
    members = f"{node.node_id}={node.address}"
    recovery = "recover", "--dir", node.directory, "--members", members, "--yes"
    for done in (restored, None):
        assert (done or run(*recovery)).returncode == 0
        node.start()
        try:
            eventually("it leads", lambda: (node.status() or {}).get("role") == "leader")
            asked = {who: ask(node, who, "GET", "/kv/app/k") for who in ("", "wrong")}
            assert asked == {"": 401, "wrong": 401}
            assert {ask(node, each["token"], "GET", "/kv/app/k") for each in (kept, taken)} == {200}
            assert ask(node, kept["token"], "GET", "/kv/other") == 403
        finally:
            node.stop()


def test_who_comes_anew_has_the_rights_of_the_others(cluster: Cluster) -> None:
    """They are in the snapshot that it gets."""
    token = new_token(cluster.nodes[0], "known", "app/")["token"]
    wiped = next(node for node in cluster.nodes if node is not cluster.leader())
    wiped.lose_disk()
    assert ask(cluster.leader(), token, "PUT", "/kv/app/1", "x") == 200
    cut_log(cluster.leader())
    flags = wiped._flags
    wiped._flags = (*flags, "--replace")
    wiped.start()
    wiped._flags = flags
    cluster.wait_until_whole()
    assert ask(wiped, token, "GET", "/kv/app/1") == 200
    assert ask(wiped, token, "GET", "/kv/k") == 403
    assert ask(wiped, "wrong", "GET", "/kv/app/1") == 401
