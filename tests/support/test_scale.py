"""Only the README's command runs fewer random examples."""

import os

import pytest

from tests import __main__ as runner
from tests.support.scale import scaled


def examples_of(arguments):
    """Return how many of 100 examples the steps of this command line would run."""
    counts = set()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "environ", {})
        patch.setattr(runner, "switch_if_needed", lambda _: None)
        patch.setattr(runner, "environment", lambda *_: None)
        patch.setattr(runner, "run", lambda *_, **__: counts.add(scaled(100)))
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
