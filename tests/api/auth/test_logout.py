"""``POST /logout`` ends one password login, and no other."""

from __future__ import annotations

import json
import logging

import pytest

from anchor.etcd.services import auth
from anchor.security import users
from anchor.security.permissions import Permissions
from anchor.security.users import LOGOUTS, USER, User, hash_token, token_id
from tests.support.api.secured_app import IN_BOTH_MODES, SecuredApp

ANN = User(Permissions(sees_state=True), password="a hash")  # noqa: S106


@pytest.fixture(**IN_BOTH_MODES)
def app(request, store, monkeypatch):
    monkeypatch.setattr(auth, "verify_password", lambda password, _hash: password == "pw")  # noqa: S105
    app = SecuredApp(store, request.param)
    app.set_access(USER + b"ann", ANN.encode())
    return app


def log_in(app, query="?revocable=true"):
    body = json.dumps({"name": "ann", "password": "pw"})
    return app.request(None, "POST", f"/v3/auth/authenticate{query}", body).json["token"]


def log_out(app, token):
    return app.request(token, "POST", "/logout").status_code


def works(app, token):
    return app.request(token, "GET", "/members").status_code == 200


def test_only_the_login_that_logs_out_ends(app, caplog):
    caplog.set_level(logging.INFO)
    token, other, shared = log_in(app), log_in(app), log_in(app, "")
    assert works(app, token)
    assert log_out(app, token) == 200
    spellings = token, f"plain_{token}", token.removeprefix("plain_")
    assert not any(works(app, each) for each in spellings)
    assert all(works(app, each) for each in (other, shared, log_in(app)))
    own = [
        each.message.rpartition(": ")[2]
        for each in caplog.records
        if getattr(each, "token", "") == token_id(hash_token(token.encode()))
    ]
    assert own[:2] == ["logged in", "logged out"]


def test_a_shared_or_stored_token_cannot_log_out(app):
    shared = log_in(app, "")
    version = app.store.machine.access_version
    assert log_in(app, "") == shared
    assert [log_out(app, each) for each in (shared, "admin")] == [400, 400]
    assert app.store.machine.access_version == version


def test_a_token_is_invalid_with_another_nonce_or_without_one(app):
    (head, _, tail), other = log_in(app).partition(":"), log_in(app).partition(":")[2]
    assert not works(app, f"{head}:{other[:32]}{tail[32:]}")
    assert not works(app, f"{head}:{tail[32:]}")


def test_logging_out_ends_open_streams_but_an_expiry_does_not(app):
    access = app.authorizer.access
    ended, expired = (access.caller(log_in(app).encode()) for _ in range(2))
    log_out(app, ended.token.decode())
    for _ in range(2):
        app.user_admin.change_as_node(lambda accounts: accounts.with_login_key())
    access.refresh(ended)
    access.refresh(expired)
    assert (ended.permissions, ended.revocation) == (
        None,
        "the user ann has logged out; log in again",
    )
    assert expired.permissions.sees_state
    assert not works(app, expired.token.decode())


def test_a_new_password_ends_a_revocable_login(app):
    token = log_in(app)
    app.set_access(USER + b"ann", User(ANN.grants, password="another").encode())  # noqa: S106
    assert not works(app, token)


def test_the_record_is_bounded_and_no_ended_login_returns(app, monkeypatch):
    monkeypatch.setattr(users, "MAX_LOGOUTS", 3)
    ended = []
    for _ in range(5):
        recent = log_in(app)
        ended.append(log_in(app))
        assert log_out(app, ended[-1]) == 200
        assert not any(works(app, each) for each in ended)
        assert works(app, recent)
    assert len(json.loads(app.store.machine.access()[LOGOUTS + b"ann"])["nonces"]) == 3


def test_the_record_goes_with_its_user_whose_logins_do_not_return(app):
    log_out(app, token := log_in(app))
    assert app.request("admin", "DELETE", "/users/ann").status_code == 200
    assert LOGOUTS + b"ann" not in app.store.machine.access()
    app.user_admin.change_as_node(lambda _accounts: {USER + b"ann": ANN.encode()})
    assert not works(app, token)
    assert works(app, log_in(app))


def test_an_unreadable_record_ends_the_revocable_logins(app):
    token = log_in(app)
    app.set_access(LOGOUTS + b"ann", b'{"newer":1}')
    assert not works(app, token)
