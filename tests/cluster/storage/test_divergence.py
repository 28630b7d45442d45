"""A diverged node stays stopped, and the remedies that it names work."""

import json

import pytest

from tests.support.cli.processes import run
from tests.support.cluster.diverging import diverge, export_copy, reason_for_exit, recover, write
from tests.support.cluster.processes import NodeProcess, running_cluster
from tests.support.ports import free_ports

pytestmark = pytest.mark.system


@pytest.mark.parametrize("is_learner", [False, True], ids=["voter", "learner"])
def test_an_outvoted_member_stays_stopped_until_it_is_replaced(tmp_path, is_learner):
    with running_cluster(tmp_path, 2 if is_learner else 3) as cluster:
        first = cluster.nodes[0]
        if is_learner:
            learner = NodeProcess("l", free_ports(2), tmp_path / "l", [first.address], "--learner")
            cluster.nodes.append(learner)
            learner.start()
        victim = cluster.nodes[-1]
        cluster.wait_until_caught_up()
        assert victim.stop() == 0
        diverge(victim)
        write(first, "before")
        victim.start()
        assert "differs from the majority" in reason_for_exit(victim)
        write(first, "after")

        cluster.kill_all()  # so that only its own directory can stop it
        replacing = [*victim.command_line(), "--replace"]
        victim.start_command(replacing)
        assert "aside, and start the node once with --replace" in reason_for_exit(victim)

        for node in cluster.nodes[:-1]:
            node.start()
        victim.directory.rename(tmp_path / "aside")
        victim.start_command(replacing)
        cluster.wait_until_caught_up()


def test_two_voters_that_differ_stay_stopped_until_one_is_recovered(tmp_path):
    """The operator chooses the state that a replay of the log would not give."""
    with running_cluster(tmp_path, 2) as cluster:
        other, chosen = cluster.nodes
        write(chosen, "before")
        cluster.wait_until_caught_up()
        assert chosen.stop() == 0
        other.kill_and_wait()
        diverge(chosen)
        for node in cluster.nodes:
            node.start()
        reasons = [reason_for_exit(node) for node in cluster.nodes]
        for node in cluster.nodes:
            node.start()
            reasons.append(reason_for_exit(node))
        assert all("`recover`" in reason and "aside" not in reason for reason in reasons)
        shown = json.loads(run("recover", f"--dir={other.directory}", "--show", "--json").stdout)
        assert shown["diverged"]["outvoted"] is False

        assert b"before" in export_copy(other)
        assert b"list only node2" in recover(chosen, other).stderr
        assert b"The data may be WRONG" in recover(chosen).stdout
        other.directory.rename(tmp_path / "aside")
        cluster.start()
        write(other, "after")
        cluster.wait_until_caught_up()
        assert other.request("GET", "/kv/before")[2] == b"v"
