"""Turns the sections of a response into chunks, at the speed at which the client takes them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from anchor.node.reads.context import ReadContext

CHUNK_BYTES = 64 << 10

Section: TypeAlias = "bytes | Callable[[Any], Iterator[tuple[Any, bytes]]]"
"""Literal bytes, or a function that yields blocks of bytes, each with the position after it.

The function starts at the position that it is given, or at the beginning for None. It must yield
the same bytes every time, in any blocks, because a suspended response continues within a block.
"""

Sink: TypeAlias = "Callable[[bytes, int], int]"
"""Takes bytes of a block from an offset on, without blocking, and returns how many it took."""


class ResponseStream:
    """An iterator over the chunks of a response. Raises a NodeError. Always ``close`` it."""

    def __init__(self, context: ReadContext, sections: Sequence[Section]) -> None:
        self._context = context
        self._sections = sections
        self._index = 0  # of the current section
        self._position: Any = None  # of the current block in that section
        self._offset = 0  # in that block
        context.pause()

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        pieces, free_bytes = [], CHUNK_BYTES

        def add(block: bytes, offset: int) -> int:
            nonlocal free_bytes
            piece = block[offset : offset + free_bytes]
            pieces.append(piece)
            free_bytes -= len(piece)
            return len(piece)

        # A block that fills most of a chunk is sent as it is, without a copy.
        self.feed(add, lambda: free_bytes > CHUNK_BYTES // 4)
        if not pieces:  # An empty chunk would end a chunked HTTP body.
            raise StopIteration
        return b"".join(pieces)

    def feed(self, sink: Sink, has_room: Callable[[], bool]) -> None:
        """Offer the next blocks to ``sink`` while it has room. What it leaves stays in the stream.

        This may yield before each block, so the room can be gone when the block is offered.
        """
        context, end = self._context, len(self._sections)
        if self._index >= end:
            return
        context.resume()
        while self._index < end and has_room():
            context.yielder.maybe_yield()
            self._offer(sink)
        if self._index >= end:
            context.close()
        context.pause()

    def _offer(self, sink: Sink) -> None:
        """Offer the rest of the current block, and advance by what is taken."""
        section = self._sections[self._index]
        if isinstance(section, bytes):
            if section:
                self._offset += sink(section, self._offset)
            if self._offset == len(section):
                self._index, self._offset = self._index + 1, 0
            return
        # The generator and its block live in the cache, so that suspending the response frees them.
        cache = self._context.cache
        blocks, current = cache.pop(self, None) or (section(self._position), None)
        current = current or next(blocks, None)
        if current is None:
            self._index, self._position = self._index + 1, None
            return
        after, block = current
        if self._offset < len(block):
            self._offset += sink(block, self._offset)
        if self._offset >= len(block):
            self._position, self._offset, current = after, self._offset - len(block), None
        cache[self] = blocks, current

    def close(self) -> None:
        """Release everything that the response holds. This is idempotent."""
        self._index = len(self._sections)
        self._context.close()
