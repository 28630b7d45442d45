"""The Rollouts view, against real ``sync`` processes and the output of ``rollout``."""

import json
import re

import pytest
from playwright.sync_api import expect

from anchor.conventions.rollouts import Attempt, Status, digest_of, encode
from tests.console.clusters import post
from tests.console.rollout_hosts import client, expect_states, start_host, table_of
from tests.support.console.key_store import press, put_all
from tests.support.console.tabs import MARKUP, assert_fits
from tests.support.waiting import eventually

pytestmark = pytest.mark.extended

__all__ = ["client", "start_host"]


def test_the_view_finds_a_rollout_and_follows_it_as_the_subcommand_does(
    tabs, cluster, client, start_host
):
    node, name = cluster.nodes[0], f"rolled/{MARKUP}"
    client.put("rolled-app/größe", "good")
    client.put("rolled/inventory/hosts/db:5432", "no status")
    page = tabs.open(node, "rollouts")
    for host in "ab":
        start_host(host, "rolled-app/", name)
    expect_states(page, node, name, ["current", "current"])
    expect(page.get_by_role("heading", name="rolled/inventory")).to_have_count(0)

    client.put("rolled-app/größe", "bad")
    expect_states(page, node, name, ["failed", "held"])
    expect(page.get_by_text("0 of 2 hosts current")).to_be_visible()
    phone = tabs.open(node, "rollouts?prefix=rolled/", phone=True)
    expect(table_of(phone, name)).to_contain_text("held")
    assert_fits(phone)
    assert table_of(phone, name).evaluate(
        "({ parentNode: box }) => box.scrollWidth <= box.clientWidth"
    ), "the error is cut off"

    client.put("rolled-app/größe", "better")
    expect_states(page, node, name, ["current", "current"])
    # The status of a frozen host still says "current", about earlier keys.
    frozen = json.loads(next(iter(client.items(f"{name}/hosts/"))).value) | {"host": "frozen:/a"}
    client.put(f"{name}/hosts/frozen:/a", json.dumps(frozen))
    client.put("rolled-app/größe", "best")
    expect_states(page, node, name, ["current", "current", "waiting"])

    page.get_by_role("searchbox").fill("rolled/other")
    expect(page.get_by_text("No matching rollouts")).to_be_visible()


def test_a_slow_search_does_not_hide_new_rollouts(tabs, cluster, client):
    page = tabs.open(cluster.nodes[0], "rollouts?prefix=none")

    def take_an_hour(route):
        page.evaluate("""() => {
            const now = performance.now.bind(performance);
            performance.now = () => now() + 3_600_000;
        }""")
        route.continue_()

    page.route(lambda url: "/kv?" in url and "prefix=late" in url, take_an_hour, times=1)
    page.get_by_role("searchbox").fill("late")
    expect(page.get_by_text("starts with “late”")).to_be_visible()
    client.put("late/hosts/web1:/a", encode(Status("web1:/a", "current", 1, "", {})))
    expect(table_of(page, "late")).to_be_visible()


def test_a_host_that_died_in_its_turn_is_listed_as_failed(tabs, cluster, client, start_host):
    node = cluster.nodes[0]
    client.put("died-app/mode", "good")
    host = start_host("a", "died-app/", "died")
    page = tabs.open(node, "rollouts?prefix=died")
    expect_states(page, node, "died", ["current"])
    client.put("died-app/mode", "hang")
    expect_states(page, node, "died", ["applying"])
    host.kill()
    eventually("its status expires", lambda: not list(client.items("died/hosts/")))
    page.reload()
    expect(table_of(page, "died")).to_contain_text("failed")
    expect(table_of(page, "died")).to_contain_text("the host died")


def test_a_restricted_user_sees_the_rollouts_that_it_may_read(tabs, secure_cluster):
    node = secure_cluster.nodes[0]
    status = {"host": "web1:/a", "state": "current", "revision": 7, "error": "", "attempt": ""}
    value = json.dumps(status | {"prefixes": {"fleet-secret/": "digest"}, "process": "1"})
    for name in ("fleet/mine", "fleet/theirs"):
        post(node, "/txn", {"then": [{"put": f"{name}/hosts/web1:/a", "value": value}]})
    token = post(node, "/users/fleet/tokens", {"read": [{"prefix": "fleet/mine/"}]})["token"]
    page = tabs.open(node, "rollouts", token=token)
    expect(page.get_by_role("heading", level=2)).to_have_text(["fleet/mine"])
    expect(page.get_by_role("cell")).to_have_text(["web1:/a", "7", "current", ""])
    expect(page.get_by_text("These states may be out of date")).to_be_visible()

    token = post(node, "/users/no-fleet/tokens", {"read": [{"prefix": "no-fleet/"}]})["token"]
    page = tabs.open(node, "rollouts", token=token)
    expect(page.get_by_text("You may not read all of “rollouts/”")).to_be_visible()
    expect(page.get_by_text("No rollouts that you may see")).to_be_visible()


def test_a_broken_host_links_to_the_change_whose_undo_skips_the_records(tabs, cluster, client):
    host, prefixes = "web1:/a", {"linked-app/": digest_of({b"mode": b"bad"})}
    revision = client.put("linked-app/mode", "bad").revision
    failure = Attempt("1" * 16, host, revision, prefixes, [*prefixes], error="no", version=revision)
    record = client.put(f"linked/attempts/{failure.id}", encode(failure)).revision
    status = Status(host, "broken", 1, "the previous content fails too", prefixes, failure.id)
    client.put(f"linked/hosts/{host}", encode(status))
    page = tabs.open(cluster.nodes[0], "rollouts?prefix=linked")
    expect(page.get_by_role("cell")).to_have_text([host, "1", "broken", status.error])
    expect(page.get_by_text("failed", exact=True)).to_be_visible()
    page.get_by_role("link", name=f"revision {revision}").click()
    expect(page.get_by_role("button", name="Undo…")).to_be_visible()

    page = tabs.open(cluster.nodes[0], f"history?revision={record}")
    page.get_by_role("button", name="Undo…").click()
    expect(page.get_by_role("dialog")).to_contain_text("1 rollout record")
    expect(page.get_by_role("dialog")).to_contain_text("nothing left to undo")


def test_a_rollout_that_is_too_large_for_the_node_points_to_the_subcommand(tabs, cluster, client):
    for number in range(3):
        client.put(f"large/hosts/web{number}:/a", " " * 600_000 + encode(Status(f"web{number}:/a")))
    page = tabs.open(cluster.nodes[0], "rollouts?prefix=large")
    expect(page.locator(".command")).to_contain_text(re.compile(r"anchor.pyz rollout .* -- large"))
    client.delete_prefix("large/")


def test_the_history_hides_the_records_of_a_rollout_but_no_similar_keys(
    tabs, cluster, client, start_host
):
    node, name, some_id = cluster.nodes[0], "quiet/fleet", "0123456789abcdef"
    similar = [
        "quiet/inventory/hosts/db:5432",
        f"quiet/jobs/attempts/{some_id}",
        f"quiet/game/turn/{some_id}",
        "quiet/game.ticks",
        f"{name}/hosts/README",
        f"{name}/attempts/limit",
    ]
    for key in (*similar, "quiet/app/mode"):
        client.put(key, '{"host": "db", "state": "current"}')
    live, rollouts = tabs.open(node, "history?prefix=quiet/"), tabs.open(node, "rollouts")
    hosts = [start_host(host, "quiet/app/", name) for host in "ab"]
    expect_states(rollouts, node, name, ["current", "current"])
    client.put("quiet/app/mode", "bad")
    expect_states(rollouts, node, name, ["failed", "held"])
    for host in hosts:
        host.terminate()
        host.wait()
    with client.ticks("quiet/nightly", every=1) as ticks:
        next(ticks)
    client.delete("quiet/nightly.ticks")
    client.put("quiet/last", "")
    keys = ["quiet/last", "quiet/nightly.ticks", *2 * ["quiet/app/mode"], *reversed(similar)]
    page = tabs.open(node, "history?prefix=quiet/")
    for each in (live, page):
        expect(each.locator(".history-key .truncate")).to_have_text(keys)

    page.get_by_label("Show rollouts, jobs and load tests").check()
    page.reload()
    expect(page.get_by_label("Show rollouts, jobs and load tests")).to_be_checked()
    for part in ("turn", "attempts", "proven"):
        record = re.compile(f"{name}/{part}/[0-9a-f]{{16}}")
        expect(page.locator(".history-key").filter(has_text=record).first).to_be_visible()


def test_the_history_is_paged_across_many_hidden_records(tabs, cluster, client):
    node, status = cluster.nodes[0], "noisy/fleet/hosts/web1:/a"
    client.put(status, encode(Status("web1:/a")))
    put_all(node, (f"noisy/{number:03}" for number in range(101)))
    put_all(node, (f"noisy/fleet/attempts/{number:016x}" for number in range(10_000)))
    page = tabs.open(node, "history?prefix=noisy/")
    keys = page.locator(".history-key .truncate")
    expect(page.get_by_text("rollouts, jobs and load tests are hidden")).to_be_visible()
    press(page, "Search older changes")
    expect(keys).to_have_text([f"noisy/{number:03}" for number in range(100, 0, -1)])
    press(page, "Older changes")
    expect(keys).to_have_text(["noisy/000"])

    page = tabs.open(node, f"history?key={status}")
    expect(page.locator(".history-key .truncate")).to_have_text([status])


def test_the_history_of_the_usual_prefix_shows_its_records(tabs, cluster, client):
    status = "rollouts/asked/hosts/web1:/a"
    client.put(status, encode(Status("web1:/a")))
    client.delete(status)
    page = tabs.open(cluster.nodes[0], "history?prefix=rollouts/asked/")
    expect(page.locator(".history-key .truncate")).to_have_text([status, status])
