"""A node is upgraded by mistake, while the other members run a release with an older protocol."""

from __future__ import annotations

import json

import pytest

from anchor.conventions.protocols import BASE_PROTOCOL
from tests.support.cli.processes import run
from tests.support.cluster.processes import running_cluster
from tests.support.cluster.writers import Writers, missing_keys
from tests.support.node.witness_pair import Pair
from tests.support.released.running import await_newest_protocol, restart
from tests.support.released.versions import OLDER_PROTOCOLS, SINCE_PROTOCOL_5
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

ADVICE = "return this node to its release"
WITH_WITNESS = [each for each in OLDER_PROTOCOLS if each in SINCE_PROTOCOL_5]


def write(node, key):
    """Repeat a write of the key's own name until it is acknowledged."""
    eventually(
        f"{node.node_id} acknowledges a write",
        lambda: node.status() and node.request("PUT", f"/kv/{key}", key.encode())[0] == 200,
    )


def assert_does_not_serve(node, released):
    """Check that readiness, a write and the log each say what to do."""
    eventually("it responds", node.status)
    status, _, body = node.request("GET", "/readyz")
    assert (status, ADVICE in body.decode()) == (503, True), body
    assert f"uses protocol {released.protocol}" in body.decode()
    assert f"needs protocol {BASE_PROTOCOL}" in body.decode()
    status, _, body = node.request("PUT", "/kv/rejected", b"x")
    problem = json.loads(body)
    assert (status, problem["code"], problem["effect"]) == (503, "upgrade_in_progress", "none")
    assert ADVICE in problem["detail"]
    eventually("it logs the advice", lambda: ADVICE in node.log_path.read_text())


@pytest.mark.parametrize("released", [OLDER_PROTOCOLS[0], OLDER_PROTOCOLS[-1]], ids=str)
def test_the_node_is_not_ready_and_can_return_to_its_release(tmp_path, released, sources):
    """Meanwhile it takes snapshots of the old leader's entries, which its release must read."""
    with running_cluster(tmp_path, 3, "--snapshot-entries=10", sources=sources) as cluster:
        leader = cluster.leader()
        node = next(each for each in cluster.nodes if each is not leader)
        write(leader, "before")
        restart(node, None)
        assert_does_not_serve(node, released)
        keys = [f"during{number}" for number in range(30)]
        for key in keys:
            write(leader, key)
        index = leader.status()["last_log_index"]

        def has_snapshot():
            write(leader, "filler")
            return node.status()["snapshot_index"] > index

        eventually("it follows, and takes a snapshot", has_snapshot)
        assert_does_not_serve(node, released)
        assert {each.status()["protocol_version"] for each in cluster.nodes} == {released.protocol}

        restart(node, sources)
        cluster.wait_until_healthy()
        write(node, "after")
        cluster.wait_until_caught_up()
        assert missing_keys(node, ["before", *keys, "after"]) == []
        assert leader.request("GET", "/kv/rejected")[0] == 404


@pytest.fixture
def pair(tmp_path, sources):
    """Two nodes of the release with a witness.

    If the old leader stalls for an election timeout, the upgraded node raises the protocol.
    """
    with Pair(tmp_path, "--election-timeout=5s") as running:
        for node in running.nodes:
            node.sources = sources
        running.restore_redundancy()
        running.leader().write("before")
        yield running


@pytest.mark.parametrize("released", WITH_WITNESS, ids=str)
def test_the_follower_of_a_pair_is_not_ready_and_can_return_to_its_release(pair, released, sources):
    leader, node = pair.leader_first()
    restart(node, None)
    pair.restore_redundancy()
    leader.write("during")
    assert_does_not_serve(node, released)
    doctor = run("doctor", f"--endpoints={leader.url},{node.url}")
    assert (doctor.returncode, ADVICE in " ".join(doctor.stdout.decode().split())) == (1, True)

    restart(node, sources)
    pair.restore_redundancy()
    assert node.status()["protocol_version"] == released.protocol
    pair.degrade(pair.leader())
    assert pair.leader().lacks(["before", "during"]) == []


@pytest.mark.parametrize("released", WITH_WITNESS, ids=str)
def test_no_write_is_lost_if_the_old_leader_of_a_pair_fails(pair):
    """The witness makes the upgraded node a majority, which raises the protocol."""
    old, new = pair.leader_first()
    restart(new, None)
    pair.restore_redundancy()
    with Writers(pair, 2, "key", pause_seconds=0.02) as writers:
        eventually("the old leader acknowledges writes", lambda: len(writers.acknowledged) > 20)
        old.kill_and_wait()
        await_newest_protocol(new)
        new.write("alone")

        old.start()  # It must neither lead nor acknowledge a write with its outdated log.
        eventually("the old node responds", old.status)
        assert not old.put("outdated")
        assert old.status()["protocol_version"] < BASE_PROTOCOL
        new.write("beside")
        restart(old, None)
        pair.restore_redundancy()
    pair.wait_until_caught_up()
    pair.degrade(new)
    assert old.lacks(["before", "alone", "beside", *writers.acknowledged]) == []


@pytest.mark.parametrize("released", WITH_WITNESS[-1:], ids=str)
def test_an_upgraded_node_that_lacks_writes_does_not_replace_the_old_leader(pair, released):
    """The old leader has written alone, which only the witness can tell the upgraded node."""
    old, new = pair.leader_first()
    pair.degrade(new)
    old.kill_and_wait()
    new.sources = None
    new.start()
    eventually("it has read the witness", lambda: new.witness().get("degraded"))
    assert_does_not_serve(new, released)
    assert new.status()["role"] != "leader"

    old.sources = None
    pair.restore_redundancy()
    await_newest_protocol(old, new)
    assert new.lacks(["before", "degraded"]) == []
