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
    """Begin a transfer to a healthy voter; step down if there is none, or on the second call.

    A leader that commits alone does not step down. No other member could be elected without its
    vote, and it can still serve reads.
    """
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
    elif raft.sole_holders != {raft.id}:
        raft.step_down()


def is_outpaced(raft: Raft) -> bool:
    """Return whether the members that are ahead of this disk could continue without it."""
    persisted_index = raft.log.persisted_index
    if raft.commit_index > persisted_index:
        return True
    if raft.configuration.witness is None:
        return False
    # With two voters nothing commits without the leader's disk, so the commit index shows nothing.
    ahead = [i for i, progress in raft.progress.items() if progress.match_index > persisted_index]
    return raft.configuration.is_quorum_with_witness(ahead)
