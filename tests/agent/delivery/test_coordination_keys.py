"""Locks and the records of jobs below a delivered prefix set no variable, and restart no server."""

import contextlib
import json

import pytest

from anchor.agent.delivery.rollout.fleet import read_hosts
from anchor.agent.delivery.source import Source, read_input
from anchor.conventions.jobs import Record
from tests.support.agent.fleets import SERVER, Fleet
from tests.support.cli.processes import run
from tests.support.cluster.processes import running_cluster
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


@contextlib.contextmanager
def coordination(fleet):
    """Write a job's record, and hold a semaphore and a lock."""
    fleet.put(Record(owner="a host").encode(), key="nightly.ticks")
    client, name = fleet.client, fleet.prefix.rstrip("/")
    with client.semaphore(f"{name}/workers", 2, ttl=600), client.lock(f"{name}/backup", ttl=600):
        yield


def output(fleet, *words):
    result = run(*words, ANCHOR_ENDPOINTS=",".join(fleet.endpoints))
    return (result.stdout or result.stderr).decode()


def test_only_settings_are_left_in_a_mirror_and_in_the_history(fleet):
    lookalikes = {b"account/123456789012": b"permanent", b"clock.ticks": b"100"}
    for name, value in lookalikes.items():
        fleet.put(value, key=name.decode())
    fleet.client.put(f"{fleet.prefix}flag/cafe", "temporary", ttl=600)
    expected = {b"v": b"one", b"flag/cafe": b"temporary", **lookalikes}
    prefixes = [fleet.prefix.encode()]
    source = Source(fleet.client, prefixes, lambda: None, print)
    with contextlib.closing(source):
        source.read()
        with coordination(fleet):
            eventually("the mirror has all keys", lambda: len(source.read().keys) == 8)
            keys = source.read()
    assert keys.settings.keys == expected
    assert read_input(fleet.client, prefixes, keys.revision).settings.keys == expected


def test_a_mirror_with_locks_is_read_without_a_request(fleet, monkeypatch):
    source = Source(fleet.client, [fleet.prefix.encode()], lambda: None, print)
    with contextlib.closing(source), coordination(fleet):
        monkeypatch.setattr(fleet.client, "items", lambda *_, **__: pytest.fail("it was reread"))
        assert source.read().settings.keys == {b"v": b"one"}
        fleet.put("two")
        eventually("the mirror has it", lambda: source.read().settings.keys == {b"v": b"two"})


def test_variables_omit_them_and_other_formats_do_not(fleet):
    sync = "sync", fleet.prefix, "--to=-", "--once"
    with coordination(fleet):
        assert output(fleet, *sync, "--format=env") == "V=one\n"
        assert len(json.loads(output(fleet, *sync, "--format=json"))) == 4
        fleet.client.delete(f"{fleet.prefix}v")
        assert "--allow-empty" in output(fleet, *sync, "--format=docker-env")
        assert "--allow-empty" in output(fleet, "exec", fleet.prefix, "--", "true")


def test_the_servers_of_a_rollout_are_not_restarted(fleet):
    fleet.start("a", options=["--min-uptime=0.1s"], server=SERVER)
    fleet.expect("current")
    fleet.expect_starts("one", "a")
    with coordination(fleet):
        digests = read_input(fleet.client, [fleet.prefix.encode()]).digests
        eventually(
            "the host has seen them",
            lambda: [each.prefixes for each in read_hosts(fleet.client, fleet.root)] == [digests],
        )
        assert fleet.wait() == 0
        fleet.put("two")
        fleet.expect_starts("two", "a")
    assert fleet.reached("one") == ["a"]
