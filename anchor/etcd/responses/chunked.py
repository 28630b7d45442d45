"""A protobuf response that is produced in chunks, at the speed at which the client reads it."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.node.reads.stream import Sink

Feed: TypeAlias = "Callable[[Sink, Callable[[], bool]], None]"


class ChunkedMessage:
    """The result of a unary call that is too large to encode at once.

    ``length`` is the size of the encoded message in bytes, and the items of ``chunks`` concatenate
    to that message. Taking the next chunk may yield to the event loop and may raise EtcdError. The
    sender takes a chunk only after it has sent the previous one, and always calls ``close``.

    Between chunks, a sender may call ``feed``, if there is one, to take as many of the next bytes
    as its client can accept: see ``ResponseStream.feed``. That may yield and raise in the same way.
    """

    __slots__ = ("_release", "chunks", "feed", "length")

    def __init__(
        self,
        length: int,
        chunks: Iterator[bytes],
        release: Callable[[], None] | None = None,
        feed: Feed | None = None,
    ) -> None:
        self.length = length
        self.chunks = chunks
        self.feed = feed
        self._release = release

    def close(self) -> None:
        """Release the snapshot and the memory that the response holds. This is idempotent."""
        release, self._release = self._release, None
        self.chunks, self.feed = iter(()), None
        if release is not None:
            release()
