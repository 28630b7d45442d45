"""Fetches ``promtool``, which validates metrics, alert rules and queries."""

from __future__ import annotations

from tests.debian import wanted


def promtool() -> str:
    """Return the path of the program."""
    return str(wanted("trixie", "promtool") / "usr/bin/promtool")
