"""Users, roles and tokens, and their encoding as access records.

- ``user/NAME``: the user's own grants, roles and password hash
- ``role/NAME``: the role's grants
- ``token/HASH``: the token's user; HASH is the token's SHA-256 in hexadecimal
- ``entered/HASH``: this administrator token from a node's directory has been registered. It is
  registered only once, so that a revoked token does not return.
- ``~open/ID``: this member is permissive
- ``~logins``: the keys that sign login tokens, and when the newest was created

Records whose names start with ``~`` are excluded from backups.

A record is a JSON object. A record that this version cannot read grants nothing.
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
"""The name of the first user, who owns the administrator token."""

TOKEN_ID_DIGITS = 12
"""The number of hexadecimal digits of a token's hash that form its id."""

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@-]{0,63}")


def is_name(text: str) -> bool:
    """Return whether this is a valid user or role name."""
    return _NAME.fullmatch(text) is not None


def hash_of_token(token: bytes) -> bytes:
    """Return the hash under which a token is stored. A token has 256 random bits, so no salt."""
    return hashlib.sha256(token).digest()


@frozen
class User:
    """A user. ``grants`` are stored as given, and combined with those of the roles when used."""

    grants: Rights = NO_RIGHTS
    roles: tuple[str, ...] = ()
    password: str = ""  # the password hash, or "" if there is no password

    def encode(self) -> bytes:
        """Encode the record."""
        return _encode({**_fields_of(self.grants), "roles": self.roles, "password": self.password})


@frozen
class Token:
    """A token that authenticates as ``user``. ``created`` is in seconds since 1970."""

    user: str
    created: int = 0

    def encode(self) -> bytes:
        """Encode the record."""
        return _encode({"user": self.user, "created": self.created})


def encode_role(grants: Rights) -> bytes:
    """Encode a role's record."""
    return _encode(_fields_of(grants))


@frozen
class LoginKeys:
    """The current key that signs login tokens, followed by the previous one."""

    keys: tuple[bytes, ...] = ()
    since: int = 0  # in seconds since 1970

    def renewed(self, key: bytes, now: float) -> LoginKeys:
        """Return the keys after rotating in a new one."""
        return LoginKeys((key, *self.keys[:1]), int(now))

    def encode(self) -> bytes:
        """Encode the record."""
        return _encode({"keys": [key.hex() for key in self.keys], "since": self.since})


@dataclass(frozen=True)
class Accounts:
    """The decoded access records at one version."""

    version: int = 0
    users: dict[str, User] = field(default_factory=dict)
    roles: dict[str, Rights] = field(default_factory=dict)
    tokens: dict[bytes, Token] = field(default_factory=dict)  # by hash
    entered: frozenset[bytes] = frozenset()  # hashes of the administrator tokens registered so far
    open_nodes: frozenset[str] = frozenset()
    logins: LoginKeys = field(default_factory=LoginKeys)
    records: Mapping[bytes, bytes] = field(default_factory=dict, repr=False, compare=False)

    def changed(self, changes: Mapping[bytes, bytes]) -> Accounts:
        """Return the accounts as they would be after these changes."""
        return Accounts.load(self.version, {**self.records, **changes})

    @classmethod
    def load(cls, version: int, records: Mapping[bytes, bytes]) -> Accounts:
        """Decode the records, skipping those that cannot be read."""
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
        """Return a user's effective permissions, or None if the user does not exist."""
        user = self.users.get(name)
        if user is None:
            return None
        roles = [self.roles[role] for role in user.roles if role in self.roles]
        return rights_of([user.grants, *roles])

    def who_logged_in(self, token: bytes) -> str:
        """Return the user of a valid login token, or ""."""
        name = token.removeprefix(LOGIN_BEGINS).partition(b":")[0].decode(errors="replace")
        user = self.users.get(name)
        if user is None or not is_login(token, name, user.password, self.logins.keys):
            return ""
        return name

    def with_login_key(self) -> dict[bytes, bytes]:
        """Return the record that rotates in a new login key."""
        return {LOGINS: self.logins.renewed(secrets.token_bytes(32), time.time()).encode()}

    def tokens_of(self, name: str) -> dict[bytes, Token]:
        """Return a user's tokens by hash."""
        return {hashed: token for hashed, token in self.tokens.items() if token.user == name}


def token_name(hashed: bytes) -> bytes:
    """Return the name of a token's record."""
    return TOKEN + hashed.hex().encode()


def token_id(hashed: bytes) -> str:
    """Return a token's public id, which cannot be used to authenticate."""
    return hashed.hex()[:TOKEN_ID_DIGITS]


def _encode(fields: Mapping[str, object]) -> bytes:
    kept = {name: value for name, value in fields.items() if value or name == "user"}
    return json.dumps(kept, sort_keys=True, separators=(",", ":")).encode()


def _fields_in(record: bytes, types: Mapping[str, type]) -> dict[str, Any]:
    """Decode a record. An unknown field raises TypeError, because it might restrict access."""
    fields: dict[str, Any] = json.loads(record)
    if any(type(value) is not types.get(name) for name, value in fields.items()):
        raise TypeError("the record has an unknown field")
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
    """Encode a key range as Latin-1 text, one character per byte."""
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
        raise ValueError("a key range has no start")
    return start.encode("latin-1"), None if end is None else end.encode("latin-1")
