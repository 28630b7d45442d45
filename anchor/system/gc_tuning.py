"""Tunes Python's cyclic garbage collector."""

from __future__ import annotations

import gc

# Python's default of 700 is reached by one batch of requests or one import. Collections would then
# take an eighth of a node's start-up time.
OBJECTS_A_COLLECTION = 20_000


def look_less_often() -> None:
    """Collect less often."""
    gc.set_threshold(OBJECTS_A_COLLECTION, 10, 10)


def do_not_look() -> None:
    """Disable collection while a node starts: most of its objects then are permanent."""
    gc.disable()


def look_at_what_comes() -> None:
    """Enable collection, excluding all objects that exist now."""
    gc.freeze()
    gc.enable()


def spare_what_is_inherited() -> None:
    """Exclude existing objects before a fork, so that collections do not copy shared pages."""
    gc.freeze()
