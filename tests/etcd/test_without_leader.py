"""The responses of a node that has lost its quorum."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from tests.cluster.processes import running_cluster
from tests.etcd.servers import Stubs
from tests.waiting import eventually

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.system


def test_only_serializable_reads_work_without_a_leader(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2, "--request-timeout", "1s") as cluster:
        first, other = cluster.nodes
        with Stubs(f"127.0.0.1:{first.http_port}") as stubs:
            # With a quorum too, a busy machine can exceed the short request timeout.
            eventually("it is written", lambda: first.request("PUT", "/kv/a", b"here")[0] == 200)
            other.kill()
            stale, fresh = (
                pb.RequestOp(request_range=pb.RangeRequest(key=b"a", serializable=flag))
                for flag in (True, False)
            )
            for request in (
                pb.RangeRequest(key=b"a"),
                pb.PutRequest(key=b"a"),
                pb.TxnRequest(success=[stale], failure=[fresh]),
            ):
                with pytest.raises(EtcdError) as raised:
                    stubs.call(request)
                assert raised.value.code is Code.UNAVAILABLE
            for range_end in (b"", b"b"):
                serializable = pb.RangeRequest(key=b"a", range_end=range_end, serializable=True)
                response = stubs.call(serializable)
                assert isinstance(response, pb.RangeResponse)
                assert [each.value for each in response.kvs] == [b"here"]
            is_absent = pb.Compare(key=b"a", version=0)
            response = stubs.call(pb.TxnRequest(compare=[is_absent], failure=[stale]))
            assert response.responses[0].response_range.kvs[0].value == b"here"
            body = b'{"success": [{"request_range": {"key": "YQ==", "serializable": true}}]}'
            status, *rest = first.request("POST", "/v3/kv/txn", body)
            assert (status, "aGVyZQ==" in str(rest)) == (200, True)
