"""A save during a change of leader, as a story that any browser can run."""

from __future__ import annotations

import json

from playwright.sync_api import Page

from tests.console.firefox import FirefoxPage
from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.console.key_store import put_values, send, values_of
from tests.support.console.tabs import origin


def save_while_the_leader_changes(page: Page | FirefoxPage, cluster: Cluster, prefix: str) -> None:
    """Save two settings through a follower whose leader is frozen, and check the history."""
    leader = cluster.leader()
    follower = next(node for node in cluster.nodes if node is not leader)
    put_values(follower, prefix, {"host": "old", "pool": "1"})
    page.goto(f"{origin(follower)}/ui/#/keys?prefix={prefix}")
    page.click("//button[.='Edit']")
    page.fill("//textarea[@aria-label='Value of host']", "new")
    page.fill("//textarea[@aria-label='Value of pool']", "2")
    page.click("//button[.='Review']")
    page.wait_for_selector("//*[@aria-label='Changes'][not(contains(., 'Checking the syntax'))]")
    leader.pause()
    try:
        page.click("//button[.='Save']")
        page.wait_for_selector("//*[contains(@class, 'toast')][contains(., 'Saved 2 changes')]")
    finally:
        leader.resume()
        cluster.wait_until_healthy()
    assert values_of(follower, prefix) == {"host": "new", "pool": "2"}
    revisions = _revisions(follower, prefix)
    assert len(revisions) == 4
    assert revisions[2] == revisions[3]
    page.wait_for_selector("//td[.='new']")


def _revisions(node: NodeProcess, prefix: str) -> list[int]:
    _, body = send(node, "GET", f"/history?prefix={prefix}")
    return sorted(change["revision"] for change in json.loads(body)["changes"])
