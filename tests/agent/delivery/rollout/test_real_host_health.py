"""Real hosts, also of the last release, wait for one that fails after its trial without a crash."""

import contextlib
import json
import sys
import urllib.request

import pytest

from anchor.agent.delivery.rollout.fleet import Turn, read_attempts, read_hosts
from anchor.client.core.lock_queue import limit_key
from tests.support.agent.fleets import DRAINING, SERVER, Fleet
from tests.support.cli.processes import run
from tests.support.cluster.processes import running_cluster
from tests.support.ports import free_ports
from tests.support.released.versions import RELEASED, sources_of
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.extended]

# With the value "two", each request kills its worker while the file "fault" exists.
APPLICATION = """
import os

def application(environ, start_response):
    if os.environ["V"] == "two" and os.path.exists("fault"):
        os._exit(1)
    start_response("200 OK", [])
    return [os.environ["V"].encode()]
"""
TRIAL = "--min-uptime=200ms"
UNBLOCKED = "--parallel=2"  # Only the host "first" can share the turn with the test.


@pytest.fixture
def fleet(tmp_path):
    (tmp_path / "cluster").mkdir()
    with running_cluster(tmp_path / "cluster", 1) as cluster, contextlib.ExitStack() as stack:
        yield Fleet(cluster, tmp_path, stack)


@contextlib.contextmanager
def after_the_first_turn(fleet):
    """Yield the status of the host "first" once it has "two", and delay the next turn."""
    fleet.expect("current", "current", "current")
    with Turn(fleet.client, fleet.root, "test", 2).taken():
        fleet.put("two")
        eventually("the first turn", lambda: let_first_overtake(fleet))
        fleet.expect("current", "waiting", "waiting")
        yield next(each for each in hosts(fleet) if each.state == "current")


def let_first_overtake(fleet):
    """Remove the hosts without ``--parallel`` from the queue. Return those that have "two"."""
    keys = [each.key for each in fleet.queue()]
    for key in keys:
        if b".limit=" not in key and limit_key(key, 2) not in keys:
            fleet.client.delete(key)
    return fleet.reached("two")


def hosts(fleet):
    return read_hosts(fleet.client, fleet.root)


def expect_pause(fleet, reason):
    eventually("both hosts wait", lambda: sum(each.is_paused for each in hosts(fleet)) == 2)
    code, _, errors = fleet.rollout("--wait=0")
    assert (code, reason in errors) == (1, True), errors
    assert reason in str(json.loads(fleet.rollout("--json")[1])["pauses"])
    report = run("doctor", "--json", ANCHOR_ENDPOINTS=fleet.endpoints[0]).stdout.decode()
    assert f"'{fleet.name}' is paused" in report
    url = f"http://{fleet.endpoints[0]}/metrics"
    with urllib.request.urlopen(url, timeout=60) as response:
        assert f'anchor_rollout_paused{{rollout="{fleet.name}"}} 1' in response.read().decode()


def served_by(port):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=60) as response:
        return response.read().decode()


@pytest.mark.parametrize("value", ["one", "two"], ids=["undo", "false alarm"])
def test_the_rollout_waits_while_the_workers_of_gunicorn_crash(fleet, value):
    (fleet.directory / "shop.py").write_text(APPLICATION)
    ports = dict(zip(["first", "new", "old"], free_ports(3), strict=True))
    for name, port in ports.items():
        gunicorn = f"{sys.executable} -m gunicorn --bind 127.0.0.1:{port} shop"
        fleet.start(
            name,
            options=[TRIAL, f"--check=http://127.0.0.1:{port}/"] + [UNBLOCKED] * (name == "first"),
            server=f'echo "start $1 $V" >> log; HOME=$PWD exec {gunicorn}',
            sources=sources_of(RELEASED[-1].commit) if name == "old" else None,
        )
    with after_the_first_turn(fleet) as first:
        (fleet.directory / "fault").touch()
        fleet.expect("unhealthy", "waiting", "waiting")
    assert "no attempt has failed" in fleet.rollout("--retry")[2]
    expect_pause(fleet, f"waits for {first.host}, because the HTTP check")
    assert [served_by(ports[name]) for name in ("new", "old")] == ["one", "one"]
    if value == "one":
        fleet.put("one")
    else:
        (fleet.directory / "fault").unlink()
    assert (fleet.wait(), [*map(served_by, ports.values())]) == (0, [value] * 3)
    assert fleet.reached("two").count("first") == 1


@pytest.mark.parametrize("is_restarted", [False, True])
def test_the_rollout_waits_for_a_host_that_was_killed_with_its_server(fleet, is_restarted):
    fleet.start("first", options=[TRIAL, UNBLOCKED], server=SERVER)
    fleet.start("b", "c", options=[TRIAL], server=SERVER)
    with after_the_first_turn(fleet) as first:
        fleet.hosts["first"].kill()
        if is_restarted:
            fleet.start("first", options=[TRIAL], server=SERVER)
        eventually("no status", lambda: first not in hosts(fleet))
    expect_pause(fleet, f"waits for {first.host}, because it was killed")
    assert set(fleet.reached("two")) == {"first"}
    assert fleet.rollout("--retry", "--wait=50s")[0] == 0


@pytest.mark.parametrize("draining", ["one", "two"], ids=["old server", "new server"])
def test_a_host_that_is_stopped_in_its_turn_leaves_before_its_server_has_drained(fleet, draining):
    fleet.start("first", options=[TRIAL, "--grace=10m", "--check=test $V = one"], server=DRAINING)
    fleet.expect("current")
    if draining == "two":
        fleet.put("two")
        fleet.expect_starts("two", "first")
    (fleet.directory / "drain").touch()
    if draining == "one":
        fleet.put("two")
        fleet.expect_starts("draining", "first")
    fleet.hosts["first"].terminate()
    fleet.expect()
    assert (fleet.hosts["first"].poll(), read_attempts(fleet.client, fleet.root)) == (None, [])


def test_the_rollout_does_not_wait_for_a_host_that_was_stopped(fleet):
    fleet.start("first", options=[TRIAL, UNBLOCKED, "--check=true"], server=SERVER)
    fleet.start("b", "c", options=[TRIAL, "--check=true"], server=SERVER)
    with after_the_first_turn(fleet):
        fleet.hosts["first"].terminate()
        fleet.hosts["first"].wait()
    assert (fleet.wait(), read_attempts(fleet.client, fleet.root)) == (0, [])
