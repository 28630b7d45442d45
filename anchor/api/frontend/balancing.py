"""Decides whether the main process or a frontend serves a connection.

With few active clients, the main process responds sooner because there is no extra hop. With many,
frontends save it CPU time. Idle connections, such as watches, do not count as active.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from anchor.api.net.shared_counters import Board

FEW, MANY = 4, 8
"""With fewer active clients than the first number, connections go to the main process; with more
than the second, they are handed back.

The count lags, so a frontend offers at most ``FEW`` connections between two counts.
"""
MOST_ENCRYPTED = 4
"""The most TLS connections that the main process terminates. It cannot hand these back."""
LOOK_EVERY = 64
"""After this many requests, a frontend checks whether to offer the connection to the main process.
"""
GIVEN_BACK_AFTER = 8
"""After this many consecutive single-key requests, more are likely, and a hand-back pays off."""


def are_few(board: Board) -> bool:
    """Whether so few clients are active that the main process should serve them."""
    return board.count_asking() < FEW


def are_many(board: Board) -> bool:
    """Whether so many clients are active that frontends should serve them."""
    return board.count_asking() > MANY


def may_encrypt(board: Board) -> bool:
    """Whether the main process may terminate TLS for one more connection."""
    return board.owner.encrypted < MOST_ENCRYPTED
