"""Which clients the owner serves itself, and which its front processes do.

Who is alone, or nearly, has an answer sooner without a detour; many cost the owner less with one.
What counts is how many ask at the same time, not how many are connected: many only watch.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from anchor.api.net.shared_counters import Board

FEW, MANY = 4, 8
"""While fewer ask, whoever comes is the owner's; once more do, it gives them back. It is not known
at once how many do, so no front process offers it more than ``FEW`` until that is counted again."""
MOST_ENCRYPTED = 4
"""Connections that the owner encrypts: it cannot give these back."""
LOOK_EVERY = 64
"""So many requests of a connection are served in a front process before it may be the owner's."""
GIVEN_BACK_AFTER = 8
"""Requests for single keys, one after the other: then more will follow, and they cost less there
than it takes to pass a connection on."""


def are_few(board: Board) -> bool:
    """Whether the owner should have them."""
    return board.count_asking() < FEW


def are_many(board: Board) -> bool:
    """Whether front processes should."""
    return board.count_asking() > MANY


def may_encrypt(board: Board) -> bool:
    """Whether the owner should have one more that is encrypted."""
    return board.owner.encrypted < MOST_ENCRYPTED
