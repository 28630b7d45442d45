"""Each test runs in exactly one tier, and CI cannot skip a test for a missing tool."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.system

ROOT = Path(__file__).parents[3]
FILES = {
    "pytest.ini": "[pytest]\nmarkers = system\n  extended",
    "tests/test_mixed.py": """
import subprocess, pytest
from tests.support.plugins import tiers
def test_plain(): pass
@pytest.mark.system
def test_marked(): tiers.require_system_tier("a compiler")
@pytest.mark.system
@pytest.mark.extended
def test_marked_twice(): pass
def test_unmarked(): tiers.require_system_tier("a compiler")
def test_process(): subprocess.run("true")
def test_missing_tool(): pytest.skip("needs jq")
def test_no_ipv6(): pytest.skip(tiers.UNSUPPORTED + "IPv6")
""",
    "tests/test_module.py": """
import os, pytest
assert "SMALL_ENVIRONMENT" not in os.environ
pytestmark = [
    pytest.mark.system,
]
def test_in_module(): pass
EMBEDDED = '''
pytestmark = pytest.mark.extended
'''
""",
    "tests/soak/conftest.py": "import os; assert 'SMALL_ENVIRONMENT' not in os.environ",
    "tests/soak/test_short.py": """
import pytest
pytestmark = pytest.mark.system
def test_in_directory(): pass
""",
    "tests/soak/heavy/test_long.py": """
import pytest
pytestmark = pytest.mark.extended
def test_in_subdirectory(): pass
""",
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
        command = [
            sys.executable,
            "-m",
            "pytest",
            "-v",
            "-p",
            "tests.support.plugins.tiers",
            *arguments,
        ]
        result = subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )
        return dict(re.findall(r"::test_(\w+) (PASSED|FAILED|SKIPPED)", result.stdout))

    return run


@pytest.mark.parametrize("arguments", ["--tier=default", "", ".", "tests/", "-k test_"])
def test_the_default_tier_neither_uses_system_tools_nor_imports_later_tiers(run_suite, arguments):
    assert run_suite(*arguments.split(), SMALL_ENVIRONMENT="1") == {
        "plain": "PASSED",
        "unmarked": "FAILED",
        "process": "PASSED",
        "missing_tool": "SKIPPED",
        "no_ipv6": "SKIPPED",
    }


@pytest.mark.parametrize(
    ("tier", "names"),
    [
        ("system", ["marked", "in_module", "in_directory"]),
        ("extended", ["marked_twice", "in_subdirectory"]),
    ],
)
def test_the_later_tiers_have_the_remaining_tests(run_suite, tier, names):
    assert run_suite(f"--tier={tier}") == dict.fromkeys(names, "PASSED")


@pytest.mark.parametrize(
    ("arguments", "names"),
    [
        ("tests/soak", ["in_directory", "in_subdirectory"]),
        ("tests/test_mixed.py::test_marked", ["marked"]),
        ("-m system", ["marked", "marked_twice", "in_module", "in_directory"]),
        ("--tier=all -k test_in_", ["in_module", "in_directory", "in_subdirectory"]),
    ],
)
def test_paths_and_markers_select_from_all_tiers(run_suite, arguments, names):
    assert run_suite(*arguments.split()) == dict.fromkeys(names, "PASSED")


def test_ci_fails_a_skipped_test_and_a_default_test_that_starts_a_process(run_suite):
    assert run_suite("--tier=default", CI="true") == {
        "plain": "PASSED",
        "unmarked": "FAILED",
        "process": "FAILED",
        "missing_tool": "FAILED",
        "no_ipv6": "SKIPPED",
    }


@pytest.mark.parametrize(
    "source",
    [
        'EMBEDDED = """\npytestmark = pytest.mark.extended\n"""\ndef test_hidden(): pass',
        "from pytest import mark as m\n@m.system\ndef test_hidden(): pass",
    ],
    ids=["embedded", "aliased"],
)
def test_a_test_that_no_tier_would_run_stops_the_run(run_suite, tmp_path, source):
    (tmp_path / "tests/test_hidden.py").write_text(source)
    assert run_suite("--tier=all") == {}


def test_each_real_test_is_imported_by_its_tier():
    command = [sys.executable, "-m", "pytest", "--collect-only", "-qq", "--tier=all"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr
