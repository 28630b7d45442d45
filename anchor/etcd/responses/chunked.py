"""A protobuf response that is produced in chunks, at the speed at which the client reads it."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


class ChunkedMessage:
    """The result of a unary call that is too large to encode at once.

    ``length`` is the size of the encoded message in bytes, and the items of ``chunks`` concatenate
    to that message. Taking the next chunk may yield to the event loop and may raise EtcdError. The
    sender takes a chunk only after it has sent the previous one, and always calls ``close``.
    """

    __slots__ = ("_release", "chunks", "length")

    def __init__(
        self, length: int, chunks: Iterator[bytes], release: Callable[[], None] | None = None
    ) -> None:
        self.length = length
        self.chunks = chunks
        self._release = release

    def close(self) -> None:
        """Release the snapshot and the memory that the response holds. This is idempotent."""
        release, self._release = self._release, None
        self.chunks = iter(())
        if release is not None:
            release()
