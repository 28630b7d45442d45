"""Bootstrapping real clusters, and adding, removing and replacing their members."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cluster.members.support import post
from tests.cluster.membership import get_json, is_removed, run
from tests.support.cli.processes import run as run_cli
from tests.support.cluster.processes import Cluster, NodeProcess, running_cluster
from tests.support.ports import free_ports
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def new_node(directory: Path, number: int, cluster: Cluster, *flags: str) -> NodeProcess:
    """Create a node that will join the cluster."""
    ports = free_ports(2)
    peers = [node.address for node in cluster.nodes]
    name = f"node{number}"
    return NodeProcess(name, (ports[0], ports[1]), directory / name, peers, *flags)


def test_changes_under_load_lose_no_write_and_split_no_quorum(tmp_path: Path) -> None:
    """A short version of ``python -m tests.cluster.membership``."""
    changes = ["add", "remove the leader, with a kill", "replace", "transfer"]
    campaign = run(changes, 3, tmp_path, "--snapshot-entries", "50", clients=2)
    assert list(campaign.change_counts) == changes


def test_member_removed_while_down_learns_of_its_removal(tmp_path: Path) -> None:
    """It reports that in its log and status, returns 410, and stays removed after a restart."""
    with running_cluster(tmp_path, 3, "--election-timeout", "600ms") as cluster:
        leader = cluster.leader()
        stopped, other = (node for node in cluster.nodes if node is not leader)
        stopped.kill()
        assert post(other, "/remove", {"id": stopped.node_id})[0] == 200
        # the leader that removed it is gone
        assert post(leader, "/leader", {"id": other.node_id})[0] == 200
        leader.kill()
        leader.start()
        for _ in range(2):
            stopped.start()
            eventually("the node reports its removal", lambda: is_removed(stopped))
            status = stopped.status()
            assert status is not None
            assert status["role"] == "removed"
            stopped.kill()
        members = get_json(other, "/members")
        assert members is not None
        assert len(members["voters"]) == 2


def test_rejoin_undoes_only_a_removal_that_precedes_the_start(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, "--rejoin") as cluster:
        first, _, node = cluster.nodes

        def remove() -> None:
            endpoint = f"--endpoints={first.host}:{first.http_port}"
            assert run_cli("member", "remove", node.node_id, endpoint).returncode == 0
            eventually("the first node knows of the removal", lambda: not votes())

        def votes() -> bool:
            return node.node_id in (get_json(first, "/members") or {}).get("voters", ())

        node.kill()
        remove()
        node.start()
        eventually("the node that was removed while down votes", votes)
        remove()
        eventually("the node gives up", lambda: "Stop it" in str(get_json(node, "/events")))
        assert is_removed(node)
        node.kill()
        node.start()
        eventually("the restarted node votes", votes)


def vacancies(node: NodeProcess) -> list[str] | None:
    """Return the node's list of vacancies, or None if it does not respond."""
    return (get_json(node, "/members") or {}).get("vacancies")


def test_a_paused_voter_is_removed_and_rejoins(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, "--remove-dead-after", "3s") as cluster:
        leader = cluster.leader()
        paused = next(node for node in cluster.nodes if node is not leader)
        paused.pause()
        eventually("the member is removed", lambda: vacancies(leader) == [paused.node_id])
        assert b"\nanchor_server_vacancies 1" in leader.request("GET", "/metrics")[2]
        paused.resume()
        eventually("the member votes again", lambda: vacancies(leader) == [])
        cluster.wait_until_healthy()
        leader.kill()
        eventually("a write succeeds", lambda: paused.request("PUT", "/kv/k", b"v")[0] == 200)


def test_a_dead_member_stays_removed_once_an_operator_confirms_it(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, "--remove-dead-after", "3s") as cluster:
        leader = cluster.leader()
        gone = next(node for node in cluster.nodes if node is not leader)
        gone.kill()
        eventually("the member is removed", lambda: vacancies(leader) == [gone.node_id])
        endpoint = f"--endpoints={leader.host}:{leader.http_port}"
        accepted = run_cli("member", "remove", gone.node_id, endpoint)
        assert (accepted.returncode, accepted.stderr) == (0, b"")
        eventually("the vacancy is gone", lambda: vacancies(leader) == [])
        gone.start()
        eventually("the node gives up", lambda: "Stop it" in str(get_json(gone, "/events")))
        assert is_removed(gone)


@pytest.mark.parametrize("flags", [(), ("--remove-dead-after=1h",)], ids=["warns", "waits"])
def test_new_voter_reports_a_dead_voter(tmp_path: Path, flags: tuple[str, ...]) -> None:
    with running_cluster(tmp_path, 3) as cluster:
        leader = cluster.leader()
        gone = next(node for node in cluster.nodes if node is not leader)
        gone.kill()
        new = new_node(tmp_path, 4, cluster, *flags)
        cluster.nodes.append(new)
        new.start()
        command = f"member remove {gone.node_id}"
        eventually("the log names the command", lambda: command in new.log_path.read_text())
        ready = run_cli("ready", f"--endpoints={new.host}:{new.http_port}")
        assert (ready.returncode, ready.stdout) == ((1, b"") if flags else (0, b"OK\n"))
        assert command in ready.stderr.decode()
        assert new.request("GET", "/readyz?exclude=voters")[0] == 200
        assert new.request("GET", "/health")[0] == 200
        assert leader.request("GET", "/readyz")[0] == 200
        assert post(new, "/remove", {"id": gone.node_id})[0] == 200
        eventually("the node is ready", lambda: new.request("GET", "/readyz")[0] == 200)


def test_wiped_nodes_are_rejected_until_started_with_replace(tmp_path: Path) -> None:
    """The second replacement replays a log that still names the old incarnations."""
    with running_cluster(tmp_path, 3) as cluster:
        kept = cluster.leader()
        first, second = (node for node in cluster.nodes if node is not kept)
        value = bytes(1 << 20)
        for number in range(3):  # more than fits into one message
            assert kept.request("PUT", f"/kv/{number}", value)[0] == 200

        def replace(node: NodeProcess, *usual_flags: str) -> None:
            node._flags = (*usual_flags, "--replace")
            node.start()
            cluster.wait_until_healthy()
            assert node.request("GET", "/kv/2")[2] == value
            assert post(node, "/leader", {"id": node.node_id})[0] == 200

        first.lose_disk()
        first.start()
        eventually("the reason is logged", lambda: "could vote twice" in first.log_path.read_text())
        code, problem = post(kept, "/join", {"id": first.node_id, "addr": first.address})
        assert (code, problem["code"]) == (409, "incarnation_conflict")
        first.kill()
        replace(first, *first._flags)
        second.lose_disk()
        replace(second)
        assert kept.request("PUT", "/kv/k", b"v")[0] == 200


def test_all_members_but_one_are_replaced_at_once(tmp_path: Path) -> None:
    """Any node accepts the request, the old members learn of it, and it is idempotent."""
    with running_cluster(tmp_path, 3) as cluster:
        new_nodes = [new_node(tmp_path, number, cluster, "--learner") for number in (4, 5)]
        staying = cluster.nodes[2]
        leaving = cluster.nodes[:2]  # includes the leader: the first node bootstrapped the cluster
        cluster.nodes += new_nodes  # so that they are killed at the end
        for node in new_nodes:
            node.start()
            eventually("the node is a learner", lambda node=node: _role(node) == "learner")  # type: ignore[misc]
        target = [{"id": n.node_id, "addr": n.address} for n in (staying, *new_nodes)]
        for _ in range(2):
            assert post(leaving[1] if _ == 0 else staying, "/members", target)[0] == 200
        for node in leaving:
            eventually("the node is removed", lambda node=node: is_removed(node))  # type: ignore[misc]
        members = get_json(staying, "/members")
        assert members is not None
        assert members["voters"] == ["node3", "node4", "node5"]
        assert staying.request("PUT", "/kv/k", b"v")[0] == 200


def _role(node: NodeProcess) -> object:
    status = node.status()
    return status and status["role"]


def test_learner_replicates_but_does_not_vote_until_promoted(tmp_path: Path) -> None:
    """It stays a learner across a restart."""
    with running_cluster(tmp_path, 1) as cluster:
        (first,) = cluster.nodes
        learner = new_node(tmp_path, 2, cluster, "--learner")
        cluster.nodes.append(learner)
        learner.start()
        eventually("the node is a learner", lambda: _role(learner) == "learner")
        learner.kill()
        assert first.request("PUT", "/kv/k", b"v")[0] == 200  # commits do not wait for it
        learner.start()
        eventually("the node is still a learner", lambda: _role(learner) == "learner")
        assert learner.request("GET", "/kv/k")[2] == b"v"
        assert post(learner, f"/members/{learner.node_id}/promote")[0] == 200
        eventually("the node is a voter", lambda: _role(learner) == "follower")
        members = get_json(first, "/members")
        assert members is not None
        assert members["voters"] == ["node1", "node2"]


@pytest.mark.parametrize(
    ("order", "killed", "has_late_node"),
    [((2, 1, 0), 0, False), ((0, 2, 1), 2, True)],
    ids=["the initiator is last and is killed", "another node is killed and a fourth joins"],
)
def test_nodes_with_the_same_flags_bootstrap_one_cluster(
    tmp_path: Path, order: tuple[int, ...], killed: int, *, has_late_node: bool
) -> None:
    """They start in any order, one is killed and restarted, and a fourth can join later."""
    ports = free_ports(8)
    addresses = [f"127.0.0.1:{port}" for port in ports[:4]]
    cluster = Cluster(tmp_path, 0)
    cluster.nodes = [
        NodeProcess(
            f"node{n + 1}", (ports[n], ports[n + 4]), tmp_path / f"node{n + 1}", addresses[:3],
            "--bootstrap-expect", "3",
        )
        for n in range(4)
    ]  # fmt: skip
    try:
        victim = cluster.nodes[killed]
        for node in (cluster.nodes[number] for number in order):
            node.start()
            eventually("the node responds", lambda node=node: node.status(), 60)  # type: ignore[misc]
        victim.kill()
        victim.start()
        late = cluster.nodes.pop()
        cluster.wait_until_healthy()
        if has_late_node:
            cluster.nodes.append(late)
            late.start()
            cluster.wait_until_healthy()
        cluster_ids = {status["cluster_id"] for node in cluster.nodes if (status := node.status())}
        assert len(cluster_ids) == 1
        text = "".join(node.log_path.read_text() for node in cluster.nodes)
        # The initiator may have been killed after the bootstrap and before it logged that.
        assert text.count("bootstrapped cluster") in ({0, 1} if killed == 0 else {1})
        assert victim.request("PUT", "/kv/k", b"v")[0] == 200
    except BaseException:
        print(cluster.logs())
        raise
    finally:
        cluster.kill_all()
