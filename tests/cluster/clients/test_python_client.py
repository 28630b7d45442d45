"""The Python client and the programs in examples/ against a cluster of real processes."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from anchor.client import Client, Compacted, ConfigTimeout, Key, PreconditionFailed, Watch
from anchor.client.core import watch_resume as watching
from anchor.client.download import open_download
from anchor.client.http.connections import Request
from tests.support.client.blocking_adapter import client_kind, pytest_generate_tests
from tests.support.cluster.processes import ROOT, Cluster
from tests.support.cluster.programs import Program, endpoints, paused, restarted
from tests.support.waiting import READY_SECONDS, eventually

pytestmark = pytest.mark.system

# run each test with the blocking and the asyncio client
__all__ = ["client_kind", "pytest_generate_tests"]

PAUSE_SECONDS = 0.05  # between the writes of one thread


# --------------------------------------------------------------------- the client


def test_keys_conditions_and_indexes(cluster: Cluster) -> None:
    """Real nodes behave like the fakes in the client's unit tests."""
    for sessions in (True, False):
        with Client(endpoints(cluster), sessions=sessions) as client:
            client.delete(b"\xffk")
            first = client.put_if(b"\xffk", b"\x00\xfe", 0)
            second = client.put(b"\xffk", "text")
            entry = client.entry(b"\xffk")
            assert entry is not None
            assert (entry.key, entry.value) == (b"\xffk", b"text")
            assert (entry.create_index, entry.mod_index, entry.version) == (first, second, 2)
            for call in (
                lambda: client.put_if(b"\xffk", b"", first),  # noqa: B023 - called immediately
                lambda: client.put_if(b"\xffk", b"", 0),
                lambda: client.delete_if(b"\xffk", first),  # noqa: B023
            ):
                with pytest.raises(PreconditionFailed) as failed:
                    call()
                assert failed.value.mod_index == second
            client.delete_if(b"\xffk", second)
            with pytest.raises(PreconditionFailed) as failed:
                client.delete_if(b"\xffk", second)
            assert failed.value.mod_index is None
            assert client.entry(b"\xffk") is None


@pytest.mark.usefixtures("long_discovery_timeout")
def test_client_discovers_other_nodes_and_fails_over(cluster: Cluster) -> None:
    node = cluster.nodes[0]
    with Client(f"127.0.0.1:{node.http_port}") as client:
        client.put("found", "1")
        with restarted(node):
            client.put("found", "2")
            assert client.get("found") == b"2"
    cluster.wait_until_healthy()


@contextmanager
def exact_counter(client: Client) -> Iterator[Callable[[], int]]:
    """Increment from four threads during the block, and yield a function that reads the count.

    No increment may be lost, applied twice or left with an unknown outcome.
    """
    stopped = threading.Event()
    with ThreadPoolExecutor(4) as pool:
        client.delete("counter")  # the test for the other client may have run already

        def increment() -> int:
            increments = 0
            while not stopped.wait(PAUSE_SECONDS):
                entry = client.entry("counter")
                count, mod_index = (int(entry.value), entry.mod_index) if entry else (0, 0)
                try:
                    client.put_if("counter", str(count + 1), mod_index)
                except PreconditionFailed:
                    continue
                increments += 1
            return increments

        def read() -> int:
            return int(client.get("counter") or b"0")

        futures = [pool.submit(increment) for _ in range(4)]
        try:
            yield read
        finally:
            stopped.set()
        done = sum(each.result() for each in futures)
        assert read() == done


@contextmanager
def exact_watches(cluster: Cluster) -> Iterator[Callable[[], int]]:
    """Watch transactions on two keys through each node, and check that every event arrives once.

    Yields a function that returns the number of events that the slowest watch has received.
    """
    ann, bob, end = (Key(f"watched/{name}") for name in ("ann", "bob", "end"))
    stopped = threading.Event()
    written: list[tuple[int, bytes]] = []
    received: list[list[tuple[int, bytes]]] = [[] for _ in cluster.nodes]

    def write(client: Client) -> None:
        while not stopped.wait(PAUSE_SECONDS):
            value = str(len(written))
            outcome = client.txn(then=[ann.put(value), bob.put(value)])
            written.extend([(outcome.revision, value.encode())] * 2)
        client.txn(then=[end.put("")])

    def collect(watch: Watch, events: list[tuple[int, bytes]]) -> None:
        for change in watch:
            if change.key.endswith(b"end"):
                break
            assert change.key.endswith(b"ann" if change.more else b"bob")
            assert change.value is not None
            events.append((change.revision, change.value))

    with ExitStack() as stack:
        addresses = [f"127.0.0.1:{node.http_port}" for node in cluster.nodes]
        clients = [stack.enter_context(Client(each, timeout=20)) for each in addresses]
        watches = [stack.enter_context(each.watch(prefix="watched/")) for each in clients]
        pool = stack.enter_context(ThreadPoolExecutor(len(watches) + 1))
        watchers = [pool.submit(collect, *pair) for pair in zip(watches, received, strict=True)]
        writer = pool.submit(write, clients[0])
        try:
            yield lambda: min(map(len, received))
        finally:
            stopped.set()
        for future in (writer, *watchers):
            future.result()
    assert len(written) > 30
    assert received == [written] * 3


def wait_for_increase(description: str, read: Callable[[], int], amount: int) -> None:
    """Wait until a count has grown by more than ``amount``."""
    before = read()
    eventually(description, lambda: read() > before + amount)


def test_counters_and_watches_are_exact_while_leaders_fail(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each round pauses one leader and kills the next. ``FAILOVER_ROUNDS=10`` runs more rounds."""
    monkeypatch.setattr(watching, "MAX_SILENCE_SECONDS", 2.0)  # events arrive continuously
    with (
        Client(endpoints(cluster), timeout=20) as client,
        exact_counter(client) as count,
        exact_watches(cluster) as events,
    ):
        for fault in (paused, restarted) * int(os.environ.get("FAILOVER_ROUNDS", "1")):
            wait_for_increase("all watches receive events", events, 2)
            with fault(cluster.leader()):
                wait_for_increase("increments continue", count, 5)
                wait_for_increase("events continue", events, 12)
            cluster.wait_until_healthy()


def test_history_is_readable_until_compacted(cluster: Cluster) -> None:
    with Client(endpoints(cluster)) as client:
        client.delete_prefix("past/")  # the test for the other client may have run already
        key = Key("past/1")
        first = client.txn(then=[key.put("old"), Key("past/2").put("old")]).revision
        failed = client.txn(if_=[key.version > 1], then=[key.delete()], else_=[key.get()])
        assert (failed.succeeded, failed.results[0].entry) == (False, client.entry("past/1"))
        assert client.delete_prefix("past/") == 2
        assert client.get("past/1") is None
        assert client.get("past/1", revision=first) == b"old"
        page = client.keys("past/", revision=first)
        assert ([each.key for each in page.entries], page.revision) == (
            [b"past/1", b"past/2"], first,
        )  # fmt: skip
        with client.watch(prefix="past/", since=first, previous=True) as watch:
            one, other = next(watch), next(watch)
        assert [one.value, one.previous and one.previous.value, one.more] == [None, b"old", True]
        newest = client.txn(then=[key.put("new")]).revision
        status, _, _ = cluster.nodes[0].request("POST", "/compact", b'{"revision": %d}' % newest)
        assert status == 200
        for call in (
            lambda: client.get("past/1", revision=first),
            lambda: client.watch("past/1", since=first),
        ):
            with pytest.raises(Compacted) as compacted:
                call()
            assert compacted.value.oldest_revision == newest
        assert other.revision == one.revision


# --------------------------------------------------------------------- the examples


@pytest.mark.blocking
def test_example_counter_counts_every_increment_once(cluster: Cluster) -> None:
    """Two programs run concurrently while the leader is killed."""
    address = endpoints(cluster)
    with (
        Program("counter.py", address, "visits", "20") as one,
        Program("counter.py", address, "visits", "20") as other,
        restarted(cluster.leader()),
    ):
        assert [one.finish(), other.finish()] == [0, 0], (one.lines, other.lines)
    cluster.wait_until_healthy()
    with Client(address) as client:
        assert client.get("visits") == b"40"
    assert "visits: added 20, highest count 40" in one.lines + other.lines


@pytest.mark.blocking
def test_example_leader_is_succeeded_by_one_with_a_higher_token(cluster: Cluster) -> None:
    address = endpoints(cluster)
    with Program("leader_election.py", address, "ann") as ann:
        first = int(ann.wait_for_line("ann leads, token "))
        with Program("leader_election.py", address, "bob") as bob, Client(address) as client:
            eventually("ann works", lambda: b"ann" in (client.get("work") or b""))
            assert bob.lines == []
            ann.kill()
            assert int(bob.wait_for_line("bob leads, token ")) > first
            eventually("bob works", lambda: b"bob" in (client.get("work") or b""))


@pytest.mark.blocking
def test_example_feeds_pydantic(cluster: Cluster) -> None:
    address = endpoints(cluster)
    with (
        Client(address) as client,
        Program("live_settings.py", address, "live/", "override/") as program,
    ):
        program.wait_for_line('{"workers":1,"features":[],"database":{"host":"localhost"')
        client.put("override/database/port", "1")
        client.put("live/logo", b"\xff")
        values = {"workers": "4", "features": '["a"]', "database/host": "db", "database/port": "2"}
        client.txn(then=[Key(f"live/{name}").put(value) for name, value in values.items()])
        program.wait_for_line('{"workers":4,"features":["a"],"database":{"host":"db","port":1}}')
        client.put("live/workers", "many")
        assert "ValidationError in workers" in program.wait_for_line("keeping the settings: ")
        client.delete("live/workers")
        program.wait_for_line('{"workers":1,"features":["a"]')


@pytest.mark.usefixtures("long_discovery_timeout")
def test_config_survives_failover_and_is_stale_without_a_quorum(cluster: Cluster) -> None:
    leader = cluster.leader()
    follower = next(node for node in cluster.nodes if node is not leader)
    address = f"127.0.0.1:{leader.http_port}"  # it has to discover the others
    with Client(address, timeout=READY_SECONDS) as client, client.config("failover/") as config:
        config.wait_for(client.put("failover/a", "1"))
        with restarted(leader):
            assert config.wait_for(client.put("failover/a", "2")) == {"a": b"2"}
            with paused(follower):
                with pytest.raises(ConfigTimeout):
                    config.wait_for(timeout=0.3)
                assert (config["a"], config.staleness >= 0.3) == (b"2", True)
        assert config.wait_for(client.put("failover/a", "3")) == {"a": b"3"}
    cluster.wait_until_healthy()


@pytest.mark.blocking
def test_example_uses_grpc_with_generated_stubs(cluster: Cluster, tmp_path: Path) -> None:
    """The test runs the commands in the example's docstring."""
    program = ROOT / "examples" / "over_grpc.py"
    shutil.copytree(ROOT / "proto", tmp_path / "proto")
    (tmp_path / "examples").mkdir()
    shutil.copy(program, tmp_path / "examples")
    commands = re.findall("^    (?!pip)(.*)", program.read_text().split('"""')[1], re.MULTILINE)
    address = endpoints(cluster).partition(",")[0]
    script = "\n".join(commands).replace("localhost:8001", address)
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    result = subprocess.run(
        ["sh", "-euc", script],
        cwd=tmp_path,
        env=os.environ | {"PATH": path},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stderr
    assert result.stdout.splitlines()[1:] == [
        "found jobs/7 = paint the fence",
        "the job is ours",
        "PUT jobs/7",
        "PUT jobs/7/owner",
        "DELETE jobs/7/owner",
    ]


@pytest.mark.blocking
def test_bulk_load_survives_a_leader_failure(cluster: Cluster) -> None:
    lines = b"".join(b'{"key":"load/%06d","value":"%d"}\n' % (i, i) for i in range(60_000))
    leader = cluster.leader()
    (witness, *_) = (node for node in cluster.nodes if node is not leader)

    def applied_index() -> int:
        return int((witness.status() or {}).get("applied_index", 0))

    began = applied_index()
    endpoint = f"127.0.0.1:{witness.http_port}"
    with Client(endpoint, timeout=20) as client, ThreadPoolExecutor(1) as pool:
        loading = pool.submit(client.load, lines)
        eventually("the load has started", lambda: applied_index() > began + 5)
        with restarted(leader):
            loading.result()
            export = Request("GET", "/kv?prefix=load/", headers={"Accept": "application/x-ndjson"})
            with open_download(client, export) as download:
                assert b"".join(iter(lambda: download.read(1 << 20), b"")) == lines
            page = client.keys("load/", after="load/000998", limit=2)
        assert [entry.key for entry in page.entries] == [b"load/000999", b"load/001000"]
        assert page.next == b"load/001000"
    cluster.wait_until_healthy()
