"""Responses with more records than a request may hold in memory, and their protobuf encoding.

Such a response is a tree of :class:`PartialMessage`. Its leaves know how many records they have,
how large those are, and how to read them again. Each batch of records is encoded once, as a block
of protobuf fields, because gRPC needs the length of a message first. The blocks that fit the
budgets (:mod:`anchor.node.reads`) are sent from memory, and only the others are read again.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, NamedTuple

from anchor.etcd.error_mapping import to_etcd_error
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.etcd.responses.chunked import ChunkedMessage
from anchor.etcd.responses.key_values import encode_key_values, encode_keys, with_tag
from anchor.fsm.encoding.fast_path import varint
from anchor.fsm.reads import batches_of
from anchor.node.reads.context import INLINE_BYTES, MAX_CACHED_BYTES, ResponseStream
from anchor.replica.errors import NodeError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from google.protobuf.message import Message

    from anchor.etcd.responses.key_values import Record
    from anchor.fsm.reads import Batch
    from anchor.node.reads.context import ReadContext, Section


MAX_RESPONSE_BYTES = 2**31 - 1  # protobuf's limit for one message
_MAX_RECORDS_PER_STEP = 1000
_RANGE_RESPONSE_TAG = b"\x0a"
_MAX_FIELD_HEAD_BYTES = 6  # a tag and a length

type Position = tuple[int, bytes]
"""How many records have been sent, and the key of the last one."""


class Encoded(NamedTuple):
    """A block of at least one record. ``is_shared`` means that the node's range cache has it."""

    keys: int
    last_key: bytes
    data: bytes
    is_shared: bool = False


class Records:
    """The records of one field. ``size_bytes`` is the length of their protobuf encoding.

    ``reread`` yields the blocks of a number of records after a position.
    """

    def __init__(
        self, context: ReadContext, reread: Callable[[Position, int], Iterable[Encoded]]
    ) -> None:
        self.count = self.size_bytes = 0
        self._context = context
        self._reread = reread

    def measure(self, blocks: Iterable[Encoded], *, keep: bool) -> None:
        """Count and size the records. With ``keep``, cache as many blocks as the budgets allow."""
        context = self._context
        if keep:
            context.cache[self] = deque()
        for keys, last_key, block, is_shared in blocks:
            self.count += keys
            self.size_bytes += len(block)
            keep = keep and self in context.cache
            keep = keep and context.try_cache(len(block), may_use_spare=not is_shared)
            if keep:
                context.cache[self].append(((self.count, last_key), block))
            del block  # The next one may wait, and a request that waits holds nothing.
            if self.count > _MAX_RECORDS_PER_STEP:
                context.yielder.maybe_yield()

    def blocks(
        self, convert: Callable[[bytes], bytes], separator: bytes, position: Position | None
    ) -> Iterator[tuple[Position, bytes]]:
        """Yield the blocks after a position, each converted to the format of the response."""
        position = position or (0, b"")
        for after, block in self._blocks_after(position):
            yield after, (separator if position[0] else b"") + convert(block)
            position = after
        if position[0] != self.count:
            raise server_error(Code.UNAVAILABLE, "request timed out")

    def _blocks_after(self, position: Position) -> Iterator[tuple[Position, bytes]]:
        context = self._context
        cached = context.cache.pop(self, None)
        while cached:
            position, block = cached.popleft()
            context.uncache(len(block))
            yield position, block
        sent = position[0]
        if sent == self.count:
            return
        for keys, last_key, block, _ in self._reread(position, self.count - sent):
            sent += keys
            yield (sent, last_key), block
            if sent == self.count:
                return
            context.yielder.maybe_yield()


class Keys(Records):
    """The keys of a repeated ``bytes`` field. Their records are empty."""


def _encode_again(
    encode: Callable[[Batch], bytes],
    reread: Callable[[Position], Iterable[Record]],
    position: Position,
    count: int,
) -> Iterator[Encoded]:
    for batch in batches_of(reread(position)):
        wanted = batch[:count]
        count -= len(wanted)
        yield Encoded(len(wanted), wanted[-1][0], encode(wanted))


class PartialMessage(NamedTuple):
    """A message without one of its fields, and the content of that field."""

    message: Message
    field: str
    content: Records | list[Message | PartialMessage]


class LargeResponse(NamedTuple):
    """The result of a call that is sent in chunks. The sender closes the context."""

    root: PartialMessage
    context: ReadContext


def collect(
    context: ReadContext,
    records: Iterable[Record],
    reread: Callable[[Position], Iterable[Record]],
    *,
    in_order: bool = True,
) -> list[Record] | Records:
    """Iterate over records once. Return them if they are few, or else a ``Records`` descriptor.

    ``reread`` yields the same records from a position on, and may continue past their end. Unless
    ``in_order``, only ``reread`` has the order of the response.
    """
    batches, size = batches_of(records), 0
    head: list[Batch] = []
    for batch in batches:
        head.append(batch)
        size += sum([len(key) + len(record) for key, record in batch])
        if not in_order or context.inline_bytes + size > INLINE_BYTES:
            break
    else:
        context.inline_bytes += size
        return list(chain.from_iterable(head))
    descriptor = Records(context, partial(_encode_again, encode_key_values, reread))
    blocks = (
        Encoded(len(batch), batch[-1][0], encode_key_values(batch))
        for batch in chain(head, batches)
    )
    descriptor.measure(blocks, keep=in_order)
    if not in_order:
        context.cached_bytes = max(context.cached_bytes, MAX_CACHED_BYTES)  # for sorting them
    return descriptor


def collect_encoded(
    context: ReadContext,
    blocks: Iterator[Encoded],
    reread: Callable[[Position, int], Iterable[Encoded]],
) -> bytes | Records:
    """Like ``collect``, but for records that are encoded already."""
    head: deque[Encoded] = deque()
    size = 0
    for block in blocks:
        head.append(block)
        size += len(block.data)
        if context.inline_bytes + size > INLINE_BYTES:
            del block  # The rest may wait, and a request that waits holds nothing.
            descriptor = Records(context, reread)
            descriptor.measure(chain((head.popleft() for _ in range(len(head))), blocks), keep=True)
            return descriptor
    context.inline_bytes += size
    return b"".join([block.data for block in head])


def collect_keys(
    context: ReadContext, keys: Iterable[bytes], reread: Callable[[Position], Iterable[Record]]
) -> list[bytes] | Keys:
    """Iterate over keys once. Return them, or a descriptor if they come from a snapshot."""
    kept: list[bytes] = []
    descriptor = Keys(context, partial(_encode_again, encode_keys, reread))
    for key in keys:
        if context.snapshot is None:
            kept.append(key)
        else:
            descriptor.count += 1
            descriptor.size_bytes += 1 + len(varint(len(key))) + len(key)
    return descriptor if descriptor.count else kept


def with_records[M: Message](
    message: M, field: str, records: list[Record] | Records
) -> M | PartialMessage:
    """Return the message with these records in a ``KeyValue`` field."""
    if isinstance(records, Records):
        return PartialMessage(message, field, records)
    if records:
        message.MergeFromString(with_tag(_tag_of(message, field), encode_key_values(records)))
    return message


def _tag_of(message: Message, field: str) -> bytes:
    return varint(message.DESCRIPTOR.fields_by_name[field].number << 3 | 2)


def finish_response[M: Message](
    result: M | PartialMessage, context: ReadContext
) -> M | LargeResponse:
    """Finish a call: release the context, or wait until the budget covers it (a NodeError)."""
    if not isinstance(result, PartialMessage):
        context.close()
        return result
    context.checkpoint()
    return LargeResponse(result, context)


def serialize(result: Message | LargeResponse) -> bytes | ChunkedMessage:
    """Encode the result of a unary call as protobuf. Raises an EtcdError if it is too large."""
    if not isinstance(result, LargeResponse):
        return result.SerializeToString()
    sections: list[Section] = []
    with result.context as context:
        length = _add_sections(result.root, sections, context)
        if length > MAX_RESPONSE_BYTES:
            text = f"grpc: trying to send message larger than max ({length} vs. 2147483647)"
            raise EtcdError(Code.RESOURCE_EXHAUSTED, text)
    stream = ResponseStream(context, sections)
    return ChunkedMessage(length, _iter_chunks(stream), stream.close)


def split_range(result: LargeResponse) -> Iterator[ChunkedMessage]:
    """Yield a range as ``RangeStreamResponse`` messages. Send each before taking the next.

    As in etcd, the last keys come with the header, ``more`` and ``count``, because Kubernetes stops
    reading once its page is full. The messages are cut from one stream, so that a slow client is
    suspended like that of any other response. The cuts cannot follow the blocks, whose boundaries
    may differ when they are read again after a suspension.
    """
    message, field, records = result.root
    assert isinstance(records, Records)  # noqa: S101 - narrows the type
    blocks = partial(records.blocks, partial(with_tag, _tag_of(message, field)), b"")
    stream, rest, unsent_bytes = ResponseStream(result.context, [blocks]), b"", records.size_bytes

    def read() -> bytes:
        try:
            if chunk := next(stream, b""):
                return chunk
        except NodeError as error:
            raise to_etcd_error(error) from None
        raise server_error(Code.UNAVAILABLE, "request timed out")

    def take(head: bytes, size: int) -> Iterator[bytes]:
        nonlocal rest
        yield head
        while size:
            rest = rest or read()
            piece, rest = rest[:size], rest[size:]
            size -= len(piece)
            yield piece

    while unsent_bytes:
        while len(rest) < min(unsent_bytes, _MAX_FIELD_HEAD_BYTES):
            rest += read()
        size = unsent_bytes if len(rest) == unsent_bytes else _end_of_fields(rest)
        unsent_bytes -= size
        others = b"" if unsent_bytes else message.SerializeToString()
        head = _RANGE_RESPONSE_TAG + varint(len(others) + size) + others
        yield ChunkedMessage(len(head) + size, take(head, size))


def _end_of_fields(data: bytes) -> int:
    """Return the end of the last field whose length is in ``data``. It may lie beyond ``data``."""
    end, last_start = 0, len(data) - _MAX_FIELD_HEAD_BYTES
    while end <= last_start:
        end += 2
        length = byte = data[end - 1]
        shift = 7
        while byte > 0x7F:
            byte = data[end]
            length += (byte - 1) << shift  # The 1 cancels the previous byte's continuation bit.
            end, shift = end + 1, shift + 7
        end += length
    return end


def _iter_chunks(stream: ResponseStream) -> Iterator[bytes]:
    try:
        yield from stream
    except NodeError:  # Other errors would claim that a write had no effect.
        raise server_error(Code.UNAVAILABLE, "request timed out") from None


def _add_sections(
    part: Message | PartialMessage, sections: list[Section], context: ReadContext
) -> int:
    """Append the encoding of a message and return its length. Fields may come in any order."""
    context.yielder.maybe_yield()
    head = (part.message if isinstance(part, PartialMessage) else part).SerializeToString()
    sections.append(head)
    if not isinstance(part, PartialMessage):
        return len(head)
    tag = _tag_of(part.message, part.field)
    if isinstance(part.content, Records):
        sections.append(partial(part.content.blocks, partial(with_tag, tag), b""))
        return len(head) + part.content.size_bytes
    length = len(head)
    for child in part.content:
        index = len(sections)
        sections.append(b"")
        child_length = _add_sections(child, sections, context)
        sections[index] = prefix = tag + varint(child_length)
        length += len(prefix) + child_length
    return length
