"""Lends one cluster to test after test, because emptying it is much faster than starting another.

Emptying disarms all alarms, revokes all leases, which include sessions and hold all locks, deletes
all keys, and compacts the history.

An application may keep one client for all tests, so the endpoints never change. A node that was
stopped, killed or paused continues with its data, so that revisions keep growing. Only a cluster
that cannot be repaired is replaced, as after a node was closed, the members have changed, or a user
or a witness was added.
"""

# ruff: noqa: SLF001 - this uses the parts of Node and Cluster that are not public

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from anchor.client import ClientError, ConfigSnapshot, internal
from anchor.client.config import blocking
from anchor.client.http.endpoints import host_and_port
from anchor.testing import probe
from anchor.testing.cluster import HOST, Cluster
from anchor.testing.errors import ServerError
from anchor.testing.ports import Ports
from anchor.testing.server import BINARY_VARIABLE, base_environment

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence
    from pathlib import Path

    from anchor.client.config.mirror import Mirror
    from anchor.testing.node import Node

REPAIR_SECONDS = 15.0  # for each step of a repair; then the cluster is replaced
_ALARM_PATH = "/v3/maintenance/alarm"


class _ClusterAtPorts(Cluster):
    """A cluster with one node for each of these client ports."""

    def __init__(self, http_ports: Sequence[int], binary: Path | None) -> None:
        self._http_ports = http_ports
        super().__init__(len(http_ports), binary=binary)


class ReusedCluster:
    """A cluster of ``size`` nodes that is started on first use.

    A relative ``$ANCHOR_BINARY`` is below ``start_directory``, because tests may change directory.
    They may change the environment too, so the nodes get ``environment``, from before the tests.
    """

    def __init__(self, size: int, start_directory: Path, environment: Mapping[str, str]) -> None:
        self._environment = environment
        self._size = size
        self._start_directory = start_directory
        self._cluster: Cluster | None = None
        self._ports = Ports(HOST)
        self._http_ports: list[int] = []
        self._is_shared = False
        self._initial_keys: WeakKeyDictionary[Mirror[Any], ConfigSnapshot[Any]] = (
            WeakKeyDictionary()
        )

    def share(self) -> Cluster:
        """Return the cluster without emptying it. From now on, it also runs between tests."""
        self._is_shared = True
        return self._prepare(empties=False)

    @contextlib.contextmanager
    def lend(self) -> Iterator[Cluster]:
        """Provide an empty, ready cluster. Afterwards, its clients are disconnected."""
        cluster = self._prepare(empties=True)
        try:
            yield cluster
        finally:
            is_intact = not any(node._interruptions or node._is_closed for node in cluster.nodes)
            for clients in (cluster._clients, *(node._clients for node in cluster.nodes)):
                clients.close(deletes_sessions=is_intact)
            if self._is_shared and not is_intact:
                self._prepare(empties=False)

    def close(self) -> None:
        self._discard()
        self._ports.close()

    def _discard(self) -> None:
        cluster, self._cluster = self._cluster, None
        if cluster is not None:
            cluster.close()

    def _prepare(self, *, empties: bool) -> Cluster:
        if self._cluster is not None:
            try:
                _repair(self._cluster)
                if empties:
                    self._record_initial_keys()
                    _empty(self._cluster)
            except ServerError:
                self._discard()
        self._cluster = self._cluster or self._start()
        for config in self._configurations():
            _catch_up(config)
            mirror = internal.mirror_of(config)
            if empties and mirror in self._initial_keys:
                _replace_last_valid_keys(mirror, self._initial_keys[mirror])
        return self._cluster

    def _configurations(self) -> Iterator[blocking.Config[Any]]:
        """Yield this process's blocking configurations of the cluster."""
        addresses = {(host, port) for port in self._http_ports for host in (HOST, "localhost")}
        for config in blocking.open_configs():
            if addresses.intersection(map(host_and_port, internal.operations_of(config).endpoints)):
                yield config

    def _record_initial_keys(self) -> None:
        for config in self._configurations():
            mirror = internal.mirror_of(config)
            if mirror not in self._initial_keys:
                _catch_up(config)
                self._initial_keys[mirror] = config.snapshot()

    def _start(self) -> Cluster:
        self._http_ports = self._http_ports or [self._ports.reserve() for _ in range(self._size)]
        binary = os.environ.get(BINARY_VARIABLE) or self._environment.get(BINARY_VARIABLE, "")
        path = self._start_directory / binary
        token = base_environment.set({**self._environment, BINARY_VARIABLE: binary})
        try:
            cluster = _ClusterAtPorts(self._http_ports, path if path.is_file() else None)
        finally:
            base_environment.reset(token)
        return cluster.__enter__()


def _repair(cluster: Cluster) -> None:
    """Resume or start each node, and wait until it is ready. Raises ServerError."""
    for node in cluster.nodes:
        node._request("resume")
        node._launch()
        node._interruptions = 0
    for node in cluster.nodes:
        node._wait_for("/livez", REPAIR_SECONDS)
        peers = {peer["id"] for peer in _call(node, "GET", "/status")["peers"]}
        if peers != {other.id for other in cluster.nodes if other is not node}:
            raise ServerError("the members have changed")
    for node in cluster.nodes:
        node.wait_ready(REPAIR_SECONDS)


def _empty(cluster: Cluster) -> None:
    """Remove the logs, and everything that clients have stored. Raises ServerError."""
    for node in cluster.nodes:
        node._request("clear_log")
    first = cluster.nodes[0]
    users = _call(first, "GET", "/users")["users"]
    if users or "witness" in _call(first, "GET", "/status"):
        # Only gRPC can delete a user's roles, and the witness's storage may be gone.
        raise ServerError("a user or a witness was added")
    for alarm in _call(first, "POST", _ALARM_PATH, {}).get("alarms", ()):
        _call(first, "POST", _ALARM_PATH, alarm | {"action": "DEACTIVATE"})
    for lease in _call(first, "POST", "/v3/lease/leases", {}).get("leases", ()):
        probe.request(first.url, "POST", "/v3/lease/revoke", lease)  # it may just have expired
    deletions = (_call(first, "DELETE", "/kv?all=true") for _ in probe.attempts(REPAIR_SECONDS))
    if all(each.get("next") is not None for each in deletions):
        raise ServerError(f"keys are left after deleting for {REPAIR_SECONDS:g} s")
    status = _call(first, "GET", "/status")
    if status["oldest_revision"] < status["revision"]:
        _call(first, "POST", "/compact", {"revision": status["revision"]})
    for node in cluster.nodes:
        # A linearizable read shows that the node works, and makes its stale reads current.
        _call(node, "GET", "/kv?limit=1")


def _catch_up(config: blocking.Config[Any]) -> None:
    """Wait until the configuration has accepted or rejected the cluster's current keys."""
    with contextlib.suppress(ClientError, RuntimeError):  # Another thread may close it.
        config.wait_for(timeout=REPAIR_SECONDS)


def _replace_last_valid_keys(mirror: Mirror[Any], keys: ConfigSnapshot[Any]) -> None:
    """If the empty prefix was rejected, show these keys instead of the last test's."""
    if rejection := mirror.rejection:
        mirror.record_check(mirror.checked, keys._at(mirror.visible.revision), rejection)


def _call(node: Node, method: str, path: str, content: object = None) -> dict[str, Any]:
    reply = probe.request(node.url, method, path, content)
    if reply.status != 200:
        raise ServerError(f"{method} {path} failed on {node.id}: {reply.text}")
    return reply.fields
