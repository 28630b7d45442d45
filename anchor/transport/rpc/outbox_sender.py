"""Sends the items of an outbox on a call, subject to backpressure."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.transport.outbox import Outbox
    from anchor.transport.rpc.call import Call


class OutboxSender[T]:
    """Sends the items of an outbox, and calls ``finish`` once that is closed and empty.

    While the call is writable, the producer's greenlet sends each item itself. Otherwise items
    accumulate in the outbox, which may merge or drop them.
    """

    def __init__(
        self,
        call: Call,
        outbox: Outbox[T],
        encode: Callable[[T], bytes | list[bytes]],
        finish: Callable[[], None],
    ) -> None:
        self._call = call
        self._outbox = outbox
        self.encode = encode
        self._finish = finish
        self._finished = False
        outbox.listener = call.on_writable = self.drain
        outbox.try_send = self._try_send

    def _try_send(self, item: T) -> bool:
        """Send an item without queueing it. Return False if the call is not writable."""
        call = self._call
        if not call.is_writable:
            return False
        call.send(self.encode(item))
        return True

    def drain(self) -> None:
        """Send queued items while the call is writable."""
        call, outbox = self._call, self._outbox
        while call.is_writable:
            item = outbox.pop()
            if item is None:
                break
            call.send(self.encode(item))
        if outbox.closed and not outbox and not self._finished:
            self._finished = True
            self._finish()
