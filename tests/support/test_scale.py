"""Only the README's command runs fewer random examples, and not when CI runs it."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from tests import __main__ as runner
from tests.support.scale import scaled

ROOT = Path(__file__).parents[2]


def examples_of(arguments, **variables):
    """Return how many of 100 examples the steps of this command line would run."""
    counts = set()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "environ", variables)
        patch.setattr(runner, "switch_if_needed", lambda _: None)
        patch.setattr(runner, "environment", lambda *_: None)
        patch.setattr(runner, "run", lambda *_: counts.add(scaled(100)))
        patch.setattr(runner.quick, "run_checks", runner.run)
        runner.main(arguments)
    return counts


def test_the_command_without_arguments_runs_a_tenth_of_the_examples():
    assert examples_of([]) == {10}


@pytest.mark.parametrize("argument", [*runner.STEPS, "--all", "tests/raft"])
def test_every_other_command_runs_all_examples(argument):
    assert examples_of([argument]) == {100}


def test_no_scale_leaves_a_test_without_rounds(monkeypatch):
    monkeypatch.setenv("TEST_SCALE", "0.01")
    assert scaled(3) == 1


@pytest.mark.system
def test_ci_runs_the_command_of_the_readme_with_all_examples(tmp_path):
    python = tmp_path / "python3"
    python.write_text('#!/bin/sh\necho "$@"\nenv\n')
    python.chmod(0o755)
    source = (ROOT / ".ci/run").read_text()
    functions = re.findall(r"(?ms)^(?:readme_command|run_tests)\(\).*?^}", source)
    as_user = f'as_user() {{ env -i "PATH={tmp_path}:$PATH" "$@"; }}'
    script = "\n".join([*functions, as_user, "run_tests"])

    output = subprocess.check_output(["bash", "-euc", script], cwd=ROOT, text=True)

    _, arguments, *variables = output.splitlines()
    assert arguments == "-m tests"
    assert examples_of([], **dict(each.split("=", 1) for each in variables)) == {100}
