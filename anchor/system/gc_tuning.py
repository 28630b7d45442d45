"""Has Python look less often for cycles of objects that nobody else refers to."""

from __future__ import annotations

import gc

# 700, as Python has it, are those of one batch of requests, and of one module that is loaded: an
# eighth of a node's start would go into looking.
OBJECTS_A_COLLECTION = 20_000


def look_less_often() -> None:
    """Let many more objects come before each look."""
    gc.set_threshold(OBJECTS_A_COLLECTION, 10, 10)


def do_not_look() -> None:
    """While a node starts: nearly all it makes then are modules and classes, and they stay."""
    gc.disable()


def look_at_what_comes() -> None:
    """From now on; never at what is there."""
    gc.freeze()
    gc.enable()


def spare_what_is_inherited() -> None:
    """Before a fork: looking would write to the memory that both share, and so copy it."""
    gc.freeze()
