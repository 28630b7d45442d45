"""Runs client programs against a cluster, and interrupts its nodes."""

from __future__ import annotations

import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Self

from tests.support.cluster.processes import ROOT, Cluster, NodeProcess
from tests.support.waiting import READY_SECONDS, eventually


def endpoints(cluster: Cluster) -> str:
    """Return the cluster's client endpoints."""
    return ",".join(f"127.0.0.1:{node.http_port}" for node in cluster.nodes)


@contextmanager
def paused(node: NodeProcess) -> Iterator[None]:
    """Pause a node for the duration of the block."""
    node.pause()
    try:
        yield
    finally:
        node.resume()


@contextmanager
def restarted(node: NodeProcess) -> Iterator[None]:
    """Kill a node, and restart it after the block."""
    node.kill()
    try:
        yield
    finally:
        node.start()


class Program:
    """Runs an example program and collects its output lines."""

    def __init__(self, name: str, *arguments: str) -> None:
        self._process = subprocess.Popen(
            [sys.executable, ROOT / "examples" / name, *arguments],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            cwd="/",
            text=True,
        )
        self.lines: list[str] = []
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def _read(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            self.lines.append(line.rstrip("\n"))

    def finish(self) -> int:
        """Wait for the program to exit and return its exit code."""
        code = self._process.wait(READY_SECONDS)
        self._reader.join()
        return code

    def kill(self) -> None:
        """Kill the program if it is still running."""
        self._process.kill()
        self._process.wait()
        self._reader.join()
        assert self._process.stdout is not None
        self._process.stdout.close()

    def wait_for_line(self, prefix: str) -> str:
        """Wait for a line with this prefix and return the rest of it."""
        matching = eventually(
            f"a line {prefix!r}",
            lambda: next((line for line in self.lines if line.startswith(prefix)), None),
        )
        return matching.removeprefix(prefix)
