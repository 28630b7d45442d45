"""A JWT works wherever a stored token does."""

import logging
import time
from unittest.mock import Mock

import pytest

from anchor.api.app import etcd_service
from anchor.api.auth.token_expiry import TokenExpiry
from anchor.api.limits import Limits
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from anchor.security import access_policy
from anchor.security.permissions import Permissions
from tests.support.api.secured_app import USERS, SecuredApp
from tests.support.security.issuers import FakeIssuer

CORP = FakeIssuer()


@pytest.fixture
def app(store):
    app = SecuredApp(store)
    app.set_access(*CORP.record())
    app.grant("corp/ops", USERS["writer"])
    return app


def token(**claims):
    return CORP.token(**{"groups": ["ops"], **claims})


def test_the_history_and_whoami_name_the_person(app):
    app.grant("corp:ann", USERS["outsider"])
    assert app.request(token(), "PUT", "/kv/app/k", "new").status_code == 200
    assert "corp:ann" in app.request("admin", "GET", "/history?key=app/k").text
    me = app.request(token(), "GET", "/whoami").json
    assert me["user"] == "corp:ann"
    assert sorted(each["prefix"] for each in me["permissions"]["read"]) == ["app/", "other/"]


def test_authentication_writes_nothing(app, store):
    version = store.machine.access_version
    assert app.request(token(), "GET", "/kv/app/k").text == "v"
    assert store.machine.access_version == version


@pytest.mark.parametrize("request_line", ["GET /members", "POST /sessions", "GET /whoami"])
def test_a_valid_token_without_a_user_gets_nothing(app, request_line):
    response = app.request(token(groups=["guests"]), *request_line.split())
    assert response.status_code == 401
    assert "there is no user corp:ann, nor one for its groups (corp/guests)" in response.text


def test_a_session_outlasts_a_renewal_and_belongs_to_one_subject(app):
    path = f"/sessions/{app.request(token(), 'POST', '/sessions').json['session']}/keepalive"
    assert app.request(token(jti="2"), "POST", path).status_code == 200
    assert app.request(token(sub="bob"), "POST", path).status_code == 403


def test_a_person_who_has_only_a_group_can_be_removed(app):
    old = token()
    assert app.request(old, "GET", "/kv/app/k").status_code == 200
    assert app.request("admin", "DELETE", "/users/corp:ann").status_code == 200
    assert "the user corp:ann was removed" in app.request(old, "GET", "/kv/app/k").text
    assert app.request(token(sub="bob"), "GET", "/kv/app/k").status_code == 200
    for name in "other:ann", "corp:", "corp%2Fdev":
        assert app.request("admin", "DELETE", f"/users/{name}").status_code == 404


def test_only_a_stored_token_counts_as_the_last_administrator(app):
    app.grant("corp/ops", Permissions(administers=True))
    assert app.request(token(), "DELETE", "/users/admin").status_code == 409


def test_the_first_token_with_a_new_key_waits_for_that_key(app):
    rotated = FakeIssuer(key_id="k2")
    access = app.authorizer.access
    access.on_unknown_key = Mock(side_effect=lambda _name: app.set_access(*rotated.record()))
    assert app.request(token(aud="other"), "GET", "/kv/app/k").status_code == 401
    assert app.request(rotated.token(groups=["ops"]), "GET", "/kv/app/k").status_code == 200
    access.on_unknown_key.assert_called_once_with("corp")


def test_an_expiry_ends_the_access_of_a_caller_that_is_in_use(app, monkeypatch):
    access, ended, now = app.authorizer.access, Mock(), int(time.time())
    short, long = (access.caller(token(exp=now + each).encode()) for each in (600, 601))
    monkeypatch.setattr(access_policy.time, "time", lambda: now + 600)
    TokenExpiry(access, [ended])._expire(now + 600)
    assert (short.permissions, short.reads, long.reads) == (None, (), (b"app/",))
    assert "the token of corp:ann expired at" in short.revocation
    ended.assert_called_once()


def test_the_log_gives_the_failed_check_and_never_the_token(app, caplog):
    caplog.set_level(logging.DEBUG)
    wrong, good = token(aud="vault"), token()
    app.request(wrong, "GET", "/kv/app/k")
    app.request(good, "GET", f"/kv/{good}")
    app.request(token(sub="eve", groups=[]), "GET", "/kv/app/k")
    assert "is for the audience vault, not for anchor" in caplog.text
    assert "denied corp:ann at" in caplog.text
    assert "denied the rejected user corp:eve" in caplog.text
    assert not [each for each in f"{wrong}.{good}".split(".") if each[:24] in caplog.text]


@pytest.mark.parametrize(
    ("name", "claims", "is_accepted"),
    [
        ("corp", {}, True),
        ("corp:ann", {}, True),
        ("corp:bob", {}, False),
        ("admin", {}, False),
        ("corp", {"aud": "vault"}, False),
        ("corp", {"groups": []}, False),
    ],
)
def test_a_jwt_is_a_password_for_etcds_clients(app, name, claims, is_accepted):
    etcd = etcd_service(app.authorized_store, Limits(request_timeout=60.0))
    request = pb.AuthenticateRequest(name=name, password=token(**claims))
    if is_accepted:
        assert etcd.authenticate(request).token == request.password
    else:
        with pytest.raises(EtcdError, match="authentication failed"):
            etcd.authenticate(request)
