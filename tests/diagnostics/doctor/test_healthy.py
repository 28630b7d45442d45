"""A healthy cluster gets no warning, other than for missing TLS and backups."""

import json

import pytest

from anchor.diagnostics.checks import CHECKS
from tests.support.cli.processes import run
from tests.support.cluster.processes import running_cluster
from tests.support.cluster.writers import Writers
from tests.support.diagnostics.fixing import (
    EXPECTED,
    apply,
    doctor,
    examine,
    failing,
    plans_of,
    problems_in,
    wait_for,
)
from tests.support.ports import free_ports
from tests.support.scale import scaled
from tests.support.waiting import eventually

pytestmark = pytest.mark.system
USUAL_CHECKS = [name for name in CHECKS if name != "issuers"]  # which needs an issuer


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("healthy"), 3) as running:
        assert failing(running.nodes[0]) == EXPECTED, "a fresh cluster"
        yield running


def test_every_node_finds_nothing_else_while_idle_under_load_and_after_it(cluster):
    for _ in range(scaled(1)):
        assert [failing(node) for node in cluster.nodes] == [EXPECTED] * 3
        with Writers(cluster, 4, "load", pause_seconds=0) as writers:
            eventually("writes arrive", lambda: len(writers.acknowledged) > 50)
            assert failing(cluster.nodes[1]) == EXPECTED
        assert failing(cluster.nodes[2]) == EXPECTED


def test_json_has_every_check_and_a_command_for_each_problem(cluster):
    done = doctor(cluster.nodes, "--json")
    document = json.loads(done.stdout)
    assert (done.returncode, document["result"], document["missing"]) == (0, "warn", [])
    assert [finding["check"] for finding in document["findings"]] == USUAL_CHECKS
    assert all(plans_of(finding["command"]) for finding in problems_in(document))
    assert document.keys() == examine(cluster.nodes[0]).keys()


def test_text_has_a_line_per_check_and_the_commands(cluster):
    done = doctor(cluster.nodes)
    lines = done.stdout.decode().splitlines()
    assert (done.returncode, done.stderr) == (0, b"")
    assert [line.split()[1] for line in lines if line.startswith("WARN")] == ["tls", "backups"]
    results = [line[:4] for line in lines if line[:4].isupper()]
    assert results[-2:] == ["WARN", "WARN"]
    assert any(line.endswith('--backup-to "${BACKUP_TO:?}"') for line in lines)
    assert lines[-1] == f"0 failures, 2 warnings, {len(USUAL_CHECKS) - 2} passed"


@pytest.mark.parametrize("query", ["reports=1", "check=lag"])
def test_invalid_parameters_are_rejected(cluster, query):
    assert cluster.nodes[0].request("GET", f"/doctor?{query}")[0] == 400


def test_no_response_is_a_failure_with_a_command():
    done = run("doctor", "--json", "--timeout", "1s", f"--endpoints=127.0.0.1:{free_ports(1)[0]}")
    [finding] = json.loads(done.stdout)["findings"]
    assert (done.returncode, finding["check"], finding["result"]) == (1, "connection", "fail")
    assert plans_of(finding["command"])[0].subcommand == "doctor"


def test_an_endpoint_that_only_the_client_cannot_reach_is_named(cluster):
    working = f"127.0.0.1:{cluster.nodes[0].http_port}"
    closed = f"127.0.0.1:{free_ports(1)[0]}"
    done = run("doctor", "--json", f"--endpoints={working},{closed}")
    [finding] = [f for f in json.loads(done.stdout)["findings"] if f["check"] == "connection"]
    assert (done.returncode, finding["result"]) == (0, "warn")
    assert f"cannot reach {closed}, although" in finding["message"]


def test_following_the_commands_leaves_no_warning(tmp_path):
    """Each command is one step of a rolling change, and no later finding undoes it."""
    (backups := tmp_path / "backups").mkdir()
    with running_cluster(tmp_path, 3) as cluster:
        steps = []
        while problems := problems_in(examine(cluster.nodes[0])):
            steps.append(problems[0]["check"])
            assert len(steps) <= 9, problems
            apply(problems[0], cluster, BACKUP_TO=backups)
            cluster.wait_until_healthy()
        assert steps == ["tls"] * 6 + ["backups", "settings", "settings"]
        wait_for(cluster.nodes[0], "backups", "pass", "the newest backup is")
        assert examine(cluster.nodes[1])["result"] == "pass"
