"""A lease with too many keys to delete in one step, on real nodes.

``LEASE_KEYS=100000 LEASE_VALUE_BYTES=3000 pytest -s`` runs it at a larger scale, and prints times.
"""

import base64
import json
import os
import random
import time
import urllib.request
from contextlib import ExitStack, closing

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.support.cluster.processes import running_cluster
from tests.support.etcd.grpc.raw_client import WATCH
from tests.support.etcd.servers import Stubs

pytestmark = pytest.mark.system

COUNT = int(os.environ.get("LEASE_KEYS", "10500"))
VALUE = random.Random(0).randbytes(int(os.environ.get("LEASE_VALUE_BYTES", "1700")))
KEYS = [b"e/%07d" % number for number in range(COUNT)]
PREFIX = {"key": b"e/", "range_end": b"e0"}
LEASE = 7


def stubs_of(node):
    return Stubs(f"127.0.0.1:{node.http_port}")


def fill(stubs):
    """Attach all keys to a new lease, and return the last revision."""
    stubs.call(pb.LeaseGrantRequest(ID=LEASE, TTL=3600))
    step = max(1, min(128, 1_000_000 // len(VALUE)))
    for start in range(0, COUNT, step):
        keys = KEYS[start : start + step]
        puts = [pb.RequestOp(request_put={"key": k, "value": VALUE, "lease": LEASE}) for k in keys]
        revision = stubs.call(pb.TxnRequest(success=puts)).header.revision
    return revision


def post(stubs, path, **body):
    url = f"http://{stubs.address}{path}"
    with urllib.request.urlopen(url, json.dumps(body).encode(), 60) as response:
        return json.load(response)


def count_keys(stubs, **fields):
    return stubs.call(pb.RangeRequest(**PREFIX, count_only=True, **fields)).count


def open_channel(stack, node):
    options = [("grpc.max_receive_message_length", -1)]
    return stack.enter_context(grpc.insecure_channel(f"127.0.0.1:{node.http_port}", options))


def watch(channel, **fields):
    call = channel.stream_stream(
        WATCH, pb.WatchRequest.SerializeToString, pb.WatchResponse.FromString
    )
    request = pb.WatchRequest(create_request={**PREFIX, "prev_kv": True, **fields})
    responses = call(iter([request]), timeout=300)
    assert next(responses).created
    return responses


def check_deletions(responses, revision, *, in_fragments=False):
    keys, count = [], 0
    for count, response in enumerate(responses, 1):  # noqa: B007
        for event in response.events:
            assert (event.type, event.kv.mod_revision) == (pb.Event.DELETE, revision)
            assert (event.prev_kv.value, event.prev_kv.lease) == (VALUE, LEASE)
            keys.append(event.kv.key)
        if not response.fragment:
            break
    assert keys == KEYS
    assert (count > 1) == in_fragments


def report(stage, started_at, nodes):
    for node in nodes:
        metrics = node.request("GET", "/metrics")[2].decode().splitlines()
        stall = next(each for each in metrics if each.startswith("anchor_event_loop_stall_max"))
        seconds, memory = time.monotonic() - started_at, node.memory_bytes() >> 20
        print(f"{stage} after {seconds:.2f} s: {memory} MiB, {stall}")


def test_a_large_lease_ends_at_one_revision_for_every_reader(tmp_path):
    with running_cluster(tmp_path, 1) as cluster, ExitStack() as stack:
        (node,) = cluster.nodes
        stubs, channel = stack.enter_context(stubs_of(node)), open_channel(stack, node)
        started_at = time.monotonic()
        before = fill(stubs)
        report("filled", started_at, [node])
        request = pb.LeaseTimeToLiveRequest(ID=LEASE, keys=True)
        assert list(stubs.call(request).keys) == KEYS
        listed = post(stubs, "/v3/lease/timetolive", ID=LEASE, keys=True)["keys"]
        assert [*map(base64.b64decode, listed)] == KEYS
        whole, fragments = watch(channel), watch(channel, fragment=True)
        other = watch(channel, key=b"other", range_end=b"")
        lines = stack.enter_context(closing(node.connection(300)))
        lines.request("GET", "/watch?prefix=e/")
        lines = stack.enter_context(lines.getresponse())
        report("listed", started_at, [node])

        started_at = time.monotonic()
        assert stubs.call(pb.LeaseRevokeRequest(ID=LEASE)).header.revision == before + 1
        created = stubs.call(pb.PutRequest(key=KEYS[-1], value=b"new", prev_kv=True))
        assert (created.header.revision, created.HasField("prev_kv")) == (before + 2, False)
        stubs.call(pb.PutRequest(key=b"other"))
        assert next(other).events[0].kv.mod_revision == before + 3
        report("revoked", started_at, [node])
        assert (count_keys(stubs), count_keys(stubs, revision=before)) == (1, COUNT)
        old = stubs.call(pb.RangeRequest(key=KEYS[-2], revision=before)).kvs[0]
        assert (old.value, old.lease) == (VALUE, LEASE)
        assert stubs.call(pb.DeleteRangeRequest(**PREFIX)).deleted == 1
        report("read", started_at, [node])
        check_deletions(whole, before + 1)
        check_deletions(fragments, before + 1, in_fragments=True)
        assert next(whole).events[0].kv.version == 1
        events = (event for event in map(json.loads, lines) if "key" in event)
        expected = [("expire", key.decode(), key != KEYS[-1]) for key in KEYS]
        received = [next(events) for _ in KEYS]
        assert [(each["type"], each["key"], "more" in each) for each in received] == expected
        report("watched", started_at, [node])


def test_the_end_of_a_large_lease_survives_a_crash(tmp_path):
    with running_cluster(tmp_path, 1) as cluster, ExitStack() as stack:
        (node,) = cluster.nodes
        with stubs_of(node) as stubs:
            before = fill(stubs)
            stubs.call(pb.LeaseRevokeRequest(ID=LEASE))
        node.kill()
        node.start()
        cluster.wait_until_healthy()
        stubs = stack.enter_context(stubs_of(node))
        assert (count_keys(stubs), count_keys(stubs, revision=before)) == (0, COUNT)
        check_deletions(watch(open_channel(stack, node), start_revision=before + 1), before + 1)
        status, _, backup = node.request("GET", "/snapshot")
        assert (status, len(backup) < 10_000) == (200, True)
