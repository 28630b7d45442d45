"""Fixtures for the tests that open many data directories."""

import pytest


@pytest.fixture(autouse=True)
def _use_small_cache(small_cache):
    """Request that fixture for each test."""
