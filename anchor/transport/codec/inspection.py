"""Encoding of the request for a member's diagnostic report. The reports themselves are opaque."""

from __future__ import annotations

from anchor.transport import raft_pb2
from anchor.transport.codec.header import Header, parse
from anchor.transport.requests import InspectRequest, InspectResponse


def encode_inspect(header: Header, request: InspectRequest) -> bytes:
    """Encode a request for a report."""
    return raft_pb2.InspectRequest(
        header=header, topic=request.topic, parameters=request.parameters
    ).SerializeToString()


def decode_inspect(wire: bytes) -> tuple[Header, InspectRequest]:
    """Decode a request for a report. Raises Malformed."""
    request = parse(raft_pb2.InspectRequest, wire)
    return request.header, InspectRequest(request.topic, request.parameters)


def encode_inspect_response(response: InspectResponse) -> bytes:
    """Encode a report, or the reason why there is none."""
    return raft_pb2.InspectResponse(
        document=response.document,
        error_code=response.error_code,
        error_detail=response.error_detail,
    ).SerializeToString()


def decode_inspect_response(wire: bytes) -> InspectResponse:
    """Decode a report, or the reason why there is none. Raises Malformed."""
    response = parse(raft_pb2.InspectResponse, wire)
    return InspectResponse(response.document, response.error_code, response.error_detail)
