"""The series under etcd's names have etcd's labels, and count calls as etcd does."""

from urllib.request import urlopen

import grpc
import pytest
from prometheus_client.parser import text_string_to_metric_families

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from tests.support.cluster.processes import running_cluster
from tests.support.etcd.servers import Stubs, running_etcd
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

QUOTA_BYTES = 2 << 30  # etcd's default
METHODS = {"Put", "Range", "Watch", "LeaseKeepAlive", "Snapshot"}


def scrape(stubs):
    with urlopen(f"http://{stubs.address}/metrics", timeout=30) as response:
        families = text_string_to_metric_families(response.read().decode())
    samples = (sample for family in families for sample in family.samples)
    return [sample for sample in samples if sample.name.startswith(("etcd_", "grpc_"))]


def call_counts(stubs):
    return {
        (sample.name, *sorted(sample.labels.items())): sample.value
        for sample in scrape(stubs)
        if sample.name in {"grpc_server_started_total", "grpc_server_handled_total"}
        and sample.labels["grpc_method"] in METHODS
        and sample.value
    }


def open_watch_streams(stubs):
    """Return what the dashboard's panel "Watch streams" shows."""
    signs = {"grpc_server_started_total": 1, "grpc_server_handled_total": -1}
    samples = [each for each in scrape(stubs) if each.labels.get("grpc_method") == "Watch"]
    return sum(signs.get(each.name, 0) * each.value for each in samples)


def exercise(stubs):
    stubs.call(pb.PutRequest(key=b"k"))
    stubs.call(pb.RangeRequest(key=b"k"))
    with pytest.raises(EtcdError):
        stubs.call(pb.RangeRequest(key=b"k", revision=99))
    with pytest.raises(EtcdError):
        stubs.call(pb.PutRequest(key=b"k", lease=99))
    with grpc.insecure_channel(stubs.address) as channel:
        assert list(channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(b""))
        assert list(channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")(iter([b""])))
        create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k"))
        watch = channel.stream_stream("/etcdserverpb.Watch/Watch")(
            iter([create.SerializeToString()])
        )
        next(watch)
        assert open_watch_streams(stubs) == 1
        watch.cancel()
        eventually("the stream has ended", lambda: open_watch_streams(stubs) == 0)


def test_series_match_etcds(tmp_path):
    with (
        running_etcd(tmp_path / "etcd") as etcd,
        running_cluster(tmp_path, 1, "--quota-bytes", str(QUOTA_BYTES)) as cluster,
        Stubs(f"127.0.0.1:{cluster.nodes[0].http_port}") as anchor,
    ):
        for stubs in (etcd, anchor):
            exercise(stubs)
        assert call_counts(anchor) == call_counts(etcd)
        actual, expected = (
            # A single etcd member has no series for peers.
            {(each.name, *sorted(each.labels)) for each in scrape(stubs) if "peer" not in each.name}
            for stubs in (anchor, etcd)
        )
        newer = {name for name, *_ in actual - expected}  # etcd 3.5 lacks this histogram
        name = "etcd_server_request_duration_seconds"
        assert newer <= {f"{name}_{part}" for part in ("bucket", "count", "sum")}
        assert {
            (f"{name}_count", "success", "type"),
            ("etcd_server_version", "server_version"),
        } <= actual
        for stubs in (etcd, anchor):
            values = {each.name: each.value for each in scrape(stubs)}
            assert values["etcd_server_quota_backend_bytes"] == QUOTA_BYTES
            assert values["etcd_server_has_leader"] == values["etcd_server_is_leader"] == 1
            assert values["etcd_server_proposals_failed_total"] == 0
