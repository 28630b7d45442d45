"""The interface that decides when queued writes or reads are sent to the leader.

Requests are sent in *rounds*: writes as batches, and reads as one ReadIndex request. The next round
accumulates while one is in flight. Waiting a little longer may add more requests to it, and a
``BatchPolicy`` makes that choice. On high-latency links, several rounds are in flight.
"""

from __future__ import annotations

from typing import Protocol


class BatchPolicy(Protocol):
    """Decides when a round starts. :mod:`anchor.node.requests.group_commit` implements it."""

    def round_ended(self, completed: int, waiting: int) -> None:
        """Record how many requests a round has completed, and how many are already waiting."""

    def may_begin(self, waiting: int) -> bool:
        """Return whether to start a round with the waiting requests. Called repeatedly."""


class ImmediatePolicy:
    """Starts a round as soon as any request is waiting."""

    def round_ended(self, completed: int, waiting: int) -> None:
        """Do nothing."""

    def may_begin(self, waiting: int) -> bool:  # noqa: ARG002 - required by BatchPolicy
        return True


IMMEDIATE = ImmediatePolicy()
