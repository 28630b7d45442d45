"""Skips the tests that need gevent's monkey-patching, unless the process is patched."""

from __future__ import annotations

from pathlib import Path

import pytest
from gevent import monkey

from tests.transport.on_gevent import ON_GEVENT

# test_under_gevent.py runs these in patched subprocesses.
_IGNORED = [] if monkey.is_module_patched("socket") else ON_GEVENT
collect_ignore = [Path(__file__).parent / name for name in _IGNORED]


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Fail if such a test was selected by name: without gevent it would hang."""
    for path in {item.path for item in items}:
        if path in collect_ignore:
            relative_path = path.relative_to(Path(__file__).parents[2])
            raise pytest.UsageError(
                f"runs on gevent only: python -m tests.transport.patched {relative_path}"
            )
