"""A token as the password of HTTP Basic, on each path by which a request reaches a real node."""

import json
import subprocess
from base64 import b64encode
from copy import copy

import pytest

from anchor.security import pki_directory
from tests.support.cli.processes import run
from tests.support.cluster.secure import new_token, running_secure_cluster, with_certificate
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

REQUESTS = {
    "fast parser": ("PUT", "/kv/app/k", b"v"),
    "Gunicorn": ("GET", "/kv?prefix=app/", None),
    "JSON gateway": ("POST", "/v3/kv/range", b'{"key": "YXBwL2s="}'),
}


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    directory = tmp_path_factory.mktemp("basic") / "secure"
    pki_directory.create(directory, {"node1": ("localhost",)})
    return directory


@pytest.fixture(scope="module")
def node(certificates):
    with running_secure_cluster(certificates, 1) as cluster:
        cluster.wait_until_healthy()
        yield cluster.nodes[0]


def basic(password):
    return {"Authorization": f"Basic {b64encode(f'admin:{password}'.encode()).decode()}"}


@pytest.mark.parametrize("path", REQUESTS)
def test_the_password_decides_until_its_token_is_revoked(node, path):
    created, other = new_token(node, "app", "app/"), new_token(node, "other", "other/")
    for _ in "parsed", "cached":
        assert node.request(*REQUESTS[path], basic(created["token"]))[0] == 200
        assert node.request(*REQUESTS[path], basic(other["token"]))[0] == 403
    assert node.request("DELETE", f"/tokens/{created['id']}")[0] == 200
    status, headers, _ = node.request(*REQUESTS[path], basic(created["token"]))
    assert status == 401
    assert "Basic" not in str(headers)


def test_curl_sends_it_over_http_2(node, certificates):
    command = ["curl", "-sS", "--http2", "--cacert", str(certificates / "ca.crt")]
    command += ["--user", f"x:{node.token}", f"https://localhost:{node.http_port}/whoami"]
    assert json.loads(subprocess.check_output(command))["user"] == "admin"


@pytest.mark.parametrize("path", REQUESTS)
def test_another_password_is_treated_like_an_unknown_scheme(node, certificates, path):
    if not (certificates / "user-admin").exists():
        assert run("secure", "add", str(certificates), "--user=admin").returncode == 0
    anonymous = copy(node)
    anonymous.token = ""
    for client in anonymous, with_certificate(node, certificates / "user-admin"):
        expected = client.request(*REQUESTS[path], {"Authorization": "Negotiate abc"})
        status, _, body = client.request(*REQUESTS[path], basic("anchor_proxy"))
        assert (status, body) == (expected[0], expected[2])
        assert status >= 400


@pytest.mark.parametrize(
    "browser", [{"Sec-Fetch-Site": "cross-site"}, {"Origin": "https://other.example"}]
)
def test_another_site_cannot_use_a_password_that_the_browser_has_stored(node, browser):
    for request in ("POST", "/kv/app/k", b"forged"), *REQUESTS.values():
        status, _, body = node.request(*request, basic(node.token) | browser)
        assert (status, json.loads(body)["code"]) == (403, "foreign_page")


def test_the_audit_log_names_the_tokens_user_and_no_password(node):
    created = new_token(node, "audited", "app/")
    assert node.request("GET", "/users", None, basic("proxy-secret"))[0] == 401
    assert node.request("GET", "/users", None, basic(created["token"]))[0] == 403

    def is_recorded():
        lines = node.log_path.read_text().splitlines()
        return any("forbidden" in each and created["id"] in each for each in lines)

    eventually("the denial is recorded", is_recorded)
    secrets = "proxy-secret", created["token"], *basic(created["token"]).values()
    assert not any(secret in node.log_path.read_text() for secret in secrets)
