"""Rejects writes that were authorized under outdated permissions.

A write is authorized by the node that receives it, and that node may not have applied a revocation
yet. Each batch therefore carries the version of the access records (its *auth revision*) under
which it was authorized. The leader rejects a batch with an older version than its own, and the
sender authorizes it again. A leader knows the newest version once it has applied an entry of its
own term and everything that is committed, because it lets no follower commit a change of the access
records early.

Without access records, none of these checks apply.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.raft import RejectedError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.fsm import StateMachine
    from anchor.raft import Raft
    from anchor.replica.writes import PendingBatch


class StaleAuthRevisionError(RejectedError):
    """Permissions have changed since these writes were authorized."""


def has_current_permissions(raft: Raft, machine: StateMachine) -> bool:
    """Return whether this leader has applied all committed permission changes."""
    if not machine.access_version:
        return True
    return machine.applied_term == raft.term and machine.applied_index >= raft.commit_index


def check_auth_revision(auth_revision: int, raft: Raft, machine: StateMachine) -> None:
    """As leader, raise RejectedError unless ``auth_revision`` is known to be current."""
    if not has_current_permissions(raft, machine):
        raise RejectedError("this leader has not applied all committed entries yet")
    if auth_revision < machine.access_version:
        raise StaleAuthRevisionError("permissions have changed since these writes were authorized")


def stamp_auth_revision(batches: Iterable[PendingBatch], version: int) -> None:
    """Set the auth revision of the batches that are being sent for the first time."""
    for batch in batches:
        batch.auth_revision = batch.auth_revision or version


def oldest_auth_revision(batches: Iterable[PendingBatch]) -> int:
    """Return the oldest auth revision of the batches."""
    return min(batch.auth_revision for batch in batches)
