"""Skips the tests that need gevent's monkey-patching, unless the process is patched."""

from __future__ import annotations

from pathlib import Path

import pytest
from gevent import monkey

ON_GEVENT = [
    "test_ballots.py",
    "test_connecting.py",
    "test_encryption.py",
    "test_exchange.py",
    "test_failures.py",
    "test_hostile.py",
    "test_lifecycle.py",
    "test_moved_names.py",
    "test_outbox.py",
    "test_rpc.py",
    "test_slow_links.py",
    "test_snapshots.py",
    "test_storm.py",
]
# test_under_gevent.py runs these in patched subprocesses.
collect_ignore = [] if monkey.is_module_patched("socket") else ON_GEVENT


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Fail if such a test was selected by name: without gevent it would hang."""
    for path in {item.path for item in items}:
        if path.parent == Path(__file__).parent and path.name in collect_ignore:
            relative_path = path.relative_to(path.parents[2])
            raise pytest.UsageError(
                f"runs on gevent only: python -m tests.transport.patched {relative_path}"
            )
