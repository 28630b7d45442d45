"""Clients that request more from a real node than they read."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, NamedTuple

from anchor.etcd import etcd_pb2 as pb
from tests.cluster.processes import running_cluster
from tests.etcd.raw import DATA, END_HEADERS, END_STREAM, HEADERS, WINDOW, Raw, frame
from tests.etcd.real import Stubs

if TYPE_CHECKING:
    from pathlib import Path

MIB = 1 << 20


class _Door(NamedTuple):
    port: int


def test_a_hundred_long_lists_at_once_take_the_memory_of_a_few(tmp_path: Path) -> None:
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
                others.ask(pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts]))
            before = node.memory_bytes()
            with Raw(_Door(node.http_port), struct.pack(">HL", 4, 2**31 - 1)) as greedy:
                greedy.say(frame(WINDOW, 0, 0, struct.pack(">L", 2**30)))
                for number in range(1, 201, 2):
                    greedy.say(frame(HEADERS, END_HEADERS, number, greedy.block()))
                    greedy.say(frame(DATA, END_STREAM, number, message))
                for _ in range(50):
                    others.ask(pb.PutRequest(key=b"small"))
                    assert node.memory_bytes() - before < 300 * MIB
