"""The documents of ``/users`` and ``/whoami``."""

from typing import Annotated, NotRequired, TypedDict

from anchor.documents.common import Encoding, Keywords


class PrefixGrant(TypedDict):
    """All keys with a prefix."""

    prefix: str
    encoding: NotRequired[Encoding]


class KeyGrant(TypedDict):
    """One key."""

    key: Annotated[str, Keywords(minLength=1)]
    encoding: NotRequired[Encoding]


_CLOSED = Keywords(additionalProperties=False)  # Requests have grants too.
type Grant = Annotated[
    Annotated[PrefixGrant, _CLOSED] | Annotated[KeyGrant, _CLOSED],
    Keywords(description="All keys with a prefix, or one key."),
]


class Permissions(TypedDict):
    """What a user or a role may do."""

    read: list[Grant]
    """The keys that may be read."""
    write: list[Grant]
    """The keys that may be written and deleted."""
    state: bool
    """Allows reading the status, the events and the metrics."""
    compact: bool
    """Allows compacting the history."""
    admin: bool
    """Allows everything."""


class TokenUsage(TypedDict):
    """What the members have seen of the token. Only ``GET /users?usage=true`` has it."""

    last_used: int | None
    """The last use that a member knows, in seconds since 1970."""
    address: str | None
    """The address of that client, or of its proxy."""
    known_since: int | None
    """No use after this time is missing. Null while any member is ``missing``."""
    watches: int
    """The open watches, waits for locks and other streams with this token."""
    watch_addresses: list[str]
    """Up to 3 addresses of their clients."""


class Token(TypedDict):
    """A token, without its secret."""

    id: Annotated[str, Keywords(pattern="^[0-9a-f]{12,64}$")]
    """The token's public id."""
    created: int
    """In seconds since 1970."""
    expires: int | None
    """In seconds since 1970; null means never."""
    label: str
    origin: str | None
    """``administrator``, or ``open`` if anybody could create it. Null if it was not recorded."""


class ListedToken(Token):
    """One of a user's tokens."""

    usage: NotRequired[TokenUsage]


class _Owner(TypedDict):
    user: str


class CreatedToken(_Owner, Token):
    """A new token."""

    token: str
    """The secret."""


class _Name(TypedDict):
    name: str


class User(_Name, Permissions):
    """A user with its own permissions."""

    roles: list[str]
    """Its etcd roles, which add further permissions."""
    tokens: list[ListedToken]


class SilentMember(TypedDict):
    """A member that cannot report the use of tokens, and why."""

    id: str
    error: str
    detail: str


class Users(TypedDict):
    """All users, by name."""

    users: list[User]
    roles: NotRequired[dict[str, Permissions]]
    """The etcd roles, by name."""
    blocked: NotRequired[list[str]]
    """The removed users of issuers, whose JWTs are rejected."""
    missing: NotRequired[list[SilentMember]]
    """With ``usage=true``, the members that cannot report the use of tokens, and why."""


class Caller(TypedDict):
    """A caller, with the permissions of its roles included."""

    secure: bool
    """Whether the node runs with ``--secure``."""
    login_required: bool
    """Whether clients without credentials are denied."""
    user: str | None
    permissions: Permissions | None
    jwt: NotRequired[bool]
    """Present if the request's token is the JWT of an issuer."""
