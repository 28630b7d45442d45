"""A save during a change of leader, as a story that any browser can run."""

from __future__ import annotations

import json

from playwright.sync_api import Page, expect

from tests.cluster.processes import Cluster, NodeProcess
from tests.console.keys.store import press, put_values, send, setting_field, values_of
from tests.console.tabs import origin


def save_while_the_leader_changes(page: Page, cluster: Cluster, prefix: str) -> None:
    """Save two settings through a follower whose leader is frozen, and check the history."""
    leader = cluster.leader()
    follower = next(node for node in cluster.nodes if node is not leader)
    put_values(follower, prefix, {"host": "old", "pool": "1"})
    page.goto(f"{origin(follower)}/ui/#/keys?prefix={prefix}")
    press(page, "Edit")
    setting_field(page, "host").fill("new")
    setting_field(page, "pool").fill("2")
    press(page, "Review")
    expect(page.get_by_role("region", name="Review")).to_have_count(2)
    expect(page.get_by_text("Checking the syntax")).to_have_count(0)
    leader.pause()
    try:
        press(page, "Save")
        expect(page.get_by_text("Saved 2 changes")).to_be_visible()
    finally:
        leader.resume()
        cluster.wait_until_healthy()
    assert values_of(follower, prefix) == {"host": "new", "pool": "2"}
    revisions = _revisions(follower, prefix)
    assert len(revisions) == 4
    assert revisions[2] == revisions[3]
    expect(page.get_by_role("table")).to_contain_text("new")


def _revisions(node: NodeProcess, prefix: str) -> list[int]:
    _, body = send(node, "GET", f"/history?prefix={prefix}")
    return sorted(change["revision"] for change in json.loads(body)["changes"])
