"""A node that an administrator has removed returns only through ``member add``."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.cluster.secure import running_secure_cluster
from tests.support.released.running import run_subcommand
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture
def certificates(tmp_path: Path) -> Path:
    return create_pki(tmp_path / "secure", "node1", "node2", "node3", "*")


def run(certificates: Path, node: NodeProcess, *words: str) -> tuple[int, str]:
    """Run a subcommand as the administrator, and return its exit code and its output."""
    credentials = f"--ca={certificates}/ca.crt", f"--token-file={certificates}/admin.token"
    done = run_subcommand(None, *words, f"--endpoints={node.url}", *credentials)
    return done.returncode, (done.stdout + done.stderr).decode()


def members(node: NodeProcess) -> dict:
    return json.loads(node.request("GET", "/members")[2])


def remove_third(cluster: Cluster, certificates: Path) -> NodeProcess:
    """Remove a node through its own client port, and stop it."""
    third = cluster.nodes[2]
    code, output = run(certificates, third, "member", "remove", "node3")
    assert code == 0, output
    third.kill_and_wait()
    return third


def await_rejection(cluster: Cluster, node: NodeProcess, *flags: str) -> None:
    """Start a removed node, and wait until its log has the step that adds it."""
    node.log_path.unlink()
    node.start_command([*node.command_line(), *flags])
    step = f"member add node3 {node.address}"
    eventually("it is rejected", lambda: step in node.log_path.read_text())
    assert "node3" not in [each["id"] for each in members(cluster.nodes[0])["members"]]


def test_a_removed_node_needs_member_add(certificates: Path) -> None:
    with running_secure_cluster(certificates, 3) as cluster:
        first = cluster.nodes[0]
        assert first.request("PUT", "/kv/secret", b"x")[0] == 200
        third = remove_third(cluster, certificates)
        await_rejection(cluster, third, "--rejoin")
        assert "member add" in run(certificates, third, "ready")[1]

        third.lose_disk()
        await_rejection(cluster, third, "--replace")
        code, output = run(certificates, third, "ready")
        assert (code != 0, "member add" in output) == (True, True), output

        assert run(certificates, first, "member", "add", "node3", third.address) == (0, "OK\n")
        assert eventually("it serves", third.status)["role"] == "follower"
        assert third.request("GET", "/kv/secret")[2] == b"x"

        third.lose_disk()
        third.start_command([*third.command_line(), "--replace"])
        cluster.wait_until_healthy()


def test_a_node_that_a_member_list_drops_stays_out_even_after_a_recovery(
    certificates: Path,
) -> None:
    with running_secure_cluster(certificates, 3) as cluster:
        first, second, third = cluster.nodes
        body = json.dumps([{"id": each.node_id, "addr": each.address} for each in (first, second)])
        assert third.request("POST", "/members", body.encode())[0] == 200
        assert first.request("PUT", "/kv/k", b"x")[0] == 200  # so it has applied the removal
        third.lose_disk()
        second.kill()
        first.stop()
        survivor = f"--dir={first.directory}", f"--members=node1={first.address}"
        done = run_subcommand(None, "recover", *survivor, "--yes")
        assert done.returncode == 0, done.stderr
        first.start()
        await_rejection(cluster, third)


def test_a_certificate_for_any_node_returns_as_in_the_chart(certificates: Path) -> None:
    shutil.copytree(certificates / "any-node", certificates / "node3", dirs_exist_ok=True)
    with running_secure_cluster(certificates, 3) as cluster:
        third = remove_third(cluster, certificates)
        third.start_command([*third.command_line(), "--rejoin"])
        cluster.wait_until_healthy()
        shutil.rmtree(remove_third(cluster, certificates).directory)
        third.start()
        cluster.wait_until_healthy()


def test_a_node_that_was_removed_as_dead_returns_automatically(certificates: Path) -> None:
    with running_secure_cluster(certificates, 3, "--remove-dead-after=3s") as cluster:
        first, _, third = cluster.nodes
        third.kill_and_wait()
        eventually("it is removed", lambda: members(first).get("vacancies"))
        third.start()
        cluster.wait_until_healthy()
