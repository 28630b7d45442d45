"""Services that keep their keys alive with an etcd lease, through any node.

A key must not expire early: each successful keep-alive restarts its TTL no earlier than the time at
which the request was sent.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

from anchor.etcd import etcd_pb2 as pb
from tests.soak.asking import Fate
from tests.soak.services import PATIENCE_SECONDS, Service, Stay

if TYPE_CHECKING:
    from collections.abc import Sequence

    from google.protobuf.message import Message

    from tests.cluster.processes import NodeProcess
    from tests.soak.etcd.lines import Door, EtcdLine


class Tenant(Service):
    """A service with a lease. It checks whether its key exists over HTTP."""

    def __init__(self, name: str, nodes: Sequence[NodeProcess], door: Door) -> None:
        super().__init__(name, nodes)
        self._door = door
        self._etcd_line: EtcdLine | None = None
        self._lease = 0  # of the current key
        self._kept_at = 0.0  # send time of the last successful grant or keep-alive
        self._has_key = False

    def run(self) -> None:
        """Register keys until stopped."""
        super().run()
        if self._etcd_line is not None:
            self._etcd_line.close()

    def _register(self, key: str) -> None:
        self._lease, self._has_key = 0, False
        super()._register(key)

    def _write(self, stay: Stay) -> Stay:
        """Send the next request that keeps the key alive: grant, put or keep-alive."""
        began = time.monotonic()
        if not self._lease:
            granted = self._tell(pb.LeaseGrantRequest(TTL=int(stay.ttl_seconds)))
            if granted is not None:
                self._lease, self._kept_at = granted.ID, began
            return stay
        is_there = self._put(stay.key) if not self._has_key else self._keep(began)
        ended = time.monotonic()
        if is_there is None:
            return stay._replace(written_at=ended)
        if not is_there:
            return stay._replace(renewed_at=self._kept_at, gone_at=ended)
        return stay._replace(renewed_at=self._kept_at, written_at=ended)

    def _put(self, key: str) -> bool | None:
        """Put the key. Return False if its lease has expired, or None if that is unknown."""
        put = pb.PutRequest(key=key.encode(), value=self.name.encode(), lease=self._lease)
        answer = self._tell(put, over="NOT_FOUND")
        self._has_key = answer is not None and answer is not False
        return None if answer is None else self._has_key

    def _keep(self, began: float) -> bool | None:
        """Renew the lease. Return False if it has expired, or None if that is unknown."""
        answer = self._tell(pb.LeaseKeepAliveRequest(ID=self._lease))
        if answer is None:
            return None
        if answer.TTL:
            self._kept_at = began
        return bool(answer.TTL)

    def _tell(self, request: Message, over: str = "") -> Any:
        """Return the response, False on ``expired_code``, or None on any other failure."""
        if self._etcd_line is None or not self._etcd_line.is_open:
            self._etcd_line = self._door.line(self._chance.choice(self._nodes), PATIENCE_SECONDS)
        said = self._etcd_line.report(request)
        if said.to_response is not None:
            return said.to_response
        self._etcd_line.close()
        if said.fate is Fate.DECIDED:
            if said.code == over:
                return False
            node = self._etcd_line.node.node_id
            self.wrong.append(f"{self.name}, {node}: {request}: {said.code} {said.text}")
        return None
