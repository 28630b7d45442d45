"""Encoding of admin requests, which the wire protocol calls ``OrderRequest``.

The first releases lack this message. They send the operation as JSON in an otherwise empty
``JoinRequest``.
"""

from __future__ import annotations

import json
from dataclasses import asdict
from typing import TYPE_CHECKING

from anchor.transport import raft_pb2
from anchor.transport.codec.header import Header, Malformed, parse
from anchor.transport.requests import (
    AdminRequest,
    AdminResponse,
    ChangeWitness,
    Move,
    PlanMove,
    Promote,
    Replace,
    TargetMember,
    Transfer,
    WitnessAction,
)

if TYPE_CHECKING:
    from anchor.transport.requests import AdminOperation

_TARGET_FIELD_TYPES = {"id": str, "address": str, "http_address": str, "voter": bool}
_Wire = raft_pb2.OrderRequest


def encode_admin_request(header: Header, request: AdminRequest) -> bytes:
    """Encode an admin request."""
    wire = _Wire(header=header, forwarded=request.forwarded)
    match request.operation:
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
        case PlanMove(member_id, address):
            wire.plan_move.CopyFrom(_Wire.PlanMove(id=member_id, address=address))
        case ChangeWitness(action, location, force):
            change = _Wire.ChangeWitness(action=action.value, location=location, force=force)
            wire.change_witness.CopyFrom(change)
    return wire.SerializeToString()


def decode_admin_request(wire: bytes) -> tuple[Header, AdminRequest]:
    """Decode an admin request. Raises Malformed."""
    request = parse(_Wire, wire)
    return request.header, AdminRequest(_decode_operation(request), request.forwarded)


def _decode_operation(request: raft_pb2.OrderRequest) -> AdminOperation:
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
        case "plan_move":
            return PlanMove(request.plan_move.id, request.plan_move.address)
        case "change_witness" if request.change_witness.action in list(WitnessAction):
            change = request.change_witness
            return ChangeWitness(WitnessAction(change.action), change.location, change.force)
    raise Malformed("unknown admin operation")


def encode_admin_response(response: AdminResponse) -> bytes:
    """Encode the response to an admin request."""
    return raft_pb2.OrderResponse(
        error_code=response.error_code, error_detail=response.error_detail
    ).SerializeToString()


def decode_admin_response(wire: bytes) -> AdminResponse:
    """Decode an ``OrderResponse`` or the error fields of a ``JoinResponse``. Raises Malformed."""
    response = parse(raft_pb2.OrderResponse, wire)
    return AdminResponse(response.error_code, response.error_detail)


# --- Legacy format of the first releases ---


def encode_admin_request_as_join(header: Header, request: AdminRequest) -> bytes:
    """Encode an admin request as JSON in a ``JoinRequest``."""
    operation = {"order": type(request.operation).__name__, **asdict(request.operation)}
    return raft_pb2.JoinRequest(
        header=header, forwarded=request.forwarded, order=json.dumps(operation).encode()
    ).SerializeToString()


def decode_json_operation(encoded: bytes) -> AdminOperation:
    """Decode the JSON operation of a legacy ``JoinRequest``. Raises Malformed."""
    try:
        content = json.loads(encoded)
        # JSON allows lone surrogates, which could not be encoded in a response.
        json.dumps(content, ensure_ascii=False).encode()
        match content["order"]:
            case "Promote":
                return Promote(_require_string(content["member_id"]))
            case "Transfer":
                return Transfer(_require_string(content["member_id"]))
            case "Replace":
                targets = tuple(_decode_target(each) for each in content["targets"])
                return Replace(targets, force=content["force"] is True)
    except (KeyError, TypeError, ValueError, RecursionError) as error:
        raise Malformed(f"invalid admin operation: {error}") from None
    raise Malformed("unknown admin operation")


def _decode_target(fields: object) -> TargetMember:
    if (
        not isinstance(fields, dict)
        or {i: type(value) for i, value in fields.items()} != _TARGET_FIELD_TYPES
    ):
        raise TypeError("not a member")
    return TargetMember(**fields)


def _require_string(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError("not a string")
    return value
