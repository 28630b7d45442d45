"""Keeps a node that an administrator has removed from returning with its certificate.

On a cluster with TLS, the leader writes the access record ``removed-node/ID`` before it commits an
administrator's removal. The ID is *barred* while it has that record and is neither a member nor a
vacancy. Backups have the record, and members of 0.12.0 store it but do not enforce it.

* Every member rejects the requests of a barred node, apart from ``Identify`` and Raft's messages
  (:mod:`anchor.transport.peer_auth`).
* The leader checks each join request again, because the member that has forwarded it may lag.
* An administrator's request adds the node as usual. The leader deletes the record of any member
  that it is not removing, which also cleans up after a removal that has failed.

Only a certificate that names the ID is barred. The holder of one for any node could choose another
ID, and the Helm chart reuses its IDs. ``--replace`` and ``--remove-dead-after`` write no record.

This stops a node that is started again. It does not stop a program that forges Raft's messages with
the node's key, so a stolen key needs a new CA.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from anchor.raft import NotReady, Role
from anchor.replica.errors import ChangeTimeout, MembershipError, NodeError
from anchor.security.users import REMOVED_NODE
from anchor.transport import BARRED, barred_message

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator

    from anchor.node.dependencies import NodeDependencies
    from anchor.security.users import Accounts
    from anchor.transport import Identification, JoinRequest

    type ChangeRecords = Callable[[Callable[[Accounts], dict[bytes, bytes]]], None]


class RemovedNodes:
    """Writes and reads the records. With TLS, the API sets ``change_records``."""

    def __init__(self, deps: NodeDependencies) -> None:
        self.change_records: ChangeRecords | None = None
        self._raft = deps.raft
        self._machine = deps.machine
        self._removals = 0  # the number in progress on this node

    def is_barred(self, member_id: str) -> bool:
        """Return whether only an administrator may add this ID, according to local state."""
        configuration = self._raft.configuration
        if member_id in configuration.members or member_id in configuration.vacancies:
            return False
        return self._has_record(member_id)

    def check_join(self, request: JoinRequest, node: Identification) -> None:
        """As leader, raise MembershipError if a barred node has sent the request itself.

        Raises NotReady until the records that precede the current configuration are applied.
        """
        if not (request.incarnation and node.has_own_certificate):
            return
        if self._machine.applied_index < self._raft.configuration_index:
            raise NotReady
        if self.is_barred(request.member_id):
            raise MembershipError(barred_message(request), BARRED)

    @contextmanager
    def barring(self, member_ids: Collection[str]) -> Iterator[None]:
        """As leader, bar the members that the block removes. Raises a NodeError."""
        self._removals += 1
        try:
            is_recorded = self._try_record(member_ids)
            yield
            if not is_recorded:
                self.confirm(member_ids)
        finally:
            self._removals -= 1

    def confirm(self, member_ids: Collection[str]) -> None:
        """Write the records that are missing after a removal. Raises a NodeError."""
        if self.change_records is None:
            return
        try:
            self.change_records(
                lambda _: _records(i for i in member_ids if not self._has_record(i))
            )
        except NodeError as error:
            raise ChangeTimeout(
                "the removal is committed, but does not keep the node from joining again yet "
                f"({error}); repeat the request"
            ) from None

    def outdated_records(self) -> dict[bytes, bytes]:
        """Return the changes that delete the records of members, if this node should make them."""
        raft = self._raft
        # A joint configuration still lists the members that it removes.
        if raft.role is not Role.LEADER or self._removals or raft.configuration.is_joint:
            return {}
        members = raft.configuration.members.keys() & raft.committed_configuration.members.keys()
        return {_record_name(i): b"" for i in members if self._has_record(i)}

    def _try_record(self, member_ids: Collection[str]) -> bool:
        """Return False if the cluster rejects writes, which the removal may be meant to end."""
        try:
            if self.change_records is not None:
                # Also a record that exists is written, which fails its concurrent deletion.
                self.change_records(lambda _: _records(member_ids))
        except NodeError:
            return False
        return True

    def _has_record(self, member_id: str) -> bool:
        return _record_name(member_id) in self._machine.access()


def _records(member_ids: Iterable[str]) -> dict[bytes, bytes]:
    return {_record_name(member_id): b"{}" for member_id in member_ids}


def _record_name(member_id: str) -> bytes:
    return REMOVED_NODE + member_id.encode()
