"""The history's times and authors, under leaders whose wall clocks are far off."""

import json
import time
from datetime import UTC, datetime

import pytest

from tests.support.cluster.clocks import HostClock
from tests.support.cluster.processes import Cluster
from tests.support.cluster.shims import compile_shim
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

YEAR_SECONDS = 365 * 86_400


def get(node, path):
    code, _, body = node.request("GET", path)
    assert code == 200, body
    return body


def test_a_leader_with_a_wrong_clock_does_not_distort_other_times(tmp_path, tmp_path_factory):
    library = compile_shim("clock_jumps", tmp_path_factory.mktemp("shim"))
    cluster = Cluster(tmp_path, 3)
    offsets = 0, 10 * YEAR_SECONDS, -YEAR_SECONDS
    right, ahead, behind = cluster.nodes
    writes = []

    def write_under(leader):
        def has_taken_over():
            cluster.leader().request("POST", "/leader", json.dumps({"id": leader.node_id}).encode())
            return cluster.leader() is leader

        eventually("the leadership is transferred", has_taken_over)
        for node in cluster.nodes:
            value, began = str(len(writes)), time.time()
            assert node.request("PUT", "/kv/k", value.encode(), {"X-Message": value})[0] == 200
            writes.append((value, began, time.time(), offsets[cluster.nodes.index(leader)]))

    try:
        for node, offset in zip(cluster.nodes, offsets, strict=True):
            clock = HostClock(tmp_path / f"clock-{node.node_id}", offset)
            node.start(LD_PRELOAD=str(library), CLOCK_OFF_BY=str(clock.path))
        cluster.wait_until_healthy()
        for leader in right, ahead, right, behind, right:
            write_under(leader)

        (page,) = {get(node, "/history?key=k") for node in cluster.nodes}
        changes = json.loads(page)["changes"]
        for change, (value, began, ended, offset) in zip(changes, writes, strict=True):
            assert (change["author"], change["message"]) == ("127.0.0.1", value)
            stamped = datetime.fromisoformat(change["time"]).timestamp()
            assert began <= stamped - offset <= ended + 0.001
            if not offset:
                point = f"{datetime.fromtimestamp(ended, UTC):%Y-%m-%dT%H:%M:%S.%fZ}"
                assert get(right, f"/kv/k?at={point}") == value.encode()
    except BaseException:
        print(cluster.logs())
        raise
    finally:
        cluster.kill_all()
