"""The removal of an issuer's user blocks its name, so that no group lets it back in."""

import time

import pytest

from anchor.api.app import etcd_service
from anchor.api.limits import Limits
from anchor.etcd import etcd_pb2 as pb
from anchor.security.access_policy import current_caller
from anchor.security.users import BLOCKED, IDENTITY, USER, User, removal_records
from tests.support.api.secured_app import USERS, SecuredApp
from tests.support.security.issuers import FakeIssuer

CORP = FakeIssuer()
ANN = "/users/corp:ann"
GRANT = '{"grant": {"state": true}}'


@pytest.fixture
def app(store):
    app = SecuredApp(store)
    app.set_access(*CORP.record())
    app.grant("corp/ops", USERS["writer"])
    return app


def administer(app, *request):
    return app.request("admin", *request).status_code


def is_let_in(app, subject="ann"):
    """Try a token that is newer than any removal. The list of blocked names must agree."""
    token = CORP.token(sub=subject, groups=["ops"], iat=int(time.time()) + 5)
    is_accepted = app.request(token, "GET", "/kv/app/k").status_code == 200
    assert (f"corp:{subject}" in blocked(app)) is not is_accepted
    return is_accepted


def blocked(app):
    return app.request("admin", "GET", "/users").json["blocked"]


@pytest.mark.parametrize("has_user", [False, True])
@pytest.mark.parametrize(
    "remedy",
    [("DELETE", f"{ANN}/block"), ("POST", ANN, GRANT), ("POST", f"{ANN}/tokens")],
    ids=["unblock", "grant", "token"],
)
def test_a_name_is_blocked_until_it_is_granted_or_unblocked(app, store, has_user, remedy):
    if has_user:
        administer(app, "POST", ANN, GRANT)
    earlier = CORP.token(groups=["ops"], iat=int(time.time()) - 5)
    assert is_let_in(app)
    assert administer(app, "DELETE", ANN) == 200
    assert (is_let_in(app), is_let_in(app, "bob")) == (False, True)
    assert administer(app, *remedy) < 300
    assert is_let_in(app)
    assert BLOCKED + b"corp:ann" not in store.machine.access()
    assert app.request(earlier, "GET", "/kv/app/k").status_code == 401


@pytest.mark.parametrize("body", ['{"revoke": {"admin": true}}', "{}"])
def test_a_change_without_a_grant_does_not_unblock(app, body):
    administer(app, "DELETE", ANN)
    assert "its name is blocked" in app.request("admin", "POST", ANN, body).json["detail"]
    assert not is_let_in(app)


def test_etcds_removal_blocks_too(app):
    administer(app, "POST", ANN, GRANT)
    current_caller.set(app.authorizer.access.caller(b"admin"))
    etcd = etcd_service(app.authorized_store, Limits(request_timeout=60.0))
    etcd.user_delete(pb.AuthUserDeleteRequest(name="corp:ann"))
    assert not is_let_in(app)


def test_a_removal_while_the_issuer_is_removed_blocks_too(app):
    administer(app, "POST", ANN, GRANT)
    assert [administer(app, "DELETE", path) for path in ("/issuers/corp", ANN)] == [200, 200]
    app.set_access(*CORP.record())
    assert not is_let_in(app)


@pytest.mark.parametrize("name", ["billing", "corp", "system:node", "corp%2Fdev", "corp%2Fa:b"])
def test_local_users_and_groups_are_not_blocked(app, name):
    assert administer(app, "POST", f"/users/{name}", GRANT) == 200
    assert administer(app, "DELETE", f"/users/{name}") == 200
    assert blocked(app) == []
    assert administer(app, "DELETE", f"/users/{name}/block") == 404


def test_a_person_whom_an_older_version_removed_is_not_blocked(app):
    (record,) = removal_records({USER + b"corp:ann": b""}, int(time.time() * 1000)).items()
    app.set_access(*record)
    assert is_let_in(app)


@pytest.mark.parametrize("is_restored", [False, True])
def test_a_block_applies_to_the_removed_user_but_not_to_one_of_an_older_version(
    app, store, is_restored
):
    """A restore can return the user beside the block, and 0.11.0 can create it anew."""
    administer(app, "POST", ANN, GRANT)
    identity = store.machine.access()[IDENTITY + b"corp:ann"]
    administer(app, "DELETE", ANN)
    app.set_access(USER + b"corp:ann", User().encode())
    app.set_access(IDENTITY + b"corp:ann", identity if is_restored else b'{"id":"new"}')
    assert is_let_in(app) is not is_restored
    administer(app, "POST", ANN, GRANT)
    assert is_let_in(app)
