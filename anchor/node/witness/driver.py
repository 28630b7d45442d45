"""Performs the Raft core's requests to the witness, each on a greenlet of its own."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING

from gevent.pool import Pool

from anchor.node.witness.stores import WitnessError

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.witness.slot import StoreSlot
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
        store, core = self._stores.at(request.witness.location), self._raft.witness
        if request.data is not None:
            return partial(core.on_swapped, request.number, store.swap(request.tag, request.data))
        if (stored := store.read()) is None:
            return partial(core.on_read, request.number, None, "")
        return partial(core.on_read, request.number, stored.data, stored.tag)
