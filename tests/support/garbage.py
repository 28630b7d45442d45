"""Counts the cyclic garbage of the running process."""

import gc
from collections import Counter


def count_garbage():
    """Return the number of objects, by type, that became cyclic garbage since the previous call."""
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    types = Counter(f"{type(item).__module__}.{type(item).__name__}" for item in gc.garbage)
    gc.set_debug(0)
    gc.garbage.clear()
    gc.collect()
    gc.set_debug(gc.DEBUG_SAVEALL)  # so that automatic collections are counted too
    return types
