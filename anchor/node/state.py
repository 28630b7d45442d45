"""The read-only state of a node. Nothing here blocks, or returns a key or a value.

Handlers must not pass the secret IDs of sessions, or the access records, on to a client.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.replica.leader_clock import SESSIONS_PROTOCOL
from anchor.settings import COMPACTION_PERMISSION_PROTOCOL, HISTORY_PROTOCOL

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm import Compact, Expiry
    from anchor.node.dependencies import NodeDependencies
    from anchor.node.membership.membership import Membership
    from anchor.node.work_loop import WorkLoop
    from anchor.security.access_policy import AccessRecords


class NodeState:
    """The node's identity and its position in the log. It is not subject to authorization.

    ``access_records`` are the users, tokens and permissions that this node has applied. When they
    change, ``access_change_callbacks`` run before later watch events are sent. ``can_read`` and
    ``session`` are those of the state machine.
    """

    def __init__(self, loop: WorkLoop, deps: NodeDependencies, membership: Membership) -> None:
        self._loop = loop
        self._raft = deps.raft
        self._machine = deps.machine
        self._membership = membership
        self.election_timeout_seconds = deps.election_timeout_seconds
        self.access_records: AccessRecords = deps.machine
        self.access_change_callbacks: list[Callable[[], None]] = []
        self.can_read = deps.machine.can_read
        self.session = deps.machine.session

    @property
    def applied_index(self) -> int:
        """The index of the last applied log entry."""
        return self._machine.applied_index

    @property
    def supports_sessions(self) -> bool:
        """Whether all members support sessions, idempotency keys and conditions."""
        return self._raft.cluster_supports(SESSIONS_PROTOCOL)

    @property
    def supports_history(self) -> bool:
        """Whether all members support revisions, transactions and history."""
        return self._raft.cluster_supports(HISTORY_PROTOCOL)

    @property
    def supports_compaction_permission(self) -> bool:
        """Whether all members can read a user that has the compaction permission."""
        return self._raft.cluster_supports(COMPACTION_PERMISSION_PROTOCOL)

    @property
    def revision(self) -> int:
        """The revision of the last applied change; 0 until revisions are enabled."""
        return self._machine.revision

    @property
    def compacted(self) -> int:
        """The oldest revision that can be read."""
        return self._machine.compacted

    @property
    def cluster_id(self) -> str:
        """Empty until this node is in a cluster."""
        return self._membership.cluster_id

    @property
    def member_id(self) -> str:
        """This node's id."""
        return self._raft.id

    @property
    def leader_id(self) -> str | None:
        """The leader known to this node."""
        return self._raft.leader_id

    @property
    def term(self) -> int:
        return self._raft.term

    def seconds_left(self, expiry: Expiry) -> float:
        """Estimate the seconds until a key with this expiry is deleted, unless it is renewed."""
        expires_at_ms = self._machine.expires_at_ms(expiry) or 0
        return max(0.0, expires_at_ms - self._loop.replica.clock.estimated_ms()) / 1000

    def would_compact(self, command: Compact) -> bool:
        """Return whether the command would advance the compaction or remove old records."""
        with self._loop.read_guard:
            return self._machine.would_compact(command)
