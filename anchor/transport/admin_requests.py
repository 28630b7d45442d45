"""Admin requests to the leader, other than joins and removals.

Operators send them, and so does a member whose address has changed. The class names ``Promote``,
``Transfer`` and ``Replace`` and their fields are part of the legacy JSON wire format.
"""

from __future__ import annotations

from anchor.frozen import frozen


@frozen
class TargetMember:
    """The desired state of a member.

    An empty ``http_address`` keeps the current one, or uses the one that the node reports.
    """

    id: str
    address: str
    http_address: str = ""
    voter: bool = True


@frozen
class Promote:
    """Promote a learner to a voter once it has caught up."""

    member_id: str


@frozen
class Transfer:
    """Transfer leadership to this voter, or to any other voter if the ID is empty."""

    member_id: str = ""


@frozen
class Replace:
    """Replace the membership with ``targets``."""

    targets: tuple[TargetMember, ...]
    force: bool = False


@frozen
class Move:
    """Update the addresses of the member that has this incarnation."""

    member_id: str
    incarnation: int
    address: str
    http_address: str


AdminOperation = Promote | Transfer | Replace | Move


@frozen
class AdminRequest:
    """An operation for the leader to execute. See ``JoinRequest`` for ``forwarded``."""

    operation: AdminOperation
    forwarded: bool = False


@frozen
class AdminResponse:
    """The result of an admin request. ``error_code`` is empty on success."""

    error_code: str = ""
    error_detail: str = ""
