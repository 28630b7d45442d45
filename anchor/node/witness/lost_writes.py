"""Detects from the witness record that this node's disk has lost acknowledged writes.

No peer knows what a degraded cluster has committed, but the record's floor is a committed entry.
Every holder that the record names has stored it, and every later leader has it. A node that lacks
it was rolled back, or was elected by one that was. It must not serve, or the revision would fall.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.node.bootstrap.stale_directory import stale_directory_message
from anchor.node.witness.status import lost_survivor_advice
from anchor.raft import Role

if TYPE_CHECKING:
    from anchor.node.dependencies import NodeDependencies
    from anchor.raft import WitnessRecord


def reason_to_stop(deps: NodeDependencies, record: WitnessRecord | None) -> str:
    """Return why this node must stop, or "".

    If another holder has the writes, the directory is marked as stale, so that it can rejoin.
    """
    raft, directory, witness = deps.raft, deps.directory, deps.raft.configuration.witness
    if record is None or witness is None or record.witness_id != witness.id or record.is_fenced:
        return ""
    is_holder = (raft.id, directory.identity.incarnation) in record.holders
    is_later_leader = raft.role is Role.LEADER and raft.term >= record.term
    (term, index), log = record.floor, raft.log
    if not (is_holder or is_later_leader) or index < directory.log.first_index():
        return ""
    if index <= log.last_index and log.term(index) == term:
        return ""
    lost = (
        f"the witness at {witness.location} recorded that entry {index} of term {term} was "
        f"committed, but the log of {raft.id} lacks it and ends at {log.last_index}"
    )
    if is_holder and len(record.holders) > 1:
        directory.mark_stale(lost)
        return stale_directory_message(directory, deps.peers)
    return (
        f"{lost}: a data directory was rolled back to an older copy, and acknowledged writes are "
        f"lost. Bring the newer disk back if you can. Otherwise "
        + lost_survivor_advice(deps.backups)
    )
