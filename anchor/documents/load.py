"""The document of ``/top``."""

from typing import TypedDict

from anchor.documents.common import Api, KeyFields, Missing, PrefixFields


class Counts(TypedDict):
    """Requests and their sizes."""

    requests: int
    reads: int
    writes: int
    bytes: int
    read_bytes: int
    written_bytes: int


class BusyKey(KeyFields):
    """A key or a prefix that is read, written or watched."""

    is_prefix: bool
    """Whether it is the prefix of a listing, range or watch."""
    truncated: bool
    """Whether only the start of the key is shown."""


class BusyClient(TypedDict):
    """The origin of requests."""

    client: str | None
    """Its address."""
    user: str | None
    api: Api


class KeyLoad(BusyKey, Counts):
    """The requests for a key."""


class PrefixLoad(PrefixFields, Counts):
    """The requests for the keys with a prefix."""


class ClientLoad(BusyClient, Counts):
    """The requests of a client."""


class Watcher(BusyKey, BusyClient):
    """A watcher that is behind."""

    member: str
    behind_seconds: float
    behind_revisions: int


class Rankings[Row](TypedDict):
    """The busiest first."""

    by_requests: list[Row]
    by_bytes: list[Row]


class LoadTables(TypedDict):
    """The totals and the rankings."""

    total: Counts | None
    """Needs the permission to see the state, like ``clients``."""
    keys: Rankings[KeyLoad]
    prefixes: Rankings[PrefixLoad]
    clients: Rankings[ClientLoad] | None
    watchers: list[Watcher]
    """The watchers that are behind."""


class _Coverage(TypedDict):
    seconds: float
    """The period that the counts cover."""
    exact: bool
    """False if the counts are estimates from samples."""
    restricted: bool
    """Whether the caller may not read all of these keys."""
    members: list[str]
    """The members whose load is included."""
    missing: Missing


class Load(_Coverage, LoadTables):
    """The recent load of all members."""
