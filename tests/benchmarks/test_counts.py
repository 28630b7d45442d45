"""The counts of a workload repeat, and show added work exactly where it is."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys

import pytest

from tests.support.cluster.processes import ROOT

pytestmark = [pytest.mark.extended, pytest.mark.exclusive]  # other tests would slow every turn

ADDED_WORK = """
import os
original = RequestPipeline.submit
def added(*arguments, **options):
    for _ in range(100):
        os.getsid(0)
    return original(*arguments, **options)
RequestPipeline.submit = added
"""


def counts_of(name, directory=ROOT):
    """Run the benchmark on the sources in a directory. Return the counts by unit and function."""
    if os.geteuid():
        pytest.skip("network namespaces need root")
    command = [sys.executable, "-m", "tests.benchmarks.counts", name, "--by", "function"]
    environment = os.environ | {"PYTHONPATH": str(ROOT), "FILE_UNDER_TEST": ""}
    output = subprocess.check_output(command, cwd=directory, env=environment, text=True)
    counts = {}
    for line in output.splitlines()[1:]:
        number, label = line.split(maxsplit=1)
        if label in {"bytecodes", "calls", "system calls"}:
            by_function = counts[label] = {}
        by_function[label] = float(number.replace(",", ""))
    return counts


@pytest.mark.parametrize(("name", "system_call_error"), [("put-1", 0.01), ("lock", 0.05)])
def test_the_counts_repeat(name, system_call_error):
    """Batched requests make so few system calls that the phases of the timers show in them."""
    first, second = counts_of(name), counts_of(name)
    for unit, error in {
        "bytecodes": 0.01,
        "calls": 0.01,
        "system calls": system_call_error,
    }.items():
        assert second[unit][unit] == pytest.approx(first[unit][unit], rel=error), unit


def test_added_work_is_counted_exactly(tmp_path):
    shutil.copytree(ROOT / "anchor", tmp_path / "anchor")
    with (tmp_path / "anchor/node/requests/pipeline.py").open("a") as module:
        module.write(ADDED_WORK)
    counts = counts_of("txn", tmp_path)
    function = "anchor.node.requests.pipeline:added"
    assert counts["system calls"]["getsid"] == 100
    assert counts["calls"][function] == 101
    assert 500 < counts["bytecodes"][function] < 1500
