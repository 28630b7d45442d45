"""The errors that a node returns to clients.

Each has a stable ``code``, an HTTP ``status``, an ``effect`` and a ``retryable`` flag. The flag is
true only if the request certainly had no effect, or if repeating it is harmless. A message gives
only the reason: the API that sends it adds the effect in words.
"""

from __future__ import annotations

from types import MappingProxyType
from typing import TYPE_CHECKING

from anchor.conventions.effects import Effect

if TYPE_CHECKING:
    from collections.abc import Mapping


class NodeError(Exception):
    """The base class. ``str()`` gives a one-sentence message."""

    code = "internal"
    status = 500
    retryable = False
    effect = Effect.UNKNOWN
    details: Mapping[str, object] = MappingProxyType({})  # extra fields for the error response


class Rejection(NodeError):  # noqa: N818 - named after the condition
    """The base class of the errors that are raised before a request has changed anything."""

    effect = Effect.NONE


class ReadFailed(Rejection):
    """A bug has failed a read. The node has reported it."""


class NoLeader(Rejection):
    """No leader was known or reachable before the timeout."""

    code = "no_leader"
    status = 503
    retryable = True


class RequestTimeout(Rejection):
    """A read timed out."""

    code = "timeout"
    status = 504
    retryable = True


class ChangeTimeout(RequestTimeout):
    """A change of the members or the witness timed out. It may still be committed."""

    effect = Effect.UNKNOWN


class CommitUnknown(NodeError):  # noqa: N818 - named after the condition
    """A write was sent to a leader and its outcome is unknown: it may still be committed."""

    code = "commit_unknown"
    status = 504


class Overloaded(Rejection):
    """The node's queues are full."""

    code = "overloaded"
    status = 503
    retryable = True


class Stalled(Rejection):
    """This node cannot apply committed entries, so the client should use another node.

    It shares the code of Overloaded, on which a client tries the next node.
    """

    code = Overloaded.code
    status = 503
    retryable = True


class StalledWrite(Stalled):
    """A stalled node rejected a write before any leader received it."""


class InvalidWrite(Rejection):
    """A write may not enter the log, because members could not receive or apply it."""

    code = "bad_request"
    status = 400


class DiskFull(Rejection):
    """This node, or too many members, lack the disk space for a write."""

    code = "disk_full"
    status = 507
    retryable = True


class QuotaExceeded(Rejection):
    """The data exceeds the quota. New data is rejected until keys are deleted."""

    code = "quota_exceeded"
    status = 507


class CorruptAlarm(QuotaExceeded):
    """An etcd client has activated that alarm, which rejects all writes."""


class Stopping(Rejection):
    """The node is shutting down."""

    code = "stopping"
    status = 503
    retryable = True


class Removed(Rejection):
    """This node was removed from its cluster, and its data is no longer current."""

    code = "removed"
    status = 410


class WrongCluster(Rejection):
    """This single node seems to belong to another cluster.

    The condition lasts until an operator acts. It is retryable so that clients try another node.
    """

    code = "wrong_cluster"
    status = 503
    retryable = True


class Compacted(Rejection):
    """The requested revision has been compacted."""

    code = "compacted"
    status = 410

    def __init__(self, oldest_revision: int) -> None:
        super().__init__(f"that revision is compacted; the oldest one here is {oldest_revision}")
        self.details = {"oldest_revision": oldest_revision}


class FutureRevision(Rejection):
    """The requested revision does not exist yet."""

    code = "future_revision"
    status = 400


class BeforeHistory(Rejection):
    """The requested point is before the oldest one that the history has."""

    code = Compacted.code
    status = Compacted.status


class ReversedRange(Rejection):
    """A range of the history starts after its end."""

    code = "bad_request"
    status = 400


class PartialBatchError(NodeError):
    """The command at ``index`` of a batch failed with code ``reason``; others were applied."""

    effect = Effect.PARTIAL

    def __init__(self, index: int, reason: int) -> None:
        super().__init__("one write of the batch failed")
        self.index = index
        self.reason = reason


class Unauthenticated(Rejection):
    """The caller could not be authenticated; the cause is not disclosed."""

    code = "unauthenticated"
    status = 401


class NoUsers(Unauthenticated):
    """The caller has a trusted certificate, but the cluster has no users at all."""

    details = MappingProxyType({"no_users": True})


class Forbidden(Rejection):
    """The caller lacks permission."""

    code = "forbidden"
    status = 403


class NotSessionOwner(Forbidden):
    """The caller may write all keys of a session, but the session belongs to another user."""


class ForeignSession(Forbidden):
    """A write used another user's session, or one with keys that the caller may not write.

    Clients react to this code by opening a new session, which is what a client must do after its
    token has changed to another user's.
    """

    code = "session_foreign"


class PermissionsChanged(Rejection):
    """Permissions changed while the request was queued. Authorize it again."""

    code = "rights_changed"
    status = 503
    retryable = True


class UpgradeInProgress(Rejection):
    """The cluster's protocol is too old for this request."""

    code = "upgrade_in_progress"
    status = 503
    retryable = True

    def __init__(self, detail: str = "a member runs a version without this feature") -> None:
        super().__init__(detail)


class NoTimes(Rejection):
    """A request has a time or an age, but the leader has not dated the state yet."""

    code = UpgradeInProgress.code
    status = UpgradeInProgress.status
    retryable = True


class MembershipError(Rejection):
    """A membership change was rejected, and the configuration is unchanged."""

    def __init__(self, detail: str, code: str = "membership_conflict") -> None:
        super().__init__(detail)
        self.code = code
        self.status = _STATUSES.get(code, 409)
        self.retryable = code in _RETRYABLE_CODES


INCARNATION_CONFLICT = "incarnation_conflict"
RUNS_TWICE = "runs_twice"
ITSELF = "itself"
LAST_VOTER = "last_voter"
QUORUM_WOULD_BE_LOST = "quorum_would_be_lost"
CHANGE_IN_PROGRESS = "change_in_progress"
UNREACHABLE = "unreachable"
WRONG_NODE = "wrong_node"
UNSUPPORTED_PROTOCOL = "unsupported_protocol"
NOT_A_MEMBER = "not_a_member"
NOT_A_VOTER = "not_a_voter"
TRANSFER_IN_PROGRESS = "transfer_in_progress"
TRANSFER_FAILED = "transfer_failed"
NO_WITNESS = "no_witness"
WITNESS_CONFLICT = "witness_conflict"
WITNESS_NOT_SHARED = "witness_not_shared"
WITNESS_UNREACHABLE = "witness_unreachable"
WITNESS_UNSAFE = "witness_unsafe"

_STATUSES = {
    UNREACHABLE: 422,
    WRONG_NODE: 422,
    UNSUPPORTED_PROTOCOL: 422,
    NOT_A_VOTER: 422,
    NOT_A_MEMBER: 404,
    NO_WITNESS: 404,
    WITNESS_NOT_SHARED: 422,
    WITNESS_UNREACHABLE: 422,
    WITNESS_UNSAFE: 422,
    TRANSFER_FAILED: 503,
    "bad_request": 400,
}
_RETRYABLE_CODES = {CHANGE_IN_PROGRESS, TRANSFER_IN_PROGRESS, TRANSFER_FAILED}
