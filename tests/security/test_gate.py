"""Who is it, and may they: by the access records as they are now."""

from __future__ import annotations

from dataclasses import dataclass, field

from anchor.etcd.methods import AUTH_CALLS, CALLS
from anchor.security.access_policy import CALL_NEEDS, NOBODY, Gate, Need, Policy, meets
from anchor.security.permissions import ALL_RIGHTS, NO_RIGHTS, Rights, span_of_prefix
from anchor.security.users import USER, Token, User, hash_of_token, token_name


@dataclass
class Records:
    """Access records, as the state machine has them."""

    access_version: int = 0
    kept: dict[bytes, bytes] = field(default_factory=dict)

    def access(self) -> dict[bytes, bytes]:
        """Give all."""
        return dict(self.kept)

    def put(self, name: bytes, record: bytes) -> None:
        """Change one."""
        self.kept[name] = record
        self.access_version += 1


def records_with(*tokens: bytes) -> Records:
    """Give some that know a user ``u`` with these tokens."""
    records = Records()
    records.put(USER + b"u", User(Rights((span_of_prefix(b"a"),))).encode())
    for token in tokens:
        records.put(token_name(hash_of_token(token)), Token("u").encode())
    return records


def test_a_token_is_known_by_all_of_it() -> None:
    """Of many that are like it in part, none is anybody's."""
    gate = Gate(records_with(b"anchor_right"), Policy())
    assert gate.caller(b"anchor_right").name == "u"
    near = [b"anchor_righ", b"anchor_right ", b"ANCHOR_right", b""]
    wrong = [*near, *(b"anchor_%d" % number for number in range(2000))]
    assert {gate.caller(token).rights for token in wrong} == {None}


def test_a_certificate_names_a_user_and_a_token_counts_more() -> None:
    """One that is wrong is not mended by a certificate."""
    gate = Gate(records_with(b"t"), Policy())
    assert gate.caller(None, "u").name == "u"
    assert gate.caller(None, "v").rights is None
    assert gate.caller(b"wrong", "u").rights is None
    assert gate.caller(b"t", "v").name == "u"


def test_rights_are_those_of_the_newest_records() -> None:
    """Also of a caller that is remembered."""
    records = records_with(b"t")
    gate = Gate(records, Policy())
    caller = gate.caller(b"t")
    records.put(USER + b"u", User(NO_RIGHTS).encode())
    assert gate.caller(b"t").rights == NO_RIGHTS
    gate.renew(caller)
    assert (caller.rights, caller.reads) == (NO_RIGHTS, ())
    records.put(USER + b"u", b"")
    assert gate.caller(b"t").rights is None


def test_nobody_stays_nobody() -> None:
    """Where it is not said who asks, an open node is none."""
    gate = Gate(records_with(), Policy(is_permissive=True))
    assert gate.caller(None).rights == ALL_RIGHTS
    gate.renew(NOBODY)
    assert NOBODY.rights is None


def test_accounts_are_for_who_has_a_name() -> None:
    """Who may do everything while a node is open makes no users for later."""
    assert meets(ALL_RIGHTS, Need.ACCOUNTS, "admin")
    assert not meets(ALL_RIGHTS, Need.ACCOUNTS, "")
    assert meets(None, Need.NOTHING, "")
    assert not meets(None, Need.NAME, "")


def test_each_of_etcds_calls_says_what_it_needs() -> None:
    """One that does not is for administrators."""
    calls = {**CALLS, **AUTH_CALLS}.values()
    assert {call.name for call in calls} == CALL_NEEDS.keys()
