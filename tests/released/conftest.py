"""Fixtures that run each test against every release, unless the test selects some."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, cast

import pytest

from tests.released.versions import RELEASED, NoHistoryError, Released, sources_of

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture(params=RELEASED, ids=str)
def released(request: pytest.FixtureRequest) -> Released:
    """The release under test."""
    return cast("Released", request.param)


@pytest.fixture
def sources(released: Released) -> Path:
    """The directory that holds the release's source code."""
    try:
        return sources_of(released.commit)
    except NoHistoryError as error:
        if os.environ.get("CI") == "true":
            pytest.fail(str(error), pytrace=False)
        pytest.skip(str(error))
