"""Logging in with a token, over TLS and HTTP/2."""

from __future__ import annotations

import json
import subprocess

import pytest
from playwright.sync_api import expect

from tests.console.clusters import cluster_with_tokens
from tests.support.cluster.passwords import log_in as log_in_with_password
from tests.support.cluster.processes import running_cluster
from tests.support.cluster.secure import new_token
from tests.support.console.tabs import log_in, origin
from tests.support.etcd.servers import program

pytestmark = pytest.mark.extended


def navigation(page):
    return page.get_by_role("navigation").get_by_role("link")


def test_a_password_logs_in_after_auth_enable(tabs, tmp_path):
    with running_cluster(tmp_path, 1) as cluster:
        node = cluster.leader()
        for line in ("user add root:pw", "user grant-role root root", "auth enable"):
            command = [program("etcdctl"), f"--endpoints={node.url}", *line.split()]
            subprocess.run(command, check=True)
        page = tabs.blank(node)
        page.goto(f"{origin(node)}/")
        page.get_by_label("User", exact=True).fill("root")
        page.get_by_label("Token").fill("wrong")
        page.keyboard.press("Enter")
        expect(page.get_by_role("alert")).to_contain_text("password is wrong")
        log_in(page, "pw")
        expect(navigation(page)).to_contain_text(["Keys"])
        token = page.evaluate("sessionStorage.getItem('anchor.token')")
        copy = {"Authorization": f"Bearer {token}"}
        assert node.request("GET", "/members", headers=copy)[0] == 200
        page.get_by_role("button", name="Log out").click()
        expect(page.get_by_role("heading", name="Log in")).to_be_visible()
        expect(page.locator(".login-message")).to_be_empty()
        assert node.request("GET", "/members", headers=copy)[0] == 401

        log_in(page, log_in_with_password(node, "root"))  # the token that etcd's clients share
        page.get_by_role("button", name="Log out").click()
        expect(
            page.get_by_text("a copy of its token would work for up to two days")
        ).to_be_visible()
        page.close()  # It may still load a view, which fails once the node stops.


def test_the_token_stays_in_the_tab_until_the_user_logs_out(tabs, secure_cluster):
    node = secure_cluster.nodes[0]
    page = tabs.blank(node)
    urls = []
    page.on("request", lambda request: urls.append(request.url))
    page.goto(f"{origin(node)}/")
    expect(page.get_by_label("Token")).to_be_focused()
    for wrong in ("not-a-token", "pässword ☃"):
        page.get_by_label("Token").fill(wrong)
        page.keyboard.press("Enter")
        expect(page.get_by_role("alert")).to_contain_text("This token is not valid")

    log_in(page, f" {node.token} ")
    page.reload()
    expect(navigation(page)).to_have_text(
        ["Cluster", "Keys", "History", "Locks", "Services", "Rollouts", "Usage", "Access"]
    )
    stored = json.dumps(page.context.storage_state(indexed_db=True))
    assert node.token not in " ".join([*urls, page.url, stored, page.content()])
    other_tab = page.context.new_page()
    other_tab.goto(page.url)
    expect(other_tab.get_by_role("heading", name="Log in")).to_be_visible()

    page.get_by_role("button", name="Log out").click()
    expect(page.get_by_role("heading", name="Log in")).to_be_visible()
    assert page.evaluate("sessionStorage.length") == 0
    expect(page.get_by_text("node2")).to_have_count(0)


def test_the_views_follow_the_permissions_until_the_token_is_revoked(tabs, secure_cluster):
    node = secure_cluster.nodes[1]
    created = new_token(node, "restricted", "login/")
    page = tabs.open(node, token=created["token"])
    expect(navigation(page)).to_have_text(
        ["Keys", "History", "Locks", "Services", "Rollouts", "Usage"]
    )
    expect(page.get_by_role("heading", level=1)).to_have_text("Keys")
    for view in ("Access", "Cluster"):
        page.goto(f"{origin(node)}/ui/#/{view.lower()}")
        expect(page.get_by_role("heading", level=1)).to_have_text(view)
        expect(page.get_by_text("Permission needed")).to_be_visible()

    assert node.request("POST", "/users/restricted", b'{"grant": {"state": true}}')[0] == 200
    expect(page.get_by_role("table", name="Members")).to_be_visible()

    assert node.request("DELETE", f"/tokens/{created['id']}")[0] == 200
    expect(page.get_by_text("Your token was revoked or has expired")).to_be_visible()
    expect(page.get_by_role("table")).to_have_count(0)
    assert page.evaluate("sessionStorage.length") == 0
    log_in(page, node.token)
    expect(page.get_by_role("table", name="Members")).to_be_visible()


def test_a_login_is_optional_in_permissive_mode(tabs, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    with cluster_with_tokens(tmp_path, 1, "--secure-mode=permissive") as cluster:
        node = cluster.nodes[0]
        page = tabs.open(node, token="")
        expect(page.get_by_text("Anonymous")).to_be_visible()
        expect(navigation(page).last).to_have_text("Usage")
        page.get_by_role("button", name="Log in").click()
        log_in(page, node.token)
        expect(navigation(page).last).to_have_text("Access")
        page.get_by_role("button", name="Log out").click()
        expect(page.get_by_text("Anonymous")).to_be_visible()
        page.close()
