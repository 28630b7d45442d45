"""Ends the leadership of a member whose disk does not respond.

Renewals wait for the next leader, so every second without one counts against short leases. A
transfer takes milliseconds, whereas followers notice a silent leader only after a timeout.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.raft import ProgressState

if TYPE_CHECKING:
    from anchor.raft import Raft


def give_up_leadership(raft: Raft) -> None:
    """Begin a transfer to a healthy voter; step down if there is none, or on the second call."""
    successors = [
        (progress.match_index, member_id)
        for member_id, progress in raft.progress.items()
        if member_id in raft.configuration.voters
        and progress.has_space
        and progress.state is ProgressState.REPLICATE
        and progress.match_index >= raft.commit_index
    ]
    if successors and raft.transferring_to is None:
        raft.transfer_leadership(max(successors)[1])
    else:
        raft.step_down()
