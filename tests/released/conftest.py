"""Fixtures that run each test against every release, unless the test selects some."""

from __future__ import annotations

from pathlib import Path
from typing import cast

import pytest

from tests.released.running import require_sources
from tests.released.versions import RELEASED, Released


@pytest.fixture(params=RELEASED, ids=str)
def released(request: pytest.FixtureRequest) -> Released:
    """The release under test."""
    return cast("Released", request.param)


@pytest.fixture
def sources(released: Released) -> Path:
    """The directory that holds the release's source code."""
    return require_sources(released)
