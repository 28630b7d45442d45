"""The responses of a node that has lost its quorum."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from tests.cluster.processes import running_cluster
from tests.etcd.real import Stubs

if TYPE_CHECKING:
    from pathlib import Path


def test_only_serializable_reads_need_no_leader(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, "--request-timeout", "1s") as cluster:
        first, *others = cluster.nodes
        with Stubs(f"127.0.0.1:{first.http_port}") as stubs:
            stubs.ask(pb.PutRequest(key=b"a", value=b"here"))
            for node in others:
                node.kill()
            for request in (pb.RangeRequest(key=b"a"), pb.PutRequest(key=b"a")):
                with pytest.raises(EtcdError) as refused:
                    stubs.ask(request)
                assert refused.value.code is Code.UNAVAILABLE
            for range_end in (b"", b"b"):
                asked = pb.RangeRequest(key=b"a", range_end=range_end, serializable=True)
                answer = stubs.ask(asked)
                assert isinstance(answer, pb.RangeResponse)
                assert [each.value for each in answer.kvs] == [b"here"]
