"""Shared by the tests of ``compact --erase``."""

from __future__ import annotations

import os
import subprocess

from tests.support.cluster import forking
from tests.support.cluster.processes import NodeProcess, command
from tests.support.storage.raw_files import files_with

SECRET = b"hunter2-" * 8  # It compresses, so a table does not have it as plain text.


def compact(node: NodeProcess, *flags: str) -> subprocess.CompletedProcess[str]:
    arguments = [*command(), "compact", "--endpoints", node.url, *flags]
    return forking.run(
        arguments,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )


def write(node: NodeProcess, method: str, key: str, value: bytes | None = None) -> None:
    headers = {"Idempotency-Key": os.urandom(16).hex()}
    assert node.request(method, f"/kv/{key}", value, headers)[0] == 200


def places(node: NodeProcess) -> set[str]:
    return {name.partition("/")[0] for name in files_with(node.directory, SECRET)}
