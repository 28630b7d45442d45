"""The one syntax for durations, in flags, requests, schedules and the ages of points in history."""

from __future__ import annotations

import re
from decimal import Decimal

UNITS = {
    1: "ms",
    1000: "s sec secs second seconds",
    60_000: "m min mins minute minutes",
    3_600_000: "h hr hrs hour hours",
    86_400_000: "d day days",
    604_800_000: "w week weeks",
}
"""The names of each unit by its milliseconds, the shortest first."""

_UNIT_MS = {name: unit_ms for unit_ms, names in UNITS.items() for name in names.split()}
_NUMBER = r"[0-9]{1,15}(?:\.[0-9]{0,9})?"
_PART = rf"({_NUMBER}) ?({'|'.join(sorted(_UNIT_MS, key=len, reverse=True))}) ?"

PATTERN = rf"{_NUMBER}|(?:{_PART}){{1,6}}"
"""A number, or numbers with units."""


def parse_milliseconds(text: str, default_unit_ms: int | None = None) -> Decimal | None:
    """Parse ``1.5s``, ``1d`` or ``1h30m``. Return None if the text is no duration.

    A number without a unit is one only if there is a default.
    """
    if not re.fullmatch(PATTERN, text):
        return None
    if parts := re.findall(_PART, text):
        return sum((Decimal(number) * _UNIT_MS[unit] for number, unit in parts), Decimal())
    return None if default_unit_ms is None else Decimal(text) * default_unit_ms
