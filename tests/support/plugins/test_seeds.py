"""``TEST_SEED`` alone decides which cases the random tests run."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.system

ROOT = Path(__file__).parents[3]
SUITE = """
import random
from hypothesis import given, strategies
import product
@given(strategies.integers())
def test_hypothesis(number): print("hypothesis", number)
def test_random(): print("\\nrandom", random.random())
"""


def cases(directory, literal, **variables):
    """Run a suite that imports a module with this literal, and return the cases of each test."""
    directory.mkdir()
    (directory / "test_suite.py").write_text(SUITE)
    (directory / "product.py").write_text(f"LIMIT = {literal}")
    environment = {k: v for k, v in os.environ.items() if not k.startswith(("PYTEST", "TEST_"))}
    environment |= variables | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT)}
    command = [sys.executable, "-m", "pytest", "-s", "-p", "tests.support.plugins.seeds"]
    output = subprocess.check_output(command, cwd=directory, env=environment, text=True)
    lines = output.splitlines()
    return [
        [line for line in lines if line.startswith(name)] for name in ("hypothesis ", "random ")
    ]


def test_only_another_seed_changes_the_cases(tmp_path):
    usual = cases(tmp_path / "usual", 1234)
    assert cases(tmp_path / "edited", 5678) == usual
    fresh = cases(tmp_path / "fresh", 1234, TEST_SEED="7")
    assert fresh[0] != usual[0]
    assert fresh[1] != usual[1]
