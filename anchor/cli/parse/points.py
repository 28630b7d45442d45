"""Collects the points in history from a subcommand's options."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.cli.config import value_types

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.cli.config.options import Option
    from anchor.cli.parse.sources import Sources
    from anchor.client.history.points import Point


def points_in(sources: Sources, options: Iterable[Option]) -> dict[str, Point]:
    """Return the valid points that were given, by the name of their option."""
    names = (option.name for option in options if option.parse is value_types.point)
    return {name: point for name in names if (point := sources.get(name)) is not None}


def point_notes(sources: Sources, options: Iterable[Option]) -> tuple[str, ...]:
    """Return a line for standard error about each time that was given without a zone."""
    points = points_in(sources, options).items()
    return tuple(
        f"{sources.label(name)} is read as {each.note}" for name, each in points if each.note
    )
