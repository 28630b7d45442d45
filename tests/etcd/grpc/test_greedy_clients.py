"""Clients that request more from a real node than they read."""

from __future__ import annotations

import struct
from pathlib import Path
from typing import NamedTuple

import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.support.cluster.processes import running_cluster
from tests.support.etcd.grpc.raw_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    WINDOW,
    RawClient,
    frame,
)
from tests.support.etcd.servers import Stubs

pytestmark = pytest.mark.system

MIB = 1 << 20


class _Address(NamedTuple):
    port: int


def test_a_hundred_unread_large_ranges_use_bounded_memory(tmp_path: Path) -> None:
    """Small requests are served in between."""
    everything = pb.RangeRequest(key=b"\0", range_end=b"\0").SerializeToString()
    message = b"\0" + len(everything).to_bytes(4, "big") + everything
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        with Stubs(f"127.0.0.1:{node.http_port}") as others:
            for part in range(10):
                puts = [
                    pb.PutRequest(key=b"%d/%d" % (part, i), value=bytes(9000)) for i in range(99)
                ]
                others.call(pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts]))
            before = node.memory_bytes()
            with RawClient(_Address(node.http_port), struct.pack(">HL", 4, 2**31 - 1)) as greedy:
                greedy.send(frame(WINDOW, 0, 0, struct.pack(">L", 2**30)))
                for number in range(1, 201, 2):
                    greedy.send(frame(HEADERS, END_HEADERS, number, greedy.block()))
                    greedy.send(frame(DATA, END_STREAM, number, message))
                for _ in range(50):
                    others.call(pb.PutRequest(key=b"small"))
                    assert node.memory_bytes() - before < 300 * MIB
