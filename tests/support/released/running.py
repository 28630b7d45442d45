"""Runs a command or script with the code of a release, or of this version (``sources=None``)."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from anchor.conventions.protocols import NEWEST_PROTOCOL
from tests.support.cluster import forking
from tests.support.cluster.processes import Cluster, NodeProcess, bootstrap_single_node, command
from tests.support.cluster.secure import make_secure
from tests.support.ports import free_ports
from tests.support.released.versions import (
    LAST,
    RELEASED,
    ROOT,
    NoHistoryError,
    Released,
    sources_of,
)
from tests.support.waiting import eventually

only_oldest = pytest.mark.parametrize("released", RELEASED[:1], ids=str)
"""Marks a test of something that only the oldest release lacks."""

only_last = pytest.mark.parametrize("released", [LAST], ids=str)
"""Marks a test of programs or mixed clusters, which must work only with the last release."""


def require_sources(released: Released) -> Path:
    """Return the directory with a release's source code. Skip the test without a Git history."""
    try:
        return sources_of(released.commit)
    except NoHistoryError as error:
        pytest.skip(str(error))


def run_subcommand(
    sources: Path | None, *words: object, stdin: bytes = b""
) -> subprocess.CompletedProcess[bytes]:
    """Run ``anchor WORD…`` and return the completed process."""
    return forking.run(
        [*command(sources), *map(str, words)],
        cwd=sources,
        input=stdin,
        capture_output=True,
        check=False,
    )


def run_script(sources: Path | None, name: str, *arguments: object) -> bytes:
    """Run a script of ``tests/released`` with a version's packages and return its output."""
    done = subprocess.run(
        [sys.executable, "-P", ROOT / "tests/released" / name, *map(str, arguments)],
        env=os.environ | {"PYTHONPATH": str(sources or ROOT)},
        capture_output=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


def run_snapshot(sources: Path | None, *words: object) -> bytes:
    """Run ``anchor snapshot WORD…``, which must succeed, and return its output."""
    done = run_subcommand(sources, "snapshot", *words)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


@contextmanager
def single_node(
    directory: Path, sources: Path | None, protocol: int, certificates: Path | None = None
) -> Iterator[NodeProcess]:
    """Run the only member of a new cluster."""
    http_port, port = free_ports(2)
    directory.mkdir()
    node = NodeProcess("node1", (port, http_port), directory / "node1", [])
    bootstrap_single_node(node, protocol)
    if certificates is not None:
        make_secure(node, certificates)
    try:
        start(node, sources, protocol)
        yield node
    finally:
        if node.process is not None:
            node.kill()


def start(node: NodeProcess, sources: Path | None, protocol: int) -> None:
    """Start a version and wait until the node leads with the given cluster protocol."""
    node.sources = sources
    node.start()

    def is_leading() -> bool:
        status = node.status() or {}
        return (status.get("role"), status.get("protocol_version")) == ("leader", protocol)

    eventually("the node leads with the expected protocol", is_leading)


def restart(node: NodeProcess, sources: Path | None) -> None:
    """Stop a node and start it with another version."""
    node.stop()
    node.sources = sources
    node.start()


def upgrade_after_full_stop(cluster: Cluster) -> None:
    """Kill all nodes, start them with this version, and wait until they use its protocol."""
    cluster.kill_all()
    for node in cluster.nodes:
        node.sources = None
        node.start()
    cluster.wait_until_healthy()
    await_newest_protocol(*cluster.nodes)
    cluster.wait_until_caught_up()


def await_newest_protocol(*nodes: NodeProcess) -> None:
    """Wait until the nodes report that the cluster uses this version's protocol."""
    eventually(
        "the protocol is upgraded",
        lambda: all((n.status() or {}).get("protocol_version") == NEWEST_PROTOCOL for n in nodes),
    )
