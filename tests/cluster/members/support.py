"""Sends membership requests, and rolls a node's data directory back."""

from __future__ import annotations

import json
import shutil
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cluster.processes import NodeProcess


def post(node: NodeProcess, path: str, body: object = None) -> tuple[int, dict[str, Any]]:
    """POST JSON and return the status and the JSON response, if any."""
    encoded = b"" if body is None else json.dumps(body).encode()
    code, headers, response = node.request("POST", path, encoded, timeout=40)
    is_json = "json" in headers.get("Content-Type", "")
    return code, json.loads(response) if is_json else {}


@contextmanager
def rolled_back(node: NodeProcess, copies: Path) -> Iterator[None]:
    """Copy a node's directory before the block, and restore the copy after it."""
    copy = copies / f"copy of {node.node_id}"
    assert node.stop() == 0
    shutil.copytree(node.directory, copy)
    node.start()
    yield
    node.lose_disk()
    copy.rename(node.directory)


def write(node: NodeProcess, value: bytes) -> None:
    """Write a few keys."""
    for number in range(5):
        assert node.request("PUT", f"/kv/{number}", value)[0] == 200


def fails_to_start(node: NodeProcess) -> str:
    """Start a node that must exit with 1, and return its last log line."""
    node.start()
    eventually("the node exits", lambda: node.has_exited)
    assert node.process is not None
    assert node.process.returncode == 1
    node.process = None
    return node.log_path.read_text().strip().splitlines()[-1]
