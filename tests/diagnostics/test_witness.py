"""Every report about a real pair: healthy, degraded, waiting, and without its witness record."""

import json
import shutil

import pytest

from anchor.tui.model.cluster import Health, Sample, build_cluster
from anchor.tui.model.status import parse_status
from tests.support.cli.processes import run
from tests.support.diagnostics.fixing import apply, wait_for
from tests.support.node.witness_pair import running_pair
from tests.support.waiting import eventually


def wait_for_summary(node, text):
    def poll():
        found = node.status() and json.loads(node.call("GET", "/cluster")[1])
        return found if found and text in found["summary"] else None

    return eventually(f"{node.node_id} reports that {text}", poll)


def metrics(node):
    lines = node.call("GET", "/metrics")[1].splitlines()
    pairs = (line.rsplit(" ", 1) for line in lines if line.startswith("anchor_"))
    return {name.removeprefix("anchor_"): float(value) for name, value in pairs}


def dashboard_health(*nodes):
    samples = [Sample(node.address, parse_status(node.status())) for node in nodes]
    return build_cluster(samples, 0).health


def subcommand(name, node):
    done = run(name, "--endpoints", f"{node.host}:{node.http_port}")
    return done.returncode, done.stdout.decode(), done.stderr.decode()


@pytest.mark.system
def test_all_reports_follow_a_pair_through_its_failures(tmp_path):
    with running_pair(tmp_path) as pair:  # With short timeouts, a busy machine degrades the pair.
        survivor, stale = pair.leader_first()
        assert wait_for_summary(stale, "and the witness are up")["fault_tolerance"] == 1
        wait_for(stale, "spare_members", "pass", "1 more voter may fail")
        assert wait_for(stale, "witness", "warn", "local disk")["members"] == ["node1", "node2"]
        expected = {"server_quorum_margin": 1, "witness_up": 1, "witness_degraded": 0}
        assert metrics(pair.leader()).items() >= expected.items()
        assert dashboard_health(*pair.nodes) is Health.SAFE
        code, output, errors = subcommand("members", stale)
        assert (code, errors) == (0, "")
        assert output.splitlines()[-1].split()[1:3] == ["witness", "yes"]

        pair.degrade(stale)
        exposure = f"new writes are only on the disk of {survivor.node_id}"
        assert wait_for_summary(survivor, exposure)["health"] == "degraded"
        expected |= {"server_quorum_margin": 0, "witness_degraded": 1}
        assert metrics(survivor).items() >= expected.items()
        assert dashboard_health(survivor) is Health.NO_SPARE
        code, output, errors = subcommand("status", survivor)
        assert (code, output.split()[9], output.split()[-1]) == (0, "WITNESS", "ok")
        assert exposure in errors

        survivor.kill()
        stale.start()
        waiting = f"waits for {survivor.node_id}"
        assert wait_for_summary(stale, waiting)["health"] == "no_quorum"
        assert metrics(stale)[f'witness_waiting{{member="{survivor.node_id}"}}'] == 1
        assert dashboard_health(stale) is Health.QUORUM_LOST
        code, _, errors = subcommand("status", stale)
        assert (code, waiting in errors) == (5, True)

        shutil.rmtree(pair.location / "anchor-record")
        survivor.start()
        pair.wait_until_healthy()
        apply(wait_for(stale, "witness", "warn", "node1 and node2, the witness at"), pair)
        assert wait_for_summary(stale, "and the witness are up")["fault_tolerance"] == 1
