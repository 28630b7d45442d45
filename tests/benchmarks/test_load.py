"""The load generator runs every workload, and rejects wrong responses."""

from __future__ import annotations

import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.benchmarks.comparison.client import LoadError, load_keys, prepared
from tests.benchmarks.comparison.workloads import ROWS
from tests.support.etcd.servers import running_anchor

pytestmark = pytest.mark.extended

SIZES = {"keys": 20, "clients": 2, "page_keys": 5, "watchers": 3, "connections": 2}
KEY = b"/registry/objects/00000007"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_anchor(tmp_path_factory.mktemp("load") / "cluster") as (stubs,):
        yield stubs


def run(node, name, meanwhile=None):
    """Run a workload on freshly loaded keys, and send a request after its warm-up."""
    workload = ROWS[name]._replace(**SIZES)
    node.call(pb.DeleteRangeRequest(key=b"/", range_end=b"0"))
    load_keys([node.address], workload)
    with prepared([node.address], workload, seconds=0.05) as load:
        if meanwhile:
            node.call(meanwhile)
        load.run()
        return load.result()


@pytest.mark.long
def test_every_kind_of_workload_runs(node):
    for name in {workload.kind: name for name, workload in ROWS.items()}.values():
        result = run(node, name)
        assert result["requests"] > 0, name
        assert 0 < result["p50_ms"] <= result["p99_ms"], name


@pytest.mark.parametrize(
    ("name", "prefix"), [("put-20k", b"/registry/written/"), ("update-26k", b"/registry/objects/")]
)
def test_every_key_is_written_twice_before_a_write_is_measured(node, name, prefix):
    node.call(pb.DeleteRangeRequest(key=b"/", range_end=b"0"))
    load_keys([node.address], ROWS[name]._replace(**SIZES))
    found = node.call(pb.RangeRequest(key=b"/", range_end=b"0")).kvs
    written = [(kv.key[: len(prefix)], kv.version, len(kv.value)) for kv in found]
    assert written == [(prefix, 2, ROWS[name].value_bytes)] * SIZES["keys"]


@pytest.mark.parametrize(
    ("name", "damage", "message"),
    [
        ("list", pb.PutRequest(key=KEY, value=bytes(2048)), "a value that was never written"),
        ("count", pb.DeleteRangeRequest(key=KEY), "the count is 19 instead of 20"),
        ("update", pb.DeleteRangeRequest(key=b"/", range_end=b"0"), "is not at revision"),
    ],
)
def test_a_wrong_response_ends_the_run(node, name, damage, message):
    with pytest.raises(LoadError, match=message):
        run(node, name, damage)
