"""The interface that the HTTP API needs from a node. :class:`anchor.node.Node` implements it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from anchor.etcd.store import Membership as EtcdMembership
from anchor.etcd.store import Store as EtcdStore

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from anchor.client.history.points import Point
    from anchor.fsm import KeyValue, ListQuery
    from anchor.fsm.queries import Difference, LoggedChange
    from anchor.node.consistency import Consistency
    from anchor.node.diagnostics.du.meter import Usage, UsageQuery
    from anchor.node.diagnostics.inspection import Inspection
    from anchor.node.diagnostics.load.meter import LoadMeter
    from anchor.node.events import Events
    from anchor.node.monitoring.health import Check
    from anchor.node.monitoring.metrics import Family
    from anchor.node.reads.history import HistoryPage, HistoryRequest, ResolvedPoint
    from anchor.node.reads.listing import KeyPage, LockPage, ReadPosition
    from anchor.node.reads.sessions import ListedSession
    from anchor.security.access_policy import AccessRecords
    from anchor.storage.backup.file_format import BackupHeader
    from anchor.transport import TargetMember
    from anchor.transport.admin_requests import WitnessAction


class Backup(Protocol):
    """The chunks of a backup. Reading one blocks the greenlet. The caller must ``close`` it."""

    @property
    def header(self) -> BackupHeader:
        """Identifies the cluster and the log entry of the backup."""

    def __iter__(self) -> Iterator[bytes]: ...

    def __next__(self) -> bytes: ...

    def close(self) -> None:
        """Release its resources."""


class Entries(Protocol):
    """Keys and values from one consistent snapshot. The caller must ``close`` it."""

    @property
    def position(self) -> ReadPosition:
        """The log index and the revision of the snapshot."""

    def __iter__(self) -> Iterator[list[tuple[bytes, bytes]]]: ...

    def __next__(self) -> list[tuple[bytes, bytes]]: ...

    def close(self) -> None:
        """Release its resources."""


class Membership(EtcdMembership, Protocol):
    """The cluster's members and leader. Methods block and raise like those of ``Store``."""

    def leader(self) -> Mapping[str, object]:
        """Return the leader, ready for JSON. Raises NoLeader."""

    def add_member(
        self,
        member_id: str,
        address: str,
        http_address: str,
        *,
        voter: bool,
        timeout_seconds: float,
    ) -> None:
        """Add the node at an address, and wait until it is a member."""

    def replace_members(
        self, targets: Sequence[TargetMember], *, force: bool, timeout_seconds: float
    ) -> None:
        """Replace the set of members, and wait until that has taken effect."""


class Store(EtcdStore, Protocol):
    """The etcd API's store, plus what only the HTTP API needs."""

    @property
    def access_records(self) -> AccessRecords:
        """The users, tokens and permissions that this node has applied."""

    @property
    def access_change_callbacks(self) -> list[Callable[[], None]]:
        """Callbacks that run when the access records change, before later watch events are sent."""

    @property
    def applied_index(self) -> int:
        """The index of the last applied log entry."""

    @property
    def supports_sessions(self) -> bool:
        """Whether all members support sessions, idempotency keys and conditions."""

    @property
    def supports_compaction_permission(self) -> bool:
        """Whether all members can read a user that has the compaction permission."""

    def write_all(self, commands: list[bytes], timeout_seconds: float) -> int:
        """Apply serialized commands in order as one log entry; return the last one's revision."""

    def read_as_of(
        self, key: bytes, revision: int, consistency: Consistency, timeout_seconds: float
    ) -> KeyValue | None:
        """Read a key at a revision, after waiting until this node has applied that revision."""

    def last_deletion(self, key: bytes, revision: int) -> int | None:
        """Return the revision of a key's last deletion up to ``revision``; None if compacted."""

    def first_key_of_session(self, session: bytes, start: bytes) -> bytes | None:
        """Return the first key from ``start`` on that is attached to a session, or None."""

    @property
    def sessions_from(self) -> Callable[[bytes], Iterator[ListedSession]]:
        """Yields the sessions in the local state, in order from an id on."""

    def get_first(self, prefix: bytes) -> bytes | None:
        """Return the first key with a prefix, from the local state."""

    def keys(
        self,
        query: ListQuery,
        limit: int,
        consistency: Consistency,
        timeout_seconds: float,
        revision: int = 0,
    ) -> KeyPage:
        """List keys from one snapshot, or at a revision. The page may be shorter than the limit."""

    def resolve_point(
        self, point: Point | None, consistency: Consistency, timeout_seconds: float
    ) -> ResolvedPoint:
        """Return the revision of a point in history, or the current one."""

    def measure_usage(
        self, query: UsageQuery, consistency: Consistency, timeout_seconds: float
    ) -> Usage:
        """Add up the keys of a prefix from one snapshot. This reads all of their values."""

    def history_changes(
        self, request: HistoryRequest, consistency: Consistency, timeout_seconds: float
    ) -> HistoryPage[LoggedChange]:
        """Read a page of changes. It may be short or empty although more follow."""

    def history_differences(
        self, request: HistoryRequest, consistency: Consistency, timeout_seconds: float
    ) -> HistoryPage[Difference]:
        """Read a page of differences. It may be short or empty although more follow."""

    def locks(
        self, query: ListQuery, limit: int, consistency: Consistency, timeout_seconds: float
    ) -> LockPage:
        """List the locks in a range of names, from one snapshot."""

    def entries(
        self, prefix: bytes, consistency: Consistency, timeout_seconds: float, revision: int = 0
    ) -> Entries:
        """Start reading all keys with a prefix, from one snapshot or at a revision."""

    def backup(self, consistency: Consistency, timeout_seconds: float) -> Backup:
        """Start a backup."""

    def health(self) -> Sequence[Check]:
        """Return the results of the readiness checks."""

    def metrics(self) -> Sequence[Family]:
        """Return the node's metrics."""

    @property
    def events(self) -> Events:
        """The node's event log."""

    @property
    def membership(self) -> Membership:
        """The cluster's members and leader."""

    def change_witness(
        self, action: WitnessAction, location: str, *, force: bool, timeout_seconds: float
    ) -> None:
        """Set, reset or remove the witness, and wait until that has taken effect."""

    @property
    def inspection(self) -> Inspection:
        """Collects reports from all members. The route must apply the caller's permissions."""

    @property
    def load_meter(self) -> LoadMeter:
        """Counts this process's requests, for ``GET /top``."""

    def stop(self, grace_seconds: float) -> None:
        """Transfer leadership if leading, finish the pending requests, and stop."""
