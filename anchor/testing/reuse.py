"""Lends one cluster to test after test, because emptying it is much faster than starting another.

Emptying revokes all leases, which include sessions and hold all locks, deletes all keys, and
compacts the history. A cluster is replaced by a new one, on other ports, whenever that might not be
enough:

- A node was stopped, killed, paused or closed, or does not respond, or the members have changed.
- A client is still waiting for a lock or semaphore, and would take it during the next test.
- A watch is still open, and would see the next test's writes.
- Something is written while the cluster is being emptied.
"""

# ruff: noqa: SLF001 - this uses the parts of Node and Cluster that are not public

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Any

from anchor.testing import probe
from anchor.testing.cluster import Cluster
from anchor.testing.errors import ServerError
from anchor.testing.server import BINARY_VARIABLE, base_environment

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

    from anchor.testing.node import Node

MAX_LEASES = 200  # revoking more takes longer than starting a new node
DELETE_SECONDS = 5.0  # the same
WATCH_CLOSE_SECONDS = 0.2  # how long a node may take to notice that a watch was closed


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

    @contextlib.contextmanager
    def lend(self) -> Iterator[Cluster]:
        """Provide an empty, ready cluster. Afterwards, its clients are disconnected."""
        cluster = self._take()
        try:
            yield cluster
        finally:
            if any(node._interruptions or node._is_closed for node in cluster.nodes):
                self.close()
            for clients in (cluster._clients, *(node._clients for node in cluster.nodes)):
                clients.close(deletes_sessions=self._cluster is not None)

    def close(self) -> None:
        cluster, self._cluster = self._cluster, None
        if cluster is not None:
            cluster.close()

    def _take(self) -> Cluster:
        if self._cluster is not None:
            with contextlib.suppress(ServerError):
                for node in self._cluster.nodes:
                    node._request("clear_log")
                _empty(self._cluster)
                return self._cluster
            self.close()
        binary = os.environ.get(BINARY_VARIABLE) or self._environment.get(BINARY_VARIABLE, "")
        path = self._start_directory / binary
        token = base_environment.set({**self._environment, BINARY_VARIABLE: binary})
        try:
            cluster = Cluster(self._size, binary=path if path.is_file() else None)
        finally:
            base_environment.reset(token)
        self._cluster = cluster.__enter__()
        return self._cluster


def _empty(cluster: Cluster) -> None:
    """Remove everything that clients have stored. Raises ServerError if that is not enough."""
    if any(map(_has_watchers, cluster.nodes)):
        raise ServerError("a client is still watching")
    first = cluster.nodes[0]
    leases = _call(first, "POST", "/v3/lease/leases", {}).get("leases", ())
    if len(leases) > MAX_LEASES or (len(leases) > 1 and _has_waiters(first)):
        raise ServerError("too many leases are left, or a client is waiting for a lock")
    for lease in leases:
        probe.request(first.url, "POST", "/v3/lease/revoke", lease)  # it may just have expired
    deletions = (_call(first, "DELETE", "/kv?all=true") for _ in probe.attempts(DELETE_SECONDS))
    if all(each.get("next") is not None for each in deletions):
        raise ServerError(f"keys are left after deleting for {DELETE_SECONDS:g} s")
    status = _call(first, "GET", "/status")
    if status["oldest_revision"] < status["revision"]:
        _call(first, "POST", "/compact", {"revision": status["revision"]})
    peers = {peer["id"] for peer in status["peers"]}
    if status["sessions"] or peers != {node.id for node in cluster.nodes[1:]}:
        raise ServerError("a client has opened a session, or the members have changed")
    for node in cluster.nodes:
        # A linearizable read shows that the node works, and makes its stale reads current.
        if _call(node, "GET", "/kv?limit=1")["entries"]:
            raise ServerError("a client is still writing")


def _has_watchers(node: Node) -> bool:
    attempts = probe.attempts(WATCH_CLOSE_SECONDS)
    return all(_call(node, "GET", "/status").get("watchers") for _ in attempts)


def _has_waiters(node: Node) -> bool:
    page = _call(node, "GET", "/locks")
    return page["next"] is not None or any(lock["waiting"] for lock in page["locks"])


def _call(node: Node, method: str, path: str, content: object = None) -> dict[str, Any]:
    reply = probe.request(node.url, method, path, content)
    if reply.status != 200:
        raise ServerError(f"{method} {path} failed on {node.id}: {reply.text}")
    return reply.fields
