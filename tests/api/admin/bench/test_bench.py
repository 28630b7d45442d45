"""The subcommand and the route on real nodes."""

import json
import os
import signal
import subprocess
import threading
from contextlib import closing, contextmanager

import pytest

from tests.support.cli.processes import COMMAND, environment, run
from tests.support.client.fakes import Act, FakeNode, problem
from tests.support.client.replies import json_reply
from tests.support.cluster import forking
from tests.support.cluster.processes import running_cluster
from tests.support.cluster.secure import new_token, running_secure_cluster
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

SHORT = {"duration_seconds": 0.1, "clients": 2}
LONG = {"duration_seconds": 60, "clients": 1, "max_bytes": 1 << 30}


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    return create_pki(tmp_path_factory.mktemp("bench") / "secure", "node1")


@pytest.fixture(scope="module")
def node(certificates):
    with running_secure_cluster(certificates, 1) as cluster:
        assert cluster.nodes[0].request("PUT", "/kv/app/keep", b"me")[0] == 200
        yield cluster.nodes[0]


@pytest.fixture
def options(node, certificates):
    return f"--endpoints=https://127.0.0.1:{node.http_port}", f"--ca={certificates}/ca.crt"


def get(node, path):
    status, _, body = node.request("GET", path)
    assert status == 200, body
    return json.loads(body)


def post(node, fields, token=None):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    status, _, body = node.request("POST", "/bench", json.dumps(fields).encode(), headers)
    return status, json.loads(body)


def bench_keys(node):
    return [each["key"] for each in get(node, "/kv")["entries"] if each["key"] != "app/keep"]


def is_clean(node):
    return not bench_keys(node) and not node.status()["sessions"]


@contextmanager
def streaming(node, fields, token=None, accept="application/x-ndjson"):
    headers = {"Authorization": f"Bearer {token or node.token}", "Accept": accept}
    with closing(node.connection(60)) as connection:
        connection.request("POST", "/bench", json.dumps(fields), headers)
        yield connection


@contextmanager
def running(*arguments, **variables):
    """Yield the process of a long test."""
    command = [*COMMAND, "bench", "--json", "--max-bytes=1GiB", "--clients=2", *arguments]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with forking.Popen(command, env=environment(**variables), **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def writing(node, *arguments, **variables):
    """Yield the process of a long test, once it has written a key."""
    with running(*arguments, **variables) as process:
        eventually("the test writes", lambda: bench_keys(node))
        yield process


def test_the_reported_writes_are_those_that_the_node_applied(node, options):
    before = node.status()
    arguments = "--json", "--duration=100ms", "--clients=3", "--value-bytes=70KiB"
    finished = run("bench", *arguments, *options, ANCHOR_TOKEN=node.token)
    assert (finished.returncode, finished.stderr) == (0, b"")
    result, after = json.loads(finished.stdout), node.status()
    assert after["revision"] - before["revision"] == result["writes"]["requests"] + 1
    assert (
        after["requests"]["reads"] - before["requests"]["reads"] >= result["reads"]["requests"] > 0
    )
    for phase in result["writes"], result["reads"]:
        assert sum(bucket["count"] for bucket in phase["histogram"]) == phase["requests"]
        assert [*phase["latency_ms"].values()] == sorted(phase["latency_ms"].values())
    assert result["cleaned_up"]
    assert is_clean(node)
    assert node.request("GET", "/kv/app/keep")[2] == b"me"
    on_node = post(node, SHORT)[1]
    assert [*on_node] == [*result]
    assert all([*on_node[part]] == [*result[part]] for part in ("plan", "writes", "reads"))


def test_a_prefix_is_never_chosen_from_the_grants(node, options):
    token = new_token(node, "shop", "shop/")["token"]
    revision = node.status()["revision"]
    finished = run("bench", "--duration=0.1", *options, ANCHOR_TOKEN=token)
    assert (finished.returncode, finished.stdout) == (1, b"")
    assert b"a prefix that no application reads (bench --prefix)" in finished.stderr
    assert post(node, SHORT, token)[0] == 403
    assert node.status()["revision"] == revision


def test_a_restricted_user_tests_below_the_prefix_that_it_names(node, options):
    token = new_token(node, "ann", "app/")["token"]
    fields = SHORT | {"prefix": "app/"}
    arguments = "--duration=0.1", "--clients=2", "--prefix=app/"
    finished = run("bench", *arguments, *options, ANCHOR_TOKEN=token)
    assert finished.returncode == 0, finished.stderr
    for text in (
        "below app/anchor-bench-",
        "Writes ",
        "Reads ",
        "p99 ",
        "up to ",
        "#" * 40,
        "deleted",
    ):
        assert text in finished.stdout.decode()
    since = node.status()["revision"]
    status, result = post(node, fields, token)
    assert (status, result["error"], result["reads"]["errors"]) == (200, None, 0)
    change = get(node, f"/history?since={since}&limit=1")["changes"][0]
    assert (change["author"], change["key"][:-3]) == ("ann", result["plan"]["prefix"])

    def is_in_top():  # After the earlier load, one short test may get too few samples.
        prefix = post(node, fields, token)[1]["plan"]["prefix"]
        return get(node, f"/top?prefix={prefix}")["prefixes"]["by_requests"]

    eventually("top shows a test's prefix", is_in_top)
    assert post(node, {"prefix": "other/"}, token)[0] == 403
    assert is_clean(node)


@pytest.mark.parametrize("grant", ["write", "read"])
def test_reads_need_their_own_permission_and_so_do_writes(node, grant):
    body = json.dumps({grant: [{"prefix": "drop/"}]}).encode()
    token = json.loads(node.request("POST", f"/users/only-{grant}/tokens", body)[2])["token"]
    status, result = post(node, SHORT | {"prefix": "drop/"}, token)
    if grant == "read":
        assert (status, result["code"]) == (403, "forbidden")
    else:
        assert result["writes"]["requests"] > 0
        assert (result["reads"], result["error"], result["cleaned_up"]) == (None, None, True)


def test_writing_ends_at_the_byte_limit_below_a_binary_prefix(node, options):
    arguments = "--json", "--duration=0.1", "--clients=20", "--max-bytes=1KiB", b"--prefix=\xff ?/"
    result = json.loads(run("bench", *arguments, *options, ANCHOR_TOKEN=node.token).stdout)
    assert result["plan"]["prefix_encoding"] == "base64"
    assert 0 < result["writes"]["requests"] <= result["plan"]["max_writes"] == 3
    assert is_clean(node)


def test_a_dry_run_writes_nothing(node, options):
    before = node.status()["revision"]
    finished = run("bench", "--dry-run", *options, ANCHOR_TOKEN=node.token)
    assert (finished.returncode, b"at most 62,368 writes" in finished.stdout) == (0, True)
    assert node.status()["revision"] == before


@pytest.mark.parametrize(
    ("fields", "detail"),
    [
        ({"clients": 0}, "from 1 to 256"),
        ({"clients": 1.5}, "whole number"),
        ({"clients": True}, "not a number"),
        ({"duration_seconds": 61}, "from 0.1 to 60"),
        ({"max_bytes": 10**400}, "max_bytes"),
        ({"max_bytes": 100}, "allows no write"),
        ({"clients": 17, "value_bytes": 1 << 20}, "at most 16 clients"),
        ({"consistency": "strong"}, "linearizable"),
        ({"prefix": "x" * 4090}, "too long"),
        ({"prefix": "\ud800"}, "not valid utf-8"),
        ({"prefix": "!", "prefix_encoding": "base64"}, "not valid base64"),
        ({"seconds": 1}, "no field"),
    ],
)
def test_invalid_parameters_are_rejected(node, fields, detail):
    status, result = post(node, fields)
    assert (status, detail in result["detail"]) == (400, True)


@pytest.mark.parametrize("accept", ["application/x-ndjson", "*/*"])
def test_one_test_runs_at_a_time_and_ends_when_its_caller_leaves(node, accept):
    with streaming(node, LONG, accept=accept):
        eventually("the test writes", lambda: bench_keys(node))
        assert post(node, SHORT)[1]["code"] == "bench_running"
    eventually("the keys are deleted", lambda: is_clean(node), 30)


def test_progress_is_streamed_until_a_revoked_permission_ends_the_test(node):
    token = new_token(node, "bob", "bob/")["token"]
    fields = LONG | {"prefix": "bob/"}
    with streaming(node, fields, token) as connection, connection.getresponse() as response:
        lines = map(json.loads, response)
        assert next(lines)["plan"]["prefix"].startswith("bob/")
        progress = next(line["progress"] for line in lines if line["progress"]["requests"])
        assert progress["phase"] == "writes"
        assert 0 < progress["fraction"] < 1
        revoke = json.dumps({"revoke": {"write": [{"prefix": "bob/"}]}}).encode()
        assert node.request("POST", "/users/bob", revoke)[0] == 200
        *_, result = lines
    assert (result["error"]["code"], result["reads"]) == ("forbidden", None)
    assert not result["cleaned_up"]  # the user may no longer delete the session's keys
    eventually("the session expires", lambda: is_clean(node))


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_command_cleans_up_and_prints_what_it_has(node, options, number):
    with writing(node, "--duration=60", *options, ANCHOR_TOKEN=node.token) as process:
        process.send_signal(number)
        output, errors = process.communicate(timeout=60)
    assert (process.returncode, b"interrupted" in errors) == (128 + number, True)
    assert json.loads(output)["cleaned_up"]
    assert is_clean(node)


def test_a_command_that_waits_for_its_session_ends_at_the_first_signal(node):
    is_waiting = threading.Event()

    def script(request):
        if request.target == "/bench":
            return json_reply(json.loads(node.request("POST", "/bench", b'{"dry_run":true}')[2]))
        if request.target != "/sessions":
            return problem(404, "not_found")
        is_waiting.set()
        return Act.HANG

    with (
        FakeNode(script) as fake,
        running("--timeout=10m", "--endpoints", fake.endpoint) as process,
    ):
        assert is_waiting.wait(60)
        process.send_signal(signal.SIGINT)
        _, errors = process.communicate(timeout=60)
    assert process.returncode in {-signal.SIGINT, 128 + signal.SIGINT}
    assert b"Traceback" not in errors


def test_the_keys_of_a_killed_command_expire(node, options):
    with writing(node, "--duration=60", *options, ANCHOR_TOKEN=node.token) as process:
        process.kill()
    eventually("the keys expire", lambda: is_clean(node), 60)


def test_a_failover_counts_as_errors_and_the_keys_are_still_deleted(tmp_path):
    with running_cluster(tmp_path, 3) as cluster:
        leader = cluster.leader()
        survivor = next(each for each in cluster.nodes if each is not leader)
        endpoints = f"--endpoints=127.0.0.1:{leader.http_port},127.0.0.1:{survivor.http_port}"
        with writing(survivor, "--duration=60", "--timeout=60s", endpoints) as process:
            leader.kill()
            cluster.leader()
            revision = survivor.status()["revision"]
            eventually("writes resume", lambda: survivor.status()["revision"] > revision + 100)
            process.send_signal(signal.SIGINT)
            result = json.loads(process.communicate(timeout=60)[0])
        assert result["writes"]["errors"] > 0
        assert (result["error"], result["cleaned_up"]) == (None, True)
        assert is_clean(survivor)


def test_a_test_stays_within_the_quota(tmp_path):
    with running_cluster(tmp_path, 1, "--quota-bytes=1MiB") as cluster:
        (node,) = cluster.nodes
        for _ in range(3):
            result = post(node, {**SHORT, "max_bytes": 1 << 30, "value_bytes": 30_000})[1]
            assert (result["plan"]["limited_by"], result["error"]) == ("quota", None)
        assert not node.status()["disk"]["over_quota"]
        assert node.request("PUT", "/kv/filler", os.urandom(1_500_000))[0] == 200
        eventually("the node is over its quota", lambda: node.status()["disk"]["over_quota"])
        assert post(node, SHORT)[1]["code"] == "quota_exceeded"


def test_changes_older_than_the_retention_limit_the_writes(tmp_path):
    with running_cluster(tmp_path, 1, "--history=1s") as cluster:
        (node,) = cluster.nodes
        assert node.request("PUT", "/kv/app/keep", b"me")[0] == 200

        def limited_plan():
            plan = post(node, {"dry_run": True})[1]["plan"]
            return plan if plan["limited_by"] == "history" else None

        assert eventually("the change is old", limited_plan)["max_writes"] == 4999
        assert post(node, {"dry_run": True, "max_bytes": 1 << 24})[1]["plan"]["limited_by"] is None
