"""The two stages of ``.ci/run`` together run each test once, or report that they did not."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.stages import DEFER_TO, DEFERRED

FILES = {
    "tests/test_some.py": """
import os, pytest
def test_anywhere(): ran("anywhere")
def test_as_root(): ran("as root") if os.environ["STAGE"] == "2" else pytest.skip("needs root")
def test_nowhere(): pytest.skip("needs another machine")
""",
    "tests/test_whole_file.py": """
import os, pytest
if os.environ["STAGE"] == "1": pytest.skip("needs root", allow_module_level=True)
def test_in_file(): ran("whole file")
""",
    "tests/soak/test_reduced.py": """
import os
def test_reduced(): ran("reduced")
""",
}
RAN = """
def ran(name):
    assert not any(variable.startswith("TESTS_DEFER") for variable in os.environ)
    with open("ran", "a") as file: print(os.environ["STAGE"], name, file=file)
"""


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """Write a small test suite."""
    (tmp_path / "tests/soak").mkdir(parents=True)
    (tmp_path / "pytest.ini").touch()
    for name, text in FILES.items():
        (tmp_path / name).write_text(text + RAN)
    return tmp_path


def run_stage(project: Path, stage: int, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run pytest with the plugin on the small suite."""
    environment = {k: v for k, v in os.environ.items() if not k.startswith("PYTEST")} | {
        "PYTHONPATH": str(Path(__file__).parent.parent),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "STAGE": str(stage),
        DEFER_TO if stage == 1 else DEFERRED: str(project / "deferred"),
    }
    command = [sys.executable, "-m", "pytest", "-p", "tests.stages", "-p", "xdist", *arguments]
    return subprocess.run(
        command, cwd=project, env=environment, capture_output=True, text=True, check=False
    )


def test_each_test_runs_in_one_stage_or_is_listed(project: Path) -> None:
    """The tests run in a worker process, as they do in CI."""
    first, second = (run_stage(project, stage, "--numprocesses=1") for stage in (1, 2))
    assert (first.returncode, second.returncode) == (0, 0), first.stdout + second.stdout
    ran = sorted((project / "ran").read_text().splitlines())
    assert ran == ["1 anywhere", "2 as root", "2 reduced", "2 whole file"]
    listed = second.stdout.partition("skipped in both stages")[2].splitlines()[1:-1]
    assert listed == ["tests/test_some.py::test_nowhere"]


def test_a_deferred_test_that_is_not_found_fails_the_run(project: Path) -> None:
    """A test's ID could depend on the user."""
    (project / "deferred").write_text(
        "tests/test_some.py::test_as_root\ntests/test_some.py::gone\n"
    )
    done = run_stage(project, 2)
    assert done.returncode == 1
    assert "tests/test_some.py::gone" in done.stdout.partition("deferred, but not run")[2]
