"""When clients' writes and reads begin their way to the leader.

Those of many clients go together, in rounds: writes as batches, reads as one question for a read
index. While a round is under way the next one gathers. To wait a moment longer may bring more
clients into it: a ``Pace`` decides that. Where the way is long, several are under way at once.
"""

from __future__ import annotations

from typing import Protocol


class BatchPolicy(Protocol):
    """Says when a round begins, once there is room for one; :mod:`anchor.node.batching.policy` has it."""

    def round_ended(self, completed: int, waiting: int) -> None:
        """Note how many clients were just answered, and how many wait already."""

    def may_begin(self, waiting: int) -> bool:
        """Whether to begin with as many as wait now. It is asked again at every turn."""


class ImmediatePolicy:
    """A round begins as soon as there is anything for it."""

    def round_ended(self, completed: int, waiting: int) -> None:
        """Make nothing of it."""

    def may_begin(self, waiting: int) -> bool:  # noqa: ARG002 - a Pace is told
        return True
