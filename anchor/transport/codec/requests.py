"""Encoding of forwarding, membership, identity and digest requests.

Every decoder raises Malformed for invalid input.
"""

from __future__ import annotations

import json
from dataclasses import asdict
from typing import TYPE_CHECKING

from anchor.raft.peer_acks import AckedState
from anchor.settings import NEWEST_PROTOCOL, OLDEST_PROTOCOL
from anchor.transport import forward_pb2, raft_pb2
from anchor.transport.codec.header import (
    PROTOCOL_VERSION,
    Envelope,
    Header,
    Malformed,
    check_indexes,
    parse,
)
from anchor.transport.requests import (
    AdminRequest,
    AdminResponse,
    ChangeWitness,
    CompareDigest,
    ForwardRequest,
    ForwardResponse,
    Identification,
    InspectRequest,
    InspectResponse,
    JoinRequest,
    JoinResponse,
    Move,
    PlanMove,
    Promote,
    RemoveRequest,
    RemoveResponse,
    Replace,
    TargetMember,
    Transfer,
    WitnessAction,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.transport.requests import AdminOperation

_LastContact = raft_pb2.IdentifyResponse.Heard


def encode_proposal(
    header: Header,
    request_id: int,
    batches: Sequence[bytes],
    auth_version: int = 0,
    *,
    renewals: bool = False,
) -> bytes:
    """Encode a forwarded proposal of these batches."""
    request = forward_pb2.ForwardRequest(header=header, number=request_id)
    proposal = request.proposal  # It is filled in place, which saves a copy of the batches.
    proposal.batches.extend(batches)
    proposal.judged_by, proposal.renewals = auth_version, renewals
    return request.SerializeToString()


def encode_read_index(header: Header, request_id: int, *, lease: bool, term: int = 0) -> bytes:
    """Encode a forwarded ReadIndex request."""
    read_index = forward_pb2.ReadIndex(lease=lease, term=term)
    request = forward_pb2.ForwardRequest(header=header, number=request_id, read_index=read_index)
    return request.SerializeToString()


def decode_forward(wire: bytes) -> tuple[Header, ForwardRequest]:
    """Decode a forwarded proposal or ReadIndex request."""
    request = parse(forward_pb2.ForwardRequest, wire)
    kind = request.WhichOneof("question")
    if kind is None:
        raise Malformed("an empty ForwardRequest")
    header = request.header
    if kind == "read_index":
        read = request.read_index
        return header, ForwardRequest(
            header.sender, request.number, read_index=True, lease=read.lease, term=read.term
        )
    proposal = request.proposal
    batches = tuple(proposal.batches[:])
    return header, ForwardRequest(
        header.sender, request.number, batches, proposal.judged_by, renewals=proposal.renewals
    )


def encode_forward_response(header: Header, response: ForwardResponse) -> bytes:
    """Encode the response to a forwarded request."""
    return forward_pb2.ForwardResponse(
        header=header,
        number=response.request_id,
        error_code=response.error_code,
        leader_id=response.leader_id,
        term=response.term,
        read_index=response.read_index,
        ttls_ms=response.ttls_ms,
    ).SerializeToString()


def decode_forward_response(wire: bytes) -> tuple[Header, ForwardResponse]:
    """Decode the response to a forwarded request."""
    response = parse(forward_pb2.ForwardResponse, wire)
    check_indexes(term=response.term, read_index=response.read_index)
    return response.header, ForwardResponse(
        response.number,
        response.error_code,
        response.leader_id,
        response.term,
        response.read_index,
        tuple(response.ttls_ms[:]),
    )


def encode_join(header: Header, request: JoinRequest) -> bytes:
    """Encode a JoinRequest."""
    return raft_pb2.JoinRequest(
        header=header,
        id=request.member_id,
        address=request.address,
        http_address=request.http_address,
        incarnation=request.incarnation,
        voter=request.voter,
        forwarded=request.forwarded,
        replace=request.replace,
        replace_lost=request.replace_lost,
    ).SerializeToString()


def decode_join(wire: bytes) -> tuple[Header, JoinRequest | AdminRequest]:
    """Decode a JoinRequest, or the admin request that an older version sends as one."""
    request = parse(raft_pb2.JoinRequest, wire)
    if request.order:
        operation = decode_json_operation(request.order)
        return request.header, AdminRequest(operation, request.forwarded)
    return request.header, JoinRequest(
        request.id,
        request.address,
        request.http_address,
        request.incarnation,
        request.voter,
        request.forwarded,
        request.replace,
        request.replace_lost,
    )


def encode_join_response(response: JoinResponse) -> bytes:
    """Encode a JoinResponse."""
    return raft_pb2.JoinResponse(
        error_code=response.error_code,
        error_detail=response.error_detail,
        cluster_id=response.cluster_id,
        leader_id=response.leader_id,
        leader_address=response.leader_address,
        promoted=response.promoted,
    ).SerializeToString()


def decode_join_response(wire: bytes) -> JoinResponse:
    """Decode a JoinResponse."""
    response = parse(raft_pb2.JoinResponse, wire)
    return JoinResponse(
        response.error_code,
        response.error_detail,
        response.cluster_id,
        response.leader_id,
        response.leader_address,
        response.promoted,
    )


def encode_remove(header: Header, request: RemoveRequest) -> bytes:
    """Encode a RemoveRequest."""
    return raft_pb2.RemoveRequest(
        header=header, id=request.member_id, forwarded=request.forwarded
    ).SerializeToString()


def decode_remove(wire: bytes) -> tuple[Header, RemoveRequest]:
    """Decode a RemoveRequest."""
    request = parse(raft_pb2.RemoveRequest, wire)
    return request.header, RemoveRequest(request.id, request.forwarded)


def encode_remove_response(response: RemoveResponse) -> bytes:
    """Encode a RemoveResponse."""
    return raft_pb2.RemoveResponse(
        error_code=response.error_code, error_detail=response.error_detail
    ).SerializeToString()


def decode_remove_response(wire: bytes) -> RemoveResponse:
    """Decode a RemoveResponse."""
    response = parse(raft_pb2.RemoveResponse, wire)
    return RemoveResponse(response.error_code, response.error_detail)


def encode_identify(cluster_id: str, sender: str, sender_incarnation: int) -> bytes:
    """Encode an IdentifyRequest, which also serves as the ping."""
    return raft_pb2.IdentifyRequest(
        protocol_version=PROTOCOL_VERSION,
        cluster_id=cluster_id,
        sender=sender,
        sender_incarnation=sender_incarnation,
    ).SerializeToString()


def decode_identify(wire: bytes) -> Envelope:
    """Decode an IdentifyRequest. The envelope has no recipient."""
    request = parse(raft_pb2.IdentifyRequest, wire)
    return Envelope(
        request.protocol_version,
        request.cluster_id,
        request.sender,
        "",
        request.sender_incarnation,
        0,
    )


def encode_identification(identification: Identification) -> bytes:
    """Encode this node's IdentifyResponse."""
    return raft_pb2.IdentifyResponse(
        protocol_version=PROTOCOL_VERSION,
        id=identification.member_id,
        incarnation=identification.incarnation,
        cluster_id=identification.cluster_id,
        address=identification.address,
        http_address=identification.http_address,
        version=identification.version,
        oldest_protocol=identification.oldest_protocol,
        newest_protocol=identification.newest_protocol,
        configuration=identification.configuration,
        configuration_index=identification.configuration_index,
        configuration_committed=identification.configuration_committed,
        founders=identification.bootstrap_members,
        remembered_term=identification.remembered.term,
        remembered_match_index=identification.remembered.match_index,
        remembered_committed_index=identification.remembered.committed_index,
        election_timeout_ms=identification.election_timeout_ms,
        heard=[_LastContact(id=i, ago_ms=ago_ms) for i, ago_ms in identification.last_contacts],
        witness_record=identification.witness_record,
    ).SerializeToString()


def decode_identification(wire: bytes) -> Identification:
    """Decode an IdentifyResponse. An unsupported protocol version is Malformed too."""
    response = parse(raft_pb2.IdentifyResponse, wire)
    if not OLDEST_PROTOCOL <= response.protocol_version <= NEWEST_PROTOCOL:
        raise Malformed(f"unsupported protocol version {response.protocol_version}")
    remembered = AckedState(
        response.remembered_term,
        response.remembered_match_index,
        response.remembered_committed_index,
    )
    check_indexes(
        remembered_term=remembered.term,
        remembered_match_index=remembered.match_index,
        remembered_committed_index=remembered.committed_index,
    )
    return Identification(
        response.id,
        response.incarnation,
        response.cluster_id,
        response.address,
        response.http_address,
        response.version,
        response.oldest_protocol or 1,
        response.newest_protocol or 1,
        response.configuration,
        response.configuration_index,
        response.configuration_committed,
        tuple(response.founders),
        remembered,
        response.election_timeout_ms,
        tuple((each.id, each.ago_ms) for each in response.heard),
        response.witness_record,
    )


def encode_compare_digest(
    header: Header, applied_index: int, majority_digest: bytes, held_by: Sequence[int] = ()
) -> bytes:
    """Encode a request for the state digest at an index. See ``CompareDigest``."""
    return raft_pb2.CompareDigestRequest(
        header=header,
        applied_index=applied_index,
        majority_digest=majority_digest,
        held_by=held_by,
    ).SerializeToString()


def decode_compare_digest(wire: bytes) -> tuple[Header, CompareDigest]:
    """Decode a request for the state digest at an index."""
    request = parse(raft_pb2.CompareDigestRequest, wire)
    check_indexes(applied_index=request.applied_index)
    return request.header, CompareDigest(
        request.header.sender,
        request.applied_index,
        request.majority_digest,
        (request.header.sender_incarnation, *request.held_by),
    )


def encode_digest(header: Header, digest: bytes | None) -> bytes:
    """Encode a digest; None means that it is unknown."""
    return raft_pb2.CompareDigestResponse(
        header=header, known=digest is not None, digest=digest or b""
    ).SerializeToString()


def decode_digest(wire: bytes) -> tuple[Header, bytes | None]:
    """Decode a digest; None means that it is unknown."""
    response = parse(raft_pb2.CompareDigestResponse, wire)
    return response.header, response.digest if response.known else None


# --------------------------------------------------------------------- inspection
# Encoding of the request for a member's diagnostic report. The reports themselves are opaque.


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


# --------------------------------------------------------------------- admin requests
# Encoding of admin requests, which the wire protocol calls ``OrderRequest``.
#
# The first releases lack this message. They send the operation as JSON in an otherwise empty
# ``JoinRequest``.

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
