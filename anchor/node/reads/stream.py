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
        context, pieces, free_bytes = self._context, [], CHUNK_BYTES
        if self._index >= len(self._sections):
            raise StopIteration
        context.resume()
        context.yielder.maybe_yield()
        # A block that fills most of a chunk is sent as it is, without a copy.
        while free_bytes > CHUNK_BYTES // 4 and self._index < len(self._sections):
            piece = self._take(free_bytes)
            pieces.append(piece)
            free_bytes -= len(piece)
        if self._index >= len(self._sections):
            context.close()
        context.pause()
        if free_bytes == CHUNK_BYTES:  # An empty chunk would end a chunked HTTP body.
            raise StopIteration
        return b"".join(pieces)

    def _take(self, size: int) -> bytes:
        """Return up to ``size`` bytes of the current block, and advance."""
        section = self._sections[self._index]
        if isinstance(section, bytes):
            piece: bytes = section[self._offset : self._offset + size]
            self._offset += len(piece)
            if self._offset == len(section):
                self._index, self._offset = self._index + 1, 0
            return piece
        # The generator and its block live in the cache, so that suspending the response frees them.
        cache = self._context.cache
        blocks, current = cache.pop(self, None) or (section(self._position), None)
        current = current or next(blocks, None)
        if current is None:
            self._index, self._position = self._index + 1, None
            return b""
        after, block = current
        piece = block[self._offset : self._offset + size]
        self._offset += len(piece)
        if self._offset >= len(block):
            self._position, self._offset, current = after, self._offset - len(block), None
        cache[self] = blocks, current
        return piece

    def close(self) -> None:
        """Release everything that the response holds. This is idempotent."""
        self._index = len(self._sections)
        self._context.close()
