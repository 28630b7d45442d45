"""Whether a write was judged by all rights that count: who may do what is judged where it enters.

That node may be behind, and not know yet that a right was taken back. So each batch says by which
version of the access records its writes were judged, and the leader takes none that was judged by
an older version than its own: it is sent back, to be judged anew. A leader knows the newest once it
has applied an entry of its own term, and all that is committed.

Where there are no access records, nothing of this happens.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.raft import Refused

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.fsm import StateMachine
    from anchor.raft import Raft
    from anchor.replica.writes import Batch


class JudgedEarly(Refused):
    """Somebody's rights have changed since these writes were judged."""


def knows_rights(raft: Raft, machine: StateMachine) -> bool:
    """Whether this leader can tell which rights there are."""
    if not machine.access_version:
        return True
    return machine.applied_term == raft.term and machine.applied_index >= raft.commit_index


def check_judged(judged_by: int, raft: Raft, machine: StateMachine) -> None:
    """As leader: raise Refused for writes that were judged by this version, if it is too old."""
    if not knows_rights(raft, machine):
        raise Refused("this leader does not know all that is committed yet")
    if judged_by < machine.access_version:
        raise JudgedEarly("rights have changed since these writes were judged")


def stamp(batches: Iterable[Batch], version: int) -> None:
    """Note that these were judged by this version, unless they were handed out before."""
    for batch in batches:
        batch.judged_by = batch.judged_by or version


def judged_by(batches: Iterable[Batch]) -> int:
    """Give the oldest version by which any of these was judged."""
    return min(batch.judged_by for batch in batches)
