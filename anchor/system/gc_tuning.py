"""Tunes Python's cyclic garbage collector.

A collection stalls the event loop for about 2 µs per object that it frees. The thresholds limit a
collection of the young generations to about 40,000 objects. Nothing limits a full collection, so
objects that exist in large numbers, such as connections and streams, must not end in cycles.

Python 3.14.0 to 3.14.4 have an incremental collector instead. It ignores the third threshold, and
the second sets how much of the old generation each collection scans, so that limit does not hold.
"""

from __future__ import annotations

import gc

# Python's default of 700 is reached by one batch of requests or one import. Collections would then
# take an eighth of a node's start-up time.
COLLECTION_THRESHOLD = 10_000
YOUNG_COLLECTIONS_PER_MIDDLE = 2
# With Python's default of 10, all members stall for 0.2 s when about 4,000 hosts have connected,
# which is in the middle of a mass reconnection.
MIDDLE_COLLECTIONS_PER_FULL = 50


def raise_threshold() -> None:
    """Set the thresholds of the three generations."""
    gc.set_threshold(
        COLLECTION_THRESHOLD, YOUNG_COLLECTIONS_PER_MIDDLE, MIDDLE_COLLECTIONS_PER_FULL
    )


def disable() -> None:
    """Disable collection while a process starts: most of its objects then are permanent."""
    gc.disable()


def freeze_and_enable() -> None:
    """Enable collection, excluding all objects that exist now."""
    gc.freeze()
    gc.enable()
