"""Each test runs for all released versions, unless it names some."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, cast

import pytest

from tests.released.versions import RELEASED, NoHistoryError, Released, sources_of

if TYPE_CHECKING:
    from pathlib import Path

only_oldest = pytest.mark.parametrize("released", RELEASED[:1], ids=str)
"""Marks a test of something that only the oldest release lacks."""


@pytest.fixture(params=RELEASED, ids=str)
def released(request: pytest.FixtureRequest) -> Released:
    """One of them."""
    return cast("Released", request.param)


@pytest.fixture
def sources(released: Released) -> Path:
    """Where its code lies."""
    try:
        return sources_of(released.commit)
    except NoHistoryError as error:
        if os.environ.get("CI") == "true":
            pytest.fail(str(error), pytrace=False)
        pytest.skip(str(error))
