"""Settings and hooks for all tests."""

from __future__ import annotations

import gc
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Generator
from importlib.util import find_spec
from pathlib import Path

import pytest
from hypothesis import is_hypothesis_test, settings

from anchor.system import gc_tuning
from tests.support.plugins.branch_coverage import is_traced
from tests.support.plugins.order import long_tests_first
from tests.support.scale import scaled

_HAS_SERVER = find_spec("rocksdict") is not None  # see packaging/test_newest_client.py
if _HAS_SERVER:
    from anchor.api.auth.audit import AuditLog
    from anchor.node.recorders.slow_requests import SlowLog

pytest_plugins = [
    "tests.support.plugins.tiers",
    "tests.support.plugins.shards",
    "tests.support.plugins.seeds",
    "tests.support.plugins.cpu_times",
    "tests.support.plugins.early_failures",
    "tests.support.plugins.memory_files",
    "tests.support.cluster.forking",
    "tests.support.programs.seaweedfs",
    "tests.support.programs.mock_s3",
]

# A busy machine must not fail a test. A failure prints the data that reproduces it.
# In CI, Hypothesis would derandomize by default, and so ignore TEST_SEED.
settings.register_profile(
    "anchor", max_examples=scaled(100), deadline=None, print_blob=True, derandomize=False
)
settings.load_profile("anchor")

# A shell makes background jobs ignore SIGINT, and nohup ignores SIGHUP. Every process that the
# tests start would inherit that.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)
if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
    signal.signal(signal.SIGHUP, signal.SIG_DFL)

# Containers often disable the bytecode cache. Each of the thousands of processes that the tests
# start would then compile everything that it imports.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

# The tests must neither use nor overwrite the developer's own certificates and tokens.
_configuration = tempfile.TemporaryDirectory(prefix="anchor-tests-")
os.environ["XDG_CONFIG_HOME"] = _configuration.name


@pytest.fixture
def long_discovery_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a client wait for the member list, which a busy machine could make it postpone.

    This also delays its failover from a paused node, but not from a killed one.
    """
    monkeypatch.setattr("anchor.client.core.retry.DISCOVERY_TIMEOUT_SECONDS", 60.0)


@pytest.fixture(autouse=_HAS_SERVER)
def _no_late_summaries() -> Generator[None]:
    """Keep the timers that a test has started from writing into the log of a later test."""
    has_ended = False

    def until_the_end(summarize):
        return lambda log: None if has_ended else summarize(log)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(AuditLog, "_log_summary", until_the_end(AuditLog._log_summary))
        patch.setattr(SlowLog, "_log_slowest", until_the_end(SlowLog._log_slowest))
        yield
    has_ended = True


@pytest.fixture(autouse=_HAS_SERVER)
def _own_internal_errors() -> None:
    """Keep the errors of earlier tests from suppressing a traceback, or from alarming doctor."""
    from anchor.event_loop import internal_errors  # noqa: PLC0415 - needs the server

    internal_errors.error_log = internal_errors.ErrorLog()


@pytest.fixture(scope="module", autouse=True)
def _own_umask() -> Generator[None]:
    """Restore the umask, which nodes and some commands set when they run in this process."""
    before = os.umask(0o022)
    yield
    os.umask(before)


@pytest.fixture(scope="module", autouse=True)
def _own_configuration() -> Generator[None]:
    """Keep a module's variables and default certificates from the clients of later modules.

    A command line that runs in this process exports its client settings, and ``secure new`` stores
    default certificates.
    """
    before = dict(os.environ)
    yield
    for name in os.environ.keys() - before.keys():
        if name.startswith("ANCHOR_"):
            del os.environ[name]
    shutil.rmtree(Path(_configuration.name, "anchor"), ignore_errors=True)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exclude the million long-lived objects of test collection from garbage collection."""
    gc_tuning.raise_threshold()
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark the tests that run under coverage."""
    if is_traced(item.path) and not is_hypothesis_test(getattr(item, "obj", None)):
        item.add_marker("traced")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Start each worker with long tests."""
    workers = getattr(config, "workerinput", {}).get("workercount", 0)
    if workers:
        items[:] = long_tests_first(items, _is_long, workers, lambda item: item.path)


def _is_long(item: pytest.Item) -> bool:
    return item.get_closest_marker("long") is not None
