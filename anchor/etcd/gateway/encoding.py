"""Encodes responses as JSON, with a cached writer function for each protobuf field."""

from __future__ import annotations

from binascii import b2a_base64
from json.encoder import encode_basestring
from typing import TYPE_CHECKING, Any

from google.protobuf.descriptor import FieldDescriptor

if TYPE_CHECKING:
    from collections.abc import Callable

    from google.protobuf.message import Message

    from anchor.etcd import etcd_pb2 as pb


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
