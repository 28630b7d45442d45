"""Sends the requests of a load test to this node's own HTTP handlers, without a connection."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Self
from urllib.parse import unquote_to_bytes

from anchor.api.http.request_headers import RequestHeaders
from anchor.api.http.responses import Problem
from anchor.api.http.target import KEY_PREFIX
from anchor.api.kv.single_key import SingleKeyHandler, to_problem
from anchor.api.sessions import Sessions
from anchor.node.recorders.load_meter import HTTP, Access, current_client
from anchor.replica.errors import NodeError
from anchor.reports.load_test import RequestError

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.limits import Limits
    from anchor.api.store import ApiStore


class LocalTarget:
    """A :class:`anchor.reports.load_test.Target`, and the connection of each of its clients."""

    def __init__(self, store: ApiStore, limits: Limits, consistency: str) -> None:
        self._sessions = Sessions(store, limits)
        self._handler = SingleKeyHandler(store, limits)
        self._meter = store.admin.load_meter
        self._headers = RequestHeaders(consistency.encode(), False, None)

    def open_session(self, ttl_seconds: int) -> str:
        """Raises Problem or NodeError."""
        response = self._sessions.open(json.dumps({"ttl_seconds": ttl_seconds}).encode())
        return str(json.loads(response.body)["session"])

    def keep_alive(self, session: str) -> None:
        _call(lambda: self._sessions.keep_alive(session, b""))

    def close_session(self, session: str) -> None:
        _call(lambda: self._sessions.close(session))

    def connect(self, _client: int) -> Self:
        return self

    def request(self, method: bytes, target: bytes, body: bytes) -> None:
        response = self._handler.handle(method, target, self._headers, lambda: body)
        size_bytes = len(body) if method == b"PUT" else len(response.body)
        if weight := self._meter.sample(size_bytes):  # so that ``top`` shows who causes this load
            key = unquote_to_bytes(target.removeprefix(KEY_PREFIX).partition(b"?")[0])
            access = Access(key, False, method == b"PUT", size_bytes)
            self._meter.record(weight, current_client(HTTP), access)
        if response.status != 200:
            problem = json.loads(response.body)
            raise RequestError(response.status, problem["code"], problem["detail"])

    def close(self) -> None:
        """There is no connection to close."""


def _call(request: Callable[[], object]) -> None:
    try:
        request()
    except (Problem, NodeError) as error:
        problem = to_problem(error)
        raise RequestError(problem.status, problem.code, str(problem)) from None
