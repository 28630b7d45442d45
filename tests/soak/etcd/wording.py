"""Converts native requests to etcd messages, and etcd responses to native replies.

The etcd API has no ETags, so revisions stand in for them until :mod:`.etags` converts the history.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from anchor.etcd import etcd_pb2 as pb
from tests.linearizability import Kind
from tests.soak.asking import Fate, Reply
from tests.soak.etcd.ranges import Clearing, Listing, Ranged, Replacing
from tests.soak.transactions import Transaction

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from google.protobuf.message import Message

    from tests.soak.etcd.lines import Said
    from tests.soak.requests import Request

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


def request_of(asked: Request | Transaction | Ranged, *, stale: bool = False) -> Message:
    """Return the etcd message for a request. ``stale`` applies to reads."""
    if isinstance(asked, Listing):
        return asked.message_of(stale=stale)
    if isinstance(asked, Clearing | Replacing):
        return asked.message
    if isinstance(asked, Transaction):
        _, _, body = asked.sent
        said = json.loads(body)
        return pb.TxnRequest(
            compare=map(comparison_of, said["if"]),
            success=map(operation_of, said["then"]),
            failure=map(operation_of, said["else"]),
        )
    key = asked.key.encode()
    if asked.kind is Kind.GET:
        return pb.RangeRequest(key=key, serializable=stale)
    assert asked.expected is None
    if asked.kind is Kind.PUT:
        return pb.PutRequest(key=key, value=asked.content.encode())
    return pb.DeleteRangeRequest(key=key)


def comparison_of(condition: Mapping[str, Any]) -> pb.Compare:
    """Convert a transaction's condition."""
    ((name, wanted),) = [each for each in condition.items() if each[0] != "key"]
    ((relation, wanted),) = (wanted if isinstance(wanted, dict) else {"=": wanted}).items()
    target, field = _TARGETS[name]
    compare = pb.Compare(key=condition["key"].encode(), target=target, result=_RELATIONS[relation])
    setattr(compare, field, wanted.encode() if isinstance(wanted, str) else wanted)
    return compare


def operation_of(operation: Mapping[str, str]) -> pb.RequestOp:
    """Convert a transaction's operation."""
    if "get" in operation:
        return pb.RequestOp(request_range=pb.RangeRequest(key=operation["get"].encode()))
    if "delete" in operation:
        doomed = pb.DeleteRangeRequest(key=operation["delete"].encode())
        return pb.RequestOp(request_delete_range=doomed)
    key, value = operation["put"].encode(), operation["value"].encode()
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=value))


def reply_of(asked: Request | Transaction | Ranged, said: Said) -> Reply:
    """Convert a result to a native reply. For etcd-only requests, the body is the message."""
    if said.to_response is None:
        return Reply(said.fate, 0, said.code, body=said.text.encode())
    revision = said.to_response.header.revision
    if isinstance(asked, Ranged):
        return Reply(Fate.DECIDED, 200, "", None, revision, said.to_response.SerializeToString())
    if isinstance(asked, Transaction):
        return Reply(Fate.DECIDED, 200, "", None, revision, _results_of(asked, said.to_response))
    if asked.kind is Kind.GET:
        if not said.to_response.kvs:
            return Reply(Fate.DECIDED, 404, "", None, revision)
        (found,) = said.to_response.kvs
        return Reply(Fate.DECIDED, 200, "", found.mod_revision, revision, found.value)
    return Reply(Fate.DECIDED, 200, "", revision if asked.kind is Kind.PUT else None, revision)


def _results_of(asked: Transaction, answer: pb.TxnResponse) -> bytes:
    """Return the native response body of a transaction."""
    _, _, body = asked.sent
    done = json.loads(body)["then" if answer.succeeded else "else"]
    results = [
        _result_of(operation, response)
        for operation, response in zip(done, answer.responses, strict=True)
    ]
    told = {
        "succeeded": answer.succeeded,
        "revision": answer.header.revision,
        "results": results,
    }
    return json.dumps(told).encode()


def _result_of(operation: Mapping[str, str], response: pb.ResponseOp) -> dict[str, object]:
    kind = response.WhichOneof("response")
    if kind == "response_range":
        return {"get": operation["get"], **_found_in(response.response_range.kvs)}
    name = {"response_put": "put", "response_delete_range": "delete"}[kind]
    return {name: operation[name]}


def _found_in(kvs: Iterable[pb.KeyValue]) -> dict[str, object]:
    found = next(iter(kvs), None)
    if found is None:
        return {"value": None}
    revision = found.mod_revision
    return {"value": found.value.decode(), "mod_index": revision, "mod_revision": revision}
