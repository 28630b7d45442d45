"""The Rollouts view agrees with ``rollout`` and ``doctor`` on a failure, and on its end."""

import shlex
import subprocess

import pytest
from playwright.sync_api import expect

from anchor.conventions.rollout_causes import MAX_WRITES
from tests.console.rollout_hosts import client, expect_states, start_host
from tests.support.cluster.processes import command
from tests.support.console.tabs import MARKUP
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

__all__ = ["client", "start_host"]


def test_each_write_since_the_good_keys_is_linked(tabs, cluster, client, start_host):
    node, name, prefix = cluster.nodes[0], "rollouts/blamed", "blamed app/größe/"
    client.put(f"{prefix}mode", "good")
    host = start_host("a", prefix, name)
    page = tabs.open(node, f"rollouts?prefix={name}")
    expect_states(page, node, name, ["current"])
    bad = client.put(f"{prefix}mode", "bad", message=MARKUP).revision
    innocent = client.put(f"{prefix}other", "fine").revision

    notes = page.locator(".rollouts-notes")
    expect(notes.get_by_role("link")).to_have_text([f"revision {bad}", f"revision {innocent}"])
    expect(notes).to_contain_text(MARKUP)
    expect(notes).to_contain_text("read the log of sync, exec or the application on")
    change = expect_states(page, node, name, ["failed"])["change"]
    assert (change["first_revision"], change["revision"]) == (bad, innocent)
    revert, retry = (shlex.split(each)[1:] for each in notes.locator("code").all_inner_texts())
    assert revert[:-1] == shlex.split(change["commands"][0])[:-1]  # except for --endpoints
    assert retry[:-1] == ["rollout", name, "--retry"]

    for number in range(MAX_WRITES - 1):
        last = client.put(f"{prefix}other", str(number)).revision
    expect(notes.get_by_role("link").last).to_have_text(f"revision {last}")
    notes.get_by_role("link", name=f"earlier writes of {prefix}").click()
    expect(page.get_by_role("region", name="Timeline")).to_contain_text(MARKUP)
    page.go_back()

    subprocess.run([*command(), *revert, "--yes"], check=True)
    expect_states(page, node, name, ["current"])
    expect(notes).to_have_count(0)
    host.terminate()
    host.wait()


def test_a_stopped_hosts_failure_ends_with_the_bad_value(tabs, cluster, client, start_host):
    node, name = cluster.nodes[0], "rollouts/stopped"
    client.put("stopped-app/mode", "bad")
    host = start_host("a", "stopped-app/", name)
    page = tabs.open(node, f"rollouts?prefix={name}")
    state = page.locator(".card-header .badge")
    expect(state).to_have_text("failed")
    host.terminate()
    eventually("its status is gone", lambda: not list(client.items(f"{name}/hosts/")))
    assert expect_states(page, node, name, ["failed"])["state"] == "failed"
    eventually("doctor reports it", lambda: name in node.request("GET", "/doctor")[2].decode())

    client.put("stopped-app/mode", "good")
    expect(page.get_by_text("No host is running.")).to_be_visible()
    expect(state).to_have_text(expect_states(page, node, name, [])["state"])
    expect(state).not_to_have_text("failed")
    eventually("doctor does not", lambda: name not in node.request("GET", "/doctor")[2].decode())
