"""The Usage view: the treemap of du, the tables of top, and slow requests."""

import json
import re
from contextlib import closing
from itertools import combinations
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

from tests.support.cluster.processes import running_cluster
from tests.support.cluster.secure import new_token
from tests.support.console.tabs import MARKUP, PHONE, assert_fits
from tests.support.waiting import eventually

pytestmark = pytest.mark.extended

SIZES = {"pods/web/a": 40_000, "pods/web/b": 8_000, "pods/db/a": 12_000, "events/a": 30_000}
SIZES |= {"leases/a": 6_000, "settings": 4_000}


def put(node, key, value=b"v"):
    assert node.request("PUT", f"/kv/{quote(key)}", value)[0] == 200


@pytest.fixture(scope="module")
def node(secure_cluster):
    for key, size in SIZES.items():
        put(secure_cluster.nodes[0], f"/usage/{key}", bytes(size - len(f"/usage/{key}")))
    return secure_cluster.nodes[0]


@pytest.fixture(scope="module")
def own_node(tmp_path_factory):
    """A node whose rankings no other module fills, and on which a large write is slow."""
    with running_cluster(tmp_path_factory.mktemp("usage"), 1, "--slow-threshold=1ms") as cluster:
        yield cluster.nodes[0]


def tile(page, name):
    return page.get_by_role("group", name="Treemap").get_by_role("link", name=f"{name}:")


def rows(page, table):
    return page.get_by_role("table", name=table).locator("tbody tr")


@pytest.mark.parametrize(
    ("tab", "path", "title"), [("", "du", "Contents"), ("load", "top", "Keys")]
)
def test_old_figures_are_not_shown_for_another_prefix(tabs, node, tab, path, title):
    page = tabs.open(node, f"usage?tab={tab}&prefix=/usage/pods/")
    figures = page.get_by_role("region", name=title, exact=True)
    expect(figures).to_be_visible()
    page.route(f"**/{path}?*", lambda route: route.abort())
    page.get_by_role("link", name="/usage/", exact=True).first.click()
    expect(page.get_by_text("This could not be loaded")).to_be_visible()
    expect(figures).to_have_count(0)
    page.unroute_all()
    expect(figures).to_be_visible()
    expect(page.get_by_text("Total throughput of all keys")).to_have_count(int(tab == "load"))


def test_the_treemap_and_the_tables_show_what_takes_the_space(tabs, node):
    page = tabs.open(node, "usage?prefix=/usage/")
    expect(page.get_by_role("heading", name="97.7 KiB in 6 keys")).to_be_visible()
    whole = page.get_by_role("group", name="Treemap").bounding_box()
    for name, share in {"pods/": 0.6, "events/": 0.3, "leases/": 0.06, "settings": 0.04}.items():
        box = tile(page, f"/usage/{name}").bounding_box()
        area = whole["width"] * whole["height"]
        assert box["width"] * box["height"] == pytest.approx(share * area, rel=0.01)
    expect(rows(page, "Contents").first.locator("td")).to_have_text(
        ["pods/", "3", "58.6 KiB", "60.0%"]
    )
    expect(rows(page, "Largest keys").first).to_contain_text("/usage/pods/web/a")
    expect(page.get_by_role("region", name="Storage of node1")).to_contain_text("Raft log")

    tile(page, "/usage/pods/").click()
    expect(tile(page, "/usage/pods/db/")).to_be_visible()
    assert page.url.endswith("#/usage?prefix=/usage/pods/")
    page.go_back()
    tile(page, "/usage/settings").click()
    expect(page).to_have_url(re.compile(r"#/keys\?key=/usage/settings$"))


def test_the_keyboard_moves_between_tiles_and_levels(tabs, node):
    page = tabs.open(node, "usage?prefix=/usage/")
    page.get_by_role("link", name="Browse these keys").focus()
    for key, name in [
        ("Tab", "pods/"),
        ("ArrowRight", "events/"),
        ("Enter", "events/a"),
        ("Backspace", "events/"),
        ("ArrowRight", "leases/"),
        ("ArrowDown", "settings"),
        ("Home", "pods/"),
        ("Enter", "pods/web/"),
    ]:
        page.keyboard.press(key)
        expect(tile(page, f"/usage/{name}")).to_be_focused()


def test_the_layout_fills_the_rectangle_without_overlap(tabs, cluster):
    page = tabs.open(cluster.nodes[0], "usage?tab=slow")
    layout = "async (a) => (await import('./views/usage/squarify.js')).squarify(...a)"
    example = page.evaluate(layout, [[6, 6, 4, 3, 2, 2, 1], 6, 4])  # the one in the paper
    assert [each["width"] for each in example] == pytest.approx(
        [3, 3, 12 / 7, 9 / 7, 1.2, 1.2, 0.6]
    )
    boxes = page.evaluate(layout, [[1000 / n for n in range(1, 100)], 900, 300])
    assert sum(each["width"] * each["height"] for each in boxes) == pytest.approx(900 * 300)
    axes = ("x", "width", 900), ("y", "height", 300)
    assert all(box[at] + box[size] < end + 1e-6 for box in boxes for at, size, end in axes)
    for first, second in combinations(boxes, 2):
        assert any(first[at] + first[size] < second[at] + 1e-6 for at, size, _ in axes)


def test_markup_binary_and_flat_keys_are_text_and_fit_a_phone(tabs, cluster):
    node, name = cluster.nodes[0], MARKUP.replace("/", "")
    put(node, b"usage-odd/\xff\n/key", bytes(3000))
    put(node, f"usage-odd/{name * 5}/key", bytes(3000))
    flat = [{"put": f"usage-odd/user:{number}", "value": ""} for number in range(100)]
    assert node.request("POST", "/txn", json.dumps({"then": flat}).encode())[0] == 200
    page = tabs.open(node, "usage?prefix=usage-odd/", phone=True)
    expect(rows(page, "Contents").first).to_contain_text(name)
    expect(page.get_by_role("img", name="100 others")).to_be_visible()
    assert_fits(page)
    page.get_by_role("button", name="Show more").click()
    expect(rows(page, "Contents")).to_have_count(102)

    tile(page, r"usage-odd/\xff\x0a/").click()
    expect(rows(page, "Contents")).to_have_count(1)
    page.reload()
    expect(tile(page, r"usage-odd/\xff\x0a/key")).to_be_visible()
    page.get_by_role("navigation", name="Prefix").get_by_role("link", name="usage-odd/").click()
    page.get_by_label("Separator").fill(":")
    page.keyboard.press("Enter")
    expect(tile(page, "usage-odd/user:")).to_have_accessible_name(re.compile("100 keys"))


def test_a_restricted_user_sees_only_its_own_keys(tabs, node):
    token = new_token(node, "usage-team", "/usage/pods/db/")["token"]
    page = tabs.open(node, "usage", token=token)
    main = page.get_by_role("main")
    expect(page.get_by_role("heading", name="11.7 KiB in 1 key")).to_be_visible()
    expect(main).to_contain_text("Only the keys that you may read")
    expect(main).not_to_contain_text("Storage of")
    page.get_by_role("button", name="Load").click()

    def is_listed():
        for key in ("pods/db/a", "events/a"):
            assert node.request("GET", f"/kv//usage/{key}")[0] == 200
        return rows(page, "Busiest keys").filter(has_text="/usage/pods/db/a").count()

    eventually("the user's key is among the busiest", is_listed)
    expect(main).not_to_contain_text(re.compile(r"events|Clients|127\.0\.0\.1"))
    page.get_by_role("button", name="Slow requests").click()
    expect(main).to_contain_text("Permission needed")


def test_the_load_is_ranked_and_follows_new_requests(tabs, own_node):
    page = tabs.open(own_node, "usage?tab=load&prefix=usage-load/")
    expect(page.get_by_role("region", name="Keys", exact=True)).to_contain_text("No key had")
    put(own_node, "usage-load/big/key", bytes(50_000))
    for _ in range(3):
        put(own_node, f"usage-load/hot/{MARKUP}")
    keys = rows(page, "Busiest keys")
    expect(keys).to_contain_text([MARKUP, "usage-load/big/key"])
    expect(keys.first.locator("td").nth(3)).to_have_text("3")
    expect(rows(page, "Busiest clients").first).to_contain_text("127.0.0.1")
    page.get_by_role("button", name="By bytes").click()
    expect(keys).to_contain_text(["usage-load/big/key", MARKUP])
    rows(page, "Busiest prefixes").get_by_role("link", name="usage-load/hot/").first.click()
    expect(keys).to_have_count(1)
    page.set_viewport_size(PHONE)
    assert_fits(page)


def test_a_watcher_that_does_not_read_is_listed(tabs, own_node):
    watcher = own_node.connection(60)
    watcher.request("GET", "/watch?prefix=stalled/")
    with closing(watcher), watcher.getresponse() as response:
        assert response.status == 200

        def is_behind():
            put(own_node, "stalled/key", bytes(1 << 19))
            return json.loads(own_node.request("GET", "/top")[2])["watchers"]

        eventually("the watcher is behind", is_behind)
        page = tabs.open(own_node, "usage?tab=load")
        expect(rows(page, "Slowest watchers")).to_contain_text([re.compile(r"stalled/\*.*node1")])


def test_a_slow_request_is_shown_with_a_bar_of_its_stages(tabs, own_node):
    def recorded():
        put(own_node, f"slow/{MARKUP}", bytes(1 << 20))
        requests = json.loads(own_node.request("GET", "/slow")[2])["requests"]
        return [each for each in requests if MARKUP in each.get("key", "")]

    page = tabs.open(own_node, "usage?tab=slow")
    expect(page.get_by_role("region", name="Slow requests")).to_contain_text("Over 1.0 ms")
    request = eventually("a write is slow", recorded)[-1]
    row = rows(page, "Slow requests").filter(has_text=MARKUP).last
    expect(row).to_contain_text("PUT /kv/{key}")
    bar = row.get_by_role("img", name=re.compile("queueing.*replication.*disk.*apply.*sending"))
    stage, time_ms = max(request["stages_ms"].items(), key=lambda item: item[1])
    share = bar.get_by_title(stage).bounding_box()["width"] / bar.bounding_box()["width"]
    assert share == pytest.approx(time_ms / request["total_ms"], abs=0.03)
    page.set_viewport_size(PHONE)
    assert_fits(page)
