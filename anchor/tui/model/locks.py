"""Parses the response of ``/locks``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.client.entries import bytes_of, seconds_left_in

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping


class Place(NamedTuple):
    """The holder of a lock, or one of its waiters.

    ``label`` is the value that the client stored, or None if it is long. ``token`` is the fencing
    token. ``seconds_left`` is the time until its session expires unless it is renewed.
    """

    lock: bytes
    holds: bool
    who: bytes | None
    token: int
    seconds_left: float
    key: bytes


class LockPage(NamedTuple):
    """The queue entries of some locks, grouped by lock."""

    places: tuple[Place, ...]
    has_more: bool = False


def locks_in(told: Mapping[str, Any]) -> LockPage:
    """Parse a response; raises KeyError, TypeError or ValueError."""
    places = (place for lock in told["locks"] for place in _line_of(lock))
    return LockPage(tuple(places), told["next"] is not None)


def _line_of(lock: Mapping[str, Any]) -> Iterator[Place]:
    name = bytes_of(lock["name"], lock["name_encoding"])
    for place in (lock["holder"], *lock["waiting"]):
        value = place["value"]
        yield Place(
            lock=name,
            holds=place is lock["holder"],
            who=None if value is None else bytes_of(value, place["encoding"]),
            token=int(place["token"]),
            seconds_left=seconds_left_in(place) or 0.0,
            key=bytes_of(place["key"], place["key_encoding"]),
        )
