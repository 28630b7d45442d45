"""Each test runs in exactly one tier, and CI cannot skip a test for a missing tool."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent
FILES = {
    "pytest.ini": "[pytest]\nmarkers = system",
    "tests/test_mixed.py": """
import pytest
from tests import tiers
def test_plain(): pass
@pytest.mark.system
def test_marked(): tiers.require_system_tier("a compiler")
def test_unmarked(): tiers.require_system_tier("a compiler")
def test_missing_tool(): pytest.skip("needs jq")
def test_no_ipv6(): pytest.skip(tiers.UNSUPPORTED + "IPv6")
""",
    "tests/soak/test_long.py": "def test_in_directory(): pass",
}


@pytest.fixture
def run_suite(tmp_path):
    """Return a function that runs a small suite and returns the outcome of each test."""
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    def run(*arguments, **variables):
        environment = {k: v for k, v in os.environ.items() if not k.startswith(("PYTEST", "CI"))}
        environment |= variables | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT)}
        command = [sys.executable, "-m", "pytest", "-v", "-p", "tests.tiers", *arguments]
        result = subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )
        return dict(re.findall(r"::test_(\w+) (PASSED|FAILED|SKIPPED)", result.stdout))

    return run


def test_the_default_tier_may_not_use_system_tools(run_suite):
    assert run_suite("--tier=default") == {
        "plain": "PASSED",
        "unmarked": "FAILED",
        "missing_tool": "SKIPPED",
        "no_ipv6": "SKIPPED",
    }


def test_the_system_tier_has_the_remaining_tests(run_suite):
    assert run_suite("--tier=system") == {"marked": "PASSED", "in_directory": "PASSED"}


def test_ci_fails_a_test_that_is_skipped_for_a_missing_tool(run_suite):
    outcomes = run_suite(CI="true")
    assert (outcomes["missing_tool"], outcomes["no_ipv6"]) == ("FAILED", "SKIPPED")
