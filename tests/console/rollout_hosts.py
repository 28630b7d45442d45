"""Runs real ``sync`` processes, and compares the Rollouts view with the output of ``rollout``."""

import json
import subprocess
from contextlib import ExitStack

import pytest
from playwright.sync_api import expect

from anchor.client import Client
from tests.support.cluster.processes import command
from tests.support.waiting import eventually


@pytest.fixture
def client(cluster):
    with Client(cluster.nodes[0].url) as connected:
        yield connected


@pytest.fixture
def start_host(cluster, tmp_path):
    """Return a function that starts a ``sync``, whose command fails or hangs as the file says."""
    with ExitStack() as stack:

        def start(name, prefix, rollout):
            path = tmp_path / f"{name}.json"
            script = f"if grep -q hang {path}; then sleep 120; fi; ! grep -q bad {path}"
            flags = ["--to", str(path), "--rollout", rollout, "--endpoints", cluster.nodes[0].url]
            line = [*command(), "sync", prefix, *flags, "--", "sh", "-c", script]
            process = stack.enter_context(subprocess.Popen(line))
            stack.callback(process.kill)
            return process

        yield start


def table_of(page, name):
    return page.get_by_role("table", name=f"Hosts of {name}", exact=True)


def expect_states(page, node, name, states):
    """Wait until ``rollout`` reports these states in any order, and the page has the same rows.

    Return the report.
    """

    def reported():
        line = [*command(), "rollout", name, "--json", "--endpoints", node.url]
        report = json.loads(subprocess.check_output(line))
        return report if sorted(each["state"] for each in report["hosts"]) == states else None

    report = eventually(f"the states are {states}", reported)
    hosts = report["hosts"]
    fields = [(h["host"], h["revision"] or "\N{EN DASH}", h["state"], h["error"]) for h in hosts]
    cells = table_of(page, name).get_by_role("cell")
    expect(cells).to_have_text([str(cell) for row in fields for cell in row])
    return report
