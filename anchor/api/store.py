"""What the API calls of a node: :class:`anchor.node.Node` has it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from anchor.etcd.store import Store as EtcdStore

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from anchor.fsm import KeyRange, KeyValue
    from anchor.node.consistency import Consistency
    from anchor.node.events import Events
    from anchor.node.monitoring.health import Check
    from anchor.node.monitoring.metrics import Family
    from anchor.node.reads.listing import KeyPage, LockPage, Moment
    from anchor.security.access_policy import AccessRecords
    from anchor.storage.backup_format import BackupHeader
    from anchor.transport import TargetMember


class Backup(Protocol):
    """The pieces of a backup. Making one blocks the calling greenlet; ``close`` in any case."""

    @property
    def header(self) -> BackupHeader:
        """Which cluster it is of, and which entry of the log."""

    def __iter__(self) -> Iterator[bytes]: ...

    def __next__(self) -> bytes: ...

    def close(self) -> None:
        """Let go of what it holds."""


class Entries(Protocol):
    """Keys with their values, as of one moment; ``close`` in any case."""

    @property
    def moment(self) -> Moment:
        """Which entry and which revision they are as of."""

    def __iter__(self) -> Iterator[list[tuple[bytes, bytes]]]: ...

    def __next__(self) -> list[tuple[bytes, bytes]]: ...

    def close(self) -> None:
        """Let go of what it holds."""


class Membership(Protocol):
    """Who belongs to the cluster, and who leads it. Blocks and raises as a ``Store`` does."""

    def members(self) -> Mapping[str, object]:
        """Say who the members are, as this node knows them, ready for JSON."""

    def leader(self) -> Mapping[str, object]:
        """Say who leads, ready for JSON; raises NoLeader."""

    def admit(
        self,
        member_id: str,
        address: str,
        http_address: str,
        *,
        voter: bool,
        timeout_seconds: float,
    ) -> None:
        """Make the node at an address a member; return once it is."""

    def expel(self, member_id: str, timeout_seconds: float) -> None:
        """Let a member go; return once it is out."""

    def promote(self, member_id: str, timeout_seconds: float) -> None:
        """Give a member a vote; return once it has it."""

    def replace_members(
        self, targets: Sequence[TargetMember], *, force: bool, timeout_seconds: float
    ) -> None:
        """Make these the members; return once they are."""

    def transfer_leadership(self, member_id: str, timeout_seconds: float) -> None:
        """Let this voter lead, or any other if it is empty; return once it does."""


class Store(EtcdStore, Protocol):
    """The same, with what only HTTP asks for."""

    @property
    def access_records(self) -> AccessRecords:
        """Who may do what, as this node knows it."""

    @property
    def when_rights_change(self) -> list[Callable[[], None]]:
        """All of these are called once that has changed here, before any later change is told."""

    @property
    def applied_index(self) -> int:
        """How far the state machine has got."""

    @property
    def speaks_sessions(self) -> bool:
        """Whether all members know of sessions, idempotency keys and conditions."""

    def write_all(self, commands: list[bytes], timeout_seconds: float) -> int:
        """Have serialized commands applied at once, in order; gives the last one's revision."""

    def read_as_of(
        self, key: bytes, revision: int, consistency: Consistency, timeout_seconds: float
    ) -> KeyValue | None:
        """Read what a key was, once this node has that revision."""

    def deleted_before(self, key: bytes, revision: int) -> int | None:
        """Give when a key was deleted last, up to a revision; None if that is forgotten."""

    def get_first(self, prefix: bytes) -> bytes | None:
        """Give the first key below a prefix that is here now."""

    def keys(
        self,
        asked: KeyRange,
        limit: int,
        consistency: Consistency,
        timeout_seconds: float,
        revision: int = 0,
    ) -> KeyPage:
        """List keys as of one moment, as fresh as asked, or as they were at a revision.

        Perhaps fewer than the limit.
        """

    def locks(
        self, asked: KeyRange, limit: int, consistency: Consistency, timeout_seconds: float
    ) -> LockPage:
        """List those whose names are asked for, as of one moment, as fresh as asked."""

    def entries(
        self, prefix: bytes, consistency: Consistency, timeout_seconds: float, revision: int = 0
    ) -> Entries:
        """Begin to read all keys below a prefix, in the same way."""

    def backup(self, consistency: Consistency, timeout_seconds: float) -> Backup:
        """Begin a backup, as fresh as asked."""

    def health(self) -> Sequence[Check]:
        """Say whether it is fit to serve, and why not."""

    def figures(self) -> Sequence[Family]:
        """Give all that it measures."""

    @property
    def events(self) -> Events:
        """What has happened to it."""

    @property
    def membership(self) -> Membership:
        """The part of it that knows who belongs."""

    def stop(self, grace_seconds: float) -> None:
        """Hand over if leading, let what is under way finish, and end."""
