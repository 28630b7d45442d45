"""The state that all etcd services share: the store, the timeout and response headers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.node.store import ensure_revisions
from anchor.replica.errors import (
    CommitUnknown,
    Compacted,
    DiskFull,
    Forbidden,
    FutureRevision,
    NodeError,
    NoLeader,
    Overloaded,
    PermissionsChanged,
    QuotaExceeded,
    Removed,
    RequestTimeout,
    Stalled,
    StalledWrite,
    Stopping,
    Unauthenticated,
    UpgradeInProgress,
    WrongCluster,
)
from anchor.system.numeric_id import numeric_id

if TYPE_CHECKING:
    from anchor.node.store import Store


class ServiceContext:
    """Shared by all services. ``timeout_seconds`` is the timeout of one request."""

    def __init__(self, store: Store, timeout_seconds: float) -> None:
        self.store = store
        self.timeout_seconds = timeout_seconds
        self._template = pb.PutResponse()  # Reusing a message is much cheaper than building one.
        self._template_header = self._template.header
        self._template_cluster_id: str | None = None
        self._encoded_header = b""
        self._encoded_header_key = (-1, -1)  # its revision and term

    def header(self, revision: int = 0) -> pb.ResponseHeader:
        """Build a response header for this revision, or for the current one if it is 0."""
        store = self.store
        return pb.ResponseHeader(
            cluster_id=numeric_id(store.state.cluster_id),
            member_id=numeric_id(store.state.member_id),
            revision=revision or store.state.revision,
            raft_term=store.state.term,
        )

    def encode_header(self, revision: int = 0) -> bytes:
        """Like ``header``, but serialized as field 1, which is its place in every response."""
        store = self.store
        key = revision or store.state.revision, store.state.term
        if key != self._encoded_header_key:
            header = self._template_header
            if store.state.cluster_id != self._template_cluster_id:
                self._template_cluster_id = store.state.cluster_id
                header.CopyFrom(self.header())
            header.revision, header.raft_term = self._encoded_header_key = key
            self._encoded_header = self._template.SerializeToString()
        return self._encoded_header

    def require_revisions(self) -> None:
        """Enable revisions in the cluster if necessary. Raises an EtcdError if that is impossible.

        Call this first in every method that returns or accepts a revision.
        """
        try:
            is_enabled = ensure_revisions(self.store, self.timeout_seconds)
        except NodeError as error:
            raise to_etcd_error(error) from None
        if not is_enabled:
            raise EtcdError(
                Code.UNAVAILABLE, "a member runs a version that does not support etcd's API"
            )


# --------------------------------------------------------------------- error mapping
# Maps node errors to etcd's status codes and messages.
#
# A write with an unknown outcome is UNAVAILABLE, because etcd's own client keeps retrying after
# DEADLINE_EXCEEDED and CANCELLED.

_STATUS_BY_ERROR: dict[type[NodeError], tuple[Code, str]] = {
    NoLeader: (Code.UNAVAILABLE, "no leader"),
    RequestTimeout: (Code.UNAVAILABLE, "request timed out"),
    CommitUnknown: (Code.UNAVAILABLE, "request timed out"),
    Overloaded: (Code.RESOURCE_EXHAUSTED, "too many requests"),
    PermissionsChanged: (Code.RESOURCE_EXHAUSTED, "too many requests"),
    DiskFull: (Code.RESOURCE_EXHAUSTED, "mvcc: database space exceeded"),
    QuotaExceeded: (Code.RESOURCE_EXHAUSTED, "mvcc: database space exceeded"),
    Stalled: (Code.UNAVAILABLE, "this member cannot apply committed entries"),
    Stopping: (Code.UNAVAILABLE, "server stopped"),
    Removed: (Code.UNAVAILABLE, "server stopped"),
    WrongCluster: (Code.UNAVAILABLE, "server stopped"),
    Compacted: (Code.OUT_OF_RANGE, "mvcc: required revision has been compacted"),
    Unauthenticated: (Code.UNAUTHENTICATED, "invalid auth token"),
    Forbidden: (Code.PERMISSION_DENIED, "permission denied"),
    FutureRevision: (Code.OUT_OF_RANGE, "mvcc: required revision is a future revision"),
    UpgradeInProgress: (Code.UNAVAILABLE, "a member runs a version without this feature"),
}


def to_etcd_error(error: NodeError) -> EtcdError:
    """Return the error that etcd reports in the same situation."""
    if isinstance(error, StalledWrite):
        # etcd's Go client retries a write on its next endpoint only after exactly this text.
        return EtcdError(Code.UNAVAILABLE, "there is no connection available")
    status = _STATUS_BY_ERROR.get(type(error))
    return EtcdError(Code.UNKNOWN, str(error)) if status is None else server_error(*status)
