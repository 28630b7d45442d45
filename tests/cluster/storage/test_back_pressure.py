"""A real node whose flushes hang slows large writes down, and serves everything else."""

from __future__ import annotations

import json
import random
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.cluster.processes import Cluster, bootstrap_single_node
from tests.support.cluster.shims import compile_shim
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

MAX_ACCEPTED_MIB = 32


def test_large_writes_wait_for_hung_flushes_while_probes_and_small_writes_succeed(
    tmp_path: Path,
) -> None:
    """A RocksDB write stall would freeze the process until the flushes continue."""
    fault, value = tmp_path / "hung", random.randbytes(1 << 20)
    cluster = Cluster(tmp_path, 1, "--request-timeout", "2s")
    (node,) = cluster.nodes
    with ExitStack() as stack:
        stack.callback(cluster.kill_all)
        bootstrap_single_node(node)
        node.start(LD_PRELOAD=str(compile_shim("hung_flushes", tmp_path)), HUNG_FLUSHES=str(fault))
        cluster.wait_until_healthy()
        fault.touch()
        keys = (f"/kv/{number}" for number in range(MAX_ACCEPTED_MIB))
        responses = ((key, node.request("PUT", key, value)) for key in keys)
        key, (_, _, body) = next(each for each in responses if each[1][0] == 503)
        problem = json.loads(body)
        assert (problem["code"], problem["retryable"]) == ("overloaded", True)
        assert node.request("GET", "/livez")[0] == 200
        assert node.request("GET", key)[0] == 404
        eventually("a small write succeeds", lambda: node.request("PUT", "/kv/k", b"v")[0] == 200)
        fault.unlink()
        eventually("the large write succeeds", lambda: node.request("PUT", key, value)[0] == 200)
