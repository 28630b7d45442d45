"""Selects the tests that must cover every branch of the pure packages.

These tests run in a separate pytest process, so that code with greenlets is never traced.
"""

from functools import lru_cache
from pathlib import Path

PURE_PACKAGES = ("raft", "fsm")
_UNTRACED = {"test_simulation.py"}  # random runs, which tracing makes three times slower
_TESTS = Path(__file__).parents[2]


@lru_cache(maxsize=1)  # a file's tests are collected together
def is_traced(path: Path) -> bool:
    """Return whether a file's tests, except those that use Hypothesis, run under coverage."""
    return (
        any(path.is_relative_to(_TESTS / name) for name in PURE_PACKAGES)
        and path.name not in _UNTRACED
    )
