"""What etcd's API calls of a node: :class:`anchor.node.Node` has it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from anchor.fsm import Compact, encode_command
from anchor.node.consistency import Consistency

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from anchor.fsm import Change, Ending, KeyValue, KnownSession, Result, SessionResult, Span
    from anchor.node.reads.context import ReadContext
    from anchor.node.watch.fan_out import Follower, Format, Scope
    from anchor.replica.errors import NodeError


class Membership(Protocol):
    """Who belongs to the cluster."""

    def members(self) -> Mapping[str, object]:
        """Say who the members are, as this node knows them, ready for JSON."""


class Watches(Protocol):
    """Those who follow changes: :class:`anchor.node.watch.fan_out.Watches` says what each method does."""

    @property
    def judges(self) -> bool:
        """Whether some may not follow all."""

    @property
    def revision(self) -> int:
        """Up to which those who keep up have been told."""

    @property
    def is_telling(self) -> bool:
        """Whether some who keep up have not been told yet what others have."""

    def follow(self, follower: Follower, scope: Scope, form: Format, revision: int) -> bool: ...

    def check_may_follow(self, scope: Scope, form: Format) -> None: ...

    def leave(self, follower: Follower, scope: Scope, form: Format) -> None: ...

    def tells_after(self, revision: int) -> bool: ...

    def changes_after(self, revision: int, scope: Scope) -> tuple[list[Change], int]: ...

    def call_at(self, revision: int, call: Callable[[], None]) -> None: ...

    def forget(self, call: Callable[[], None]) -> None: ...

    def tell(self) -> None: ...

    def check(self) -> None: ...

    def end_one(self, follower: Follower, scope: Scope, form: Format, why: NodeError) -> None: ...

    def end(self, why: NodeError) -> None: ...


class Store(Protocol):
    """A running node. Its methods block the calling greenlet and raise ``NodeError``."""

    @property
    def member_id(self) -> str:
        """What this node is called."""

    @property
    def cluster_id(self) -> str:
        """The cluster's; empty until the node is in one."""

    @property
    def leader_id(self) -> str | None:
        """Who leads, as far as this node knows."""

    @property
    def term(self) -> int:
        """The current term."""

    @property
    def speaks_history(self) -> bool:
        """Whether all members know of revisions, transactions and the past."""

    @property
    def revision(self) -> int:
        """That of the last change applied here; 0 while they are not counted."""

    @property
    def compacted(self) -> int:
        """The oldest revision that can be read."""

    @property
    def watches(self) -> Watches:
        """Those who follow its changes."""

    @property
    def membership(self) -> Membership:
        """The part of it that knows who belongs."""

    def write(
        self, command: bytes, key: bytes | None, timeout_seconds: float
    ) -> Result | SessionResult:
        """Have one serialized command applied, which writes a key or none."""

    def transact(
        self, command: bytes, keys: frozenset[bytes] | None, timeout_seconds: float
    ) -> Result | SessionResult:
        """Have one serialized command applied, which writes these keys, or any."""

    def read(self, key: bytes, consistency: Consistency, timeout_seconds: float) -> KeyValue | None:
        """Read a key as fresh as asked; None where it is not there."""

    def between(
        self, span: Span, revision: int, context: ReadContext
    ) -> Iterable[tuple[bytes, bytes]]:
        """Return the keys of a range with their records, as of a revision that is applied here.

        A short range is a list. A longer one is read from a snapshot that the context keeps.
        """

    def get_as_of(self, key: bytes, revision: int) -> KeyValue | None:
        """Read what a key was: the revision is here, and not forgotten."""

    def replaced_at(self, revision: int) -> list[tuple[bytes, bytes | None]]:
        """Give the keys that changed at a revision, in order, with the records that they had."""

    def remembers(self, revision: int) -> bool:
        """Whether it can be read, though it may be forgotten."""

    @property
    def election_timeout_seconds(self) -> float:
        """How long members wait for a leader before they elect another."""

    def session(self, number: int) -> KnownSession | None:
        """Give the session that has this number here."""

    def sessions(self) -> list[KnownSession]:
        """Give all there are here, those that end first before others."""

    def keys_of_session(self, session: bytes) -> list[bytes]:
        """Give the keys that end with the session of this id, in order."""

    def seconds_left(self, ending: Ending) -> float:
        """Say in about how many seconds a key that has this ends, if nobody does anything."""

    def status(self) -> Mapping[str, object]:
        """Say what there is to say about this node, ready for JSON."""


def counts_revisions(store: Store, timeout_seconds: float) -> bool:
    """Whether all members know of revisions; this node has one then. Raises a NodeError."""
    if store.revision:
        return True
    if not store.speaks_history:
        # A node that has just started does not know what is committed: a read finds out.
        store.read(b"", Consistency.LINEARIZABLE, timeout_seconds)
    if not store.speaks_history:
        return False
    if not store.revision:
        # They are counted from the first entry on that any client causes; this one does nothing.
        store.write(encode_command(Compact()), None, timeout_seconds)
    return True
