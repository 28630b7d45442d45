"""Reads and writes keys beside the browser, and finds the parts of the two views."""

from __future__ import annotations

import json
from urllib.parse import quote

from playwright.sync_api import expect


def send(node, method, path, body=b"", **headers):
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    status, response_headers, response = node.request(method, path, body, headers)
    assert status < 300, response
    return response_headers, response


def put(node, key, value="v", query="", message=""):
    """Write a key, and return the revision."""
    body = value if isinstance(value, bytes) else value.encode()
    headers, _ = send(node, "PUT", f"/kv/{quote(key)}{query}", body, X_Message=quote(message))
    return int(headers["X-Revision"])


def delete(node, key):
    return int(send(node, "DELETE", f"/kv/{quote(key)}")[0]["X-Revision"])


def transact(node, *operations, message=""):
    body = json.dumps({"then": operations}).encode()
    return json.loads(send(node, "POST", "/txn", body, X_Message=quote(message))[1])["revision"]


def put_all(node, keys):
    lines = "".join(f'{{"key": "{key}", "value": "v"}}\n' for key in keys).encode()
    send(node, "POST", "/kv", lines, Content_Type="application/x-ndjson")


def value_of(node, key):
    status, _, value = node.request("GET", f"/kv/{quote(key)}")
    assert status in {200, 404}, value
    return value if status == 200 else None


def ends_of(node, key):
    entry = json.loads(send(node, "GET", f"/kv/{quote(key)}", Accept="application/json")[1])
    return {name: value for name, value in entry.get("ends", {}).items() if name != "seconds_left"}


def open_session(node):
    return json.loads(send(node, "POST", "/sessions", b'{"ttl_seconds": 600}')[1])["session"]


def token_with(node, name, **permissions):
    body = json.dumps(permissions).encode()
    return json.loads(send(node, "POST", f"/users/{name}/tokens", body)[1])["token"]


def go(page, view):
    """Follow a link within the console."""
    page.evaluate("view => { location.hash = `#/${view}`; }", view)


def row(page, name):
    return page.get_by_role("treeitem").filter(has=page.get_by_title(name, exact=True))


def shown_value(page):
    return page.get_by_role("group", name="Value")


def press(scope, label):
    scope.get_by_role("button", name=label, exact=True).click()


def submit(page, label):
    """Confirm the open dialog, and wait until it has closed."""
    press(page.get_by_role("dialog"), label)
    expect(page.get_by_role("dialog")).to_have_count(0)


def editor(page):
    return page.get_by_role("textbox", name="Value")


def start_editing(page, key):
    go(page, f"keys?key={key}")
    expect(page.locator(".keys-title")).to_have_text(key)
    press(page, "Edit")


def review_and_save(page):
    press(page, "Review")
    submit(page, "Save")


def put_values(node, prefix, values):
    for name, value in values.items():
        put(node, prefix + name, value)


def values_of(node, prefix):
    """Return the text values of a prefix by their names."""
    _, body = send(node, "GET", f"/kv?prefix={quote(prefix)}&values=true")
    return {each["key"].removeprefix(prefix): each["value"] for each in json.loads(body)["entries"]}


def setting(page, name):
    """Return a row of the table of settings or of a comparison."""
    return page.get_by_role("row").filter(has=page.get_by_role("link", name=name, exact=True))


def setting_field(page, name):
    return page.get_by_label(f"Value of {name}", exact=True)


def add_setting(page, name, value):
    press(page, "Add a key")
    page.keyboard.insert_text(name)
    page.keyboard.press("Tab")
    page.keyboard.insert_text(value)
