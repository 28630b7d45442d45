"""Simulated HTTP transport that loses and delays requests and responses.

:class:`SimulatedConnections` replaces the client's connection pool, so retries and failover are
decided by the real client code.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable

from anchor.client.clock import clock
from anchor.client.http.connections import (
    ConnectionBroken,
    ExchangeError,
    NotSent,
    Request,
    Response,
)
from anchor.client.http.pool import SILENCE_SECONDS
from tests.simulation.workloads.http_handler import RequestHandler
from tests.simulation.workloads.http_stream import TurnStream
from tests.simulation.workloads.process import Process, Signal
from tests.simulation.world.cluster import Cluster
from tests.simulation.world.network import LOCAL_LATENCY_MS
from tests.simulation.world.node import Node

LOSS_PROBABILITY = 0.02  # for each request and each response
DELAY_PROBABILITY = 0.03
MAX_DELAY_MS = 1500.0


class SimulatedConnections:
    """The connections of one client process."""

    def __init__(self, process: Process, cluster: Cluster, rng: random.Random) -> None:
        self._process = process
        self._cluster = cluster
        self._rng = rng
        self._used: set[str] = set()  # sessions
        self._closed: set[str] = set()

    @property
    def open_sessions(self) -> set[str]:
        """The sessions that the client used, has not tried to close, and believes to be alive."""
        return self._used - self._closed

    def _track_session(self, request: Request) -> None:
        if "X-Session" in request.headers:
            self._used.add(request.headers["X-Session"])
        if request.method == "DELETE":
            self._closed.add(request.path.rpartition("/")[2])

    async def exchange(
        self,
        endpoint: str,
        request: Request,
        timeout: float,  # noqa: ASYNC109 - matches the product's signature
        _connect_timeout: float,
        when_silent: Callable[[], Awaitable[None]] | None = None,
        *_: object,
    ) -> Response:
        """Send a request and wait for the response, like ``Connections.exchange``."""
        self._process.check_alive()
        self._track_session(request)
        deadline = clock() + timeout
        response_signal = Signal[Response | ExchangeError](self._process)
        self._deliver(self._arrive, self._cluster.nodes[endpoint], request, response_signal)
        response = None
        if when_silent is not None:
            response = await response_signal.wait(min(timeout, SILENCE_SECONDS))
            if response is None:
                await when_silent()
        response = response or await response_signal.wait(deadline - clock())
        if response is None:
            raise ConnectionBroken(f"{endpoint} did not respond in time")
        if isinstance(response, ExchangeError):
            raise response
        if 400 <= response.status < 500:
            renewed = request.path.removeprefix("/sessions/").removesuffix("/keepalive")
            self._closed.add(request.headers.get("X-Session", renewed))
        if request.is_streaming and response.status == 200:
            node = self._cluster.nodes[endpoint]
            if not node.up:
                raise ConnectionBroken("the connection broke")
            stream = TurnStream(self._process, node, request.path, self._deliver)
            return Response(200, response.headers, b"", stream)
        return response

    def _deliver(self, action: Callable[..., None], *arguments: object) -> None:
        """Deliver a request or response after a delay, unless it is lost."""
        delay_ms, draw = LOCAL_LATENCY_MS * (0.5 + self._rng.random()), self._rng.random()
        if not self._cluster.healed:
            if draw < LOSS_PROBABILITY:
                return
            if draw < LOSS_PROBABILITY + DELAY_PROBABILITY:
                delay_ms += MAX_DELAY_MS * self._rng.random()
        self._cluster.agenda.after(delay_ms, action, *arguments)

    def _arrive(
        self, node: Node, request: Request, response_signal: Signal[Response | ExchangeError]
    ) -> None:
        if node.up:
            handler = RequestHandler(
                node,
                request,
                self._rng,
                lambda response: self._deliver(response_signal.send, response),
            )
            handler.handle()
        else:
            response_signal.send(NotSent(f"{node.id} is down"))
