"""Converts the arguments that name a point in history (:mod:`anchor.conventions.points`)."""

from __future__ import annotations

from datetime import datetime, timedelta

from anchor.client.http.arguments import to_revision, wrong_type
from anchor.conventions.points import MAX_LENGTH, Point, point_of

type PointLike = int | str | datetime | timedelta | Point


def to_point(value: object, name: str) -> Point:
    """Convert the argument ``name`` of a client's method. Raises TypeError or ValueError."""
    if isinstance(value, Point):
        return value
    if not isinstance(value, str | datetime | timedelta):
        if not hasattr(value, "__index__") and not hasattr(value, "revision"):
            accepted = "a revision (int), an age (timedelta), a datetime or a str"
            raise wrong_type(value, name, accepted)
        value = to_revision(value, name)
    try:
        return point_of(value)
    except ValueError as error:
        raise ValueError(f"{name}={str(value)[:MAX_LENGTH]!r}: {error}") from None
