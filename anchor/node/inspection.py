"""Collects a diagnostic report from every member, without a leader or a quorum.

A *topic* is a name and a function that returns this node's report as a JSON object. Every node
registers the same topics. ``collect`` calls the function on all members at once, over the peer
transport, and returns one :class:`Report` per member, which has either a document or an error.

- A topic's function runs on a greenlet of its own, without a current caller. It may yield.
- Members trust each other, so a report is complete. The route that calls ``collect`` must apply its
  caller's permissions, and must name the members that are missing (:func:`missing_members`).
- Members of different versions exchange reports during an upgrade. Add fields, but never remove
  one or change its meaning, and ignore unknown parameters.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

import gevent
from gevent.lock import BoundedSemaphore

from anchor.event_loop import internal_errors
from anchor.transport import (
    CallRejected,
    CallTimeout,
    InspectRequest,
    InspectResponse,
    TransportError,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.documents.common import MemberError, MissingMember
    from anchor.raft import Raft
    from anchor.transport import Transport


MAX_DOCUMENT_BYTES = 1 << 20
DEFAULT_TIMEOUT_SECONDS = 2.0
# A member's calls share a limit with votes and heartbeats, so diagnostics take only a few.
# Each topic has its own, or waiting for a slow report would make a healthy member look unreachable.
MAX_CALLS_PER_TOPIC = 4
# A member that the failure detector has lost gets this long, plus the round trips of a handshake.
_LOST_MEMBER_SECONDS = 0.25
_HANDSHAKE_ROUND_TRIPS = 4

UNREACHABLE: Final = "unreachable"
UNSUPPORTED: Final = "unsupported"
FAILED: Final = "failed"
_TOO_OLD = "it runs an older version of anchor, which lacks this report; upgrade it"

Document = dict[str, Any]
Topic = Callable[[Document], Mapping[str, object]]


class Report(NamedTuple):
    """One member's document, or None and the reason.

    ``error`` is ``unreachable``, ``unsupported`` (the member is up, but too old) or ``failed`` (it
    is up, but could not produce the report). The document was made between ``sent_at``, on this
    node's wall clock, and ``round_trip_seconds`` later.
    """

    member_id: str
    document: Document | None
    error: MemberError | Literal[""] = ""
    detail: str = ""
    sent_at: float = 0.0
    round_trip_seconds: float = 0.0


def documents_of(reports: Iterable[Report]) -> dict[str, Any]:
    """Return the documents by member. Their type is what the topic's function returns."""
    return {each.member_id: each.document for each in reports if each.document is not None}


def missing_members(reports: Iterable[Report]) -> list[MissingMember]:
    """Return the ``missing`` field of a response: the members without a document, and why."""
    return [
        {"id": report.member_id, "error": report.error or FAILED, "detail": report.detail}
        for report in reports
        if report.document is None
    ]


class Inspection:
    """The topics of this node, and the means to request them from all members."""

    def __init__(self, raft: Raft, transport: Transport) -> None:
        self._raft = raft
        self._transport = transport
        self._topics: dict[str, Topic] = {}
        self._slots: dict[str, dict[str, BoundedSemaphore]] = {}  # by topic and member

    def register(self, topic: str, report: Topic) -> None:
        """Serve a topic. ``report`` takes the parameters and returns at most 1 MiB of JSON."""
        self._topics[topic] = report

    def collect(
        self,
        topic: str,
        parameters: Mapping[str, object] | None = None,
        timeout_seconds: float = DEFAULT_TIMEOUT_SECONDS,
        *,
        only: str = "",
    ) -> list[Report]:
        """Return the report of every member and of this node, ordered by id. Blocks the greenlet.

        The timeout applies to the other members. No member's failure raises an exception. ``only``
        names a single member to ask.
        """
        request = InspectRequest(topic, json.dumps(parameters or {}).encode())
        member_ids = sorted({*self._raft.configuration.members, self._raft.id})
        known = self._slots.get(topic, {})
        self._slots[topic] = {
            member_id: known.get(member_id) or BoundedSemaphore(MAX_CALLS_PER_TOPIC)
            for member_id in member_ids
        }
        calls = [
            gevent.spawn(self._report_of, member_id, slots, request, timeout_seconds)
            for member_id, slots in self._slots[topic].items()
            if only in {"", member_id}
        ]
        return [call.get() for call in calls]

    def on_request(self, request: InspectRequest) -> InspectResponse:
        """Return this node's report."""
        report = self._topics.get(request.topic)
        if report is None:
            return InspectResponse(b"", UNSUPPORTED, _TOO_OLD)
        parameters = _parse_object(request.parameters)
        if parameters is None:
            return InspectResponse(b"", FAILED, "the parameters are not a JSON object")
        try:
            document = json.dumps(report(parameters), separators=(",", ":")).encode()
        except Exception as error:  # noqa: BLE001 - the other members' reports are still useful
            internal_errors.report(f"the {request.topic} report", error)
            return InspectResponse(b"", FAILED, "it failed to produce the report; see its log")
        if len(document) > MAX_DOCUMENT_BYTES:
            detail = f"its report has {len(document)} bytes; the limit is {MAX_DOCUMENT_BYTES}"
            return InspectResponse(b"", FAILED, detail)
        return InspectResponse(document)

    def _report_of(
        self, member_id: str, slots: BoundedSemaphore, request: InspectRequest, seconds: float
    ) -> Report:
        is_local = member_id == self._raft.id
        if not is_local and self._transport.is_lost(member_id):
            handshake_seconds = _HANDSHAKE_ROUND_TRIPS * self._transport.min_rtt_seconds(member_id)
            seconds = min(seconds, _LOST_MEMBER_SECONDS + handshake_seconds)
        deadline = time.monotonic() + seconds
        if not slots.acquire(timeout=None if is_local else seconds):
            return Report(member_id, None, UNREACHABLE, _no_response(seconds))
        sent_at, started = time.time(), time.monotonic()
        try:
            if is_local:
                response = self.on_request(request)
            else:
                response = self._transport.inspect(member_id, request, deadline - started)
        except TransportError as error:
            return Report(member_id, None, *_explain(error, seconds))
        finally:
            slots.release()
        timing = sent_at, time.monotonic() - started
        if response.error_code:
            code: MemberError = UNSUPPORTED if response.error_code == UNSUPPORTED else FAILED
            return Report(member_id, None, code, response.error_detail, *timing)
        if (document := _parse_object(response.document)) is None:
            return Report(member_id, None, FAILED, "its report is not a JSON object", *timing)
        return Report(member_id, document, "", "", *timing)


def _parse_object(text: bytes) -> Document | None:
    try:
        content = json.loads(text)
    except ValueError, RecursionError:
        return None
    return content if isinstance(content, dict) else None


def _explain(error: TransportError, seconds: float) -> tuple[MemberError, str]:
    """Return the error code and the detail of a call that failed."""
    if isinstance(error, CallTimeout):
        return UNREACHABLE, _no_response(seconds)
    if not isinstance(error, CallRejected):
        return UNREACHABLE, str(error)
    # A node that rejects this one, such as one with a new data directory, is not the member.
    is_member = error.code in {"resource_exhausted", "internal", "malformed"}
    return FAILED if is_member else UNREACHABLE, f"it rejected the request: {error.detail}"


def _no_response(seconds: float) -> str:
    return f"no response within {seconds:.2g} s"
