"""Counts answers by route and status.

Most are for single keys and take the short path: for them there is a list, and to count one costs
less than 0.1 µs. So does each of etcd's calls over gRPC, which its door counts.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from anchor.api.http.key_path import KEY_ROUTE

if TYPE_CHECKING:
    from collections.abc import MutableSequence

    import falcon

    from anchor.api.net.connections import Connections
    from anchor.api.net.shared_counters import Board
    from anchor.api.net.watch_limit import Places
    from anchor.etcd.grpc import Door

NO_ROUTE = "none"  # nothing is there, or not for this method, or the request made no sense


class Traffic:
    """Counters of one worker; also Falcon's middleware, for what comes that way."""

    def __init__(self) -> None:
        self.by_status: MutableSequence[int] = [0] * 600  # of single keys, on the short path
        self._others: Counter[tuple[str, int]] = Counter()
        self.connections: Connections | None = None
        self.door: Door | None = None
        self.places: Places | None = None  # counts the watch streams of all APIs
        self.board: Board | None = None  # where front processes count theirs

    def answered(self, route: str, status: int) -> None:
        self._others[route, status] += 1

    def process_response(
        self, req: falcon.Request, resp: falcon.Response, _resource: object, _succeeded: object
    ) -> None:
        """Count what Falcon answers."""
        self.answered(req.uri_template or NO_ROUTE, resp.status_code)

    def answers(self) -> dict[tuple[str, int], int]:
        """Give how many answers there were for each route and status.

        The route of a call over gRPC is its name, and its status the one that it has in JSON.
        """
        from anchor.etcd.gateway import http_status  # noqa: PLC0415 - not for the parent process

        found = Counter({(KEY_ROUTE, i): count for i, count in enumerate(self.by_status) if count})
        for row in () if self.board is None else self.board.fronts:
            found += Counter({(KEY_ROUTE, i): n for i, n in enumerate(row.by_status) if n})
        if self.door is not None:
            for path, code, count in self.door.ended():
                found[path or NO_ROUTE, http_status(code)] += count
        return found + self._others
