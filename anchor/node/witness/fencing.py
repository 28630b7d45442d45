"""Reads and fences the witness record for ``recover``, while the node is stopped.

A member that the recovery leaves out may return, and with the witness's vote it would lead the old
cluster beside the recovered one. A fenced record gives no vote, and stops a degraded leader that
reads it. Only the witness of a cluster that has none may replace it.
"""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

from anchor.node.witness.stores.interface import WitnessError
from anchor.node.witness.stores.store import open_store
from anchor.node.witness.vetting import record_in

if TYPE_CHECKING:
    from anchor.node.witness.stores.interface import Stored
    from anchor.raft import Witness, WitnessRecord
    from anchor.security.witness_location import WitnessCredentials

ATTEMPTS = 5


def read_record(witness: Witness, credentials: WitnessCredentials) -> WitnessRecord:
    """Return this witness's record. Raises WitnessError if there is none, or it is unreadable."""
    with closing(open_store(witness.location, credentials)) as store:
        return _own_record(witness, store.read())


def fence(witness: Witness, credentials: WitnessCredentials) -> None:
    """Fence this witness's record, unless it is fenced already. Raises WitnessError."""
    with closing(open_store(witness.location, credentials)) as store:
        for _ in range(ATTEMPTS):
            stored = store.read()
            record = _own_record(witness, stored)
            if record.is_fenced or (stored and store.swap(stored.tag, record.fenced().encode())):
                return
    raise WitnessError("the record keeps changing, so another member is still running")


def _own_record(witness: Witness, stored: Stored | None) -> WitnessRecord:
    if stored is None:
        raise WitnessError("there is no record")
    record = record_in(stored)
    if record is None:
        raise WitnessError("the record is damaged")
    if record.witness_id != witness.id:
        raise WitnessError("the record belongs to another witness")
    return record
