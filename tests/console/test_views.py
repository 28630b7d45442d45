"""Opens each view of the console once. ``tabs`` fails the test after any script error."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from tests.support.cluster.processes import Cluster
from tests.support.console.tabs import Tabs

pytestmark = pytest.mark.system

LIST_VIEWS = """async () => {
  const main = document.querySelector("script[type=module]").src;
  const { VIEWS } = await import(new URL("frame/views.js", main));
  return VIEWS.map(({ name, title }) => [name, title]);
}"""


def test_every_view_shows_its_content(tabs: Tabs, secure_cluster: Cluster) -> None:
    page = tabs.open(secure_cluster.nodes[0])
    views = page.evaluate(LIST_VIEWS)
    assert views
    for name, title in views:
        page.get_by_role("navigation").get_by_role("link", name=title).click()
        view = page.locator(f".view-{name}")
        expect(view.locator(".card").first, f"{title} is empty").to_be_visible()
        expect(view.locator(".loading")).to_have_count(0)
        expect(view).not_to_contain_text("could not be loaded")
