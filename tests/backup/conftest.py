"""Many of these tests open data directories."""

from tests.storage.conftest import _small_cache  # noqa: F401 - a fixture
