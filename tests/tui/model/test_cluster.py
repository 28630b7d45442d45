"""Deriving the state of a cluster from the statuses of its members."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from anchor.tui.model.cluster import (
    Cluster,
    FailureCause,
    Health,
    MemberState,
    Sample,
    build_cluster,
    natural_sort_key,
)
from anchor.tui.model.status import parse_status
from anchor.tui.views.overview import state_text
from tests.tui.clusters import NOW, samples, status

THREE = {"node1": 0, "node2": 0, "node3": 5000}


def cluster_with(leader_id: str | None, **down: float) -> Cluster:
    """Return a cluster of three nodes, some of which are down."""
    return build_cluster(samples(leader_id, THREE, down), NOW)


def samples_with_unreachable(node_id: str, seconds: float, cause: FailureCause) -> list[Sample]:
    """Return samples in which one node is unreachable but its peers report it as connected."""
    endpoint = f"10.0.0.{node_id[4:]}:8001"
    return [
        replace(each, failing_since=NOW - seconds, cause=cause)
        if each.endpoint == endpoint
        else each
        for each in samples("node2", THREE)
    ]


@pytest.mark.parametrize(
    ("leader_id", "down", "health", "tolerance"),
    [
        ("node2", {}, Health.SAFE, 1),
        ("node2", {"node1": 5.0}, Health.NO_SPARE, 0),
        (None, {"node2": 5.0}, Health.LEADERLESS, 0),
        (None, {"node2": 5.0, "node1": 5.0}, Health.QUORUM_LOST, -1),
    ],
)
def test_health_and_fault_tolerance(
    leader_id: str | None, down: dict[str, float], health: Health, tolerance: int
) -> None:
    cluster = cluster_with(leader_id, **down)
    assert (cluster.health, cluster.fault_tolerance) == (health, tolerance)


def test_a_dead_leader_is_not_shown_as_leader_although_peers_still_name_it() -> None:
    cluster = build_cluster(samples_with_unreachable("node2", 0.3, FailureCause.NOT_LISTENING), NOW)
    assert cluster.leader_id is None
    assert cluster.health is Health.LEADERLESS
    member = cluster.member("node2")
    assert member is not None
    assert member.state is MemberState.DOWN
    assert member.unreachable_seconds == pytest.approx(0.3)


@pytest.mark.parametrize(
    ("contacts_ms", "text"),
    [((50_000, 40_000), "down 42 s"), ((None, 40_000), "down 42 s"), ((None, None), "down")],
)
def test_a_member_that_never_responded_is_down_since_its_last_contact_with_a_peer(
    contacts_ms: tuple[int | None, ...], text: str
) -> None:
    polled = [Sample("c", failing_since=NOW, cause=FailureCause.NOT_LISTENING)]
    for node_id, contact_ms in zip(("node1", "node2"), contacts_ms, strict=True):
        report = status(node_id, "node1", {"node3": 0})
        report["peers"][0] |= {"connected": False, "last_contact_ms": contact_ms}
        polled.append(Sample(node_id, parse_status(report), NOW))
    member = build_cluster(polled, NOW + 2).member("node3")
    assert member is not None
    assert state_text(member)[0] == text


def test_a_member_that_only_its_peers_reach_is_up() -> None:
    """It may be behind a firewall, and may even be the leader."""
    cluster = build_cluster(samples_with_unreachable("node2", 60.0, FailureCause.OTHER), NOW)
    member = cluster.member("node2")
    assert member is not None
    assert member.state is MemberState.UNSEEN
    assert cluster.leader_id == "node2"
    assert cluster.fault_tolerance == 1


def test_a_leader_of_an_older_term_is_ignored() -> None:
    old = parse_status(status("node2", "node2", {"node1": 0, "node3": 0}))
    new = parse_status(status("node1", "node1", {"node2": 0, "node3": 0})) | {"term": 8}
    cluster = build_cluster([Sample("a", old, NOW), Sample("b", new, NOW)], NOW)
    assert (cluster.leader_id, cluster.term) == ("node1", 8)


def member_state(**changes: Any) -> MemberState:
    """Return the state of a member whose status has these fields changed."""
    changed = parse_status({**status("node3", "node2", {"node1": 0, "node2": 0}), **changes})
    all_samples = [*samples("node2", THREE)[:2], Sample("10.0.0.3:8001", changed, NOW)]
    member = build_cluster(all_samples, NOW).member("node3")
    assert member is not None
    return member.state


def test_the_most_severe_state_of_a_member_is_shown() -> None:
    assert member_state() is MemberState.CATCHING_UP
    assert member_state(disk={"full": True}) is MemberState.DISK_FULL
    assert member_state(disk={"over_quota": True}) is MemberState.OVER_QUOTA
    assert member_state(commit_stall="why") is MemberState.STALLED
    assert member_state(role="pre_candidate") is MemberState.CAMPAIGNS
    assert member_state(role="removed") is MemberState.REMOVED


def test_nodes_of_another_cluster_are_ignored() -> None:
    other = parse_status(status("node9", "node9", {})) | {"cluster_id": "c2"}
    cluster = build_cluster([*samples("node2", THREE), Sample("x", other, NOW)], NOW)
    assert [member.id for member in cluster.members] == ["node1", "node2", "node3"]


def test_a_node_in_the_wrong_cluster_does_not_hide_the_right_one() -> None:
    """Even if it is the first endpoint and leads a cluster of one."""
    alone = parse_status(status("node1", "node1", {}) | {"wrong_cluster": "it is missed"})
    first = Sample("x", alone | {"cluster_id": "c2"}, NOW)
    cluster = build_cluster([first, *samples("node2", THREE)], NOW)
    assert [member.id for member in cluster.members] == ["node1", "node2", "node3"]
    assert cluster.leader_id == "node2"
    assert build_cluster([first], NOW).leader_id == "node1"


def test_another_node_at_a_members_address_is_not_mistaken_for_it() -> None:
    """A member's 127.0.0.1 is a different machine from the dashboard's."""
    here = parse_status(status("node1", "node2", {"node2": 0, "node3": 0}))
    wrong = Sample("127.0.0.1:8001", here, NOW, member_id="node3")
    member = build_cluster([*samples("node2", THREE)[:2], wrong], NOW).member("node3")
    assert member is not None
    assert member.status is None


@pytest.mark.parametrize(
    "response", [{}, {"peers": 7, "disk": [], "term": "x"}, {"peers": [3, {}]}]
)
def test_a_status_with_missing_or_mistyped_fields_is_tolerated(response: dict[str, Any]) -> None:
    build_cluster([Sample("x", parse_status(response), NOW)], NOW)


def test_names_are_sorted_naturally() -> None:
    names = ["node10", "node9", "b", "node1"]
    assert sorted(names, key=natural_sort_key) == ["b", "node1", "node9", "node10"]
