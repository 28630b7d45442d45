"""The consistency levels of a read."""

from __future__ import annotations

from enum import Enum


class Consistency(Enum):
    """The values of ``X-Consistency``."""

    LINEARIZABLE = "linearizable"  # sees every write that completed before it began
    LEASE = "lease"  # the same, provided that clock drift is bounded
    STALE = "stale"  # the local state, however old

    __hash__ = object.__hash__  # every read hashes one, and Enum's hash is slow
