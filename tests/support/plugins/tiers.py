"""A pytest plugin that splits the tests into three tiers, and lets CI reject skipped tests.

``default``   starts no process, and needs only the packages of ``.build/tests.txt``
``system``    starts processes, is slow, or needs root or other programs; CI runs it
``extended``  takes too long for CI; ``python3 -m tests --all`` runs it

A test is in the default tier, unless it or its module has the marker ``system`` or ``extended``.
The later one decides. A run of the default or the system tier does not import a file that has no
test of that tier, because its imports take time, and may not be installed.

Without ``--tier``, pytest runs the default tier, unless it is given ``-m`` or a path below
``tests``. Those select from all tiers.

With ``CI`` set in the environment, a test of the default tier fails if it starts a process, and a
skipped test fails. The exception is a test that cannot apply to the machine because of its kernel
or hardware; its reason starts with ``UNSUPPORTED``.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Generator
from functools import cache
from pathlib import Path

import pytest

TIERS = DEFAULT, SYSTEM, EXTENDED = "default", "system", "extended"
ALL = "all"
UNSUPPORTED = "unsupported on this machine: "


_MAY_START_PROCESSES = "tests/test_three_nodes.py"
_PROCESS_EVENTS = {"os.fork", "os.forkpty", "os.posix_spawn", "os.system", "subprocess.Popen"}
_MODULE_MARKERS = re.compile(r"^pytestmark = (\[[^\]]*|.*)", re.MULTILINE)

_in_default_tier = False
_process_starts: list[str] = []


def require_system_tier(what: str) -> None:
    """Fail the running test if it belongs to the default tier, which may not use ``what``."""
    if _in_default_tier:
        pytest.fail(f"this test needs {what}; give it the marker `system`")


def _record_process_start(event: str, _arguments: object) -> None:
    """Note an audit event if it starts a process. Raising here could be caught by the test."""
    if event in _PROCESS_EVENTS:
        _process_starts.append(event)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=(*TIERS, ALL), help="the tier to run")


def pytest_configure(config: pytest.Config) -> None:
    if config.option.tier is None:
        config.option.tier = ALL if config.option.markexpr or _selects_paths(config) else DEFAULT
    if "CI" in os.environ and config.getoption("tier") == DEFAULT:
        sys.addaudithook(_record_process_start)


def _selects_paths(config: pytest.Config) -> bool:
    """Return whether a path names a part of the suite. Editors pass ``.`` or ``tests``."""
    root = config.rootpath.resolve()
    paths = {(config.invocation_params.dir / each).resolve() for each in config.args}
    return not paths <= {root, root / "tests"}


def pytest_report_header(config: pytest.Config) -> str:
    return f"tier: {config.getoption('tier')} (--tier selects another)"


def _tier_of(item: pytest.Item) -> str:
    marked = (mark.name for mark in item.iter_markers() if mark.name in TIERS)
    return max(marked, key=TIERS.index, default=DEFAULT)


@cache
def _tiers_in(file: Path) -> set[str]:
    """Return the tiers that a file's markers can give its tests, without importing it."""
    source = file.read_text(encoding="utf-8")
    markers = "".join(_MODULE_MARKERS.findall(source)[:1])  # Later ones are inside strings.
    lowest = max((rank for rank, name in enumerate(TIERS) if f"mark.{name}" in markers), default=0)
    return {TIERS[lowest], *(name for name in TIERS[lowest:] if f"mark.{name}" in source)}


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Skip a file or directory without a test of the tier, and with it its ``conftest.py``."""
    if (tier := config.getoption("tier")) not in {DEFAULT, SYSTEM}:
        return None
    files = collection_path.rglob("test_*.py") if collection_path.is_dir() else [collection_path]
    has_tests = any(tier in _tiers_in(file) for file in files if file.match("test_*.py"))
    return None if has_tests else True


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    for item in items:
        if _tier_of(item) not in {*_tiers_in(item.path), EXTENDED}:  # that tier imports all files
            raise pytest.UsageError(
                f"a run of the {_tier_of(item)} tier would not import {item.nodeid}. Write its "
                "marker in that file, and let the first `pytestmark` there be the file's own"
            )
    if (tier := config.getoption("tier")) != ALL:
        items[:] = [item for item in items if _tier_of(item) == tier]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    global _in_default_tier  # noqa: PLW0603 - helper functions have no access to the test
    _in_default_tier = _tier_of(item) == DEFAULT
    _process_starts.clear()


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    is_checked = "CI" in os.environ and _in_default_tier and report.when == "call" and report.passed
    if is_checked and _process_starts and not item.nodeid.startswith(_MAY_START_PROCESSES):
        report.outcome = "failed"
        report.longrepr = "This test starts a process; give it the marker `system`."
    return _fail_if_skipped_in_ci(report)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    return _fail_if_skipped_in_ci((yield))


def _fail_if_skipped_in_ci[Report: (pytest.TestReport, pytest.CollectReport)](
    report: Report,
) -> Report:
    if "CI" in os.environ and report.skipped and isinstance(report.longrepr, tuple):
        _, _, reason = report.longrepr
        if UNSUPPORTED not in reason:
            report.outcome, report.longrepr = "failed", f"CI may not skip this test. {reason}"
    return report
