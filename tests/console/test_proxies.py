"""The console behind a real nginx."""

from types import SimpleNamespace

import pytest
from playwright.sync_api import expect

from tests.support.cluster.processes import running_cluster
from tests.support.console.key_store import press, put, shown_value, value_of
from tests.support.programs.proxies import plain_nginx

pytestmark = pytest.mark.extended

HOST = "console.localhost"  # a browser resolves it to loopback


def open_through(tabs, url, path, host=HOST):
    port = int(url.rpartition(":")[2])
    page = tabs.blank(SimpleNamespace(host=host, http_port=port, tls_context=None))
    page.goto(f"http://{host}:{port}{path}")
    return page, f"http://{host}:{port}"


def test_a_key_with_an_empty_segment_is_shown_live_and_edited(tabs, cluster, tmp_path):
    node = cluster.nodes[0]
    put(node, "proxy/a/b", "other"), put(node, "proxy/a//b", "first")
    with plain_nginx(tmp_path, node, "/anchor/") as url:
        page, _ = open_through(tabs, url, "/anchor/ui/#/keys?key=proxy/a//b", "127.0.0.1")
        expect(shown_value(page)).to_have_text("first")
        put(node, "proxy/a//b", "second")
        expect(shown_value(page)).to_have_text("second")
        press(page, "Edit")
        page.get_by_role("textbox", name="Value").fill("third")
        press(page, "Review")
        press(page, "Save")
        expect(shown_value(page)).to_have_text("third")
    assert (value_of(node, "proxy/a/b"), value_of(node, "proxy/a//b")) == (b"other", b"third")


# Chromium sends Sec-Fetch-Site to localhost, but over plain HTTP to no other name.
@pytest.mark.parametrize(
    "settings", ['proxy_set_header Sec-Fetch-Site "";', "proxy_set_header Host $http_host;"]
)
def test_the_page_names_the_flag_that_allows_the_proxy(tabs, tmp_path, settings):
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        with plain_nginx(tmp_path, node, settings=settings) as url:
            page, origin = open_through(tabs, url, "/")
            expect(page.locator("body")).to_contain_text(f"--allow-origin {origin}")
            node.stop()
            node._flags = (*node._flags, f"--allow-origin={origin}")
            node.start()
            cluster.leader()
            page.reload()
            expect(page.get_by_role("heading", level=1)).to_have_text("Cluster")
            expect(page.locator(".view-cluster")).to_contain_text(node.node_id)  # loaded later
