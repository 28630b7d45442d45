"""``recover`` with two survivors, on the data of a release or of this version."""

import shlex

import pytest

from tests.support.cluster.diverging import write
from tests.support.cluster.processes import running_cluster
from tests.support.diagnostics.fixing import examine, wait_for
from tests.support.ports import free_ports
from tests.support.released.running import require_sources, run_subcommand
from tests.support.released.versions import VERSION_0_9
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(params=[VERSION_0_9, None], ids=["released", "new"])
def cluster(request, tmp_path):
    sources = request.param and require_sources(request.param)
    with running_cluster(tmp_path, 3, sources=sources) as running:
        running.wait_until_caught_up()
        yield running


def recover(sources, *survivors):
    members = ",".join(f"{each.node_id}={each.address}" for each in survivors)
    words = "recover", f"--dir={survivors[0].directory}", f"--members={members}", "--yes"
    assert run_subcommand(sources, *words).returncode == 0


def start_upgraded(*nodes):
    for node in nodes:
        node.sources = None
        node.start()
    for node in nodes:
        eventually(f"{node.node_id} responds", node.status)


def test_the_second_survivor_starts_at_a_new_address(cluster):
    one, two, _ = cluster.nodes
    two.kill_and_wait()
    write(one, "before")
    cluster.kill_all()
    recover(one.sources, one, two)
    (two.port,) = free_ports(1)
    start_upgraded(one, two)
    write(two, "after")


@pytest.mark.parametrize("cluster", [VERSION_0_9], ids=str, indirect=True)
def test_doctor_names_the_longer_survivor_whose_recovery_keeps_its_writes(cluster):
    shorter, longer, _ = cluster.nodes
    shorter.kill_and_wait()
    write(longer, "later")
    longer.stop()
    cluster.kill_all()
    recover(None, shorter, longer)
    start_upgraded(shorter, longer)
    finding = wait_for(shorter, "quorum", "fail", "later writes of node2")
    for node in (shorter, longer):
        problems = [each for each in examine(node)["findings"] if each["result"] != "pass"]
        assert finding in problems
        advice = " ".join(each["advice"] for each in problems)
        assert "firewalls" not in advice
        assert "peer port" not in advice
    last_term = shorter.status()["term"] + 2

    def has_won_again():
        for node in (shorter, longer):
            assert node.request("GET", "/readyz")[0] == 503
        return shorter.status()["term"] >= last_term

    eventually("the shorter survivor has won two more elections", has_won_again)

    cluster.kill_all()
    words = shlex.split(finding["command"])
    assert run_subcommand(None, *words[words.index("recover") :], "--yes").returncode == 0
    start_upgraded(shorter, longer)
    write(shorter, "after")
    assert shorter.request("GET", "/kv/later")[0] == 200
    wait_for(shorter, "quorum", "pass")
