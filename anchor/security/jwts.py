"""Verifies JWTs with PyJWT, as RFC 8725 recommends. Only a cluster with an issuer imports this.

The unverified ``iss`` and ``kid`` only select among the stored issuers and their keys. Keys and
URLs in a token's header are ignored (§3.10), and each key allows one asymmetric algorithm (§3.1).
No rejection quotes more of a token than single claims.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import jwt

from anchor.conventions.text import printable
from anchor.security.issuers import Claims, Issuer, Key, Rejection
from anchor.security.names import NAME_RULE, is_valid_name

if TYPE_CHECKING:
    from anchor.security.users import Accounts

SKEW_SECONDS = 60  # for ``iat`` and ``nbf``
# Several issuers give their tokens a day, and some also backdate them by a few minutes.
MAX_LIFETIME_HOURS = 25
MAX_KEYS = 100

_ALGORITHMS = {
    "EdDSA",
    *(kind + bits for kind in ("RS", "PS", "ES") for bits in ("256", "384", "512")),
}
_ALGORITHM_NAMES = "RS*, PS*, ES* and EdDSA"
_TYPES = {"jwt", "at+jwt", "id_token+jwt"}
_PUBLIC_MEMBERS = "kty", "kid", "alg", "crv", "n", "e", "x", "y"
_RSA_BITS = range(2048, 8193)
_DECODING_ERRORS = jwt.PyJWTError, OverflowError, RecursionError, TypeError, ValueError


def usable_keys(key_set: object) -> list[Key]:
    """Return the public signing keys of a JWKS in a stable order. Raises ValueError if it has none.

    Other keys are skipped, because issuers also publish keys for encryption.
    """
    listed = key_set.get("keys") if isinstance(key_set, dict) else None
    if not isinstance(listed, list):
        raise ValueError('it is not a JSON Web Key Set, which is an object with the list "keys"')  # noqa: TRY004 - bad input
    if len(listed) > MAX_KEYS:
        raise ValueError(f"it has {len(listed)} keys; the limit is {MAX_KEYS}")
    keys = [
        {name: each[name] for name in _PUBLIC_MEMBERS if isinstance(each.get(name), str)}
        for each in listed
        if isinstance(each, dict) and each.get("use", "sig") == "sig"
    ]
    if not (usable := sorted(filter(_is_usable, keys), key=repr)):
        raise ValueError("it has no signing key for RSA (from 2048 bits), ECDSA or Ed25519")
    return usable


def _is_usable(key: Key) -> bool:
    try:
        parsed = jwt.PyJWK(key)
    except (*_DECODING_ERRORS, KeyError, NotImplementedError):
        return False
    if parsed.algorithm_name not in _ALGORITHMS:
        return False
    return key["kty"] != "RSA" or parsed.key.key_size in _RSA_BITS


def verify(token: bytes, accounts: Accounts) -> Claims | Rejection:
    """Check everything about a token except its expiry, which the caller must keep checking.

    Several issuers may have one URL, as Kubernetes clusters often do. The first by name that
    accepts the token identifies the caller.
    """
    try:
        unverified = jwt.decode_complete(token, options={"verify_signature": False})
    except _DECODING_ERRORS as error:
        return Rejection(f"the token is malformed: {_shown(error)}")
    header, url = unverified["header"], unverified["payload"].get("iss")
    issuers = [each for _, each in sorted(accounts.issuers.items()) if each.url == url]
    if not issuers:
        return Rejection(
            f"the token's issuer {_shown(url)} is not trusted; it must equal a URL in 'issuer list'"
        )
    if problem := _header_problem(header):
        return Rejection(problem)
    reasons, outdated = [], []
    for issuer in issuers:
        if not (keys := _keys_with_id(accounts.keys_of(issuer), header.get("kid"))):
            outdated.append(issuer.name)
        for key in keys:
            try:
                return _claims(issuer, key, _decode(token, issuer, key))
            except _DECODING_ERRORS as error:
                reason = _explain(error, issuer, unverified)
                reasons.append(f"the token of the issuer {issuer.name} {reason}")
    if outdated:
        reasons.append(
            f"the issuer {outdated[0]} has no key with the token's ID {_shown(header.get('kid'))}; "
            "'doctor' shows whether its keys are current"
        )
    return Rejection("; ".join(reasons), tuple(outdated))


def _header_problem(header: dict[str, Any]) -> str:
    if str(header.get("alg")) not in _ALGORITHMS:
        return f"the token's algorithm {_shown(header.get('alg'))} is not one of {_ALGORITHM_NAMES}"
    kind = str(header.get("typ", "")).lower().removeprefix("application/")
    if kind.endswith("jwt") and kind not in _TYPES:  # §3.11: a logout token has the same claims
        return f"the token's type {_shown(kind)} is that of neither an ID nor an access token"
    return ""


def _keys_with_id(keys: list[Key], key_id: str | None) -> list[Key]:
    """A token may omit the ID only if there is one key (OpenID Connect Core §10.1)."""
    if key_id is None:
        return keys if len(keys) == 1 else []
    return [key for key in keys if key.get("kid") == key_id]


def _decode(token: bytes, issuer: Issuer, key: Key) -> dict[str, Any]:
    parsed = jwt.PyJWK(key)
    return jwt.decode(
        token,
        parsed,
        algorithms=[parsed.algorithm_name],
        audience=issuer.audiences,
        issuer=issuer.url,
        leeway=SKEW_SECONDS,
        options={"require": ["sub", "iat", "exp", issuer.name_claim], "verify_exp": False},
    )


class _ClaimError(ValueError):
    """A claim breaks one of anchor's own rules. The message continues "the token …"."""


def _claims(issuer: Issuer, key: Key, claims: dict[str, Any]) -> Claims:
    issued, expires, name = int(claims["iat"]), int(claims["exp"]), claims[issuer.name_claim]
    if expires - issued > MAX_LIFETIME_HOURS * 3600:
        raise _ClaimError(f"has a lifetime of over {MAX_LIFETIME_HOURS} hours; get a shorter one")
    if "events" in claims:  # §3.12: a logout token need not have a type (RFC 8417)
        raise _ClaimError("has the claim events, so it is neither an ID nor an access token")
    if not isinstance(name, str):
        raise _ClaimError(f"has no string in the claim {issuer.name_claim}; change --name-claim")
    user = f"{issuer.name}:{name}"
    if not (name and claims["sub"] and is_valid_name(user)):
        raise _ClaimError(f"has an invalid name in the claim {issuer.name_claim}: {NAME_RULE}")
    # Amazon Cognito sends a string.
    if issuer.name_claim == "email" and str(claims.get("email_verified")) not in {"True", "true"}:
        raise _ClaimError(
            f"has the address {name}, but its claim email_verified is not true; if the provider "
            "never sends that claim, repeat 'issuer add' with --name-claim sub (oid for Entra ID)"
        )
    listed = claims.get(issuer.groups_claim)
    groups = listed if isinstance(listed, list) else [listed]  # Some send one group as a string.
    names = (f"{issuer.name}/{group}" for group in groups if isinstance(group, str))
    return Claims(
        issuer, key, claims["sub"], user, tuple(filter(is_valid_name, names)), issued, expires
    )


def _explain(error: Exception, issuer: Issuer, unverified: dict[str, Any]) -> str:
    match error:
        case jwt.InvalidSignatureError():
            return "has an invalid signature"
        case jwt.InvalidAlgorithmError():
            return f"has the algorithm {unverified['header']['alg']}, which is not that of its key"
        case jwt.InvalidAudienceError():
            audience = _shown(unverified["payload"]["aud"])
            return f"is for the audience {audience}, not for {' or '.join(issuer.audiences)}"
        case jwt.ImmatureSignatureError():
            return "is not valid yet; compare the clocks of the issuer and this node"
        case jwt.MissingRequiredClaimError():
            is_chosen = error.claim == issuer.name_claim != "sub"  # sub is required in any case
            advice = "; have the issuer add it, or change --name-claim" if is_chosen else ""
            return f"lacks the claim {error.claim}{advice}"
    return str(error) if isinstance(error, _ClaimError) else f"is malformed: {_shown(error)}"


def _shown(value: object) -> str:
    return "(none)" if value is None else printable(str(value), 100)
