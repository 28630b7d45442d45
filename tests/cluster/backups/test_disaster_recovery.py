"""Runs the manual's disaster recovery procedure for a permanently lost quorum."""

from __future__ import annotations

import os
import pty
import re
import shlex
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.cluster.manual_setup import with_ports_of
from tests.support.cluster.processes import ROOT, Cluster, NodeProcess, command, running_cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

KEYS = 12
KEYS_FOR_COMPACTION = 100


def runbook(step: str) -> list[str]:
    """Return the commands of a step in the manual, as they are typed without systemd."""
    page = (ROOT / "anchor/manual/backups.md").read_text()
    (block,) = re.findall(rf"<!-- recovery: {step} -->\n```sh\n(.*?)```", page, re.DOTALL)
    block = block.replace("sudo ", "").replace("/usr/local/bin/", "./")
    block = block.replace("host1", "127.0.0.1")
    return [line for line in block.splitlines() if not line.startswith("systemctl ")]


class Operator:
    """Runs the manual's commands, with free ports, next to ``./anchor.pyz`` and ``./data``."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self._cluster = cluster
        self._directory = directory
        program = directory / "anchor.pyz"
        program.write_text(f'#!/bin/sh\nexec {shlex.join(command())} "$@"\n')
        program.chmod(0o755)
        self._environ = {**os.environ, "PYTHONPATH": str(ROOT)}

    def run_step(self, step: str, node: NodeProcess) -> str:
        """Run all commands of a step for a stopped node, and return their output."""
        lines = (with_ports_of(self._cluster, each) for each in runbook(step))
        return "".join(
            self._run_on_terminal(line.replace("/var/lib/anchor/data", str(node.directory)))
            for line in lines
        )

    def _run_on_terminal(self, line: str) -> str:
        """Run a command on a terminal, and enter the node's ID at the confirmation prompt."""
        terminal, child_side = pty.openpty()
        with subprocess.Popen(
            ["sh", "-c", line],
            cwd=self._directory,
            env=self._environ,
            stdin=child_side,
            stdout=child_side,
            stderr=child_side,
        ) as process:
            os.close(child_side)
            output = b""
            while True:
                try:
                    output += os.read(terminal, 1 << 16)
                except OSError:  # the command has closed the terminal
                    break
                if output.endswith(b"to confirm: "):
                    os.write(terminal, b"node1\n")
            os.close(terminal)
        assert process.returncode == 0, output.decode()
        return output.decode()


def put(cluster: Cluster, index: int, key: str, value: str) -> bool:
    """Write through a node and return whether that succeeded."""
    return cluster.nodes[index].request("PUT", f"/kv/{key}", value.encode())[0] == 200


def role_of(cluster: Cluster, index: int) -> Callable[[], str | None]:
    """Return a function that polls a node's role until it is leader or follower."""

    def poll_role() -> str | None:
        status = cluster.nodes[index].status()
        role = status and status["role"]
        return role if role in {"leader", "follower"} else None

    return poll_role


def test_runbook_recovers_a_cluster_that_lost_two_of_three_disks(tmp_path: Path) -> None:
    """No data is lost, writes succeed again, and the other nodes rejoin."""
    (tmp_path / "data").mkdir()
    with running_cluster(tmp_path / "data", 3) as cluster:
        for number in range(KEYS):
            assert put(cluster, number % 3, f"k{number}", f"v{number}")
        cluster.wait_until_caught_up()
        before = cluster.nodes[0].status()
        assert before is not None
        cluster.kill_all()
        for node in cluster.nodes[1:]:
            shutil.rmtree(node.directory)

        # The survivor does not recover automatically.
        cluster.nodes[0].start()
        eventually("the node responds", cluster.nodes[0].status)
        headers = {"X-Consistency": "linearizable"}
        assert cluster.nodes[0].request("GET", "/kv/k0", headers=headers)[0] == 503
        assert cluster.nodes[0].stop() == 0

        operator = Operator(cluster, tmp_path)
        shown = operator.run_step("inspect", cluster.nodes[0])
        assert re.search(r"LAST TERM +LAST INDEX", shown)
        assert all(f"node{number}" in shown for number in (1, 2, 3))
        prompt = operator.run_step("recover", cluster.nodes[0])
        assert "Every write after entry" in prompt
        assert "Type node1 to confirm: " in prompt
        assert (tmp_path / "data" / "node1.before").is_dir()
        cluster.nodes[0].start()
        eventually("node1 is the leader", lambda: role_of(cluster, 0)() == "leader")
        for number in range(KEYS):
            code, _, body = cluster.nodes[0].request("GET", f"/kv/k{number}")
            assert (code, body) == (200, b"v%d" % number)
        assert put(cluster, 0, "after", "1")
        cluster.nodes[1].start()
        eventually("node2 has joined", role_of(cluster, 1))
        cluster.nodes[2].start()
        cluster.wait_until_healthy()

        cluster.wait_until_caught_up()
        assert put(cluster, 2, "after", "2")
        for node in cluster.nodes:
            assert node.request("GET", "/kv/after")[2] == b"2"
            status = node.status()
            assert status is not None
            assert status["cluster_id"] != before["cluster_id"]
        # The cluster tolerates the loss of one node again.
        cluster.nodes[0].kill()
        eventually("the others accept writes", lambda: put(cluster, 1, "after", "3"))


def test_runbook_works_with_a_compacted_log_and_old_members_are_rejected(tmp_path: Path) -> None:
    """A new member gets a snapshot of the recovered cluster; the old snapshots are deleted."""
    (tmp_path / "data").mkdir()
    with running_cluster(tmp_path / "data", 3, "--snapshot-entries", "20") as cluster:
        assert put(cluster, 0, "k", "old")
        for number in range(KEYS_FOR_COMPACTION):
            assert put(cluster, number % 3, f"k{number}", f"v{number}")
        cluster.wait_until_caught_up()
        eventually("the log is compacted", lambda: has_compacted(cluster, 0))
        cluster.kill_all()
        operator = Operator(cluster, tmp_path)
        operator.run_step("recover", cluster.nodes[0])
        cluster.nodes[0].start()
        eventually("node1 is the leader", lambda: role_of(cluster, 0)() == "leader")
        assert put(cluster, 0, "k", "new")
        assert_is_rejected(cluster.nodes[2], cluster.nodes[0])
        assert cluster.nodes[0].request("GET", "/kv/k")[2] == b"new"
        cluster.nodes.pop().kill()

        operator.run_step("join", cluster.nodes[1])
        cluster.nodes[1].start()
        cluster.wait_until_healthy()
        cluster.wait_until_caught_up()
        for number in range(KEYS_FOR_COMPACTION):
            assert cluster.nodes[1].request("GET", f"/kv/k{number}")[2] == b"v%d" % number


def assert_is_rejected(old_member: NodeProcess, recovered: NodeProcess) -> None:
    """Start a member of the old cluster, and check that it stays outside the recovered one."""
    old_member.start()
    eventually(
        "a node logs the rejection",
        lambda: any("cluster" in rejections(node.log_path) for node in (old_member, recovered)),
    )
    assert eventually("the old member responds", old_member.status)["leader_id"] is None
    assert eventually("the recovered node responds", recovered.status)["peers"] == []


def has_compacted(cluster: Cluster, index: int) -> bool:
    """Return whether a node has compacted its log."""
    status = cluster.nodes[index].status()
    return status is not None and status["first_log_index"] > 1


def test_recovery_with_several_survivors_keeps_their_data(tmp_path: Path) -> None:
    """``recover`` runs on one node and lists the other, which restarts unchanged."""
    (tmp_path / "data").mkdir()
    with running_cluster(tmp_path / "data", 4) as cluster:
        for number in range(KEYS):
            assert put(cluster, number % 4, f"k{number}", f"v{number}")
        cluster.wait_until_caught_up()
        before = cluster.nodes[1].status()
        assert before is not None
        cluster.kill_all()
        for node in cluster.nodes[2:]:
            shutil.rmtree(node.directory)
        members = ",".join(f"{node.node_id}={node.address}" for node in cluster.nodes[:2])
        operator = Operator(cluster, tmp_path)
        operator._run_on_terminal(f"./anchor.pyz recover --dir ./data/node1 --members {members}")
        del cluster.nodes[2:]
        for node in cluster.nodes:
            node.start()
        cluster.wait_until_healthy()
        assert put(cluster, 1, "after", "1")
        cluster.wait_until_caught_up()
        for number in range(KEYS):
            code, _, body = cluster.nodes[1].request("GET", f"/kv/k{number}")
            assert (code, body) == (200, b"v%d" % number)
        status = cluster.nodes[1].status()
        assert status is not None
        assert status["cluster_id"] == before["cluster_id"]


def rejections(log_path: Path) -> str:
    """Return the warnings about rejected peers in a log."""
    lines = log_path.read_text().splitlines()
    return "\n".join(line for line in lines if '"warning"' in line and "reject" in line)
