"""The ``locks`` subcommand, and the manual's lock recipe with curl."""

import json
import re
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from anchor.client import Client
from tests.support.cli.processes import ROOT, run
from tests.support.cluster.processes import running_cluster
from tests.support.etcd.servers import program
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("locks"), 1) as cluster:
        yield cluster.leader().url


@pytest.fixture
def client(url):
    with Client(url, timeout=60) as connected:
        yield connected


def listed(url, prefix):
    return json.loads(run("locks", prefix, "--json", ANCHOR_ENDPOINTS=url).stdout)["locks"]


def waiters(url, prefix):
    return [lock["waiters"] for lock in listed(url, prefix)]


def test_every_kind_of_lock_is_listed_with_its_holders(url, client):
    with (
        ThreadPoolExecutor() as pool,
        client.semaphore("a/pool", 2, value="x" * 2000) as first,
        client.semaphore("a/pool", 2, value=b"\x1b[2J\n") as second,
        client.election("a/vote").campaign("host1") as leading,
        client.lock("other"),
    ):
        waiter = client.lock("a/job", value="bob")
        with client.lock("a/job", value="ann") as holder:
            waiting = pool.submit(waiter.acquire)
            eventually("bob waits", lambda: waiters(url, "a/") == [1, 0, 0])
            (job,) = listed(url, "a/j")
            lines = run("locks", "a/", ANCHOR_ENDPOINTS=url).stdout.decode().splitlines()
            tokens = [str(each.token) for each in (holder, first, second, leading)]
        waiting.result()
        waiter.release()
    assert [each["value"] for each in job["holders"] + job["waiting"]] == ["ann", "bob"]
    rows = [re.split(" {2,}", line) for line in lines]
    assert [row[:3] + row[4:] for row in rows] == [
        ["LOCK", "TOKEN", "WAITERS", "VALUE"],
        ["a/job", tokens[0], "1", "ann"],
        ["a/pool", tokens[1], "0", "(too long to list)"],
        ["a/pool", tokens[2], "0", r"\x1b[2J\n"],
        ["a/vote", tokens[3], "0", "host1"],
    ]
    result = run("locks", "a/", ANCHOR_ENDPOINTS=url)
    assert (result.returncode, result.stdout, listed(url, "a/")) == (0, b"", [])
    assert b"no locks are held" in result.stderr


def test_a_lock_of_etcdctl_is_listed(url):
    command = [program("etcdctl"), "--endpoints", url, "lock", "etcd"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as holder:
        try:
            key = holder.stdout.readline().strip()
            assert [lock["holders"][0]["key"] for lock in listed(url, "etcd")] == [key]
        finally:
            holder.terminate()


@pytest.fixture
def start_recipe(url, tmp_path):
    """Starts the example script. Its job prints the token, and then exits as its input says."""
    if not shutil.which("curl"):
        pytest.skip("needs curl")
    script = (ROOT / "examples/lock.sh").read_text().replace("http://localhost:8001", url)
    job = tmp_path / "backup.sh"
    job.write_text('#!/bin/sh\necho "$1"\nread code\nexit "$code"\n')
    job.chmod(0o755)
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    return lambda: subprocess.Popen(["sh", "-c", script], cwd=tmp_path, text=True, **pipes)


def test_the_curl_recipe_holds_renews_and_releases_the_lock(url, start_recipe):
    with start_recipe() as script:
        token = int(script.stdout.readline())
        assert listed(url, "nightly")[0]["holders"][0]["token"] == token
        assert (
            run("lock", "nightly", "--wait=0", "--", "true", ANCHOR_ENDPOINTS=url).returncode == 6
        )
        seen = []

        def is_renewed():
            seen.append(listed(url, "nightly")[0]["holders"][0]["ends"]["seconds_left"])
            return seen[-1] > min(seen)

        eventually("the session is renewed", is_renewed)
        script.communicate("9\n")
    assert (script.returncode, listed(url, "nightly")) == (9, [])


@pytest.mark.parametrize("is_removed", [False, True])
def test_the_curl_recipe_runs_its_job_only_with_the_lock(url, client, start_recipe, is_removed):
    with client.lock("nightly"):
        script = start_recipe()
        eventually("the script waits", lambda: waiters(url, "nightly") == [1])
        (waiter,) = listed(url, "nightly")[0]["waiting"]
        if is_removed:
            client.delete(waiter["key"])
    expected = ("", 1) if is_removed else (f"{waiter['token']}\n", 0)
    assert (script.communicate("0\n")[0], script.returncode) == expected
    assert listed(url, "nightly") == []
