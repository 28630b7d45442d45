"""How a browser reaches the console, and what other pages and stored values cannot do to it."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from tests.support.cluster.processes import running_cluster
from tests.support.console.tabs import origin

pytestmark = pytest.mark.system


def serve_page(page, url, html):
    """Open a page without a content security policy at a URL that the node does not have."""
    page.route(url, lambda route: route.fulfill(content_type="text/html", body=html))
    page.goto(url)


def test_another_site_can_link_to_the_console_but_not_frame_or_use_it(tabs, cluster):
    node, other, _ = cluster.nodes
    page = tabs.blank(node, other)
    html = f'<a href="{origin(node)}/">Open</a><iframe src="{origin(node)}/ui/"></iframe>'
    serve_page(page, f"{origin(other)}/foreign", html)
    assert not page.frames[1].locator("#app").count()
    write = "url => fetch(url, {method: 'POST', mode: 'no-cors', body: 'x'}).catch(() => {})"
    page.evaluate(write, f"{origin(node)}/kv/serving/foreign")
    assert node.request("GET", "/kv/serving/foreign")[0] == 404
    tabs.problems.clear()  # Chromium reports what it has blocked

    page.get_by_role("link").click()
    expect(page.get_by_role("heading", name="Cluster")).to_be_visible()
    assert page.url == f"{origin(node)}/ui/#/cluster"


@pytest.mark.parametrize(("name", "protocol"), [("cluster", "http/1.1"), ("secure_cluster", "h2")])
def test_a_stored_value_never_runs(tabs, request, name, protocol):
    node = request.getfixturevalue(name).nodes[0]
    script = "localStorage.ran = 'yes'"
    values = {
        "a.js": script,
        "a.html": f"<!doctype html><script>{script}</script>",
        "a.svg": f'<svg xmlns="http://www.w3.org/2000/svg"><script>{script}</script></svg>',
    }
    for key, value in values.items():
        headers = {"Content-Type": "text/html"}
        assert node.request("PUT", f"/kv/inert/{key}", value.encode(), headers)[0] == 200
    # A browser with a client certificate authenticates every request like this.
    credentials = {"Authorization": f"Bearer {node.token}"} if node.token else {}
    page = tabs.blank(node, extra_http_headers=credentials)

    html = (
        '<script src="/kv/inert/a.js"></script><script type=module src="/kv/inert/a.js"></script>'
    )
    serve_page(page, f"{origin(node)}/careless", html)
    assert any("MIME type" in problem for problem in tabs.problems)
    for key in values:
        with page.expect_download():
            page.evaluate("url => { location.href = url }", f"/kv/inert/{key}")
    for path in ("/kv?prefix=inert/&values=true", "/history?prefix=inert/"):
        assert page.goto(origin(node) + path).ok
        assert page.evaluate("window.origin") == "null"
    tabs.problems.clear()

    page.goto(f"{origin(node)}/ui/")
    assert (
        page.evaluate("performance.getEntriesByType('navigation')[0].nextHopProtocol") == protocol
    )
    assert page.evaluate("localStorage.ran") is None


def test_the_page_cannot_turn_text_into_markup(tabs, cluster):
    page = tabs.open(cluster.nodes[0])
    attempt = (
        "() => { try { document.body.innerHTML = '<b>' } catch (error) { return error.name } }"
    )
    assert page.evaluate(attempt) == "TypeError"
    expect(page.get_by_role("heading", name="Cluster")).to_be_visible()
    assert tabs.problems, "the fixture notices a violation"
    tabs.problems.clear()


def test_no_ui_turns_the_console_off_and_values_stay_inert(tmp_path):
    with running_cluster(tmp_path, 1, "--no-ui") as cluster:
        node = cluster.nodes[0]
        browser = {"Accept": "text/html", "Accept-Language": "en"}
        for path in ("/ui", "/ui/", "/ui/main.js"):
            assert node.request("GET", path, headers=browser)[0] == 404
        assert node.request("GET", "/", headers=browser)[2].startswith(b"This is anchor")
        node.request("PUT", "/kv/a.html", b"<script>")
        for headers in ({}, browser):
            found = node.request("GET", "/kv/a.html", headers=headers)[1]
            assert found["X-Content-Type-Options"] == "nosniff"
            assert ("Content-Security-Policy" in found) == (headers is browser)
