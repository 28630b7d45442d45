"""The interface that the etcd API needs from a node. :class:`anchor.node.Node` implements it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from anchor.fsm import Compact, Transaction, encode_command
from anchor.node.consistency import Consistency
from anchor.node.requests.request import Submitter

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from anchor.fsm import (
        Change,
        Expiry,
        KeyRange,
        KeyValue,
        Result,
        RevokedChanges,
        SessionInfo,
        SessionResult,
    )
    from anchor.node.diagnostics.load.watchers import LaggingStreams
    from anchor.node.reads.caches import ReadCaches
    from anchor.node.reads.context import ReadContext
    from anchor.node.reads.pinned_state import PinnedState
    from anchor.node.watch.fan_out import Subscriber, WatchFormat, WatchScope
    from anchor.replica.errors import NodeError


class Membership(Protocol):
    """The cluster's members."""

    def members(self) -> Mapping[str, object]:
        """Return the members known to this node, ready for JSON."""

    def add_node_at(self, address: str, *, voter: bool, timeout_seconds: float) -> str:
        """Add whichever node runs at an address, and return its id."""

    def plan_move(self, member_id: str, address: str, timeout_seconds: float) -> None:
        """Record the peer address at which a member will be restarted."""

    def remove_member(self, member_id: str, timeout_seconds: float) -> None:
        """Remove a member, and wait until that has taken effect."""

    def promote(self, member_id: str, timeout_seconds: float) -> None:
        """Promote a learner, and wait until it is a voter."""

    def transfer_leadership(self, member_id: str, timeout_seconds: float) -> None:
        """Transfer leadership to this voter, or to any other if the id is empty, and wait."""


class Watches(Protocol):
    """The watch fan-out. :class:`anchor.node.watch.fan_out.Watches` documents the methods."""

    @property
    def checks_permissions(self) -> bool:
        """Whether watches are subject to authorization."""

    @property
    def revision(self) -> int:
        """The revision up to which changes are delivered, or queued for delivery."""

    @property
    def delivered_revision(self) -> int:
        """The revision up to which every synced watcher has received its changes."""

    @property
    def lagging(self) -> LaggingStreams:
        """The streams that are behind, for ``GET /top``."""

    def subscribe(
        self, watcher: Subscriber, scope: WatchScope, encoder: WatchFormat, revision: int
    ) -> bool: ...

    def authorize_watch(self, scope: WatchScope, encoder: WatchFormat) -> None: ...

    def unsubscribe(self, watcher: Subscriber, scope: WatchScope, encoder: WatchFormat) -> None: ...

    def has_changes_after(self, revision: int) -> bool: ...

    def changes_after(
        self, revision: int, scope: WatchScope
    ) -> tuple[list[Change] | RevokedChanges, int]: ...

    def call_at(self, revision: int, callback: Callable[[], None]) -> None: ...

    def cancel_call(self, callback: Callable[[], None]) -> None: ...

    def call_when_delivered(self, callback: Callable[[], None]) -> None: ...

    def dispatch(self) -> None: ...

    def check(self) -> None: ...

    def cancel_one(
        self, watcher: Subscriber, scope: WatchScope, encoder: WatchFormat, error: NodeError
    ) -> None: ...

    def cancel_all(self, error: NodeError) -> None: ...


class Store(Submitter, Protocol):
    """A running node. Except for ``submit``, its methods may block and raise ``NodeError``."""

    @property
    def member_id(self) -> str:
        """This node's id."""

    @property
    def cluster_id(self) -> str:
        """The cluster's id; empty until the node is a member."""

    @property
    def leader_id(self) -> str | None:
        """The leader known to this node."""

    @property
    def term(self) -> int:
        """The current term."""

    @property
    def supports_history(self) -> bool:
        """Whether all members support revisions, transactions and history."""

    @property
    def revision(self) -> int:
        """The revision of the last applied change; 0 until revisions are enabled."""

    @property
    def compacted(self) -> int:
        """The oldest revision that can be read."""

    @property
    def watches(self) -> Watches:
        """The watch fan-out."""

    @property
    def membership(self) -> Membership:
        """The cluster's members."""

    def write(
        self, command: bytes, key: bytes | None, timeout_seconds: float
    ) -> Result | SessionResult:
        """Apply a serialized command that writes one key, or none."""

    def transact(
        self, command: bytes, keys: frozenset[bytes] | None, timeout_seconds: float
    ) -> Result | SessionResult:
        """Apply a serialized command that writes these keys; None means any key."""

    def read(self, key: bytes, consistency: Consistency, timeout_seconds: float) -> KeyValue | None:
        """Read a key; return None if it does not exist."""

    def between(
        self,
        key_range: KeyRange,
        revision: int,
        context: ReadContext,
        limit: int = 0,
        *,
        keys_only: bool = False,
    ) -> Iterable[tuple[bytes, bytes]]:
        """Return the keys of a range with their records, as of a revision that is applied here.

        A short range is a list. A longer one is read from a snapshot that the context keeps.
        At most ``limit`` keys are read, unless that is 0. With ``keys_only``, a record may end
        anywhere after its header.
        """

    def read_caches(self, key_range: KeyRange) -> ReadCaches:
        """Return the node's caches, for reading this range. Never blocks if it is permitted."""

    def count(self, key_range: KeyRange, revision: int, context: ReadContext) -> int | None:
        """Count the keys of a range from the index, or return None if that needs a scan."""

    def start_of_last(
        self, key_range: KeyRange, revision: int, keys: int, context: ReadContext
    ) -> bytes:
        """Estimate the key in a range at which its last ``keys`` keys begin."""

    def authorize_reads(self, transaction: Transaction) -> None:
        """Raise a NodeError unless the caller may read what either branch would read."""

    def would_compact(self, command: Compact) -> bool:
        """Whether the command would advance the compaction revision or remove old records."""

    def get_as_of(self, key: bytes, revision: int) -> KeyValue | None:
        """Read a key at a revision that is applied here and not compacted."""

    def replaced_at(self, revision: int) -> list[tuple[bytes, bytes | None]]:
        """Return the keys that changed at a revision, in order, with their previous records."""

    def can_read(self, revision: int) -> bool:
        """Whether a revision can still be read, even if it is below the compaction revision."""

    @property
    def election_timeout_seconds(self) -> float:
        """The election timeout."""

    def session(self, number: int) -> SessionInfo | None:
        """Return the session with this number, from the local state."""

    def sessions(self) -> list[SessionInfo]:
        """Return all sessions in the local state, in order of expiry."""

    def keys_of_session(self, session: bytes, context: ReadContext) -> Iterable[bytes]:
        """Return the keys attached to the session with this id, in order.

        A short list is read at once, and a longer one from a snapshot that the context keeps.
        """

    def seconds_left(self, expiry: Expiry) -> float:
        """Estimate the seconds until a key with this expiry is deleted, unless it is renewed."""

    def pin_state(self) -> PinnedState:
        """Return the whole local state as it is now. The caller must ``close`` it."""

    def defragment(self) -> None:
        """Return the disk space of deleted data on this node to the file system."""

    def members_out_of_space(self) -> list[str]:
        """Return the members whose lack of space makes this node reject writes."""

    def status(self) -> Mapping[str, object]:
        """Return the node's status, ready for JSON."""


def ensure_revisions(store: Store, timeout_seconds: float) -> bool:
    """Enable revisions if all members support them, and return whether they do.

    Raises a NodeError.
    """
    if store.revision:
        return True
    if not store.supports_history:
        # A node that has just started does not know what is committed until it has read.
        store.read(b"", Consistency.LINEARIZABLE, timeout_seconds)
    if not store.supports_history:
        return False
    if not store.revision:
        # Revisions start with the first client command. This one has no other effect.
        store.write(encode_command(Compact()), None, timeout_seconds)
    return True
