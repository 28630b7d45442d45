"""Deriving the state of a cluster from the statuses of its members."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from anchor.tui.model.cluster import Cluster, Sighting, State, Verdict, cluster_of, natural
from anchor.tui.model.status import read_status
from tests.tui.clusters import NOW, sightings, status

THREE = {"node1": 0, "node2": 0, "node3": 5000}


def seen(leader_id: str | None, **down: float) -> Cluster:
    """Return a cluster of three nodes, some of which are down."""
    return cluster_of(sightings(leader_id, THREE, down), NOW)


def silent(node_id: str, seconds: float, error: str) -> list[Sighting]:
    """Return samples in which one node is unreachable but its peers report it as connected."""
    endpoint = f"10.0.0.{node_id[4:]}:8001"
    return [
        replace(each, failing_since=NOW - seconds, error=error)
        if each.endpoint == endpoint
        else each
        for each in sightings("node2", THREE)
    ]


@pytest.mark.parametrize(
    ("leader_id", "down", "health", "tolerance"),
    [
        ("node2", {}, Verdict.SAFE, 1),
        ("node2", {"node1": 5.0}, Verdict.EDGE, 0),
        (None, {"node2": 5.0}, Verdict.LEADERLESS, 0),
        (None, {"node2": 5.0, "node1": 5.0}, Verdict.LOST, -1),
    ],
)
def test_verdict(
    leader_id: str | None, down: dict[str, float], verdict: Verdict, spare: int
) -> None:
    cluster = seen(leader_id, **down)
    assert (cluster.verdict, cluster.spare) == (verdict, spare)


def test_a_leader_that_has_died_leads_no_more_whatever_others_still_say() -> None:
    cluster = cluster_of(silent("node2", 0.3, "connection refused"), NOW)
    assert cluster.leader_id is None
    assert cluster.verdict is Verdict.LEADERLESS
    member = cluster.member("node2")
    assert member is not None
    assert member.state is State.DOWN
    assert member.silent_seconds == pytest.approx(0.3)


def test_a_member_that_only_others_reach_is_up() -> None:
    """It may be behind a firewall, and may even be the leader."""
    cluster = cluster_of(silent("node2", 60.0, "did not answer in time"), NOW)
    member = cluster.member("node2")
    assert member is not None
    assert member.state is State.UNSEEN
    assert cluster.leader_id == "node2"
    assert cluster.spare == 1


def test_an_old_leader_is_not_believed_against_a_newer_term() -> None:
    old = read_status(status("node2", "node2", {"node1": 0, "node3": 0}))
    new = replace(read_status(status("node1", "node1", {"node2": 0, "node3": 0})), term=8)
    cluster = cluster_of([Sighting("a", old, NOW), Sighting("b", new, NOW)], NOW)
    assert (cluster.leader_id, cluster.term) == ("node1", 8)


def member_state(**changes: Any) -> State:
    """Return the state of a member whose status has these fields changed."""
    changed = read_status({**status("node3", "node2", {"node1": 0, "node2": 0}), **changes})
    found = [*sightings("node2", THREE)[:2], Sighting("10.0.0.3:8001", changed, NOW)]
    member = cluster_of(found, NOW).member("node3")
    assert member is not None
    return member.state


def test_what_is_worst_about_a_member_is_said() -> None:
    assert member_state() is State.CATCHING_UP
    assert member_state(disk={"full": True}) is State.DISK_FULL
    assert member_state(disk={"over_quota": True}) is State.OVER_QUOTA
    assert member_state(role="pre_candidate") is State.CAMPAIGNS
    assert member_state(role="removed") is State.REMOVED


def test_nodes_of_another_cluster_are_left_out() -> None:
    other = replace(read_status(status("node9", "node9", {})), cluster_id="c2")
    cluster = cluster_of([*sightings("node2", THREE), Sighting("x", other, NOW)], NOW)
    assert [member.id for member in cluster.members] == ["node1", "node2", "node3"]


def test_a_node_in_the_wrong_cluster_does_not_hide_the_right_one() -> None:
    """Even if it is the first endpoint and leads a cluster of one."""
    alone = read_status(status("node1", "node1", {}) | {"wrong_cluster": "it is missed"})
    first = Sighting("x", replace(alone, cluster_id="c2"), NOW)
    cluster = cluster_of([first, *sightings("node2", THREE)], NOW)
    assert [member.id for member in cluster.members] == ["node1", "node2", "node3"]
    assert cluster.leader_id == "node2"
    assert cluster_of([first], NOW).leader_id == "node1"


def test_somebody_else_at_a_members_address_is_not_taken_for_it() -> None:
    """A member's 127.0.0.1 is a different machine from the dashboard's."""
    here = read_status(status("node1", "node2", {"node2": 0, "node3": 0}))
    wrong = Sighting("127.0.0.1:8001", here, NOW, member_id="node3")
    member = cluster_of([*sightings("node2", THREE)[:2], wrong], NOW).member("node3")
    assert member is not None
    assert member.status is None


@pytest.mark.parametrize(
    "response", [{}, {"peers": 7, "disk": [], "term": "x"}, {"peers": [3, {}]}]
)
def test_an_answer_that_lacks_anything_is_no_trouble(answer: dict[str, Any]) -> None:
    cluster_of([Sighting("x", read_status(answer), NOW)], NOW)


def test_names_are_sorted_as_people_count() -> None:
    names = ["node10", "node9", "b", "node1"]
    assert sorted(names, key=natural) == ["b", "node1", "node9", "node10"]
