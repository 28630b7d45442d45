"""A real node survives bugs in its reads and observers, but not a damaged file."""

from __future__ import annotations

import json
import sys
from contextlib import suppress
from http.client import HTTPException

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.support.cluster.processes import Cluster, command
from tests.support.diagnostics.fixing import wait_for
from tests.support.etcd.grpc.calls import call

pytestmark = pytest.mark.system

# Each of these functions fails while a file with its name exists.
_PROGRAM = """
import pathlib, pkgutil, runpy, sys
from anchor.api.server.application import NodeApplication
directory = pathlib.Path(sys.argv.pop(1))
def inject(owner, name):
    from anchor.fsm.errors import MalformedStateError
    from anchor.storage import CorruptionError
    owner = pkgutil.resolve_name("anchor." + owner)
    original, switch = getattr(owner, name), directory / name
    def function(*arguments, **options):
        if not switch.exists():
            return original(*arguments, **options)
        if (directory / "damage").exists():
            raise CorruptionError("1.sst", "is damaged")
        raise MalformedStateError("broken on purpose")
    setattr(owner, name, function)
def load(self, load=NodeApplication.load):
    inject("fsm:StateMachine", "get_records")
    inject("fsm:StateMachine", "get_range")
    inject("node.reads.listing", "list_locks")
    inject("node.watch.unsynced:ChunkCache", "after")
    inject("node.monitoring.limit_monitor:LimitMonitor", "poll")
    inject("etcd.services.fast_path", "_encode_found")
    inject("etcd.services.fast_path", "_only_key")
    inject("backup.file_writer:Backup", "read")
    return load(self)
NodeApplication.load = load
runpy.run_module("anchor", run_name="__main__")
"""


@pytest.fixture
def node(tmp_path):
    with Cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        flags = node.command_line()[len(command()) :]
        node.start_command([sys.executable, "-c", _PROGRAM, str(tmp_path), *flags])
        cluster.wait_until_healthy()
        assert node.request("PUT", "/kv/a?ttl=600", b"1")[0] < 300
        yield node


def test_a_bug_fails_only_its_request_and_damage_stops_the_node(node, tmp_path):
    def http(path):
        return node.request("GET", path)[0]

    def gateway(body):
        status, _, response = node.request("POST", "/v3/kv/range", body)
        return status, json.loads(response).get("code")

    def rpc(method, request):
        stub = channel.unary_unary(f"/etcdserverpb.KV/{method}")
        return stub.future(request.SerializeToString(), timeout=30).code().name

    def watch():
        create = pb.WatchCreateRequest(key=b"a", start_revision=revision)
        requests = iter([pb.WatchRequest(create_request=create)])
        responses = call(channel, "/etcdserverpb.Watch/Watch")(requests, timeout=30)
        return next(each for each in responses if not each.created).cancel_reason

    def download():
        with suppress(OSError, HTTPException):
            return http("/snapshot")
        return "aborted"

    revision = int(node.request("GET", "/kv/a")[1]["X-Revision"])
    key, keys = pb.RangeRequest(key=b"a"), pb.RangeRequest(key=b"a", range_end=b"b")
    txn = pb.TxnRequest(success=[pb.RequestOp(request_range=keys)])
    cases = [
        ("get_records", lambda: http("/kv/a"), 500),
        ("get_records", lambda: rpc("Range", key), "INTERNAL"),
        ("get_records", lambda: gateway(b'{"key":"YQ=="}'), (500, 13)),
        ("get_range", lambda: gateway(b'{"key":"YQ==","range_end":"Yg=="}'), (500, 13)),
        ("get_range", lambda: rpc("Range", keys), "INTERNAL"),
        ("get_range", lambda: rpc("Txn", txn), "INTERNAL"),
        ("_encode_found", lambda: rpc("Range", key), "INTERNAL"),
        ("_only_key", lambda: rpc("Range", key), "INTERNAL"),
        ("_only_key", lambda: rpc("DeleteRange", pb.DeleteRangeRequest(key=b"z")), "UNAVAILABLE"),
        ("list_locks", lambda: http("/locks"), 500),
        ("after", lambda: "code = Internal" in watch(), True),
        ("read", download, "aborted"),
    ]
    assert (http("/kv/missing"), http("/locks?limit=x"), gateway(b"{")[0]) == (404, 400, 400)
    wait_for(node, "internal_errors", "pass")
    with grpc.insecure_channel(f"{node.host}:{node.http_port}") as channel:
        for function, request, failure in cases:
            (tmp_path / function).touch()
            assert request() == failure, function
            (tmp_path / function).unlink()
            assert request() != failure, function
    (tmp_path / "after").touch()
    assert b'"internal"' in node.request("GET", f"/watch?key=a&since={revision - 1}")[2]
    wait_for(node, "internal_errors", "warn", "a watch failed with MalformedStateError")
    assert "Traceback" in node.log_path.read_text()

    (tmp_path / "poll").touch()
    wait_for(node, "internal_errors", "warn", "monitoring the limits failed")
    (tmp_path / "poll").unlink()
    assert http("/kv/a") == 200

    (tmp_path / "damage").touch()
    (tmp_path / "read").touch()
    assert download() == "aborted"
    assert node.process.wait(30) == 1
    assert "1.sst: is damaged" in node.log_path.read_text().splitlines()[-1]
