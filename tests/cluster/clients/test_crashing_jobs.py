"""A program that has no ``with`` block around its ticks."""

import subprocess
import sys

import pytest

from anchor.client import Client
from tests.support.cli.processes import environment
from tests.support.cluster.processes import running_cluster

pytestmark = pytest.mark.system

BODIES = {
    "raises": ("1 / 0", "raised ZeroDivisionError"),
    "raises after its report": ("ticks.report(0); 1 / 0", ""),
    "has a child that reports": (
        "os.fork() or (ticks.report(3), os._exit(0)); os.wait(); tick.previous and ticks.close()",
        "exited with 3",
    ),
    "has a child that raises": ("os.fork() or 1 / 0; os.wait(); break", None),
}


def test_a_run_fails_if_it_ends_the_program_or_its_child_reports_that(tmp_path):
    with running_cluster(tmp_path, 1) as cluster, Client(cluster.nodes[0].url) as client:
        for name, (body, error) in BODIES.items():
            program = (
                "import os; from anchor.client import Client\n"
                f"ticks = Client({cluster.nodes[0].url!r}).ticks({name!r}, every=1)\n"
                f"for tick in ticks: {body}"
            )
            command = [sys.executable, "-c", program]
            subprocess.run(command, env=environment(), check=False, timeout=120)
            jobs = client.administer("GET", "/jobs")["jobs"]
            (job,) = (each for each in jobs if each["name"] == name)
            assert (job["last"] and job["last"]["error"]) == error, name
            assert bool(job["last_success"]) == (error == ""), name
