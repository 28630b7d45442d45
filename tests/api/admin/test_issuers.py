"""``/issuers``, and the downloads from an issuer on loopback."""

import json
import logging
import socket
import ssl
import sys
import threading
from functools import partial
from types import SimpleNamespace

import gevent
import pytest

from anchor import security
from anchor.event_loop.yielding import import_in_thread
from tests.support.api.secured_app import AFTER_AUTH_ENABLE, USERS, SecuredApp
from tests.support.ports import free_ports
from tests.support.security.issuer_server import DISCOVERY, KEYS, respond, running_issuer
from tests.support.security.issuers import FakeIssuer

CORP = FakeIssuer()
(KEY,) = CORP.key_set["keys"]
PINNED = {"url": CORP.url, "audiences": ["anchor"], "keys": CORP.key_set}
LOCAL = "https://127.0.0.1:1"  # for requests that must be rejected before any download


@pytest.fixture
def app(store, caplog, monkeypatch):
    caplog.set_level(logging.INFO)
    monkeypatch.setenv("no_proxy", "*")
    return SecuredApp(store)


@pytest.fixture
def server(tmp_path):
    with running_issuer(tmp_path / "issuer") as server:
        yield server


def put(app, name="corp", **fields):
    return app.request("admin", "PUT", f"/issuers/{name}", json.dumps(PINNED | fields))


def put_fetched(app, server, **fields):
    usual = {"url": server.signer.url, "keys": None, "ca": server.ca_file.read_text()}
    return put(app, **usual | fields)


def status_for(app, signer):
    return app.request(signer.token(), "GET", "/members").status_code


@pytest.mark.parametrize("cause", ["stored issuer", "pinned keys", "download"])
def test_no_thread_imports_the_verifier_because_the_hub_cannot_wait_for_it(
    app, server, cause, monkeypatch
):
    threads = {}
    spy = SimpleNamespace(find_spec=lambda name, *_: threads.update({name: threading.get_ident()}))
    for name in ("key_download", "jwts"):
        monkeypatch.setattr(security, name, import_in_thread(f"anchor.security.{name}"))
        monkeypatch.delitem(sys.modules, f"anchor.security.{name}")
    monkeypatch.setattr(sys, "meta_path", [spy, *sys.meta_path])
    import_in_thread.cache_clear()
    if cause == "stored issuer":
        app.set_access(*CORP.record())
        poller = gevent.spawn(app.authorized_store.issuer_keys.run)
        gevent.sleep(0)  # before any socket is polled
        poller.kill()
    else:
        assert (put(app) if cause == "pinned keys" else put_fetched(app, server)).status_code < 300
    import_in_thread.cache_clear()
    assert threads["anchor.security.jwts"] == threading.get_ident()


def test_an_issuer_is_added_listed_replaced_and_removed(app):
    added = put(app).json
    assert (added["pinned"], added["key_ids"], added["name_claim"]) == (True, ["k1"], "sub")
    assert app.request("admin", "GET", "/issuers").json == {"issuers": [added]}
    app.grant("corp:ann", USERS["reader"])
    assert status_for(app, CORP) == 200
    rotated = FakeIssuer(key_id="k2")
    assert put(app, keys=rotated.key_set).status_code == 200
    assert (status_for(app, CORP), status_for(app, rotated)) == (401, 200)
    assert [app.request("admin", "DELETE", "/issuers/corp").status_code for _ in "12"] == [200, 404]
    assert status_for(app, rotated) == 401


@pytest.mark.parametrize("user", ["corp:ann", "corp/ops"])
def test_a_new_issuer_does_not_take_over_existing_users(app, user):
    app.grant(user, USERS["admin"])
    assert put(app).json["code"] == "user_exists"
    assert [put(app, name).status_code for name in ("cor", "reader")] == [200, 200]


def test_a_removed_issuer_returns_to_its_users_only_with_the_same_url(app):
    put(app)
    app.grant("corp:ann", USERS["reader"])
    app.request("admin", "DELETE", "/issuers/corp")
    assert put(app, url="https://other.example.com").json["code"] == "user_exists"
    assert (put(app).status_code, status_for(app, CORP)) == (200, 200)


def test_an_issuer_needs_tls(store):
    assert put(SecuredApp(store, AFTER_AUTH_ENABLE)).json["code"] == "tls_required"


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"name": "a:b"}, "invalid name"),
        ({"audiences": []}, "1 to 20 values"),
        ({"audiences": [1]}, "an audience must"),
        ({"url": None}, "the URL must"),
        ({"name_claim": ""}, "the name claim must"),
        ({"groups_claim": ""}, "the groups claim must"),
        ({"keys": {"keys": []}}, "no signing key"),
        ({"keys": {"keys": [KEY] * 101}}, "the limit is 100"),
        ({"keys": {"keys": [KEY | {"d": "planted"}]}}, "it has a private key"),
        ({"keys": {"keys": [KEY, {"kty": "oct", "k": "planted"}]}}, "it has a private key"),
        ({"ca": "planted"}, "either the keys or a CA"),
        ({"keys": None, "url": LOCAL, "ca": "planted"}, "no certificate"),
        ({"keys": None, "url": "http://127.0.0.1:1"}, "only from an https:// URL"),
        ({"keys": None, "url": "https://a:planted@127.0.0.1:1"}, "only from an https:// URL"),
    ],
)
def test_invalid_settings_are_rejected_and_not_logged(app, caplog, fields, expected):
    response = put(app, **fields)
    assert (response.status_code, expected in response.json["detail"]) == (400, True)
    assert "planted" not in caplog.text + response.text


def test_the_audit_record_describes_a_large_key_set_in_one_line(app, caplog):
    keys = [KEY | {"kid": f"k{number}", "x5c": ["A" * 5000]} for number in range(100)]
    assert put(app, keys={"keys": keys}).status_code == 200
    [record] = [each.getMessage() for each in caplog.records if each.name == "anchor.audit"]
    assert all(each in record for each in ("PUT /issuers/corp", CORP.url, '"k99"', ": 200"))


def test_a_large_ca_file_works_and_only_its_certificates_are_kept(app, server, store, caplog):
    secret = (server.ca_file.parent / "ca.key").read_text()
    ca = f"# Főtanúsítvány\n{secret}{server.ca_file.read_text() * 400}"
    assert put_fetched(app, server, ca=ca).status_code == 200
    stored = b"".join(store.state.access_records.access().values()).decode()
    assert "PRIVATE" not in stored
    assert "BEGIN" not in caplog.text


@pytest.mark.parametrize("suffix", ["", "/"])
def test_the_keys_are_fetched_and_the_url_is_kept_exactly(app, server, suffix):
    server.signer.url += suffix
    assert put_fetched(app, server).json["url"] == server.url + suffix
    app.grant("corp:ann", USERS["reader"])
    assert (status_for(app, server.signer), server.paths) == (200, [DISCOVERY, KEYS])


def test_fetched_keys_do_not_outlast_their_url(app, server):
    put_fetched(app, server)
    put(app)
    assert app.user_admin.latest_accounts().fetched_keys == {}
    put_fetched(app, server)
    app.request("admin", "DELETE", "/issuers/corp")
    assert app.user_admin.latest_accounts().fetched_keys == {}


@pytest.mark.parametrize(
    ("path", "response", "expected"),
    [
        (DISCOVERY, None, "status 404"),
        (DISCOVERY, partial(respond, status=200, body=b"<html>"), "not a JSON object"),
        (DISCOVERY, partial(respond, status=200, body=b"[" * 100_000), "not a JSON object"),
        (DISCOVERY, {"issuer": "https://other.example.com"}, "names the issuer https://other"),
        (KEYS, partial(respond, status=302, Location=DISCOVERY), "does not follow the redirect"),
        (KEYS, partial(respond, status=200, body=b" " * (1 << 20)), "more than 512 KiB"),
        (KEYS, lambda handler: handler.wfile.write(b"SSH-2.0\r\n"), "not valid HTTP"),
        (KEYS, {"keys": []}, "no signing key"),
    ],
    ids=range(8),
)
def test_a_failed_fetch_says_why_and_changes_nothing(app, server, path, response, expected):
    before = put(app).json
    server.responses[path] = response
    problem = put_fetched(app, server).json
    assert problem["code"] == "keys_unavailable"
    assert all(each in problem["detail"] for each in (server.url + path, expected, "--keys"))
    assert app.request("admin", "GET", "/issuers").json == {"issuers": [before]}


def test_the_keys_are_fetched_only_from_a_verified_server(app, server):
    assert "--issuer-ca" in put_fetched(app, server, ca=None).json["detail"]
    server.responses[DISCOVERY] = {"issuer": server.url, "jwks_uri": "http://127.0.0.1:1/keys"}
    assert "is not an https:// URL" in put_fetched(app, server).json["detail"]


def test_the_cas_of_the_system_are_the_default(app, server, monkeypatch):
    monkeypatch.setenv(ssl.get_default_verify_paths().openssl_cafile_env, str(server.ca_file))
    assert put_fetched(app, server, ca=None).status_code == 200


def test_a_firewall_that_rejects_the_user_agent_of_urllib_is_passed(app, server):
    def firewall(handler):
        status = 403 if "urllib" in handler.headers.get("User-Agent", "urllib") else 200
        respond(handler, status, json.dumps(server.signer.key_set).encode())

    server.responses[KEYS] = firewall
    assert put_fetched(app, server).status_code == 200


def test_the_proxy_of_the_environment_is_asked_for_a_tunnel(app, server, monkeypatch):
    requests = []

    def reject(proxy):
        with proxy.accept()[0] as connection, connection.makefile("rb") as lines:
            requests.extend(iter(lines.readline, b"\r\n"))
            connection.sendall(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n")

    with socket.create_server(("127.0.0.1", 0)) as proxy:
        monkeypatch.setenv("https_proxy", f"http://a:planted@127.0.0.1:{proxy.getsockname()[1]}")
        assert put_fetched(app, server).status_code == 200  # no_proxy applies
        monkeypatch.setenv("no_proxy", "")
        threading.Thread(target=reject, args=(proxy,), daemon=True).start()
        detail = put_fetched(app, server).json["detail"]
    assert requests[0].startswith(b"CONNECT 127.0.0.1:%d " % server.server_port)
    assert "407 Proxy" in detail
    assert "planted" not in detail


@pytest.mark.parametrize(
    "proxy",
    ["http:/a:planted@127.0.0.1:1", "a:/planted@127.0.0.1:1", "http://a:planted"],
    ids=["one slash", "no scheme", "no host"],
)
def test_a_malformed_proxy_is_reported_without_its_password(
    app, server, monkeypatch, caplog, proxy
):
    monkeypatch.setenv("https_proxy", proxy)
    monkeypatch.setenv("no_proxy", "")
    detail = put_fetched(app, server).json["detail"]
    assert "planted" not in detail + caplog.text
    assert "HTTPS_PROXY is malformed" in detail


def test_a_failure_names_the_proxy_only_if_the_fetch_has_used_it(app, server, monkeypatch):
    server.responses[DISCOVERY] = None
    monkeypatch.setenv("https_proxy", f"http://127.0.0.1:{free_ports(1)[0]}")
    assert "PROXY" not in put_fetched(app, server).json["detail"]  # no_proxy applies
    monkeypatch.setenv("no_proxy", "")
    assert "proxy in HTTPS_PROXY: Connection refused" in put_fetched(app, server).json["detail"]
