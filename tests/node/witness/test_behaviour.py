"""What two real nodes with a witness do when a node, the link or the witness fails."""

import json
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from anchor.backup.recovery import examine
from anchor.client import Client
from anchor.node.witness.stores.directory import RECORD_DIRECTORY
from anchor.raft import WitnessRecord
from tests.support.cluster.backups import run_cli
from tests.support.cluster.network import unavailable_reason
from tests.support.cluster.processes import children_of, is_running
from tests.support.cluster.shims import compile_shim
from tests.support.node.witness_pair import SHORT_TIMEOUTS, Pair, running_fragile_pair, running_pair
from tests.support.programs.http_server import FaultyS3, serving
from tests.support.programs.seaweedfs import WRITER, use_environment
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def shared_pair(tmp_path_factory):
    with running_pair(tmp_path_factory.mktemp("pair"), *SHORT_TIMEOUTS) as pair:
        yield pair


@pytest.fixture
def pair(shared_pair):
    shared_pair.restore_redundancy()
    yield shared_pair
    print(shared_pair.logs())


@pytest.fixture(scope="module")
def fragile_pair(tmp_path_factory):
    if reason := unavailable_reason():
        pytest.skip(reason)
    with running_fragile_pair(tmp_path_factory.mktemp("fragile"), *SHORT_TIMEOUTS) as pair:
        yield pair


def endpoint(node):
    return f"{node.host}:{node.http_port}"


def assert_serves_nothing(node):
    eventually("the node has no leader", lambda: (node.status() or {}).get("leader_id", 0) is None)
    for method, consistency in (("PUT", {}), ("GET", {}), ("GET", {"X-Consistency": "lease"})):
        status, _, body = node.request(method, "/kv/refused", headers=consistency)
        assert (status, json.loads(body)["code"]) == (503, "no_leader")


def test_every_write_is_on_both_disks(pair):
    def write_while_redundant():
        pair.restore_redundancy()
        leader = pair.leader()
        version = leader.witness()["version"]
        statuses = [leader.request("PUT", f"/kv/both/{n}")[0] for n in range(20)]
        status = leader.status()
        # A busy machine can stall the follower, which degrades the cluster and changes the record.
        is_undisturbed = status["witness"]["version"] == version and set(statuses) == {200}
        return is_undisturbed and not status["witness"]["degraded"] and status["commit_index"]

    committed = eventually("writes leave the record unchanged", write_while_redundant)
    children = [child for node in pair.nodes for child in children_of(node.process.pid)]
    pair.kill_all()
    eventually("the nodes have exited", lambda: not any(map(is_running, children)))
    assert all(examine(node.directory).last_index >= committed for node in pair.nodes)


def test_witness_outage_causes_only_a_warning(pair):
    leader, follower = pair.leader_first()
    logged = len(leader.log_path.read_text())
    with pair.witness_outage(), pair.checked_writes("outage"):
        for node in pair.nodes:
            eventually("it notices", lambda node=node: node.witness()["state"] == "unreachable")
            node.wait_until_ready()
            assert node.lacks([]) == []
        leader.change("/leader", {"id": follower.node_id})  # elections need no witness either
        follower.write("outage")
        assert not follower.witness()["degraded"]
    lines = leader.log_path.read_text()[logged:].splitlines()
    assert any('"warning"' in line and "witness" in line for line in lines)


@pytest.mark.parametrize("fault", ["kill", "pause", "stop"])
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_other_node_serves_until_the_failed_one_returns(pair, role, fault):
    failing, survivor = pair.leader_first()[:: 1 if role == "leader" else -1]
    key = f"{role}-{fault}"
    with pair.checked_writes(key):
        getattr(failing, fault)()
        try:
            survivor.write(key)
            survivor.wait_until_ready()
            assert survivor.lacks([key]) == []
            view = survivor.witness()
            assert (view["degraded"], view["holders"]) == (True, [survivor.node_id])
        finally:
            if fault == "pause":
                failing.resume()
        # A former leader must not answer from its old lease.
        if fault == "pause":
            assert failing.request("GET", f"/kv/{key}", None, {"X-Consistency": "lease"})[0] != 404
        pair.restore_redundancy()
    if fault == "kill":  # the redundancy is real: the returned node can go on alone
        assert pair.degrade(survivor).lacks([key]) == []


def test_exactly_one_node_serves_while_the_link_is_down(fragile_pair):
    pair = fragile_pair
    with pair.checked_writes("link") as writers:
        with pair.link_failure():
            winner = eventually("one serves", lambda: [n for n in pair.nodes if n.put("cut")])[0]
            since = time.monotonic()
            (loser,) = set(pair.nodes) - {winner}
            eventually("the other waits", lambda: loser.witness()["waiting_for"])
            assert_serves_nothing(loser)
            assert winner.lacks(["cut"]) == []
            assert writers.acknowledged_after(since, except_node=winner.node_id) is None
        pair.restore_redundancy()
        assert loser.lacks(["cut"]) == []


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_other_node_serves_while_a_disk_hangs(fragile_pair, role):
    pair = fragile_pair
    failing, survivor = pair.leader_first()[:: 1 if role == "leader" else -1]
    with pair.checked_writes(f"hung-{role}"):
        with failing.hung_disk():
            eventually(
                "it is degraded", lambda: survivor.witness()["holders"] == [survivor.node_id]
            )
            survivor.write("hung")
        pair.restore_redundancy()


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_node_without_its_peer_and_the_witness_takes_no_writes(pair, role):
    remaining, failing = pair.leader_first()[:: 1 if role == "leader" else -1]
    with pair.witness_outage():
        failing.kill()
        assert_serves_nothing(remaining)
        for method, path in (("GET", "/readyz"), ("PUT", "/kv/alone")):
            eventually(
                "its errors name the witness",
                lambda m=method, p=path: "state is unreachable" in str(remaining.request(m, p)),
            )
    remaining.write("witness-is-back")


def test_recorded_survivor_needs_the_witness_no_longer(pair):
    survivor = pair.degrade(pair.nodes[0])
    with pair.witness_outage():
        eventually("it notices", lambda: survivor.witness()["state"] == "unreachable")
        survivor.write("alone")
        assert survivor.lacks(["alone"]) == []
        survivor.wait_until_ready()


def test_stale_node_waits_for_the_survivor(pair):
    stale = pair.leader()
    survivor = pair.degrade(stale)
    survivor.write("only-on-the-survivor")
    survivor.kill()
    stale.start()
    eventually("it waits", lambda: stale.witness().get("waiting_for") == [survivor.node_id])
    assert_serves_nothing(stale)
    waiting = f"waiting for node {survivor.node_id}"
    assert waiting in stale.readiness()
    assert waiting in stale.call("PUT", "/kv/refused")[1]
    eventually("the node logs it", lambda: waiting in stale.log_path.read_text())
    pair.restore_redundancy()
    assert stale.lacks(["only-on-the-survivor"]) == []


def test_lock_and_fencing_tokens_survive_a_failover(pair):
    leader, survivor = pair.leader_first()
    endpoints = [endpoint(node) for node in pair.nodes]
    with Client(endpoints, timeout=60) as client, ThreadPoolExecutor(1) as pool:

        def next_token():
            with client.lock("primary", ttl=60) as lock:
                return lock.token

        with client.lock("primary", ttl=60) as lock:
            held = lock.token
            waiter = pool.submit(next_token)
            eventually("the waiter is queued", lambda: len(client.keys("primary/").entries) == 2)
            pair.degrade(leader)
            assert not lock.lost
            assert not waiter.done()
        granted_while_degraded = waiter.result()
        pair.restore_redundancy()
        pair.degrade(survivor)
        assert held < granted_while_degraded < next_token()


def test_neither_a_failover_nor_a_shutdown_waits_for_a_blocked_removal(tmp_path):
    compile_shim("shared_directory", tmp_path)
    pair = Pair(tmp_path, *SHORT_TIMEOUTS)
    for node in pair.nodes:
        node.environment = {
            "LD_PRELOAD": str(tmp_path / "shared_directory.so"),
            "SHARED_DIRECTORY": str(pair.location / RECORD_DIRECTORY) + "/",
            "SHARED_FAULT": str(tmp_path / "fault"),
        }
    (tmp_path / "fault").write_text("held")
    try:
        for position in (1, 0):  # the follower, and then the leader
            pair.restore_redundancy()
            survivor = pair.degrade(pair.leader_first()[position])
        assert survivor.stop() == 0
        assert len([*pair.location.glob(f"{RECORD_DIRECTORY}/*")]) > 2
    finally:
        print(pair.logs())
        pair.kill_all()


def delete(pair, _earlier):
    shutil.rmtree(pair.location / RECORD_DIRECTORY)


def damage(pair, _earlier):
    for path in pair.location.rglob("record.json"):
        path.write_bytes(path.read_bytes()[:-9])


def roll_back(pair, earlier):
    for path in pair.location.rglob("record.json"):
        path.write_bytes(earlier)


def overwrite_with_another_clusters(pair, _earlier):
    roll_back(pair, WitnessRecord("other-witness", "other-cluster").encode())


@pytest.mark.parametrize(
    ("state", "spoil"),
    [
        ("missing", delete),
        ("damaged", damage),
        ("rolled_back", roll_back),
        ("foreign", overwrite_with_another_clusters),
    ],
)
def test_spoiled_record_is_neither_trusted_nor_recreated_until_a_reset(pair, state, spoil):
    earlier, old_id = pair.stored_record(), pair.leader().witness()["id"]
    stale = pair.nodes[0]
    survivor = pair.degrade(stale)
    survivor.write(state)
    assert survivor.stop() == 0
    spoil(pair, earlier)
    spoiled = pair.stored_record()

    survivor.start()
    eventually(f"it is {state}", lambda: survivor.witness().get("state") == state)
    assert not survivor.put("refused")
    stale.start()
    eventually("the stale node notices too", lambda: stale.witness().get("state") == state)
    pair.wait_until_healthy()
    assert stale.lacks([state]) == []
    assert pair.stored_record() == spoiled

    force = ["--force"] if state == "foreign" else []
    result = run_cli("witness", "reset", *force, "--endpoints", endpoint(survivor))
    assert result.returncode == 0, result.stderr
    pair.restore_redundancy()
    assert survivor.witness()["id"] != old_id
    pair.degrade(survivor)


def test_storage_without_atomic_writes_is_refused_at_setup(tmp_path, monkeypatch):
    storage = FaultyS3("ignores If-Match")
    with serving(storage) as server:
        use_environment(monkeypatch, {"AWS_ENDPOINT_URL": server.origin, **WRITER})
        pair = Pair(tmp_path, *SHORT_TIMEOUTS, location="s3://bucket/witness")
        try:
            pair.start()
            for node in pair.nodes:
                eventually(
                    "it reports the refusal",
                    lambda node=node: (
                        "atomic conditional writes" in (node.witness()["error"] or "")
                    ),
                )
                assert node.witness()["state"] == "pending"
                node.write("served")
        finally:
            pair.kill_all()
    assert not any(path.endswith("/witness") for path in storage.objects)
