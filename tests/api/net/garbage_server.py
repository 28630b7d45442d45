"""A test server whose ``/status`` lists the cyclic garbage created since the previous call."""

from __future__ import annotations

import gc
import sys
from collections import Counter

from tests.api import serving

_start_node = serving._start_node


def _garbage():
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    types = Counter(f"{type(item).__module__}.{type(item).__name__}" for item in gc.garbage)
    gc.set_debug(0)
    gc.garbage.clear()
    gc.collect()
    gc.set_debug(gc.DEBUG_SAVEALL)  # so that automatic collections are counted too
    return types


def _start_node_with_garbage_status():
    store = _start_node()
    store.status = _garbage
    return store


if __name__ == "__main__":
    serving._start_node = _start_node_with_garbage_status
    sys.exit(serving.main())
