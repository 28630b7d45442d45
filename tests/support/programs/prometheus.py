"""Fetches ``promtool``, which validates metrics, alert rules and queries."""

from __future__ import annotations

from tests.support.programs.debian import require_packages


def promtool() -> str:
    """Return the path of the program."""
    return str(require_packages("trixie", "promtool") / "usr/bin/promtool")
