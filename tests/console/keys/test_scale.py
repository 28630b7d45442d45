"""Many keys. ``TEST_SCALE=500 pytest -s`` stores a million per shape, and prints the timings."""

from __future__ import annotations

import time
from contextlib import contextmanager
from itertools import islice

import pytest
from playwright.sync_api import expect

from tests.support.cluster.processes import running_cluster
from tests.support.console.key_store import go, put, put_all, row, shown_value
from tests.support.scale import scaled

pytestmark = pytest.mark.extended

COUNT = scaled(2000)
SHAPES = {
    "flat": lambda number: f"flat/{number:07}",
    "nested": lambda number: f"nested/{number // 10_000:03}/{number // 100 % 100:02}/{number:07}",
}
SCROLL = """async ([tree, frames]) => {
  const times = [];
  for (let last = performance.now(); times.length < frames; ) {
    tree.scrollTop += 560;
    await new Promise(requestAnimationFrame);
    times.push(-last + (last = performance.now()));
  }
  times.sort((a, b) => a - b);
  return [0.5, 0.99].map((share) => Math.round(times[Math.floor(share * frames)]));
}"""


@pytest.fixture(scope="module")
def lone_cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("many-keys"), 1) as running:
        yield running


@contextmanager
def timed(label):
    start = time.monotonic()
    yield
    print(f"{label}: {time.monotonic() - start:.2f} s")


@contextmanager
def timed_frames(page, frames):
    """Print the CPU time of the page's main thread, which a busy machine does not inflate."""
    session = page.context.new_cdp_session(page)
    session.send("Performance.enable", {"timeDomain": "threadTicks"})

    def seconds():
        metrics = session.send("Performance.getMetrics")["metrics"]
        return next(each["value"] for each in metrics if each["name"] == "TaskDuration")

    start = seconds()
    yield
    print(f"CPU per frame: {1000 * (seconds() - start) / frames:.1f} ms")


@pytest.mark.parametrize("shape", SHAPES)
def test_the_work_depends_on_the_screen_and_not_on_the_number_of_keys(tabs, lone_cluster, shape):
    node, name_of = lone_cluster.nodes[0], SHAPES[shape]
    keys = map(name_of, range(COUNT))
    while batch := list(islice(keys, 50_000)):
        put_all(node, batch)
    page = tabs.open(node, "keys")
    expect(row(page, f"{shape}/")).to_be_visible()
    listings = []
    page.on("request", lambda request: "/kv?" in request.url and listings.append(request.url))

    last = name_of(COUNT - 1)
    with timed(f"\n{COUNT} {shape} keys: open a link to the last key"):
        go(page, f"keys?key={last}")
        expect(row(page, last)).to_be_in_viewport()
        expect(shown_value(page)).to_have_text("v")
    assert len(listings) < 15
    with timed("open a link to the first key"):
        go(page, f"keys?key={name_of(0)}")
        expect(row(page, name_of(0))).to_be_in_viewport()

    if shape == "nested":  # its folders are short
        go(page, "keys?search=nested/&match=prefix")
        expect(row(page, name_of(1))).to_contain_text(name_of(1))
    tree = page.get_by_role("tree").element_handle()
    frames = min(COUNT // 50, 1200)
    with timed_frames(page, frames):
        print(f"ms per frame of 20 rows, median and p99: {page.evaluate(SCROLL, [tree, frames])}")
    assert page.get_by_role("treeitem").count() < 60

    anchor = page.locator(".keys-name").nth(20).get_attribute("title")
    before = row(page, anchor).bounding_box()
    with timed("show a new key"):
        put_all(node, (f"{name_of(0)}-{number}" for number in range(5)))
        put(node, f"{anchor}+")
        expect(row(page, f"{anchor}+")).to_be_in_viewport()
    assert row(page, anchor).bounding_box() == before

    with timed("find the last key by a substring"):
        go(page, f"keys?search={last.removeprefix(shape[0])}")
        expect(page.locator(".keys-name")).to_have_text([last])


def test_the_views_recover_from_a_restart(tabs, lone_cluster):
    node = lone_cluster.nodes[0]
    put(node, "back/k", "before")
    keys, history = tabs.open(node, "keys?key=back/k"), tabs.open(node, "history?prefix=back/")
    expect(shown_value(keys)).to_have_text("before")
    expect(history.locator(".history-entry")).to_have_count(1)
    node.kill()
    node.start()
    lone_cluster.wait_until_healthy()
    put(node, "back/k", "after")
    expect(shown_value(keys)).to_have_text("after")
    expect(history.locator(".history-entry")).to_have_count(2)


def test_a_folder_of_20000_keys_is_shown_in_part_and_end_goes_to_its_last_key(tabs, tmp_path):
    with running_cluster(tmp_path, 1) as cluster:
        put_all(cluster.nodes[0], (f"big/{number:05}" for number in range(20_000)))
        put_all(cluster.nodes[0], (f"later{number}" for number in range(50)))
        page = tabs.open(cluster.nodes[0], "keys")
        row(page, "big/").click()
        expect(page.get_by_text("This table is incomplete")).to_be_visible()
        expect(row(page, "big/00000")).to_be_visible()
        page.keyboard.press("End")
        expect(row(page, "big/19999")).to_be_in_viewport(timeout=30_000)
        page.keyboard.press("Enter")
        expect(page.locator(".keys-title")).to_have_text("big/19999")
        page.close()
