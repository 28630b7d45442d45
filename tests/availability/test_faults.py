"""Applications keep working during lasting faults. The limits allow for a busy machine."""

from __future__ import annotations

import random
import subprocess

import pytest

from tests.availability import runner
from tests.availability.cases import CASES, REGRESSIONS
from tests.benchmarks.comparison.results import ETCD, OURS
from tests.mutants.mutant import Mutant
from tests.mutants.sources import copy_sources
from tests.support.plugins.seeds import SEED
from tests.support.plugins.tiers import UNSUPPORTED

pytestmark = [pytest.mark.system, pytest.mark.long]

SLACK = 3
FAULT_SECONDS = 18  # longer than every limit, so that a client that never recovers fails
ISOLATED_FOLLOWER, RESTARTED_PROXY, CLOSED_PORT, *OTHER_REGRESSIONS = REGRESSIONS
DRAWN = random.Random(SEED).sample([c for c in CASES.values() if c not in REGRESSIONS], 12)
IN_CI = [ISOLATED_FOLLOWER, RESTARTED_PROXY, CLOSED_PORT, DRAWN[0]]
EXTENDED = [pytest.param(c, marks=pytest.mark.extended) for c in OTHER_REGRESSIONS + DRAWN[1:]]


@pytest.fixture
def failures(tmp_path):
    if subprocess.run([*runner.UNSHARE, "true"], check=False).returncode:
        pytest.skip(f"{UNSUPPORTED}no permission to create namespaces")

    def run(store, case, slack=SLACK, sources=None):
        fetched = runner.fetch(store)
        fetched = fetched._replace(path=sources or fetched.path)
        (outcome,) = runner.run(fetched, [case], FAULT_SECONDS, tmp_path)
        print(outcome.context)
        for log in sorted(tmp_path.glob("*/*.log")):
            print(f"--- {log.name}\n{log.read_text()[-4000:]}")
        return outcome.failures(slack)

    return run


@pytest.mark.parametrize("case", IN_CI + EXTENDED, ids=str)
def test_applications_work_while_the_fault_lasts(failures, case):
    assert failures(OURS, case) == []


@pytest.mark.extended
@pytest.mark.parametrize(
    ("case", "symptom"),
    [
        (CASES["follower-host-drop/plain"], "watch/blocking/victim"),
        (CASES["follower-peer-out-all-drop/proxy"], "ready-but-failing"),
        (CLOSED_PORT, "doctor"),
    ],
    ids=str,
)
def test_the_checks_detect_the_known_failures_of_a_release(failures, case, symptom):
    assert symptom in "\n".join(failures(runner.RELEASE, case, slack=1))


@pytest.mark.extended
def test_the_case_of_the_restarted_proxy_detects_a_node_that_stops_dialing(failures, tmp_path):
    """No release shows that this case can fail, because an election sometimes rescues 0.8.0.

    The mutant is not in the catalog, whose copies of the tests would download HAProxy again.
    """
    mutant = Mutant(
        "lost-address-is-given-up",
        "a node never dials an address again once it has lost a working connection to it",
        "transport/rpc/client.py",
        "\n    def _open(self) -> RpcConnection:\n",
        "            if connection.http.has_settings and not self._closed:\n"
        "                self._lost.add(self.address)\n"
        "    _lost = set()\n"
        "    def _open(self) -> RpcConnection:\n"
        "        if self.address in self._lost:\n"
        "            raise ConnectionRefusedError\n",
        check=None,
    )
    copy_sources(sources := tmp_path / "mutant", mutant)
    found = failures(OURS, RESTARTED_PROXY, sources=sources)
    assert any(each.startswith("after the fault") for each in found), found


@pytest.mark.extended
def test_etcd_runs_in_the_same_setup(failures):
    assert failures(ETCD, RESTARTED_PROXY._replace(setup="tls-proxy")) == []
