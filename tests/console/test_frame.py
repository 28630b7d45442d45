"""Navigation, themes, the keyboard and phone width, in every view."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import expect

from tests.support.console.tabs import assert_fits, origin

pytestmark = pytest.mark.extended

HEADINGS = {
    "keys": "Keys",
    "history": "History",
    "locks": "Locks and jobs",
    "services": "Services",
    "rollouts": "Rollouts",
    "usage": "Usage",
    "access": "Access",
    "cluster": "Cluster",
}
COLOUR = """name => {
  const probe = document.body.appendChild(document.createElement("i"));
  probe.style.color = `var(--${name})`;
  return getComputedStyle(probe).color;
}"""


def test_the_keyboard_reaches_every_view_and_each_has_its_url(tabs, cluster):
    node = cluster.nodes[0]
    page = tabs.open(node)
    heading = page.get_by_role("heading", level=1)
    expect(heading).to_have_text("Cluster")
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")  # skips the navigation
    expect(heading).to_be_focused()
    for view, text in HEADINGS.items():
        page.keyboard.type(f"g{view[0]}")
        expect(heading).to_have_text(text)
        expect(page).to_have_url(re.compile(f"/ui/#/{view}"))
    page.go_back()
    page.reload()
    expect(heading).to_have_text("Access")
    expect(page).to_have_title("Access · anchor")

    page.keyboard.press("?")
    expect(page.get_by_role("dialog")).to_contain_text("Go to History")
    page.keyboard.press("Escape")
    expect(page.get_by_role("dialog")).to_have_count(0)
    page.goto(f"{origin(node)}/ui/#/nowhere")
    expect(page.get_by_text("There is no such page")).to_be_visible()


def test_every_view_fits_a_phone(tabs, secure_cluster):
    page = tabs.open(secure_cluster.nodes[0], phone=True)
    for view, text in HEADINGS.items():
        page.get_by_role("navigation").get_by_role("link", name=view.title()).click()
        expect(page.get_by_role("heading", level=1)).to_have_text(text)
        expect(page.locator(".view .card").first).to_be_visible()
        expect(page.locator(".view .loading")).to_have_count(0)
        assert_fits(page)
    page.evaluate("document.documentElement.style.fontSize = '200%'")
    last = page.get_by_role("navigation").get_by_role("link").last.bounding_box()
    assert last["x"] + last["width"] <= page.viewport_size["width"]


def luminance(page, token):
    """Return the relative luminance of a design token's colour (WCAG 2.2)."""
    channels = [int(each) / 255 for each in re.findall(r"\d+", page.evaluate(COLOUR, token))]
    linear = [c / 12.92 if c <= 0.04045 else ((c + 0.055) / 1.055) ** 2.4 for c in channels]
    return sum(weight * c for weight, c in zip((0.2126, 0.7152, 0.0722), linear, strict=True))


def assert_readable(page):
    tones = ("accent", "good", "warn", "bad")
    texts = ("text", "text-muted", *tones)
    surfaces = ("background", "surface", "surface-sunken", "surface-hover")
    surfaces += tuple(f"{tone}-tint" for tone in tones)
    pairs = [(text, surface) for text in texts for surface in surfaces]
    pairs += [("on-solid", "accent-solid"), ("on-solid", "bad-solid")]
    values = {token: luminance(page, token) + 0.05 for token in set().union(*pairs)}
    assert not [pair for pair in pairs if 1 / 4.5 < values[pair[0]] / values[pair[1]] < 4.5]


def test_the_theme_follows_the_system_until_one_is_chosen(tabs, cluster):
    page = tabs.open(cluster.nodes[0], "access", theme="dark")
    assert luminance(page, "background") < 0.1
    assert_readable(page)
    page.get_by_role("button", name="Light theme").click()
    page.reload()
    assert luminance(page, "background") > 0.9
    assert_readable(page)
    page.get_by_role("button", name="System theme").click()
    assert luminance(page, "background") < 0.1


def test_a_refresh_keeps_the_focus_when_rows_are_reordered(tabs, cluster):
    page = tabs.open(cluster.nodes[0], "access")
    states = page.evaluate("""async () => {
      const { h, patch } = await import("./lib/dom.js");
      const list = document.body.appendChild(h("div"));
      const show = (keys) => patch(list, [...keys].map((key) => h("button", { key }, key)));
      show("abcd");
      list.children[1].focus();
      return ["dcba", "bxa", "axyb", "cb", "bc"].map((keys) => {
        show(keys);
        return [list.textContent, document.activeElement.textContent];
      });
    }""")
    assert states == [[keys, "b"] for keys in ("dcba", "bxa", "axyb", "cb", "bc")]
