"""Users, roles and tokens as access records."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.security.names import is_valid_name
from anchor.security.permissions import ALL_PERMISSIONS, Permissions, prefix_range, single_key_range
from anchor.security.users import (
    Accounts,
    Token,
    User,
    encode_role,
    hash_token,
    token_id,
    token_record_name,
)

KEY_RANGES = st.lists(
    st.binary(max_size=3).map(prefix_range) | st.binary().map(single_key_range)
).map(tuple)
PERMISSIONS = st.builds(Permissions, KEY_RANGES, KEY_RANGES, st.booleans(), st.booleans())


@pytest.mark.system
@given(PERMISSIONS, PERMISSIONS, st.lists(st.sampled_from(["r", "s"])).map(tuple))
def test_records_round_trip_with_any_key_bytes(
    grants: Permissions, role: Permissions, roles: tuple[str, ...]
) -> None:
    user, token_hash = User(grants, roles, "scrypt"), hash_token(b"t")
    records = {
        b"user/u": user.encode(),
        b"role/r": encode_role(role),
        token_record_name(token_hash): Token("u", 5).encode(),
        b"entered/" + token_hash.hex().encode(): b"{}",
        b"~open/node1": b"{}",
    }
    accounts = Accounts.load(3, records)
    assert accounts == Accounts(
        3,
        {"u": user},
        {"r": role},
        {token_hash: Token("u", 5)},
        frozenset({token_hash}),
    )
    assert accounts.tokens_of("u") == {token_hash: Token("u", 5)}
    assert accounts.tokens_of("v") == {}


def test_a_user_gets_the_permissions_of_its_existing_roles() -> None:
    reads = Permissions((prefix_range(b"a"),))
    writes = Permissions((), (prefix_range(b"b"),), sees_state=True)
    users = {"u": User(reads, ("r", "gone")), "root": User(roles=("all",))}
    accounts = Accounts(1, users, {"r": writes, "all": Permissions(administers=True)})
    assert accounts.permissions_of("u") == Permissions(reads.reads, writes.writes, sees_state=True)
    assert accounts.permissions_of("root") == ALL_PERMISSIONS
    assert accounts.permissions_of("v") is None


def test_an_unreadable_record_grants_nothing() -> None:
    """A field from a later version may restrict access."""
    good = User(Permissions(administers=True)).encode()
    records = {
        b"user/later": good[:-1] + b',"only_on_mondays":true}',
        b"user/broken": good[:-1],
        b"user/odd": b'{"reads":[[null,"a"]]}',
        b"token/xyz": b'{"user":"u"}',
        b"else/u": good,
    }
    assert Accounts.load(1, records) == Accounts(1)


def test_a_token_id_is_a_prefix_of_its_hash() -> None:
    token_hash = hash_token(b"anchor_x")
    assert token_id(token_hash) == token_hash.hex()[:12]
    assert hash_token(b"anchor_") != token_hash


def test_names_are_safe_in_paths_and_certificates() -> None:
    assert all(map(is_valid_name, ["billing-2.eu@corp", "system:node", "a/b", "ä", "a b"]))
    assert not any(map(is_valid_name, ["", "..", "-x", "a\n", "a\u202e", "a ", "ä" * 120]))


@pytest.mark.parametrize(
    "record",
    [
        b"5",
        b"[]",
        b"[" * 5000,
        b'{"sees_state":"no"}',
        b'{"reads":["ab"]}',
        b'{"reads":[[1,2]]}',
        b'{"roles":[["r"]]}',
        b'{"password":5}',
        b'{"but_not_on_sundays":true}',
    ],
)
def test_an_unreadable_record_does_not_affect_other_users(record: bytes) -> None:
    reads = Permissions((prefix_range(b"a"),))
    records = {b"user/u": User(reads, ("r",)).encode(), b"role/r": record, b"user/v": record}
    records |= {b"token/00": record, b"~logins": record}
    accounts = Accounts.load(3, records)
    assert accounts.permissions_of("u") == reads
    assert accounts.permissions_of("v") in {None, Permissions()}
    assert not accounts.tokens
    assert accounts.login_user(b"login_v:x") == ""


_VALUES = {
    b"user/a": [User(roles=("r",)).encode(), User(password="x").encode()],  # noqa: S106
    b"user/b": [User().encode()],
    b"role/r": [encode_role(ALL_PERMISSIONS), encode_role(Permissions())],
    b"token/00": [Token("a").encode(), Token("b").encode()],
    b"token/01": [Token("a").encode()],
    b"entered/00": [b"{}"],
    b"issuer/i": [b'{"url":"https://a","audiences":["x"],"name_claim":"sub"}'],
    b"~keys/i": [b'{"keys":[{}]}'],
    b"~logins": [b'{"keys":["00"],"since":1}'],
}
_RECORDS = st.fixed_dictionaries(
    {}, optional={name: st.sampled_from([*each, b"?", b""]) for name, each in _VALUES.items()}
)


@given(_RECORDS, _RECORDS)
def test_updating_equals_loading_and_leaves_the_earlier_accounts_alone(first, second) -> None:
    before = Accounts.load(1, first)
    after, expected = before.updated(2, second), Accounts.load(2, second)
    assert after == expected
    assert ([*after.users], [*after.tokens]) == (sorted(after.users), sorted(after.tokens))
    assert before == Accounts.load(1, first)
