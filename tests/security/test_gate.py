"""Identifying callers from the current access records."""

from __future__ import annotations

from dataclasses import dataclass, field

from anchor.etcd.methods import AUTH_METHODS, METHODS
from anchor.security.access_policy import (
    CALL_REQUIREMENTS,
    NO_CALLER,
    AccessPolicy,
    Policy,
    Requirement,
    meets_requirement,
)
from anchor.security.permissions import ALL_PERMISSIONS, NO_PERMISSIONS, Permissions, prefix_range
from anchor.security.users import USER, Token, User, hash_token, token_record_name


@dataclass
class Records:
    """A stand-in for the state machine's access records."""

    access_version: int = 0
    kept: dict[bytes, bytes] = field(default_factory=dict)

    def access(self) -> dict[bytes, bytes]:
        return dict(self.kept)

    def put(self, name: bytes, record: bytes) -> None:
        """Write one record."""
        self.kept[name] = record
        self.access_version += 1


def records_with(*tokens: bytes) -> Records:
    """Return records with a user ``u`` that has these tokens."""
    records = Records()
    records.put(USER + b"u", User(Permissions((prefix_range(b"a"),))).encode())
    for token in tokens:
        records.put(token_record_name(hash_token(token)), Token("u").encode())
    return records


def test_a_token_is_known_by_all_of_it() -> None:
    gate = AccessPolicy(records_with(b"anchor_right"), Policy())
    assert gate.caller(b"anchor_right").name == "u"
    near = [b"anchor_righ", b"anchor_right ", b"ANCHOR_right", b""]
    wrong = [*near, *(b"anchor_%d" % number for number in range(2000))]
    assert {gate.caller(token).permissions for token in wrong} == {None}


def test_a_certificate_names_a_user_and_a_token_counts_more() -> None:
    """Even an invalid token does."""
    gate = AccessPolicy(records_with(b"t"), Policy())
    assert gate.caller(None, "u").name == "u"
    assert gate.caller(None, "v").permissions is None
    assert gate.caller(b"wrong", "u").permissions is None
    assert gate.caller(b"t", "v").name == "u"


def test_rights_are_those_of_the_newest_records() -> None:
    records = records_with(b"t")
    gate = AccessPolicy(records, Policy())
    caller = gate.caller(b"t")
    records.put(USER + b"u", User(NO_PERMISSIONS).encode())
    assert gate.caller(b"t").permissions == NO_PERMISSIONS
    gate.refresh(caller)
    assert (caller.permissions, caller.reads) == (NO_PERMISSIONS, ())
    records.put(USER + b"u", b"")
    assert gate.caller(b"t").permissions is None


def test_nobody_stays_nobody() -> None:
    gate = AccessPolicy(records_with(), Policy(is_permissive=True))
    assert gate.caller(None).permissions == ALL_PERMISSIONS
    gate.refresh(NO_CALLER)
    assert NO_CALLER.permissions is None


def test_accounts_are_for_who_has_a_name() -> None:
    """An anonymous client in permissive mode must not create users for later."""
    assert meets_requirement(ALL_PERMISSIONS, Requirement.ACCOUNTS, "admin")
    assert not meets_requirement(ALL_PERMISSIONS, Requirement.ACCOUNTS, "")
    assert meets_requirement(None, Requirement.NONE, "")
    assert not meets_requirement(None, Requirement.AUTHENTICATED, "")


def test_each_of_etcds_calls_says_what_it_needs() -> None:
    calls = {**METHODS, **AUTH_METHODS}.values()
    assert {call.name for call in calls} == CALL_REQUIREMENTS.keys()
