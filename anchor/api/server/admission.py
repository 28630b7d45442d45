"""Passes HTTP/1 requests through admission control (:mod:`anchor.admission`), before any parser.

A client that loses its connection opens another, which costs more than most requests do. A refusal
therefore keeps the connection open whenever the end of the request is certain and near.
"""

from __future__ import annotations

import re
from functools import lru_cache, partial
from time import monotonic
from typing import TYPE_CHECKING

from gevent.hub import Waiter

from anchor.admission.fair_queue import Ticket
from anchor.admission.priorities import Priority, priority_of_request
from anchor.api.http.responses import Problem, serialize_response
from anchor.api.net.connection import NEVER, RECEIVE_BYTES, SMALL_BYTES
from anchor.api.net.peer_state import ages_of
from anchor.event_loop.request_trace import Queueing, Trace

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable

    from anchor.admission.control import AdmissionControl
    from anchor.api.net.accounting import HttpAccounting
    from anchor.api.net.connection import Connection

_REFUSAL = Problem(
    503, "overloaded", "this node receives more requests than it can serve", retryable=True
).to_response(None)

_serialize_refusal = lru_cache(8)(serialize_response)

_KIND = re.compile(rb"POST /v3\S{0,32}|.{0,8}")  # enough to tell most methods and routes apart
_USER_AGENT = re.compile(rb"\r\n(?:\r\n|(?i:user-agent):([^\r]{0,64}))")  # or the end of the head

_OTHER_FIELDS = (
    rb"(?>(?:(?![CTEcte](?i:ontent-length|ransfer-encoding|xpect|onnection(?!: keep-alive\r)))"
    rb"[A-Za-z0-9-]++:[\t -~]*+\r\n)*)"
)
# The head of a request after which the connection stays open, and whose length is unambiguous.
_PLAIN_HEAD = re.compile(
    rb"[A-Z]++ [!-~]++ HTTP/1\.1\r\n%b(?:(?i:content-length): ([0-9]{1,9})\r\n%b)?\r\n"
    % (_OTHER_FIELDS, _OTHER_FIELDS)
)


def request_length(data: bytes) -> int | None:
    """Return the length of the request at the start of ``data``, or None if that needs a parser."""
    head = _PLAIN_HEAD.match(data)
    return None if head is None else head.end() + int(head[1] or 0)


class HttpAdmission:
    """``submit`` serves a request on the event loop, or returns False to leave it to a greenlet."""

    def __init__(
        self,
        control: AdmissionControl,
        accounting: HttpAccounting,
        submit: Callable[[Connection, bytes], bool],
        gateway_refusal: Problem,
    ) -> None:
        self._gateway_refusal = gateway_refusal.to_response(None)
        self.date_line = b""  # the dispatcher keeps it current
        self._control = control
        self._accounting = accounting
        self._submit = submit

    def release(self, connection: Connection) -> None:
        """Stop counting the connection's request as running."""
        connection.is_admitted = False
        self._control.release(connection)

    def offer(self, connection: Connection, data: bytes) -> bool:
        """Submit or queue a request on the event loop. False leaves it to its greenlet."""
        now = connection.received_at = connection.connections.batch_started_at
        if self._control.try_start(connection, now):
            connection.is_admitted = True
            return self._submit(connection, data)
        priority = priority_of_request(data)
        if priority is Priority.EXEMPT or request_length(data) != len(data):
            return False
        client, flow = connection.client, _flow(connection, data)
        if self._control.try_refuse(client, flow, priority, now):
            connection.finish_request(self._refusal(data, close=False), close=False)
            return True
        on_decided = partial(self._on_decided, connection, data)
        self._control.enqueue(_ticket(connection, flow, on_decided), priority)
        return True

    def _on_decided(self, connection: Connection, data: bytes, is_admitted: bool) -> None:  # noqa: FBT001 - a callback
        if not is_admitted:
            connection.finish_request(self._refusal(data, close=False), close=False)
            return
        connection.is_admitted = True
        try:
            is_submitted = self._submit(connection, data)
        except Exception:  # noqa: BLE001 - the greenlet reports it
            is_submitted = False
        if not is_submitted:
            connection.trace = Trace.of_callback(connection.received_at)
            connection.retry_on_greenlet(data)

    def wait(self, connection: Connection, buffer: bytes) -> bool:
        """Block the connection's greenlet until its request may run. False means ``refuse``."""
        priority, now = priority_of_request(buffer), monotonic()
        if priority is Priority.EXEMPT:
            self.release(connection)
            return True
        if connection.is_admitted or self._control.try_start(connection, now):
            return True
        client, flow = connection.client, _flow(connection, buffer)
        if self._control.try_refuse(client, flow, priority, now):
            return False
        connection.deadline = NEVER
        decision: Waiter[bool] = Waiter()
        self._control.enqueue(_ticket(connection, flow, decision.switch), priority)
        with Queueing():
            return decision.get()

    def refuse(self, connection: Connection, buffer: bytes) -> bytes | None:
        """Refuse a request. Return the bytes that follow it, or None to close the connection."""
        end = request_length(buffer)
        if end is None or end > SMALL_BYTES:
            connection.send(self._refusal(buffer, close=True))
            return None
        connection.awaited = "the body"
        connection.set_timeout(connection.connections.limits.body_timeout)
        while len(buffer) < end:
            if not (more := connection.recv(RECEIVE_BYTES)):
                return None
            buffer += more
        connection.send(self._refusal(buffer, close=False))
        return buffer[end:]

    def _refusal(self, request: bytes, *, close: bool) -> bytes:
        response = self._gateway_refusal if request.startswith(b"POST /v3") else _REFUSAL
        self._accounting.count_status(response.status)
        is_head = request.startswith(b"HEAD ")
        return _serialize_refusal(response, self.date_line, without_body=is_head, close=close)


def _ticket(connection: Connection, flow: Hashable, on_decided: Callable[[bool], None]) -> Ticket:
    """Date a request from its arrival in the kernel, because its client's timeout runs since."""
    arrived_at = monotonic() - ages_of(connection.sock.fileno()).received
    return Ticket(connection, connection.client, flow, arrived_at, NEVER, on_decided)


def _flow(connection: Connection, request: bytes) -> Hashable:
    kind, program = _KIND.match(request), _USER_AGENT.search(request)
    return connection.client, connection.host, kind and kind[0], program and program[1]
