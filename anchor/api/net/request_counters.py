"""Counts responses by route and status.

Most requests are for single keys and take the fast path. They are counted in a list, which costs
less than 0.1 µs each. The gRPC server counts its own calls just as cheaply.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from anchor.api.http.target import KEY_ROUTE
from anchor.etcd.errors import Code

if TYPE_CHECKING:
    import falcon

    from anchor.api.net.connections import Connections
    from anchor.api.net.watch_limit import WatchLimit
    from anchor.etcd.grpc import GrpcServer

NO_ROUTE = "none"  # unknown path, unsupported method or malformed request


class RequestCounters:
    """The counters of a node. Also the Falcon middleware that counts Falcon's responses."""

    def __init__(self) -> None:
        self.by_status = [0] * 600  # single-key fast path
        self._by_route: Counter[tuple[str, int]] = Counter()
        self.connections: Connections | None = None
        self.grpc_server: GrpcServer | None = None
        self.watch_limit: WatchLimit | None = None  # counts the watch streams of all APIs

    def record(self, route: str, status: int) -> None:
        self._by_route[route, status] += 1

    def process_response(
        self, req: falcon.Request, resp: falcon.Response, _resource: object, _succeeded: object
    ) -> None:
        """Count a response from Falcon."""
        self.record(req.uri_template or NO_ROUTE, resp.status_code)

    def totals(self) -> dict[tuple[str, int], int]:
        """Return the number of responses by route and status.

        For a gRPC call, the route is the method path and the status is that of the JSON gateway.
        """
        from anchor.etcd.gateway import http_status  # noqa: PLC0415 - keeps the parent process small

        counts = Counter({(KEY_ROUTE, i): count for i, count in enumerate(self.by_status) if count})
        if self.grpc_server is not None:
            for path, code, count in self.grpc_server.status_counts():
                if code is not Code.CANCELLED:  # the client got no response
                    counts[path or NO_ROUTE, http_status(code)] += count
        return counts + self._by_route
