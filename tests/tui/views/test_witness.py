"""The cluster screen of two nodes with a witness."""

import pytest

from anchor.tui.commands import removal_consequences
from tests.support.diagnostics.doctor_reports import witness_field
from tests.tui import clusters
from tests.tui.fake_dashboard import FakeDashboard


def pair(leader_id="node1", down=(), count=2, **fields):
    lags = {f"node{number + 1}": 0 for number in range(count)}
    witness = witness_field(**fields)
    return clusters.view_model(leader_id, lags, dict.fromkeys(down, 9.0), witness=witness)


@pytest.mark.costly
@pytest.mark.parametrize(
    ("situation", "texts"),
    [
        ({}, ["1 more node may fail", "1 needed with the witness", "● witness  ok  /nas/witness"]),
        (
            {"down": ["node2"], "holders": ["node1"]},
            ["node1 leads", "Degraded: new writes are only on the disk of node1"],
        ),
        (
            {"leader_id": None, "down": ["node1"], "holders": ["node1"], "waiting_for": ["node1"]},
            ["Waiting for node1"],
        ),
        ({"leader_id": None, "down": ["node1"]}, ["Writes wait for an election"]),
        ({"leader_id": None, "down": ["node1", "node2"]}, ["Quorum lost", "○ witness"]),
        (
            {"state": "rolled_back", "error": "version 1 after 2"},
            [
                "No failure is tolerated: the witness record was",
                "○ witness  rolled back  version 1",
            ],
        ),
        ({"count": 3, "votes": False}, ["3 of 3 voters up, 2 needed ·", "ok, no vote"]),
    ],
)
def test_the_cluster_screen_shows_the_witness_and_its_effect(situation, texts):
    dashboard = FakeDashboard(pair(**situation))
    assert [text for text in texts if text not in dashboard.text(80, 24)] == []
    assert [len(row) for row in dashboard.draw(40, 12).rows] == [40] * 12


def test_the_node_screen_shows_the_nodes_own_view():
    assert "witness     missing" in FakeDashboard(pair(state="missing")).type("", "f2").text()


def test_a_removal_counts_the_vote_that_the_witness_gains():
    [_, (after, _)] = removal_consequences(pair(count=3, votes=False).cluster, "node3")
    assert after == "After: 2 of 2 voters up, 1 needed, so that 1 more may fail"
