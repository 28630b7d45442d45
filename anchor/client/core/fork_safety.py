"""What a fork takes along: locks that another thread held at that moment, and never lets go of.

Only the thread that forks goes on in the child. So whoever has a lock says so here, and is told in
the child to begin anew: with a free lock, and without what it shares with the parent.
"""

from __future__ import annotations

import os
import weakref
from typing import Protocol


class Forked(Protocol):
    """Something that can find itself in a child process."""

    def forked(self) -> None:
        """Begin anew: this is a child, and no other thread is here."""


_known: weakref.WeakSet[Forked] = weakref.WeakSet()


def tell_in_child(owner: Forked) -> None:
    """Have ``owner.forked()`` called in each child, as long as there is an owner."""
    _known.add(owner)


def _tell() -> None:
    for owner in list(_known):
        owner.forked()


os.register_at_fork(after_in_child=_tell)
