"""Identifying callers from the current access records."""

from __future__ import annotations

from anchor.etcd.methods import AUTH_METHODS, METHODS
from anchor.security.access_policy import (
    CALL_REQUIREMENTS,
    NO_CALLER,
    AccessPolicy,
    Policy,
    Requirement,
    meets_requirement,
)
from anchor.security.identities import CertificateUser
from anchor.security.passwords import login_token
from anchor.security.permissions import ALL_PERMISSIONS, NO_PERMISSIONS, Permissions, prefix_range
from anchor.security.users import (
    AUTH_ENABLED,
    LOGINS,
    NO_PASSWORD,
    USER,
    LoginKeys,
    Token,
    User,
    hash_token,
    token_record_name,
)
from tests.security.records import Records


def records_with(*tokens: bytes) -> Records:
    """Return records with a user ``u`` that has these tokens."""
    records = Records()
    records.put(USER + b"u", User(Permissions((prefix_range(b"a"),))).encode())
    for token in tokens:
        records.put(token_record_name(hash_token(token)), Token("u").encode())
    return records


def test_only_the_exact_token_authenticates() -> None:
    access = AccessPolicy(records_with(b"anchor_right"), Policy())
    assert access.caller(b"anchor_right").name == "u"
    near = [b"anchor_righ", b"anchor_right ", b"ANCHOR_right", b""]
    wrong = [*near, *(b"anchor_%d" % number for number in range(2000))]
    assert {access.caller(token).permissions for token in wrong} == {None}


def test_a_token_takes_precedence_over_a_certificate() -> None:
    """Even an invalid token does."""
    access = AccessPolicy(records_with(b"t"), Policy())
    assert access.caller(None, CertificateUser("u", 1)).name == "u"
    assert access.caller(None, CertificateUser("v", 1)).permissions is None
    assert access.caller(b"wrong", CertificateUser("u", 1)).permissions is None
    assert access.caller(b"t", CertificateUser("v", 1)).name == "u"


def test_a_user_who_cannot_have_a_password_has_no_login() -> None:
    records = records_with()
    records.put(LOGINS, LoginKeys((b"key",), 1).encode())
    access = AccessPolicy(records, Policy())
    for password_hash, name in (("salt$hash", "u"), (NO_PASSWORD, "")):
        records.put(USER + b"u", User(password=password_hash).encode())
        assert access.caller(login_token("u", password_hash, b"key")).name == name


def test_cached_callers_get_the_latest_permissions() -> None:
    records = records_with(b"t")
    access = AccessPolicy(records, Policy())
    caller = access.caller(b"t")
    records.put(USER + b"u", User(NO_PERMISSIONS).encode())
    assert access.caller(b"t").permissions == NO_PERMISSIONS
    access.refresh(caller)
    assert (caller.permissions, caller.reads) == (NO_PERMISSIONS, ())
    records.put(USER + b"u", b"")
    assert access.caller(b"t").permissions is None


def test_a_caller_loses_the_access_of_an_open_node_when_authentication_is_enabled_again() -> None:
    """A watch keeps its caller, whose user has the same permissions before and after."""
    records = records_with(b"t")
    records.put(AUTH_ENABLED, b"1")
    access = AccessPolicy(records, Policy(is_secure=False))
    caller = access.caller(b"t")
    own = Permissions((prefix_range(b"a"),))
    for record, expected in (b"", ALL_PERMISSIONS), (b"2", own):
        records.put(AUTH_ENABLED, record)
        access.refresh(caller)
        assert caller.permissions == expected


def test_an_unset_caller_has_no_permissions_even_in_permissive_mode() -> None:
    access = AccessPolicy(records_with(), Policy(is_permissive=True))
    assert access.caller(None).permissions == ALL_PERMISSIONS
    access.refresh(NO_CALLER)
    assert NO_CALLER.permissions is None


def test_managing_users_requires_a_user_name() -> None:
    """An anonymous client in permissive mode must not create users for later."""
    assert meets_requirement(ALL_PERMISSIONS, Requirement.ACCOUNTS, "admin")
    assert not meets_requirement(ALL_PERMISSIONS, Requirement.ACCOUNTS, "")
    assert meets_requirement(None, Requirement.NONE, "")
    assert not meets_requirement(None, Requirement.AUTHENTICATED, "")


def test_every_etcd_call_has_a_requirement() -> None:
    calls = {**METHODS, **AUTH_METHODS}.values()
    assert {call.name for call in calls} == CALL_REQUIREMENTS.keys()
