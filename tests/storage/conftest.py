"""Fixtures for the tests that open many data directories."""

from __future__ import annotations

import pytest

from anchor.storage.state import database


@pytest.fixture(autouse=True)
def _small_cache(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Size the block cache as on a small machine: each open zeroes its table of up to 16 MiB."""
    if "cache" not in request.node.nodeid:
        monkeypatch.setattr(database, "_MAX_BYTES", 64 << 20)
