"""Responses that are generated chunk by chunk while they are sent."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from anchor.api.net.connection import NEVER
from anchor.system.request_trace import Sending

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator

    from anchor.api.net.connection import Connection

_log = logging.getLogger("anchor.api")


class ChunkedBody:
    """Iterates over the chunks of a response, with a send deadline for each.

    Any error aborts the connection: the head has been sent, so truncation is the only way to report
    it. If the response ends when the connection does (HTTP/1.0, which many proxies use), a normal
    close would look like a complete response. Until the last chunk is sent, any close is therefore
    a TCP reset, even if this process dies. Gunicorn always calls ``close``.
    """

    def __init__(self, chunks: Iterable[bytes], connection: Connection) -> None:
        self._chunks = chunks
        self._connection = connection
        self._iterator: Generator[bytes, None, None] | None = None

    def __iter__(self) -> Iterator[bytes]:
        """Yield each chunk after the previous one has been sent."""
        self._iterator = self._generate()
        return self._iterator

    def _generate(self) -> Generator[bytes, None, None]:
        connection = self._connection
        connection.set_reset_on_close(True)
        try:
            for chunk in self._chunks:
                connection.set_send_deadline(len(chunk))
                with Sending():
                    yield chunk
                connection.deadline = NEVER  # generating the next chunk is not the client's time
        except Exception as error:  # noqa: BLE001 - every error aborts the connection
            _log.error("a streamed response was aborted: %s", error)
            raise ConnectionAbortedError from None
        connection.set_reset_on_close(False)
        connection.set_send_deadline(0)

    def close(self) -> None:
        """Release the source of the chunks."""
        if self._iterator is not None:
            self._iterator.close()  # ends the time of an interrupted chunk
            self._iterator = None
        close = getattr(self._chunks, "close", None)
        if close is not None:
            close()
