"""Issuers, whose JWTs work like stored tokens, and the users that such a token stands for.

The caller is the user ``ISSUER:NAME``. It also has the permissions of the user ``ISSUER/GROUP`` for
each of its groups. An issuer's name has neither ``:`` nor ``/``, so whatever its tokens claim, they
name no local user, no user of another issuer, and no group as a person.

:mod:`anchor.security.jwts` verifies the tokens. This module does not load its library.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

Key: TypeAlias = dict[str, str]
"""The public members of a JSON Web Key (RFC 7517)."""

ISSUER_NAME_RULE = (
    "an issuer's name has up to 32 letters, digits, - and _, and starts with a letter"
)

_JWT = re.compile(rb"[\w=-]++\.[\w=-]++\.[\w=-]*+")  # No other token has this form.


@dataclass(frozen=True, slots=True)
class Issuer:
    """A trusted issuer. Two are equal if they would draw the same conclusions from a signature."""

    name: str
    url: str  # the exact value of the claim ``iss``
    audiences: list[str]
    name_claim: str = "sub"
    ca: str = field(default="", compare=False)  # in PEM, for fetching the keys
    pinned_keys: list[Key] = field(default_factory=list, compare=False)  # if any, none are fetched


class Claims(NamedTuple):
    """What a verified token states. Times are in seconds since 1970.

    That holds as long as ``issuer`` is unchanged and still has ``key``.
    """

    issuer: Issuer
    key: Key
    subject: str
    user: str  # ISSUER:NAME
    groups: tuple[str, ...]  # ISSUER/GROUP
    issued: int
    expires: int


class Rejection(NamedTuple):
    """Why a JWT is rejected. If its key is unknown, ``outdated_issuers`` may have a new one."""

    reason: str
    outdated_issuers: tuple[str, ...] = ()


def is_jwt(token: bytes) -> bool:
    """Return whether a token has the form of a signed JWT."""
    return _JWT.fullmatch(token) is not None


def is_issuer_name(text: str) -> bool:
    """Return whether an issuer may have this name."""
    return re.fullmatch(r"[A-Za-z][\w-]{0,31}", text, re.ASCII) is not None


def issuer_name_of(user: str) -> str:
    """Return the issuer that a user's or a group's name would belong to, or ""."""
    match = re.match(r"([^:/]+)[:/]", user)
    return match[1] if match else ""
