"""A user's removal revokes the certificates that were issued before it."""

from types import SimpleNamespace

import pytest

from anchor.api.app import etcd_service
from anchor.api.auth import user_admin
from anchor.api.limits import Limits
from anchor.etcd import etcd_pb2 as pb
from anchor.replica.errors import Unauthenticated
from anchor.security.identities import CertificateUser, Identities
from anchor.security.users import REMOVED
from anchor.settings import IdentityRules
from tests.support.api.secured_app import SecuredApp

NOON_MS = 12 * 3_600_000
REMOVED_MS = NOON_MS + 500


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(ms=REMOVED_MS, time=lambda: clock.ms / 1000)
    monkeypatch.setattr(user_admin, "time", clock)
    return clock


@pytest.fixture
def app(store, clock):  # noqa: ARG001 - the application reads the clock
    return SecuredApp(store)


def grant(app):
    body = '{"grant": {"state": true}}'
    assert app.request("admin", "POST", "/users/reader", body).status_code == 200


def recreate(app):
    assert app.request("admin", "DELETE", "/users/reader").status_code == 200
    grant(app)


def recreate_with_etcd(app):
    etcd = etcd_service(app.authorized_store, Limits(request_timeout=60.0))
    app.authorizer.authorize(b"admin", None)
    etcd.user_delete(pb.AuthUserDeleteRequest(name="reader"))
    etcd.user_add(pb.AuthUserAddRequest(name="reader", options={"no_password": True}))


def accepts(app, issued_ms, name="reader"):
    caller = app.authorizer.access.caller(None, CertificateUser(name, issued_ms))
    return caller.permissions is not None


@pytest.mark.parametrize("remove_and_create", [recreate, recreate_with_etcd])
def test_a_removal_revokes_only_earlier_certificates(app, remove_and_create):
    grant(app)
    assert accepts(app, REMOVED_MS - 1)
    remove_and_create(app)
    assert accepts(app, REMOVED_MS)
    assert not accepts(app, REMOVED_MS - 1)
    assert accepts(app, 0, "writer")


def test_a_waiting_request_notices_a_removal_although_the_name_is_back(app):
    caller = app.authorizer.access.caller(None, CertificateUser("reader", 0))
    recreate(app)
    app.authorizer.access.refresh(caller)
    assert (caller.permissions, caller.reads) == (None, ())


def test_the_denial_gives_both_times_and_is_audited(app, caplog):
    recreate(app)
    with pytest.raises(Unauthenticated, match=r"removed at 1970-01-01T12:00:00Z.*T00:00:07Z"):
        app.authorizer.authorize(None, CertificateUser("reader", 7000))
    assert "denied the removed user reader" in caplog.text


def test_another_removal_corrects_the_time_of_a_wrong_clock(app, clock):
    recreate(app)
    clock.ms = 5000
    recreate(app)
    assert accepts(app, 6000)
    assert not accepts(app, 4000)


def test_an_unreadable_removal_revokes_all_certificates(app):
    app.set_access(REMOVED + b"reader", b'{"time_ms": 1, "unknown": 1}')
    assert not accepts(app, REMOVED_MS)


@pytest.mark.parametrize(
    ("not_before", "issued", "is_accepted"),
    [
        ("11:59:59", None, False),
        ("12:00:00", None, True),
        ("11:00:00", REMOVED_MS - 1, False),
        ("11:00:00", REMOVED_MS + 1, True),
        ("13:00:00", REMOVED_MS - 1, True),  # renewed by 0.8.0, which copies the URI
        ("11:00:00", "tomorrow", False),
        ("11:00:00", "9" * 30, False),
    ],
)
def test_a_certificate_counts_from_its_uri_or_its_validity(app, not_before, issued, is_accepted):
    certificate = {
        "subject": ((("commonName", "reader"),),),
        "notBefore": f"Jan  1 {not_before} 1970 GMT",
        "subjectAltName": (("URI", f"urn:anchor:issued:{issued}"),) if issued else (),
    }
    user = Identities(IdentityRules(users_by_common_name=True), frozenset()).user_of(certificate)
    recreate(app)
    assert accepts(app, user.issued_ms) is is_accepted
