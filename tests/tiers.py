"""A pytest plugin that splits the tests into two tiers, and lets CI reject skipped tests.

The default tier needs only the packages from PyPI and an ordinary user. A test belongs to the
system tier if it is slow, or if it needs root, a compiler or a third-party program. Such a test has
the marker ``system`` or lies in one of ``SYSTEM_DIRECTORIES``.

With ``CI`` set in the environment, a skipped test fails. The exception is a test that cannot apply
to the machine because of its kernel or hardware; its reason starts with ``UNSUPPORTED``.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, TypeVar

import pytest

if TYPE_CHECKING:
    from collections.abc import Generator
    from pathlib import Path

SYSTEM_DIRECTORIES = (
    "tests/benchmarks",
    "tests/console",
    "tests/etcd/control_plane",
    "tests/etcd/patroni",
    "tests/fuzzing",
    "tests/kubernetes",
    "tests/mutants",
    "tests/packaging",
    "tests/released",
    "tests/soak",
    "tests/tla",
)
UNSUPPORTED = "unsupported on this machine: "

Report = TypeVar("Report", pytest.TestReport, pytest.CollectReport)

_in_default_tier = False


def require_system_tier(what: str) -> None:
    """Fail the running test if it belongs to the default tier, which may not use ``what``."""
    if _in_default_tier:
        pytest.fail(f"this test needs {what}; give it the marker `system`")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=("default", "system"), help="run only this tier")


def _in_system_directory(path: Path, config: pytest.Config) -> bool:
    return any(path.is_relative_to(config.rootpath / name) for name in SYSTEM_DIRECTORIES)


def _is_system(item: pytest.Item) -> bool:
    return bool(item.get_closest_marker("system")) or _in_system_directory(item.path, item.config)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Save the default tier the time of importing the system directories."""
    if config.getoption("tier") == "default" and _in_system_directory(collection_path, config):
        return True
    return None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if tier := config.getoption("tier"):
        items[:] = [item for item in items if _is_system(item) == (tier == "system")]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    global _in_default_tier  # noqa: PLW0603 - helper functions have no access to the test
    _in_default_tier = not _is_system(item)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    return _fail_if_skipped_in_ci((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    return _fail_if_skipped_in_ci((yield))


def _fail_if_skipped_in_ci(report: Report) -> Report:
    if "CI" in os.environ and report.skipped and isinstance(report.longrepr, tuple):
        _, _, reason = report.longrepr
        if UNSUPPORTED not in reason:
            report.outcome, report.longrepr = "failed", f"CI may not skip this test. {reason}"
    return report
