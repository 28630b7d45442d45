"""A pytest plugin that derives the seed of every random test from ``TEST_SEED``.

The default is 0, so every commit runs the same cases. ``python3 -m tests --all`` draws a fresh
seed. The plugin seeds Hypothesis, and seeds the module ``random`` before each test. A test that
walks through a range of seeds starts at ``FIRST_SEED``.
"""

from __future__ import annotations

import os
import random

import pytest

VARIABLE = "TEST_SEED"
SEED = int(os.environ.get(VARIABLE, "0"))
FIRST_SEED = 1000 * SEED  # no test walks through more than 1,000 seeds


@pytest.hookimpl(tryfirst=True)
def pytest_configure() -> None:
    from hypothesis import core  # noqa: PLC0415 - importers of the constants do not need it
    from hypothesis.internal import constants_ast, entropy  # noqa: PLC0415

    core.global_force_seed = SEED
    # On first use, Hypothesis looks for references to its generator. After conftest.py has frozen
    # the garbage collector, Python 3.14 finds none, and Hypothesis warns.
    with entropy.deterministic_PRNG():
        pass
    if not SEED:
        # Hypothesis also draws the literals of all imported modules, so any edit would change the
        # examples. Parsing those modules also takes each worker several seconds.
        constants_ast._is_local_file = lambda _: False


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    random.seed(f"{SEED} {item.nodeid}")


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int) -> None:
    if SEED and exitstatus:
        terminalreporter.write_line(f"To repeat these random cases, set {VARIABLE}={SEED}.")
