"""Fetches Prometheus, and ``promtool``, which validates metrics, alert rules and queries."""

from __future__ import annotations

from tests.support.programs.debian import require_packages


def prometheus() -> str:
    """Return the path of the server."""
    return str(require_packages("trixie", "prometheus") / "usr/bin/prometheus")


def promtool() -> str:
    """Return the path of the program."""
    return str(require_packages("trixie", "promtool") / "usr/bin/promtool")
