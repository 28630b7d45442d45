"""Flags of earlier releases that no longer have an effect are still accepted."""

import pytest

from tests.support.cluster.processes import children_of, running_cluster

pytestmark = pytest.mark.system


def test_workers_starts_no_process_and_is_reported_once(tmp_path):
    with running_cluster(tmp_path, 1, "--workers=2") as cluster:
        (node,) = cluster.nodes
        assert node.request("PUT", "/kv/key", b"value")[0] == 200
        assert node.request("GET", "/kv/key")[2] == b"value"
        assert len(children_of(node.process.pid)) == 1
        assert node.log_path.read_text().count("--workers has no effect") == 1
