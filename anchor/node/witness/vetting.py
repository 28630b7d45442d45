"""Checks that every voter can use a location, before it becomes the witness.

A witness that only one node reaches would go unnoticed until the first failover. Credentials, mount
options and file permissions differ between hosts, so each voter tries the storage itself.
"""

from __future__ import annotations

import time
from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.node.witness.stores.interface import UnsafeStorageError, WitnessError
from anchor.raft import WitnessRecord
from anchor.replica.errors import (
    UNREACHABLE,
    WITNESS_NOT_SHARED,
    WITNESS_UNREACHABLE,
    WITNESS_UNSAFE,
    MembershipError,
    NoLeader,
)

if TYPE_CHECKING:
    from anchor.node.inspection import Document, Inspection
    from anchor.node.witness.driver import StoreSlot
    from anchor.node.witness.stores.interface import Stored
    from anchor.raft import Raft

MAX_SECONDS = 20.0


def record_in(stored: Stored | None) -> WitnessRecord | None:
    """Return the record that a store has read, or None if it is missing or damaged."""
    with suppress(ValueError):
        return None if stored is None else WitnessRecord.decode(stored.data)
    return None


class Vetting:
    """Both sides of the check. The leader's methods raise MembershipError or NoLeader."""

    def __init__(self, raft: Raft, inspection: Inspection, stores: StoreSlot) -> None:
        self._raft = raft
        self._inspection = inspection
        self._stores = stores
        self._unsafe = ("", "")  # the last location that failed the probe, and the error

    def report(self, parameters: Document) -> Document:
        """As any member, return its term, and the result of the probe or read that is requested."""
        location, record = str(parameters.get("location", "")), None
        try:
            if parameters.get("probe"):
                self._probe(location, is_automatic=bool(parameters.get("automatic")))
            elif location:
                record = record_in(self._stores.at(location).read())
        except WitnessError as error:
            return {"error": str(error), "unsafe": isinstance(error, UnsafeStorageError)}
        return {"term": self._raft.term, "witness_id": record and record.witness_id}

    def _probe(self, location: str, *, is_automatic: bool) -> None:
        """Only an operator can repeat a failed probe: storage with a race would pass some time."""
        if is_automatic and location == self._unsafe[0]:
            raise UnsafeStorageError(self._unsafe[1])
        try:
            self._stores.at(location).probe()
        except UnsafeStorageError as error:
            self._unsafe = (location, str(error))
            raise
        self._unsafe = ("", "")

    def probe_on_voters(self, location: str, deadline: float, *, is_automatic: bool) -> None:
        """Check that the storage has atomic conditional writes for every voter."""
        self._ask_voters({"location": location, "probe": True, "automatic": is_automatic}, deadline)

    def confirm_leadership(self, deadline: float) -> None:
        """Check that no voter had seen a later term when this was called."""
        self._ask_voters({}, deadline)

    def check_shared(self, location: str, witness_id: str, deadline: float) -> frozenset[str]:
        """Check that every voter reads the record with this ID, and return those voters."""
        reports = self._ask_voters({"location": location}, deadline)
        for member_id, report in reports.items():
            if report.get("witness_id") != witness_id:
                raise MembershipError(
                    f"node {member_id} does not see the record that node {self._raft.id} wrote to "
                    f"{location}; the location must be the same shared storage on all nodes",
                    WITNESS_NOT_SHARED,
                )
        return frozenset(reports)

    def _ask_voters(self, parameters: Document, deadline: float) -> dict[str, Document]:
        term, voters = self._raft.term, self._raft.configuration.voters
        seconds = min(MAX_SECONDS, max(0.1, deadline - time.monotonic()))
        reports = self._inspection.collect("witness", parameters, seconds)
        documents = {r.member_id: r.document or {} for r in reports if r.member_id in voters}
        # Unsafe storage comes first, because the other failures suggest another attempt.
        for member_id in sorted(documents, key=lambda i: not documents[i].get("unsafe")):
            if error := documents[member_id].get("error"):
                raise MembershipError(
                    f"node {member_id} cannot use {parameters['location']}: {error}",
                    WITNESS_UNSAFE if documents[member_id].get("unsafe") else WITNESS_UNREACHABLE,
                )
        for report in reports:
            if report.member_id in voters and report.document is None:
                raise MembershipError(
                    f"every voter must be up to check the witness, but node {report.member_id} "
                    f"is not: {report.detail}",
                    UNREACHABLE,
                )
        if any(document.get("term") != term for document in documents.values()):
            raise NoLeader("the leader has changed")
        return documents
