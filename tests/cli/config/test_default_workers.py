"""The default number of frontend processes."""

from __future__ import annotations

import sys

import pytest

from anchor.cli.config import default_workers
from anchor.cli.local_cluster import node_arguments
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunCluster

GIB = 1 << 30


@pytest.mark.parametrize(
    ("cores", "memory_bytes", "nodes", "expected"),
    [
        (1, 64 * GIB, 1, 0), (3, 64 * GIB, 1, 0), (4, 64 * GIB, 1, 2), (6, 64 * GIB, 1, 3),
        (8, 64 * GIB, 1, 4), (128, 64 * GIB, 1, 4),
        (8, 64 * GIB, 3, 0), (12, 64 * GIB, 3, 2),  # the nodes share the cores
        (8, GIB, 1, 2), (8, GIB // 4, 1, 0), (16, GIB, 2, 1),
    ],
)  # fmt: skip
def test_default_is_half_the_cores_limited_by_memory(
    monkeypatch: pytest.MonkeyPatch, cores: int, memory_bytes: int, nodes: int, expected: int
) -> None:
    monkeypatch.setattr(default_workers, "core_count", lambda: cores)
    monkeypatch.setattr(default_workers, "memory_bytes", lambda: memory_bytes)
    assert default_workers.default_worker_count(nodes, "linux") == expected
    assert default_workers.default_worker_count(nodes, "darwin") == 0


@pytest.mark.skipif(sys.platform != "linux", reason="frontend processes require Linux")
def test_local_cluster_divides_the_cores_unless_workers_is_given(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(default_workers, "core_count", lambda: 12)
    monkeypatch.setattr(default_workers, "memory_bytes", lambda: 64 * GIB)
    for arguments, flag in ([], "--workers=2"), (["--workers=1"], "--workers=1"):
        parsed = parse_command_line(["--cluster", "3", *arguments], {}, "anchor")
        assert isinstance(parsed, RunCluster)
        assert flag in node_arguments(parsed.nodes[0], [node.address for node in parsed.nodes[1:]])
