"""Formats counts and lists for messages."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable


def counted(count: int, singular: str, plural: str = "") -> str:
    """Return ``1 key`` or ``2 keys``. Pass ``plural`` unless it only adds an "s".

    Both forms may include a verb: ``counted(count, "key is", "keys are")``.
    """
    return f"{count} {singular if count == 1 else plural or singular + 's'}"


def joined(parts: Iterable[str]) -> str:
    """Return ``a``, ``a and b`` or ``a, b and c``. There must be at least one part."""
    *others, last = parts
    return f"{', '.join(others)} and {last}" if others else last
