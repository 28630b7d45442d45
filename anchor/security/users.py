"""Users, roles and tokens: what they are, and their bytes as access records.

===================  ===========================================================================
``user/`` + name     what it may do itself, its roles, and its password
``role/`` + name     what whoever has that role may do
``token/`` + hash    whose it is; the hash is the SHA-256 of the token, in hexadecimal digits
``entered/`` + hash  the administrator's token of a node's folder was made known: once, so that one
                     that was taken back does not come again
``~open/`` + id      that member still lets in who brings nothing
``~logins``          the keys of those who log in with a password, and since when
===================  ===========================================================================

What begins with ``~`` is in no backup.

A record is a JSON object. One that this version cannot read gives no right to anybody.
"""

from __future__ import annotations

import hashlib
import json
import re
import secrets
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from anchor.frozen import frozen
from anchor.security.passwords import LOGIN_BEGINS, is_login
from anchor.security.permissions import NO_RIGHTS, Rights, rights_of

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.fsm import Span

USER, ROLE, TOKEN, ENTERED, OPEN = b"user/", b"role/", b"token/", b"entered/", b"~open/"
LOGINS = b"~logins"

ADMINISTRATOR = "admin"
"""What the first user is called, to whom the administrator's token belongs."""

TOKEN_ID_DIGITS = 12
"""So much of a token's hash tells it from others, for people."""

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@-]{0,63}")


def is_name(text: str) -> bool:
    """Whether a user or a role may be called so."""
    return _NAME.fullmatch(text) is not None


def hash_of_token(token: bytes) -> bytes:
    """Give that by which a token is known. It was drawn from 2**256: it needs no salt."""
    return hashlib.sha256(token).digest()


@frozen
class User:
    """Somebody: ``grants`` are as they were given, to be added up with those of the roles."""

    grants: Rights = NO_RIGHTS
    roles: tuple[str, ...] = ()
    password: str = ""  # what is kept of it; "" if there is none

    def encode(self) -> bytes:
        """Write the record."""
        return _encode({**_fields_of(self.grants), "roles": self.roles, "password": self.password})


@frozen
class Token:
    """Whoever has it is this user. ``created`` is in seconds since 1970."""

    user: str
    created: int = 0

    def encode(self) -> bytes:
        """Write the record."""
        return _encode({"user": self.user, "created": self.created})


def encode_role(grants: Rights) -> bytes:
    """Write a role's record."""
    return _encode(_fields_of(grants))


@frozen
class LoginKeys:
    """What logins are signed with: the first, and one more until they are renewed again."""

    keys: tuple[bytes, ...] = ()
    since: int = 0  # in seconds since 1970

    def renewed(self, key: bytes, now: float) -> LoginKeys:
        """Give them with a new one."""
        return LoginKeys((key, *self.keys[:1]), int(now))

    def encode(self) -> bytes:
        """Write the record."""
        return _encode({"keys": [key.hex() for key in self.keys], "since": self.since})


@dataclass(frozen=True)
class Accounts:
    """All that the access records of one version say."""

    version: int = 0
    users: dict[str, User] = field(default_factory=dict)
    roles: dict[str, Rights] = field(default_factory=dict)
    tokens: dict[bytes, Token] = field(default_factory=dict)  # by their hashes
    entered: frozenset[bytes] = frozenset()  # hashes
    open_nodes: frozenset[str] = frozenset()
    logins: LoginKeys = field(default_factory=LoginKeys)
    records: Mapping[bytes, bytes] = field(default_factory=dict, repr=False, compare=False)

    def changed(self, changes: Mapping[bytes, bytes]) -> Accounts:
        """Give them as they would be with these changes."""
        return Accounts.load(self.version, {**self.records, **changes})

    @classmethod
    def load(cls, version: int, records: Mapping[bytes, bytes]) -> Accounts:
        """Read them; what cannot be read is passed over."""
        found = cls(version)
        entered: set[bytes] = set()
        open_nodes: set[str] = set()
        logins = LoginKeys()
        for name, record in records.items():
            if not record:
                continue
            kind, _, rest = name.partition(b"/")
            called = rest.decode(errors="replace")
            try:
                if kind == b"user":
                    found.users[called] = _user_of(_fields_in(record, _OF_USERS))
                elif kind == b"role":
                    found.roles[called] = _rights_of(_fields_in(record, _OF_ROLES))
                elif kind == b"token":
                    found.tokens[bytes.fromhex(called)] = Token(**_fields_in(record, _OF_TOKENS))
                elif kind == b"entered":
                    entered.add(bytes.fromhex(called))
                elif kind == b"~open":
                    open_nodes.add(called)
                elif name == LOGINS:
                    kept = _fields_in(record, _OF_LOGINS)
                    logins = LoginKeys(tuple(map(bytes.fromhex, kept["keys"])), kept["since"])
            except (AttributeError, KeyError, RecursionError, TypeError, ValueError):
                continue
        return cls(
            version,
            found.users,
            found.roles,
            found.tokens,
            frozenset(entered),
            frozenset(open_nodes),
            logins,
            records,
        )

    def rights_of(self, name: str) -> Rights | None:
        """Add up what a user may do; None if there is none of this name."""
        user = self.users.get(name)
        if user is None:
            return None
        roles = [self.roles[role] for role in user.roles if role in self.roles]
        return rights_of([user.grants, *roles])

    def who_logged_in(self, token: bytes) -> str:
        """Give the user whose login has this token; "" if it is none."""
        name = token.removeprefix(LOGIN_BEGINS).partition(b":")[0].decode(errors="replace")
        user = self.users.get(name)
        if user is None or not is_login(token, name, user.password, self.logins.keys):
            return ""
        return name

    def with_login_key(self) -> dict[bytes, bytes]:
        """Give the record that has one more key to sign logins with, made now."""
        return {LOGINS: self.logins.renewed(secrets.token_bytes(32), time.time()).encode()}

    def tokens_of(self, name: str) -> dict[bytes, Token]:
        """Give a user's tokens by their hashes."""
        return {hashed: token for hashed, token in self.tokens.items() if token.user == name}


def token_name(hashed: bytes) -> bytes:
    """Give the name of a token's record."""
    return TOKEN + hashed.hex().encode()


def token_id(hashed: bytes) -> str:
    """Give what a token is called where people read: it cannot be used for one."""
    return hashed.hex()[:TOKEN_ID_DIGITS]


def _encode(fields: Mapping[str, object]) -> bytes:
    kept = {name: value for name, value in fields.items() if value or name == "user"}
    return json.dumps(kept, sort_keys=True, separators=(",", ":")).encode()


def _fields_in(record: bytes, types: Mapping[str, type]) -> dict[str, Any]:
    """Read a record; a field that is not known raises a TypeError: it may take something away."""
    fields: dict[str, Any] = json.loads(record)
    if any(type(value) is not types.get(name) for name, value in fields.items()):
        raise TypeError("this version has no such record")
    return fields


_OF_ROLES = {"reads": list, "writes": list, "sees_state": bool, "administers": bool}
_OF_USERS = {**_OF_ROLES, "roles": list, "password": str}
_OF_TOKENS = {"user": str, "created": int}
_OF_LOGINS = {"keys": list, "since": int}


def _fields_of(rights: Rights) -> dict[str, object]:
    return {
        "reads": [_texts_of(span) for span in rights.reads],
        "writes": [_texts_of(span) for span in rights.writes],
        "sees_state": rights.sees_state,
        "administers": rights.administers,
    }


def _texts_of(span: Span) -> list[str | None]:
    """Write keys as text in which each character is a byte."""
    start, end = span
    return [start.decode("latin-1"), None if end is None else end.decode("latin-1")]


def _user_of(fields: dict[str, Any]) -> User:
    roles, password = fields.pop("roles", []), fields.pop("password", "")
    if not all(isinstance(role, str) for role in roles):
        raise TypeError("a role without a name")
    return User(_rights_of(fields), tuple(roles), password)


def _rights_of(fields: dict[str, Any]) -> Rights:
    reads, writes = (tuple(map(_span_of, fields.pop(name, []))) for name in ("reads", "writes"))
    return Rights(reads, writes, **fields)


def _span_of(texts: list[str | None]) -> Span:
    start, end = texts
    if start is None or not isinstance(texts, list):
        raise ValueError("a span begins nowhere")
    return start.encode("latin-1"), None if end is None else end.encode("latin-1")
