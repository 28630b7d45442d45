"""How far concurrent writers get beyond the quota, and what still works when it is full."""

import base64
import json
import random
import subprocess
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from anchor.client import Client
from anchor.etcd import etcd_pb2 as pb
from tests.support.cluster.processes import RESPONSE_SECONDS, command, running_cluster
from tests.support.waiting import READY_SECONDS

pytestmark = pytest.mark.system

MIB = 1 << 20
QUOTA_BYTES = 20 * MIB
WRITERS = 30  # each member gets every API


def encoded(value):
    return base64.b64encode(value).decode()


def is_accepted(node, method, path, body, headers=None):
    status, _, response = node.request(method, path, body, headers)
    assert status == 200 or b"quota_exceeded" in response or b"space exceeded" in response, response
    return status == 200


def put(node, key, value):
    return is_accepted(node, "PUT", f"/kv/{key}", value)


def transact(node, key, value):
    operation = {"put": key, "value": encoded(value), "encoding": "base64"}
    return is_accepted(node, "POST", "/txn", json.dumps({"then": [operation]}))


def import_line(node, key, value):
    line = {"key": key, "value": encoded(value), "encoding": "base64"}
    return is_accepted(
        node, "POST", "/kv", json.dumps(line) + "\n", {"Content-Type": "application/x-ndjson"}
    )


def put_with_gateway(node, key, value):
    body = {"key": encoded(key.encode()), "value": encoded(value)}
    return is_accepted(node, "POST", "/v3/kv/put", json.dumps(body))


def put_with_grpc(node, key, value):
    request = pb.PutRequest(key=key.encode(), value=value).SerializeToString()
    with grpc.insecure_channel(f"127.0.0.1:{node.http_port}") as channel:
        try:
            channel.unary_unary("/etcdserverpb.KV/Put")(request, timeout=RESPONSE_SECONDS)
        except grpc.RpcError as error:
            if "database space exceeded" not in error.details():
                raise
            return False
    return True


APIS = put, transact, import_line, put_with_gateway, put_with_grpc


@pytest.mark.parametrize(
    ("members", "value_bytes", "flags"),
    [
        (1, MIB, ()),
        (3, MIB, ()),
        (3, 100_000, ()),
        pytest.param(1, 200_000, ("--snapshot-bytes=3MiB",), id="overlapping tables"),
    ],
)
def test_the_overshoot_is_at_most_two_batches_for_each_member(
    tmp_path, members, value_bytes, flags
):
    flags = (
        f"--quota-bytes={QUOTA_BYTES}B",
        "--election-timeout=3s",
        "--request-timeout=1m",
        *flags,
    )
    with running_cluster(tmp_path, members, *flags) as cluster:

        def fill(writer):
            node, write = cluster.nodes[writer % members], APIS[writer % len(APIS)]
            count = 0
            while write(node, random.randbytes(8).hex(), random.randbytes(value_bytes)):
                count += 1
                assert count * value_bytes < 2 * QUOTA_BYTES
            return count

        with ThreadPoolExecutor(WRITERS) as pool:
            accepted_bytes = value_bytes * sum(pool.map(fill, range(WRITERS)))
        print(f"accepted {accepted_bytes / MIB:.1f} MiB")
        overshoot_bytes = members * 2 * max(value_bytes, MIB // 2)
        # The size is an estimate.
        assert 0.85 * QUOTA_BYTES <= accepted_bytes <= 1.05 * QUOTA_BYTES + overshoot_bytes


def test_values_that_have_left_the_history_do_not_count(tmp_path):
    """RocksDB counts them until a compaction, which comes only after more than this quota."""
    flags = f"--quota-bytes={QUOTA_BYTES}B", "--history-bytes=1MiB", "--request-timeout=1m"
    with running_cluster(tmp_path, 1, *flags) as cluster:
        node = cluster.leader()
        for number in range(60):
            assert put(node, f"key{number % 4}", random.randbytes(MIB)), number


def test_a_history_that_compresses_worse_than_the_data_does_not_count(tmp_path):
    flags = "--quota-bytes=4MiB", "--snapshot-bytes=3MiB", "--request-timeout=1m"
    with running_cluster(tmp_path, 1, *flags) as cluster:
        node = cluster.leader()
        for number in range(40):
            assert put(node, f"key{number}", bytes(MIB // 2)), number
        for number in range(40):
            assert put(node, "key", random.randbytes(MIB // 2)), number


def call_etcd(node, path, **body):
    status, _, response = node.request("POST", f"/v3/{path}", json.dumps(body))
    assert status == 200, response
    return json.loads(response)


def fill_with_small_values(node, **lease):
    """Return the bytes that were accepted."""
    for accepted_bytes in range(0, QUOTA_BYTES, 100_000):
        keys = (encoded(b"team/" + random.randbytes(8)) for _ in range(100))
        puts = [{"key": key, "value": encoded(random.randbytes(1000)), **lease} for key in keys]
        body = {"success": [{"request_put": each} for each in puts]}
        if not is_accepted(node, "POST", "/v3/kv/txn", json.dumps(body)):
            return accepted_bytes
    pytest.fail("the quota stopped nothing")


def test_others_still_coordinate_after_one_team_has_filled_the_quota(tmp_path):
    flags = "--quota-bytes=8MiB", "--election-timeout=3s", "--request-timeout=1m"
    with running_cluster(tmp_path, 3, *flags) as cluster:
        leader = cluster.leader()
        node = next(each for each in cluster.nodes if each is not leader)
        assert put(node, "shop/flag", b"1")
        with ThreadPoolExecutor(9) as pool:
            assert 7 * MIB < sum(pool.map(fill_with_small_values, [*cluster.nodes] * 3)) < 10 * MIB
        lease = call_etcd(node, "lease/grant", TTL=600)["ID"]
        assert 0 < fill_with_small_values(node, lease=lease) < MIB / 4

        for write in APIS:
            assert write(node, "shop/flag", b"0")
            assert not write(node, "shop/new", b"0")
        call_etcd(node, "lock/lock", name=encoded(b"lock"), lease=lease)
        won = call_etcd(node, "election/campaign", name=encoded(b"election"), lease=lease)
        call_etcd(node, "election/proclaim", leader=won["leader"], value=encoded(bytes(100)))
        for arguments in (("lock", "nightly"), ("elect", "scheduler")):
            line = *command(), *arguments, "--endpoints", node.url, "--", "true"
            subprocess.run(line, check=True, timeout=READY_SECONDS)
        with Client(node.url, timeout=READY_SECONDS) as client:
            assert next(iter(client.ticks("cleanup", every=1))).previous is None
            with client.register("web", "127.0.0.1:1") as instance:
                instance.wait_registered(READY_SECONDS)
            sync = "sync", "shop/", "--to", tmp_path / "shop.json", "--rollout", "rollouts/shop"
            with subprocess.Popen(
                [*command(), *sync, "--endpoints", node.url, "--", "true"]
            ) as host:
                try:
                    for value in ("1", "0"):
                        client.put("shop/flag", value)
                        wait = "rollout", "rollouts/shop", "--wait=1m", "--min-hosts=1"
                        subprocess.run([*command(), *wait, "--endpoints", node.url], check=True)
                finally:
                    host.terminate()
        proven = {
            "key": encoded(b"rollouts/shop/proven/"),
            "range_end": encoded(b"rollouts/shop/q"),
        }
        assert call_etcd(node, "kv/range", **proven)["count"] == "1"
        assert node.status()["disk"]["over_quota"]
