"""Parses ``/status`` and ``/events`` leniently.

A foreign server may omit a field or give it another type. Such a field becomes null or empty.
"""

from __future__ import annotations

import datetime as dt
import functools
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Union, get_args, get_origin, get_type_hints, is_typeddict

from anchor.documents.status import Status

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.documents.status import Peer

_field_types: Callable[[type], dict[str, Any]] = functools.cache(get_type_hints)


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


def parse_status(response: Mapping[str, object]) -> Status:
    """Return a response of ``/status`` in which each field has its declared type."""
    status: Status = _conform(Status, response)
    return status


def peer_of(status: Status, member_id: str | None) -> Peer | None:
    """Return a node's view of another member."""
    return next((peer for peer in status["peers"] if peer["id"] == member_id), None)


def parse_events(response: Mapping[str, Any], since: int) -> tuple[tuple[Event, ...], int]:
    """Parse a response of ``/events`` into its events and the next value of ``since``."""
    events = map(_event, _conform(list[dict[str, object]], response.get("events")))
    return tuple(events), response["next"] if _fits(int, response.get("next")) else since


def _event(fields: Mapping[str, object]) -> Event:
    texts = ("kind", "message", "node_id", "role", "leader_id")
    return Event(
        _conform(int, fields.get("number")),
        parse_time(_conform(str, fields.get("time"))),
        **{name: _conform(str, fields.get(name)) for name in texts},
    )


def _conform(hint: Any, value: Any) -> Any:  # noqa: ANN401 - the type depends on the hint
    """Return a JSON value if it has the hinted type, and otherwise null or an empty value."""
    if get_origin(hint) is Union:
        hint, _none = get_args(hint)
        return _conform(hint, value) if _fits(hint, value) else None
    value = value if _fits(hint, value) else _json_type(hint)()
    if is_typeddict(hint):
        return {
            name: _conform(field, value.get(name))
            for name, field in _field_types(hint).items()
            if name in hint.__required_keys__ or _fits(field, value.get(name))
        }
    if get_origin(hint) is list:
        (item,) = get_args(hint)
        return [_conform(item, each) for each in value if _fits(item, each)]
    return value


def _fits(hint: object, value: object) -> bool:
    if get_origin(hint) is Union:
        return any(_fits(each, value) for each in get_args(hint))
    return type(value) is _json_type(hint) or (hint is float and type(value) is int)


def _json_type(hint: object) -> type:
    """Return the class of the hint's values. A ``Literal`` stands for any text."""
    kind = dict if is_typeddict(hint) else get_origin(hint) or hint
    return kind if isinstance(kind, type) else str


def parse_time(text: str) -> dt.datetime | None:
    """Return a time in ISO 8601, which is in UTC unless it has an offset, or None."""
    try:
        time = dt.datetime.fromisoformat(text)
    except ValueError:
        return None
    return time if time.tzinfo else time.replace(tzinfo=dt.UTC)
