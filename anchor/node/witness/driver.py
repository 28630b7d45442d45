"""Performs the Raft core's requests to the witness, each on a greenlet of its own."""

from __future__ import annotations

import logging
from collections import deque
from functools import partial
from typing import TYPE_CHECKING

from gevent.pool import Pool

from anchor.node.witness.stores import WitnessError

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.witness.slot import StoreSlot
    from anchor.node.witness.stores import Stored
    from anchor.node.work_loop import WorkLoop
    from anchor.raft import WitnessRequest

_log = logging.getLogger("anchor.node")

# The core has one request at a time, but it gives up on a request sooner than a store may.
MAX_REQUESTS = 16


class WitnessDriver:
    """Passes each response to the core, and then calls ``on_response``."""

    def __init__(self, loop: WorkLoop, stores: StoreSlot, on_response: Callable[[], None]) -> None:
        self._loop = loop
        self._raft = loop.replica.raft
        self._stores = stores
        self._on_response = on_response
        self._requests = Pool(MAX_REQUESTS)
        self._read_seconds: deque[float] = deque(maxlen=3)
        self._location = ""  # that those reads went to

    @property
    def latency_seconds(self) -> float | None:
        """The fastest of the last reads; None until there are two. One may be slow by chance."""
        return round(min(self._read_seconds), 3) if len(self._read_seconds) > 1 else None

    def read(self, location: str) -> Stored | None:
        """Read the record and measure that. Blocks this greenlet, and raises WitnessError."""
        store = self._stores.at(location)
        stored = store.read()
        if location != self._location:
            self._location = location
            self._read_seconds.clear()
        self._read_seconds.append(store.last_seconds)
        return stored

    def access(self, request: WitnessRequest) -> None:
        """Start a request. Never switches greenlets. The core times out one that is dropped."""
        if not self._requests.full() and not self._loop.is_stopping:
            self._requests.spawn(self._loop.guard, partial(self._perform, request))

    def stop(self) -> None:
        """Abandon the running requests. A swap may still take effect, which is harmless."""
        self._requests.kill(block=False)

    def _perform(self, request: WitnessRequest) -> None:
        try:
            respond = self._call_store(request)
        except Exception as error:  # noqa: BLE001 - no failure of the witness may stop the node
            if not isinstance(error, WitnessError):
                _log.debug("unexpected error from the witness's storage", exc_info=True)
            reason = str(error) or type(error).__name__
            respond = partial(self._raft.witness.on_error, request.number, reason)
        if self._loop.is_dead or self._loop.is_stopping:
            return
        self._loop.advance_clock()
        respond()
        self._loop.step()
        self._on_response()

    def _call_store(self, request: WitnessRequest) -> Callable[[], None]:
        """Block until the store responds, and return the call that tells the core."""
        location, core = request.witness.location, self._raft.witness
        if self._loop.is_dead:  # a swap must not replace the record that has stopped this node
            raise WitnessError("the node is stopping")
        if request.data is not None:
            store = self._stores.at(location)
            return partial(core.on_swapped, request.number, store.swap(request.tag, request.data))
        if (stored := self.read(location)) is None:
            return partial(core.on_read, request.number, None, "")
        return partial(core.on_read, request.number, stored.data, stored.tag)
