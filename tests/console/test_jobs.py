"""The table of jobs in the Locks view."""

import time

import pytest
from playwright.sync_api import expect

from anchor.conventions.jobs import Miss, Outcome, Progress, Record, Run
from tests.console.clusters import post
from tests.support.console.tabs import MARKUP, assert_fits

pytestmark = pytest.mark.system

HOUR_MS = 3_600_000


def put_job(node, name, **progress):
    now_ms = 1000 * int(time.time())
    record = Record(now_ms, "a process", "@daily", ((now_ms, now_ms),), Progress(**progress))
    post(node, "/txn", {"then": [{"put": f"{name}.ticks", "value": record.encode()}]})


def test_the_table_follows_the_readable_jobs_with_problems_first(tabs, secure_cluster):
    node, now_ms = secure_cluster.nodes[0], 1000 * int(time.time())
    token = post(node, "/users/timed/tokens", {"read": [{"prefix": "timed/"}]})["token"]
    page = tabs.open(node, "locks?tab=jobs", token=token, phone=True)
    expect(page.get_by_text("You may not read all of “jobs/”")).to_be_visible()

    later_ms, miss = now_ms + 48 * HOUR_MS, Miss(now_ms, now_ms, "the run was interrupted")
    success = Outcome("web1", now_ms - 90_000, now_ms, 0)
    failure = Outcome(MARKUP, now_ms, now_ms, 3, "exited with 3")
    put_job(node, "timed/a", last=success, next_ms=later_ms, due_ms=later_ms)
    put_job(node, "timed/b", running=(Run("a process", "web2", now_ms, now_ms + HOUR_MS),))
    put_job(node, "timed/c", last=failure)
    put_job(node, "timed/d", next_ms=now_ms - HOUR_MS, due_ms=now_ms - HOUR_MS)
    put_job(node, "timed/e", misses=(miss, miss))
    put_job(node, "timed/f", misses=(miss,))
    put_job(node, "untimed", last=success)
    table = page.get_by_role("table", name="Jobs")
    states = ["failed", "overdue", "stalled", "ok", "running", "unknown"]
    expect(table.locator(".badge")).to_have_text(states)
    runs = [f"on {MARKUP} exited with 3", "No host has started", "two runs in a row"]
    runs += ["1 min 30 s, exit code 0", "web2", "The run was interrupted"]
    expect(table.locator("td.grow")).to_contain_text(runs)
    expect(table).not_to_contain_text("UTC")
    assert_fits(page)
    assert page.locator(".table-scroll").evaluate("box => box.scrollWidth <= box.clientWidth")

    put_job(node, "timed/c", last=success, due_ms=later_ms)
    page.get_by_role("searchbox").fill("timed/c")
    expect(table.locator(".badge")).to_have_text(["ok"])
