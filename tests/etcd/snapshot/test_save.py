"""``etcdctl snapshot save`` from a secure cluster, restored by etcd and by anchor."""

import base64
import json
import os
import subprocess
from contextlib import closing
from types import SimpleNamespace

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.node.reads.downloads import MAX_BACKUPS
from anchor.security.tls_marker import requires_tls
from tests.support.cluster.processes import Cluster, command
from tests.support.cluster.secure import make_secure, new_token, request_as, running_secure_cluster
from tests.support.etcd.servers import LOGIN_TIMEOUT, program, running_etcd
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

KEY_COUNT = int(os.environ.get("SNAPSHOT_KEYS", "3000"))
EVERYTHING = pb.RangeRequest(key=b"\0", range_end=b"\0")


def run(*arguments):
    result = subprocess.run([*map(str, arguments)], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout


def channel_to(node, certificates):
    credentials = grpc.ssl_channel_credentials((certificates / "ca.crt").read_bytes())
    options = [("grpc.max_receive_message_length", -1), ("grpc.http2.bdp_probe", 0)]
    return grpc.secure_channel(f"127.0.0.1:{node.http_port}", credentials, options)


def call(node, certificates, method, request):
    response_type = getattr(pb, type(request).__name__.replace("Request", "Response"))
    with channel_to(node, certificates) as channel:
        stub = channel.unary_unary(f"/etcdserverpb.{method}")
        content = stub(request.SerializeToString(), metadata=[("token", node.token)], timeout=60)
    return response_type.FromString(content)


def etcdctl(node, certificates, *arguments):
    flags = ["--cacert", certificates / "ca.crt", "--user", f"admin:{node.token}", LOGIN_TIMEOUT]
    flags += ["--endpoints", f"https://127.0.0.1:{node.http_port}", "--command-timeout=5m"]
    return run(program("etcdctl"), *flags, *arguments)


@pytest.fixture(scope="module")
def saved(tmp_path_factory):
    directory = tmp_path_factory.mktemp("save")
    certificates = create_pki(directory / "secure", "node1", "node2", "node3")
    with running_secure_cluster(certificates, 3) as cluster:
        leader = cluster.leader()
        follower = next(node for node in cluster.nodes if node is not leader)
        token = new_token(leader, "billing", "app/")["token"]
        call(leader, certificates, "Lease/LeaseGrant", pb.LeaseGrantRequest(ID=-5, TTL=900))
        for start in range(0, KEY_COUNT, 100):
            puts = [
                pb.PutRequest(
                    key=b"app/%d" % (n * 7919 % (KEY_COUNT - 99)),
                    value=os.urandom(n % 4000),
                    lease=-5 * (n % 50 == 0),
                )
                for n in range(start, start + 100)
            ]
            txn = pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts])
            call(leader, certificates, "KV/Txn", txn)
        session = json.loads(leader.request("POST", "/sessions", b'{"ttl_seconds": 1200}')[2])[
            "session"
        ]
        for path in ("worker?ttl=10m", f"nightly/{session[:16]}?session={session}", "gone"):
            assert leader.request("PUT", f"/kv/{path}", b"x")[0] == 200
        assert leader.request("PUT", "/kv/large", os.urandom(1 << 20))[0] == 200
        assert leader.request("DELETE", "/kv/gone")[0] == 200
        etcdctl(follower, certificates, "snapshot", "save", directory / "all.db")
        yield SimpleNamespace(
            file=directory / "all.db",
            content=call(leader, certificates, "KV/Range", EVERYTHING),
            cluster=cluster,
            certificates=certificates,
            token=token,
            session=session,
        )


def restore_with_etcd(file, directory):
    run(program("etcdutl"), "snapshot", "restore", file, "--data-dir", directory)
    return running_etcd(directory)


def all_keys(etcd):
    keys, start = [], b"\0"
    while page := etcd.call(pb.RangeRequest(key=start, range_end=b"\0", limit=500)).kvs:
        keys += page
        start = page[-1].key + b"\0"
    return keys


def test_etcd_serves_the_same_keys_revisions_leases_and_users(saved, tmp_path):
    revision = saved.content.header.revision
    status = json.loads(run(program("etcdutl"), "snapshot", "status", saved.file, "-w", "json"))
    assert status["revision"] == revision
    with restore_with_etcd(saved.file, tmp_path / "etcd") as etcd:

        def ctl(*arguments):
            return run(program("etcdctl"), "--endpoints", etcd.address, LOGIN_TIMEOUT, *arguments)

        *keys, worker = all_keys(etcd)
        assert 500 < etcd.call(pb.LeaseTimeToLiveRequest(ID=worker.lease)).grantedTTL <= 605
        worker.lease = 0
        assert [*keys, worker] == list(saved.content.kvs)
        lease = etcd.call(pb.LeaseTimeToLiveRequest(ID=-5, keys=True))
        assert (lease.grantedTTL, sorted(lease.keys)) == (
            900,
            [k.key for k in keys if k.lease == -5],
        )
        (lock,) = etcd.call(pb.RangeRequest(key=b"nightly/", range_end=b"nightly0")).kvs
        assert etcd.call(pb.LeaseTimeToLiveRequest(ID=lock.lease)).grantedTTL == 1200
        assert etcd.call(pb.PutRequest(key=b"next")).header.revision == revision + 1

        with grpc.insecure_channel(etcd.address) as channel:
            watch = channel.stream_stream("/etcdserverpb.Watch/Watch")

            def first_response(start):
                create = pb.WatchCreateRequest(key=b"gone", start_revision=start)
                request = pb.WatchRequest(create_request=create).SerializeToString()
                responses = map(pb.WatchResponse.FromString, watch(iter([request]), timeout=30))
                return next(each for each in responses if not each.created)

            assert first_response(revision - 1).compact_revision == revision
            (event,) = first_response(revision).events
            assert (event.type, event.kv.mod_revision) == (pb.Event.DELETE, revision)

        # These rewrite and rebalance every page.
        deleted = etcd.call(pb.DeleteRangeRequest(key=b"app/", range_end=b"app0"))
        etcd.call(pb.CompactionRequest(revision=deleted.header.revision, physical=True))
        ctl("defrag")

        subprocess.run(
            [
                program("etcdctl"),
                "--endpoints",
                etcd.address,
                "user",
                "passwd",
                "billing",
                "--interactive=false",
            ],
            input=b"secret\n",
            check=True,
        )
        ctl("user", "add", "root:secret")
        ctl("user", "grant-role", "root", "root")
        ctl("auth", "enable")
        ctl("--user=billing:secret", "put", "app/1", "x")
        with pytest.raises(AssertionError, match="permission denied"):
            ctl("--user=billing:secret", "get", "large")
        with pytest.raises(AssertionError, match="authentication failed"):
            ctl("--user=admin", "--password=guess", "get", "large")

        # anchor's own records in etcd's database are now outdated, and must be ignored.
        ctl("--user=root:secret", "snapshot", "save", tmp_path / "later.db")
    info = json.loads(run(*command(), "snapshot", "info", tmp_path / "later.db", "--json"))
    assert (info["format"], info["keys"], info["users"]) == ("etcd", 5, 3)


def test_anchor_restores_tokens_ttls_and_locks(saved, tmp_path):
    cluster = Cluster(tmp_path, 1)
    (node,) = cluster.nodes
    flags = ["--id", node.node_id, "--dir", node.directory, "--host", node.host]
    flags += ["--port", node.port, "--http-port", node.http_port]
    run(*command(), "snapshot", "restore", saved.file, *flags)
    assert requires_tls(node.directory)
    make_secure(node, saved.certificates)
    try:
        node.start()
        cluster.wait_until_healthy()
        assert call(node, saved.certificates, "KV/Range", EVERYTHING).kvs == saved.content.kvs
        assert request_as(node, saved.token, "GET", "/kv/app/1") == 200
        assert request_as(node, saved.token, "GET", "/kv/large") == 403
        assert request_as(node, saved.token, "DELETE", f"/sessions/{saved.session}") == 403
        assert node.request("POST", f"/sessions/{saved.session}/keepalive")[0] == 200
        (lock,) = json.loads(node.request("GET", "/locks")[2])["locks"]
        assert lock["name"] == "nightly"
        old, new = (each.request("GET", "/kv/worker")[1] for each in (saved.cluster.leader(), node))
        assert new["ETag"] == old["ETag"]
        assert b'"ttl_seconds":600' in node.request("GET", "/kv?prefix=worker")[2].replace(
            b" ", b""
        )
    finally:
        cluster.kill_all()


@pytest.mark.parametrize("damage", ["flipped", "truncated"])
def test_anchor_rejects_a_damaged_file_before_it_writes(saved, tmp_path, damage):
    content = bytearray(saved.file.read_bytes())
    content[len(content) // 2] ^= damage == "flipped"
    (tmp_path / "bad.db").write_bytes(content[:-32] if damage == "truncated" else content)
    with pytest.raises(AssertionError, match=r"checksum mismatch|truncated"):
        run(
            *command(),
            "snapshot",
            "restore",
            tmp_path / "bad.db",
            "--id=n",
            "--dir",
            tmp_path / "n",
        )
    assert not (tmp_path / "n").exists()


def test_members_have_equal_hashes_and_defragment(saved):
    hashes = []
    for node in saved.cluster.nodes:
        etcdctl(node, saved.certificates, "defrag")
        output = etcdctl(node, saved.certificates, "endpoint", "hashkv", "-w", "json")
        hashes += [each["HashKV"]["hash"] for each in json.loads(output)]
    assert hashes == [hashes[0]] * 3


def test_readers_that_vanish_release_their_snapshots_and_json_works(saved, tmp_path):
    node, path = saved.cluster.leader(), "/v3/maintenance/snapshot"
    assert request_as(node, saved.token, "POST", path) == 403

    def start_over_grpc():
        with channel_to(node, saved.certificates) as channel:
            stub = channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")
            try:
                return next(stub(b"", metadata=[("token", node.token)]))
            except grpc.RpcError:
                return None

    def start_over_http():
        with closing(node.connection(60)) as connection:
            connection.request("POST", path, b"{}", {"Authorization": node.token})
            with connection.getresponse() as response:
                return b"blob" in response.readline()

    for start in (start_over_grpc, start_over_http) * (MAX_BACKUPS + 1):
        eventually("a snapshot starts", start, seconds=20)  # sooner than the send timeout
    lines = node.request("POST", path, timeout=300)[2].splitlines()
    blobs = [base64.b64decode(json.loads(line)["result"]["blob"]) for line in lines]
    (tmp_path / "json.db").write_bytes(b"".join(blobs))
    run(
        program("etcdutl"),
        "snapshot",
        "restore",
        tmp_path / "json.db",
        "--data-dir",
        tmp_path / "d",
    )
