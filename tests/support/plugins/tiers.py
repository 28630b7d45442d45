"""A pytest plugin that splits the tests into three tiers, and lets CI reject skipped tests.

``default``   starts no process, and needs only the packages of ``.build/tests.txt``
``system``    starts processes, is slow, or needs root or other programs; CI runs it
``extended``  takes too long for CI; ``python3 -m tests --all`` runs it

A test is in the tier that ``PATHS`` gives it, unless its marker ``system`` or ``extended`` names a
later one. A run of one tier does not import a file whose path or ``pytestmark`` puts it in a later
tier. ``tests/released/conftest.py`` gives the marker ``extended`` to the cases of most releases.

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
from pathlib import Path
from typing import TypeVar

import pytest

TIERS = DEFAULT, SYSTEM, EXTENDED = "default", "system", "extended"
ALL = "all"
PATHS = {  # the longest path that matches decides
    "tests": DEFAULT,
    "tests/api/openapi/test_real_node.py": EXTENDED,
    "tests/benchmarks": EXTENDED,
    "tests/cluster": SYSTEM,
    "tests/console": EXTENDED,
    "tests/console/keys/test_drafts.py": SYSTEM,
    "tests/console/keys/test_review.py": SYSTEM,
    "tests/console/keys/test_settings_story.py": SYSTEM,
    "tests/console/people/test_story.py": SYSTEM,
    "tests/console/test_access_effect.py": SYSTEM,
    "tests/console/test_buttons_access.py": SYSTEM,
    "tests/console/test_buttons_editors.py": SYSTEM,
    "tests/console/test_buttons_history.py": SYSTEM,
    "tests/console/test_jobs.py": SYSTEM,
    "tests/console/test_rollout_stories.py": SYSTEM,
    "tests/console/test_services.py": SYSTEM,
    "tests/console/test_serving.py": SYSTEM,
    "tests/console/test_shared_rules.py": SYSTEM,
    "tests/console/test_views.py": SYSTEM,
    "tests/agent/discovery/test_proxies.py": SYSTEM,
    "tests/agent/discovery/test_readers.py": EXTENDED,
    "tests/agent/discovery/test_recipes.py": EXTENDED,
    "tests/etcd/control_plane": EXTENDED,
    "tests/etcd/control_plane/test_checks.py": SYSTEM,
    "tests/etcd/control_plane/test_faults.py": SYSTEM,
    "tests/etcd/patroni": EXTENDED,
    "tests/fuzzing": EXTENDED,
    "tests/fuzzing/test_fuzzing.py": SYSTEM,
    "tests/kubernetes": EXTENDED,
    "tests/kubernetes/test_chart.py": SYSTEM,
    "tests/kubernetes/test_members_job.py": SYSTEM,
    "tests/kubernetes/test_recipes.py": SYSTEM,
    "tests/kubernetes/test_restore_script.py": SYSTEM,
    "tests/kubernetes/test_security.py": SYSTEM,
    "tests/kubernetes/test_stored_values.py": SYSTEM,
    "tests/mutants/test_mutants.py": EXTENDED,
    "tests/packaging": EXTENDED,
    "tests/packaging/test_bare_host.py": SYSTEM,
    "tests/packaging/test_any_python.py": SYSTEM,
    "tests/packaging/test_host_changes.py": SYSTEM,
    "tests/packaging/test_lock_files.py": SYSTEM,
    "tests/packaging/test_newest_client.py": SYSTEM,
    "tests/packaging/test_production.py": SYSTEM,
    "tests/packaging/test_rolling_upgrade.py": SYSTEM,
    "tests/packaging/test_service.py": SYSTEM,
    "tests/packaging/test_service_recovery.py": SYSTEM,
    "tests/packaging/test_standalone.py": SYSTEM,
    "tests/released": SYSTEM,
    "tests/soak": SYSTEM,
    "tests/soak/heavy": EXTENDED,
    "tests/soak/witness": EXTENDED,
    "tests/tla": EXTENDED,
}
UNSUPPORTED = "unsupported on this machine: "

Report = TypeVar("Report", pytest.TestReport, pytest.CollectReport)

_MAY_START_PROCESSES = "tests/test_three_nodes.py"
_MARKED_BY_CONFTEST = "tests/released"  # any of its files may have extended cases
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


def _rank_of_path(path: Path, config: pytest.Config) -> int:
    names = (os.path.relpath(each, config.rootpath) for each in (path, *path.parents))
    return TIERS.index(next((PATHS[name] for name in names if name in PATHS), DEFAULT))


def _tier_of(item: pytest.Item, path_rank: int) -> str:
    marked = (TIERS.index(mark.name) for mark in item.iter_markers() if mark.name in TIERS)
    return TIERS[max([path_rank, *marked])]


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Skip what belongs to other tiers. Its imports take time, and may not be installed."""
    if (tier := config.getoption("tier")) == ALL:
        return None
    ranks = [_rank_of_path(collection_path, config)]
    if collection_path.is_dir():
        below = (n for n in PATHS if (config.rootpath / n).is_relative_to(collection_path))
        rank = min([*ranks, *(TIERS.index(PATHS[name]) for name in below)])
        return rank > TIERS.index(tier) or None
    if not collection_path.match("test_*.py"):
        return None
    if tier == EXTENDED and collection_path.is_relative_to(config.rootpath / _MARKED_BY_CONFTEST):
        return None
    source = collection_path.read_text(encoding="utf-8")
    markers = "".join(_MODULE_MARKERS.findall(source))
    rank = max([*ranks, *(TIERS.index(name) for name in TIERS if f"mark.{name}" in markers)])
    has_marked_tests = rank < TIERS.index(tier) and f"mark.{tier}" in source
    return None if TIERS[rank] == tier or has_marked_tests else True


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if (tier := config.getoption("tier")) != ALL:
        ranks = {path: _rank_of_path(path, config) for path in {item.path for item in items}}
        items[:] = [item for item in items if _tier_of(item, ranks[item.path]) == tier]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    global _in_default_tier  # noqa: PLW0603 - helper functions have no access to the test
    _in_default_tier = _tier_of(item, _rank_of_path(item.path, item.config)) == DEFAULT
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


def _fail_if_skipped_in_ci(report: Report) -> Report:
    if "CI" in os.environ and report.skipped and isinstance(report.longrepr, tuple):
        _, _, reason = report.longrepr
        if UNSUPPORTED not in reason:
            report.outcome, report.longrepr = "failed", f"CI may not skip this test. {reason}"
    return report
