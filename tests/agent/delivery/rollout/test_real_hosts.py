"""Rollouts among real ``sync`` processes, and the ``rollout`` subcommand."""

from __future__ import annotations

import contextlib
import json
import subprocess
from dataclasses import replace

import pytest

from anchor.agent.delivery.rollout.fleet import read_attempts, read_hosts
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import UsageErrors
from anchor.client import Client
from anchor.conventions.rollouts import Attempt, digest_of, encode
from tests.support.agent.fleets import SERVER, Fleet
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.cluster.processes import running_cluster
from tests.support.cluster.secure import running_secure_cluster
from tests.support.released.versions import RELEASED, VERSION_0_7, sources_of
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as running:
        yield running


@pytest.fixture
def fleet(cluster, tmp_path):
    with contextlib.ExitStack() as stack:
        yield Fleet(cluster, tmp_path, stack)


def test_a_bad_change_stops_at_one_host_until_the_next_change(fleet):
    fleet.settle("a", "b", "c")
    fleet.put("bad")
    code, output, errors = fleet.rollout("--wait=50s", "--json")
    [host] = fleet.reached("bad")
    assert (code, json.loads(output)["state"]) == (1, "failed")
    assert f"{host}.conf" in errors
    fleet.expect("failed", "held", "held")
    assert fleet.values() == ["one"] * 3

    fleet.put("anything", key="unused")
    fleet.hosts["c"].terminate()
    fleet.hosts["c"].wait()
    fleet.start("c", "new")  # One keeps its file, and the other takes the last good keys.
    fleet.expect("failed", "held", "held", "held")
    assert (fleet.wait(), fleet.reached("bad"), fleet.values()) == (1, [host], ["one"] * 4)

    fleet.put("one")
    assert fleet.wait() == 0
    fleet.put("bad")  # After an undo, the same change is tried again.
    assert (fleet.wait(), len(fleet.reached("bad"))) == (1, 2)
    revision = fleet.put("two")
    code, output, _ = fleet.rollout("--wait=50s", "--json")
    assert (code, fleet.values(), fleet.most_at_once()) == (0, ["two"] * 4, 1)
    assert all(each["revision"] == revision for each in json.loads(output)["hosts"])
    eventually("no attempts", lambda: not read_attempts(fleet.client, fleet.root))


def test_deleting_the_failure_retries_the_change(fleet):
    fleet.settle("a")
    fleet.put("bad")
    fleet.expect("failed")
    fleet.client.delete_prefix(fleet.root + b"attempts/")
    eventually("a second attempt", lambda: fleet.reached("bad") == ["a", "a"])


def test_a_pause_is_no_failure_and_any_host_ends_it(fleet):
    fleet.settle("a")
    digests = {fleet.prefix: digest_of({b"v": b"two"})}
    pause = Attempt("0" * 16, "gone", 1, digests, [fleet.prefix], error="crashed", is_pause=True)
    key = f"{fleet.name}/attempts/{pause.id}"
    fleet.client.put(key, encode(replace(pause, until=2**40)))
    fleet.put("two")
    eventually("the pause", lambda: "pauses" in read_hosts(fleet.client, fleet.root)[0].error)
    note = "the rollout pauses, because a server has crashed on gone\n"
    printed = eventually("the reason", lambda: fleet.rollout()[2])
    assert (printed.startswith(f"{note}The pause ends once"), fleet.values()) == (True, ["one"])
    fleet.client.put(key, encode(replace(pause, until=1)))
    assert (fleet.wait(), fleet.client.get(key)) == (0, None)


def test_a_shared_prefix_stops_hosts_with_other_content(fleet):
    (fleet.directory / "template").write_text("{{ keys.v }}\n{{ keys.own }}\n")
    for name in "ab":
        fleet.client.put(f"{name}/{fleet.prefix}own", name)
        fleet.settle(name, options=[f"{name}/{fleet.prefix}"])
    fleet.put("bad")
    fleet.expect("failed", "held")
    fleet.put("anything", key="unused")
    fleet.start("a2", options=[f"a/{fleet.prefix}"])
    fleet.start("b2", options=[f"b/{fleet.prefix}"])
    fleet.expect("failed", "held", "held", "held")
    assert len(fleet.reached("bad")) == 1


def test_a_host_that_dies_in_its_turn_is_a_failure_and_reverts_when_it_restarts(fleet):
    fleet.settle("a", "b")
    host = fleet.block_at("two")
    fleet.hosts[host].kill()
    fleet.hosts[host].wait()
    fleet.end_turn()
    code, _, errors = fleet.rollout("--wait=50s")
    assert (code, "died or lost contact" in errors) == (1, True)
    fleet.unblock()
    fleet.start(host)
    fleet.expect("failed", "held")
    assert (fleet.reached("two"), fleet.values()) == ([host], ["one", "one"])
    fleet.put("three")
    assert (fleet.wait(), fleet.values()) == (0, ["three", "three"])


def test_a_success_after_a_lost_turn_resumes_the_rollout(fleet):
    fleet.settle("a", "b")
    fleet.block_at("two")
    fleet.end_turn()
    fleet.expect("applying", "held")
    fleet.unblock()
    fleet.expect("current", "current")
    assert (fleet.values(), fleet.most_at_once()) == (["two", "two"], 1)


def test_an_exec_that_starts_during_a_trial_takes_the_last_good_keys(fleet):
    fleet.settle("a")
    fleet.block_at("bad")
    fleet.start("new", options=["--min-uptime=100ms"], server=SERVER)
    eventually("its start", lambda: any(host == "new" for _, host, _ in fleet.log()))
    assert fleet.reached("bad") == ["a"]
    fleet.expect("applying", "waiting")
    fleet.unblock()
    fleet.expect("failed", "held")
    fleet.put("two")
    assert (fleet.wait(), fleet.reached("bad")) == (0, ["a"])


def test_a_second_crash_fails_the_rollout_and_restores_the_cache(fleet):
    options = ["--min-uptime=100ms", "--cache=cache"]
    fleet.start("a", options=options, server=SERVER)
    fleet.expect("current")
    fleet.expect_starts("one", "a")
    fleet.block_at("bad")
    assert fleet.wait() == 0
    fleet.unblock()
    assert fleet.hosts["a"].wait(30) == 1
    assert "revert" not in fleet.rollout()[2]
    fleet.block_at("bad")
    fleet.start("a", options=options, server=SERVER)
    fleet.expect("current")
    fleet.unblock()
    assert (fleet.hosts["a"].wait(30), fleet.wait()) == (1, 1)
    assert '"V": "one"' in (fleet.directory / "cache").read_text()
    fleet.start("a", options=options, server=SERVER)
    fleet.expect("failed")
    fleet.expect_starts("one", "a", "a")
    assert fleet.reached("bad") == ["a", "a"]
    assert "will try the change again" in fleet.rollout()[2]


def test_a_crash_that_0_7_0_has_recorded_stays_a_failure_until_a_retry(fleet):
    options = ["--min-uptime=100ms", "--cache=cache"]
    fleet.start("a", options=options, server=SERVER, sources=sources_of(VERSION_0_7.commit))
    fleet.expect("current")
    fleet.expect_starts("one", "a")
    fleet.block_at("bad")
    assert fleet.wait() == 0
    fleet.unblock()
    assert fleet.hosts["a"].wait(30) == 1
    fleet.start("a", options=options, server=SERVER)
    fleet.expect("failed")
    fleet.expect_starts("one", "a", "a")
    assert "ignored" not in (fleet.directory / "a.out").read_text()
    fleet.block_at("bad")
    assert fleet.rollout("--retry", "--wait=50s")[0] == 0


@pytest.mark.parametrize("is_compacted", [False, True])
def test_new_code_that_fails_with_the_last_good_keys_gets_the_newest(fleet, is_compacted):
    options = ["--min-uptime=100ms", "--cache=cache", "--check=test $V = one"]
    fleet.start("a", options=options, server=SERVER)
    fleet.expect("current")
    fleet.block_at("two")
    fleet.hosts["a"].kill()
    fleet.end_turn()
    if is_compacted:
        fleet.client.administer("POST", "/compact", {"revision": fleet.put("two")})
    new_code = f'[ "$V" = two ] || exit 3; {SERVER}'
    fleet.start("b", options=["--min-uptime=1m", "--cache=cache"], server=new_code)
    eventually("a server", lambda: fleet.reached("two") == ["a", "b"])


def test_a_new_host_that_fails_and_a_host_that_is_stopped_block_no_other(fleet):
    fleet.settle("a")
    fleet.start("broken", options=["--check=false"])
    fleet.expect("broken", "current")
    fleet.start("b")
    fleet.expect("broken", "current", "current")
    stopped = fleet.hosts.pop(fleet.block_at("two"))
    stopped.terminate()
    stopped.wait()
    fleet.unblock()
    fleet.hosts.pop("broken").terminate()
    assert (fleet.wait(), fleet.values()) == (0, ["two"])


def test_the_last_good_keys_outlast_a_compaction_of_the_revision_that_proved_them(fleet):
    fleet.settle("a")
    revision = fleet.client.put("elsewhere", "").revision
    fleet.client.administer("POST", "/v3/kv/compaction", {"revision": revision})
    fleet.put("bad")
    fleet.expect("failed")
    fleet.start("new")
    fleet.expect("failed", "held")
    assert fleet.values() == ["one", "one"]
    assert len({each.revision for each in read_hosts(fleet.client, fleet.root)}) == 1


@pytest.mark.parametrize(("first", "second"), [("old", "new"), ("new", "old")])
def test_hosts_of_the_last_release_share_failures_and_good_keys(fleet, first, second):
    versions = {"old": sources_of(RELEASED[-1].commit), "new": None}
    fleet.start(first, sources=versions[first])
    fleet.expect("current")
    fleet.put("bad")
    fleet.expect("failed")
    fleet.start(second, sources=versions[second])
    fleet.expect("failed", "held")
    assert fleet.values() == ["one", "one"]
    fleet.put("two")
    assert (fleet.wait(), fleet.values()) == (0, ["two", "two"])
    assert (fleet.reached("bad"), fleet.reached("two")) == ([first], [first, second])


def test_a_restarted_host_returns_to_its_previous_content_in_a_turn(fleet):
    fleet.settle("a")
    fleet.block_at("two")
    fleet.hosts["a"].kill()
    fleet.hosts["a"].wait()
    fleet.end_turn()
    fleet.start("a")
    eventually("the return", lambda: fleet.reached("one") == ["a", "a"])
    holders = len(fleet.queue())
    fleet.unblock()
    assert holders == 1


def test_a_queued_host_leaves_at_once_on_sigterm(fleet):
    fleet.settle("a", "b")
    other = fleet.hosts["b" if fleet.block_at("two") == "a" else "a"]
    eventually("a queue", lambda: len(fleet.queue()) == 2)
    other.terminate()
    other.wait(30)
    assert (len(fleet.queue()), len(read_hosts(fleet.client, fleet.root))) == (1, 1)
    fleet.unblock()
    assert fleet.wait() == 0


def test_parallel_hosts_overlap_up_to_the_limit(fleet):
    fleet.settle("a", "b", "c", options=["--parallel=2"])
    fleet.block_at("two")
    eventually("two reloads", lambda: len(fleet.reached("two")) == 2)
    fleet.expect("applying", "applying", "waiting")
    fleet.unblock()
    assert (fleet.wait(), fleet.most_at_once()) == (0, 2)


def test_wait_needs_hosts_that_have_seen_the_current_keys(fleet):
    code, _, errors = fleet.rollout("--wait=0")
    assert (code, "no host is running" in errors) == (1, True)
    fleet.settle("a")
    fleet.put("anything", key="unused")
    assert (fleet.wait(), fleet.reached("one")) == (0, ["a"])
    fleet.client.delete(fleet.prefix + "v")  # The template fails.
    assert fleet.wait() == 1
    fleet.block_at("two")
    code, output, errors = fleet.rollout("--wait=0")
    assert (code, "1 of 1 hosts lack the current keys" in errors) == (1, True)
    assert output.split()[:4] == ["HOST", "REVISION", "STATE", "ERROR"]
    assert fleet.rollout()[0] == 0
    fleet.unblock()


def test_a_lost_status_returns_and_nothing_else_is_written(fleet):
    fleet.settle("a", "b")
    eventually("an empty queue", lambda: not fleet.queue())
    first, _ = fleet.client.items(fleet.root + b"hosts/")
    revision = fleet.client.put("elsewhere", "").revision
    fleet.client.delete(first.key)
    fleet.expect("current", "current")
    assert [each.key for each in fleet.client.log(fleet.root, since=revision)] == [first.key] * 2


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (["app/", "--rollout=app/rollout"], "choose a name outside the prefixes"),
        (["", "--rollout=web"], "choose a name outside the prefixes"),
        (["app/", "--rollout=/"], "the name is empty"),
        (["app/", "--parallel=2"], "needs --rollout"),
    ],
)
def test_bad_options_are_usage_errors(arguments, problem):
    plan = parse_command_line(["sync", *arguments, "--to=a.json"], {}, "anchor")
    assert isinstance(plan, UsageErrors)
    assert problem in str(plan)


def test_a_host_without_access_to_the_rollout_says_so_and_waits_for_it(tmp_path):
    certificates = create_pki(tmp_path / "secure", "node1")
    files = {"ca": certificates / "ca.crt", "token_file": certificates / "admin.token"}
    with running_secure_cluster(certificates, 1) as cluster, contextlib.ExitStack() as stack:
        endpoint = f"https://127.0.0.1:{cluster.nodes[0].http_port}"
        admin = stack.enter_context(Client(endpoint, timeout=60, **files))
        admin.put("app/v", "one")
        user = admin.administer("POST", "/users/web/tokens", {"read": [{"prefix": "app/"}]})
        access = {"ANCHOR_ENDPOINTS": endpoint, "ANCHOR_CA": str(files["ca"])}
        command = [*COMMAND, "sync", "app/", f"--to={tmp_path}/app.json", "--rollout=web"]
        variables = environment(**access, ANCHOR_TOKEN=user["token"])
        process = stack.enter_context(
            subprocess.Popen(command, env=variables, stderr=subprocess.PIPE, text=True)
        )
        stack.callback(process.kill)
        assert "forbidden" in process.stderr.readline()
        assert not (tmp_path / "app.json").exists()
        grant = ("user", "grant", "web", "--read=web/", "--write=web/")
        assert run(*grant, **access, ANCHOR_TOKEN_FILE=str(files["token_file"])).returncode == 0
        waited = run("rollout", "web", "--wait=50s", **access, ANCHOR_TOKEN=user["token"])
        assert (waited.returncode, (tmp_path / "app.json").exists()) == (0, True)


@pytest.mark.parametrize(
    "size", [5, pytest.param(50, marks=[pytest.mark.extended, pytest.mark.exclusive])]
)
def test_hosts_take_turns_while_the_leader_is_killed(tmp_path, size):
    (tmp_path / "cluster").mkdir()
    with running_cluster(tmp_path / "cluster", 3) as cluster, contextlib.ExitStack() as stack:
        fleet = Fleet(cluster, tmp_path, stack)
        fleet.settle(*(f"host{number}" for number in range(size)))
        leader = cluster.leader()
        fleet.put("two")
        eventually("the first reloads", lambda: len(fleet.reached("two")) >= size // 5, 120)
        leader.kill()
        fleet.expect(*["current"] * size)
        assert (fleet.wait(), sorted(fleet.reached("two"))) == (0, sorted(fleet.hosts))

        leader.start()
        cluster.wait_until_healthy()
        leader = cluster.leader()
        host = fleet.block_at("bad")
        leader.kill()
        fleet.unblock()
        fleet.expect("failed", *["held"] * (size - 1))
        assert (fleet.wait(), fleet.reached("bad")) == (1, [host])
        assert (fleet.values(), fleet.most_at_once()) == (["two"] * size, 1)
