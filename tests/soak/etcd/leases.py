"""Services that keep their keys alive with an etcd lease, through any node.

A key must not expire early: each successful keep-alive restarts its TTL no earlier than the time at
which the request was sent.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

from anchor.etcd import etcd_pb2 as pb
from tests.soak.workloads.services import TIMEOUT_SECONDS, Registration, Service
from tests.support.cluster.http_connection import Certainty

if TYPE_CHECKING:
    from collections.abc import Sequence

    from google.protobuf.message import Message

    from tests.support.cluster.etcd_connections import EtcdApi, EtcdConnection
    from tests.support.cluster.processes import NodeProcess


class LeaseService(Service):
    """A service with a lease. It checks whether its key exists over HTTP."""

    def __init__(self, name: str, nodes: Sequence[NodeProcess], api: EtcdApi) -> None:
        super().__init__(name, nodes)
        self._api = api
        self._etcd_connection: EtcdConnection | None = None
        self._lease = 0  # of the current key
        self._kept_alive_at = 0.0  # send time of the last successful grant or keep-alive
        self._has_key = False

    def run(self) -> None:
        """Register keys until stopped."""
        super().run()
        if self._etcd_connection is not None:
            self._etcd_connection.close()

    def _register(self, key: str) -> None:
        self._lease, self._has_key = 0, False
        super()._register(key)

    def _write(self, registration: Registration) -> Registration:
        """Send the next request that keeps the key alive: grant, put or keep-alive."""
        began = time.monotonic()
        if not self._lease:
            granted = self._call(pb.LeaseGrantRequest(TTL=int(registration.ttl_seconds)))
            if granted is not None:
                self._lease, self._kept_alive_at = granted.ID, began
            return registration
        is_alive = self._put(registration.key) if not self._has_key else self._keep_alive(began)
        ended = time.monotonic()
        if is_alive is None:
            return registration._replace(written_at=ended)
        if not is_alive:
            return registration._replace(renewed_at=self._kept_alive_at, gone_at=ended)
        return registration._replace(renewed_at=self._kept_alive_at, written_at=ended)

    def _put(self, key: str) -> bool | None:
        """Put the key. Return False if its lease has expired, or None if that is unknown."""
        put = pb.PutRequest(key=key.encode(), value=self.name.encode(), lease=self._lease)
        response = self._call(put, expired_code="NOT_FOUND")
        self._has_key = response is not None and response is not False
        return None if response is None else self._has_key

    def _keep_alive(self, began: float) -> bool | None:
        """Renew the lease. Return False if it has expired, or None if that is unknown."""
        response = self._call(pb.LeaseKeepAliveRequest(ID=self._lease))
        if response is None:
            return None
        if response.TTL:
            self._kept_alive_at = began
        return bool(response.TTL)

    def _call(self, request: Message, expired_code: str = "") -> Any:
        """Return the response, False on ``expired_code``, or None on any other failure."""
        if self._etcd_connection is None or not self._etcd_connection.is_open:
            self._etcd_connection = self._api.connect(
                self._rng.choice(self._nodes), TIMEOUT_SECONDS
            )
        result = self._etcd_connection.call(request)
        if result.response is not None:
            return result.response
        self._etcd_connection.close()
        if result.certainty is Certainty.DECIDED:
            if result.code == expired_code:
                return False
            node = self._etcd_connection.node.node_id
            self.failures.append(f"{self.name}, {node}: {request}: {result.code} {result.text}")
        return None
