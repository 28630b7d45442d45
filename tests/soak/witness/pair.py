"""Two hosts and their witness."""

from __future__ import annotations

import itertools
import threading
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Self

from tests.soak.hosts import SHIMS, Host, Hosts
from tests.soak.witness.storages import STORAGES
from tests.support.cluster.processes import Cluster
from tests.support.cluster.shims import compile_shim

# The election timeout is the default, so that the failover times are those that a user sees.
FLAGS = ("--request-timeout", "2s", "--snapshot-entries", "150")
STORAGE = "witness"  # the name of the storage's directory


class PairHost(Host):
    """A host whose access to the witness can fail."""

    shims = (*SHIMS, "shared_directory")

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.current_witness_fault = ""
        self._witness_faults: list[str] = []
        self._fault_file = self.directory.with_suffix(".witness")
        self._lock = threading.Lock()

    def start(self, **environment: str) -> None:
        """Start the node with the shim's settings."""
        shared = str(self.directory.with_name(STORAGE))
        super().start(SHARED_DIRECTORY=shared, SHARED_FAULT=str(self._fault_file), **environment)

    def witness(self) -> dict[str, Any]:
        """Return the node's view of the witness, or an empty dict."""
        return (self.status() or {}).get("witness") or {}

    @contextmanager
    def witness_fault(self, behaviour: str) -> Iterator[None]:
        """Set a fault of ``shared_directory.c`` for any kind of witness. The latest one applies."""
        with self._lock:
            self._witness_faults.append(behaviour)
            self._apply()
        try:
            yield
        finally:
            with self._lock:
                self._witness_faults.remove(behaviour)
                self._apply()

    def _apply(self) -> None:
        self.current_witness_fault = self._witness_faults[-1] if self._witness_faults else ""
        draft = self._fault_file.with_suffix(".draft")
        draft.write_text(self.current_witness_fault)
        draft.replace(self._fault_file)


class RedundantCluster(Cluster):
    """A cluster that is healthy only if it would survive the loss of either node."""

    def is_healthy(self) -> bool:
        """Also require that both nodes trust the same witness and are not degraded."""
        views = [node.witness() for node in self.nodes]
        return (
            all(view.get("state") == "ok" and view["votes"] for view in views)
            and not any(view["degraded"] for view in views)
            and len({view["id"] for view in views}) == 1
            and super().is_healthy()
        )


class Pair(Hosts):
    """Two hosts with a witness of one of the kinds in ``STORAGES``, as a context manager."""

    all: list[PairHost]

    def __init__(self, directory: Path, kind: str, flags: tuple[str, ...] = FLAGS) -> None:
        super().__init__(directory, 2, flags)
        self.cluster = RedundantCluster(directory, 0)
        self.storage = STORAGES[kind](directory / STORAGE)
        self.failover_seconds: dict[str, list[float]] = defaultdict(list)  # by failure
        self.double_failures = 0  # single failures that hit a pair which had just become degraded
        self._numbers = itertools.count(1)

    def __enter__(self) -> Self:
        """Start the storage and the nodes, and wait until the witness has a vote."""
        with ExitStack() as resources:
            compile_shim("shared_directory", self.directory)
            resources.enter_context(self.storage.running(self._fault_of))
            self._flags += ("--witness", self.new_location())
            super().__enter__()
            resources.push(self._resources)
            self._resources = resources.pop_all()
        return self

    def _new_host(
        self, number: int, ports: tuple[int, int], peers: list[str], address: str
    ) -> PairHost:
        directory = self.directory / f"node{number + 1}"
        return PairHost(ports, directory, peers, address, self._flags)

    def _fault_of(self, address: str) -> str:
        return next((each.current_witness_fault for each in self.all if each.host == address), "")

    def new_location(self) -> str:
        """Return an unused witness location in the storage."""
        return self.storage.location(f"pair-{next(self._numbers)}")

    def other(self, host: Host) -> PairHost:
        """Return the other host."""
        return next(each for each in self.all if each is not host)

    @contextmanager
    def link_cut(self) -> Iterator[None]:
        """Drop all traffic between the hosts."""
        with self.network.cut(itertools.permutations([each.host for each in self.all])):
            yield
