"""Parses ``/status`` and ``/events`` leniently.

A node of another version may omit a field or give it another type. Such a field is unknown.
"""

from __future__ import annotations

import datetime as dt
import functools
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, get_args, get_origin, get_type_hints

from anchor.conventions.quorum import WitnessStatus, parse_witness

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_field_types: Callable[[type], dict[str, Any]] = functools.cache(get_type_hints)

# The JSON names of the fields whose Python names differ.
_JSON_NAMES = {
    "p50_ms": "p50", "p99_ms": "p99", "write": "write_ms", "read": "read_ms", "is_full": "full",
    "is_over_quota": "over_quota", "is_connected": "connected",
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class Latency:
    """Recent request latencies."""

    p50_ms: float | None = None
    p99_ms: float | None = None


@dataclass(frozen=True, slots=True)
class Requests:
    """A node's request counts since it started, and its recent latencies."""

    writes: int | None = None
    reads: int | None = None
    write: Latency = Latency()
    read: Latency = Latency()


@dataclass(frozen=True, slots=True)
class Disk:
    """A node's disk usage and limits."""

    directory_bytes: int | None = None
    used_bytes: int | None = None
    free_bytes: int | None = None
    reserve_bytes: int | None = None
    quota_bytes: int | None = None
    is_full: bool = False
    is_over_quota: bool = False


@dataclass(frozen=True, slots=True)
class Peer:
    """Another member, as the reporting node sees it."""

    id: str = ""
    role: str = ""
    is_connected: bool | None = None
    match_index: int | None = None
    last_contact_ms: float | None = None
    round_trip_ms: float | None = None
    address: str = ""
    http_address: str = ""


@dataclass(frozen=True, slots=True)
class Status:
    """One response of ``/status``."""

    node_id: str = ""
    cluster_id: str = ""
    role: str = ""
    term: int = 0
    leader_id: str | None = None
    peers: tuple[Peer, ...] = ()
    address: str = ""
    http_address: str = ""
    commit_index: int | None = None
    applied_index: int | None = None
    last_log_index: int | None = None
    first_log_index: int | None = None
    snapshot_index: int | None = None
    snapshot_time: dt.datetime | None = None
    sessions: int | None = None
    uptime_seconds: float | None = None
    version: str = ""
    protocol_version: int | None = None
    disk: Disk = Disk()
    requests: Requests = Requests()
    certificate_days_left: float | None = None
    witness: WitnessStatus | None = None
    commit_stall: str = ""
    wrong_cluster: str = ""
    """Why the node seems to belong to another cluster; empty if it does not."""

    def peer(self, member_id: str) -> Peer | None:
        """Return this node's view of another member."""
        return next((peer for peer in self.peers if peer.id == member_id), None)


@dataclass(frozen=True, slots=True)
class Event:
    """One entry of a node's event log."""

    number: int = 0
    time: dt.datetime | None = None
    kind: str = ""
    message: str = ""
    node_id: str = ""
    role: str = ""
    leader_id: str = ""

    @property
    def is_follower_report(self) -> bool:
        """Whether a follower reports its leader, which duplicates the leader's own event."""
        return self.role == "follower" and bool(self.leader_id)


def parse_status(response: Mapping[str, Any]) -> Status:
    """Parse a response of ``/status``."""
    return _build(Status, response)


def parse_events(response: Mapping[str, Any], since: int) -> tuple[tuple[Event, ...], int]:
    """Parse a response of ``/events`` into its events and the next value of ``since``."""
    next_number = _convert(int, response.get("next"))
    events = _convert(tuple[Event, ...], response.get("events"))
    return events, since if next_number is None else next_number


def _build[T](cls: type[T], document: Mapping[str, Any]) -> T:
    """Create one of the classes above. Missing and mistyped fields keep their defaults."""
    values = {
        name: _convert(hint, document.get(_JSON_NAMES.get(name, name)))
        for name, hint in _field_types(cls).items()
    }
    return cls(**{name: value for name, value in values.items() if value is not None})


def _convert(hint: Any, value: Any) -> Any:  # noqa: ANN401 - the type depends on the hint
    """Return a JSON value as the hinted type, or None if it has another type."""
    kind, *_ = get_args(hint) or (hint,)
    if get_origin(hint) is tuple:
        items = value if isinstance(value, list) else []
        return tuple(_build(kind, item) for item in items if isinstance(item, dict))
    if kind in {Disk, Requests, Latency}:
        return _build(kind, value) if isinstance(value, dict) else None
    if kind is WitnessStatus:
        return parse_witness(value)
    if kind is dt.datetime:
        return _time(value) if isinstance(value, str) else None
    return value if type(value) is kind or (kind is float and type(value) is int) else None


def _time(text: str) -> dt.datetime | None:
    try:
        time = dt.datetime.fromisoformat(text)
    except ValueError:
        return None
    return time if time.tzinfo else time.replace(tzinfo=dt.UTC)
