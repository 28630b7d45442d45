"""Which JWTs identify a caller, and what a rejection says. The sections are those of RFC 8725."""

import hashlib
import hmac
import json
import time
from unittest.mock import Mock

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from hypothesis import given
from hypothesis import strategies as st
from jwt.utils import base64url_encode

from anchor.fsm.commands import MAX_OWNER_BYTES
from anchor.security import jwts
from anchor.security.access_policy import AccessPolicy, Policy
from anchor.security.jwts import usable_keys
from anchor.security.names import MAX_NAME_BYTES
from anchor.security.permissions import Permissions, prefix_range
from anchor.security.users import ISSUER, USER, User, removal_records
from tests.security.records import Records
from tests.support.security.issuers import FakeIssuer

CORP = FakeIssuer()
HOUR = 3600


def grant(access, name, prefix=b"app/"):
    access.records.put(USER + name.encode(), User(Permissions((prefix_range(prefix),))).encode())


def trusting(*records):
    access = AccessPolicy(Records(), Policy())
    for record in records:
        access.records.put(*record)
    grant(access, "corp:ann")
    return access


@pytest.fixture
def access():
    return trusting(CORP.record())


def caller_of(access, token):
    return access.caller(token.encode())


def rejection(access, token):
    caller = caller_of(access, token)
    assert caller.permissions is None
    assert token.split(".")[1] not in caller.rejection.reason
    return caller.rejection.reason


def segment(fields):
    return base64url_encode(json.dumps(fields).encode()).decode()


@pytest.mark.parametrize("algorithm", ["RS256", "PS256", "ES256", "EdDSA"])
def test_a_valid_token_has_the_permissions_of_its_user(algorithm):
    issuer = FakeIssuer(algorithm=algorithm)
    caller = caller_of(trusting(issuer.record()), issuer.token())
    assert (caller.name, caller.reads) == ("corp:ann", (b"app/",))


@pytest.mark.parametrize(
    ("claims", "reason"),
    [
        ({"iss": "https://id.example.com/"}, "issuer https://id.example.com/ is not trusted"),
        ({"iss": "https://id.example"}, "is not trusted"),
        ({"iss": None}, "issuer (none) is not trusted"),
        ({"aud": "vault"}, "is for the audience vault, not for anchor"),
        ({"aud": "anchor2"}, "is for the audience anchor2"),
        ({"aud": ["a", "nchor"]}, "is for the audience"),
        ({"aud": None}, "lacks the claim aud"),
        ({"aud": []}, "lacks the claim aud"),
        ({"sub": None}, "lacks the claim sub"),
        ({"iat": None}, "lacks the claim iat"),
        ({"exp": None}, "lacks the claim exp"),
        ({"exp": "tomorrow"}, "is malformed"),
        ({"exp": float("inf")}, "is malformed"),
        ({"exp": float("nan")}, "is malformed"),
        ({"exp": -(10**30)}, "expired at 1970"),
        ({"events": {"logout": {}}}, "neither an ID nor an access token"),
        ({"sub": 7}, "is malformed"),
        ({"sub": ""}, "invalid name in the claim sub"),
        ({"sub": "ann "}, "invalid name"),
        ({"sub": "ann\n"}, "invalid name"),
        ({"sub": "ann\0"}, "invalid name"),
        ({"sub": "\ud800"}, "invalid name"),
        ({"sub": "a" * 234}, "up to 238 bytes"),
    ],
)
def test_a_wrong_claim_is_named(access, claims, reason):
    assert reason in rejection(access, CORP.token(**claims))


@pytest.mark.parametrize(
    ("offsets", "reason"),
    [
        ({"iat": -600, "exp": 0}, "expired at"),
        ({"iat": 600}, "is not valid yet"),
        ({"nbf": 600}, "is not valid yet"),
        ({"exp": 26 * HOUR}, "lifetime of over 25 hours"),
        ({"iat": -365 * 24 * HOUR}, "lifetime of over 25 hours"),
        ({"iat": 50, "nbf": 50}, ""),
        ({"iat": -300, "exp": 24 * HOUR}, ""),
    ],
)
def test_the_times_of_a_token_are_checked(access, offsets, reason):
    token = CORP.token(**{name: int(time.time()) + each for name, each in offsets.items()})
    assert reason in rejection(access, token) if reason else caller_of(access, token).permissions


def test_any_of_the_audiences_suffices():
    access = trusting(CORP.record(audiences=("console", "shell")))
    assert caller_of(access, CORP.token(aud=["vault", "shell"])).permissions


def test_a_token_with_changed_claims_or_another_key_has_an_invalid_signature(access):
    header, _, signature = CORP.token(sub="bob").split(".")
    changed = f"{header}.{CORP.token().split('.')[1]}.{signature}"
    for token in (
        changed,
        FakeIssuer(key_id="k2").token({"kid": "k1"}),
        changed.removesuffix(signature),
    ):
        assert "has an invalid signature" in rejection(access, token)


@pytest.mark.parametrize("algorithm", ["none", "nOnE", "HS256", ["RS256"], None])
def test_a_token_without_an_asymmetric_algorithm_is_rejected(algorithm):
    """§2.1: the public key must not serve as the secret of an HMAC."""
    issuer = FakeIssuer(algorithm="RS256")
    key = issuer.private_key.public_key()
    secret = key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    signed = f"{segment({'alg': algorithm, 'kid': 'k1'})}.{issuer.token().split('.')[1]}"
    for signature in b"", base64url_encode(hmac.digest(secret, signed.encode(), hashlib.sha256)):
        reason = rejection(trusting(issuer.record()), f"{signed}.{signature.decode()}")
        assert "is not one of RS*" in reason


def test_a_key_allows_only_one_algorithm():
    issuer = FakeIssuer(algorithm="RS256")
    access, issuer.algorithm = trusting(issuer.record()), "PS256"
    assert "algorithm PS256, which is not that of its key" in rejection(access, issuer.token())


def test_keys_and_urls_in_the_header_are_ignored(access):
    """See §3.10."""
    other = FakeIssuer(key_id="k2")
    header = {"jwk": other.key_set["keys"][0], "jku": "https://127.0.0.1:1/keys"}
    assert "has no key with the token's ID k2" in rejection(access, other.token(header))
    assert "invalid signature" in rejection(access, other.token({**header, "kid": None}))


@pytest.mark.parametrize(
    ("header", "reason"),
    [
        ({"typ": "logout+jwt"}, "neither an ID nor an access token"),  # §3.11
        ({"typ": "application/SecEvent+JWT"}, "neither an ID nor an access token"),
        ({"typ": "vc+sd-jwt"}, "neither an ID nor an access token"),
        ({"crit": ["future"], "future": 1}, "malformed"),
        ({"typ": "at+jwt"}, ""),
        ({"kid": None}, ""),
    ],
)
def test_the_header_is_checked(access, header, reason):
    token = CORP.token(header)
    assert reason in rejection(access, token) if reason else caller_of(access, token).permissions


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.text(), inner, max_size=2),
    max_leaves=3,
)


@given(st.sampled_from(["alg", "kid", "typ", "crit", "b64", "zip"]), JSON)
def test_any_header_gets_a_rejection_and_no_other_error(name, value):
    header = segment({"alg": "ES256", "kid": "k1", name: value})
    assert rejection(trusting(CORP.record()), f"{header}.{CORP.token().split('.')[1]}.AAAA")


@given(st.sampled_from(["iss", "aud", "sub", "iat", "exp", "nbf", "jti", "groups"]), JSON)
def test_any_signed_claim_identifies_a_user_of_the_issuer_or_is_rejected(name, value):
    claims = jwt.decode(CORP.token(), options={"verify_signature": False}) | {name: value}
    token = jwt.api_jws.encode(json.dumps(claims).encode(), CORP.signing_key)
    caller = caller_of(trusting(CORP.record()), token)
    assert caller.rejection or caller.name == "corp:ann"


@pytest.mark.parametrize("verified", [True, "true", False, "false", 1, None])
def test_an_address_must_be_verified(verified):
    access = trusting(CORP.record(name_claim="email"))
    grant(access, "corp:ann@example.com")
    token = CORP.token(email="ann@example.com", email_verified=verified)
    if verified is True or verified == "true":
        assert caller_of(access, token).permissions
    else:
        assert "its claim email_verified is not true" in rejection(access, token)


@pytest.mark.parametrize(
    "name", ["admin", "ops", "/ops", "corp/ops", "../ops", ":ann", "k8s:web", "2:web", "Ann", "*"]
)
def test_a_name_or_a_group_that_resembles_another_user_gets_nothing(access, name):
    for user in "admin", "corp/ops", "k8s:web", "corp2:web", "k8s/ann", "corp", "corp:":
        grant(access, user)
    assert "there is no user" in rejection(access, CORP.token(sub=name))
    if name != "ops":
        assert "there is no user" in rejection(access, CORP.token(sub="eve", groups=[name, "ann"]))


def test_a_valid_token_without_a_user_names_what_is_missing(access):
    reason = rejection(access, CORP.token(sub="eve", groups=["dev", "qa"]))
    assert "there is no user corp:eve, nor one for its groups (corp/dev, corp/qa)" in reason
    assert "user grant corp:eve" in reason


@pytest.mark.parametrize("groups", [["dev", "ops", 7], "ops"])
def test_the_permissions_of_groups_add_to_those_of_the_user(access, groups):
    grant(access, "corp/ops", b"ops/")
    assert caller_of(access, CORP.token(groups=groups)).reads == (b"app/", b"ops/")
    assert caller_of(access, CORP.token(sub="bob", groups=groups)).reads == (b"ops/",)


def test_only_the_issuers_groups_claim_counts_also_for_a_token_that_is_in_use(access):
    grant(access, "corp/ops")
    token = CORP.token(sub="bob", groups=["ops"])
    assert caller_of(access, token).permissions
    access.records.put(*CORP.record(groups_claim="roles"))
    assert "has no groups in the claim 'roles'" in rejection(access, token)


def test_a_missing_name_claim_comes_with_advice_unless_every_token_needs_it(access):
    by_email = trusting(CORP.record(name_claim="email"))
    advice = "lacks the claim email; have the issuer add it, or change --name-claim"
    assert advice in rejection(by_email, CORP.token())
    assert "--name-claim" not in rejection(by_email, CORP.token(email="a@example.com", exp=None))
    assert "--name-claim" not in rejection(access, CORP.token(sub=None))


def test_a_number_as_the_name_is_not_reported_as_too_long():
    access = trusting(CORP.record(name_claim="uid"))
    assert "has no string in the claim uid" in rejection(access, CORP.token(uid=7))


def test_the_longest_name_can_own_a_session(access):
    caller = caller_of(access, CORP.token(sub="a" * (MAX_NAME_BYTES - len("corp:"))))
    assert len(caller.identity) == MAX_OWNER_BYTES


def test_an_issuer_cannot_sign_for_another(access):
    other = FakeIssuer("k8s", "https://kubernetes.default.svc", "k2")
    access.records.put(*other.record())
    assert "has no key" in rejection(access, other.token(iss=CORP.url))
    assert "there is no user k8s:ann" in rejection(access, other.token())


def test_issuers_with_one_url_are_distinguished_by_their_keys():
    east, west = (FakeIssuer(name, "https://kubernetes", name) for name in ("east", "west"))
    access = trusting(east.record(), west.record())
    assert [caller_of(access, each.token()).name for each in (east, west)] == [
        "east:ann",
        "west:ann",
    ]


@pytest.mark.parametrize(
    "record",
    [
        FakeIssuer(key_id="k2").record(),
        CORP.record(audiences=("other",)),
        (ISSUER + b"corp", b""),
    ],
    ids=["key", "audience", "removal"],
)
def test_a_change_of_the_issuer_revokes_a_token_that_is_in_use(access, record):
    token = CORP.token()
    caller = caller_of(access, token)
    access.records.put(*record)
    for _ in range(2):
        access.refresh(caller)
        assert caller.permissions is None
        assert caller.revocation
    assert caller_of(access, token).permissions is None


def test_a_token_is_verified_once_despite_changes_of_access(access, monkeypatch):
    monkeypatch.setattr(jwts, "verify", verify := Mock(wraps=jwts.verify))
    tokens = [CORP.token(jti=str(number)) for number in range(3)]
    for _ in range(2):
        assert all(caller_of(access, token).permissions for token in tokens)
        grant(access, "other")
    assert verify.call_count == len(tokens)


def test_a_removal_revokes_only_earlier_tokens_even_if_a_group_remains(access):
    grant(access, "corp/ops")
    now = int(time.time())
    for name, record in removal_records({USER + b"corp:bob": b""}, now * 1000 - 500).items():
        access.records.put(name, record)
    old, new = (CORP.token(sub="bob", groups=["ops"], iat=each) for each in (now - 1, now))
    assert "the user corp:bob was removed at" in rejection(access, old)
    assert caller_of(access, new).permissions


def test_an_identity_outlasts_a_renewal_and_a_grant_but_is_not_shared_with_another_subject():
    access = trusting(CORP.record(name_claim="login"))
    grant(access, "corp/ops")

    def identity(**claims):
        return caller_of(access, CORP.token(login="bob", groups=["ops"], **claims)).identity

    first = identity()
    grant(access, "corp:bob")
    assert first == identity(jti="2") != identity(sub="successor")
    removed_ms = int(time.time() - 3600) * 1000
    for name, record in removal_records({USER + b"corp:bob": b""}, removed_ms).items():
        access.records.put(name, record)
    assert identity() != first, "a new token owns the leases of the removed user"


def test_only_public_signing_keys_are_kept():
    (key,) = CORP.key_set["keys"]
    private = jwt.algorithms.ECAlgorithm.to_jwk(CORP.private_key, as_dict=True)
    short = rsa.generate_private_key(65537, 1024).public_key()  # noqa: S505 - must be rejected
    unusable = [
        {**key, "use": "enc"},
        {**key, "alg": "ECDH-ES"},
        {**key, "alg": "none"},
        {**key, "x": "AAAA"},
        {"kty": "oct", "k": "c2VjcmV0"},
        jwt.algorithms.RSAAlgorithm.to_jwk(short, as_dict=True),
        {},
        "key",
    ]
    (kept,) = usable_keys({"keys": [*unusable, private]})
    assert kept.keys() == {"kty", "crv", "x", "y"}
    for key_set in {"keys": unusable}, key, None:
        with pytest.raises(ValueError, match=r"no signing key|not a JSON Web Key Set"):
            usable_keys(key_set)
