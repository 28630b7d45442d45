"""What holds for all tests."""

from __future__ import annotations

import gc
import os
import signal
import sys
import tempfile
from typing import TYPE_CHECKING

import pytest
from hypothesis import is_hypothesis_test, settings

from tests import detours, stages
from tests.order import long_ones_first
from tests.tracing import is_traced

if TYPE_CHECKING:
    from collections.abc import Generator

# A busy machine makes a test slow, never wrong; a failure prints what replays it.
settings.register_profile("anchor", deadline=None, print_blob=True)
settings.load_profile("anchor")

# A shell has what it starts in the background ignore Ctrl-C, and nohup has it ignore the end of the
# terminal; and so would all that tests start.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)
if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
    signal.signal(signal.SIGHUP, signal.SIG_DFL)

# Containers often tell Python to keep nothing that it has compiled; each of the thousands of
# processes that tests start would compile all that it imports.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

# What a developer's own cluster is secured with is not for tests, nor is theirs for the developer.
_configuration = tempfile.TemporaryDirectory(prefix="anchor-tests-")
os.environ["XDG_CONFIG_HOME"] = _configuration.name

# What a test finds does not depend on how many cores there are.
if os.environ.setdefault("ANCHOR_WORKERS", "0") != "0":
    os.environ[detours.VARIABLE] = "1"


def pytest_configure(config: pytest.Config) -> None:
    """Let ``.ci/run`` split the tests between an unprivileged user and root."""
    config.pluginmanager.register(stages)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection() -> Generator[None, object, object]:
    """Look for no garbage among all that is imported and found: it stays, and is a million things.

    Nor later, whenever a test makes some.
    """
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_itemcollected(item: pytest.Item) -> None:
    """Tell apart what runs traced."""
    if is_traced(item.path) and not is_hypothesis_test(getattr(item, "obj", None)):
        item.add_marker("traced")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Have each worker begin with long tests."""
    workers = getattr(config, "workerinput", {}).get("workercount", 0)
    if workers:
        items[:] = long_ones_first(items, _is_long, workers, lambda item: item.path)


def _is_long(item: pytest.Item) -> bool:
    return item.get_closest_marker("long") is not None
