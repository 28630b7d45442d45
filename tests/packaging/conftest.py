"""Fixtures for the tests of the built file."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.support.packaging.built_file import (
    plain,
    plain_cache,
    pyz,
    pyz_cache,
    standalone,
    standalone_cache,
)

__all__ = ["plain", "plain_cache", "pyz", "pyz_cache", "standalone", "standalone_cache"]


@pytest.fixture
def bare_environment(tmp_path: Path) -> dict[str, str]:
    """An environment in which an empty ``TMPDIR`` is the only cache directory."""
    temporary = tmp_path / "temporary"
    temporary.mkdir()
    return {"PATH": os.environ["PATH"], "TMPDIR": str(temporary)}
