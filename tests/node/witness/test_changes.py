"""Setting up and changing the witness of two real nodes.

Each node has a working directory of its own, in which the link ``nas`` stands for a mount. Only the
second node has ``--witness``, and only the first has credentials for S3.
"""

import json
import os
import shutil
from contextlib import closing, contextmanager

import pytest

from anchor.client import Client, Refused
from anchor.node.witness.stores.directory import DirectoryBackend
from anchor.raft import WitnessRecord
from tests.support.cli.processes import run
from tests.support.cluster.processes import RESPONSE_SECONDS, ROOT, Cluster
from tests.support.cluster.writers import Writers, missing_keys
from tests.support.programs.http_server import FaultyS3, serving
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

NAS = "/proc/self/cwd/nas"
HOME = f"{NAS}/witness"
OTHER_CLUSTERS = WitnessRecord("other-witness", "other-cluster")


class Site(Cluster):
    """Two nodes, their NAS and their S3 server."""

    def __init__(self, directory, s3, s3_origin):
        super().__init__(directory, 2)
        self.s3, self.nas = s3, directory / "nas"
        (self.nas / "witness").mkdir(parents=True)
        self.nodes[1]._flags += (f"--witness={HOME}",)
        keys = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
        self._environments = [
            {"AWS_ENDPOINT_URL": s3_origin, "AWS_EC2_METADATA_DISABLED": "true", **credentials}
            for credentials in (keys, dict.fromkeys(keys, ""))
        ]
        for node in self.nodes:
            node.sources = directory / f"{node.node_id}-host"
            node.sources.mkdir()
            (node.sources / "anchor").symlink_to(ROOT / "anchor")

    def start_node(self, node):
        node.start(**self._environments[self.nodes.index(node)])

    def start_stopped(self):
        for node in self.nodes:
            if node.process is None:
                self.start_node(node)
        self.wait_until_healthy()

    def mount(self, node, storage):
        link = node.sources / "link"
        link.symlink_to(storage)
        link.replace(node.sources / "nas")

    def own_disk(self, node):
        (node.sources / "disk" / "witness").mkdir(parents=True, exist_ok=True)
        return node.sources / "disk"

    def record(self, name="witness"):
        return DirectoryBackend(self.nas / name)

    def follower(self):
        leader = self.leader()
        return next(node for node in self.nodes if node is not leader)

    def cli(self, *words):
        endpoints = ",".join(f"{node.host}:{node.http_port}" for node in self.nodes)
        return run("witness", *words, "--endpoints", endpoints)

    def call(self, method, path="/witness", **body):
        """Send a request through the follower, if there is one. Return the error, or None."""
        node = self.follower() if all(node.process for node in self.nodes) else self.leader()
        endpoint = f"{node.host}:{node.http_port}"
        with closing(Client(endpoint, timeout=RESPONSE_SECONDS, sessions=False)) as client:
            try:
                client.administer(method, path, body or None)
            except Refused as error:
                return error
        return None

    def wait_for(self, *nodes, **expected):
        """Wait until the nodes' views have these values, and return the last one."""

        def matches():
            views = [view_of(node) for node in nodes or self.nodes]
            return all(view.items() >= expected.items() for view in views) and views[-1]

        return eventually(f"the witness has {expected}", matches)

    @contextmanager
    def without_downtime(self):
        with Writers(self, 2, os.urandom(4).hex(), pause_seconds=0.05) as writers:
            eventually("a write is acknowledged", lambda: writers.acknowledged)
            yield
        assert writers.errors == []
        assert missing_keys(self.leader(), writers.acknowledged) == []


def view_of(node):
    return (node.status() or {}).get("witness") or {}


def events(node, change):
    found = json.loads(node.request("GET", "/events")[2])["events"]
    return [event["message"] for event in found if event.get("witness") == change]


def wait_for_event(node, change, text):
    eventually(f"{change}: {text}", lambda: any(text in each for each in events(node, change)))


@pytest.fixture(scope="module")
def first_start(tmp_path_factory):
    """Start without the storage, and then with one that is not shared. Yields what was reported."""
    s3 = FaultyS3()
    with serving(s3) as served:
        site = Site(tmp_path_factory.mktemp("site"), s3, served.origin)
        first, second = site.nodes
        try:
            site.start_stopped()
            wait_for_event(second, "pending", "is not added yet")
            unreachable, write = view_of(second), second.request("PUT", "/kv/early")[0]
            site.mount(first, site.nas)
            site.mount(second, site.own_disk(second))
            wait_for_event(second, "pending", "is refused")
            not_shared, reports = view_of(second), events(second, "pending")
            site.mount(second, site.nas)
            site.wait_for(state="ok")
            yield site, unreachable, write, not_shared, reports
        finally:
            site.kill_all()


@pytest.fixture
def site(first_start):
    site = first_start[0]
    site.start_stopped()
    site.wait_for(state="ok", degraded=False, location=HOME)
    yield site
    print(site.logs())


def test_witness_of_the_flag_is_added_once_all_voters_share_it(first_start):
    _, unreachable, write, not_shared, reports = first_start
    assert (unreachable["state"], unreachable["votes"], write) == ("pending", False, 200)
    assert "does not exist" in unreachable["error"]
    assert not_shared["state"] == "pending"
    assert "must be the same shared storage" in not_shared["error"]
    assert len(reports) == 2


def test_witness_is_replaced_removed_and_added_without_downtime(site):
    old_id, flagged = view_of(site.leader())["id"], site.nodes[1]
    with site.without_downtime():
        assert site.call("PUT", location=HOME) is None
        assert view_of(site.leader())["id"] == old_id

        assert site.cli("set", f"{NAS}/second").stdout == b"OK\n"
        assert site.wait_for(state="ok", location=f"{NAS}/second")["id"] != old_id
        assert site.record().read() is None
        wait_for_event(flagged, "ignored", f"witness is at {NAS}/second")

        assert site.cli("remove").stdout == b"OK\n"
        assert site.record("second").read() is None
        wait_for_event(flagged, "ignored", "was removed")
        assert site.call("DELETE") is None
        assert site.call("POST", "/witness/reset").code == "no_witness"
        result = site.cli("status")
        assert (result.returncode, result.stdout) == (3, b"The cluster has no witness.\n")
        assert "witness" not in flagged.status()

        assert site.call("PUT", location=HOME) is None
    site.wait_for(state="ok")
    result = site.cli("status")
    assert result.returncode == 0
    assert result.stdout.split()[5:7] == [b"node1", b"ok"]


def test_unsuitable_locations_are_refused_and_the_witness_stays(site):
    old_id = view_of(site.leader())["id"]
    (site.nas / "notes").mkdir()
    site.record("notes").create(b"no record")
    for location, fault, code, text in (
        ("s3://bucket/w", "ignores If-Match", "witness_unsafe", "atomic conditional writes"),
        ("s3://bucket/w", "", "witness_unreachable", "node node2 cannot use s3://bucket/w"),
        (f"{NAS}/notes", "", "witness_conflict", "not a witness record"),
        (f"{site.nodes[0].directory}/w", "", "witness_unsafe", "data directory"),
    ):
        site.s3.fault = fault
        error = site.call("PUT", location=location, force=True)
        assert (error.code, text in str(error)) == (code, True), error
    assert site.record("notes").read().data == b"no record"
    assert site.s3.objects == {}
    assert [view_of(node)["id"] for node in site.nodes] == [old_id] * 2


def test_record_of_another_cluster_is_overwritten_only_with_force(site):
    record, old_id = site.record(), view_of(site.leader())["id"]
    assert record.swap(record.read().tag, OTHER_CLUSTERS.encode())
    with site.without_downtime():
        result = site.cli("reset")
        assert result.returncode == 1
        assert b"witness of cluster other-cluster" in result.stderr
        assert record.read().data == OTHER_CLUSTERS.encode()
        assert view_of(site.leader())["id"] == old_id
        assert site.cli("reset", "--force").returncode == 0
    assert site.wait_for(state="ok")["id"] == WitnessRecord.decode(record.read().data).witness_id


def test_interrupted_reset_is_visible_and_is_finished_by_the_nodes(site):
    old_id, follower = view_of(site.leader())["id"], site.follower()
    site.mount(follower, site.own_disk(follower))
    assert site.call("POST", "/witness/reset").code == "witness_not_shared"
    site.wait_for(state="pending", location=HOME, id=None)
    result = site.cli("status", "--json")
    assert (result.returncode, json.loads(result.stdout)["witness"]["state"]) == (1, "pending")
    assert site.call("POST", "/witness/reset").code == "witness_not_shared"
    site.mount(follower, site.nas)
    assert site.wait_for(state="ok")["id"] != old_id


def test_degraded_cluster_keeps_its_witness_and_remembers_the_record(site, tmp_path):
    survivor, stale = site.leader(), site.follower()
    earlier = shutil.copytree(site.nas / "witness", tmp_path / "copy")
    reported = len(events(survivor, "degraded"))
    stale.kill()
    version = site.wait_for(survivor, degraded=True)["version"]
    assert site.call("DELETE").code == "quorum_would_be_lost"
    assert site.call("POST", "/witness/reset").code == "unreachable"
    result = site.cli("status")
    assert result.returncode == 1
    assert f"Degraded: writes are only on {survivor.node_id}." in result.stdout.decode()
    assert survivor.request("PUT", "/kv/degraded")[0] == 200
    assert len(events(survivor, "degraded")) == reported + 1

    def has_stored():
        stored = (survivor.directory / "witness-seen").read_bytes().partition(b"\n")[2]
        return WitnessRecord.decode(stored).version >= version

    eventually("the record is in the data directory", has_stored)
    survivor.kill()
    shutil.rmtree(site.nas / "witness")
    earlier.rename(site.nas / "witness")
    site.start_node(survivor)  # first, because the stale node alone cannot detect the rollback
    eventually("the survivor responds", survivor.status)
    wait_for_event(survivor, "rolled_back", "witness reset")
    site.start_stopped()
    assert site.call("POST", "/leader", id=survivor.node_id) is None
    assert site.call("PUT", "/witness", location=HOME).code == "witness_conflict"
    assert site.call("POST", "/witness/reset") is None
    site.wait_for(state="ok", degraded=False)
