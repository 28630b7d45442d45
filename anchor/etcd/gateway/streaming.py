"""Writes a large response as JSON, in chunks."""

from __future__ import annotations

from binascii import b2a_base64
from functools import partial
from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.gateway.encoding import (
    encode_response,
    is_repeated,
    members_around,
    write_key_value,
)
from anchor.etcd.responses.key_values import split_block
from anchor.etcd.responses.large import Keys, PartialMessage, Records
from anchor.node.reads.stream import ResponseStream

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from anchor.etcd.responses.large import LargeResponse
    from anchor.node.reads.context import ReadContext
    from anchor.node.reads.stream import Section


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
