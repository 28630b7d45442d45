"""Collects the points in history from a subcommand's options."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from anchor.cli.config.options import Option
    from anchor.cli.parse.sources import Sources
    from anchor.client.history.points import Point

_DATE, _TIME = r"[0-9]{4}-[0-9]{2}-[0-9]{2}", r"[0-9]{1,2}:[0-9]{2}"


def points_in(sources: Sources, options: Iterable[Option]) -> dict[str, Point]:
    """Return the valid points that were given, by the name of their option."""
    names = (option.name for option in options if option.metavar == "POINT")
    return {name: point for name in names if (point := sources.get(name)) is not None}


def point_notes(sources: Sources, options: Iterable[Option]) -> tuple[str, ...]:
    """Return a line for standard error about each time that was given without a zone."""
    points = points_in(sources, options).items()
    return tuple(
        f"{sources.label(name)} is read as {each.note}" for name, each in points if each.note
    )


def unquoted_times(arguments: Sequence[str], options: Iterable[Option]) -> list[str]:
    """Return an error for each ``--at 2026-03-01 09:30``, whose time would become an operand."""
    flags = {option.flag for option in options if option.metavar == "POINT"}
    words = [word for each in arguments for word in each.split("=", 1)]
    return [
        f"{flag}: a time with a space needs quotes: {flag} '{date} {time}'"
        for flag, date, time in zip(words, words[1:], words[2:], strict=False)
        if flag in flags and re.fullmatch(_DATE, date) and re.match(_TIME, time)
    ]
