"""Resets client state in a forked child.

Only the forking thread survives in the child, so a lock that another thread held would never be
released. Objects with locks or connections register here, and replace them in ``forked``.
"""

from __future__ import annotations

import os
import weakref
from typing import Protocol


class ForkAware(Protocol):
    """An object that resets itself in a forked child."""

    def forked(self) -> None:
        """Reset locks and shared state. Runs in the child, which has no other threads."""


_registered: weakref.WeakSet[ForkAware] = weakref.WeakSet()


def reset_after_fork(owner: ForkAware) -> None:
    """Call ``owner.forked()`` in every forked child, for as long as ``owner`` is alive."""
    _registered.add(owner)


def _reset_all() -> None:
    for owner in list(_registered):
        owner.forked()


os.register_at_fork(after_in_child=_reset_all)
