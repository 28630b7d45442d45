"""The Services view. CI runs the first test, which also opens the Rollouts view."""

import json
from datetime import UTC, datetime, timedelta

import pytest
from playwright.sync_api import expect

from anchor.client import Client
from anchor.conventions import instances
from tests.console.clusters import post
from tests.support.api.instance_keys import keys_of
from tests.support.cluster.processes import running_cluster
from tests.support.console.tabs import MARKUP, assert_fits

pytestmark = pytest.mark.system


@pytest.fixture
def client(cluster):
    with Client(cluster.nodes[0].url) as connected:
        yield connected


def put_operation(prefix, service, address, **meta):
    """Return the write of an instance that was registered 49 hours ago."""
    instance = instances.new_instance(service, address, meta)
    value = instances.encode(instance, datetime.now(UTC) - timedelta(hours=49))
    return {"put": f"{prefix}{service}/{instance.id}", "value": value.decode()}


def column(page, table, number):
    return page.get_by_role("table", name=table).locator(f"td:nth-child({number})")


def test_the_view_follows_the_instances_that_a_user_may_read(tabs, secure_cluster):
    node = secure_cluster.nodes[0]
    grants = [{"prefix": "services/web/"}, {"prefix": "instance-states/"}, {"prefix": "canary/"}]
    token = post(node, "/users/discovery/tokens", {"read": grants})["token"]
    page = tabs.open(node, "services", token=token)
    expect(page.get_by_text("anchor.pyz register web")).to_be_visible()
    expect(page.get_by_text("You may not read all of “services/”")).to_be_visible()

    web = put_operation("services/", "web", "10.0.0.7:8080", note=MARKUP)
    hidden = put_operation("services/", "db", "10.0.0.9:5432")
    post(node, "/txn", {"then": [web, hidden, {"put": "services/web/bad", "value": MARKUP}]})
    cells = page.get_by_role("table", name="Instances").get_by_role("cell")
    expect(cells).to_have_text(["web", "10.0.0.7:8080", "healthy", f"note={MARKUP}", "2 d 1 h ago"])

    for each in (web, hidden):
        assert node.request("DELETE", f"/kv/{each['put']}", None, {"X-Message": MARKUP})[0] == 200
    expect(column(page, "Removals", 3)).to_have_text([MARKUP])
    expect(column(page, "Removals", 2)).to_have_text(["10-0-0-7-8080"])
    expect(page.get_by_text("No instances")).to_be_visible()

    keys = keys_of("web", "a:1", "maintenance", "new disk") | keys_of("db", "c:1", "lost")
    keys |= keys_of("web", "b:1", "failing", MARKUP)
    post(node, "/txn", {"then": [{"put": key, "value": value} for key, value in keys.items()]})
    expect(column(page, "Services", 3).locator(".badge")).to_have_text(
        ["1 failing", "1 maintenance"]
    )
    expect(page.get_by_text("1 of 1 with problems")).to_be_visible()
    page.get_by_role("link", name="web", exact=True).click()
    expect(page.get_by_role("link", name="All services")).to_be_visible()
    expect(column(page, "Instances", 3)).to_have_text(["failing", "maintenance"])
    expect(column(page, "Instances", 4)).to_have_text([MARKUP, "new disk"])

    status = {"host": "web1:/a", "state": "current", "revision": 7, "error": "", "attempt": ""}
    value = json.dumps(status | {"prefixes": {"canary-app/": "digest"}})
    post(node, "/txn", {"then": [{"put": "canary/hosts/web1:/a", "value": value}]})
    page.get_by_role("link", name="Rollouts").click()
    expect(page.get_by_role("cell")).to_have_text(["web1:/a", "7", "current", ""])


@pytest.mark.extended
def test_another_prefix_shows_a_registration_and_why_each_instance_left(tabs, cluster, client):
    page = tabs.open(cluster.nodes[0], "services")
    page.get_by_label("Prefix").fill("sky dns/größe")
    expect(page.get_by_text("--prefix='sky dns/größe/'")).to_be_visible()
    with client.register("web", "[fd00::7]:80", prefix="sky dns/größe/") as registration:
        expect(column(page, "Instances", 2)).to_have_text(["[fd00::7]:80"])
        registration.close("the deployment replaced it")
    expiring, deleted = (put_operation("sky dns/größe/", "db", f"db{n}:1") for n in (1, 2))
    client.put(deleted["put"], deleted["value"])
    client.delete(deleted["put"])
    client.put(expiring["put"], expiring["value"], ttl=1)
    reasons = ["expired", "without a message", "the deployment replaced it"]
    expect(column(page, "Removals", 3)).to_contain_text(reasons)
    page.reload()
    expect(column(page, "Removals", 3)).to_contain_text(reasons)
    expect(page.get_by_label("Prefix")).to_have_value("sky dns/größe")
    page.get_by_role("link", name="db1-1").click()
    expect(page.get_by_role("checkbox", name="Exact key")).to_be_checked()


@pytest.mark.extended
def test_thousands_of_instances_can_be_searched_and_are_read_only_after_a_change(
    tabs, cluster, client
):
    node = cluster.nodes[0]
    puts = [
        put_operation("thousands/", f"s{n % 20}", f"10.1.{n // 100}.{n % 100}:80", rack=f"r{n}.")
        for n in range(2001)
    ]
    client.put(puts[0]["put"], puts[0]["value"])
    client.delete(puts[0]["put"])
    for start in range(1, len(puts), 100):
        post(node, "/txn", {"then": puts[start : start + 100]})
    page = tabs.open(node, "services?prefix=thousands/")
    expect(page.get_by_text("The first 200 of 2,000")).to_be_visible()
    expect(column(page, "Removals", 2)).to_have_text(["10-1-0-0-80"])

    scroller = page.locator(".table-scroll").nth(1)
    scroller.evaluate("each => { each.scrollTop = 3000 }")
    client.put(puts[0]["put"], puts[0]["value"])
    expect(page.get_by_text("The first 200 of 2,001")).to_be_visible()
    assert scroller.evaluate("each => each.scrollTop") >= 3000

    urls = []
    page.on("request", lambda request: urls.append(request.url))
    page.get_by_role("link", name="s19").click()
    expect(column(page, "Instances", 1)).to_have_text(["s19"] * 100)
    page.get_by_role("searchbox").fill("RACK=r1999.")
    expect(column(page, "Instances", 2)).to_have_text(["10.1.19.99:80"])
    page.get_by_role("link", name="All services").click()
    expect(column(page, "Services", 1)).to_have_count(20)
    page.get_by_role("searchbox").fill("10.1.0.0:80")
    expect(column(page, "Instances", 2)).to_have_text(["10.1.0.0:80"])
    expect(column(page, "Removals", 2)).to_have_text(["10-1-0-0-80"])
    for _ in range(2):
        page.wait_for_event("request", lambda request: "/history?" in request.url)
    assert not [url for url in urls if "/services/states?" in url]


@pytest.mark.extended
def test_the_view_notices_a_change_that_was_compacted_before_it_looked(tabs, tmp_path):
    with running_cluster(tmp_path, 1) as cluster:
        node = cluster.nodes[0]
        page = tabs.open(node, "services")
        expect(page.get_by_text("No instances")).to_be_visible()
        page.context.set_offline(True)
        for put in (put_operation("services/", "web", "web1:80"), {"put": "a", "value": ""}):
            post(node, "/txn", {"then": [put]})
        revision = json.loads(node.request("GET", "/revision")[2])["revision"]
        post(node, "/compact", {"revision": revision})
        page.context.set_offline(False)
        expect(column(page, "Instances", 2)).to_have_text(["web1:80"])


@pytest.mark.extended
def test_the_longest_names_fit_a_phone(tabs, cluster, client):
    host = ".".join(["h" * 60] * 4)
    long = put_operation("long/", "s" * 250, f"{host}:80", **{"n" * 250: "v" * 5000})
    for key in (long["put"], b"long/\xff/\n", "long/staging/web/1"):
        client.put(key, long["value"])
        client.delete(key)
    client.put(long["put"], long["value"])
    page = tabs.open(cluster.nodes[0], "services?prefix=long", phone=True)
    expect(column(page, "Removals", 1)).to_have_text(["\\xff", "s" * 250])
    assert_fits(page)
    overflows = "all => all.map(each => each.scrollWidth > each.clientWidth)"
    assert page.locator(".table-scroll, nav").evaluate_all(overflows) == [False] * 4


@pytest.mark.extended
def test_a_lost_instance_has_a_time_and_its_record_is_not_undone(tabs, cluster, client):
    (name, record), (key, value) = keys_of("gone", "a:1", "healthy").items()
    revision = client.put(name, record).revision
    client.put(key, value, ttl=1)
    page = tabs.open(cluster.nodes[0], "services?service=gone")
    expect(column(page, "Instances", 3)).to_have_text(["lost"])
    expect(column(page, "Instances", 5)).to_contain_text(["s ago"])
    page = tabs.open(cluster.nodes[0], f"history?revision={revision}")
    page.get_by_role("button", name="Undo…").click()
    expect(page.get_by_role("dialog")).to_contain_text("nothing left to undo")
