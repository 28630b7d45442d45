"""Formats counts for messages."""

from __future__ import annotations


def counted(count: int, singular: str, plural: str = "") -> str:
    """Return ``1 key`` or ``2 keys``. Pass ``plural`` unless it only adds an "s".

    Both forms may include a verb: ``counted(count, "key is", "keys are")``.
    """
    return f"{count} {singular if count == 1 else plural or singular + 's'}"
