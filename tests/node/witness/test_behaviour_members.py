"""Membership changes of real clusters with a witness, while they are healthy or degraded."""

import pytest

from tests.support.node.witness_pair import SHORT_TIMEOUTS, running_pair
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def remove(pair, node):
    next(each for each in pair.nodes if each is not node and each.process).change(
        "/remove", {"id": node.node_id}
    )
    pair.discard(node)


def test_pair_grows_to_two_plus_two_and_shrinks_again(tmp_path):
    with running_pair(tmp_path, *SHORT_TIMEOUTS) as pair, pair.checked_writes("k"):
        witness_id = pair.leader().witness()["id"]
        for votes in (False, True):
            pair.add_node()
            pair.restore_redundancy()
            assert pair.leader().witness()["votes"] == votes

        nodes = pair.leader_first()
        failing, surviving = nodes[:2], nodes[2:]
        view = pair.degrade(*failing).witness()
        assert view["holders"] == sorted(node.node_id for node in surviving)
        for node in surviving:
            node.wait_until_ready()
        pair.restore_redundancy()

        pair.degrade(*surviving)
        for node in surviving:
            remove(pair, node)
        pair.restore_redundancy()
        assert pair.degrade(pair.leader()).witness()["id"] == witness_id


def test_degraded_pair_grows_and_replaces_its_member_list(tmp_path):
    with running_pair(tmp_path, *SHORT_TIMEOUTS) as pair, pair.checked_writes("k"):
        dead = pair.nodes[0]
        survivor = pair.degrade(dead)
        witness_id = survivor.witness()["id"]
        status, text = survivor.call("POST", "/remove", {"id": survivor.node_id})
        assert (status, "quorum would be lost" in text) == (409, True)

        third = pair.add_node()
        pair.wait_for_voters(survivor, dead, third)
        members = [{"id": node.node_id, "addr": node.address} for node in (survivor, third)]
        survivor.change("/members", {"members": members})
        pair.discard(dead)
        pair.restore_redundancy()
        assert pair.degrade(survivor).witness()["id"] == witness_id


def test_dead_node_is_removed_only_on_request_and_cannot_lead_afterwards(tmp_path):
    with running_pair(tmp_path, *SHORT_TIMEOUTS, "--remove-dead-after=1s") as pair:
        dead = pair.nodes[0]
        survivor = pair.degrade(dead)
        warning = "node1 is dead, but is not removed"
        eventually("the leader warns", lambda: warning in survivor.log_path.read_text())
        pair.wait_for_voters(survivor, dead)

        survivor.change("/remove", {"id": dead.node_id})
        pair.wait_for_voters(survivor)
        eventually("it is no longer degraded", lambda: not survivor.witness()["degraded"])
        assert not survivor.witness()["votes"]
        survivor.kill()
        dead.start()  # it still takes itself for one of two voters
        eventually("it reads the record", lambda: dead.witness().get("state") == "ok")
        for _ in range(2):  # each lasts longer than an election
            assert not dead.put("refused")
        survivor.start()
        eventually("it learns of its removal", lambda: dead.status()["role"] == "removed")
        assert survivor.lacks(["degraded"]) == []


def test_lost_disk_is_replaced_while_degraded(tmp_path):
    with running_pair(tmp_path, *SHORT_TIMEOUTS) as pair, pair.checked_writes("k"):
        for lost, flag in zip(pair.nodes, ("--replace", "--replace-lost"), strict=True):
            lost.lose_disk()
            witness_id = pair.degrade().witness()["id"]
            lost.start(flag)
            lost.wait_until_ready()
            pair.restore_redundancy()
            assert lost.witness()["id"] == witness_id


def test_automatically_removed_voter_rejoins_a_degraded_cluster(tmp_path):
    with running_pair(tmp_path, *SHORT_TIMEOUTS, "--remove-dead-after=3s") as pair:
        one, two = pair.nodes
        three = pair.add_node()
        pair.wait_for_voters(one, two, three)
        for node in pair.nodes:  # After a restart, the third voter no longer counts as surplus.
            node.kill_and_wait()
        one.start()
        two.start()
        one.write("before")
        pair.wait_for_voters(one, two)
        pair.degrade(two)
        three.start()
        pair.wait_for_voters(one, three)  # All three are voters only until the dead one is removed.
