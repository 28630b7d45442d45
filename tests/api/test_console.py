"""The node serves the console, sends browsers there, and keeps all other responses inert."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from falcon.testing import TestClient

from anchor import console
from anchor.api.app import create_app
from anchor.security.access_policy import NO_CALLER, current_caller
from tests.support.api.http_samples import LOCAL, PLAIN_HTTP, TYPED
from tests.support.api.secured_app import SecuredApp
from tests.support.api.users import as_plain_node

STATIC = Path(console.__file__).parent / "static"
FILES = sorted(STATIC.glob("**/*.*"))
BROWSER = TYPED | {"Host": LOCAL}


@pytest.fixture
def node(store):
    return TestClient(create_app(as_plain_node(store)))


def test_every_file_is_served_with_a_strict_policy(node):
    for file in FILES:
        response = node.simulate_get(f"/ui/{file.relative_to(STATIC)}")
        assert (response.status_code, response.content) == (200, file.read_bytes()), file
        policy = dict(
            each.split(" ", 1) for each in response.headers["content-security-policy"].split("; ")
        )
        assert policy["default-src"] == policy["frame-ancestors"] == "'none'"
        assert set(policy.values()) == {"'none'", "'self'", "'script'"}
        assert response.headers["x-frame-options"] == "DENY"
        assert response.headers["x-content-type-options"] == "nosniff"


def test_the_sources_name_no_other_host_and_fit_100_columns():
    for file in FILES:
        text = file.read_text()
        assert not re.findall(r"https?://(?!www\.w3\.org/2000/svg)\w\S*", text), file
        assert not [line for line in text.splitlines() if len(line) > 100], file


def test_an_unchanged_file_is_not_sent_again(node):
    etag = node.simulate_get("/ui/").headers["etag"]
    cached = node.simulate_get("/ui/", headers={"If-None-Match": etag})
    assert (cached.status_code, cached.content) == (304, b"")
    assert node.simulate_get("/ui/main.js", headers={"If-None-Match": etag}).status_code == 200


@pytest.mark.system
@pytest.mark.parametrize("path", ["missing.js", "lib", "../__init__.py", "%2e%2e/__init__.py", "/"])
def test_nothing_else_is_served(client, path):
    response = client.exchange(f"GET /ui/{path} HTTP/1.1\r\nHost: h\r\n\r\n".encode())
    assert (response.status, response.problem["code"]) == (404, "not_found")


def test_only_a_browser_is_redirected(node):
    response = node.simulate_get("/", headers=BROWSER)
    assert (response.status_code, response.headers["location"]) == (302, "ui/")
    assert node.simulate_get("/", headers={"Accept": "*/*"}).text.startswith("This is anchor")


def test_a_browser_is_redirected_before_it_needs_a_token(store):
    app = SecuredApp(store)
    try:
        assert app.client.simulate_get("/", headers=BROWSER).status_code == 302
        assert app.client.simulate_get("/", headers={"Accept": "*/*"}).status_code == 401
    finally:
        current_caller.set(NO_CALLER)


@pytest.mark.usefixtures("shared_node")
@pytest.mark.parametrize("accept", ["text/html", "application/json", "image/svg+xml", "*/*"])
@pytest.mark.parametrize(
    "path", ["/kv/a.html", "/kv/a.html?revision=2", "/kv?values=true", "/kv/none", "/events", "/no"]
)
def test_a_browser_may_not_run_any_other_response(node, path, accept):
    node.simulate_put("/kv/a.html", body=b"<script>", headers={"Content-Type": "text/html"})
    headers = node.simulate_get(
        path, headers=PLAIN_HTTP | {"Host": LOCAL, "Accept": accept}
    ).headers
    assert re.fullmatch(r"application/(octet-stream|json|problem\+json)", headers["content-type"])
    assert headers["x-content-type-options"] == "nosniff"
    assert "sandbox" in headers["content-security-policy"].split("; ")


@pytest.mark.system
@pytest.mark.parametrize("version", [b"HTTP/1.1", b"HTTP/1.0"], ids=["fast parser", "Falcon"])
def test_a_raw_value_is_inert_even_if_the_browser_is_not_recognized(client, version):
    client.exchange(b"PUT /kv/a.js HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\nf()")
    response = client.exchange(b"GET /kv/a.js %b\r\nHost: h\r\nAccept: text/html\r\n\r\n" % version)
    assert response.headers["content-type"] == "application/octet-stream"
    assert response.headers["x-content-type-options"] == "nosniff"
