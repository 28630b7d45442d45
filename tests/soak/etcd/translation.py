"""Converts native requests to etcd messages, and etcd responses to native replies.

The etcd API has no ETags, so revisions stand in for them until :mod:`.etags` converts the history.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from anchor.etcd import etcd_pb2 as pb
from tests.soak.etcd.ranges import EtcdOnlyRequest, PutWithPrevious, RangeDelete, RangeRead
from tests.soak.workloads.transactions import Transaction
from tests.support.cluster.http_connection import Certainty, Reply
from tests.support.linearizability import Kind

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from google.protobuf.message import Message

    from tests.soak.workloads.requests import Request
    from tests.support.cluster.etcd_connections import EtcdResult

_TARGETS = {
    "version": (pb.Compare.VERSION, "version"),
    "create_revision": (pb.Compare.CREATE, "create_revision"),
    "mod_revision": (pb.Compare.MOD, "mod_revision"),
    "mod_index": (pb.Compare.MOD, "mod_revision"),
    "value": (pb.Compare.VALUE, "value"),
}
_RELATIONS = {
    "=": pb.Compare.EQUAL,
    ">": pb.Compare.GREATER,
    "<": pb.Compare.LESS,
    "!=": pb.Compare.NOT_EQUAL,
}


def request_of(request: Request | Transaction | EtcdOnlyRequest, *, stale: bool = False) -> Message:
    """Return the etcd message for a request. ``stale`` applies to reads."""
    if isinstance(request, RangeRead):
        return request.message_of(stale=stale)
    if isinstance(request, RangeDelete | PutWithPrevious):
        return request.message
    if isinstance(request, Transaction):
        _, _, body = request.encoded
        document = json.loads(body)
        return pb.TxnRequest(
            compare=map(comparison_of, document["if"]),
            success=map(operation_of, document["then"]),
            failure=map(operation_of, document["else"]),
        )
    key = request.key.encode()
    if request.kind is Kind.GET:
        return pb.RangeRequest(key=key, serializable=stale)
    assert request.expected is None
    if request.kind is Kind.PUT:
        return pb.PutRequest(key=key, value=request.content.encode())
    return pb.DeleteRangeRequest(key=key)


def comparison_of(condition: Mapping[str, Any]) -> pb.Compare:
    """Convert a transaction's condition."""
    ((name, operand),) = [each for each in condition.items() if each[0] != "key"]
    ((relation, operand),) = (operand if isinstance(operand, dict) else {"=": operand}).items()
    target, field = _TARGETS[name]
    compare = pb.Compare(key=condition["key"].encode(), target=target, result=_RELATIONS[relation])
    setattr(compare, field, operand.encode() if isinstance(operand, str) else operand)
    return compare


def operation_of(operation: Mapping[str, str]) -> pb.RequestOp:
    """Convert a transaction's operation."""
    if "get" in operation:
        return pb.RequestOp(request_range=pb.RangeRequest(key=operation["get"].encode()))
    if "delete" in operation:
        delete = pb.DeleteRangeRequest(key=operation["delete"].encode())
        return pb.RequestOp(request_delete_range=delete)
    key, value = operation["put"].encode(), operation["value"].encode()
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=value))


def reply_of(request: Request | Transaction | EtcdOnlyRequest, result: EtcdResult) -> Reply:
    """Convert a result to a native reply. For etcd-only requests, the body is the message."""
    if result.response is None:
        return Reply(result.certainty, 0, result.code, body=result.text.encode())
    revision = result.response.header.revision
    if isinstance(request, EtcdOnlyRequest):
        return Reply(
            Certainty.DECIDED, 200, "", None, revision, result.response.SerializeToString()
        )
    if isinstance(request, Transaction):
        return Reply(
            Certainty.DECIDED, 200, "", None, revision, _results_of(request, result.response)
        )
    if request.kind is Kind.GET:
        if not result.response.kvs:
            return Reply(Certainty.DECIDED, 404, "", None, revision)
        (stored,) = result.response.kvs
        return Reply(Certainty.DECIDED, 200, "", stored.mod_revision, revision, stored.value)
    return Reply(
        Certainty.DECIDED, 200, "", revision if request.kind is Kind.PUT else None, revision
    )


def _results_of(request: Transaction, txn_response: pb.TxnResponse) -> bytes:
    """Return the native response body of a transaction."""
    _, _, body = request.encoded
    branch = json.loads(body)["then" if txn_response.succeeded else "else"]
    results = [
        _result_of(operation, response)
        for operation, response in zip(branch, txn_response.responses, strict=True)
    ]
    document = {
        "succeeded": txn_response.succeeded,
        "revision": txn_response.header.revision,
        "results": results,
    }
    return json.dumps(document).encode()


def _result_of(operation: Mapping[str, str], response: pb.ResponseOp) -> dict[str, object]:
    kind = response.WhichOneof("response")
    if kind == "response_range":
        return {"get": operation["get"], **_fields_of(response.response_range.kvs)}
    name = {"response_put": "put", "response_delete_range": "delete"}[kind]
    return {name: operation[name]}


def _fields_of(kvs: Iterable[pb.KeyValue]) -> dict[str, object]:
    stored = next(iter(kvs), None)
    if stored is None:
        return {"value": None}
    revision = stored.mod_revision
    return {"value": stored.value.decode(), "mod_index": revision, "mod_revision": revision}
