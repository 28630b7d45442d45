"""Who holds which lock, read from ``/locks``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.client.entries import bytes_of, seconds_left_in

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping


class Place(NamedTuple):
    """Somebody who holds a lock, or waits for it.

    ``who`` is what he says of himself, None if that is long; ``seconds_left`` is for how long his
    session lasts if it is not used again.
    """

    lock: bytes
    holds: bool
    who: bytes | None
    token: int
    seconds_left: float
    key: bytes


class LockPage(NamedTuple):
    """The places in the lines of some locks, lock by lock; more of those may follow."""

    places: tuple[Place, ...]
    has_more: bool = False


def locks_in(told: Mapping[str, Any]) -> LockPage:
    """Read an answer; raises KeyError, TypeError, ValueError."""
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
