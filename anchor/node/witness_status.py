"""The ``witness`` field of ``/status``, and the sentence that explains why a stale node waits."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.quorum import PENDING
from anchor.raft import WitnessState

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.backup.scheduled.host import BackupOptions
    from anchor.documents.status import Witness
    from anchor.raft import Raft


def witness_status(
    raft: Raft,
    pending_location: str = "",
    pending_error: str = "",
    latency_seconds: float | None = None,
    write_error: str = "",
) -> Witness | None:
    """Return this node's view of the witness, or None if the cluster has and expects none."""
    configuration = raft.configuration
    if (witness := configuration.witness) is None:
        return _pending_status(pending_location, pending_error) if pending_location else None
    record, holders = raft.witness.record, holders_of(raft)
    state, error = state_of(raft, write_error)
    return {
        "location": witness.location,
        "id": witness.id,
        "votes": configuration.witness_votes,
        "state": state.value,
        "error": error or None,
        "degraded": bool(holders),
        "holders": holders,
        "waiting_for": list(raft.witness.awaited),
        "version": None if record is None else record.version,
        "term": None if record is None else record.term,
        "latency_seconds": latency_seconds,
    }


def _pending_status(location: str, error: str) -> Witness:
    return {
        "location": location,
        "id": None,
        "votes": False,
        "state": PENDING,
        "error": error or None,
        "degraded": False,
        "holders": [],
        "waiting_for": [],
        "version": None,
        "term": None,
        "latency_seconds": None,
    }


def state_of(raft: Raft, write_error: str) -> tuple[WitnessState, str]:
    """Return the core's state and error, unless a test write shows that a failover would fail."""
    if write_error and raft.witness.state is WitnessState.OK:
        return WitnessState.UNREACHABLE, write_error
    return raft.witness.state, raft.witness.error


def holders_of(raft: Raft) -> list[str]:
    """Return the members that alone are known to have all writes; none unless degraded."""
    if raft.configuration.witness is None:
        return []
    record = raft.witness.record
    # Nobody can clear the holders of a witness that has failed, so its last record is outdated.
    is_outdated = raft.witness.state is not WitnessState.OK and is_current(raft)
    return sorted(raft.sole_holders or (() if record is None or is_outdated else record.holder_ids))


def is_current(raft: Raft) -> bool:
    """Return whether this node knows a leader, and has an entry that this leader has committed."""
    return raft.leader_id is not None and raft.log.term(raft.commit_index) == raft.term


def waiting_reason(raft: Raft) -> str:
    """Return why this node cannot be elected although it reaches the witness, or ""."""
    if raft.configuration.witness is None or not (awaited := raft.witness.awaited):
        return ""
    verb = "has" if len(awaited) == 1 else "have"
    return f"waiting for {name_nodes(awaited, 'or')}, which {verb} writes that this node lacks"


def lost_survivor_advice(backups: BackupOptions) -> str:
    """Return what to do if the only disk with the latest writes is lost."""
    advice = "stop this node and run 'recover', which gives up those writes (see 'help witness')"
    if not backups.continuous:
        return advice
    return (
        f"restore the archive with 'snapshot restore {backups.location}', which has the writes of "
        f"all but the last seconds. Only if that fails, {advice}"
    )


def leaderless_reason(raft: Raft) -> str:
    """Return what the witness has to do with the lack of a leader, or "" if nothing.

    Any client can see it, so it has neither the location nor the storage's error.
    """
    if raft.leader_id is None and raft.configuration.witness_votes:
        state = raft.witness.state
        if state not in {WitnessState.OK, WitnessState.UNKNOWN} and not raft.witness.awaited:
            return (
                f"no leader is known here, and the witness's state is {state.value} "
                "(see 'witness status')"
            )
    return waiting_reason(raft)


def name_nodes(member_ids: Sequence[str], conjunction: str = "and") -> str:
    """Return "node a" or "nodes a and b"."""
    return f"node{'s' * (len(member_ids) > 1)} {f' {conjunction} '.join(member_ids)}"
