"""Encoding of admin requests, which the wire protocol calls ``OrderRequest``.

The first releases lack this message. They send the operation as JSON in an otherwise empty
``JoinRequest``.
"""

from __future__ import annotations

import json
from dataclasses import asdict
from typing import TYPE_CHECKING

from google.protobuf.message import DecodeError

from anchor.transport import raft_pb2
from anchor.transport.admin_requests import (
    Move,
    OrderRequest,
    OrderResponse,
    Promote,
    Replace,
    TargetMember,
    Transfer,
)
from anchor.transport.codec.header import Header, Malformed

if TYPE_CHECKING:
    from anchor.transport.admin_requests import Order

_FIELDS = {"id": str, "address": str, "http_address": str, "voter": bool}
_Wire = raft_pb2.OrderRequest


def encode_order(header: Header, request: OrderRequest) -> bytes:
    """Encode an admin request."""
    wire = _Wire(header=header, forwarded=request.forwarded)
    match request.order:
        case Promote(member_id):
            wire.promote.CopyFrom(_Wire.Promote(id=member_id))
        case Transfer(member_id):
            wire.transfer.CopyFrom(_Wire.Transfer(id=member_id))
        case Replace(targets, force):
            members = [_Wire.Target(**asdict(each)) for each in targets]
            wire.replace.CopyFrom(_Wire.Replace(targets=members, force=force))
        case Move(member_id, incarnation, address, http_address):
            wire.move.CopyFrom(
                _Wire.Move(
                    id=member_id,
                    incarnation=incarnation,
                    address=address,
                    http_address=http_address,
                )
            )
    return wire.SerializeToString()


def decode_order(wire: bytes) -> tuple[Header, OrderRequest]:
    """Decode an admin request. Raises Malformed."""
    try:
        request = _Wire.FromString(wire)
    except DecodeError:
        raise Malformed("not an OrderRequest") from None
    return request.header, OrderRequest(_order_in(request), request.forwarded)


def _order_in(request: raft_pb2.OrderRequest) -> Order:
    match request.WhichOneof("order"):
        case "promote":
            return Promote(request.promote.id)
        case "transfer":
            return Transfer(request.transfer.id)
        case "replace":
            targets = request.replace.targets
            members = [TargetMember(t.id, t.address, t.http_address, t.voter) for t in targets]
            return Replace(tuple(members), request.replace.force)
        case "move":
            move = request.move
            return Move(move.id, move.incarnation, move.address, move.http_address)
    raise Malformed("unknown admin operation")


def encode_order_response(response: OrderResponse) -> bytes:
    """Encode the response to an admin request."""
    return raft_pb2.OrderResponse(
        error_code=response.error_code, error_detail=response.error_detail
    ).SerializeToString()


def decode_order_response(wire: bytes) -> OrderResponse:
    """Decode an ``OrderResponse`` or the error fields of a ``JoinResponse``. Raises Malformed."""
    try:
        response = raft_pb2.OrderResponse.FromString(wire)
    except DecodeError:
        raise Malformed("not an OrderResponse") from None
    return OrderResponse(response.error_code, response.error_detail)


# --- Legacy format of the first releases ---


def encode_order_as_join(header: Header, request: OrderRequest) -> bytes:
    """Encode an admin request as JSON in a ``JoinRequest``."""
    order = {"order": type(request.order).__name__, **asdict(request.order)}
    return raft_pb2.JoinRequest(
        header=header, forwarded=request.forwarded, order=json.dumps(order).encode()
    ).SerializeToString()


def order_of_json(encoded: bytes) -> Order:
    """Decode the JSON operation of a legacy ``JoinRequest``. Raises Malformed."""
    try:
        content = json.loads(encoded)
        # JSON allows lone surrogates, which could not be encoded in a response.
        json.dumps(content, ensure_ascii=False).encode()
        match content["order"]:
            case "Promote":
                return Promote(_text(content["member_id"]))
            case "Transfer":
                return Transfer(_text(content["member_id"]))
            case "Replace":
                targets = tuple(_target(each) for each in content["targets"])
                return Replace(targets, force=content["force"] is True)
    except (KeyError, TypeError, ValueError, RecursionError) as error:
        raise Malformed(f"invalid admin operation: {error}") from None
    raise Malformed("unknown admin operation")


def _target(fields: object) -> TargetMember:
    if not isinstance(fields, dict) or {i: type(value) for i, value in fields.items()} != _FIELDS:
        raise TypeError("not a member")
    return TargetMember(**fields)


def _text(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError("not a string")
    return value
