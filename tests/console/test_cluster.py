"""The Cluster view, while the cluster works and while members fail."""

from __future__ import annotations

import json
import re
from contextlib import contextmanager
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

from tests.support.cluster.processes import running_cluster
from tests.support.cluster.secure import new_token, request_as
from tests.support.console.tabs import MARKUP, assert_fits, origin
from tests.support.diagnostics.doctor_reports import witness_field
from tests.support.waiting import eventually

pytestmark = pytest.mark.extended


def region(page, name):
    return page.get_by_role("region", name=name, exact=True)


def health(page):
    return region(page, "Health").get_by_role("status")


def member(page, node):
    return region(page, "Members").get_by_role("row").filter(has_text=node.node_id)


@contextmanager
def killed(cluster, node):
    node.kill()
    try:
        yield
    finally:
        node.start()
        if all(each.process for each in cluster.nodes):
            cluster.wait_until_healthy()


def test_it_shows_health_members_load_and_findings(tabs, cluster):
    node = cluster.nodes[0]
    page = tabs.open(node, "cluster")
    expect(health(page)).to_contain_text("All 3 members are up")
    expect(member(page, cluster.leader())).to_contain_text("Leader")
    expect(region(page, "Members").get_by_text("Follower")).to_have_count(2)

    def charts_show_writes():
        assert cluster.nodes[1].request("PUT", "/kv/cluster/load", b"x")[0] == 200
        text = " ".join(page.locator(".legend").all_text_contents())
        return re.search(r"Writes[1-9].*Write p50[\d.]+ m?s", text)

    eventually("the charts show another member's writes", charts_show_writes)
    chart = region(page, "Throughput").get_by_role("img")
    chart.press("ArrowLeft")
    expect(region(page, "Latency").locator("time")).to_be_visible()

    findings = json.loads(node.request("GET", "/doctor")[2])["findings"]
    backup = next(each for each in findings if "backup" in each["check"])
    shown = region(page, "Checks").locator(f"[data-check={backup['check']}]")
    expect(shown).to_contain_text("Warning: Backups: ")
    expect(shown.locator("code")).to_have_text(backup["command"])
    page.wait_for_event("requestfinished", lambda request: request.url.endswith("/cluster"))
    expect(chart).to_be_focused()


def test_a_failover_and_the_loss_of_the_quorum_show_without_a_reload(tabs, cluster):
    leader = cluster.leader()
    node, other = (each for each in cluster.nodes if each is not leader)
    page = tabs.open(node, "cluster")
    expect(health(page)).to_contain_text("Healthy")
    with killed(cluster, leader):
        expect(health(page)).to_contain_text(f"leads, but {leader.node_id} is down")
        expect(member(page, leader)).to_contain_text("Down")
        successor = cluster.leader()
        expect(member(page, successor)).to_contain_text("Leader")
        expect(region(page, "Throughput")).to_contain_text(f"{successor.node_id} leads")
        expect(region(page, "Events")).to_contain_text(f"term {successor.status()['term']}")
        expect(region(page, "Checks").locator("li").first).to_contain_text(leader.node_id)
        with killed(cluster, other):
            expect(health(page)).to_contain_text("No quorum")
            page.get_by_role("link", name="Access").click()
            expect(page.get_by_text(f"{node.node_id} knows no leader")).to_be_visible()
            page.go_back()
    expect(health(page)).to_contain_text("Healthy")


def test_it_shows_the_witness_and_the_member_that_is_awaited(tabs, cluster):
    node = cluster.nodes[0]
    document = json.loads(node.request("GET", "/cluster")[2]) | {"voters": 2, "quorum": 1}
    page = tabs.open(node, "cluster")
    witness = page.get_by_role("group", name="Witness")
    expect(health(page)).to_contain_text("Healthy")
    expect(witness).to_have_count(0)
    document["witness"] = witness_field(state="unreachable", error=MARKUP, holders=["node1"])
    page.route("**/cluster", lambda route: route.fulfill(json=document))
    expect(witness).to_contain_text("Unreachable/nas/witnessNew writes are only on node1")
    expect(witness).to_contain_text(MARKUP)
    expect(region(page, "Members")).to_contain_text("a quorum is 1 of 2 with the witness")
    document |= {"health": "no_quorum", "witness": witness_field(waiting_for=["node2"])}
    expect(health(page)).to_contain_text("Waiting for node2")


def test_one_line_leads_to_the_problems_of_applications(tabs, cluster):
    page = tabs.open(cluster.nodes[0], "cluster", phone=True)
    line = region(page, "Applications")
    expect(line.get_by_role("link")).to_have_count(3)
    topic = {"topic": "rollouts", "result": "fail", "summary": "1 rollout failed", "detail": MARKUP}
    page.route("**/applications", lambda route: route.fulfill(json={"topics": [topic]}))
    page.reload()
    expect(line).to_contain_text(f"1 rollout failed ({MARKUP})")
    assert_fits(page)
    line.get_by_role("link", name="1 rollout failed").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Rollouts")


@pytest.mark.parametrize("topic", ["jobs", "rollouts"])
def test_an_ok_leads_only_to_the_names_that_were_checked(tabs, cluster, topic):
    page = tabs.open(cluster.nodes[0], "cluster")
    topics = [{"topic": topic, "result": "pass", "summary": "all ok", "detail": ""}]
    page.route("**/applications", lambda route: route.fulfill(json={"topics": topics}))
    page.reload()
    page.get_by_role("link", name="all ok").click()
    expect(page.get_by_label("Filter by prefix")).to_have_value(f"{topic}/")


def test_the_page_outlives_the_node_that_serves_it(tabs, secure_cluster):
    node = secure_cluster.leader()
    other = next(each for each in secure_cluster.nodes if each is not node)
    page = tabs.open(node, "cluster")
    expect(health(page)).to_contain_text("Healthy")
    expect(page.get_by_text(f"Connected to {node.node_id}")).to_be_visible()
    with killed(secure_cluster, node):
        banner = page.get_by_role("alert")
        expect(banner).to_contain_text(f"{node.node_id} is not responding")
        link = banner.get_by_role("link", name=other.node_id)
        expect(link).to_have_attribute("href", f"{origin(other)}/ui/#/cluster")
        expect(health(page)).to_contain_text("Unknown")
    expect(health(page)).to_contain_text("Healthy")
    expect(banner).to_have_count(0)


def test_a_node_that_hangs_is_reported_too(tabs, cluster):
    node = next(each for each in cluster.nodes if each is not cluster.leader())
    page = tabs.open(node, "cluster")
    expect(health(page)).to_contain_text("Healthy")
    node.pause()
    try:
        expect(page.get_by_role("alert")).to_contain_text(f"{node.node_id} is not responding")
        assert "Unknown" in health(page).inner_text()  # no later than the banner
        expect(region(page, "Applications")).to_contain_text("not checked")
    finally:
        node.resume()
        cluster.wait_until_healthy()
    expect(page.get_by_role("alert")).to_have_count(0)


def test_events_show_markup_as_text(tabs, secure_cluster):
    node = secure_cluster.nodes[0]
    page = tabs.open(node, "cluster")
    page.get_by_role("button", name="Audit").click()
    token = new_token(node, "auditee", MARKUP)["token"]
    assert request_as(node, token, "GET", f"/kv/other/{quote(MARKUP)}") == 403
    page.reload()
    expect(region(page, "Events")).to_contain_text(MARKUP)
    expect(region(page, "Events").locator("img, script")).to_have_count(0)


def test_a_load_test_runs_only_after_confirmation(tabs, cluster):
    node = cluster.nodes[0]
    page = tabs.open(node, "cluster")
    runs = []

    def shorten(route):
        fields = route.request.post_data_json
        runs.extend([] if fields.get("dry_run") else [fields])
        route.continue_(post_data=json.dumps(fields | {"duration_seconds": 0.3, "clients": 2}))

    page.route("**/bench", shorten)
    for answer in ("Cancel", "Run the test"):
        assert not runs
        page.get_by_role("button", name="Run a load test").click()
        page.get_by_role("dialog").get_by_role("button", name=answer).click()
        expect(page.get_by_role("dialog")).to_have_count(0)
    for phase in ("Writes", "Reads"):
        expect(region(page, phase)).to_contain_text(re.compile(rf"{phase} per second[1-9].*≤"))
    assert json.loads(node.request("GET", "/kv?prefix=anchor-bench")[2])["entries"] == []


def test_a_load_test_asks_a_restricted_user_for_a_prefix(tabs, secure_cluster):
    secure_node = secure_cluster.nodes[0]
    token = new_token(secure_node, "tester", "scratch/")["token"]
    assert secure_node.request("POST", "/users/tester", b'{"grant": {"state": true}}')[0] == 200
    page = tabs.open(secure_node, "cluster", token=token)
    page.get_by_role("button", name="Run a load test").click()
    dialog = page.get_by_role("dialog")
    for prefix, text in ("", "nter a prefix"), ("other/", "no permission"), ("scratch/", "below"):
        dialog.get_by_label("Prefix").fill(prefix)
        dialog.get_by_role("button", name="Continue").click()
        expect(dialog).to_contain_text(text)
    with page.expect_request("**/bench") as started:
        dialog.get_by_role("button", name="Run the test").click()
    assert started.value.post_data_json == {"prefix": "scratch/"}
    page.get_by_role("button", name="Stop").click()


def test_it_shows_when_a_restore_last_succeeded(tabs, tmp_path):
    (location := tmp_path / "archive").mkdir()
    with running_cluster(tmp_path, 1, f"--backup-to={location}", "--backup-continuous") as cluster:
        page = tabs.open(cluster.nodes[0], "cluster")
        figure = region(page, "Health").locator(".stat").filter(has_text="Restore check")
        expect(figure).to_contain_text(re.compile("just now|ago"))
        page.close()


def test_the_chart_dates_only_a_change_of_leader_that_it_has_seen(tabs, cluster):
    markers = """async (samples) => {
      const { plot } = await import("/ui/views/cluster/plot.js");
      const chart = { series: [], formatAxis: String, minTop: 1 };
      const [, area] = plot(chart, samples, { start: 0, end: 100_000 });
      return [...area.querySelectorAll(".plot-marker")].map((each) => each.textContent);
    }"""
    leaders = {0: "a", 1: None, 60: "b", 61: None, 62: "c"}
    samples = [{"time": 1000 * second, "leader": leader} for second, leader in leaders.items()]
    assert tabs.open(cluster.nodes[0], "locks").evaluate(markers, samples) == ["c leads"]
