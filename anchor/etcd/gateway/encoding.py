"""Encodes responses as JSON, with a cached writer function for each protobuf field."""

from __future__ import annotations

import json
from binascii import b2a_base64
from functools import partial
from http import HTTPStatus
from json.encoder import encode_basestring
from typing import TYPE_CHECKING, Any

from google.protobuf.descriptor import FieldDescriptor

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code
from anchor.etcd.responses.key_values import split_block
from anchor.etcd.responses.large import Keys, PartialMessage, Records
from anchor.node.reads.context import ResponseStream

if TYPE_CHECKING:
    from collections.abc import Callable

    from google.protobuf.message import Message

    from anchor.etcd.errors import EtcdError
    from anchor.etcd.responses.large import LargeResponse
    from anchor.node.reads.context import ReadContext, Section


def encode_response(message: Message) -> bytes:
    """Encode a unary response."""
    return _to_json(message).encode()


def encode_stream_response(message: Message) -> bytes:
    """Encode one response of a stream. Clients expect each in its own HTTP chunk."""
    return b'{"result":%b}\n' % _to_json(message).encode()


_writers: dict[FieldDescriptor, tuple[str, Callable[[Any], str]]] = {}


def _to_json(message: Message) -> str:
    parts = []
    for field, value in message.ListFields():  # only the fields that are set, by number
        prefix, write = _writers.get(field) or _cache_writer(field)
        parts.append(prefix + write(value))
    return "{" + ",".join(parts) + "}"


def members_around(message: Message, number: int) -> tuple[list[str], list[str]]:
    """Return the JSON members for the fields before and after the field with this number."""
    before: list[str] = []
    after: list[str] = []
    for field, value in message.ListFields():
        prefix, write = _writers.get(field) or _cache_writer(field)
        (before if field.number < number else after).append(prefix + write(value))
    return before, after


def is_repeated(field: Any) -> bool:  # noqa: ANN401 - the attributes depend on the version
    """Whether a field is a list. protobuf 5 has only ``label``, and 7 only ``is_repeated``."""
    if hasattr(field, "is_repeated"):
        return bool(field.is_repeated)
    return bool(field.label == FieldDescriptor.LABEL_REPEATED)


def _cache_writer(field: FieldDescriptor) -> tuple[str, Callable[[Any], str]]:
    """Create and cache the JSON prefix and the writer of a field."""
    write = _value_writer(field)
    if is_repeated(field):
        writer = f'"{field.name}":', lambda values: f"[{','.join(map(write, values))}]"
    else:
        writer = f'"{field.name}":', write
    _writers[field] = writer
    return writer


def _write_header(header: pb.ResponseHeader) -> str:
    """Encode a header, twice as fast as the generic code. Many responses contain nothing else."""
    revision, term = header.revision, header.raft_term
    if not (revision and term and header.cluster_id and header.member_id):
        return _to_json(header)
    return (
        f'{{"cluster_id":"{header.cluster_id}","member_id":"{header.member_id}",'
        f'"revision":"{revision}","raft_term":"{term}"}}'
    )


def write_key_value(key_value: pb.KeyValue) -> str:
    """Encode a ``KeyValue``, twice as fast as the generic code. A response may have thousands."""
    key, created, value, lease = (
        key_value.key,
        key_value.create_revision,
        key_value.value,
        key_value.lease,
    )
    if not (key and created and key_value.mod_revision and key_value.version):  # a deleted key
        return _to_json(key_value)
    return (
        f'{{"key":{_write_bytes(key)},"create_revision":"{created}",'
        f'"mod_revision":"{key_value.mod_revision}","version":"{key_value.version}"'
        + (f',"value":{_write_bytes(value)}' if value else "")
        + (f',"lease":"{lease}"}}' if lease else "}")
    )


_SPECIALIZED_WRITERS: dict[str, Callable[[Any], str]] = {
    "ResponseHeader": _write_header,
    "KeyValue": write_key_value,
}


def _value_writer(field: FieldDescriptor) -> Callable[[Any], str]:
    if field.message_type is not None:
        return _SPECIALIZED_WRITERS.get(field.message_type.name, _to_json)
    if field.enum_type is not None:
        names = {
            number: f'"{value.name}"' for number, value in field.enum_type.values_by_number.items()
        }
        return lambda number: names.get(number, str(number))
    writers: dict[int, Callable[[Any], str]] = {
        FieldDescriptor.TYPE_BYTES: _write_bytes,
        FieldDescriptor.TYPE_STRING: encode_basestring,
        FieldDescriptor.TYPE_UINT32: str,
        FieldDescriptor.TYPE_BOOL: lambda _: "true",
    }
    return writers.get(field.type, '"{}"'.format)


def _write_bytes(value: bytes) -> str:
    return f'"{b2a_base64(value, newline=False).decode()}"'


def encode_large_response(response: LargeResponse) -> ResponseStream:
    """Return the JSON of ``encode_response`` as a stream of chunks."""
    sections: list[Section] = []
    with response.context as context:
        _add_sections(response.root, sections, context)
    return ResponseStream(context, sections)


def _add_sections(
    part: Message | PartialMessage, sections: list[Section], context: ReadContext
) -> None:
    context.yielder.maybe_yield()
    if not isinstance(part, PartialMessage):
        sections.append(encode_response(part))
        return
    field = part.message.DESCRIPTOR.fields_by_name[part.field]
    before, after = members_around(part.message, field.number)
    opening, closing = ("[", "]") if is_repeated(field) else ("", "")
    sections.append(("{" + ",".join([*before, f'"{field.name}":{opening}'])).encode())
    if isinstance(part.content, Records):
        convert = _keys_to_json if isinstance(part.content, Keys) else _key_values_to_json
        sections.append(partial(part.content.blocks, convert, b","))
    else:
        for index, child in enumerate(part.content):
            if index:
                sections.append(b",")
            _add_sections(child, sections, context)
    sections.append((",".join([closing, *after]) + "}").encode())


def _keys_to_json(block: bytes) -> bytes:
    return b",".join([b'"%b"' % b2a_base64(key, newline=False) for key in split_block(block)])


def _key_values_to_json(block: bytes) -> bytes:
    return ",".join(map(write_key_value, pb.RangeResponse.FromString(block).kvs)).encode()


_HTTP_STATUS = {
    Code.OK: 200,
    Code.CANCELLED: 408,
    Code.INVALID_ARGUMENT: 400,
    Code.DEADLINE_EXCEEDED: 504,
    Code.NOT_FOUND: 404,
    Code.ALREADY_EXISTS: 409,
    Code.PERMISSION_DENIED: 403,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.FAILED_PRECONDITION: 400,
    Code.ABORTED: 409,
    Code.OUT_OF_RANGE: 400,
    Code.UNIMPLEMENTED: 501,
    Code.UNAVAILABLE: 503,
    Code.UNAUTHENTICATED: 401,
}


def http_status(code: Code) -> int:
    """Return the HTTP status for a gRPC code."""
    return _HTTP_STATUS.get(code, 500)


def encode_error(error: EtcdError) -> tuple[int, bytes]:
    """Return the HTTP status and the body for a failed unary call."""
    body = {"error": error.text, "message": error.text, "code": int(error.code)}
    return http_status(error.code), _compact_json(body)


def encode_stream_error(error: EtcdError) -> tuple[int, bytes]:
    """Return the HTTP status, in case none was sent yet, and the last line of a failed stream."""
    status = HTTPStatus(http_status(error.code))
    details = {
        "grpc_code": int(error.code),
        "http_code": int(status),
        "message": error.text,
        "http_status": status.phrase,
    }
    return status, _compact_json({"error": details}) + b"\n"


def _compact_json(content: dict[str, object]) -> bytes:
    return json.dumps(content, ensure_ascii=False, separators=(",", ":")).encode()
