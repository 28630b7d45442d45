"""Operates the forms of the Access view, and reads users beside the browser."""

import json
from urllib.parse import quote

from playwright.sync_api import expect


def user_on(node, name):
    status, _, body = node.request("GET", f"/users/{quote(name, safe='')}")
    return json.loads(body) if status == 200 else None


def dialog(page, title):
    return page.get_by_role("dialog", name=title)


def fill_rule(form, kind, name, *, read=True, write=False):
    rule = form.get_by_role("group", name="Rule", exact=True).last
    rule.get_by_label("Kind of rule").select_option(label=kind)
    if name:
        rule.get_by_label("Key or prefix").fill(name)
    rule.get_by_label("Read").set_checked(read)
    rule.get_by_label("Write").set_checked(write)


def take_token(page, name):
    shown = dialog(page, f"Token for {name}")
    token = shown.locator(".command code").inner_text()
    shown.get_by_role("button", name="Close").click()
    expect(page.locator("dialog")).to_have_count(0)
    stored = page.evaluate("JSON.stringify([localStorage, sessionStorage])")
    assert token not in page.content() + page.url + stored
    return token
