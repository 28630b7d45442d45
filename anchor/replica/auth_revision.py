"""Whether a write was judged by all rights that count: who may do what is judged where it enters.

That node may be behind, and not know yet that a right was taken back. So each batch says by which
version of the access records its writes were judged, and the leader takes none that was judged by
an older version than its own: it is sent back, to be judged anew. A leader knows the newest once it
has applied an entry of its own term, and all that is committed.

Where there are no access records, nothing of this happens.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.raft import RejectedError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.fsm import StateMachine
    from anchor.raft import Raft
    from anchor.replica.writes import Batch


class StaleAuthRevisionError(RejectedError):
    """Somebody's rights have changed since these writes were judged."""


def has_current_permissions(raft: Raft, machine: StateMachine) -> bool:
    """Whether this leader can tell which rights there are."""
    if not machine.access_version:
        return True
    return machine.applied_term == raft.term and machine.applied_index >= raft.commit_index


def check_auth_revision(auth_revision: int, raft: Raft, machine: StateMachine) -> None:
    """As leader: raise Refused for writes that were judged by this version, if it is too old."""
    if not has_current_permissions(raft, machine):
        raise RejectedError("this leader does not know all that is committed yet")
    if auth_revision < machine.access_version:
        raise StaleAuthRevisionError("rights have changed since these writes were judged")


def stamp_auth_revision(batches: Iterable[Batch], version: int) -> None:
    """Note that these were judged by this version, unless they were handed out before."""
    for batch in batches:
        batch.auth_revision = batch.auth_revision or version


def oldest_auth_revision(batches: Iterable[Batch]) -> int:
    """Give the oldest version by which any of these was judged."""
    return min(batch.auth_revision for batch in batches)
