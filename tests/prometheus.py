"""Prometheus's own judge of metrics, alerts and queries."""

from __future__ import annotations

from tests.debian import wanted


def promtool() -> str:
    """Return the program."""
    return str(wanted("trixie", "promtool") / "usr/bin/promtool")
