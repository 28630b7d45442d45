"""What a node answers instead of a result.

Each has a stable ``code`` for programs, an HTTP ``status``, and says whether the same request may
simply be sent again (``retryable``): true only where it certainly had no effect, or where having
it twice does no harm.
"""

from __future__ import annotations

from types import MappingProxyType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping


class NodeError(Exception):
    """The root; ``str()`` is one sentence for a person."""

    code = "internal"
    status = 500
    retryable = False
    details: Mapping[str, object] = MappingProxyType({})  # that programs may want to know


class NoLeader(NodeError):  # noqa: N818 - named for what it is
    """No leader was known, or reachable, until the request's time was up. Nothing was done."""

    code = "no_leader"
    status = 503
    retryable = True


class RequestTimeout(NodeError):  # noqa: N818 - named for what it is
    """A read, or a change of membership, was not done in time."""

    code = "timeout"
    status = 504
    retryable = True


class CommitUnknown(NodeError):  # noqa: N818 - named for what it is
    """A write was handed to a leader and its fate is not known: it may yet happen, or never."""

    code = "commit_unknown"
    status = 504


class Overloaded(NodeError):  # noqa: N818 - named for what it is
    """More is waiting than this node is willing to hold. Nothing was done."""

    code = "overloaded"
    status = 503
    retryable = True


class Stalled(NodeError):  # noqa: N818 - named for what it is
    """This node cannot apply committed entries, so the client should use another node.

    It shares the code of Overloaded, on which every released client tries the next node.
    """

    code = Overloaded.code
    status = 503
    retryable = True


class StalledWrite(Stalled):
    """A stalled node rejected a write before any leader received it. Nothing was done."""


class DiskFull(NodeError):  # noqa: N818 - named for what it is
    """There is no room for a write, here or on too many nodes. Nothing was done."""

    code = "disk_full"
    status = 507
    retryable = True


class QuotaExceeded(NodeError):  # noqa: N818 - named for what it is
    """The data takes what it may: a write is refused until something is deleted."""

    code = "quota_exceeded"
    status = 507


class Stopping(NodeError):  # noqa: N818 - named for what it is
    """The node is on its way out. Nothing was done."""

    code = "stopping"
    status = 503
    retryable = True


class Removed(NodeError):  # noqa: N818 - named for what it is
    """This node was removed from its cluster; it has nothing true to say any more."""

    code = "removed"
    status = 410


class WrongCluster(NodeError):  # noqa: N818 - named for what it is
    """This node is alone, and seems to belong to another cluster. Nothing was done.

    That lasts until a person acts, but clients that go by ``retryable`` ask the next node then.
    """

    code = "wrong_cluster"
    status = 503
    retryable = True


class Compacted(NodeError):  # noqa: N818 - named for what it is
    """It is about a revision that is forgotten."""

    code = "compacted"
    status = 410

    def __init__(self, oldest_revision: int) -> None:
        super().__init__(f"that is forgotten; the oldest revision here is {oldest_revision}")
        self.details = {"oldest_revision": oldest_revision}


class FutureRevision(NodeError):  # noqa: N818 - named for what it is
    """It is about a revision that there is not yet."""

    code = "future_revision"
    status = 400


class PartialBatchError(NodeError):  # noqa: N818 - named for what it is
    """Of many commands the one at ``place`` could not be done, for this reason; others were."""

    def __init__(self, index: int, reason: int) -> None:
        super().__init__("one of many writes could not be done; others were")
        self.index = index
        self.reason = reason


class Unauthenticated(NodeError):  # noqa: N818 - named for what it is
    """Nobody knows who asks. That is all there is to say, whatever was wrong. Nothing was done."""

    code = "unauthenticated"
    status = 401


class Forbidden(NodeError):  # noqa: N818 - named for what it is
    """Whoever asks may not do this. Nothing was done."""

    code = "forbidden"
    status = 403


class ForeignSession(Forbidden):
    """A write was to be the next one of another user's session. Nothing was done.

    Clients have this code for a session that is of no use to them any more: they open another one,
    as who now has another user's token has to.
    """

    code = "session_foreign"


class PermissionsChanged(NodeError):  # noqa: N818 - named for what it is
    """Rights have changed while this was on its way: have it judged anew. Nothing was done."""

    code = "rights_changed"
    status = 503
    retryable = True


class UpgradeInProgress(NodeError):  # noqa: N818 - named for what it is
    """It is new, and not all members know it yet. Nothing was done."""

    code = "upgrade_in_progress"
    status = 503
    retryable = True

    def __init__(self) -> None:
        super().__init__("a member is of a version that does not know this yet; nothing was done")


class MembershipError(NodeError):
    """A change of membership was refused, and the configuration is as it was."""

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

_STATUSES = {
    UNREACHABLE: 422,
    WRONG_NODE: 422,
    UNSUPPORTED_PROTOCOL: 422,
    NOT_A_VOTER: 422,
    NOT_A_MEMBER: 404,
    TRANSFER_FAILED: 503,
    "bad_request": 400,
}
_RETRYABLE_CODES = {CHANGE_IN_PROGRESS, TRANSFER_IN_PROGRESS, TRANSFER_FAILED}
