"""Clients that write continuously and record the results."""

from __future__ import annotations

import http.client
import itertools
import json
import ssl
import threading
import time
from contextlib import closing
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol, Self

from tests.support.cluster.processes import RESPONSE_SECONDS, HttpsConnection, NodeProcess
from tests.support.waiting import eventually

COMMIT_UNKNOWN = "commit_unknown"
# Delay between a client's writes. Without it, the clients starve nodes that are starting or
# catching up of CPU, and produce too many keys to verify.
PAUSE_SECONDS = 0.01


class WriteError(NamedTuple):
    """A failed write."""

    code: str  # the exception's name if there was no response
    node_id: str
    seconds: float  # latency
    has_response: bool = True

    def __str__(self) -> str:
        return f"{self.code} from {self.node_id} after {self.seconds:.2f} s"


@dataclass
class WriterRecord:
    """One client's results. Each key is written only once."""

    acknowledged: list[str] = field(default_factory=list)
    unknown: list[str] = field(default_factory=list)
    acknowledged_at: list[tuple[float, str]] = field(default_factory=list)  # time, node id
    errors: list[WriteError] = field(default_factory=list)


class NodeSet(Protocol):
    """Anything with a list of nodes to write to, such as a cluster or its current members."""

    @property
    def nodes(self) -> list[NodeProcess]:
        """The nodes, which clients try in order."""


class Writers:
    """Threads that write new keys through all nodes, with one request in flight each.

    They use TLS if ``tls_context`` is set, and authenticate if ``token`` is set.
    """

    def __init__(
        self,
        cluster: NodeSet,
        count: int,
        prefix: str,
        *,
        pause_seconds: float = PAUSE_SECONDS,
        tls_context: ssl.SSLContext | None = None,
        token: str = "",
    ) -> None:
        self._cluster = cluster
        self._tls_context = tls_context
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}
        self._pause_seconds = pause_seconds
        self._prefix = prefix
        self._stop = threading.Event()
        self.records = [WriterRecord() for _ in range(count)]
        self._threads = [
            threading.Thread(target=self._write, args=(number,), daemon=True)
            for number in range(count)
        ]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join(30)

    @property
    def acknowledged(self) -> list[str]:
        """All keys whose write returned 200."""
        return [key for record in self.records for key in record.acknowledged]

    @property
    def errors(self) -> list[WriteError]:
        """All failed writes."""
        return [error for record in self.records for error in record.errors]

    def acknowledged_after(self, after: float, except_node: str) -> float | None:
        """Return when a node other than ``except_node`` first acknowledged a write after a time."""
        times = [
            at
            for record in self.records
            for at, node_id in record.acknowledged_at[-2000:]
            if at > after and node_id != except_node
        ]
        return min(times, default=None)

    def _connect(self, node: NodeProcess) -> http.client.HTTPConnection:
        address = node.host, node.http_port
        if self._tls_context is None:
            return http.client.HTTPConnection(*address, timeout=RESPONSE_SECONDS)
        return HttpsConnection(*address, timeout=RESPONSE_SECONDS, context=self._tls_context)

    def _next(self, node: NodeProcess) -> NodeProcess:
        nodes = list(self._cluster.nodes)
        return nodes[(nodes.index(node) + 1) % len(nodes)] if node in nodes else nodes[0]

    def _write(self, number: int) -> None:
        record = self.records[number]
        connection: http.client.HTTPConnection | None = None
        node = self._cluster.nodes[number % len(self._cluster.nodes)]
        for sequence in itertools.count():
            if self._stop.is_set():
                break
            key = f"{self._prefix}/{number}/{sequence}"
            began = time.monotonic()
            try:
                if connection is None:
                    connection = self._connect(node)
                connection.request("PUT", f"/kv/{key}", key.encode(), self._headers)
                response = connection.getresponse()
                body = response.read()
            except (OSError, http.client.HTTPException) as error:
                seconds = time.monotonic() - began
                code = type(error).__name__
                record.errors.append(WriteError(code, node.node_id, seconds, has_response=False))
                record.unknown.append(key)
                if connection is not None:
                    connection.close()
                connection = None
                node = self._next(node)
                self._stop.wait(0.02)  # avoid a busy loop while the node is down
                continue
            if response.status == 200:
                record.acknowledged.append(key)
                record.acknowledged_at.append((time.monotonic(), node.node_id))
            else:
                code = json.loads(body)["code"]
                record.errors.append(WriteError(code, node.node_id, time.monotonic() - began))
                if code == COMMIT_UNKNOWN:
                    record.unknown.append(key)
            if response.status == 410:  # the node was removed
                connection.close()
                connection = None
                node = self._next(node)
            self._stop.wait(self._pause_seconds)
        if connection is not None:
            connection.close()


def missing_keys(node: NodeProcess, keys: list[str]) -> list[str]:
    """Return the keys that a linearizable read through this node does not find.

    A read that fails because of an election or a timeout proves nothing, so it is repeated.
    """
    connection = http.client.HTTPConnection(node.host, node.http_port, timeout=RESPONSE_SECONDS)

    def try_read(key: str) -> tuple[int, bytes] | None:
        connection.request("GET", f"/kv/{key}")
        response = connection.getresponse()
        body = response.read()
        return None if response.status in {503, 504} else (response.status, body)

    def read(key: str) -> tuple[int, bytes]:
        return eventually(f"{node.node_id} serves a read of {key}", lambda: try_read(key))

    with closing(connection):
        return [key for key in keys if read(key) != (200, key.encode())]
