"""Parses ``/status`` and ``/events`` leniently.

A node of another version may omit a field or give it another type. Such a field is unknown.
"""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Mapping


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

    used_bytes: int | None = None
    free_bytes: int | None = None
    reserve_bytes: int | None = None
    quota_bytes: int | None = None
    is_full: bool = False
    is_over_quota: bool = False


@dataclass(frozen=True, slots=True)
class Peer:
    """Another member, as the reporting node sees it."""

    id: str
    role: str
    is_connected: bool | None = None
    match_index: int | None = None
    last_contact_ms: float | None = None
    round_trip_ms: float | None = None
    address: str = ""
    http_address: str = ""


@dataclass(frozen=True, slots=True)
class Status:
    """One response of ``/status``."""

    node_id: str
    cluster_id: str
    role: str
    term: int
    leader_id: str | None
    peers: tuple[Peer, ...]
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
    wrong_cluster: str = ""
    """Why the node seems to belong to another cluster; empty if it does not."""

    def peer(self, member_id: str) -> Peer | None:
        """Return this node's view of another member."""
        return next((peer for peer in self.peers if peer.id == member_id), None)


@dataclass(frozen=True, slots=True)
class Event:
    """One entry of a node's event log."""

    number: int
    time: dt.datetime | None
    kind: str
    message: str
    node_id: str
    is_echo: bool = False
    """Whether it only repeats another node's event, by naming the leader that this one follows."""


def parse_status(response: Mapping[str, Any]) -> Status:
    """Parse a response of ``/status``."""
    fields = _Fields(response)
    return Status(
        node_id=fields.text("node_id"),
        cluster_id=fields.text("cluster_id"),
        role=fields.text("role"),
        term=fields.integer("term") or 0,
        leader_id=fields.text("leader_id") or None,
        peers=tuple(_peer(_Fields(peer)) for peer in fields.objects("peers")),
        address=fields.text("address"),
        http_address=fields.text("http_address"),
        commit_index=fields.integer("commit_index"),
        applied_index=fields.integer("applied_index"),
        last_log_index=fields.integer("last_log_index"),
        first_log_index=fields.integer("first_log_index"),
        snapshot_index=fields.integer("snapshot_index"),
        snapshot_time=_time(fields.text("snapshot_time")),
        sessions=fields.integer("sessions"),
        uptime_seconds=fields.number("uptime_seconds"),
        version=fields.text("version"),
        protocol_version=fields.integer("protocol_version"),
        disk=_disk(fields.nested("disk")),
        requests=_requests(fields.nested("requests")),
        certificate_days_left=fields.number("certificate_days_left"),
        wrong_cluster=fields.text("wrong_cluster"),
    )


def parse_events(response: Mapping[str, Any], since: int) -> tuple[tuple[Event, ...], int]:
    """Parse a response of ``/events`` into its events and the next value of ``since``."""
    fields = _Fields(response)
    next_number = fields.integer("next")
    events = tuple(parse_event(event, "") for event in fields.objects("events"))
    return events, since if next_number is None else next_number


def parse_event(event: Mapping[str, Any], node_id: str) -> Event:
    """Parse one event."""
    fields = _Fields(event)
    return Event(
        number=fields.integer("number") or 0,
        time=_time(fields.text("time")),
        kind=fields.text("kind"),
        message=fields.text("message"),
        node_id=node_id,
        is_echo=fields.text("role") == "follower" and bool(fields.text("leader_id")),
    )


class _Fields:
    """Typed access to a JSON object. A missing or mistyped field is None or empty."""

    def __init__(self, fields: Mapping[str, Any]) -> None:
        self._fields = fields

    def text(self, name: str) -> str:
        value = self._fields.get(name)
        return value if isinstance(value, str) else ""

    def number(self, name: str) -> float | None:
        value = self._fields.get(name)
        return value if isinstance(value, int | float) and not isinstance(value, bool) else None

    def integer(self, name: str) -> int | None:
        value = self._fields.get(name)
        return value if isinstance(value, int) and not isinstance(value, bool) else None

    def boolean(self, name: str) -> bool | None:
        value = self._fields.get(name)
        return value if isinstance(value, bool) else None

    def nested(self, name: str) -> _Fields:
        value = self._fields.get(name)
        return _Fields(value if isinstance(value, dict) else {})

    def objects(self, name: str) -> list[Mapping[str, Any]]:
        value = self._fields.get(name)
        return [item for item in value if isinstance(item, dict)] if isinstance(value, list) else []


def _peer(fields: _Fields) -> Peer:
    return Peer(
        id=fields.text("id"),
        role=fields.text("role"),
        is_connected=fields.boolean("connected"),
        match_index=fields.integer("match_index"),
        last_contact_ms=fields.number("last_contact_ms"),
        round_trip_ms=fields.number("round_trip_ms"),
        address=fields.text("address"),
        http_address=fields.text("http_address"),
    )


def _disk(fields: _Fields) -> Disk:
    return Disk(
        used_bytes=fields.integer("used_bytes"),
        free_bytes=fields.integer("free_bytes"),
        reserve_bytes=fields.integer("reserve_bytes"),
        quota_bytes=fields.integer("quota_bytes"),
        is_full=bool(fields.boolean("full")),
        is_over_quota=bool(fields.boolean("over_quota")),
    )


def _requests(fields: _Fields) -> Requests:
    return Requests(
        writes=fields.integer("writes"),
        reads=fields.integer("reads"),
        write=_latency(fields.nested("write_ms")),
        read=_latency(fields.nested("read_ms")),
    )


def _latency(fields: _Fields) -> Latency:
    return Latency(fields.number("p50"), fields.number("p99"))


def _time(text: str) -> dt.datetime | None:
    try:
        time = dt.datetime.fromisoformat(text)
    except ValueError:
        return None
    return time if time.tzinfo else time.replace(tzinfo=dt.UTC)
