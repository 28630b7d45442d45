"""Snapshot, HashKV, Hash and Defragment respond like etcd's."""

import base64
import hashlib
import json
import subprocess
from urllib.request import urlopen

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from tests.support.cluster.processes import running_cluster
from tests.support.etcd.servers import Stubs, program, running_anchor, running_etcd
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

REQUESTS = [
    pb.HashRequest(),  # of an empty store
    pb.HashKVRequest(),
    *(pb.PutRequest(key=b"k", value=b"%d" % n) for n in range(5)),
    *(pb.HashKVRequest(revision=revision) for revision in (0, 3, 6, 7)),
    pb.CompactionRequest(revision=4, physical=True),
    *(pb.HashKVRequest(revision=revision) for revision in (0, 3, 5, 7)),
    pb.HashRequest(),
    pb.DefragmentRequest(),
    pb.RangeRequest(key=b"k", revision=4),
]


def outcome(stubs, request):
    try:
        response = stubs.call(request)
    except EtcdError as error:
        return error.code, error.text
    if isinstance(request, pb.DefragmentRequest):
        return "done"  # etcd sends no header
    # The hashes differ, as they do between versions of etcd.
    fields = {field.name: value for field, value in response.ListFields()}
    return (
        response.header.revision,
        fields.get("compact_revision"),
        "hash" in fields,
        [*fields.get("kvs", ())],
    )


def snapshot_over_json(stubs):
    with urlopen(f"http://{stubs.address}/v3/maintenance/snapshot", b"{}", timeout=30) as response:
        *parts, last = (json.loads(line)["result"] for line in response)
    blobs = [base64.b64decode(part["blob"]) for part in parts]
    content = b"".join(blobs)
    return (
        int(parts[0]["remaining_bytes"]) == len(content) - len(blobs[0]),
        [part.keys() - {"version"} for part in (parts[0], parts[-1], last)],  # it is new in 3.6
        base64.b64decode(last["blob"]) == hashlib.sha256(content).digest(),
        len(content) % 512,
    )


def test_maintenance_calls_match_etcd(tmp_path):
    with running_etcd(tmp_path / "etcd") as etcd, running_anchor(tmp_path / "anchor") as (anchor,):
        for request in REQUESTS:
            assert outcome(anchor, request) == outcome(etcd, request), request
        for stubs in (etcd, anchor):
            stubs.call(pb.PutRequest(key=b"more than one message", value=bytes(100_000)))
        assert snapshot_over_json(anchor) == snapshot_over_json(etcd)


def test_last_member_without_a_quorum_can_be_saved(tmp_path):
    with running_cluster(tmp_path, 2) as cluster:
        survivor = cluster.leader()
        address = f"127.0.0.1:{survivor.http_port}"
        with Stubs(address) as stubs:
            revision = stubs.call(pb.PutRequest(key=b"k")).header.revision
            next(node for node in cluster.nodes if node is not survivor).kill()
            eventually("there is no leader", lambda: not stubs.call(pb.StatusRequest()).leader)
            assert stubs.call(pb.HashKVRequest()).hash_revision == revision
        file = tmp_path / "last.db"
        subprocess.run(
            [program("etcdctl"), "--endpoints", address, "snapshot", "save", file], check=True
        )
    status = subprocess.check_output([program("etcdutl"), "snapshot", "status", file, "-w", "json"])
    assert json.loads(status)["revision"] == revision
